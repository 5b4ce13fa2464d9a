//! Entries with which checks got their current status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::history::{ChangeKind, EntryId, HistoryEntry, HistoryQuery, ObjectKind};
use model::{HealthCheck, same_name};
use server::acl::{Caller, rows};
use state::View;

use crate::gaps::{Gap, Reason};
use crate::limits::CURRENT_CHECKS_MAX;
use crate::reader::{ALL_IDS, Reader};
use crate::service::visible_instances;
use crate::tables::{Result, load, records};
use crate::topic::{Partition, Topic};

/// IDs of entries, with the keys of their blocks.
#[derive(Default)]
pub struct Statuses {
    pub entries: BTreeSet<EntryId>,
    pub blocks: BTreeSet<EntryId>,
}

/// Returns the entry with the current status of each requested check, unless it is uncertain.
pub fn find_statuses(
    reader: &Reader<'_>,
    view: &View,
    caller: &Caller,
    query: &HistoryQuery,
    gaps: &[Gap],
) -> Result<Statuses> {
    let mut statuses = Statuses::default();
    let mut checks = requested_checks(view, caller, query);
    let mut topics = BTreeSet::from_iter(checks.keys().copied());
    let mut entry = HistoryEntry::default();
    let mut heads = reader.heads(ALL_IDS)?;
    while !topics.is_empty()
        && let Some(head) = heads.next_back().transpose()?
    {
        if !head.has_any(&topics) {
            continue;
        }
        let bytes = reader.bytes(head.first)?;
        for record in records(&bytes)?.iter().rev() {
            // The first output can follow the status.
            if record.kind != ObjectKind::Check || record.change == ChangeKind::Updated {
                continue;
            }
            let topic = Topic::check(record.node, record.name);
            let Some(candidates) = checks.get_mut(&topic) else { continue };
            load(record, &mut entry)?;
            let found = candidates.extract_if(.., |check| {
                same_name(&check.node, &entry.node) && same_name(&check.check_id, &entry.name)
            });
            if found.last().is_some_and(|check| is_current(&entry, check, view, gaps)) {
                statuses.blocks.insert(head.first);
                statuses.entries.insert(entry.id);
            }
            if candidates.is_empty() {
                checks.remove(&topic);
                topics.remove(&topic);
            }
        }
    }
    Ok(statuses)
}

fn requested_checks<'a>(
    view: &'a View,
    caller: &'a Caller,
    query: &'a HistoryQuery,
) -> BTreeMap<Topic, Vec<&'a HealthCheck>> {
    let all: Box<dyn Iterator<Item = &Arc<HealthCheck>>> = if !query.service.is_empty() {
        Box::new(visible_instances(view, caller, query).flat_map(|it| it.checks.iter()))
    } else if !query.node.is_empty() {
        Box::new(view.checks_on(&query.node))
    } else {
        Box::new(view.checks_in("critical").chain(view.checks_in("warning")))
    };
    let visible = all.filter(|check| rows::can_read(caller, &check.node, &check.service_name));
    let mut checks = BTreeMap::<_, Vec<_>>::new();
    for check in visible.take(CURRENT_CHECKS_MAX) {
        let topic = Topic::check(check.node.as_bytes(), check.check_id.as_bytes());
        checks.entry(topic).or_default().push(&**check);
    }
    checks
}

/// Returns whether the last recorded status of a check is certain to be its current one.
fn is_current(entry: &HistoryEntry, check: &HealthCheck, view: &View, gaps: &[Gap]) -> bool {
    let partition = Partition::of(entry);
    // An eviction removes the oldest entries of an object first.
    let hides_later_entry = |gap: &Gap| {
        gap.reason != Reason::Thinned && gap.until > entry.time && gap.affects(partition)
    };
    let may_be_outdated =
        entry.id.index < view.restore_index() || gaps.iter().any(hides_later_entry);
    (entry.id.index == check.modify_index || !may_be_outdated)
        && entry.status == check.status.as_str()
}
