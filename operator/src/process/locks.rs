//! Locks that keep two reconciliations from stopping servers of one cluster at the same time.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

type ClusterLock = Arc<tokio::sync::Mutex<()>>;

/// Locks by namespace and name of a cluster. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ClusterLocks(Arc<Mutex<HashMap<String, ClusterLock>>>);

impl ClusterLocks {
    /// Waits for the lock of a cluster. Hold it from the observation of the servers until a pod is
    /// deleted, so that the next holder sees the deletion.
    pub async fn lock(&self, namespace: &str, name: &str) -> OwnedMutexGuard<()> {
        self.entry(format!("{namespace}/{name}")).lock_owned().await
    }

    /// Returns a lock, and removes the unused ones.
    fn entry(&self, key: String) -> ClusterLock {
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
        let locks = ClusterLocks::default();
        let held = locks.lock("a", "consul").await;
        assert!(locks.lock("b", "consul").now_or_never().is_some());
        assert!(locks.lock("a", "consul").now_or_never().is_none());
        drop(held);
        assert!(locks.lock("a", "consul").now_or_never().is_some());
    }
}
