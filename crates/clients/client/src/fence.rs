//! Limit in time for the writes of a program that holds a lease.

use tokio::sync::watch;
use tokio::time::Instant;

/// Holds back writes from the end of a lease until its renewal. Clones share their state; a new
/// fence holds back nothing.
///
/// Each write reads the clock itself. A timer would not do: after a pause of the process, other
/// tasks can run before the one that it wakes.
#[derive(Clone, Debug, Default)]
pub struct Fence(watch::Sender<Option<Instant>>);

impl Fence {
    /// Lets writes pass until a time, which may be in the past.
    pub fn open_until(&self, end: Instant) {
        self.0.send_replace(Some(end));
    }

    /// Waits until a write may be sent.
    pub async fn pass(&self) {
        let mut end = self.0.subscribe();
        // `self` is a sender, so the channel stays open.
        let _ = end.wait_for(|end| end.is_none_or(|end| Instant::now() < end)).await;
    }
}
