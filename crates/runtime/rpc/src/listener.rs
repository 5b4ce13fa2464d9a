//! Server side of RPC connections: accepts them on the server port, handles the handshake, and
//! passes calls to a [`Handler`].
//!
//! Peers are untrusted. The handshake has a timeout, and the number of connections is limited.
//! Other servers have a separate limit, so that client agents cannot keep them out.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use backend::connection_limit::{ConnectionLimiter, ConnectionPermit};
use backend::listen::Callers;
use budget::PendingConnections;
use budget::threads::Protocol;
use telemetry::Counter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use uuid::Uuid;

use super::calls::{Client, Handler, serve_calls, serve_until_drained};
use super::connection::tune;
use super::frame::{
    ConnectionKind, HANDSHAKE_REQUEST_BYTES, HandshakeRequest, HandshakeResponse, PROTOCOL_BYTE,
};
use super::limits;
use super::wire::Wire;
use crate::tls::AgentTls;

/// Accepted connections.
static ACCEPTED: Counter = Counter::new("rpc.accept_conn");
/// Accepted Raft connections.
static RAFT: Counter = Counter::new("rpc.raft_handoff");

/// Running listener. Dropping it stops accepting connections and closes the existing ones.
pub struct Listener {
    address: SocketAddr,
    closed: CancellationToken,
    drain: Drain,
}

/// Connections with requests, and the signal to end them.
#[derive(Clone, Default)]
struct Drain {
    started: CancellationToken,
    connections: TaskTracker,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

/// Rules for accepting connections.
#[derive(Clone)]
pub struct Admission {
    /// TLS configuration.
    pub tls: Arc<AgentTls>,
    /// Maximum number of connections per client address; 0 disables the limit.
    pub per_address_max: usize,
    /// Timeout for the TLS and RPC handshakes.
    pub handshake_timeout: Duration,
}

impl Default for Admission {
    fn default() -> Self {
        let per_address_max = limits::CONNECTIONS_PER_ADDRESS_MAX;
        Self { tls: AgentTls::off(), per_address_max, handshake_timeout: limits::HANDSHAKE_TIMEOUT }
    }
}

struct Shared<H> {
    handler: H,
    server: Uuid,
    admission: Admission,
    refusals: Arc<Semaphore>,
    closed: CancellationToken,
    drain: Drain,
    clients: Capacity,
    servers: Capacity,
    server_handshakes: Arc<PendingConnections>,
}

/// Limits on a group of connections.
struct Capacity {
    total: Arc<Semaphore>,
    by_address: Arc<ConnectionLimiter>,
}

/// Permit for one connection, released when dropped.
type Permit = (OwnedSemaphorePermit, ConnectionPermit);

impl Capacity {
    fn new(per_address_max: usize, total_max: usize) -> Self {
        Self {
            total: Arc::new(Semaphore::new(total_max)),
            by_address: ConnectionLimiter::new(per_address_max),
        }
    }

