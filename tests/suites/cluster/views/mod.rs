//! Results that client agents follow, seen from outside, with ACLs and TLS.

mod access;
mod revocation;
mod streams;

use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tests::attacks::{HARDENED, ROOT};
use tests::dns::Question;
use tests::http::{self, Response};
use tests::pki::TestCa;
use tests::{Agent, Cluster, Program, eventually};

const LIMIT: Duration = Duration::from_secs(60);
/// Default token of the client agents.
const READER: &str = "5ec2e700-0000-4000-8000-000000000002";
const READER_ACCESSOR: &str = "5ec2e700-0000-4000-8000-000000000003";
const HEALTH: &str = "health/service/web?stale";
const KEYS: &str = "kv/app/?recurse&stale";
const METRICS: &str =
    r#"-hcl=telemetry { prometheus_retention_time = "1h" disable_hostname = true }"#;
/// Maximum number of bytes that a change of one row may cost.
const CHANGE_BYTES_MAX: u64 = 2048;

/// Servers with numbered rows. Each row is a node with an instance of `web`, and a key.
struct Datacenter {
    servers: Vec<Agent>,
    authority: TestCa,
    policy: String,
}

impl Datacenter {
    /// Starts the servers. [`READER`] can read all rows except row 0.
    fn start(servers: usize, rows: usize) -> Self {
        Self::start_with(servers, rows, &[])
    }

    fn start_with(servers: usize, rows: usize, flags: &[&str]) -> Self {
        let authority = TestCa::new("views");
        authority.issue("server", &["server.dc1.consul"], 2099);
        authority.issue("client", &["client.dc1.consul"], 2099);
        let mut cluster = Cluster { servers: Vec::new() };
        for _ in 0..servers {
            let expect = format!("-bootstrap-expect={servers}");
            let common: [&str; 4] = [&expect, HARDENED, METRICS, &tls(&authority, "server")];
            cluster.add(&Program::ours(), &[&common[..], flags].concat());
        }
        let mut this = Self { servers: cluster.servers, authority, policy: String::new() };
        eventually("all servers vote", LIMIT, || {
            let text = get(&this.servers[0], "operator/raft/configuration", ROOT)?.text();
            (text.matches("\"Voter\":true").count() == servers).then_some(()).ok_or(text)
        });
        this.servers[0].wait_until_registered(&format!("n1?token={ROOT}"));
        let created = this.put("acl/policy", &policy(&[0])).json();
        this.policy = format!("acl/policy/{}", created["ID"].as_str().expect("an ID"));
        let token = json!({"AccessorID": READER_ACCESSOR, "SecretID": READER, "Policies": [{"Name": "reader"}]});
        this.put("acl/token", &token);
        for rows in (0..rows).collect::<Vec<_>>().chunks(20) {
            this.write(rows, 0);
        }
        this
    }

    fn client(&self, name: &str, settings: &str) -> Agent {
        self.client_with(&Program::ours(), name, settings)
    }

    fn client_with(&self, program: &Program, name: &str, settings: &str) -> Agent {
        let arguments: [&str; 7] = [
            &format!("-node={name}"),
            &format!("-retry-join={}", self.servers[0].address()),
            HARDENED,
            METRICS,
            &tls(&self.authority, "client"),
            &format!("-hcl=acl {{ tokens {{ default = {READER:?} }} }}"),
            &format!("-hcl=disable_coordinates = true {settings}"),
        ];
        let client = Agent::start(program, &arguments);
        client.wait_until_registered(name);
        client
    }

    fn manage(&self, method: &str, path: &str, body: &[u8]) -> Response {
        let separator = if path.contains('?') { '&' } else { '?' };
        let target = format!("/v1/{path}{separator}token={ROOT}");
        self.servers[0].request_with_retry(method, &target, body)
    }

    fn put(&self, path: &str, body: &Value) -> Response {
        self.manage("PUT", path, body.to_string().as_bytes())
    }

