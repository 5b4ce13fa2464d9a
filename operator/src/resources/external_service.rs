//! `ConsulExternalService`: an instance without an agent, whose check the servers run.

use kube::ResourceExt as _;
use operator_api::ConsulExternalService;

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::Input;
use crate::objects::{DesiredState, external};

impl DesiredObject for ConsulExternalService {
    common_parts!();

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
        Ok(external::desired(&self.namespace().unwrap_or_default(), &self.name_any(), &self.spec))
    }
}
