//! Files as editors and shells save them give the same result as clean ones, or a clear error.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;
use tests::{Agent, Program, http};

const ROOT: &str = "5ca1ab1e-0000-4000-8000-000000000001";

/// Turns a text with LF into the bytes of a file.
type Save = fn(&str) -> Vec<u8>;

/// Ways to save a file that must all give the same result.
const EQUIVALENT: [(&str, Save); 6] = [
    ("clean", |text| text.into()),
    ("crlf", |text| crlf(text).into()),
    ("cr", |text| text.replace('\n', "\r").into()),
    ("bom", |text| marked(text).into()),
    ("utf16le", |text| marked(text).encode_utf16().flat_map(u16::to_le_bytes).collect()),
    ("utf16be", |text| marked(text).encode_utf16().flat_map(u16::to_be_bytes).collect()),
];

fn crlf(text: &str) -> String {
    text.replace('\n', "\r\n")
}

fn marked(text: &str) -> String {
    format!("\u{feff}{}", crlf(text))
}

fn windows_1252(text: &str) -> Vec<u8> {
    crlf(text).chars().map(|it| u8::try_from(it).expect("a Latin letter")).collect()
}

/// Each kind of file: its name, its text, commands, and a part of the output of the last command.
/// `WAY` stands for the way in which the file is saved.
const KINDS: &[(&str, &str, &[&str], &str)] = &[
    (
        "agent.hcl",
        "# café\ndata_dir = \"d\"\nbind_addr = \"127.0.0.1\"\n",
        &["validate agent.hcl"],
        "is valid",
    ),
    (
        "AGENT.JSON",
        "{\"data_dir\": \"café\",\n\"bind_addr\": \"127.0.0.1\"}\n",
        &["validate AGENT.JSON"],
        "is valid",
    ),
    (
        "service.hcl",
        "# web\nservice {\nname = \"web\"\ntags = [\"café-WAY\"]\n}\n",
        &["services register service.hcl", "catalog services -tags"],
        "café-WAY",
    ),
    (
        "rules.hcl",
        "# secret\nkey \"café\" {\npolicy = \"deny\"\n}\n",
        &["acl policy create -name=WAY -rules=@rules.hcl -format=json"],
        r##""# secret\nkey \"café\" {\npolicy = \"deny\"\n}\n""##,
    ),
    (
        "legacy.hcl",
        "# secret\nkey \"café\" {\npolicy = \"deny\"\n}\n",
        &["acl translate-rules @legacy.hcl"],
        "key_prefix \"café\"",
    ),
    (
        "templated.hcl",
        "# café\nTemplatedPolicy \"builtin/service\" {\nName = \"WAY\"\n}\n",
        &["acl templated-policy preview -file=templated.hcl"],
        "service \"WAY\"",
    ),
    (
        "method.json",
        "{\"OIDCDiscoveryURL\": \"\", \"BoundIssuer\": \"café\",\n\"JWTValidationPubKeys\": [PUBLIC]}\n",
        &["acl auth-method create -name=WAY -type=jwt -config=@method.json"],
        "café",
    ),
    (
        "entry.hcl",
        "# web\nKind = \"service-defaults\"\nName = \"WAY\"\nMeta { a = <<END\ncafé\nEND\n}\n",
        &["config write entry.hcl", "config read -kind=service-defaults -name=WAY"],
        r#""café\n""#,
    ),
    (
        "intention.json",
        "{\"SourceName\": \"WAY\", \"DestinationName\": \"db\",\n\"Action\": \"deny\", \"Description\": \"café\"}\n",
        &["intention create -file intention.json", "intention get WAY db"],
        "café",
    ),
    (
        "query.hcl",
        "# web\nName = \"WAY\"\nService {\nService = \"web\"\nTags = [\"café\"]\n}\n",
        &["query create query.hcl", "query read WAY"],
        "café",
    ),
    (
        "ca.json",
        "{\"Provider\": \"consul\",\n\"Config\": {\"LeafCertTTL\": \"72h\", \"Note\": \"café-WAY\"}}\n",
        &["connect ca set-config -config-file=ca.json", "connect ca get-config"],
        "café-WAY",
    ),
    (
        "import.json",
        "[{\"key\": \"café-WAY\",\n\"value\": \"b25l\"}]\n",
        &["kv import @import.json", "kv get café-WAY"],
        "one",
    ),
    ("token", "ROOT\n", &["acl token read -self -token-file=token"], "Initial Management"),
    // PEM ignores the text before a section, in any encoding.
    ("key.pem", "café\nKEY", &["tls cert create -server -key=key.pem"], "Saved"),
    ("ca.pem", "café\nCERTIFICATE", &["tls cert create -server -ca=ca.pem"], "Saved"),
];

