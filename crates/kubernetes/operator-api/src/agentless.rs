//! Settings of a cluster for services without an agent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ConsulClusterSpec;

/// Annotation of the servers' StatefulSet with the defaults that the cluster got at its creation.
pub const DEFAULTS_ANNOTATION: &str = "concord.dev/agentless-defaults";

/// Services without an agent.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Agentless {
    /// Stores the registrations that reach a server in the cluster, so that applications can use the
    /// Service. Unset, it is on unless an earlier operator has created the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_services: Option<bool>,
    /// Lets the servers run the checks of external nodes, such as those of `ConsulExternalService`.
    /// Unset, it is on unless an earlier operator has created the cluster, or it began with a migration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_checks: Option<bool>,
}

impl Agentless {
    /// Returns the defaults of a new cluster. Consul can have stored checks that never ran.
    #[must_use]
    pub fn for_new(spec: &ConsulClusterSpec) -> Self {
        Self { shared_services: Some(true), external_checks: Some(spec.migration.is_none()) }
    }

    /// Returns the defaults in the value of [`DEFAULTS_ANNOTATION`]. Without one, all is off.
    #[must_use]
    pub fn of_annotation(value: Option<&String>) -> Self {
        value.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Returns these settings as the entry for [`DEFAULTS_ANNOTATION`]; `None` if all are unset.
    #[must_use]
    pub fn annotation(self) -> Option<(String, String)> {
        let value = serde_json::json!(self).to_string();
        (self != Self::default()).then(|| (DEFAULTS_ANNOTATION.to_owned(), value))
    }

    /// Fills the unset fields from defaults.
    #[must_use]
    pub fn or(self, defaults: Self) -> Self {
        Self {
            shared_services: self.shared_services.or(defaults.shared_services),
            external_checks: self.external_checks.or(defaults.external_checks),
        }
    }

    /// Returns the sections of the agent's settings that are to be enabled.
    pub fn sections(self) -> impl Iterator<Item = &'static str> {
        [("shared_services", self.shared_services), ("external_checks", self.external_checks)]
            .into_iter()
            .filter_map(|(section, is_on)| (is_on == Some(true)).then_some(section))
    }
}
