//! Holds back the changes of the catalog that do not come from Kubernetes.
//!
//! A restored snapshot lacks newer pods and namespaces, although they still belong to the mesh. A
//! proxy that believed it would let these pods call and be called without TLS. The operator
//! therefore ends each change with a higher [`Revision`]. Removals wait for it, and a catalog with
//! an earlier revision is ignored until the operator has repaired it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use client::{InstanceChanges, InstanceName};
use mesh_node::Revision;
use model::{CheckServiceNode, mesh_pod, reserved, same_name};

use crate::pods::{Pods, Registration, is_excluded};

/// A registration with the data that shows its age.
pub(crate) struct Row {
    registration: Registration,
    modify_index: u64,
    revision: Option<Revision>,
}

impl Row {
    /// Reads a row of the catalog; `None` if it does not concern node proxies.
    pub(crate) fn read(row: &CheckServiceNode) -> Option<Self> {
        Some(Self {
            registration: Registration::read(row)?,
            modify_index: row.service.modify_index,
            revision: Revision::of(&row.service),
        })
    }
}

/// Relation between the catalog and the pods that the proxy uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CatalogState {
    /// Last accepted revision.
    pub revision: Option<Revision>,
    /// The catalog is older than these pods.
    pub is_behind: bool,
}

/// Filter for the changes of the catalog.
#[derive(Default)]
pub(crate) struct Confirmation {
    pub state: CatalogState,
    /// Differences from the pods in use to the catalog.
    held: BTreeMap<InstanceName, Option<Registration>>,
    /// Value that a new revision must exceed.
    floor: Option<Revision>,
    /// Tags and Raft index of the last accepted list of members.
    members: Option<(BTreeSet<String>, u64)>,
    /// Revision in the catalog.
    listed_revision: Option<Revision>,
    /// Raft index of the list of members in the catalog.
    listed_members: Option<u64>,
}

impl Confirmation {
    /// Returns the changes that apply to `pods` now, which are never a reset.
    pub(crate) fn filter(
        &mut self,
        pods: &Pods,
        changes: InstanceChanges<Row>,
        now: SystemTime,
    ) -> InstanceChanges<Registration> {
        self.hold(pods, changes);
        let (is_confirmed, is_older) = if self.listed_revision.is_some() {
            let differs = self.listed_revision != self.state.revision;
            (differs && self.listed_revision > self.floor, differs)
        } else {
            // The operator writes the first revision after the first list of members.
            let indexes = self.listed_members.zip(self.members.as_ref());
            (false, indexes.is_some_and(|(listed, (_, accepted))| listed < *accepted))
        };
        self.state.is_behind = is_older && !is_confirmed;
        if is_confirmed {
            self.state.revision = self.listed_revision;
            self.floor = self.listed_revision.map(|it| it.capped(now));
        }
        let instances =
            if self.state.is_behind { BTreeMap::new() } else { self.release(pods, is_confirmed) };
        InstanceChanges { is_reset: false, instances }
    }

    fn hold(&mut self, pods: &Pods, changes: InstanceChanges<Row>) {
        if changes.is_reset {
            self.held = pods.rows.keys().map(|name| (name.clone(), None)).collect();
            (self.listed_revision, self.listed_members) = (None, None);
        }
        for (name, row) in changes.instances {
            if !same_name(&name.node, reserved::MESH_NODE) {
                continue;
            }
            match (name.service.as_str(), name.id.as_str()) {
                (mesh_pod::NAMESPACES, Revision::ID) => {
                    self.listed_revision = row.and_then(|row| row.revision);
                    continue;
                }
                (mesh_pod::MEMBERS, mesh_pod::MEMBERS) => {
                    self.listed_members = row.as_ref().map(|row| row.modify_index);
                }
                _ => {}
            }
            if row.is_some() || pods.rows.contains_key(&name) {
                self.held.insert(name, row.map(|row| row.registration));
            } else {
                self.held.remove(&name);
            }
        }
    }

