//! Connections of proxies. Until a stream shows a valid token, its connection has small limits, and
//! no request is read. A token that was deleted or has lost its permissions gets a short stream
//! within these limits.

use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener as StdListener};
use std::os::unix::net::UnixListener as StdUnixListener;
use std::sync::Arc;

use acl::{Level, Resource};
use backend::listen::{Callers, SocketFile};
use budget::{Class, Flow, PendingConnection, PendingConnections, Reservation, SizeLimits, Source};
use bytes::Bytes;
use h2::server::SendResponse;
use http::Request;
use model::{ErrorReason, Token};
use rpc::tls::AgentTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use xds::limits::{
    CONNECTIONS_MAX, FALLBACK_DELAY, FALLBACK_TIME_MAX, HEADER_BYTES_MAX, IDLE_TIMEOUT,
    QUEUED_STREAMS_MAX, STREAM_BYTES, STREAMS_MAX, STREAMS_PER_CONNECTION_MAX,
    UNAUTHENTICATED_STREAMS_MAX,
};

use crate::grpc::{self, Requests};
use crate::inbox::Inbox;
use crate::{XdsContext, deleted, refusal, stream};

/// The only method.
const DELTA: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
/// Its older variant.
const STATE_OF_THE_WORLD: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";

/// Sources of the connections of proxies.
pub struct Listeners<S> {
    /// Sockets without TLS.
    pub sockets: Vec<StdListener>,
    /// Unix sockets, without TLS.
    pub unix_sockets: Vec<(StdUnixListener, SocketFile)>,
    /// Sockets with TLS.
    pub tls_sockets: Vec<StdListener>,
    /// Sockets for proxies whose own agent is down. They use the TLS settings of the HTTP API,
    /// which gives the same private keys to the same tokens.
    pub fallback_sockets: Vec<StdListener>,
    /// The agent has a certificate for that API.
    pub has_https: bool,
    /// Certificates for these sockets.
    pub tls: Arc<AgentTls>,
    /// Connections from another listener, whose TLS handshake is complete, with their remote
    /// addresses.
    pub accepted: mpsc::Receiver<(S, std::net::IpAddr)>,
}

/// TLS settings of a socket.
#[derive(Clone)]
enum Security {
    Plain,
    Grpc(Arc<AgentTls>),
    Https(Arc<AgentTls>),
}

/// Time for which a connection is served.
#[derive(Clone, Copy)]
enum Stay {
    Unlimited,
    /// Envoy only returns to its own agent when it has to connect again.
    Short,
}

impl Stay {
    /// Returns whether a connection from this time serves proxies that have no configuration.
    fn admits_new(self, opened: Instant) -> bool {
        matches!(self, Self::Unlimited) || opened.elapsed() >= FALLBACK_DELAY
    }

    async fn end(self) {
        match self {
            Self::Unlimited => std::future::pending().await,
            Self::Short => sleep(FALLBACK_TIME_MAX.mul_f64(rand::random_range(0.5..1.0))).await,
        }
    }
}

/// State that all connections share.
struct Port {
    shared: Arc<XdsContext>,
    pending_connections: Arc<PendingConnections>,
    connections: Semaphore,
    streams: Semaphore,
    stop: CancellationToken,
}

/// Serves proxies until `stop` is cancelled.
///
/// # Errors
/// Fails when a socket cannot be used.
pub async fn serve<S>(
    shared: Arc<XdsContext>,
    listeners: Listeners<S>,
    stop: CancellationToken,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Listeners {
        sockets,
        unix_sockets,
        tls_sockets,
        fallback_sockets,
        has_https,
        tls,
        mut accepted,
    } = listeners;
    let connections = Semaphore::new(CONNECTIONS_MAX);
    let streams = Semaphore::new(STREAMS_MAX);
    let port = Arc::new(Port {
        shared,
        pending_connections: PendingConnections::new(SizeLimits::get().grpc_pending),
        connections,
        streams,
        stop,
    });
    let fallback = if has_https { Security::Https(Arc::clone(&tls)) } else { Security::Plain };
    for (sockets, security, stay) in [
        (sockets, Security::Plain, Stay::Unlimited),
        (tls_sockets, Security::Grpc(tls), Stay::Unlimited),
        (fallback_sockets, fallback, Stay::Short),
    ] {
        for socket in sockets {
            let socket = TcpListener::from_std(socket)?;
            tokio::spawn(accept(socket, security.clone(), stay, Arc::clone(&port)));
        }
    }
    let (unix_sockets, _files): (Vec<_>, Vec<_>) = unix_sockets.into_iter().unzip();
    for socket in unix_sockets {
        tokio::spawn(accept_unix(UnixListener::from_std(socket)?, Arc::clone(&port)));
    }
    while let Some(Some((stream, address))) = port.stop.run_until_cancelled(accepted.recv()).await {
        spawn_connection(
            guarded(&port, stream, address),
            port.pending_connections.admit(address),
            Stay::Unlimited,
            Arc::clone(&port),
        );
    }
    port.stop.cancelled().await;
    Ok(())
}

