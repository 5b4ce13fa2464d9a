//! Queries: merges the topics that can contain matches, and filters their entries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use model::history::{
    ChangeKind, EntryId, HistoryEntry, HistoryGap, HistoryPage, HistoryQuery, ObjectKind,
};
use model::{HealthCheck, Timestamp};
use server::acl::{Caller, history as permissions, rows};
use state::View;

use crate::archive::{ALL_IDS, Archive, Ids, Reader, Result};
use crate::buffer::memory_of;
use crate::describe::stored_name;
use crate::gaps::Gap;
use crate::limits::{
    CLOCK_SKEW_MAX, PAGE_BYTES_MAX, PARTITIONS, SCANNED_ENTRIES_MAX, SERVICE_NODES_MAX,
    page_entries,
};
use crate::topic::{Partition, Topic};

/// Returns the entries and gaps of one page.
pub fn search(
    archive: &Archive,
    view: &View,
    caller: &Caller,
    query: &HistoryQuery,
    now: Timestamp,
) -> Result<HistoryPage> {
    let position = archive.summary.position;
    let mut gaps = archive.summary.gaps.0.clone();
    gaps.extend(position.open_gap.map(|reason| Gap::new(position.time, now, reason)));
    gaps.sort_by_key(|gap| gap.until);
    // The size of the query must not multiply the work for each entry.
    let [name, service, node] =
        [&query.name, &query.service, &query.node].map(|it| stored_name(it));
    let kinds = ObjectKind::ALL.iter().copied().filter(|it| query.kinds.contains(it)).collect();
    let query = HistoryQuery { kinds, name, service, node, ..*query };
    let reader = archive.reader()?;
    let mut search = Search { reader, view, caller, query, gaps, hosts: BTreeMap::new() };
    search.hosts = search.find_hosts()?;
    search.page()
}

struct Search<'a> {
    reader: Reader,
    view: &'a View,
    caller: &'a Caller,
    query: HistoryQuery,
    gaps: Vec<Gap>,
    /// Nodes of the requested service, with the Raft indexes between which they had an instance.
    hosts: BTreeMap<String, RangeInclusive<u64>>,
}

