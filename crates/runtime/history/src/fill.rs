//! Completion of a page with the same page of another server. A new server can become the leader,
//! and must not hide what the others have recorded.

use model::history::{HistoryEntry, HistoryGap, HistoryPage, HistoryQuery};

use crate::gaps::Reason;
use crate::limits::page_entries;

/// Returns whether other servers may have the changes that are missing in a gap.
#[must_use]
pub fn is_local_gap(gap: &HistoryGap) -> bool {
    [Reason::Missed, Reason::DiskFull, Reason::Damaged, Reason::Unavailable]
        .iter()
        .any(|reason| gap.reason == reason.text())
}

/// Adds the entries of another server's page that lie in local gaps. Only the periods that both
/// servers lack remain gaps. The other server must be up to date.
pub fn fill_gaps(query: &HistoryQuery, page: &mut HistoryPage, other: HistoryPage) {
    let local: Vec<_> = page.gaps.extract_if(.., |gap| is_local_gap(gap)).collect();
    for ours in &local {
        let overlaps = other.gaps.iter().map(|theirs| HistoryGap {
            from: ours.from.max(theirs.from),
            until: ours.until.min(theirs.until),
            ..theirs.clone()
        });
        page.gaps.extend(overlaps.filter(|gap| gap.from <= Some(gap.until)));
    }
    page.gaps.sort_by_key(|gap| gap.until);
    let end = page.end;
    let is_missing = |entry: &HistoryEntry| {
        let is_in = |gap: &HistoryGap| gap.from <= Some(entry.time) && entry.time <= gap.until;
        entry.id <= end && (query.current || local.iter().any(is_in))
    };
    page.entries.extend(other.entries.into_iter().filter(is_missing));
    page.entries.sort_by_key(|entry| entry.id);
    page.entries.dedup_by_key(|entry| entry.id);
    // The page ends where the shorter one of the two does.
    let ends = page.next.into_iter().chain(other.next);
    if query.after.is_some() {
        page.next = ends.filter(|next| *next <= end).min();
        page.entries.retain(|entry| page.next.is_none_or(|next| entry.id <= next));
    } else {
        page.next = ends.max();
        page.entries.retain(|entry| Some(entry.id) >= page.next);
        page.entries.reverse();
    }
    if page.entries.len() > page_entries(query) {
        page.entries.truncate(page_entries(query));
        page.next = page.entries.last().map(|last| last.id);
    }
}
