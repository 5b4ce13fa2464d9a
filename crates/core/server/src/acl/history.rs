//! Permissions for the history of changes. An entry needs read access to its object.

use acl::Level::{List, Read, Write};
use acl::Resource::{Acl, Key, Node, Operator, Service};
use model::history::{ChangeKind, HistoryEntry, HistoryQuery, ObjectKind};
use state::View;

use super::guard::Caller;
use super::{mesh, rows};

/// Marks the place from which a stored name differs from a very long or binary name.
const INEXACT: char = char::REPLACEMENT_CHARACTER;
/// Maximum size of the description of a caller's token, in bytes.
const DESCRIPTION_BYTES_MAX: usize = 128;

/// Returns whether the caller can read an entry that a query has selected.
#[must_use]
pub fn can_read(caller: &Caller, query: &HistoryQuery, entry: &HistoryEntry) -> bool {
    match entry.kind {
        ObjectKind::Key | ObjectKind::Lock => can_read_key(caller, query, entry),
        // The rules for the full name are unknown. This permission can read snapshots.
        _ if [&entry.name, &entry.node, &entry.service].iter().any(|it| it.contains(INEXACT)) => {
            caller.allows(Acl, "", Write)
        }
        ObjectKind::Instance | ObjectKind::Check | ObjectKind::Node => {
            rows::can_read(caller, &entry.node, &entry.service)
        }
        ObjectKind::Token
        | ObjectKind::Policy
        | ObjectKind::Role
        | ObjectKind::AuthMethod
        | ObjectKind::BindingRule => caller.allows(Acl, "", Read),
        ObjectKind::Config => entry.name.split_once('/').is_some_and(|(kind, name)| {
            kind.parse().is_ok_and(|kind| mesh::can_read_entry(caller, kind, name))
        }),
        ObjectKind::Leader => caller.allows(Operator, "", Read),
        // A restore changes the objects of every caller, and its entry names none of them.
        ObjectKind::Restore => caller.is_authenticated() || caller.allows(Operator, "", Read),
    }
}

fn can_read_key(caller: &Caller, query: &HistoryQuery, entry: &HistoryEntry) -> bool {
    let is_listing = query.name.is_empty() || query.recurse;
    let level = if is_listing && caller.needs_key_list() { List } else { Read };
    if entry.change == ChangeKind::DeletedTree && query.name.starts_with(&entry.name) {
        // The deleted tree contains the requested key.
        return caller.allows(Key, &query.name, level);
    }
    match entry.name.split_once(INEXACT) {
        Some((prefix, _)) => caller.allows_prefix(Key, prefix.as_bytes(), level),
        None => caller.allows(Key, &entry.name, level),
    }
}

/// Returns whether the caller can read the service, the node and the key that a query names.
/// Otherwise, the length and the gaps of a page must not reveal the activity of these objects.
#[must_use]
pub fn can_read_subject(caller: &Caller, query: &HistoryQuery) -> bool {
    let has_keys = query.kinds.is_empty() || query.kinds.iter().any(|it| it.is_named_by_key());
    (query.service.is_empty() || caller.allows(Service, &query.service, Read))
        && (query.node.is_empty() || caller.allows(Node, &query.node, Read))
        && (query.name.is_empty() || !has_keys || caller.allows(Key, &query.name, Read))
}

/// Returns whether a reader can see who made changes.
#[must_use]
pub fn can_read_callers(reader: &Caller) -> bool {
    reader.allows(Operator, "", Read)
}

/// Removes the caller and the writer from an entry unless its reader has `operator:read`. Adds the
/// description of the token if the reader also has `acl:read`.
///
/// A check may once have printed a secret in a form that nobody recognizes, so its past output is
/// only for operators and for the owner of the check.
pub fn disclose(view: &View, reader: &Caller, entry: &mut HistoryEntry) {
    if !can_read_callers(reader) {
        (entry.caller, entry.writer) = (None, None);
        let is_owner = || match entry.service.as_str() {
            "" => reader.allows(Node, &entry.node, Write),
            service => reader.allows(Service, service, Write),
        };
        if entry.kind == ObjectKind::Check && !is_owner() {
            entry.detail.clear();
        }
    } else if reader.allows(Acl, "", Read) {
        for caller in entry.caller.iter_mut().chain(&mut entry.writer) {
            let Some(token) = view.acl_token(&caller.accessor_id) else { continue };
            let end = token.description.floor_char_boundary(DESCRIPTION_BYTES_MAX);
            token.description[..end].clone_into(&mut caller.description);
        }
    }
}
