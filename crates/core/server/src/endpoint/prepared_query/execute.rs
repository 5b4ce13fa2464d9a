//! Execution of a prepared query in a single place: the local datacenter, or a datacenter or
//! cluster peer as a failover target.

use std::sync::Arc;

use model::{CheckServiceNode, PreparedQuery, QueryExecution, ServiceName, ServiceQuery};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use state::{Instance, View};

use super::resolve;
use crate::acl::{Caller, visibility};
use crate::endpoint::matching::{TagSelection, has_meta};
use crate::limits::NEAREST_SEARCHED_MAX;
use crate::mesh::sameness;
use crate::mesh::workers::is_worker;
use crate::near::Near;
use crate::request::{ExecuteQuery, QuerySource, RequestError, Rows, ServeQuery};

/// Executes the query with this ID or name. The instances are shuffled with `seed`, and then sorted
/// by distance if requested.
pub(in crate::endpoint) fn execute(
    view: &View,
    caller: &Caller,
    wanted: &ExecuteQuery,
    datacenter: &str,
) -> Result<Rows, RequestError> {
    let PreparedQuery { mut service, dns, .. } = resolve(view, &wanted.id_or_name)?;
    if let Some(first) = sameness::members(view, &service.sameness_group).into_iter().next() {
        service.peer = first;
    }
    let mut nodes: Vec<CheckServiceNode> =
        instances(view, caller, &service, service.connect || wanted.connect)
            .into_iter()
            .map(|instance| instance.row())
            .collect();
    let mut rng = SmallRng::seed_from_u64(wanted.seed);
    nodes.shuffle(&mut rng);
    let near = near(view, &service, &wanted.query_source);
    let near = visibility::origin(view, caller, &near);
    nodes = Near::new(view, near).sort(nodes, |row| &row.node.node);
    put_first(&mut nodes, near);
    if wanted.limit > 0 {
        nodes.truncate(wanted.limit);
    }
    let ServiceQuery { service, peer: peer_name, .. } = service;
    let datacenter = datacenter.to_owned();
    Ok(Rows::Execution(QueryExecution { service, nodes, dns, datacenter, peer_name, failovers: 0 }))
}

/// Executes a query that failed over to this datacenter or to one of its peers. The instances are
/// shuffled with `seed`, because their distance from the client is unknown.
pub(in crate::endpoint) fn serve(
    view: &View,
    caller: &Caller,
    wanted: &ServeQuery,
    datacenter: &str,
) -> Rows {
    let found = instances(view, caller, &wanted.service, wanted.service.connect);
    let mut nodes: Vec<CheckServiceNode> =
        found.into_iter().map(|instance| instance.row()).collect();
    nodes.shuffle(&mut SmallRng::seed_from_u64(wanted.seed));
    if wanted.limit > 0 {
        nodes.truncate(wanted.limit);
    }
    let ServiceQuery { service, peer: peer_name, .. } = wanted.service.clone();
    let datacenter = datacenter.to_owned();
    Rows::Execution(QueryExecution {
        service,
        nodes,
        datacenter,
        peer_name,
        ..QueryExecution::default()
    })
}

fn instances<'a>(
    view: &'a View,
    caller: &Caller,
    wanted: &'a ServiceQuery,
    connect: bool,
) -> Vec<&'a Arc<Instance>> {
    let name = ServiceName::new(&wanted.service);
    let imported = || view.imported_service(&wanted.peer, &name);
    let all: Vec<&Arc<Instance>> = match (wanted.peer.is_empty(), connect) {
        (true, true) => view.mesh_instances_of(&name).filter(|it| !is_worker(it)).collect(),
        (true, false) => view.instances_of(&name).collect(),
        (false, true) => imported().into_iter().flat_map(|found| &found.mesh_instances).collect(),
        (false, false) => imported().into_iter().flat_map(|found| &found.instances).collect(),
    };
    // Permissions apply to all imported services together.
    let is_visible = |instance: &&Arc<Instance>| {
        !wanted.peer.is_empty() || visibility::can_read_instance(caller, instance)
    };
    let tags = TagSelection::with_negations(wanted.tags.as_deref().unwrap_or_default());
    let is_wanted = |it: &&Arc<Instance>| tags.matches(&it.service.tags) && wants(wanted, it);
    all.into_iter().filter(is_visible).filter(is_wanted).collect()
}

fn wants(wanted: &ServiceQuery, instance: &Instance) -> bool {
    let ignored = wanted.ignore_check_ids.as_deref().unwrap_or_default();
    let row = instance.row();
    let mut checks = row.checks.iter().filter(|check| !ignored.contains(&check.check_id));
    let is_healthy = checks
        .all(|check| if wanted.only_passing { check.is_passing() } else { !check.is_critical() });
    let none = model::TextMap::new();
    is_healthy
        && has_meta(row.node.meta.as_ref(), wanted.node_meta.as_ref().unwrap_or(&none))
        && has_meta(row.service.meta.as_ref(), wanted.service_meta.as_ref().unwrap_or(&none))
}

/// Returns the node from which distances are measured; empty if there is none. The request takes
/// precedence over the query.
fn near(view: &View, service: &ServiceQuery, query_source: &QuerySource) -> String {
    let near =
        if query_source.near.is_empty() { service.near.as_str() } else { &query_source.near };
    match near {
        "_agent" => query_source.agent.to_string(),
        "_ip" => {
            let node =
                view.nodes_at(&query_source.ip).next().filter(|_| !query_source.ip.is_empty());
            node.map(|node| node.node.to_string()).unwrap_or_default()
        }
        name => name.to_owned(),
    }
}

/// Moves the given node to the front if it is one of the nearest.
fn put_first(nodes: &mut [CheckServiceNode], near: &str) {
    let first = nodes.iter().take(NEAREST_SEARCHED_MAX);
    if let Some(at) = first
        .into_iter()
        .position(|row| !near.is_empty() && row.node.node.eq_ignore_ascii_case(near))
    {
        nodes.swap(0, at);
    }
}
