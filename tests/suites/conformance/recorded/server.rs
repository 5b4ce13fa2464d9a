//! A server with the settings of the recordings, and the kinds of requests that they contain.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::io::{Seek as _, Write as _};
use std::process::Command;
use std::time::Duration;

use model::valid::is_uuid;
use serde::Deserialize;
use serde_json::{Value, json};
use tests::dns::Question;
use tests::{Agent, Program, eventually, http};

use super::DIR;

pub const TOKEN: &str = "11111111-0000-4000-8000-000000000001";
/// Address of the recorded server.
const ADDRESS: &str = "127.0.0.1";
/// After a restore, Consul takes up to two minutes to register its own node again.
const TIMEOUT: Duration = Duration::from_secs(150);

/// A recorded request.
#[derive(Deserialize)]
#[serde(untagged)]
pub enum Request {
    Http {
        method: String,
        path: String,
        body: Option<Value>,
        /// `None` stands for the management token.
        token: Option<String>,
        /// Only the length of a list, or the keys of an object, were recorded.
        #[serde(default)]
        brief: bool,
    },
    Dns {
        dns: String,
        r#type: String,
    },
    Command {
        command: Vec<String>,
        #[serde(default)]
        stdin: String,
    },
    /// The flags in the help of a command.
    Flags {
        flags: Vec<String>,
    },
    /// `consul validate` with this configuration.
    Validate {
        validate: Value,
    },
    /// The deletion of all config entries.
    Clear {
        #[serde(rename = "clear")]
        _clear: Value,
    },
}

impl Request {
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Http { method, .. } if method != "GET")
    }
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http { method, path, .. } => write!(formatter, "{method} {path}"),
            Self::Dns { dns, r#type } => write!(formatter, "dig {dns} {type}"),
            Self::Command { command, .. } => write!(formatter, "consul {}", command.join(" ")),
            Self::Flags { .. } => formatter.write_str("help"),
            Self::Validate { .. } => formatter.write_str("validate"),
            Self::Clear { .. } => formatter.write_str("clear"),
        }
    }
}

/// A response, or the result of a command.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Response {
    /// HTTP status, DNS response code or exit code.
    pub status: i32,
    pub headers: BTreeMap<String, String>,
    /// `None` if it was not recorded, which is not the same as `null`.
    #[serde(deserialize_with = "some")]
    pub body: Option<Value>,
}

fn some<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

impl Response {
    pub fn is_ok(&self) -> bool {
        matches!(self.status, 0 | 200)
    }

    fn json(&self) -> &Value {
        self.body.as_ref().unwrap_or_default()
    }
}

pub struct Server {
    agent: Agent,
    program: Program,
    trust_domain: String,
    /// IDs that this server has chosen, by the recorded ones.
    ids: HashMap<String, String>,
}

