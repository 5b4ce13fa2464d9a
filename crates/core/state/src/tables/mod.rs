//! Tables of the state. Cloning them takes constant time, and a clone is a consistent version.
//!
//! Rows are shared between the trees that index them by different keys. Derived data (all trees
//! that are not in the snapshot) is kept consistent by the functions in the files of this module,
//! which are the only ones that change the trees.

mod acl;
mod autopilot;
mod census;
mod checks;
mod config_entries;
mod coordinates;
mod grants;
mod imported;
mod indexes;
mod intentions;
mod kv;
mod kv_history;
mod kv_times;
mod lookups;
mod mesh_ca;
mod nodes;
mod peerings;
mod prepared_queries;
mod reaped;
mod restored_access;
mod retained;
mod revocations;
mod services;
mod sessions;
mod shared;
mod virtual_ips;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    AutopilotConfig, ConfigEntry, DataId, HealthCheck, HeldLock, Key, KvEntry, LockDelay, MeshCa,
    Node, NodeCoordinate, Peering, PreparedQuery, Session, Timestamp, VirtualIps,
};

use crate::instance::Instance;
use crate::level::Level;
use crate::lineage::Lineage;
use crate::migration_step::Migration;
use crate::radix::{Stamp, Tree};
use crate::restore::{Restored, Staged};
use crate::size::{Ledger, SizedTree};
use crate::standby::Standby;
use crate::watch::Changes;

pub(crate) use acl::{AclTables, BOOTSTRAP};
pub use census::CatalogCounts;
pub(crate) use checks::{Full, follows_session};
pub(crate) use grants::{Grant, policy_name, role_name};
pub use imported::Imported;
pub(crate) use indexes::{EXTINCTION, FORGOTTEN, MESH_EXTINCTION, mesh_key, service_key};
pub(crate) use kv_history::{HistoricValue, HistoryIndex, HistoryState, KeyHistory};
pub(crate) use lookups::{Lookups, meta_key};
pub(crate) use nodes::{NodePlan, node_of};
pub use revocations::INITIAL_TOKEN_DESCRIPTION;

