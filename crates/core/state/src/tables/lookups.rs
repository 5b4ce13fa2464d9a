//! Trees that only serve reads: they find rows by other values than their keys. They are derived
//! from the rows, and only change with the values that they contain.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use model::{
    ConfigEntry, EntryKind, Node, NodeName, NodeService, ServiceId, ServiceName, VirtualIps,
};

use super::census::Census;
use crate::key::{Bytes, key};
use crate::radix::{Stamp, Tree};
use crate::watch::Changes;
use crate::write_set::chain_targets;

/// Secondary indexes. Their keys ignore case or are hashes, so readers must compare the values.
#[derive(Clone, Default)]
pub(crate) struct Lookups {
    /// Instances by their role, and their numbers.
    pub(crate) census: Census,
    /// Nodes by [`meta_key`] and name.
    pub(crate) node_meta: Tree<Arc<Node>>,
    /// Nodes by address and name.
    pub(crate) node_addresses: Tree<Arc<Node>>,
    /// Instances that have their own address, by address, node and ID.
    pub(crate) service_addresses: Tree<Place>,
    /// Service names by their exact spelling, without an end marker.
    pub(crate) service_names: Tree<Spelling>,
    /// Destinations of intentions by source and destination.
    pub(crate) intention_sources: Tree<EntryName>,
    /// Destinations of the intentions that have an ID, by ID and destination.
    pub(crate) intention_ids: Tree<EntryName>,
    /// Routers, splitters and resolvers by the service that they lead to, their name and their kind.
    pub(crate) route_targets: Tree<EntryName>,
    /// Services by their allocated and assigned virtual addresses, and their name.
    pub(crate) virtual_addresses: Tree<EntryName>,
}

/// Node and ID of an instance.
#[derive(Clone)]
pub(crate) struct Place(pub(crate) NodeName, pub(crate) ServiceId);

/// Service name, with a summary of the instances that spell it this way.
#[derive(Clone)]
pub(crate) struct Spelling {
    pub(crate) name: ServiceName,
    instances: usize,
    /// Their tags, sorted. The first reader fills this, and a change of tags replaces it.
    pub(crate) tags: Arc<OnceLock<Vec<String>>>,
}

/// Name of a config entry or a service.
#[derive(Clone)]
pub(crate) struct EntryName(pub(crate) ServiceName);

impl Stamp for Place {
    fn stamp(&self) -> u64 {
        0
    }
}

impl Stamp for Spelling {
    fn stamp(&self) -> u64 {
        0
    }
}

impl Stamp for EntryName {
    fn stamp(&self) -> u64 {
        0
    }
}

/// Returns the start of the keys of the nodes with a pair of metadata. It is a hash, so that the
/// tree does not hold a copy of long values.
pub(crate) fn meta_key(name: &str, value: &str) -> Bytes {
    Bytes::from(&crc32fast::hash(&key([name, value])).to_be_bytes()[..])
}

fn meta_keys(node: &Node) -> impl Iterator<Item = Bytes> {
    node.meta.iter().flatten().map(|(name, value)| {
        let mut bytes = meta_key(name, value);
        bytes.extend_from_slice_copy(&key([&node.node]));
        bytes
    })
}

/// Moves the elements of an entry in a tree from its old keys to its new ones. Common keys stay
/// untouched, so that a change of one intention does not wake the readers of all other sources.
fn replace_keys(
    tree: &mut Tree<EntryName>,
    name: &EntryName,
    [old, new]: [BTreeSet<Bytes>; 2],
    changes: &mut Changes,
) {
    for key in old.difference(&new) {
        tree.remove(key, changes);
    }
    for key in new.difference(&old) {
        tree.insert(key, name.clone(), changes);
    }
}

impl Lookups {
    /// Records that a node was added, replaced or removed.
    pub(super) fn replace_node(
        &mut self,
        old: Option<&Node>,
        new: Option<&Arc<Node>>,
        changes: &mut Changes,
    ) {
        if let Some(old) = old {
            self.node_addresses.remove(&key([&old.address, &old.node]), changes);
            for key in meta_keys(old) {
                self.node_meta.remove(&key, changes);
            }
        }
        if let Some(new) = new {
            self.node_addresses.insert(&key([&new.address, &new.node]), Arc::clone(new), changes);
            for key in meta_keys(new) {
                self.node_meta.insert(&key, Arc::clone(new), changes);
            }
        }
    }

