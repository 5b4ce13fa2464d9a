//! Sessions, their held locks, and lock-delays.
//!
//! A session ends with its node, with any check that it is bound to, or when it is destroyed. For
//! an expired session, the leader proposes its destruction. The state only contains the start of a
//! lock-delay, and the leader determines when it has expired.

use std::sync::Arc;

use model::{
    CheckId, HealthCheck, HeldLock, Key, KvEntry, LockDelay, Session, SessionBehavior, SessionId,
    Status,
};

use super::{Draft, Tables};
use crate::key::{Bytes, key};
use crate::level::Level;
use crate::limits::{LOCK_DELAY_MAX_NANOS, RESERVED_OUTPUT_BYTES};
use crate::source::Table;
use crate::weight::escaped_len;

fn held_key(session: &str, locked: &Key) -> Bytes {
    let mut bytes = key([session]);
    bytes.extend_from_slice_copy(locked);
    bytes
}

fn delay_nanos(session: &Session) -> u64 {
    u64::try_from(session.lock_delay).unwrap_or(0).min(LOCK_DELAY_MAX_NANOS)
}

impl Tables {
    /// Returns the session with this ID, ignoring case.
    pub(crate) fn session(&self, id: &str) -> Option<&Arc<Session>> {
        self.sessions.get(&key([id]))
    }

    /// Returns the fencing token for a lock that is acquired at `index`.
    pub(crate) fn fencing_token_at(&self, index: u64) -> u64 {
        index.saturating_add(self.fencing_offset)
    }

    /// Returns the fencing token of the current holder of an entry; 0 if it is not locked.
    pub(crate) fn fencing_token(&self, entry: &KvEntry) -> u64 {
        if entry.session.is_empty() {
            return 0;
        }
        self.held_locks.get(&held_key(&entry.session, &entry.key)).map_or(0, |held| held.token)
    }
}

impl Draft {
    /// Adds a session. Its node and checks must already be validated.
    pub(crate) fn put_session(&mut self, index: u64, mut session: Session) {
        session.create_index = index;
        session.modify_index = index;
        let session = Arc::new(session);
        self.insert_session(&session);
        self.bump(Table::Sessions, index);
        self.refresh_session_checks(index, &session, Status::Passing);
    }

    /// Adds a session to its trees. Indexes do not change.
    pub(crate) fn insert_session(&mut self, session: &Arc<Session>) {
        let node = &session.node;
        let id = &session.id;
        let tables = &mut self.tables;
        let changes = &mut self.changes;
        tables.sessions.insert(&key([id]), Arc::clone(session), changes);
        tables.node_sessions.insert(&key([node, id]), Arc::clone(session), changes);
        for check in session.bound_checks() {
            tables.session_checks.insert(&key([node, check, id]), Arc::clone(session), changes);
        }
    }

    /// Records that a session holds the lock of a key.
    pub(crate) fn hold(&mut self, held: HeldLock) {
        let at = held_key(&held.session, &held.key);
        self.tables.held_locks.insert(&at, Arc::new(held), &mut self.changes);
    }

    /// Records that the lock of an entry was released.
    pub(crate) fn release_lock(&mut self, entry: &KvEntry) {
        if !entry.session.is_empty() {
            self.tables.held_locks.remove(&held_key(&entry.session, &entry.key), &mut self.changes);
        }
    }

    /// Adds a lock-delay to its tree. Indexes do not change.
    pub(crate) fn insert_lock_delay(&mut self, delay: LockDelay) {
        let at = delay.key.clone();
        self.tables.lock_delays.insert(&at, Arc::new(delay), &mut self.changes);
    }

    /// Starts the lock-delay of a session for a key that the session has lost.
    pub(super) fn start_lock_delay(&mut self, index: u64, locked: &Key, session: &Session) {
        let mut nanos = delay_nanos(session);
        if nanos > 0 {
            // After a restore, a held key can still have the longer delay of another holder.
            if self.tables.level >= Level::REVOCATIONS {
                nanos = nanos.max(self.tables.lock_delays.get(locked).map_or(0, |it| it.nanos));
            }
            self.insert_lock_delay(LockDelay { key: locked.clone(), index, nanos });
            self.bump(Table::LockDelays, index);
        }
    }

