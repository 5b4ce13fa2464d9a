//! `ConsulKV`: a key in the KV store, with its value in the spec, in a Secret or in a ConfigMap.

use operator_api::ConsulKV;

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::{Input, Prerequisite};
use crate::objects::DesiredState;

impl DesiredObject for ConsulKV {
    common_parts!();

    fn need(&self) -> Prerequisite {
        self.spec.value_from.clone().map_or(Prerequisite::Nothing, Prerequisite::Value)
    }

    fn desired(&self, input: &Input) -> Result<DesiredState, SpecError> {
        let value = match input {
            Input::Value(bytes) => bytes.clone(),
            _ => self.spec.value.clone().unwrap_or_default().into_bytes(),
        };
        Ok(DesiredState::value(&self.spec.key, value, self.spec.flags.unsigned_abs()))
    }
}
