//! Live log streams (`/v1/agent/monitor`, `consul monitor`).
//!
//! A client that reads too slowly loses lines and receives their number; it never blocks the agent.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tracing::Level;

use super::level::Verbosity;
use super::line::Line;

/// Maximum number of queued lines per client.
const LINES_MAX: usize = 512;
/// Maximum size of the queued lines of a client, in bytes. A larger line is dropped.
const QUEUED_BYTES_MAX: usize = 256 << 10;

/// Live log stream. Dropping it ends the subscription.
pub struct Monitor {
    lines: mpsc::Receiver<(String, OwnedSemaphorePermit)>,
    dropped: Arc<AtomicU64>,
}

impl Monitor {
    /// Memory for the queued lines and the one that is being sent, in bytes.
    pub const BYTES_MAX: usize = 2 * QUEUED_BYTES_MAX;

    /// Waits for the next line and returns it with its line feed.
    pub async fn next(&mut self) -> Option<String> {
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            return Some(format!("Dropped {dropped} logs during monitor request\n"));
        }
        self.lines.recv().await.map(|(line, _)| line)
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.lines.close();
        super::forget_watchers();
    }
}

struct Watcher {
    verbosity: Verbosity,
    json: bool,
    lines: mpsc::Sender<(String, OwnedSemaphorePermit)>,
    /// Bytes for which the queue has capacity.
    capacity: Arc<Semaphore>,
    dropped: Arc<AtomicU64>,
}

/// Registered log streams.
#[derive(Default)]
pub(super) struct Monitors(Mutex<Vec<Watcher>>);

impl Monitors {
    pub(super) fn add(&self, verbosity: Verbosity, json: bool) -> Monitor {
        let (sender, lines) = mpsc::channel(LINES_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let capacity = Arc::new(Semaphore::new(QUEUED_BYTES_MAX));
        let watcher =
            Watcher { verbosity, json, lines: sender, capacity, dropped: dropped.clone() };
        self.0.lock().push(watcher);
        Monitor { lines, dropped }
    }

    /// Returns the most verbose level of all streams, and removes closed ones.
    pub(super) fn max_level(&self) -> Option<Verbosity> {
        let mut watchers = self.0.lock();
        watchers.retain(|watcher| !watcher.lines.is_closed());
        watchers.iter().map(|watcher| watcher.verbosity).max()
    }

    pub(super) fn broadcast(&self, target: &str, level: &Level, line: &Line) {
        let watchers = self.0.lock();
        for watcher in watchers.iter().filter(|watcher| watcher.verbosity.admits(target, level)) {
            let text = if watcher.json { line.json() } else { line.text().trim_start().to_owned() };
            let bytes = u32::try_from(text.capacity()).unwrap_or(u32::MAX);
            let capacity = Arc::clone(&watcher.capacity).try_acquire_many_owned(bytes);
            if !capacity.is_ok_and(|capacity| watcher.lines.try_send((text, capacity)).is_ok()) {
                watcher.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}
