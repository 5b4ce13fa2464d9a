//! Progress of the followers, from which compaction learns the entries that they still need.
//!
//! A follower continues with the entries after its snapshot. If the leader removes them during the
//! transfer, the follower needs another snapshot, and may never catch up.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::PeerId;

/// Time without progress after which the log is no longer kept for a follower.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Positions of the followers that make progress.
#[derive(Default)]
pub(crate) struct Followers(Mutex<Positions>);

#[derive(Default)]
struct Positions {
    /// Last index that each follower has stored, and the time of its response.
    stored: BTreeMap<PeerId, (u64, Instant)>,
    /// Last indexes of the snapshots that are being sent. A transfer ends by itself if it stalls.
    sending: Vec<u64>,
}

impl Followers {
    /// Records that a follower has stored the log up to an index.
    pub fn advance(&self, follower: PeerId, index: u64) {
        self.0.lock().stored.insert(follower, (index, Instant::now()));
    }

    /// Records that a follower is unreachable.
    pub fn forget(&self, follower: PeerId) {
        self.0.lock().stored.remove(&follower);
    }

    /// Returns the lowest position of a progressing follower that is at least `lowest`.
    pub fn slowest_from(&self, lowest: u64) -> Option<u64> {
        let mut positions = self.0.lock();
        positions.stored.retain(|_, (_, at)| at.elapsed() < STALL_MAX);
        let stored = positions.stored.values().map(|(index, _)| index);
        stored.chain(&positions.sending).copied().filter(|index| *index >= lowest).min()
    }

    /// Keeps the entries after a snapshot during its transfer.
    pub fn start_transfer(&self, follower: PeerId, index: u64, bytes: u64) -> Transfer<'_> {
        self.0.lock().sending.push(index);
        Transfer {
            followers: self,
            follower,
            index,
            bytes,
            sent: 0,
            started: Instant::now(),
            is_installed: false,
        }
    }
}

/// Transfer of a snapshot. It logs nothing until the follower responds, because attempts to reach a
/// failed server repeat.
pub(crate) struct Transfer<'a> {
    followers: &'a Followers,
    follower: PeerId,
    index: u64,
    bytes: u64,
    sent: u64,
    started: Instant,
    is_installed: bool,
}

impl Transfer<'_> {
    /// Records the number of bytes that the follower has received.
    pub fn advance(&mut self, sent: u64) {
        if std::mem::replace(&mut self.sent, sent) == 0 {
            let Self { follower, index, bytes, .. } = *self;
            tracing::info!(target: "agent::server::raft", %follower, index, bytes, "sending a snapshot, because the log lacks entries that a follower needs");
        }
    }

    /// Records that the follower has installed the snapshot.
    pub fn finish(mut self) {
        self.followers.advance(self.follower, self.index);
        self.is_installed = true;
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        let Self { follower, index, bytes, sent, .. } = *self;
        let duration = self.started.elapsed();
        if self.is_installed {
            tracing::info!(target: "agent::server::raft", %follower, index, bytes, ?duration, "a follower has installed a snapshot");
        } else if sent > 0 {
            tracing::warn!(target: "agent::server::raft", %follower, index, bytes, sent, ?duration, "the transfer of a snapshot was interrupted");
        }
        let sending = &mut self.followers.0.lock().sending;
        if let Some(at) = sending.iter().position(|it| *it == index) {
            sending.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_progressing_followers_within_the_limit_keep_the_log() {
        let followers = Followers::default();
        let [slow, fast] = [1, 2].map(|number| PeerId(uuid::Uuid::from_u128(number)));
        drop(followers.start_transfer(slow, 5, 1));
        let transfer = followers.start_transfer(slow, 10, 1);
        tokio::time::advance(10 * STALL_MAX).await;
        followers.advance(fast, 900);
        assert_eq!([0, 10, 11].map(|it| followers.slowest_from(it)), [10, 10, 900].map(Some));
        transfer.finish();
        assert_eq!(followers.slowest_from(0), Some(10));
        followers.forget(fast);
        assert_eq!(followers.slowest_from(11), None);
        tokio::time::advance(STALL_MAX).await;
        assert_eq!(followers.slowest_from(0), None);
    }
}
