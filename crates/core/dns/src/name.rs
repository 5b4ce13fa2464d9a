//! Domain names in the wire format: length-prefixed labels in their original spelling.

use std::fmt;
use std::sync::Arc;

use crate::limits::{LABEL_BYTES_MAX, NAME_BYTES_MAX};

/// Domain name: length-prefixed labels without the terminating zero. Clones share the bytes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Name(Arc<[u8]>);

/// Error for invalid domain names: an empty label, a label above 63 bytes, or more than 254 bytes
/// in total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongName;

impl Name {
    /// Creates a name from labels, starting with the leftmost one.
    ///
    /// # Errors
    /// [`WrongName`] if a label is empty, or if a label or the name is too long.
    pub fn from_labels<'a>(labels: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, WrongName> {
        let mut wire = Vec::with_capacity(64);
        for label in labels {
            if label.is_empty() || label.len() > LABEL_BYTES_MAX {
                return Err(WrongName);
            }
            wire.push(label.len() as u8);
            wire.extend_from_slice(label);
        }
        Self::from_wire(&wire)
    }

    /// Parses a name in dotted notation, with or without a trailing dot. `.` is the root.
    ///
    /// # Errors
    /// See [`Name::from_labels`].
    pub fn parse(text: &str) -> Result<Self, WrongName> {
        let text = text.strip_suffix('.').unwrap_or(text);
        if text.is_empty() {
            return Ok(Self::root());
        }
        Self::from_labels(text.split('.').map(str::as_bytes))
    }

    /// Returns the root name.
    #[must_use]
    pub fn root() -> Self {
        Self(Arc::from([]))
    }

    /// Returns the name with ASCII letters in lower case.
    #[must_use]
    pub fn to_lowercase(&self) -> Self {
        if !self.0.iter().any(u8::is_ascii_uppercase) {
            return self.clone();
        }
        // Length bytes are at most 63 and therefore never letters.
        Self(self.0.to_ascii_lowercase().into())
    }

    /// Compares two names, ignoring case.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }

    /// Returns the labels from left to right.
    pub fn labels(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first()?;
            let (label, after) = after.split_at_checked(usize::from(*length))?;
            rest = after;
            Some(label)
        })
    }

    /// Returns the labels left of `domain`, ignoring case, or `None` if the name is not in that
    /// domain.
    #[must_use]
    pub fn labels_before(&self, domain: &Self) -> Option<Vec<&[u8]>> {
        let count = self.labels().count().checked_sub(domain.labels().count())?;
        let mut pairs = self.labels().skip(count).zip(domain.labels());
        pairs.all(|(a, b)| a.eq_ignore_ascii_case(b)).then(|| self.labels().take(count).collect())
    }

    pub(crate) fn from_wire(wire: &[u8]) -> Result<Self, WrongName> {
        if wire.len() > NAME_BYTES_MAX {
            return Err(WrongName);
        }
        Ok(Self(wire.into()))
    }

    pub(crate) fn wire(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for label in self.labels() {
            write!(f, "{}.", label.escape_ascii())?;
        }
        if self.0.is_empty() { f.write_str(".") } else { Ok(()) }
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Name({self})")
    }
}