    /// Records that an instance on a node was added, replaced or removed.
    pub(super) fn replace_service(
        &mut self,
        node: &NodeName,
        [old, new]: [Option<&NodeService>; 2],
        changes: &mut Changes,
    ) {
        self.census.replace_service(node, [old, new], changes);
        if old.map(|it| &it.address) != new.map(|it| &it.address) {
            if let Some(old) = old {
                self.service_addresses.remove(&key([&old.address, node, &old.id]), changes);
            }
            if let Some(new) = new.filter(|it| !it.address.is_empty()) {
                let place = Place(node.clone(), new.id.clone());
                self.service_addresses.insert(&key([&new.address, node, &new.id]), place, changes);
            }
        }
        if old.map(|it| (it.service.as_str(), &it.tags))
            != new.map(|it| (it.service.as_str(), &it.tags))
        {
            // In this order, a name that stays does not leave the tree in between.
            for (service, added) in [(new, 1), (old, -1)] {
                let Some(NodeService { service: name, .. }) = service else { continue };
                let known = self.service_names.get(name.as_bytes()).map_or(0, |it| it.instances);
                match known.saturating_add_signed(added) {
                    0 => self.service_names.remove(name.as_bytes(), changes),
                    instances => {
                        let spelling =
                            Spelling { name: name.clone(), instances, tags: Arc::default() };
                        self.service_names.insert(name.as_bytes(), spelling, changes)
                    }
                };
            }
        }
    }

    /// Records that a config entry was added, replaced or removed.
    pub(super) fn replace_entry(
        &mut self,
        versions: [Option<&ConfigEntry>; 2],
        changes: &mut Changes,
    ) {
        let Some(entry) = versions[1].or(versions[0]) else { return };
        let (kind, name) = (entry.kind(), &*entry.name);
        let entry_name = EntryName(name.into());
        let targets = versions.map(|it| {
            let all = it.into_iter().flat_map(chain_targets);
            all.map(|target| key([target, name, kind.as_str()])).collect()
        });
        replace_keys(&mut self.route_targets, &entry_name, targets, changes);
        if kind != EntryKind::ServiceIntentions {
            return;
        }
        let sources = versions.map(|it| it.map_or(&[][..], ConfigEntry::sources));
        let names = sources.map(|all| all.iter().map(|it| key([&it.name, name])).collect());
        replace_keys(&mut self.intention_sources, &entry_name, names, changes);
        let ids = sources.map(|all| {
            let ids = all.iter().map(|it| &it.legacy_id).filter(|id| !id.is_empty());
            ids.map(|id| key([id, name])).collect()
        });
        replace_keys(&mut self.intention_ids, &entry_name, ids, changes);
    }

    /// Records that the virtual addresses of a service have changed.
    pub(super) fn replace_virtual_ips(
        &mut self,
        versions: [Option<&VirtualIps>; 2],
        changes: &mut Changes,
    ) {
        let Some(VirtualIps { service, .. }) = versions[1].or(versions[0]) else { return };
        let keys = versions.map(|it| {
            let allocated = it.and_then(|it| it.allocated).map(|it| it.to_string());
            let all = it.into_iter().flat_map(|it| &it.manual).chain(&allocated);
            all.map(|address| key([address, service])).collect()
        });
        replace_keys(&mut self.virtual_addresses, &EntryName(service.clone()), keys, changes);
    }

    /// Returns the keys of all trees, with the numbers of instances.
    #[cfg(test)]
    pub(crate) fn dump(&self) -> String {
        fn keys<T: Clone + Stamp>(tree: &Tree<T>) -> String {
            tree.pairs().map(|(key, _)| key.escape_ascii().to_string()).collect()
        }
        [
            self.census.dump(),
            keys(&self.node_meta),
            keys(&self.node_addresses),
            keys(&self.service_addresses),
            keys(&self.service_names),
            self.service_names.iter().map(|it| it.instances.to_string()).collect(),
            keys(&self.intention_sources),
            keys(&self.intention_ids),
            keys(&self.route_targets),
            keys(&self.virtual_addresses),
        ]
        .concat()
    }

    /// Triggers all watches.
    pub(super) fn touch_all(&self, changes: &mut Changes) {
        let Self {
            census,
            node_meta,
            node_addresses,
            service_addresses,
            service_names,
            intention_sources,
            intention_ids,
            route_targets,
            virtual_addresses,
        } = self;
        census.touch_all(changes);
        node_meta.touch_all(changes);
        node_addresses.touch_all(changes);
        service_addresses.touch_all(changes);
        service_names.touch_all(changes);
        intention_sources.touch_all(changes);
        intention_ids.touch_all(changes);
        route_targets.touch_all(changes);
        virtual_addresses.touch_all(changes);
    }
}
