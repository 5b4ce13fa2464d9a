//! A receiver of traces.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

/// An OpenTelemetry collector that stores the received bodies.
pub struct Collector {
    /// Address of its HTTP port.
    pub address: SocketAddr,
    /// Bodies of all requests.
    pub bodies: Arc<Mutex<Vec<Value>>>,
}

impl Collector {
    /// Starts a collector that expects the header `x-key: abc`.
    #[must_use]
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, bodies) =
            (listener.local_addr().unwrap(), Arc::<Mutex<Vec<Value>>>::default());
        let retained = bodies.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let (retained, stream) = (retained.clone(), stream.unwrap());
                std::thread::spawn(move || serve(stream, &retained));
            }
        });
        Self { address, bodies }
    }

    /// Returns the received spans, each with the node that sent it.
    #[must_use]
    pub fn spans(&self) -> Vec<(String, Value)> {
        let mut found = Vec::new();
        for body in self.bodies.lock().unwrap().iter() {
            for sent in body["resourceSpans"].as_array().unwrap() {
                let about = sent["resource"]["attributes"].as_array().unwrap();
                let node = about.iter().find(|pair| pair["key"] == "service.instance.id").unwrap();
                let node = node["value"]["stringValue"].as_str().unwrap().to_owned();
                let spans = sent["scopeSpans"][0]["spans"].as_array().unwrap();
                found.extend(spans.iter().map(|span| (node.clone(), span.clone())));
            }
        }
        found
    }
}

/// Responds to the requests of one connection.
fn serve(stream: TcpStream, retained: &Mutex<Vec<Value>>) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut stream = stream;
    loop {
        let (mut head, mut length) = (String::new(), 0);
        loop {
            let start = head.len();
            if reader.read_line(&mut head).unwrap_or(0) == 0 {
                return;
            }
            let line = head[start..].trim().to_ascii_lowercase();
            if let Some(digits) = line.strip_prefix("content-length:") {
                length = digits.trim().parse().unwrap();
            }
            if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        let lower = head.to_ascii_lowercase();
        assert!(head.starts_with("POST /v1/traces HTTP/1.1"), "{head}");
        assert!(
            lower.contains("content-type: application/json") && lower.contains("x-key: abc"),
            "{head}"
        );
        retained.lock().unwrap().push(serde_json::from_slice(&body).unwrap());
        stream
            .write_all(
                b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}",
            )
            .unwrap();
    }
}
