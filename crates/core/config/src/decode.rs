//! Decodes the values in a file to the types of the schema, with the rules of [`lenient`]. Service
//! and check definitions become the JSON of the HTTP registration.

use std::collections::BTreeMap;

use lenient::{Decoder, Error, Node, closest, same_name};
use model::parse_nanos;
use serde_json::{Map, Value, json};

use crate::schema::{Field, FieldKind, Kind, field_named};

/// Errors and warnings about a value. Decoding continues after an error, so that one run reports
/// all of them.
#[derive(Default)]
pub(crate) struct Diagnostics {
    /// Errors, with the path of the key.
    pub(crate) wrong: Vec<(String, String)>,
    /// Settings without effect.
    pub(crate) warnings: Vec<String>,
}

impl Diagnostics {
    /// Returns a decoded value, or records its error and returns null.
    fn keep(&mut self, given: &Decoder<'_>, decoded: Result<Value, Error>) -> Value {
        decoded.unwrap_or_else(|error| {
            self.wrong.push((given.path(), error.to_string()));
            Value::Null
        })
    }
}

/// Decodes the value of a setting.
pub(crate) fn setting_value(kind: Kind, given: Decoder<'_>, notes: &mut Diagnostics) -> Value {
    let decoded = match kind {
        Kind::Bool => given.decode::<bool>().map(Value::from),
        Kind::Int => given.decode::<i64>().map(Value::from),
        Kind::Float => given.decode::<f64>().map(Value::from),
        Kind::Text | Kind::Duration => given.decode::<String>().map(Value::from),
        Kind::TextList => given.decode::<Vec<String>>().map(Value::from),
        Kind::TextMap | Kind::DurationMap => {
            given.decode::<BTreeMap<String, String>>().map(Value::from_iter)
        }
        Kind::Definitions(fields) => definitions(fields, given, notes),
        Kind::Any => given.decode(),
    };
    notes.keep(&given, decoded)
}

/// Returns the error for an unknown key, with the most similar of the `known` names.
pub(crate) fn unknown_key(path: &str, known: impl Iterator<Item = &'static str>) -> String {
    match closest(path.rsplit('.').next().unwrap_or(path), known) {
        Some(name) => format!("invalid config key {path}; did you mean {name:?}?"),
        None => format!("invalid config key {path}"),
    }
}

/// Returns the error for a key that has different values in two spellings.
pub(crate) fn two_spellings(one: &str, other: &str) -> String {
    format!("{one} and {other} are the same key with different values; remove one of them")
}

/// Turns one definition, or a list of them, into a list of registrations.
fn definitions(
    fields: &[Field],
    given: Decoder<'_>,
    notes: &mut Diagnostics,
) -> Result<Value, Error> {
    match given.node() {
        Node::List(_) => given.items()?.map(|item| definition(fields, item, notes)).collect(),
        _ => Ok(vec![definition(fields, given, notes)?].into()),
    }
}

fn definition(
    fields: &[Field],
    given: Decoder<'_>,
    notes: &mut Diagnostics,
) -> Result<Value, Error> {
    // Merged blocks would lose all but the last value of each field.
    if matches!(given.node(), Node::List(blocks) if blocks.len() != 1) {
        let is_check = same_name(given.name(), "check");
        let fix = if is_check { "; write several checks as checks = [{...}, {...}]" } else { "" };
        return Err(given.error(format!("expected one block, found a list{fix}")));
    }
    let mut done = Map::new();
    for entry in given.entries()? {
        let mut earlier = given.entries()?.take_while(|it| it.name() != entry.name());
        let differs = |it: &Decoder<'_>| it.node() != entry.node() && *it.node() != Node::Null;
        if let Some(other) = earlier.find(|it| same_name(it.name(), entry.name()) && differs(it)) {
            notes.wrong.push((entry.path(), two_spellings(&other.path(), &entry.path())));
        }
        match field_named(fields, entry.name()) {
            Some(_) if *entry.node() == Node::Null => {}
            Some(field) => {
                let decoded = field_value(field.kind, entry, given, notes);
                let value = notes.keep(&entry, decoded);
                done.extend((!value.is_null()).then(|| (field.json.to_owned(), value)));
            }
            None => {
                let text = unknown_key(&entry.path(), fields.iter().map(|field| field.name));
                notes.wrong.push((entry.path(), text));
            }
        }
    }
    for field in fields.iter().filter(|field| matches!(field.kind, FieldKind::Weight)) {
        done.entry(field.json).or_insert(1.into());
    }
    Ok(Value::Object(done))
}

fn without_lists_of_one(value: Value) -> Value {
    match value {
        Value::Array(mut items) if items.len() == 1 => without_lists_of_one(items.remove(0)),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, without_lists_of_one(value))).collect()
        }
        other => other,
    }
}

/// Decodes a field of the definition `parent`; null if the registration has no such field.
fn field_value(
    kind: FieldKind,
    given: Decoder<'_>,
    parent: Decoder<'_>,
    notes: &mut Diagnostics,
) -> Result<Value, Error> {
    Ok(match kind {
        FieldKind::Bool => setting_value(Kind::Bool, given, notes),
        FieldKind::Int | FieldKind::Weight => setting_value(Kind::Int, given, notes),
        FieldKind::Text => setting_value(Kind::Text, given, notes),
        FieldKind::TextList => setting_value(Kind::TextList, given, notes),
        FieldKind::TextMap => setting_value(Kind::TextMap, given, notes),
        FieldKind::TextListMap => json!(given.decode::<BTreeMap<String, Vec<String>>>()?),
        FieldKind::Free => match given.decode::<Value>()? {
            Value::Array(mut blocks) if matches!(blocks[..], [Value::Object(_)]) => {
                blocks.remove(0)
            }
            other => other,
        },
        FieldKind::Opaque => without_lists_of_one(given.decode()?),
        FieldKind::Duration => {
            let text: String = given.decode()?;
            parse_nanos(&text)
                .map_err(|error| given.error(format!("invalid duration: {text:?}: {error}")))?;
            text.into()
        }
        FieldKind::One(fields) => definition(fields, given, notes)?,
        FieldKind::Many(fields) => definitions(fields, given, notes)?,
        FieldKind::ByName(fields) => {
            // This refuses a name that several blocks have.
            given.decode::<BTreeMap<String, Value>>()?;
            given
                .entries()?
                .map(|entry| Ok((entry.name().to_owned(), definition(fields, entry, notes)?)))
                .collect::<Result<_, Error>>()?
        }
        FieldKind::Shell => {
            let shell = parent.entries()?.find(|entry| same_name(entry.name(), "shell"));
            let shell = shell.and_then(|shell| shell.decode::<Option<String>>().ok()?);
            json!([shell.as_deref().unwrap_or("/bin/sh"), "-c", given.decode::<String>()?])
        }
        FieldKind::Tenancy => match given.decode::<String>()?.as_str() {
            "" | model::DEFAULT_NAMESPACE => Value::Null,
            _ => {
                let reason = "namespaces and partitions are a Consul Enterprise feature; remove it";
                return Err(given.error(reason));
            }
        },
        FieldKind::Unsupported(fields) => {
            definition(fields, given, notes)?;
            Value::Null
        }
        FieldKind::Refused(reason) => {
            return Err(given.error(format!("not supported: {reason}; remove it")));
        }
        FieldKind::NoEffect(reason) => {
            notes.warnings.push(format!("{:?} will have no effect: {reason}", given.path()));
            Value::Null
        }
    })
}
