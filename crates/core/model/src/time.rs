//! Timestamps: nanoseconds since 1970 in the binary format, RFC 3339 text in Go's format in JSON.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// Zero time of Go, which Consul returns for missing times.
const ZERO_TEXT: &str = "0001-01-01T00:00:00Z";

/// Time in nanoseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Adds a duration. Saturates at the maximum time.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Rounds down to whole milliseconds.
    #[must_use]
    pub fn whole_milliseconds(self) -> Self {
        Self(self.0 - self.0 % 1_000_000)
    }

    /// Formats the time like `2026-11-22T19:28:41.879160087Z`, without trailing zeros in the
    /// fraction. 0 means no time and is formatted as Go's zero time.
    #[must_use]
    pub fn to_rfc3339(self) -> String {
        if self.0 == 0 {
            return ZERO_TEXT.to_owned();
        }
        let text =
            humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(self.0)).to_string();
        let trimmed = text.trim_end_matches('Z').trim_end_matches('0').trim_end_matches('.');
        format!("{trimmed}Z")
    }

    /// Parses an RFC 3339 time. Go's zero time is 0. Returns `None` for invalid text and for other
    /// times before 1970. Times after 2554, which stand for "never", become the maximum time.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text == ZERO_TEXT {
            return Some(Self(0));
        }
        let (local, east) = split_offset(text)?;
        let local = humantime::parse_rfc3339(&format!("{local}Z")).ok()?;
        let offset = Duration::from_secs(east.unsigned_abs());
        let time = if east < 0 { local.checked_add(offset) } else { local.checked_sub(offset) };
        let since = time?.duration_since(UNIX_EPOCH).ok()?;
        Some(Self(0).plus(since))
    }
}

/// Splits a time into its local part and its offset from UTC in seconds.
fn split_offset(text: &str) -> Option<(&str, i64)> {
    if let Some(local) = text.strip_suffix('Z') {
        return Some((local, 0));
    }
    let (local, offset) = text.split_at_checked(text.len().checked_sub("+00:00".len())?)?;
    let [
        sign @ (b'+' | b'-'),
        h1 @ b'0'..=b'2',
        h2 @ b'0'..=b'9',
        b':',
        m1 @ b'0'..=b'5',
        m2 @ b'0'..=b'9',
    ] = *offset.as_bytes()
    else {
        return None;
    };
    let number = |tens: u8, ones: u8| i64::from((tens - b'0') * 10 + (ones - b'0'));
    let seconds = number(h1, h2) * 3600 + number(m1, m2) * 60;
    Some((local, if sign == b'-' { -seconds } else { seconds }))
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&self.to_rfc3339())
        } else {
            serializer.serialize_u64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            Self::parse(&text).ok_or_else(|| {
                D::Error::custom(format!("{text:?} is not an RFC 3339 time from 1970 on"))
            })
        } else {
            u64::deserialize(deserializer).map(Self)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Timestamp;

    #[test]
    fn texts_are_gos() {
        for text in
            ["2026-11-22T19:28:41.879160087Z", "2026-11-22T19:28:40Z", "2026-11-22T19:28:41.5Z"]
        {
            assert_eq!(Timestamp::parse(text).expect("a time").to_rfc3339(), text);
        }
        assert_eq!(Timestamp::parse("0001-01-01T00:00:00Z"), Some(Timestamp(0)));
        assert_eq!(Timestamp::parse("9999-12-31T23:59:59Z"), Some(Timestamp(u64::MAX)));
        assert_eq!(
            Timestamp::parse("2027-01-01T01:30:00.5+02:00"),
            Timestamp::parse("2026-12-31T23:30:00.5Z")
        );
        assert_eq!(Timestamp::parse("1970-01-01T00:00:00-00:01"), Some(Timestamp(60_000_000_000)));
        assert_eq!(Timestamp::parse("yesterday"), None);
    }
}
