//! Trace context from the header `traceparent` (W3C Trace Context).

use std::fmt;

/// Position in a recorded trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// Trace ID.
    pub trace: u128,
    /// ID of the parent span.
    pub span: u64,
}

/// Parsed `traceparent` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parent {
    /// The caller records this trace.
    Recorded(TraceContext),
    /// The caller does not record this trace, so recording a part of it would be useless.
    Unrecorded,
}

impl Parent {
    /// Parses the header. Returns `None` if it is invalid, in which case the standard requires
    /// ignoring it. Later versions may have additional fields at the end.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().split('-');
        let mut digits = |count: usize| {
            let part = parts.next()?;
            let is_hex = part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            (part.len() == count && is_hex).then_some(part)
        };
        let version = digits(2)?;
        let trace = digits(32)?;
        let span = digits(16)?;
        let flags = digits(2)?;
        if version == "ff" || (version == "00" && parts.next().is_some()) {
            return None;
        }
        let trace = u128::from_str_radix(trace, 16).ok()?;
        let span = u64::from_str_radix(span, 16).ok()?;
        if trace == 0 || span == 0 {
            return None;
        }
        let is_recorded = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
        Some(if is_recorded {
            Self::Recorded(TraceContext { trace, span })
        } else {
            Self::Unrecorded
        })
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-01", self.trace, self.span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_header_survives_a_round_trip() {
        let Some(Parent::Recorded(context)) = Parent::parse(GOOD) else { panic!("not read") };
        assert_eq!(context.to_string(), GOOD);
        assert_eq!(Parent::parse(&format!("{}00", &GOOD[..53])), Some(Parent::Unrecorded));
        let later = format!("cc{}-what-the-future-brings", &GOOD[2..]);
        assert_eq!(Parent::parse(&later), Some(Parent::Recorded(context)));
    }

    #[test]
    fn anything_else_is_absent() {
        let zeros = "0".repeat(32);
        for text in [
            String::new(),
            "00".to_owned(),
            GOOD.to_uppercase(),
            format!("ff{}", &GOOD[2..]),
            format!("{GOOD}-more"),
            GOOD.replace("4bf92f3577b34da6a3ce929d0e0e4736", &zeros),
            GOOD.replace("00f067aa0ba902b7", &zeros[..16]),
            GOOD.replace("00f067aa0ba902b7", "00f067aa0ba902b"),
            "é".repeat(28),
        ] {
            assert_eq!(Parent::parse(&text), None, "{text}");
        }
    }
}
