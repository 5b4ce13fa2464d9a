//! Entries of a record: their changes, their limit, and the objects that they stand for. Pure
//! functions.

use std::collections::BTreeMap;

use operator_api::object_record::{ObjectKind, ObjectVersion, RecordedObject};

/// Maximum size of the entries of a record in bytes, a third of the limit of etcd.
const BYTES_MAX: usize = 512 * 1024;
/// Size of an entry without its texts.
const ROW_BYTES: usize = 192;

/// Returns whether a stored object is the recorded one, and nobody has made it their own since.
/// Without a restore, that is impossible for a deleted object.
#[must_use]
pub fn is_same(recorded: &ObjectVersion, stored: &ObjectVersion) -> bool {
    if !recorded.id.is_empty() && !stored.id.is_empty() {
        return recorded.id == stored.id;
    }
    recorded.modify_index == stored.modify_index
        || has_same_origin(recorded, stored) && stored.modify_index < recorded.modify_index
}

/// Returns whether a stored object may be the recorded one: a changed version or a predecessor.
#[must_use]
pub fn is_related(recorded: &ObjectVersion, stored: &ObjectVersion) -> bool {
    let is_changed = recorded.id == stored.id && has_same_origin(recorded, stored);
    is_same(recorded, stored) || is_changed || stored.modify_index < recorded.modify_index
}

fn has_same_origin(one: &ObjectVersion, other: &ObjectVersion) -> bool {
    one.create_index > 0 && one.create_index == other.create_index
}

/// Adds objects whose resource has ended. The earlier objects at their locations share their fate,
/// because a snapshot can have any of them.
pub(super) fn add(all: &mut Vec<RecordedObject>, new: &[RecordedObject]) {
    for row in new {
        all.retain(|old| !is_replaced_by(old, row));
        for old in all.iter_mut().filter(|old| old.object.is(&row.object)) {
            old.declared_by.clone_from(&row.declared_by);
        }
        all.push(row.clone());
    }
    shrink(all);
}

fn is_replaced_by(old: &RecordedObject, new: &RecordedObject) -> bool {
    let (one, other) = (&old.version, &new.version);
    old.object.is(&new.object) && one.id == other.id && one.create_index == other.create_index
}

/// Takes back the deletions of objects that a resource declares. Its own entries are only needed
/// where there are others, or if it `adds` them because it retains its objects.
pub(super) fn claim(all: &mut Vec<RecordedObject>, new: &[RecordedObject], adds: bool) {
    for row in new {
        for old in all.iter_mut().filter(|old| is_deletion_of(old, row)) {
            old.declared_by.clone_from(&row.declared_by);
        }
        if lacks(all, row, adds) {
            all.retain(|old| !(is_replaced_by(old, row) && old.declared_by == row.declared_by));
            all.push(row.clone());
        }
    }
}

/// Returns whether [`claim`] would change anything.
pub(super) fn needs_claim(all: &[RecordedObject], new: &[RecordedObject], adds: bool) -> bool {
    new.iter().any(|row| all.iter().any(|old| is_deletion_of(old, row)) || lacks(all, row, adds))
}

fn is_deletion_of(old: &RecordedObject, declared: &RecordedObject) -> bool {
    old.declared_by.is_none() && old.object.is(&declared.object)
}

/// Returns whether a declared object needs a new entry. It only gets one in the first half of the
/// space: it would otherwise displace a deletion, or be displaced and added again without end.
fn lacks(all: &[RecordedObject], row: &RecordedObject, adds: bool) -> bool {
    let others = || all.iter().filter(|old| old.object.is(&row.object));
    let is_current = |old: &RecordedObject| {
        old.declared_by == row.declared_by && is_related(&old.version, &row.version)
    };
    (adds || others().next().is_some())
        && !others().any(is_current)
        && all.iter().chain([row]).map(size).sum::<usize>() <= BYTES_MAX / 2
}

/// Returns an upper estimate of the size of an entry in JSON.
fn size(row: &RecordedObject) -> usize {
    let object = &row.object;
    let texts = [&object.name, &object.scope, &object.peer, &row.version.id, &row.namespace];
    // An escape sequence has up to six bytes.
    let escaped =
        |byte: u8| if byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte) { 1 } else { 6 };
    let bytes = texts.into_iter().chain(&row.declared_by).flat_map(|text| text.bytes());
    ROW_BYTES + bytes.map(escaped).sum::<usize>()
}

