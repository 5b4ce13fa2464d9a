//! Serves the configuration of Envoy proxies (xDS) on the gRPC port of an agent, and the other
//! methods that Consul Dataplane and consul-k8s call there (`dataplane`).
//!
//! `listener` accepts connections, `connection` dispatches their calls, and `grpc` frames messages.
//! `discovery` admits the stream of a proxy, `stream` serves it, `registration` looks up that
//! proxy's registration, and `follow` watches the inputs of its configuration. `ledger` allocates
//! the memory budget for these inputs. `default` follows the default for intentions, and `deleted`
//! serves the proxies whose token was deleted or has lost its permission. The crate `xds` computes
//! the resources.

mod connection;
mod dataplane;
mod default;
mod deleted;
mod discovery;
mod explain;
mod follow;
pub mod grpc;
pub mod inbox;
mod ledger;
mod listener;
mod open_ports;
mod registration;
mod rejections;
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
use local::LocalAgent;
use model::entry::Protocol;
use model::{ExposedPath, NodeService, ServiceId, Token};
use server::request::{ErrorKind, RequestError};
use telemetry::audit::Audit;
use tonic::{Code, Status};
use xds::Proxy;

pub use dataplane::{RunningServer, ServerList};
pub use default::IntentionDefault;
pub use explain::CallExplainer;
pub use follow::FollowedInputs;
pub use listener::{Listeners, serve};
pub use status::Proxies;

/// Versions of Envoy that the tests run.
pub const SUPPORTED_VERSIONS: [&str; 1] = [model::ENVOY_VERSION];

/// Parts of the agent that the streams of all proxies share.
pub struct XdsContext {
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
    /// Default for connections without a matching intention.
    pub default: IntentionDefault,
    /// The connected proxies.
    pub proxies: Arc<Proxies>,
    /// Handler of DNS queries.
    pub dns: Arc<dns_server::Current>,
    /// Audit log, if enabled.
    pub audit: Option<Arc<Audit>>,
    /// List of servers for dataplanes; `None` on a client agent, whose dataplanes stay with it.
    pub servers: Option<Arc<ServerList>>,
}

impl XdsContext {
    /// Returns a proxy that is registered with this agent, with the paths that checks of its
    /// service request.
    fn local_proxy(&self, id: &str) -> Result<Proxy, Status> {
        let unknown = || {
            Status::new(
                Code::NotFound,
                format!("no service with the ID {id:?} is registered with this agent"),
            )
        };
        let (service, exposed_checks) = self.local.with_registry(|registry| {
            let service = Arc::clone(
                &registry.services().get(&ServiceId::from(id)).ok_or_else(unknown)?.service,
            );
            let instance = service.proxy.destination_service_id.clone();
            let checks = registry.checks().values();
            let destination = service.mesh_destination();
            let checks =
                checks.filter(|entry| destination.as_ref() == Some(&entry.check.service_name));
            let exposed = checks.filter(|entry| {
                *entry.check.service_id == *instance && entry.check.exposed_port > 0
            });
            let paths = exposed
                .filter_map(|entry| exposed_path(entry.spec.as_ref()?, entry.check.exposed_port));
            Ok::<_, Status>((service, paths.collect()))
        })?;
        self.proxy(located(service, &self.local.node()), exposed_checks)
    }

    /// Checks that a token may represent a service.
    async fn authorize(&self, token: &Token, service: &str) -> Result<(), Status> {
        let caller = self.acl_resolver.caller(token).await.map_err(refusal)?;
        caller.require(Resource::Service, service, Level::Write).map_err(refusal)
    }

    /// Returns the token with which a proxy requests the certificate of a service.
    ///
    /// As in Consul, a terminating gateway may also represent the services that the token of its
    /// registration may. Nomad registers gateways with its own token, and gives Envoy one that only
    /// covers the gateway.
    async fn signing_token(&self, own: &Token, proxy: &str, service: &str) -> Token {
        if proxy == service
            || self.authorize(own, service).await.is_ok()
            || self.authorize(own, proxy).await.is_err()
        {
            return own.clone();
        }
        let fallbacks = self.local.fallbacks();
        let of_registrations: Vec<Token> = self.local.with_registry(|registry| {
            let gateways = registry
                .services()
                .values()
                .filter(|it| it.service.kind == model::ServiceKind::TerminatingGateway);
            let named = gateways.filter(|it| model::same_name(&it.service.service, proxy));
            let tokens = named.flat_map(|it| fallbacks.candidates(&it.credential()));
            tokens.filter(|token| !token.secret().is_empty()).collect()
        });
        for token in of_registrations {
            if self.authorize(&token, service).await.is_ok() {
                return token;
            }
        }
        own.clone()
    }

    /// Returns the proxy of a registration.
    fn proxy(
        &self,
        service: Arc<NodeService>,
        exposed_checks: Vec<ExposedPath>,
    ) -> Result<Proxy, Status> {
        if service.kind.known().is_none() {
            let text =
                format!("service {:?} is neither a sidecar proxy nor a gateway", &*service.id);
            return Err(Status::new(Code::Unimplemented, text));
        }
        let datacenter = self.datacenter.clone();
        let dns_domain = self.dns_domain.clone();
        Ok(Proxy {
            service,
            datacenter,
            dns_domain,
            // The stream sets it, because it changes independently of the registration.
            allows_by_default: false,
            exposed_checks,
            agent_address: self.local.node().address.parse().ok(),
        })
    }
}

/// Returns a registration with the locality of its node, unless it has its own.
fn located(mut service: Arc<NodeService>, node: &model::Node) -> Arc<NodeService> {
    if service.locality.is_none() && node.locality.is_some() {
        Arc::make_mut(&mut service).locality.clone_from(&node.locality);
    }
    service
}

fn refusal(error: RequestError) -> Status {
    let code =
        if error.kind == ErrorKind::Denied { Code::PermissionDenied } else { Code::Unavailable };
    Status::new(code, error.message)
}

/// Returns the path that a check requests on an exposed port.
fn exposed_path(check: &local::CheckSpec, listener_port: i64) -> Option<ExposedPath> {
    let (url, protocol) = match check.http.as_str() {
        "" => (format!("http://{}", check.grpc), Protocol::Http2),
        url => (url.to_owned(), Protocol::Http),
    };
    let url: http::Uri = url.parse().ok()?;
    let path =
        if protocol == Protocol::Http2 { "/grpc.health.v1.Health/Check" } else { url.path() };
    Some(ExposedPath {
        listener_port,
        path: path.to_owned(),
        local_path_port: url.port_u16().unwrap_or(80).into(),
        protocol: protocol.into(),
        parsed_from_check: true,
    })
}

/// Binds the sockets.
///
/// # Errors
/// Fails when an address cannot be used; the text names it.
pub fn bind(addresses: &[SocketAddr]) -> io::Result<Vec<StdListener>> {
    let bind = |address| {
        backend::listen::tcp(address).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot serve Envoy proxies at {address}: {error}; see ports.grpc, ports.grpc_tls and ports.grpc_fallback"),
            )
        })
    };
    backend::listen::addresses(addresses).into_iter().map(bind).collect()
}
