//! Information about this agent for `/v1/agent/self` and `consul info`, and its node entry in the
//! catalog.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use backend::tokens::Tokens;
use client::dial::Reach;
use client::tls::TlsSettings;
use config::Config;
use gossip::Status;
use http_api::AgentContext;
use http_api::agent::{Identity, StatGroups};
use http_api::control::ControlHandle;
use local::events::Events;
use local::{LocalAgent, LocalSettings};
use model::version::CONSUL_API_VERSION;
use model::{Json, Node, NodeId, NodeName, TextMap, format_duration};
use raft::node::RaftNode;
use raft::settings::raft_times;
use serde_json::json;
use serf::Pool;
use serf::join::Resolver;
use serf::member_tags::{self, AgentKind};

/// WAN port of other agents, if this agent has none.
const WAN_PORT: u16 = 8302;

/// Returns the settings for local registrations.
pub(crate) fn local_settings(config: &Config, id: &NodeId, tokens: Arc<Tokens>) -> LocalSettings {
    let lan = config.advertise_addr.to_string();
    let wan = config.advertise_addr_wan.to_string();
    let family = |address: &IpAddr| if address.is_ipv4() { "ipv4" } else { "ipv6" };
    let mut tagged_addresses: TextMap = config
        .other_addresses
        .iter()
        .map(|(tag, ip)| ((*tag).to_owned(), ip.to_string()))
        .collect();
    tagged_addresses.extend([
        ("lan".to_owned(), lan.clone()),
        (format!("lan_{}", family(&config.advertise_addr)), lan.clone()),
        ("wan".to_owned(), wan.clone()),
        (format!("wan_{}", family(&config.advertise_addr_wan)), wan),
    ]);
    let mut meta = config.node_meta.clone();
    meta.insert(Node::AGENT_META_KEY.to_owned(), String::new());
    meta.insert("consul-version".to_owned(), CONSUL_API_VERSION.to_owned());
    LocalSettings {
        node: Node {
            id: id.clone(),
            node: NodeName::new(&config.node_name),
            address: lan,
            datacenter: config.datacenter.clone(),
            tagged_addresses: Some(tagged_addresses),
            meta: Some(meta),
            locality: config.locality.clone(),
            ..Node::default()
        },
        // Consul and Concord both create this directory when gossip starts.
        is_first_start: config.data_dir.as_ref().is_some_and(|dir| !dir.join("serf").exists()),
        script_checks: config.enable_script_checks,
        local_script_checks: config.enable_local_script_checks,
        check_update_interval: config.check_update_interval,
        check_output_max_size: config.check_output_max_size,
        discard_check_output: config.discard_check_output,
        sidecar_ports: config.ports.sidecars.map(|(first, last)| first..=last),
        expose_ports: config.ports.exposed.0..=config.ports.exposed.1,
        tokens,
        deregister_critical_after: config.check_deregister_critical_after,
        flap_half_life: config.check_flap_half_life,
        tracks_owners: config.track_service_owners,
        restricted_reach: Reach::Within(crate::sharing::targets(config)),
        restricts_remote_checks: config.agentless.restricts_remote_checks,
        check_tls: config.tls.for_checks.then(|| check_tls(&config.tls)),
    }
}

/// Returns the agent's certificates for checks over TLS.
pub(crate) fn check_tls(tls: &config::Tls) -> TlsSettings {
    TlsSettings {
        ca_file: tls.internal_rpc.ca_file.clone(),
        ca_path: tls.internal_rpc.ca_path.clone(),
        cert_file: tls.internal_rpc.cert_file.clone(),
        key_file: tls.internal_rpc.key_file.clone(),
        server_name: tls.server_name.clone(),
        ..TlsSettings::default()
    }
}

/// Parts of the agent that the `/v1/agent` endpoints use.
pub(crate) struct Handles<'a> {
    pub local: &'a Arc<LocalAgent>,
    pub sharing: Option<local::Sharing>,
    pub inspector: inspection::Inspector,
    pub wan: Option<Pool>,
    pub events: Arc<Events>,
    pub raft: Option<&'a RaftNode>,
    pub control: ControlHandle,
}

