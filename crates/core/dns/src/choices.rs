//! Records of a service. They are created once for unchanged rows, and each response selects from
//! them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use model::{CheckServiceNode, HealthCheck, Node};
use rand::Rng;
use rand::seq::{IndexedRandom as _, index};

use crate::address::Address;
use crate::answer::{Zone, address_data, host_data, node_meta};
use crate::context::Context;
use crate::draft::{Data, Draft, Group, Owner, Record};
use crate::pack::answers_wanted;
use crate::question::{Rcode, RecordType};

/// Approximate memory of a record without its text, in bytes.
const RECORD_BYTES: usize = 150;

/// Records for responses about one name and type.
#[derive(Clone, Debug)]
pub struct Choices {
    /// True if the service has at least one instance.
    exists: bool,
    /// Distinct records, in the order of the rows.
    groups: Vec<Arc<Group>>,
    /// Hostnames. If no instance has an address of the requested family, one of them is returned.
    hosts: Vec<Arc<Group>>,
    /// Maximum number of records in a response.
    limit: usize,
}

impl Choices {
    /// Creates the records from the healthy instances of a service. `datacenter` is the datacenter
    /// of the lookup, or empty for the agent's own.
    #[must_use]
    pub fn of_service(context: Context<'_>, datacenter: &str, rows: &[CheckServiceNode]) -> Self {
        Self::of_port(context, datacenter, rows, None)
    }

    /// Like [`Self::of_service`], with the port of this name instead of the default one.
    #[must_use]
    pub fn of_port(
        context: Context<'_>,
        datacenter: &str,
        rows: &[CheckServiceNode],
        port_name: Option<&str>,
    ) -> Self {
        let mut zone = Zone::new(context, datacenter);
        zone.port_name = port_name;
        let settings = context.settings;
        let usable = rows.iter().filter(|row| is_usable(row, settings.only_passing));
        let ttl = rows.first().map_or(0, |row| settings.service_ttls.get(&row.service.service));
        Self::new(context, &zone, usable, ttl)
    }

    pub(crate) fn new<'r>(
        context: Context<'_>,
        zone: &Zone<'_>,
        rows: impl Iterator<Item = &'r CheckServiceNode>,
        ttl: u32,
    ) -> Self {
        let mut rows = rows.peekable();
        let exists = rows.peek().is_some();
        if zone.record_type == RecordType::Srv {
            return Self {
                exists,
                groups: instances(zone, rows, ttl),
                hosts: Vec::new(),
                limit: usize::MAX,
            };
        }
        let (groups, hosts) = addresses(zone, rows, ttl);
        let limit = context.settings.a_record_limit;
        Self { exists, groups, hosts, limit: if limit == 0 { usize::MAX } else { limit } }
    }

    /// Returns the number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.groups.len() + self.hosts.len()
    }

    /// Returns the approximate memory of the records, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let bytes = |record: &Record| match &record.data {
            Data::Txt(text) => RECORD_BYTES + text.len(),
            _ => RECORD_BYTES,
        };
        let mut seen = HashSet::new();
        let shared = self.groups.iter().filter_map(|group| group.shared.as_deref());
        let shared = shared.filter(|records| seen.insert(records.as_ptr())).flatten();
        let extras = self.groups.iter().flat_map(|group| &group.extras);
        self.len() * RECORD_BYTES + extras.chain(shared).map(bytes).sum::<usize>()
    }

    /// Returns whether it has host names, which responses only use for lack of addresses.
    #[must_use]
    pub fn has_aliases(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Returns whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Creates a response with records in random order, limited to slightly more than fit into it.
    #[must_use]
    pub fn some(&self, context: Context<'_>, rng: &mut impl Rng) -> Draft {
        let chosen = index::sample(rng, self.groups.len(), self.wanted(context));
        let groups = chosen.iter().map(|at| Arc::clone(&self.groups[at])).collect();
        self.answer(context, groups, self.hosts.choose(rng))
    }

    /// Creates a response with the first records.
    pub(crate) fn first(&self, context: Context<'_>) -> Draft {
        self.answer(context, self.groups[..self.wanted(context)].to_vec(), self.hosts.first())
    }

    fn wanted(&self, context: Context<'_>) -> usize {
        answers_wanted(context).min(self.limit).min(self.groups.len())
    }

    fn answer(
        &self,
        context: Context<'_>,
        mut groups: Vec<Arc<Group>>,
        host: Option<&Arc<Group>>,
    ) -> Draft {
        if !self.exists {
            return Draft::no_such_name(context);
        }
        if groups.is_empty() {
            groups.extend(host.cloned());
        }
        Draft { is_limited: true, groups, ..Draft::empty(context, Rcode::NoError) }
            .with_soa(context)
    }
}

