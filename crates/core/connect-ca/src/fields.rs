//! Fields of certificates: names, fingerprints and validity.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::CertificateParams;

/// Interval by which certificates are backdated, for clocks that are behind.
pub(crate) const BACKDATE: Duration = Duration::from_mins(1);

/// Returns the domain part of certificate names: the first part of the cluster ID.
pub(crate) fn domain_name(cluster_id: &str) -> String {
    format!("{}.consul", cluster_id.get(..8).unwrap_or(cluster_id))
}

/// Removes the characters of a name that certificate names cannot contain.
pub(crate) fn alphanumeric(name: &str) -> String {
    name.to_lowercase().chars().filter(char::is_ascii_alphanumeric).collect()
}

/// Formats bytes as in fingerprints: `0a:1b`.
pub(crate) fn hex_with_colons(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

/// Returns the seconds since 1970.
pub(crate) fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

pub(crate) fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}

pub(crate) fn set_validity(params: &mut CertificateParams, from: SystemTime, until: SystemTime) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(seconds(from));
    params.not_after = epoch + Duration::from_secs(seconds(until));
}
