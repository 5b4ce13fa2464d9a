//! The data of the wide benchmark, and the placeholders that select from it.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use load::Connection;
use serde_json::json;

use super::driver::{send, split};
use crate::cluster::{Cluster, MANAGEMENT};
use crate::program::{Program, random_address};
use crate::side::Side;
use crate::workloads::catalog::{in_parts, in_parts_as};

/// Secret of the token of all rows. It can do nearly everything, but not see all names, so that the
/// server has to filter its results.
pub const TOKEN: &str = "0b1d5ad5-0000-4000-8000-000000000003";
/// Configuration of an auth method, with the public key for [`JWT`].
pub const METHOD: &str = include_str!("login.json");
/// Bearer token for logins, which is valid until 2100.
pub const JWT: &str = include_str!("login.jwt");

/// Number of operations in a transaction; Consul 1.8 accepts 64.
const TRANSACTION_OPERATIONS: usize = 60;
/// Instances of each service, and on each node.
const INSTANCES_EACH: usize = 10;
const KEYS_PER_FOLDER: usize = 20;
const NODES_PER_RACK: usize = 5;
/// Timeout for data that a server stores in the background.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Write between two reads. It changes a key, a node, an instance and a check, so that a cached
/// result only helps if it does not depend on whole tables.
pub const CHANGE: &str = r#"PUT /v1/txn [
    {"KV": {"Verb": "set", "Key": "app/busy", "Value": "eA==", "Flags": {n}}},
    {"Node": {"Verb": "set", "Node": {"Node": "busy", "Address": "10.9.0.1", "Meta": {"n": "{n}"}}}},
    {"Service": {"Verb": "set", "Node": "busy", "Service": {"ID": "busy", "Service": "busy", "Port": 80, "Meta": {"n": "{n}"}}}},
    {"Check": {"Verb": "set", "Check": {"Node": "busy", "CheckID": "busy", "Name": "busy", "ServiceID": "busy", "Status": "{status}"}}}]"#;

/// Objects that exist once.
const SINGLE: &[&str] = &[
    CHANGE,
    r#"PUT /v1/acl/auth-method {"Name": "login", "Type": "jwt", "Config": {method}}"#,
    r#"PUT /v1/acl/binding-rule {"AuthMethod": "login", "BindType": "service", "BindName": "web"}"#,
    r#"PUT /v1/config {"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "svc-1"}]}"#,
    r#"PUT /v1/config {"Kind": "ingress-gateway", "Name": "entry", "Listeners": [{"Port": 81, "Protocol": "tcp", "Services": [{"Name": "svc-1"}]}]}"#,
    r#"PUT /v1/catalog/register {"Node": "gateway", "Address": "10.9.0.2", "Service": {"Kind": "ingress-gateway", "Service": "entry", "Port": 81}}"#,
    r#"PUT /v1/catalog/register {"Node": "six", "Address": "fd00::6", "Service": {"Service": "six", "Address": "10.9.0.6", "Port": 80}}"#,
    r#"PUT /v1/agent/service/register {"Kind": "connect-proxy", "Name": "sidecar", "Port": 20000, "Proxy": {"DestinationServiceName": "own"}}"#,
    r#"PUT /v1/agent/check/register {"Name": "ttl", "TTL": "1h", "Status": "passing"}"#,
];

/// Objects that exist once for each value of `{few}`.
const NUMBERED: &[&str] = &[
    r#"PUT /v1/acl/policy {"Name": "policy-{few}", "Rules": "service \"svc-{few}\" { policy = \"write\" }"}"#,
    r#"PUT /v1/acl/role {"Name": "role-{few}", "Policies": [{"Name": "policy-{few}"}]}"#,
    r#"PUT /v1/acl/token {"AccessorID": "{accessor}", "Roles": [{"Name": "role-{few}"}]}"#,
    r#"PUT /v1/config {"Kind": "service-defaults", "Name": "svc-{few}", "Protocol": "tcp"}"#,
    r#"PUT /v1/config {"Kind": "service-resolver", "Name": "svc-{few}", "ConnectTimeout": "3s"}"#,
    r#"PUT /v1/connect/intentions/exact?source=web&destination=svc-{few} {"Action": "allow"}"#,
    r#"PUT /v1/catalog/register {"Node": "node-{few}", "SkipNodeUpdate": true, "Service": {"Kind": "connect-proxy", "Service": "svc-{few}-proxy", "Port": 21000, "Proxy": {"DestinationServiceName": "svc-{few}"}}}"#,
    r#"PUT /v1/session/create {"Node": "node-{few}", "NodeChecks": []}"#,
    r#"POST /v1/query {"Name": "query-{few}", "Service": {"Service": "svc-{few}"}}"#,
    r#"PUT /v1/coordinate/update {"Node": "node-{few}", "Coord": {"Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1.5, "Height": 0.001}}"#,
];

/// Registration with the agent. In Concord, its address makes it a shared one.
const AGENT_SERVICE: &str = r#"PUT /v1/agent/service/register {"ID": "app-{app}", "Name": "app-{app}", "Address": "10.8.0.1", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}"#;