/// Returns whether the checks of an instance let it appear in responses.
#[must_use]
pub fn is_usable(row: &CheckServiceNode, only_passing: bool) -> bool {
    !row.checks.iter().any(|check| excludes(check, only_passing))
}

/// Returns whether a check keeps its instances out of responses.
#[must_use]
pub fn excludes(check: &HealthCheck, only_passing: bool) -> bool {
    if only_passing { !check.is_passing() } else { check.is_critical() }
}

/// Returns the distinct addresses and the hostnames.
fn addresses<'r>(
    zone: &Zone<'_>,
    rows: impl Iterator<Item = &'r CheckServiceNode>,
    ttl: u32,
) -> (Vec<Arc<Group>>, Vec<Arc<Group>>) {
    let mut seen = HashSet::new();
    let mut found = Vec::new();
    let mut hosts = Vec::new();
    let group = |data| Group::of(zone.own(ttl, data));
    for address in rows.filter_map(|row| instance_address(zone, row)) {
        match (address_data(&address, zone.record_type), &address) {
            (Some(data), Address::Ip(ip)) if seen.insert(*ip) => found.push(group(data)),
            (Some(_), _) => {}
            (None, _) => hosts.extend(host_data(&address).map(group)),
        }
    }
    (found, hosts)
}

/// Returns the address of an instance or of its node. If the address of the service equals the
/// requested name, it would be an alias of itself, so the node's address is used.
fn instance_address(zone: &Zone<'_>, row: &CheckServiceNode) -> Option<Address> {
    let node = || Address::read(zone.preference.of_node(&row.node));
    match zone.preference.of_service(&row.service) {
        "" => node(),
        address => match Address::read(address) {
            Some(Address::Host(name)) if name.is_same(zone.query_name) => node(),
            address => address,
        },
    }
}

/// Returns the SRV records of distinct instances.
fn instances<'r>(
    zone: &Zone<'_>,
    rows: impl Iterator<Item = &'r CheckServiceNode>,
    ttl: u32,
) -> Vec<Arc<Group>> {
    let mut seen = HashSet::new();
    let distinct = rows.filter(|row| {
        let service = &*row.service;
        seen.insert((
            &*row.node.node,
            service.address.as_str(),
            zone.named_port(service).unwrap_or(service.port),
        ))
    });
    let mut metadata = HashMap::new();
    let group = |row: &'r CheckServiceNode| {
        let of_node = metadata.entry(&*row.node.node);
        let shared = of_node.or_insert_with(|| meta_records(zone, &row.node, ttl)).clone();
        Some(Arc::new(Group { shared, ..srv_group(zone, row, ttl)? }))
    };
    distinct.filter_map(group).collect()
}

/// Returns the metadata of a node for responses about its instances, if they have any.
fn meta_records(zone: &Zone<'_>, node: &Node, ttl: u32) -> Option<Arc<[Record]>> {
    let owner = (zone.has_meta && node.peer_name.is_empty()).then(|| zone.node_name(node))??;
    let record = |text| Record { owner: Owner::Name(owner.clone()), ttl, data: Data::Txt(text) };
    Some(node_meta(node).map(record).collect())
}

/// Returns the SRV record of an instance, with the address of its target.
fn srv_group(zone: &Zone<'_>, row: &CheckServiceNode, ttl: u32) -> Option<Group> {
    let own = zone.preference.of_service(&row.service);
    let node_address = zone.preference.of_node(&row.node);
    let address = Address::read(if own.is_empty() { node_address } else { own })?;
    // Node names of another cluster cannot be resolved here.
    let is_imported = !row.node.peer_name.is_empty();
    let is_plain_node = own.is_empty() && node_address == row.node.address;
    let target = match &address {
        Address::Host(name) => name.clone(),
        Address::Ip(ip) if is_imported => zone.peer_address_name(*ip)?,
        // If the node name is not a valid DNS name, use a name that encodes its address.
        Address::Ip(ip) if is_plain_node => {
            zone.node_name(&row.node).or_else(|| zone.address_name(*ip))?
        }
        Address::Ip(ip) => zone.address_name(*ip)?,
    };
    let mut extras = Vec::new();
    if let Some(data) = address_data(&address, RecordType::Any) {
        extras.push(Record { owner: Owner::Name(target.clone()), ttl, data });
    }
    let port = u16::try_from(zone.port(&row.service)).unwrap_or_default();
    let data = Data::Srv { priority: 1, weight: weight(row), port, target };
    Some(Group { answer: zone.own(ttl, data), extras, shared: None })
}

fn weight(row: &CheckServiceNode) -> u16 {
    let warns = row.checks.iter().any(|check| check.status == model::Status::Warning);
    let weight = if warns { row.service.weights.warning } else { row.service.weights.passing };
    weight.clamp(0, i64::from(u16::MAX)) as u16
}
