//! Validation rules in CEL, as the schema of a resource contains them.

/// Validation rules of a schema, from expressions and messages. `self` is the object that the
/// schema describes.
pub fn rules(rules: &[(&str, &str)]) -> serde_json::Value {
    rules
        .iter()
        .map(|(rule, message)| serde_json::json!({"rule": rule, "message": message}))
        .collect()
}
