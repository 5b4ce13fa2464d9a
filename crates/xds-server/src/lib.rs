//! Serves the configuration of Envoy proxies (xDS) on the gRPC port of an agent.
//!
//! `grpc` has frames and statuses, `stream` serves one proxy, `registration` looks it up, and `follow` reads the inputs
//! of its configuration. The crate `xds` computes the resources.

mod follow;
mod grpc;
mod registration;
mod status;
mod stream;

use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;

use acl::{Level, Resource};
use backend::Backend;
use backend::acl_resolver::AclResolver;
use backend::cache::ResponseCache;
use backend::leaf_certificates::LeafCertCache;
use bytes::Bytes;
use h2::server::SendResponse;
use http::{HeaderMap, Request};
use local::LocalAgent;
use model::{ExposedPath, NodeService, ServiceId, Token};
use rpc::tls::AgentTls;
use server::request::{ErrorKind, RequestError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use xds::Proxy;
use xds::limits::{HANDSHAKE_TIMEOUT, RETRY_FIRST, STREAMS_MAX};

use grpc::{Code, Requests, Status};

pub use follow::FollowedInputs;
pub use status::Proxies;

/// Versions of Envoy that the tests run.
pub const SUPPORTED_VERSIONS: [&str; 1] = [model::ENVOY_VERSION];

/// Kinds of services that Envoy can be.
const ENVOY_KINDS: [&str; 4] =
    [model::CONNECT_PROXY, model::INGRESS_GATEWAY, model::API_GATEWAY, model::TERMINATING_GATEWAY];

/// The only method.
const DELTA: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
/// Its older variant.
const STATE_OF_THE_WORLD: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";

/// Parts of the agent that the streams of all proxies share.
pub struct Shared {
    /// The servers.
    pub backend: Backend,
    /// ACL resolution of this agent.
    pub acl_resolver: AclResolver,
    /// Registrations of this agent.
    pub local: Arc<LocalAgent>,
    /// Cache of the inputs.
    pub cache: Arc<ResponseCache>,
    /// Inputs that streams follow now.
    pub inputs: FollowedInputs,
    /// Certificates of local services.
    pub leaf_certificates: Arc<LeafCertCache>,
    /// Datacenter of this agent.
    pub datacenter: String,
    /// Domain of its DNS interface.
    pub dns_domain: String,
    /// Allow connections without a matching intention.
    pub allows_by_default: bool,
    /// The connected proxies.
    pub proxies: Arc<Proxies>,
}

impl Shared {
    /// Returns a proxy that is registered with this agent, with the paths that checks of its service request.
    fn local_proxy(&self, id: &str) -> Result<Proxy, Status> {
        let unknown =
            || Status::new(Code::NotFound, format!("no service with the ID {id:?} is registered with this agent"));
        let (service, exposed_checks) = self.local.with_registry(|registry| {
            let service = Arc::clone(&registry.services().get(&ServiceId::from(id)).ok_or_else(unknown)?.service);
            let instance = service.proxy["DestinationServiceID"].as_str().unwrap_or_default().to_owned();
            let checks = registry.checks().values();
            let destination = service.mesh_destination();
            let checks = checks.filter(|entry| destination.as_ref() == Some(&entry.check.service_name));
            let exposed = checks.filter(|entry| *entry.check.service_id == *instance && entry.check.exposed_port > 0);
            let paths = exposed.filter_map(|entry| exposed_path(entry.spec.as_ref()?, entry.check.exposed_port));
            Ok((service, paths.collect()))
        })?;
        self.proxy(service, exposed_checks)
    }

    /// Checks that a token may represent a service.
    async fn authorize(&self, token: &Token, service: &str) -> Result<(), Status> {
        let caller = self.acl_resolver.caller(token).await.map_err(refusal)?;
        caller.require(Resource::Service, service, Level::Write).map_err(refusal)
    }

    /// Returns the proxy of a registration.
    fn proxy(&self, service: Arc<NodeService>, exposed_checks: Vec<ExposedPath>) -> Result<Proxy, Status> {
        if !ENVOY_KINDS.contains(&service.kind.as_str()) {
            let text = format!("service {:?} is neither a sidecar proxy nor a gateway that needs Envoy", &*service.id);
            return Err(Status::new(Code::Unimplemented, text));
        }
        let (datacenter, dns_domain) = (self.datacenter.clone(), self.dns_domain.clone());
        Ok(Proxy { service, datacenter, dns_domain, allows_by_default: self.allows_by_default, exposed_checks })
    }
}

fn refusal(error: RequestError) -> Status {
    let code = if error.kind == ErrorKind::Denied { Code::PermissionDenied } else { Code::Unavailable };
    Status::new(code, error.message)
}

/// Returns the path that a check requests on an exposed port.
fn exposed_path(check: &local::CheckSpec, listener_port: i64) -> Option<ExposedPath> {
    let (url, protocol) = match check.http.as_str() {
        "" => (format!("http://{}", check.grpc), "http2"),
        url => (url.to_owned(), "http"),
    };
    let url: http::Uri = url.parse().ok()?;
    let path = if protocol == "http2" { "/grpc.health.v1.Health/Check" } else { url.path() };
    Some(ExposedPath {
        listener_port,
        path: path.to_owned(),
        local_path_port: url.port_u16().unwrap_or(80).into(),
        protocol: protocol.to_owned(),
        parsed_from_check: true,
    })
}

/// Binds the sockets.
///
/// # Errors
/// Fails when an address cannot be used; the text names it.
pub fn bind(addresses: &[SocketAddr]) -> io::Result<Vec<StdListener>> {
    let bind = |address: &SocketAddr| {
        let socket = StdListener::bind(address).and_then(|socket| socket.set_nonblocking(true).map(|()| socket));
        socket.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot serve Envoy proxies at {address}: {error}; see ports.grpc and ports.grpc_tls"),
            )
        })
    };
    addresses.iter().map(bind).collect()
}

