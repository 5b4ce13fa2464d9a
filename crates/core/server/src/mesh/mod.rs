//! Service mesh: config entries, discovery chains, intentions, and the public data of the Connect
//! CA.
//!
//! The `*_rules` modules validate single config entries, and `graph` validates them in
//! combination. `intentions` decides which services can connect, and `merge` adds config entries to
//! proxies.

mod access_log_rules;
mod balancer_rules;
mod chain_output;
mod entry_rules;
mod envoy_rules;
pub(crate) mod export_routing;
pub mod exports;
mod gateway_rules;
pub(crate) mod graph;
mod intention_output;
mod intentions;
pub mod merge;
mod policy_rules;
mod proxy_lists;
mod route_rules;
pub(crate) mod sameness;
pub(crate) mod views;
pub(crate) mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, UNIX_EPOCH};

use filter::Filter;
use model::entry::Protocol;
use model::{
    CaConfiguration, CaRoots, ChainResponse, EntryKind, Intention, IntentionSide, Json, Open,
    Timestamp, VirtualIps, WILDCARD,
};
use state::{Command, DeleteConfigEntry, DeleteIntention, PutConfigEntry, Source, Table, View};

pub use crate::request::mesh::{
    EntryScope, IntentionCheck, IntentionVerdict, MeshQuery, MeshWrite, Overrides,
};

use crate::acl::{Caller, denied, mesh as permissions};
use crate::cost::{Repetition, weight};
use crate::limits::INTENTION_ROW_BYTES;
use crate::mesh::intention_output::Shown;
use crate::mesh::views::status::Statuses;
use crate::output::{Document, Sequence};
use crate::request::RequestError;

/// Returns the data that a query depends on.
pub(crate) fn source(query: &MeshQuery) -> Source<'_> {
    match query {
        MeshQuery::ConfigEntry { kind: EntryKind::ApiGateway, name } => Source::GatewayStatus(name),
        MeshQuery::ConfigEntries { kind: Some(EntryKind::ApiGateway), .. }
        | MeshQuery::ConfigEntries { kind: None, scope: EntryScope::All } => Source::Entries,
        MeshQuery::ConfigEntry { .. }
        | MeshQuery::ConfigEntries { .. }
        | MeshQuery::RoutingIndex => Source::Tables(&[Table::ConfigEntries]),
        MeshQuery::Intentions | MeshQuery::Intention { .. } | MeshQuery::ExactIntention { .. } => {
            Source::Tables(&[Table::Intentions])
        }
        MeshQuery::IntentionMatch { .. } | MeshQuery::IntentionCheck(_) => {
            Source::Tables(&[Table::Intentions])
        }
        MeshQuery::GatewayServices { gateway } => Source::Gateway(gateway),
        MeshQuery::ExportedServices => Source::Exports(&[]),
        MeshQuery::ImportedServices => Source::Tables(&[Table::Peerings, Table::ImportedServices]),
        MeshQuery::VirtualIpChange { .. } => {
            Source::Tables(&[Table::VirtualIps, Table::ConfigEntries])
        }
        MeshQuery::VirtualIp { .. } | MeshQuery::VirtualIps => Source::Tables(&[Table::VirtualIps]),
        MeshQuery::CaRoots | MeshQuery::CaConfiguration => Source::Tables(&[Table::MeshCa]),
        MeshQuery::Peers { service } if service.is_empty() => {
            Source::Exports(&[Table::Peerings, Table::ImportedServices])
        }
        MeshQuery::Peers { .. } => Source::Exports(&[Table::Peerings]),
        MeshQuery::Chain { .. } => Source::Tables(&[Table::ConfigEntries, Table::MeshCa]),
    }
}

