//! Merging of config entries into proxies and gateways (`?merge-central-config`).

use std::sync::Arc;

use model::{NodeService, merge_central_config};
use state::View;

use crate::acl::Caller;
use crate::acl::mesh::can_read_service;
use crate::request::Rows;

/// Adds the service defaults and the proxy defaults to the proxies and gateways in a result.
/// Settings of an instance take precedence. The defaults of a service that the caller cannot read
/// are left out.
pub(crate) fn merge(view: &View, caller: &Caller, response: &mut Rows) {
    match response {
        Rows::ServiceNodes(rows) => {
            rows.iter_mut().for_each(|row| merge_service(view, caller, &mut row.service));
        }
        Rows::Health(rows) => {
            Arc::make_mut(rows)
                .iter_mut()
                .for_each(|row| merge_service(view, caller, &mut row.service));
        }
        _ => {}
    }
}

fn merge_service(view: &View, caller: &Caller, service: &mut Arc<NodeService>) {
    let destination = if service.is_gateway() {
        Some(service.service.clone())
    } else {
        service.mesh_destination()
    };
    let Some(destination) = destination.filter(|_| !service.kind.is_empty()) else { return };
    let own = view
        .entry(&destination)
        .filter(|_| can_read_service(caller, &destination))
        .cloned()
        .unwrap_or_default();
    let all = view.entry("global").cloned().unwrap_or_default();
    let service = Arc::make_mut(service);
    service.proxy = merge_central_config(&service.proxy, &own, &all).proxy.into();
}
