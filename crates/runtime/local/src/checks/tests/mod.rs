//! Checks with real programs and sockets on the loopback interface, and the runner from
//! registration to result.

use std::time::Duration;

use client::dial::{CheckTls, Reach};
use client::tls::TlsSettings;
use model::{Node, Status};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::outcome::Outcome;
use super::{http, script, tcp};
use crate::author::anyone;
use crate::{HttpProbe, LocalAgent, LocalSettings, ServiceSpec};

mod hostile;
mod kinds;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a server that responds to consecutive connections with these texts. Returns its address.
async fn server(responses: &'static [&'static str]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback can be bound");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        for response in responses.iter().cycle() {
            let Ok((mut stream, _)) = listener.accept().await else { return };
            let mut request = [0; 4096];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    address
}

async fn get(url: &str, limit: usize) -> Outcome {
    http::run(&probe_of(url), &tls(), TIMEOUT, limit).await
}

fn probe_of(url: &str) -> HttpProbe {
    HttpProbe { url: url.to_owned(), method: "GET".to_owned(), ..HttpProbe::default() }
}

pub(super) fn tls() -> CheckTls {
    CheckTls::new(TlsSettings::default())
}

#[tokio::test]
async fn http_statuses_become_states() {
    for (response, status, rendered) in [
        ("HTTP/1.1 204 No Content\r\n\r\n", Status::Passing, "204 No Content Output: "),
        (
            "HTTP/1.1 429 Too Many Requests\r\ncontent-length: 2\r\n\r\nno",
            Status::Warning,
            "429 Too Many Requests Output: no",
        ),
        (
            "HTTP/1.1 500 Internal Server Error\r\n\r\nabcdefgh",
            Status::Critical,
            "500 Internal Server Error Output: efgh",
        ),
    ] {
        let address = server(Box::leak(Box::new([response]))).await;
        let outcome = get(&format!("http://{address}/x"), 4).await;
        assert_eq!(
            outcome,
            Outcome::new(status, format!("HTTP GET http://{address}/x: {rendered}"))
        );
    }
}

#[tokio::test]
async fn http_redirects_are_followed_unless_disabled_and_not_without_end() {
    const ANSWERS: &[&str] =
        &["HTTP/1.1 302 Found\r\nlocation: /there\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\nhere"];
    let following = |url: String| HttpProbe { follow_redirects: true, ..probe_of(&url) };
    let away = server(ANSWERS).await;
    let outcome = http::run(&following(format!("http://{away}/")), &tls(), TIMEOUT, 100).await;
    assert_eq!(outcome.status, Status::Passing);
    let away = server(ANSWERS).await;
    let outcome = get(&format!("http://{away}/"), 100).await;
    assert_eq!(outcome.status, Status::Critical);
    assert_eq!(outcome.output, format!("HTTP GET http://{away}/: 302 Found Output: "));
    let cycle = server(&["HTTP/1.1 302 Found\r\nlocation: /again\r\n\r\n"]).await;
    let outcome = http::run(&following(format!("http://{cycle}/")), &tls(), TIMEOUT, 100).await;
    assert_eq!(outcome.output, format!("Get \"http://{cycle}/\": stopped after 10 redirects"));
}

#[tokio::test]
async fn a_refused_handshake_names_what_is_not_supported() {
    // The fatal alerts handshake_failure and protocol_version (RFC 8446, section 6).
    const ALERTS: &[&str] = &["\x15\x03\x03\x00\x02\x02\x28", "\x15\x03\x01\x00\x02\x02\x46"];
    let url = format!("https://{}/", server(ALERTS).await);
    for cause in ["only has ciphers with CBC", "must support TLS 1.2"] {
        let outcome = get(&url, 1000).await;
        assert!(
            outcome.status == Status::Critical && outcome.output.contains(cause),
            "{outcome:?}"
        );
    }
}

#[tokio::test]
async fn a_password_in_the_url_is_not_shown() {
    let address = server(&["HTTP/1.1 200 OK\r\n\r\n"]).await;
    let outcome = get(&format!("http://me:secret@{address}/@x:y"), 100).await;
    assert_eq!(outcome.output, format!("HTTP GET http://***@{address}/@x:y: 200 OK Output: "));
    let outcome = get("ftp://me:secret@host/", 100).await;
    assert_eq!(outcome.output, "Get \"ftp://***@host/\": unsupported protocol scheme \"ftp\"");
    assert!(!get("http://me:secret@:x/", 100).await.output.contains("secret"));
}

