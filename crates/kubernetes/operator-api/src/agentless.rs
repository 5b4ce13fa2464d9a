//! Settings of a cluster for services without an agent.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ObjectMeta;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ConsulClusterSpec;

/// Annotation of the servers' StatefulSet and claims with the defaults that the cluster got at its
/// creation.
const DEFAULTS_ANNOTATION: &str = "concord.dev/agentless-defaults";

/// Services without an agent.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Agentless {
    /// Stores the registrations that reach a server in the cluster, so that applications can use the
    /// Service. Unset, it is on unless an earlier operator has created the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_services: Option<bool>,
    /// Lets the servers run the checks of external nodes, such as nodes of `ConsulExternalService`.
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

    /// Returns the defaults that a cluster got at its creation; `None` if it is new. The claims keep
    /// them while the StatefulSet is replaced. Without an annotation, all is off.
    #[must_use]
    pub fn stored(servers: Option<&StatefulSet>, claims: &[PersistentVolumeClaim]) -> Option<Self> {
        let of = |metadata: &ObjectMeta| {
            serde_json::from_str(metadata.annotations.as_ref()?.get(DEFAULTS_ANNOTATION)?).ok()
        };
        let found = match servers {
            Some(set) => of(&set.metadata),
            None if claims.is_empty() => return None,
            None => claims.iter().find_map(|claim| of(&claim.metadata)),
        };
        Some(found.unwrap_or_default())
    }

    /// Stores these defaults in a StatefulSet and in the claims that it creates.
    pub fn store(self, servers: &mut StatefulSet) {
        let entry = (DEFAULTS_ANNOTATION.to_owned(), serde_json::json!(self).to_string());
        let claims =
            servers.spec.iter_mut().flat_map(|it| &mut it.volume_claim_templates).flatten();
        let all = claims.map(|claim| &mut claim.metadata).chain([&mut servers.metadata]);
        for metadata in all.filter(|_| self != Self::default()) {
            metadata.annotations.get_or_insert_default().extend([entry.clone()]);
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_outlive_the_stateful_set() {
        for defaults in [Agentless::default(), Agentless::for_new(&ConsulClusterSpec::default())] {
            let spec =
                serde_json::json!({"selector": {}, "template": {}, "volumeClaimTemplates": [{}]});
            let mut set = StatefulSet {
                spec: serde_json::from_value(spec).unwrap(),
                ..StatefulSet::default()
            };
            defaults.store(&mut set);
            assert_eq!(Agentless::stored(Some(&set), &[]), Some(defaults));
            let claims = set.spec.unwrap().volume_claim_templates.unwrap();
            assert_eq!(Agentless::stored(None, &claims), Some(defaults));
        }
        assert_eq!(Agentless::stored(None, &[]), None);
    }
}
