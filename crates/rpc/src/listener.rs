//! Server side of RPC connections: accepts them on the server port, handles the handshake, and passes calls to a
//! [`Handler`].
//!
//! Peers are untrusted. The handshake has a timeout, and the frame size and the numbers of connections and calls are
//! limited.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use telemetry::Counter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::connection::{read_frame, tune, write_frames};
use super::frame::{
    ConnectionKind, Frame, HANDSHAKE_REQUEST_BYTES, HandshakeRequest, HandshakeResponse, Kind, PROTOCOL_BYTE,
};
use super::limits;
use super::wire::Wire;
use crate::tls::AgentTls;

/// Accepted connections.
static ACCEPTED: Counter = Counter::new("rpc.accept_conn");
/// Accepted Raft connections.
static RAFT: Counter = Counter::new("rpc.raft_handoff");

/// Future response to a call.
pub type Answer = Pin<Box<dyn Future<Output = Bytes> + Send>>;

/// Handler for calls: the RPC service of a server, or an echo service in tests.
pub trait Handler: Send + Sync + 'static {
    /// Returns whether only servers can call a method.
    fn is_for_servers(&self, method: u8) -> bool;

    /// Handles a call. On Raft lanes, responses are first polled in the order in which the calls arrived.
    fn handle(&self, connection_kind: ConnectionKind, method: u8, payload: Bytes) -> Answer;
}

/// Running listener. Dropping it stops accepting connections and closes the existing ones.
pub struct Listener {
    address: SocketAddr,
    closed: CancellationToken,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

struct Counts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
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
    counts: Mutex<Counts>,
}

/// Permit for one connection, released when dropped.
struct ConnectionPermit<H> {
    shared: Arc<Shared<H>>,
    address: IpAddr,
}

impl<H> ConnectionPermit<H> {
    fn take(shared: &Arc<Shared<H>>, address: IpAddr) -> Option<Self> {
        let mut counts = shared.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let of_address = counts.by_address.get(&address).copied().unwrap_or(0);
        let max = shared.admission.per_address_max;
        if counts.total >= limits::CONNECTIONS_MAX || (max > 0 && of_address >= max) {
            return None;
        }
        counts.total += 1;
        counts.by_address.insert(address, of_address + 1);
        Some(Self { shared: shared.clone(), address })
    }
}

impl<H> Drop for ConnectionPermit<H> {
    fn drop(&mut self) {
        let mut counts = self.shared.counts.lock().unwrap_or_else(PoisonError::into_inner);
        counts.total -= 1;
        if let Some(count) = counts.by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.by_address.remove(&self.address);
            }
        }
    }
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
            io::Error::new(error.kind(), format!("cannot listen for server RPC on {address}: {error}"))
        })?;
        Self::run(listener, server, admission, handler)
    }

    /// Like [`Listener::start`], but uses an existing socket.
    ///
    /// # Errors
    /// Returns an error if the socket has no local address.
    pub fn run(listener: TcpListener, server: Uuid, admission: Admission, handler: impl Handler) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let closed = CancellationToken::new();
        let counts = Mutex::new(Counts { total: 0, by_address: HashMap::new() });
        let refusals = Arc::new(Semaphore::new(limits::REFUSALS_MAX));
        let shared = Arc::new(Shared { handler, server, admission, refusals, closed: closed.clone(), counts });
        tokio::spawn(accept(listener, shared));
        Ok(Self { address, closed })
    }

    /// Returns the address of the listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn accept<H: Handler>(listener: TcpListener, shared: Arc<Shared<H>>) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shared.closed.cancelled() => return,
        };
        match accepted {
            Ok((stream, peer)) => {
                let shared = shared.clone();
                tokio::spawn(async move {
                    if let Err(error) = serve(stream, peer, shared).await {
                        tracing::debug!(%peer, %error, "server RPC connection ended");
                    }
                });
            }
            Err(error) => {
                // Most likely the process has no file descriptors left. Without a delay, this loop would spin.
                tracing::warn!(%error, "cannot accept a server RPC connection");
                tokio::time::sleep(limits::HOLD_RETRY).await;
            }
        }
    }
}

async fn serve<H: Handler>(stream: TcpStream, peer: SocketAddr, shared: Arc<Shared<H>>) -> io::Result<()> {
    tune(&stream)?;
    let Some(_permit) = ConnectionPermit::take(&shared, peer.ip()) else {
        tracing::warn!(%peer, "refused a server RPC connection: too many connections");
        return refuse(stream, &shared).await;
    };
    // Boxed, so that the connection does not hold the memory of the handshake state.
    let met = timeout(shared.admission.handshake_timeout, Box::pin(handshake(stream, peer, &shared)));
    let met = tokio::select! {
        met = met => met.map_err(|_| io::Error::other("timed out waiting for the greeting"))??,
        () = shared.closed.cancelled() => return Ok(()),
    };
    if let Some((wire, connection_kind, is_server)) = met {
        ACCEPTED.count();
        if connection_kind != ConnectionKind::Requests {
            RAFT.count();
        }
        serve_calls(wire, connection_kind, is_server, peer, &shared.handler, &shared.closed).await;
    }
    Ok(())
}

/// Rejects a plain-text connection because there are too many. TLS connections are closed without a response.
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

