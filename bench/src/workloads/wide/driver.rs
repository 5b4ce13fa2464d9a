//! The clients of the wide benchmark. Each checks that its response is a success.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use load::{Connection, Dns, HttpResponse, ProxyStream};
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use xds::Kind;

use super::data::{self, Input, Size, TOKEN};
use super::operation::{Audience, Record};
use crate::cluster::Cluster;
use crate::program::Program;

/// Timeout for one operation.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for the configuration of a proxy.
const PROXY_TIMEOUT: Duration = Duration::from_secs(15);
/// A server counts as idle if it uses less CPU time than this between two readings, in seconds.
const IDLE_CPU: f64 = 50e-6;
/// Number of readings after which a server that stays busy is measured anyway.
const READINGS_MAX: usize = 200;
/// Size above which a response is not searched for the ID of a new object.
const CREATED_BYTES_MAX: usize = 8 << 10;
/// Number of characters of a response in an error.
const EXCERPT_CHARS: usize = 200;

/// Files that the commands read.
const FILES: &[(&str, &str)] = &[
    ("login.jwt", data::JWT),
    ("login.json", data::METHOD),
    ("entry.json", r#"{"Kind": "service-defaults", "Name": "busy", "Protocol": "tcp"}"#),
    ("keys.json", r#"[{"key": "imported", "flags": 0, "value": "eA=="}]"#),
    ("ca.json", r#"{"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}"#),
];

/// Fields of a response that later requests can use, as `{id}` and `{secret}`.
#[derive(Default, Deserialize)]
struct Created {
    #[serde(rename = "ID", alias = "AccessorID", default)]
    id: String,
    #[serde(rename = "SecretID", alias = "PeeringToken", default)]
    secret: String,
}

/// Running clients of an [`Audience`].
#[derive(Default)]
pub struct Waiting {
    tasks: JoinSet<Result<()>>,
}

impl Waiting {
    /// Fails if a client has stopped waiting.
    pub fn check(&mut self) -> Result<()> {
        self.tasks.try_join_next().map_or(Ok(()), |ended| ended?).context("a waiting client failed")
    }
}

/// Sender of operations to one server.
pub struct Driver<'a> {
    cluster: &'a Cluster,
    server: &'a Program,
    connection: Connection,
    input: Input,
    created: Created,
    /// Body of the last response, which a request sends as `{response}`.
    response: Vec<u8>,
    /// IDs of the proxies that the current row has registered.
    proxies: Vec<String>,
    directory: tempfile::TempDir,
}

impl<'a> Driver<'a> {
    pub async fn new(cluster: &'a Cluster, size: Size) -> Result<Self> {
        let server = &cluster.servers[0];
        let directory = tempfile::tempdir_in(std::env::current_dir()?)?;
        for (name, text) in FILES {
            std::fs::write(directory.path().join(name), text)?;
        }
        Ok(Self {
            cluster,
            server,
            connection: connect(server.http()).await?,
            input: Input::scattered(size, 0),
            created: Created::default(),
            response: Vec::new(),
            proxies: Vec::new(),
            directory,
        })
    }

    /// Returns to a known state after a failed row.
    pub async fn reconnect(&mut self) -> Result<()> {
        self.connection = connect(self.server.http()).await?;
        self.dismiss(Waiting::default()).await
    }

    pub fn choose_input(&mut self) {
        self.input = Input::scattered(self.input.size, self.input.number + 1);
    }

    fn expand(&self, text: &str) -> String {
        data::replace(&self.input.expand(text), |name| match name {
            "id" => Some(self.created.id.clone()),
            "secret" => Some(self.created.secret.clone()),
            "proxy" => self.proxies.last().cloned(),
            "ip" => Some(self.server.ip.to_string()),
            "self" => Some(Cluster::node_name(self.server.ip)),
            _ => None,
        })
    }

    /// Returns the server's CPU time in seconds, as soon as it is idle after `delay`. Work that
    /// follows a response, such as waking other clients, so counts for the right operation.
    pub async fn settled_cpu(&self, delay: Duration) -> Result<f64> {
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let mut cpu = self.server.cpu_seconds()?;
        for _ in 0..READINGS_MAX {
            tokio::time::sleep(Duration::from_micros(200)).await;
            let previous = std::mem::replace(&mut cpu, self.server.cpu_seconds()?);
            if cpu - previous < IDLE_CPU {
                break;
            }
        }
        Ok(cpu)
    }

    /// Sends an untimed request, and keeps the ID of the object in its response.
    pub async fn request(&mut self, request: &str) -> Result<()> {
        self.request_with(request, "").await?;
        if self.response.len() < CREATED_BYTES_MAX
            && let Ok(created) = serde_json::from_slice(&self.response)
        {
            self.created = created;
        }
        Ok(())
    }

    /// Sends a request, and returns the size of its response.
    pub async fn request_with(&mut self, request: &str, expected: &str) -> Result<usize> {
        let request = self.expand(request);
        let (method, path, body) = split(&request);
        let body = if body == "{response}" { &self.response } else { body.as_bytes() };
        self.response = exchange(&mut self.connection, method, path, body).await?.body;
        self.check(&self.response, expected)
    }

    fn check(&self, response: &[u8], expected: &str) -> Result<usize> {
        if !expected.is_empty() {
            let (text, expected) = (String::from_utf8_lossy(response), self.expand(expected));
            ensure!(
                text.contains(&expected),
                "no {expected} in the response {}",
                excerpt(response)
            );
        }
        Ok(response.len())
    }

    /// Sends a DNS query, and returns the size of its response.
    pub async fn resolve(&self, name: &str, kind: Record, expected: &str) -> Result<usize> {
        let mut client = Dns::open(self.server.dns(), &self.expand(name), kind as u16).await?;
        if expected == "NXDOMAIN" {
            return Ok(client.name_error().await?.len());
        }
        self.check(client.records().await?, expected)
    }

    /// Runs a command, and returns the size of its output.
    pub async fn command(&self, line: &str, expected: &str) -> Result<usize> {
        let mut command = tokio::process::Command::new(self.cluster.path());
        command.args(self.expand(line).split(' ')).current_dir(self.directory.path());
        command.env("CONSUL_HTTP_ADDR", self.server.http().to_string());
        command.env("CONSUL_HTTP_TOKEN", TOKEN).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(TIMEOUT, command.output()).await??;
        let text = [output.stdout, output.stderr].concat();
        ensure!(output.status.success(), "{}: {}", output.status, excerpt(&text));
        self.check(&text, expected)
    }

    /// Registers a proxy and fetches its configuration. Returns the number of its resources.
    pub async fn new_proxy(&mut self) -> Result<usize> {
        let id = self.register_proxy().await?;
        Ok(configure(self.server.grpc(), id).await?.1)
    }

    async fn register_proxy(&mut self) -> Result<String> {
        let request = r#"PUT /v1/agent/service/register {"Kind": "connect-proxy", "ID": "proxy-{n}", "Name": "proxy", "Port": 20000,
            "Proxy": {"DestinationServiceName": "svc-{few}", "Upstreams": [{"DestinationName": "busy", "LocalBindPort": 9000}]}}"#;
        self.request(request).await?;
        self.proxies.push(self.expand("proxy-{n}"));
        Ok(self.expand("proxy-{n}"))
    }

    /// Starts the clients of an audience, and returns when all of them wait.
    pub async fn gather(&mut self, audience: Audience) -> Result<Waiting> {
        let mut tasks = JoinSet::new();
        match audience {
            Audience::Nobody => return Ok(Waiting { tasks }),
            Audience::Watchers(path) => {
                for _ in 0..Audience::WATCHERS {
                    self.choose_input();
                    let path = self.expand(path);
                    let mut connection = connect(self.server.http()).await?;
                    let index = exchange(&mut connection, "GET", &path, b"").await?.index;
                    ensure!(index > 0, "{path} has no index");
                    tasks.spawn(watch(connection, path, index));
                }
            }
            Audience::Proxies => {
                let mut opening = JoinSet::new();
                for _ in 0..Audience::PROXIES {
                    self.choose_input();
                    opening.spawn(configure(self.server.grpc(), self.register_proxy().await?));
                }
                for opened in opening.join_all().await {
                    let (mut stream, _) = opened?;
                    tasks.spawn(async move {
                        loop {
                            stream.next().await?;
                        }
                    });
                }
            }
        }
        self.settled_cpu(audience.delay()).await?;
        Ok(Waiting { tasks })
    }

    /// Stops the clients of a row and removes its proxies, which would slow down later rows.
    pub async fn dismiss(&mut self, mut waiting: Waiting) -> Result<()> {
        waiting.tasks.shutdown().await;
        for id in std::mem::take(&mut self.proxies) {
            self.request(&format!("PUT /v1/agent/service/deregister/{id}")).await?;
        }
        Ok(())
    }
}

async fn watch(mut connection: Connection, path: String, mut index: u64) -> Result<()> {
    let separator = if path.contains('?') { '&' } else { '?' };
    loop {
        let path = format!("{path}{separator}index={index}&wait=60s");
        index = exchange(&mut connection, "GET", &path, b"").await?.index;
    }
}

/// Opens a stream with the clusters, endpoints and listeners of a proxy. Returns it with the number
/// of these resources.
async fn configure(agent: SocketAddr, id: String) -> Result<(ProxyStream, usize)> {
    let fetch = async {
        let mut stream = ProxyStream::open_for(agent, &id, TOKEN, Some(Kind::Cluster)).await?;
        let mut clusters = resources(&mut stream, Kind::Cluster).await?;
        let mut count = clusters.len();
        clusters.retain(|name| name != "local_app");
        for (kind, names) in [(Kind::Endpoints, clusters), (Kind::Listener, Vec::new())] {
            stream.subscribe(kind, names)?;
            count += resources(&mut stream, kind).await?.len();
        }
        Ok((stream, count))
    };
    tokio::time::timeout(PROXY_TIMEOUT, fetch).await?
}

/// Waits for the next resources of a kind, and returns their names.
async fn resources(stream: &mut ProxyStream, kind: Kind) -> Result<Vec<String>> {
    loop {
        let response = stream.next().await?;
        if response.type_url == kind.type_url() {
            ensure!(!response.resources.is_empty(), "no resources of {}", response.type_url);
            return Ok(response.resources.into_iter().map(|it| it.name).collect());
        }
    }
}

/// Opens a connection with the token of all rows.
pub async fn connect(address: SocketAddr) -> Result<Connection> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(Connection::over(stream, &format!("X-Consul-Token: {TOKEN}\r\n")))
}

/// Returns the method, the path and the body of a request.
pub fn split(request: &str) -> (&str, &str, &str) {
    let mut parts = request.splitn(3, ' ');
    let mut next = || parts.next().unwrap_or_default();
    (next(), next(), next())
}

/// Sends a request without placeholders.
pub async fn send(connection: &mut Connection, request: &str) -> Result<HttpResponse> {
    let (method, path, body) = split(request);
    exchange(connection, method, path, body.as_bytes()).await
}

async fn exchange(
    connection: &mut Connection,
    method: &str,
    path: &str,
    body: &[u8],
) -> Result<HttpResponse> {
    let response = tokio::time::timeout(TIMEOUT, connection.request(method, path, body)).await??;
    if !(200..300).contains(&response.status) {
        bail!("{method} {path}: status {}: {}", response.status, excerpt(&response.body));
    }
    Ok(response)
}

fn excerpt(response: &[u8]) -> String {
    String::from_utf8_lossy(response).chars().take(EXCERPT_CHARS).collect()
}
