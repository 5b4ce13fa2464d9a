//! Blocking HTTP/1.1 client with one request per connection. It sends requests exactly as given,
//! even invalid ones.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Timeout for a response; blocking queries in tests use shorter wait times.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Headers in order, with the original spelling.
    pub headers: Vec<(String, String)>,
    /// Body, with all chunks joined.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON.
    ///
    /// # Panics
    /// Panics when the body is not valid JSON.
    #[must_use]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("not JSON ({error}): {}", self.text()))
    }

    /// Returns the first header with this name, ignoring case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// Returns `X-Consul-Index`; 0 if it is missing.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.header("X-Consul-Index").and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

/// Sends a request with a correct `Content-Length` and returns the response.
///
/// # Errors
/// Fails when there is no complete response.
pub fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Response, String> {
    raw(address, &encode(address, method, path, headers, body))
}

/// Like [`request`], for servers that may be stopped or unreachable: fails when no data arrives for
/// `limit`.
///
/// # Errors
/// Fails when there is no complete response in time.
pub fn request_within(
    limit: Duration,
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &[u8],
) -> Result<Response, String> {
    send(limit, address, method, path, &[], body)
}

/// Like [`request_within`], with headers.
pub(crate) fn send(
    limit: Duration,
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Response, String> {
    let stream = TcpStream::connect_timeout(&address, limit)
        .map_err(|error| format!("connect to {address}: {error}"))?;
    exchange(stream, &encode(address, method, path, headers, body), limit)
}

fn encode(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Vec<u8> {
    let has_host = headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host"));
    let host = if has_host { String::new() } else { format!("Host: {address}\r\n") };
    let mut head = format!("{method} {path} HTTP/1.1\r\n{host}Connection: close\r\n");
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    if !body.is_empty() || method != "GET" {
        head.push_str(&format!("Content-Length: {}\r\n", body.len()));
    }
    head.push_str("\r\n");
    let mut bytes = head.into_bytes();
    bytes.extend_from_slice(body);
    bytes
}

/// Sends exactly these bytes and reads the response until the connection is closed.
///
/// # Errors
/// Fails when there is no complete response.
pub fn raw(address: SocketAddr, bytes: &[u8]) -> Result<Response, String> {
    let stream =
        TcpStream::connect(address).map_err(|error| format!("connect to {address}: {error}"))?;
    exchange(stream, bytes, READ_TIMEOUT)
}

fn exchange(mut stream: TcpStream, bytes: &[u8], limit: Duration) -> Result<Response, String> {
    stream.set_read_timeout(Some(limit)).map_err(|error| error.to_string())?;
    // A server may refuse a large body before it has read it; the response is still valid.
    let sent = stream.write_all(bytes);
    let mut response = Vec::new();
    if let Err(error) = stream.read_to_end(&mut response)
        && response.is_empty()
    {
        return Err(format!("no answer: {error} (sent: {sent:?})"));
    }
    parse(&response)
}

/// Parses a response.
///
/// # Errors
/// Fails when the response is invalid or incomplete.
pub fn parse(reply: &[u8]) -> Result<Response, String> {
    let rendered = || String::from_utf8_lossy(reply).into_owned();
    let end = reply
        .windows(4)
        .position(|window| window == b"\r\n\r\n")
        .ok_or_else(|| format!("no head: {:?}", rendered()))?;
    let head = String::from_utf8_lossy(&reply[..end]).into_owned();
    let mut lines = head.lines();
    let status =
        lines.next().and_then(|line| line.split(' ').nth(1)).and_then(|digits| digits.parse().ok());
    let status = status.ok_or_else(|| format!("no status: {:?}", rendered()))?;
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
        .collect();
    let rest = &reply[end + 4..];
    let response = Response { status, headers, body: Vec::new() };
    let body = if response.header("Transfer-Encoding") == Some("chunked") {
        join_chunks(rest)?
    } else {
        rest.to_vec()
    };
    Ok(Response { body, ..response })
}

fn join_chunks(mut rest: &[u8]) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    loop {
        let line =
            rest.windows(2).position(|window| window == b"\r\n").ok_or("a chunk without a size")?;
        let digits = std::str::from_utf8(&rest[..line]).map_err(|error| error.to_string())?;
        let size = usize::from_str_radix(digits.trim(), 16)
            .map_err(|error| format!("chunk size {digits:?}: {error}"))?;
        let start = line + 2;
        let chunk = rest.get(start..start + size).ok_or("a chunk was cut")?;
        if size == 0 {
            return Ok(body);
        }
        body.extend_from_slice(chunk);
        rest = rest.get(start + size + 2..).ok_or("a chunk was cut")?;
    }
}