/// Directory in which a user runs commands.
struct Shell {
    dir: tempfile::TempDir,
    agent: Option<Agent>,
}

impl Shell {
    fn offline() -> Self {
        Self { dir: tempfile::tempdir().expect("a folder"), agent: None }
    }

    /// Starts a server whose default token can do everything, so that a lost token goes unnoticed.
    fn with_server() -> Self {
        let acl = format!(
            "-hcl=acl {{ enabled = true default_policy = \"deny\" tokens {{ \
             initial_management = \"{ROOT}\" default = \"{ROOT}\" }} }}"
        );
        let agent = Agent::server(&Program::ours(), &[&acl]);
        let shell = Self { agent: Some(agent), ..Self::offline() };
        shell.until("connect ca get-config", "consul");
        shell
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.dir.path().join(name), bytes).expect("written");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).expect("a file")
    }

    /// Returns the exit code, and stdout followed by stderr.
    fn run(&self, line: &str) -> (i32, String) {
        let address = self.agent.as_ref().map(|it| it.address().port(8500).to_string());
        let output = Command::new(Program::ours().path())
            .args(line.split(' '))
            .current_dir(self.dir.path())
            .env("CONSUL_HTTP_ADDR", address.as_deref().unwrap_or("127.0.0.1:1"))
            .stdin(Stdio::null())
            .output()
            .expect("it starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code().expect("an exit code"), text)
    }

    fn succeeds(&self, line: &str) -> String {
        let (code, text) = self.run(line);
        assert_eq!(code, 0, "{line}: {text}");
        text
    }

    fn until(&self, line: &str, part: &str) {
        tests::eventually(line, std::time::Duration::from_secs(60), || match self.run(line) {
            (0, text) if text.contains(part) => Ok(()),
            (_, text) => Err(text),
        });
    }

    /// Returns a description of the fault unless a command fails with all of these parts.
    fn unless_refused(&self, line: &str, parts: &[&str]) -> Option<String> {
        let (code, text) = self.run(line);
        let is_refused = code != 0 && parts.iter().all(|part| text.contains(part));
        (!is_refused).then(|| format!("{line}: no {parts:?}, exit code {code}: {text}"))
    }
}