    /// Writes a version of rows. The instances get the address `10.VERSION.0.ROW`.
    fn write(&self, rows: &[usize], version: u64) {
        let operations = |row: &usize| {
            let node = format!("row-{row}");
            let service = json!({"ID": "web", "Service": "web", "Port": 80,
                "Address": format!("10.{version}.0.{row}"), "Tags": [format!("v{version}")]});
            [
                json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": "192.0.2.1"}}}),
                json!({"Service": {"Verb": "set", "Node": node, "Service": service}}),
                json!({"KV": {"Verb": "set", "Key": format!("app/{node}"), "Flags": version, "Value": "eA=="}}),
            ]
        };
        self.put("txn", &rows.iter().flat_map(operations).collect());
    }
}

fn tls(authority: &TestCa, certificate: &str) -> String {
    let verify = "verify_incoming = true verify_outgoing = true verify_server_hostname = true";
    format!("-hcl={}{verify}", authority.config(certificate))
}

fn policy(hidden_rows: &[usize]) -> Value {
    let mut rules = String::new();
    for kind in ["service", "node", "key"] {
        rules += &format!("{kind}_prefix \"\" {{ policy = \"read\" }}\n");
    }
    for row in hidden_rows {
        rules += &format!("node \"row-{row}\" {{ policy = \"deny\" }}\n");
        rules += &format!("key \"app/row-{row}\" {{ policy = \"deny\" }}\n");
    }
    json!({"Name": "reader", "Rules": rules})
}

fn get(agent: &Agent, path: &str, token: &str) -> Result<Response, String> {
    let headers = [("X-Consul-Token", token)];
    http::request(agent.address().port(8500), "GET", &format!("/v1/{path}"), &headers, b"")
}

/// Returns the parts of a response that depend neither on the time nor on earlier requests.
fn comparable(response: &Response) -> String {
    let varying = ["date", "x-cache", "x-consul-lastcontact"];
    let header = |(name, value): &(String, String)| match name.to_lowercase() {
        name if name == "age" => None,
        name if varying.contains(&name.as_str()) => Some(name),
        name => Some(format!("{name}: {value}")),
    };
    let mut headers: Vec<_> = response.headers.iter().filter_map(header).collect();
    headers.sort();
    format!("{} {headers:?} {}", response.status, response.text())
}

/// Sends blocking queries to a client agent until it responds like the first server.
fn follow(datacenter: &Datacenter, client: &Agent, path: &str, token: &str) -> Response {
    eventually(path, LIMIT, || {
        let expected = get(&datacenter.servers[0], path, token)?;
        // A cached result keeps its index while other writes leave it unchanged.
        let is_cached = path.contains("&cached");
        let earlier = if is_cached { 1 } else { expected.index().max(2) - 1 };
        let response = get(client, &format!("{path}&index={earlier}&wait=5s"), token)?;
        let [found, expected] = [&response, &expected].map(|it| {
            let index = format!("x-consul-index: {}", it.index());
            comparable(it).replace(&index, if is_cached { "" } else { &index })
        });
        (found == expected).then_some(response).ok_or(format!("{found}\ninstead of\n{expected}"))
    })
}

/// Waits until the records of `web` on an agent satisfy a condition.
fn wait_for_dns(agent: &Agent, is_expected: impl Fn(&str) -> bool) {
    eventually("the DNS records", LIMIT, || {
        let text = resolve(agent)?;
        is_expected(&text).then_some(()).ok_or(text)
    });
}

fn resolve(agent: &Agent) -> Result<String, String> {
    Question::parse("web.service.consul A tcp").send_request(agent.address().port(8600))
}

/// Returns the kernel's count of the bytes from a server on the open connections of a client agent.
fn received(client: &Agent, server: &Agent) -> u64 {
    let filter = format!("src {} dst {}", client.address(), server.address().port(8300));
    let output =
        Command::new("ss").args(["--tcp", "--info", "--numeric", &filter]).output().expect("ss");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    let counts = text.split_whitespace().filter_map(|word| word.strip_prefix("bytes_received:"));
    counts.map(|count| count.parse::<u64>().expect("a number")).sum()
}

