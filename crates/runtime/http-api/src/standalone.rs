//! Agent without a cluster, for tests of the HTTP API and for fuzzing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use backend::acl_resolver::AclResolver;
use http_api::agent::{AgentContext, Identity, StatGroups};
use http_api::control::{ControlHandle, ControlRequest};
use http_api::{HttpState, Limits};
use local::events::Events;
use local::{LocalAgent, LocalSettings};
use model::{Node, TextMap};
use rpc::directory::Directory;
use rpc::pool::ConnectionPool;
use rpc::router::Router;
use serf::join::Resolver;
use serf::{Admission, Pool, PoolConfig};

/// Agent without servers and client ports.
pub struct StandaloneAgent {
    /// State of its HTTP API.
    pub state: Arc<HttpState>,
    /// Receiver of its control requests.
    pub control: tokio::sync::mpsc::Receiver<ControlRequest>,
}

impl StandaloneAgent {
    /// Starts the agent, with gossip on a free port of the loopback interface.
    pub async fn start() -> Self {
        let node = Node { node: "n1".into(), meta: Some(TextMap::new()), ..Node::default() };
        let settings = LocalSettings {
            node,
            script_checks: false,
            local_script_checks: true,
            check_update_interval: Duration::from_secs(300),
            check_output_max_size: 16,
            discard_check_output: false,
            ..LocalSettings::default()
        };
        let local =
            LocalAgent::open(settings, None, &[], &[], None).await.expect("nothing to load");
        let lan = Pool::start(alone()).await.expect("loopback can be bound");
        let (control, queue) = ControlHandle::channel();
        let connections = ConnectionPool::for_tests();
        let directory = Directory::new(connections.clone(), None);
        let identity = Identity {
            datacenter: "dc1".to_owned(),
            node_name: "n1".to_owned(),
            node_id: "an-id".to_owned(),
            server: false,
            xds_port: -1,
            xds_tls_port: -1,
        };
        let context = AgentContext {
            leader_reported: Default::default(),
            events: Events::new(lan.clone(), local.clone(), connections.admission().clone()),
            local,
            sharing: None,
            inspector: inspection::Inspector {
                lan: lan.clone(),
                connections: connections.clone(),
                directory: directory.clone(),
                client_data_dir: None,
            },
            resolver: Resolver::new(lan.local().addr.port()),
            lan,
            wan: None,
            wan_resolver: Resolver::new(8302),
            control,
            identity,
            debug_config: Arc::new(serde_json::json!({}).into()),
            more_stats: Box::new(StatGroups::new),
        };
        let backend = Backend::new(Arc::new(Router::new("dc1", connections, directory)));
        let state = HttpState {
            acl_resolver: AclResolver::off(backend.clone()),
            backend,
            agent: Arc::new(context),
            datacenter: "dc1".to_owned(),
            domain: "consul".to_owned(),
            metrics_proxy: None,
            node_name: "n1".into(),
            cache: Arc::default(),
            query_cache: backend::query_cache::QueryCache::default(),
            compressor: http_api::Compressor::default(),
            use_cache: true,
            discovery_stale_ms_max: None,
            has_mesh: false,
            has_peering: true,
            default_intention_allow: None,
            leaf_certificates: Arc::new(backend::leaf_certificates::LeafCertCache::new(
                "dc1".to_owned(),
            )),
            proxies: Arc::default(),
            translate_wan_addresses: false,
            has_coordinates: true,
            pretty_always: false,
            dns: None,
            ui: None,
            audit: None,
            limits: Limits::default(),
            policy: http_api::Policy::default(),
        };
        Self { state: Arc::new(state), control: queue }
    }
}

/// Returns the configuration of a pool on a free loopback port without other members.
fn alone() -> PoolConfig {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    PoolConfig {
        name: "n1".to_owned(),
        bind: any,
        advertise: any,
        tags: [("role".to_owned(), "node".to_owned())].into(),
        timing: gossip::Timing::lan(),
        seed: 1,
        snapshot: None,
        rejoins_after_leave: false,
        admission: Admission::Any,
        networks: Vec::new(),
        encryption: None,
    }
}
