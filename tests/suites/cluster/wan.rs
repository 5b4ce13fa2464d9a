//! Tests of datacenters in network namespaces with a delay of 50 ms: links that are cut, also in
//! one direction, the failure and return of a datacenter, and the latency of forwarded requests
//! compared with the real Consul.

use std::time::{Duration, Instant};

use tests::{Agent, Program, Wan, eventually};

const TIMEOUT: Duration = Duration::from_secs(90);
const ONE_WAY: Duration = Duration::from_millis(25);
/// Number of reads for the median.
const READS: usize = 40;

/// Starts a server of a site's datacenter, which joins the first site.
fn start(wan: &Wan, program: &Program, site: usize) -> Agent {
    start_host(wan, program, site, 1)
}

/// Like [`start`], with a given host address at the site.
fn start_host(wan: &Wan, program: &Program, site: usize, host: u8) -> Agent {
    let (datacenter, node) = (format!("-datacenter=dc{site}"), format!("-node=s{site}"));
    let join = format!("-retry-join-wan={}", Wan::address(1, host));
    // Shorter than the default, so that requests fail sooner while a link is cut.
    let hold = r#"-hcl=performance { rpc_hold_timeout = "1s" }"#;
    let arguments = ["-server", "-bootstrap-expect=1", hold, &datacenter, &node, &join];
    wan.inside(site, || {
        let agent = Agent::start_at(program, Wan::address(site, host), &arguments);
        agent.wait_for_leader();
        agent
    })
}

fn get(wan: &Wan, agent: &Agent, path: &str) -> (u16, String) {
    // All requests come from the first site.
    let response = wan.inside(1, || agent.request("GET", path, b"")).expect("an answer");
    (response.status, response.text())
}

fn wait_for(wan: &Wan, agent: &Agent, path: &str, wanted: &str) {
    eventually(&format!("{wanted} from {path}"), TIMEOUT, || {
        let found = get(wan, agent, path);
        if found == (200, wanted.to_owned()) { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// Writes a key in each datacenter and waits until the first one can read them all.
fn fill(wan: &Wan, servers: &[Agent]) {
    for (number, server) in servers.iter().enumerate() {
        wan.inside(number + 1, || server.put("/v1/kv/here", &format!("dc{}", number + 1)));
        wait_for(
            wan,
            &servers[0],
            &format!("/v1/kv/here?raw&dc=dc{}", number + 1),
            &format!("dc{}", number + 1),
        );
    }
}

#[test]
#[ignore = "needs root"]
fn cut_links_are_reported_and_recover() {
    let wan = Wan::new(3, ONE_WAY);
    let mut servers: Vec<Agent> = (1..=3).map(|site| start(&wan, &Program::ours(), site)).collect();
    fill(&wan, &servers);
    let second = "/v1/kv/here?raw&dc=dc2";
    let third = "/v1/kv/here?raw&dc=dc3";
    for (name, cuts) in [("cut", vec![(1, 2), (2, 1)]), ("no answers", vec![(2, 1)])] {
        for (from, to) in cuts {
            wan.cut(from, to);
        }
        let (status, text) = get(&wan, &servers[0], second);
        assert_eq!(status, 500, "{name}: {text}");
        assert!(
            text.starts_with("No path to datacenter dc2: server s1 of dc1 reaches none"),
            "{name}: {text}"
        );
        // Once the failure is known, requests fail immediately, and the third datacenter is not
        // affected.
        let started = Instant::now();
        assert_eq!(get(&wan, &servers[0], second).0, 500, "{name}");
        println!("measured: {name}: the second request was refused after {:?}", started.elapsed());
        assert_eq!(get(&wan, &servers[0], third), (200, "dc3".to_owned()), "{name}");
        wan.heal();
        wait_for(&wan, &servers[0], second, "dc2");
    }
    servers[1].kill();
    assert_eq!(get(&wan, &servers[0], second).0, 500);
    wan.inside(2, || servers[1].restart());
    wait_for(&wan, &servers[0], second, "dc2");
}

/// A write whose response is lost must not be retried, because it may have been applied.
#[test]
#[ignore = "needs root"]
fn a_write_is_applied_once_or_reported() {
    let wan = Wan::new(2, ONE_WAY);
    let servers: Vec<Agent> = (1..=2).map(|site| start(&wan, &Program::ours(), site)).collect();
    fill(&wan, &servers);
    wan.cut(2, 1);
    let response = wan
        .inside(1, || servers[0].request("PUT", "/v1/kv/here?dc=dc2", b"new"))
        .expect("an answer");
    assert_eq!(response.status, 500, "{}", response.text());
    let there = wan.inside(2, || servers[1].get_json("/v1/kv/here"));
    assert!(
        response.text().contains("server s2.dc2 of datacenter dc2"),
        "{}: {there}",
        response.text()
    );
    let index = |json: &serde_json::Value| json[0]["ModifyIndex"].as_u64().expect("an index");
    wan.heal();
    wait_for(&wan, &servers[0], "/v1/kv/here?raw&dc=dc2", "new");
    assert_eq!(index(&wan.inside(2, || servers[1].get_json("/v1/kv/here"))), index(&there));
}

/// The programs are tested alternately, so that other load on the machine affects both.
#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn a_forwarded_read_takes_one_round_trip() {
    let wan = Wan::new(2, ONE_WAY);
    let programs = [Program::ours(), Program::required_oracle()];
    let datacenters: Vec<[Agent; 2]> = programs
        .iter()
        .zip(1..)
        .map(|(program, host)| [1, 2].map(|site| start_host(&wan, program, site, host)))
        .collect();
    datacenters.iter().for_each(|servers| fill(&wan, servers));
    let mut times = vec![Vec::new(); programs.len()];
    for number in 0..READS * programs.len() {
        let asked = number % programs.len();
        let started = Instant::now();
        let found =
            wan.inside(1, || datacenters[asked][0].request("GET", "/v1/kv/here?raw&dc=dc2", b""));
        assert_eq!(found.expect("an answer").text(), "dc2");
        times[asked].push(started.elapsed());
    }
    let round_trip = 2 * ONE_WAY;
    for (times, name) in times.iter_mut().zip(["Concord", "Consul 1.8.7"]) {
        times.sort();
        println!(
            "measured: read of a datacenter {round_trip:?} away with {name}: {:?}",
            times[READS / 2]
        );
        assert!(times[0] >= round_trip, "{:?} is less than the way there and back", times[0]);
    }
}
