//! Lengths of time as Kubernetes users write them: `90s`, `15m`, `2160h`.

use std::borrow::Cow;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// Duration.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Span(pub String);

impl Span {
    /// Creates a duration from a valid text.
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// Returns the duration, or zero for a text that the API server would have rejected.
    pub fn get(&self) -> Duration {
        model::parse_duration(&self.0).unwrap_or_default()
    }

    /// Returns the duration in whole seconds.
    pub fn seconds(&self) -> i64 {
        i64::try_from(self.get().as_secs()).unwrap_or(i64::MAX)
    }
}

impl JsonSchema for Span {
    fn schema_name() -> Cow<'static, str> {
        "Span".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": r"^([0-9]{1,7}(ms|s|m|h))+$", "maxLength": 32})
    }
}