/// Returns the result of a query. Lists have at most `bytes_max` of JSON.
pub(crate) fn evaluate(
    view: &View,
    caller: &Caller,
    query: &MeshQuery,
    filter: Option<&Filter>,
    bytes_max: usize,
) -> Result<Document, RequestError> {
    let value = match query {
        MeshQuery::ConfigEntry { kind, name } => {
            permissions::check_stored_entry(view, caller, *kind, name)?;
            Ok(view.config_entry(*kind, name).map(|it| with_status(&Statuses::new(view), it)))
        }
        MeshQuery::ConfigEntries { kind, scope: EntryScope::RoutesOf(gateway) } => {
            return Document::list(bytes_max, routes_of(view, *kind, gateway));
        }
        MeshQuery::ConfigEntries { kind: Some(kind), scope: EntryScope::All } => {
            let all = view.config_entries_of(*kind);
            return Document::list(bytes_max, entries(view, all, caller, filter));
        }
        MeshQuery::ConfigEntries { kind: None, scope: EntryScope::All } => {
            return Document::list(bytes_max, entries(view, view.config_entries(), caller, filter));
        }
        MeshQuery::ConfigEntries { kind: _, scope: EntryScope::Addresses } => {
            return Document::list(bytes_max, proxy_lists::addresses(view, caller));
        }
        MeshQuery::ConfigEntries { kind, scope: EntryScope::Bounded } => {
            let all = kind.iter().flat_map(|kind| proxy_lists::bounded(view, *kind));
            return Document::list(bytes_max, entries(view, all, caller, filter));
        }
        MeshQuery::RoutingIndex => {
            return Document::encode(bytes_max, &proxy_lists::routing_index(view, caller));
        }
        MeshQuery::Intentions => {
            let all = intentions::visible(view, caller, filter, bytes_max)?;
            return Document::list(bytes_max, all.rows.iter().map(Shown));
        }
        MeshQuery::Intention { id } => visible_intention(caller, view.intention(id)),
        MeshQuery::ExactIntention { source, destination } => {
            let is_it = |it: &Intention| {
                it.source_peer.is_empty()
                    && it.source_sameness_group.is_empty()
                    && it.source_name.eq_ignore_ascii_case(source)
                    && it.destination_name.eq_ignore_ascii_case(destination)
            };
            visible_intention(caller, view.intentions_to(destination).into_iter().find(is_it))
        }
        MeshQuery::IntentionMatch { side, names } => {
            return intention_match(view, *side, names, bytes_max);
        }
        MeshQuery::IntentionCheck(check) => {
            document(intentions::check(view, caller, check)).map(Some)
        }
        MeshQuery::GatewayServices { gateway } => {
            let mut links = view.gateway_links(gateway)?;
            links.retain(|link| permissions::can_read_service(caller, &link.service.name));
            return Document::encode(bytes_max, &links);
        }
        MeshQuery::ExportedServices => {
            let exported = exports::filtered(view, filter, bytes_max);
            return Document::encode(
                bytes_max,
                &exported.map_err(RequestError::response_too_large)?,
            );
        }
        MeshQuery::ImportedServices => {
            return Document::encode(bytes_max, &exports::imported(view, filter));
        }
        MeshQuery::VirtualIpChange { service, addresses } => {
            let is_known = view.virtual_ips_of(service).is_some()
                || view.config_entry(EntryKind::ServiceResolver, service).is_some();
            let holders = view.virtual_ip_holders(service, addresses);
            Ok(is_known
                .then(|| holders.iter().map(|holder| Json::from(holder.to_string())).collect()))
        }
        MeshQuery::Peers { service } => {
            document(exports::mesh_peers(view, caller, service)).map(Some)
        }
        MeshQuery::VirtualIp { service } => {
            let found = view.virtual_ips_of(service).and_then(|it| visible_virtual_ip(caller, it));
            Ok(found.map(|(_, address)| address.to_string().into()))
        }
        MeshQuery::VirtualIps => {
            return Document::encode(bytes_max, &proxy_lists::virtual_ips(view, caller));
        }
        MeshQuery::CaRoots => roots(view).map(Some),
        MeshQuery::CaConfiguration => ca_configuration(view).map(Some),
        MeshQuery::Chain { service, datacenter, overrides } => {
            let trust_domain = view.mesh_ca().map(|ca| ca.trust_domain()).unwrap_or_default();
            let entries = graph::Entries::of(view);
            let compiled = entries.compile(service.as_str(), datacenter, overrides)?;
            document(ChainResponse { chain: chain_output::document(compiled, &trust_domain) })
                .map(Some)
        }
    };
    value.map(Document::Value)
}

/// Returns a service with its allocated address, if it has one and the caller can read it.
fn visible_virtual_ip<'a>(caller: &Caller, row: &'a VirtualIps) -> Option<(&'a str, Ipv4Addr)> {
    let service = row.service.as_str();
    permissions::can_read_service(caller, service).then_some((service, row.allocated?))
}

/// Returns the protocol of a service.
pub(crate) fn protocol(view: &View, service: &str) -> Open<Protocol> {
    graph::Entries::of(view).protocol(service)
}

/// Service that receives traffic in a discovery chain.
#[derive(Clone, Debug)]
pub(crate) struct RouteTarget {
    pub(crate) service: String,
    pub(crate) datacenter: String,
    pub(crate) peer: String,
    /// True if it only receives traffic when another target fails.
    pub(crate) is_failover: bool,
}

/// Compiler for several discovery chains, which share one limit for their cost.
pub(crate) struct Chains<'a>(graph::Entries<'a>);

