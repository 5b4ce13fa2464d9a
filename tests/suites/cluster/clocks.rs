//! Certificates that a server has signed while its clock was ahead.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use tests::pki::TestCa;
use tests::{Agent, LoopbackAddress, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(90);
const LEAF: &str = "/v1/agent/connect/ca/leaf/web";

/// Library that adds two hours to the time of a process while the file `AHEAD` exists.
const LIBRARY: &str = r"
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = (int)syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME && access(AHEAD, F_OK) == 0) time->tv_sec += 7200;
    return result;
}";

/// Clock of some agents, which is two hours ahead until it is corrected.
struct WrongClock(tempfile::TempDir);

impl WrongClock {
    fn new() -> Self {
        let clock = Self(tempfile::tempdir().expect("a folder"));
        std::fs::write(clock.path("clock.c"), LIBRARY).expect("written");
        std::fs::write(clock.path("ahead"), "").expect("written");
        let compiled = Command::new("cc")
            .args(["-shared", "-fPIC", "-o", "clock.so", "clock.c"])
            .arg(format!("-DAHEAD=\"{}\"", clock.path("ahead").display()))
            .current_dir(clock.0.path())
            .status();
        assert!(compiled.expect("a C compiler").success());
        clock
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn start(&self, arguments: &[&str]) -> Agent {
        let library = self.path("clock.so").display().to_string();
        Agent::start_with(
            &Program::ours(),
            LoopbackAddress::free(),
            &[("LD_PRELOAD", &library)],
            arguments,
        )
    }

    fn correct(&self) {
        std::fs::remove_file(self.path("ahead")).expect("removed");
    }
}

fn get(agent: &Agent, path: &str) -> Result<Value, String> {
    let response = agent.request("GET", path, b"")?;
    if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
}

fn is_past(time: &Value) -> bool {
    humantime::parse_rfc3339(time.as_str().expect("a text")).expect("a time") <= SystemTime::now()
}

#[test]
fn the_root_and_the_leaves_from_the_future_are_replaced() {
    let clock = WrongClock::new();
    let server = clock.start(&["-server", "-bootstrap", "-node=s"]);
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&Program::ours(), &["-node=c", &join]);
    for agent in [&server, &client] {
        let leaf = eventually("a certificate", TIMEOUT, || get(agent, LEAF));
        assert!(!is_past(&leaf["ValidAfter"]), "the agent must be linked dynamically");
    }
    clock.correct();
    eventually("valid certificates", TIMEOUT, || {
        let root = get(&server, "/v1/connect/ca/roots")?["Roots"][0]["NotBefore"].clone();
        let starts = [
            root,
            get(&server, LEAF)?["ValidAfter"].clone(),
            get(&client, LEAF)?["ValidAfter"].clone(),
        ];
        if starts.iter().all(is_past) { Ok(()) } else { Err(format!("{starts:?}")) }
    });
}

#[test]
fn client_agents_that_a_certificate_from_the_future_locks_out_recover() {
    let (clock, authority) = (WrongClock::new(), TestCa::new("the operator's"));
    authority.issue("server", &["server.dc1.consul"], 2090);
    let verify = "verify_outgoing = true verify_server_hostname = true";
    let settings = format!(
        "-hcl={} {verify} verify_incoming_rpc = true auto_encrypt {{ allow_tls = true }}",
        authority.config("server")
    );
    let mut server = clock.start(&["-server", "-bootstrap", "-node=s", &settings]);
    let settings = format!(
        r#"-hcl=ca_file = {:?} {verify} auto_encrypt {{ tls = true }} retry_join = ["{}"]
        performance {{ rpc_hold_timeout = "1s" }}"#,
        authority.path("ca.pem").display().to_string(),
        server.address()
    );
    // The certificate is valid on the clock of the second one, so only the refusal shows the fault.
    let stays_wrong = WrongClock::new();
    let clients = [
        Agent::start(&Program::ours(), &["-node=right", &settings]),
        stays_wrong.start(&["-node=wrong", &settings]),
    ];
    let work = || {
        for client in &clients {
            eventually("a request", TIMEOUT, || get(client, "/v1/catalog/nodes?consistent"));
        }
    };
    work();
    // Established connections outlast the correction.
    server.kill();
    clock.correct();
    server.restart();
    work();
}
