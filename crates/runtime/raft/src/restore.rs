//! Metadata of snapshot archives, and their restoration through the Raft log.
//!
//! A restore consists of several commands: begin, chunks and finish. Each server collects the
//! chunks and replaces its state when it applies the last command, so that all servers do so at the
//! same log index. If the leader fails before that, the state does not change.

use std::io::{self, Write};
use std::sync::Weak;
use std::time::{Duration, SystemTime};

use archive::{Server, SnapshotInfo};
use bytes::Bytes;
use server::request::RequestError;
use state::{Command, Outcome, RestoreChange, RestorePlan, RestoreStep};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::blocking::{self, RestoreThread};
use super::node::{ProposeError, RaftNode};

/// Size of a chunk, in bytes. Each chunk is one log entry, well below the maximum frame size.
const CHUNK_BYTES: usize = 512 * 1024;

/// Number of chunks prepared ahead of the log.
const CHUNKS_WAITING: usize = 4;

/// Timeout for the last step, in which each server reads the complete state.
const FINISH_TIMEOUT: Duration = Duration::from_secs(600);

/// Free space that must remain in the data directory beyond log and snapshot of the restored state.
const SPARE_BYTES: u64 = 64 * 1024 * 1024;

impl RaftNode {
    /// Returns the metadata for a new snapshot archive.
    #[must_use]
    pub fn archive_facts(&self) -> SnapshotInfo {
        let configuration = self.configuration();
        let server = |server: &model::RaftServer| Server {
            suffrage: u64::from(!server.voter),
            id: server.id.to_string(),
            address: server.address.clone(),
        };
        SnapshotInfo {
            term: self.metrics().last_applied.map_or(0, |id| id.leader_id.term),
            servers: configuration.servers.iter().map(server).collect(),
            configuration_index: configuration.index,
            now_ms: u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Replaces the state of all servers. `size` is the approximate size of the state, in bytes.
    /// `thread` is the one that has read it, if any. `plan` is awaited when all chunks are in the
    /// log, so that it covers the writes in the meantime. Without a plan, the restore needs no
    /// feature level, and brings back revoked access.
    ///
    /// # Errors
    /// Returns the cause of the failure. The state has not changed, unless the message says that
    /// the outcome is unknown.
    pub async fn restore(
        &self,
        state: state::Snapshot,
        size: u64,
        plan: impl Future<Output = Result<Option<RestorePlan>, RequestError>>,
        thread: Weak<RestoreThread>,
    ) -> Result<(), RequestError> {
        let Ok(_only) = self.restoring.try_lock() else {
            return Err(RequestError::failed(
                "another snapshot is being restored; try again later; nothing was changed",
            ));
        };
        self.check_space(size)?;
        self.require_level(state.level()).await.map_err(unchanged)?;
        let id = u64::try_from(since_epoch().as_nanos()).unwrap_or(u64::MAX);
        self.staging.finish_on(thread);
        let done = self.bring_in(id, state, plan).await;
        if done.is_err() {
            // If this fails too, the next leader aborts the restore.
            let _ = self.take_step(id, RestoreStep::Abort).await;
        } else {
            self.restored.notify_one();
        }
        done
    }

    /// Returns whether the log and the chunks of a restore are kept in memory.
    #[must_use]
    pub fn is_in_memory(&self) -> bool {
        self.settings.data_dir.is_none()
    }

    /// Sends data through the log in chunks, followed by the command that uses it. `last` gets the
    /// ID of the chunks.
    ///
    /// # Errors
    /// Returns the cause of the failure. The next call replaces chunks that remain.
    pub async fn propose_large(
        &self,
        data: Bytes,
        last: impl FnOnce(u64) -> Command,
    ) -> Result<Outcome, RequestError> {
        self.check_space(data.len() as u64)?;
        let id = rand::random();
        self.take_step(id, RestoreStep::Begin).await?;
        for (number, chunk) in (0..).zip(data.chunks(CHUNK_BYTES)) {
            self.take_step(id, RestoreStep::Chunk { number, bytes: data.slice_ref(chunk) }).await?;
        }
        // Applying the command needs this memory.
        drop(data);
        self.propose_within(last(id).encode().into(), FINISH_TIMEOUT).await.map_err(unchanged)
    }

    async fn bring_in(
        &self,
        id: u64,
        state: state::Snapshot,
        plan: impl Future<Output = Result<Option<RestorePlan>, RequestError>>,
    ) -> Result<(), RequestError> {
        self.take_step(id, RestoreStep::Begin).await?;
        let (sender, mut chunks) = mpsc::channel(CHUNKS_WAITING);
        let writing = blocking::run_blocking(move || {
            let mut writer =
                ChunkWriter { chunks: sender, buffer: Vec::with_capacity(CHUNK_BYTES) };
            state.write_to(&mut writer)?;
            writer.flush()
        });
        // If a step fails, the receiver is dropped, which stops the writer.
        let sending = async move {
            let mut number = 0;
            while let Some(bytes) = chunks.recv().await {
                self.take_step(id, RestoreStep::Chunk { number, bytes }).await?;
                number += 1;
            }
            Ok::<(), RequestError>(())
        };
        let (written, sent) = futures::join!(writing, sending);
        sent?;
        written
            .and_then(|written| written)
            .map_err(|error| RequestError::failed(error.to_string()))?;
        self.take_step(id, plan.await?.map_or(RestoreStep::Finish, RestoreStep::Replace)).await
    }

    async fn take_step(&self, id: u64, step: RestoreStep) -> Result<(), RequestError> {
        let limit = if step.is_last() { FINISH_TIMEOUT } else { rpc::limits::CALL_TIMEOUT };
        let command = Command::Restore(RestoreChange { id, step }).encode();
        match self.propose_within(command.into(), limit).await {
            Ok(Outcome::Error(text)) => Err(RequestError::failed(text)),
            Ok(Outcome::Outdated) => Err(RequestError::failed(
                "a snapshot cannot be restored during a migration; nothing was changed",
            )),
            Ok(_) => Ok(()),
            Err(error) => Err(unchanged(error)),
        }
    }

    /// Aborts restores that a previous leader did not complete.
    pub async fn abandon_restores(&self) {
        let Ok(_none) = self.restoring.try_lock() else { return };
        let Some(id) = self.reader().view().staged_restore() else { return };
        match self.take_step(id, RestoreStep::Abort).await {
            Ok(()) => tracing::warn!(target: "agent::server", "aborted an incomplete restore"),
            Err(error) => {
                tracing::warn!(target: "agent::server", %error, "failed to abort an incomplete restore");
            }
        }
    }

    /// Waits until the current restore has ended.
    pub async fn restored(&self) {
        self.restored.notified().await;
    }

    /// Checks the free disk space before a restore, because a full disk stops all writes.
    fn check_space(&self, size: u64) -> Result<(), RequestError> {
        let Some(dir) = &self.settings.data_dir else { return Ok(()) };
        let Ok(platform::DiskUsage { free, .. }) = platform::disk_usage(dir) else { return Ok(()) };
        let needed = size.saturating_mul(2).saturating_add(SPARE_BYTES);
        if free < needed {
            return Err(RequestError::failed(format!(
                "not enough disk space: restoring takes {needed} bytes in {}, and {free} are free; nothing was changed",
                dir.display()
            )));
        }
        Ok(())
    }
}

pub(crate) fn since_epoch() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

fn unchanged(error: ProposeError) -> RequestError {
    match error {
        ProposeError::NotLeader => RequestError::failed(
            "leadership was lost and the state has not changed; retry the restore",
        ),
        ProposeError::Failed(error) => error,
    }
}

struct ChunkWriter {
    chunks: mpsc::Sender<Bytes>,
    buffer: Vec<u8>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let free = (CHUNK_BYTES - self.buffer.len()).min(bytes.len());
        self.buffer.extend_from_slice(&bytes[..free]);
        if self.buffer.len() == CHUNK_BYTES {
            self.flush()?;
        }
        Ok(free)
    }

    fn flush(&mut self) -> io::Result<()> {
        let bytes = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_BYTES));
        if bytes.is_empty() {
            return Ok(());
        }
        match self.chunks.try_send(bytes.into()) {
            Ok(()) => Ok(()),
            Err(TrySendError::Full(bytes)) => {
                self.chunks.blocking_send(bytes).map_err(|_| io::ErrorKind::BrokenPipe.into())
            }
            Err(TrySendError::Closed(_)) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}
