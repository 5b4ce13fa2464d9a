//! Metrics of the operator, in the Prometheus text format.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use model::prometheus::MetricsText;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::pass::STALL_MAX;

/// Maximum number of time series; further kinds are counted as `other`.
const SERIES_MAX: usize = 256;

/// Name, type and help text of each metric.
const METRICS: &[(&str, &str, &str)] = &[
    (
        "concord_operator_reconciliations_total",
        "counter",
        "Reconciliations, by controller and result.",
    ),
    ("concord_operator_reconciliation_seconds_total", "counter", "Time spent in reconciliations."),
    (
        "concord_operator_request_timeouts_total",
        "counter",
        "Requests to the API server that have timed out.",
    ),
    ("concord_operator_actions_total", "counter", "Disruptive actions, by kind."),
    (
        "concord_operator_operation_seconds_total",
        "counter",
        "Duration of finished operations, by type.",
    ),
    ("concord_operator_operations_total", "counter", "Finished operations, by type."),
    ("concord_operator_is_leader", "gauge", "1 on the replica that is the leader."),
];

/// Name of a metric, and its labels `controller` and `kind`, which can be empty.
type Series = (&'static str, String, String);

/// Metrics and health of this process.
#[derive(Debug, Default)]
pub struct Metrics {
    series: Mutex<BTreeMap<Series, f64>>,
    /// Controller of each pass in progress, with the time of its last progress.
    running: Mutex<BTreeMap<u64, (String, Instant)>>,
    begun: AtomicU64,
}

/// Pass in progress.
pub(crate) struct Running<'a>(&'a Metrics, u64);

impl Running<'_> {
    pub(crate) fn note_progress(&self) {
        self.0.running.lock().entry(self.1).and_modify(|(_, time)| *time = Instant::now());
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.lock().remove(&self.1);
    }
}

impl Metrics {
    /// Records the start of a pass.
    pub(crate) fn begin(&self, controller: &str) -> Running<'_> {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        self.running.lock().insert(number, (controller.to_owned(), Instant::now()));
        Running(self, number)
    }

    /// Returns why the process needs a restart: a pass is stuck, and its timeout has not ended it.
    /// A restart does not help against an outage of Kubernetes or Consul, so that is no reason.
    pub fn problem(&self) -> Option<String> {
        let running = self.running.lock();
        let (controller, _) = running.values().find(|(_, time)| time.elapsed() > STALL_MAX * 2)?;
        Some(format!("the controller {controller} is stuck"))
    }

    /// Records a finished pass.
    pub(crate) fn record_reconciliation(&self, controller: &str, result: &str, time: Duration) {
        self.add("concord_operator_reconciliations_total", [controller, result], 1.0);
        let seconds = time.as_secs_f64();
        self.add("concord_operator_reconciliation_seconds_total", [controller, ""], seconds);
    }

    /// Records a request to the API server that has timed out.
    pub(crate) fn request_timeout(&self) {
        self.add("concord_operator_request_timeouts_total", ["", ""], 1.0);
    }

    /// Records a disruptive action.
    pub fn action(&self, kind: &str) {
        self.add("concord_operator_actions_total", ["", kind], 1.0);
    }

    /// Records a finished operation.
    pub fn operation(&self, type_: &str, seconds: i64) {
        self.add("concord_operator_operations_total", ["", type_], 1.0);
        self.add("concord_operator_operation_seconds_total", ["", type_], seconds as f64);
    }

    /// Records whether this replica is the leader.
    pub fn leads(&self, leads: bool) {
        let series = ("concord_operator_is_leader", String::new(), String::new());
        self.series.lock().insert(series, f64::from(u8::from(leads)));
        // An increase only shows if the counter has existed before.
        self.add("concord_operator_request_timeouts_total", ["", ""], 0.0);
    }

    fn add(&self, name: &'static str, [controller, kind]: [&str; 2], amount: f64) {
        let (mut all, mut series) = (self.series.lock(), (name, controller.into(), kind.into()));
        if all.len() >= SERIES_MAX && !all.contains_key(&series) {
            "other".clone_into(&mut series.2);
        }
        *all.entry(series).or_default() += amount;
    }

    /// Returns all metrics in the text format.
    pub fn text(&self) -> String {
        let series = self.series.lock();
        let mut text = MetricsText::default();
        for (name, kind, help) in METRICS {
            text.family(name, kind, Some(help));
            for ((_, controller, kind), value) in series.iter().filter(|(it, _)| it.0 == *name) {
                let mut labels = vec![("controller", controller.as_str()), ("kind", kind.as_str())];
                labels.retain(|(_, value)| !value.is_empty());
                text.sample(name, &labels, value);
            }
        }
        text.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_in_the_prometheus_format() {
        let metrics = Metrics::default();
        metrics.record_reconciliation("a", "ok", Duration::from_millis(500));
        metrics.record_reconciliation("a", "ok", Duration::from_millis(250));
        metrics.leads(true);
        let text = metrics.text();
        assert!(text.contains("# TYPE concord_operator_reconciliations_total counter\n"), "{text}");
        assert!(
            text.contains("_reconciliations_total{controller=\"a\",kind=\"ok\"} 2\n"),
            "{text}"
        );
        assert!(text.contains("_reconciliation_seconds_total{controller=\"a\"} 0.75\n"), "{text}");
        assert!(text.contains("concord_operator_is_leader 1\n"), "{text}");
    }
}