    fn take(&self, address: IpAddr) -> Option<Permit> {
        Some((self.total.clone().try_acquire_owned().ok()?, self.by_address.take(address)?))
    }
}

impl<H: Handler> Shared<H> {
    /// Returns whether a caller can prove that it is a server: with its certificate, or else with
    /// its address.
    fn can_be_server(&self, address: IpAddr) -> bool {
        self.admission.tls.verifies_servers() || self.handler.has_server_at(address)
    }
}

/// Connection whose handshake is complete.
struct Accepted {
    wire: Wire,
    client: Client,
    permit: Permit,
    /// Delays the end of a drain if the connection carries requests.
    tracked: Option<TaskTrackerToken>,
}

impl Listener {
    /// Listens on an address (port 0 selects any free port) for the server with this ID.
    ///
    /// # Errors
    /// Returns an error that names the address if it cannot be bound.
    pub async fn start(
        address: SocketAddr,
        server: Uuid,
        admission: Admission,
        handler: impl Handler,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot listen for server RPC on {address}: {error}"),
            )
        })?;
        Self::run(listener, server, admission, handler)
    }

    /// Like [`Listener::start`], but uses an existing socket.
    ///
    /// # Errors
    /// Returns an error if the socket has no local address.
    pub fn run(
        listener: TcpListener,
        server: Uuid,
        admission: Admission,
        handler: impl Handler,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let closed = CancellationToken::new();
        let drain = Drain::default();
        let shared = Arc::new(Shared {
            handler,
            server,
            refusals: Arc::new(Semaphore::new(limits::REFUSALS_MAX)),
            closed: closed.clone(),
            drain: drain.clone(),
            clients: Capacity::new(admission.per_address_max, limits::CONNECTIONS_MAX),
            servers: Capacity::new(
                limits::SERVER_CONNECTIONS_PER_ADDRESS_MAX,
                limits::SERVER_CONNECTIONS_MAX,
            ),
            server_handshakes: PendingConnections::new(limits::SERVER_HANDSHAKES),
            admission,
        });
        tokio::spawn(accept(listener, shared));
        Ok(Self { address, closed, drain })
    }

    /// Refuses further requests, and waits up to [`limits::DRAIN_TIMEOUT`] for the writes in
    /// progress. The connections of Raft stay open.
    pub async fn drain(&self) {
        self.drain.started.cancel();
        self.drain.connections.close();
        if timeout(limits::DRAIN_TIMEOUT, self.drain.connections.wait()).await.is_err() {
            tracing::warn!("timed out waiting for the writes of other agents to finish");
        }
    }

    /// Returns the address of the listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn accept<H: Handler>(listener: TcpListener, shared: Arc<Shared<H>>) {
    let next = || Callers::Agents.accept("RPC", || listener.accept());
    while let Some((stream, peer)) = shared.closed.run_until_cancelled(next()).await {
        let shared = shared.clone();
        tokio::spawn(async move {
            if let Err(error) = serve(stream, peer, shared).await {
                tracing::debug!(%peer, %error, "server RPC connection ended");
            }
        });
    }
}

async fn serve<H: Handler>(
    stream: TcpStream,
    peer: SocketAddr,
    shared: Arc<Shared<H>>,
) -> io::Result<()> {
    tune(&stream)?;
    let permit = shared.clients.take(peer.ip());
    if permit.is_none() && !shared.can_be_server(peer.ip()) {
        warn_of_limit(peer);
        return refuse(stream, &shared).await;
    }
    let pending = permit.is_none().then(|| shared.server_handshakes.admit(peer.ip()));
    let dismissed = async move {
        match pending {
            Some(pending) => pending.dismissed().await,
            None => std::future::pending().await,
        }
    };
    // Boxed, so that the connection does not hold the memory of the handshake state.
    let met = timeout(
        shared.admission.handshake_timeout,
        Box::pin(handshake(stream, peer, permit, &shared)),
    );
    let met = tokio::select! {
        met = met => met.map_err(|_| io::Error::other("timed out waiting for the greeting"))??,
        () = dismissed => {
            warn_of_limit(peer);
            return Ok(());
        }
        () = shared.closed.cancelled() => return Ok(()),
    };
    let Some(Accepted { wire, client, permit, tracked }) = met else { return Ok(()) };
    ACCEPTED.count();
    if client.kind != ConnectionKind::Requests {
        RAFT.count();
    }
    if client.kind.is_of_raft() {
        let runtime = Protocol::Raft.runtime();
        let wire = wire.move_to(&runtime)?;
        runtime.spawn(async move {
            let _permit = permit;
            serve_calls(wire, &client, &shared.handler, &shared.closed).await;
        });
        return Ok(());
    }
    let calls =
        serve_until_drained(wire, &client, &shared.handler, &shared.closed, &shared.drain.started);
    if client.kind == ConnectionKind::AutoConfig {
        timeout(limits::AUTO_CONFIG_TIME_MAX, calls).await?;
    } else {
        calls.await;
    }
    drop((permit, tracked));
    Ok(())
}

fn warn_of_limit(peer: SocketAddr) {
    tracing::warn!(%peer, "refused a server RPC connection: too many connections");
}

/// Rejects a plain-text connection because there are too many. TLS connections are closed without a
/// response.
async fn refuse<H>(mut stream: TcpStream, shared: &Shared<H>) -> io::Result<()> {
    let Ok(_permit) = shared.refusals.clone().try_acquire_owned() else { return Ok(()) };
    let tell = async {
        let mut handshake = [0; HANDSHAKE_REQUEST_BYTES];
        // Closing the socket with unread data would reset the connection and discard the response.
        stream.read_exact(&mut handshake).await?;
        if handshake[0] == PROTOCOL_BYTE {
            stream.write_all(&HandshakeResponse::Full.encode()).await?;
        }
        io::Result::Ok(())
    };
    timeout(limits::CLOSE_TIMEOUT, tell).await.unwrap_or(Ok(()))
}

