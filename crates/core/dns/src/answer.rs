//! Conversion of catalog rows to responses.

use std::net::IpAddr;
use std::sync::Arc;

use model::{CheckServiceNode, Node, NodeService, QueryExecution};
use rand::Rng;
use rand::seq::index;

use crate::Name;
use crate::address::{Address, preference};
use crate::choices::{Choices, is_usable};
use crate::context::Context;
use crate::draft::{Data, Draft, Group, Owner, Record, soa};
use crate::limits::NAME_SERVERS_MAX;
use crate::question::{Rcode, RecordType};

/// Returns the instances that have a port with this name.
#[must_use]
pub fn with_port(rows: &[CheckServiceNode], name: &str) -> Vec<CheckServiceNode> {
    rows.iter().filter(|row| named_port(&row.service, name).is_some()).cloned().collect()
}

fn named_port(service: &NodeService, name: &str) -> Option<i64> {
    Some(service.ports.iter().find(|port| port.name.eq_ignore_ascii_case(name))?.port)
}

/// Creates the response to a prepared query, in the order of its results. `ttl` is the TTL of the
/// query in seconds; `None` uses the TTL of the service.
#[must_use]
pub fn query(
    context: Context<'_>,
    datacenter: &str,
    found: &QueryExecution,
    ttl: Option<u32>,
) -> Draft {
    let ttl = ttl.unwrap_or_else(|| context.settings.service_ttls.get(&found.service));
    Choices::new(context, &Zone::new(context, datacenter), found.nodes.iter(), ttl).first(context)
}

/// Creates the response about a node, or a name error if it does not exist.
#[must_use]
pub fn node(context: Context<'_>, datacenter: &str, node: Option<&Node>) -> Draft {
    let Some(node) = node else { return Draft::no_such_name(context) };
    let record_type = context.question.record_type;
    let mut draft = Draft::empty(context, Rcode::NoError);
    let is_address_query =
        matches!(record_type, RecordType::A | RecordType::Aaaa | RecordType::Any);
    if !is_address_query && record_type != RecordType::Txt {
        return draft.with_soa(context);
    }
    let ttl = context.settings.node_ttl;
    let zone = Zone::new(context, datacenter);
    if is_address_query {
        let address = Address::read(zone.preference.of_node(node));
        let data = address.and_then(|address| {
            address_data(&address, record_type).or_else(|| host_data(&address))
        });
        draft.groups.extend(data.map(|data| Group::of(zone.own(ttl, data))));
    }
    let meta = node_meta(node).map(|text| zone.own(ttl, Data::Txt(text)));
    if matches!(record_type, RecordType::Txt | RecordType::Any) {
        draft.groups.extend(meta.map(Group::of));
    } else if context.settings.additional_node_meta {
        draft.additional.extend(meta);
    }
    draft.with_soa(context)
}

/// Creates the response with the virtual address of a service.
#[must_use]
pub fn virtual_address(context: Context<'_>, ip: IpAddr) -> Draft {
    let mut draft = Draft::empty(context, Rcode::NoError);
    if let Some(data) = address_data(&Address::Ip(ip), context.question.record_type) {
        draft.push(Owner::Question, context.settings.node_ttl, data);
    }
    draft.with_soa(context)
}

/// Creates the response about name servers (`NS`, `SOA`) from the instances of the service
/// `consul`.
#[must_use]
pub fn servers(context: Context<'_>, rows: &[CheckServiceNode], rng: &mut impl Rng) -> Draft {
    let zone = Zone::new(context, "");
    let ttl = context.settings.node_ttl;
    let order = index::sample(rng, rows.len(), rows.len());
    let groups =
        order.iter().map(|at| &rows[at]).filter(|row| is_usable(row, false)).filter_map(|row| {
            let name = zone.node_name(&row.node)?;
            let data = Address::read(zone.preference.of_node(&row.node))
                .and_then(|a| address_data(&a, RecordType::Any));
            let owner = Owner::Name(context.domain().clone());
            let glue = data.map(|data| Record { owner: Owner::Name(name.clone()), ttl, data });
            Some(Group {
                answer: Record { owner, ttl, data: Data::Ns(name) },
                extras: glue.into_iter().collect(),
                shared: None,
            })
        });
    let groups: Vec<Group> = groups.take(NAME_SERVERS_MAX).collect();
    let mut draft = Draft::empty(context, Rcode::NoError);
    if context.question.record_type == RecordType::Soa {
        draft.groups.push(Group::of(soa(context)));
        for group in groups {
            draft.authority.push(group.answer);
            draft.additional.extend(group.extras);
        }
    } else {
        draft.groups.extend(groups.into_iter().map(Arc::new));
    }
    draft
}

