//! Instances by their role, and their numbers. Ordinary instances only appear in the numbers, so
//! they need no memory here.

use std::sync::Arc;

use model::agentless::{caller_of, is_shared_node};
use model::{NodeName, NodeService};

use super::lookups::Place;
use crate::key::{Bytes, key};
use crate::radix::Tree;
use crate::watch::Changes;
use crate::{Instance, View};

/// Indexes that are derived from the instances.
#[derive(Clone, Default)]
pub(crate) struct Census {
    /// Proxies and gateways by kind, service name, node and ID.
    by_kind: Tree<Place>,
    /// Shared instances that another address has registered, by that address, node and ID.
    by_caller: Tree<Place>,
    /// Number of instances by service name.
    names: Tree<u64>,
    /// Number of instances by kind, which is empty for ordinary ones.
    kinds: Tree<u64>,
    native: u64,
}

/// Numbers of the registered objects.
#[derive(Debug, PartialEq, Eq)]
pub struct CatalogCounts {
    /// Number of nodes.
    pub nodes: u64,
    /// Number of service names, ignoring case.
    pub services: u64,
    /// Number of instances.
    pub instances: u64,
    /// Number of instances that are in the mesh without a proxy.
    pub native_instances: u64,
    /// Number of instances of each kind that has any; the empty kind stands for ordinary ones.
    pub instances_by_kind: Vec<(String, u64)>,
}

/// Moves an instance between two keys of an index.
fn move_place(
    tree: &mut Tree<Place>,
    place: impl FnOnce() -> Place,
    [old, new]: [Option<Bytes>; 2],
    changes: &mut Changes,
) {
    if old != new {
        if let Some(old) = old {
            tree.remove(&old, changes);
        }
        if let Some(new) = new {
            tree.insert(&new, place(), changes);
        }
    }
}

/// Moves an instance between two counters. A counter of zero is removed.
fn move_count(tree: &mut Tree<u64>, [old, new]: [Option<&[u8]>; 2], changes: &mut Changes) {
    if old != new {
        for (key, added) in old.map(|it| (it, -1)).into_iter().chain(new.map(|it| (it, 1))) {
            match tree.get(key).copied().unwrap_or(0).saturating_add_signed(added) {
                0 => tree.remove(key, changes),
                count => tree.insert(key, count, changes),
            };
        }
    }
}

impl Census {
    /// Records that an instance on a node was added, replaced or removed.
    pub(super) fn replace_service(
        &mut self,
        node: &NodeName,
        versions: [Option<&NodeService>; 2],
        changes: &mut Changes,
    ) {
        let [old, new] = versions;
        // A change of a check or of the node keeps the definition.
        let Some(service) =
            new.or(old).filter(|_| old.map(std::ptr::from_ref) != new.map(std::ptr::from_ref))
        else {
            return;
        };
        let place = || Place(node.clone(), service.id.clone());
        let by_kind = versions.map(|it| {
            it.filter(|it| !it.kind.is_empty())
                .map(|it| key([it.kind.as_str(), &it.service, node, &it.id]))
        });
        move_place(&mut self.by_kind, place, by_kind, changes);
        let by_caller = versions.map(|it| {
            let forwarded = it.filter(|it| is_shared_node(node) && caller_of(it) != it.address);
            forwarded.map(|it| key([caller_of(it), node, &it.id]))
        });
        move_place(&mut self.by_caller, place, by_caller, changes);
        let names = versions.map(|it| it.map(|it| key([&it.service])));
        move_count(&mut self.names, names.each_ref().map(Option::as_deref), changes);
        move_count(&mut self.kinds, versions.map(|it| Some(it?.kind.as_str().as_bytes())), changes);
        let [was_native, is_native] =
            versions.map(|it| u64::from(it.is_some_and(NodeService::is_native)));
        self.native = self.native + is_native - was_native;
    }

    /// Returns all keys and numbers.
    #[cfg(test)]
    pub(super) fn dump(&self) -> String {
        let places = self.by_kind.pairs().chain(self.by_caller.pairs()).map(|(key, _)| (key, &0));
        let all = Vec::from_iter(places.chain(self.names.pairs()).chain(self.kinds.pairs()));
        format!("{all:?} {}", self.native)
    }

    /// Triggers all watches.
    pub(super) fn touch_all(&self, changes: &mut Changes) {
        self.by_kind.touch_all(changes);
        self.by_caller.touch_all(changes);
        self.names.touch_all(changes);
        self.kinds.touch_all(changes);
    }
}

