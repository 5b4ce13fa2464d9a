//! Measures what 10,000 shared instances with a heartbeat or a probe every ten seconds cost each of
//! three servers.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::balancer::{SHARING, application_address};
use tests::usage::{cpu_time, peak_memory_mb};
use tests::{Agent, Cluster, Program, eventually};

const INSTANCES: usize = 10_000;
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of intervals in a measurement.
const ROUNDS: u32 = 3;
/// Number of concurrent callers.
const CALLERS: usize = 30;
const TIMEOUT: Duration = Duration::from_secs(180);

/// Sends a request for each instance, over open connections to all servers, spread over `time`.
fn put_all(cluster: &Cluster, time: Duration, request: impl Fn(usize) -> (String, String) + Sync) {
    let (next, start) = (AtomicUsize::new(0), Instant::now());
    let send_some = |server: SocketAddr| {
        let mut stream = BufReader::new(TcpStream::connect(server).unwrap());
        while let number @ ..INSTANCES = next.fetch_add(1, Ordering::Relaxed) {
            let due = time * number as u32 / INSTANCES as u32;
            std::thread::sleep(due.saturating_sub(start.elapsed()));
            let (path, body) = request(number);
            let head = format!("PUT {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {}", body.len());
            stream.get_mut().write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
            let lines = (&mut stream).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            assert_eq!(head[0], "HTTP/1.1 200 OK", "{path}");
        }
    };
    std::thread::scope(|scope| {
        for server in cluster.servers.iter().cycle().take(CALLERS) {
            let address = server.address().port(8500);
            scope.spawn(move || send_some(address));
        }
    });
}

fn register_all(cluster: &Cluster, check: &Value) {
    put_all(cluster, Duration::ZERO, |number| {
        let address = format!("10.0.{}.{}", number / 250, number % 250 + 1);
        let (id, name) = (format!("web-{number}"), format!("web-{}", number % 100));
        let body = json!({"ID": id, "Name": name, "Address": address, "Port": 80, "Check": check});
        ("/v1/agent/service/register".to_owned(), body.to_string())
    });
}

fn last_index(server: &Agent) -> Value {
    server.get_json("/v1/agent/self")["Stats"]["raft"]["last_log_index"].clone()
}

fn peaks(cluster: &Cluster) -> Vec<u64> {
    cluster.servers.iter().map(|it| peak_memory_mb(it.pid())).collect()
}

/// Prints the costs of some intervals in which nothing changes.
fn measure(title: &str, cluster: &Cluster, empty: &[u64], interval: impl Fn()) {
    let (leader, start) = (cluster.leader(), Instant::now());
    let health =
        || cluster.servers[leader].request_with_retry("GET", "/v1/health/checks/web-0", b"");
    let (first, version) = (last_index(&cluster.servers[leader]), health().index());
    let before = Vec::from_iter(cluster.servers.iter().map(|it| cpu_time(it.pid())));
    (0..ROUNDS).for_each(|_| interval());
    let (time, last) = (start.elapsed(), last_index(&cluster.servers[leader]));
    println!("{title}: {time:.0?}, last Raft index {first} -> {last}");
    for (at, (server, peak)) in cluster.servers.iter().zip(peaks(cluster)).enumerate() {
        let cores = cpu_time(server.pid()).saturating_sub(before[at]).div_duration_f64(time);
        let role = if at == leader { "leader" } else { "follower" };
        println!("  {role}: {cores:.2} cores, {} MB more", peak - empty[at]);
    }
    assert_eq!(health().index(), version, "a check was written without a change");
}

/// Waits until the checks of one service are passing, and their last runs fit.
fn wait_for_runs(server: &Agent, fits: impl Fn(&Value) -> bool) {
    eventually("the runs", TIMEOUT, || {
        let runs = server.request_with_retry("GET", "/v1/health/runs?service=web-0", b"").json();
        let mut runs = runs.as_array().into_iter().flatten();
        runs.find(|it| it["Status"] != "passing" || !fits(it))
            .map_or(Ok(()), |it| Err(it.to_string()))
    });
}

#[test]
fn heartbeats_write_nothing() {
    let cluster = Cluster::start(&Program::ours(), 3, &[SHARING]);
    let empty = peaks(&cluster);
    register_all(&cluster, &json!({"TTL": "10m"}));
    let beat = |time| {
        put_all(&cluster, time, |it| {
            (format!("/v1/agent/check/pass/service:web-{it}"), String::new())
        });
    };
    beat(Duration::ZERO);
    measure("heartbeats", &cluster, &empty, || beat(INTERVAL));
}

#[test]
fn probes_write_nothing_and_survive_their_runner() {
    let target = TcpListener::bind((application_address(), 0)).unwrap();
    let url = format!("http://{}/health", target.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in target.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            // The runner may have been killed.
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        }
    });
    let mut cluster = Cluster::start(&Program::ours(), 3, &[SHARING]);
    let empty = peaks(&cluster);
    register_all(&cluster, &json!({"HTTP": url, "Interval": "10s"}));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    eventually("all checks", TIMEOUT, || {
        let failing = cluster.servers[leader].get_json("/v1/health/state/critical");
        if failing == json!([]) { Ok(()) } else { Err("some are critical".to_owned()) }
    });
    measure("HTTP checks", &cluster, &empty, || std::thread::sleep(INTERVAL));

    let name = cluster.servers[follower].get_json("/v1/agent/self")["Config"]["NodeName"].clone();
    cluster.servers[follower].kill();
    let killed = Instant::now();
    wait_for_runs(&cluster.servers[leader], |run| run["Runner"] != name);
    println!("the checks of a killed runner have run again after {:.1?}", killed.elapsed());
}
