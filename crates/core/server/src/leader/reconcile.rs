//! Synchronization of the catalog's nodes with the members of the gossip pool.
//!
//! A live member is registered with a passing `serfHealth` check, a failed one is marked critical,
//! and one that has left or is unknown is deregistered. Nodes without `serfHealth` were registered
//! externally and are ignored. Only differences are written. Run this at the start of a leadership,
//! after member events and every minute.

use std::collections::HashSet;

use model::{
    AgentMember, CheckId, Deregistration, HealthCheck, MemberStatus, Node, NodeId, NodeName,
    NodeService, ObjectVerb, Registration, SERF_CHECK_ID, SERF_CHECK_NAME, ServiceId, ServiceName,
    Status, TextMap, TxnOp, valid,
};
pub use state::CONSUL_SERVICE;
use state::View;

use crate::request::Write;

const ALIVE: &str = "Agent alive and reachable";
const FAILED: &str = "Agent not live or unreachable";
const SILENT: &str =
    "Agent is not a member of the gossip pool, and does not answer the probes of the leader";

/// ID of the critical check that takes a silent node out of discovery. Unlike `serfHealth`, it ends
/// no sessions.
pub const SILENCE_CHECK_ID: &str = "serfProbe";

/// Returns the writes that synchronize the catalog with a member, which must be executed in order.
/// `own` is the leader's name. The leader is never deregistered, even if it is leaving.
#[must_use]
pub fn member_writes(
    view: &View,
    member: &AgentMember,
    own: &NodeName,
    datacenter: &str,
) -> Vec<Write> {
    if !is_ours(member, datacenter) || claims_external_node(view, member) {
        return Vec::new();
    }
    let is_alive = member.status == MemberStatus::Alive.number();
    let writes = [
        mark_replaced(view, member, datacenter),
        move_node(view, member),
        end_server_role(view, member, datacenter),
        update_status(view, member, own, datacenter),
        view.node(&member.name)
            .filter(|_| is_alive)
            .and_then(|it| end_silence(view, it, datacenter)),
    ];
    writes.into_iter().flatten().collect()
}

/// Returns the deregistrations of the agents' nodes that are not among the names of `members`.
#[must_use]
pub fn reap_absent<'a>(
    view: &View,
    members: impl Iterator<Item = &'a str>,
    own: &NodeName,
    datacenter: &str,
) -> Vec<Write> {
    let known: HashSet<String> =
        members.map(str::to_lowercase).chain([own.to_lowercase()]).collect();
    let absent = view.nodes().filter(|node| {
        !known.contains(&node.node.to_lowercase())
            && view.check(&node.node, SERF_CHECK_ID).is_some()
    });
    absent.map(|node| deregister(node, datacenter)).collect()
}

/// Returns the write that takes a node out of discovery but keeps its sessions, if it is necessary.
#[must_use]
pub fn mark_silent(view: &View, node: &Node, datacenter: &str) -> Option<Write> {
    (!is_marked_silent(view, node)).then(|| {
        let check = HealthCheck {
            check_id: CheckId::new(SILENCE_CHECK_ID),
            name: "Serf Probe Status".to_owned(),
            ..serf_check(&node.node, Status::Critical, SILENT)
        };
        register_check(node, check, datacenter)
    })
}

/// Returns the write that reverts [`mark_silent`], if it is necessary.
#[must_use]
pub fn end_silence(view: &View, node: &Node, datacenter: &str) -> Option<Write> {
    is_marked_silent(view, node).then(|| {
        Write::Deregister(Deregistration {
            node: node.node.clone(),
            datacenter: datacenter.to_owned(),
            check_id: CheckId::new(SILENCE_CHECK_ID),
            ..Deregistration::default()
        })
    })
}

fn is_marked_silent(view: &View, node: &Node) -> bool {
    view.check(&node.node, SILENCE_CHECK_ID).is_some_and(|check| check.service_id.is_empty())
}

/// Returns the write that the status of a member requires, if any.
fn update_status(
    view: &View,
    member: &AgentMember,
    own: &NodeName,
    datacenter: &str,
) -> Option<Write> {
    let node = view.node(&member.name);
    match MemberStatus::from_number(member.status)? {
        MemberStatus::Alive => register_alive(view, member, datacenter),
        MemberStatus::Failed => mark_failed(view, node?, datacenter),
        MemberStatus::Left if member.name == **own => None,
        MemberStatus::Left => node.map(|node| deregister(node, datacenter)),
        MemberStatus::Leaving => None,
    }
}

