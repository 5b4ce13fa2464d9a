//! Durations in Go's format (`1h30m`, `300ms`, `-1.5s`), which is used in the API, in the
//! configuration and in definitions.

use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Error for an invalid duration. `Display` uses Go's wording.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    /// The text does not start with a number, or the value overflows.
    #[error("time: invalid duration {0:?}")]
    Malformed(String),
    /// A number has no unit.
    #[error("time: missing unit in duration {0:?}")]
    MissingUnit(String),
    /// The unit is not one of ns, us, ms, s, m, h.
    #[error("time: unknown unit {unit:?} in duration {text:?}")]
    UnknownUnit {
        /// Unit.
        unit: String,
        /// Complete text.
        text: String,
    },
}

const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Parses a duration as a signed number of nanoseconds.
pub fn parse_nanos(text: &str) -> Result<i64, InvalidDuration> {
    let malformed = || InvalidDuration::Malformed(text.to_owned());
    let (negative, mut rest) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(malformed());
    }
    let mut nanos: u64 = 0;
    while !rest.is_empty() {
        let number_len = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, after) = rest.split_at(number_len);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return Err(malformed());
        }
        let unit_len = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, next) = after.split_at(unit_len);
        if unit.is_empty() {
            return Err(InvalidDuration::MissingUnit(text.to_owned()));
        }
        let Some((_, factor)) = UNITS.iter().find(|(name, _)| *name == unit) else {
            return Err(InvalidDuration::UnknownUnit {
                unit: unit.to_owned(),
                text: text.to_owned(),
            });
        };
        let whole: u64 =
            if whole.is_empty() { 0 } else { whole.parse().map_err(|_| malformed())? };
        let part = whole.checked_mul(*factor).ok_or_else(malformed)?;
        nanos = nanos
            .checked_add(part)
            .and_then(|n| n.checked_add(fraction_nanos(fraction, *factor)))
            .filter(|n| i64::try_from(*n).is_ok())
            .ok_or_else(malformed)?;
        rest = next;
    }
    let nanos = i64::try_from(nanos).map_err(|_| malformed())?;
    Ok(if negative { -nanos } else { nanos })
}

/// Parses a duration. Negative values become zero.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidDuration> {
    Ok(Duration::from_nanos(u64::try_from(parse_nanos(text)?).unwrap_or(0)))
}

/// Formats a duration like Go: `1h0m0s`, `1.5s`, `300ms`, `0s`.
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    if nanos == 0 {
        return "0s".to_owned();
    }
    for (unit, factor) in [("ns", 1_u128), ("µs", 1_000), ("ms", 1_000_000)] {
        if nanos < factor * 1000 {
            return format!("{}{unit}", decimal(nanos, factor));
        }
    }
    let minutes = nanos / 60_000_000_000;
    let seconds = decimal(nanos % 60_000_000_000, 1_000_000_000);
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{seconds}s"),
        (0, minutes) => format!("{minutes}m{seconds}s"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

/// Duration in nanoseconds. It is read from a number or from text such as `10s`, and written as a
/// number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(transparent)]
#[schemars(rename = "Duration", extend("type" = ["integer", "string"]))]
pub struct Nanos(pub i64);

impl Nanos {
    /// Returns the duration; negative values become zero.
    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }

    /// Returns the duration if it is positive, otherwise the default.
    #[must_use]
    pub fn or(self, default: Duration) -> Duration {
        if self.0 > 0 { self.duration() } else { default }
    }

    /// Returns the duration as text if it is positive.
    #[must_use]
    pub fn given(self) -> Option<String> {
        (self.0 > 0).then(|| self.to_string())
    }

    /// Serializes the duration as text.
    pub(crate) fn as_text<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl fmt::Display for Nanos {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        write!(formatter, "{sign}{}", format_duration(Duration::from_nanos(self.0.unsigned_abs())))
    }
}

impl<'de> Deserialize<'de> for Nanos {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NanosVisitor)
    }
}