/// Handles the TLS and RPC handshakes. Returns the connection kind and whether the caller can send server-only requests,
/// or `None` if the connection is rejected.
async fn handshake<H>(
    stream: TcpStream,
    peer: SocketAddr,
    shared: &Shared<H>,
) -> io::Result<Option<(Wire, ConnectionKind, bool)>> {
    if matches!(stream.peek(&mut [0]).await, Ok(0) | Err(_)) {
        // TCP health check that only tests whether the port is open.
        return Ok(None);
    }
    let (mut wire, caller) = match shared.admission.tls.accept_rpc(stream, peer).await {
        Ok(accepted) => accepted,
        Err(cause) => {
            tracing::info!(%peer, %cause, "refused a server RPC connection");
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
    let (response, connection_kind) = match HandshakeRequest::decode_after_first(rest) {
        Err(error) => {
            tracing::info!(%peer, %error, "refused a server RPC connection");
            (HandshakeResponse::WrongVersion, None)
        }
        Ok(handshake) if handshake.server.is_some_and(|id| id != shared.server) => {
            (HandshakeResponse::WrongServer, None)
        }
        Ok(handshake) => {
            let tls = &shared.admission.tls;
            let (checked, refusal) = match handshake.connection_kind {
                ConnectionKind::AutoConfig => {
                    (tls.check_without_client_cert(&caller), HandshakeResponse::AutoConfigDisabled)
                }
                ConnectionKind::Requests | ConnectionKind::Probes => {
                    (tls.check_known(&caller), HandshakeResponse::WantsCertificate)
                }
                ConnectionKind::Entries | ConnectionKind::Heartbeats | ConnectionKind::Snapshots => {
                    (tls.check_known(&caller).and_then(|()| may_serve.clone()), HandshakeResponse::NotAServer)
                }
            };
            match checked {
                Ok(()) => (HandshakeResponse::Yes, Some(handshake.connection_kind)),
                Err(cause) => {
                    tracing::warn!(%peer, %cause, connection_kind = ?handshake.connection_kind, "refused a server RPC connection");
                    (refusal, None)
                }
            }
        }
    };
    wire.writer.write_all(&response.encode()).await?;
    wire.writer.flush().await?;
    Ok(connection_kind.map(|connection_kind| (wire, connection_kind, may_serve.is_ok())))
}

/// Calls in flight on one connection, for cancellation.
type CallsInFlight = Arc<Mutex<HashMap<u64, AbortHandle>>>;

/// Handles the calls of a connection until it closes.
pub async fn serve_calls<H: Handler>(
    wire: Wire,
    connection_kind: ConnectionKind,
    is_server: bool,
    peer: SocketAddr,
    handler: &H,
    closed: &CancellationToken,
) {
    let Wire { mut reader, writer } = wire;
    let (replies, queue) = mpsc::channel(limits::WRITE_QUEUE_FRAMES);
    let closed = closed.child_token();
    tokio::spawn(write_frames(writer, queue, closed.clone()));
    let permits = Arc::new(Semaphore::new(limits::CALLS_PER_CONNECTION_MAX));
    let running = CallsInFlight::default();
    let mut buffer = BytesMut::new();
    loop {
        let read = tokio::select! {
            read = read_frame(&mut reader, &mut buffer, limits::FRAME_TO_SERVER_MAX) => read,
            () = closed.cancelled() => break,
        };
        let frame = match read {
            Ok(Some(frame)) => frame,
            Ok(None) => break,
            Err(error) => {
                tracing::info!(%peer, %error, "closed a server RPC connection");
                break;
            }
        };
        match frame.kind {
            Kind::Call if !is_server && handler.is_for_servers(frame.method) => {
                let method = frame.method;
                tracing::warn!(%peer, method, "closed a server RPC connection: the method needs a server certificate");
                break;
            }
            Kind::Call => {
                let Ok(permit) = permits.clone().try_acquire_owned() else {
                    let refusal = Frame { kind: Kind::Refused, payload: Bytes::new(), ..frame };
                    if replies.send(refusal).await.is_err() {
                        break;
                    }
                    continue;
                };
                begin(handler, connection_kind, frame, &replies, &running, permit).await;
            }
            Kind::Cancel => {
                let task = running.lock().unwrap_or_else(PoisonError::into_inner).remove(&frame.call);
                if let Some(task) = task {
                    task.abort();
                }
            }
            Kind::Reply | Kind::Refused => {
                tracing::info!(%peer, "closed a server RPC connection: unexpected frame from the client");
                break;
            }
        }
    }
    closed.cancel();
    // Cancel the remaining calls now, because nobody can receive their responses. Blocking queries would otherwise run
    // until they time out.
    let tasks: Vec<AbortHandle> =
        running.lock().unwrap_or_else(PoisonError::into_inner).drain().map(|(_, task)| task).collect();
    for task in tasks {
        task.abort();
    }
}

async fn begin<H: Handler>(
    handler: &H,
    connection_kind: ConnectionKind,
    frame: Frame,
    replies: &mpsc::Sender<Frame>,
    running: &CallsInFlight,
    permit: tokio::sync::OwnedSemaphorePermit,
) {
    let Frame { method, call, payload, .. } = frame;
    let mut response = handler.handle(connection_kind, method, payload);
    if connection_kind.is_of_raft()
        && let std::task::Poll::Ready(payload) = futures::poll!(&mut response)
    {
        // The queue is only closed if the connection is closing, which the read loop detects as well.
        let _ = replies.send(Frame { kind: Kind::Reply, method, call, payload }).await;
        return;
    }
    let replies = replies.clone();
    let on_list = running.clone();
    // The lock is held until the task is in the list. Otherwise a short task could try to remove itself before it is
    // added.
    let mut list = running.lock().unwrap_or_else(PoisonError::into_inner);
    let task = tokio::spawn(async move {
        let _permit = permit;
        let payload = response.await;
        on_list.lock().unwrap_or_else(PoisonError::into_inner).remove(&call);
        let _ = replies.send(Frame { kind: Kind::Reply, method, call, payload }).await;
    });
    list.insert(call, task.abort_handle());
}
