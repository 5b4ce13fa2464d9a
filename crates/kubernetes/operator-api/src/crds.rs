//! Custom resource definitions for Kubernetes, generated from the Rust types.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON,
};
use kube::CustomResourceExt;

use crate::backup::{ConsulBackup, ConsulBackupSchedule, ConsulRestore};
use crate::catalog_sync::ConsulCatalogSync;
use crate::operation::ConsulOperation;
use crate::{
    ConsulACLAuthMethod, ConsulACLBindingRule, ConsulACLPolicy, ConsulACLRole, ConsulACLToken,
    ConsulCluster, ConsulClusterSpec, ConsulConfigEntry, ConsulExternalService, ConsulIntention,
    ConsulKV, ConsulPeering,
};

/// Returns all definitions in the order to apply them.
pub fn all() -> Vec<CustomResourceDefinition> {
    std::iter::once(consul_cluster()).chain(other_definitions()).collect()
}

/// Returns the definitions of all resources except `ConsulCluster`, sorted by name.
#[must_use]
pub fn other_definitions() -> Vec<CustomResourceDefinition> {
    vec![
        ConsulACLAuthMethod::crd(),
        ConsulACLBindingRule::crd(),
        ConsulACLPolicy::crd(),
        ConsulACLRole::crd(),
        ConsulACLToken::crd(),
        ConsulBackup::crd(),
        ConsulBackupSchedule::crd(),
        ConsulCatalogSync::crd(),
        ConsulConfigEntry::crd(),
        ConsulExternalService::crd(),
        ConsulIntention::crd(),
        ConsulKV::crd(),
        ConsulOperation::crd(),
        ConsulPeering::crd(),
        ConsulRestore::crd(),
    ]
}

/// Returns the definition of `ConsulCluster`.
///
/// # Panics
/// Panics when the derived schema has no root object, which is a bug in this crate and detected by
/// its tests.
pub fn consul_cluster() -> CustomResourceDefinition {
    let mut crd = ConsulCluster::crd();
    let schema = crd
        .spec
        .versions
        .first_mut()
        .and_then(|version| version.schema.as_mut())
        .and_then(|schema| schema.open_api_v3_schema.as_mut())
        .expect("a derived definition has one version with a schema");
    // `spec` is optional: every field has a default.
    schema.required = None;
    let spec = schema.properties.as_mut().and_then(|properties| properties.get_mut("spec"));
    let spec = spec.expect("a derived definition has a spec");
    // The complete default instead of an empty object, because validation rules are evaluated on
    // the default as written here.
    spec.default = serde_json::to_value(ConsulClusterSpec::default()).ok().map(JSON);
    crd
}
