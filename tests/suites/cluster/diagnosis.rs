//! Tests that incidents can be diagnosed, with ACLs and TLS: the diagnostic commands, the log and
//! the audit log.

use std::net::UdpSocket;
use std::time::Duration;

use serde_json::{Value, json};
use tests::attacks::{HARDENED, ROOT};
use tests::dns::Question;
use tests::pki::TestCa;
use tests::{Agent, Cluster, Program, eventually, text_of};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Secret ID and accessor ID of a token that can only read the service `web` on nodes named
/// `open*`.
const READER: &str = "5ec2e700-0000-4000-8000-000000000002";
const READER_ACCESSOR: &str = "acce5500-0000-4000-8000-000000000002";

pub fn send(agent: &Agent, method: &str, path: &str, token: &str, body: &Value) -> u16 {
    let separator = if path.contains('?') { '&' } else { '?' };
    let path = format!("/v1/{path}{separator}token={token}");
    agent.request(method, &path, body.to_string().as_bytes()).map_or(0, |it| it.status)
}

pub fn put(agent: &Agent, path: &str, body: &Value) {
    eventually(path, TIMEOUT, || match send(agent, "PUT", path, ROOT, body) {
        200 => Ok(()),
        status => Err(status.to_string()),
    });
}

fn create_reader(agent: &Agent) {
    let rules = r#"service "web" { policy = "read" } node_prefix "open" { policy = "read" }"#;
    put(agent, "acl/policy", &json!({"Name": "reader", "Rules": rules}));
    let token = json!({"SecretID": READER, "AccessorID": READER_ACCESSOR, "Policies": [{"Name": "reader"}]});
    put(agent, "acl/token", &token);
}

/// Returns the text if each pattern has a line with all of its parts, which `*` separates.
fn with_lines(text: String, patterns: &[&str]) -> Result<String, String> {
    let is_found =
        |pattern: &str| text.lines().any(|line| pattern.split('*').all(|it| line.contains(it)));
    match patterns.iter().find(|it| !is_found(it)) {
        Some(missing) => Err(format!("no {missing:?} in\n{text}")),
        None => Ok(text),
    }
}

/// Repeats a command of two words until it has this exit code and these lines. An indented line
/// continues the previous one.
pub fn expect(agent: &Agent, token: &str, command: &str, code: i32, patterns: &[&str]) -> String {
    let flag = format!("-token={token}");
    let mut words = Vec::from_iter(command.split(' '));
    if !token.is_empty() {
        words.insert(2, &flag);
    }
    eventually(command, TIMEOUT, || {
        let output = agent.command(&words);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let text = Vec::from_iter(text.split("\n ").map(str::trim_start)).join(" ");
        if output.status.code() == Some(code) { with_lines(text, patterns) } else { Err(text) }
    })
}

#[test]
fn the_explanation_of_dns_matches_the_answer_and_hides_what_the_caller_cannot_read() {
    let agent = Agent::server(&Program::ours(), &[HARDENED]);
    create_reader(&agent);
    let check = |id, service| json!([{"CheckID": id, "Name": id, "ServiceID": service, "Status": "critical", "Output": "broken"}]);
    for (node, address, tag, checks) in [
        ("open-good", "10.0.0.1", "v1", json!([])),
        ("open-check", "10.0.0.2", "v1", check("http", "web")),
        ("open-node", "10.0.0.3", "v1", check("disk", "")),
        ("open-tag", "10.0.0.4", "v2", json!([])),
        (
            "open-maintenance",
            "10.0.0.5",
            "v1",
            json!([{"Name": "_node_maintenance", "Type": "maintenance"}]),
        ),
        ("open-alias", "web.example", "v1", json!([])),
        ("closed", "10.0.0.6", "v1", json!([])),
    ] {
        let service = json!({"Service": "web", "Tags": [tag]});
        put(
            &agent,
            "catalog/register",
            &json!({"Node": node, "Address": address, "Service": service, "Checks": checks}),
        );
    }
    expect(
        &agent,
        ROOT,
        "troubleshoot dns web",
        3,
        &["open-good*DNS token", "the anonymous token"],
    );

    put(&agent, "agent/token/dns", &json!({"Token": READER}));
    let reasons = [
        "1 of the 7",
        "open-good*yes",
        "open-check*http of the instance is critical: broken",
        "open-node*disk of the node",
        "open-tag*lacks the tag",
        "open-maintenance*is in maintenance",
        "open-alias*host name",
        "closed*DNS token cannot read",
    ];
    expect(&agent, ROOT, "troubleshoot dns v1.web.service.consul", 2, &reasons);
    let answer =
        Question::parse("v1.web.service.consul A").send_request(agent.address().port(8600));
    let answer = answer.expect("a response");
    assert!(answer.contains("10.0.0.1") && answer.matches("10.0.0.").count() == 1, "{answer}");
    expect(&agent, ROOT, "troubleshoot dns -type=AAAA open-good.node.consul", 3, &["no address"]);
    put(&agent, "agent/token/dns", &json!({"Token": "revoked"}));
    expect(&agent, ROOT, "troubleshoot dns web", 3, &["open-good*deleted or expired"]);

    put(&agent, "agent/token/dns", &json!({"Token": ROOT}));
    for command in ["troubleshoot dns -format=json web", "services health -format=json"] {
        let text = expect(&agent, READER, command, 2, &["open-check"]);
        assert!(serde_json::from_str::<Value>(&text).is_ok() && !text.contains("closed"), "{text}");
    }
    let [hidden, missing] = ["closed", "absent"].map(|node| {
        expect(&agent, READER, &format!("troubleshoot dns {node}.node.consul"), 3, &[])
            .replace(node, "")
    });
    assert_eq!(hidden, missing);
    expect(
        &agent,
        ROOT,
        "services health web",
        2,
        &["4 of 7", "check http is critical since 2*broken", "no output*troubleshoot cluster"],
    );
    expect(&agent, ROOT, "services health consul", 0, &["1 of 1"]);
    expect(&agent, ROOT, "services health absent", 3, &["Nothing is registered"]);
}

