//! HTTPS client that counts refusals and failures instead of returning them.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result};
use load::{Connection, HttpResponse};
use serde_json::Value;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Timeout of a request, long enough for a restore by a debug build on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);

/// Outcomes of the requests of a workload.
#[derive(Debug, Default)]
pub struct Tally {
    /// Number of requests.
    pub requests: usize,
    /// Number of responses with the status 429 or 503.
    pub refused: usize,
    /// Number of other errors, missing responses and wrong results.
    pub failed: usize,
    /// Description of the first refusal or failure.
    pub first_error: Option<String>,
}

impl Tally {
    pub(super) fn fail(&mut self, error: &str) {
        self.failed += 1;
        self.describe(error);
    }

    fn describe(&mut self, error: &str) {
        self.first_error.get_or_insert_with(|| error.trim().chars().take(300).collect());
    }
}

/// Application with one persistent HTTP/1.1 connection, which its first request opens.
pub(super) struct Caller<'a> {
    tls: &'a TlsConnector,
    tally: &'a RefCell<Tally>,
    source: Ipv4Addr,
    agent: SocketAddr,
    headers: String,
    connection: Option<Box<Connection<TlsStream<TcpStream>>>>,
}

impl<'a> Caller<'a> {
    pub(super) fn new(
        tls: &'a TlsConnector,
        tally: &'a RefCell<Tally>,
        source: Ipv4Addr,
        agent: SocketAddr,
    ) -> Self {
        Self { tls, tally, source, agent, headers: String::new(), connection: None }
    }

    pub(super) fn with_token(self, token: &str) -> Self {
        Self { headers: format!("X-Consul-Token: {token}\r\n"), connection: None, ..self }
    }

    /// Sends a request to a path below `/v1/`. Returns `None` unless the status is 200.
    pub(super) async fn send(
        &mut self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Option<HttpResponse> {
        let result =
            tokio::time::timeout(TIMEOUT, Box::pin(self.exchange(method, path, body))).await;
        let mut tally = self.tally.borrow_mut();
        tally.requests += 1;
        match result.context("no response").flatten() {
            Ok(response) if response.status == 200 => return Some(response),
            Ok(HttpResponse { status, body, .. }) => {
                match status {
                    429 | 503 => tally.refused += 1,
                    _ => tally.failed += 1,
                }
                tally.describe(&format!(
                    "{method} {path}: {status} {}",
                    String::from_utf8_lossy(&body)
                ));
            }
            Err(error) => tally.fail(&format!("{method} {path}: {error:#}")),
        }
        self.connection = None;
        None
    }

    pub(super) async fn get(&mut self, path: &str) -> Option<HttpResponse> {
        self.send("GET", path, b"").await
    }

    /// Sends JSON and returns the JSON of the response; null if there is none.
    pub(super) async fn put(&mut self, path: &str, body: &Value) -> Value {
        let response = self.send("PUT", path, body.to_string().as_bytes()).await;
        response.and_then(|it| serde_json::from_slice(&it.body).ok()).unwrap_or_default()
    }

    /// Reads a list and counts a failure unless it has the expected length.
    pub(super) async fn expect_rows(&mut self, path: &str, expected: usize) {
        let Some(response) = self.get(path).await else { return };
        let rows = serde_json::from_slice::<Vec<serde::de::IgnoredAny>>(&response.body)
            .map_or(0, |it| it.len());
        if rows != expected {
            self.tally.borrow_mut().fail(&format!("{path} has {rows} rows instead of {expected}"));
        }
    }

    async fn exchange(&mut self, method: &str, path: &str, body: &[u8]) -> Result<HttpResponse> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            closed => {
                let socket = TcpSocket::new_v4()?;
                socket.bind((self.source, 0).into())?;
                socket.set_nodelay(true)?;
                let stream = socket.connect(self.agent).await?;
                let stream = self.tls.connect("localhost".try_into()?, stream).await?;
                closed.insert(Box::new(Connection::over(stream, &self.headers)))
            }
        };
        connection.request(method, &format!("/v1/{path}"), body).await
    }
}