/// Sources of the connections of proxies.
pub struct Listeners<S> {
    /// Sockets without TLS.
    pub sockets: Vec<StdListener>,
    /// Sockets with TLS.
    pub tls_sockets: Vec<StdListener>,
    /// Certificates for `tls_sockets`.
    pub tls: Arc<AgentTls>,
    /// Connections from another listener, whose TLS handshake is complete.
    pub accepted: mpsc::Receiver<S>,
}

/// Serves proxies until `stop` is cancelled.
///
/// # Errors
/// Fails when a socket cannot be used.
pub async fn serve<S>(shared: Arc<Shared>, listeners: Listeners<S>, stop: CancellationToken) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Listeners { sockets, tls_sockets, tls, mut accepted } = listeners;
    let permits = Arc::new(Semaphore::new(STREAMS_MAX));
    let tls_sockets = tls_sockets.into_iter().map(|socket| (socket, Some(Arc::clone(&tls))));
    for (socket, tls) in sockets.into_iter().map(|socket| (socket, None)).chain(tls_sockets) {
        let socket = TcpListener::from_std(socket)?;
        tokio::spawn(accept(socket, tls, Arc::clone(&shared), Arc::clone(&permits), stop.clone()));
    }
    while let Some(Some(stream)) = stop.run_until_cancelled(accepted.recv()).await {
        spawn_connection(Box::new(stream), &shared, &permits, &stop);
    }
    stop.cancelled().await;
    Ok(())
}

