//! `ConsulExternalService`: an instance without an agent, whose check the servers run.

use consul_objects::{DesiredState, external};
use kube::ResourceExt as _;
use operator_api::ConsulExternalService;

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::Input;

impl DesiredObject for ConsulExternalService {
    common_parts!();

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
        Ok(external::desired(&self.namespace().unwrap_or_default(), &self.name_any(), &self.spec))
    }
}