/// Drops entries until they fit. The namespace with the largest share loses them, so that one team
/// cannot make the operator forget the deletions of another. It first loses those that can only be
/// listed, and otherwise its oldest.
fn shrink(all: &mut Vec<RecordedObject>) {
    let mut shares = BTreeMap::<String, usize>::new();
    for row in all.iter() {
        *shares.entry(row.namespace.clone()).or_default() += size(row);
    }
    while shares.values().sum::<usize>() > BYTES_MAX {
        let Some((namespace, share)) = shares.iter_mut().max_by_key(|(_, share)| **share) else {
            return;
        };
        let can_grant = |row: &RecordedObject| {
            row.declared_by.is_none()
                && !matches!(row.object.kind, ObjectKind::Key | ObjectKind::ExternalNode)
        };
        let own = all.iter().enumerate().filter(|(_, row)| row.namespace == *namespace);
        let Some((at, _)) = own.min_by_key(|(_, row)| can_grant(row)) else { return };
        *share -= size(&all.remove(at));
    }
}

#[cfg(test)]
mod tests {
    use operator_api::object_record::ObjectName;

    use super::*;

    fn version(id: &str, create_index: u64, modify_index: u64) -> ObjectVersion {
        ObjectVersion { id: id.to_owned(), create_index, modify_index }
    }

    fn deleted(namespace: &str, kind: ObjectKind, name: &str, index: u64) -> RecordedObject {
        RecordedObject {
            object: ObjectName::new(kind, name),
            version: version("", index, index),
            namespace: namespace.to_owned(),
            declared_by: None,
        }
    }

    fn declared(row: RecordedObject, uid: &str) -> RecordedObject {
        RecordedObject { declared_by: Some(uid.to_owned()), ..row }
    }

    #[test]
    fn an_object_is_recognized_by_what_a_snapshot_preserves() {
        for (id, stored, expected, case) in [
            ("", version("", 10, 20), (true, true), "as it was deleted"),
            ("", version("", 10, 15), (true, true), "an earlier version"),
            ("", version("", 10, 30), (false, true), "written after the restore"),
            ("", version("", 30, 30), (false, false), "created by hand"),
            ("", version("", 5, 5), (false, true), "older, or in a new cluster with low indexes"),
            ("a", version("a", 40, 40), (true, true), "replicated from a restored primary"),
            ("a", version("b", 10, 30), (false, false), "added to the same entry by hand"),
        ] {
            let recorded = version(id, 10, 20);
            let found = (is_same(&recorded, &stored), is_related(&recorded, &stored));
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn the_last_resource_decides_for_all_objects_at_its_location() {
        let row = |name, index| deleted("a", ObjectKind::Policy, name, index);
        let deletions = |all: &[RecordedObject]| {
            let found = all.iter().filter(|it| it.declared_by.is_none());
            Vec::from_iter(found.map(|it| it.version.create_index))
        };
        let mut all = Vec::new();
        add(&mut all, &[row("web", 1), row("db", 2)]);
        let again = [declared(row("WEB", 3), "1")];
        assert!(needs_claim(&all, &again, false));
        claim(&mut all, &again, false);
        assert_eq!(deletions(&all), [2]);
        assert!(!needs_claim(&all, &again, false), "an idle resource writes nothing");
        assert!(!needs_claim(&all, &[declared(row("other", 4), "2")], false));
        add(&mut all, &[row("web", 3)]);
        assert_eq!(deletions(&all), [1, 2, 3]);
    }

    #[test]
    fn a_flood_only_displaces_the_entries_of_its_own_namespace() {
        let token = |namespace, number: u64| {
            let row = deleted(namespace, ObjectKind::Token, &format!("{number:-<36}"), number);
            RecordedObject {
                version: version("2027-01-01T00:00:00.123456789Z", number, number),
                ..row
            }
        };
        let honest = Vec::from_iter((1..=1000).map(|number| token("shop", number)));
        let mut all = Vec::new();
        add(&mut all, &honest);
        add(&mut all, &[token("flood", 1001)]);
        let key = |number| {
            deleted("flood", ObjectKind::Key, &format!("{number}{}", "\u{1}".repeat(500)), number)
        };
        add(&mut all, &Vec::from_iter((1..=500).map(key)));
        let retained = [declared(key(501), "1")];
        assert!(!needs_claim(&all, &retained, true));
        assert_eq!(all[..1000], honest);
        assert_eq!(all[1000], token("flood", 1001), "keys are dropped before permissions");
        assert!(serde_json::to_vec(&all).expect("JSON").len() <= BYTES_MAX);
    }
}