/// Returns whether a member is an agent of this datacenter.
fn is_ours(member: &AgentMember, datacenter: &str) -> bool {
    let is_agent = matches!(member.tags.get("role").map(String::as_str), Some("consul" | "node"));
    is_agent
        && member.tags.get("dc").is_some_and(|dc| dc == datacenter)
        && !model::agentless::is_shared_node(&member.name)
}

/// Returns whether a member has the name or the ID of a node that was registered externally. Gossip
/// needs no token, so it must not change such a node. The exception is a node that the member's
/// agent has registered itself, with its token.
fn claims_external_node(view: &View, member: &AgentMember) -> bool {
    let by_id = member
        .tags
        .get("id")
        .filter(|id| !id.is_empty())
        .and_then(|id| view.node_by_id(&NodeId::new(id)));
    let is_own = |node: &Node| {
        let is_agent =
            node.meta.as_ref().is_some_and(|meta| meta.contains_key(Node::AGENT_META_KEY));
        is_agent && node.node.eq_ignore_ascii_case(&member.name) && node.address == member.addr
    };
    let mut claimed = view.node(&member.name).into_iter().chain(by_id);
    claimed.any(|node| view.check(&node.node, SERF_CHECK_ID).is_none() && !is_own(node))
}

/// Marks a node critical if a new node has taken its name. The catalog reserves the names of
/// healthy nodes, and the failure of this one was not detected: if all servers lose their data at
/// the same time, there is no leader to detect it.
fn mark_replaced(view: &View, member: &AgentMember, datacenter: &str) -> Option<Write> {
    let node = view.node(&member.name)?;
    let id = member.tags.get("id")?;
    let is_alive = member.status == MemberStatus::Alive.number();
    let is_replaced = is_alive && !node.id.is_empty() && !node.id.eq_ignore_ascii_case(id);
    if is_replaced { mark_failed(view, node, datacenter) } else { None }
}

/// Updates the address of a node to the current one of its agent. The agent writes the same and
/// more when it synchronizes. The compare-and-set keeps the agent's record if it was written first,
/// because an incorrect record would remain for one or two minutes.
fn move_node(view: &View, member: &AgentMember) -> Option<Write> {
    let node = view
        .node(&member.name)
        .filter(|node| is_same_agent(node, member) && node.address != member.addr)?;
    let is_alive = member.status == MemberStatus::Alive.number();
    let moved = || Node {
        address: member.addr.clone(),
        tagged_addresses: tagged_addresses(node, &member.addr),
        ..Node::clone(node)
    };
    is_alive.then(|| Write::Txn(vec![TxnOp::Node { verb: ObjectVerb::Cas, node: moved() }]))
}

/// Removes the service `consul` from a member that is no longer a server, as after a migration.
/// Agents leave this service to the leader.
fn end_server_role(view: &View, member: &AgentMember, datacenter: &str) -> Option<Write> {
    let instance = view.instance(&member.name, CONSUL_SERVICE)?;
    let was_server = instance.service.meta.as_ref()?.contains_key("raft_version");
    (was_server && consul_service(member).is_none()).then(|| {
        Write::Deregister(Deregistration {
            node: instance.node.node.clone(),
            datacenter: datacenter.to_owned(),
            service_id: ServiceId::new(CONSUL_SERVICE),
            ..Deregistration::default()
        })
    })
}

fn is_same_agent(node: &Node, member: &AgentMember) -> bool {
    member.tags.get("id").is_some_and(|id| !id.is_empty() && node.id.eq_ignore_ascii_case(id))
}

/// Returns the tagged addresses of a node whose address has changed. Values that equal the old
/// address are replaced with the new one.
fn tagged_addresses(node: &Node, address: &str) -> Option<TextMap> {
    let mut tagged = node.tagged_addresses.clone()?;
    tagged
        .values_mut()
        .filter(|tagged| **tagged == node.address)
        .for_each(|tagged| address.clone_into(tagged));
    Some(tagged)
}