/// Amount of data.
#[derive(Clone, Copy)]
pub struct Size {
    /// Number of nodes, and of services.
    nodes: usize,
}

impl Size {
    pub fn new(scale: usize, shrink: usize) -> Self {
        Self { nodes: (500 * scale / shrink).max(50) }
    }

    fn folders(self) -> usize {
        self.nodes * 2
    }

    /// Returns the number of each kind of object in [`NUMBERED`].
    fn few(self) -> usize {
        self.nodes / 10
    }

    /// Returns the number of registrations with the agent.
    fn apps(self) -> usize {
        self.nodes / 25
    }
}

/// Values of the placeholders for one sample.
#[derive(Clone, Copy)]
pub struct Input {
    pub size: Size,
    /// Value of `{n}`, which no other sample has.
    pub number: usize,
    /// Position in the stored objects of each kind.
    pub choice: usize,
}

impl Input {
    /// Returns an input whose choice is far from that of the previous number.
    pub fn scattered(size: Size, number: usize) -> Self {
        Self { size, number, choice: number * 7919 }
    }

    /// Replaces the placeholders in a text.
    pub fn expand(self, text: &str) -> String {
        let Self { size, number, choice } = self;
        // The last service has the critical checks.
        let service = choice % (size.nodes - 1);
        let (node, few) = (choice % size.nodes, choice % size.few());
        let value = |name: &str| {
            Some(match name {
                "n" => number.to_string(),
                "port" => (10_000 + number % 50_000).to_string(),
                "status" => ["passing", "warning"][number % 2].to_owned(),
                "action" => ["allow", "deny"][number % 2].to_owned(),
                "service" => format!("svc-{service}"),
                "node" => format!("node-{node}"),
                "reverse" => format!("{}.{}.0.10", node % 256, node / 256),
                "rack" => format!("rack:r{}", node / NODES_PER_RACK),
                "folder" => format!("app/{}/", choice % size.folders()),
                "key" => format!("app/{}/{}", choice % size.folders(), number % KEYS_PER_FOLDER),
                "few" => few.to_string(),
                "app" => (choice % size.apps()).to_string(),
                "accessor" => format!("acce5502-0000-4000-8000-{few:012}"),
                "root" => MANAGEMENT.to_owned(),
                "method" => METHOD.to_owned(),
                "jwt" => JWT.to_owned(),
                _ => return None,
            })
        };
        replace(text, value)
    }
}

/// Replaces each `{name}` that has a value. Other braces, such as those of JSON, stay.
pub fn replace(text: &str, value: impl Fn(&str) -> Option<String>) -> String {
    let mut parts = text.split('{');
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('}').and_then(|(name, rest)| Some((value(name)?, rest))) {
            Some((value, rest)) => result.extend([value.as_str(), rest]),
            None => result.extend(["{", part]),
        }
    }
    result
}

/// Stores all data. Returns the server of a peer, from which a service is imported.
pub async fn fill(cluster: &Cluster, size: Size, side: Side) -> Result<Program> {
    let address = cluster.servers[0].http();
    let peer = start_peer(cluster)?;
    create_token(address).await?;
    fill_catalog(address, size).await?;
    let input = move |number| Input { size, number, choice: number };
    let mut connection = super::driver::connect(address).await?;
    for request in SINGLE {
        send(&mut connection, &input(0).expand(request)).await?;
    }
    if side != Side::Consul {
        let ports = r#"PUT /v1/catalog/register {"Node": "gateway", "Address": "10.9.0.2", "Service": {"Service": "ports", "Ports": [{"Name": "web", "Port": 80, "Default": true}]}}"#;
        send(&mut connection, ports).await?;
    }
    let numbered = NUMBERED.iter().map(|request| (*request, size.few()));
    for (request, count) in numbered.chain([(AGENT_SERVICE, size.apps())]) {
        let method = split(request).0;
        in_parts_as(address, method, count, move |number| {
            let request = input(number).expand(request);
            let (_, path, body) = split(&request);
            let separator = if path.contains('?') { '&' } else { '?' };
            (format!("{path}{separator}token={TOKEN}"), body.as_bytes().to_vec())
        })
        .await?;
    }
    let peer = import_from(peer, &mut connection).await?;
    let last = input(size.few() - 1).expand("GET /v1/coordinate/node/node-{few}");
    wait_for(&mut connection, &last, "Coord").await?;
    Ok(peer)
}

