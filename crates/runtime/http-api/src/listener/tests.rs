//! Tests of the listener: limits, slow and disconnecting clients, and graceful shutdown.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Instant;

use axum::Router;
use axum::routing::{get, put};
use tokio::sync::mpsc;
use tower::ServiceExt as _;

use super::super::sockets::bind;
use super::*;

pub(super) const WAITS: Timeouts = Timeouts {
    head: Duration::from_secs(30),
    stop: Duration::from_millis(400),
    half_closed: Duration::from_millis(100),
};

pub(super) struct Running {
    pub(super) address: SocketAddr,
    stop: CancellationToken,
    ended: tokio::task::JoinHandle<io::Result<()>>,
}

pub(super) fn start(router: Router, per_client_max: usize, waits: Timeouts) -> Running {
    // Each server has its own address, so that no other test takes its port after it stops.
    // Tests run in threads of one process, or each in a separate process.
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let address = format!("127.{}.{high}.{low}:0", NEXT.fetch_add(1, Ordering::Relaxed));
    let listeners = bind(&[address.parse().expect("an address")], None).expect("a free port");
    let address = listeners[0].local_addr().expect("bound");
    let stop = CancellationToken::new();
    let ended = tokio::spawn(server(router, per_client_max, waits, stop.clone()).run(listeners));
    Running { address, stop, ended }
}

/// Returns a server that trusts requests with the header `trusted`.
fn server(
    router: Router,
    per_client_max: usize,
    waits: Timeouts,
    stop: CancellationToken,
) -> Arc<Server> {
    let trust: TrustOf = Box::new(|_, headers| {
        let is_trusted = headers.contains_key("trusted");
        Box::pin(
            async move { if is_trusted { Trust::Authenticated } else { Trust::Unauthenticated } },
        )
    });
    let handler: Handler = Box::new(move |request, _| {
        Box::pin(router.clone().oneshot(request).map(|Ok(response)| response))
    });
    let admission = budget::AdmissionController::for_tests();
    Arc::new(Server::new(
        handler,
        trust,
        admission,
        ConnectionLimiter::new(per_client_max),
        waits,
        stop,
    ))
}

pub(super) async fn connect(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("listening");
    stream.write_all(bytes).await.expect("connected");
    stream
}

async fn read_all(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.expect("an answer, not a reset");
    text
}

/// Reads until the headers and the body `ok` have arrived.
async fn read_ok(stream: &mut TcpStream) {
    let mut seen = Vec::new();
    while !seen.ends_with(b"ok") {
        let byte = stream.read_u8().await.unwrap_or_else(|error| panic!("{error} after {seen:?}"));
        seen.push(byte);
    }
}

const OK: &[u8] = b"GET /ok HTTP/1.1\r\nHost: x\r\n\r\n";

pub(super) fn ok_router() -> Router {
    Router::new().route("/ok", get(|| async { "ok" }))
}

#[tokio::test]
async fn too_many_connections_of_one_client_are_refused_with_a_reason() {
    let running = start(ok_router(), 1, WAITS);
    let mut first = connect(running.address, OK).await;
    read_ok(&mut first).await;
    let refused = read_all(TcpStream::connect(running.address).await.expect("listening")).await;
    assert!(refused.starts_with("HTTP/1.1 429 "), "{refused}");
    assert!(refused.contains("Retry-After: 1") && refused.contains("http_max_conns_per_client"));
    assert!(refused.contains(
        "Your IP is issuing too many concurrent connections, please rate limit your calls\n"
    ));
    // The first connection can still be used.
    first.write_all(OK).await.expect("connected");
    read_ok(&mut first).await;
}

