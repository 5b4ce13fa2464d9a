//! Merging of config entries into proxies and gateways (`?merge-central-config`).

use std::sync::Arc;

use model::{EntryKind, NodeService, merge_central_config};
use state::View;

use super::graph::Entries;
use crate::request::Answer;

/// Adds the service defaults and the proxy defaults to the proxies and gateways in a result. Settings of an instance
/// take precedence.
pub(crate) fn merge(view: &View, response: &mut Answer) {
    let entries = Entries::of(view);
    match response {
        Answer::ServiceNodes(rows) => rows.iter_mut().for_each(|row| merge_service(&entries, &mut row.service)),
        Answer::Health(rows) => {
            Arc::make_mut(rows).iter_mut().for_each(|row| merge_service(&entries, &mut row.service));
        }
        _ => {}
    }
}

fn merge_service(entries: &Entries<'_>, service: &mut Arc<NodeService>) {
    let destination = if service.is_gateway() { Some(service.service.clone()) } else { service.mesh_destination() };
    let Some(destination) = destination.filter(|_| !service.kind.is_empty()) else { return };
    let own = entries.get(EntryKind::ServiceDefaults, &destination);
    let all = entries.get(EntryKind::ProxyDefaults, "global");
    let (own, all) = (own.map(|own| &own.fields), all.map(|all| &all.fields));
    let service = Arc::make_mut(service);
    service.proxy = model::proxy_json(merge_central_config(&service.proxy, own, all));
}
