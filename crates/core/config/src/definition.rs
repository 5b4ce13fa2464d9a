//! Service and check definitions from files, turned into the JSON of the HTTP registration.

use model::parse_nanos;
use serde_json::{Map, Value, json};

use crate::closest;
use crate::layer::{objects, type_name, whole};
use crate::schema::{Field, FieldKind, field_named};

/// Errors and warnings about definitions.
#[derive(Default)]
pub(crate) struct Diagnostics {
    /// Errors, with the path of the key.
    pub(crate) wrong: Vec<(String, String)>,
    /// Settings without effect.
    pub(crate) warnings: Vec<String>,
}

/// Turns one definition, or a list of them, into a list of registrations.
pub(crate) fn definitions(
    fields: &[Field],
    value: &Value,
    key_path: &str,
    notes: &mut Diagnostics,
) -> Value {
    let Some(found) = objects(value) else {
        notes.wrong.push((
            key_path.to_owned(),
            format!("'{key_path}' expected a map, got '{}'", type_name(value)),
        ));
        return Value::Null;
    };
    let path = |index: usize| {
        if value.is_array() { format!("{key_path}[{index}]") } else { key_path.to_owned() }
    };
    let all = found
        .iter()
        .enumerate()
        .map(|(index, object)| definition(fields, object, &path(index), notes));
    Value::Array(all.collect())
}

fn definition(
    fields: &[Field],
    object: &Map<String, Value>,
    key_path: &str,
    notes: &mut Diagnostics,
) -> Value {
    let mut done = Map::new();
    for (key, value) in object {
        let path = format!("{key_path}.{key}");
        let Some(field) = field_named(fields, key) else {
            let hint = closest(key, fields.iter().map(|field| field.name));
            let hint = hint.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
            notes.wrong.push((path.clone(), format!("invalid config key {path}{hint}")));
            continue;
        };
        match (field.kind, value) {
            (_, Value::Null) => {}
            (FieldKind::Tenancy, name) if name == "" || name == model::DEFAULT_NAMESPACE => {}
            (FieldKind::Tenancy, _) => {
                let text = format!(
                    "{path}: namespaces and partitions are a Consul Enterprise feature; remove it"
                );
                notes.wrong.push((path.clone(), text));
            }
            (FieldKind::NoEffect(reason), _) => {
                notes.warnings.push(format!("{path:?} will have no effect: {reason}"));
            }
            (FieldKind::Shell, Value::String(line)) => {
                let shell = object.get("shell").and_then(Value::as_str).unwrap_or("/bin/sh");
                done.insert(field.json.to_owned(), json!([shell, "-c", line]));
            }
            (kind, _) => {
                done.insert(field.json.to_owned(), converted(kind, value, &path, notes));
            }
        }
    }
    Value::Object(done)
}

fn converted(kind: FieldKind, value: &Value, key_path: &str, notes: &mut Diagnostics) -> Value {
    let mut refuse = |name: &str| {
        let got = type_name(value);
        let has_several = key_path.ends_with("check") && value.is_array();
        let fix =
            if has_several { "; write several checks as checks = [{...}, {...}]" } else { "" };
        let text =
            format!("'{key_path}' expected type '{name}', got unconvertible type '{got}'{fix}");
        notes.wrong.push((key_path.to_owned(), text));
        Value::Null
    };
    match kind {
        FieldKind::Bool if !value.is_boolean() => refuse("bool"),
        FieldKind::Text | FieldKind::Duration if !value.is_string() => refuse("string"),
        FieldKind::Int => whole(value).map_or_else(|| refuse("int"), Value::from),
        FieldKind::Duration => {
            let text = value.as_str().unwrap_or_default();
            if let Err(error) = parse_nanos(text) {
                notes.wrong.push((
                    key_path.to_owned(),
                    format!("{key_path}: invalid duration: {text:?}: {error}"),
                ));
            }
            value.clone()
        }
        FieldKind::TextList => match value.as_array() {
            Some(items) if items.iter().all(Value::is_string) => value.clone(),
            _ => refuse("[]string"),
        },
        FieldKind::TextMap | FieldKind::TextListMap | FieldKind::ByName(_) => {
            let Some(found) = objects(value) else { return refuse("map") };
            let mut done = Map::new();
            for (key, item) in found.into_iter().flatten() {
                done.insert(key.clone(), entry(kind, item, &format!("{key_path}[{key}]"), notes));
            }
            Value::Object(done)
        }
        FieldKind::One(fields) => match objects(value).as_deref() {
            Some([object]) => definition(fields, object, key_path, notes),
            _ => refuse("map"),
        },
        FieldKind::Many(fields) => definitions(fields, value, key_path, notes),
        FieldKind::Shell => refuse("string"),
        FieldKind::Bool
        | FieldKind::Text
        | FieldKind::Free
        | FieldKind::Tenancy
        | FieldKind::NoEffect(_) => value.clone(),
    }
}

/// Reads one entry of a map.
fn entry(kind: FieldKind, value: &Value, key_path: &str, notes: &mut Diagnostics) -> Value {
    match kind {
        FieldKind::TextListMap => converted(FieldKind::TextList, value, key_path, notes),
        FieldKind::ByName(fields) => converted(FieldKind::One(fields), value, key_path, notes),
        _ => converted(FieldKind::Text, value, key_path, notes),
    }
}
