//! Input of the decoder.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};

use crate::Error;
use crate::limits::{BYTES_PER_CONTAINER, CONTAINERS_MAX, ITEMS_PER_CONTAINER};

/// JSON value that borrows from its text. It needs less than half the memory of a [`Value`], and
/// keeps repeated names.
#[derive(Clone, Debug, PartialEq)]
pub enum Node<'a> {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// Number.
    Number(Number),
    /// String.
    Text(Cow<'a, str>),
    /// Array.
    List(Vec<Node<'a>>),
    /// Object in its original order.
    Map(Vec<(Cow<'a, str>, Node<'a>)>),
}

impl<'a> Node<'a> {
    /// Parses a text with one value. As in Go, an escaped lone surrogate becomes the replacement
    /// character; programs in Java and JavaScript send one when they truncate the output of a check.
    ///
    /// # Errors
    /// Returns the position of a syntax error, of invalid UTF-8, or of text after the value.
    pub fn parse(text: &'a [u8]) -> Result<Self, Error> {
        if text.trim_ascii_start().is_empty() {
            return Err(Error::Syntax("the text is empty".to_owned()));
        }
        check_items(text)?;
        let repaired = |error| {
            let repaired = str::from_utf8(text).ok().map(without_lone_surrogates);
            let repaired = repaired.filter(|it| it.as_bytes() != text).ok_or(error)?;
            serde_json::from_str(&repaired).map(Node::into_owned)
        };
        let parsed = serde_json::from_slice(text).or_else(repaired);
        parsed.map_err(|error| Error::Syntax(error.to_string()))
    }

    /// Returns whether the value contains anything but `null`, `false`, zero and empty values.
    #[must_use]
    pub fn is_set(&self) -> bool {
        match self {
            Self::Null => false,
            Self::Bool(value) => *value,
            Self::Number(number) => number.as_f64() != Some(0.0),
            Self::Text(text) => !text.is_empty(),
            Self::List(items) => items.iter().any(Self::is_set),
            Self::Map(pairs) => pairs.iter().any(|(_, value)| value.is_set()),
        }
    }

    pub(crate) fn is_empty_text(&self) -> bool {
        matches!(self, Self::Text(text) if text.is_empty())
    }

    pub(crate) fn pairs(&self) -> &[(Cow<'a, str>, Self)] {
        if let Self::Map(pairs) = self { pairs } else { &[] }
    }

    fn into_owned(self) -> Node<'static> {
        let own = |text: Cow<'_, str>| Cow::Owned(text.into_owned());
        match self {
            Self::Null => Node::Null,
            Self::Bool(value) => Node::Bool(value),
            Self::Number(number) => Node::Number(number),
            Self::Text(text) => Node::Text(own(text)),
            Self::List(items) => Node::List(items.into_iter().map(Self::into_owned).collect()),
            Self::Map(pairs) => Node::Map(
                pairs.into_iter().map(|(name, it)| (own(name), it.into_owned())).collect(),
            ),
        }
    }
}

impl<'a> From<&'a Value> for Node<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => Self::Number(number.clone()),
            Value::String(text) => Self::Text(text.into()),
            Value::Array(items) => Self::List(items.iter().map(Self::from).collect()),
            Value::Object(pairs) => {
                Self::Map(pairs.iter().map(|(name, it)| (name.into(), it.into())).collect())
            }
        }
    }
}

/// Refuses a text that would need far more memory than its length, before any is allocated.
fn check_items(text: &[u8]) -> Result<(), Error> {
    if text.len() <= CONTAINERS_MAX {
        return Ok(());
    }
    let mut bytes = text.iter();
    let mut is_quoted = false;
    let mut items = 0;
    while let Some(byte) = bytes.next() {
        match (byte, is_quoted) {
            (b'"', _) => is_quoted = !is_quoted,
            (b'\\', true) => drop(bytes.next()),
            (b']' | b'}', false) => items += ITEMS_PER_CONTAINER,
            (b',', false) => items += 1,
            _ => {}
        }
    }
    let max = CONTAINERS_MAX + text.len() / BYTES_PER_CONTAINER;
    if items / ITEMS_PER_CONTAINER <= max {
        return Ok(());
    }
    Err(Error::Syntax(format!(
        "the text exceeds the limit of {max} objects and lists: divide it into smaller requests"
    )))
}

fn without_lone_surrogates(mut rest: &str) -> String {
    let unit = |text: &str, at: usize| {
        u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok()
    };
    let mut out = String::with_capacity(rest.len());
    while let Some(at) = rest.find('\\') {
        let (kept, replacement, next) = match (unit(rest, at), unit(rest, at + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => (at + 12, "", at + 12),
            (Some(0xd800..0xe000), _) => (at, "\\ufffd", at + 6),
            _ if rest[at..].starts_with("\\\\") => (at + 2, "", at + 2),
            _ => (at + 1, "", at + 1),
        };
        out.extend([&rest[..kept], replacement]);
        rest = &rest[next..];
    }
    out + rest
}

impl<'de> Deserialize<'de> for Node<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node<'de>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Node::Number(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Self::Value, E> {
        Ok(Node::Number(value.into()))
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Self::Value, E> {
        Number::from_f64(value).map(Node::Number).ok_or_else(|| E::custom("number out of range"))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(Node::Text(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Node::Text(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut pairs = Vec::new();
        while let Some((name, value)) = access.next_entry()? {
            let Node::Text(name) = name else {
                return Err(serde::de::Error::custom("a name must be a string"));
            };
            pairs.push((name, value));
        }
        Ok(Node::Map(pairs))
    }
}
