//! Series of values with the same name and labels.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use super::limits::INTERVAL;
use super::quantiles::Reservoir;
use super::sinks::Sender;

/// Type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// Number of events.
    Counter,
    /// Values, mostly durations in milliseconds.
    Sample,
}

/// Series of values, shared by all code that records into it.
pub struct Series {
    /// Type of a metric.
    pub kind: Kind,
    /// Name without the prefix.
    pub name: String,
    /// Labels in the order given.
    pub labels: Vec<(&'static str, String)>,
    values: Mutex<Values>,
    admitted: AtomicBool,
    permanent: AtomicBool,
    sinks: Sender,
}

/// Aggregated values of a time range.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Summary {
    /// Number of values.
    pub count: u64,
    /// Sum of the values.
    pub sum: f64,
    /// Sum of the squared values.
    pub sum_of_squares: f64,
    /// Smallest value.
    pub min: f64,
    /// Largest value.
    pub max: f64,
}

impl Summary {
    const NONE: Self = Self { count: 0, sum: 0.0, sum_of_squares: 0.0, min: 0.0, max: 0.0 };

    fn add(&mut self, value: f64) {
        self.min = if self.count == 0 { value } else { self.min.min(value) };
        self.max = if self.count == 0 { value } else { self.max.max(value) };
        self.count += 1;
        self.sum += value;
        self.sum_of_squares += value * value;
    }

    /// Returns the mean, or 0 if there are no values.
    #[must_use]
    pub fn mean(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.sum / self.count as f64 }
    }

    /// Returns the sample standard deviation, or 0 for fewer than two values.
    #[must_use]
    pub fn deviation(&self) -> f64 {
        if self.count < 2 {
            return 0.0;
        }
        let count = self.count as f64;
        let variance =
            (count * self.sum_of_squares - self.sum * self.sum) / (count * (count - 1.0));
        variance.max(0.0).sqrt()
    }
}

struct Values {
    total: Summary,
    window: Window,
    before: Option<Window>,
}

/// Values of one interval. Intervals are numbered since the epoch.
#[derive(Clone)]
struct Window {
    interval: u64,
    summary: Summary,
    values: Reservoir,
}

impl Window {
    fn new(interval: u64) -> Self {
        Self { interval, summary: Summary::NONE, values: Reservoir::new(interval) }
    }
}

/// Returns the number of the interval that contains a time.
#[must_use]
pub fn interval_of(now: SystemTime) -> u64 {
    now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() / INTERVAL.as_secs())
}

impl Series {
    pub(super) fn new(
        kind: Kind,
        name: &str,
        labels: Vec<(&'static str, String)>,
        sinks: Sender,
    ) -> Self {
        let values = Values { total: Summary::NONE, window: Window::new(0), before: None };
        Self {
            kind,
            name: name.to_owned(),
            labels,
            values: Mutex::new(values),
            admitted: AtomicBool::new(true),
            permanent: AtomicBool::new(false),
            sinks,
        }
    }

    /// Returns whether the filter allows this series.
    pub(super) fn is_admitted(&self) -> bool {
        self.admitted.load(Ordering::Relaxed)
    }

    pub(super) fn admit(&self, admitted: bool) {
        self.admitted.store(admitted, Ordering::Relaxed);
    }

    /// Exports this series to Prometheus even while it has no recent values. Only then can `rate()`
    /// see the first event after the start or after a pause.
    pub fn make_permanent(&self) {
        self.permanent.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_permanent(&self) -> bool {
        self.permanent.load(Ordering::Relaxed)
    }

    /// Records one value.
    pub fn record(&self, value: f64, now: SystemTime) {
        if !self.is_admitted() {
            return;
        }
        let interval = interval_of(now);
        let mut values = self.values.lock();
        if values.window.interval != interval {
            let old = std::mem::replace(&mut values.window, Window::new(interval));
            values.before = Some(old);
        }
        values.total.add(value);
        values.window.summary.add(value);
        if self.kind == Kind::Sample {
            values.window.values.add(value);
        }
        drop(values);
        self.sinks.send(self, value);
    }

    /// Returns the summary of one interval, if it has values and is recent enough.
    #[must_use]
    pub fn summary(&self, interval: u64) -> Option<Summary> {
        let values = self.values.lock();
        let windows = [Some(&values.window), values.before.as_ref()];
        let found = windows.into_iter().flatten().find(|window| window.interval == interval)?;
        (found.summary.count > 0).then_some(found.summary)
    }

    /// Returns the summary since the start.
    #[must_use]
    pub fn total(&self) -> Summary {
        self.values.lock().total
    }

    /// Returns quantiles of the current interval, or of the previous one if it has no values yet;
    /// NaN if both are empty.
    #[must_use]
    pub fn quantiles(&self, shares: &[f64], now: SystemTime) -> Vec<f64> {
        let interval = interval_of(now);
        let values = self.values.lock();
        let recent = [Some(&values.window), values.before.as_ref()];
        let window = recent.into_iter().flatten().find(|window| window.interval + 1 >= interval);
        shares
            .iter()
            .map(|share| window.map_or(f64::NAN, |window| window.values.quantile(*share)))
            .collect()
    }

    /// Returns the interval of the last value.
    #[must_use]
    pub fn last_interval(&self) -> u64 {
        self.values.lock().window.interval
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn an_interval_is_kept_until_the_second_next_one() {
        let series = Series::new(Kind::Sample, "a", Vec::new(), Sender::default());
        for (second, value) in [(100, 1.0), (109, 3.0), (110, 10.0)] {
            series.record(value, at(second));
        }
        let first = series.summary(10).unwrap();
        assert_eq!(
            (first.count, first.sum, first.min, first.max, first.mean()),
            (2, 4.0, 1.0, 3.0, 2.0)
        );
        assert!((first.deviation() - std::f64::consts::SQRT_2).abs() < 1e-9);
        assert_eq!(series.summary(11).unwrap().count, 1);
        assert_eq!((series.summary(12), series.total().count), (None, 3));
        series.record(1.0, at(300));
        assert_eq!((series.summary(10), series.last_interval()), (None, 30));
    }

    #[test]
    fn quantiles_are_of_recent_values_only() {
        let series = Series::new(Kind::Sample, "a", Vec::new(), Sender::default());
        series.record(5.0, at(100));
        assert_eq!(series.quantiles(&[0.5], at(115)), [5.0]);
        assert!(series.quantiles(&[0.5], at(200))[0].is_nan());
    }
}
