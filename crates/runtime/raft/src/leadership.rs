//! The current leader and its changes.

use std::net::SocketAddr;

use model::ServerId;
use tokio::sync::watch;
use tokio::sync::watch::error::RecvError;

/// Current leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderState {
    /// ID and RPC address of the leader, if known.
    pub leader: Option<(ServerId, SocketAddr)>,
    /// True if this server considers itself the leader. Reads and writes verify this.
    pub is_local: bool,
    /// Term of the last vote.
    pub term: u64,
}

/// Receiver of the [`LeaderState`].
///
/// It returns values, and never the read lock of its channel. A thread that holds this lock and
/// takes it again, for example in two fields of one struct expression, deadlocks if the leader
/// changes in between.
#[derive(Clone, Debug)]
pub struct Leadership(watch::Receiver<LeaderState>);

impl Leadership {
    /// Creates a channel without a leader.
    pub(crate) fn channel() -> (watch::Sender<LeaderState>, Self) {
        let (sender, receiver) = watch::channel(LeaderState::default());
        (sender, Self(receiver))
    }

    /// Returns whether this server considers itself the leader.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.0.borrow().is_local
    }

    /// Returns whether a leader is known.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.0.borrow().leader.is_some()
    }

    /// Returns the current state, and marks it as seen for [`Leadership::changed`].
    pub fn current(&mut self) -> LeaderState {
        self.0.borrow_and_update().clone()
    }

    /// Waits for a state that this receiver has not seen.
    ///
    /// # Errors
    /// Returns an error if Raft has stopped.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        self.0.changed().await
    }

    /// Waits until the state meets a condition.
    ///
    /// # Errors
    /// Returns an error if Raft has stopped.
    pub async fn wait_for(&mut self, condition: fn(&LeaderState) -> bool) -> Result<(), RecvError> {
        self.0.wait_for(condition).await.map(drop)
    }
}