impl Search<'_> {
    fn page(&self) -> Result<HistoryPage> {
        let query = &self.query;
        let mut page = HistoryPage { gaps: self.relevant_gaps(), ..HistoryPage::default() };
        let end = *ALL_IDS.end();
        let range = query.after.unwrap_or_default()..=query.before.map_or(end, |it| it.min(end));
        if range.is_empty() {
            return Ok(page);
        }
        let mut ids = Merge::new(self.sources(&range)?, query.after.is_some())?;
        let mut bytes = 0;
        for _ in 0..SCANNED_ENTRIES_MAX {
            let Some(id) = ids.pop()? else { return Ok(HistoryPage { next: None, ..page }) };
            let entry = self.reader.entry(id)?;
            if query.after.is_none() && entry.time.plus(CLOCK_SKEW_MAX) < query.since {
                return Ok(HistoryPage { next: None, ..page });
            }
            if permissions::can_read(self.caller, query, &entry) && self.matches(&entry) {
                if page.entries.len() == page_entries(query) || bytes > PAGE_BYTES_MAX {
                    page.next = page.entries.last().map(|last| last.id);
                    break;
                }
                bytes += memory_of(&entry);
                page.entries.push(entry);
            }
            page.next = Some(id);
        }
        Ok(page)
    }

    fn kinds(&self) -> impl Iterator<Item = ObjectKind> {
        ObjectKind::ALL.iter().copied().filter(|kind| self.has_kind(*kind))
    }

    fn has_kind(&self, kind: ObjectKind) -> bool {
        let HistoryQuery { kinds, service, node, current, .. } = &self.query;
        let is_possible = match kind {
            ObjectKind::Check => true,
            _ if *current => false,
            ObjectKind::Instance => true,
            ObjectKind::Node => service.is_empty(),
            _ => service.is_empty() && node.is_empty(),
        };
        is_possible && (kinds.is_empty() || kinds.contains(&kind))
    }

    /// Returns whether the query is about certain objects, which a restore may have changed.
    fn is_named(&self) -> bool {
        [&self.query.name, &self.query.service, &self.query.node].iter().any(|it| !it.is_empty())
    }

    fn matches(&self, entry: &HistoryEntry) -> bool {
        let query = &self.query;
        if entry.time < query.since || [query.before, query.after].contains(&Some(entry.id)) {
            return false;
        }
        if entry.kind == ObjectKind::Restore && self.is_named() {
            return true;
        }
        let is = |wanted: &str, name: &str| {
            wanted.is_empty() || wanted.to_lowercase() == name.to_lowercase()
        };
        let has_name = match (entry.kind.is_named_by_key(), query.recurse) {
            _ if query.name.is_empty() => true,
            _ if entry.change == ChangeKind::DeletedTree && query.name.starts_with(&entry.name) => {
                true
            }
            (true, true) => entry.name.starts_with(&query.name),
            (true, false) => entry.name == query.name,
            (false, true) => entry.name.to_lowercase().starts_with(&query.name.to_lowercase()),
            (false, false) => is(&query.name, &entry.name),
        };
        let period = self.hosts.get(&entry.node);
        let is_of_host = entry.service.is_empty()
            && (query.current || period.is_some_and(|it| it.contains(&entry.id.index)));
        self.has_kind(entry.kind)
            && has_name
            && is(&query.node, &entry.node)
            && (is_of_host || is(&query.service, &entry.service))
    }

    /// Returns the partitions that can contain matches, except for recursive deletions.
    fn partitions(&self) -> Vec<Partition> {
        let HistoryQuery { name, recurse, service, .. } = &self.query;
        let has_folder = name.contains('/') || !(name.is_empty() || *recurse);
        let of_kind = |kind: ObjectKind| match kind {
            ObjectKind::Key | ObjectKind::Lock if has_folder => vec![Partition::of_key(kind, name)],
            _ if !service.is_empty() => {
                vec![Partition::of_service(kind, service), Partition::of_service(kind, "")]
            }
            _ => (0..PARTITIONS).map(|number| Partition { kind, number }).collect(),
        };
        self.kinds().flat_map(of_kind).collect()
    }

    fn relevant_gaps(&self) -> Vec<HistoryGap> {
        let partitions = self.partitions();
        let is_relevant = |gap: &Gap| {
            gap.until >= self.query.since && partitions.iter().any(|it| gap.affects(*it))
        };
        self.gaps.iter().copied().filter(is_relevant).map(HistoryGap::from).collect()
    }

    /// Returns lists of IDs that contain all matches.
    fn sources(&self, range: &RangeInclusive<EntryId>) -> Result<Vec<Ids<'_>>> {
        let HistoryQuery { kinds, name, recurse, service, node, current, .. } = &self.query;
        let mut topics = BTreeSet::new();
        if *current {
            let mut ids = self.current_statuses()?;
            ids.retain(|id| range.contains(id));
            return Ok(vec![Box::new(ids.into_iter().map(Ok))]);
        } else if !name.is_empty() && !recurse {
            topics.extend(self.kinds().map(|kind| Topic::object(kind, node, name)));
        } else if !node.is_empty() {
            topics.extend([Topic::node(node), Topic::instances_on(node)]);
        } else if !service.is_empty() {
            topics.insert(Topic::service(service));
            topics.extend(self.hosts.keys().map(|node| Topic::node(node)));
        } else if kinds.is_empty() && name.is_empty() {
            return Ok(vec![self.reader.all(range)?]);
        } else {
            topics.extend(self.partitions().into_iter().map(Topic::partition));
        }
        if self.has_kind(ObjectKind::Key) {
            // A recursive deletion is stored under its prefix.
            let prefixes = name.char_indices().map(|(end, _)| &name[..end]);
            topics.extend(prefixes.map(|prefix| Topic::object(ObjectKind::Key, "", prefix)));
        }
        if self.is_named() {
            topics.insert(Topic::partition(Partition::of_service(ObjectKind::Restore, "")));
        }
        topics.into_iter().map(|topic| self.reader.topic(topic, range)).collect()
    }

    /// Returns the nodes of the current and the recently removed instances of the service.
    fn find_hosts(&self) -> Result<BTreeMap<String, RangeInclusive<u64>>> {
        let service = &self.query.service;
        let mut hosts = BTreeMap::new();
        if service.is_empty() || self.query.current {
            return Ok(hosts);
        }
        for instance in self.view.instances_of(service).take(SERVICE_NODES_MAX) {
            if rows::can_read(self.caller, &instance.node.node, &instance.service.service) {
                let start = instance.service.create_index;
                let period =
                    hosts.entry(instance.node.node.to_string()).or_insert(start..=u64::MAX);
                *period = start.min(*period.start())..=u64::MAX;
            }
        }
        for id in
            self.reader.topic(Topic::service(service), &ALL_IDS)?.rev().take(SERVICE_NODES_MAX)
        {
            let entry = self.reader.entry(id?)?;
            if entry.kind != ObjectKind::Instance
                || !permissions::can_read(self.caller, &self.query, &entry)
            {
                continue;
            }
            let index = entry.id.index;
            let period = hosts.entry(entry.node).or_insert(0..=index);
            // An instance counts as old until its registration is found.
            let start = match (entry.change, *period.start()) {
                (ChangeKind::Deleted, _) => 0,
                (ChangeKind::Created, 0) => index,
                (_, start) => start.min(index),
            };
            *period = start..=*period.end();
        }
        Ok(hosts)
    }

    /// Returns the entries with which the requested checks got their current status.
    fn current_statuses(&self) -> Result<BTreeSet<EntryId>> {
        let HistoryQuery { service, node, .. } = &self.query;
        let checks: Box<dyn Iterator<Item = &Arc<HealthCheck>>> = if !service.is_empty() {
            let instances = self.view.instances_of(service);
            let visible = instances
                .filter(|it| rows::can_read(self.caller, &it.node.node, &it.service.service));
            Box::new(visible.flat_map(|it| it.checks.iter()))
        } else if !node.is_empty() {
            Box::new(self.view.checks_on(node))
        } else {
            Box::new(self.view.checks_in("critical").chain(self.view.checks_in("warning")))
        };
        checks
            .filter(|check| rows::can_read(self.caller, &check.node, &check.service_name))
            .take(SCANNED_ENTRIES_MAX)
            .filter_map(|check| self.current_status(check).transpose())
            .collect()
    }

    /// Returns the entry with which a check got its status; `None` if that is uncertain.
    fn current_status(&self, check: &HealthCheck) -> Result<Option<EntryId>> {
        let topic = Topic::object(ObjectKind::Check, &check.node, &check.check_id);
        // The first output can follow the status.
        for id in self.reader.topic(topic, &ALL_IDS)?.rev().take(2) {
            let entry = self.reader.entry(id?)?;
            if entry.change == ChangeKind::Updated {
                continue;
            }
            let partition = Partition::of(&entry);
            let may_be_outdated = entry.id.index < self.view.restore_index()
                || self.gaps.iter().any(|gap| gap.until > entry.time && gap.affects(partition));
            let is_current = entry.id.index == check.modify_index || !may_be_outdated;
            return Ok((is_current && entry.status == check.status.as_str()).then_some(entry.id));
        }
        Ok(None)
    }
}

/// Merge of sorted lists of IDs, without duplicates.
struct Merge<'a> {
    /// Rest of each list by its next ID.
    heads: BTreeMap<EntryId, Ids<'a>>,
    is_ascending: bool,
}

impl<'a> Merge<'a> {
    fn new(sources: Vec<Ids<'a>>, is_ascending: bool) -> Result<Self> {
        let mut merge = Self { heads: BTreeMap::new(), is_ascending };
        sources.into_iter().try_for_each(|source| merge.advance(source))?;
        Ok(merge)
    }

    fn advance(&mut self, mut source: Ids<'a>) -> Result<()> {
        let is_new =
            |id: &Result<EntryId>| !id.as_ref().is_ok_and(|id| self.heads.contains_key(id));
        let next = if self.is_ascending { source.find(is_new) } else { source.rfind(is_new) };
        if let Some(id) = next {
            self.heads.insert(id?, source);
        }
        Ok(())
    }

    fn pop(&mut self) -> Result<Option<EntryId>> {
        let head = if self.is_ascending { self.heads.pop_first() } else { self.heads.pop_last() };
        head.map(|(id, source)| self.advance(source).map(|()| id)).transpose()
    }
}
