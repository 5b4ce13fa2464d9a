//! Objects that belong to the history of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use model::history::{ChangeKind, HistoryEntry, HistoryQuery, ObjectKind};
use model::{EntryKind, Keyword as _, WILDCARD, same_name};
use server::acl::{Caller, history as permissions, rows};
use state::{Instance, View};

use crate::describe::config_name;
use crate::group::ThinnedGroups;
use crate::limits::{SCANNED_BLOCKS_MAX, SERVICE_INSTANCES_MAX};
use crate::reader::{ALL_IDS, Reader};
use crate::tables::{Result, load, records};
use crate::topic::Topic;

/// Returns the instances and the proxies of the requested service that a caller can read.
pub fn visible_instances<'a>(
    view: &'a View,
    caller: &'a Caller,
    query: &'a HistoryQuery,
) -> impl Iterator<Item = &'a Instance> {
    let service = &query.service;
    let sees_proxies = permissions::can_read_subject(caller, query);
    let proxies = view
        .mesh_instances_of(service)
        .filter(move |it| sees_proxies && !same_name(&it.service.service, service));
    let all = view.instances_of(service).chain(proxies).map(|it| &**it);
    all.filter(move |it| rows::can_read(caller, &it.node.node, &it.service.service))
}

/// Nodes, proxies and config entries of a service, as far as a caller can read them.
pub struct ServiceScope {
    name: String,
    /// Nodes with the Raft indexes between which they had an instance.
    hosts: BTreeMap<String, RangeInclusive<u64>>,
    /// Node and ID of each proxy, by its service name.
    proxies: BTreeMap<String, BTreeSet<(String, String)>>,
    /// Names of the config entries that apply to the service.
    configs: Vec<String>,
}

impl ServiceScope {
    /// Collects the current and the recently removed instances of the requested service.
    pub fn find(
        reader: &Reader<'_>,
        view: &View,
        caller: &Caller,
        query: &HistoryQuery,
    ) -> Result<Self> {
        let name = query.service.clone();
        let own = EntryKind::ALL.iter().filter_map(|kind| match (kind, kind.only_name()) {
            (_, None) => Some(config_name(*kind, &name)),
            (EntryKind::ProxyDefaults | EntryKind::Mesh, Some(only)) => {
                Some(config_name(*kind, only))
            }
            _ => None,
        });
        let configs = own.chain([config_name(EntryKind::ServiceIntentions, WILDCARD)]).collect();
        let mut scope = Self { name, hosts: BTreeMap::new(), proxies: BTreeMap::new(), configs };
        for Instance { node, service, .. } in
            visible_instances(view, caller, query).take(SERVICE_INSTANCES_MAX)
        {
            let start = service.create_index;
            let period = scope.hosts.entry(node.node.to_string()).or_insert(start..=u64::MAX);
            *period = start.min(*period.start())..=u64::MAX;
            scope.add_proxy(&service.service, &node.node, &service.id);
        }
        if !query.current && permissions::can_read_subject(caller, query) {
            scope.add_past_instances(reader, caller, query)?;
        }
        Ok(scope)
    }

    /// Returns whether an entry belongs to the history of the service.
    pub fn contains(&self, entry: &HistoryEntry) -> bool {
        let HistoryEntry { kind, name, node, service, service_id, .. } = entry;
        match kind {
            _ if self.is_named_in(entry) => true,
            ObjectKind::Config => self.configs.iter().any(|config| same_name(config, name)),
            _ if service.is_empty() => {
                self.hosts.get(node).is_some_and(|period| period.contains(&entry.id.index))
            }
            // Proxies of several services can share a name, unless it is derived from one of them.
            _ => self.proxies.get(service).is_some_and(|proxies| {
                service.strip_prefix(&self.name).is_some_and(|rest| rest.starts_with('-'))
                    || proxies.contains(&(node.clone(), service_id.clone()))
            }),
        }
    }

    /// Returns the names of the service and of its proxies.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.proxies.keys().chain([&self.name]).map(String::as_str)
    }

    /// Returns topics that contain all entries of the service.
    pub fn topics(&self) -> impl Iterator<Item = Topic> {
        let configs = self.configs.iter().map(|name| Topic::object(ObjectKind::Config, name));
        self.services().map(Topic::service).chain(self.hosts.keys().map(Topic::node)).chain(configs)
    }

    /// Returns whether the service may have lost entries of a kind in an eviction.
    pub fn is_thinned(&self, thinned: &ThinnedGroups, kind: ObjectKind) -> bool {
        // Intentions of any destination can name the service as their source.
        kind == ObjectKind::Config
            || self.services().any(|service| thinned.contains(kind, "", "", service))
            || self.hosts.keys().any(|node| thinned.contains(kind, "", node, ""))
    }

    fn is_named_in(&self, entry: &HistoryEntry) -> bool {
        entry.related_services.iter().chain([&entry.service]).any(|it| same_name(it, &self.name))
    }

    fn add_proxy(&mut self, service: &str, node: &str, id: &str) {
        if !same_name(service, &self.name) {
            let proxies = self.proxies.entry(service.to_owned()).or_default();
            proxies.insert((node.to_owned(), id.to_owned()));
        }
    }

    fn add_past_instances(
        &mut self,
        reader: &Reader<'_>,
        caller: &Caller,
        query: &HistoryQuery,
    ) -> Result<()> {
        let topics = BTreeSet::from([Topic::service(&self.name)]);
        let heads = reader.heads(query.after.unwrap_or_default()..=*ALL_IDS.end())?.rev();
        let heads = heads.filter(|head| head.as_ref().map_or(true, |it| it.has_any(&topics)));
        let mut entry = HistoryEntry::default();
        let mut count = 0;
        for head in heads.take(SCANNED_BLOCKS_MAX) {
            let bytes = reader.bytes(head?.first)?;
            for record in records(&bytes)?.iter().rev().filter(|it| it.kind == ObjectKind::Instance)
            {
                load(record, &mut entry)?;
                if self.is_named_in(&entry) && permissions::can_read(caller, query, &entry) {
                    self.add_past_instance(&entry);
                    count += 1;
                }
            }
            if count >= SERVICE_INSTANCES_MAX {
                break;
            }
        }
        Ok(())
    }

    fn add_past_instance(&mut self, entry: &HistoryEntry) {
        self.add_proxy(&entry.service, &entry.node, &entry.service_id);
        let index = entry.id.index;
        let period = self.hosts.entry(entry.node.clone()).or_insert(0..=index);
        // An instance counts as old until its registration is found.
        let start = match (entry.change, *period.start()) {
            (ChangeKind::Deleted, _) => 0,
            (ChangeKind::Created, 0) => index,
            (_, start) => start.min(index),
        };
        *period = start..=*period.end();
    }
}
