//! Changes of KV entries.

use std::sync::Arc;

use crate::outcome::Rejection;
use model::{HeldLock, Key, KvChange, KvCopy, KvEntry, KvVerb, SessionId};

use crate::limits::COPIED_KEYS_MAX;
use crate::outcome::Outcome;
use crate::tables::{Draft, Tables};

/// Applies a change of a key. Returns false if a compare-and-set operation did not match or another
/// session holds the lock.
pub(crate) fn apply_kv(draft: &mut Draft, index: u64, change: KvChange) -> Outcome {
    draft.set_time(change.time);
    let is_current =
        draft.tables.kv.get(&change.key).map(|entry| draft.tables.is_at_index(entry, change.index));
    match change.verb {
        KvVerb::Set => draft.put_key(index, change),
        KvVerb::Cas => {
            // No entry has the index 0, so it means that the entry must not exist.
            if !is_current.unwrap_or(change.index == 0) {
                return Outcome::Bool(false);
            }
            draft.put_key(index, change);
        }
        KvVerb::Delete => draft.delete_key(index, &change.key),
        KvVerb::DeleteCas => {
            if is_current == Some(false) {
                return Outcome::Bool(false);
            }
            draft.delete_key(index, &change.key);
        }
        KvVerb::DeleteTree => draft.delete_keys(index, &change.key),
        KvVerb::Lock => return lock(draft, index, change),
        KvVerb::Unlock => return unlock(draft, index, change),
    }
    Outcome::Bool(true)
}

fn lock(draft: &mut Draft, index: u64, change: KvChange) -> Outcome {
    if change.session.is_empty() {
        return Outcome::Error("missing session".to_owned());
    }
    let Some(session) = draft.tables.session(&change.session) else {
        return Outcome::Error(format!("invalid session \"{}\"", change.session));
    };
    let session = session.id.clone();
    let existing = draft.tables.kv.get(&change.key).cloned();
    let is_held = existing.as_ref().is_some_and(|entry| entry.session == session);
    if existing.as_ref().is_some_and(|entry| !entry.session.is_empty() && !is_held) {
        return Outcome::Bool(false);
    }
    if draft.tables.lock_delays.get(&change.key).is_some_and(|delay| delay.index > change.index) {
        return Outcome::Bool(false);
    }
    if !is_held {
        draft.tables.lock_delays.remove(&change.key, &mut draft.changes);
        let token = draft.tables.fencing_token_at(index);
        draft.hold(HeldLock { session: session.clone(), key: change.key.clone(), token });
    }
    let lock_index = existing.as_ref().map_or(0, |entry| entry.lock_index) + u64::from(!is_held);
    let entry = KvEntry { lock_index, session, ..draft.written(index, change) };
    let token = draft.tables.fencing_token(&entry);
    draft.put_entry(index, entry);
    Outcome::Locked { token }
}

fn unlock(draft: &mut Draft, index: u64, change: KvChange) -> Outcome {
    if change.session.is_empty() {
        return Outcome::Error("missing session".to_owned());
    }
    let Some(existing) = draft.tables.kv.get(&change.key).cloned() else {
        return Outcome::Bool(false);
    };
    if !existing.session.eq_ignore_ascii_case(&change.session) {
        return Outcome::Bool(false);
    }
    draft.release_lock(&existing);
    let entry = KvEntry { session: SessionId::default(), ..draft.written(index, change) };
    draft.put_entry(index, entry);
    Outcome::Bool(true)
}

/// Keys that a copy reads, and their new names.
pub(crate) struct CopyScope<'a> {
    copy: &'a KvCopy,
    from: Key,
    to: Key,
}

impl<'a> CopyScope<'a> {
    pub(crate) fn of(copy: &'a KvCopy) -> Self {
        let (from, to) = copy.prefixes();
        Self { copy, from, to }
    }

    /// Returns the key that has the name of the source, and then those in its folder.
    pub(crate) fn originals<'t>(
        &'t self,
        tables: &'t Tables,
    ) -> impl Iterator<Item = &'t Arc<KvEntry>> {
        let name = &self.copy.from;
        let single = tables.kv.get(name).filter(|_| self.copy.names_a_key(name));
        single.into_iter().chain(tables.kv.prefix(&self.from))
    }

    /// Returns the new name of an original.
    pub(crate) fn target(&self, key: &Key) -> Key {
        match key.strip_prefix(self.from.as_bytes()) {
            Some(rest) => Key::new([self.to.as_bytes(), rest].concat()),
            None => self.copy.to.clone(),
        }
    }

    /// Checks that the copy is possible, and that it only replaces values on request.
    pub(crate) fn check(&self, tables: &Tables) -> Result<(), Rejection> {
        let KvCopy { from, to, is_move, overwrites, is_by_segment, time: _ } = self.copy;
        self.copy.validate().map_err(|error| Rejection::Invalid(error.to_string()))?;
        if self.originals(tables).nth(COPIED_KEYS_MAX).is_some() {
            return Err(Rejection::Conflict(format!(
                "more than {COPIED_KEYS_MAX} keys start with \"{from}\": copy or move smaller subtrees"
            )));
        }
        for entry in self.originals(tables) {
            if entry.key == self.from && to.is_empty() {
                return Err(Rejection::Invalid(format!(
                    "the key \"{}\" would have no name",
                    entry.key
                )));
            }
            if !entry.key.starts_with(&self.from) && !self.copy.names_a_key(to) {
                return Err(Rejection::Invalid(format!(
                    "\"{from}\" is a key, but \"{to}\" is a folder: give the whole new name of the key"
                )));
            }
            if *overwrites || !is_by_segment {
                continue;
            }
            let Some(old) = tables.kv.get(&self.target(&entry.key)) else { continue };
            let is_moved_away = *is_move && (old.key == *from || old.key.starts_with(&self.from));
            let is_same = (&old.value, old.flags, old.expire_time)
                == (&entry.value, entry.flags, entry.expire_time);
            if !is_moved_away && !is_same {
                return Err(Rejection::Conflict(format!(
                    "the key \"{}\" exists with other contents, so nothing was changed: to replace \
                     such keys, pass -overwrite, or ?overwrite over HTTP",
                    old.key
                )));
            }
        }
        Ok(())
    }
}

/// Copies or moves a key and the keys in its folder. Returns false if there are none. Values, flags
/// and expiration times are copied. Locks are not transferred, and the locks of moved keys are
/// released.
pub(crate) fn apply_copy(draft: &mut Draft, index: u64, copy: &KvCopy) -> Result<bool, Rejection> {
    let (scope, time) = (CopyScope::of(copy), copy.time);
    scope.check(&draft.tables)?;
    let originals = Vec::from_iter(scope.originals(&draft.tables).map(Arc::clone));
    draft.set_time(time);
    if copy.is_move {
        if copy.names_a_key(&copy.from) {
            draft.delete_key(index, &copy.from);
        }
        draft.delete_keys(index, &scope.from);
    }
    for entry in &originals {
        let key = scope.target(&entry.key);
        let value = entry.value.clone();
        let flags = entry.flags;
        let copied =
            draft.written(index, KvChange { key, value, flags, time, ..KvChange::default() });
        draft.put_entry(index, KvEntry { expire_time: entry.expire_time, ..copied });
    }
    Ok(!originals.is_empty())
}
