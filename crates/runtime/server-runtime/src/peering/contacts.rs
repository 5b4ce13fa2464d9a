//! Contacts with peers.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use model::PeeringLink;
use parking_lot::Mutex;
use server::limits::PEERING_SILENCE_MAX;
use server::peering::ExportSession;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::limits::{FAILURE_CHARS_MAX, MESSAGES_AT_ONCE_MAX};

/// Last contact to each peer, by peering ID.
#[derive(Debug, Default)]
pub struct PeerContacts {
    last: Mutex<HashMap<String, Instant>>,
    /// Last failure to dial since that contact.
    failures: Mutex<HashMap<String, PeeringLink>>,
    /// Limits of the messages in progress.
    permits: Mutex<HashMap<String, Arc<Semaphore>>>,
    /// Sessions between two requests for changes, with the time of the last response.
    sessions: Mutex<HashMap<String, (Instant, ExportSession)>>,
    /// Peerings whose end was reported to their dialers.
    notified: tokio::sync::watch::Sender<HashSet<String>>,
}

impl PeerContacts {
    pub(crate) fn note(&self, id: &str) {
        self.last.lock().insert(id.to_owned(), Instant::now());
        self.clear_failure(id);
    }

    /// Records why a peer could not be dialed.
    pub(crate) fn note_failure(&self, id: &str, cause: &str, is_rejected: bool) {
        let printable = cause.chars().filter(|it| !it.is_control());
        let failure = printable.take(FAILURE_CHARS_MAX).collect();
        let link = PeeringLink { silence_millis: None, failure, is_rejected };
        self.failures.lock().insert(id.to_owned(), link);
    }

    pub(crate) fn clear_failure(&self, id: &str) {
        self.failures.lock().remove(id);
    }

    /// Forgets all peerings but the selected ones.
    pub(crate) fn retain(&self, is_kept: impl Fn(&str) -> bool) {
        self.last.lock().retain(|id, _| is_kept(id));
        self.failures.lock().retain(|id, _| is_kept(id));
        self.permits.lock().retain(|id, _| is_kept(id));
        self.sessions.lock().retain(|id, _| is_kept(id));
    }

    /// Returns the observations about a peering.
    pub(crate) fn link(&self, id: &str) -> PeeringLink {
        let silence = self.last.lock().get(id).map(Instant::elapsed);
        let silence_millis = silence.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
        PeeringLink { silence_millis, ..self.failures.lock().get(id).cloned().unwrap_or_default() }
    }

    /// Waits until a message of a peer can be handled, so that a flood only delays its sender.
    pub(crate) async fn permit(&self, id: &str) -> Option<OwnedSemaphorePermit> {
        let new = || Arc::new(Semaphore::new(MESSAGES_AT_ONCE_MAX));
        let permits = Arc::clone(self.permits.lock().entry(id.to_owned()).or_insert_with(new));
        // The semaphore is never closed.
        let permit = permits.acquire_owned().await.ok();
        // Otherwise, messages that never wait would all find a free permit.
        tokio::task::yield_now().await;
        permit
    }

    /// Takes the session of a peer, so that no concurrent request changes it.
    pub(crate) fn take_session(&self, id: &str) -> Option<ExportSession> {
        self.sessions.lock().remove(id).map(|(_, session)| session)
    }

    /// Keeps a session for the next request, and drops the sessions of silent peers.
    pub(crate) fn keep_session(&self, id: &str, session: ExportSession) {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, (since, _)| since.elapsed() < PEERING_SILENCE_MAX);
        sessions.insert(id.to_owned(), (Instant::now(), session));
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_messages_of_a_peer_only_wait_for_each_other() {
        let contacts = PeerContacts::default();
        let mut held = Vec::new();
        for _ in 0..MESSAGES_AT_ONCE_MAX {
            held.push(contacts.permit("east").await);
        }
        let further = tokio::time::timeout(Duration::from_millis(10), contacts.permit("east"));
        assert!(further.await.is_err());
        assert!(contacts.permit("west").await.is_some());
        drop(held);
        assert!(contacts.permit("east").await.is_some());
        contacts.retain(|id| id == "west");
        assert_eq!(Vec::from_iter(contacts.permits.lock().keys().cloned()), ["west"]);
    }
}
