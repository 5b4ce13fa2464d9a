//! Context of the agent endpoints, created by the composition root.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use local::LocalAgent;
use local::events::Events;
use model::{Json, TextMap};
use parking_lot::Mutex;
use serf::Pool;
use serf::join::Resolver;

use crate::control::ControlHandle;

/// Groups of statistics by name, as shown by `consul info`.
pub type StatGroups = BTreeMap<String, TextMap>;

/// State of the agent for its endpoints.
pub struct AgentContext {
    /// Services and checks registered on this agent.
    pub local: Arc<LocalAgent>,
    /// Choice of the registrations that go to the cluster; only on servers with `shared_services`.
    pub sharing: Option<local::Sharing>,
    /// Members of the datacenter.
    pub lan: Pool,
    /// Pool of the servers of all datacenters; only on servers with WAN gossip.
    pub wan: Option<Pool>,
    /// Source of the report of this agent for a diagnosis.
    pub inspector: inspection::Inspector,
    /// Recent user events.
    pub events: Arc<Events>,
    /// Resolver for addresses to join.
    pub resolver: Resolver,
    /// Resolver for the WAN pool, which has a different default port.
    pub wan_resolver: Resolver,
    /// Handle for leave and reload requests.
    pub control: ControlHandle,
    /// Time of the last report from outside that the cluster has a leader.
    pub leader_reported: Mutex<Option<Instant>>,
    /// `Config` of `/v1/agent/self`.
    pub identity: Identity,
    /// `DebugConfig` of `/v1/agent/self`: the effective configuration without secrets. A reload
    /// updates it.
    pub debug_config: Arc<Mutex<Json>>,
    /// Additional statistics from the composition root: `consul` and, on servers, `raft`.
    pub more_stats: Box<dyn Fn() -> StatGroups + Send + Sync>,
}

/// Identity of the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Datacenter.
    pub datacenter: String,
    /// Node name.
    pub node_name: String,
    /// Node ID.
    pub node_id: String,
    /// True if the agent is a server.
    pub server: bool,
    /// Port that serves the configuration of Envoy proxies; -1 for none.
    pub xds_port: i32,
    /// The same port with TLS.
    pub xds_tls_port: i32,
}
