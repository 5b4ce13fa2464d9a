//! Tests of several datacenters: forwarded requests and their errors.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::json;
use tests::dns::Question;
use tests::{Agent, Datacenters, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a client agent in `dc1`.
fn client(datacenters: &Datacenters) -> Agent {
    let join = format!("-retry-join={}", datacenters.server(1).address());
    let client = Agent::start(&Program::ours(), &["-datacenter=dc1", "-node=client", &join]);
    client.wait_for_leader();
    client
}

/// Sends reads, blocking queries, writes, sessions, transactions, events and snapshots for `dc2`
/// through a server and a client of `dc1`.
#[test]
fn every_agent_reaches_every_datacenter() {
    let datacenters = Datacenters::start(&Program::ours(), &[1, 3], &[]);
    let client = client(&datacenters);
    let (near, far) = (datacenters.server(1), datacenters.server(2));
    assert_eq!(near.get_json("/v1/catalog/datacenters"), json!(["dc1", "dc2"]));
    far.wait_until_registered("n2");
    for (agent, key) in [(near, "by-server"), (&client, "by-client")] {
        assert_eq!(agent.put_with_retry(&format!("/v1/kv/{key}?dc=dc2"), "one"), "true");
        assert_eq!(
            agent.request("GET", &format!("/v1/kv/{key}?dc=dc1"), b"").expect("an answer").status,
            404
        );
        let found = agent.request("GET", &format!("/v1/kv/{key}?dc=dc2"), b"").expect("an answer");
        assert_eq!((found.status, &found.json()[0]["Value"]), (200, &json!("b25l")));

        let path = format!("/v1/kv/{key}?raw&dc=dc2&wait=30s&index={}", found.index());
        let woken = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| agent.request("GET", &path, b"").expect("an answer"));
            far.put_with_retry(&format!("/v1/kv/{key}"), "two");
            waiting.join().expect("no panic")
        });
        assert_eq!(woken.text(), "two");

        let session = agent.put_with_retry("/v1/session/create?dc=dc2", r#"{"Node": "n2"}"#);
        let session: serde_json::Value = serde_json::from_str(&session).expect("JSON");
        let id = session["ID"].as_str().expect("an id");
        assert_eq!(
            agent.put_with_retry(&format!("/v1/kv/{key}?dc=dc2&acquire={id}"), "three"),
            "true"
        );
        assert_eq!(far.get_json(&format!("/v1/session/info/{id}"))[0]["Node"], "n2");
        let txn = agent.put_with_retry(
            "/v1/txn?dc=dc2",
            &json!([{"KV": {"Verb": "get", "Key": key}}]).to_string(),
        );
        assert!(txn.contains(id), "{txn}");

        agent.put(&format!("/v1/event/fire/{key}?dc=dc2"), "payload");
        eventually("the event", TIMEOUT, || {
            let found = far.get_json(&format!("/v1/event/list?name={key}"));
            if found[0]["Name"] == key { Ok(()) } else { Err(found.to_string()) }
        });
        assert_eq!(agent.get_json("/v1/event/list"), json!([]));

        let saved = agent.request_with_retry("GET", "/v1/snapshot?dc=dc2", b"");
        far.put_with_retry(&format!("/v1/kv/{key}"), "four");
        agent.request_with_retry("PUT", "/v1/snapshot?dc=dc2", &saved.body);
        assert_eq!(
            agent
                .request("GET", &format!("/v1/kv/{key}?raw&dc=dc2"), b"")
                .expect("an answer")
                .text(),
            "three"
        );
        let servers = agent.get_json("/v1/operator/raft/configuration?dc=dc2");
        assert_eq!(servers["Servers"].as_array().map(Vec::len), Some(3));
    }
}

/// The leader of the other datacenter fails, then the whole datacenter, and then it returns.
/// Requests must recover without intervention.
#[test]
fn another_server_answers_and_a_dead_datacenter_is_named() {
    let mut datacenters = Datacenters::start(&Program::ours(), &[1, 3], &[]);
    let client = client(&datacenters);
    assert_eq!(client.put_with_retry("/v1/kv/a?dc=dc2", "kept"), "true");
    let leader = datacenters.clusters[1].leader();
    datacenters.clusters[1].servers[leader].kill();
    let read = |agent: &Agent| agent.request("GET", "/v1/kv/a?raw&dc=dc2", b"").expect("an answer");
    assert_eq!(read(&client).text(), "kept");
    for server in &mut datacenters.clusters[1].servers {
        server.kill();
    }
    let lost = eventually("an error soon", TIMEOUT, || {
        let started = Instant::now();
        let response = read(&client);
        if started.elapsed() < Duration::from_secs(1) { Ok(response) } else { Err(response.text()) }
    });
    assert_eq!(lost.status, 500);
    let text = lost.text();
    let start = "rpc error making call: No path to datacenter dc2: server n1 of dc1 reaches none of its servers: n1.dc2: ";
    assert!(text.starts_with(start) && text.contains("; n3.dc2: "), "{text}");
    for server in &mut datacenters.clusters[1].servers {
        server.restart();
    }
    eventually("the datacenter again", TIMEOUT, || {
        let response = read(&client);
        if response.text() == "kept" { Ok(()) } else { Err(response.text()) }
    });
}