#[test]
fn a_client_agent_responds_like_a_server_in_each_mode() {
    let datacenter = Datacenter::start(1, 4);
    let client = datacenter.client("c1", "");
    let compare = |path: &str, token: &str| {
        // Reads that are not stale show a write at once, even if the agent follows their result.
        for mode in ["", "&consistent", "&index=1", "&consistent&index=1"] {
            let path = format!("{path}{mode}");
            let read = |agent| comparable(&get(agent, &path, token).expect("a response"));
            assert_eq!(read(&client), read(&datacenter.servers[0]), "{path}");
        }
        for mode in ["", "&stale", "&max_stale=1h", "&consistent", "&cached"] {
            follow(&datacenter, &client, &format!("{path}{mode}"), token);
        }
    };
    let compare_all = || {
        for path in [
            "health/service/web?passing",
            "health/service/web?tag=v1",
            "health/service/web?filter=Node.Node!=%22row-2%22",
            "health/checks/web?dc=dc1",
            "catalog/service/web?dc=dc1",
            "kv/app/?recurse",
            "kv/app/?keys",
        ] {
            compare(path, ROOT);
            compare(path, READER);
        }
    };
    compare_all();
    datacenter.write(&[0, 2, 10], 1);
    let check = json!({"Node": "row-1", "CheckID": "c", "Name": "c", "ServiceID": "web", "Status": "critical"});
    datacenter.put("txn", &json!([{"Check": {"Verb": "set", "Check": check}}]));
    compare_all();
    for node in ["row-0", "row-10"] {
        datacenter.put("catalog/deregister", &json!({"Node": node}));
        datacenter.manage("DELETE", &format!("kv/app/{node}"), b"");
    }
    compare_all();
}

#[test]
fn followed_results_obey_a_narrowed_policy_a_restore_and_a_revocation() {
    let datacenter = Datacenter::start(1, 3);
    // Access must end before the agent's copy of the token expires.
    let client = datacenter.client("c1", r#"acl { token_ttl = "1h" }"#);
    let expect = |rows: &[usize]| {
        let shows = |text: &str, prefix: &str| {
            (0..4).all(|row| text.contains(&format!("{prefix}{row}")) == rows.contains(&row))
        };
        for path in [HEALTH, KEYS] {
            eventually(path, LIMIT, || {
                let all = follow(&datacenter, &client, path, ROOT).text();
                let text = follow(&datacenter, &client, path, READER).text();
                assert!(!text.contains("row-0"), "{text}");
                (all.contains("row-0") && shows(&text, "row-")).then_some(()).ok_or(text)
            });
        }
        wait_for_dns(&client, |text| shows(text, "A 10.0.0."));
    };
    expect(&[1, 2]);
    let snapshot = datacenter.manage("GET", "snapshot", b"").body;
    datacenter.put(&datacenter.policy, &policy(&[0, 1]));
    expect(&[2]);
    datacenter.write(&[3], 0);
    expect(&[2, 3]);
    datacenter.manage("PUT", "snapshot?revive", &snapshot);
    expect(&[1, 2]);

    let index = follow(&datacenter, &client, HEALTH, READER).index();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| get(&client, &format!("{HEALTH}&index={index}"), READER));
        datacenter.manage("DELETE", &format!("acl/token/{READER_ACCESSOR}"), b"");
        datacenter.write(&[3], 0);
        assert_eq!(waiting.join().expect("no panic").expect("a response").status, 403);
    });
    for path in [HEALTH, KEYS] {
        assert_eq!(get(&client, path, READER).expect("a response").status, 403, "{path}");
    }
    let records = resolve(&client).expect("a response");
    assert!(!records.contains("A 10."), "{records}");
    datacenter.manage("PUT", "snapshot?revive", &snapshot);
    expect(&[1, 2]);
}

