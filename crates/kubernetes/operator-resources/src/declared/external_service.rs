//! `ConsulExternalService`: an instance without an agent, whose check the servers run.

use kube::ResourceExt as _;
use model::reserved;
use operator_api::ConsulExternalService;
use operator_objects::objects::qualify::TeamScope;
use operator_objects::objects::{DesiredState, external};

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::Input;

impl DesiredObject for ConsulExternalService {
    common_parts!();

    fn cluster_namespace(&self) -> Option<&str> {
        self.spec.cluster.namespace.as_deref()
    }

    fn validate(&self) -> Result<(), SpecError> {
        let name = Some(&self.spec.service).filter(|name| reserved::is_service_name(name));
        let key = self.spec.meta.keys().find(|key| reserved::is_concord_key(key));
        name.or(key).map_or(Ok(()), |name| Err(SpecError::ReservedName(name.clone())))
    }

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
        Ok(external::desired(&self.namespace().unwrap_or_default(), &self.name_any(), &self.spec))
    }

    fn for_team(&self, input: &Input, team: TeamScope<'_>) -> Result<DesiredState, SpecError> {
        let refusal = |what, name| SpecError::NotForTeams(format!("the {what} {name:?}"));
        let spec = &self.spec;
        if let Some(key) = spec.meta.keys().find(|key| reserved::is_meta_key(key)) {
            return Err(refusal("reserved metadata key", key));
        }
        let service = team.own_service(&spec.service);
        let mut own = self.clone();
        own.spec.service =
            service.ok_or_else(|| refusal("foreign or shared service", &spec.service))?;
        own.desired(input)
    }
}
