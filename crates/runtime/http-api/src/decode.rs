//! Decoding of JSON requests with the `lenient` crate.
//!
//! [`read`] decodes a body into a type, and is the way to add a body.
//!
//! Newer clients may send fields that this server does not know, so it ignores them and logs them
//! once. Objects that control access use [`read_strictly`] , because a lost field could grant more
//! than was meant.

use std::collections::BTreeSet;

use parking_lot::Mutex;

pub use lenient::Error as DecodeError;
use lenient::{Decoder, Node};

use serde::de::DeserializeOwned;

use super::limits::{UNKNOWN_FIELD_BYTES_MAX, UNKNOWN_FIELDS_MAX};

/// Fields that every object may have, with the default name as their value.
const TENANCY_FIELDS: [&str; 2] = ["Namespace", "Partition"];

/// Fields that Consul's clients send in some bodies, and that Consul does not use there either.
const UNUSED_FIELDS: [&str; 10] = [
    "Address",
    "ClusterID",
    "ContentHash",
    "CreateIndex",
    "Datacenter",
    "ModifyIndex",
    "ServiceID",
    "Token",
    "Interval",
    "Timeout",
];

/// Other names of the fields of a check.
const CHECK_ALIASES: [(&str, &str); 2] = [("ID", "CheckID"), ("Args", "ScriptArgs")];

/// Decodes a body into a type.
pub fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    lenient::decode(&Node::parse(body)?, &warn_once)
}

/// Decodes a body into a type. Unknown fields are errors.
pub fn read_strictly<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    lenient::decode(&Node::parse(body)?, &refuse)
}

/// Decodes a definition of a service or check.
pub fn read_definition<T: DeserializeOwned>(body: &Node<'_>) -> Result<T, DecodeError> {
    Decoder::new(body, &warn_once).with_aliases(&CHECK_ALIASES).decode()
}

/// Decodes what is left of a body after [`take`].
pub fn rest<T: DeserializeOwned>(body: &Node<'_>) -> Result<T, DecodeError> {
    lenient::decode(body, &warn_once)
}

/// Decodes what is left of a body after [`take`]. Unknown fields are errors.
pub fn rest_strictly<T: DeserializeOwned>(body: &Node<'_>) -> Result<T, DecodeError> {
    lenient::decode(body, &refuse)
}

/// Removes a field that the type of a body does not have, and decodes it. Two spellings of it are
/// an error.
pub fn take<T: DeserializeOwned + Default>(
    body: &mut Node<'_>,
    name: &str,
) -> Result<T, DecodeError> {
    let Node::Map(pairs) = body else { return Ok(T::default()) };
    let taken = pairs.extract_if(.., |(key, _)| lenient::same_name(key, name));
    let taken = Node::Map(taken.filter(|(_, value)| *value != Node::Null).collect());
    let taken = Decoder::new(&taken, &refuse);
    match taken.entries()?.collect::<Vec<_>>()[..] {
        [] => Ok(T::default()),
        [field] => field.decode(),
        [field, ..] => Err(DecodeError::Ignored(field.path())),
    }
}

/// Removes fields that only the servers set.
pub fn discard(body: &mut Node<'_>, names: &[&str]) {
    if let Node::Map(pairs) = body {
        pairs.retain(|(key, _)| !names.iter().any(|name| lenient::same_name(key, name)));
    }
}

/// Returns whether a field names the namespace or partition. Others than the default one are
/// errors, because the request would affect the wrong object.
fn is_tenancy(field: &Decoder<'_>) -> Result<bool, DecodeError> {
    let Some(unit) = TENANCY_FIELDS.into_iter().find(|unit| lenient::same_name(unit, field.name()))
    else {
        return Ok(false);
    };
    match field.node() {
        Node::Null => Ok(true),
        Node::Text(text) if is_default_tenancy(text) => Ok(true),
        _ => Err(field.error(format!("{unit}s are a Consul Enterprise feature"))),
    }
}

/// Returns whether this is the default namespace or partition.
#[must_use]
pub fn is_default_tenancy(name: &str) -> bool {
    name.is_empty() || name.eq_ignore_ascii_case("default")
}

fn refuse(field: &Decoder<'_>) -> Result<(), DecodeError> {
    // The name of a template identifies it.
    if is_tenancy(field)? || lenient::same_name(field.name(), "TemplateID") {
        Ok(())
    } else {
        lenient::refuse(field)
    }
}

/// Logs an ignored field when it is first seen. Stops at [`UNKNOWN_FIELDS_MAX`] names, which limits
/// the memory use.
fn warn_once(field: &Decoder<'_>) -> Result<(), DecodeError> {
    static SEEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if is_tenancy(field)?
        || UNUSED_FIELDS.contains(&field.name())
        || field.name().len() > UNKNOWN_FIELD_BYTES_MAX
    {
        return Ok(());
    }
    let mut seen = SEEN.lock();
    if seen.len() < UNKNOWN_FIELDS_MAX && !seen.contains(field.name()) {
        seen.insert(field.name().to_owned());
        drop(seen);
        tracing::warn!(field = ?field.path(), "ignored an unknown or repeated field in a request");
    }
    Ok(())
}