#[tokio::test]
async fn a_connection_above_the_limit_replaces_the_oldest() {
    let server = server(ok_router(), 0, WAITS, CancellationToken::new());
    let mut server = Arc::into_inner(server).expect("the only reference");
    server.slots = Semaphore::new(2);
    let listeners = bind(&[SocketAddr::from(([127, 0, 0, 1], 0))], None).expect("a free port");
    let address = listeners[0].local_addr().expect("bound");
    tokio::spawn(Arc::new(server).run(listeners));
    let mut oldest = connect(address, http2::PREFACE).await;
    oldest.read_u8().await.expect("the settings of the server");
    let mut younger = connect(address, OK).await;
    read_ok(&mut younger).await;

    read_ok(&mut connect(address, OK).await).await;
    let end = timeout(WAITS.head / 2, oldest.read_to_end(&mut Vec::new())).await;
    assert!(end.is_ok(), "the oldest connection is still open");
    younger.write_all(OK).await.expect("connected");
    read_ok(&mut younger).await;
}

#[tokio::test]
async fn a_refusal_is_sent_after_the_request_has_begun() {
    let (mut client, stream) = tokio::io::duplex(4096);
    let refusals = Semaphore::new(1);
    let mut refusal = std::pin::pin!(refuse(stream, &refusals, TOO_MANY));
    assert!(refusal.as_mut().now_or_never().is_none());
    assert!(client.read_u8().now_or_never().is_none());
    client.write_all(OK).await.expect("connected");
    assert!(refusal.as_mut().now_or_never().is_none());
    assert!(client.read_u8().now_or_never().is_some());
}

#[tokio::test]
async fn only_a_limited_number_of_refused_connections_stay_open() {
    let [(_silent, first), (mut client, second)] = [(); 2].map(|()| tokio::io::duplex(4096));
    let refusals = Semaphore::new(1);
    let mut waiting = std::pin::pin!(refuse(first, &refusals, TOO_MANY));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert!(refuse(second, &refusals, TOO_MANY).now_or_never().is_some());
    let mut text = String::new();
    client.read_to_string(&mut text).await.expect("a response");
    assert!(text.starts_with("HTTP/1.1 429 "), "{text}");
}

#[tokio::test]
async fn an_answer_arrives_although_the_request_was_not_read() {
    let router =
        Router::new().route("/refuse", put(|| async { ([("connection", "close")], "no") }));
    let running = start(router, 0, WAITS);
    let head = b"PUT /refuse HTTP/1.1\r\nHost: x\r\nContent-Length: 2000000\r\n\r\n";
    let mut stream = connect(running.address, head).await;
    stream.write_all(&vec![b'x'; 2_000_000]).await.expect("what nobody wants is still taken");
    let response = read_all(stream).await;
    assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with("no"), "{response}");
}

#[tokio::test]
async fn a_client_with_an_incomplete_request_head_is_disconnected() {
    let running = start(ok_router(), 0, Timeouts { head: Duration::from_millis(200), ..WAITS });
    let begun = Instant::now();
    let stream = connect(running.address, b"GET /ok HTTP/1.1\r\nHost:").await;
    read_all(stream).await;
    assert!(begun.elapsed() >= Duration::from_millis(200));
}

/// Sends a notification when it is dropped.
struct Dropped(mpsc::UnboundedSender<&'static str>);

impl Drop for Dropped {
    fn drop(&mut self) {
        // The test may have ended.
        let _ = self.0.send("dropped");
    }
}

/// Returns a handler that reports each request and never responds.
pub(super) fn hanging(events: mpsc::UnboundedSender<&'static str>) -> Router {
    let handler = move || {
        let events = events.clone();
        async move {
            let _dropped = Dropped(events.clone());
            events.send("reached").expect("the test listens");
            std::future::pending::<&'static str>().await
        }
    };
    ok_router().route("/hang", get(handler))
}

const HANG: &[u8] = b"GET /hang HTTP/1.1\r\nHost: x\r\n\r\n";

#[tokio::test]
async fn a_request_is_aborted_when_its_client_disconnects() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let running = start(hanging(sender), 0, WAITS);
    let watch = "GET /hang?index=1 HTTP/1.1\r\n\r\n";
    for request in [HANG, watch.as_bytes(), format!("{watch}GET /").as_bytes()] {
        let stream = connect(running.address, request).await;
        assert_eq!(events.recv().await, Some("reached"));
        drop(stream);
        assert_eq!(events.recv().await, Some("dropped"));
    }
}

