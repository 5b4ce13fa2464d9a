//! Gossip tags of agents, and the list of servers derived from them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use config::Config;
use gossip::{Member, Status};
use model::{AgentMember, MemberStatus, NodeName, ServerId, version};
use rpc::directory::KnownServer;
use tokio::time::Instant;
use verdict::reload::{self, ReloadReport};
use verdict::sync::{self, SyncReport, SyncReports};

/// Tag with the port for connections from peered clusters.
const PEERS_TAG: &str = "grpc_tls_port";

/// Tag with the address for these connections, if it is not the address of the member.
const PEERS_ADDRESS_TAG: &str = "grpc_tls_addr";

/// Tag that replaces `role` on the servers of a migration.
const ROLE_TAG: &str = "concord_role";

/// Tag with the ID of a server's Raft cluster. Servers without data lack it.
pub const CLUSTER_TAG: &str = "concord_cluster";

/// Tag with the identity of a server's data, which a restore carries into another Raft cluster.
pub const DATA_TAG: &str = "concord_data";

/// Value of [`DATA_TAG`] on a server that keeps its data in memory, and loses it with each restart.
pub const DATA_IN_MEMORY: &str = "memory";

/// Tag with the start of the ID of a Raft cluster that an operator has joined with client agents.
pub const JOINED_TAG: &str = "concord_join";

/// Tag of the servers that serve the client agents of Consul.
const CONSUL_CLIENTS_TAG: &str = "consul_clients";

/// Kind of agent in a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentKind {
    /// Server of Concord.
    Server,
    /// Client agent of Concord.
    Client,
    /// Server of Consul.
    ConsulServer,
    /// Client agent of Consul.
    ConsulClient,
}

/// Returns the kind of a member; `None` if it is no agent.
#[must_use]
pub fn kind(member: &Member) -> Option<AgentKind> {
    match (role(member), gossip::is_concord(tag(member, "build"))) {
        ("consul", true) => Some(AgentKind::Server),
        ("node", true) => Some(AgentKind::Client),
        ("consul", false) => Some(AgentKind::ConsulServer),
        ("node", false) => Some(AgentKind::ConsulClient),
        _ => None,
    }
}

fn role(member: &Member) -> &str {
    member.tags.get(ROLE_TAG).unwrap_or_else(|| tag(member, "role"))
}

/// Returns the tags of this agent in the LAN pool. A server that follows Consul has the role of a
/// client agent there, because Consul would add a server to its Raft configuration.
#[must_use]
pub fn lan_tags(config: &Config, node_id: &str) -> BTreeMap<String, String> {
    let mut tags = tags(config, node_id);
    if config.migration.is_some()
        && let Some(role) = tags.insert("role".to_owned(), "node".to_owned())
    {
        tags.insert(ROLE_TAG.to_owned(), role);
    }
    if config.serves_consul_clients {
        tags.insert(CONSUL_CLIENTS_TAG.to_owned(), "1".to_owned());
    }
    tags
}

/// Returns whether a server follows Consul, or has taken over from it.
#[must_use]
pub fn is_migrating(member: &Member) -> bool {
    member.tags.get(ROLE_TAG).is_some()
}

/// Returns whether a member serves the client agents of Consul.
#[must_use]
pub fn serves_consul_clients(member: &Member) -> bool {
    tag(member, CONSUL_CLIENTS_TAG) == "1"
}

/// Returns the tags of this agent, compatible with Consul's agents.
#[must_use]
pub fn tags(config: &Config, node_id: &str) -> BTreeMap<String, String> {
    let mut tags = BTreeMap::new();
    let mut set = |key: &str, value: String| tags.insert(key.to_owned(), value);
    set("dc", config.datacenter.clone());
    set("id", node_id.to_owned());
    set("segment", String::new());
    set("vsn", "2".to_owned());
    set("vsn_min", "2".to_owned());
    set("vsn_max", "3".to_owned());
    set("build", format!("{}:", version::CONSUL_API_VERSION));
    set("acls", u8::from(config.acl.enabled).to_string());
    if config.server {
        set("role", "consul".to_owned());
        set("port", config.ports.server.to_string());
        set("raft_vsn", "3".to_owned());
        set("ft_fs", "1".to_owned());
        if let Some(port) = config.ports.serf_wan {
            set("wan_join_port", port.to_string());
        }
        if let Some(address) = config.xds.addrs.first() {
            set("grpc_port", address.port().to_string());
        }
        if let Some(address) = config.peering.addrs.first() {
            set(PEERS_TAG, address.port().to_string());
            if config.advertise_addr_wan != config.advertise_addr {
                set(PEERS_ADDRESS_TAG, config.advertise_addr_wan.to_string());
            }
        }
        if config.non_voting_server {
            set("nonvoter", "1".to_owned());
            set("read_replica", "1".to_owned());
        }
        if config.tls.internal_rpc.has_identity() {
            set("use_tls", "1".to_owned());
        }
        if config.bootstrap || config.bootstrap_expect == 1 {
            set("bootstrap", "1".to_owned());
        }
        if config.bootstrap_expect > 1 {
            set("expect", config.bootstrap_expect.to_string());
        }
    } else {
        set("role", "node".to_owned());
        if !config.advertise_reconnect_timeout.is_zero() {
            set(
                gossip::RECONNECT_TIMEOUT_TAG,
                model::format_duration(config.advertise_reconnect_timeout),
            );
        }
    }
    tags
}

