//! The floor: a server that does the least that any server must do for a request. It repeats one
//! recorded response over HTTP and UDP, and syncs the bodies of writes to a file in batches.

use std::convert::Infallible;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::mpsc;

use anyhow::{Context as _, Result};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{HeaderMap, Method, Request, Response};
use hyper_util::rt::TokioIo;
use load::GO_CLIENT_HEADERS;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use crate::program::{Program, Start, random_address};

/// First argument with which the benchmark program runs as the floor.
pub const COMMAND: &str = "floor";

/// Request whose response the floor repeats.
#[derive(Clone, Copy)]
pub enum Sample<'a> {
    /// HTTP request with its method and path.
    Http(&'a str, &'a str),
    /// DNS request for the addresses of a name.
    Dns(&'a str),
}

/// Starts a floor that responds with the bytes that `server` sends for the sample.
///
/// # Errors
/// Fails when one of the two does not respond.
pub async fn start(server: &Program, sample: Sample<'_>, dir: &Path) -> Result<Program> {
    let (method, path) = match sample {
        Sample::Http(method, path) => (method, path),
        Sample::Dns(name) => {
            let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await?;
            socket.send_to(&load::question(name, 1), server.dns()).await?;
            let mut response = Vec::with_capacity(4096);
            socket.recv_buf(&mut response).await?;
            std::fs::write(dir.join("floor.udp"), response)?;
            ("GET", "/v1/status/leader")
        }
    };
    let mut stream = TcpStream::connect(server.http()).await?;
    let fields = format!("Host: b\r\n{GO_CLIENT_HEADERS}Connection: close\r\nContent-Length: 0");
    stream.write_all(format!("{method} {path} HTTP/1.1\r\n{fields}\r\n\r\n").as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    std::fs::write(dir.join("floor.http"), response)?;
    let ip = random_address();
    let arguments = vec![COMMAND.to_owned(), ip.to_string(), dir.display().to_string()];
    let start = Start { path: std::env::current_exe()?, arguments, cores: server.cores() };
    let mut floor = Program::start(start, ip)?;
    floor.wait_until("GET", "/").await?;
    Ok(floor)
}

/// Serves the responses in `dir` until the process is killed.
///
/// # Errors
/// Fails when the files or the ports cannot be used.
pub async fn serve(ip: IpAddr, dir: &Path) -> Result<()> {
    if let Ok(response) = std::fs::read(dir.join("floor.udp")) {
        let socket = UdpSocket::bind(SocketAddr::new(ip, 8600))?;
        std::thread::spawn(move || -> std::io::Result<()> {
            let mut request = [0; 512];
            loop {
                let (_, client) = socket.recv_from(&mut request)?;
                socket.send_to(&response, client)?;
            }
        });
    }
    let recorded = std::fs::read(dir.join("floor.http"))?;
    let end = recorded.windows(4).position(|it| it == b"\r\n\r\n");
    let (head, body) = recorded.split_at(end.context("an incomplete response")? + 4);
    let head = std::str::from_utf8(head)?;
    let mut headers = HeaderMap::new();
    for (name, value) in head.lines().filter_map(|line| line.split_once(": ")) {
        headers.append(name.parse::<hyper::header::HeaderName>()?, value.parse()?);
    }
    headers.remove("connection");
    let response = Response::new(Full::new(Bytes::from(body.to_owned())));
    let response = (headers, response);
    let (writes, pending) = mpsc::channel();
    let log = std::fs::File::create(dir.join("floor.log"))?;
    std::thread::spawn(move || sync_batches(log, &pending));
    let listener = TcpListener::bind(SocketAddr::new(ip, 8500)).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let (response, writes) = (response.clone(), writes.clone());
        tokio::spawn(async move {
            let service = hyper::service::service_fn(|request: Request<Incoming>| async {
                if request.method() == Method::PUT {
                    store(request.into_body(), &writes).await;
                }
                let (headers, mut response) = response.clone();
                *response.headers_mut() = headers;
                Ok::<_, Infallible>(response)
            });
            let builder = hyper::server::conn::http1::Builder::new();
            builder.serve_connection(TokioIo::new(stream), service).await
        });
    }
}

/// Body of a write, and the sender that reports it as durable.
type Write = (Bytes, oneshot::Sender<()>);

/// Waits until a body is durable.
async fn store(body: Incoming, writes: &mpsc::Sender<Write>) -> Option<()> {
    let (synced, done) = oneshot::channel();
    writes.send((body.collect().await.ok()?.to_bytes(), synced)).ok()?;
    done.await.ok()
}

/// Appends all pending writes with one `fdatasync`, again and again.
fn sync_batches(mut log: std::fs::File, pending: &mpsc::Receiver<Write>) {
    while let Ok(first) = pending.recv() {
        let (bodies, waiting): (Vec<Bytes>, Vec<_>) =
            std::iter::once(first).chain(pending.try_iter()).unzip();
        if let Err(error) = log.write_all(&bodies.concat()).and_then(|()| log.sync_data()) {
            eprintln!("the floor cannot write: {error}");
            std::process::exit(1);
        }
        for synced in waiting {
            // The client may have disconnected.
            let _ = synced.send(());
        }
    }
}
