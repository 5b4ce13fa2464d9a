//! Facts for verdicts that each server observes itself, because the replicated state lacks them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::{CheckId, HealthCheck, NodeName, Status};
use state::View;
use verdict::sync::SyncReports;

use super::summary::Summaries;

/// Time in which a new check may fail before its first success, and in which a service with such
/// checks must get a new healthy instance.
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
    new_checks: BTreeMap<(NodeName, CheckId), Duration>,
    /// Services that wait for a new healthy instance, by name in lower case.
    startups: BTreeMap<String, Startup>,
    /// Verdicts that are kept between requests. All versions share them.
    pub(super) summaries: Arc<Summaries>,
}

/// Period in which a service has had new instances, none of which has become healthy. It outlasts
/// the instances, so that instances which replace each other share one grace period.
#[derive(Clone, Copy, Debug)]
struct Startup {
    /// Index at which the first of its checks was created.
    first_index: u64,
    began: Duration,
    /// Last time at which the service had a new check that failed.
    last_seen: Duration,
    is_overdue: bool,
}

impl Startup {
    fn has_succeeded(&self, view: &View, service: &str) -> bool {
        let is_new =
            |it: &HealthCheck| !it.service_id.is_empty() && it.create_index >= self.first_index;
        view.instances_of(service).any(|instance| {
            instance.checks.iter().any(|it| is_new(it))
                && instance.checks.iter().all(|it| !it.is_critical())
        })
    }
}

fn key(check: &HealthCheck) -> (NodeName, CheckId) {
    (check.node.clone(), check.check_id.clone())
}

impl Observations {
    /// Returns the observations at the monotonic time `now`. `view` is `None` on a server that is
    /// catching up, where old checks would look new.
    pub(crate) fn next(&self, view: Option<&View>, sync: SyncReports, now: Duration) -> Self {
        self.summaries.expire(now);
        let summaries = Arc::clone(&self.summaries);
        let mut next = Self { sync, index: view.map(View::index), summaries, ..Self::default() };
        if let Some(view) = view {
            next.new_checks = self.next_checks(view, now);
            next.startups = self.next_startups(view, next.new_checks.keys(), now);
        }
        let is_changed = next.sync != self.sync
            || next.new_checks != self.new_checks
            || !next.overdue().eq(self.overdue())
            || next.index.is_some() != self.index.is_some();
        Self { version: self.version + u64::from(is_changed), ..next }
    }

    fn next_checks(&self, view: &View, now: Duration) -> BTreeMap<(NodeName, CheckId), Duration> {
        let mut checks = if self.index == Some(view.index()) {
            self.new_checks.clone()
        } else {
            let critical = view.checks_in(Status::Critical.as_str());
            let keys = critical.filter(|it| self.is_new(view, it)).map(|it| key(it));
            let with_end = keys.map(|key| {
                let end = self.new_checks.get(&key).copied().unwrap_or(now + STARTUP_GRACE);
                (key, end)
            });
            with_end.collect()
        };
        checks.retain(|_, end| now < *end);
        checks
    }

    fn next_startups<'a>(
        &self,
        view: &View,
        new_checks: impl Iterator<Item = &'a (NodeName, CheckId)>,
        now: Duration,
    ) -> BTreeMap<String, Startup> {
        let mut startups = self.startups.clone();
        startups.retain(|service, it| {
            now < it.last_seen + STARTUP_GRACE && !it.has_succeeded(view, service)
        });
        let checks = new_checks.filter_map(|(node, id)| view.check(node, id));
        for check in checks.filter(|it| !it.service_id.is_empty()) {
            let first_index = check.create_index;
            let new = Startup { first_index, began: now, last_seen: now, is_overdue: false };
            let startup = startups.entry(check.service_name.to_lowercase()).or_insert(new);
            startup.first_index = startup.first_index.min(first_index);
            startup.last_seen = now;
        }
        for startup in startups.values_mut() {
            startup.is_overdue = now >= startup.began + STARTUP_GRACE;
        }
        startups
    }

    fn overdue(&self) -> impl Iterator<Item = &String> {
        self.startups.iter().filter(|(_, it)| it.is_overdue).map(|(service, _)| service)
    }

    /// Returns whether a critical check is new, and its service still has time to start.
    pub(super) fn is_starting(&self, view: &View, check: &HealthCheck) -> bool {
        self.is_new(view, check)
            && self.startups.get(&check.service_name.to_lowercase()).is_none_or(|it| !it.is_overdue)
    }

    /// Returns whether a critical check is new and has never passed.
    fn is_new(&self, view: &View, check: &HealthCheck) -> bool {
        let Some(index) = self.index else { return false };
        let is_probe = !check.interval.is_empty() || check.kind == "alias";
        // The first failure of a probe changes its output. Any other check changes when a
        // program reports a result, and may have passed between two observations.
        (is_probe || check.modify_index == check.create_index)
            && check.create_index > view.restore_index()
            && (check.create_index > index || self.new_checks.contains_key(&key(check)))
    }
}