/// Returns the servers of a datacenter from the member list. `previous` provides the time of their
/// last status change.
#[must_use]
pub fn known_servers(
    members: &[Arc<Member>],
    datacenter: &str,
    previous: &[KnownServer],
    now: Instant,
) -> Vec<KnownServer> {
    members
        .iter()
        .filter(|member| kind(member) == Some(AgentKind::Server) && tag(member, "dc") == datacenter)
        .filter_map(|member| {
            let id = tag(member, "id");
            let port: u16 = tag(member, "port").parse().ok()?;
            let status = status(member.status);
            let before =
                previous.iter().find(|server| *server.id == *id && server.status == status);
            (!id.is_empty()).then(|| KnownServer {
                id: ServerId::new(id),
                name: NodeName::new(&*member.name),
                address: SocketAddr::new(member.addr.ip(), port),
                status,
                expect: if tag(member, "bootstrap") == "1" {
                    1
                } else {
                    tag(member, "expect").parse().unwrap_or(0)
                },
                version: tag(member, "build").split(':').next().unwrap_or_default().to_owned(),
                is_non_voter: tag(member, "nonvoter") == "1" || tag(member, "read_replica") == "1",
                takes_tls: tag(member, "use_tls") == "1",
                since: before.map_or(now, |server| server.since),
            })
        })
        .collect()
}

/// Returns the ID of the Raft cluster that a server announces. `members` is sorted by name.
#[must_use]
pub fn cluster_of<'m>(members: &'m [Arc<Member>], server: &KnownServer) -> Option<&'m str> {
    member_of(members, server)?.tags.get(CLUSTER_TAG)
}

/// Returns the member of a server. `members` is sorted by name.
#[must_use]
pub fn member_of<'m>(members: &'m [Arc<Member>], server: &KnownServer) -> Option<&'m Member> {
    let index = members.binary_search_by(|it| (*it.name).cmp(server.name.as_str())).ok()?;
    Some(&*members[index])
}

/// Returns an encoded report of a member. The failure of a member supersedes its reports.
pub(crate) fn report_tag<'a>(member: &'a Member, name: &str) -> Option<&'a str> {
    member.tags.get(name).filter(|tag| !tag.is_empty() && member.status == Status::Alive)
}

/// Returns the report of a live agent that cannot write to the catalog.
#[must_use]
pub fn sync_report(member: &Member) -> Option<SyncReport> {
    report_tag(member, sync::TAG).map(SyncReport::from_tag)
}

/// Returns the result of the last reload of a live agent.
#[must_use]
pub fn reload_report(member: &Member) -> ReloadReport {
    report_tag(member, reload::TAG).map(ReloadReport::from_tag).unwrap_or_default()
}

/// Returns the reports of all live agents that cannot write to the catalog, or may be unable to.
#[must_use]
pub fn sync_reports(members: &[Arc<Member>]) -> SyncReports {
    let mut reports: SyncReports =
        members.iter().filter_map(|member| Some((&*member.name, sync_report(member)?))).collect();
    let alive = members.iter().filter(|member| member.status == Status::Alive);
    reports.doubt_silent(alive.map(|member| &*member.name));
    reports
}

/// Returns the address on which a server accepts peered clusters; `None` if it accepts none.
#[must_use]
pub fn peering_address(member: &Member) -> Option<SocketAddr> {
    let ip = tag(member, PEERS_ADDRESS_TAG).parse().unwrap_or_else(|_| member.addr.ip());
    Some(SocketAddr::new(ip, tag(member, PEERS_TAG).parse().ok()?))
}

/// Returns the tag `build` of each running server of Consul, which starts with its version.
pub fn consul_builds(members: &[Arc<Member>]) -> impl Iterator<Item = &str> {
    let servers = members.iter().filter(|member| kind(member) == Some(AgentKind::ConsulServer));
    let running = servers.filter(|member| status(member.status) == MemberStatus::Alive);
    running.map(|member| tag(member, "build"))
}

/// Returns the value of a member's tag, or an empty string if it is missing.
#[must_use]
pub fn tag<'a>(member: &'a Member, key: &str) -> &'a str {
    member.tags.get(key).unwrap_or_default()
}

/// Converts a member status to the type of the API.
#[must_use]
pub fn status(status: Status) -> MemberStatus {
    match status {
        Status::Alive => MemberStatus::Alive,
        Status::Leaving => MemberStatus::Leaving,
        Status::Left => MemberStatus::Left,
        Status::Failed => MemberStatus::Failed,
    }
}

/// Converts a member to the format of `/v1/agent/members`.
#[must_use]
pub fn agent_member(member: &Member) -> AgentMember {
    let [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur] =
        member.versions.0;
    let mut tags: BTreeMap<_, _> =
        member.tags.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    for name in [CLUSTER_TAG, DATA_TAG, JOINED_TAG] {
        tags.remove(name);
    }
    tags.remove(sync::TAG);
    tags.remove(reload::TAG);
    if let Some(role) = tags.remove(ROLE_TAG) {
        tags.insert("role".to_owned(), role);
    }
    AgentMember {
        name: member.name.to_string(),
        addr: member.addr.ip().to_string(),
        port: member.addr.port(),
        tags,
        status: status(member.status).number(),
        protocol_min,
        protocol_max,
        protocol_cur,
        delegate_min,
        delegate_max,
        delegate_cur,
    }
}
