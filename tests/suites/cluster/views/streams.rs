//! Streams of instances, which read deltas.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::net::TcpStream;
use std::time::Instant;

use serde_json::{Value, json};
use tests::attacks::ROOT;
use tests::{Agent, Program, eventually};

use super::{Datacenter, LIMIT, READER, get, metric, policy};

/// Client of a stream of `web`, with its copy of the rows by their node.
struct Stream {
    lines: Lines<BufReader<TcpStream>>,
    rows: BTreeMap<String, Value>,
}

impl Stream {
    fn open(agent: &Agent, token: &str) -> Self {
        let mut socket = TcpStream::connect(agent.address().port(8500)).expect("a connection");
        socket.set_read_timeout(Some(LIMIT)).expect("a timeout");
        write!(socket, "GET /v1/health/service/web?stream&stale&token={token} HTTP/1.0\r\n\r\n")
            .expect("a request");
        Self { lines: BufReader::new(socket).lines(), rows: BTreeMap::new() }
    }

    fn field(&mut self, name: &str) -> String {
        let start = Instant::now();
        let mut lines =
            self.lines.by_ref().map_while(Result::ok).take_while(|_| start.elapsed() < LIMIT);
        lines.find_map(|line| line.strip_prefix(name).map(str::to_owned)).expect("an event")
    }

    /// Applies the events of the next result that has any, and returns their number.
    fn update(&mut self) -> usize {
        let mut count = 0;
        loop {
            let kind = self.field("event: ");
            let data: Value = serde_json::from_str(&self.field("data: ")).expect("JSON");
            match kind.as_str() {
                "put" => drop(self.rows.insert(data["Node"]["Node"].to_string(), data)),
                "delete" => drop(self.rows.remove(&data["Node"].to_string()).expect("a known row")),
                "current" if count == 0 => continue,
                "current" => return count,
                _ => panic!("{kind}: {data}"),
            }
            count += 1;
        }
    }
}

#[test]
fn a_stream_gets_exactly_the_changed_rows() {
    let datacenter = Datacenter::start(1, 9);
    let (server, client) = (&datacenter.servers[0], datacenter.client("c1", ""));
    let mut streams = [server, &client].map(|agent| Stream::open(agent, READER));
    let mut expect = |events: usize| {
        let list = get(server, "health/service/web", READER).expect("a response").json();
        for stream in &mut streams {
            assert_eq!(stream.update(), events);
            assert_eq!(Value::from_iter(stream.rows.values().cloned()), list);
        }
    };
    expect(8);
    let snapshot = datacenter.manage("GET", "snapshot", b"").body;
    datacenter.write(&[0, 2, 9], 1);
    expect(2);
    // Other permissions have another feed, which does not know the version of the stream.
    datacenter.put(&datacenter.policy, &policy(&[0, 1]));
    expect(1);
    datacenter.manage("PUT", "snapshot?revive", &snapshot);
    expect(3);
    let removal = |row| json!({"Node": {"Verb": "delete", "Node": {"Node": format!("row-{row}")}}});
    datacenter.put("txn", &(0..9).map(removal).collect());
    expect(8);
    datacenter.write(&[4, 5], 2);
    expect(2);
}

#[test]
fn a_stream_gets_deltas_of_a_result_that_fits_no_view() {
    let datacenter = Datacenter::start(1, 1);
    let client = datacenter.client_with(&Program::ours().with_memory(192), "c1", "");
    let mut stream = Stream::open(&client, ROOT);
    // A single row comes as a whole result.
    assert_eq!(stream.update(), 1);
    // Each decoded row takes 230 KB, and the views of this agent can take 24 MB.
    let service = json!({"Service": "web", "Tags": vec!["t"; 4000]});
    for row in 1..=120 {
        let node = format!("row-{row}");
        datacenter.put(
            "catalog/register",
            &json!({"Node": node, "Address": "192.0.2.1", "Service": service}),
        );
        assert_eq!(stream.update(), 1);
    }
    let before = metric(&client, "client_view_differences");
    datacenter.write(&[0], 1);
    assert_eq!(stream.update(), 1);
    assert_eq!(metric(&client, "client_view_differences"), before + 1);
    assert_eq!(metric(&client, "client_view_fallbacks"), 0);
}

#[test]
fn a_stream_reports_whole_results() {
    let server = Agent::server(&Program::ours().with_memory(192), &[]);
    // The keys of these rows exceed the memory for one feed.
    let register = |row: usize| {
        let service = json!({"ID": format!("{row:01000}"), "Service": "web"});
        json!({"Service": {"Verb": "set", "Node": "n", "Service": service}})
    };
    server.put_with_retry("/v1/catalog/register", r#"{"Node": "n", "Address": "192.0.2.1"}"#);
    for first in (0..2300).step_by(50) {
        server.put_with_retry(
            "/v1/txn",
            &Value::from_iter((first..first + 50).map(register)).to_string(),
        );
    }
    let mut stream = Stream::open(&server, "");
    assert_eq!(stream.update(), 2300);
    server.put_with_retry("/v1/txn", &json!([register(2300)]).to_string());
    assert_eq!(stream.update(), 1);
    eventually("one warning", LIMIT, || {
        let log = server.log();
        (log.matches("does not fit into a view").count() == 1).then_some(()).ok_or(log)
    });
}
