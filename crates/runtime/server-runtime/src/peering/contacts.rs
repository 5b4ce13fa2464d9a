//! Contacts with the clusters that dial this one.

use std::collections::{HashMap, HashSet};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Last contact to each cluster that dials this one, by peering ID.
#[derive(Debug, Default)]
pub struct PeerContacts {
    last: Mutex<HashMap<String, Instant>>,
    /// Peerings whose end was reported to their dialers.
    notified: tokio::sync::watch::Sender<HashSet<String>>,
}

impl PeerContacts {
    pub(crate) fn note(&self, id: &str) {
        self.last.lock().insert(id.to_owned(), Instant::now());
    }

    /// Records that the dialer of a peering has been notified of its end.
    pub(crate) fn note_notified(&self, id: &str) {
        self.notified.send_if_modified(|ids| ids.insert(id.to_owned()));
    }

    /// Waits until the dialer of a peering has been notified of its end.
    pub async fn until_notified(&self, id: &str) {
        // The sender is a field, so the channel is open.
        let _ = self.notified.subscribe().wait_for(|ids| ids.contains(id)).await.map(drop);
        self.notified.send_if_modified(|ids| ids.remove(id));
    }

    /// Returns the time of the last message, or `since` if it is later or there was no message.
    #[must_use]
    pub fn last(&self, id: &str, since: Instant) -> Instant {
        let last_contact = self.last.lock().get(id).copied();
        last_contact.map_or(since, |last_contact| last_contact.max(since))
    }
}