#[test]
#[ignore = "needs ss"]
fn a_change_costs_few_bytes_however_large_the_result_is() {
    const CHANGES: u64 = 10;
    let datacenter = Datacenter::start(1, 200);
    let paths = [Some(HEALTH), Some("catalog/service/web?dc=dc1"), Some("kv/app/?recurse"), None];
    for (row, path) in (1..).zip(paths) {
        let client = datacenter.client(&format!("c{row}"), "");
        let change = |version| {
            datacenter.write(&[row], version);
            match path {
                Some(path) => assert_eq!(follow(&datacenter, &client, path, READER).status, 200),
                None => wait_for_dns(&client, |it| it.contains(&format!("10.{version}.0.{row}\n"))),
            }
            received(&client, &datacenter.servers[0])
        };
        change(1);
        let counts: Vec<u64> = (2..=2 + CHANGES).map(change).collect();
        let each = (counts[counts.len() - 1] - counts[0]) / CHANGES;
        assert!((1..=CHANGE_BYTES_MAX).contains(&each), "{path:?}: {each} bytes: {counts:?}");
    }
}

#[test]
#[ignore = "needs ss"]
fn a_client_agent_resumes_on_another_server() {
    let mut datacenter = Datacenter::start(3, 200);
    let client = datacenter.client("c1", "");
    let change = |datacenter: &Datacenter, version| {
        datacenter.write(&[1], version);
        eventually("the change", LIMIT, || {
            let text = follow(datacenter, &client, HEALTH, READER).text();
            text.contains(&format!("10.{version}.0.1")).then_some(()).ok_or(text)
        });
        datacenter.servers.iter().map(|server| received(&client, server)).collect::<Vec<_>>()
    };
    change(&datacenter, 1);
    let mut before = change(&datacenter, 2);
    let used = (0..before.len()).max_by_key(|at| before[*at]).expect("a server");
    let whole = before.remove(used);
    datacenter.servers.remove(used).kill();
    // An idle connection may have closed, and its counter with it.
    let after = change(&datacenter, 3);
    let bytes: u64 = after.iter().zip(before).map(|(now, then)| now.saturating_sub(then)).sum();
    assert!(bytes < whole / 4, "{bytes} bytes from the next server, {whole} from the first");
}

#[test]
#[ignore = "needs ss"]
fn a_stopped_agent_blocks_nobody_and_gets_merged_changes() {
    // Together, the values exceed the buffers of a connection.
    const VALUE_BYTES: usize = 200_000;
    const WRITES: u8 = 100;
    let datacenter = Datacenter::start(1, 2);
    let [stopped, running] = ["c1", "c2"].map(|name| datacenter.client(name, ""));
    for client in [&stopped, &running] {
        follow(&datacenter, client, KEYS, READER);
    }
    stopped.signal(Signal::SIGSTOP);
    for version in 0..WRITES {
        datacenter.manage("PUT", "kv/app/large", &vec![version; VALUE_BYTES]);
    }
    follow(&datacenter, &running, KEYS, READER);
    stopped.signal(Signal::SIGCONT);
    follow(&datacenter, &stopped, KEYS, READER);
    let values = received(&stopped, &datacenter.servers[0]) / VALUE_BYTES as u64;
    assert!((1..u64::from(WRITES / 2)).contains(&values), "{values} of {WRITES} values");
}

