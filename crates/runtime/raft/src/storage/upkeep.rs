//! Background tasks for the Raft files of a running server. They run until Raft stops.

use std::io;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::sleep;

use super::RaftFiles;
use crate::blocking::run_blocking;
use crate::node::RaftNode;
use crate::wal::durability_marker::Owner;
use crate::wal::{Damage, WalError};

/// Interval at which the durability marker is synced while the log grows, and at which a leader
/// checks for a full disk.
const DISK_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum interval between two verifications of the files.
const VERIFY_INTERVAL: Duration = Duration::from_secs(600);

/// Timeout for each step of replacing damaged files.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

impl RaftNode {
    /// Starts the tasks.
    pub(crate) fn start_upkeep(&self, files: RaftFiles) {
        let node = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = node.stopped() => {}
                () = node.record_owner() => {}
                () = node.sync_marker(&files) => {}
                () = node.step_down_when_full() => {}
                () = node.verify_regularly() => {}
            }
        });
    }

    /// Records in the durability marker whether there are other voters, which a damaged log cannot
    /// tell.
    async fn record_owner(&self) {
        let mut metrics = self.raft.server_metrics();
        let mut recorded = None;
        loop {
            let id = *self.raft.node_id();
            let members = metrics.borrow_and_update().membership_config.clone();
            let owner = Owner::new(id.0, members.membership());
            if members.voter_ids().next().is_some() && recorded.replace(owner) != Some(owner) {
                self.log.set_owner(owner).await;
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Syncs the durability marker beside the writer, so that writes do not wait for it. When the
    /// log becomes idle, writes the committed position, up to which a restarted server has data
    /// without a leader.
    async fn sync_marker(&self, files: &RaftFiles) {
        let mut synced = None;
        let mut flushed = None;
        loop {
            sleep(DISK_INTERVAL).await;
            let metrics = self.metrics();
            let progress = (metrics.last_log_index, metrics.last_applied);
            if synced.replace(progress) == Some(progress) {
                if flushed.replace(progress) == Some(progress) {
                    continue;
                }
                // If the log has stopped, so does Raft.
                drop(self.log.flush().await);
            }
            let path = files.durability_marker();
            let done = run_blocking(move || std::fs::File::open(path)?.sync_data()).await;
            if let Err(error) = done.and_then(|done| done) {
                tracing::warn!(target: "agent::server", %error, "failed to sync raft.receipt");
            }
        }
    }

    async fn step_down_when_full(&self) {
        loop {
            sleep(DISK_INTERVAL).await;
            if self.is_disk_full() && self.is_leader() {
                self.handover().await;
            }
        }
    }

    async fn verify_regularly(&self) {
        loop {
            sleep(VERIFY_INTERVAL.mul_f64(rand::random_range(1.0..2.0))).await;
            if let Err(error) = self.verify_files().await {
                tracing::error!(target: "agent::server", %error, "failed to verify or replace the Raft files, will retry");
            }
        }
    }

    /// Verifies the Raft files, and replaces damaged ones with a snapshot of the state in memory.
    /// Returns the damage.
    ///
    /// # Errors
    /// Returns an error if the files cannot be read or replaced.
    pub async fn verify_files(&self) -> io::Result<Option<Damage>> {
        let Some(files) = self.settings.data_dir.as_deref().map(RaftFiles::new) else {
            return Ok(None);
        };
        let verify = || {
            let files = files.clone();
            run_blocking(move || files.verify_with_tail(0).map(drop))
        };
        // The files change while they are read, so only the same result twice counts.
        let Err(first) = verify().await? else { return Ok(None) };
        let damage = match (first, verify().await?) {
            (WalError::Damaged(first), Err(WalError::Damaged(again))) if first == again => first,
            (_, Ok(()) | Err(WalError::Damaged(_))) => return Ok(None),
            (_, Err(error)) => return Err(error.into()),
        };
        crate::metrics::DAMAGED.count();
        tracing::error!(target: "agent::server", %damage, "the Raft data is damaged; writing it again from memory. Check the disk");
        self.log.start_new_files().await?;
        let wait = || self.raft.wait(Some(STEP_TIMEOUT));
        let last = self.log.last().map(|id| id.index);
        wait().applied_index_at_least(last, "the log").await.map_err(io::Error::other)?;
        let replaced = self.snapshots.generation();
        let is_written = async {
            // A request is ignored while an earlier snapshot is being written.
            while self.snapshots.generation() == replaced
                || self.metrics().snapshot.map(|id| id.index) < last
            {
                self.raft.trigger().snapshot().await.map_err(io::Error::other)?;
                sleep(DISK_INTERVAL).await;
            }
            io::Result::Ok(())
        };
        tokio::time::timeout(STEP_TIMEOUT, is_written).await??;
        if let Some(last) = last {
            self.raft.trigger().purge_log(last).await.map_err(io::Error::other)?;
        }
        Ok(Some(damage))
    }
}
