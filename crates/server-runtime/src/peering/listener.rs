//! Server side of peering connections. Any server accepts them, and forwards each message to the leader of its cluster.

use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use config::Config;
use rpc::connection::tune;
use rpc::frame::ConnectionKind;
use rpc::limits::HOLD_RETRY;
use rpc::listener::{Answer, Handler, serve_calls};
use rpc::message;
use rpc::tls::reason;
use rpc::wire::Wire;
use server::peering::{PeerCall, PeerReply, PeeringRequest};
use server::request::{Action, Cluster, Request, RequestError, Response};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::certificate::Certificate;
use super::{ALPN, HTTP2, limits};
use crate::server::Server;

/// Running listener. Dropping it stops accepting connections and closes the existing ones.
pub struct PeerListener {
    closed: CancellationToken,
}

impl Drop for PeerListener {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

/// Connection of an Envoy proxy.
pub type ProxyConnection = TlsStream<TcpStream>;

struct Shared {
    handler: PeerHandler,
    proxies: mpsc::Sender<ProxyConnection>,
    certificate: Certificate,
    permits: Arc<Semaphore>,
    closed: CancellationToken,
}

/// Binds the sockets for peers. If the default port is in use, peering is disabled in the configuration instead.
///
/// # Errors
/// Returns an error that names the port if a configured port cannot be bound.
pub fn bind(config: &mut Arc<Config>) -> Result<Vec<StdListener>> {
    let bound: io::Result<Vec<StdListener>> = config.peering.addrs.iter().map(StdListener::bind).collect();
    match bound {
        Ok(sockets) => Ok(sockets),
        Err(error) if config.peering.is_port_given => {
            Err(error).with_context(|| format!("cannot listen on ports.grpc_tls at {:?}", config.peering.addrs))
        }
        Err(error) => {
            let addresses = &config.peering.addrs;
            tracing::warn!(
                target: "agent::peering", ?addresses, %error,
                "cannot listen for peers; set ports.grpc_tls"
            );
            Arc::make_mut(config).peering.addrs.clear();
            Ok(Vec::new())
        }
    }
}

impl PeerListener {
    /// Accepts connections on existing sockets. Those of Envoy proxies are sent to `proxies`.
    ///
    /// # Errors
    /// Returns an error if a socket cannot be used.
    pub fn start(
        sockets: Vec<StdListener>,
        local: &Arc<Server>,
        proxies: mpsc::Sender<ProxyConnection>,
    ) -> io::Result<Self> {
        let closed = CancellationToken::new();
        let shared = Arc::new(Shared {
            handler: PeerHandler(Arc::clone(local)),
            proxies,
            certificate: Certificate::default(),
            permits: Arc::new(Semaphore::new(limits::CONNECTIONS_MAX)),
            closed: closed.clone(),
        });
        for socket in sockets {
            socket.set_nonblocking(true)?;
            tokio::spawn(accept(TcpListener::from_std(socket)?, Arc::clone(&shared)));
        }
        Ok(Self { closed })
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shared.closed.cancelled() => return,
        };
        match accepted {
            Ok((stream, peer)) => {
                let Ok(permit) = Arc::clone(&shared.permits).try_acquire_owned() else {
                    tracing::warn!(
                        target: "agent::peering", %peer,
                        "rejected a peering connection: too many connections"
                    );
                    continue;
                };
                let shared = Arc::clone(&shared);
                tokio::spawn(async move {
                    let _permit = permit;
                    if let Err(cause) = serve(stream, peer, &shared).await {
                        tracing::info!(target: "agent::peering", %peer, %cause, "rejected a peering connection");
                    }
                });
            }
            Err(error) => {
                // Most likely the process has no file descriptors left. Without a delay, this loop would spin.
                tracing::warn!(target: "agent::peering", %error, "failed to accept a peering connection");
                tokio::time::sleep(HOLD_RETRY).await;
            }
        }
    }
}

async fn serve(stream: TcpStream, peer: SocketAddr, shared: &Shared) -> Result<(), String> {
    tune(&stream).map_err(|error| error.to_string())?;
    let local = &shared.handler.0;
    let config = shared.certificate.config(&local.raft().reader().view(), local.datacenter())?;
    let handshake = timeout(limits::CONNECT_TIMEOUT, Box::pin(TlsAcceptor::from(config).accept(stream)));
    let accepted = tokio::select! {
        accepted = handshake => accepted,
        () = shared.closed.cancelled() => return Ok(()),
    };
    let stream =
        accepted.map_err(|_| "TLS handshake timed out")?.map_err(|error| format!("TLS: {}", reason(&error)))?;
    match stream.get_ref().1.alpn_protocol() {
        Some(ALPN) => {}
        Some(HTTP2) => return shared.proxies.send(stream).await.map_err(|_| "the agent is stopping".to_owned()),
        _ => return Err("the client supports neither the peering protocol nor HTTP/2 (ALPN)".to_owned()),
    }
    serve_calls(Wire::tls(stream), ConnectionKind::Requests, false, peer, &shared.handler, &shared.closed).await;
    Ok(())
}

/// Handler for the messages of peers.
struct PeerHandler(Arc<Server>);

impl Handler for PeerHandler {
    fn is_for_servers(&self, _: u8) -> bool {
        false
    }

    fn handle(&self, _: ConnectionKind, method: u8, payload: Bytes) -> Answer {
        let local = Arc::clone(&self.0);
        Box::pin(async move {
            let reply = match message::decode::<PeerCall>(&payload) {
                Ok(call) if method == super::CALL => {
                    handle_call(&local, call).await.unwrap_or_else(|error| PeerReply::Failed(error.message))
                }
                Ok(_) => PeerReply::Failed(format!("unknown method {method}: upgrade this cluster")),
                Err(error) => PeerReply::Failed(format!("invalid message: {error}")),
            };
            message::encode(&reply)
        })
    }
}

async fn handle_call(local: &Server, call: PeerCall) -> Result<PeerReply, RequestError> {
    let action = Action::Cluster(Cluster::Peering(Box::new(PeeringRequest::Peer(call))));
    let request = Request { datacenter: String::new(), token: Default::default(), action };
    match local.call_trusted(request).await? {
        Response::Peer(reply) => Ok(*reply),
        _ => Ok(PeerReply::Failed("unexpected response from the leader".to_owned())),
    }
}
