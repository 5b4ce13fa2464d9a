//! Metrics of the operator, in the Prometheus text format.

use std::collections::BTreeMap;
use std::time::Duration;

use model::prometheus::MetricsText;
use parking_lot::Mutex;

/// Maximum number of time series; further labels are counted as `other`.
const LABELS_MAX: usize = 64;

/// Name, type and help text of each metric.
const METRICS: &[(&str, &str, &str)] = &[
    (
        "concord_operator_reconciliations_total",
        "counter",
        "Reconciliations of clusters, by result.",
    ),
    ("concord_operator_reconciliation_seconds_total", "counter", "Time spent in reconciliations."),
    ("concord_operator_actions_total", "counter", "Disruptive actions, by kind."),
    (
        "concord_operator_operation_seconds_total",
        "counter",
        "Duration of finished operations, by type.",
    ),
    ("concord_operator_operations_total", "counter", "Finished operations, by type."),
    ("concord_operator_is_leader", "gauge", "1 on the replica that is the leader."),
];

/// Metrics of this process.
#[derive(Debug, Default)]
pub struct Metrics(Mutex<BTreeMap<(&'static str, String), f64>>);

impl Metrics {
    /// Records a finished reconciliation.
    pub fn record_reconciliation(&self, is_ok: bool, time: Duration) {
        self.add("concord_operator_reconciliations_total", if is_ok { "ok" } else { "error" }, 1.0);
        self.add("concord_operator_reconciliation_seconds_total", "", time.as_secs_f64());
    }

    /// Records a disruptive action.
    pub fn action(&self, kind: &str) {
        self.add("concord_operator_actions_total", kind, 1.0);
    }

    /// Records a finished operation.
    pub fn operation(&self, type_: &str, seconds: i64) {
        self.add("concord_operator_operations_total", type_, 1.0);
        self.add("concord_operator_operation_seconds_total", type_, seconds as f64);
    }

    /// Records whether this replica is the leader.
    pub fn leads(&self, leads: bool) {
        let mut series = self.0.lock();
        series.insert(("concord_operator_is_leader", String::new()), f64::from(u8::from(leads)));
    }

    fn add(&self, name: &'static str, label: &str, amount: f64) {
        let mut series = self.0.lock();
        let is_known = series.contains_key(&(name, label.to_owned()));
        let label = if is_known || series.len() < LABELS_MAX { label } else { "other" };
        *series.entry((name, label.to_owned())).or_default() += amount;
    }

    /// Returns all metrics in the text format.
    pub fn text(&self) -> String {
        let series = self.0.lock();
        let mut text = MetricsText::default();
        for (name, kind, help) in METRICS {
            text.family(name, kind, Some(help));
            for ((_, label), value) in series.iter().filter(|((of, _), _)| of == name) {
                let label = (!label.is_empty()).then_some(("kind", label.as_str()));
                text.sample(name, label.as_slice(), value);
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
        metrics.record_reconciliation(true, Duration::from_millis(500));
        metrics.record_reconciliation(true, Duration::from_millis(250));
        metrics.leads(true);
        let text = metrics.text();
        assert!(text.contains("# TYPE concord_operator_reconciliations_total counter\n"), "{text}");
        assert!(text.contains("concord_operator_reconciliations_total{kind=\"ok\"} 2\n"), "{text}");
        assert!(text.contains("concord_operator_reconciliation_seconds_total 0.75\n"), "{text}");
        assert!(text.contains("concord_operator_is_leader 1\n"), "{text}");
    }
}
