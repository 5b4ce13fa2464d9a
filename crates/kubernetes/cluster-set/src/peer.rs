//! Knowledge about the exports of one peer. All its data passes these checks.
//!
//! A missing record proves nothing: the link can be new, the token restricted, or the state
//! restored. The import then keeps what its EndpointSlices have.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use model::CheckServiceNode;
use model::valid::shown;
use operator_api::ClusterSet;
use operator_api::multi_cluster::{Family, ImportSpec, Port};
use operator_api::peering::CatalogImport;

use crate::export::{Endpoint, Export, Group, Properties, Target};
use crate::limits::{ROW_BYTES, ROWS_BYTES_MAX, namespace_share};
use crate::merge::Source;
use crate::record::{self, Index, Part};
use crate::{Key, is_label};

/// Settings for one peer.
#[derive(Clone, Debug, PartialEq)]
pub struct Peer {
    /// Name of the peering, and of the source cluster in imports.
    pub name: String,
    namespaces: Vec<String>,
    ranges: Vec<IpNet>,
    services: BTreeMap<Key, CatalogImport>,
    invalid_range: Option<String>,
}

impl Peer {
    /// Reads the settings. An invalid range contains no address.
    pub fn new(name: &str, set: &ClusterSet) -> Self {
        let ranges = &set.endpoint_ranges;
        let keyed = |it: &CatalogImport| (Key::new(&it.namespace, &it.name), it.clone());
        Self {
            name: name.to_owned(),
            namespaces: set.namespaces.clone(),
            ranges: ranges.iter().filter_map(|text| text.parse().ok()).collect(),
            services: set.services.iter().map(keyed).collect(),
            invalid_range: ranges.iter().find(|text| text.parse::<IpNet>().is_err()).cloned(),
        }
    }

    /// Returns whether the exports of a namespace are exchanged with the peer.
    pub fn shares(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => namespace.starts_with(prefix),
            None => pattern == namespace,
        })
    }

    /// Returns whether the peer can have a part in a service.
    pub fn concerns(&self, key: &Key) -> bool {
        self.shares(&key.namespace) || self.services.contains_key(key)
    }

    /// Returns whether a namespace can be shared with both peers.
    pub fn overlaps(&self, other: &Self) -> bool {
        [(self, other), (other, self)]
            .iter()
            .any(|(one, other)| one.namespaces.iter().any(|it| other.shares(it)))
    }

    fn allows(&self, ip: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(&ip))
    }

    /// Returns the imports of a service in the catalog of the peer.
    fn imports_of(&self, service: &str) -> impl Iterator<Item = (&Key, &CatalogImport)> {
        self.services.iter().filter(move |(_, it)| model::same_name(catalog_name(it), service))
    }

    fn subject(&self, service: &str) -> Option<Subject> {
        if let Some(key) = record::export_of(service) {
            let is_wanted = self.shares(&key.namespace) && !self.services.contains_key(&key);
            return is_wanted.then_some(Subject::Export(key));
        }
        if record::index_of(service).is_some() {
            return Some(Subject::Index);
        }
        self.imports_of(service).next().map(|_| Subject::Catalog(service.to_lowercase()))
    }

    fn catalog_export(&self, import: &CatalogImport, groups: Vec<Group>) -> Export {
        let port = import.port;
        let protocol = import.protocol;
        let name = format!("{}-{port}", protocol.as_str().to_lowercase());
        let families = BTreeSet::from_iter(self.ranges.iter().map(|it| Family::of(it.addr())));
        let spec = ImportSpec {
            ports: vec![Port { name, protocol, app_protocol: None, port }],
            ip_families: families.into_iter().collect(),
            ..ImportSpec::default()
        };
        Export { properties: Properties { spec, ..Properties::default() }, groups }
    }
}

fn catalog_name(import: &CatalogImport) -> &str {
    import.service.as_deref().unwrap_or(&import.name)
}

/// Meaning of a service name of a peer.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Subject {
    Index,
    Export(Key),
    Catalog(String),
}

impl Subject {
    /// Returns the same value for all subjects that share one part of the memory.
    fn owner(&self) -> Self {
        match self {
            Self::Export(key) => Self::Export(Key::new(&key.namespace, "")),
            Self::Index | Self::Catalog(_) => self.clone(),
        }
    }
}

