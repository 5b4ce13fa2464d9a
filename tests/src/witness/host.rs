//! A machine with an agent, as the programs on it see it.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use serde_json::Value;

use crate::dns::Question;
use crate::eventually;
use crate::http::{self, Response};

/// Timeout for a response. It exceeds the time for which an agent waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Time for a blocking query. It is so long that a missed change does not heal by itself.
const WAIT: Duration = Duration::from_secs(600);
const HTTP_PORT: u16 = 8500;
const DNS_PORT: u16 = 8600;

/// A machine whose agent listens on the default ports of its loopback address.
#[derive(Clone)]
pub struct Host {
    /// Node name of the agent.
    pub name: String,
    network: Arc<File>,
}

fn own_network() -> File {
    File::open("/proc/thread-self/ns/net").expect("a thread has a network")
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Returns a response with status 200, and the status and the text of any other.
pub(super) fn success(response: Response) -> Result<Response, String> {
    match response.status {
        200 => Ok(response),
        status => Err(format!("status {status}: {}", response.text().trim())),
    }
}

impl Host {
    /// Returns the machine with the network namespace at this path. Using it needs root.
    ///
    /// # Panics
    /// Panics if the namespace does not exist.
    #[must_use]
    pub fn new(name: &str, network: &Path) -> Self {
        Self { name: name.to_owned(), network: File::open(network).expect("a namespace").into() }
    }

    /// Runs a function, whose sockets and processes belong to the network of the machine.
    pub(super) fn within<T>(&self, function: impl FnOnce() -> T) -> T {
        let before = own_network();
        setns(&self.network, CloneFlags::CLONE_NEWNET).expect("root may enter a network");
        let result = function();
        setns(before, CloneFlags::CLONE_NEWNET).expect("root may enter a network");
        result
    }

    fn send(
        &self,
        limit: Duration,
        token: &str,
        line: &str,
        body: &str,
    ) -> Result<Response, String> {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let (agent, headers) = (loopback(HTTP_PORT), [("X-Consul-Token", token)]);
        self.within(|| http::send(limit, agent, method, path, &headers, body.as_bytes()))
    }

    /// Sends a request such as `GET /v1/kv/a` to the agent, and returns any response.
    pub(super) fn request(&self, token: &str, line: &str, body: &str) -> Result<Response, String> {
        self.send(TIMEOUT, token, line, body)
    }

    /// Like [`Self::request`], for a request that must have the status 200.
    pub(super) fn call(&self, token: &str, line: &str, body: &str) -> Result<Response, String> {
        self.request(token, line, body).and_then(success)
    }

    /// Repeats a request until it succeeds, and returns its result. An empty one is `null`.
    pub(super) fn insist(&self, token: &str, line: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = eventually(line, 4 * TIMEOUT, || self.call(token, line, &body));
        if response.body.is_empty() { Value::Null } else { response.json() }
    }

    /// Reports whether the agent answers as Consul does: only Concord names the reason of an error.
    #[must_use]
    pub fn is_consul(&self) -> bool {
        let response = self.request("", "GET /v1/agent/service-owner", "");
        response.is_ok_and(|it| it.header(model::ERROR_REASON_HEADER).is_none())
    }

    /// Sends a blocking query. `path` already has a parameter.
    pub(super) fn wait(&self, token: &str, path: &str, index: u64) -> Result<Response, String> {
        let line = format!("GET {path}&index={index}&wait={}s", WAIT.as_secs());
        self.send(2 * WAIT, token, &line, "")
    }

    /// Returns the sorted addresses of a service in DNS. A name that does not exist has none.
    pub(super) fn look_up(&self, service: &str) -> Result<Vec<String>, String> {
        let question = Question::parse(&format!("{service}.service.consul A edns=4096"));
        let text = self.within(|| question.send_request(loopback(DNS_PORT)))?;
        if !text.starts_with("NoError") && !text.starts_with("NXDomain") {
            return Err(text.trim().replace('\n', ", "));
        }
        let answers = text.lines().filter(|line| line.starts_with("answer "));
        Ok(answers.filter_map(|line| line.rsplit(' ').next()).map(str::to_owned).collect())
    }

    /// Calls a local port with HTTP, and returns the text of a successful response.
    pub(super) fn fetch(&self, port: u16) -> Result<String, String> {
        let response = self.within(|| http::send(TIMEOUT, loopback(port), "GET", "/", &[], b""));
        Ok(success(response?)?.text())
    }

    /// Answers HTTP requests on a local port until the test ends. `respond` returns the text of the
    /// response, or `None` for the status 503.
    ///
    /// # Panics
    /// Panics if the port is in use.
    pub fn serve(&self, port: u16, respond: impl Fn() -> Option<String> + Send + Sync + 'static) {
        let listener = self.within(|| TcpListener::bind(loopback(port))).expect("a free port");
        let respond = Arc::new(respond);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let respond = Arc::clone(&respond);
                std::thread::spawn(move || answer(&stream, respond()));
            }
        });
    }
}

fn answer(mut stream: &TcpStream, text: Option<String>) -> std::io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    BufReader::new(stream).lines().map_while(Result::ok).find(String::is_empty);
    let status = if text.is_some() { "200 OK" } else { "503 Service Unavailable" };
    let text = text.unwrap_or_default();
    let length = text.len();
    write!(
        stream,
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{text}"
    )
}
