//! Tests of the built-in readers of lists that exceed one response, or the memory for streams.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use tests::attacks::{HARDENED, ROOT};
use tests::costs::{floods, scenario};
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Number of keys of 500 KB that exceed a response of the server.
const KEYS: usize = 64;

/// Starts a server whose responses can have 29 MB, and whose streams 9 MB for each token.
fn server() -> Agent {
    let agent = Agent::server(&Program::ours().with_memory(280), &[HARDENED, "-node=n1"]);
    scenario::wait_for_node(&agent);
    agent
}

fn server_with_keys() -> Agent {
    let agent = server();
    floods::write_large_keys(&agent, KEYS.ilog2() as usize);
    agent
}

fn keys_of(agent: &Agent) -> BTreeSet<String> {
    serde_json::from_value(agent.get_json(&format!("/v1/kv/large/?keys&token={ROOT}"))).unwrap()
}

/// Client of a stream, with its copy of the names of the rows.
struct Stream {
    socket: BufReader<TcpStream>,
    names: BTreeSet<String>,
}

impl Stream {
    fn open(agent: &Agent, path: &str) -> Self {
        let mut socket = TcpStream::connect(agent.address().port(8500)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(socket, "GET /v1/{path}?stream&token={ROOT} HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .unwrap();
        Self { socket: BufReader::new(socket), names: BTreeSet::new() }
    }

    fn field(&mut self, name: &str) -> String {
        let mut lines = (&mut self.socket).lines().map(Result::unwrap);
        lines.find_map(|line| line.strip_prefix(name).map(str::to_owned)).expect("an event")
    }

    /// Applies the events up to the next one of this kind. No row may arrive twice.
    fn until(&mut self, last: &str) -> &BTreeSet<String> {
        self.try_until(last).expect("the stream continues")
    }

    /// Like [`Self::until`]. Returns the reason if the server ends the stream.
    fn try_until(&mut self, last: &str) -> Result<&BTreeSet<String>, String> {
        loop {
            let kind = self.field("event: ");
            let data: Value = serde_json::from_str(&self.field("data: ")).unwrap();
            let name = data["Key"].as_str().or(data["Service"]["ID"].as_str()).unwrap_or_default();
            match kind.as_str() {
                "put" => assert!(self.names.insert(name.to_owned()), "{name}"),
                "delete" => assert!(self.names.remove(name), "{name}"),
                "current" => {}
                "end" => return Err(data.to_string()),
                _ => panic!("{kind}: {data}"),
            }
            if kind == last {
                return Ok(&self.names);
            }
        }
    }
}

/// Opens streams that stop reading, then one that reads, and at last continues the stalled ones.
fn assert_stalled_streams_end_no_other(agent: &Agent, path: &str, rows: usize) {
    let stall = |_| {
        let mut stream = Stream::open(agent, path);
        stream.until("put");
        stream
    };
    let mut stalled: Vec<_> = (0..3).map(stall).collect();
    let mut reading = stall(3);
    std::thread::scope(|scope| {
        for stream in &mut stalled {
            scope.spawn(move || match stream.try_until("current") {
                Ok(names) => assert_eq!(names.len(), rows),
                // On a busy machine, its own pause can reach the limit.
                Err(reason) => assert!(reason.contains("the client has not read"), "{reason}"),
            });
        }
        assert_eq!(reading.until("current").len(), rows);
    });
}

#[test]
fn stalled_streams_of_keys_end_no_other() {
    let agent = server();
    floods::write_large_keys(&agent, 5);
    assert_stalled_streams_end_no_other(&agent, "kv/large/", 32);
}

#[test]
fn stalled_streams_of_instances_end_no_other() {
    let agent = server();
    for number in 0..24 {
        let service =
            json!({"ID": number.to_string(), "Service": "large", "Tags": ["t".repeat(400_000)]});
        let body = json!({"Node": "large", "Address": "127.0.0.1", "Service": service});
        agent.put_with_retry(&format!("/v1/catalog/register?token={ROOT}"), &body.to_string());
    }
    assert_stalled_streams_end_no_other(&agent, "health/service/large", 24);
}

#[test]
fn a_stream_on_a_client_agent_reads_pages_while_keys_change() {
    let server = server_with_keys();
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&Program::ours(), &[HARDENED, &join]);
    client.wait_for_leader();
    let mut stream = Stream::open(&client, "kv/large/");
    // The first of these keys is sent, and the others are in later pages.
    assert!(stream.until("put").contains("large/key"));
    for path in ["large/key?", "large/54?recurse&"] {
        server.request_with_retry("DELETE", &format!("/v1/kv/{path}token={ROOT}"), b"");
    }
    server.put_with_retry(&format!("/v1/kv/large/!new?token={ROOT}"), "");
    assert_eq!(*stream.until("current"), keys_of(&server));
}

#[test]
fn commands_read_pages() {
    let (agent, token) = (server_with_keys(), format!("-token={ROOT}"));
    let keys = Vec::from_iter(keys_of(&agent));
    let exported: Vec<Value> =
        serde_json::from_str(&agent.output_of(&["kv", "export", &token])).unwrap();
    assert_eq!(exported.iter().map(|row| row["key"].as_str().unwrap()).collect::<Vec<_>>(), keys);
    let listed = agent.command(&["kv", "get", "-recurse", &token, "large/"]);
    assert_eq!(String::from_utf8_lossy(&listed.stderr), "");
    let listed = String::from_utf8(listed.stdout).unwrap();
    assert_eq!(listed.lines().map(|it| it.split_once(':').unwrap().0).collect::<Vec<_>>(), keys);
}

#[test]
fn replication_divides_a_write_that_exceeds_a_response() {
    let source = server_with_keys();
    source.put_with_retry(&format!("/v1/kv/app/?move-from=large/&token={ROOT}"), "");
    let join = format!("-retry-join-wan={}", source.address());
    let settings = format!(
        r#"-hcl=kv_replication {{ source_datacenter = "dc1" prefixes = ["app/"] }}
        acl {{ tokens {{ replication = "{ROOT}" }} }}"#
    );
    let copy = Agent::server(&Program::ours(), &[HARDENED, "-datacenter=dc2", &join, &settings]);
    eventually("all keys", TIMEOUT / 2, || {
        let response = copy.request("GET", &format!("/v1/kv/app/?keys&token={ROOT}"), b"")?;
        let is_complete = response.status == 200 && response.json()[KEYS - 1].is_string();
        is_complete.then_some(()).ok_or_else(|| response.text())
    });
}

/// Starts an agent of which a list needs two pages, and whose index grows with its first `changes`
/// requests.
fn changing_pages(changes: u64) -> std::net::SocketAddr {
    use std::io::{BufRead as _, Write as _};
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for (count, stream) in (1..).zip(listener.incoming().flatten()) {
            let head = std::io::BufReader::new(&stream).lines().map_while(Result::ok);
            let head = String::from_iter(head.take_while(|it| !it.is_empty()));
            let limit = head.split("limit=").nth(1).and_then(|it| it.split(['&', ' ']).next());
            let rows =
                if head.contains("after=") { 1 } else { limit.map_or(0, |it| it.parse().unwrap()) };
            let body =
                Value::from_iter((0..rows).map(|at| json!({"Key": format!("{count}/{at}")})))
                    .to_string();
            let status = if limit.is_some() {
                "200 OK"
            } else {
                "500 Error\r\nx-concord-error-reason: response-too-large"
            };
            let (index, length) = (changes.min(count), body.len());
            let response = format!(
                "HTTP/1.1 {status}\r\nX-Consul-Index: {index}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            drop((&stream).write_all(response.as_bytes()));
        }
    });
    address
}

#[test]
fn an_export_in_pages_is_from_one_point_in_time() {
    let agent = Agent::server(&Program::ours(), &[]);
    let export = |changes, flags: &[&str]| {
        let address = format!("-http-addr={}", changing_pages(changes));
        let output = agent.command(&[&["kv", "export", "-token=a", &address], flags].concat());
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(export(3, &[]), (Some(0), String::new()));
    for (flags, code) in [(&[][..], 1), (&["-partial"], 0)] {
        let (found, errors) = export(100, flags);
        assert!(found == Some(code) && errors.contains("kept changing"), "{errors}");
    }
}
