//! Requests that are all within the limits, but together larger than the memory of a server.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

use super::scenario::{root, token, with_token};
use crate::attacks::{ROOT, Target, wire};
use crate::usage::peak_memory_mb;
use crate::{Agent, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Preface of HTTP/2, and empty settings.
const HTTP2_START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Compressed head of a blocking query.
const HTTP2_WATCH: &[u8] = b"\x82\x86\x04\x1e/v1/catalog/nodes?index=999999\x01\x09localhost";

/// Sends the start of a request. Several client addresses avoid the limit of connections.
fn begin(agent: &Agent, number: usize, line: &str, (length, body): (usize, &[u8])) -> TcpStream {
    let from = Ipv4Addr::new(127, 0, 0, 2 + (number / 100) as u8);
    let mut stream =
        wire::connect_from(from, agent.address().port(8500), TIMEOUT).expect("the server runs");
    let head = format!("{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n");
    // The server may refuse it early.
    let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body));
    stream
}

/// Writes `2^doublings` keys of 500 KB under `large/`.
pub fn write_large_keys(agent: &Agent, doublings: usize) {
    root(agent, "PUT", "/v1/kv/large/key", &"x".repeat(500_000).into());
    for round in 0..doublings {
        root(agent, "PUT", &format!("/v1/kv/large/{round}?copy-from=large/"), &Value::Null);
    }
}

/// Requests 150 different responses of 5 MB, and reads none of them.
///
/// # Panics
/// Panics when the server stops serving others.
pub fn unread_responses(agent: &Agent) {
    for batch in 0..20 {
        let instance = |number| {
            let service = json!({"ID": format!("{batch}-{number}"), "Service": "large", "Tags": ["t".repeat(25_000)]});
            json!({"Service": {"Verb": "set", "Node": "large", "Service": service}})
        };
        let node =
            json!({"Node": {"Verb": "set", "Node": {"Node": "large", "Address": "127.0.0.1"}}});
        root(agent, "PUT", "/v1/txn", &[node].into_iter().chain((0..10).map(instance)).collect());
    }
    write_large_keys(agent, 0);
    let request = |number: usize| {
        let line = format!("GET /v1/health/service/large?near={number}&token={ROOT}");
        let (mut stream, mut status) = (begin(agent, number, &line, (0, b"")), [0; 12]);
        stream.read_exact(&mut status).expect("a response");
        assert!(matches!(&status[9..], b"200" | b"429"), "{status:?}");
        stream
    };
    let _unread: Vec<_> = (0..150).map(request).collect();
    assert_eq!(root(agent, "GET", "/v1/kv/large/key?raw", &Value::Null).body.len(), 500_002);
    let whole = eventually("capacity for a large response", TIMEOUT, || {
        let response = agent.request("GET", &with_token("/v1/health/service/large", ROOT), b"")?;
        if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
    });
    assert_eq!(whole.as_array().map(Vec::len), Some(200));
    root(agent, "PUT", "/v1/catalog/deregister", &json!({"Node": "large"}));
    root(agent, "DELETE", "/v1/kv/large/?recurse", &Value::Null);
}

/// Begins 300 uploads of 2 MB with a token that has no permissions, and completes none of them.
///
/// # Panics
/// Panics when the server stops serving others.
pub fn unfinished_uploads(agent: &Agent) {
    let name = format!("uploads-{}", agent.pid());
    let token = token(agent, &name, "");
    let line = with_token("PUT /v1/catalog/register", &token);
    // The token gets no further memory on another port.
    let call = wire::call(0, &wire::request(&token, &"x".repeat((16 << 20) - 200).into()));
    let _calls = [(); 2].map(|()| {
        let mut rpc = TcpStream::connect(agent.address().port(8300)).expect("the server runs");
        // A server that requires TLS closes the connection.
        let _ = rpc.write_all(&[&wire::greeting(wire::REQUESTS), &call[..30_000]].concat());
        rpc
    });
    let body = vec![b' '; 2_000_000];
    // The small ones take what the large ones leave.
    let sizes = std::iter::repeat_n(body.len(), 300).chain([70_000; 40]).enumerate();
    let _open: Vec<_> = sizes
        .map(|(number, size)| begin(agent, number, &line, (size + 1, &body[..size])))
        .collect();
    root(agent, "PUT", "/v1/kv/upload", &"x".repeat(500_000).into());
}

