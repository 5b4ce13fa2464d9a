//! Results of a run.

use std::time::Duration;

use anyhow::Result;
use hdrhistogram::Histogram;

/// Number of significant digits of the recorded latencies.
const DIGITS: u8 = 3;

/// Latencies of all responses of a run, with three significant digits.
#[derive(Clone, Debug)]
pub struct Outcome {
    times: Histogram<u64>,
    elapsed: Duration,
}

impl Outcome {
    /// Creates an empty result.
    ///
    /// # Errors
    /// Never with the precision used here; the histogram's constructor is fallible.
    pub fn new() -> Result<Self> {
        Ok(Self { times: Histogram::new(DIGITS)?, elapsed: Duration::ZERO })
    }

    /// Records one latency in whole microseconds.
    ///
    /// # Errors
    /// If the histogram cannot allocate memory.
    pub fn record(&mut self, time: Duration) -> Result<()> {
        Ok(self.times.record(u64::try_from(time.as_micros())?)?)
    }

    /// Adds the latencies of another client of the same run.
    ///
    /// # Errors
    /// See [`Outcome::record`].
    pub fn add(&mut self, other: &Self) -> Result<()> {
        self.times.add(&other.times)?;
        self.elapsed = self.elapsed.max(other.elapsed);
        Ok(())
    }

    /// Sets the duration of the run.
    pub fn took(&mut self, elapsed: Duration) {
        self.elapsed = elapsed;
    }

    /// Returns the number of responses.
    pub fn count(&self) -> u64 {
        self.times.len()
    }

    /// Returns the responses per second, or 0 for a run without duration.
    pub fn rate(&self) -> f64 {
        if self.elapsed.is_zero() {
            0.0
        } else {
            self.times.len() as f64 / self.elapsed.as_secs_f64()
        }
    }

    /// Returns the latency percentile in milliseconds; `percent` ranges from 0 to 100.
    pub fn percentile_ms(&self, percent: f64) -> f64 {
        self.times.value_at_quantile(percent / 100.0) as f64 / 1000.0
    }

    /// Returns the maximum latency in milliseconds.
    pub fn max_ms(&self) -> f64 {
        self.times.max() as f64 / 1000.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_exact_to_three_digits() {
        let mut outcome = Outcome::new().unwrap();
        for ms in 1..=1000 {
            outcome.record(Duration::from_millis(ms)).unwrap();
        }
        outcome.took(Duration::from_secs(2));
        assert!(
            (outcome.percentile_ms(50.0) - 500.0).abs() < 1.0,
            "{}",
            outcome.percentile_ms(50.0)
        );
        assert!(
            (outcome.percentile_ms(99.0) - 990.0).abs() < 1.0,
            "{}",
            outcome.percentile_ms(99.0)
        );
        assert!((outcome.rate() - 500.0).abs() < f64::EPSILON);
    }
}
