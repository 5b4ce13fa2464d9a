//! `/v1/kv`.

use std::sync::Arc;
use std::time::Duration;

use acl::{Level, Resource};
use model::{Key, KvChange, KvEntry, KvPosition, KvVerb, TimedKvEntry, format_duration};
use state::{Branch, View};

use super::page;
use super::session::check_id;
use super::write_context::WriteContext;
use crate::acl::{Caller, visibility};
use crate::limits::{KEY_PAGE_BYTES, KEY_ROW_BYTES, KEY_TTL_MAX, KEY_TTL_MIN};
use crate::request::{ErrorKind, Page, Query, RequestError, Rows};

pub(super) fn get(view: &View, key: &Key) -> Rows {
    Rows::Kv(view.kv(key).map(Arc::clone).into_iter().collect())
}

/// Returns a page of the visible entries under a prefix.
pub(super) fn list(view: &View, caller: &Caller, prefix: &Key, page: &Page) -> Rows {
    let is_deeper = |key: &[u8]| cut_at(key, prefix.len(), page.depth).is_some();
    let decide = |keys: &[u8]| match visibility::branch(caller, Resource::Key, keys) {
        _ if is_deeper(keys) => Branch::Skip,
        Branch::All if page.depth.is_some() => Branch::Enter,
        branch => branch,
    };
    let all = view.seek_kv(prefix, page.after.as_bytes(), decide);
    let visible = all.filter(can_read_under(caller, prefix));
    Rows::Kv(visible.take(page::limit(page)).map(Arc::clone).collect())
}

/// Returns a test for the visibility of the entries under a prefix.
fn can_read_under(caller: &Caller, prefix: &Key) -> impl Fn(&&Arc<KvEntry>) -> bool {
    let sees_all = caller.allows_prefix(Resource::Key, prefix, Level::Read);
    move |entry| sees_all || caller.allows(Resource::Key, &entry.key, Level::Read)
}

/// Truncates a key after the `depth`th slash below the prefix. Returns `None` if the key is not
/// deeper.
fn cut_at(key: &[u8], prefix: usize, depth: Option<u32>) -> Option<&[u8]> {
    let below = key.get(prefix..)?;
    let mut slashes = below.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    let (at, _) = slashes.nth(usize::try_from(depth?).ok()?.checked_sub(1)?)?;
    Some(&key[..=prefix + at]).filter(|cut| cut.len() < key.len())
}

/// Returns the folder that stands for a key in a list, if any.
fn folder<'k>(key: &'k [u8], prefix: usize, separator: &[u8], page: &Page) -> Option<&'k [u8]> {
    let cut = find(&key[prefix..], separator).map(|at| &key[..prefix + at + separator.len()]);
    cut_at(cut.unwrap_or(key), prefix, page.depth).or(cut)
}

pub(super) fn locked(view: &View, prefix: &Key) -> Rows {
    let mut entries: Vec<Arc<KvEntry>> = view.kv_locked_under(prefix).map(Arc::clone).collect();
    entries.sort_unstable_by(|one, other| one.key.as_bytes().cmp(other.key.as_bytes()));
    Rows::Kv(entries)
}

/// Returns a page of the visible keys under a prefix. Each key is truncated after the first
/// separator that follows the prefix, and duplicates are removed. One key of each folder is visited.
pub(super) fn keys(
    view: &View,
    caller: &Caller,
    prefix: &Key,
    separator: &[u8],
    page: &Page,
) -> Rows {
    let has_folders = !separator.is_empty() || page.depth.is_some();
    let sees_all = caller.allows_prefix(Resource::Key, prefix, Level::Read);
    let decide = |keys: &[u8]| match if sees_all {
        Branch::All
    } else {
        visibility::branch(caller, Resource::Key, keys)
    } {
        Branch::All if folder(keys, prefix.len(), separator, page).is_some() => Branch::First,
        Branch::All if has_folders => Branch::Enter,
        branch => branch,
    };
    let after = page.after.as_bytes();
    let mut keys: Vec<Key> = Vec::new();
    for entry in view.seek_kv(prefix, after, decide).filter(can_read_under(caller, prefix)) {
        if keys.len() == page::limit(page) {
            break;
        }
        match folder(&entry.key, prefix.len(), separator, page) {
            Some(cut) if cut <= keys.last().map_or(after, |last| last.as_bytes()) => {}
            Some(cut) => keys.push(Key::new(cut)),
            None => keys.push(entry.key.clone()),
        }
    }
    Rows::Keys(keys)
}

