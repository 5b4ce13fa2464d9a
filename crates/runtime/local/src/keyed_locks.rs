//! Locks by name, which allow storing registrations of different services concurrently. File
//! systems combine concurrent syncs, so a thousand registrations need tens of commits instead of
//! thousands.
//!
//! Names share a fixed number of locks. Multiple locks are always acquired in the same order, which
//! prevents deadlocks.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use tokio::sync::{Mutex, MutexGuard};

/// Number of locks. More concurrent writes are rare.
const LOCKS: usize = 64;

/// Set of locks shared by all names.
pub(super) struct KeyedLocks(Vec<Mutex<()>>);

impl KeyedLocks {
    pub(super) fn new() -> Self {
        Self((0..LOCKS).map(|_| Mutex::default()).collect())
    }

    /// Locks all given names until the returned guards are dropped.
    pub(super) async fn lock<'a>(
        &self,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Vec<MutexGuard<'_, ()>> {
        let slots: BTreeSet<usize> = names.into_iter().map(slot_of).collect();
        let mut guards = Vec::with_capacity(slots.len());
        for slot_of in slots {
            guards.push(self.0[slot_of].lock().await);
        }
        guards
    }

    /// Locks all names.
    pub(super) async fn lock_all(&self) -> Vec<MutexGuard<'_, ()>> {
        let mut guards = Vec::with_capacity(LOCKS);
        for lock in &self.0 {
            guards.push(lock.lock().await);
        }
        guards
    }
}

fn slot_of(name: &str) -> usize {
    let mut hasher = DefaultHasher::new();
    // The catalog ignores the case of IDs.
    name.to_lowercase().hash(&mut hasher);
    usize::try_from(hasher.finish() % LOCKS as u64).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_name_is_locked_exclusively_and_others_are_not_blocked() {
        let locks = KeyedLocks::new();
        let other = (0..)
            .map(|number| number.to_string())
            .find(|name| slot_of(name) != slot_of("web"))
            .unwrap();
        let held = locks.lock(["web", "web"]).await;
        assert!(locks.lock(["web"]).now_or_never().is_none());
        assert!(locks.lock_all().now_or_never().is_none());
        assert!(locks.lock([other.as_str()]).now_or_never().is_some());
        drop(held);
        assert_eq!(locks.lock_all().now_or_never().map(|guards| guards.len()), Some(LOCKS));
    }
}