/// Sends blocking queries with large bodies, until the server refuses one.
///
/// # Panics
/// Panics when the waiting ones keep the server from accepting a write.
pub fn idle_queries(agent: &Agent) {
    let reader = token(agent, "idle", r#"service "web" { policy = "read" }"#);
    let line = format!("POST /v1/discovery-chain/web?index=999999&token={reader}");
    let body = json!({"OverrideProtocol": "[".repeat(1000)}).to_string();
    let waiting: Vec<_> =
        (0..60).map(|number| begin(agent, number, &line, (body.len(), body.as_bytes()))).collect();
    assert_one_is_refused_and_writes_work(agent, &waiting);
}

/// Fills the memory for blocking queries without a token, in both spellings.
///
/// # Panics
/// Panics when a caller with a token can no longer block.
pub fn anonymous_idle_queries(agent: &Agent) {
    let request = |number: usize| {
        let (token, filler) = (["", "anonymous"][number % 2], "a".repeat(18_000));
        let line = format!("GET /v1/catalog/nodes?index=999999&token={token}&x={filler}");
        begin(agent, number, &line, (0, b""))
    };
    let waiting: Vec<_> = (0..200).map(request).collect();
    assert_one_is_refused_and_writes_work(agent, &waiting);
    root(agent, "GET", "/v1/kv/value?index=1", &Value::Null);
}

/// Begins uploads that are small each with a token that has no permissions, until one is refused.
///
/// # Panics
/// See [`idle_queries`].
pub fn small_unfinished_uploads(agent: &Agent) {
    let line = with_token("PUT /v1/txn", &token(agent, "small-uploads", ""));
    let waiting: Vec<_> =
        (0..200).map(|number| begin(agent, number, &line, (64_000, b"["))).collect();
    assert_one_is_refused_and_writes_work(agent, &waiting);
}

/// Begins logins with many parameters and without a token, until one is refused.
///
/// # Panics
/// See [`idle_queries`].
pub fn anonymous_unfinished_uploads(agent: &Agent) {
    let line = format!("POST /v1/acl/login?{}", "_&".repeat(1000));
    let waiting: Vec<_> =
        (0..600).map(|number| begin(agent, number, &line, (64_000, b"["))).collect();
    assert_one_is_refused_and_writes_work(agent, &waiting);
}

fn assert_one_is_refused_and_writes_work(agent: &Agent, waiting: &[TcpStream]) {
    let is_refused = |stream: &TcpStream| {
        let mut status = [0; 12];
        stream.set_nonblocking(true).expect("an open socket");
        stream.peek(&mut status).is_ok() && status.ends_with(b"429")
    };
    eventually("a refusal", TIMEOUT, || {
        waiting.iter().any(is_refused).then_some(()).ok_or_else(String::new)
    });
    let write = with_token("/v1/kv/value", ROOT);
    let response = agent.request("PUT", &write, &[b'['; 1500]).expect("a response");
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Pipelines requests for 160 MB of redirects on one connection, and reads none of them.
///
/// # Panics
/// Panics when the server takes them all, or stops serving others.
pub fn unread_redirects(agent: &Agent) {
    // The HTTP library reads the next request early if a body ends after its response.
    let rest = "Host: localhost\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n";
    let request = format!("PUT /v1/kv?{} HTTP/1.1\r\n{rest}", "a".repeat(8000));
    let mut stream = TcpStream::connect(agent.address().port(8500)).expect("the server runs");
    stream.set_write_timeout(Some(Duration::from_secs(2))).expect("a socket");
    let sent = (0..20_000).try_for_each(|_| stream.write_all(request.as_bytes()));
    assert!(sent.is_err(), "the server has taken all requests");
    root(agent, "PUT", "/v1/kv/a", &Value::Null);
}

/// Begins 600 requests with heads of 120 KB in each version of HTTP, and completes none of them.
///
/// # Panics
/// Panics when the server keeps them all, or stops serving others.
pub fn unfinished_heads(agent: &Agent) {
    let http1 = format!("GET /v1/kv/a HTTP/1.1\r\nX:{}", " ".repeat(120_000)).into_bytes();
    let frame = |kind: u8, payload: &[u8]| http2_frame([kind, 0], 1, payload);
    // The preface, empty settings, and the start of a field with 131,071 bytes.
    let continued = |first: Vec<u8>| {
        [HTTP2_START.to_vec(), first, frame(9, &[b'a'; 16_000]).repeat(4)].concat()
    };
    let http2 = continued(frame(1, b"\x00\x01x\x7f\x80\xff\x07"));
    let promise = continued(frame(5, b"\0\0\0\x02\x00\x01x\x7f\x80\xff\x07"));
    // After the first read, the HTTP library only looks for a valid end of the head.
    let false_end = [&http1[..9000], &b"\r\n\r\r\n"[..], &http1[9000..]].concat();
    for start in [http1, false_end, http2, promise] {
        let begin = |number: usize| {
            let from = Ipv4Addr::new(127, 0, 0, 2 + (number / 100) as u8);
            let mut stream = wire::connect_from(from, agent.address().port(8500), TIMEOUT)
                .expect("the server runs");
            // The server may refuse it early.
            let _ = stream.write_all(&start);
            stream.set_nonblocking(true).expect("a socket");
            stream
        };
        let mut open = Vec::from_iter((0..600).map(begin));
        let is_open = |stream: &mut TcpStream| {
            let end = std::io::copy(stream, &mut std::io::sink());
            end.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
        };
        eventually("the end of half of the connections", TIMEOUT / 2, || {
            open.retain_mut(is_open);
            if open.len() <= 300 { Ok(()) } else { Err(format!("{} are open", open.len())) }
        });
        root(agent, "PUT", "/v1/kv/a", &Value::Null);
    }
}

fn http2_frame(kind_and_flags: [u8; 2], stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &kind_and_flags[..], &stream.to_be_bytes()[..], payload].concat()
}

/// Starts HTTP/2, sends the frames, and waits until the server has read them.
fn send_http2(stream: &mut (impl Read + Write), frames: &[u8]) -> std::io::Result<()> {
    const PING: &[u8] = b"the end.";
    for bytes in [HTTP2_START, frames, &http2_frame([6, 0], 0, PING)[..]] {
        stream.write_all(bytes)?;
    }
    let (mut head, mut payload) = ([0_u8; 9], Vec::<u8>::new());
    while payload != PING {
        stream.read_exact(&mut head)?;
        payload.resize(usize::from(u16::from_be_bytes([head[1], head[2]])), 0);
        stream.read_exact(&mut payload)?;
    }
    Ok(())
}

/// Checks the peak memory that an attack adds, while its result exists.
fn assert_growth_below<T>(agent: &Agent, megabytes: u64, attack: impl FnOnce() -> T) {
    let before = peak_memory_mb(agent.pid());
    let _open = attack();
    let after = peak_memory_mb(agent.pid());
    println!("peak memory: {before} MB before, {after} MB after");
    assert!(after < before + megabytes);
}

fn connect_to(agent: &Agent, port: u16) -> TcpStream {
    wire::connect_from(Ipv4Addr::new(127, 0, 0, 2), agent.address().port(port), TIMEOUT)
        .expect("the server runs")
}

/// Sends the frames on many connections at once, and checks that the server survives them.
fn flood_http2(agent: &Agent, connections: usize, frames: &[u8]) -> Vec<TcpStream> {
    let mut open = Vec::from_iter((0..connections).map(|_| connect_to(agent, 8500)));
    std::thread::scope(|scope| {
        for stream in &mut open {
            // The server may close the connection.
            scope.spawn(move || drop(send_http2(stream, frames)));
        }
    });
    root(agent, "PUT", "/v1/kv/a", &Value::Null);
    open
}

/// Sends blocking queries without a token whose bodies have one small frame in each read buffer.
///
/// # Panics
/// Panics when the server stops serving others.
pub fn scattered_bodies(agent: &Agent) {
    let pair = [http2_frame([0, 0], 1, &[0; 256]), http2_frame([99, 0], 0, &[0; 16_000])].concat();
    flood_http2(agent, 80, &[http2_frame([1, 4], 1, HTTP2_WATCH), pair.repeat(1000)].concat());
}

/// Sends requests without a token in which each byte is a header.
///
/// # Panics
/// Panics when the server decodes them all at once.
pub fn compressed_heads(agent: &Agent) {
    let head = [HTTP2_WATCH, &b"\x40\x01a\x00"[..], &[0xBE; 3800][..]].concat();
    let frames = (0..400).flat_map(|number| http2_frame([1, 5], 2 * number + 1, &head));
    assert_growth_below(agent, 60, || flood_http2(agent, 1, &frames.collect::<Vec<u8>>()));
}

/// Sends large requests without a token, each of which adds one byte to the table for compression.
///
/// # Panics
/// Panics when the server keeps the requests.
pub fn indexed_heads(agent: &Agent) {
    // An indexed `:authority`, and the start of a field with 64,000 bytes.
    const START: &[u8] = b"\x82\x86\x84\x41\x01h\x00\x01x\x7f\x81\xf3\x03";
    let request = |stream: u32| {
        let more = |flags| http2_frame([9, flags], stream, &[b'a'; 16_000]);
        [http2_frame([1, 1], stream, START), more(0).repeat(3), more(4)].concat()
    };
    let frames = Vec::from_iter((0..95).map(|number| request(2 * number + 1))).concat();
    assert_growth_below(agent, 60, || {
        Vec::from_iter((0..20).map(|_| flood_http2(agent, 1, &frames)))
    });
}

/// Sends malformed requests to port 8503 that add one byte of each read buffer to that table.
///
/// # Panics
/// Panics when the server keeps the buffers.
pub fn indexed_heads_over_tls(agent: &Agent) {
    const HEAD: &[u8] = b"\x82\x86\x41\x01a\x0f\x0d\x01z";
    let request =
        |stream: u32| [http2_frame([1, 5], stream, HEAD), http2_frame([99, 0], 0, &[0; 16_000])];
    let frames = Vec::from_iter((0..95).flat_map(|number| request(2 * number + 1))).concat();
    let tls = Target::of(agent).tls;
    let open = || {
        let mut stream = tls.wrap(connect_to(agent, 8503), &[&b"h2"[..]], None);
        send_http2(&mut stream, &frames).map(|()| stream)
    };
    // On a busy machine, a handshake can time out.
    assert_growth_below(agent, 45, || {
        Vec::from_iter((0..100).map(|_| open().or_else(|_| open()).expect("the server reads")))
    });
}

/// Leaves idle connections, each of which has had a thousand unread frames.
///
/// # Panics
/// Panics when the server admits them all.
pub fn canceled_bodies(agent: &Agent) {
    let body = http2_frame([0, 0], 1, &[0; 170]).repeat(1030);
    let cancel = http2_frame([3, 0], 1, &[0, 0, 0, 8]);
    let frames = [http2_frame([1, 4], 1, HTTP2_WATCH), body, cancel].concat();
    let mut open = Vec::from_iter((0..120).map(|_| connect_to(agent, 8500)));
    assert!(open.iter_mut().any(|stream| send_http2(stream, &frames).is_err()));
    root(agent, "PUT", "/v1/kv/a", &Value::Null);
}

/// Sends a body with a token while others have taken the memory for unread frames.
///
/// # Panics
/// Panics when the server closes its connection.
pub fn frames_with_a_token(agent: &Agent) {
    let request = |head: &[u8], bytes: usize, count: usize| {
        [http2_frame([1, 4], 1, head), http2_frame([0, 0], 1, &vec![0; bytes]).repeat(count)]
            .concat()
    };
    let _open = flood_http2(agent, 4, &request(HTTP2_WATCH, 256, 514));
    let head = [HTTP2_WATCH, &b"\0\x0ex-consul-token\x24"[..], ROOT.as_bytes()].concat();
    let frames = request(&head, 4000, 10);
    send_http2(&mut connect_to(agent, 8500), &frames).expect("the connection stays open");
}

/// Reads frames until one has this type.
fn skip_to_frame(stream: &mut TcpStream, kind: u8) -> std::io::Result<()> {
    let mut head = [u8::MAX; 9];
    while head[3] != kind {
        stream.read_exact(&mut head)?;
        stream.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))])?;
    }
    Ok(())
}