fn register_alive(view: &View, member: &AgentMember, datacenter: &str) -> Option<Write> {
    let id = NodeId::new(member.tags.get("id").map_or("", String::as_str));
    let node = view.node(&member.name);
    // The catalog would refuse such a member at each attempt.
    if !(id.is_empty() || valid::is_uuid(&id))
        || (node.is_none() && valid::name("", &member.name).is_err())
    {
        return None;
    }
    let service = consul_service(member);
    // The address is updated by a separate write.
    let is_node_right = node.is_some_and(|node| {
        is_same_agent(node, member) || (node.id == id && node.address == member.addr)
    });
    let is_service_right = service.as_ref().is_none_or(|service| {
        view.instance(&member.name, &service.id)
            .is_some_and(|instance| instance.service.is_same_definition(service))
    });
    let name = node
        .filter(|_| is_node_right)
        .map_or_else(|| NodeName::from(member.name.as_str()), |node| node.node.clone());
    let is_alive = view.check(&member.name, SERF_CHECK_ID).is_some_and(|check| {
        check.status.as_str() == Status::Passing.as_str() && check.output == ALIVE
    });
    if is_node_right && is_service_right && is_alive {
        return None;
    }
    let registration = Registration {
        id,
        address: member.addr.clone(),
        datacenter: datacenter.to_owned(),
        // Keep what the agent registered for its node. The agent corrects it when it synchronizes.
        tagged_addresses: node.and_then(|node| tagged_addresses(node, &member.addr)),
        node_meta: node.and_then(|node| node.meta.clone()),
        locality: node.and_then(|node| node.locality.clone()),
        service,
        check: Some(serf_check(&name, Status::Passing, ALIVE)),
        checks: Vec::new(),
        // The agent may have registered its new node after this view was taken. Its record must not
        // be overwritten.
        skip_node_update: is_node_right || node.is_none(),
        node: name,
    };
    Some(registration.into())
}

fn mark_failed(view: &View, node: &Node, datacenter: &str) -> Option<Write> {
    let check = view.check(&node.node, SERF_CHECK_ID);
    if check.is_some_and(|check| check.is_critical() && check.output == FAILED) {
        return None;
    }
    Some(register_check(node, serf_check(&node.node, Status::Critical, FAILED), datacenter))
}

fn register_check(node: &Node, check: HealthCheck, datacenter: &str) -> Write {
    let registration = Registration {
        id: node.id.clone(),
        node: node.node.clone(),
        address: node.address.clone(),
        datacenter: datacenter.to_owned(),
        check: Some(check),
        skip_node_update: true,
        ..Registration::default()
    };
    registration.into()
}

fn deregister(node: &Node, datacenter: &str) -> Write {
    Write::Deregister(Deregistration {
        node: node.node.clone(),
        datacenter: datacenter.to_owned(),
        ..Deregistration::default()
    })
}

fn serf_check(node: &NodeName, status: Status, output: &str) -> HealthCheck {
    HealthCheck {
        node: node.clone(),
        check_id: CheckId::new(SERF_CHECK_ID),
        name: SERF_CHECK_NAME.to_owned(),
        status: status.into(),
        output: output.to_owned(),
        ..HealthCheck::default()
    }
}

/// Returns the instance of the `consul` service for a server; `None` for clients.
fn consul_service(member: &AgentMember) -> Option<NodeService> {
    let tag = |name: &str| member.tags.get(name).map_or("", String::as_str);
    if tag("role") != "consul" {
        return None;
    }
    let is_replica = member.tags.contains_key("nonvoter");
    let mut meta: TextMap = [
        ("non_voter", is_replica.to_string()),
        ("read_replica", is_replica.to_string()),
        ("raft_version", tag("raft_vsn").to_owned()),
        // Despite their names, these are the versions of the memberlist protocol below Serf.
        ("serf_protocol_current", member.protocol_cur.to_string()),
        ("serf_protocol_max", member.protocol_max.to_string()),
        ("serf_protocol_min", member.protocol_min.to_string()),
        ("version", tag("build").split(':').next().unwrap_or_default().to_owned()),
    ]
    .map(|(key, value)| (key.to_owned(), value))
    .into();
    let ports = ["grpc_port", "grpc_tls_port"].into_iter().filter(|name| !tag(name).is_empty());
    meta.extend(ports.map(|name| (name.to_owned(), tag(name).to_owned())));
    Some(NodeService {
        id: ServiceId::new(CONSUL_SERVICE),
        service: ServiceName::new(CONSUL_SERVICE),
        meta: Some(meta),
        port: tag("port").parse::<u16>().unwrap_or_default().into(),
        ..NodeService::default()
    })
}
