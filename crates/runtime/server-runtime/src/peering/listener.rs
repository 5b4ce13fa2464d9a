//! Server side of peering connections. Any server accepts them, and forwards each message to the
//! leader of its cluster.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener as StdListener};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use backend::listen::Callers;
use budget::limits::{DECODED_FREE_BYTES, REQUEST_OVERHEAD_BYTES};
use budget::{
    Account, Class, Flow, PendingConnection, PendingConnections, Principal, Queue, SizeLimits,
    Source,
};
use bytes::Bytes;
use config::Config;
use rpc::calls::{Client, Handler, Reply, ResponseFuture, Verdict, serve_calls};
use rpc::connection::tune;
use rpc::frame::ConnectionKind;
use rpc::message::{self, leading_field};
use rpc::tls::{AgentTls, reason};
use rpc::wire::Wire;
use server::operation;
use server::peering::{self, Admission, PeerCall, PeerMessage, PeerReply};
use server::request::RequestError;
use server::request::peering::PeerFailure;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::certificate::{Certificate, tls_config};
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
    server: Arc<Server>,
    tls: Arc<AgentTls>,
    pending_connections: Arc<PendingConnections>,
    proxies: mpsc::Sender<(ProxyConnection, IpAddr)>,
    certificate: Certificate,
    permits: Arc<Semaphore>,
    closed: CancellationToken,
}

