//! Decoding of JSON requests into types of the `model` crate, according to a schema.
//!
//! The schema adds features that `serde` lacks: case-insensitive names and aliases, durations as numbers or text, and
//! the error messages of Consul. To decode another body, describe it with [`Struct`] and call [`decode`]. The values
//! get their canonical names and are then deserialized with `serde`.
//!
//! Newer clients may send fields that this server does not know, so [`decode`] ignores them and logs them once. Objects that
//! control access use [`decode_strictly`], because a lost field could grant more than was meant.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use model::parse_nanos;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::json::{Node, SyntaxError, parse};
use super::limits::{UNKNOWN_FIELD_BYTES_MAX, UNKNOWN_FIELDS_MAX};

/// Fields that every object may have, with the default name as their value.
const TENANCY_FIELDS: [&str; 2] = ["Namespace", "Partition"];

/// Schema of an object.
#[derive(Debug)]
pub struct Struct {
    /// Type name in error messages, such as `structs.RegisterRequest`. The part after the dot is used in paths; a type
    /// without a dot is not part of the path.
    pub type_name: &'static str,
    /// Fields of the object.
    pub fields: &'static [Field],
    /// True if error messages contain the path of this object instead of the path within it.
    pub opaque: bool,
    /// Function that completes the decoded object with defaults and derived fields.
    pub finish: Option<fn(&mut Map<String, Value>)>,
}

/// Field of an object.
#[derive(Debug)]
pub struct Field {
    /// Canonical name, matched case-insensitively.
    pub name: &'static str,
    /// Aliases.
    pub aliases: &'static [&'static str],
    /// Type of the value.
    pub shape: Shape,
}