async fn accept(
    socket: TcpListener,
    tls: Option<Arc<AgentTls>>,
    shared: Arc<Shared>,
    permits: Arc<Semaphore>,
    stop: CancellationToken,
) {
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept() => accepted,
            () = stop.cancelled() => return,
        };
        match accepted {
            Ok((stream, peer)) => {
                // Options of a socket that is closed already do not matter.
                let _ = rpc::connection::tune(&stream);
                let Some(tls) = tls.clone() else {
                    spawn_connection(Box::new(stream), &shared, &permits, &stop);
                    continue;
                };
                let (shared, permits, stop) = (Arc::clone(&shared), Arc::clone(&permits), stop.clone());
                // The handshake has a separate task, so that its memory is released afterwards.
                tokio::spawn(async move {
                    match stop.run_until_cancelled(tls.accept_grpc(stream)).await {
                        Some(Ok(stream)) => spawn_connection(Box::new(stream), &shared, &permits, &stop),
                        Some(Err(cause)) => {
                            tracing::info!(target: "agent::xds", %peer, cause, "the TLS handshake of a proxy failed");
                        }
                        None => {}
                    }
                });
            }
            Err(error) => {
                // Out of file descriptors, most likely: without a pause this loop would spin.
                tracing::warn!(target: "agent::xds", %error, "cannot accept a connection of a proxy");
                sleep(RETRY_FIRST).await;
            }
        }
    }
}

/// A connection with or without TLS. As a trait object, it lets both share one copy of the HTTP/2 code.
trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for S {}

/// Serves a connection in a new task, until it ends or `stop` is cancelled.
fn spawn_connection(
    stream: Box<dyn Transport>,
    shared: &Arc<Shared>,
    permits: &Arc<Semaphore>,
    stop: &CancellationToken,
) {
    let (shared, permits, stop) = (Arc::clone(shared), Arc::clone(permits), stop.clone());
    tokio::spawn(async move {
        // `run_until_cancelled` would store the large future twice.
        tokio::select! {
            () = serve_connection(stream, &shared, &permits) => {}
            () = stop.cancelled() => {}
        }
    });
}

/// Serves the streams of a connection until it ends.
async fn serve_connection(stream: Box<dyn Transport>, shared: &Arc<Shared>, permits: &Arc<Semaphore>) {
    // Anything but HTTP/2 ends here.
    let Ok(Ok(mut connection)) = timeout(HANDSHAKE_TIMEOUT, h2::server::handshake(stream)).await else { return };
    let mut streams = tokio::task::JoinSet::new();
    while let Some(Ok((request, respond))) = connection.accept().await {
        // A refused proxy retries on the same connection, and ended tasks hold their memory until they are joined.
        while streams.try_join_next().is_some() {}
        if let Some(stream) = start_stream(request, respond, shared, permits) {
            streams.spawn(stream);
        }
    }
}

/// Checks a call. Returns the task that serves it; `None` if it was refused.
fn start_stream(
    request: Request<h2::RecvStream>,
    respond: SendResponse<Bytes>,
    shared: &Arc<Shared>,
    permits: &Arc<Semaphore>,
) -> Option<impl Future<Output = ()> + use<>> {
    let refusal = match request.uri().path() {
        DELTA => None,
        STATE_OF_THE_WORLD => Some("only incremental discovery is supported: set api_type to DELTA_GRPC"),
        _ => Some("unknown method"),
    };
    if let Some(cause) = refusal {
        grpc::refuse(respond, &Status::new(Code::Unimplemented, cause));
        return None;
    }
    let Ok(permit) = Arc::clone(permits).try_acquire_owned() else {
        let text = format!("this agent already serves {STREAMS_MAX} proxies");
        grpc::refuse(respond, &Status::new(Code::ResourceExhausted, text));
        return None;
    };
    let token = token(request.headers()).unwrap_or_else(|| shared.acl_resolver.tokens().default_token());
    let responses = grpc::accept(respond)?;
    let (requests, shared) = (Requests::new(request.into_body()), Arc::clone(shared));
    Some(async move {
        let _permit = permit;
        stream::serve(&shared, token, requests, responses).await;
    })
}

/// Returns the token of a call; `None` if it has none.
fn token(headers: &HeaderMap) -> Option<Token> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let bearer = || text("authorization")?.strip_prefix("Bearer ");
    text("x-consul-token").filter(|token| !token.is_empty()).or_else(bearer).map(Token::new)
}