#[tokio::test]
async fn an_abandoned_blocking_query_ends_sooner_than_other_requests() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let waits = Timeouts { half_closed: Duration::from_secs(3600), ..WAITS };
    let running = start(hanging(sender), 0, waits);
    for query in ["index=1", "hash=a"] {
        let request = format!("GET /hang?{query} HTTP/1.1\r\n\r\n");
        let stream = connect(running.address, request.as_bytes()).await;
        assert_eq!(events.recv().await, Some("reached"));
        drop(stream);
        assert_eq!(timeout(WAITS.head, events.recv()).await, Ok(Some("dropped")));
    }
}

#[tokio::test]
async fn stopping_closes_idle_connections_without_waiting_for_requests() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let long = Duration::from_secs(3600);
    let running = start(hanging(sender), 0, Timeouts { head: long, stop: long, ..WAITS });
    let mut idle = connect(running.address, OK).await;
    read_ok(&mut idle).await;
    let _hanging = connect(running.address, HANG).await;
    assert_eq!(events.recv().await, Some("reached"));
    running.stop.cancel();
    let rest = tokio::time::timeout(Duration::from_secs(60), read_all(idle)).await;
    assert_eq!(rest.expect("the idle connection does not wait for the hanging one"), "");
    assert!(events.try_recv().is_err(), "the request still runs");
}

#[tokio::test]
async fn stopping_waits_for_requests_and_then_aborts_them() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let running = start(hanging(sender), 0, WAITS);
    let _hanging = connect(running.address, HANG).await;
    assert_eq!(events.recv().await, Some("reached"));
    let begun = Instant::now();
    running.stop.cancel();
    running.ended.await.expect("no panic").expect("no error");
    assert!(begun.elapsed() >= WAITS.stop);
    assert_eq!(events.recv().await, Some("dropped"));
    assert!(TcpStream::connect(running.address).await.is_err(), "nobody listens any more");
}

#[tokio::test]
async fn raw_characters_are_escaped_in_targets_and_nowhere_else() {
    let echo = |uri: Uri, body: String| async move { format!("[{uri} {body}]") };
    let decoy = "\r\n\r\nGET /\"<> HTTP/1.1\r\n\r\n";
    let requests = [
        "\r\nGET /a<b>`#?f=N==\"é\" HTTP/1.1\r\nX: a \"b\"\r\n\r\n".to_owned(),
        format!("PUT /\" HTTP/1.1\nContent-Length: {}\n\n{decoy}", decoy.len()),
        format!(
            "PUT /< HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{decoy}\r\n0\r\n\r\n",
            decoy.len()
        ),
        "PUT /b#1 HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n\
         01 ;x=\"0\"\r\n#\r\nA\r\n0\r\n\r\nX /#\"\r\n00;y\r\nT: a #\r\nU: \"\r\n\r\n"
            .to_owned(),
        "GET /end#2 HTTP/1.1\r\nConnection: close\r\n\r\n".to_owned(),
    ];
    let requests = requests.concat();
    // The size of the pipe decides where the requests are split.
    for capacity in [1, 2, 7, 50, 4096] {
        let text = through_pipe(Router::new().fallback(echo), capacity, &requests).await;
        for echoed in [
            "[/a%3Cb%3E%60%23?f=N==%22%C3%A9%22 ]",
            &format!("[/%22 {decoy}]"),
            &format!("[/%3C {decoy}]"),
            "[/b%231 #0\r\n\r\nX /#\"]",
            "[/end%232 ]",
        ] {
            assert!(text.contains(echoed), "{capacity}: {echoed:?} is not in {text:?}");
        }
    }
}

