//! TTL checks: critical unless updated in time. The caller passes the current time.

use std::time::{Duration, Instant};

/// Timer of one TTL check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ttl {
    ttl: Duration,
    /// Expiration time; `None` after it has expired, until the next update.
    deadline: Option<Instant>,
    last_output: String,
}

impl Ttl {
    /// Creates a timer that starts now.
    #[must_use]
    pub fn new(ttl: Duration, now: Instant) -> Self {
        Self { ttl, deadline: Some(now + ttl), last_output: String::new() }
    }

    /// Restarts the timer. Returns the TTL.
    pub fn refresh(&mut self, output: &str, now: Instant) -> Duration {
        self.deadline = Some(now + self.ttl);
        output.clone_into(&mut self.last_output);
        self.ttl
    }

    /// Returns the time at which the TTL expires, if it has not expired yet.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// If the TTL has expired, returns the output to report, once.
    pub fn expire(&mut self, now: Instant) -> Option<String> {
        self.deadline.take_if(|deadline| *deadline <= now)?;
        Some(if self.last_output.is_empty() {
            "TTL expired".to_owned()
        } else {
            format!("TTL expired (last output before timeout follows): {}", self.last_output)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(10);

    #[test]
    fn it_expires_once_and_only_after_the_ttl() {
        let start = Instant::now();
        let mut ttl = Ttl::new(TTL, start);
        assert_eq!(ttl.expire(start + TTL - Duration::from_millis(1)), None);
        assert_eq!(ttl.expire(start + TTL), Some("TTL expired".to_owned()));
        assert_eq!(ttl.expire(start + 2 * TTL), None);
        assert_eq!(ttl.deadline(), None);
    }

    #[test]
    fn an_update_restarts_the_ttl_and_is_quoted_when_it_expires() {
        let start = Instant::now();
        let mut ttl = Ttl::new(TTL, start);
        assert_eq!(ttl.refresh("last", start + TTL / 2), TTL);
        assert_eq!(ttl.expire(start + TTL), None);
        let text = ttl.expire(start + TTL + TTL / 2);
        assert_eq!(text.as_deref(), Some("TTL expired (last output before timeout follows): last"));
        ttl.refresh("", start + 2 * TTL);
        assert_eq!(ttl.expire(start + 3 * TTL).as_deref(), Some("TTL expired"));
    }
}
