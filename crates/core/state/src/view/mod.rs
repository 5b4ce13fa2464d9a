//! View of the state: an immutable, complete version with functions for all queries.

mod acl;
mod cost;
mod kv_history;
mod lists;
mod row_set;
mod shared;

use std::collections::BTreeSet;
use std::sync::Arc;

use model::entry::ExportedServices;
use model::{
    AutopilotConfig, ConfigEntry, DataId, EntryKind, HealthCheck, Intention, Key, KvEntry, KvSince,
    LockDelay, MeshCa, Node, NodeCoordinate, NodeId, Peering, PreparedQuery, ServiceName, Session,
    Timestamp, TxnRead, TxnResponse, VirtualIps, WILDCARD,
};

use crate::apply::{self, read_all};
use crate::instance::Instance;
use crate::key::key;
use crate::snapshot::Snapshot;
use crate::source::{Source, Table};
use crate::tables::{Draft, EXTINCTION, Imported, MESH_EXTINCTION, Tables, mesh_key, service_key};
use crate::watch::Watches;

pub use kv_history::HistoryError;
pub use lists::{NameList, Seek};
pub use row_set::{RowSet, RowSource, StoredRow};

/// Immutable version of the state. A view does not block the writer, but it keeps its memory
/// allocated, so drop it before waiting.
pub struct View {
    pub(crate) tables: Tables,
}

const SERVICE_TABLES: &[Table] = &[Table::Nodes, Table::Services, Table::Checks];
const NAME_TABLES: &[Table] = &[Table::ConfigEntries, Table::ServiceNames];
const WILDCARD_TABLES: &[Table] = &[Table::ConfigEntries, Table::ServiceNames, Table::Services];
const NODE_TABLES: &[Table] = &[Table::Nodes, Table::Services];

