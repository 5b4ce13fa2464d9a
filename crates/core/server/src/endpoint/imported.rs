//! Catalog and health queries for services that were imported over a peering.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filter::Filter;
use model::{HealthCheck, NodeServices, TextMap};
use state::{Instance, Source, Table, View};

use super::matching::has_meta;
use super::{catalog, health};
use crate::filter_rows::{CheckRow, NodeRow, ServiceInstanceRow};
use crate::request::{ErrorKind, Query, RequestError, Rows};

/// Returns the data that the result depends on.
pub(super) fn source<'a>(peer: &'a str, query: &'a Query) -> Source<'a> {
    match query {
        Query::ServiceNodes { service, .. }
        | Query::ServiceHealth { service, .. }
        | Query::MeshNodes { service, .. }
        | Query::MeshHealth { service, .. } => Source::Imported(peer, service),
        _ => Source::Tables(&[Table::ImportedServices]),
    }
}

/// Returns an error for queries that are not about the catalog or health.
pub(super) fn check(query: &Query) -> Result<(), RequestError> {
    match query {
        Query::ServiceNodes { .. }
        | Query::ServiceHealth { .. }
        | Query::MeshNodes { .. }
        | Query::MeshHealth { .. }
        | Query::IngressHealth { .. }
        | Query::AllHealth { .. }
        | Query::ServiceChecks { .. }
        | Query::NodeChecks { .. }
        | Query::ChecksInState { .. }
        | Query::NodeServices { .. }
        | Query::Services { .. }
        | Query::Nodes { .. } => Ok(()),
        _ => Err(refused()),
    }
}

fn refused() -> RequestError {
    let text = "?peer is available for the services, nodes and checks that a peer exports; ask the other cluster for \
                anything else";
    RequestError::new(ErrorKind::BadRequest, text)
}

/// Returns the result of a query; empty if the peering or the service is unknown. Rows are not
/// sorted by distance, because imported nodes have no coordinates.
pub(super) fn rows(
    view: &View,
    peer: &str,
    query: &Query,
    filter: Option<&Filter>,
) -> Result<Rows, RequestError> {
    let plain = |service: &str| {
        view.imported_service(peer, service).into_iter().flat_map(|found| &found.instances)
    };
    let mesh = |service: &str| {
        view.imported_service(peer, service).into_iter().flat_map(|found| &found.mesh_instances)
    };
    let no_meta = &TextMap::new();
    Ok(match query {
        Query::ServiceNodes { service, tags, meta, .. } => {
            catalog::service_nodes(plain(service), tags, meta, filter, usize::MAX)
        }
        Query::MeshNodes { service, tags, meta, .. } => {
            catalog::service_nodes(mesh(service), tags, meta, filter, usize::MAX)
        }
        Query::ServiceHealth { service, tags, passing, meta, .. } => health::rows(
            plain(service),
            &health::InstanceSelection::new(tags, *passing, meta, filter),
        ),
        Query::MeshHealth { service, tags, passing, meta, .. } => health::rows(
            mesh(service),
            &health::InstanceSelection::new(tags, *passing, meta, filter),
        ),
        Query::AllHealth { tags, passing, meta } => {
            let wanted = health::InstanceSelection::new(tags, *passing, meta, filter);
            health::rows(all(view, peer, meta), &wanted)
        }
        // Gateways are not exported.
        Query::IngressHealth { .. } => Rows::Health(Arc::default()),
        Query::ServiceChecks { service, .. } => checks(plain(service), filter, |_| true),
        Query::NodeChecks { node } => {
            checks(all(view, peer, no_meta), filter, |check| is_on(&check.node, node))
        }
        Query::ChecksInState { state, meta, .. } => {
            checks(all(view, peer, meta), filter, |check| {
                state == "any" || check.status.as_str() == state
            })
        }
        Query::NodeServices { node } => {
            let found: Vec<_> =
                all(view, peer, no_meta).filter(|it| is_on(&it.node.node, node)).collect();
            Rows::NodeServices(found.first().map(|first| {
                NodeServices {
                    node: Arc::clone(&first.node),
                    services: found
                        .iter()
                        .map(|it| (it.service.id.to_string(), Arc::clone(&it.service)))
                        .collect(),
                }
            }))
        }
        Query::Nodes { meta, .. } => nodes(view, peer, meta, filter),
        Query::Services { meta } => services(view, peer, meta, filter),
        _ => return Err(refused()),
    })
}

fn all<'a>(
    view: &'a View,
    peer: &'a str,
    meta: &'a TextMap,
) -> impl Iterator<Item = &'a Arc<Instance>> {
    let instances = view.imported_services(peer).flat_map(|imported| &imported.instances);
    instances.filter(|instance| has_meta(instance.node.meta.as_ref(), meta))
}

fn is_on(name: &str, node: &str) -> bool {
    name.eq_ignore_ascii_case(node)
}

fn checks<'a>(
    instances: impl Iterator<Item = &'a Arc<Instance>>,
    filter: Option<&Filter>,
    is_wanted: impl Fn(&HealthCheck) -> bool,
) -> Rows {
    let checks =
        instances.flat_map(|instance| Vec::from_iter(instance.row().checks.iter().cloned()));
    let wanted = checks
        .filter(|check| is_wanted(check) && filter.is_none_or(|it| it.matches(&CheckRow(check))));
    Rows::Checks(wanted.collect())
}

fn nodes(view: &View, peer: &str, meta: &TextMap, filter: Option<&Filter>) -> Rows {
    let wanted = all(view, peer, meta).map(|instance| &instance.node);
    let wanted = wanted.filter(|node| filter.is_none_or(|filter| filter.matches(&NodeRow(node))));
    let by_name: BTreeMap<&str, _> =
        wanted.map(|node| (node.node.as_str(), Arc::clone(node))).collect();
    Rows::Nodes(by_name.into_values().collect())
}

fn services(view: &View, peer: &str, meta: &TextMap, filter: Option<&Filter>) -> Rows {
    let mut tags_by_name: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for instance in all(view, peer, meta) {
        if filter.is_none_or(|filter| filter.matches(&ServiceInstanceRow(&catalog::flat(instance))))
        {
            let tags = tags_by_name.entry(instance.service.service.to_string()).or_default();
            tags.extend(instance.service.tags.iter().cloned());
        }
    }
    Rows::Services(
        tags_by_name.into_iter().map(|(name, tags)| (name, tags.into_iter().collect())).collect(),
    )
}
