//! Text of history entries that fits a terminal. Names come first, and IDs are shortened.

use std::collections::BTreeSet;

use model::history::{ChangeKind, HistoryCaller, HistoryEntry, ObjectKind, to_seconds};

use crate::text::{COLUMNS, excerpt, wrap};

/// Start of the further lines of an entry.
const INDENT: &str = "    ";
/// Lengths of the groups of a UUID.
const UUID_GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

/// Returns whether one write has removed both objects from a node, so that they share a text.
pub(crate) fn is_same_removal(one: &HistoryEntry, other: &HistoryEntry) -> bool {
    [one, other].iter().all(|it| {
        it.change == ChangeKind::Deleted && !it.service.is_empty() && it.first_time.is_none()
    }) && (one.id.index, &one.node, &one.cause) == (other.id.index, &other.node, &other.cause)
}

/// Returns the lines of one entry, or of several for which [`is_same_removal`] is true.
pub(crate) fn paragraph(entries: &[HistoryEntry]) -> String {
    let instances = Vec::from_iter(entries.iter().filter(|it| it.kind == ObjectKind::Instance));
    let Some(entry) = instances.first().copied().or(entries.first()) else { return String::new() };
    let (object, detail) = if instances.len() > 1 {
        let services = Vec::from_iter(BTreeSet::from_iter(instances.iter().map(|it| &*it.service)));
        (format!("{} instances on {}", instances.len(), entry.node), services.join(", "))
    } else if entry.kind == ObjectKind::Token
        && entry.change != ChangeKind::Updated
        && !entry.detail.is_empty()
    {
        // The detail is the description, except for an update, where it lists the changed fields.
        (format!("token {:?} ({})", entry.detail, shortened(&entry.name)), String::new())
    } else {
        (object(entry), excerpt(&entry.detail))
    };
    let checks = match entries.len() - instances.len().max(1) {
        0 => String::new(),
        1 => " with 1 check".to_owned(),
        count => format!(" with {count} checks"),
    };
    let headline = format!("{object}: {}{checks}{}", entry.transition(), repetitions(entry));
    let first = wrap(&format!("{}  ", to_seconds(entry.time)), INDENT.len(), &headline);
    let caller = entry.caller.as_ref().map(caller).unwrap_or_default();
    let notes = [&*entry.cause, &caller, &detail].into_iter().filter(|it| !it.is_empty());
    let notes = wrap(INDENT, INDENT.len(), &Vec::from_iter(notes).join("; "));
    match notes.trim_start() {
        "" => first,
        short if first.len() + notes.len() <= COLUMNS => format!("{first}; {short}"),
        _ => format!("{first}\n{notes}"),
    }
}

fn object(HistoryEntry { kind, name, node, service, .. }: &HistoryEntry) -> String {
    let name = if kind.is_named_by_key() { name.clone() } else { shortened(name) };
    let object = format!("{} {name}", kind.as_str());
    match service.as_str() {
        _ if node.is_empty() || *kind == ObjectKind::Node => object,
        service if service.is_empty() || service == name => format!("{object} on {node}"),
        service => format!("{service} on {node}, {object}"),
    }
}

fn repetitions(&HistoryEntry { repeats, similar, first_time, .. }: &HistoryEntry) -> String {
    let Some(since) = first_time.map(to_seconds) else { return String::new() };
    match (repeats + 1, similar) {
        (times, 0) => format!(" ({times} times since {since})"),
        (1, _) => format!(" (and {similar} with similar names since {since})"),
        (times, _) => format!(" ({times} times, and {similar} with similar names since {since})"),
    }
}

/// Names a caller, and marks the parts that only its agent has seen.
fn caller(caller: &HistoryCaller) -> String {
    let HistoryCaller { accessor_id, reported_accessor_id, description, address, agent } = caller;
    let token = match (&**reported_accessor_id, &**accessor_id, &**description) {
        ("", "", _) => "anonymous".to_owned(),
        ("", id, "") => format!("token {}", shortened(id)),
        ("", id, name) => format!("{name:?} (token {})", shortened(id)),
        (reported, ..) => format!("token {} (reported)", shortened(reported)),
    };
    match (address, agent) {
        (Some(address), Some(agent)) => format!("by {token} at {address} (reported by {agent})"),
        (Some(address), None) => format!("by {token} at {address}"),
        (None, Some(agent)) => format!("by {token} on agent {agent}"),
        (None, None) => format!("by {token}"),
    }
}

/// Shortens each UUID in a name to its first group. Built-in IDs only differ at their end.
fn shortened(name: &str) -> String {
    let mut parts = Vec::from_iter(name.split('-'));
    let is_uuid = |groups: &[&str]| {
        let is_group = |(it, length): (&&str, usize)| {
            it.len() == length && it.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        groups[0] != "00000000" && groups.iter().zip(UUID_GROUPS).all(is_group)
    };
    while let Some(at) = parts.windows(UUID_GROUPS.len()).position(is_uuid) {
        parts.drain(at + 1..at + UUID_GROUPS.len());
    }
    parts.join("-")
}

#[cfg(test)]
mod tests {
    use model::history::HistoryPage;

    use super::*;
    use crate::history::{Layout, lines};

    const ID: &str = "acce5500-1111-4000-8000-000000000002";

    fn text(entries: Vec<HistoryEntry>) -> Vec<String> {
        let all = lines(&HistoryPage { entries, ..HistoryPage::default() }, Layout::Terminal, true);
        assert!(all.iter().all(|line| line.chars().count() <= COLUMNS), "{all:#?}");
        all
    }

    fn instance(service: &str) -> HistoryEntry {
        let (service, node) = (service.to_owned(), "n1".to_owned());
        HistoryEntry { name: format!("task-{ID}-http"), service, node, ..HistoryEntry::default() }
    }

    #[test]
    fn the_changed_fields_of_a_token_are_not_its_name() {
        let (kind, change) = (ObjectKind::Token, ChangeKind::Updated);
        let (name, detail) = (ID.to_owned(), "changed roles".to_owned());
        let all =
            text(vec![HistoryEntry { kind, change, name, detail, ..HistoryEntry::default() }]);
        assert!(all[0].ends_with("token acce5500: updated; changed roles"), "{all:#?}");
    }

    #[test]
    fn names_precede_ids_and_no_line_exceeds_a_terminal() {
        let (accessor_id, description) = (ID.to_owned(), "deploy".to_owned());
        let caller = Some(HistoryCaller { accessor_id, description, ..HistoryCaller::default() });
        let all =
            text(vec![HistoryEntry { caller, detail: "ü\u{1b}".repeat(200), ..instance("web") }]);
        assert!(all[0].ends_with("web on n1, instance task-acce5500-http: created"), "{all:#?}");
        assert_eq!(all[1], r#"    by "deploy" (token acce5500);"#);
    }

    #[test]
    fn the_instances_of_a_removed_node_share_one_text() {
        let removed =
            |at| HistoryEntry { change: ChangeKind::Deleted, ..instance(&format!("s{at}")) };
        let all = text((0..100).map(removed).collect());
        assert!(all[0].ends_with("100 instances on n1: deleted") && all.len() < 10, "{all:#?}");
    }
}
