//! `ConsulConfigEntry`: a config entry of any kind.

use operator_api::ConsulConfigEntry;
use operator_objects::objects::{DesiredState, ObjectLocation};
use serde_json::Value;

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::Input;

impl DesiredObject for ConsulConfigEntry {
    const HAS_EFFECT: bool = true;

    common_parts!();

    fn cluster_namespace(&self) -> Option<&str> {
        self.spec.cluster.namespace.as_deref()
    }

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
        let spec = &self.spec;
        let mut body = spec.entry.0.clone();
        for (field, value) in [("Kind", &spec.kind), ("Name", &spec.name)] {
            if body.keys().any(|key| key.eq_ignore_ascii_case(field)) {
                return Err(SpecError::RepeatedField { field });
            }
            body.insert(field.to_owned(), value.as_str().into());
        }
        let location = ObjectLocation::Entry { kind: spec.kind.clone(), name: spec.name.clone() };
        Ok(DesiredState::document(location, Value::Object(body)))
    }
}