/// Creates the token [`TOKEN`].
pub async fn create_token(address: SocketAddr) -> Result<()> {
    let mut rules = vec![r#"service_prefix "" { policy = "write", intentions = "write" }"#.into()];
    for kind in ["acl", "operator", "keyring", "mesh", "peering"] {
        rules.push(format!(r#"{kind} = "write""#));
    }
    for kind in ["key", "node", "session", "query", "event", "agent"] {
        rules.push(format!(r#"{kind}_prefix "" {{ policy = "write" }}"#));
    }
    for kind in ["key", "node", "service"] {
        rules.extend((0..30).map(|it| format!(r#"{kind} "secret-{it}" {{ policy = "deny" }}"#)));
    }
    let policy = json!({"Name": "wide", "Rules": rules.join("\n")});
    let token = json!({"SecretID": TOKEN, "Policies": [{"Name": "wide"}]});
    let mut connection = Connection::open(address).await?;
    for (kind, body) in [("policy", policy), ("token", token)] {
        send(&mut connection, &format!("PUT /v1/acl/{kind}?token={MANAGEMENT} {body}")).await?;
    }
    Ok(())
}

async fn fill_catalog(address: SocketAddr, size: Size) -> Result<()> {
    transactions(address, size.nodes, |node| {
        let (high, low, rack) = (node / 256, node % 256, node / NODES_PER_RACK);
        format!(
            r#"{{"Node": {{"Verb": "set", "Node": {{"Node": "node-{node}", "Address": "10.0.{high}.{low}", "Meta": {{"rack": "r{rack}"}}}}}}}}"#
        )
    })
    .await?;
    // Each instance is followed by its check, in the same transaction.
    transactions(address, size.nodes * INSTANCES_EACH * 2, move |number| {
        let instance = number / 2;
        let (node, service) = (instance % size.nodes, instance / INSTANCES_EACH);
        if number % 2 == 0 {
            return format!(
                r#"{{"Service": {{"Verb": "set", "Node": "node-{node}", "Service": {{"ID": "i-{instance}", "Service": "svc-{service}", "Port": 8080, "Tags": ["v1", "prod"]}}}}}}"#
            );
        }
        let status = if service == size.nodes - 1 { "critical" } else { "passing" };
        format!(
            r#"{{"Check": {{"Verb": "set", "Check": {{"Node": "node-{node}", "CheckID": "c-{instance}", "Name": "alive", "ServiceID": "i-{instance}", "Status": "{status}"}}}}}}"#
        )
    })
    .await?;
    transactions(address, size.folders() * KEYS_PER_FOLDER, |number| {
        let (folder, key) = (number / KEYS_PER_FOLDER, number % KEYS_PER_FOLDER);
        let value = "dmFsdWUg".repeat(16);
        format!(r#"{{"KV": {{"Verb": "set", "Key": "app/{folder}/{key}", "Value": "{value}"}}}}"#)
    })
    .await
}

async fn transactions(
    address: SocketAddr,
    count: usize,
    operation: impl Fn(usize) -> String + Copy + Send + 'static,
) -> Result<()> {
    in_parts(address, count.div_ceil(TRANSACTION_OPERATIONS), move |number| {
        let first = number * TRANSACTION_OPERATIONS;
        let operations = (first..count.min(first + TRANSACTION_OPERATIONS)).map(operation);
        ("/v1/txn".to_owned(), format!("[{}]", Vec::from_iter(operations).join(",")).into_bytes())
    })
    .await
}

fn start_peer(cluster: &Cluster) -> Result<Program> {
    let ip = random_address();
    let arguments = ["agent", "-dev", "-node=far", "-datacenter=dc2", "-log-level=err"];
    let mut arguments = arguments.map(str::to_owned).to_vec();
    arguments.extend([format!("-bind={ip}"), format!("-client={ip}")]);
    arguments.push("-hcl=disable_update_check = true".to_owned());
    cluster.run(arguments, ip)
}

async fn import_from(mut peer: Program, own: &mut Connection) -> Result<Program> {
    peer.wait_until("PUT", "/v1/kv/bench/ready").await?;
    let mut far = Connection::open(peer.http()).await?;
    let request = r#"POST /v1/peering/token {"PeerName": "near"}"#;
    let token = wait_for(&mut far, request, "PeeringToken").await?;
    let mut establish: serde_json::Value = serde_json::from_str(&token)?;
    establish["PeerName"] = "far".into();
    send(own, &format!("POST /v1/peering/establish {establish}")).await?;
    for request in [
        r#"PUT /v1/catalog/register {"Node": "host", "Address": "10.7.0.1", "Service": {"Service": "db", "Port": 80}}"#,
        r#"PUT /v1/config {"Kind": "exported-services", "Name": "default", "Services": [{"Name": "db", "Consumers": [{"Peer": "near"}]}]}"#,
    ] {
        send(&mut far, request).await?;
    }
    send(own, r#"PUT /v1/config {"Kind": "exported-services", "Name": "default", "Services": [{"Name": "six", "Consumers": [{"Peer": "far"}]}]}"#).await?;
    wait_for(own, "GET /v1/health/service/db?peer=far", "host").await?;
    Ok(peer)
}

/// Repeats a request until its response contains a text, and returns that response.
async fn wait_for(connection: &mut Connection, request: &str, expected: &str) -> Result<String> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let outcome = send(connection, request).await.context("the data is incomplete");
        match outcome.map(|response| String::from_utf8_lossy(&response.body).into_owned()) {
            Ok(text) if text.contains(expected) => return Ok(text),
            other => ensure!(Instant::now() < deadline, "{request}: {other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