/// Requests to `dc1` about `dc2`: method, path and body.
const QUESTIONS: &[(&str, &str, &str)] = &[
    ("GET", "/v1/kv/none?dc=dc2", ""),
    ("PUT", "/v1/kv/some?dc=dc2&cas=7", "x"),
    ("GET", "/v1/kv/some?dc=dc9", ""),
    ("PUT", "/v1/kv/some?dc=dc9", "x"),
    ("PUT", "/v1/session/create?dc=dc2", r#"{"Node": "nobody"}"#),
    ("PUT", "/v1/session/create?dc=dc9", "{}"),
    ("PUT", "/v1/txn?dc=dc2", r#"[{"KV": {"Verb": "get", "Key": "none"}}]"#),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Datacenter": "dc2", "Node": "w", "Address": "10.0.0.1", "Service": {"Service": "web"}}"#,
    ),
    ("PUT", "/v1/catalog/register", r#"{"Datacenter": "dc2", "Node": "w"}"#),
    ("PUT", "/v1/event/fire/e?dc=dc9", ""),
    ("GET", "/v1/catalog/datacenters?dc=dc9", ""),
    ("GET", "/v1/status/peers?dc=dc9", ""),
    ("GET", "/v1/acl/policies?dc=dc2", ""),
    ("GET", "/v1/query/nothing/execute?dc=dc2", ""),
    ("GET", "/v1/query/nothing/explain?dc=dc2", ""),
    ("GET", "/v1/health/service/web?dc=dc2&filter=x", ""),
    ("GET", "/v1/config/service-defaults/none?dc=dc2", ""),
    ("DELETE", "/v1/operator/raft/peer?dc=dc2&address=10.9.9.9:8300", ""),
];

/// Requests about the unknown datacenter `dc9`, and about `dc2`, for which only the status is
/// compared.
const PATHS: &[&str] = &[
    "/v1/catalog/nodes",
    "/v1/catalog/services",
    "/v1/catalog/service/web",
    "/v1/catalog/connect/web",
    "/v1/catalog/node/n1",
    "/v1/catalog/gateway-services/web",
    "/v1/health/node/n1",
    "/v1/health/checks/web",
    "/v1/health/service/web",
    "/v1/health/connect/web",
    "/v1/health/ingress/web",
    "/v1/health/state/any",
    "/v1/session/list",
    "/v1/session/node/n1",
    "/v1/session/info/4d1b7c0e-7e0b-4b6a-9a3e-000000000001",
    "/v1/coordinate/nodes",
    "/v1/coordinate/node/n1",
    "/v1/coordinate/datacenters",
    "/v1/operator/raft/configuration",
    "/v1/operator/autopilot/configuration",
    "/v1/connect/ca/roots",
    "/v1/connect/ca/configuration",
    "/v1/connect/intentions",
    "/v1/connect/intentions/match?by=source&name=web",
    "/v1/config/service-defaults",
    "/v1/discovery-chain/web",
    "/v1/query",
    "/v1/status/leader",
    "/v1/event/list",
    "/v1/internal/ui/services",
    "/v1/internal/ui/nodes",
    "/v1/agent/members",
    "/v1/kv/?keys",
    "/v1/kv/none?recurse",
    "/v1/acl/tokens",
];

/// DNS queries to an agent in `dc1`.
const NAMES: &[&str] = &[
    "web.service.dc2.consul A",
    "web.service.dc2.consul SRV",
    "_web._tcp.service.dc2.consul SRV",
    "web.service.consul A",
    "w.node.dc2.consul A",
    "w.node.consul A",
    "none.service.dc2.consul A",
    "none.node.dc2.consul A",
    "web.service.dc9.consul A",
    "w.node.dc9.consul A",
    "server-web-1.query.consul A",
    "server-web-1.query.dc2.consul A",
    "server-none-1.query.consul A",
];

/// Failover settings of a prepared query for the service `web` in `dc2`, and for a service that
/// does not exist.
const FAILOVERS: &[&str] = &[
    "{}",
    r#"{"Datacenters": ["dc9", "dc1", "dc2"]}"#,
    r#"{"NearestN": 3, "Datacenters": ["dc2"]}"#,
    r#"{"Datacenters": ["dc2", "dc2"]}"#,
];

/// Returns the responses of a program, through a server and through a client agent.
fn answers(program: &Program) -> Vec<String> {
    let datacenters = Datacenters::start(
        program,
        &[1, 1],
        &["-hcl=performance { raft_multiplier = 1 } connect { enabled = true }"],
    );
    let server = datacenters.server(1);
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(program, &["-datacenter=dc1", "-node=client", &join]);
    client.wait_for_leader();
    // A new leader writes its first settings before it registers itself.
    datacenters.server(2).wait_until_registered("n1");
    let mut all = Vec::new();
    for (name, agent) in [("server", server), ("client", &client)] {
        for (method, path, body) in QUESTIONS {
            let response = agent.request(method, path, body.as_bytes()).expect("an answer");
            all.push(format!(
                "{name} {method} {path}: {} {}",
                response.status,
                response.text().trim()
            ));
        }
        for path in PATHS {
            let sign = if path.contains('?') { '&' } else { '?' };
            let send_request = |datacenter: &str| {
                agent
                    .request("GET", &format!("{path}{sign}dc={datacenter}"), b"")
                    .expect("an answer")
            };
            let (unknown, known) = (send_request("dc9"), send_request("dc2"));
            // Requests about the agent itself and its cache are not forwarded.
            let text = if unknown.status == 200 { String::new() } else { unknown.text() };
            all.push(format!("{name} {path}: {} {} {}", known.status, unknown.status, text.trim()));
        }
        for (number, failover) in FAILOVERS.iter().enumerate() {
            for service in ["web", "none"] {
                let query = format!("{name}-{service}-{number}");
                let body = format!(
                    r#"{{"Name": "{query}", "Service": {{"Service": "{service}", "Failover": {failover}}}}}"#
                );
                agent.request("POST", "/v1/query", body.as_bytes()).expect("an answer");
                let found = agent.get_json(&format!("/v1/query/{query}/execute"));
                let nodes = found["Nodes"].as_array().map(Vec::len);
                all.push(format!(
                    "{query}: {nodes:?} of {} after {}",
                    found["Datacenter"], found["Failovers"]
                ));
            }
        }
        for question in NAMES {
            let response = Question::parse(question)
                .send_request(agent.address().port(8600))
                .expect("an answer");
            all.push(format!("{name} {question}: {response}"));
        }
    }
    all
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn errors_and_failovers_are_those_of_consul() {
    let oracle = Program::required_oracle();
    let (theirs, ours) = (answers(&oracle), answers(&Program::ours()));
    let different: Vec<_> =
        theirs.iter().zip(&ours).filter(|(theirs, ours)| theirs != ours).collect();
    assert!(different.is_empty(), "theirs and ours: {different:#?}");
}

/// A local token is only valid in its datacenter. Elsewhere it grants nothing, whatever its
/// permissions.
#[test]
fn a_token_counts_in_its_own_datacenter_alone() {
    let acl = r#"-hcl=acl { enabled = true, default_policy = "deny", tokens { initial_management = "SECRET" } }"#;
    let secrets = ["4d1b7c0e-7e0b-4b6a-9a3e-000000000001", "4d1b7c0e-7e0b-4b6a-9a3e-000000000002"];
    let send_request = |server: &Agent, secret: &str, path: &str| {
        let headers = [("X-Consul-Token", secret)];
        tests::http::request(server.address().port(8500), "GET", path, &headers, b"")
            .expect("an answer")
    };
    let start = |number: usize| {
        let datacenter = format!("-datacenter=dc{}", number + 1);
        let server = Agent::server(
            &Program::ours(),
            &[&datacenter, &acl.replace("SECRET", secrets[number])],
        );
        eventually("the token that the new leader makes", TIMEOUT, || {
            let response = send_request(&server, secrets[number], "/v1/acl/token/self");
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
        server
    };
    let servers = [start(0), start(1)];
    let join = format!("/v1/agent/join/{}?wan=1&token={}", servers[1].address(), secrets[0]);
    servers[0].put(&join, "");
    eventually("the other datacenter", TIMEOUT, || {
        let response = send_request(&servers[0], secrets[0], "/v1/catalog/datacenters");
        if response.json() == json!(["dc1", "dc2"]) { Ok(()) } else { Err(response.text()) }
    });
    // `dc2` accepts its own tokens, but not the management token of `dc1`.
    assert_eq!(send_request(&servers[0], secrets[1], "/v1/acl/tokens?dc=dc2").status, 200);
    for path in ["/v1/acl/tokens?dc=dc2", "/v1/kv/?recurse&dc=dc2", "/v1/snapshot?dc=dc2"] {
        let response = send_request(&servers[0], secrets[0], path);
        assert_eq!(response.status, 403, "{path}: {}", response.text());
    }
}

/// Servers of Consul 1.8.7 and Concord join the same WAN pool and must observe each other's joins
/// and departures.
#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn the_wan_pool_is_shared_with_consul() {
    let oracle = Program::required_oracle();
    let ours = Agent::server(&Program::ours(), &["-datacenter=dc1", "-node=ours"]);
    let join = format!("-retry-join-wan={}", ours.address());
    let theirs = Agent::server(&oracle, &["-datacenter=dc2", "-node=theirs", &join]);
    let sees = |agent: &Agent, name: &str, status: u64| {
        eventually(&format!("{name} with status {status}"), TIMEOUT, || {
            let members = agent.get_json("/v1/agent/members?wan=1");
            let found =
                members.as_array().into_iter().flatten().find(|member| member["Name"] == name);
            if found.is_some_and(|member| member["Status"] == status) {
                Ok(())
            } else {
                Err(members.to_string())
            }
        });
    };
    sees(&ours, "theirs.dc2", 1);
    sees(&theirs, "ours.dc1", 1);
    for server in [&ours, &theirs] {
        let mut names =
            server.get_json("/v1/catalog/datacenters").as_array().cloned().unwrap_or_default();
        names.sort_by_key(ToString::to_string);
        assert_eq!(names, ["dc1", "dc2"]);
    }
    let refused = ours.request("GET", "/v1/kv/a?dc=dc2", b"").expect("an answer");
    assert!(
        refused.text().starts_with("No path to datacenter dc2: server ours of dc1"),
        "{}",
        refused.text()
    );
    let left = theirs.output_of(&["leave"]);
    assert!(left.contains("Graceful leave complete"), "{left}");
    sees(&ours, "theirs.dc2", 3);
    assert_eq!(ours.get_json("/v1/catalog/datacenters"), json!(["dc1"]));
}

#[test]
fn a_failover_passes_silent_datacenters_and_does_not_take_them_for_empty() {
    let datacenters = Datacenters::start(&Program::ours(), &[1, 1, 1, 1], &[]);
    let client = client(&datacenters);
    for (service, datacenter) in [("db", 2), ("web", 4)] {
        let instance =
            json!({"Node": "x", "Address": "192.0.2.1", "Service": {"Service": service}});
        datacenters
            .server(datacenter)
            .put_with_retry("/v1/catalog/register", &instance.to_string());
    }
    for name in ["db", "web", "none"] {
        let failover = json!({"Datacenters": ["dc2", "dc3", "dc4"]});
        let query = json!({"Name": name, "Service": {"Service": name, "Failover": failover}});
        client.request_with_retry("POST", "/v1/query", query.to_string().as_bytes());
    }
    let resolve = |name: &str| {
        Question::parse(&format!("{name}.query.consul A")).send_request(client.address().port(8600))
    };
    let expect = |name: &str, wanted: &str| {
        eventually(name, TIMEOUT, || {
            let text = resolve(name)?;
            text.contains(wanted).then_some(()).ok_or(text)
        });
    };
    expect("none", "NXDomain");
    expect("db", "192.0.2.1");
    for silent in [2, 3] {
        datacenters.server(silent).signal(Signal::SIGSTOP);
    }
    expect("web", "192.0.2.1");
    // The HTTP API skips such datacenters, as in Consul.
    let cached = || client.request("GET", "/v1/query/db/execute?cached", b"");
    assert_eq!(eventually("a result", TIMEOUT, cached).json()["Failovers"], 3);
    let text = resolve("db").expect("a response");
    assert!(text.starts_with("ServFail"), "{text}");
    for silent in [2, 3] {
        datacenters.server(silent).signal(Signal::SIGCONT);
    }
    eventually("the empty result was not cached", TIMEOUT, || {
        let text = cached()?.text();
        text.contains("192.0.2.1").then_some(()).ok_or(text)
    });
}
