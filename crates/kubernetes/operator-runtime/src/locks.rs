//! Locks that keep two reconciliations from stopping servers of one cluster, or from writing one
//! object in Consul, at the same time.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

type NamedLock = Arc<tokio::sync::Mutex<()>>;

/// Locks by a scope and a name, such as the namespace and name of a cluster. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct NamedLocks(Arc<Mutex<HashMap<String, NamedLock>>>);

impl NamedLocks {
    /// Waits for a lock. Hold it from an observation until the action that follows from it, such as
    /// the deletion of a pod, so that the next holder sees the result.
    pub async fn lock(&self, scope: &str, name: &str) -> OwnedMutexGuard<()> {
        self.entry(format!("{scope}/{name}")).lock_owned().await
    }

    /// Returns a lock, and removes the unused ones.
    fn entry(&self, key: String) -> NamedLock {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(key).or_default())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_lock_only_delays_its_own_cluster() {
        let locks = NamedLocks::default();
        let held = locks.lock("a", "consul").await;
        assert!(locks.lock("b", "consul").now_or_never().is_some());
        assert!(locks.lock("a", "consul").now_or_never().is_none());
        drop(held);
        assert!(locks.lock("a", "consul").now_or_never().is_some());
    }
}
