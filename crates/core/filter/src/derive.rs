//! Derivation of selectors from the JSON schema of a type.

use schemars::JsonSchema;
use serde_json::Value;

use crate::schema::{Kind, Schema};

/// Fields that filters cannot select, as in Consul: indexes, definitions and free-form values.
const NOT_SELECTABLE: [&str; 9] = [
    "AccessLogs",
    "CentrallyConfigured",
    "Config",
    "CreateIndex",
    "Definition",
    "EnvoyExtensions",
    "ModifyIndex",
    "PeerMeta",
    "SidecarService",
];

/// Returns the selectors of a struct. Their memory is never freed, so call it once.
pub(crate) fn schema_of<T: JsonSchema>() -> Schema {
    leak(fields_of::<T>())
}

/// Returns the selectable fields of a struct.
pub(crate) fn fields_of<T: JsonSchema>() -> Vec<(String, Kind)> {
    let root = schemars::schema_for!(T);
    fields(root.as_value(), root.as_value())
}

/// Returns a schema that lives as long as the program.
pub(crate) fn leak(fields: impl IntoIterator<Item = (String, Kind)>) -> Schema {
    Schema(fields.into_iter().map(|(name, kind)| (&*name.leak(), kind)).collect::<Vec<_>>().leak())
}

fn fields(root: &Value, of_struct: &Value) -> Vec<(String, Kind)> {
    let all = of_struct["properties"].as_object().into_iter().flatten();
    all.filter(|(name, _)| !NOT_SELECTABLE.contains(&name.as_str()))
        .filter_map(|(name, field)| Some((name.clone(), kind(root, field)?)))
        .collect()
}

/// Returns the type of a field; `None` if filters cannot compare it.
fn kind(root: &Value, field: &Value) -> Option<Kind> {
    if let Some(reference) = field["$ref"].as_str() {
        return kind(root, root.pointer(reference.strip_prefix('#')?)?);
    }
    // The other alternatives are null, or further values of an enum.
    if let Some(alternatives) = field.get("anyOf").or(field.get("oneOf")) {
        return kind(root, &alternatives[0]);
    }
    Some(match field["type"].as_str().or(field["type"][0].as_str())? {
        "string" => Kind::Text,
        "integer" => Kind::Int,
        "boolean" => Kind::Bool,
        "array" => match kind(root, &field["items"])? {
            Kind::Text => Kind::Texts,
            Kind::Struct(schema) => Kind::List(schema),
            _ => return None,
        },
        "object" if field.get("properties").is_some() => {
            Kind::Struct(Box::leak(Box::new(leak(fields(root, field)))))
        }
        "object" => Kind::Map(Box::leak(Box::new(kind(root, &field["additionalProperties"])?))),
        _ => return None,
    })
}