#[test]
fn discovery_survives_the_loss_of_all_servers_within_its_limits() {
    let mut datacenter = Datacenter::start(1, 2);
    let clients = [
        ("lenient", r#"acl { token_ttl = "1s" }"#),
        ("fresh", r#"dns_config { max_stale = "1s" }"#),
        ("strict", r#"acl { token_ttl = "1s" down_policy = "deny" }"#),
    ]
    .map(|(name, settings)| {
        datacenter
            .client(name, &format!(r#"performance {{ rpc_hold_timeout = "200ms" }} {settings}"#))
    });
    let expect = |datacenter: &Datacenter, version| {
        datacenter.write(&[1], version);
        for client in &clients {
            wait_for_dns(client, |text| text.contains(&format!("10.{version}.0.1")));
            for path in [HEALTH, KEYS] {
                follow(datacenter, client, path, READER);
            }
        }
    };
    expect(&datacenter, 1);
    let before_last_write = Instant::now();
    expect(&datacenter, 2);
    let [lenient, fresh, strict] = &clients;
    let known = [HEALTH, KEYS].map(|path| (path, follow(&datacenter, lenient, path, READER)));
    datacenter.servers[0].kill();
    let killed = Instant::now();

    for (path, known) in known {
        eventually("an age above all limits", LIMIT, || {
            let least = killed.elapsed().as_millis();
            let response = get(lenient, path, READER)?;
            assert_eq!((response.text(), response.index()), (known.text(), known.index()));
            if least < 2000 || response.header("X-Consul-KnownLeader") != Some("false") {
                return Err(comparable(&response));
            }
            let age = response.header("X-Consul-LastContact").expect("an age");
            let possible = least..=before_last_write.elapsed().as_millis();
            assert!(
                possible.contains(&age.parse().expect("a number")),
                "{age} ms, not {possible:?}"
            );
            Ok(())
        });
        let has_rows = |client: &Agent, mode: &str, token: &str| {
            let response = get(client, &path.replace("stale", mode), token).expect("a response");
            response.text().contains("row-")
        };
        assert!(has_rows(lenient, "max_stale=1h", READER), "{path}");
        for mode in ["max_stale=1s", "consistent", "index=1"] {
            assert!(!has_rows(lenient, mode, READER), "{path} with {mode}");
        }
        assert!(!has_rows(lenient, "stale", READER_ACCESSOR), "{path} with an unknown token");
        assert!(!has_rows(strict, "stale", READER), "{path} despite the down policy");
    }
    let answers = |client| resolve(client).expect("a response").contains("10.2.0.1");
    assert_eq!([lenient, fresh, strict].map(answers), [true, false, false]);

    datacenter.servers[0].restart();
    datacenter.servers[0].wait_until_registered(&format!("n1?token={ROOT}"));
    expect(&datacenter, 3);
}

/// Returns the value of a metric; 0 if it does not exist yet.
#[test]
fn prepared_queries_and_srv_targets_survive_the_loss_of_all_servers() {
    let mut datacenter = Datacenter::start(1, 2);
    for (node, service) in [("db-1", "db"), ("queue-1", "queue")] {
        let instance =
            json!({"Node": node, "Address": "192.0.2.7", "Service": {"Service": service}});
        datacenter.put("catalog/register", &instance);
    }
    for (name, token) in [("queue", ""), ("web", ROOT)] {
        let query = json!({"Name": name, "Token": token, "Service": {"Service": name}});
        datacenter.manage("POST", "query", query.to_string().as_bytes());
    }
    let client = datacenter.client("client", "");
    let strict = datacenter.client("strict", r#"acl { down_policy = "deny" }"#);
    let expect = |agent: &Agent, question: &str, wanted: &str| {
        eventually(question, LIMIT, || {
            let text = Question::parse(question).send_request(agent.address().port(8600))?;
            text.contains(wanted).then_some(()).ok_or(text)
        });
    };
    let used = [
        ("db.service.consul SRV", "db-1.node.dc1.consul"),
        ("queue.query.consul SRV", "queue-1.node.dc1.consul"),
        ("7.2.0.192.in-addr.arpa PTR", "db-1.node.dc1.consul"),
        ("web.query.consul A", "10.0.0.0"),
    ];
    for (question, wanted) in used {
        expect(&client, question, wanted);
        expect(&strict, question, wanted);
    }
    datacenter.servers[0].kill();
    for (question, wanted) in used {
        expect(&client, question, wanted);
    }
    expect(&client, "db-1.node.dc1.consul A", "192.0.2.7");
    expect(&client, "queue-1.node.dc1.consul A", "192.0.2.7");
    std::thread::scope(|scope| {
        for (agent, question) in [
            // Only the token of the query can read this node.
            (&client, "row-0.node.dc1.consul A"),
            (&client, "db-1.node.dc2.consul A"),
            (&strict, "db-1.node.dc1.consul A"),
            (&strict, "queue.query.consul SRV"),
        ] {
            scope.spawn(move || expect(agent, question, "ServFail"));
        }
    });
}

#[test]
fn envoy_gets_its_bootstrap_configuration_without_servers() {
    let mut datacenter = Datacenter::start(1, 0);
    let config = json!({"envoy_prometheus_bind_addr": "127.0.0.1:9102"});
    datacenter
        .put("config", &json!({"Kind": "proxy-defaults", "Name": "global", "Config": config}));
    let [used, unused] = ["used", "unused"].map(|name| {
        let client = datacenter.client(name, "");
        let service = json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}});
        client.put(&format!("/v1/agent/service/register?token={ROOT}"), &service.to_string());
        client
    });
    let bootstrap = |agent: &Agent, token: &str| {
        let output = agent.command(&[
            "connect",
            "envoy",
            "-sidecar-for=web",
            "-bootstrap",
            "-grpc-addr=127.0.0.1:8502",
            "-token",
            token,
        ]);
        let has_metrics = String::from_utf8_lossy(&output.stdout).contains("9102");
        (
            output.status.success().then_some(has_metrics),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    assert_eq!(bootstrap(&used, ROOT).0, Some(true));
    assert_eq!(get(&used, "config/service-defaults/web?cached", ROOT).map(|it| it.status), Ok(404));
    datacenter.servers[0].kill();
    std::thread::scope(|scope| {
        for (agent, token, expected, message) in [
            (&used, ROOT, Some(true), "last known"),
            (&unused, ROOT, Some(false), "starting without"),
            (&used, "unknown", None, "403"),
        ] {
            scope.spawn(move || {
                let (found, text) = bootstrap(agent, token);
                assert!(found == expected && text.contains(message), "{found:?}: {text}");
            });
        }
    });
}

fn metric(agent: &Agent, name: &str) -> u64 {
    let text = get(agent, "agent/metrics?format=prometheus", ROOT).expect("metrics").text();
    let prefix = format!("consul_{name} ");
    let value = text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse::<f64>().ok());
    value.unwrap_or_default() as u64
}

fn wait_for_metric(agent: &Agent, name: &str, expected: u64) {
    eventually(name, LIMIT, || {
        let value = metric(agent, name);
        (value == expected).then_some(()).ok_or(value.to_string())
    });
}

#[test]
fn one_subscription_keeps_views_current_while_no_caller_reads_them() {
    const SUBSCRIBED: &str = "rpc_subscriptions_views";
    let mut datacenter = Datacenter::start(1, 3);
    let client = datacenter.client("c1", r#"performance { rpc_hold_timeout = "200ms" }"#);
    let created = datacenter.put("acl/token", &json!({"Policies": [{"Name": "reader"}]})).json();
    let [revoked, accessor] = ["SecretID", "AccessorID"].map(|it| created[it].as_str().unwrap());
    let snapshot = datacenter.manage("GET", "snapshot", b"").body;
    for (path, token) in [(HEALTH, READER), (KEYS, READER), (HEALTH, revoked)] {
        follow(&datacenter, &client, path, token);
    }
    let server = &datacenter.servers[0];
    let updates = |kind: &str| metric(&client, &format!("client_view_{kind}"));
    // The agent also watches the token with which this reads its metrics.
    assert_eq!(updates("differences"), 0);
    wait_for_metric(server, SUBSCRIBED, 3 + 1);
    assert_eq!(metric(server, "rpc_subscriptions"), 1);

    let all_updates = || updates("differences") + updates("resets") + updates("resumes");
    let expect_updates = |count, change: &dyn Fn()| {
        let expected = all_updates() + count;
        change();
        eventually("updates of the views", LIMIT, || {
            let found = all_updates();
            (found >= expected).then_some(()).ok_or(format!("{found} of {expected}"))
        });
    };
    expect_updates(3, &|| datacenter.write(&[2], 1));
    assert_eq!(updates("differences"), 3);
    expect_updates(3, &|| drop(datacenter.manage("PUT", "snapshot", &snapshot)));
    expect_updates(3, &|| drop(datacenter.put(&datacenter.policy, &policy(&[0, 1]))));
    datacenter.manage("DELETE", &format!("acl/token/{accessor}"), b"");
    wait_for_metric(server, SUBSCRIBED, 2 + 1);
    expect_updates(2, &|| datacenter.write(&[3], 0));

    datacenter.servers[0].kill();
    let text = get(&client, HEALTH, READER).expect("a response").text();
    let rows = ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|address| text.contains(address));
    assert_eq!(rows, [false, true, true], "{text}");
    assert_ne!(get(&client, HEALTH, revoked).expect("a response").status, 200);

    datacenter.servers[0].restart();
    datacenter.servers[0].wait_until_registered(&format!("n1?token={ROOT}"));
    wait_for_metric(&datacenter.servers[0], SUBSCRIBED, 2 + 1);
    expect_updates(2, &|| datacenter.write(&[3], 1));
}

#[test]
fn errors_have_the_same_reason_on_servers_and_client_agents() {
    let mut datacenter = Datacenter::start(1, 0);
    let client = datacenter.client("c1", r#"performance { rpc_hold_timeout = "200ms" }"#);
    let expect = |agent: &Agent, path: &str, token: &str, reason: &str| {
        eventually(path, LIMIT, || {
            let response = get(agent, path, token)?;
            let is_expected = response.header("X-Concord-Error-Reason") == Some(reason);
            is_expected.then(|| response.text()).ok_or_else(|| comparable(&response))
        })
    };
    for agent in [&datacenter.servers[0], &client] {
        let text = expect(agent, "acl/token/self", READER_ACCESSOR, "unknown-token");
        assert_eq!(text, "token does not exist: ACL not found");
        expect(agent, "acl/policy/name/missing", ROOT, "unknown-acl-object");
        expect(agent, "kv/app/row-0", READER, "permission-denied");
        expect(agent, "kv/a?dc=missing", READER, "no-path");
    }
    datacenter.servers[0].kill();
    expect(&client, "kv/a", READER, "unreachable");
}

#[test]
fn a_token_that_was_deleted_before_an_outage_gets_no_stale_answers() {
    let mut datacenter = Datacenter::start(1, 2);
    let client = datacenter.client("c1", r#"performance { rpc_hold_timeout = "200ms" }"#);
    let created = datacenter.put("acl/token", &json!({"Policies": [{"Name": "reader"}]})).json();
    let [revoked, accessor] = ["SecretID", "AccessorID"].map(|it| created[it].as_str().unwrap());
    let has_rows =
        |path: &str, token| get(&client, path, token).expect("a response").text().contains("row-1");
    // The agent follows none of these views.
    let paths = ["kv/app/?recurse", "catalog/nodes?stale", "kv/app/row-1?stale&index=1"];
    for path in paths {
        assert!(has_rows(path, READER) && has_rows(path, revoked), "{path}");
    }
    wait_for_metric(&datacenter.servers[0], "rpc_subscriptions_views", 2);
    datacenter.manage("DELETE", &format!("acl/token/{accessor}"), b"");
    wait_for_metric(&client, "client_view_revocations", 1);
    datacenter.servers[0].kill();
    for path in paths.map(|path| format!("{path}&stale")) {
        eventually("the view of the valid token", LIMIT, || {
            has_rows(&path, READER).then_some(()).ok_or_else(|| path.clone())
        });
        assert!(!has_rows(&path, revoked), "{path}");
    }
}