/// Instance of a peer, reduced to what imports need.
#[derive(Debug)]
enum Row {
    Part(Part),
    /// An endpoint with its port.
    Instance(Endpoint, i32),
    /// An instance without an IP address or a port.
    Unusable,
}

impl Row {
    fn instance(row: &CheckServiceNode) -> Option<Self> {
        let (host, port) = row.address(false)?;
        let ready = !row.checks.iter().any(|check| check.is_critical());
        let endpoint = Endpoint { ip: host.as_str().parse().ok()?, ready, host: None, node: None };
        Some(Self::Instance(endpoint, i64::from(port).try_into().ok()?))
    }

    fn part(&self) -> Option<&Part> {
        if let Self::Part(part) = self { Some(part) } else { None }
    }

    fn bytes(&self, (node, id): &(String, String)) -> usize {
        ROW_BYTES + node.len() + id.len() + self.part().map_or(0, Part::bytes)
    }
}

/// State of the link to a peer.
#[derive(Clone, Debug, PartialEq)]
pub enum Link {
    /// Nothing has been observed since the start.
    Unknown,
    /// Changes arrive.
    Active,
    /// No change could arrive for longer than the grace period, with the cause.
    Lost(String),
    /// The peer has deleted the peering.
    Ended,
}

/// Exports of one peer, as they arrive.
#[derive(Debug)]
pub struct Remote {
    peer: Arc<Peer>,
    /// Instances by their node and ID.
    rows: BTreeMap<Subject, BTreeMap<(String, String), Row>>,
    bytes: usize,
    bytes_by_owner: BTreeMap<Subject, usize>,
    is_overfull: bool,
    /// Subjects whose rows have changed since the last complete result.
    touched: BTreeSet<Subject>,
    is_listed: bool,
    exports: BTreeMap<Key, Arc<Export>>,
    index: Option<Index>,
    /// Imports of catalog services that the active peering does not have.
    absent: BTreeSet<Key>,
    link: Link,
    problems: BTreeMap<Subject, String>,
    changed: BTreeSet<Key>,
    has_new_index: bool,
}

impl Remote {
    /// Creates the state without any knowledge.
    pub fn new(peer: Arc<Peer>) -> Self {
        Self {
            changed: peer.services.keys().cloned().collect(),
            peer,
            rows: BTreeMap::new(),
            bytes: 0,
            bytes_by_owner: BTreeMap::new(),
            is_overfull: false,
            touched: BTreeSet::new(),
            is_listed: false,
            exports: BTreeMap::new(),
            index: None,
            absent: BTreeSet::new(),
            link: Link::Unknown,
            problems: BTreeMap::new(),
            has_new_index: false,
        }
    }

    /// Forgets all instances. Like the following changes, it takes effect with [`Self::commit`].
    pub fn reset(&mut self) {
        self.touched.extend(std::mem::take(&mut self.rows).into_keys());
        (self.bytes, self.is_overfull) = (0, false);
        self.bytes_by_owner.clear();
    }

    /// Adds or replaces an instance.
    pub fn put(&mut self, given: &CheckServiceNode) {
        let name = (given.node.node.to_string(), given.service.id.to_string());
        let Some(subject) = self.peer.subject(&given.service.service) else { return };
        self.remove(&subject, &name);
        let row = match (&subject, Part::of(&given.service)) {
            (Subject::Catalog(_), _) => Row::instance(given).unwrap_or(Row::Unusable),
            (_, Some(part)) if name.0 == record::NODE => Row::Part(part),
            _ => return,
        };
        let owner = subject.owner();
        let bytes = row.bytes(&name);
        let used = self.bytes_by_owner.get(&owner).copied().unwrap_or(0) + bytes;
        if self.bytes + bytes > ROWS_BYTES_MAX || used > namespace_share(ROWS_BYTES_MAX) {
            self.is_overfull = true;
            return;
        }
        self.bytes += bytes;
        self.bytes_by_owner.insert(owner, used);
        self.rows.entry(subject.clone()).or_default().insert(name, row);
        self.touched.insert(subject);
    }