/// Cancels 3,000 requests, first with capacity in the window of the connection and then without.
///
/// # Panics
/// Panics unless the server closes only the latter connection.
pub fn canceled_responses(agent: &Agent) {
    const SMALL: &[u8] = b"\x82\x86\x04\x11/v1/status/leader\x01\x09localhost";
    const LARGE: &[u8] = b"\x82\x86\x04\x08/v1/kv/a\x01\x09localhost\0\x0ex-consul-token\x24";
    root(agent, "PUT", "/v1/kv/a", &"x".repeat(70_000).into());
    let cancel = |window: u32| -> std::io::Result<()> {
        let mut stream = connect_to(agent, 8500);
        stream.write_all(HTTP2_START)?;
        stream.write_all(&http2_frame([8, 0], 0, &window.to_be_bytes()))?;
        stream.write_all(&http2_frame([1, 5], 1, &[LARGE, ROOT.as_bytes()].concat()))?;
        skip_to_frame(&mut stream, 0)?;
        for round in 0..30_u32 {
            let ids = || (0..100_u32).map(move |number| 200 * round + 2 * number + 3);
            let frames = |kind: [u8; 2], payload: &[u8]| {
                Vec::from_iter(ids().flat_map(|id| http2_frame(kind, id, payload)))
            };
            stream.write_all(&frames([1, 5], SMALL))?;
            ids().try_for_each(|_| skip_to_frame(&mut stream, 1))?;
            stream.write_all(&frames([3, 0], &[0, 0, 0, 8]))?;
        }
        Ok(())
    };
    cancel(1 << 30).expect("the connection stays open");
    assert!(cancel(1).is_err(), "the server keeps all canceled requests");
}

