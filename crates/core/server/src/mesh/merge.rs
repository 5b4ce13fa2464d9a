//! Merging of config entries into proxies and gateways (`?merge-central-config`).

use std::sync::Arc;

use model::{EntryKind, NodeService, merge_central_config};
use state::View;

use super::graph::Entries;
use crate::acl::Caller;
use crate::acl::mesh::can_read_service;
use crate::request::Answer;

/// Adds the service defaults and the proxy defaults to the proxies and gateways in a result. Settings of an instance
/// take precedence. The defaults of a service that the caller cannot read are left out.
pub(crate) fn merge(view: &View, caller: &Caller, response: &mut Answer) {
    let entries = Entries::of(view);
    match response {
        Answer::ServiceNodes(rows) => rows.iter_mut().for_each(|row| merge_service(&entries, caller, &mut row.service)),
        Answer::Health(rows) => {
            Arc::make_mut(rows).iter_mut().for_each(|row| merge_service(&entries, caller, &mut row.service));
        }
        _ => {}
    }
}

fn merge_service(entries: &Entries<'_>, caller: &Caller, service: &mut Arc<NodeService>) {
    let destination = if service.is_gateway() { Some(service.service.clone()) } else { service.mesh_destination() };
    let Some(destination) = destination.filter(|_| !service.kind.is_empty()) else { return };
    let own = entries.get(EntryKind::ServiceDefaults, &destination).filter(|own| can_read_service(caller, &own.name));
    let all = entries.get(EntryKind::ProxyDefaults, "global");
    let (own, all) = (own.map(|own| &own.fields), all.map(|all| &all.fields));
    let service = Arc::make_mut(service);
    service.proxy = model::proxy_json(merge_central_config(&service.proxy, own, all));
}
