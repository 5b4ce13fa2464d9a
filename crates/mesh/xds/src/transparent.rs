//! Transparent mode: the kernel redirects all connections of a service to its proxy, which chooses
//! the upstream by the address that the service has dialed.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::identity;
use std::net::IpAddr;

use model::entry::{MutualTlsMode, ProxyDefaults};
use model::{EntryKind, Intention, IntentionRule, IntentionSide, Json, ProxySettings};

use crate::dialing::{self, DialedChain, Dialing};
use crate::document::{Addresses, AllDefaults, Content};
use crate::envoy::{self, CONNECT_TIMEOUT, extension, outbound_tls, with_protocol_of_caller};
use crate::inputs::{InputKey, Inputs};
use crate::limits::RESULTS_PART;
use crate::meter::{self, Part};
use crate::snapshot::{Dialed, Snapshot};
use crate::{cluster_names, external, filters, targets};

/// Default port to which outgoing connections are redirected.
pub const OUTBOUND_PORT: u16 = 15_001;
/// Name of the listener for outgoing connections.
pub(crate) const LISTENER: &str = "outbound_listener";
/// Cluster of the destinations outside of the mesh.
pub(crate) const OUTSIDE: &str = "original-destination";
const DEFAULTS: InputKey = InputKey::ConfigEntries { kind: EntryKind::ServiceDefaults };

/// Returns the inputs of a transparent proxy.
pub(crate) fn inputs(snapshot: &Snapshot<'_>) -> Vec<InputKey> {
    let mut keys =
        vec![InputKey::ServiceNames, InputKey::VirtualIps, snapshot.outgoing_key(), DEFAULTS];
    if snapshot.inputs.has(&snapshot.outgoing_key()) {
        keys.extend(
            candidates(snapshot).into_iter().map(|service| InputKey::Addresses { service }),
        );
        keys.extend(external::inputs(snapshot));
    }
    keys
}

/// Returns what the proxy needs of all `service-defaults`; `None` if they are not known.
pub(crate) fn all_defaults(inputs: &Inputs) -> Option<&AllDefaults> {
    let Content::Defaults(all) = inputs.content(&DEFAULTS)? else { return None };
    Some(all)
}

/// Returns a test for the services that intentions let the proxy call. The destinations enforce
/// them; this only saves resources.
pub(crate) fn allowed<'s>(snapshot: &'s Snapshot<'_>) -> impl Fn(&str) -> bool + 's {
    let intentions = snapshot.outgoing_intentions();
    move |service| intentions.as_ref().is_none_or(|all| may_call(snapshot, all, service))
}

/// Returns the services that the proxy may call.
fn candidates(snapshot: &Snapshot<'_>) -> Vec<String> {
    let is_allowed = allowed(snapshot);
    let registered = snapshot.service_names();
    let known: BTreeSet<String> = registered.iter().map(|it| it.to_lowercase()).collect();
    let others = virtual_ips(snapshot.inputs).iter().filter(|(key, _)| !known.contains(*key));
    // Sorted together, so that the listener does not change when a service loses its last instance.
    let all: BTreeSet<&String> =
        registered.iter().chain(others.map(|(_, (name, _))| name)).collect();
    all.into_iter().filter(|it| is_allowed(it)).cloned().collect()
}

/// Returns whether the intentions from the proxy's service allow any call to a service.
pub(crate) fn may_call(snapshot: &Snapshot<'_>, intentions: &[Intention], service: &str) -> bool {
    meter::compare(intentions.len());
    let decides = |it: &&Intention| {
        !it.dry_run
            && it.source_peer.is_empty()
            && it.covers(IntentionSide::Destination, "default", service)
    };
    let deciding = intentions.iter().find(decides);
    deciding.map_or(snapshot.proxy.allows_by_default, |it| it.rule() != IntentionRule::Deny)
}

/// Returns the services with virtual addresses by their names in lower case; none if not known.
pub(crate) fn virtual_ips(inputs: &Inputs) -> &BTreeMap<String, (String, IpAddr)> {
    static NONE: BTreeMap<String, (String, IpAddr)> = BTreeMap::new();
    if let Some(Content::VirtualIps(all)) = inputs.content(&InputKey::VirtualIps) {
        all
    } else {
        &NONE
    }
}

/// Returns whether the agent has no memory for the addresses of some service. Then any address that
/// the servers have not allocated could be one of them.
pub(crate) fn lacks_addresses(inputs: &Inputs) -> bool {
    inputs.too_large().any(|key| {
        matches!(key, InputKey::ServiceNames | InputKey::Addresses { .. }) || *key == DEFAULTS
    })
}