/// Version of all data that is visible to readers.
#[derive(Clone, Default)]
pub(crate) struct Tables {
    /// Index of the last applied command.
    pub(crate) index: u64,
    /// Feature level of the cluster.
    pub(crate) level: Level,
    /// Autopilot configuration.
    pub(crate) autopilot: Option<Arc<AutopilotConfig>>,
    /// Identities of the data of this datacenter and of the sources of its replication, by
    /// datacenter.
    pub(crate) data_ids: Arc<BTreeMap<String, DataId>>,
    /// Effect of restores on indexes.
    pub(crate) restored: Restored,
    /// Difference between a fencing token and the index at which its lock is acquired. Restores
    /// raise it instead of the index, which some clients of Consul keep in 32 bits. Archives
    /// contain it.
    pub(crate) fencing_offset: u64,
    /// Earlier states that this cluster has known.
    pub(crate) lineage: Arc<Lineage>,
    /// Migration from Consul, if this cluster began with one.
    pub(crate) migration: Option<Migration>,
    /// Restored data of other servers that this cluster does not act on yet.
    pub(crate) standby: Option<Arc<Standby>>,
    /// Chunks of a restore in progress.
    pub(crate) staged: Option<Arc<Staged>>,
    /// Nodes by name.
    pub(crate) nodes: SizedTree<Node>,
    /// Nodes by ID, if they have one.
    pub(crate) node_ids: Tree<Arc<Node>>,
    /// Instances by node and service ID.
    pub(crate) services: SizedTree<Instance>,
    /// Instances by service name, node and service ID.
    pub(crate) instances: Tree<Arc<Instance>>,
    /// Mesh endpoints by destination service, node and service ID.
    pub(crate) mesh_instances: Tree<Arc<Instance>>,
    /// Checks by node and check ID.
    pub(crate) checks: SizedTree<HealthCheck>,
    /// Checks by node, service ID (empty for node checks) and check ID.
    pub(crate) attached_checks: Tree<Arc<HealthCheck>>,
    /// Service checks by service name, node and check ID.
    pub(crate) service_checks: Tree<Arc<HealthCheck>>,
    /// Checks by status, node and check ID.
    pub(crate) status_checks: Tree<Arc<HealthCheck>>,
    /// Checks that follow a session, by node and check ID.
    pub(crate) session_followers: Tree<Arc<HealthCheck>>,
    /// Instances on shared nodes by service ID and node.
    pub(crate) shared_instances: Tree<Arc<Instance>>,
    /// Checks on shared nodes by check ID and node.
    pub(crate) shared_checks: Tree<Arc<HealthCheck>>,
    /// Secondary indexes of nodes, instances and config entries.
    pub(crate) lookups: Lookups,
    /// KV entries by key.
    pub(crate) kv: SizedTree<KvEntry>,
    /// KV entries with a TTL by expiration time.
    pub(crate) expiries: Tree<Arc<KvEntry>>,
    /// Limits of the key history.
    pub(crate) history: HistoryState,
    /// Previous versions by key, if the history is enabled.
    pub(crate) key_history: Tree<Arc<KeyHistory>>,
    /// Index of the deletion by deleted key or prefix.
    pub(crate) tombstones: Tree<u64>,
    /// Size of the tombstones, in bytes.
    pub(crate) tombstones_size: u64,
    /// Deletions whose tombstones have been removed.
    pub(crate) reaped: reaped::Reaped,
    /// Sessions by ID.
    pub(crate) sessions: SizedTree<Session>,
    /// Sessions by node and ID.
    pub(crate) node_sessions: Tree<Arc<Session>>,
    /// Sessions by node, check ID and session ID, with one element for each check that the session
    /// is bound to.
    pub(crate) session_checks: Tree<Arc<Session>>,
    /// Held locks by session and key.
    pub(crate) held_locks: SizedTree<HeldLock>,
    /// Latest lock-delay by key.
    pub(crate) lock_delays: SizedTree<LockDelay>,
    /// ACL tables.
    pub(crate) acl: AclTables,
    /// Config entries by kind and name.
    pub(crate) config_entries: SizedTree<ConfigEntry>,
    /// Virtual addresses by service.
    pub(crate) virtual_ips: SizedTree<VirtualIps>,
    /// Connect CA, with an empty key.
    pub(crate) mesh_ca: Tree<Arc<MeshCa>>,
    /// Coordinates by node and segment.
    pub(crate) coordinates: SizedTree<NodeCoordinate>,
    /// Prepared queries by ID.
    pub(crate) prepared_queries: SizedTree<PreparedQuery>,
    /// Prepared queries by name, if they have one.
    pub(crate) prepared_query_names: Tree<Arc<PreparedQuery>>,
    /// Prepared queries that are bound to a session, by session and ID.
    pub(crate) session_queries: Tree<Arc<PreparedQuery>>,
    /// Query templates by lower-case name, without an end marker. The name can be empty.
    pub(crate) query_templates: Tree<Arc<PreparedQuery>>,
    /// Peerings by name.
    pub(crate) peerings: SizedTree<Peering>,
    /// Imported services by peering and name.
    pub(crate) imported_services: SizedTree<Imported>,
    /// Indexes by name of the table or service.
    pub(crate) indexes: Tree<u64>,
}

/// Tables with additional data that only the writer needs.
#[derive(Default)]
pub(crate) struct Draft {
    pub(crate) tables: Tables,
    pub(crate) changes: Changes,
    /// Tombstones sorted by index.
    pub(crate) graveyard: BTreeSet<(u64, Key)>,
    /// Ends of previous versions of keys.
    pub(crate) ledger: HistoryIndex,
    /// Time of the change that is being applied; 0 if unknown.
    pub(crate) time: Timestamp,
    /// Time at which that change was proposed, if the key history needs it.
    pub(crate) proposed: Timestamp,
    /// Existing checks that the change that is being applied must not grow.
    pub(crate) full: Full,
    /// Owners of changed checks whose instances are not updated yet, while [`Self::joining_once`]
    /// runs. An empty ID stands for the node. A trial starts with it, and never updates them.
    pub(crate) unjoined: Option<BTreeSet<(model::NodeName, model::ServiceId)>>,
}

impl Draft {
    /// Returns a temporary draft for testing changes, which are never published.
    pub(crate) fn scratch_copy(&self) -> Self {
        Self { time: self.time, full: self.full.clone(), ..Self::trial(&self.tables) }
    }

    /// Like [`Self::scratch_copy`], for published tables.
    pub(crate) fn trial(tables: &Tables) -> Self {
        let changes = Changes::ignored();
        let graveyard = BTreeSet::new();
        let ledger = HistoryIndex::default();
        Self {
            tables: tables.clone(),
            changes,
            graveyard,
            ledger,
            time: Timestamp::default(),
            proposed: Timestamp::default(),
            full: Full::default(),
            unjoined: Some(BTreeSet::new()),
        }
    }
}

impl Stamp for Arc<Node> {
    fn stamp(&self) -> u64 {
        self.modify_index
    }
}

impl Stamp for Arc<ConfigEntry> {
    fn stamp(&self) -> u64 {
        self.modify_index
    }
}