impl<'a> Chains<'a> {
    pub(crate) fn of(view: &'a View) -> Self {
        Self(graph::Entries::bounded(view))
    }

    /// Returns the discovery chain of a service, without the trust domain in its server names.
    pub(crate) fn compile(
        &self,
        service: &str,
        datacenter: &str,
    ) -> Result<model::DiscoveryChain, RequestError> {
        let chain = self.0.compile(service, datacenter, &Overrides::default())?;
        Ok(chain_output::document(chain, ""))
    }

    /// Returns the targets in the discovery chain of a service.
    pub(crate) fn targets(
        &self,
        service: &str,
        datacenter: &str,
    ) -> Result<Vec<RouteTarget>, RequestError> {
        let discovery_chain::Chain { nodes, targets, .. } =
            self.0.compile(service, datacenter, &Overrides::default())?;
        let primary = nodes.into_values().filter_map(|node| match node {
            discovery_chain::Node::Resolver(resolver) => Some(resolver.target),
            discovery_chain::Node::Router(_) | discovery_chain::Node::Splitter(_) => None,
        });
        let primary: BTreeSet<String> = primary.collect();
        let targets = targets.into_iter().map(
            |(id, discovery_chain::Target { service, datacenter, peer, .. })| RouteTarget {
                service,
                datacenter,
                peer,
                is_failover: !primary.contains(&id),
            },
        );
        Ok(targets.collect())
    }
}

fn visible_intention(
    caller: &Caller,
    found: Option<Intention>,
) -> Result<Option<Json>, RequestError> {
    match found {
        Some(found) if !permissions::can_read_intention(caller, &found) => Err(denied()),
        found => Ok(found.map(|it| model::to_value(&Shown(&it)))),
    }
}

fn document(value: impl serde::Serialize) -> Result<Json, RequestError> {
    serde_json::to_value(value)
        .map_err(|error| RequestError::failed(format!("failed to encode the response: {error}")))
}

fn with_status(statuses: &Statuses<'_>, entry: &model::ConfigEntry) -> Json {
    let Some(status) = statuses.of(entry) else { return model::to_value(entry) };
    let mut entry = entry.clone();
    if let Some(stored) = entry.body.status_mut() {
        *stored = status;
    }
    model::to_value(&entry)
}

/// Returns the config entries that the caller can read and that match the filter.
fn entries<'a>(
    view: &View,
    all: impl Iterator<Item = &'a std::sync::Arc<model::ConfigEntry>>,
    caller: &Caller,
    filter: Option<&Filter>,
) -> impl Iterator<Item = Json> {
    let readable = all.filter(move |it| permissions::can_read_entry(caller, it.kind(), &it.name));
    let statuses = Statuses::new(view);
    let documents = readable.map(move |it| with_status(&statuses, it));
    documents.filter(move |value| {
        filter
            .is_none_or(|it| it.matches(&filter::JsonRow { value, schema: &filter::CONFIG_ENTRY }))
    })
}

/// Returns the routes of an API gateway, of one kind or of both.
fn routes_of(view: &View, kind: Option<EntryKind>, gateway: &str) -> impl Iterator<Item = Json> {
    [EntryKind::HttpRoute, EntryKind::TcpRoute]
        .into_iter()
        .filter(move |it| kind.is_none_or(|kind| kind == *it))
        .flat_map(move |kind| view.config_entries_of(kind))
        .filter(move |route| route.body.parents().iter().any(|it| it.names(gateway, None)))
        .map(|route| model::to_value(&**route))
}

fn intention_match(
    view: &View,
    side: IntentionSide,
    names: &[String],
    bytes_max: usize,
) -> Result<Document, RequestError> {
    let split = |name| model::split_name(name).map_err(|it| RequestError::failed(it.to_string()));
    let names: BTreeMap<&String, (&str, &str)> =
        names.iter().map(|name| Ok((name, split(name)?))).collect::<Result<_, RequestError>>()?;
    let wanted: BTreeSet<String> =
        names.values().map(|(_, bare)| *bare).chain([WILDCARD]).map(str::to_lowercase).collect();
    let all = match side {
        IntentionSide::Source => {
            let is_wanted = |it: &Intention| wanted.contains(&it.source_name.to_lowercase());
            let entries = view.intention_entries_from(wanted.iter().map(String::as_str));
            let all = entries.flat_map(|entry| entry.intentions());
            intentions::List::within(bytes_max, all.filter(is_wanted))?
        }
        IntentionSide::Destination => {
            let of = |name: &String| view.config_entry(EntryKind::ServiceIntentions, name);
            let all = wanted.iter().filter_map(of).flat_map(|entry| entry.intentions());
            intentions::List::within(bytes_max, all)?
        }
    };
    let mut repetition = Repetition::default();
    let mut response = BTreeMap::new();
    for (name, (namespace, bare)) in names {
        let matching: Vec<_> =
            all.rows.iter().filter(|it| it.covers(side, namespace, bare)).collect();
        if !response.is_empty() {
            let repeated = matching.iter().map(|it| weight(*it) + INTENTION_ROW_BYTES).sum::<u64>();
            repetition.add(all.rows.len() as u64 + repeated)?;
        }
        let is_any = !matching.is_empty();
        response.insert(name, is_any.then(|| Sequence::of(matching.into_iter().map(Shown))));
    }
    Document::encode(bytes_max, &response)
}