#[tokio::test]
async fn http_failures_are_critical_and_say_why() {
    // A socket that does not listen refuses connections and keeps its port from other tests.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    closed.bind(([127, 0, 0, 1], 0).into()).expect("loopback can be bound");
    let address = closed.local_addr().expect("bound");
    let outcome = get(&format!("http://{address}/"), 100).await;
    let refused =
        format!("Get \"http://{address}/\": dial tcp {address}: connect: connection refused");
    assert_eq!(outcome, Outcome::new(Status::Critical, refused));
    for url in ["http://", "ht tp://x", "ftp://127.0.0.1/", "https://127.0.0.1/", "nonsense"] {
        assert_eq!(get(url, 100).await.status, Status::Critical, "{url}");
    }
    let garbage = server(&["\0\0\0 not HTTP\r\n\r\n"]).await;
    assert_eq!(get(&format!("http://{garbage}/"), 100).await.status, Status::Critical);
}

#[tokio::test]
async fn a_silent_server_ends_with_the_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback can be bound");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    let probe = HttpProbe { method: "POST".to_owned(), body: "x".to_owned(), ..probe_of(&url) };
    let outcome = http::run(&probe, &tls(), Duration::from_millis(50), 100).await;
    assert_eq!(outcome.status, Status::Critical);
    assert!(
        outcome.output.starts_with("Post \"http://")
            && outcome.output.contains("deadline exceeded")
    );
}

#[tokio::test]
async fn tcp_checks_connect() {
    let address = server(&[""]).await;
    let connected = Outcome::new(Status::Passing, format!("TCP connect {address}: Success"));
    assert_eq!(tcp::run(&address, None, &tls()).await, connected);
    let outcome = tcp::run("127.0.0.1", None, &tls()).await;
    assert_eq!(outcome.output, "dial tcp: address 127.0.0.1: missing port in address");
}

async fn shell(text: &str, timeout: Duration, limit: usize) -> Outcome {
    let args: Vec<String> = ["/bin/sh", "-c", text].map(str::to_owned).to_vec();
    script::run(&args, timeout, limit).await
}

/// Writes an executable file from another process. If this process opened the file, a program that
/// another test starts could inherit the descriptor for a moment, and running the file would fail
/// with "text file busy".
async fn write_program(path: &std::path::Path, text: &str) {
    let path = path.display().to_string();
    let args = ["/bin/sh", "-c", r#"printf %s "$1" > "$0" && chmod 755 "$0""#, path.as_str(), text]
        .map(str::to_owned);
    let outcome = script::run(&args, TIMEOUT, 4096).await;
    assert_eq!(outcome.status, Status::Passing, "{}", outcome.output);
}

#[tokio::test]
async fn a_script_that_times_out_keeps_its_output() {
    // On a busy machine, a short timeout can expire before the script prints.
    for timeout in [300, 3_000, 30_000].map(Duration::from_millis) {
        let outcome = shell("echo connecting; sleep 600", timeout, 4096).await;
        let cause = format!("Timed out ({}) running check", model::format_duration(timeout));
        assert_eq!(outcome.cause.as_ref(), Some(&cause));
        if outcome.output == format!("{cause}\n\nconnecting\n") {
            return;
        }
    }
    panic!("the output is lost");
}

/// Runs a script that prints the process IDs of its `count` children and hangs. Checks that the
/// timeout kills them all.
async fn assert_killed_with_children(text: &str, count: usize) {
    let mut timeout = Duration::from_millis(300);
    let pids = loop {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let outcome =
            shell(&format!("{{ {text}; }} >> {}", file.path().display()), timeout, 4096).await;
        let output = format!("Timed out ({}) running check", model::format_duration(timeout));
        assert_eq!(outcome, Outcome::of_error(output));
        let pids = std::fs::read_to_string(file.path()).expect("readable");
        if pids.lines().count() == count {
            break pids;
        }
        // On a busy machine, the timeout can expire before the children start.
        timeout *= 2;
        assert!(timeout < TIMEOUT, "the children do not start");
    };
    // A child is reaped by init after a moment; a zombie counts as dead.
    let alive = |pid: &str| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        !(stat.is_empty() || stat.contains(") Z "))
    };
    let dead = async {
        while pids.lines().any(alive) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, dead).await.expect("all are dead");
}

