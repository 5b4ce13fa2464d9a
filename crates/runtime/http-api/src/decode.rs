//! Decoding of JSON requests with the `lenient` crate.
//!
//! [`read`] decodes a body into a type, and is the way to add a body. Objects that have fields which callers must not
//! set, or free-form JSON, are described with a [`Struct`] and use [`decode`].
//!
//! Newer clients may send fields that this server does not know, so both ignore them and log them once. Objects that
//! control access use [`read_strictly`] or [`decode_strictly`], because a lost field could grant more than was meant.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

pub use lenient::Error as DecodeError;
use lenient::{Decoder, Node, OnIgnored};
use model::parse_nanos;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::limits::{UNKNOWN_FIELD_BYTES_MAX, UNKNOWN_FIELDS_MAX};

/// Fields that every object may have, with the default name as their value.
const TENANCY_FIELDS: [&str; 2] = ["Namespace", "Partition"];

/// Schema of an object.
#[derive(Debug)]
pub struct Struct {
    /// Fields of the object.
    pub fields: &'static [Field],
    /// Function that completes the decoded object with defaults and derived fields.
    pub finish: Option<fn(&mut Map<String, Value>)>,
}

/// Field of an object.
#[derive(Debug)]
pub struct Field {
    /// Canonical name.
    pub name: &'static str,
    /// Other names, which differ in more than letter case and underscores.
    pub aliases: &'static [&'static str],
    /// Type of the value.
    pub shape: Shape,
}

/// Type of a field. `null` is always accepted and means that the field is absent.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// String.
    Text,
    /// Signed integer.
    Int,
    /// Unsigned integer.
    Uint,
    /// Boolean.
    Bool,
    /// Duration: text such as `10s`, or a number of nanoseconds. Decoded to a number of nanoseconds; values of other
    /// types are zero, as in Consul.
    Duration,
    /// List.
    List(&'static Shape),
    /// Object with arbitrary names.
    Map(&'static Shape),
    /// Object with a schema.
    Struct(&'static Struct),
    /// Any value.
    Any,
}

impl Shape {
    /// List of strings.
    pub const TEXTS: Self = Self::List(&Self::Text);
    /// Map of strings.
    pub const TEXT_MAP: Self = Self::Map(&Self::Text);

    fn read(self, input: Decoder<'_>) -> Result<Value, DecodeError> {
        Ok(match self {
            Self::Text => input.decode::<String>()?.into(),
            Self::Int => input.decode::<i64>()?.into(),
            Self::Uint => input.decode::<u64>()?.into(),
            Self::Bool => input.decode::<bool>()?.into(),
            Self::Duration => nanos(input.node()).map_err(|error| input.error(error))?.into(),
            Self::List(shape) => input.items()?.map(|item| shape.read(item)).collect::<Result<_, _>>()?,
            Self::Map(shape) => {
                input.entries()?.map(|it| Ok((it.name(), shape.read(it)?))).collect::<Result<_, DecodeError>>()?
            }
            Self::Struct(shape) => shape.read(input)?,
            Self::Any => input.decode()?,
        })
    }
}

impl Struct {
    fn read(&self, input: Decoder<'_>) -> Result<Value, DecodeError> {
        let names = self
            .fields
            .iter()
            .enumerate()
            .flat_map(|(at, field)| std::iter::once(&field.name).chain(field.aliases).map(move |name| (*name, at)));
        let mut object = Map::new();
        for (at, value) in input.fields(&names)? {
            object.insert(self.fields[at].name.to_owned(), self.fields[at].shape.read(value)?);
        }
        if let Some(finish) = self.finish {
            finish(&mut object);
        }
        Ok(Value::Object(object))
    }
}

/// Creates the schema of an object that needs no completion.
#[must_use]
pub const fn object(fields: &'static [Field]) -> Struct {
    Struct { fields, finish: None }
}

/// Creates a field without aliases.
#[must_use]
pub const fn field(name: &'static str, shape: Shape) -> Field {
    Field { name, aliases: &[], shape }
}

/// Creates a field with aliases.
#[must_use]
pub const fn alias(name: &'static str, aliases: &'static [&'static str], shape: Shape) -> Field {
    Field { name, aliases, shape }
}

/// Decodes a body into a type.
pub fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    lenient::decode(&Node::parse(body)?, &warn_once)
}

/// Decodes a body into a type. Unknown fields are errors.
pub fn read_strictly<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    lenient::decode(&Node::parse(body)?, &refuse)
}

/// Decodes a body with a schema.
pub fn decode<T: DeserializeOwned>(body: &[u8], shape: &'static Struct) -> Result<T, DecodeError> {
    decode_shape(body, &Shape::Struct(shape))
}

/// Decodes a body with a schema. Unknown fields are errors.
pub fn decode_strictly<T: DeserializeOwned>(body: &[u8], shape: &'static Struct) -> Result<T, DecodeError> {
    with_schema(body, Shape::Struct(shape), &refuse)
}

/// Decodes a body that does not have to be an object.
pub fn decode_shape<T: DeserializeOwned>(body: &[u8], shape: &Shape) -> Result<T, DecodeError> {
    with_schema(body, *shape, &warn_once)
}

fn with_schema<T: DeserializeOwned>(body: &[u8], shape: Shape, on_ignored: &OnIgnored<'_>) -> Result<T, DecodeError> {
    let value = shape.read(Decoder::new(&Node::parse(body)?, on_ignored))?;
    serde_json::from_value(value).map_err(serde::de::Error::custom)
}

/// Returns a duration in nanoseconds; fractions are truncated.
pub fn nanos(node: &Node<'_>) -> Result<i64, model::InvalidDuration> {
    match node {
        Node::Text(text) => parse_nanos(text),
        Node::Number(number) => Ok(number.as_i64().or_else(|| number.as_f64().map(|it| it as i64)).unwrap_or(0)),
        Node::Null | Node::Bool(_) | Node::List(_) | Node::Map(_) => Ok(0),
    }
}

/// Returns whether a field names the namespace or partition. Others than the default one are errors, because the request
/// would affect the wrong object.
fn is_tenancy(field: &Decoder<'_>) -> Result<bool, DecodeError> {
    let Some(unit) = TENANCY_FIELDS.into_iter().find(|unit| lenient::same_name(unit, field.name())) else {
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
    if is_tenancy(field)? { Ok(()) } else { lenient::refuse(field) }
}

/// Logs an ignored field when it is first seen. Stops at [`UNKNOWN_FIELDS_MAX`] names, which limits the memory use.
fn warn_once(field: &Decoder<'_>) -> Result<(), DecodeError> {
    static SEEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if is_tenancy(field)? || field.name().len() > UNKNOWN_FIELD_BYTES_MAX {
        return Ok(());
    }
    let mut seen = SEEN.lock().unwrap_or_else(PoisonError::into_inner);
    if seen.len() < UNKNOWN_FIELDS_MAX && !seen.contains(field.name()) {
        seen.insert(field.name().to_owned());
        drop(seen);
        tracing::warn!(field = ?field.path(), "ignored an unknown or repeated field in a request");
    }
    Ok(())
}
