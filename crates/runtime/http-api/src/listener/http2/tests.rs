//! Tests of HTTP/2: many requests on one connection, the limit for unauthenticated callers, and
//! idle connections.

use std::time::Duration;

use axum::routing::get;
use h2::client::{ResponseFuture, SendRequest};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::super::Timeouts;
use super::super::tests::{WAITS, connect, hanging, ok_router, start};
use super::*;

/// Opens a connection whose responses have this window.
async fn open(address: SocketAddr, window: u32) -> (SendRequest<Bytes>, JoinHandle<()>) {
    let stream = TcpStream::connect(address).await.expect("listening");
    let mut builder = h2::client::Builder::new();
    let (client, connection) =
        builder.initial_window_size(window).handshake(stream).await.expect("HTTP/2");
    (client, tokio::spawn(async { drop(connection.await) }))
}

async fn send(client: &SendRequest<Bytes>, path: &str, header: (&str, &str)) -> ResponseFuture {
    let request = Request::get(format!("http://agent{path}")).header(header.0, header.1).body(());
    let mut client = client.clone().ready().await.expect("connected");
    client.send_request(request.expect("valid"), true).expect("sent").0
}

async fn status(client: &SendRequest<Bytes>, path: &str, header: (&str, &str)) -> u16 {
    send(client, path, header).await.await.expect("a response").status().as_u16()
}

const ANONYMOUS: (&str, &str) = ("accept", "*/*");
const TRUSTED: (&str, &str) = ("trusted", "yes");

#[tokio::test]
async fn one_connection_carries_the_watches_of_an_authenticated_caller() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let running = start(hanging(sender), 2, WAITS);
    let (client, connection) = open(running.address, 65_535).await;
    let mut watches = Vec::new();
    for _ in 0..500 {
        watches.push(send(&client, "/hang", TRUSTED).await);
        assert_eq!(events.recv().await, Some("reached"));
    }
    assert_eq!(status(&client, "/ok", ANONYMOUS).await, 200);
    connection.abort();
    for _ in 0..500 {
        assert_eq!(events.recv().await, Some("dropped"));
    }
}

#[tokio::test]
async fn requests_of_unauthenticated_callers_count_toward_the_connection_limit() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let running = start(hanging(sender), 2, WAITS);
    let (client, _connection) = open(running.address, 65_535).await;
    let mut watches = Vec::new();
    for _ in 0..PARTS_PER_CONNECTION {
        watches.push(send(&client, "/hang", ANONYMOUS).await);
        assert_eq!(events.recv().await, Some("reached"));
    }
    assert_eq!(status(&client, "/ok", ANONYMOUS).await, 429);
    assert_eq!(status(&client, "/ok", TRUSTED).await, 200);
    watches.pop();
    assert_eq!(events.recv().await, Some("dropped"));
    let large = "x".repeat(PART_BYTES);
    assert_eq!(status(&client, "/ok", ("large", &large)).await, 429);
    assert_eq!(status(&client, "/ok", ANONYMOUS).await, 200);
}

#[tokio::test]
async fn unread_responses_count_toward_the_connection_limit() {
    let running = start(ok_router().route("/large", get(|| async { vec![0; 1000] })), 2, WAITS);
    let (client, _connection) = open(running.address, 10).await;
    let mut unread = Vec::new();
    for _ in 0..PARTS_PER_CONNECTION {
        let response = send(&client, "/large", ANONYMOUS).await.await.expect("a response");
        assert_eq!(response.status(), 200);
        unread.push(response);
    }
    assert_eq!(status(&client, "/ok", ANONYMOUS).await, 429);
}

#[tokio::test]
async fn idle_connections_are_closed_and_those_with_a_watch_are_not() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let waits = Timeouts { head: Duration::from_millis(500), ..WAITS };
    let running = start(hanging(sender), 0, waits);
    let (watching, _connection) = open(running.address, 65_535).await;
    let _watch = send(&watching, "/hang", TRUSTED).await;
    assert_eq!(events.recv().await, Some("reached"));
    // This client does not even confirm the shutdown.
    let mut silent = connect(running.address, PREFACE).await;
    tokio::io::copy(&mut silent, &mut tokio::io::sink()).await.expect("closed");
    assert_eq!(status(&watching, "/ok", TRUSTED).await, 200);
}

#[tokio::test]
async fn the_body_of_a_canceled_request_is_not_taken_as_complete() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let handler = move |mut body: Body| async move {
        body.frame().await;
        sender.send("reading").expect("the test listens");
        let is_complete = body.collect().await.is_ok();
        sender.send(if is_complete { "complete" } else { "failed" }).expect("the test listens");
    };
    let running = start(axum::Router::new().fallback(handler), 0, WAITS);
    let (mut client, _connection) = open(running.address, 65_535).await;
    for (reason, expected) in [(Some(h2::Reason::NO_ERROR), "failed"), (None, "complete")] {
        let request = Request::put("http://agent/").body(()).expect("valid");
        let (_response, mut body) = client.send_request(request, false).expect("sent");
        body.send_data(Bytes::from_static(b"first half"), false).expect("sent");
        assert_eq!(events.recv().await, Some("reading"));
        match reason {
            Some(reason) => body.send_reset(reason),
            None => body.send_data(Bytes::from_static(b"second half"), true).expect("sent"),
        }
        assert_eq!(events.recv().await, Some(expected));
    }
}

#[tokio::test]
async fn large_responses_count_by_their_size_and_unread_refusals_close_the_connection() {
    let large = || async { vec![0; 4 * PART_BYTES] };
    let running = start(ok_router().route("/large", get(large)), 2, WAITS);
    let (client, connection) = open(running.address, 0).await;
    let (mut unread, mut statuses) = (Vec::new(), Vec::new());
    for _ in 0..=HTTP2_REFUSALS_MAX {
        let response = send(&client, "/large", ANONYMOUS).await.await.expect("a response");
        statuses.push(response.status().as_u16());
        unread.push(response);
    }
    assert_eq!(statuses[..3], [200, 429, 429]);
    let _last = send(&client, "/large", ANONYMOUS).await;
    connection.await.expect("closed");
}

#[tokio::test]
async fn reads_of_any_caller_wait_while_too_many_responses_are_unread() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let large = || async { vec![0; HTTP2_UNSENT_BYTES_MAX as usize] };
    let router = hanging(sender).route("/large", get(large)).fallback(|| async {});
    let running = start(router, 0, WAITS);
    let (mut client, _connection) = open(running.address, 0).await;
    let unread = send(&client, "/large", TRUSTED).await.await.expect("a response");
    let _watch = send(&client, "/hang", TRUSTED).await;
    let write = Request::put("http://agent/").body(()).expect("valid");
    assert_eq!(client.send_request(write, true).expect("sent").0.await.expect("ok").status(), 200);
    assert!(events.try_recv().is_err(), "the read has not started");
    drop(unread);
    assert_eq!(events.recv().await, Some("reached"));
}

#[tokio::test]
async fn large_results_of_watches_are_dropped_while_far_too_many_responses_are_unread() {
    let all_wait = Arc::new(tokio::sync::Barrier::new(3));
    let watch = move || async move {
        all_wait.wait().await;
        vec![0; HTTP2_DROP_BYTES as usize / 2]
    };
    let running = start(axum::Router::new().fallback(watch), 0, WAITS);
    let (client, _connection) = open(running.address, 0).await;
    let watches = [(); 3].map(|()| async { send(&client, "/", TRUSTED).await.await });
    let unread = futures::future::try_join_all(watches).await.expect("responses");
    assert_eq!(unread.iter().filter(|response| response.status() == 429).count(), 1);
}
