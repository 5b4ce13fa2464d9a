//! Tests of the interface to service managers such as systemd: notifications, exit status and PID
//! file.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::time::{ClockId, clock_gettime};
use tests::{Agent, LoopbackAddress, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The service manager's side of a notification socket.
struct Manager(UnixDatagram);

impl Manager {
    fn at_path(path: &Path) -> Self {
        Self::new(UnixDatagram::bind(path))
    }

    fn at_abstract_name(name: &str) -> Self {
        Self::new(
            SocketAddr::from_abstract_name(name)
                .and_then(|address| UnixDatagram::bind_addr(&address)),
        )
    }

    fn new(socket: std::io::Result<UnixDatagram>) -> Self {
        let socket = socket.expect("a socket");
        socket.set_read_timeout(Some(TIMEOUT)).expect("it takes a timeout");
        Self(socket)
    }

    fn next(&self) -> String {
        let mut bytes = [0; 4096];
        let length = self.0.recv(&mut bytes).expect("a notification");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }

    fn has_nothing(&self) -> bool {
        self.0.set_nonblocking(true).expect("it can be asked");
        let is_empty = self.0.recv(&mut [0; 4096]).is_err();
        self.0.set_nonblocking(false).expect("it can be asked");
        is_empty
    }
}

fn microseconds() -> i64 {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("the clock");
    now.tv_sec() * 1_000_000 + now.tv_nsec() / 1000
}

/// Checks that a reload is announced with its start time, and its end with READY.
fn assert_reloads(manager: &Manager, agent: &Agent) {
    let before = microseconds();
    agent.signal(Signal::SIGHUP);
    let reloading = manager.next();
    let time: i64 = reloading
        .strip_prefix("RELOADING=1\nMONOTONIC_USEC=")
        .expect(&reloading)
        .parse()
        .expect("a number");
    assert!(before <= time && time <= microseconds(), "{before} {time}");
    assert_eq!(manager.next(), "READY=1");
}

#[test]
fn a_single_server_is_ready_once_it_runs() {
    let name = format!("concord-test-{}", std::process::id());
    let manager = Manager::at_abstract_name(&name);
    let variable = format!("@{name}");
    let mut server = Agent::start_with(
        &Program::ours(),
        LoopbackAddress::free(),
        &[("NOTIFY_SOCKET", &variable)],
        &["-server", "-bootstrap-expect=1"],
    );
    assert_eq!(manager.next(), "READY=1");
    assert_eq!(server.request("GET", "/v1/agent/version", b"").expect("it serves").status, 200);
    assert_reloads(&manager, &server);
    assert_eq!(server.terminate().status.code(), Some(1), "it is still a member");
    assert_eq!(manager.next(), "STOPPING=1");
    assert!(manager.has_nothing());
}

#[test]
fn an_agent_is_ready_after_the_join() {
    let dir = tempfile::tempdir().expect("a folder");
    let socket = dir.path().join("notify");
    let manager = Manager::at_path(&socket);
    let server = LoopbackAddress::free();
    let join = format!("-retry-join={server}");
    let environment = [("NOTIFY_SOCKET", socket.to_str().expect("UTF-8"))];
    let mut client =
        Agent::start_with(&Program::ours(), LoopbackAddress::free(), &environment, &[&join]);
    eventually("a failed join", TIMEOUT, || match client.log() {
        log if log.contains("Join failed, will retry") => Ok(()),
        log => Err(log),
    });
    assert!(manager.has_nothing(), "it has not joined");
    let _server =
        Agent::start_at(&Program::ours(), server, &["-server", "-bootstrap-expect=1", &join]);
    assert_eq!(manager.next(), "READY=1");
    assert_reloads(&manager, &client);
    assert_eq!(client.terminate().status.code(), Some(0), "it has left");
    assert_eq!(manager.next(), "STOPPING=1");
}

/// Starts an agent and stops it with a signal, or with `consul leave`. Returns `None` if the signal
/// killed it.
fn exit_code(program: &Program, flags: &[&str], signal: Option<Signal>) -> Option<i32> {
    let mut agent = Agent::start(program, flags);
    eventually("the agent to run", TIMEOUT, || match agent.log() {
        log if log.contains("Consul agent running!") => Ok(()),
        log => Err(log),
    });
    match signal {
        Some(signal) => {
            wait_while_ignored(&agent, signal);
            agent.signal(signal);
        }
        None => drop(agent.output_of(&["leave"])),
    }
    agent.wait_until_ended().status.code()
}

/// Waits until an agent no longer ignores a signal. A shell starts background jobs with SIGINT
/// ignored, and the agent inherits that until it installs its handler.
fn wait_while_ignored(agent: &Agent, signal: Signal) {
    eventually("a handler for the signal", TIMEOUT, || {
        let path = format!("/proc/{}/status", agent.pid());
        let status = std::fs::read_to_string(path).expect("the status of the process");
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).expect("SigIgn");
        let mask = u64::from_str_radix(mask.trim(), 16).expect("a hexadecimal mask");
        match mask & (1 << (signal as i32 - 1)) {
            0 => Ok(()),
            _ => Err(format!("it ignores {signal}")),
        }
    });
}

tests::with_and_without_consul!(exit_codes_are_as_consuls);

fn exit_codes_are_as_consuls(consul: Option<&Program>) {
    let (server, client): (&[&str], &[&str]) = (&["-server", "-bootstrap-expect=1"], &[]);
    for (flags, signal, expected) in [
        (server, Some(Signal::SIGTERM), 1),
        (server, Some(Signal::SIGINT), 1),
        (server, None, 0),
        (client, Some(Signal::SIGTERM), 0),
        (client, Some(Signal::SIGINT), 0),
        (client, None, 0),
    ] {
        assert_eq!(
            exit_code(&Program::ours(), flags, signal),
            Some(expected),
            "{flags:?}, {signal:?}"
        );
        if let Some(oracle) = consul {
            // Consul installs its signal handlers after its start message, and does not report when
            // it has done so.
            let code = eventually("Consul to handle the signal", TIMEOUT, || {
                exit_code(oracle, flags, signal).ok_or_else(|| "the signal killed it".to_owned())
            });
            assert_eq!(code, expected, "Consul: {flags:?}, {signal:?}");
        }
    }
}

#[test]
fn a_second_agent_that_cannot_start_leaves_the_pid_file_alone() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("consul.pid");
    let flags = [
        format!("-pid-file={}", path.display()),
        "-server".to_owned(),
        "-bootstrap-expect=1".to_owned(),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut first = Agent::server(&Program::ours(), &flags);
    let pid = first.pid().to_string();
    let second = Agent::start_at(&Program::ours(), first.address(), &flags).wait_until_ended();
    assert_eq!(second.status.code(), Some(1), "{}", second.log);
    assert_eq!(std::fs::read_to_string(&path).expect("the file"), pid);
    first.terminate();
    assert!(!path.exists(), "it goes with its agent");
}
