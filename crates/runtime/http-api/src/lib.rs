//! The HTTP API.
//!
//! `listener` accepts connections, `routes` contains the route table, `dispatch` builds the router
//! from it, and each group of endpoints has one file with its handlers. Handlers convert a request
//! to a [`server::request::Request`], send it through the [`Backend`] and return the JSON response
//! unchanged. This crate does not access the store or Raft; only the agent endpoints use gossip and
//! local registrations.

mod accept;
mod acl;
mod admission;
pub mod agent;
mod audit_log;
mod authorize;
mod autopilot;
mod budgets;
mod cached;
mod catalog;
mod forwarding;

pub mod control;
mod coordinate;
pub mod decode;
mod diagnosis;
mod dispatch;
mod escape;
mod event;
pub mod extract;
mod gzip;
mod health;
mod history;
pub mod host_info;
mod internal;
mod keyring;
mod kv;
pub mod limits;
mod listener;
mod mesh;
mod metrics_proxy;
mod migration;
mod openapi;
mod operator;
mod parameters;
pub mod path;
mod peering;
pub mod policy;
mod prepared_query;
mod pretty;
mod profile;
mod properties;
mod query;
mod redirect;
pub mod reply;
mod request_log;
mod routes;
mod session;
mod snapshot;
mod sockets;
#[cfg(test)]
mod standalone;
mod status;
mod stream;
mod tenancy;
mod traffic;
mod txn;
mod ui;
mod unsent;
mod wan_addresses;

// `lone` uses this name for the crate, because the fuzz targets include the same file.
#[cfg(test)]
extern crate self as http_api;

use std::sync::Arc;

use backend::Backend;
use backend::acl_resolver::AclResolver;
use backend::cache::ResponseCache;
use backend::leaf_certificates::LeafCertCache;
use backend::query_cache::QueryCache;
use model::NodeName;
use telemetry::audit::Audit;
use xds_server::Proxies;

pub use agent::AgentContext;
pub use dispatch::Api;
pub use gzip::Compressor;
pub use limits::Limits;
pub use listener::serve;
pub use metrics_proxy::MetricsProxy;
pub use policy::Policy;
pub use routes::{parameters_of, table};
pub use sockets::{BindError, Listener, bind, bind_unix};
pub use stream::StreamSource;
pub use ui::{Ui, UiSettings};

/// Shared state of the handlers.
pub struct HttpState {
    /// Connection to the servers.
    pub backend: Backend,
    /// State of the agent for its own endpoints.
    pub agent: Arc<AgentContext>,
    /// ACL resolution and tokens of this agent.
    pub acl_resolver: AclResolver,
    /// Datacenter of this agent.
    pub datacenter: String,
    /// DNS domain without a trailing dot.
    pub domain: String,
    /// Node name of this agent, for `?near=_agent`.
    pub node_name: NodeName,
    /// Cache of responses for `?cached`.
    pub cache: Arc<ResponseCache>,
    /// Cache of executed prepared queries for `?cached`.
    pub query_cache: QueryCache,
    /// Compression of responses, with its cache.
    pub compressor: Compressor,
    /// Enable `?cached`.
    pub use_cache: bool,
    /// Maximum age of the state, in milliseconds, for catalog and health requests without a
    /// consistency mode; `None` requires the leader's state.
    pub discovery_stale_ms_max: Option<u64>,
    /// True if the service mesh is enabled on this agent. If not, the servers may still support it.
    pub has_mesh: bool,
    /// True if peering with other clusters is enabled.
    pub has_peering: bool,
    /// This agent's own default for connections without a matching intention; see
    /// [`server::request::acl::Defaults::allows_calls`].
    pub default_intention_allow: Option<bool>,
    /// Cache of leaf certificates requested through this agent.
    pub leaf_certificates: Arc<LeafCertCache>,
    /// Envoy proxies connected to this agent.
    pub proxies: Arc<Proxies>,
    /// Return WAN addresses for other datacenters.
    pub translate_wan_addresses: bool,
    /// Enable `/v1/coordinate`.
    pub has_coordinates: bool,
    /// Indent all JSON responses, as in development mode.
    pub pretty_always: bool,
    /// DNS server, if enabled.
    pub dns: Option<Arc<dns_server::Current>>,
    /// Web UI, if enabled.
    pub ui: Option<Ui>,
    /// Metrics for the web UI, if configured.
    pub metrics_proxy: Option<MetricsProxy>,
    /// Audit log, if enabled.
    pub audit: Option<Arc<Audit>>,
    /// Configurable limits.
    pub limits: Limits,
    /// Rules from the configuration that apply to all requests.
    pub policy: Policy,
}
