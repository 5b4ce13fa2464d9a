//! Tests of the requests of HTTP checks, which must be identical to the requests of the real
//! Consul: credentials, redirects, proxies and compression.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tests::{Agent, LoopbackAddress, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Request lines with their sorted headers and bodies.
type Requests = Arc<Mutex<BTreeMap<String, Vec<String>>>>;

/// Starts a server that records requests and returns its port.
fn record(requests: &Requests) -> u16 {
    let listener = TcpListener::bind("0.0.0.0:0").expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let requests = requests.clone();
    // The thread ends with the test process.
    std::thread::spawn(move || {
        while let Ok((stream, _)) = listener.accept() {
            let requests = requests.clone();
            std::thread::spawn(move || answer(stream, port, &requests));
        }
    });
    port
}

fn answer(mut stream: TcpStream, port: u16, requests: &Requests) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let mut line = || {
        let mut line = String::new();
        reader.read_line(&mut line).ok().map(|_| line.trim_end().to_owned())
    };
    let first = line()?;
    let mut rest = Vec::new();
    loop {
        match line()? {
            header if header.is_empty() => break,
            header => {
                let (name, value) = header.split_once(':').unwrap_or((&header, ""));
                rest.push(
                    format!("{}:{value}", name.to_ascii_lowercase())
                        .replace(&port.to_string(), "PORT"),
                );
            }
        }
    }
    rest.sort();
    let length = rest
        .iter()
        .find_map(|header| header.strip_prefix("content-length: ")?.parse().ok())
        .unwrap_or(0);
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    rest.push(String::from_utf8_lossy(&body).into_owned());
    requests
        .lock()
        .expect("no thread panicked")
        .insert(first.replace(&port.to_string(), "PORT"), rest);
    let path = first.split(' ').nth(1).unwrap_or_default();
    let redirect = |status: &str, location: &str| {
        format!("HTTP/1.1 {status} X\r\nLocation: {location}\r\n\r\n")
    };
    let head = match path {
        "/dir/found" => redirect("302", "../moved?x=1#part"),
        "/kept" => redirect("307", "/kept-there"),
        "/away" => redirect("301", &format!("http://localhost:{port}/far")),
        "/gzip" => "HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\n\r\n".to_owned(),
        _ => "HTTP/1.1 200 OK\r\n\r\nplain".to_owned(),
    };
    stream.write_all(head.as_bytes()).ok()?;
    if path == "/gzip" {
        let mut encoder = GzEncoder::new(stream, flate2::Compression::default());
        encoder.write_all(b"packed").ok()?;
        encoder.finish().ok()?;
    }
    Some(())
}

/// Registers the checks, and returns their requests and outputs after all have passed.
fn run(
    program: &Program,
    environment: &[(&str, &str)],
    checks: &[Value],
    requests: &Requests,
) -> Value {
    let flags = ["-server", "-bootstrap-expect=1"];
    let agent = Agent::start_with(program, LoopbackAddress::free(), environment, &flags);
    agent.wait_for_leader();
    for (number, check) in checks.iter().enumerate() {
        let mut check = check.clone();
        check["Name"] = format!("check-{number}").into();
        check["Interval"] = "1s".into();
        agent.put("/v1/agent/check/register", &check.to_string());
    }
    let outputs = eventually("all checks to have run", TIMEOUT, || {
        let rendered = agent.get_json("/v1/agent/checks");
        let outputs: Vec<&Value> = (0..checks.len())
            .map(|number| &rendered[format!("check-{number}")]["Output"])
            .collect();
        if outputs.iter().all(|output| *output != "") {
            Ok(json!(outputs))
        } else {
            Err(rendered.to_string())
        }
    });
    json!([*requests.lock().expect("no thread panicked"), outputs])
}

fn requests_of(program: &Program) -> Value {
    let requests = Requests::default();
    let port = record(&requests);
    let url = |path: &str| format!("http://127.0.0.1:{port}{path}");
    let own = json!({"Authorization": ["mine"], "X-Own": ["1", "2"], "Host": ["other.example"], "User-Agent": ["me"]});
    let checks = [
        json!({"HTTP": url("/plain")}),
        json!({"HTTP": url("")}),
        json!({"HTTP": url("/post?a=b"), "Method": "POST", "Body": "text", "Header": own}),
        json!({"HTTP": url("/empty"), "Method": "PUT"}),
        json!({"HTTP": url("/head"), "Method": "HEAD"}),
        json!({"HTTP": url("/dir/found"), "Method": "POST", "Body": "text", "Header": own}),
        json!({"HTTP": url("/kept"), "Method": "PUT", "Body": "text"}),
        json!({"HTTP": url("/away"), "Header": own}),
        json!({"HTTP": url("/gzip")}),
    ];
    let text = run(program, &[], &checks, &requests).to_string();
    serde_json::from_str(&text.replace(&port.to_string(), "PORT")).expect("JSON")
}

tests::with_and_without_consul!(requests_are_those_of_consul);

fn requests_are_those_of_consul(consul: Option<&Program>) {
    let ours = requests_of(&Program::ours());
    let [requests, outputs] = [&ours[0], &ours[1]];
    assert!(requests.get("GET /moved?x=1 HTTP/1.1").is_some(), "{requests:#}");
    assert!(!requests["GET /far HTTP/1.1"].to_string().contains("mine"), "{requests:#}");
    assert_eq!(outputs[8], "HTTP GET http://127.0.0.1:PORT/gzip: 200 OK Output: packed");
    if let Some(oracle) = consul {
        // Concord hides the query in the output of a check, because it can be a secret.
        let theirs = format!("{:#}", requests_of(oracle)).replace("?a=b: 200", "?***: 200");
        assert_eq!(format!("{ours:#}"), theirs);
    }
}

/// Returns requests that contain credentials or use a proxy. Outputs are omitted, because Concord
/// does not show the password.
fn proxied_requests(program: &Program) -> Value {
    let requests = Requests::default();
    let port = record(&requests);
    let proxy = format!("http://us%65r:p%40ss@127.0.0.1:{port}");
    let environment =
        [("HTTP_PROXY", &*proxy), ("HTTPS_PROXY", &*proxy), ("NO_PROXY", "10.0.0.0/8")];
    let checks = [
        json!({"HTTP": format!("http://name:p%40ss@127.0.0.1:{port}/secret")}),
        json!({"HTTP": "http://web.example:8080/up?x=1"}),
        json!({"HTTP": "https://secure.example/up"}),
    ];
    run(program, &environment, &checks, &requests)[0].clone()
}

tests::with_and_without_consul!(credentials_and_proxies_are_used_as_consul_does);

fn credentials_and_proxies_are_used_as_consul_does(consul: Option<&Program>) {
    let ours = proxied_requests(&Program::ours());
    let secret = ours["GET /secret HTTP/1.1"].to_string();
    assert!(
        secret.contains("authorization: Basic bmFtZTpwQHNz")
            && secret.contains("host: 127.0.0.1:PORT"),
        "{ours:#}"
    );
    assert!(ours.get("GET http://web.example:8080/up?x=1 HTTP/1.1").is_some(), "{ours:#}");
    assert!(ours.get("CONNECT secure.example:443 HTTP/1.1").is_some(), "{ours:#}");
    if let Some(oracle) = consul {
        // The name of the HTTP library in the tunnel request is not relevant.
        let theirs =
            format!("{:#}", proxied_requests(oracle)).replace("Go-http-client/1.1", "Consul");
        assert_eq!(format!("{ours:#}"), theirs);
    }
}
