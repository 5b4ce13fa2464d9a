//! Pods that may refuse plain connections although no proxy serves them: those that have left the
//! catalog, or are not in it yet.
//!
//! They accept all callers again when the catalog says that they are outside of the mesh, or when
//! the mesh is removed. A missing registration alone opens nothing: the operator may be down, or
//! the servers may have lost their data.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use crate::limits::{ENDED_INTERVAL, INBOUND_LINGER, RELEASE_INTERVAL};
use crate::shared::NodeProxy;

/// Namespaces of the pods, with the times at which they were last known to exist, by UID.
#[derive(Default)]
pub(crate) struct Unserved(Mutex<BTreeMap<String, (String, Instant)>>);

impl Unserved {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (String, Instant)>> {
        self.0.lock()
    }

    pub(crate) fn insert(&self, uid: &str, namespace: &str) {
        self.lock().insert(uid.to_owned(), (namespace.to_owned(), Instant::now()));
    }

    fn refresh(&self, uid: &str) {
        if let Some((_, seen)) = self.lock().get_mut(uid) {
            *seen = Instant::now();
        }
    }

    pub(crate) fn remove(&self, uid: &str) {
        self.lock().remove(uid);
    }
}

/// Opens the pods that are outside of the mesh, and forgets those that have ended. Never ends.
pub(crate) async fn follow(node: &NodeProxy) {
    loop {
        sleep(RELEASE_INTERVAL).await;
        let unserved = node.unserved.lock().clone();
        for (uid, (namespace, seen)) in unserved {
            if node.pods().excludes(&uid, &namespace) {
                if node.sockets.release(&uid).await.is_ok() {
                    node.unserved.remove(&uid);
                }
            } else if seen.elapsed() > ENDED_INTERVAL {
                match node.sockets.runs(&uid).await {
                    Ok(false) => node.unserved.remove(&uid),
                    Ok(true) | Err(_) => node.unserved.refresh(&uid),
                }
            }
        }
    }
}

/// Opens all pods after the mesh is removed.
pub(crate) async fn release_all(node: &NodeProxy) {
    let unserved = std::mem::take(&mut *node.unserved.lock());
    let mut lingering = Vec::new();
    for uid in unserved.keys() {
        if node.sockets.release(uid).await.is_err() {
            lingering.push(uid);
        }
    }
    if !lingering.is_empty() {
        sleep(INBOUND_LINGER + RELEASE_INTERVAL).await;
    }
    let mut are_open = true;
    for uid in lingering {
        if let Err(error) = node.sockets.release(uid).await {
            are_open = false;
            tracing::warn!(target: "agent::proxy", pod = uid, %error, "cannot remove the rules of a pod");
        }
    }
    // The remaining pods, or the proxy of a new mesh, still rely on that rule.
    if are_open && let Err(error) = node.sockets.release_node().await {
        tracing::warn!(target: "agent::proxy", %error, "cannot remove the rule of the node");
    }
}
