//! `ConsulKV`: a key in the KV store, with its value in the spec, in a Secret or in a ConfigMap.

use operator_api::ConsulKV;
use operator_objects::objects::DesiredState;
use operator_objects::objects::qualify::TeamScope;

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::{Input, Prerequisite};

impl DesiredObject for ConsulKV {
    common_parts!();

    fn cluster_namespace(&self) -> Option<&str> {
        self.spec.cluster.namespace.as_deref()
    }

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

    fn for_team(&self, input: &Input, team: TeamScope<'_>) -> Result<DesiredState, SpecError> {
        // A key is a part of a URL, in which these segments can leave the prefix.
        if self.spec.key.split('/').any(|segment| [".", ".."].contains(&segment)) {
            return Err(SpecError::NotForTeams("`.` or `..` in spec.key".to_owned()));
        }
        Ok(team.qualify(self.desired(input)?)?)
    }
}