/// Returns the services that the proxy recognizes. An address belongs to one of them, and addresses
/// from the servers come first.
pub(crate) fn dialed(snapshot: &Snapshot<'_>) -> Vec<Dialed> {
    let global: ProxyDefaults = snapshot.inputs.entry(&InputKey::ProxyDefaults);
    let with_addresses = |service: String| {
        let key = InputKey::Addresses { service: service.clone() };
        let Content::Addresses(addresses) = snapshot.inputs.content(&key)? else { return None };
        meter::charge(3 * size_of::<IpAddr>() * addresses.len());
        Some((service, addresses))
    };
    let services: Vec<(String, &Addresses)> =
        candidates(snapshot).into_iter().filter_map(with_addresses).collect();
    let mut taken = BTreeSet::new();
    let mut claim = |addresses: &BTreeSet<IpAddr>| -> Vec<IpAddr> {
        addresses.iter().copied().filter(|address| taken.insert(*address)).collect()
    };
    let claim_allocated = |(service, addresses): &(String, &Addresses)| {
        let listed = virtual_ips(snapshot.inputs).get(&service.to_lowercase());
        claim(&addresses.allocated.iter().copied().chain(listed.map(|(_, ip)| *ip)).collect())
    };
    let allocated: Vec<Vec<IpAddr>> = services.iter().map(claim_allocated).collect();
    // Any service can name any address, so none may win.
    let shared = claimed_twice(services.iter().map(|(_, it)| &it.of_platform));
    let mut all = Vec::new();
    for ((service, addresses), mut virtual_addresses) in services.into_iter().zip(allocated) {
        let (contested, uncontested): (Vec<_>, Vec<_>) = claim(&addresses.of_platform)
            .into_iter()
            .partition(|it| snapshot.lacks_addresses || shared.contains(it));
        virtual_addresses.extend(uncontested);
        let are_direct = global.transparent_proxy.dialed_directly
            || all_defaults(snapshot.inputs)
                .is_some_and(|it| it.dialed_directly.contains(&service.to_lowercase()));
        let direct = if are_direct { &addresses.instances } else { &addresses.dialed_directly };
        let instances = if snapshot.lacks_addresses { Vec::new() } else { claim(direct) };
        if !virtual_addresses.is_empty() || !instances.is_empty() || !contested.is_empty() {
            all.push(Dialed { service, virtual_addresses, instances, contested });
        }
    }
    all
}

/// Returns the addresses that are in more than one of the sets.
fn claimed_twice<'a>(claims: impl Iterator<Item = &'a BTreeSet<IpAddr>>) -> BTreeSet<IpAddr> {
    let mut seen = BTreeSet::new();
    claims.flatten().copied().filter(|address| !seen.insert(*address)).collect()
}

/// Returns the port for the outgoing connections of a proxy with these settings (`Proxy` of its
/// registration).
#[must_use]
pub fn outbound_port(settings: &ProxySettings) -> u16 {
    u16::try_from(settings.transparent_proxy.outbound_listener_port)
        .ok()
        .filter(|port| *port > 0)
        .unwrap_or(OUTBOUND_PORT)
}

/// Returns whether connections to unknown addresses pass unchanged.
pub(crate) fn may_leave_mesh(snapshot: &Snapshot<'_>) -> bool {
    let enforcer = snapshot.enforcer(&snapshot.settings);
    !snapshot.mesh.transparent_proxy.mesh_destinations_only
        && !snapshot.lacks_addresses
        && snapshot.inputs.invalid_entry().is_none()
        && enforcer.blocks_upstream(&Json::Null, false).is_none()
}

fn direct_cluster(snapshot: &Snapshot<'_>, service: &str) -> String {
    format!("passthrough~{}", snapshot.server_name("", service, &snapshot.proxy.datacenter))
}

/// Returns the chains for the addresses of a service.
fn chains_of(snapshot: &Snapshot<'_>, dialed: &Dialed) -> Vec<DialedChain> {
    let Dialed { service, virtual_addresses, instances, contested } = dialed;
    let chain = |kind: &str, addresses: &[IpAddr], filters| {
        let dialings = Vec::from_iter(addresses.iter().copied().map(Dialing::Address));
        let name = format!("{kind}~{service}");
        (!dialings.is_empty()).then_some(DialedChain { name, filters, dialings })
    };
    let upstream = snapshot.upstream(service);
    let routed = upstream.and_then(|it| filters::upstream_filters(snapshot, it));
    let may_connect =
        snapshot.enforcer(&snapshot.settings).blocks_upstream(&Json::Null, false).is_none();
    let direct = upstream.filter(|it| may_connect && it.blocked_by.is_none()).map(|_| {
        let statistics =
            format!("upstream.{service}.default.default.{}", snapshot.proxy.datacenter);
        filters::outbound_connections(snapshot, &statistics, &direct_cluster(snapshot, service))
    });
    let all = [
        chain("contested", contested, None),
        chain("virtual", virtual_addresses, routed),
        chain("instances", instances, direct),
    ];
    all.into_iter().flatten().collect()
}

