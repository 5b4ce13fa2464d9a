//! Filtering of JSON values in the format of the HTTP API, both as whole rows and as parts of rows.

use serde_json::Value;

use crate::evaluate::{Leaf, Row};
use crate::schema::{Kind, Schema};

/// JSON object with its schema.
#[derive(Clone, Copy, Debug)]
pub struct JsonRow<'a> {
    /// JSON object.
    pub value: &'a Value,
    /// Schema of the object.
    pub schema: &'static Schema,
}

impl Row for JsonRow<'_> {
    fn any(&self, path: &[String], test: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
        any_json(Some(self.value), &Kind::Struct(self.schema), path, test)
    }
}

/// Implements [`Row::any`] for JSON inside a row. JSON omits zero values, so an absent field of a
/// structure has the zero value of its type. Only an absent map key is missing.
pub fn any_json(
    value: Option<&Value>,
    kind: &Kind,
    path: &[String],
    test: &mut dyn FnMut(Leaf<'_>) -> bool,
) -> bool {
    match (kind, path.split_first()) {
        (_, None) => test_leaf(value, kind, test),
        (Kind::Struct(schema), Some((step, rest))) => match schema.field(step) {
            Some(kind) => any_json(value.and_then(|fields| fields.get(step)), kind, rest, test),
            None => test(Leaf::Missing),
        },
        (Kind::Map(kind), Some((step, rest))) => match value.and_then(|fields| fields.get(step)) {
            Some(value) => any_json(Some(value), kind, rest, test),
            None => test(Leaf::Missing),
        },
        (Kind::List(schema), Some(_)) => value.and_then(Value::as_array).is_some_and(|items| {
            items.iter().any(|item| any_json(Some(item), &Kind::Struct(schema), path, test))
        }),
        (Kind::Text | Kind::Int | Kind::Bool | Kind::Texts, Some(_)) => test(Leaf::Missing),
    }
}

fn test_leaf(value: Option<&Value>, kind: &Kind, test: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
    match kind {
        Kind::Text => test(Leaf::Text(value.and_then(Value::as_str).unwrap_or_default())),
        Kind::Int => test(Leaf::Int(value.and_then(Value::as_i64).unwrap_or_default())),
        Kind::Bool => test(Leaf::Bool(value.and_then(Value::as_bool).unwrap_or_default())),
        Kind::Map(_) | Kind::Struct(_) => {
            let fields = value.and_then(Value::as_object);
            let has = |key: &str| fields.is_some_and(|fields| fields.contains_key(key));
            test(Leaf::Collection { length: fields.map_or(0, serde_json::Map::len), has: &has })
        }
        Kind::Texts | Kind::List(_) => {
            let items = value.and_then(Value::as_array);
            let has = |key: &str| {
                items.is_some_and(|items| items.iter().any(|item| item.as_str() == Some(key)))
            };
            test(Leaf::Collection { length: items.map_or(0, Vec::len), has: &has })
        }
    }
}