/// Leaves 300 gRPC connections with a token whose only stream has ended.
///
/// # Panics
/// Panics when they do not take the memory of a server that has 16 MiB for requests.
pub fn idle_grpc_connections(agent: &Agent) {
    const HEAD: &[u8] = b"\x83\x86\x04\x4f/envoy.service.discovery.v3.AggregatedDiscoveryService\
        /DeltaAggregatedResources\x01\x09localhost\0\x0ex-consul-token\x24";
    let call = http2_frame([1, 5], 1, &[HEAD, ROOT.as_bytes()].concat());
    let _open = Vec::from_iter((0..300).map(|_| {
        let mut stream = connect_to(agent, 8502);
        stream.write_all(&[HTTP2_START, &call[..]].concat()).expect("the server runs");
        skip_to_frame(&mut stream, 1).expect("a response");
        stream
    }));
    eventually("a refused stream", TIMEOUT, || {
        agent.log().contains("is overloaded").then_some(()).ok_or_else(String::new)
    });
}

/// Keeps unread frames, blocking queries, unfinished heads and uploads, and idle connections open
/// at the same time, from many addresses. This needs about 3,500 open files.
///
/// # Panics
/// Panics when the server does not recover.
pub fn all_at_once(agent: &Agent) {
    let padding = http2_frame([99, 0], 0, &[0; 16_384]);
    let padded = |frame: Vec<u8>| [frame, padding.repeat(2)].concat();
    let body = padded(http2_frame([0, 0], 1, &[0; 256])).repeat(30);
    let unread = [http2_frame([1, 4], 1, HTTP2_WATCH), body].concat();
    let watches = |head: &[u8]| {
        Vec::from_iter((0..30).flat_map(|it| padded(http2_frame([1, 5], 2 * it + 1, head))))
    };
    let with_root = [HTTP2_WATCH, &b"\0\x0ex-consul-token\x24"[..], ROOT.as_bytes()].concat();
    let head = format!("GET / HTTP/1.1\r\nX: {}", "a".repeat(120_000));
    let upload = format!(
        "PUT /v1/kv/a?token={ROOT} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 500001\r\n\r\n{}",
        "a".repeat(500_000)
    );
    let mut open: Vec<TcpStream> = Vec::new();
    let mut flood = |count: usize, send: &dyn Fn(&mut TcpStream) -> std::io::Result<()>| {
        for _ in 0..count {
            let from = Ipv4Addr::new(127, 0, 1, 1 + (open.len() % 150) as u8);
            let mut stream = wire::connect_from(from, agent.address().port(8500), TIMEOUT)
                .expect("the server runs");
            // The server may refuse it.
            let _ = send(&mut stream);
            open.push(stream);
        }
    };
    for frames in [unread, watches(HTTP2_WATCH), watches(&with_root)] {
        flood(200, &|stream| send_http2(stream, &frames));
    }
    for start in [head, upload] {
        flood(200, &|stream| stream.write_all(start.as_bytes()));
    }
    flood(2300, &|stream| send_http2(stream, &padded(Vec::new())));
    drop(open);
    eventually("capacity for requests", TIMEOUT, || {
        let response = agent.request("GET", &with_token("/v1/catalog/datacenters", ROOT), b"")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
}