    /// Removes an instance.
    pub fn delete(&mut self, service: &str, node: String, id: String) {
        if let Some(subject) = self.peer.subject(service) {
            self.remove(&subject, &(node, id));
        }
    }

    fn remove(&mut self, subject: &Subject, name: &(String, String)) {
        let Some(rows) = self.rows.get_mut(subject) else { return };
        let owner = subject.owner();
        let bytes = rows.remove(name).map_or(0, |row| row.bytes(name));
        self.bytes -= bytes;
        if let Some(used) = self.bytes_by_owner.remove(&owner).filter(|used| *used > bytes) {
            self.bytes_by_owner.insert(owner, used - bytes);
        }
        if rows.is_empty() {
            self.rows.remove(subject);
        }
        self.touched.insert(subject.clone());
    }

    /// Applies the changes of the instances, which now form a complete result.
    pub fn commit(&mut self) {
        self.has_new_index |= !std::mem::replace(&mut self.is_listed, true);
        for subject in std::mem::take(&mut self.touched) {
            match self.read(&subject) {
                Ok(()) => self.problems.remove(&subject),
                Err(problem) => self.problems.insert(subject, problem),
            };
        }
    }

    fn read(&mut self, subject: &Subject) -> Result<(), String> {
        let rows: Vec<&Row> =
            self.rows.get(subject).into_iter().flat_map(BTreeMap::values).collect();
        let parts = rows.iter().filter_map(|row| row.part());
        let unreadable =
            |error: serde_json::Error| format!("unreadable record: {}", shown(&error.to_string()));
        match subject {
            Subject::Index => {
                (self.index, self.has_new_index) = (None, true);
                self.index = record::decode(parts).map_err(unreadable)?;
                Ok(())
            }
            Subject::Export(key) => match record::decode::<Export>(parts) {
                Ok(export) => {
                    self.accept(key, export.filter(|it| it.properties.created.is_some()), 0)
                }
                Err(error) => {
                    self.accept(key, None, 0).and(Err(format!("{key}: {}", unreadable(error))))
                }
            },
            Subject::Catalog(service) => {
                let (total, mut by_port) = (rows.len(), BTreeMap::<i32, Vec<Endpoint>>::new());
                for row in rows {
                    if let Row::Instance(endpoint, port) = row {
                        by_port.entry(*port).or_default().push(endpoint.clone());
                    }
                }
                let unusable = total - by_port.values().map(Vec::len).sum::<usize>();
                let peer = Arc::clone(&self.peer);
                let mut result = Ok(());
                for (key, import) in peer.imports_of(service) {
                    let groups = by_port.iter().map(|(to, endpoints)| Group {
                        targets: vec![Target {
                            port: import.port,
                            protocol: import.protocol,
                            to: *to,
                        }],
                        endpoints: endpoints.clone(),
                    });
                    let export = (total > 0).then(|| peer.catalog_export(import, groups.collect()));
                    result = result.and(self.accept(key, export, unusable));
                }
                result
            }
        }
    }

    /// Stores the permitted part of an export, and describes the rest.
    fn accept(&mut self, key: &Key, export: Option<Export>, unusable: usize) -> Result<(), String> {
        self.exports.remove(key);
        self.changed.insert(key.clone());
        let Some(export) = export else { return Ok(()) };
        let checked = export.checked(|ip| self.peer.allows(ip));
        let (export, omitted) = checked.map_err(|error| format!("{key}: {error}"))?;
        self.exports.insert(key.clone(), Arc::new(export));
        match omitted + unusable {
            0 => Ok(()),
            count => Err(format!(
                "{key}: {count} of its endpoints are outside of endpointRanges, invalid or above the limits"
            )),
        }
    }

    /// Returns whether instances were dropped for lack of capacity. Only a new list brings them
    /// back.
    pub fn is_overfull(&self) -> bool {
        self.is_overfull
    }

    /// Returns the state of the link. It is unknown until the instances have arrived.
    pub fn link(&self) -> &Link {
        if self.link == Link::Active && !self.is_listed { &Link::Unknown } else { &self.link }
    }

    /// Sets the state of the link.
    pub fn set_link(&mut self, link: Link) {
        if std::mem::discriminant(&link) != std::mem::discriminant(&self.link) {
            self.changed.extend(self.exports.keys().cloned());
            self.has_new_index = true;
        }
        self.link = link;
    }

