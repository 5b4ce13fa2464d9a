//! Services that are exported to other clusters, from the `exported-services` config entry, and services that other
//! clusters export to this one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filter::{Filter, Leaf, Row};
use model::{EntryKind, Json, WILDCARD};
use serde::Serialize;
use state::{Imported, View};

use super::entry_rules::list;
use super::graph::text;
use super::sameness;

/// Row of `/v1/exported-services`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExportedService {
    /// Name of the service.
    pub service: String,
    /// Clusters that can use the service.
    pub consumers: Consumers,
}

/// Clusters that can use a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Consumers {
    /// Names of the peers, sorted.
    pub peers: Vec<String>,
}

impl Row for ExportedService {
    fn any(&self, path: &[String], test: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
        match path.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["Service"] => test(Leaf::Text(&self.service)),
            ["Consumers", "Peers"] => test(Leaf::Texts(&self.consumers.peers)),
            _ => test(Leaf::Missing),
        }
    }
}

/// Returns the exported services by name. A wildcard includes all services in the catalog except proxies, gateways and
/// the servers.
#[must_use]
pub fn exported_services(view: &View) -> Vec<ExportedService> {
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let entry = view.config_entries_of(EntryKind::ExportedServices).next();
    let services = entry.and_then(|entry| entry.fields.get("Services")).and_then(Json::as_array);
    for service in services.into_iter().flatten() {
        let peers: BTreeSet<String> = list(service, "Consumers").iter().flat_map(|it| peers_of(view, it)).collect();
        let names = match text(service, "Name") {
            WILDCARD => view.ordinary_services(),
            name => vec![name.to_owned()],
        };
        for name in names {
            found.entry(name).or_default().extend(peers.iter().cloned());
        }
    }
    let row = |(service, peers): (String, BTreeSet<String>)| ExportedService {
        service,
        consumers: Consumers { peers: peers.into_iter().collect() },
    };
    found.into_iter().map(row).collect()
}

/// Returns whether [`exported_services`] has a service for a peer, without listing all services.
pub(crate) fn is_exported(view: &View, service: &str, peer: &str) -> bool {
    let entry = view.config_entries_of(EntryKind::ExportedServices).next();
    let rows = entry.and_then(|entry| entry.fields.get("Services")?.as_array()).into_iter().flatten();
    let covers =
        |name: &str| if name == WILDCARD { view.is_ordinary(service) } else { model::same_name(name, service) };
    let mut consumers = rows.filter(|row| covers(text(row, "Name"))).flat_map(|row| list(row, "Consumers"));
    consumers.any(|consumer| peers_of(view, consumer).iter().any(|name| name == peer))
}

/// Returns the peers of a consumer, which is either a peer or a sameness group.
fn peers_of(view: &View, consumer: &Json) -> Vec<String> {
    let group = text(consumer, "SamenessGroup");
    if group.is_empty() {
        return vec![text(consumer, "Peer").to_owned()];
    }
    sameness::members(view, group).into_iter().filter(|peer| !peer.is_empty()).collect()
}

/// Returns the rows that match a filter.
pub(super) fn filtered(view: &View, filter: Option<&Filter>) -> Vec<ExportedService> {
    let mut rows = exported_services(view);
    rows.retain(|row| filter.is_none_or(|filter| filter.matches(row)));
    rows
}

/// Row of `/v1/imported-services`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ImportedService {
    /// Name of the service.
    service: String,
    /// Name of the peering.
    source_peer: String,
}

impl Row for ImportedService {
    fn any(&self, path: &[String], test: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
        match path.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["Service"] => test(Leaf::Text(&self.service)),
            ["SourcePeer"] => test(Leaf::Text(&self.source_peer)),
            _ => test(Leaf::Missing),
        }
    }
}

/// Returns the services that peers export to this cluster, by name and peer.
pub(super) fn imported(view: &View, filter: Option<&Filter>) -> Vec<ImportedService> {
    let row = |imported: &Arc<Imported>| ImportedService {
        service: imported.service.service.to_string(),
        source_peer: imported.service.peer.clone(),
    };
    let rows = view.peerings().flat_map(|peering| view.imported_services(&peering.name)).map(row);
    let mut rows: Vec<_> = rows.filter(|row| filter.is_none_or(|filter| filter.matches(row))).collect();
    rows.sort_unstable();
    rows
}