/// Returns the changes under a prefix; with `from`, only one page of the visible entries.
pub(super) fn changes(
    view: &View,
    caller: &Caller,
    prefix: &Key,
    since: u64,
    from: Option<&KvPosition>,
) -> Rows {
    let written_since = from.map_or(since, |from| from.index.saturating_sub(1));
    let mut changes = view.kv_changes(prefix, written_since, since);
    // Other permissions show or hide keys that have not changed.
    changes.is_complete &= since == 0 || since >= caller.permissions_index();
    let Some(from) = from else { return Rows::KvSince(changes) };
    let mut all = std::mem::take(&mut changes.entries);
    // They are already sorted by key.
    all.sort_by_key(|entry| entry.modify_index);
    let mut bytes = 0;
    let mut next = KvPosition::after(changes.index);
    for entry in all
        .into_iter()
        .skip_while(|entry| KvPosition::of(entry) < *from)
        .filter(|entry| caller.allows(Resource::Key, &entry.key, Level::Read))
    {
        bytes += KEY_ROW_BYTES + entry.key.len() + entry.value.0.len();
        if bytes > KEY_PAGE_BYTES && !changes.entries.is_empty() {
            next = KvPosition::of(&entry);
            break;
        }
        changes.entries.push(entry);
    }
    changes.next = Some(next);
    Rows::KvSince(changes)
}

pub(super) fn wants_times(query: &Query) -> bool {
    matches!(
        query,
        Query::KvGet { times: true, .. }
            | Query::KvList { times: true, .. }
            | Query::KvAt { times: true, .. }
    )
}

pub(super) fn timed(entries: &[Arc<KvEntry>]) -> Vec<TimedKvEntry<'_>> {
    entries.iter().map(|entry| TimedKvEntry::from(&**entry)).collect()
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    if part.is_empty() { None } else { text.windows(part.len()).position(|window| window == part) }
}

/// Validates a change of a key. Returns `None` if a lock-delay prevents it. Only the deletion of a
/// tree may have an empty key, which deletes all keys.
pub(super) fn prepare(
    view: &View,
    change: &KvChange,
    context: &WriteContext<'_>,
) -> Result<Option<KvChange>, RequestError> {
    if change.key.is_empty() && change.verb != KvVerb::DeleteTree {
        return Err(RequestError::failed("Must provide key"));
    }
    let change = with_timestamp(change, context)?;
    if change.verb != KvVerb::Lock {
        return Ok(Some(change));
    }
    if is_delayed(view, &change.key, context) {
        return Ok(None);
    }
    if change.session.is_empty() {
        return Err(RequestError::failed("missing session"));
    }
    check_id(&change.session)?;
    // The lock must fail if a lock-delay starts before the command is applied. The index identifies
    // the state that was checked.
    Ok(Some(KvChange { index: view.index(), ..change }))
}

/// Returns the change with the current time, which determines when the entry expires.
pub(super) fn with_timestamp(
    change: &KvChange,
    context: &WriteContext<'_>,
) -> Result<KvChange, RequestError> {
    let ttl = Duration::from_nanos(change.ttl);
    let refused = |text: String| Err(RequestError::new(ErrorKind::BadRequest, text));
    if !ttl.is_zero() && !(KEY_TTL_MIN..=KEY_TTL_MAX).contains(&ttl) {
        let [ttl, min, max] = [ttl, KEY_TTL_MIN, KEY_TTL_MAX].map(format_duration);
        return refused(format!("Invalid ttl {ttl}: it must be between {min} and {max}"));
    }
    if !ttl.is_zero() && !matches!(change.verb, KvVerb::Set | KvVerb::Cas) {
        return refused("A ttl goes together with a plain write or cas only".to_owned());
    }
    Ok(KvChange { time: context.time.whole_milliseconds(), ..change.clone() })
}

/// Returns whether the lock-delay of a key is active, because its last holder may not have noticed
/// the loss.
pub(super) fn is_delayed(view: &View, key: &Key, context: &WriteContext<'_>) -> bool {
    view.lock_delay(key).is_some_and(|delay| !context.locks.is_over(context.now, delay))
}
