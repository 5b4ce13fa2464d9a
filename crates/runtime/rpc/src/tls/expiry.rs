//! Expiration of the agent's certificates: a metric and a warning in the log.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use client::tls::{Validity, read_certificates, validity};

/// Remaining lifetime below which a warning is logged. For short-lived certificates, [`SHARE_LEFT`]
/// applies instead.
const WARN_BELOW: Duration = Duration::from_hours(28 * 24);
/// Remaining fraction of the lifetime below which a warning is logged for short-lived certificates.
const SHARE_LEFT: f64 = 0.4;
/// Interval of the warnings.
const WARN_INTERVAL: Duration = Duration::from_hours(1);

/// Certificate that the agent presents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PresentedCertificate {
    /// File of the certificate.
    pub file: PathBuf,
    /// Validity period.
    pub time: Validity,
}

/// Remaining lifetime of a certificate file.
#[derive(Clone, Debug)]
pub struct Lifetime {
    /// File of the certificate.
    pub file: PathBuf,
    /// Remaining time; zero if it has expired.
    pub left: Duration,
    /// True if it should have been renewed.
    pub ends_soon: bool,
    /// Time until it becomes valid; zero if it is.
    pub starts_in: Duration,
}

/// Returns the lifetimes of certificates and of their authority. A bundle keeps old authorities
/// during a rotation, so its longest lifetime counts.
pub(super) fn lifetimes(
    presented: &[PresentedCertificate],
    ca_file: Option<&Path>,
) -> Vec<Lifetime> {
    let now = now();
    let authority = ca_file.and_then(|file| {
        let bundle = read_certificates(file).ok()?;
        Some((
            file,
            bundle
                .iter()
                .filter_map(|it| validity(it))
                .max_by_key(|it| (it.from <= now && now < it.until, it.left(now)))?,
        ))
    });
    let all = presented.iter().map(|it| (it.file.as_path(), it.time)).chain(authority);
    all.map(|(file, time)| Lifetime {
        file: file.to_owned(),
        left: time.left(now),
        ends_soon: is_near(time, now),
        starts_in: Validity { from: now, until: time.from }.length(),
    })
    .collect()
}

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs().cast_signed())
}

/// Returns the remaining lifetime of the certificate that expires first.
pub(super) fn soonest(presented: &[PresentedCertificate]) -> Option<Duration> {
    let now = now();
    presented.iter().map(|it| it.time.left(now)).min()
}

/// Returns whether the certificate expires soon enough for a warning.
fn is_near(time: Validity, now: i64) -> bool {
    time.left(now) < WARN_BELOW.min(time.length().mul_f64(SHARE_LEFT))
}

/// Logs a warning for each certificate that expires soon, at most once per [`WARN_INTERVAL`].
/// `warned` is the time of the last warning.
pub(super) fn warn(presented: &[PresentedCertificate], warned: &mut Option<Instant>) {
    if warned.is_some_and(|at| at.elapsed() < WARN_INTERVAL) {
        return;
    }
    let now = now();
    for PresentedCertificate { file, time } in presented.iter().filter(|it| is_near(it.time, now)) {
        *warned = Some(Instant::now());
        let left = humantime::format_duration(time.left(now));
        tracing::warn!(
            target: "agent::tls", file = %file.display(), %left,
            "the certificate expires soon; replace the file with a new certificate"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_start_a_month_before_the_expiration_or_later_for_short_lifetimes() {
        let day = 86_400;
        let years = Validity { from: 0, until: 1000 * day };
        assert!(
            !is_near(years, 900 * day) && is_near(years, 980 * day) && is_near(years, 2000 * day)
        );
        let days = Validity { from: 0, until: 3 * day };
        assert!(!is_near(days, day) && is_near(days, 2 * day));
    }
}