#[test]
fn logs_name_callers_causes_and_objects_but_no_tokens_or_values() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let audit = dir.path().join("audit.json");
    let sink = format!(
        r#"-hcl=audit {{ enabled = true sink "file" {{ type = "file" path = {audit:?} }} }}"#
    );
    let agent = Agent::server(
        &Program::ours(),
        &[HARDENED, "-log-level=trace", "-enable-script-checks", &sink],
    );
    create_reader(&agent);
    let value = json!("CANARY");
    assert_eq!(send(&agent, "PUT", "kv/denied", READER, &value), 403);
    put(&agent, "kv/tree/a", &value);
    assert_eq!(send(&agent, "DELETE", "kv/tree?recurse", ROOT, &value), 200);
    put(&agent, "txn", &json!([{"KV": {"Verb": "set", "Key": "in-txn", "Value": "Q0FOQVJZ"}}]));
    put(
        &agent,
        "catalog/register",
        &json!({"Node": "far", "Address": "10.0.0.1", "Service": {"Service": "db"}}),
    );
    put(&agent, "catalog/deregister", &json!({"Node": "far", "ServiceID": "db"}));
    // Mistakes whose paths or errors contain secrets.
    send(&agent, "GET", &format!("acl/token/{READER}"), ROOT, &value);
    send(&agent, "PUT", "acl/token", ROOT, &json!({"SecretID": READER}));
    send(&agent, "PUT", "agent/service/register", ROOT, &json!({"Port": value}));
    send(&agent, "GET", "kv/a", "CANARY", &value);
    let url = format!("http://{}/absent?key=CANARY", agent.address().port(8500));
    let checks = json!([
        {"HTTP": url, "Interval": "1s"},
        {"Args": ["sh", "-c", "echo CANARY; exit 7"], "Interval": "1s", "Status": "passing"},
        {"CheckID": "ttl", "TTL": "1s"},
    ]);
    put(&agent, "agent/service/register", &json!({"Name": "web", "Checks": checks}));
    put(&agent, "agent/check/pass/ttl?note=CANARY", &value);
    Question::parse("web.service.consul A")
        .send_request(agent.address().port(8600))
        .expect("a response");
    let lines = [
        &format!("[ERROR]*/v1/kv/denied from=127.*{READER_ACCESSOR}*key:write"),
        "[DEBUG]*DELETE url=/v1/kv/tree?recurse from=127.*accessor",
        "[DEBUG]*web.service.consul*from=127.",
        "[INFO]*Synced service: service=web",
        "[WARN]*Check is now critical*/absent: 404",
        "[WARN]*Check is now critical*exit code 7",
        "[WARN]*Check is now critical*TTL expired",
    ];
    eventually("the log", TIMEOUT, || with_lines(agent.log(), &lines));
    put(&agent, "agent/service/deregister/web", &value);
    let log = eventually("the log", TIMEOUT, || {
        with_lines(agent.log(), &["[INFO]*Deregistered service*web"])
    });
    let events = [
        r#""operation":"delete-tree"*"name":"tree""#,
        r#"/v1/txn*"name":"in-txn""#,
        r#"catalog/register*"name":"db"*"node":"far""#,
        r#"catalog/deregister*"name":"db"*"node":"far""#,
        "service/deregister/web",
    ];
    let events = eventually("the audit log", TIMEOUT, || with_lines(text_of(&audit), &events));
    // The value also in base64 and as a list of bytes, all tokens, and the gossip key.
    let secrets = ["CANARY", "Q0FOQVJZ", "67, 65, 78, 65", "5ec2e700", "pUqJrVyVRj5j"];
    let leaks =
        log.lines().chain(events.lines()).filter(|line| secrets.iter().any(|it| line.contains(it)));
    assert_eq!(Vec::from_iter(leaks), [""; 0]);
}