#[tokio::test]
async fn exit_codes_become_states_and_both_outputs_are_kept_in_order() {
    let outcome = shell("echo one; echo two >&2; echo three", TIMEOUT, 4096).await;
    assert_eq!(
        outcome,
        Outcome::new(Status::Passing, "one\ntwo\nthree\n".to_owned()).with_exit_code(Some(0))
    );
    assert_eq!(shell("exit 1", TIMEOUT, 4096).await.status, Status::Warning);
    assert_eq!(shell("exit 2", TIMEOUT, 4096).await.status, Status::Critical);
    assert_eq!(shell("kill -9 $$", TIMEOUT, 4096).await.status, Status::Critical);
    assert_eq!(shell("printf abcdef", TIMEOUT, 4).await.output, "Captured 4 of 6 bytes\n...\ncdef");
    let missing = script::run(&["/no/such/program".to_owned()], TIMEOUT, 4096).await;
    assert!(missing.output.contains("/no/such/program"), "{}", missing.output);
}

#[tokio::test]
async fn a_slow_script_is_killed_with_its_children() {
    assert_killed_with_children("sleep 77 & echo $!; wait", 1).await;
}

#[tokio::test]
async fn results_reach_the_registry_and_aliases_follow() {
    let settings = LocalSettings {
        node: Node { node: "n1".into(), ..Node::default() },
        script_checks: true,
        local_script_checks: true,
        check_update_interval: Duration::ZERO,
        ..LocalSettings::default()
    };
    let local = LocalAgent::open(settings, None, &[], &[], None).await.expect("opens");
    let spec = |json: &str| serde_json::from_str::<ServiceSpec>(json).expect("a test's own JSON");
    let web =
        spec(r#"{"Name":"web","Check":{"ScriptArgs":["/bin/sh","-c","echo up"],"Interval":"1s"}}"#);
    let front = spec(r#"{"Name":"front","Check":{"AliasService":"web"}}"#);
    tokio::spawn(std::sync::Arc::clone(&local).run());
    let mut changes = local.watch();
    local.register_service(&front, &anyone(), false).await.expect("registered");
    local.register_service(&web, &anyone(), false).await.expect("registered");
    let passing = async {
        loop {
            let both = local.with_registry(|registry| {
                registry
                    .checks()
                    .values()
                    .map(|entry| entry.check.output.clone())
                    .collect::<Vec<_>>()
            });
            if both == ["All checks passing.", "up\n"] {
                return;
            }
            changes.changed().await.expect("the agent lives");
        }
    };
    tokio::time::timeout(TIMEOUT, passing).await.expect("both checks pass");
    assert_eq!(local.running_checks(), (0, 2));
    local.deregister_service(&"web".into(), &anyone()).await.expect("removed");
    assert_eq!(local.running_checks(), (0, 1));
}

#[tokio::test]
async fn checks_that_never_end_leave_capacity_for_those_of_other_tokens() {
    const SLOTS: usize = 32;

    // Nobody accepts, so each request waits for its response.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endless =
        crate::Action::Http(probe_of(&format!("http://{}/", silent.local_addr().expect("bound"))));
    let open = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let quick =
        crate::Action::Tcp { address: open.local_addr().expect("bound").to_string(), tls: None };
    let (mut context, forever) = (
        super::CheckContext::new(Default::default(), client::dial::Reach::remote()),
        Duration::from_secs(3600),
    );
    context.probes = budget::FairQueue::new(SLOTS);
    let tokens = Vec::from_iter((0..8).map(|number| model::Token::new(format!("token{number}"))));
    let flood = (0..2 * SLOTS).map(|_| context.run(&endless, Reach::Any, &tokens[0], forever, 100));
    // The hash of one of them may equal the hash of the flood.
    let others = tokens[1..]
        .iter()
        .map(|token| Box::pin(context.run(&quick, Reach::Any, token, forever, 100)));
    let outcome = tokio::select! {
        biased;
        _ = futures::future::join_all(flood) => panic!("the flood has ended"),
        () = tokio::time::sleep(Duration::from_secs(60)) => panic!("the other checks do not run"),
        (outcome, ..) = async {
            // Each check of the flood has asked for its slot by then.
            for _ in 0..2 * SLOTS {
                tokio::task::yield_now().await;
            }
            futures::future::select_all(others).await
        } => outcome,
    };
    assert_eq!(outcome.status, Status::Passing, "{}", outcome.output);
}
