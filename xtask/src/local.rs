//! A cluster of local processes on 127.0.0.1: three servers, a client agent and a small web service.
//! It needs no root and no other programs.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};

use crate::progress::step;
use crate::shell::command;
use crate::stage::Log;
use crate::wait::wait_until;
use crate::{cargo, processes, tools};

/// Internal command of this program that runs the web service.
pub const SERVICE_COMMAND: &str = "example-service";
/// File with the port of the web service.
const SERVICE_PORT_FILE: &str = "web.port";
const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;
const SERVERS: usize = 3;
/// Default ports for HTTP and DNS, which the client agent uses if they are free.
const DEFAULT_PORTS: [u16; 2] = [8500, 8600];
/// Range of the other ports. It ends below those that Linux chooses for outgoing connections.
const PORTS: std::ops::Range<u16> = 18_000..32_000;
/// Timeout for each step on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(90);
/// Timeout for one request.
const REQUEST_MAX: Duration = Duration::from_secs(10);

/// Starts the cluster of `cargo xtask up`, in place of an earlier one.
pub fn up(is_release: bool) -> Result<()> {
    let (profile, built) = if is_release { ("release", "release") } else { ("dev", "debug") };
    step("compile consul, several minutes at first", || {
        cargo::build([cargo::AGENT, "--profile", profile])
    })?;
    down()?;
    let (dir, program) = (dir()?, tools::target_dir().join(built).join("consul"));
    let result = step("three servers, a client agent and a service", || {
        let ports = start(&program, &dir, DEFAULT_PORTS.map(Some))?;
        Ok((demonstrate(ports)?, ports.http))
    });
    if result.is_err() {
        processes::end_recorded(&dir, &dir)?;
    }
    let (text, http) = result.with_context(|| format!("the logs are in {}", dir.display()))?;
    println!("{text}\nThe web UI is at http://{HOST}:{http}/ui");
    println!("The cluster has no ACLs, so every user of this machine can use it:");
    println!("  {} members -http-addr={HOST}:{http}", program.display());
    println!("Its data and logs are in {}. Remove it with:\n  cargo xtask down", dir.display());
    Ok(())
}

/// Stops the cluster of `cargo xtask up` and removes its data, if it exists.
pub fn down() -> Result<()> {
    let dir = dir()?;
    if !dir.exists() {
        return Ok(());
    }
    step("remove the local cluster", || {
        processes::end_recorded(&dir, &dir)?;
        Ok(std::fs::remove_dir_all(&dir)?)
    })
}

/// Runs the stage `local`, which tests this module with a cluster in the target directory.
pub fn stage(log: &Log) -> Result<()> {
    cargo::build([cargo::AGENT])?;
    stop_test_cluster()?;
    let dir = test_dir();
    if dir.exists() {
        std::fs::remove_dir_all(&dir)?;
    }
    let result = start(&cargo::agent(), &dir, [None; 2]).and_then(demonstrate);
    stop_test_cluster()?;
    log.note(&result.with_context(|| format!("the logs are in {}", dir.display()))?)?;
    ensure!(!processes::recorded(&dir).into_iter().any(processes::is_alive), "a process remains");
    Ok(())
}

/// Stops the cluster of the stage `local`, which outlives an interrupted run.
pub fn stop_test_cluster() -> Result<()> {
    processes::end_recorded(&test_dir(), &test_dir())
}

fn dir() -> Result<PathBuf> {
    Ok(tools::cache()?.join("run-local"))
}

fn test_dir() -> PathBuf {
    tools::target_dir().join("xtask/local")
}

/// Ports of the client agent and of the web service.
#[derive(Clone, Copy)]
struct Ports {
    http: u16,
    dns: u16,
    web: u16,
}

