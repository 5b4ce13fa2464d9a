//! Watches of tokens, for everything that a client agent keeps without a blocking query.
//!
//! A cache answers by itself during an outage, so it must learn of a revocation while the servers
//! still work. The views of the agent check each token for as long as a [`TokenWatch`] exists.

use tokio::sync::watch;

/// Latest [`server::request::ReadMeta::permissions`] of a token; `None` if a server has not known
/// the token.
pub type LatestPermissions = Option<u64>;

/// Watch of the permissions with which a result was read.
#[derive(Clone)]
pub struct TokenWatch {
    held: u64,
    latest: watch::Receiver<LatestPermissions>,
}

impl TokenWatch {
    /// Creates a watch that compares the latest permissions with `held`.
    #[must_use]
    pub fn new(held: u64, latest: watch::Receiver<LatestPermissions>) -> Self {
        Self { held, latest }
    }

    /// Returns whether the token is unknown now, or has other permissions.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        *self.latest.borrow() != Some(self.held)
    }

    /// Waits until [`Self::has_changed`] is true.
    pub async fn changed(&mut self) {
        let held = Some(self.held);
        if self.latest.wait_for(|latest| *latest != held).await.is_err() {
            // The agent stops.
            std::future::pending::<()>().await;
        }
    }
}
