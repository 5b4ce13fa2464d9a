//! Notifications for tasks that read the whole list of members after each change.

use std::sync::Arc;
use std::time::Duration;

use gossip::{Member, PoolEvent};
use tokio::sync::broadcast::Receiver;
use tokio::time::{Instant, sleep_until};

use crate::shared::Shared;

/// Shortest time between two notifications, for each member. Reading the list then takes a constant
/// share of the time, whatever the size of the pool and the rate of its events.
const GAP_PER_MEMBER: Duration = Duration::from_millis(1);

/// Maximum of that time.
const GAP_MAX: Duration = Duration::from_secs(2);

/// Subscription to the members of a pool, in which a burst of events is one change.
pub struct MemberChanges {
    shared: Arc<Shared>,
    events: Receiver<PoolEvent>,
    earliest: Instant,
}

impl MemberChanges {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { events: shared.events.subscribe(), shared, earliest: Instant::now() }
    }

    /// Waits for an event, and returns the members after it. Canceling it loses no event.
    pub async fn next(&mut self) -> Arc<Vec<Arc<Member>>> {
        sleep_until(self.earliest).await;
        // Missed events are a change too. The sender lives as long as `shared`.
        let _ = self.events.recv().await;
        self.events = self.events.resubscribe();
        let members = self.shared.members.load_full();
        self.earliest = Instant::now() + (GAP_PER_MEMBER * members.len() as u32).min(GAP_MAX);
        members
    }
}
