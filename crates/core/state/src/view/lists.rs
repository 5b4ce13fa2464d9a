//! Lists that start at a cursor, leave out unwanted names without visiting them, and use the
//! secondary indexes.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{
    AclToken, ConfigEntry, EntryKind, HealthCheck, Key, KvEntry, Node, ServiceName, Session,
    TextMap,
};

use super::View;
use crate::instance::Instance;
use crate::key::{self, Bytes, key};
use crate::limits::CACHED_TAGS_BYTES_MAX;
use crate::radix::{Branch, Stamp, Tree};
use crate::tables::meta_key;
use crate::{reads, weight};

/// Part of a list. The list may still contain unwanted rows, so callers must check each row.
#[derive(Clone, Copy)]
pub struct Seek<'a> {
    /// Names by which the list is sorted, of the row before the first one; empty for the start.
    pub after: &'a [&'a str],
    /// Decision about all rows whose first name starts with a text in lower case.
    pub names: &'a dyn Fn(&str) -> Branch,
}

/// Set of node names or service names.
#[derive(Clone, Copy, Debug)]
pub enum NameList<'a> {
    /// All nodes.
    Nodes,
    /// Nodes with instances.
    NodesWithInstances,
    /// Nodes with checks.
    NodesWithChecks,
    /// Nodes with coordinates.
    NodesWithCoordinates,
    /// Nodes with sessions.
    NodesWithSessions,
    /// Nodes with instances of a service.
    NodesOf(&'a str),
    /// Nodes with checks of a service.
    NodesWithChecksOf(&'a str),
    /// Services with instances.
    Services,
    /// Services with checks.
    ServicesWithChecks,
}

type Boxed<'a, T> = Box<dyn Iterator<Item = &'a T> + 'a>;

/// Lists the rows under a prefix. `seek` is about the parts of the keys after the prefix, and
/// `of_name` decides about the rows of a complete name.
fn list<'a, T: Clone + Stamp>(
    tree: &'a Tree<T>,
    prefix: &[u8],
    seek: Seek<'a>,
    of_name: Branch,
) -> impl Iterator<Item = &'a T> + use<'a, T> {
    let mut after = Bytes::from(prefix);
    seek.after.iter().for_each(|part| after.extend_from_slice_copy(&key([part])));
    let start = prefix.len();
    tree.walk(prefix, &after, move |key| {
        let (text, is_complete) = key::first_part(&key[start..]);
        match text.map_or(Branch::Enter, seek.names) {
            Branch::Skip => Branch::Skip,
            _ if is_complete => of_name,
            branch => branch,
        }
    })
}

/// Returns the shortest of several lists. It visits no more rows of the others.
fn shortest<I: Iterator>(lists: impl Fn() -> Vec<I>) -> Option<I> {
    let mut racing = lists();
    let mut ended = (racing.len() <= 1).then_some(0);
    while ended.is_none() {
        ended = racing.iter_mut().position(|list| list.next().is_none());
    }
    lists().into_iter().nth(ended?)
}

impl View {
    /// Returns whether a set has a wanted name. It does not visit the names that start with a text
    /// for which `is_skipped` returns true. That text is in lower case.
    pub fn any_name(
        &self,
        set: NameList<'_>,
        is_skipped: impl Fn(&str) -> bool,
        is_wanted: impl Fn(&str) -> bool,
    ) -> bool {
        let names = |text: &str| if is_skipped(text) { Branch::Skip } else { Branch::Enter };
        let (seek, first, tables) =
            (Seek { after: &[], names: &names }, Branch::First, &self.tables);
        let nodes = |tree, prefix: &[u8]| {
            list::<Arc<Instance>>(tree, prefix, seek, first).any(|it| is_wanted(&it.node.node))
        };
        let checked_nodes = |tree, prefix: &[u8]| {
            list::<Arc<HealthCheck>>(tree, prefix, seek, first).any(|it| is_wanted(&it.node))
        };
        // Without a read, the caller does not depend on the table.
        !is_skipped("")
            && match set {
                NameList::Nodes => {
                    list(&tables.nodes, &[], seek, first).any(|it| is_wanted(&it.node))
                }
                NameList::NodesWithInstances => nodes(&*tables.services, &[]),
                NameList::NodesOf(service) => nodes(&tables.instances, &key([service])),
                NameList::NodesWithChecks => checked_nodes(&*tables.checks, &[]),
                NameList::NodesWithChecksOf(service) => {
                    checked_nodes(&tables.service_checks, &key([service]))
                }
                NameList::NodesWithCoordinates => {
                    list(&tables.coordinates, &[], seek, first).any(|it| is_wanted(&it.node))
                }
                NameList::NodesWithSessions => {
                    list(&tables.node_sessions, &[], seek, first).any(|it| is_wanted(&it.node))
                }
                NameList::Services => list(&tables.instances, &[], seek, first)
                    .any(|it| is_wanted(&it.service.service)),
                NameList::ServicesWithChecks => list(&tables.service_checks, &[], seek, first)
                    .any(|it| is_wanted(&it.service_name)),
            }
    }

    /// Returns nodes by name, among which are all with this metadata.
    pub fn seek_nodes<'a>(&'a self, meta: &TextMap, seek: Seek<'a>) -> Boxed<'a, Arc<Node>> {
        let with_pair = |(name, value): (&String, &String)| {
            list(&self.tables.lookups.node_meta, &meta_key(name, value), seek, Branch::All)
        };
        let found = shortest(|| meta.iter().map(with_pair).collect());
        Box::new(found.unwrap_or_else(|| list(&self.tables.nodes, &[], seek, Branch::All)))
    }