/// Accepts the clients of a Unix socket, which share the limits of the loopback address.
async fn accept_unix(socket: UnixListener, port: Arc<Port>) {
    let next = || Callers::Clients.accept("gRPC", || socket.accept());
    let client = IpAddr::V4(Ipv4Addr::LOCALHOST);
    while let Some((stream, _)) = port.stop.run_until_cancelled(next()).await {
        spawn_connection(
            guarded(&port, stream, client),
            port.pending_connections.admit(client),
            Stay::Unlimited,
            Arc::clone(&port),
        );
    }
}

async fn accept(socket: TcpListener, security: Security, stay: Stay, port: Arc<Port>) {
    let next = || Callers::Clients.accept("gRPC", || socket.accept());
    while let Some((stream, peer)) = port.stop.run_until_cancelled(next()).await {
        // Options of a socket that is closed already do not matter.
        let _ = rpc::connection::tune(&stream);
        let pending = port.pending_connections.admit(peer.ip());
        let port = Arc::clone(&port);
        let security = security.clone();
        // The handshake has a separate task, so that its memory is released afterwards.
        tokio::spawn(async move {
            let ip = peer.ip();
            let handshake = async {
                match security {
                    Security::Plain => Ok(guarded(&port, stream, ip)),
                    Security::Grpc(tls) => {
                        tls.accept_grpc(stream).await.map(|it| guarded(&port, it, ip))
                    }
                    Security::Https(tls) => {
                        tls.accept_https(stream).await.map(|it| guarded(&port, it, ip))
                    }
                }
            };
            let handshake = tokio::select! {
                handshake = handshake => handshake,
                () = pending.dismissed() => return,
                () = port.stop.cancelled() => return,
            };
            match handshake {
                Ok(stream) => spawn_connection(stream, pending, stay, port),
                Err(cause) => {
                    tracing::info!(target: "agent::xds", %peer, %cause, "the TLS handshake of a proxy failed");
                }
            }
        });
    }
}

/// A connection with or without TLS. As a trait object, it lets both share one copy of the HTTP/2
/// code.
trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for S {}

/// Limits the memory that the heads of a connection can keep.
fn guarded(port: &Port, stream: impl Transport + 'static, client: IpAddr) -> Box<dyn Transport> {
    let guard = http2_guard::Guard {
        head_bytes_max: HEADER_BYTES_MAX as usize,
        memory: port
            .shared
            .backend
            .admission()
            .account(Flow::unverified(Some(client)))
            .open(Class::Request),
        is_escaped: |_| false,
        // The inbox of its stream takes each frame at once.
        admit_data: Box::new(|| true),
    };
    Box::new(guard.wrap(stream, &[], Box::new(|streams| streams <= QUEUED_STREAMS_MAX)))
}

/// Serves a connection in a new task, until it ends or the agent stops.
fn spawn_connection(
    stream: Box<dyn Transport>,
    pending: PendingConnection,
    stay: Stay,
    port: Arc<Port>,
) {
    tokio::spawn(async move {
        let Ok(_permit) = port.connections.try_acquire() else { return };
        let pending = Arc::new(pending);
        // `run_until_cancelled` would store the large future twice.
        tokio::select! {
            () = serve_connection(stream, &pending, stay, &port) => {}
            () = pending.dismissed() => {}
            () = stay.end() => {}
            () = port.stop.cancelled() => {}
        }
    });
}

/// Serves the streams of a connection until it ends.
async fn serve_connection(
    stream: Box<dyn Transport>,
    pending: &Arc<PendingConnection>,
    stay: Stay,
    port: &Arc<Port>,
) {
    let opened = Instant::now();
    let mut builder = h2::server::Builder::new();
    builder
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .max_header_list_size(HEADER_BYTES_MAX);
    // Anything but HTTP/2 ends here.
    let Ok(mut connection) = builder.handshake(stream).await else { return };
    let mut streams = JoinSet::<Option<Reservation>>::new();
    let mut started = 0;
    // The memory of an ended stream stays, for the buffers of the connection.
    let mut memory: Option<Reservation> = None;
    loop {
        tokio::select! {
            accepted = connection.accept() => {
                let Some(Ok((request, respond))) = accepted else { return };
                started += 1;
                if started > UNAUTHENTICATED_STREAMS_MAX && !pending.is_authenticated() {
                    return;
                }
                let (pending, port) = (Arc::clone(pending), Arc::clone(port));
                streams.spawn(serve_stream(request, respond, pending, stay.admits_new(opened), port));
            }
            // A refused proxy retries on the same connection, and ended tasks hold their memory
            // until they are joined.
            Some(ended) = streams.join_next() => {
                if let Ok(Some(reservation)) = ended {
                    memory.replace(reservation);
                }
            }
            () = sleep(IDLE_TIMEOUT), if streams.is_empty() => return,
        }
    }
}