#[tokio::test]
async fn a_query_string_can_be_longer_than_a_uri() {
    let echo = |request: Request<Body>| async move {
        format!("[{}]", long_query::query_of(request.uri(), request.extensions()))
    };
    let numbers = Vec::from_iter((0..20_000).map(|number| number.to_string())).join("<");
    for (query, capacity) in
        [(numbers.clone(), 1001), (numbers, 1 << 20), ("%22".repeat(65_536), 4096)]
    {
        let requests = format!("GET /?a HTTP/1.1\r\n\r\nGET /x?{query} HTTP/1.1\r\nX: ?\r\n\r\n");
        let text = through_pipe(Router::new().fallback(echo), capacity, &requests).await;
        assert!(
            text.contains("[a]") && text.ends_with(&format!("[{}]", query.replace('<', "%3C")))
        );
    }
    // Neither a path nor an excess is cut.
    for target in [format!("/{}", "a".repeat(70_000)), format!("/?{}", "a".repeat(200_000))] {
        let request = format!("GET {target} HTTP/1.1\r\n\r\n");
        let text = through_pipe(Router::new().fallback(echo), 1 << 20, &request).await;
        assert!(["HTTP/1.1 414", "HTTP/1.1 431"].contains(&&text[..12]), "{}", &text[..12]);
    }
}

#[tokio::test]
async fn a_bare_line_feed_in_a_trailer_cannot_smuggle_a_request() {
    let echo = |uri: Uri, _: String| async move { format!("[{uri}]") };
    let smuggled = "GET /smuggled HTTP/1.1\r\nConnection: close\r\n\r\n";
    for trailer in ["\n", "A: b\n\r\n"] {
        let requests = format!(
            "PUT /one HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n{trailer}\
             PUT /two HTTP/1.1\r\nContent-Length: {}\r\n\r\n{smuggled}",
            smuggled.len()
        );
        let text = through_pipe(Router::new().fallback(echo), 4096, &requests).await;
        assert!(!text.contains("[/"), "{trailer:?}: {text:?}");
    }
}

const WATCH: &str = "GET /watch?index=1 HTTP/1.1\r\n\r\n";

/// Returns a router whose `/watch` lets other tasks run before it responds with `length` bytes.
fn watching(length: usize) -> Router {
    let watch = move || async move {
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        format!("[{}]", "w".repeat(length))
    };
    let echo = |uri: Uri, body: String| async move { format!("[{uri} {body}]") };
    Router::new().route("/watch", get(watch)).fallback(echo)
}

/// Sends requests through a pipe, and returns all that arrives until the server closes it.
async fn through_pipe(router: Router, capacity: usize, requests: &str) -> String {
    let server = server(router, 1, WAITS, CancellationToken::new());
    let (client, stream) = tokio::io::duplex(capacity);
    let (mut reader, mut writer) = tokio::io::split(client);
    let mut text = String::new();
    let (written, read, ()) = tokio::join!(
        writer.write_all(requests.as_bytes()),
        reader.read_to_string(&mut text),
        server.serve_connection(stream, None, None)
    );
    assert!(written.is_ok() && read.is_ok());
    text
}

#[tokio::test]
async fn requests_around_blocking_queries_get_complete_responses_in_order() {
    let long = "x".repeat(3000);
    let put = format!("PUT /a#b HTTP/1.1\r\nContent-Length: 3000\r\n\r\n{long}");
    let last = "GET /watch?index=1 HTTP/1.1\r\nConnection: close\r\n\r\n";
    let requests = [WATCH, &put, WATCH, WATCH, "GET /\"\" HTTP/1.1\r\n\r\n", WATCH, last].concat();
    let (watch, put) = ("w".repeat(5000), format!("/a%23b {long}"));
    for capacity in [1, 2, 7, 50, 4096, 1 << 20] {
        let text = through_pipe(watching(5000), capacity, &requests).await;
        let bodies = text.split('[').skip(1).map(|rest| rest.split(']').next().expect("a body"));
        let expected = [&watch, &put, &watch, &watch, "/%22%22 ", &watch, &watch];
        assert!(bodies.eq(expected), "{capacity}: {text}");
        assert_eq!(text.matches("Connection: close").count(), 1);
    }
}