#[test]
fn a_client_agent_finds_callers_and_faults_also_without_a_leader() {
    let authority = TestCa::new("ours");
    authority.issue("agent", &["server.dc1.consul"], 2090);
    let tls = format!(
        "-hcl={} verify_incoming_rpc = true verify_outgoing = true verify_server_hostname = true",
        authority.config("agent")
    );
    let program = Program::ours();
    let mut cluster = Cluster { servers: Vec::new() };
    for _ in 0..2 {
        cluster.add(&program, &["-bootstrap-expect=2", HARDENED, &tls]);
    }
    let join = format!("-retry-join={}", cluster.servers[0].address());
    let client = Agent::start(&program, &["-node=client", &join, HARDENED, &tls]);
    create_reader(&client);
    for command in ["operator top", "troubleshoot cluster"] {
        expect(&client, READER, command, 1, &["operator:read"]);
    }

    for _ in 0..20 {
        assert_eq!(send(&client, "PUT", "kv/a", READER, &Value::Null), 403);
    }
    let caller = format!("{READER_ACCESSOR}*reported by agent {}", client.address());
    expect(
        &cluster.servers[1],
        ROOT,
        "operator top -sort=rejections -limit=1",
        0,
        &[&caller, "PUT /v1/kv/"],
    );

    let stranger = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    stranger.send_to(&[1; 64], cluster.servers[0].address().port(8301)).expect("a datagram");
    put(&client, "agent/token/agent", &json!({"Token": READER}));
    let findings = [
        "warning*n1 refused the gossip of 127.0.0.1",
        "warning*refused the catalog updates of client*node:write",
        "warning*2 of 2 voters*failure of one server stops",
        "passing*network",
        "passing*first certificate expires",
    ];
    expect(&client, ROOT, "troubleshoot cluster", 2, &findings);
    let line = "[ERROR]*refused a gossip peer*from=127.0.0.1";
    eventually("the log", TIMEOUT, || with_lines(cluster.servers[0].log(), &[line]));

    cluster.servers[1].kill();
    let findings =
        ["critical*no leader: only 1 of 2", "Start or reconnect n2", "unknown*Not checked on n2"];
    expect(&client, ROOT, "troubleshoot cluster", 3, &findings);
    expect(&client, ROOT, "operator top", 2, &["Not included: n2"]);
    expect(&client, ROOT, "services health", 2, &["consul", "no leader"]);
}

#[test]
fn a_noisy_application_hides_no_other_in_the_log_and_mistyped_requests_leave_no_secrets() {
    let program = Program::ours();
    let server = Agent::server(&program, &[HARDENED]);
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&program, &[HARDENED, "-node=client", &join]);
    create_reader(&client);
    for path in [format!("kv/a&token={ROOT}"), format!("kv/a%3Ftoken%3D{ROOT}")] {
        for _ in 0..8 {
            assert_eq!(send(&client, "PUT", &path, "", &Value::Null), 403);
        }
    }
    assert_eq!(send(&client, "PUT", "kv/quiet", READER, &Value::Null), 403);
    let question = format!("{ROOT}.query.a.b.c.consul A");
    Question::parse(&question).send_request(client.address().port(8600)).expect("a response");
    let denial = format!("Request error*/v1/kv/quiet*accessor {READER_ACCESSOR}");
    let log =
        eventually("the log", TIMEOUT, || with_lines(client.log(), &[&denial, "<hidden>.query"]));
    assert!(!log.contains(ROOT), "{log}");
}
