//! `ConsulExternalService`: an instance without an agent, whose check the servers run.

use kube::ResourceExt as _;
use model::reserved;
use operator_api::ConsulExternalService;

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::Input;
use crate::objects::{DesiredState, external};

impl DesiredObject for ConsulExternalService {
    common_parts!();

    fn validate(&self) -> Result<(), SpecError> {
        let name = Some(&self.spec.service).filter(|name| reserved::is_service_name(name));
        let key = self.spec.meta.keys().find(|key| reserved::is_concord_key(key));
        name.or(key).map_or(Ok(()), |name| Err(SpecError::ReservedName(name.clone())))
    }

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
        Ok(external::desired(&self.namespace().unwrap_or_default(), &self.name_any(), &self.spec))
    }
}
