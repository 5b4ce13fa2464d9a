//! Queries: selects the blocks that can contain matches, and filters their entries.

use std::collections::BTreeSet;

use model::history::{
    ChangeKind, EntryId, HistoryEntry, HistoryGap, HistoryPage, HistoryQuery, ObjectKind,
    SEARCH_BYTES_MAX,
};
use model::history_folding::FoldedEntries;
use model::{Timestamp, same_name};
use server::acl::{Caller, history as permissions};
use state::View;

use crate::archive::Archive;
use crate::block::Head;
use crate::current::{Statuses, find_statuses};
use crate::describe::stored_name;
use crate::gaps::{Gap, Reason};
use crate::group::ThinnedGroups;
use crate::limits::{CLOCK_SKEW_MAX, PAGE_BYTES_MAX, PARTITIONS, SCANNED_BLOCKS_MAX, page_entries};
use crate::reader::{ALL_IDS, Reader};
use crate::service::ServiceScope;
use crate::tables::{Result, load, records};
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
    let search = query.search[..query.search.floor_char_boundary(SEARCH_BYTES_MAX)].to_owned();
    let query = HistoryQuery { kinds, name, service, node, search, ..*query };
    let reader = archive.reader()?;
    let service =
        (!query.service.is_empty()).then(|| ServiceScope::find(&reader, view, caller, &query));
    let statuses = query.current.then(|| find_statuses(&reader, view, caller, &query, &gaps));
    let (service, statuses) = (service.transpose()?, statuses.transpose()?);
    let search = Search { reader, view, caller, query, service, statuses };
    let mut rows = FoldedEntries::default();
    let next = search.scan(&mut rows)?;
    let gaps = search.relevant_gaps(gaps, &archive.thinned);
    Ok(HistoryPage { entries: rows.into_rows(), gaps, next, ..HistoryPage::default() })
}

struct Search<'a> {
    reader: Reader<'a>,
    view: &'a View,
    caller: &'a Caller,
    query: HistoryQuery,
    /// Objects of the requested service.
    service: Option<ServiceScope>,
    /// Only entries that can match, if the query asks for current statuses.
    statuses: Option<Statuses>,
}