    /// Takes the held changes. Without a confirmation, a removal needs other evidence: the pod has
    /// left the mesh, or another registration has its UID or address.
    fn release(
        &mut self,
        pods: &Pods,
        is_confirmed: bool,
    ) -> BTreeMap<InstanceName, Option<Registration>> {
        let (mut uids, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for (name, registration) in &self.held {
            match registration {
                Some(Registration::Members(tags)) if name.id == mesh_pod::MEMBERS => {
                    self.members =
                        self.listed_members.map(|index| (tags.iter().cloned().collect(), index));
                }
                Some(Registration::Pod(new)) if !is_confirmed => {
                    uids.insert(new.uid.clone());
                    addresses.extend(new.pod.addresses.iter().copied());
                }
                _ => {}
            }
        }
        let has_left = |name: &InstanceName| {
            let Some(Registration::Pod(old)) = pods.rows.get(name) else { return false };
            uids.contains(&old.uid)
                || old.pod.addresses.iter().any(|address| addresses.contains(address))
                || self
                    .members
                    .iter()
                    .any(|(all, _)| is_excluded(all, &old.uid, &old.pod.namespace))
        };
        let (released, held) = std::mem::take(&mut self.held)
            .into_iter()
            .partition(|(name, new)| is_confirmed || new.is_some() || has_left(name));
        self.held = held;
        released
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::Json;
    use serde_json::json;

    use super::*;

    fn pod(uid: &str, host: u8) -> Json {
        json!({
            "Kind": "connect-proxy", "ID": uid, "Service": "web-sidecar-proxy", "Address": format!("10.0.0.{host}"),
            "Meta": {mesh_pod::POD_UID: uid, mesh_pod::NAMESPACE: "shop"}, "Proxy": {"DestinationServiceName": "web"},
        })
    }

    fn revision(number: u64) -> Json {
        json!({"ID": Revision::ID, "Service": mesh_pod::NAMESPACES, "Meta": {Revision::KEY: number.to_string()}})
    }

    fn members(namespace: &str, index: u64) -> Json {
        json!({"ID": mesh_pod::MEMBERS, "Service": mesh_pod::MEMBERS, "Tags": [namespace], "ModifyIndex": index})
    }

    /// Replaces the catalog at a time. Returns the UIDs of the pods that the proxy then uses.
    fn pods((filter, pods): &mut (Confirmation, Pods), seconds: u64, services: &[Json]) -> String {
        let row = |it| json!({"Node": {"Node": reserved::MESH_NODE}, "Service": it, "Checks": []});
        let list = Json::from_iter(services.iter().map(row)).to_string();
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let changes = filter.filter(pods, crate::pods::read_all(list.as_bytes(), Row::read), now);
        pods.apply(changes);
        pods.all.keys().map(String::as_str).collect()
    }

    #[test]
    fn only_a_newer_revision_removes_a_pod() {
        let filter = &mut Default::default();
        assert_eq!(pods(filter, 0, &[pod("a", 1), members("shop", 5), revision(2)]), "a");
        assert_eq!(pods(filter, 0, &[pod("b", 2), members("shop", 5), revision(2)]), "ab");
        let restored = [pod("c", 1), members("other", 3), revision(1)];
        for (seconds, catalog) in [(0, &restored[..]), (9000, &restored), (9000, &[]), (99000, &[])]
        {
            assert_eq!(pods(filter, seconds, catalog), "ab");
        }
        assert_eq!(pods(filter, 99000, &[pod("b", 2), members("shop", 1), revision(3)]), "b");
    }

    #[test]
    fn a_revision_from_the_future_does_not_block_later_ones() {
        let filter = &mut Default::default();
        pods(filter, 0, &[pod("a", 1), revision(u64::MAX)]);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
        let next = Revision::after(Some(Revision(u64::MAX)), now);
        assert_eq!(pods(filter, 1, &[revision(next.0)]), "");
    }

    #[test]
    fn before_the_first_revision_a_removal_needs_other_evidence() {
        let filter = &mut Default::default();
        pods(filter, 0, &[pod("a", 1), pod("b", 2), members("shop", 5)]);
        assert_eq!(pods(filter, 0, &[members("other", 3)]), "ab");
        assert_eq!(pods(filter, 0, &[pod("c", 1), members("shop", 6)]), "bc");
        assert_eq!(pods(filter, 9000, &[pod("c", 1), members("shop", 6)]), "bc");
        assert_eq!(pods(filter, 9000, &[members("other", 7)]), "");
    }
}