fn roots(view: &View) -> Result<Json, RequestError> {
    let Some(ca) = view.mesh_ca() else {
        return document(CaRoots::default());
    };
    let active = ca.active_root().map(|root| root.id.as_str()).unwrap_or_default();
    document(CaRoots {
        active_root_id: active.to_owned(),
        trust_domain: ca.trust_domain(),
        roots: ca.roots.clone(),
    })
}

fn ca_configuration(view: &View) -> Result<Json, RequestError> {
    let ca = view.mesh_ca().ok_or_else(|| {
        RequestError::failed("the mesh has no certificate authority yet; try again")
    })?;
    let mut config = ca.config.clone();
    config.sort_all_objects();
    document(CaConfiguration {
        provider: ca.provider().as_str().to_owned(),
        config,
        state: document(&ca.state)?,
        force_without_cross_signing: ca.force_without_cross_signing,
        create_index: ca.create_index,
        modify_index: ca.modify_index,
    })
}

/// Validates a config entry without regard to other entries, and returns it with default values.
pub(crate) fn checked_entry(
    entry: &model::ConfigEntry,
) -> Result<model::ConfigEntry, RequestError> {
    crate::cost::check_entry(entry)?;
    entry_rules::checked(entry)
}

/// Validates a write and returns its command.
pub(crate) fn prepare(
    view: &View,
    write: &MeshWrite,
    now: Timestamp,
) -> Result<Command, RequestError> {
    Ok(match write {
        MeshWrite::PutEntry { entry, cas } => {
            let mut entry = checked_entry(entry)?;
            if entry.kind() == EntryKind::ServiceIntentions {
                entry = intentions::checked_entry(view, &entry)?;
            }
            graph::check_put(view, &entry)?;
            Command::PutConfigEntry(PutConfigEntry { entry, cas: *cas })
        }
        MeshWrite::DeleteEntry { kind, name, cas } => {
            graph::check_delete(view, *kind, name)?;
            Command::DeleteConfigEntry(DeleteConfigEntry {
                kind: *kind,
                name: name.clone(),
                cas: *cas,
            })
        }
        MeshWrite::CreateIntention(intention) if view.intention(&intention.id).is_some() => {
            return Err(RequestError::failed(format!(
                "an intention with the ID '{}' already exists",
                intention.id
            )));
        }
        MeshWrite::CreateIntention(intention) => {
            Command::PutIntention(intentions::checked(view, intention, None)?)
        }
        MeshWrite::UpdateIntention(intention) => {
            let Some(existing) = view.intention(&intention.id) else {
                return Err(RequestError::failed(format!(
                    "Cannot modify non-existent intention: '{}'",
                    intention.id
                )));
            };
            Command::PutIntention(intentions::checked(view, intention, Some(&existing))?)
        }
        MeshWrite::PutIntention(intention) => {
            Command::PutIntention(intentions::checked(view, intention, None)?)
        }
        MeshWrite::DeleteIntention { id } => {
            let Some(found) = view.intention(id) else {
                return Err(RequestError::failed(format!(
                    "Cannot delete non-existent intention: '{id}'"
                )));
            };
            intentions::check_deletion(view, &found.source_name, &found.destination_name)?;
            Command::DeleteIntention(DeleteIntention {
                id: id.clone(),
                ..DeleteIntention::default()
            })
        }
        MeshWrite::DeleteExactIntention { source, destination } => {
            intentions::check_deletion(view, source, destination)?;
            Command::DeleteIntention(DeleteIntention {
                id: String::new(),
                source_name: source.clone(),
                destination_name: destination.clone(),
            })
        }
        MeshWrite::AssignVirtualIps(change) => Command::AssignVirtualIps(change.clone()),
        MeshWrite::SetCa(change) => {
            connect_ca::change(view, change, UNIX_EPOCH + Duration::from_nanos(now.0))?
        }
    })
}
