//! Background thread for work that may block on a disk or a reader, so that the sender never waits.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::time::Duration;

/// Maximum number of queued items; further ones are dropped and counted.
pub const WAITING_MAX: usize = 4096;

enum Job<T> {
    Item(T),
    Flush(SyncSender<()>),
}

#[derive(Default)]
struct Counts {
    waiting: AtomicUsize,
    lost: AtomicU64,
}

/// Queue to the background thread, which stops when this is dropped.
pub struct BackgroundWriter<T> {
    jobs: Sender<Job<T>>,
    counts: Arc<Counts>,
}

impl<T: Send + 'static> BackgroundWriter<T> {
    /// Starts the thread. `work` is called with each item, or with `None` for a flush, and with the
    /// number of previously lost items. It returns the number of items that are still lost.
    ///
    /// # Errors
    /// If the system cannot create a thread.
    pub fn start(
        name: &str,
        mut work: impl FnMut(Option<T>, u64) -> u64 + Send + 'static,
    ) -> io::Result<Self> {
        let (jobs, queue) = channel();
        let counts = Arc::new(Counts::default());
        let counted = counts.clone();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            let mut work = |item| {
                let lost = work(item, counted.lost.swap(0, Ordering::Relaxed));
                counted.lost.fetch_add(lost, Ordering::Relaxed);
            };
            for job in queue {
                match job {
                    Job::Item(item) => {
                        counted.waiting.fetch_sub(1, Ordering::Relaxed);
                        work(Some(item));
                    }
                    Job::Flush(done) => {
                        work(None);
                        // The receiver may have timed out.
                        let _ = done.send(());
                    }
                }
            }
        })?;
        Ok(Self { jobs, counts })
    }

    /// Queues an item. Returns whether there was space for it.
    pub fn put(&self, item: T) -> bool {
        let has_capacity = self.counts.waiting.fetch_add(1, Ordering::Relaxed) < WAITING_MAX;
        let is_taken = has_capacity && self.jobs.send(Job::Item(item)).is_ok();
        if !is_taken {
            self.counts.waiting.fetch_sub(1, Ordering::Relaxed);
            self.count_lost();
        }
        is_taken
    }

    /// Counts an item that was not queued.
    pub fn count_lost(&self) {
        self.counts.lost.fetch_add(1, Ordering::Relaxed);
    }

    /// Waits until all queued items are processed. Returns false after the timeout.
    pub fn flush(&self, longest: Duration) -> bool {
        let (done, wait) = sync_channel(1);
        self.jobs.send(Job::Flush(done)).is_ok() && wait.recv_timeout(longest).is_ok()
    }
}
