//! Events for problems that each reconciliation finds again.

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use tokio::sync::Mutex;

use super::context::NamespacedResource;
use crate::ResourceContext;

/// Maximum number of events in one reconciliation, so that they do not delay registrations. Later
/// reconciliations publish the rest.
pub const EVENTS_MAX: usize = 20;

/// Warnings that were published, by the UID of the object and the message.
#[derive(Default)]
pub struct Warnings(Mutex<BTreeSet<(String, String)>>);

impl Warnings {
    /// Publishes the current warnings that are new. Each has an object, a reason and a
    /// message.
    pub async fn publish<K: NamespacedResource>(
        &self,
        resources: &ResourceContext,
        current: Vec<(&K, &str, String)>,
    ) {
        let mut published = self.0.lock().await;
        let before = std::mem::take(&mut *published);
        let mut budget = EVENTS_MAX;
        for (object, reason, message) in current {
            let key = (object.uid().unwrap_or_default(), message);
            if !before.contains(&key) && !published.contains(&key) {
                let Some(left) = budget.checked_sub(1) else { continue };
                budget = left;
                resources.separate_warning(object, reason, &key.1).await;
            }
            published.insert(key);
        }
    }
}