/// Starts the processes. The client agent prefers the given ports for HTTP and DNS.
fn start(program: &Path, dir: &Path, [http, dns]: [Option<u16>; 2]) -> Result<Ports> {
    std::fs::create_dir_all(dir)?;
    let is_free = |port: &u16| {
        TcpListener::bind((HOST, *port)).is_ok() && UdpSocket::bind((HOST, *port)).is_ok()
    };
    // Concurrent runs begin their search at different ports.
    let mut free = PORTS.skip(std::process::id() as usize % 500 * 20).filter(is_free);
    let mut port = |preferred: Option<u16>| {
        preferred.filter(is_free).or_else(|| free.next()).context("127.0.0.1 has no free port")
    };
    let gossip = (0..SERVERS).map(|_| port(None)).collect::<Result<Vec<_>>>()?;
    let start_agent = |name: &str, settings: String| {
        let mut agent = command(program, ["agent", "-retry-interval=1s", "-node", name]);
        agent.args([
            format!("-bind={HOST}"),
            format!("-client={HOST}"),
            format!("-hcl={settings}"),
        ]);
        agent.args(gossip.iter().map(|port| format!("-retry-join={HOST}:{port}")));
        processes::start(agent.arg("-data-dir").arg(dir.join(name)), dir, name)
    };
    for (number, lan) in (1..).zip(&gossip) {
        let settings = format!(
            "server = true, bootstrap_expect = {SERVERS}, ports {{ server = {}, serf_lan = {lan}, \
             serf_wan = -1, http = -1, dns = -1, grpc_tls = -1 }}",
            port(None)?
        );
        start_agent(&format!("server-{number}"), settings)?;
    }
    let (http, dns, lan) = (port(http)?, port(dns)?, port(None)?);
    let settings = format!("ui = true, ports {{ serf_lan = {lan}, http = {http}, dns = {dns} }}");
    start_agent("client", settings)?;
    let file = dir.join(SERVICE_PORT_FILE);
    // The path of this program is outdated if Cargo has replaced it in the meantime.
    processes::start(Command::new("/proc/self/exe").arg(SERVICE_COMMAND).arg(&file), dir, "web")?;
    let web = wait_for("the web service", || Ok(std::fs::read_to_string(&file)?.parse()?))?;
    Ok(Ports { http, dns, web })
}

/// Registers the service, finds it and stores a key. Returns equivalent commands with their output.
fn demonstrate(Ports { http, dns, web }: Ports) -> Result<String> {
    let mut text = String::new();
    let mut show = |method: &str, path: &str, body: &str, is_done: fn(&str) -> bool| {
        let response = wait_for(path, || {
            let response = request(http, method, path, body)?;
            ensure!(is_done(&response), "unexpected response {response}");
            Ok(response)
        })?;
        let data =
            if body.is_empty() { String::new() } else { format!(" -X {method} -d '{body}'") };
        let shown = format!("$ curl{data} 'http://{HOST}:{http}{path}'\n{response}");
        anyhow::Ok(writeln!(text, "\n{}", shown.trim_end())?)
    };
    let service = format!(
        r#"{{"Name":"web","Port":{web},"Check":{{"HTTP":"http://{HOST}:{web}/","Interval":"2s"}}}}"#
    );
    show("GET", "/v1/status/peers", "", |peers| peers.split(',').count() == SERVERS)?;
    show("PUT", "/v1/agent/service/register", &service, |_| true)?;
    show("GET", "/v1/health/service/web?passing", "", |found| found.contains("200 OK"))?;
    show("PUT", "/v1/kv/greeting", "hello", |stored| stored.trim() == "true")?;
    show("GET", "/v1/kv/greeting?raw", "", |value| value == "hello")?;
    wait_for("the web UI", || request(http, "GET", "/ui/", ""))?;
    let record = wait_for("the service in DNS", || resolve(dns, "web.service.consul."))?;
    writeln!(text, "\n$ dig @{HOST} -p {dns} web.service.consul SRV +short\n{record}")?;
    Ok(text)
}

/// Repeats an attempt until it succeeds.
fn wait_for<T>(what: &str, attempt: impl Fn() -> Result<T>) -> Result<T> {
    let mut value = None;
    wait_until(what, STEP_MAX, || {
        value = Some(attempt()?);
        Ok(true)
    })?;
    value.context("a successful attempt has a value")
}

/// Sends a request with HTTP/1.0, which has no chunks. Returns the body of a successful response.
fn request(port: u16, method: &str, path: &str, body: &str) -> Result<String> {
    let mut stream = TcpStream::connect((HOST, port))?;
    stream.set_read_timeout(Some(REQUEST_MAX))?;
    let head =
        format!("{method} {path} HTTP/1.0\r\nHost: {HOST}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => bail!("{method} {path} failed: {response}"),
    }
}

/// Returns the first SRV record of a name.
fn resolve(port: u16, name: &str) -> Result<String> {
    let mut query = Message::new(1, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(name)?, RecordType::SRV));
    let socket = UdpSocket::bind((HOST, 0))?;
    socket.set_read_timeout(Some(REQUEST_MAX))?;
    socket.send_to(&query.to_vec()?, (HOST, port))?;
    let mut packet = [0; 512];
    let len = socket.recv(&mut packet)?;
    let response = Message::from_vec(&packet[..len])?;
    Ok(response.answers.first().context("the response has no record")?.data.to_string())
}

/// Runs the web service, and writes its port to a file.
pub fn serve(file: &Path) -> Result<()> {
    let listener = TcpListener::bind((HOST, 0))?;
    std::fs::write(file, listener.local_addr()?.port().to_string())?;
    for mut stream in listener.incoming().flatten() {
        std::thread::spawn(move || {
            stream.set_read_timeout(Some(REQUEST_MAX))?;
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            stream.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\nhello")
        });
    }
    Ok(())
}
