//! Pages and text of the history of changes, for `consul history` and `kubectl consul history`.

use model::history::{HistoryEntry, HistoryGap, HistoryPage, HistoryQuery};

use crate::command::{Api, encoded, read};
use crate::text::table;

/// Reads one page.
///
/// # Errors
/// Fails if the agent cannot be reached, or refuses the request.
pub async fn read_page<A: Api>(api: &A, query: &HistoryQuery) -> Result<HistoryPage, A::Error> {
    let flag = |is_set: bool| is_set.then(|| "true".to_owned());
    let parameters = [
        ("kind", Some(Vec::from_iter(query.kinds.iter().map(|it| it.as_str())).join(","))),
        ("name", Some(query.name.clone())),
        ("service", Some(query.service.clone())),
        ("node", Some(query.node.clone())),
        ("before", query.before.map(String::from)),
        ("after", query.after.map(String::from)),
        ("since", (query.since.0 > 0).then(|| query.since.to_rfc3339())),
        ("limit", (query.limit > 0).then(|| query.limit.to_string())),
        ("recurse", flag(query.recurse)),
        ("current", flag(query.current)),
    ];
    let pairs = parameters.iter().filter_map(|(name, value)| {
        Some(format!("{name}={}", encoded(value.as_ref().filter(|it| !it.is_empty())?)))
    });
    read(api, &format!("/v1/history?{}", Vec::from_iter(pairs).join("&"))).await
}

/// Adds the next page to pages that list the newest entry first.
pub fn append_older(all: &mut HistoryPage, page: HistoryPage) {
    all.entries.extend(page.entries);
    all.next = page.next;
    // Another server may have answered.
    let gaps = new_gaps(page.gaps, &all.gaps);
    all.gaps.extend(gaps);
}

/// Returns the gaps that are not just longer versions of known ones.
#[must_use]
pub fn new_gaps(mut gaps: Vec<HistoryGap>, known: &[HistoryGap]) -> Vec<HistoryGap> {
    gaps.retain(|gap| {
        !known
            .iter()
            .any(|it| it.from == gap.from && it.kind == gap.kind && it.reason == gap.reason)
    });
    gaps
}

/// Returns the entries as a table, with each gap at the place where it ends.
#[must_use]
pub fn lines(page: &HistoryPage, has_header: bool) -> Vec<String> {
    let rows: Vec<_> = page.entries.iter().map(HistoryEntry::cells).collect();
    let text = table(&HistoryEntry::COLUMNS, &rows);
    let mut rows = text.lines().map(|line| line.trim_end().to_owned());
    let mut lines = Vec::from_iter(rows.next().filter(|_| has_header && !page.entries.is_empty()));
    let mut gaps = page.gaps.iter().peekable();
    for (entry, row) in page.entries.iter().zip(rows) {
        while let Some(gap) = gaps.next_if(|gap| gap.until <= entry.time) {
            lines.push(format!("-- {gap}"));
        }
        lines.push(row);
    }
    lines.extend(gaps.map(|gap| format!("-- {gap}")));
    lines
}

/// Returns the explanations of what the output lacks.
#[must_use]
pub fn notes(page: &HistoryPage) -> String {
    let is_empty = page.entries.is_empty();
    let notes = [
        (
            is_empty,
            "No changes found among the objects that this token can read. Keys and locks need key:read, and ACL objects acl:read.\n",
        ),
        (page.next.is_some(), "Earlier changes are not shown; use -since or -limit.\n"),
        (page.callers_hidden && !is_empty, "Callers are hidden; they need operator:read.\n"),
    ];
    notes.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text).collect()
}