struct NanosVisitor;

impl<'de> Visitor<'de> for NanosVisitor {
    type Value = Nanos;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a duration such as \"10s\", or a number of nanoseconds")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Nanos, E> {
        parse_nanos(text).map(Nanos).map_err(E::custom)
    }

    fn visit_i64<E>(self, nanos: i64) -> Result<Nanos, E> {
        Ok(Nanos(nanos))
    }

    fn visit_u64<E>(self, nanos: u64) -> Result<Nanos, E> {
        Ok(Nanos(i64::try_from(nanos).unwrap_or(i64::MAX)))
    }

    fn visit_f64<E>(self, nanos: f64) -> Result<Nanos, E> {
        Ok(Nanos(nanos as i64))
    }

    fn visit_unit<E>(self) -> Result<Nanos, E> {
        Ok(Nanos(0))
    }
}

/// Serializes a duration as text.
pub(crate) fn as_text<S: serde::Serializer>(
    duration: &Duration,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format_duration(*duration))
}

/// Deserializes a duration from text or from a number of nanoseconds.
pub(crate) fn from_nanos_or_text<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Duration, D::Error> {
    let given = Nanos::deserialize(deserializer)?;
    if given.0 < 0 {
        return Err(de::Error::custom("the duration must not be negative"));
    }
    Ok(given.duration())
}

fn fraction_nanos(digits: &str, factor: u64) -> u64 {
    let mut sum = 0_u128;
    let mut scale = u128::from(factor) * 1_000_000_000_000;
    for digit in digits.bytes() {
        scale /= 10;
        sum += u128::from(digit - b'0') * scale;
    }
    u64::try_from(sum / 1_000_000_000_000).unwrap_or(u64::MAX)
}

fn decimal(value: u128, factor: u128) -> String {
    let whole = value / factor;
    let rest = value % factor;
    if rest == 0 {
        return whole.to_string();
    }
    let width = factor.ilog10() as usize;
    format!("{whole}.{}", format!("{rest:0width$}").trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_what_go_does() {
        for (text, nanos, written) in [
            ("0", 0, "0s"),
            ("1s", 1_000_000_000, "1s"),
            ("1.5h", 5_400_000_000_000, "1h30m0s"),
            ("1h15m30.918s", 4_530_918_000_000, "1h15m30.918s"),
            (".5s", 500_000_000, "500ms"),
            ("1.s", 1_000_000_000, "1s"),
            ("3us", 3_000, "3µs"),
            ("1500ns", 1_500, "1.5µs"),
            ("87600h", 315_360_000_000_000_000, "87600h0m0s"),
            ("1m0.5s", 60_500_000_000, "1m0.5s"),
        ] {
            assert_eq!(parse_nanos(text), Ok(nanos), "{text}");
            assert_eq!(format_duration(parse_duration(text).unwrap()), written, "{text}");
        }
        assert_eq!(parse_nanos("-2s"), Ok(-2_000_000_000));
        assert_eq!(parse_duration("-2s"), Ok(Duration::ZERO));
    }

    #[test]
    fn errors_use_gos_wording() {
        for (text, message) in [
            ("", "time: invalid duration \"\""),
            ("x", "time: invalid duration \"x\""),
            ("5", "time: missing unit in duration \"5\""),
            ("5parsecs", "time: unknown unit \"parsecs\" in duration \"5parsecs\""),
            ("9999999999h", "time: invalid duration \"9999999999h\""),
            ("1.2.3s", "time: invalid duration \"1.2.3s\""),
        ] {
            assert_eq!(parse_nanos(text).unwrap_err().to_string(), message);
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "\\PC{0,12}") {
            let _outcome = parse_nanos(&text);
        }

        #[test]
        fn formatted_durations_can_be_parsed(nanos in 0_u64..=i64::MAX as u64) {
            let duration = Duration::from_nanos(nanos);
            proptest::prop_assert_eq!(parse_duration(&format_duration(duration)), Ok(duration));
        }
    }
}