/// Token of a call that is served.
enum Credential {
    Valid(Token),
    /// A token that was deleted, or that may write no service, with the usual refusal.
    Refused {
        token: Token,
        is_deleted: bool,
        status: Status,
    },
}

/// Checks a call by its path and token.
async fn authenticate(shared: &XdsContext, path: &str, token: Token) -> Result<Credential, Status> {
    match path {
        DELTA => {}
        STATE_OF_THE_WORLD => {
            let text = "only incremental discovery is supported: set api_type to DELTA_GRPC";
            return Err(Status::new(Code::Unimplemented, text));
        }
        _ => return Err(Status::new(Code::Unimplemented, "unknown method")),
    }
    let caller = match shared.acl_resolver.caller(&token).await {
        Ok(caller) => caller,
        Err(error) => {
            let is_deleted = error.reason == ErrorReason::UnknownToken
                && deleted::is_confirmed(shared, &token).await;
            let status = refusal(error);
            return if is_deleted {
                Ok(Credential::Refused { token, is_deleted, status })
            } else {
                Err(status)
            };
        }
    };
    if !caller.allows_some(Resource::Service, Level::Write) {
        let status = refusal(caller.lacks(Resource::Service, "", Level::Write));
        return if token.secret().is_empty() {
            Err(status)
        } else {
            Ok(Credential::Refused { token, is_deleted: false, status })
        };
    }
    Ok(Credential::Valid(token))
}

/// Serves one call. Returns its memory if it has authenticated the connection.
fn serve_stream(
    request: Request<h2::RecvStream>,
    respond: SendResponse<Bytes>,
    pending: Arc<PendingConnection>,
    admits_new: bool,
    port: Arc<Port>,
) -> impl Future<Output = Option<Reservation>> {
    let (head, body) = request.into_parts();
    let shared = Arc::clone(&port.shared);
    let token = backend::token_header::read(&head.headers)
        .unwrap_or_else(|| shared.acl_resolver.tokens().default_token());
    let source = Source::direct(Some(pending.address()));
    let inbox = {
        let shared = Arc::clone(&shared);
        let token = token.clone();
        Inbox::open(body, move || shared.acl_resolver.account(&token, source))
    };
    // Boxed, so that the stream does not keep the headers.
    let authenticated =
        Box::pin(async move { authenticate(&shared, head.uri.path(), token).await });
    async move {
        let token = match authenticated.await {
            Ok(Credential::Valid(token)) => Ok(token),
            Ok(Credential::Refused { token, is_deleted, status }) => {
                tracing::info!(target: "agent::xds", cause = status.message(), "refused the stream of a proxy");
                let account = port.shared.acl_resolver.account(&token, source);
                let requests = Requests::new(inbox, &account);
                let mut responses = grpc::accept(respond)?;
                let served = deleted::serve(
                    &port.shared,
                    &token,
                    is_deleted,
                    &account,
                    requests,
                    &mut responses,
                );
                let status = Box::pin(served).await.err().unwrap_or(status);
                responses.end(&status);
                return None;
            }
            Err(status) => Err(status),
        };
        let admitted = token.and_then(|token| {
            let account = port.shared.acl_resolver.account(&token, source);
            let memory =
                account.try_reserve(Class::Stream, STREAM_BYTES).map_err(grpc::exhausted)?;
            Ok((token, account, memory))
        });
        let (token, account, memory) = match admitted {
            Ok(admitted) => admitted,
            Err(status) => {
                tracing::info!(target: "agent::xds", cause = status.message(), "refused the stream of a proxy");
                grpc::refuse(respond, status);
                return None;
            }
        };
        pending.authenticate();
        let Ok(_permit) = port.streams.try_acquire() else {
            let text = format!("this agent already serves {STREAMS_MAX} proxies");
            grpc::refuse(respond, Status::new(Code::ResourceExhausted, text));
            return Some(memory);
        };
        if let Some(responses) = grpc::accept(respond) {
            let requests = Requests::new(inbox, &account);
            stream::serve(&port.shared, token, account, admits_new, requests, responses).await;
        }
        Some(memory)
    }
}