#[tokio::test]
async fn a_blocking_query_does_not_cut_an_earlier_response_that_is_still_being_sent() {
    // The library reads the next request early if a body ends after its response has begun.
    let early = |body: Body| async {
        tokio::spawn(axum::body::to_bytes(body, 1));
        format!("{}!", "e".repeat(100_000))
    };
    let server =
        server(watching(1).route("/early", put(early)), 1, WAITS, CancellationToken::new());
    let (mut client, stream) = tokio::io::duplex(4096);
    let mut text = String::new();
    let exchange = async {
        client.write_all(b"PUT /early HTTP/1.1\r\nContent-Length: 1\r\n\r\n").await?;
        client.read_u8().await?;
        let rest = format!("x{WATCH}GET /end HTTP/1.1\r\nConnection: close\r\n\r\n");
        client.write_all(rest.as_bytes()).await?;
        client.read_to_string(&mut text).await?;
        client.shutdown().await
    };
    tokio::join!(exchange, server.serve_connection(stream, None, None)).0.expect("connected");
    assert!(text.contains("e!HTTP/1.1 200") && text.contains("[w]"));
}

#[tokio::test]
async fn a_large_response_is_complete_although_the_request_body_was_not_read() {
    let request = "GET /watch HTTP/1.1\r\nContent-Length: 100\r\n\r\n";
    assert!(through_pipe(watching(100_000), 4096, request).await.ends_with("w]"));
}

#[tokio::test]
async fn a_connection_is_closed_when_it_is_idle_after_a_blocking_query() {
    let running = start(watching(1), 0, Timeouts { head: Duration::from_millis(500), ..WAITS });
    assert!(read_all(connect(running.address, WATCH.as_bytes()).await).await.ends_with("[w]"));
}

#[tokio::test]
async fn a_blocking_query_that_ends_during_a_stop_is_answered_and_its_connection_closed() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let changed = CancellationToken::new();
    let change = changed.clone();
    let watch = move || async move {
        sender.send(()).expect("the test listens");
        change.cancelled().await;
        "ok"
    };
    let long = Duration::from_secs(3600);
    let running =
        start(Router::new().fallback(watch), 0, Timeouts { head: long, stop: long, ..WAITS });
    let stream = connect(running.address, WATCH.as_bytes()).await;
    events.recv().await;
    running.stop.cancel();
    changed.cancel();
    let text = read_all(stream).await;
    assert!(text.contains("Connection: close") && text.ends_with("ok"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn half_closed_queries_and_streams_get_complete_responses() {
    let part =
        || tokio::time::sleep(Duration::from_millis(5)).map(|()| Ok::<_, std::io::Error>("end"));
    let handler = move || part().map(move |_| Body::from_stream(futures::stream::once(part())));
    let waits = Timeouts { half_closed: HALF_CLOSED_WAIT, ..WAITS };
    let server = server(Router::new().fallback(handler), 1, waits, CancellationToken::new());
    for target in ["/", "/?index=0", "/?index=1", "/?hash=a"] {
        let (mut client, stream) = tokio::io::duplex(4096);
        client
            .write_all(format!("GET {target} HTTP/1.1\r\n\r\n").as_bytes())
            .await
            .expect("connected");
        client.shutdown().await.expect("connected");
        server.serve_connection(stream, None, None).await;
        let mut text = String::new();
        client.read_to_string(&mut text).await.expect("connected");
        assert!(text.ends_with("end\r\n0\r\n\r\n"), "{target}: {text}");
    }
}

#[tokio::test]
async fn a_canceled_query_ends_at_once_if_it_is_old_or_its_client_is_near_the_limit() {
    let peer = SocketAddr::from(([127, 0, 0, 1], 1));
    for (limit, age) in [(0, crate::limits::HALF_CLOSED_WATCH_WAIT), (1, Duration::ZERO)] {
        let (sender, mut events) = mpsc::unbounded_channel();
        let server = server(hanging(sender), limit, WAITS, CancellationToken::new());
        let _permit = server.limiter.take(peer.ip());
        let (mut client, stream) = tokio::io::duplex(4096);
        client.write_all(b"GET /hang?index=1 HTTP/1.1\r\n\r\n").await.expect("connected");
        let mut served = Box::pin(server.serve_connection(stream, Some(peer), None));
        tokio::select! {
            () = &mut served => panic!("the query must wait"),
            event = events.recv() => assert_eq!(event, Some("reached")),
        }
        tokio::time::sleep(age).await;
        drop(client);
        assert!(served.now_or_never().is_some(), "limit {limit}, age {age:?}");
    }
}
