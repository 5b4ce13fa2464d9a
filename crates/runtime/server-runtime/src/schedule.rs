//! Holder of the [`CheckScheduler`] of the current term.

use std::sync::Arc;

use agentless::{CheckScheduler, Settings};
use model::NodeName;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// State of a server for the checks that the cluster runs.
#[derive(Default)]
pub struct Schedule {
    pub(crate) settings: Arc<Settings>,
    /// Settings for the check scheduler, if a reload has changed them.
    reloaded: Mutex<Option<Arc<Settings>>>,
    /// Node name of this server.
    pub(crate) node: NodeName,
    /// Check scheduler with its term, while this server is the leader.
    scheduler: Mutex<Option<(u64, CheckScheduler)>>,
    /// Notified when the check scheduler has changes to write.
    pub(crate) changed: Notify,
    /// Notified when a runner offers to run the checks of external nodes.
    pub(crate) offered: Notify,
    /// Changes after each write of results.
    pub(crate) written: watch::Sender<()>,
}

impl Schedule {
    /// Creates the state of the server with this node name.
    #[must_use]
    pub fn new(node: NodeName, settings: Settings) -> Self {
        Self { settings: Arc::new(settings), node, ..Self::default() }
    }

    /// Applies `discard_check_output` after a reload.
    pub fn set_output_bytes_max(&self, output_bytes_max: usize) {
        let settings = Arc::new(Settings { output_bytes_max, ..Settings::clone(&self.settings) });
        *self.reloaded.lock() = Some(Arc::clone(&settings));
        if let Some((_, scheduler)) = &mut *self.scheduler.lock() {
            scheduler.reconfigure(settings);
        }
    }

    /// Runs a function on the check scheduler. A later term starts with a new one, so all TTLs
    /// start again.
    pub(crate) fn with_scheduler<T>(
        &self,
        term: u64,
        work: impl FnOnce(&mut CheckScheduler) -> T,
    ) -> T {
        let mut slot = self.scheduler.lock();
        slot.take_if(|(own, _)| *own < term);
        let (_, scheduler) = slot.get_or_insert_with(|| {
            let settings = self.reloaded.lock().clone();
            (term, CheckScheduler::new(settings.unwrap_or_else(|| Arc::clone(&self.settings))))
        });
        let result = work(scheduler);
        if scheduler.has_changes() {
            self.changed.notify_one();
        }
        result
    }

    /// Drops the check scheduler at the end of a leadership.
    pub(crate) fn clear(&self) {
        self.scheduler.lock().take();
        self.written.send_replace(());
    }

    /// Returns the checks that let traffic pass without results. Only the leader knows them.
    pub(crate) fn stalled(&self, now: std::time::Instant) -> Vec<Arc<model::HealthCheck>> {
        let slot = self.scheduler.lock();
        slot.iter().flat_map(|(_, scheduler)| scheduler.stalled(now)).cloned().collect()
    }

    /// Returns the number of checks that this server schedules, and the number of their runners.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let slot = self.scheduler.lock();
        slot.as_ref().map_or((0, 0), |(_, scheduler)| scheduler.counts())
    }
}
