//! Merging of config entries into proxies and gateways (`?merge-central-config`).

use std::sync::Arc;

use model::entry::ServiceDefaults;
use model::{NodeService, merge_central_config};
use state::View;

use crate::acl::Caller;
use crate::acl::mesh::can_read_service;
use crate::cost::{Excess, Repetition, weight};
use crate::request::Rows;

/// Adds the service defaults and the proxy defaults to the proxies and gateways in a result.
/// Settings of an instance take precedence. The defaults of a service that the caller cannot read
/// are left out.
pub(crate) fn merge(view: &View, caller: &Caller, response: &mut Rows) -> Result<(), Excess> {
    let mut repetition = Repetition::default();
    let mut merge = |service| merge_service(view, caller, service, &mut repetition);
    match response {
        Rows::ServiceNodes(rows) => rows.iter_mut().try_for_each(|row| merge(&mut row.service)),
        Rows::Health(rows) => {
            Arc::make_mut(rows).iter_mut().try_for_each(|row| merge(&mut row.service))
        }
        _ => Ok(()),
    }
}

fn merge_service(
    view: &View,
    caller: &Caller,
    service: &mut Arc<NodeService>,
    repetition: &mut Repetition,
) -> Result<(), Excess> {
    let destination = if service.is_gateway() {
        Some(service.service.clone())
    } else {
        service.mesh_destination()
    };
    let Some(destination) = destination.filter(|_| !service.kind.is_empty()) else { return Ok(()) };
    let own = view.entry(&destination).filter(|_| can_read_service(caller, &destination));
    let (no_own, no_global) = Default::default();
    let (own, global): (&ServiceDefaults, _) =
        (own.unwrap_or(&no_own), view.entry("global").unwrap_or(&no_global));
    // Each upstream is compared with all overrides, and copies the defaults.
    let upstreams = own.upstream_config.as_ref();
    let each = upstreams.map_or(0, |it| it.overrides.len() as u64 + weight(&it.defaults));
    repetition.add(each * service.proxy.upstreams.len() as u64)?;
    let merged = merge_central_config(&service.proxy, own, global).proxy;
    repetition.add(weight(&merged).saturating_sub(weight(&service.proxy)))?;
    Arc::make_mut(service).proxy = merged.into();
    Ok(())
}
