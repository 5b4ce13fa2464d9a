//! Client tests with a small server that returns predefined responses and records the requests.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Client, Condition, Error, PutOptions, QueryOptions};
use model::{ErrorReason, Key, Token};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Headers and bodies of the received requests.
type Seen = Arc<Mutex<Vec<String>>>;

/// Responds to each request with the next of `responses`; `None` closes the connection without a
/// response.
async fn serve(responses: Vec<Option<String>>) -> (Client, Seen) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let seen = Seen::default();
    let record = seen.clone();
    tokio::spawn(async move {
        let mut responses = responses.into_iter();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            while let Some(request) = read_request(&mut stream).await {
                record.lock().unwrap().push(request);
                match responses.next() {
                    Some(Some(response)) => stream.write_all(response.as_bytes()).await.unwrap(),
                    Some(None) => break,
                    None => std::future::pending().await,
                }
            }
        }
    });
    (Client::new(&address.to_string()).unwrap(), seen)
}

/// Returns a response with its `Content-Length`.
fn reply(head: &str, body: &str) -> Option<String> {
    Some(format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
}

async fn read_request(stream: &mut TcpStream) -> Option<String> {
    let (mut text, mut buffer) = (String::new(), [0_u8; 4096]);
    loop {
        let size = stream.read(&mut buffer).await.ok().filter(|size| *size > 0)?;
        text.push_str(std::str::from_utf8(&buffer[..size]).unwrap());
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| {
                line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok()
            });
            if body.len() >= length.unwrap_or(0) {
                return Some(text);
            }
        }
    }
}

#[tokio::test]
async fn a_key_is_read() {
    let head =
        "200 OK\r\nX-Consul-Index: 7\r\nX-Consul-KnownLeader: true\r\nX-Consul-LastContact: 12";
    let row = r#"[{"LockIndex":0,"Key":"a","Flags":3,"Value":"eA==","CreateIndex":5,"ModifyIndex":7,"Session":"s"}]"#;
    let (client, seen) = serve(vec![reply(head, row)]).await;
    let client = client.with_token(&Token::new("secret")).unwrap();
    let found = client.kv_get(&Key::from("/a b"), &QueryOptions::default()).await.unwrap();
    assert_eq!(
        (found.index, found.known_leader, found.last_contact),
        (7, true, Duration::from_millis(12))
    );
    let row = found.rows.unwrap();
    assert_eq!((row.flags, &row.value.0[..], row.session.as_str()), (3, &b"x"[..], "s"));
    let request = seen.lock().unwrap()[0].to_ascii_lowercase();
    assert!(request.starts_with("get /v1/kv/%2fa%20b http/1.1\r\n"), "{request}");
    assert!(request.contains("x-consul-token: secret\r\n"), "{request}");
}

#[tokio::test]
async fn nothing_is_no_error_but_other_answers_are() {
    let (client, _seen) = serve(vec![
        reply("404 Not Found\r\nX-Consul-Index: 4", ""),
        reply("500 Internal Server Error", "No cluster leader"),
        reply("200 OK", "{"),
    ])
    .await;
    let options = QueryOptions::default();
    let found = client.kv_list(&Key::from("a"), &options).await.unwrap();
    assert_eq!((found.rows.len(), found.index), (0, 4));
    let error = client.leader().await.unwrap_err();
    assert_eq!(
        (error.to_string().as_str(), error.status()),
        ("Unexpected response code: 500 (No cluster leader)", Some(500))
    );
    assert!(matches!(client.leader().await, Err(Error::Decode { .. })));
}

#[tokio::test]
async fn writes_say_what_they_are() {
    let (client, seen) = serve(vec![reply("200 OK", "false"), reply("200 OK", "true")]).await;
    let options = PutOptions { condition: Condition::Index(0), flags: 9, ..PutOptions::default() };
    assert!(!client.kv_put(&Key::from("k"), "value", &options).await.unwrap());
    assert!(client.kv_delete_tree(&Key::from("k/"), "dc2").await.unwrap());
    let seen = seen.lock().unwrap();
    assert!(
        seen[0].starts_with("PUT /v1/kv/k?flags=9&cas=0 ") && seen[0].ends_with("\r\n\r\nvalue"),
        "{}",
        seen[0]
    );
    assert!(seen[1].starts_with("DELETE /v1/kv/k/?recurse&dc=dc2 "), "{}", seen[1]);
}

