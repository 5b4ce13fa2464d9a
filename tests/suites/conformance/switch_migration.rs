//! Switches with the servers first, while programs hold locks and write through agents of Consul.
//!
//! `SWITCHES` sets the number of switches, `SWITCHES_AT_ONCE` how many run at the same time, and
//! `SWITCH_LOAD` the number of threads that keep the machine busy. `--nocapture` shows the figures.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Agent, Program, eventually, http};

use crate::live_migration::{Datacenter, MANAGEMENT, complete, create_session, wait_for};
use crate::servers_first_migration::Switch;

const TIMEOUT: Duration = Duration::from_secs(90);
const LOCKS: usize = 5;
const TTL: &str = r#""TTL":"10s""#;

/// Damage of one or more switches.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Damage {
    failed_switches: usize,
    lost_locks: usize,
    lost_writes: usize,
    /// Sessions that a client has seen end, and that existed again later.
    revived_sessions: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Figures {
    damage: Damage,
    writes: usize,
    longest_pause: Duration,
}

impl Figures {
    fn plus(mut self, other: Self) -> Self {
        self.damage.failed_switches += other.damage.failed_switches;
        self.damage.lost_locks += other.damage.lost_locks;
        self.damage.lost_writes += other.damage.lost_writes;
        self.damage.revived_sessions += other.damage.revived_sessions;
        self.writes += other.writes;
        self.longest_pause = self.longest_pause.max(other.longest_pause);
        self
    }
}

/// Ends the threads that look at it, also if the test fails.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns an address for an agent's API at which new sessions get [`TTL`]. Consul's `consul lock`
/// has no flag for it, and renews by the TTL that it gets back.
fn with_short_ttl(agent: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let pass = |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        std::thread::spawn(move || {
            let mut buffer = [0; 8192];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                let bytes = &mut buffer[..count];
                if let Some(at) = bytes.windows(TTL.len()).position(|it| it == br#""TTL":"15s""#) {
                    bytes[at..at + TTL.len()].copy_from_slice(TTL.as_bytes());
                }
                if to.write_all(bytes).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    std::thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            let Ok(agent) = TcpStream::connect(agent) else { return };
            pass(&caller, &agent);
            pass(&agent, &caller);
        }
    });
    address
}

/// Consul's `consul lock`, which exits when it loses the lock.
struct Holder {
    process: Child,
    path: String,
    session: Value,
}

impl Holder {
    fn start(agent: &Agent, number: usize) -> Self {
        let address = format!("-http-addr={}", with_short_ttl(agent.address().port(8500)));
        let mut command = Command::new(agent.program().path());
        command.args(["lock", &address, "-pass-stdin", "-shell=false", &format!("job{number}")]);
        // The end of its input ends `cat`.
        let process = command.arg("cat").stdin(Stdio::piped()).spawn().unwrap();
        let path = format!("/v1/kv/job{number}/.lock");
        let mut holder = Self { process, path, session: Value::Null };
        let held = wait_for(agent, &holder.path, |found| found[0]["Session"].is_string());
        holder.session = held[0]["Session"].clone();
        let info = format!("/v1/session/info/{}", holder.session.as_str().unwrap());
        assert_eq!(agent.get_json(&info)[0]["TTL"], "10s");
        holder
    }

