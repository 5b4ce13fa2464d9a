//! Rows among which a query selects, in a form that can be compared with another version cheaply.

use std::sync::Arc;

use model::{EntryKind, HealthCheck, Key, KvEntry, Node};

use super::View;
use crate::instance::Instance;
use crate::key::key;
use crate::radix::{Subtree, Tree};
use crate::watch::Changes;

/// Part of the state that is a list of rows.
#[derive(Clone, Copy, Debug)]
pub enum RowSource<'a> {
    /// All instances.
    Instances,
    /// Instances of a service.
    Service(&'a str),
    /// Mesh endpoints of a service, followed by the instances of its terminating gateways.
    Mesh(&'a str),
    /// Instances of the ingress gateways of a service.
    Ingress(&'a str),
    /// Imported instances, by peer and service.
    Imported(&'a str, &'a str),
    /// Imported mesh endpoints, by peer and service.
    ImportedMesh(&'a str, &'a str),
    /// All nodes.
    Nodes,
    /// All checks.
    Checks,
    /// Checks of a node and its instances.
    NodeChecks(&'a str),
    /// Checks of the instances of a service.
    ServiceChecks(&'a str),
    /// KV entries under a prefix.
    Prefix(&'a Key),
}

/// Row of a [`RowSet`].
#[derive(Clone, Copy, Debug)]
pub enum StoredRow<'a> {
    /// Service instance.
    Instance(&'a Arc<Instance>),
    /// Node.
    Node(&'a Node),
    /// Health check.
    Check(&'a HealthCheck),
    /// KV entry.
    Kv(&'a KvEntry),
}

/// Version of the rows of a [`RowSource`], by keys that sort as in the results of queries. It only
/// keeps these rows alive.
#[derive(Default)]
pub struct RowSet {
    // Only one of these lists has parts. A key starts with the number of its part.
    instances: Vec<Subtree<Arc<Instance>>>,
    nodes: Vec<Subtree<Arc<Node>>>,
    checks: Vec<Subtree<Arc<HealthCheck>>>,
    kv: Vec<Subtree<Arc<KvEntry>>>,
}

impl RowSet {
    /// Returns the row with a key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<StoredRow<'_>> {
        let (part, key) = key.split_first_chunk()?;
        let part = u32::from_be_bytes(*part) as usize;
        let instance = self.instances.get(part).and_then(|it| it.get(key));
        (instance.map(StoredRow::Instance))
            .or_else(|| Some(StoredRow::Node(self.nodes.get(part)?.get(key)?)))
            .or_else(|| Some(StoredRow::Check(self.checks.get(part)?.get(key)?)))
            .or_else(|| Some(StoredRow::Kv(self.kv.get(part)?.get(key)?)))
    }

    /// Returns whether it has more than this number of rows. It visits no further ones.
    #[must_use]
    pub fn exceeds(&self, count: usize) -> bool {
        fn exceeds<T>(parts: &[Subtree<T>], count: usize) -> bool {
            parts.iter().flat_map(Subtree::iter).nth(count).is_some()
        }
        exceeds(&self.instances, count)
            || exceeds(&self.nodes, count)
            || exceeds(&self.checks, count)
            || exceeds(&self.kv, count)
    }

    /// Visits the keys of the rows that were added, replaced or removed between two versions.
    pub fn changed_keys(&self, other: &Self, mut visit: impl FnMut(Vec<u8>)) {
        compare([&self.instances, &other.instances], &mut visit);
        compare([&self.nodes, &other.nodes], &mut visit);
        compare([&self.checks, &other.checks], &mut visit);
        compare([&self.kv, &other.kv], &mut visit);
    }
}

fn compare<T>(sides: [&Vec<Subtree<Arc<T>>>; 2], visit: &mut impl FnMut(Vec<u8>)) {
    for part in 0..sides[0].len().max(sides[1].len()) {
        let number = (part as u32).to_be_bytes();
        Subtree::difference(sides.map(|it| it.get(part)), |key| visit([&number[..], key].concat()));
    }
}

/// Returns a list as one part for each run of instances that are sorted by node and ID.
fn sorted_runs<'a>(list: impl Iterator<Item = &'a Arc<Instance>>) -> Vec<Subtree<Arc<Instance>>> {
    let keyed = Vec::from_iter(list.map(|it| (key([&it.node.node, &it.service.id]), it)));
    let runs = keyed.chunk_by(|a, b| a.0 < b.0).map(|run| {
        let mut tree = Tree::default();
        let mut changes = Changes::ignored();
        for (key, instance) in run {
            tree.insert(key, Arc::clone(instance), &mut changes);
        }
        tree.subtree(&[])
    });
    runs.collect()
}

impl View {
    /// Returns the rows of a source. Only the time for imported ones depends on their number.
    #[must_use]
    pub fn row_set(&self, source: RowSource<'_>) -> RowSet {
        let tables = &self.tables;
        let mut set = RowSet::default();
        let service = |name: &str| tables.instances.subtree(&key([name]));
        let gateways = |kind, name| self.gateways_to(kind, name).into_iter().map(|it| service(&it));
        let imported = |peer, name| self.imported_service(peer, name).into_iter();
        match source {
            RowSource::Instances => set.instances.push(tables.instances.subtree(&[])),
            RowSource::Service(name) => set.instances.push(service(name)),
            RowSource::Mesh(name) => {
                set.instances.push(tables.mesh_instances.subtree(&key([name])));
                set.instances.extend(gateways(EntryKind::TerminatingGateway, name));
            }
            RowSource::Ingress(name) => {
                set.instances.extend(gateways(EntryKind::IngressGateway, name));
            }
            RowSource::Imported(peer, name) => {
                set.instances =
                    sorted_runs(imported(peer, name).flat_map(|it| it.instances.iter()));
            }
            RowSource::ImportedMesh(peer, name) => {
                set.instances =
                    sorted_runs(imported(peer, name).flat_map(|it| it.mesh_instances.iter()));
            }
            RowSource::Nodes => set.nodes.push(tables.nodes.subtree(&[])),
            RowSource::Checks => set.checks.push(tables.checks.subtree(&[])),
            RowSource::NodeChecks(node) => set.checks.push(tables.checks.subtree(&key([node]))),
            RowSource::ServiceChecks(name) => {
                set.checks.push(tables.service_checks.subtree(&key([name])));
            }
            RowSource::Prefix(prefix) => set.kv.push(tables.kv.subtree(prefix)),
        }
        set
    }
}