/// Creates the response to a reverse lookup: the first node with the address, otherwise the first
/// instance with it. Returns `None` if there is neither, so that recursors can be used.
#[must_use]
pub fn reverse(context: Context<'_>, nodes: &[&Node], services: &[&NodeService]) -> Option<Draft> {
    let zone = Zone::new(context, "");
    let name = nodes.iter().find_map(|node| zone.node_name(node)).or_else(|| {
        services.iter().find_map(|service| zone.name([service.service.as_str(), "service"]))
    })?;
    let mut draft = Draft::empty(context, Rcode::NoError);
    draft.push(Owner::Question, 0, Data::Ptr(name));
    Some(draft)
}

/// DNS zone as used by names of one datacenter.
pub(crate) struct Zone<'a> {
    pub(crate) query_name: &'a Name,
    domain: &'a Name,
    datacenter: &'a str,
    pub(crate) preference: model::AddressChoice,
    pub(crate) has_meta: bool,
    pub(crate) record_type: RecordType,
    /// Name of the port that the question asks for.
    pub(crate) port_name: Option<&'a str>,
}

impl<'a> Zone<'a> {
    pub(crate) fn new(context: Context<'a>, datacenter: &'a str) -> Self {
        let settings = context.settings;
        let record_type = context.question.record_type;
        let is_remote = !datacenter.is_empty();
        Self {
            query_name: &context.question.name,
            domain: context.domain(),
            datacenter: if is_remote { datacenter } else { &settings.datacenter },
            preference: preference(record_type, is_remote && settings.translate_wan_addresses),
            has_meta: settings.additional_node_meta,
            record_type,
            port_name: None,
        }
    }

    /// Returns the port of an instance. Its WAN port only stands for its default port.
    pub(crate) fn port(&self, service: &NodeService) -> i64 {
        self.named_port(service).unwrap_or_else(|| self.preference.port(service))
    }

    pub(crate) fn named_port(&self, service: &NodeService) -> Option<i64> {
        named_port(service, self.port_name?)
    }

    pub(crate) fn own(&self, ttl: u32, data: Data) -> Record {
        Record { owner: Owner::Question, ttl, data }
    }

    /// Returns `<name>.<kind>.<datacenter>.<domain>`, or `None` if the parts do not form a valid
    /// name.
    fn name(&self, [name, kind]: [&str; 2]) -> Option<Name> {
        let labels = name.split('.').chain([kind, self.datacenter]).map(str::as_bytes);
        Name::from_labels(labels.chain(self.domain.labels())).ok()
    }

    pub(crate) fn node_name(&self, node: &Node) -> Option<Name> {
        self.name([&node.node, "node"])
    }

    /// Returns `<hex digits>.addr.<datacenter>.<domain>`, a name that encodes the address.
    pub(crate) fn address_name(&self, ip: IpAddr) -> Option<Name> {
        self.name([&hex_digits(ip), "addr"])
    }

    /// Returns an address name without a datacenter, for instances in another cluster.
    pub(crate) fn peer_address_name(&self, ip: IpAddr) -> Option<Name> {
        let hex = hex_digits(ip);
        Name::from_labels([hex.as_bytes(), b"addr"].into_iter().chain(self.domain.labels())).ok()
    }
}

fn hex_digits(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    }
}

/// Returns the record of an IP address if it matches the requested type. `ANY` and `TXT` match both
/// address families.
pub(crate) fn address_data(address: &Address, record_type: RecordType) -> Option<Data> {
    let takes = |family| [family, RecordType::Any, RecordType::Txt].contains(&record_type);
    match address {
        Address::Ip(IpAddr::V4(ip)) if takes(RecordType::A) => Some(Data::A(*ip)),
        Address::Ip(IpAddr::V6(ip)) if takes(RecordType::Aaaa) => Some(Data::Aaaa(*ip)),
        _ => None,
    }
}

pub(crate) fn host_data(address: &Address) -> Option<Data> {
    match address {
        Address::Host(name) => Some(Data::Cname(name.clone())),
        Address::Ip(_) => None,
    }
}

/// Returns the TXT records of a node's metadata: `key=value`, or only the value for keys that start
/// with `rfc1035-`.
pub(crate) fn node_meta(node: &Node) -> impl Iterator<Item = String> {
    node.meta.iter().flatten().map(|(key, value)| {
        let is_bare = key.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("rfc1035-"));
        if is_bare { value.clone() } else { format!("{key}={value}") }
    })
}