/// Returns the context of the `/v1/agent` endpoints.
pub(crate) fn context(config: &Config, rendered: Json, handles: Handles<'_>) -> Arc<AgentContext> {
    let Handles { local, sharing, inspector, wan, events, raft, control } = handles;
    let sources = StatSources {
        raft: raft.cloned(),
        lan: inspector.lan.clone(),
        wan: wan.clone(),
        has_acls: config.acl.enabled,
        bootstraps: (config.bootstrap && !config.dev_mode) || config.bootstrap_expect == 1,
    };
    Arc::new(AgentContext {
        local: local.clone(),
        sharing,
        lan: inspector.lan.clone(),
        inspector,
        wan,
        events,
        resolver: Resolver::new(config.ports.serf_lan),
        wan_resolver: Resolver::new(config.ports.serf_wan.unwrap_or(WAN_PORT)),
        control,
        leader_reported: Default::default(),
        identity: Identity {
            datacenter: config.datacenter.clone(),
            node_name: config.node_name.clone(),
            node_id: local.node().id.to_string(),
            server: config.server,
            xds_port: config.xds.addrs.first().map_or(-1, |address| address.port().into()),
            xds_tls_port: config
                .grpc_tls_addrs()
                .first()
                .map_or(-1, |address| address.port().into()),
        },
        debug_config: Arc::new(debug_config(config, rendered, &local.node().id).into()),
        more_stats: Box::new(move || more_stats(&sources)),
    })
}

/// Sources of the groups `consul` and `raft` of `consul info`.
struct StatSources {
    raft: Option<RaftNode>,
    lan: Pool,
    wan: Option<Pool>,
    has_acls: bool,
    bootstraps: bool,
}

/// Counts the datacenters with a server that has not left the WAN pool.
fn known_datacenters(wan: &Pool) -> usize {
    let members = wan.members();
    let names: BTreeSet<&str> = members
        .iter()
        .filter(|member| member.status != Status::Left)
        .map(|member| member_tags::tag(member, "dc"))
        .collect();
    names.len()
}

fn more_stats(sources: &StatSources) -> StatGroups {
    let StatSources { raft, lan, wan, has_acls, bootstraps } = sources;
    let mut groups = StatGroups::new();
    let mut consul = TextMap::new();
    let mut set = |key: &str, value: String| consul.insert(key.to_owned(), value);
    set("acl", if *has_acls { "enabled" } else { "disabled" }.to_owned());
    set("server", raft.is_some().to_string());
    match raft {
        Some(raft) => {
            let state = raft.leadership().current();
            set("bootstrap", bootstraps.to_string());
            set("known_datacenters", wan.as_ref().map_or(1, known_datacenters).to_string());
            set("leader", state.is_local.to_string());
            set(
                "leader_addr",
                state.leader.map(|(_, address)| address.to_string()).unwrap_or_default(),
            );
            groups.insert("raft".to_owned(), raft.stats());
        }
        None => {
            let servers = lan
                .members()
                .iter()
                .filter(|member| {
                    member.status == Status::Alive
                        && member_tags::kind(member) == Some(AgentKind::Server)
                })
                .count();
            set("known_servers", servers.to_string());
        }
    }
    groups.insert("consul".to_owned(), consul);
    groups
}

/// Adds values that only a running agent knows to the effective configuration.
fn debug_config(config: &Config, mut debug_config: Json, id: &NodeId) -> Json {
    debug_config["NodeID"] = json!(id);
    debug_config["Version"] = CONSUL_API_VERSION.into();
    debug_config["VersionPrerelease"] = "".into();
    // The default port may have been in use.
    if config.grpc_tls_addrs().is_empty() {
        debug_config["GRPCTLSPort"] = json!(-1);
        debug_config["GRPCTLSAddrs"] = json!([]);
    }
    debug_config["BuildDate"] = model::version::BUILD_DATE.into();
    debug_config["Revision"] = "".into();
    for (name, time) in raft_times(config.performance.raft_multiplier) {
        debug_config[name] = format_duration(time).into();
    }
    debug_config
}
