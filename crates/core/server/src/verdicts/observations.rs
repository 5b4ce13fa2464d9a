//! Facts for verdicts that each server observes itself, because the replicated state lacks them.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{CheckId, HealthCheck, NodeName, Status};
use state::View;
use verdict::sync::SyncReports;

/// Time in which a new check may fail before its first success.
const STARTUP_GRACE: Duration = Duration::from_secs(60);

/// Reports of agents, and the ages of new checks.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    /// Number that changes with each observation that can change a verdict.
    pub(crate) version: u64,
    pub(super) sync: SyncReports,
    /// Index of the last observed state; `None` if that state was not current.
    index: Option<u64>,
    /// Checks that have been critical since their creation, with the end of their grace period.
    starting: BTreeMap<(NodeName, CheckId), Duration>,
}

fn key(check: &HealthCheck) -> (NodeName, CheckId) {
    (check.node.clone(), check.check_id.clone())
}

impl Observations {
    /// Returns the observations at the monotonic time `now`. `view` is `None` on a server that is
    /// catching up, where old checks would look new.
    pub(crate) fn next(&self, view: Option<&View>, sync: SyncReports, now: Duration) -> Self {
        let mut starting = match view {
            None => BTreeMap::new(),
            Some(view) if self.index == Some(view.index()) => self.starting.clone(),
            Some(view) => {
                let critical = view.checks_in(Status::Critical.as_str());
                let keys = critical.filter(|it| self.is_starting(view, it)).map(|it| key(it));
                let with_end = keys.map(|key| {
                    let end = self.starting.get(&key).copied().unwrap_or(now + STARTUP_GRACE);
                    (key, end)
                });
                with_end.collect()
            }
        };
        starting.retain(|_, end| now < *end);
        let index = view.map(View::index);
        let is_changed = sync != self.sync
            || starting != self.starting
            || index.is_some() != self.index.is_some();
        Self { version: self.version + u64::from(is_changed), sync, index, starting }
    }

    /// Returns whether a critical check is new and has never passed.
    pub(super) fn is_starting(&self, view: &View, check: &HealthCheck) -> bool {
        let Some(index) = self.index else { return false };
        let is_probe = !check.interval.is_empty() || check.kind == "alias";
        // The first failure of a probe changes its output. Any other check changes when a
        // program reports a result, and may have passed between two observations.
        (is_probe || check.modify_index == check.create_index)
            && check.create_index > view.restore_index()
            && (check.create_index > index || self.starting.contains_key(&key(check)))
    }
}