/// Binds the sockets for peers. If the default port is in use, peering is disabled in the
/// configuration instead.
///
/// # Errors
/// Returns an error that names the port if a configured port cannot be bound.
pub fn bind(config: &mut Arc<Config>) -> Result<Vec<StdListener>> {
    let addresses = backend::listen::addresses(&config.peering.addrs);
    let bound: io::Result<Vec<StdListener>> =
        addresses.into_iter().map(backend::listen::tcp).collect();
    match bound {
        Ok(sockets) => Ok(sockets),
        Err(error) if config.peering.is_port_given => Err(error).with_context(|| {
            format!("cannot listen on ports.grpc_tls at {:?}", config.peering.addrs)
        }),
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
    /// Accepts connections on existing sockets. Connections of Envoy proxies are sent to `proxies`.
    ///
    /// # Errors
    /// Returns an error if a socket cannot be used.
    pub fn start(
        sockets: Vec<StdListener>,
        local: &Arc<Server>,
        tls: &Arc<AgentTls>,
        proxies: mpsc::Sender<(ProxyConnection, IpAddr)>,
    ) -> io::Result<Self> {
        let closed = CancellationToken::new();
        let shared = Arc::new(Shared {
            server: Arc::clone(local),
            tls: Arc::clone(tls),
            pending_connections: PendingConnections::new(SizeLimits::get().grpc_pending),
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
    let next = || Callers::Clients.accept("peering", || listener.accept());
    while let Some((stream, peer)) = shared.closed.run_until_cancelled(next()).await {
        let Ok(permit) = Arc::clone(&shared.permits).try_acquire_owned() else {
            tracing::warn!(
                target: "agent::peering", %peer,
                "rejected a peering connection: too many connections"
            );
            continue;
        };
        let handler = PeerHandler {
            address: peer.ip(),
            server: Arc::clone(&shared.server),
            pending: shared.pending_connections.admit(peer.ip()),
        };
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            let _permit = permit;
            let served = tokio::select! {
                served = serve(stream, peer, &handler, &shared) => served,
                () = handler.pending.dismissed() => Err("it did not authenticate in time".to_owned()),
            };
            if let Err(cause) = served {
                tracing::info!(target: "agent::peering", %peer, %cause, "rejected a peering connection");
            }
        });
    }
}

/// Performs the TLS handshake. Peers authenticate with a secret; all other clients are subject to
/// `tls.grpc.verify_incoming`. They get the certificate of `tls.grpc`, unless they ask for the
/// certificate of the mesh by its name.
async fn handshake(stream: TcpStream, shared: &Shared) -> Result<TlsStream<TcpStream>, String> {
    let failed = |error: io::Error| format!("TLS: {}", reason(&error));
    let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream)
        .await
        .map_err(failed)?;
    let is_peer = start
        .client_hello()
        .alpn()
        .is_some_and(|mut offered| offered.any(|protocol| protocol == ALPN));
    let wants_mesh = start.client_hello().server_name().is_some_and(model::is_peering_server_name);
    if let Some(configured) = shared.tls.grpc_config().filter(|_| !is_peer && !wants_mesh) {
        let config = configured.config_for(&start.client_hello());
        return start.into_stream(config).await.map_err(failed);
    }
    let identity = shared.certificate.current(&shared.server).await?;
    let config = if is_peer {
        tls_config(&identity, ALPN, None)?
    } else {
        tls_config(&identity, HTTP2, shared.tls.grpc_client_verifier())?
    };
    let config = config.config_for(&start.client_hello());
    start.into_stream(config).await.map_err(failed)
}

async fn serve(
    stream: TcpStream,
    peer: SocketAddr,
    handler: &PeerHandler,
    shared: &Shared,
) -> Result<(), String> {
    tune(&stream).map_err(|error| error.to_string())?;
    let accepted = tokio::select! {
        accepted = timeout(limits::CONNECT_TIMEOUT, Box::pin(handshake(stream, shared))) => accepted,
        () = shared.closed.cancelled() => return Ok(()),
    };
    let stream = accepted.map_err(|_| "TLS handshake timed out")??;
    match stream.get_ref().1.alpn_protocol() {
        Some(ALPN) => {}
        Some(HTTP2) => {
            return shared
                .proxies
                .send((stream, peer.ip()))
                .await
                .map_err(|_| "the agent is stopping".to_owned());
        }
        _ => {
            return Err(
                "the client supports neither the peering protocol nor HTTP/2 (ALPN)".to_owned()
            );
        }
    }
    let client =
        Client { kind: ConnectionKind::Requests, may_serve: false, peer, is_server: false };
    serve_calls(Wire::tls(stream), &client, handler, &shared.closed).await;
    Ok(())
}

/// Handler for the messages on one connection.
struct PeerHandler {
    address: IpAddr,
    server: Arc<Server>,
    pending: PendingConnection,
}

/// Returns a call with the credentials at the start of a payload, and a message that changes
/// nothing.
fn credentials(head: &[u8]) -> Option<PeerCall> {
    Some(PeerCall {
        peering: leading_field(head, "peering")?,
        establishment_secret: leading_field(head, "establishment_secret")?,
        secret: leading_field(head, "secret")?,
        message: PeerMessage::Versions,
    })
}

impl Handler for PeerHandler {
    fn account(&self, head: &[u8], _: Source) -> Account {
        let id = leading_field::<String>(head, "peering").filter(|_| self.is_authenticated(head));
        let principal = id.map_or(Principal::Unverified, |id| Principal::Peer(id.into()));
        self.server
            .pool()
            .admission()
            .account(Flow { principal, source: Source::direct(Some(self.address)) })
    }

    fn is_for_servers(&self, _: u8) -> bool {
        false
    }

    fn has_server_at(&self, _: IpAddr) -> bool {
        false
    }

    fn is_authenticated(&self, head: &[u8]) -> bool {
        let Some(call) = credentials(head) else { return false };
        let view = self.server.raft().reader().load();
        let known = view.peering_by_id(&call.peering).filter(|known| !known.state.is_over());
        let is_valid =
            known.is_some_and(|known| peering::admit(known, &call) != Admission::Refused);
        if is_valid {
            self.pending.authenticate();
        }
        is_valid
    }

    async fn confirm(&self, head: &[u8]) -> Verdict {
        let reply = match credentials(head) {
            Some(call) => handle_call(&self.server, call).await,
            None => Ok(failed("invalid message: it does not start with the secrets".to_owned())),
        };
        match reply {
            Ok(PeerReply::Versions(_)) => Verdict::Authenticated,
            Ok(reply) => Verdict::Denied(message::encode(&reply)),
            Err(_) => Verdict::Unknown,
        }
    }

    fn handle(&self, _: ConnectionKind, method: u8, payload: Bytes) -> ResponseFuture {
        let local = Arc::clone(&self.server);
        let account = self.account(&payload, Source::default());
        Box::pin(async move {
            let bytes = message::decoded_bytes(&payload);
            let admit = async {
                let reserved = REQUEST_OVERHEAD_BYTES + bytes.min(DECODED_FREE_BYTES);
                let memory = account.reserve(Class::Request, reserved).await?;
                account.enqueue(Queue::Imports, bytes).await.map(|permit| (memory, permit))
            };
            let (memory, _permit) = match admit.await {
                Ok(admitted) => admitted,
                Err(error) => return message::encode(&failed(error.to_string())).into(),
            };
            let reply = match message::decode_bounded::<PeerCall>(&payload) {
                Ok(call) if method == super::CALL => handle_call(&local, call).await,
                Ok(_) => Err(RequestError::failed(format!(
                    "unknown method {method}: upgrade this cluster"
                ))),
                Err(error) => Err(RequestError::failed(format!("invalid message: {error}"))),
            };
            let reply = reply.unwrap_or_else(|error| failed(error.message));
            Reply { payload: message::encode(&reply), memory }
        })
    }
}

fn failed(message: String) -> PeerReply {
    PeerReply::Failed(PeerFailure::Other(message))
}

async fn handle_call(local: &Server, call: PeerCall) -> Result<PeerReply, RequestError> {
    local.send_trusted(operation::peer_message(call)).await
}
