//! Pagination of lists with `limit` and `after`.
//!
//! A cursor is the name of the last received row and not an offset, so rows that are added or
//! removed between two requests do not shift the page. Pages have the order of the state's trees,
//! so most lists start at the cursor and stop at the limit. [`cut`] sorts the other ones.

use std::sync::Arc;

use model::{HealthCheck, Node, NodeService};

use crate::limits::CURSOR_SLASHES_MAX;
use crate::request::{Page, Rows};

/// Returns the maximum number of rows of a page.
pub(super) fn limit(page: &Page) -> usize {
    page.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Splits a cursor such as `NODE/CHECKID` into at most `count` names; none for the first page.
///
/// Names can contain slashes themselves. `exists` returns whether a visible row starts with some
/// names, and the split with the most existing ones wins. If the rows are gone, it is the earliest
/// split, so that rows can repeat but are never missed.
pub(super) fn cursor(page: &Page, count: usize, exists: impl Fn(&[&str]) -> bool) -> Vec<&str> {
    let mut all = splits(&page.after, count);
    if all.len() > 1 {
        let missing = |names: &Vec<&str>| {
            count - (1..=names.len()).take_while(|length| exists(&names[..*length])).count()
        };
        all.sort_by_cached_key(missing);
    }
    all.into_iter().next().filter(|_| !page.after.is_empty()).unwrap_or_default()
}

/// Returns the ways to split a text into names, earliest first.
fn splits(text: &str, count: usize) -> Vec<Vec<&str>> {
    if count <= 1 || !text.contains('/') {
        return vec![vec![text]];
    }
    let slashes = text.match_indices('/').take(CURSOR_SLASHES_MAX);
    let with_first = |(at, _)| {
        let rests = splits(&text[at + 1..], count - 1).into_iter();
        rests.map(move |rest| [vec![&text[..at]], rest].concat())
    };
    slashes.flat_map(with_first).collect()
}

/// Returns a page of a complete result. Results that are not lists are returned unchanged.
pub(super) fn cut(response: Rows, page: &Page) -> Rows {
    let instance = |node: &Node, service: &NodeService| {
        vec![service.service.to_lowercase(), node.node.to_lowercase(), service.id.to_lowercase()]
    };
    let of_check = |it: &Arc<HealthCheck>| vec![it.node.to_lowercase(), it.check_id.to_lowercase()];
    match response {
        Rows::Kv(mut entries) => {
            entries.retain(|it| page.after.is_empty() || *it.key > *page.after.as_bytes());
            entries.truncate(limit(page));
            Rows::Kv(entries)
        }
        Rows::Nodes(nodes) => Rows::Nodes(rows(nodes, page, |it| vec![it.node.to_lowercase()])),
        Rows::Services(services) => {
            let later = services.into_iter().filter(|(name, _)| *name > page.after);
            Rows::Services(later.take(limit(page)).collect())
        }
        Rows::ServiceNodes(instances) => {
            Rows::ServiceNodes(rows(instances, page, |row| instance(&row.node, &row.service)))
        }
        Rows::Health(instances) => {
            let instances = Arc::unwrap_or_clone(instances);
            Rows::Health(Arc::new(rows(instances, page, |row| instance(&row.node, &row.service))))
        }
        Rows::Checks(checks) => Rows::Checks(rows(checks, page, of_check)),
        other => other,
    }
}

/// Returns the rows of the page, sorted by their names in lower case.
fn rows<T>(rows: Vec<T>, page: &Page, names: impl Fn(&T) -> Vec<String>) -> Vec<T> {
    let lower = |names: &[&str]| Vec::from_iter(names.iter().map(|it| it.to_lowercase()));
    let mut named: Vec<(Vec<String>, T)> = rows.into_iter().map(|row| (names(&row), row)).collect();
    named.sort_by(|(one, _), (other, _)| one.cmp(other));
    let exists = |start: &[&str]| {
        let start = lower(start);
        let next = named.get(named.partition_point(|(names, _)| *names < start));
        next.is_some_and(|(names, _)| names.starts_with(&start))
    };
    let after = lower(&cursor(page, named.first().map_or(1, |(names, _)| names.len()), exists));
    let later = named.into_iter().skip_while(|(names, _)| *names <= after);
    later.take(limit(page)).map(|(_, row)| row).collect()
}