impl Search<'_> {
    /// Collects the entries of a page. Returns the position of the next page, if there is one.
    fn scan(&self, rows: &mut FoldedEntries) -> Result<Option<EntryId>> {
        let query = &self.query;
        let (after, before) =
            (query.after.unwrap_or_default(), query.before.unwrap_or(*ALL_IDS.end()));
        if after >= before {
            return Ok(None);
        }
        let topics = self.topics();
        let mut entry = HistoryEntry::default();
        let (mut blocks, mut page_bytes) = (0, 0);
        let (mut last_match, mut last_examined) = (None, None);
        for head in self.in_order(self.reader.heads(after..=before)?) {
            let head = head?;
            if query.after.is_none() && head.until.plus(CLOCK_SKEW_MAX) < query.since {
                break;
            } else if !self.needs(&head, &topics) {
                continue;
            } else if blocks == SCANNED_BLOCKS_MAX {
                return Ok(last_examined);
            }
            blocks += 1;
            let bytes = self.reader.bytes(head.first)?;
            let records = records(&bytes)?;
            for record in self.in_order(records.iter().filter(|it| after < it.id && it.id < before))
            {
                last_examined = Some(record.id);
                load(record, &mut entry)?;
                if !self.selects(&mut entry) {
                    continue;
                }
                if !(query.fold && rows.absorb(&entry)) {
                    if rows.rows().len() == page_entries(query) || page_bytes > PAGE_BYTES_MAX {
                        return Ok(last_match);
                    }
                    page_bytes += size_of::<HistoryEntry>() + record.bytes.len();
                    rows.push(entry.clone());
                }
                last_match = last_examined;
            }
        }
        Ok(None)
    }

    /// Returns items that are listed oldest first in the order of the page.
    fn in_order<I: DoubleEndedIterator>(&self, mut items: I) -> impl Iterator<Item = I::Item> {
        let is_ascending = self.query.after.is_some();
        std::iter::from_fn(move || if is_ascending { items.next() } else { items.next_back() })
    }

    /// Returns whether a block can contain matches.
    fn needs(&self, head: &Head, topics: &BTreeSet<Topic>) -> bool {
        head.until >= self.query.since
            && self.query.until.is_none_or(|until| head.from <= until)
            && match &self.statuses {
                Some(statuses) => statuses.blocks.contains(&head.first),
                None => head.has_any(topics),
            }
    }

    /// Returns whether an entry belongs on the page, and removes the fields that the caller cannot
    /// read. Neither a search nor folding sees hidden fields, so they cannot reveal them.
    fn selects(&self, entry: &mut HistoryEntry) -> bool {
        if !self.matches(entry) || !permissions::can_read(self.caller, &self.query, entry) {
            return false;
        }
        permissions::disclose(self.view, self.caller, entry);
        self.query.matches_time_and_text(entry)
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
            ObjectKind::Config => node.is_empty(),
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
        if self.statuses.as_ref().is_some_and(|it| !it.entries.contains(&entry.id)) {
            return false;
        }
        if entry.kind == ObjectKind::Restore && self.is_named() {
            return true;
        }
        let is = |wanted: &str, name: &str| wanted.is_empty() || same_name(wanted, name);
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
        self.has_kind(entry.kind)
            && has_name
            && is(&query.node, &entry.node)
            && (query.current || self.service.as_ref().is_none_or(|it| it.contains(entry)))
    }

    /// Returns the partitions that can contain matches, except for recursive deletions.
    fn partitions(&self) -> Vec<Partition> {
        let HistoryQuery { name, recurse, .. } = &self.query;
        let has_folder = name.contains('/') || !(name.is_empty() || *recurse);
        let of_kind = |kind: ObjectKind| match &self.service {
            _ if kind.is_named_by_key() && has_folder => {
                vec![Partition::of_key(kind, name.as_bytes())]
            }
            Some(scope) => {
                scope.services().chain([""]).map(|it| Partition::of_service(kind, it)).collect()
            }
            _ => (0..PARTITIONS).map(|number| Partition { kind, number }).collect(),
        };
        self.kinds().flat_map(of_kind).collect()
    }

    fn relevant_gaps(&self, gaps: Vec<Gap>, thinned: &ThinnedGroups) -> Vec<HistoryGap> {
        let partitions = self.partitions();
        let is_relevant = |gap: &Gap| {
            gap.until >= self.query.since
                && self.query.until.is_none_or(|until| gap.from <= until)
                && partitions.iter().find(|it| gap.affects(**it)).is_some_and(|it| {
                    gap.reason != Reason::Thinned || self.is_thinned(thinned, it.kind)
                })
        };
        gaps.into_iter().filter(is_relevant).map(HistoryGap::from).collect()
    }

    /// Returns whether the requested objects of a kind may have lost entries in an eviction.
    fn is_thinned(&self, thinned: &ThinnedGroups, kind: ObjectKind) -> bool {
        let HistoryQuery { name, recurse, .. } = &self.query;
        match &self.service {
            _ if !permissions::can_read_subject(self.caller, &self.query) => true,
            Some(scope) => scope.is_thinned(thinned, kind),
            None if kind.is_named_by_key() && !name.is_empty() && !recurse => {
                thinned.contains(kind, name, "", "")
            }
            None => true,
        }
    }

    /// Returns topics that contain all matches.
    fn topics(&self) -> BTreeSet<Topic> {
        let HistoryQuery { name, recurse, node, .. } = &self.query;
        let mut topics = BTreeSet::new();
        if !permissions::can_read_subject(self.caller, &self.query) {
            topics.extend(self.kinds().map(Topic::kind));
        } else if !name.is_empty() && !recurse {
            topics.extend(self.kinds().map(|kind| Topic::object(kind, name)));
        } else if !node.is_empty() {
            topics.extend([Topic::node(node), Topic::instances_on(node)]);
        } else if let Some(scope) = &self.service {
            topics.extend(scope.topics());
        } else {
            topics.extend(self.kinds().map(|kind| {
                let has_folder = kind.is_named_by_key() && name.contains('/');
                if has_folder { Topic::folder_of(name) } else { Topic::kind(kind) }
            }));
        }
        if self.has_kind(ObjectKind::Key) {
            topics.extend(name.char_indices().map(|(end, _)| Topic::deleted_tree(&name[..end])));
        }
        if self.is_named() {
            topics.insert(Topic::kind(ObjectKind::Restore));
        }
        topics
    }
}