/// Handles the TLS and RPC handshakes. `permit` is the permit for a client agent, if there was one.
/// Returns `None` if the connection is rejected.
async fn handshake<H: Handler>(
    stream: TcpStream,
    peer: SocketAddr,
    permit: Option<Permit>,
    shared: &Shared<H>,
) -> io::Result<Option<Accepted>> {
    if matches!(stream.peek(&mut [0]).await, Ok(0) | Err(_)) {
        // TCP health check that only tests whether the port is open.
        return Ok(None);
    }
    let (mut wire, caller) = match shared.admission.tls.accept_rpc(stream, peer).await {
        Ok(accepted) => accepted,
        Err(cause) => {
            if cause.is_misconfiguration() {
                shared.admission.tls.refusals().note(peer.ip(), &cause.to_string());
            }
            tracing::error!(%peer, %cause, "refused a server RPC connection");
            return Ok(None);
        }
    };
    let first = wire.reader.read_u8().await?;
    if first != PROTOCOL_BYTE {
        tracing::info!(%peer, "closed a server RPC connection: unrecognized RPC byte: {first}");
        return Ok(None);
    }
    let mut rest = [0; HANDSHAKE_REQUEST_BYTES - 1];
    wire.reader.read_exact(&mut rest).await?;
    let may_serve = shared.admission.tls.check_server(&caller);
    let (response, request) = match HandshakeRequest::decode_after_first(rest) {
        Err(error) => {
            tracing::info!(%peer, %error, "refused a server RPC connection");
            (HandshakeResponse::WrongVersion, None)
        }
        Ok(handshake) if handshake.server.is_some_and(|id| id != shared.server) => {
            if handshake.connection_kind.is_of_raft() && may_serve.is_ok() {
                shared.handler.note_misdirected_raft();
            }
            (HandshakeResponse::WrongServer, None)
        }
        Ok(handshake) => {
            let tls = &shared.admission.tls;
            let (checked, refusal) = match handshake.connection_kind {
                ConnectionKind::AutoConfig => {
                    (tls.check_without_client_cert(&caller), HandshakeResponse::AutoConfigDisabled)
                }
                ConnectionKind::Requests | ConnectionKind::Probes | ConnectionKind::LargeProbes => {
                    (tls.check_known(&caller), HandshakeResponse::WantsCertificate)
                }
                ConnectionKind::Entries
                | ConnectionKind::Heartbeats
                | ConnectionKind::Snapshots => (
                    tls.check_known(&caller).and_then(|()| may_serve.clone()),
                    HandshakeResponse::NotAServer,
                ),
            };
            match checked {
                Ok(()) => (HandshakeResponse::Accepted, Some(handshake)),
                Err(cause) => {
                    tls.refusals().note(peer.ip(), &cause.to_string());
                    tracing::error!(%peer, %cause, connection_kind = ?handshake.connection_kind, "refused a server RPC connection");
                    (refusal, None)
                }
            }
        }
    };
    let has_requests =
        request.as_ref().is_some_and(|it| it.connection_kind == ConnectionKind::Requests);
    let tracked = has_requests.then(|| shared.drain.connections.token());
    if has_requests && shared.drain.started.is_cancelled() {
        return Ok(None);
    }
    let admitted = request.map(|request| admit(request, peer, may_serve.is_ok(), permit, shared));
    let response = if matches!(admitted, Some(None)) { HandshakeResponse::Full } else { response };
    wire.writer.write_all(&response.encode()).await?;
    wire.writer.flush().await?;
    Ok(admitted.flatten().map(|(client, permit)| Accepted { wire, client, permit, tracked }))
}

/// Assigns a connection to the limits of servers or of client agents. Returns `None` if they are
/// reached.
fn admit<H: Handler>(
    request: HandshakeRequest,
    peer: SocketAddr,
    may_serve: bool,
    permit: Option<Permit>,
    shared: &Shared<H>,
) -> Option<(Client, Permit)> {
    let kind = request.connection_kind;
    let is_server = (request.is_from_server || kind.is_of_raft())
        && may_serve
        && shared.can_be_server(peer.ip());
    let Some(permit) = is_server.then(|| shared.servers.take(peer.ip())).flatten().or(permit)
    else {
        warn_of_limit(peer);
        return None;
    };
    Some((Client { kind, may_serve, peer, is_server }, permit))
}
