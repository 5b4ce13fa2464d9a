//! `ConsulIntention`: an intention, which allows or denies connections between services.

use model::Json;
use operator_api::ConsulIntention;
use operator_api::intention::Permission;
use operator_objects::objects::{DesiredState, ObjectLocation};
use serde_json::json;

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::Input;

impl DesiredObject for ConsulIntention {
    const HAS_EFFECT: bool = true;

    common_parts!();

    fn cluster_namespace(&self) -> Option<&str> {
        self.spec.cluster.namespace.as_deref()
    }

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
        let spec = &self.spec;
        let location = ObjectLocation::Intention {
            source: spec.source.clone(),
            destination: spec.destination.clone(),
        };
        let permissions: Vec<Json> = spec.permissions.iter().map(Permission::document).collect();
        let permissions = (!permissions.is_empty()).then_some(permissions);
        let body = json!({
            "SourceName": spec.source,
            "DestinationName": spec.destination,
            "SourceType": "consul",
            "Action": spec.action,
            "Permissions": permissions,
            "DryRun": spec.dry_run,
            "Description": spec.description,
        });
        Ok(DesiredState::document(location, body))
    }
}
