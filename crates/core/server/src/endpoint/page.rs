//! Pagination of lists with `limit` and `after`, and the depth of key lists.
//!
//! A cursor is the name of the last received row and not an offset, so rows that are added or
//! removed between two requests do not shift the page. Paginated rows are sorted by name.

use std::sync::Arc;

use model::{HealthCheck, Key, NodeService};

use crate::request::{Page, Query, Rows};

const SEPARATOR: u8 = b'/';

/// Returns a page of a result. Results that are not lists are returned unchanged.
pub(super) fn cut(response: Rows, query: &Query, page: &Page) -> Rows {
    let instance = |node: &str, service: &NodeService| {
        format!("{}/{node}/{}", service.service, service.id).into_bytes()
    };
    let of_check = |check: &HealthCheck| format!("{}/{}", check.node, check.check_id).into_bytes();
    match response {
        Rows::Kv(mut entries) => {
            if let (Some(depth), Query::KvList { prefix, .. }) = (page.depth, query) {
                entries.retain(|entry| cut_at(&entry.key, prefix.len(), depth).is_none());
            }
            Rows::Kv(rows(entries, page, |entry| entry.key.to_vec()))
        }
        Rows::Keys(mut keys) => {
            if let (Some(depth), Query::KvKeys { prefix, .. }) = (page.depth, query) {
                let dir = |key: &Key| {
                    cut_at(key, prefix.len(), depth).map_or_else(|| key.clone(), Key::new)
                };
                keys = keys.iter().map(dir).collect();
                keys.dedup();
            }
            Rows::Keys(rows(keys, page, |key| key.to_vec()))
        }
        Rows::Nodes(nodes) => Rows::Nodes(rows(nodes, page, |node| node.node.as_bytes().to_vec())),
        Rows::Services(services) => {
            let pairs =
                rows(services.into_iter().collect(), page, |(name, _)| name.as_bytes().to_vec());
            Rows::Services(pairs.into_iter().collect())
        }
        Rows::ServiceNodes(instances) => {
            Rows::ServiceNodes(rows(instances, page, |row| instance(&row.node.node, &row.service)))
        }
        Rows::Health(instances) => {
            let instances = Arc::unwrap_or_clone(instances);
            Rows::Health(Arc::new(rows(instances, page, |row| {
                instance(&row.node.node, &row.service)
            })))
        }
        Rows::Checks(checks) => Rows::Checks(rows(checks, page, |check| of_check(check))),
        other => other,
    }
}

/// Returns the rows of the page, sorted by name.
fn rows<T>(rows: Vec<T>, page: &Page, name: impl Fn(&T) -> Vec<u8>) -> Vec<T> {
    let mut named: Vec<(Vec<u8>, T)> = rows.into_iter().map(|row| (name(&row), row)).collect();
    if !page.after.is_empty() {
        named.retain(|(name, _)| name.as_slice() > page.after.as_bytes());
    }
    named.sort_by(|(one, _), (other, _)| one.cmp(other));
    let limit = page.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    named.into_iter().take(limit).map(|(_, row)| row).collect()
}

/// Truncates a key after the `depth`th separator below the prefix. Returns `None` if the key is not
/// deeper.
fn cut_at(key: &[u8], prefix: usize, depth: u32) -> Option<&[u8]> {
    let below = key.get(prefix..)?;
    let mut separators = below.iter().enumerate().filter(|(_, byte)| **byte == SEPARATOR);
    let (at, _) = separators.nth(usize::try_from(depth).ok()?.checked_sub(1)?)?;
    Some(&key[..=prefix + at]).filter(|cut| cut.len() < key.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(texts: &[&str]) -> Rows {
        Rows::Keys(texts.iter().map(|text| Key::from(*text)).collect())
    }

    fn under(prefix: &str) -> Query {
        Query::KvKeys { prefix: Key::from(prefix), separator: Vec::new() }
    }

    #[test]
    fn pages_are_stable_while_rows_are_added_and_removed() {
        let page = |after: &str| Page {
            limit: Some(2),
            after: after.to_owned(),
            depth: None,
            merges_config: false,
        };
        let query = under("");
        assert_eq!(cut(keys(&["a", "b", "c", "d"]), &query, &page("")), keys(&["a", "b"]));
        assert_eq!(cut(keys(&["a", "c", "d", "e"]), &query, &page("b")), keys(&["c", "d"]));
        assert_eq!(cut(keys(&["a"]), &query, &page("d")), keys(&[]));
    }

    #[test]
    fn depth_counts_dirs_below_the_prefix() {
        let page = |depth| Page {
            limit: None,
            after: String::new(),
            depth: Some(depth),
            merges_config: false,
        };
        let all = || keys(&["p/a", "p/b/", "p/b/c", "p/b/c/d", "p/e/f"]);
        assert_eq!(cut(all(), &under("p/"), &page(1)), keys(&["p/a", "p/b/", "p/e/"]));
        assert_eq!(
            cut(all(), &under("p/"), &page(2)),
            keys(&["p/a", "p/b/", "p/b/c", "p/b/c/", "p/e/f"])
        );
        assert_eq!(cut(all(), &under("p/"), &page(0)), all());
    }
}
