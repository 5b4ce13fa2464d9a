//! Tests with a relay in front of a server's RPC port that is slow, or drops the flows behind it.
//! The agents have ACLs and TLS.

use std::time::{Duration, Instant};

use tests::dns::Question;
use tests::pki::TestCa;
use tests::relay::Relay;
use tests::{Agent, LoopbackAddress, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(120);
const TOKEN: &str = "6f1c0b52-7a3e-4d1b-9a57-0c2f4e8d1a36";
/// Size of a value that takes 500 kB in a response.
const VALUE_BYTES: usize = 375_000;

/// Server of `dc1` behind a relay.
struct Site {
    program: Program,
    authority: TestCa,
    relay: Relay,
    server: Agent,
}

fn settings(authority: &TestCa) -> String {
    format!(
        r#"-hcl={}
        verify_incoming = true verify_outgoing = true disable_update_check = true
        primary_datacenter = "dc1"
        acl {{
          enabled = true default_policy = "deny"
          tokens {{ master = "{TOKEN}" default = "{TOKEN}" replication = "{TOKEN}" }}
        }}"#,
        authority.config("agent")
    )
}

/// Repeats a request until it returns status 200.
fn wait_for(agent: &Agent, method: &str, path: &str, body: &str) -> http::Response {
    eventually(path, TIMEOUT, || {
        let response = agent.request(method, path, body.as_bytes())?;
        if response.status == 200 { Ok(response) } else { Err(response.text()) }
    })
}

fn get(agent: &Agent, path: &str) -> http::Response {
    let response = http::request_within(TIMEOUT, agent.address().port(8500), "GET", path, b"");
    let response = response.unwrap_or_else(|error| panic!("{path}: {error}"));
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response
}

impl Site {
    fn start(program: Program) -> Self {
        let authority = TestCa::new("links");
        authority.issue("agent", &["server.dc1.consul", "server.dc2.consul"], 2099);
        // Gossip uses the advertised address, and only RPC passes through the relay.
        let (hidden, public) = (LoopbackAddress::free(), LoopbackAddress::free());
        let relay = Relay::at(public.port(8300), hidden.port(8300));
        let flags =
            ["advertise", "serf-lan-bind", "serf-wan-bind"].map(|it| format!("-{it}={public}"));
        let settings = settings(&authority);
        let mut arguments = vec!["-server", "-bootstrap-expect=1", "-node=far", &settings];
        arguments.extend(flags.iter().map(String::as_str));
        let server = Agent::start_at(&program, hidden, &arguments);
        wait_for(&server, "PUT", "/v1/kv/small", "x");
        Self { program, authority, relay, server }
    }

    /// Starts an agent, and waits until it reaches the server.
    fn add(&self, arguments: &[&str]) -> Agent {
        let agent =
            Agent::start(&self.program, &[&[&*settings(&self.authority)], arguments].concat());
        wait_for(&agent, "GET", "/v1/kv/small?dc=dc1", "");
        agent
    }

    /// Starts the server and a client agent of `dc2`.
    fn add_datacenter(&self) -> [Agent; 2] {
        let join = format!("-retry-join-wan={}", self.relay.address.ip());
        let server =
            self.add(&["-server", "-bootstrap-expect=1", "-datacenter=dc2", "-node=near", &join]);
        server.wait_for_leader();
        let join = format!("-retry-join={}", server.address());
        [server, self.add(&["-datacenter=dc2", "-node=client", &join])]
    }
}

/// Reads values from another datacenter, and sends small requests meanwhile. After `rounds` of
/// those, the link gets its full speed.
fn read_beside_small_requests(program: Program, values: usize, rate: u32, rounds: usize) {
    let site = Site::start(program);
    for number in 0..values {
        site.server.put(&format!("/v1/kv/large/{number}"), &"x".repeat(VALUE_BYTES));
    }
    let [_server, client] = site.add_datacenter();
    site.relay.limit(Some(rate));
    let before = site.relay.bytes();
    let start = Instant::now();
    let mut slowest = Duration::ZERO;
    std::thread::scope(|scope| {
        let large = scope.spawn(|| get(&client, "/v1/kv/large?recurse&dc=dc1"));
        let carried = || site.relay.bytes() - before;
        eventually("the transfer", TIMEOUT, || {
            (carried() > 100_000).then_some(()).ok_or_else(String::new)
        });
        for round in (0..rounds).take_while(|_| !large.is_finished()) {
            let start = Instant::now();
            client.put("/v1/kv/small?dc=dc1", &round.to_string());
            slowest = slowest.max(start.elapsed());
            let answer = Question::parse("consul.service.dc1.consul A")
                .send_request(client.address().port(8600));
            assert!(answer.as_ref().is_ok_and(|it| it.contains("NoError")), "{answer:?}");
            assert!(
                round > 0 || carried() < values * VALUE_BYTES,
                "the write waited {slowest:?} for the transfer"
            );
        }
        site.relay.limit(None);
        assert_eq!(large.join().unwrap().json().as_array().map(Vec::len), Some(values));
    });
    let (name, time) = (site.program.path().display(), start.elapsed());
    println!("measured: {name}: the transfer took {time:.1?}, the slowest write {slowest:.2?}");
}

#[test]
fn small_requests_overtake_a_large_reply_from_another_datacenter() {
    read_beside_small_requests(Program::ours(), 20, 250_000, 3);
}

/// Drops the flows to the server while an agent watches a lock, and then ends the session.
fn lose_lock_behind_stuck_relay(site: &Site, agent: &Agent) {
    let session = wait_for(&site.server, "PUT", "/v1/session/create", "{}").json();
    let session = session["ID"].as_str().expect("an ID");
    assert_eq!(site.server.put(&format!("/v1/kv/lock?acquire={session}"), "").trim(), "true");
    let path = "/v1/kv/lock?consistent&dc=dc1";
    let index = get(agent, path).index();
    site.relay.drop_flows();
    let start = Instant::now();
    site.server.put(&format!("/v1/session/destroy/{session}"), "");
    let watch = format!("{path}&index={index}");
    let response = http::request_within(TIMEOUT, agent.address().port(8500), "GET", &watch, b"");
    let response = response.expect("the holder learns that it has lost the lock");
    let (name, status) = (site.program.path().display(), response.status);
    println!("measured: {name}: the watch returned {status} after {:.1?}", start.elapsed());
    if site.program.path() == Program::ours().path() {
        assert_eq!(status, 200, "{}", response.text());
        assert!(response.json()[0]["Session"].is_null());
    }
}

fn lose_lock_on_client_agent(program: Program) {
    let site = Site::start(program);
    let client = site.add(&["-node=client", &format!("-retry-join={}", site.relay.address.ip())]);
    lose_lock_behind_stuck_relay(&site, &client);
}

#[test]
fn the_watch_of_a_lock_resumes_when_a_relay_drops_the_flow_of_its_agent() {
    lose_lock_on_client_agent(Program::ours());
}

#[test]
fn the_watch_of_a_lock_resumes_when_a_relay_drops_the_flows_between_datacenters() {
    let site = Site::start(Program::ours());
    let [_server, client] = site.add_datacenter();
    lose_lock_behind_stuck_relay(&site, &client);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn slow_and_stuck_links_beside_the_real_consul() {
    for program in [Program::ours(), Program::required_oracle()] {
        // 20 MB at 10 Mbit/s.
        read_beside_small_requests(program.clone(), 40, 1_250_000, usize::MAX);
        lose_lock_on_client_agent(program);
    }
}