impl View {
    /// Returns the proxies or gateways of a kind, sorted by service name, node and ID.
    pub fn instances_of_kind(
        &self,
        kind: model::ServiceKind,
    ) -> impl Iterator<Item = &Arc<Instance>> {
        let places = self.tables.lookups.census.by_kind.prefix(&key([kind.as_str()]));
        places
            .filter_map(|it| self.instance(&it.0, &it.1))
            .filter(move |it| it.service.kind == kind)
    }

    /// Returns the shared instances that a caller has registered for other addresses.
    pub(crate) fn forwarded_by(&self, caller: &str) -> impl Iterator<Item = &Arc<Instance>> {
        let places = self.tables.lookups.census.by_caller.prefix(&key([caller]));
        places.filter_map(|it| self.instance(&it.0, &it.1))
    }

    /// Returns the numbers of the registered objects, without visiting them.
    #[must_use]
    pub fn catalog_counts(&self) -> CatalogCounts {
        let census = &self.tables.lookups.census;
        let kinds = census
            .kinds
            .pairs()
            .map(|(kind, count)| (String::from_utf8_lossy(&kind).into_owned(), *count));
        CatalogCounts {
            nodes: self.tables.nodes.len() as u64,
            services: census.names.len() as u64,
            instances: self.tables.services.len() as u64,
            native_instances: census.native,
            instances_by_kind: kinds.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use model::agentless::{CALLER_ADDRESS_TAG, node_for};
    use model::{Deregistration, ServiceKind};
    use serde_json::json;

    use super::*;
    use crate::{Command, Store};

    const ADDRESSES: [&str; 2] = ["10.0.0.1", "10.0.0.2"];

    fn command([action, address, id, name, kind, caller]: [usize; 6]) -> Command {
        let (node, id) = (node_for(ADDRESSES[address]), ["a", "A", "b"][id]);
        if action < 2 {
            let service_id = if action == 0 { id } else { "" }.into();
            return Command::Deregister(Deregistration {
                node,
                service_id,
                ..Deregistration::default()
            });
        }
        let (name, is_native) = (["web", "Web", "db"][name], kind == 3);
        let kind = ["", "mesh-gateway", "connect-proxy", ""][kind];
        let service = json!({
            "ID": id, "Service": name, "Address": ADDRESSES[address], "Kind": kind, "Connect": {"Native": is_native},
            "TaggedAddresses": {CALLER_ADDRESS_TAG: {"Address": ADDRESSES[caller]}},
        });
        let registration =
            json!({"Node": node, "Address": format!("10.1.0.{}", action % 2), "Service": service});
        Command::Register(serde_json::from_value(registration).expect("valid"))
    }

    fn places<'a>(all: impl Iterator<Item = &'a Arc<Instance>>) -> Vec<*const Instance> {
        all.map(Arc::as_ptr).collect()
    }

    proptest::proptest! {
        #[test]
        fn the_census_equals_a_scan(
            steps in proptest::collection::vec([0..8_usize, 0..2_usize, 0..3_usize, 0..3_usize, 0..4_usize, 0..2_usize], 1..30),
        ) {
            let mut store = Store::new();
            for (index, step) in (1..).zip(steps) {
                store.apply(index, &command(step).encode());
                store.publish();
                let view = store.reader().view();
                let services = || view.instances().map(|it| &it.service);
                let mut kinds = BTreeMap::new();
                for service in services() {
                    *kinds.entry(service.kind.to_string()).or_default() += 1;
                }
                let scanned = CatalogCounts {
                    nodes: view.nodes().count() as u64,
                    services: BTreeSet::from_iter(services().map(|it| it.service.to_lowercase())).len() as u64,
                    instances: services().count() as u64,
                    native_instances: services().filter(|it| it.is_native()).count() as u64,
                    instances_by_kind: kinds.into_iter().collect(),
                };
                assert_eq!(view.catalog_counts(), scanned);
                for kind in [ServiceKind::MeshGateway, ServiceKind::ConnectProxy] {
                    let scanned = view.instances().filter(|it| it.service.kind == kind);
                    assert_eq!(places(view.instances_of_kind(kind)), places(scanned));
                }
                for address in ADDRESSES {
                    let scanned = view.instances().filter(|it| [&*it.service.address, caller_of(&it.service)].contains(&address));
                    let found = places(view.shared_instances_of_address(address));
                    assert_eq!(BTreeSet::from_iter(found), BTreeSet::from_iter(places(scanned)));
                }
            }
        }
    }
}
