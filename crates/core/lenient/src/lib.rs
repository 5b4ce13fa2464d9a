//! A `serde` decoder that is as lenient about its input as Consul is.
//!
//! - Field names are case-insensitive, and match with or without underscores.
//! - A single value stands for a list of one, and a list of one object for that object.
//! - Numbers and booleans may be strings.
//! - A field that is `null` counts as absent. Elsewhere, `null` decodes as the zero value.
//!
//! [`Decoder::weak`] adds the type conversions that config entries allow.
//!
//! No field is dropped silently: the caller gets the path of each unknown or repeated field. Errors
//! name the path but never quote the input, which may contain secrets.
//!
//! `serde` buffers the input for `flatten`, `untagged` and `tag`, so these rules do not apply below
//! such attributes.

mod decoder;
mod deserializer;
mod limits;
mod node;
mod suggest;

use serde::de::DeserializeOwned;

pub use decoder::{Decoder, OnIgnored};
pub use node::Node;
pub use suggest::closest;

/// Reason why the input cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is not JSON.
    #[error("invalid JSON: {0}")]
    Syntax(String),
    /// A value does not fit its field.
    #[error("{path}{}{reason}", if path.is_empty() { "" } else { ": " })]
    Value {
        /// Path of the value, such as `Checks[0].Name`; empty for the whole input.
        path: String,
        /// Description of the fault.
        reason: String,
    },
    /// A field is unknown, and the caller refuses such fields.
    #[error("unknown field {path:?}{}", meant.map(|it| format!("; did you mean {it}?")).unwrap_or_default())]
    Unknown {
        /// Path of the field.
        path: String,
        /// Field of the same object with a similar name.
        meant: Option<&'static str>,
    },
    /// A field with this path has two values, and the caller refuses such fields.
    #[error("repeated field {0:?}; keep one of its values")]
    Repeated(String),
}

impl serde::de::Error for Error {
    fn custom<T: std::fmt::Display>(reason: T) -> Self {
        Self::Value { path: String::new(), reason: reason.to_string() }
    }
}

/// Decodes a value. `on_ignored` gets each unknown or repeated field, and may refuse it.
///
/// # Errors
/// Returns the first value that does not fit its field, or the error of `on_ignored`.
pub fn decode<T: DeserializeOwned>(
    node: &Node<'_>,
    on_ignored: &OnIgnored<'_>,
) -> Result<T, Error> {
    Decoder::new(node, on_ignored).decode()
}

/// Refuses an unknown or repeated field. Use it with [`decode`] wherever a lost field could grant
/// access.
///
/// # Errors
/// Always returns [`Error::Unknown`] or [`Error::Repeated`].
pub fn refuse(field: &Decoder<'_>) -> Result<(), Error> {
    let path = field.path();
    Err(if field.is_repeated() {
        Error::Repeated(path)
    } else {
        Error::Unknown { path, meant: field.meant() }
    })
}

/// Skips an unknown or repeated field. Use it with [`decode`] for documents that Concord or Consul
/// wrote.
///
/// # Errors
/// Never fails.
pub fn ignore(_: &Decoder<'_>) -> Result<(), Error> {
    Ok(())
}

/// Returns whether two names are spellings of the same field.
#[must_use]
pub fn same_name(one: &str, other: &str) -> bool {
    one == other || letters(one).eq(letters(other))
}

/// Returns what all spellings of a name have in common: its letters in lower case. Like Consul, it
/// takes the long s and the Kelvin sign for the letters that they fold to.
pub fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|letter| *letter != '_').map(|letter| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        other => other.to_ascii_lowercase(),
    })
}

/// Parses a boolean like Consul's flags and parameters: `1`, `t`, `true` and so on.
#[must_use]
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