    /// Sets the names of the services that the active peering has. ACLs do not filter that list.
    pub fn set_services(&mut self, names: &[String]) {
        let names = BTreeSet::from_iter(names.iter().map(|name| name.to_lowercase()));
        let absent = self
            .peer
            .services
            .iter()
            .filter(|(_, it)| !names.contains(&catalog_name(it).to_lowercase()));
        let absent: BTreeSet<Key> = absent.map(|(key, _)| key.clone()).collect();
        self.changed.extend(absent.symmetric_difference(&self.absent).cloned());
        self.absent = absent;
    }

    /// Returns the services whose [`Self::source`] may have changed since the last call.
    pub fn take_changes<'a>(&mut self, imported: impl Iterator<Item = &'a Key>) -> BTreeSet<Key> {
        let mut changed = std::mem::take(&mut self.changed);
        if std::mem::take(&mut self.has_new_index) {
            changed.extend(imported.filter(|key| !self.exports.contains_key(key)).cloned());
        }
        changed
    }

    /// Returns the services that the peer is known to offer.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.exports.keys().chain(self.peer.services.keys())
    }

    /// Returns the part of the peer in an import. `stored` is its part in the EndpointSlices.
    pub fn source(&self, key: &Key, stored: Option<&Source>) -> Option<Source> {
        match self.exports.get(key).filter(|_| self.link != Link::Ended) {
            Some(export) => Some(self.source_with(Arc::clone(export), stored, true)),
            None => self.retained(key, stored),
        }
    }

    /// Returns the part of the peer in an import for which it has no usable record.
    pub fn retained(&self, key: &Key, stored: Option<&Source>) -> Option<Source> {
        let old = stored.filter(|_| self.link != Link::Ended).map(|it| &*it.export);
        let export = if let Some(import) = self.peer.services.get(key) {
            let old = old.filter(|_| !self.absent.contains(key));
            self.peer.catalog_export(import, old.map_or_else(Vec::new, |it| it.groups.clone()))
        } else {
            let created = old?.properties.created?;
            let has_ended = |index: &Index| index.time >= created && !index.exports.contains(key);
            if !self.peer.shares(&key.namespace) || self.index.as_ref().is_some_and(has_ended) {
                return None;
            }
            old?.clone()
        };
        // The ranges may have changed. Only manual edits of the slices are invalid.
        let (export, _) = export.checked(|ip| self.peer.allows(ip)).ok()?;
        // A large record is incomplete for a moment with each change.
        let subject = Subject::Export(key.clone());
        let is_changing = self.rows.contains_key(&subject)
            && !self.problems.contains_key(&subject)
            && !self.exports.contains_key(key);
        Some(self.source_with(Arc::new(export), stored, is_changing))
    }

    fn source_with(
        &self,
        export: Arc<Export>,
        stored: Option<&Source>,
        is_current: bool,
    ) -> Source {
        let is_stale = match self.link() {
            Link::Unknown => stored.is_some_and(|it| it.is_stale),
            Link::Active => !is_current,
            Link::Lost(_) | Link::Ended => true,
        };
        Source { cluster: self.peer.name.clone(), export, is_stale }
    }

    /// Returns whether namespaces are shared, but the peer has sent no list of its exports.
    pub fn lacks_index(&self) -> bool {
        self.index.is_none() && !self.peer.namespaces.is_empty()
    }

    /// Returns the other clusters with which the peer shares some of the same namespaces.
    pub fn other_peers(&self) -> impl Iterator<Item = &String> {
        self.index.iter().flat_map(|index| &index.peers).filter(|name| is_label(name))
    }

    /// Describes the settings and the data that have no effect.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        let range = self
            .peer
            .invalid_range
            .iter()
            .map(|it| format!("{it} in endpointRanges is not a range"));
        let size =
            self.is_overfull.then(|| format!("the peer exports more than {ROWS_BYTES_MAX} bytes, or three quarters of that in one namespace"));
        let absent = self
            .absent
            .iter()
            .map(|key| format!("{key}: the peer exports no instance of this service"));
        range.chain(size).chain(self.problems.values().cloned()).chain(absent)
    }
}
