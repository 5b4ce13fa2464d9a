//! A measured value with its name and unit.

use load::Outcome;

/// Unit of a value, which determines whether higher is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Per second; higher is better. For all other units, lower is better.
    PerSecond,
    /// Milliseconds.
    Ms,
    /// Seconds.
    Seconds,
    /// Mebibytes of memory, disk space or traffic.
    Mb,
    /// CPU time in seconds.
    CpuSeconds,
    /// CPU time in milliseconds.
    CpuMillis,
    /// Kibibytes of memory.
    Kb,
    /// CPU time per request, in microseconds.
    CpuMicros,
    /// Bytes of traffic.
    Bytes,
    /// Quotient of two costs.
    Factor,
    /// Percentage of failures.
    Percent,
}

impl Unit {
    /// Returns the name of the unit for tables.
    pub fn text(self) -> &'static str {
        match self {
            Self::PerSecond => "/s",
            Self::Ms => "ms",
            Self::Seconds => "s",
            Self::Mb => "MB",
            Self::CpuSeconds => "CPU s",
            Self::CpuMillis => "CPU ms",
            Self::Kb => "KB",
            Self::CpuMicros => "CPU µs",
            Self::Bytes => "bytes",
            Self::Factor => "factor",
            Self::Percent => "%",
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
    /// Name of the metric, such as `put, 64 clients`.
    pub name: String,
    /// Unit of the value.
    pub unit: Unit,
    /// Measured value.
    pub value: f64,
    /// The value is that of the floor, and not of the measured program.
    pub is_floor: bool,
}

impl Metric {
    /// Creates a metric.
    pub fn new(name: impl Into<String>, unit: Unit, value: f64) -> Self {
        Self { name: name.into(), unit, value, is_floor: false }
    }
}

/// Metrics of one workload.
pub type Metrics = Vec<Metric>;

/// Returns the rate, the median and the 99th percentile of a run.
pub fn of(name: &str, outcome: &Outcome) -> Metrics {
    vec![
        Metric::new(name, Unit::PerSecond, outcome.rate()),
        Metric::new(format!("{name}, p50"), Unit::Ms, outcome.percentile_ms(50.0)),
        Metric::new(format!("{name}, p99"), Unit::Ms, outcome.percentile_ms(99.0)),
    ]
}

/// Returns the same metrics and the server's CPU time per request. If clients and servers share the
/// cores, this is more meaningful than the rate.
pub fn with_cost(name: &str, outcome: &Outcome, cpu_seconds: f64) -> Metrics {
    let each = cpu_seconds * 1e6 / outcome.count().max(1) as f64;
    let mut metrics = of(name, outcome);
    metrics.push(Metric::new(format!("{name}, cost of one"), Unit::CpuMicros, each));
    metrics
}
