//! Listeners of `api-gateway` entries. The entries `http-route` and `tcp-route` name the listeners
//! they belong to.
//!
//! `hosts` divides the host names between listeners. `connections` serves TCP and TLS listeners.
//! `requests` collects the rules for the `virtual_hosts`: `access` has the requirements of a rule,
//! and `rules` turns it into routes of Envoy with `conditions`, `actions` and `cors`.
//! `protections` extends the requirements of a rule to the rules that take its requests.

mod access;
mod actions;
mod backends;
mod conditions;
mod connections;
mod cors;
mod hosts;
mod protections;
mod requests;
mod rules;
mod teams;
mod virtual_hosts;

use std::collections::BTreeMap;

use model::entry::{
    ApiGateway, ApiListener, ListenerProtocol, ListenerTls, Reference, TlsParameters,
};
use model::{ConfigEntry, EntryKind, Json, is_default};

pub(crate) use self::access::{CLAIMS_FILTER, own_condition};
use self::hosts::ListenerHosts;
pub(crate) use self::teams::foreign_target;
use self::virtual_hosts::HostTable;
use crate::envoy::{ServerTls, parameters_of, secret, tls_parameters};
use crate::gateway::{self, Destination, Detail, GatewayListener, Traffic};
use crate::inputs::InputKey;
use crate::meter;
use crate::snapshot::Snapshot;

/// Returns the services and mirrors of all routes.
pub(crate) fn destinations(snapshot: &Snapshot<'_>) -> Vec<Destination> {
    let defaults = gateway::entry::<ApiGateway>(snapshot).defaults;
    let kinds = [EntryKind::HttpRoute, EntryKind::TcpRoute].into_iter();
    let routes = kinds.flat_map(|kind| snapshot.inputs.routes(kind));
    let own = routes.filter(|it| it.is_bound(&snapshot.service, None));
    let with_defaults = |it: &Destination| {
        meter::charge(it.bytes());
        it.clone().with_defaults(defaults.as_ref())
    };
    own.flat_map(|it| &it.destinations).map(with_defaults).collect()
}

/// Returns the certificates that the listeners use.
pub(crate) fn certificates(gateway: &ApiGateway) -> Vec<(EntryKind, String)> {
    gateway
        .listeners
        .iter()
        .flat_map(|listener| &listener.tls.certificates)
        .filter_map(certificate)
        .collect()
}

fn certificate(reference: &Reference) -> Option<(EntryKind, String)> {
    Some((reference.certificate_kind()?, reference.name.clone()))
}

fn headers_kb_max(listener: &ApiListener) -> Option<u64> {
    listener.max_request_headers_kb.filter(|limit| *limit > 0)
}

/// Returns the listeners for Envoy. HTTP listeners that accept the same connections become one, in
/// which the host name of a request distinguishes them. A TLS listener becomes one for each server
/// name.
pub(crate) fn listeners(snapshot: &Snapshot<'_>, detail: Detail) -> Vec<GatewayListener> {
    let gateway: ApiGateway = gateway::entry(snapshot);
    let hosts = ListenerHosts::new(&gateway);
    let mut groups: BTreeMap<usize, Vec<&ApiListener>> = BTreeMap::new();
    for (listener, owner) in gateway.listeners.iter().zip(gateway.connection_owners()) {
        groups.entry(owner).or_default().push(listener);
    }
    let mut tables = BTreeMap::new();
    if detail == Detail::WithRoutes {
        let mut bindings = requests::bindings(snapshot, &gateway, &hosts);
        for (owner, members) in groups.iter().filter(|(at, _)| gateway.listeners[**at].is_http()) {
            let bindings = bindings.remove(owner).unwrap_or_default();
            tables.insert(*owner, HostTable::new(bindings, hosts.reserved(members)));
        }
    }
    let mut virtual_hosts = virtual_hosts::of_tables(tables);
    let mut all = Vec::new();
    for (owner, members) in groups {
        let first = &gateway.listeners[owner];
        let listener = |host_name: Option<String>, traffic, refused: Option<&'static str>| {
            let is_passthrough = first.protocol == ListenerProtocol::Tls && first.tls.is_empty();
            let tls =
                if is_passthrough { Ok(None) } else { server_tls(snapshot, &first.tls, &gateway) };
            GatewayListener {
                name: first.name.clone(),
                port: first.port,
                host_names: Vec::from_iter(host_name),
                blocked_by: tls.as_ref().err().copied().or(refused),
                tls: tls.unwrap_or_default(),
                traffic,
                headers_kb_max: members.iter().copied().filter_map(headers_kb_max).min(),
            }
        };
        if first.is_http() {
            let hosts = virtual_hosts.remove(&owner);
            let guards = requests::filters(snapshot, &members);
            let traffic = Traffic::Requests { guards, hosts: hosts.unwrap_or_default() };
            all.push(listener(gateway.server_name(first), traffic, None));
        } else {
            let chains = connections::chains(snapshot, &gateway, first, &hosts).into_iter();
            all.extend(chains.map(|it| listener(it.server_name, it.traffic, it.refused)));
        }
    }
    all
}

/// Returns the TLS settings of a listener, or the setting that it cannot serve.
fn server_tls(
    snapshot: &Snapshot<'_>,
    own: &ListenerTls,
    gateway: &ApiGateway,
) -> Result<Option<ServerTls>, &'static str> {
    let ListenerTls { certificates: references, sds, max_version, min_version, cipher_suites } =
        own.clone();
    // Envoy would keep using a certificate whose entry was deleted.
    let exists = |(kind, name): &(EntryKind, String)| {
        let key = InputKey::ConfigEntry { kind: *kind, name: name.clone() };
        meter::scope(|| snapshot.inputs.read::<ConfigEntry>(&key).is_some(), |_| 0)
    };
    let entries = references.iter().filter_map(certificate).filter(exists);
    let mut certificates: Vec<Json> =
        entries.map(|(kind, name)| secret(&gateway::secret_name(kind, &name))).collect();
    if certificates.is_empty() || sds.is_some() {
        certificates = Vec::from_iter(gateway::external_certificate(&[
            sds.as_ref(),
            gateway.tls.sds.as_ref(),
        ])?);
    }
    let own = TlsParameters {
        tls_min_version: min_version,
        tls_max_version: max_version,
        cipher_suites,
        ecdh_curves: Vec::new(),
    };
    if certificates.is_empty() {
        let asks_for_tls = !references.is_empty() || !is_default(&own) || gateway.tls.enabled;
        return if asks_for_tls { Err("TLS without Certificates") } else { Ok(None) };
    }
    Ok(Some(ServerTls {
        certificates,
        parameters: tls_parameters(&[own, parameters_of(&gateway.tls)]),
    }))
}
