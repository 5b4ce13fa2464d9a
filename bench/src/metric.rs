//! A measured value with its name and unit.

use load::Outcome;
use serde::{Deserialize, Serialize};

use crate::side::Side;

/// Unit of a value, which determines whether higher is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unit {
    /// Per second; higher is better. For all other units, lower is better.
    PerSecond,
    /// Milliseconds.
    Ms,
    /// Latency in milliseconds, of requests whose rate is also measured.
    LatencyMs,
    /// Seconds.
    Seconds,
    /// Mebibytes of memory, disk space or traffic.
    Mb,
    /// CPU time in milliseconds.
    CpuMillis,
    /// Kibibytes of memory.
    Kb,
    /// CPU time per request, in microseconds.
    CpuMicros,
    /// Bytes of traffic.
    Bytes,
    /// Percentage of failures.
    Percent,
    /// Number of events.
    Count,
}

impl Unit {
    /// Returns the name of the unit for tables.
    pub fn text(self) -> &'static str {
        match self {
            Self::PerSecond => "/s",
            Self::Ms | Self::LatencyMs => "ms",
            Self::CpuMillis => "CPU ms",
            Self::Seconds => "s",
            Self::Mb => "MB",
            Self::Kb => "KB",
            Self::CpuMicros => "µs/request",
            Self::Bytes => "bytes",
            Self::Percent => "%",
            Self::Count => "count",
        }
    }

    /// Returns the factor by which `ours` is better than `theirs`.
    pub fn ratio(self, ours: f64, theirs: f64) -> f64 {
        if self == Self::PerSecond { ours / theirs } else { theirs / ours }
    }
}

/// A measured value.
#[derive(Clone, Debug)]
pub struct Metric {
    /// Name of the metric.
    pub name: String,
    /// Unit of the value.
    pub unit: Unit,
    /// Measured value.
    pub value: f64,
    /// Source of the value, if it is not the measured program.
    pub side: Option<Side>,
    /// Reason why there is no value. The other metrics of the workload still count.
    pub error: Option<String>,
}

impl Metric {
    /// Creates a metric.
    pub fn new(name: impl Into<String>, unit: Unit, value: f64) -> Self {
        Self { name: name.into(), unit, value, side: None, error: None }
    }

    /// Creates a metric that could not be measured.
    pub fn failed(name: String, error: &anyhow::Error) -> Self {
        Self { error: Some(format!("{error:#}")), ..Self::new(name, Unit::CpuMicros, 0.0) }
    }
}

/// Metrics of one workload.
pub type Metrics = Vec<Metric>;

/// Returns the rate and the latency of a run, and the CPU time per request.
pub fn of(name: &str, outcome: &Outcome, cpu_seconds: f64) -> Metrics {
    let each = cpu_seconds * 1e6 / outcome.count() as f64;
    vec![
        Metric::new(format!("{name}: rate"), Unit::PerSecond, outcome.rate()),
        Metric::new(format!("{name}: p50"), Unit::LatencyMs, outcome.percentile_ms(50.0)),
        Metric::new(format!("{name}: p99"), Unit::LatencyMs, outcome.percentile_ms(99.0)),
        Metric::new(format!("{name}: CPU time"), Unit::CpuMicros, each),
    ]
}

/// Marks metrics as belonging to another program than the measured one.
pub fn attribute(metrics: Metrics, side: Side) -> Metrics {
    metrics.into_iter().map(|metric| Metric { side: Some(side), ..metric }).collect()
}