/// Returns the methods and targets of the received requests.
fn targets(seen: &Seen) -> Vec<String> {
    let target = |request: &String| request.split(" HTTP/").next().unwrap().to_owned();
    seen.lock().unwrap().iter().map(target).collect()
}

const QUESTION: &str = "GET /v1/agent/service-owner";
const CONCORD: &str = "405 Method Not Allowed\r\nX-Concord-Error-Reason: other";
const EXPIRING: &str = "PUT /v1/kv/k?ttl=10s";

async fn put_with_ttl(client: &Client) -> Result<bool, Error> {
    let options = PutOptions { ttl: "10s".to_owned(), ..PutOptions::default() };
    client.kv_put(&Key::from("k"), "", &options).await
}

#[tokio::test]
async fn an_addition_only_goes_to_an_agent_that_is_known_to_be_concord() {
    for (answer, expected) in [
        (reply("404 Not Found", ""), "runs Consul, which does not support the parameter ?ttl"),
        (reply("200 OK", "true"), "runs Consul"),
        (reply("502 Bad Gateway", "no backend"), "502 (no backend)"),
        (None, "Put \"http"),
    ] {
        let (client, seen) = serve(vec![answer]).await;
        let error = put_with_ttl(&client).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(targets(&seen), [QUESTION]);
    }
}

#[tokio::test]
async fn an_agent_is_identified_once_for_each_connection() {
    let done = || reply("200 OK", "true");
    let last = reply("200 OK\r\nConnection: close", "true");
    let replaced = reply("404 Not Found", "");
    let (client, seen) = serve(vec![reply(CONCORD, "no"), done(), last, replaced]).await;
    assert_eq!((put_with_ttl(&client).await, put_with_ttl(&client).await), (Ok(true), Ok(true)));
    assert!(put_with_ttl(&client).await.unwrap_err().to_string().contains("runs Consul"));
    assert_eq!(targets(&seen), [QUESTION, EXPIRING, EXPIRING, QUESTION]);
}

#[tokio::test]
async fn additions_pass_a_proxy_that_closes_each_connection() {
    let answer = reply(&format!("{CONCORD}\r\nConnection: close"), "no");
    let (client, seen) = serve(vec![answer, reply("200 OK", "true")]).await;
    assert_eq!(put_with_ttl(&client).await, Ok(true));
    assert_eq!(targets(&seen), [QUESTION, EXPIRING]);
}

#[tokio::test]
async fn a_list_that_consul_can_serve_costs_no_extra_request() {
    let (client, seen) = serve(vec![reply("200 OK", "[]")]).await;
    client.kv_scan(&Key::from("k"), None, &QueryOptions::default()).await.unwrap();
    assert_eq!(targets(&seen), ["GET /v1/kv/k?recurse&times"]);
}

