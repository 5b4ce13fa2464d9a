//! Validity period of a certificate.

use std::time::Duration;

/// Validity period in seconds since 1970, both ends inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Start of the period.
    pub from: i64,
    /// End of the period.
    pub until: i64,
}

impl Validity {
    /// Returns the remaining time; zero if it has expired.
    #[must_use]
    pub fn left(&self, now: i64) -> Duration {
        Duration::from_secs(u64::try_from(self.until.saturating_sub(now)).unwrap_or_default())
    }

    /// Returns the length of the period.
    #[must_use]
    pub fn length(&self) -> Duration {
        self.left(self.from)
    }
}

/// Parses the validity period of a DER certificate. Returns `None` if it is malformed.
#[must_use]
pub fn validity(certificate: &[u8]) -> Option<Validity> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let period = certificate.validity();
    Some(Validity { from: period.not_before.timestamp(), until: period.not_after.timestamp() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_a_length_and_a_remaining_time() {
        let period = Validity { from: 10, until: 70 };
        assert_eq!(
            (period.length(), period.left(40)),
            (Duration::from_secs(60), Duration::from_secs(30))
        );
        assert_eq!(period.left(i64::MAX), Duration::ZERO);
        assert_eq!(validity(b"no certificate"), None);
    }
}