    /// Keeps the lock-delays of the state `old` that this one replaces, and starts one for each of its
    /// locks that `is_lost`. Only keys for which `applies` is true get a delay.
    pub(crate) fn carry_lock_delays(
        &mut self,
        index: u64,
        old: &Tables,
        is_lost: impl Fn(&HeldLock) -> bool,
        applies: impl Fn(&Key) -> bool,
    ) {
        let mut newest = old.table_index(Table::LockDelays);
        for delay in old.lock_delays.iter().filter(|it| applies(&it.key)) {
            newest = newest.max(delay.index);
            self.insert_lock_delay(LockDelay::clone(delay));
        }
        if newest > 0 {
            self.bump(Table::LockDelays, newest);
        }
        for held in old.held_locks.iter().filter(|it| is_lost(it) && applies(&it.key)) {
            if let Some(session) = old.session(&held.session) {
                self.start_lock_delay(index, &held.key, session);
            }
        }
    }

    /// Destroys a session. Its keys are released or deleted, and cannot be locked during its
    /// lock-delay. Unknown sessions are ignored.
    pub(crate) fn invalidate_session(&mut self, index: u64, id: &SessionId) {
        let Some(session) = self.tables.sessions.remove(&key([id]), &mut self.changes) else {
            return;
        };
        self.tables.node_sessions.remove(&key([&session.node, id]), &mut self.changes);
        for check in session.bound_checks() {
            self.tables.session_checks.remove(&key([&session.node, check, id]), &mut self.changes);
        }
        let held: Vec<Arc<HeldLock>> = self.tables.held_locks.prefix(&key([id])).cloned().collect();
        for lock in &held {
            self.take_away(index, &lock.key, session.behavior);
            self.start_lock_delay(index, &lock.key, &session);
        }
        self.delete_prepared_queries_of(index, id);
        self.refresh_session_checks(index, &session, Status::Critical);
        self.bump(Table::Sessions, index);
    }

    /// Sets the status of the checks that follow a session: the checks of type `session` on its
    /// node that refer to it.
    fn refresh_session_checks(&mut self, index: u64, session: &Session, status: Status) {
        let follows = |check: &&Arc<HealthCheck>| check.definition.session_name == session.name;
        let found: Vec<Arc<HealthCheck>> = self
            .tables
            .session_followers
            .prefix(&key([&session.node]))
            .filter(follows)
            .cloned()
            .collect();
        let level = self.tables.level;
        let state = if status == Status::Passing { "in force" } else { "invalid" };
        let mut output = format!("Session '{}' is {state}", session.name);
        if level >= Level::BASELINE && escaped_len(&output) > RESERVED_OUTPUT_BYTES {
            output = format!("Session is {state}");
        }
        self.joining_once(index, |draft| {
            for check in found {
                // Thousands of sessions with the same name can end at once.
                if level >= Level::BASELINE && check.status == status && check.output == output {
                    continue;
                }
                let status = status.into();
                let output = output.clone();
                let changed = HealthCheck { status, output, ..HealthCheck::clone(&check) };
                if level >= Level::BASELINE {
                    // No cost counts this change, so it copies nothing from the service.
                    draft.store_check(index, changed);
                } else {
                    draft.put_check(index, changed);
                }
            }
        });
    }

    fn take_away(&mut self, index: u64, locked: &Key, behavior: SessionBehavior) {
        let Some(entry) = self.tables.kv.get(locked).cloned() else { return };
        match behavior {
            SessionBehavior::Release => {
                self.release_lock(&entry);
                let free = KvEntry {
                    session: SessionId::default(),
                    modify_index: index,
                    ..KvEntry::clone(&entry)
                };
                self.put_entry(index, free);
            }
            SessionBehavior::Delete => self.delete_key(index, locked),
        }
    }

    /// Destroys all sessions on a node.
    pub(crate) fn invalidate_sessions_on(&mut self, index: u64, node: &str) {
        let sessions: Vec<SessionId> = self
            .tables
            .node_sessions
            .prefix(&key([node]))
            .map(|session| session.id.clone())
            .collect();
        for id in sessions {
            self.invalidate_session(index, &id);
        }
    }

    /// Destroys all sessions that are bound to a check.
    pub(crate) fn invalidate_sessions_bound_to(&mut self, index: u64, node: &str, check: &CheckId) {
        let sessions: Vec<SessionId> = self
            .tables
            .session_checks
            .prefix(&key([node, check]))
            .map(|session| session.id.clone())
            .collect();
        self.joining_once(index, |draft| {
            for id in sessions {
                draft.invalidate_session(index, &id);
            }
        });
    }

    /// Removes the lock-delays that started up to an index.
    pub(crate) fn reap_lock_delays(&mut self, up_to: u64) {
        let over: Vec<Key> = self
            .tables
            .lock_delays
            .iter()
            .filter(|delay| delay.index <= up_to)
            .map(|delay| delay.key.clone())
            .collect();
        for locked in over {
            self.tables.lock_delays.remove(&locked, &mut self.changes);
        }
    }
}