#[tokio::test]
async fn a_connection_closed_while_idle_is_replaced() {
    let close = reply("200 OK\r\nConnection: close", "\"\"");
    let (client, seen) = serve(vec![close, None]).await;
    assert_eq!(client.leader().await.unwrap(), "");
    // The second request uses a new connection, which the server closes without a response.
    assert!(matches!(client.leader().await, Err(Error::Broken { .. })));
    assert_eq!(seen.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn the_response_of_an_https_port_is_explained() {
    // TLS alert.
    let (client, _) = serve(vec![Some("\x15\x03\x03\0\x02\x02\x46".to_owned())]).await;
    let error = client.leader().await.unwrap_err().to_string();
    assert!(
        error.ends_with("malformed HTTP response; if this port speaks HTTPS, use https://"),
        "{error}"
    );
}

#[tokio::test]
async fn connection_failures_and_missing_responses_are_distinguished() {
    // A socket that does not listen refuses connections and keeps its port from other tests.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = closed.local_addr().unwrap();
    let client = Client::new(&format!("http://{address}")).unwrap();
    let wanted = format!(
        "Put \"http://{address}/v1/agent/leave\": dial tcp {address}: connect: connection refused"
    );
    assert_eq!(client.leave().await.unwrap_err().to_string(), wanted);

    let (client, _seen) = serve(vec![]).await;
    let client = client.with_timeout(Duration::from_millis(50));
    assert!(matches!(client.leader().await, Err(Error::TimedOut { .. })));
}

#[test]
fn addresses_are_checked() {
    for address in [
        "127.0.0.1:8500",
        "http://[::1]:8500",
        "http://consul:8500/",
        "https://x:1",
        "unix:///tmp/x",
    ] {
        assert!(Client::new(address).is_ok(), "{address}");
    }
    for address in ["", "unix://tmp/x", "ftp://x", "a b", "http://"] {
        assert!(Client::new(address).is_err(), "{address}");
    }
    assert!(Client::new("x:1").unwrap().with_token(&Token::new("a\nb")).is_err());
}

#[tokio::test]
async fn the_message_of_an_error_only_counts_without_a_reason() {
    for (header, message, reason) in [
        ("X-Concord-Error-Reason: unknown-token", "any words", ErrorReason::UnknownToken),
        ("X-Concord-Error-Reason: new", "ACL not found", ErrorReason::Other),
        ("Vary: Accept-Encoding", "ACL not found", ErrorReason::UnknownToken),
    ] {
        let (client, _) = serve(vec![reply(&format!("403 Forbidden\r\n{header}"), message)]).await;
        assert_eq!(client.leader().await.unwrap_err().reason(), reason, "{header}");
    }
}

#[tokio::test]
async fn only_writes_wait_at_a_closed_fence() {
    let (client, seen) = serve(vec![reply("200 OK", "\"a\""), reply("200 OK", "")]).await;
    let fence = client::Fence::default();
    fence.open_until(tokio::time::Instant::now());
    let client = client.with_fence(fence.clone());
    client.leader().await.unwrap();
    let impatient = client.clone().with_timeout(Duration::from_millis(50));
    assert!(matches!(impatient.leave().await, Err(Error::TimedOut { .. })));
    assert_eq!(seen.lock().unwrap().len(), 1);
    let renew = async { fence.open_until(tokio::time::Instant::now() + Duration::from_secs(600)) };
    tokio::join!(client.leave(), renew).0.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_a_restore_that_trickles_times_out() {
    // While the sockets work, the paused clock jumps to the next timer, which must be near.
    tokio::spawn(async {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    for (bytes, is_complete) in [(1 << 20, true), (1, false)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&listener.local_addr().unwrap().to_string()).unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let (mut buffer, mut last) = (vec![0; 1 << 20], Vec::new());
            while !last.ends_with(b"\r\n0\r\n\r\n") {
                let Ok(size @ 1..) = stream.read(&mut buffer).await else { return };
                last.drain(..last.len().saturating_sub(8));
                last.extend_from_slice(&buffer[..size]);
            }
            stream.write_all(reply("200 OK", "").unwrap().as_bytes()).await.unwrap();
        });
        // It takes 100 minutes.
        let archive = futures::stream::unfold(0, move |minutes| async move {
            tokio::time::sleep(Duration::from_secs(60)).await;
            (minutes < 100).then(|| (Ok(vec![b'x'; bytes].into()), minutes + 1))
        });
        match client
            .snapshot_restore(
                "",
                model::restore::RestoreOptions::default(),
                &model::restore::RestoreSelection::default(),
                archive,
            )
            .await
        {
            Ok(_) => assert!(is_complete),
            Err(error) => {
                assert!(!is_complete && matches!(error, Error::TimedOut { .. }), "{error}");
            }
        }
    }
}