impl Server {
    pub fn start(program: &Program, with_snapshot: bool) -> Self {
        let settings = format!(
            r#"-hcl=disable_update_check = true, disable_coordinates = true,
            node_name = "s1", node_id = "00000000-0000-4000-8000-0000000000a1",
            ports {{ grpc = 8502, grpc_tls = 8503 }}, performance {{ raft_multiplier = 1 }},
            acl {{ enabled = true, default_policy = "deny",
                   tokens {{ initial_management = "{TOKEN}", agent = "{TOKEN}" }} }}"#
        );
        let agent = Agent::server(program, &[&settings]);
        let mut server = Self {
            agent,
            program: program.clone(),
            trust_domain: String::new(),
            ids: HashMap::new(),
        };
        server.wait_until_ready();
        if with_snapshot {
            let snapshot = std::fs::read(format!("{DIR}/rich.snap")).expect("the snapshot");
            let on_pod =
                |service| json!({"Node": "pod", "Address": "10.9.0.2", "Service": service});
            let shop = on_pod(json!({"Service": "shop", "Port": 80, "Tags": ["x"]}));
            let db = on_pod(json!({"Service": "db", "Port": 81, "Connect": {"Native": true}}));
            for (path, body) in [
                ("/v1/snapshot", snapshot),
                ("/v1/catalog/deregister", br#"{"Node": "c1"}"#.to_vec()),
                ("/v1/catalog/register", shop.to_string().into_bytes()),
                ("/v1/catalog/register", db.to_string().into_bytes()),
            ] {
                let response = server.http("PUT", path, TOKEN, &body);
                assert_eq!(response.status, 200, "{path}: {}", response.text());
            }
            server.wait_until_ready();
        }
        server
    }

    /// Waits until the catalog has this server with its own address, and the mesh has a CA.
    fn wait_until_ready(&mut self) {
        let address = self.agent.address().to_string();
        self.trust_domain = eventually("the server's own data", TIMEOUT, || {
            let own = &self.get("/v1/health/service/consul")[0];
            let roots = self.get("/v1/agent/connect/ca/roots");
            let domain = roots["TrustDomain"].as_str().filter(|it| !it.is_empty());
            let is_registered = own["Node"]["TaggedAddresses"]["lan"] == *address;
            domain.filter(|_| is_registered).map(str::to_owned).ok_or(format!("{own} {roots}"))
        });
    }

    /// Replaces the IDs that Consul had chosen.
    pub fn with_own_ids(&self, line: &str) -> String {
        let is_separator = |it: char| !it.is_ascii_hexdigit() && it != '-';
        let known = line.split(is_separator).filter_map(|it| self.ids.get_key_value(it));
        known.fold(line.to_owned(), |line, (recorded, own)| line.replace(recorded, own))
    }

    /// Remembers the IDs of a new object.
    pub fn learn_ids(&mut self, request: &Request, recorded: &Response, own: &Response) {
        for field in ["ID", "AccessorID", "SecretID"].into_iter().filter(|_| request.is_write()) {
            let id = |it: &Response| {
                it.json()[field].as_str().filter(|it| is_uuid(it)).map(str::to_owned)
            };
            self.ids.extend(id(recorded).zip(id(own)));
        }
    }

    /// Deletes an object that Consul had refused, because the recording does not delete it.
    pub fn undo(&self, request: &Request, response: &Response) {
        let Request::Http { path, body: Some(body), .. } = request else { return };
        let ids = ["ID", "AccessorID", "Name"].map(|field| response.json()[field].as_str());
        let object = match (body["Kind"].as_str(), ids.into_iter().flatten().next()) {
            _ if !response.is_ok() => return,
            (_, Some(id)) => id.to_owned(),
            (Some(kind), _) => format!("{kind}/{}", body["Name"].as_str().unwrap_or(kind)),
            (None, None) => return,
        };
        self.http("DELETE", &format!("{path}/{object}"), TOKEN, b"");
    }

    pub fn send(&self, request: &Request) -> Response {
        match request {
            Request::Http { method, path, body, token, brief } => {
                let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
                let body = body.as_ref().map(text).unwrap_or_default();
                let path = path.replace(ADDRESS, &self.agent.address().to_string());
                let token = token.as_deref().unwrap_or(TOKEN);
                let response = self.http(method, &path, token, body.as_bytes());
                let body = match self.parse(&response.body) {
                    Value::Array(items) if *brief => items.len().into(),
                    Value::Object(fields) if *brief => fields.keys().cloned().collect(),
                    body => body,
                };
                let headers =
                    response.headers.into_iter().map(|(name, it)| (name.to_lowercase(), it));
                Response {
                    status: response.status.into(),
                    headers: headers.collect(),
                    body: Some(body),
                }
            }
            Request::Dns { dns, r#type } => self.dns(&format!("{dns} {type}")),
            Request::Command { command, stdin } => self.run(command, stdin),
            Request::Flags { flags } => {
                let help = Vec::from_iter(flags.iter().map(String::as_str).chain(["-h"]));
                let output = self.agent.command(&help);
                let text =
                    String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
                let words = text.lines().filter_map(|it| it.trim().split([' ', '=']).next());
                let flags = words.filter(|it| it.starts_with('-')).map(|flag| (flag, true));
                Response { body: Some(flags.collect()), ..Response::default() }
            }
            Request::Validate { validate } => {
                let file = self.agent.data_dir().with_file_name("settings.json");
                std::fs::write(&file, validate.to_string()).expect("a file");
                self.run(&["validate".to_owned(), file.display().to_string()], "")
            }
            Request::Clear { .. } => {
                self.clear();
                Response::default()
            }
        }
    }

    fn http(&self, method: &str, path: &str, token: &str, body: &[u8]) -> http::Response {
        http::request(
            self.agent.address().port(8500),
            method,
            path,
            &[("X-Consul-Token", token)],
            body,
        )
        .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    fn get(&self, path: &str) -> Value {
        serde_json::from_slice(&self.http("GET", path, TOKEN, b"").body).unwrap_or_default()
    }

    /// Returns output as JSON if possible, with the recorded address and trust domain.
    fn parse(&self, output: &[u8]) -> Value {
        let text = String::from_utf8_lossy(output)
            .replace(&self.agent.address().to_string(), ADDRESS)
            .replace(&self.trust_domain, "TRUST-DOMAIN.consul");
        serde_json::from_str(&text).unwrap_or(Value::String(text))
    }

    fn dns(&self, question: &str) -> Response {
        let text = Question::parse(question).send_request(self.agent.address().port(8600));
        let text = text.expect(question).replace("SELF", ADDRESS);
        let codes = ["NoError", "FormErr", "ServFail", "NXDomain", "NotImp", "Refused"];
        let status = (0..).zip(codes).find(|(_, code)| text.starts_with(code)).expect(&text).0;
        let section = |name| Vec::from_iter(text.lines().filter_map(|it| it.strip_prefix(name)));
        let body = json!({"Answer": section("answer "), "Extra": section("additional ")});
        Response { status, body: Some(body), ..Response::default() }
    }

    fn run(&self, arguments: &[String], input: &str) -> Response {
        let mut stdin = tempfile::tempfile().expect("a file");
        stdin.write_all(input.as_bytes()).and_then(|()| stdin.rewind()).expect("the input");
        let output = Command::new(self.program.path())
            .args(arguments)
            .current_dir(DIR)
            .env("CONSUL_HTTP_ADDR", self.agent.address().port(8500).to_string())
            .env("CONSUL_HTTP_TOKEN", TOKEN)
            .env("TZ", "UTC")
            .stdin(stdin)
            .output()
            .expect("the command starts");
        let body =
            self.parse(if output.status.success() { &output.stdout } else { &output.stderr });
        Response {
            status: output.status.code().unwrap_or(-1),
            body: Some(body),
            ..Response::default()
        }
    }

    /// Deletes all config entries. Some can only be deleted after those that refer to them.
    fn clear(&self) {
        const KINDS: [&str; 8] = [
            "service-intentions",
            "ingress-gateway",
            "terminating-gateway",
            "service-router",
            "service-splitter",
            "service-resolver",
            "service-defaults",
            "proxy-defaults",
        ];
        let mut left = Vec::new();
        for path in KINDS.map(|kind| format!("/v1/config/{kind}")) {
            for entry in self.get(&path).as_array().expect("a list") {
                left.push(format!("{path}/{}", entry["Name"].as_str().expect("a name")));
            }
        }
        for _ in 0..left.len() {
            left.retain(|path| self.http("DELETE", path, TOKEN, b"").status != 200);
        }
        assert!(left.is_empty(), "cannot delete {left:?}");
    }
}