/// Type of a field. `null` is always accepted and means that the field is absent.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// Text, with the type name for error messages (`string`).
    Text(&'static str),
    /// Signed integer, with its type name (`int`).
    Int(&'static str),
    /// Floating-point number.
    Float,
    /// Unsigned integer, with its type name (`uint64`).
    Uint(&'static str),
    /// Boolean.
    Bool,
    /// Duration: text such as `10s`, or a number of nanoseconds. Decoded to a number of nanoseconds; values of other
    /// types are ignored.
    Duration,
    /// List, with its type name (`[]string`).
    List(&'static str, &'static Shape),
    /// Object with arbitrary names, with its type name (`map[string]string`).
    Map(&'static str, &'static Shape),
    /// Object with a schema.
    Struct(&'static Struct),
    /// Any value.
    Any,
}

impl Shape {
    /// `string`
    pub const TEXT: Self = Self::Text("string");
    /// `[]string`
    pub const TEXTS: Self = Self::List("[]string", &Self::TEXT);
    /// `map[string]string`
    pub const TEXT_MAP: Self = Self::Map("map[string]string", &Self::TEXT);
    /// `int`
    pub const INT: Self = Self::Int("int");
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

/// Error for an invalid body. `Display` is the message for the client.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The body is not valid JSON.
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    /// The request names a namespace or partition other than the default one.
    #[error("json: unknown field \"{0}\" - {0}s are a Consul Enterprise feature")]
    Enterprise(&'static str),
    /// An object that controls access has an unknown field.
    #[error("json: unknown field {0:?}")]
    Unknown(String),
    /// A value has the wrong type.
    #[error("json: cannot unmarshal {found} into Go {field_path} of type {expected}")]
    Kind {
        /// Actual type.
        found: String,
        /// Path of the value.
        field_path: String,
        /// Expected type.
        expected: &'static str,
    },
    /// A text is not a valid duration.
    #[error(transparent)]
    Duration(#[from] model::InvalidDuration),
    /// A value matches the schema, but cannot be deserialized.
    #[error("{0}")]
    Type(#[from] serde_json::Error),
}

/// Decodes a body with a schema.
pub fn decode<T: DeserializeOwned>(body: &[u8], shape: &'static Struct) -> Result<T, DecodeError> {
    let value = FieldPath::default().object(parse(body)?, shape)?;
    Ok(serde_json::from_value(value)?)
}

/// Decodes a body with a schema. Unknown fields are errors.
pub fn decode_strictly<T: DeserializeOwned>(body: &[u8], shape: &'static Struct) -> Result<T, DecodeError> {
    let value = FieldPath { is_strict: true, ..FieldPath::default() }.object(parse(body)?, shape)?;
    Ok(serde_json::from_value(value)?)
}

/// Decodes a body that does not have to be an object. `null` is decoded as JSON's null.
pub fn decode_shape<T: DeserializeOwned>(body: &[u8], shape: &'static Shape) -> Result<T, DecodeError> {
    let value = FieldPath::default().value(parse(body)?, shape)?;
    Ok(serde_json::from_value(value.unwrap_or(Value::Null))?)
}

/// Decodes a body with any JSON value.
pub fn decode_any(body: &[u8]) -> Result<Value, DecodeError> {
    Ok(anything(parse(body)?))
}

/// Position in the body, for error messages.
#[derive(Default)]
struct FieldPath {
    /// Type name of the innermost object.
    owner: Option<&'static str>,
    path: Vec<&'static str>,
    /// True if this is inside an opaque object, in which the path does not change.
    frozen: bool,
    /// True if unknown fields are errors.
    is_strict: bool,
}

impl FieldPath {
    fn object(&mut self, node: Node<'_>, shape: &'static Struct) -> Result<Value, DecodeError> {
        let pairs = match node {
            Node::Map(pairs) => pairs,
            Node::Null => Vec::new(),
            other => return Err(self.type_error(&other, shape.type_name)),
        };
        let mut object = Map::new();
        for (name, value) in pairs {
            let Some(field) = shape.find(&name) else {
                check_tenancy(&name, &value)?;
                if self.is_strict && !TENANCY_FIELDS.iter().any(|unit| unit.eq_ignore_ascii_case(&name)) {
                    return Err(DecodeError::Unknown(name.chars().take(UNKNOWN_FIELD_BYTES_MAX).collect()));
                }
                warn_once(shape.type_name, &name);
                continue;
            };
            if let Some(value) = self.field(value, shape, field)? {
                object.insert(field.name.to_owned(), value);
            }
        }
        if let Some(finish) = shape.finish {
            finish(&mut object);
        }
        Ok(Value::Object(object))
    }

    fn field(
        &mut self,
        node: Node<'_>,
        owner: &'static Struct,
        field: &'static Field,
    ) -> Result<Option<Value>, DecodeError> {
        if self.frozen {
            return self.value(node, &field.shape);
        }
        let outer = self.owner.replace(owner.name());
        self.path.push(field.name);
        self.frozen = matches!(field.shape, Shape::Struct(shape) if shape.opaque) && matches!(node, Node::Map(_));
        let value = self.value(node, &field.shape)?;
        self.frozen = false;
        self.path.pop();
        self.owner = outer;
        Ok(value)
    }

    fn value(&mut self, node: Node<'_>, shape: &'static Shape) -> Result<Option<Value>, DecodeError> {
        Ok(Some(match (shape, node) {
            (_, Node::Null) => return Ok(None),
            (Shape::Text(_), Node::Text(text)) => Value::String(text.into_owned()),
            (Shape::Bool, Node::Bool(value)) => Value::Bool(value),
            (Shape::Int(expected), Node::Number(text)) => match text.parse::<i64>() {
                Ok(number) => number.into(),
                Err(_) => return Err(self.type_mismatch(format!("number {text}"), expected)),
            },
            (Shape::Float, Node::Number(text)) => match text.parse::<f64>() {
                Ok(number) if number.is_finite() => number.into(),
                _ => return Err(self.type_mismatch(format!("number {text}"), "float64")),
            },
            (Shape::Uint(expected), Node::Number(text)) => match text.parse::<u64>() {
                Ok(number) => number.into(),
                Err(_) => return Err(self.type_mismatch(format!("number {text}"), expected)),
            },
            (Shape::Duration, Node::Text(text)) => parse_nanos(&text)?.into(),
            (Shape::Duration, Node::Number(text)) => whole(text).into(),
            (Shape::Duration, _) => return Ok(None),
            (Shape::List(_, item), Node::List(nodes)) => {
                let mut values = Vec::with_capacity(nodes.len());
                for node in nodes {
                    values.push(self.value(node, item)?.unwrap_or_else(|| item.zero()));
                }
                Value::Array(values)
            }
            (Shape::Map(_, item), Node::Map(pairs)) => {
                let mut map = Map::new();
                for (name, node) in pairs {
                    map.insert(name.into_owned(), self.value(node, item)?.unwrap_or_else(|| item.zero()));
                }
                Value::Object(map)
            }
            (Shape::Struct(shape), node) => self.object(node, shape)?,
            (Shape::Any, node) => anything(node),
            (shape, other) => return Err(self.type_error(&other, shape.type_name())),
        }))
    }

    fn type_error(&self, node: &Node<'_>, expected: &'static str) -> DecodeError {
        let found = match node {
            Node::Null => "null",
            Node::Bool(_) => "bool",
            Node::Number(_) => "number",
            Node::Text(_) => "string",
            Node::List(_) => "array",
            Node::Map(_) => "object",
        };
        self.type_mismatch(found.to_owned(), expected)
    }

    fn type_mismatch(&self, found: String, expected: &'static str) -> DecodeError {
        let field_path = match self.owner {
            Some(owner) => format!("struct field {owner}.{}", self.path.join(".")),
            None => "value".to_owned(),
        };
        DecodeError::Kind { found, field_path, expected }
    }
}

/// Rejects namespaces and partitions other than the default one, because the request would affect the wrong object.
fn check_tenancy(name: &str, value: &Node<'_>) -> Result<(), DecodeError> {
    let Some(unit) = TENANCY_FIELDS.into_iter().find(|unit| unit.eq_ignore_ascii_case(name)) else {
        return Ok(());
    };
    match value {
        Node::Null => Ok(()),
        Node::Text(text) if is_default_tenancy(text) => Ok(()),
        _ => Err(DecodeError::Enterprise(unit)),
    }
}

/// Returns whether this is the default namespace or partition.
#[must_use]
pub fn is_default_tenancy(name: &str) -> bool {
    name.is_empty() || name.eq_ignore_ascii_case("default")
}

/// Logs an ignored field when it is first seen. Stops at [`UNKNOWN_FIELDS_MAX`] names, which limits the memory use.
fn warn_once(object: &'static str, field: &str) {
    static SEEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if field.len() > UNKNOWN_FIELD_BYTES_MAX || TENANCY_FIELDS.contains(&field) {
        return;
    }
    let mut seen = SEEN.lock().unwrap_or_else(PoisonError::into_inner);
    if seen.len() < UNKNOWN_FIELDS_MAX && !seen.contains(field) {
        seen.insert(field.to_owned());
        drop(seen);
        tracing::warn!(field = ?field, object, "ignored an unknown field in a request");
    }
}

impl Struct {
    fn find(&'static self, name: &str) -> Option<&'static Field> {
        let is_exact = |field: &&Field| field.name == name || field.aliases.contains(&name);
        let is_like = |field: &&Field| {
            field.name.eq_ignore_ascii_case(name) || field.aliases.iter().any(|alias| alias.eq_ignore_ascii_case(name))
        };
        self.fields.iter().find(is_exact).or_else(|| self.fields.iter().find(is_like))
    }

    fn name(&self) -> &'static str {
        if self.type_name.starts_with("struct ") {
            return "";
        }
        self.type_name.rsplit_once('.').map_or("", |(_, name)| name)
    }
}

impl Shape {
    fn type_name(&self) -> &'static str {
        match self {
            Self::Float => "float64",
            Self::Text(name) | Self::Int(name) | Self::Uint(name) | Self::List(name, _) | Self::Map(name, _) => name,
            Self::Bool => "bool",
            Self::Duration => "time.Duration",
            Self::Struct(shape) => shape.type_name,
            Self::Any => "interface {}",
        }
    }

    /// Returns the value of `null` in a list or map.
    fn zero(&self) -> Value {
        match self {
            Self::Text(_) => Value::String(String::new()),
            Self::Int(_) | Self::Uint(_) | Self::Float | Self::Duration => 0.into(),
            Self::Bool => false.into(),
            Self::List(..) => Value::Array(Vec::new()),
            Self::Map(..) | Self::Struct(_) => Value::Object(Map::new()),
            Self::Any => Value::Null,
        }
    }
}

fn anything(node: Node<'_>) -> Value {
    match node {
        Node::Null => Value::Null,
        Node::Bool(value) => value.into(),
        Node::Number(text) => match text.parse::<i64>() {
            Ok(number) => number.into(),
            Err(_) => text.parse::<f64>().map_or(Value::Null, Value::from),
        },
        Node::Text(text) => text.into_owned().into(),
        Node::List(nodes) => nodes.into_iter().map(anything).collect(),
        Node::Map(pairs) => {
            Value::Object(pairs.into_iter().map(|(name, node)| (name.into_owned(), anything(node))).collect())
        }
    }
}

/// Parses a number of nanoseconds; fractions are truncated.
fn whole(text: &str) -> i64 {
    text.parse::<i64>().unwrap_or_else(|_| text.parse::<f64>().map_or(0, |number| number as i64))
}