fn assert_no(faults: &[String]) {
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

#[test]
fn each_kind_of_file_is_read_as_notepad_and_powershell_save_it() {
    let shell = Shell::with_server();
    shell.succeeds("tls ca create");
    let public = rcgen::KeyPair::generate().expect("a key").public_key_pem();
    let mut faults = Vec::new();
    for (name, text, lines, wanted) in KINDS {
        let text = match text.strip_prefix("café\n") {
            Some("KEY") => format!("café\n{}", shell.read("consul-agent-ca-key.pem")),
            Some(_) => format!("café\n{}", shell.read("consul-agent-ca.pem")),
            None => text.replace("ROOT", ROOT).replace("PUBLIC", &json!(public).to_string()),
        };
        let is_pem = Path::new(name).extension().is_some_and(|it| it == "pem");
        let is_ambiguous = !text.is_ascii() && !is_pem;
        let legacy: (&str, Save) = ("cp1252", windows_1252);
        if is_ambiguous {
            shell.write(name, windows_1252(&text));
            faults.extend(shell.unless_refused(lines[0], &[name, "not UTF-8", "Windows-1252"]));
        }
        for (way, save) in EQUIVALENT.into_iter().chain((!is_ambiguous).then_some(legacy)) {
            // The mark must also work directly before a section of PEM.
            let text = if is_pem && way == "bom" { &text["café\n".len()..] } else { &text };
            shell.write(name, save(&text.replace("WAY", way)));
            let (last, first) = lines.split_last().expect("a command");
            let results = first.iter().map(|line| shell.run(&line.replace("WAY", way)));
            let failure = Vec::from_iter(results).into_iter().find(|(code, _)| *code != 0);
            let (code, output) = failure.unwrap_or_else(|| shell.run(&last.replace("WAY", way)));
            if code != 0 || !output.contains(&wanted.replace("WAY", way)) {
                faults.push(format!("{name} as {way}: exit code {code}: {output}"));
            }
        }
    }
    assert_no(&faults);
}

#[test]
fn an_agent_reads_its_files_as_powershell_saves_them() {
    const ID: &str = "5ca1ab1e-0000-4000-8000-000000000002";
    const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
    let (shell, (_, save)) = (Shell::offline(), EQUIVALENT[4]);
    shell.succeeds("tls ca create");
    shell.succeeds("tls cert create -server");
    let files = [
        ("ca_file", "consul-agent-ca.pem"),
        ("cert_file", "dc1-server-consul-0.pem"),
        ("key_file", "dc1-server-consul-0-key.pem"),
    ]
    .map(|(setting, name)| {
        shell.write(name, save(&shell.read(name)));
        format!("{setting} = {:?}\n", shell.dir.path().join(name))
    });
    let config = format!("verify_incoming_rpc = true\nverify_outgoing = true\n{}", files.concat());
    shell.write("agent.hcl", save(&config));
    fs::create_dir_all(shell.dir.path().join("data/serf")).expect("a folder");
    shell.write("data/node-id", save(&format!("{ID}\n")));
    shell.write("data/serf/local.keyring", save(&format!("[\"{KEY}\"]\n")));
    let dir = shell.dir.path().display();
    let flags = [format!("-config-file={dir}/agent.hcl"), format!("-data-dir={dir}/data")];
    let mut agent = Agent::server(&Program::ours(), &[&flags[0], &flags[1], "-serf-wan-port=-1"]);
    assert_eq!(agent.get_json("/v1/agent/self")["Config"]["NodeID"], ID);
    assert!(agent.output_of(&["keyring", "-list"]).contains(KEY));
    let peers = json!([{"id": ID, "address": agent.address().port(8300)}]);
    shell.write("data/raft/peers.json", save(&format!("{peers:#}")));
    agent.restart();
    agent.wait_for_leader();
    assert!(!shell.dir.path().join("data/raft/peers.json").exists(), "the recovery consumes it");
}

#[test]
fn a_token_is_never_replaced_by_the_default_token() {
    const READER: &str = "5ca1ab1e-0000-4000-8000-000000000003";
    let shell = Shell::with_server();
    shell.succeeds("kv put key value");
    shell.succeeds(&format!(
        "acl token create -policy-name=builtin/global-read-only -secret={READER}"
    ));
    let mut faults = Vec::new();
    for (content, reason) in [
        (marked(&format!("{READER}\n")), "Permission denied"),
        (String::new(), "is empty"),
        (marked("\n"), "is empty"),
        (format!("{READER}\n{ROOT}\n"), "several lines"),
        (format!("{READER}\u{200b}"), "not allowed"),
    ] {
        shell.write("token", content);
        faults.extend(shell.unless_refused("kv delete -token-file=token key", &[reason]));
    }
    let marked_flag = format!("kv delete -token=\u{feff}{READER} key");
    faults.extend(shell.unless_refused(&marked_flag, &["byte order mark"]));
    assert_no(&faults);
    assert_eq!(shell.succeeds("kv get key"), "value\n");
}

#[test]
fn a_second_value_in_a_file_is_refused() {
    let shell = Shell::with_server();
    let intentions = |name: &str, source: &str| {
        format!(
            "Kind = \"service-intentions\"\nName = \"{name}\"\n\
             Sources = [{{ Name = \"{source}\", Action = \"allow\" }}]\n"
        )
    };
    let (write, validate) = ("config write file.hcl", "validate file.hcl");
    let resolver = "Kind = \"service-resolver\"\nName = \"web\"\n";
    let mut faults = Vec::new();
    for (line, text, part) in [
        (write, &*(intentions("web", "*") + &intentions("db", "web")), "lines 1 and 4"),
        (write, &(intentions("web", "a") + &intentions("web", "b")), "lines 1 and 4"),
        (write, &(intentions("web", "*") + &intentions("db", "b").to_lowercase()), "lines 1 and 4"),
        (
            write,
            &format!("{resolver}Subsets v1 {{ OnlyPassing = true }}\nSubsets v1 {{}}"),
            "Subsets.v1",
        ),
        (
            "query create file.hcl",
            "Name = \"a\"\nService { Service = \"a\" }\nName = \"b\"",
            "lines 1 and 3",
        ),
        (
            "query create file.hcl",
            "Name = \"a\"\nService { Service = \"a\" }\nService { Service = \"b\" }",
            "Service.Service",
        ),
        ("services register file.hcl", "service {\nname = \"a\"\nname = \"b\"\n}", "lines 2 and 3"),
        (validate, "server = true\nserver = false", "lines 1 and 2"),
        (validate, "acl { enabled = true }\nacl { enabled = false }", "lines 1 and 2"),
        (validate, "node_meta { a = \"1\" }\nnode_meta { a = \"2\" }", "node_meta.a"),
        (
            "validate file.json",
            "{\"service\": {\"name\": \"a\"},\n\"service\": {\"name\": \"b\"}}",
            "lines 1 and 2",
        ),
        (
            "intention create -file file.json",
            "{\"SourceName\": \"a\", \"DestinationName\": \"b\", \"Action\": \"deny\",\n\"Action\": \"allow\"}",
            "lines 1 and 2",
        ),
    ] {
        shell.write(line.rsplit(' ').next().expect("a file"), text);
        faults.extend(shell.unless_refused(line, &[part]));
    }
    assert_no(&faults);
    // Repeated blocks that lose nothing are the usual way to write lists and maps.
    shell.write("file.hcl", format!("{resolver}Subsets v1 {{}}\nSubsets v2 {{}}"));
    shell.succeeds(write);
    shell.write(
        "file.hcl",
        "data_dir = \"d\" bind_addr = \"127.0.0.1\" data_dir = \"d\"\n\
         acl { enabled = true } acl { default_policy = \"deny\" }\n\
         node_meta { a = \"1\" } node_meta { b = \"2\" }\n\
         service { name = \"a\" } service { name = \"b\" }",
    );
    shell.succeeds(validate);
}

#[test]
fn a_later_file_adds_to_the_entries_and_ca_settings_of_an_earlier_one() {
    let fragments = [("web", "leaf_cert_ttl = \"48h\""), ("db", "private_key_type = \"ec\"")].map(|(name, ca)| {
        format!(
            "-hcl=config_entries {{ bootstrap {{ kind = \"service-defaults\" name = \"{name}\" }} }} \
             connect {{ ca_config {{ {ca} }} }}"
        )
    });
    let agent = Agent::server(&Program::ours(), &[&fragments[0], &fragments[1]]);
    let shell = Shell { agent: Some(agent), ..Shell::offline() };
    shell.until("config list -kind=service-defaults", "db\nweb\n");
    shell.until("connect ca get-config", "48h");
}

#[test]
fn the_api_stores_no_policy_without_its_denial() {
    let shell = Shell::with_server();
    let address = shell.agent.as_ref().expect("an agent").address().port(8500);
    let put = |body: &[u8]| {
        http::request(address, "PUT", "/v1/acl/policy", &[], body).expect("a response")
    };
    let rules =
        "key_prefix \"\" { policy = \"write\" } # all\nkey \"café\" { policy = \"deny\" }\n";
    let body = |rules: &str| json!({"Name": "policy", "Rules": rules}).to_string();
    for (body, cause) in [
        (body(&rules.replace('\n', "\r")).into_bytes(), "CR line ends"),
        (windows_1252(&body(rules)), "UTF-8"),
        // Go's clients replace invalid bytes before they send them.
        (body(&rules.replace('é', "\u{fffd}")).into_bytes(), "UTF-8"),
    ] {
        let response = put(&body);
        assert!(response.status != 200 && response.text().contains(cause), "{}", response.text());
    }
    assert_eq!(put(body(&marked(rules)).as_bytes()).status, 200);
}

#[test]
fn unusable_tls_files_are_named_with_their_defect() {
    const KEY: &str = "dc1-server-consul-0-key.pem";
    let shell = Shell::offline();
    shell.succeeds("tls ca create");
    shell.succeeds("tls cert create -server");
    let other = rcgen::KeyPair::generate().expect("a key");
    shell.write("other", other.serialize_pem());
    shell.write("der", other.serialize_der());
    shell.write("pkcs8", other.serialize_pem().replace("PRIVATE", "ENCRYPTED PRIVATE"));
    let header = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
    shell.write("sec1", shell.read(KEY).replacen("KEY-----\n", header, 1));
    let configure = |ca: &str, key: &str| {
        let files = json!({"ca_file": ca, "cert_file": "dc1-server-consul-0.pem", "key_file": key});
        let config = json!({"data_dir": "d", "bind_addr": "127.0.0.1", "tls": {"defaults": files}});
        shell.write("agent.json", config.to_string());
    };
    let mut faults = Vec::new();
    for (key, defect) in [
        ("der", "DER"),
        ("pkcs8", "is encrypted"),
        ("sec1", "is encrypted"),
        ("other", "cannot be used as the key of"),
        ("missing", "such file"),
    ] {
        configure("consul-agent-ca.pem", key);
        for line in ["validate agent.json", &format!("tls cert create -client -key={key}")] {
            faults.extend(shell.unless_refused(line, &[key, defect]));
        }
    }
    configure("other", KEY);
    faults.extend(shell.unless_refused("validate agent.json", &["no certificate in other"]));
    assert_no(&faults);
    configure("consul-agent-ca.pem", KEY);
    shell.succeeds("validate agent.json");
}

#[test]
fn commands_drop_no_part_of_their_input() {
    let shell = Shell::with_server();
    shell.write("empty", "");
    shell.write("ca.json", r#"{"Provider": "consul", "Config": {}, "Force": true}"#);
    shell.write("query.json", r#"{"Name": "q", "Service": {"Service": "a", "OnlyPasing": true}}"#);
    let faults = [
        ("connect ca set-config -config-file=ca.json", "Force"),
        ("query create query.json", "OnlyPasing"),
        ("intention create -file", "file"),
        ("intention create -meta=a=1 -meta=a=2 web db", "more than once"),
        ("acl policy create -name=a -rules=@empty", "is empty"),
        ("acl bootstrap @empty", "is empty"),
        ("acl token create -service-identity=web -expires-ttl=", "is empty"),
        ("acl set-agent-token -datacenter=dc2 dns secret", "dc2"),
        ("acl auth-method create -name=a -type=jwt -kubernetes-host=b", "-kubernetes-host"),
        ("login -method=a -token-sink-file=b -type=oidc -bearer-token-file=c", "has no effect"),
    ]
    .map(|(line, part)| shell.unless_refused(line, &[part]));
    assert_no(&Vec::from_iter(faults.into_iter().flatten()));
    assert_eq!(shell.run("intention check -token-file=missing web db").0, 2, "1 means denied");
}
