//! Waiting for room on a full disk.
//!
//! A write that fails for lack of space can be repeated at the same offset. A failed sync cannot, because the system may
//! have discarded the data, so it always stops the log.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::WalError;

/// Delay before a write to a full disk is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// State of the disk, shared by the writer and the Raft node.
#[derive(Debug, Default)]
pub struct Space {
    is_full: AtomicBool,
    may_wait: AtomicBool,
}

impl Space {
    /// Returns whether the writer is waiting for room.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Sets whether the writer waits for room. It does not while the server starts or stops.
    pub fn set_may_wait(&self, may_wait: bool) {
        self.may_wait.store(may_wait, Ordering::Relaxed);
    }

    /// Repeats an operation while the disk is full. Blocks the thread.
    pub(super) fn retry<T>(&self, mut operation: impl FnMut() -> Result<T, WalError>) -> Result<T, WalError> {
        loop {
            let result = operation();
            match &result {
                Err(error @ WalError::Io { act, source, .. })
                    if is_full(source) && *act != "sync" && self.may_wait.load(Ordering::Relaxed) =>
                {
                    if !self.is_full.swap(true, Ordering::Relaxed) {
                        tracing::error!(target: "agent::server", %error, "this server refuses writes until its disk has room");
                    }
                    std::thread::sleep(RETRY_PAUSE);
                }
                _ => {
                    if self.is_full.swap(false, Ordering::Relaxed) && result.is_ok() {
                        tracing::info!(target: "agent::server", "the disk has room again");
                    }
                    return result;
                }
            }
        }
    }
}

/// Returns whether an operation failed for lack of space.
pub(crate) fn is_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
