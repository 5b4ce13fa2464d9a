//! Tests of the budgets for callers without credentials. `cargo xtask attacks` measures them under
//! load.

use std::io::{ErrorKind, Read, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::time::Duration;

use serde_json::json;
use tests::attacks::wire::{self, HEARTBEATS, PEERING, REQUESTS};
use tests::attacks::{HARDENED, ROOT, Target, empty_registrations, filter_path};
use tests::pki::TestCa;
use tests::usage::peak_memory_mb;
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const ATTACKER: Ipv4Addr = Ipv4Addr::new(127, 79, 2, 1);
const NEEDS_TOKEN: &str = "a request of this size needs an ACL token";

fn server(arguments: &[&str]) -> Agent {
    let agent = Agent::server(&Program::ours(), &[&[HARDENED, "-node=n1"], arguments].concat());
    put(&agent, "ready", b"1");
    agent
}

fn client(server: &Agent, name: &str) -> Agent {
    Agent::start(
        &Program::ours(),
        &[HARDENED, &format!("-node={name}"), &format!("-retry-join={}", server.address())],
    )
}

/// Writes a key with the management token.
fn put(agent: &Agent, key: &str, value: &[u8]) {
    eventually("a write", TIMEOUT, || {
        let response = agent.request("PUT", &format!("/v1/kv/{key}?token={ROOT}"), value)?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
}

fn connect(from: Ipv4Addr, agent: &Agent, port: u16) -> TcpStream {
    wire::connect_from(from, agent.address().port(port), TIMEOUT).expect("a connection")
}

/// Opens an RPC connection; `None` if the server refuses it.
fn rpc(from: Ipv4Addr, agent: &Agent, kind: u8) -> Option<TcpStream> {
    let (mut stream, mut response) = (connect(from, agent, 8300), [0; 4]);
    stream.write_all(&wire::greeting(kind)).and_then(|()| stream.read_exact(&mut response)).ok()?;
    (response[1] == 0).then_some(stream)
}

fn call(stream: &mut (impl Read + std::io::Write), payload: &[u8]) -> String {
    stream.write_all(&wire::call(0, payload)).expect("the server reads");
    wire::response(stream).expect("a response").1
}

/// Reads until the agent closes the connection.
fn rest(stream: &mut impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    let ended = stream.read_to_end(&mut bytes);
    assert!(
        !ended.is_err_and(|error| error.kind() == ErrorKind::WouldBlock),
        "the connection stays open"
    );
    bytes
}

#[test]
fn expensive_filters_are_refused_and_others_work() {
    let agent = server(&[]);
    for path in [
        filter_path(20),
        filter_path(20).replace("catalog/nodes?filter=Node", "agent/members?filter=Name"),
    ] {
        let response = agent.request("GET", &path, b"").expect("a response");
        assert!(response.text().contains("expression is too large"), "{}", response.text());
    }
    let path = format!("/v1/catalog/nodes?token={ROOT}&filter=Node+matches+%22(%3Fi)^N[12]%22");
    let index = eventually("the node", TIMEOUT, || {
        let response = agent.request("GET", &path, b"")?;
        if response.text().contains("n1") { Ok(response.index()) } else { Err(response.text()) }
    });
    agent.put(
        &format!("/v1/catalog/register?token={ROOT}"),
        r#"{"Node": "other", "Address": "10.0.0.1"}"#,
    );
    let changed =
        agent.request("GET", &format!("{path}&index={index}"), b"").expect("a response").text();
    assert!(changed.contains("n1") && !changed.contains("other"), "{changed}");
}

#[test]
fn large_bodies_need_a_token() {
    let server = server(&[]);
    let client = client(&server, "c1");
    put(&client, "large", &vec![b','; 500_000]);
    let items = format!(r#"{{"Node":"a","Address":"a","Checks":[{}{{}}]}}"#, "{},".repeat(5000));
    for agent in [&server, &client] {
        for body in [items.clone(), " ".repeat(100_000)] {
            for (query, text) in
                [("", NEEDS_TOKEN), ("?dc=dc1", NEEDS_TOKEN), ("?token=wrong", "ACL not found")]
            {
                let response =
                    agent.request("PUT", &format!("/v1/catalog/register{query}"), body.as_bytes());
                let response = response.expect("a response");
                assert!(
                    response.status == 403 && response.text().contains(text),
                    "{}",
                    response.text()
                );
            }
        }
    }
}

#[test]
fn large_calls_without_a_token_are_neither_stored_nor_decoded() {
    let agent = server(&[]);
    let mut peer = Target::of(&agent).tls.wrap(connect(ATTACKER, &agent, 8503), &[PEERING], None);
    let mut stream = rpc(ATTACKER, &agent, REQUESTS).expect("a connection");
    let before = peak_memory_mb(agent.pid());
    for count in [60_000, 120_000] {
        for (token, text) in [("", NEEDS_TOKEN), ("wrong", "ACL not found")] {
            let response = call(&mut stream, &empty_registrations(token, count));
            assert!(response.contains(text), "{response}");
        }
    }
    assert!(call(&mut stream, &vec![0; 31 << 20]).contains(NEEDS_TOKEN));
    assert!(call(&mut peer, &vec![0; 31 << 20]).contains("invalid message"));
    let grown = peak_memory_mb(agent.pid()) - before;
    assert!(grown < 25, "{grown} MB");
    let leader = call(&mut stream, &wire::request("", &json!({"Cluster": "Leader"})));
    assert!(leader.contains(":8300"), "the connection still serves others: {leader}");
}

#[test]
fn caches_do_not_keep_large_keys() {
    let agent = server(&[]);
    let before = peak_memory_mb(agent.pid());
    for number in 0..400 {
        let path = format!("/v1/health/service/{number}{}?cached", "a".repeat(60_000));
        assert_eq!(agent.request("GET", &path, b"").expect("a response").status, 200);
    }
    let grown = peak_memory_mb(agent.pid()) - before;
    assert!(grown < 20, "{grown} MB");
}

#[test]
fn grpc_connections_without_a_token_are_limited() {
    let agent = server(&[]);
    let mut stream = connect(ATTACKER, &agent, 8502);
    // The agent may close the connection before it has read everything.
    let _ = stream.write_all(&wire::grpc_streams(500));
    rest(&mut stream);
    let tls = Target::of(&agent).tls;
    let mut open = Vec::new();
    for _ in 0..130 {
        let mut stream = tls.wrap(connect(ATTACKER, &agent, 8503), &[PEERING], None);
        stream.write_all(&wire::call(0, &[])).expect("a handshake");
        open.push(stream);
    }
    // The limit has closed it already. Waiting longer would only show the deadline of all
    // connections.
    open[0].sock.set_read_timeout(Some(Duration::from_secs(5))).expect("a timeout");
    rest(&mut open[0]);
}

#[test]
fn verify_incoming_applies_to_grpc_on_servers() {
    let (authority, other) = (TestCa::new("ours"), TestCa::new("other"));
    authority.issue("server", &["localhost"], 2090);
    authority.issue("proxy", &["proxy"], 2090);
    other.issue("proxy", &["proxy"], 2090);
    let agent = server(&[&format!(
        "-hcl=tls {{ grpc {{ {} verify_incoming = true }} }}",
        authority.config("server")
    )]);
    let tls = Target::of(&agent).tls;
    let speaks_http2 = |protocols: &[&[u8]], identity| {
        let (mut stream, mut settings) =
            (tls.wrap(connect(ATTACKER, &agent, 8503), protocols, identity), [0; 9]);
        let exchanged = stream
            .write_all(&wire::grpc_streams(0))
            .and_then(|()| stream.read_exact(&mut settings));
        exchanged.is_ok() && settings[3] == 4
    };
    assert!(speaks_http2(&[b"h2"], Some((&authority, "proxy"))));
    assert!(!speaks_http2(&[b"h2"], None) && !speaks_http2(&[b"h2"], Some((&other, "proxy"))));
    assert!(!speaks_http2(&[b"h2", PEERING], None) && !speaks_http2(&[], None));
    let mut peer = tls.wrap(connect(ATTACKER, &agent, 8503), &[PEERING], None);
    assert!(call(&mut peer, &[]).contains("invalid message"), "peers need no certificate");
}

#[test]
fn client_agents_cannot_use_up_the_connections_of_servers() {
    let agent = server(&["-hcl=limits { rpc_max_conns_per_client = 2 }"]);
    let IpAddr::V4(shared) = agent.address().ip() else { panic!("loopback addresses are IPv4") };
    for (from, is_of_server) in [(shared, true), (ATTACKER, false)] {
        let _clients: Vec<_> = (0..2)
            .map(|_| {
                eventually("a connection", TIMEOUT, || {
                    rpc(from, &agent, REQUESTS).ok_or_else(String::new)
                })
            })
            .collect();
        let _idle: Vec<_> = (0..50).map(|_| connect(from, &agent, 8300)).collect();
        assert!(rpc(from, &agent, REQUESTS).is_none());
        assert_eq!(rpc(from, &agent, HEARTBEATS).is_some(), is_of_server);
    }
}

#[test]
fn agents_dial_from_their_bind_address() {
    let server = server(&["-hcl=limits { rpc_max_conns_per_client = 1 }"]);
    let clients = [client(&server, "c1"), client(&server, "c2")];
    clients.iter().for_each(|client| put(client, "a", b"1"));
}

#[test]
fn unencrypted_gossip_is_refused_at_its_first_byte() {
    let agent = server(&[]);
    let mut stream = connect(ATTACKER, &agent, 8301);
    // The type of a compressed frame.
    stream.write_all(&[9]).expect("the agent reads");
    assert!(!rest(&mut stream).is_empty(), "the agent waited for the frame");
}

#[test]
fn a_transaction_cannot_multiply_its_results() {
    let agent = server(&[]);
    put(&agent, "tree/large", &vec![b'x'; 300_000]);
    let operation = |verb: &str, key: &str| json!({"KV": {"Verb": verb, "Key": key}});
    let send = |token: &str, first: &[serde_json::Value], repeated: serde_json::Value, times| {
        let body = json!([first, &vec![repeated; times]].concat()).to_string();
        agent
            .request("PUT", &format!("/v1/txn?token={token}"), body.as_bytes())
            .expect("a response")
    };
    let large = json!({"KV": {"Verb": "set", "Key": "new", "Value": "eHh4".repeat(100_000)}});
    for (first, repeated) in [
        (vec![], operation("get-tree", "tree/")),
        (vec![], operation("get", "tree/large")),
        (vec![operation("set", "new")], operation("get-or-empty", "tree/large")),
        (vec![large], operation("get", "new")),
    ] {
        let response = send(ROOT, &first, repeated.clone(), 20);
        assert_eq!(response.status, 409, "{repeated}");
        assert!(response.text().contains("reads the same data too often"), "{}", response.text());
    }
    assert_eq!(
        agent.request("GET", &format!("/v1/kv/new?token={ROOT}"), b"").expect("a response").status,
        404
    );
    assert_eq!(send(ROOT, &[], operation("get-tree", "tree/"), 3).status, 200);
    assert_eq!(
        send("", &[], operation("get-tree", "tree/"), 20).status,
        200,
        "the size of a hidden value is not shown"
    );
}

#[test]
fn streams_cannot_remember_more_keys_than_their_budget_holds() {
    let agent = Agent::server(
        &Program::ours().with_memory(512),
        &["-hcl=limits { request_memory_max_bytes = 100000000 }"],
    );
    for part in 0..25 {
        let key = |number| format!("app/{part}/{number}/{}", "k".repeat(8000));
        let sets = (0..40).map(|number| json!({"KV": {"Verb": "set", "Key": key(number)}}));
        agent.put_with_retry("/v1/txn", &json!(Vec::from_iter(sets)).to_string());
    }
    let index = agent.request_with_retry("GET", "/v1/kv/app/0/0/?recurse", b"").index() + 24;
    let mut open = Vec::new();
    let is_refused = (0..16).any(|_| {
        let mut stream = std::net::TcpStream::connect(agent.address().port(8500)).unwrap();
        write!(stream, "GET /v1/kv/app/?recurse&stream&index={index} HTTP/1.1\r\nHost: a\r\n\r\n")
            .unwrap();
        let mut lines =
            std::io::BufRead::lines(std::io::BufReader::new(&stream)).map(Result::unwrap);
        let last = lines.find(|line| ["event: current", "event: end"].contains(&line.as_str()));
        open.push(stream);
        last.unwrap() == "event: end"
    });
    assert!(is_refused && open.len() > 4, "{} streams", open.len());
    agent.put("/v1/kv/other", "");
}

fn small_client(server: &Agent) -> Agent {
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&Program::ours().with_memory(192), &[&join, "-node=small"]);
    client.wait_for_leader();
    client
}

/// Registers instances of `web` whose tags need about 230 KB of memory each, and as much in each
/// check.
fn register_tagged(agent: &Agent, numbers: std::ops::Range<usize>, checks: usize) {
    for number in numbers {
        let check =
            |it: usize| json!({"Name": format!("{number}-{it}"), "ServiceID": number.to_string()});
        let checks = Vec::from_iter((0..checks).map(check));
        let service = json!({"ID": number.to_string(), "Service": "web", "Tags": vec!["t"; 4000]});
        let body =
            json!({"Node": "n", "Address": "10.0.0.1", "Service": service, "Checks": checks});
        agent.put_with_retry("/v1/catalog/register", &body.to_string());
    }
}

#[test]
fn rows_from_a_server_must_fit_into_the_memory_of_the_agent() {
    let server = Agent::server(&Program::ours(), &[]);
    let client = small_client(&server);
    register_tagged(&server, 0..150, 0);
    let open_with = |filter: &str| {
        let mut stream = TcpStream::connect(client.address().port(8500)).unwrap();
        write!(stream, "GET /v1/health/service/web?stream&filter={filter} HTTP/1.0\r\n\r\n")
            .unwrap();
        std::io::BufRead::lines(std::io::BufReader::new(stream)).map(Result::unwrap)
    };
    // This filter has no deltas, so the agent decodes whole results.
    let open = || open_with("Service.Service+matches+web");
    let unread: Vec<_> = (0..3).map(|_| open()).collect();
    let events = open().take_while(|line| line != "event: current");
    assert_eq!(events.filter(|line| line == "event: put").count(), 150);
    drop(unread);

    register_tagged(&server, 150..200, 14);
    // On a busy machine, the call can time out first.
    eventually("a refusal", 3 * TIMEOUT, || {
        let reason = open().find(|line| line.starts_with("data: ")).expect("an event");
        let is_refused = reason.contains("too large for the memory of this agent");
        if is_refused { Ok(()) } else { Err(format!("{reason:.200}")) }
    });
    // The rows of a delta are decoded one by one, and arrive in several batches.
    let events = open_with("").take_while(|line| line != "event: current");
    assert_eq!(events.filter(|line| line == "event: put").count(), 200);
    let page = client.request_with_retry("GET", "/v1/health/service/web?limit=2", b"");
    assert_eq!(page.json().as_array().map(Vec::len), Some(2));
}

#[test]
fn waiting_alias_checks_keep_no_rows() {
    let server = Agent::server(&Program::ours(), &["-node=far"]);
    let client = small_client(&server);
    let checks = vec![json!({"TTL": "1h"}); 16];
    let service = json!({"Name": "web", "Tags": vec!["t"; 4000], "Checks": checks});
    server.put("/v1/agent/service/register", &service.to_string());
    eventually("the checks", TIMEOUT, || {
        let found = client.request("GET", "/v1/health/checks/web", b"")?;
        found.text().contains("service:web:16").then_some(()).ok_or_else(String::new)
    });
    // Each alias gets 4 MB of checks, and then asks whether its service exists.
    let aliases = vec![json!({"AliasNode": "far", "AliasService": "none"}); 80];
    client.put("/v1/agent/service/register", &json!({"Name": "a", "Checks": aliases}).to_string());
    eventually("the results", 5 * TIMEOUT, || {
        let checks = client.request("GET", "/v1/agent/checks", b"")?.text();
        let count = checks.matches("could not be found").count();
        if count == 80 { Ok(()) } else { Err(format!("{count} results")) }
    });
}

#[test]
fn the_permissions_of_many_tokens_do_not_add_up() {
    // The cache of permissions may use a sixteenth of the memory.
    let server = Agent::server(&Program::ours().with_memory(192), &[HARDENED, "-node=n1"]);
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&Program::ours().with_memory(192), &[HARDENED, &join, "-node=c"]);
    put(&client, "ready", b"1");
    let rules =
        (0..3000).map(|it| format!(r#"key "some/longer/name/{it}" {{ policy = "read" }} "#));
    let policy = json!({"Name": "large", "Rules": String::from_iter(rules)});
    server.put(&format!("/v1/acl/policy?token={ROOT}"), &policy.to_string());
    // Each round changes the ACL tables, and leaves a request that waits.
    let round = |number: usize| {
        let own = json!([{"ServiceName": format!("s{number}")}]);
        let token = json!({"Policies": [{"Name": "large"}], "ServiceIdentities": own});
        let token = server.put(&format!("/v1/acl/token?token={ROOT}"), &token.to_string());
        let token = serde_json::from_str::<serde_json::Value>(&token).unwrap()["SecretID"].take();
        let token = token.as_str().unwrap();
        [&server, &client].map(|agent| {
            agent.request_with_retry("GET", &format!("/v1/agent/services?token={token}"), b"");
            let mut stream = TcpStream::connect(agent.address().port(8500)).unwrap();
            write!(stream, "GET /v1/event/list?index=1&token={token} HTTP/1.0\r\n\r\n").unwrap();
            stream
        })
    };
    let peaks = || [&server, &client].map(|agent| peak_memory_mb(agent.pid()));
    let _first = Vec::from_iter((0..15).map(round));
    let before = peaks();
    let _second = Vec::from_iter((15..75).map(round));
    let after = peaks();
    assert!(after[0] < before[0] + 15 && after[1] < before[1] + 15, "{before:?} {after:?}");
}

#[test]
fn large_policies_do_not_multiply() {
    let server = server(&[]);
    let create = |kind: &str, body: serde_json::Value| {
        let created = server.put(&format!("/v1/acl/{kind}?token={ROOT}"), &body.to_string());
        serde_json::from_str::<serde_json::Value>(&created).unwrap()
    };
    let rules = format!("# {}", "x".repeat(500_000));
    let policy =
        |it| create("policy", json!({"Name": format!("p{it}"), "Rules": rules}))["ID"].take();
    let links = Vec::from_iter((0..9).map(|it| json!({"ID": policy(it)})));
    let token = create("token", json!({"Policies": links}))["SecretID"].take();
    let path = format!("/v1/catalog/nodes?token={}", token.as_str().unwrap());
    let denied = server.request("GET", &path, b"").unwrap();
    assert!(denied.status == 403 && denied.text().contains("policies"), "{}", denied.text());
    let more = Vec::from_iter((9..18).map(|it| json!({"ID": policy(it)})).chain(links.clone()));
    let token = create("token", json!({"Policies": more}))["AccessorID"].take();
    let path = format!("/v1/acl/token/{}?expanded=true&token={ROOT}", token.as_str().unwrap());
    assert_eq!(server.request("GET", &path, b"").unwrap().status, 400);

    for number in 0..60 {
        let own = json!([{"ServiceName": format!("s{number}")}]);
        create("token", json!({"Policies": links[..1], "ServiceIdentities": own}));
    }
    let before = peak_memory_mb(server.pid());
    let path = format!("/v1/acl/policy/{}?dry-run&token={ROOT}", links[0]["ID"].as_str().unwrap());
    let changed = json!({"Name": "p0", "Rules": format!("acl = \"read\" {rules}")});
    assert_eq!(server.put(&path, &changed.to_string()).matches("AccessorID").count(), 60);
    assert!(peak_memory_mb(server.pid()) < before + 30);
}

#[test]
fn a_rate_limit_does_not_trigger_the_down_policy() {
    let server = server(&[]);
    let join = format!("-retry-join={}", server.address());
    let settings =
        r#"-hcl=acl { down_policy = "allow" } limits { rpc_rate = 5 rpc_max_burst = 5 }"#;
    let client = Agent::start(&Program::ours(), &[HARDENED, settings, &join, "-node=c"]);
    put(&client, "ready", b"1");
    for number in 0..50 {
        let path = format!("/v1/agent/self?token=wrong-{number}");
        assert_ne!(client.request("GET", &path, b"").unwrap().status, 200);
    }
}

#[test]
fn a_rate_limit_does_not_keep_a_deleted_token_valid() {
    let server = server(&[]);
    let join = format!("-retry-join={}", server.address());
    let settings = r#"-hcl=acl { token_ttl = "1ms" } limits { rpc_rate = 5 rpc_max_burst = 5 }"#;
    let client = Agent::start(&Program::ours(), &[HARDENED, settings, &join, "-node=c"]);
    put(&client, "ready", b"1");
    let token = json!({"Policies": [{"Name": "global-management"}]}).to_string();
    let token = server.put(&format!("/v1/acl/token?token={ROOT}"), &token);
    let token: model::AclToken = serde_json::from_str(&token).unwrap();
    let path = format!("/v1/agent/self?token={}", token.secret_id.secret());
    let status = |path: &str| client.request("GET", path, b"").unwrap().status;
    eventually("the token", TIMEOUT, || (status(&path) == 200).then_some(()).ok_or(String::new()));
    let removal = format!("/v1/acl/token/{}?token={ROOT}", token.accessor_id);
    server.request_with_retry("DELETE", &removal, b"");
    (0..30).for_each(|_| drop(client.request("GET", "/v1/catalog/nodes", b"")));
    assert_ne!(status(&path), 200);
}

#[test]
fn a_reply_that_is_too_long_only_fails_its_own_call() {
    let server = Agent::server(&Program::ours(), &[]);
    let client = small_client(&server);
    server.put_with_retry("/v1/kv/first/key", &"v".repeat(500_000));
    for number in 0..70 {
        server.put_with_retry(&format!("/v1/kv/large/{number}/?copy-from=first/"), "");
    }
    // On a busy machine, the call can time out first.
    let response = eventually("a refusal", 3 * TIMEOUT, || {
        let response = client.request("GET", "/v1/kv/large?recurse", b"")?;
        if response.status == 500 { Err(response.text()) } else { Ok(response) }
    });
    assert_eq!(response.status, 400);
    assert!(response.text().contains("memory of this agent"), "{}", response.text());
    client.put("/v1/kv/small", "");
}

#[test]
fn a_read_overtakes_events_with_slow_filters() {
    let agent = server(&[]);
    let filter = format!("(%3Fi){}", "%5Cp%7BAny%7D".repeat(4));
    let request = format!("PUT /v1/event/fire/e?node={filter}&token={ROOT} HTTP/1.0\r\n\r\n");
    assert_read_overtakes(&agent, &request);
}

/// Sends a slow request many times, and checks that a read does not wait for all of them.
fn assert_read_overtakes(agent: &Agent, request: &str) {
    let mut streams = Vec::from_iter((0..60).map(|_| connect(ATTACKER, agent, 8500)));
    for stream in &mut streams {
        stream.write_all(request.as_bytes()).expect("a connection");
        stream.set_nonblocking(true).expect("a socket");
    }
    let answered = || streams.iter().filter(|stream| stream.peek(&mut [0]).is_ok()).count();
    eventually("the first response", TIMEOUT, || {
        if answered() > 0 { Ok(()) } else { Err("no response".to_owned()) }
    });
    // A write would also depend on the disk.
    assert!(agent.get_json("/v1/catalog/nodes?stale").is_array());
    assert!(answered() < 50, "the read has waited for the slow requests");
}

#[test]
fn a_read_overtakes_intentions_with_slow_expressions() {
    let agent = server(&[]);
    let defaults = r#"{"Kind": "service-defaults", "Name": "w", "Protocol": "http"}"#;
    agent.put(&format!("/v1/config?token={ROOT}"), defaults);
    let http = json!({"PathRegex": format!("(?i){}", r"\p{Any}".repeat(4))});
    // The second permission is invalid, so the responses do not wait for the log.
    let body = json!({"Permissions": [{"Action": "allow", "HTTP": http}, {}]}).to_string();
    let path = format!("/v1/connect/intentions/exact?source=a&destination=w&token={ROOT}");
    let request = format!("PUT {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    assert_read_overtakes(&agent, &request);
}