impl Stamp for Arc<VirtualIps> {
    /// Virtual addresses have no index.
    fn stamp(&self) -> u64 {
        0
    }
}

impl Stamp for Arc<MeshCa> {
    fn stamp(&self) -> u64 {
        self.modify_index
    }
}

impl Stamp for Arc<HealthCheck> {
    fn stamp(&self) -> u64 {
        self.modify_index
    }
}

impl Stamp for Arc<KvEntry> {
    fn stamp(&self) -> u64 {
        self.modify_index
    }
}

impl Stamp for Arc<Session> {
    fn stamp(&self) -> u64 {
        self.modify_index
    }
}

impl Stamp for Arc<NodeCoordinate> {
    /// Coordinates have no index.
    fn stamp(&self) -> u64 {
        0
    }
}

impl Stamp for Arc<PreparedQuery> {
    fn stamp(&self) -> u64 {
        self.modify_index
    }
}

impl Stamp for Arc<HeldLock> {
    fn stamp(&self) -> u64 {
        self.token
    }
}

impl Stamp for Arc<LockDelay> {
    fn stamp(&self) -> u64 {
        self.index
    }
}

impl Draft {
    /// Replaces all tables. All watches on the previous ones fire.
    pub(crate) fn replace(&mut self, by: Self) {
        let mut changes = std::mem::take(&mut self.changes);
        self.tables.touch_all(&mut changes);
        *self = Self { changes, ..by };
    }
}

impl Tables {
    /// Returns the size to which the quota applies. The key history has a separate limit.
    pub(crate) fn size(&self) -> u64 {
        self.nodes.size()
            + self.services.size()
            + self.checks.size()
            + self.kv.size()
            + self.sessions.size()
            + self.held_locks.size()
            + self.lock_delays.size()
            + self.config_entries.size()
            + self.virtual_ips.size()
            + self.coordinates.size()
            + self.prepared_queries.size()
            + self.peerings.size()
            + self.imported_services.size()
            + self.acl.size()
            + self.tombstones_size
    }

    /// Returns the sizes of the tables in which teams have rows.
    pub(crate) fn ledgers(&self) -> [&Ledger; 8] {
        [
            self.services.ledger(),
            self.checks.ledger(),
            self.kv.ledger(),
            self.sessions.ledger(),
            self.held_locks.ledger(),
            self.lock_delays.ledger(),
            self.config_entries.ledger(),
            self.acl.tokens.ledger(),
        ]
    }

    /// Returns the part of [`Self::size`] that belongs to a team.
    pub(crate) fn team_size(&self, team: &str) -> u64 {
        self.ledgers().iter().map(|ledger| ledger.of(team).all).sum()
    }

    /// Returns the number of values in all trees that contain data.
    pub(crate) fn len(&self) -> usize {
        let catalog =
            self.nodes.len() + self.services.len() + self.checks.len() + self.coordinates.len();
        catalog
            + self.kv.len()
            + self.tombstones.len()
            + self.sessions.len()
            + self.held_locks.len()
    }

    /// Triggers all watches, for tables that are about to be replaced completely.
    pub(crate) fn touch_all(&self, changes: &mut Changes) {
        self.nodes.touch_all(changes);
        self.node_ids.touch_all(changes);
        self.services.touch_all(changes);
        self.instances.touch_all(changes);
        self.mesh_instances.touch_all(changes);
        self.checks.touch_all(changes);
        self.attached_checks.touch_all(changes);
        self.service_checks.touch_all(changes);
        self.status_checks.touch_all(changes);
        self.session_followers.touch_all(changes);
        self.shared_instances.touch_all(changes);
        self.shared_checks.touch_all(changes);
        self.lookups.touch_all(changes);
        self.kv.touch_all(changes);
        self.key_history.touch_all(changes);
        self.expiries.touch_all(changes);
        self.tombstones.touch_all(changes);
        self.sessions.touch_all(changes);
        self.node_sessions.touch_all(changes);
        self.session_checks.touch_all(changes);
        self.held_locks.touch_all(changes);
        self.lock_delays.touch_all(changes);
        self.acl.touch_all(changes);
        self.config_entries.touch_all(changes);
        self.virtual_ips.touch_all(changes);
        self.mesh_ca.touch_all(changes);
        self.coordinates.touch_all(changes);
        self.prepared_queries.touch_all(changes);
        self.prepared_query_names.touch_all(changes);
        self.session_queries.touch_all(changes);
        self.query_templates.touch_all(changes);
        self.peerings.touch_all(changes);
        self.imported_services.touch_all(changes);
        self.indexes.touch_all(changes);
    }
}