impl View {
    /// Returns the index of the last command in this view; 0 if there is none.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.tables.index
    }

    /// Returns the feature level of the cluster.
    #[must_use]
    pub fn level(&self) -> crate::Level {
        self.tables.level
    }

    /// Returns the view after one more command, to preview its effect. Other readers do not see it,
    /// and nothing is changed.
    #[must_use]
    pub fn after(&self, command: &[u8]) -> Self {
        let mut draft = Draft { unjoined: None, ..Draft::trial(&self.tables) };
        // A rejected command changes nothing.
        let _ = apply::apply(&mut draft, self.index() + 1, command);
        Self { tables: draft.tables }
    }

    /// Returns the state of this view as a snapshot for an archive. Takes constant time.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::for_archive(self.tables.clone())
    }

    /// Returns the index of the last restore of a snapshot; 0 if there was none.
    #[must_use]
    pub fn restore_index(&self) -> u64 {
        self.tables.restored.index
    }

    /// Returns the ID of the last restore (see [`crate::RestoreChange::id`]); 0 if none is
    /// recorded.
    #[must_use]
    pub fn restore_id(&self) -> u64 {
        self.tables.restored.id.unwrap_or(0)
    }

    /// Returns the recorded identity of the data of a datacenter, or the default if it is unknown.
    #[must_use]
    pub fn data_id(&self, datacenter: &str) -> DataId {
        self.tables.data_ids.get(datacenter).copied().unwrap_or_default()
    }

    /// Returns the autopilot configuration; `None` until the first leader has written it.
    #[must_use]
    pub fn autopilot(&self) -> Option<&Arc<AutopilotConfig>> {
        self.tables.autopilot.as_ref()
    }

    /// Returns the progress of the migration from Consul, if this cluster began with one.
    #[must_use]
    pub fn migration(&self) -> Option<crate::Migration> {
        self.tables.migration
    }

    /// Returns whether no leader has written anything yet.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.tables.is_new()
    }

    /// Returns the ID of the restore in progress, if any.
    #[must_use]
    pub fn staged_restore(&self) -> Option<u64> {
        self.tables.staged.as_ref().map(|staged| staged.id)
    }

    /// Returns the index of results that depend on this source; 0 if there was never any data. It
    /// is at least the index of the last restore, regardless of the restored objects, so that
    /// indexes never decrease.
    #[must_use]
    pub fn index_of(&self, source: Source<'_>) -> u64 {
        let version = self.version_of(source);
        match source {
            // Only this index shows that the last gateway was deleted.
            Source::Mesh(_) | Source::Ingress(_) => {
                version.max(self.tables.table_index(Table::ConfigEntries))
            }
            _ => version,
        }
    }

    /// Like [`Self::index_of`], for callers that only compare for equality. It falls when the last
    /// gateway of a kind is deleted, and in return ignores config entries while there is none.
    #[must_use]
    pub fn version_of(&self, source: Source<'_>) -> u64 {
        self.index_by_tables(source).max(self.tables.restored.index)
    }

    fn index_by_tables(&self, source: Source<'_>) -> u64 {
        let tables = &self.tables;
        match source {
            Source::Key(key) => tables.key_index(key),
            Source::Prefix(prefix) => tables.prefix_index(prefix),
            Source::Tables(names) => tables.tables_index(names),
            Source::Service(name) => self.named_index(&service_key(name), EXTINCTION),
            Source::Mesh(name) => {
                let ways = self.named_index(&mesh_key(name), MESH_EXTINCTION);
                ways.max(self.gateways_index(EntryKind::TerminatingGateway, name))
            }
            Source::Ingress(name) => self.gateways_index(EntryKind::IngressGateway, name),
            Source::Gateway(name) => tables.tables_index(self.gateway_tables(name)),
            Source::Entries => tables.tables_index(self.entry_tables()),
            Source::Exports(others) => {
                tables.tables_index(others).max(tables.tables_index(self.export_tables()))
            }
            Source::GatewayStatus(name) => {
                let instances = self.named_index(&service_key(name), EXTINCTION);
                instances.max(tables.table_index(Table::ConfigEntries))
            }
            Source::Node(name) if tables.node(name).is_none() => tables.table_index(Table::Nodes),
            Source::Node(_) => tables.tables_index(NODE_TABLES),
            Source::Session(_) | Source::NodeSessions(_) => tables.table_index(Table::Sessions),
            Source::Imported(peer, service) => {
                let found = self.imported_service(peer, service);
                found.map_or_else(
                    || tables.table_index(Table::ImportedServices),
                    |found| found.service.modify_index,
                )
            }
        }
    }

    /// Returns watches that fire when results that depend on this source may have changed.
    #[must_use]
    pub fn watches(&self, source: Source<'_>) -> Watches {
        let tables = &self.tables;
        match source {
            Source::Key(key) => Watches::one(tables.kv.watch_key(key)),
            Source::Prefix(prefix) => Watches::one(tables.kv.watch_prefix(prefix)),
            Source::Tables(names) => self.table_watches(names),
            Source::Service(name) => self.named_watches(&service_key(name), EXTINCTION),
            Source::Mesh(name) => {
                let mut watches = self.named_watches(&mesh_key(name), MESH_EXTINCTION);
                self.add_gateway_watches(EntryKind::TerminatingGateway, name, &mut watches);
                watches
            }
            Source::Ingress(name) => {
                let mut watches = Watches::default();
                self.add_gateway_watches(EntryKind::IngressGateway, name, &mut watches);
                watches
            }
            Source::Gateway(name) => self.table_watches(self.gateway_tables(name)),
            Source::Entries => self.table_watches(self.entry_tables()),
            Source::Exports(others) => {
                let mut watches = self.table_watches(others);
                watches.extend(self.table_watches(self.export_tables()));
                watches
            }
            Source::GatewayStatus(name) => {
                let mut watches = self.named_watches(&service_key(name), EXTINCTION);
                watches.extend(self.table_watches(&[Table::ConfigEntries]));
                watches
            }
            Source::Node(_) => self.table_watches(NODE_TABLES),
            Source::Session(id) => Watches::one(tables.sessions.watch_key(&key([id]))),
            Source::NodeSessions(node) => {
                Watches::one(tables.node_sessions.watch_prefix(&key([node])))
            }
            Source::Imported(peer, service) => {
                Watches::one(tables.imported_services.watch_key(&key([peer, service])))
            }
        }
    }

    /// Returns whether this key, prefix, service or session has no rows. Its index then also grows
    /// with unrelated writes. Returns false for other sources.
    #[must_use]
    pub fn is_absent(&self, source: Source<'_>) -> bool {
        match source {
            Source::Session(id) => self.session(id).is_none(),
            Source::Key(key) => self.tables.kv.get(key).is_none(),
            Source::Prefix(prefix) => self.tables.kv.max_stamp(prefix) == 0,
            Source::Service(name) => self.instances_of(name).next().is_none(),
            Source::Mesh(name) => {
                self.mesh_instances_of(name).next().is_none()
                    && self.gateways_to(EntryKind::TerminatingGateway, name).is_empty()
            }
            _ => false,
        }
    }

    /// Returns the index of a name or, if it does not exist, the extinction index.
    fn named_index(&self, name: &[u8], extinction: &str) -> u64 {
        let indexes = &self.tables.indexes;
        let found = indexes.get(name).or_else(|| indexes.get(&key([extinction])));
        found.copied().unwrap_or_else(|| self.tables.tables_index(SERVICE_TABLES))
    }

    fn named_watches(&self, name: &[u8], extinction: &str) -> Watches {
        let indexes = &self.tables.indexes;
        let mut watches = Watches::one(indexes.watch_key(name));
        if indexes.get(name).is_none() {
            watches.push(indexes.watch_key(&key([extinction])));
        }
        watches
    }

    /// Returns the tables from which the services behind a gateway follow.
    fn gateway_tables(&self, gateway: &str) -> &'static [Table] {
        if self.has_wildcard(gateway) { WILDCARD_TABLES } else { NAME_TABLES }
    }

    /// Returns the tables from which the exported services follow.
    fn export_tables(&self) -> &'static [Table] {
        let entries = self.config_entries_of(EntryKind::ExportedServices);
        let mut exports = entries.filter_map(|entry| entry.get::<ExportedServices>());
        let has_wildcard = exports.any(|all| all.services.iter().any(|it| it.name == WILDCARD));
        if has_wildcard { WILDCARD_TABLES } else { NAME_TABLES }
    }

    /// Returns the tables from which config entries and their statuses follow.
    fn entry_tables(&self) -> &'static [Table] {
        match self.config_entries_of(EntryKind::ApiGateway).next() {
            Some(_) => &[Table::ConfigEntries, Table::Services, Table::Checks],
            None => &[Table::ConfigEntries],
        }
    }

    /// Returns whether gateways of a kind choose services by their instances.
    fn has_wildcards(&self, kind: EntryKind) -> bool {
        self.config_entries_of(kind).any(|entry| self.has_wildcard(&entry.name))
    }

    /// Returns the index of the gateways of a kind that lead to a service, based on the config
    /// entries, the gateway instances, and the instances that a wildcard examines.
    fn gateways_index(&self, kind: EntryKind, service: &str) -> u64 {
        if self.config_entries_of(kind).next().is_none() {
            return 0;
        }
        let instances = self.gateways_to(kind, service).into_iter();
        let instances =
            instances.map(|gateway| self.named_index(&service_key(&gateway), EXTINCTION)).max();
        let index = self.tables.tables_index(NAME_TABLES).max(instances.unwrap_or(0));
        if !self.has_wildcards(kind) {
            return index;
        }
        let own = self.named_index(&service_key(service), EXTINCTION);
        index.max(own).max(self.named_index(&mesh_key(service), MESH_EXTINCTION))
    }

    fn add_gateway_watches(&self, kind: EntryKind, service: &str, watches: &mut Watches) {
        let indexes = &self.tables.indexes;
        watches.push(indexes.watch_key(&key([Table::ConfigEntries.name()])));
        if self.config_entries_of(kind).next().is_none() {
            return;
        }
        watches.push(indexes.watch_key(&key([Table::ServiceNames.name()])));
        if self.has_wildcards(kind) {
            watches.extend(self.named_watches(&service_key(service), EXTINCTION));
            watches.extend(self.named_watches(&mesh_key(service), MESH_EXTINCTION));
        }
        for gateway in self.gateways_to(kind, service) {
            watches.push(indexes.watch_key(&service_key(&gateway)));
        }
    }

    fn table_watches(&self, tables: &[Table]) -> Watches {
        let mut watches = Watches::default();
        for table in tables {
            watches.push(self.tables.indexes.watch_key(&key([table.name()])));
        }
        watches
    }

    /// Returns the node with this name, ignoring case.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.tables.node(name)
    }

    /// Returns the node with this ID.
    #[must_use]
    pub fn node_by_id(&self, id: &NodeId) -> Option<&Arc<Node>> {
        self.tables.node_by_id(id)
    }

    /// Returns all nodes, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.tables.nodes.iter()
    }

    /// Returns all instances, sorted by service name, node and ID.
    pub fn instances(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.tables.instances.iter()
    }

    /// Returns the instances of a service (ignoring case), sorted by node and ID.
    pub fn instances_of(&self, service: &str) -> impl Iterator<Item = &Arc<Instance>> {
        self.tables.instances.prefix(&key([service]))
    }

    /// Returns the mesh endpoints of a service (ignoring case), sorted by node and ID.
    pub fn mesh_instances_of(&self, service: &str) -> impl Iterator<Item = &Arc<Instance>> {
        self.tables.mesh_instances.prefix(&key([service]))
    }

    /// Returns the instances of the gateways of a kind that lead to a service.
    pub fn gateway_instances(
        &self,
        kind: EntryKind,
        service: &str,
    ) -> impl Iterator<Item = &Arc<Instance>> {
        let gateways = self.gateways_to(kind, service).into_iter();
        gateways.flat_map(|gateway| self.tables.instances.prefix(&key([&gateway])))
    }

    /// Returns a config entry.
    #[must_use]
    pub fn config_entry(&self, kind: EntryKind, name: &str) -> Option<&Arc<ConfigEntry>> {
        self.tables.config_entry(kind, name)
    }

    /// Returns whether an entry of `config_entries.bootstrap` has existed with this kind and name.
    #[must_use]
    pub fn was_entry_configured(&self, kind: EntryKind, name: &str) -> bool {
        self.tables.was_entry_configured(kind, name)
    }

    /// Returns the fields of a config entry.
    #[must_use]
    pub fn entry<T: model::entry::EntryFields>(&self, name: &str) -> Option<&T> {
        self.config_entry(T::KIND, name)?.get()
    }

    /// Returns the config entries of a kind, sorted by name.
    pub fn config_entries_of(&self, kind: EntryKind) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.tables.config_entries_of(kind)
    }

    /// Returns all config entries, sorted by kind and name.
    pub fn config_entries(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.tables.config_entries.iter()
    }

    /// Returns the intention that was created with an ID.
    #[must_use]
    pub fn intention(&self, id: &str) -> Option<Intention> {
        self.tables.intention(id)
    }

    /// Returns all intentions, sorted by destination.
    pub fn intentions(&self) -> impl Iterator<Item = Intention> {
        self.tables.intention_entries().flat_map(|entry| entry.intentions())
    }

    /// Returns the intentions for a destination service, including wildcard intentions.
    #[must_use]
    pub fn intentions_to(&self, destination: &str) -> Vec<Intention> {
        let names =
            [destination, WILDCARD].into_iter().take(if destination == WILDCARD { 1 } else { 2 });
        let entries =
            names.filter_map(|name| self.config_entry(EntryKind::ServiceIntentions, name));
        entries.flat_map(|entry| entry.intentions()).collect()
    }

    /// Returns the virtual addresses of all services.
    pub fn virtual_ips(&self) -> impl Iterator<Item = &Arc<VirtualIps>> {
        self.tables.virtual_ips.iter()
    }

    /// Returns the virtual addresses of a service, ignoring case.
    #[must_use]
    pub fn virtual_ips_of(&self, service: &str) -> Option<&Arc<VirtualIps>> {
        self.tables.virtual_ips_of(service)
    }

    /// Returns the other services to which some of these addresses are assigned.
    #[must_use]
    pub fn virtual_ip_holders(
        &self,
        service: &str,
        addresses: &BTreeSet<String>,
    ) -> BTreeSet<ServiceName> {
        self.tables.holders(service, addresses)
    }

    /// Returns the Connect CA, if it is initialized.
    #[must_use]
    pub fn mesh_ca(&self) -> Option<&Arc<MeshCa>> {
        self.tables.mesh_ca()
    }

    /// Returns the instances on a node, sorted by ID.
    pub fn instances_on(&self, node: &str) -> impl Iterator<Item = &Arc<Instance>> {
        self.tables.services.prefix(&key([node]))
    }

    /// Returns an instance.
    #[must_use]
    pub fn instance(&self, node: &str, service_id: &str) -> Option<&Arc<Instance>> {
        self.tables.instance(node, service_id)
    }

    /// Returns all checks, sorted by node and ID.
    pub fn checks(&self) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.tables.checks.iter()
    }

    /// Returns a check.
    #[must_use]
    pub fn check(&self, node: &str, check_id: &str) -> Option<&Arc<HealthCheck>> {
        self.tables.checks.get(&key([node, check_id]))
    }

    /// Returns the checks of a node and its instances, sorted by ID.
    pub fn checks_on(&self, node: &str) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.tables.checks.prefix(&key([node]))
    }

    /// Returns the checks of a service's instances, sorted by node and ID.
    pub fn checks_of(&self, service: &str) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.tables.service_checks.prefix(&key([service]))
    }

    /// Returns the checks with a status, sorted by node and ID.
    pub fn checks_in(&self, status: &str) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.tables.status_checks.prefix(&key([status]))
    }

    /// Returns the entry of a key.
    #[must_use]
    pub fn kv(&self, key: &Key) -> Option<&Arc<KvEntry>> {
        self.tables.kv.get(key)
    }

    /// Returns the entries under a prefix, in key order.
    pub fn kv_under(&self, prefix: &Key) -> impl Iterator<Item = &Arc<KvEntry>> {
        self.tables.kv.prefix(prefix)
    }

    /// Returns the locked entries under a prefix, sorted by session and key. The cost depends on
    /// the number of locks, not of keys.
    pub fn kv_locked_under(&self, prefix: &Key) -> impl Iterator<Item = &Arc<KvEntry>> {
        let locks = self.tables.held_locks.iter();
        locks.filter(|held| held.key.starts_with(prefix)).filter_map(|held| self.kv(&held.key))
    }

    /// Returns the time at which the next key expires.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.tables.expiries.iter().next().map(|entry| entry.expire_time)
    }

    /// Returns watches that fire when keys with a TTL are added, changed or removed.
    #[must_use]
    pub fn expiry_watches(&self) -> Watches {
        Watches::one(self.tables.expiries.watch_prefix(&[]))
    }

    /// Returns the fencing token of an entry in this view; 0 if it is not locked.
    #[must_use]
    pub fn fencing_token(&self, entry: &KvEntry) -> u64 {
        self.tables.fencing_token(entry)
    }

    /// Returns the session with this ID, ignoring case.
    #[must_use]
    pub fn session(&self, id: &str) -> Option<&Arc<Session>> {
        self.tables.session(id)
    }

    /// Returns all sessions, sorted by ID.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.tables.sessions.iter()
    }

    /// Returns the sessions of a node, sorted by ID.
    pub fn sessions_on(&self, node: &str) -> impl Iterator<Item = &Arc<Session>> {
        self.tables.node_sessions.prefix(&key([node]))
    }

    /// Returns the lock-delay of a key, which may already have expired.
    #[must_use]
    pub fn lock_delay(&self, locked: &Key) -> Option<&Arc<LockDelay>> {
        self.tables.lock_delays.get(locked)
    }

    /// Returns all lock-delays, sorted by key. Expired ones are kept for some time.
    pub fn lock_delays(&self) -> impl Iterator<Item = &Arc<LockDelay>> {
        self.tables.lock_delays.iter()
    }

    /// Executes a read-only transaction.
    #[must_use]
    pub fn read_txn(&self, operations: &[TxnRead]) -> TxnResponse {
        read_all(&self.tables, operations)
    }

    /// Returns the changes of the keys under a prefix since an index.
    #[must_use]
    pub fn kv_since(&self, prefix: &Key, since: u64) -> KvSince {
        self.kv_changes(prefix, since, since)
    }

    /// Like [`Self::kv_since`], with one index for the entries and one for the deletions.
    #[must_use]
    pub fn kv_changes(&self, prefix: &Key, written_since: u64, since: u64) -> KvSince {
        let tables = &self.tables;
        let forgotten = tables.reaped_index();
        let above = tables.tombstones.max_stamp_above(prefix);
        let tombstones = tables.tombstones.newer(prefix, since);
        KvSince {
            entries: tables
                .kv
                .newer(prefix, written_since)
                .into_iter()
                .map(|(_, entry)| Arc::clone(entry))
                .collect(),
            deleted: tombstones.into_iter().map(|(key, index)| (Key::new(key), *index)).collect(),
            // A restore leaves no tombstones, and its entries keep their old indexes.
            is_complete: since >= forgotten.max(above).max(tables.restored.index),
            restored_at: model::Timestamp(self.restore_id()),
            index: tables.index,
            next: None,
        }
    }

    /// Returns all coordinates, sorted by node and segment.
    pub fn coordinates(&self) -> impl Iterator<Item = &Arc<NodeCoordinate>> {
        self.tables.coordinates.iter()
    }

    /// Returns the coordinates of a node (ignoring case), sorted by segment. Agents only have one,
    /// in the empty segment.
    pub fn coordinates_of(&self, node: &str) -> impl Iterator<Item = &Arc<NodeCoordinate>> {
        self.tables.coordinates.prefix(&key([node]))
    }

    /// Returns all prepared queries, sorted by ID.
    pub fn prepared_queries(&self) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.tables.prepared_queries.iter()
    }

    /// Returns the prepared query with this ID.
    #[must_use]
    pub fn prepared_query(&self, id: &str) -> Option<&Arc<PreparedQuery>> {
        self.tables.prepared_queries.get(&key([id]))
    }

    /// Returns the prepared query with this name, ignoring case. A template is only found by its
    /// exact name.
    #[must_use]
    pub fn prepared_query_named(&self, name: &str) -> Option<&Arc<PreparedQuery>> {
        self.tables.prepared_query_names.get(&key([name]))
    }

    /// Returns the template with the longest matching name prefix, ignoring case.
    #[must_use]
    pub fn template_for(&self, name: &str) -> Option<&Arc<PreparedQuery>> {
        self.tables.template_for(name)
    }

    /// Returns the peering with this name, ignoring case.
    #[must_use]
    pub fn peering(&self, name: &str) -> Option<&Arc<Peering>> {
        self.tables.peering(name)
    }

    /// Returns the peering with this ID, which was assigned by the local cluster.
    #[must_use]
    pub fn peering_by_id(&self, id: &str) -> Option<&Arc<Peering>> {
        self.peerings().find(|peering| peering.id == id)
    }

    /// Returns all peerings, sorted by name.
    pub fn peerings(&self) -> impl Iterator<Item = &Arc<Peering>> {
        self.tables.peerings.iter()
    }

    /// Returns a service that was imported over a peering.
    #[must_use]
    pub fn imported_service(&self, peer: &str, service: &str) -> Option<&Arc<Imported>> {
        self.tables.imported_services.get(&key([peer, service]))
    }

    /// Returns all services that were imported over a peering, sorted by name.
    pub fn imported_services(&self, peer: &str) -> impl Iterator<Item = &Arc<Imported>> {
        self.tables.imported_services.prefix(&key([peer]))
    }

    /// Returns the highest index of the existing tombstones; 0 if there are none.
    #[must_use]
    pub fn tombstones_index(&self) -> u64 {
        self.tables.tombstones.max_stamp(&[])
    }

    /// Returns the lowest index of the existing tombstones. This iterates over all of them.
    #[must_use]
    pub fn oldest_tombstone(&self) -> Option<u64> {
        self.tables.tombstones.iter().copied().min()
    }
}
