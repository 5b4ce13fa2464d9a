//! Merging of config entries into proxies and gateways, for `?merge-central-config` and for
//! `/v1/agent/service/:id`. Settings of an instance take precedence. The defaults of a service that
//! the caller cannot read are left out.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::entry::{ProxyDefaults, ServiceDefaults};
use model::protection::setting;
use model::{NodeService, ServiceName, Upstream, merge_central_config};
use state::View;

use crate::acl::Caller;
use crate::acl::mesh::can_read_service;
use crate::cost::{Excess, Repetition, weight};
use crate::request::{RequestError, Rows};

/// Adds the service defaults and the proxy defaults to the proxies and gateways in a result.
pub(crate) fn rows(view: &View, caller: &Caller, response: &mut Rows) -> Result<(), Excess> {
    let mut repetition = Repetition::default();
    let global = view.entry("global");
    let mut merge = |service: &mut Arc<NodeService>| {
        merge(caller, service, global, |name| view.entry(name), &mut repetition)
    };
    match response {
        Rows::ServiceNodes(rows) => rows.iter_mut().try_for_each(|row| merge(&mut row.service)),
        Rows::Health(rows) => {
            Arc::make_mut(rows).iter_mut().try_for_each(|row| merge(&mut row.service))
        }
        Rows::NodeServices(Some(node)) => node.services.values_mut().try_for_each(merge),
        _ => Ok(()),
    }
}

/// Returns the names of the `service-defaults` entries that [`one`] needs.
#[must_use]
pub fn services(caller: &Caller, service: &NodeService) -> BTreeSet<String> {
    let upstreams = service.proxy.upstreams.iter().filter(|it| is_own_service(it));
    let names = upstreams.map(|it| it.destination_name.clone());
    let names = names.chain(destination(service).map(|name| name.to_string()));
    names.filter(|name| can_read_service(caller, name)).collect()
}

/// Adds the defaults to one proxy or gateway. `defaults` looks up a `service-defaults` entry.
///
/// # Errors
/// Fails if the result would be too large.
pub fn one<'a>(
    caller: &Caller,
    service: &mut Arc<NodeService>,
    global: Option<&ProxyDefaults>,
    defaults: impl Fn(&str) -> Option<&'a ServiceDefaults>,
) -> Result<(), RequestError> {
    Ok(merge(caller, service, global, defaults, &mut Repetition::default())?)
}

/// Returns the service whose defaults apply to a proxy or gateway.
fn destination(service: &NodeService) -> Option<ServiceName> {
    if service.is_gateway() {
        return Some(service.service.clone());
    }
    service.mesh_destination().filter(|_| !service.kind.is_empty())
}

/// Returns whether the config entries of this cluster describe an upstream.
fn is_own_service(upstream: &Upstream) -> bool {
    upstream.destination_type != "prepared_query" && upstream.destination_peer.is_empty()
}

fn merge<'a>(
    caller: &Caller,
    service: &mut Arc<NodeService>,
    global: Option<&ProxyDefaults>,
    defaults: impl Fn(&str) -> Option<&'a ServiceDefaults>,
    repetition: &mut Repetition,
) -> Result<(), Excess> {
    let Some(destination) = destination(service) else { return Ok(()) };
    let own = defaults(&destination).filter(|_| can_read_service(caller, &destination));
    let (no_own, no_global) = Default::default();
    let (own, global) = (own.unwrap_or(&no_own), global.unwrap_or(&no_global));
    // Each upstream is compared with all overrides, and copies the defaults.
    let upstreams = own.upstream_config.as_ref();
    let each = upstreams.map_or(0, |it| it.overrides.len() as u64 + weight(&it.defaults));
    repetition.add(each * service.proxy.upstreams.len() as u64)?;
    let mut merged = merge_central_config(&service.proxy, own, global).proxy;
    repetition.add(weight(&merged).saturating_sub(weight(&service.proxy)))?;
    // Our proxies take these two values from the discovery chain, but others read them here.
    let default_protocol = setting(&global.config, "protocol");
    for upstream in &mut merged.upstreams {
        if upstream.mesh_gateway.mode.is_empty() {
            let mode = setting(&setting(&upstream.config, "mesh_gateway"), "Mode");
            upstream.mesh_gateway.mode =
                mode.as_str().unwrap_or(&merged.mesh_gateway.mode).to_owned();
            repetition.add(upstream.mesh_gateway.mode.len() as u64)?;
        }
        let name = &upstream.destination_name;
        if is_own_service(upstream)
            && can_read_service(caller, name)
            && setting(&upstream.config, "protocol").is_null()
        {
            let protocol =
                defaults(name).map(|it| it.protocol.as_str()).filter(|it| !it.is_empty());
            if let Some(protocol) = protocol.or(default_protocol.as_str()) {
                repetition.add(protocol.len() as u64)?;
                upstream.config.set("protocol", protocol);
            }
        }
    }
    Arc::make_mut(service).proxy = merged.into();
    Ok(())
}