    fn has_lost(&mut self, agent: &Agent) -> bool {
        self.process.try_wait().unwrap().is_some()
            || wait_for(agent, &self.path, Value::is_array)[0]["Session"] != self.session
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn request(agent: &Agent, method: &str, path: &str, body: &str) -> Option<http::Response> {
    let address = agent.address().port(8500);
    let response = http::request_within(TIMEOUT, address, method, path, body.as_bytes());
    response.ok().filter(|it| it.status == 200)
}

/// Writes new keys. Returns the acknowledged ones, with the times of their responses.
fn write_keys(agent: &Agent, has_ended: &AtomicBool) -> Vec<(String, Instant)> {
    let numbers = (0..).take_while(|_| !has_ended.load(Ordering::Relaxed));
    let write = |number: u64| {
        std::thread::sleep(Duration::from_millis(100));
        let key = format!("written/{}/{number}", agent.address());
        request(agent, "PUT", &format!("/v1/kv/{key}"), "").map(|_| (key, Instant::now()))
    };
    numbers.filter_map(write).collect()
}

/// Creates sessions that nobody renews, so that some are due at each moment of the switch.
fn abandon_sessions(agent: &Agent, has_ended: &AtomicBool) {
    while !has_ended.load(Ordering::Relaxed) {
        request(agent, "PUT", "/v1/session/create", &format!("{{{TTL}}}"));
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Watches all sessions, and returns the number that came back.
fn watch_sessions(agent: &Agent, has_ended: &AtomicBool) -> usize {
    let (mut index, mut last) = (0, BTreeSet::new());
    let (mut ended, mut revived) = (BTreeSet::new(), BTreeSet::new());
    while !has_ended.load(Ordering::Relaxed) {
        let path = format!("/v1/session/list?index={index}&wait=20s");
        let Some(response) = request(agent, "GET", &path, "") else {
            std::thread::sleep(Duration::from_millis(100));
            continue;
        };
        index = response.index();
        let ids = BTreeSet::from_iter(
            response.json().as_array().unwrap().iter().map(|it| it["ID"].to_string()),
        );
        revived.extend(ids.intersection(&ended).cloned());
        ended.extend(last.difference(&ids).cloned());
        last = ids;
    }
    revived.len()
}

/// Waits until a new session has expired. By then, so has each one that is no longer renewed.
fn outlast_a_session(agent: &Agent) {
    let session = create_session(agent, &format!("{{{TTL}}}"));
    wait_for(agent, &format!("/v1/session/info/{session}"), |found| *found == json!([]));
}

fn switch_once() -> Figures {
    let dir = tempfile::tempdir().unwrap();
    let files = format!("-config-dir={}", dir.path().display());
    let mut datacenter = Datacenter::start_with_flag(Program::reference(), 3, "", &files);
    let clients = [datacenter.client("c1"), datacenter.client("c2")];
    datacenter.of_servers += "\nconsul_clients { enabled = true }";
    let new = datacenter.new_servers(3, MANAGEMENT);
    complete(&new.servers[0], &["follow"]);
    let mut holders = Vec::new();
    for number in 0..LOCKS {
        holders.push(Holder::start(&clients[number % 2], number));
        // Their renewals spread over the interval of five seconds.
        std::thread::sleep(Duration::from_millis(900));
    }

    let has_ended = &AtomicBool::new(false);
    let (result, written, revived_sessions) = std::thread::scope(|scope| {
        let end = EndOnDrop(has_ended);
        let watchers = clients.each_ref().map(|it| scope.spawn(|| watch_sessions(it, has_ended)));
        scope.spawn(|| abandon_sessions(&clients[0], has_ended));
        outlast_a_session(&clients[0]);
        let writers = clients.each_ref().map(|it| scope.spawn(|| write_keys(it, has_ended)));
        for client in &clients {
            wait_for(
                client,
                &format!("/v1/kv/written/{}/?keys", client.address()),
                Value::is_array,
            );
        }
        let result = Switch::start(&new.servers[0]).finish(&datacenter.old.servers, dir.path());
        if result.is_ok() {
            for client in &clients {
                eventually("a write", TIMEOUT, || {
                    request(client, "PUT", "/v1/kv/after", "").ok_or_else(String::new)
                });
            }
            outlast_a_session(&clients[0]);
        }
        drop(end);
        let revived = watchers.into_iter().map(|it| it.join().unwrap()).max().unwrap();
        (result, writers.map(|it| it.join().unwrap()), revived)
    });

    let keys = wait_for(&clients[0], "/v1/kv/written/?keys", Value::is_array);
    let keys = BTreeSet::from_iter(keys.as_array().unwrap().iter().filter_map(Value::as_str));
    let pauses = written.iter().flat_map(|it| it.windows(2)).map(|it| it[1].1 - it[0].1);
    let damage = Damage {
        failed_switches: usize::from(result.is_err()),
        lost_locks: holders.iter_mut().map(|it| usize::from(it.has_lost(&clients[0]))).sum(),
        lost_writes: written.iter().flatten().filter(|(key, _)| !keys.contains(&**key)).count(),
        revived_sessions,
    };
    let writes = written.iter().map(Vec::len).sum();
    let figures = Figures { damage, writes, longest_pause: pauses.max().unwrap_or_default() };
    let (Ok(output) | Err(output)) = result;
    let waits = output.lines().filter(|it| it.starts_with("Waiting") || it.starts_with("Error"));
    println!("{figures:?} after {:?}", Vec::from_iter(waits));
    figures
}

fn number(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().expect(variable))
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn switches_keep_locks_and_writes_and_show_no_other_changes() {
    let (count, started) = (number("SWITCHES", 1), AtomicUsize::new(0));
    let has_ended = AtomicBool::new(false);
    let total = std::thread::scope(|scope| {
        let _end = EndOnDrop(&has_ended);
        for _ in 0..number("SWITCH_LOAD", 0) {
            scope.spawn(|| {
                while !has_ended.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let run = || {
            let is_due = || started.fetch_add(1, Ordering::Relaxed) < count;
            std::iter::from_fn(|| is_due().then(switch_once))
                .fold(Figures::default(), Figures::plus)
        };
        let runners = Vec::from_iter((0..number("SWITCHES_AT_ONCE", 1)).map(|_| scope.spawn(run)));
        runners.into_iter().map(|it| it.join().unwrap()).fold(Figures::default(), Figures::plus)
    });
    println!("{count} switches with {LOCKS} locks each: {total:?}");
    assert!(total.writes > 0);
    assert_eq!(total.damage, Damage::default());
}