/// Returns the listener for outgoing connections; `None` unless the proxy is transparent.
pub(crate) fn listener(snapshot: &Snapshot<'_>) -> Option<Json> {
    let dialed = snapshot.dialed.as_ref()?.iter();
    let mut parts = external::chains(snapshot);
    parts.extend(dialed.map(|it| Part::new(&it.service, move || chains_of(snapshot, it))));
    let bytes = |all: &Vec<DialedChain>| all.iter().map(DialedChain::bytes).sum();
    let chains = Vec::from_iter(Part::results(&parts, RESULTS_PART, identity, bytes));
    // The addresses of an omitted service must not be taken for those outside of the mesh.
    let may_leave = may_leave_mesh(snapshot) && chains.len() == parts.len();
    let port = outbound_port(&snapshot.settings.proxy).into();
    let mut found = envoy::listener(LISTENER, "127.0.0.1", port, "OUTBOUND", &[]);
    let outside =
        || filters::outbound_connections(snapshot, &format!("upstream.{OUTSIDE}"), OUTSIDE);
    found["default_filter_chain"] = json!({"filters": may_leave.then(outside)});
    restore_destination(&mut found);
    dialing::add_chains(&mut found, chains.into_iter().flatten().collect());
    Some(found)
}

fn restore_destination(listener: &mut Json) {
    let message = "envoy.extensions.filters.listener.original_dst.v3.OriginalDst";
    listener["listener_filters"] = json!([extension("original_dst", message, json!({}))]);
}

/// Lets callers without a certificate dial the port of the service itself, if its `MutualTLSMode`
/// is `permissive`. Returns that port.
pub(crate) fn admit_plain_callers(snapshot: &Snapshot<'_>, listener: &mut Json) -> Option<i64> {
    let port = Some(snapshot.settings.proxy.local_service_port)
        .filter(|port| *port > 0 && *port != snapshot.bind_port());
    let is_permissive = snapshot.dialed.is_some()
        && snapshot.settings.mutual_tls_mode == Some(MutualTlsMode::Permissive);
    let port = port.filter(|_| is_permissive && snapshot.blocks_callers().is_none())?;
    let proxy = filters::tcp_proxy(
        snapshot,
        "permissive_public_listener",
        cluster_names::local_name(snapshot),
    );
    let filters: Vec<Json> =
        filters::connection_limit(&snapshot.settings).into_iter().chain([proxy]).collect();
    if let Some(chains) = listener["filter_chains"].as_array_mut() {
        chains.push(json!({"filter_chain_match": {"destination_port": port}, "filters": filters}));
    }
    restore_destination(listener);
    Some(port)
}

/// Returns the clusters that connect to the address that the service has dialed.
pub(crate) fn clusters<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Part<'s, Json>> {
    let Some(dialed) = &snapshot.dialed else { return Vec::new() };
    let cluster = |name: &str| {
        let timeout = CONNECT_TIMEOUT;
        json!({"name": name, "type": "ORIGINAL_DST", "lb_policy": "CLUSTER_PROVIDED", "connect_timeout": timeout})
    };
    let direct = move |service: &str| {
        let mut found = cluster(&direct_cluster(snapshot, service));
        let datacenter = &snapshot.proxy.datacenter;
        let name = snapshot.server_name("", service, datacenter);
        let uri = snapshot.uri(service, datacenter);
        found["transport_socket"] = outbound_tls(&snapshot.mesh, &name, &[uri]);
        found["circuit_breakers"] =
            snapshot.upstream(service).map(|it| targets::limits(&it.config.limits)).into();
        vec![found]
    };
    let dialed = dialed.iter().filter(|it| !it.instances.is_empty());
    let outside = move || vec![with_protocol_of_caller(cluster(OUTSIDE))];
    let outside = may_leave_mesh(snapshot).then(|| Part::new(OUTSIDE, outside));
    dialed.map(|it| Part::new(&it.service, move || direct(&it.service))).chain(outside).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_two_services_belongs_to_neither() {
        let address = |last| IpAddr::from([10, 0, 0, last]);
        let claims = [[1, 2], [2, 3]].map(|all| BTreeSet::from(all.map(address)));
        assert_eq!(claimed_twice(claims.iter()), [address(2)].into());
    }
}
