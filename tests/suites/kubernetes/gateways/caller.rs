//! Client that calls the echo servers through a gateway. It never repeats a request.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use client::tls::TlsSettings;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;

use crate::kubectl::text;

/// Timeout for a call, which exceeds the longest delay in the tests.
const CALL_MAX: Duration = Duration::from_secs(120);

/// Response of a gateway.
#[derive(Debug, PartialEq)]
pub enum Answer {
    /// Name of the pod that has responded.
    Pod(String),
    /// Status other than 200, and the body.
    Error(StatusCode, String),
}

impl Answer {
    /// Fails unless the name of the responding pod begins with `backend`.
    pub fn check_from(&self, backend: &str) -> Result<()> {
        ensure!(matches!(self, Self::Pod(name) if name.starts_with(backend)), "{self:?}");
        Ok(())
    }
}

/// Client for one host name. It keeps its connection until the gateway announces the end.
pub struct Caller<'a> {
    runtime: &'a Runtime,
    gateway: IpAddr,
    host: String,
    tls: Option<TlsConnector>,
    connection: Option<SendRequest<String>>,
}

impl<'a> Caller<'a> {
    /// Creates a client for HTTP.
    pub fn new(runtime: &'a Runtime, gateway: IpAddr, host: String) -> Self {
        Self { runtime, gateway, host, tls: None, connection: None }
    }

    /// Switches to HTTPS.
    pub fn with_tls(self, settings: &TlsSettings) -> Result<Self> {
        Ok(Self { tls: Some(settings.client_config(&[])?.into()), ..self })
    }

    /// Closes the connection, so that the next request opens one.
    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Sends a request and reads the whole response.
    pub fn get(&mut self, path: &str) -> Result<Answer> {
        complete(self.runtime, async {
            let (head, body) = self.send(Request::get(path)).await?.into_parts();
            let body = body.collect().await?.to_bytes();
            Ok(match head.status {
                StatusCode::OK => Answer::Pod(text(&serde_json::from_slice(&body)?, "/pod")),
                status => Answer::Error(status, String::from_utf8_lossy(&body).into_owned()),
            })
        })
    }

    /// Opens the WebSocket of the echo server.
    pub fn web_socket(mut self) -> Result<WebSocket<'a>> {
        let request = Request::get("/ws")
            .header("connection", "upgrade")
            .header("upgrade", "websocket")
            .header("origin", format!("http://{}", self.host))
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==");
        let runtime = self.runtime;
        complete(runtime, async {
            let response = self.send(request).await?;
            ensure!(response.status() == StatusCode::SWITCHING_PROTOCOLS, "{response:?}");
            Ok(WebSocket { runtime, stream: TokioIo::new(hyper::upgrade::on(response).await?) })
        })
    }

    async fn send(&mut self, request: http::request::Builder) -> Result<Response<Incoming>> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        connection.ready().await?;
        let request = request.header("host", &self.host).body(String::new())?;
        let response = connection.send_request(request).await?;
        if response.headers().get("connection").is_none_or(|it| it != "close") {
            self.connection = Some(connection);
        }
        Ok(response)
    }

    async fn connect(&self) -> Result<SendRequest<String>> {
        let port = if self.tls.is_some() { 443 } else { 80 };
        let stream = TcpStream::connect((self.gateway, port)).await?;
        stream.set_nodelay(true)?;
        match &self.tls {
            Some(tls) => handshake(tls.connect(self.host.clone().try_into()?, stream).await?).await,
            None => handshake(stream).await,
        }
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<String>> {
    let (sender, task) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(task.with_upgrades());
    Ok(sender)
}

fn complete<T>(runtime: &Runtime, call: impl Future<Output = Result<T>>) -> Result<T> {
    runtime.block_on(async { tokio::time::timeout(CALL_MAX, call).await? })
}

/// Open WebSocket to an echo server.
pub struct WebSocket<'a> {
    runtime: &'a Runtime,
    stream: TokioIo<Upgraded>,
}

impl WebSocket<'_> {
    /// Sends a message, and fails unless it returns.
    pub fn check_echo(&mut self) -> Result<()> {
        complete(self.runtime, async {
            // A text frame of two bytes. Frames of a client need a mask, which is zero here.
            self.stream.write_all(b"\x81\x82\0\0\0\0hi").await?;
            self.stream.flush().await?;
            let mut frame = [0; 4];
            self.stream.read_exact(&mut frame).await?;
            ensure!(frame == *b"\x81\x02hi", "the WebSocket returned {frame:?}");
            Ok(())
        })
    }
}