    /// Returns instances by service name, node and ID.
    pub fn seek_instances<'a>(&'a self, seek: Seek<'a>) -> impl Iterator<Item = &'a Arc<Instance>> {
        list(&self.tables.instances, &[], seek, Branch::All)
    }

    /// Returns instances of a service by node and ID.
    pub fn seek_instances_of<'a>(
        &'a self,
        service: &str,
        seek: Seek<'a>,
    ) -> Boxed<'a, Arc<Instance>> {
        Box::new(list(&self.tables.instances, &key([service]), seek, Branch::All))
    }

    /// Returns checks by node and ID, optionally only those with a status.
    pub fn seek_checks<'a>(
        &'a self,
        status: Option<&str>,
        seek: Seek<'a>,
    ) -> Boxed<'a, Arc<HealthCheck>> {
        Box::new(match status {
            Some(status) => list(&self.tables.status_checks, &key([status]), seek, Branch::All),
            None => list(&self.tables.checks, &[], seek, Branch::All),
        })
    }

    /// Returns checks of a service by node and ID.
    pub fn seek_checks_of<'a>(
        &'a self,
        service: &str,
        seek: Seek<'a>,
    ) -> Boxed<'a, Arc<HealthCheck>> {
        Box::new(list(&self.tables.service_checks, &key([service]), seek, Branch::All))
    }

    /// Returns sessions by node and ID.
    pub fn seek_sessions<'a>(&'a self, seek: Seek<'a>) -> impl Iterator<Item = &'a Arc<Session>> {
        list(&self.tables.node_sessions, &[], seek, Branch::All)
    }

    /// Returns the tokens whose accessor IDs follow this one, or all if it is empty.
    pub fn acl_tokens_after(&self, accessor: &str) -> impl Iterator<Item = &Arc<AclToken>> {
        self.tables.acl.tokens.walk(&[], &key([accessor]), |_| Branch::All)
    }

    /// Returns each spelling of the service names that follow a name, in byte order. `names`
    /// decides about all that start with a text.
    pub fn service_names_after(
        &self,
        after: &str,
        names: impl Fn(&str) -> Branch,
    ) -> impl Iterator<Item = &ServiceName> {
        let decide = move |key: &[u8]| std::str::from_utf8(key).map_or(Branch::Enter, &names);
        self.tables.lookups.service_names.walk(&[], after.as_bytes(), decide).map(|it| &it.name)
    }

    /// Returns the sorted tags of the instances with exactly this service name.
    #[must_use]
    pub fn tags_of(&self, service: &str) -> Vec<String> {
        let Some(spelling) = self.tables.lookups.service_names.get(service.as_bytes()) else {
            return Vec::new();
        };
        if let Some(tags) = spelling.tags.get() {
            return tags.clone();
        }
        // The spelling is replaced with each change of its tags, so its watch covers these reads.
        let tags = reads::unrecorded(|| {
            let spelled = self.instances_of(service).filter(|it| *it.service.service == *service);
            BTreeSet::from_iter(spelled.flat_map(|it| &it.service.tags))
        });
        let tags = Vec::from_iter(tags.into_iter().cloned());
        if weight(&tags) <= CACHED_TAGS_BYTES_MAX {
            spelling.tags.get_or_init(|| tags.clone());
        }
        tags
    }

    /// Returns the nodes with an address, sorted by name.
    pub fn nodes_at(&self, address: &str) -> impl Iterator<Item = &Arc<Node>> {
        let found = self.tables.lookups.node_addresses.prefix(&key([address]));
        found.filter(move |node| node.address == address)
    }

    /// Returns the instances with this service address, sorted by node and ID.
    pub fn instances_at(&self, address: &str) -> impl Iterator<Item = &Arc<Instance>> {
        let found = self.tables.lookups.service_addresses.prefix(&key([address]));
        let found = found.filter_map(|place| self.instance(&place.0, &place.1));
        found.filter(move |instance| instance.service.address == address)
    }

    /// Returns the `service-intentions` entries that name one of these sources, sorted by name.
    pub fn intention_entries_from<'a>(
        &self,
        sources: impl IntoIterator<Item = &'a str>,
    ) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        let tree = &self.tables.lookups.intention_sources;
        let found = sources.into_iter().flat_map(|source| tree.prefix(&key([source])));
        let names: BTreeSet<String> = found.map(|it| it.0.to_lowercase()).collect();
        names.into_iter().filter_map(|name| self.config_entry(EntryKind::ServiceIntentions, &name))
    }

    /// Returns the names of the routers, splitters and resolvers that name a service as a target.
    /// A name can repeat, and its case can differ from the current name of its entry.
    pub fn routes_to(&self, service: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.tables.lookups.route_targets.prefix(&key([service])).map(|it| it.0.as_str())
    }

    /// Returns the entries under a prefix whose keys follow `after`, in key order. `keys` decides
    /// about all keys that start with some bytes, and callers must check each entry.
    pub fn seek_kv(
        &self,
        prefix: &Key,
        after: &[u8],
        keys: impl FnMut(&[u8]) -> Branch,
    ) -> impl Iterator<Item = &Arc<KvEntry>> {
        self.tables.kv.walk(prefix, after, keys)
    }

    /// Returns the index that a prefix would have if only the wanted keys had ever existed. `keys`
    /// is as in [`Self::seek_kv`].
    pub fn index_of_keys(
        &self,
        prefix: &Key,
        keys: impl Fn(&[u8]) -> Branch,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> u64 {
        let tables = &self.tables;
        let index = tables.prefix_index_from(prefix, &keys, || {
            // The tombstone of an unwanted key can stand for a tree with wanted ones.
            let deleted = tables.tombstones.max_stamp_among(prefix, &keys, |_| true);
            (tables.kv.max_stamp_among(prefix, &keys, is_wanted), deleted)
        });
        index.max(tables.restored.index)
    }
}
