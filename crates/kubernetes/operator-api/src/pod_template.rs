//! `podTemplate`: any change to a pod, merged into what the operator builds.
//!
//! Objects are merged field by field; a list whose items have names (containers, volumes,
//! variables) is merged by name; any other list is replaced. `null` removes a field.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Partial pod template with `metadata` and `spec`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(transparent)]
pub struct PodTemplate(pub Map<String, Value>);

impl PodTemplate {
    /// Reports whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the template with the changes applied.
    pub fn apply(&self, template: &mut Value) {
        merge(template, &Value::Object(self.0.clone()));
    }
}

impl JsonSchema for PodTemplate {
    fn schema_name() -> Cow<'static, str> {
        "PodTemplate".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object",
            "properties": {
                "metadata": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                "spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
            },
        })
    }
}

fn merge(base: &mut Value, change: &Value) {
    match (base, change) {
        (Value::Object(base), Value::Object(change)) => {
            for (key, value) in change {
                if value.is_null() {
                    base.remove(key);
                } else {
                    merge(base.entry(key.clone()).or_insert(Value::Null), value);
                }
            }
        }
        (Value::Array(base), Value::Array(change))
            if change.iter().chain(&*base).all(|item| item["name"].is_string()) =>
        {
            for item in change {
                match base.iter_mut().find(|old| old["name"] == item["name"]) {
                    Some(old) => merge(old, item),
                    None => base.push(item.clone()),
                }
            }
        }
        (base, change) => *base = change.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lists_with_names_are_merged_by_name() {
        let mut template = json!({"spec": {
            "containers": [{"name": "consul", "image": "a", "env": [{"name": "A", "value": "1"}]}],
            "tolerations": [{"key": "old"}],
            "terminationGracePeriodSeconds": 30,
        }});
        let change = json!({"spec": {
            "containers": [{"name": "consul", "env": [{"name": "B", "value": "2"}]}, {"name": "sidecar", "image": "b"}],
            "tolerations": [{"key": "new"}],
            "terminationGracePeriodSeconds": null,
            "priorityClassName": "high",
        }});
        let Value::Object(change) = change else { panic!("an object") };
        PodTemplate(change).apply(&mut template);
        let wanted = json!({"spec": {
            "containers": [
                {"name": "consul", "image": "a", "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]},
                {"name": "sidecar", "image": "b"},
            ],
            "tolerations": [{"key": "new"}],
            "priorityClassName": "high",
        }});
        assert_eq!(template, wanted);
    }
}
