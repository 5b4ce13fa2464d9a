//! Status of the resources. Empty lists are written, so that a merge patch clears them.

use operator_api::Condition;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::gateway::{Address, RouteKind};
use super::reference::ObjectRef;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ClassStatus {
    pub conditions: Vec<Condition>,
    pub supported_features: Vec<Feature>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Feature {
    pub name: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct GatewayStatus {
    pub addresses: Vec<Address>,
    pub conditions: Vec<Condition>,
    pub listeners: Vec<ListenerStatus>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ListenerStatus {
    pub name: String,
    pub supported_kinds: Vec<RouteKind>,
    pub attached_routes: usize,
    pub conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct RouteStatus {
    pub parents: Vec<ParentEntry>,
}

/// Status of a route for one parent.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum ParentEntry {
    Own(ParentStatus),
    /// Entry of another controller, which is written back unchanged.
    Foreign(Value),
}

impl<'de> Deserialize<'de> for ParentEntry {
    fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let entry = Value::deserialize(input)?;
        Ok(if entry["controllerName"] == operator_api::gateway_api::CONTROLLER_NAME {
            Self::Own(ParentStatus::deserialize(&entry).unwrap_or_default())
        } else {
            Self::Foreign(entry)
        })
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ParentStatus {
    pub parent_ref: ObjectRef,
    pub controller_name: String,
    pub conditions: Vec<Condition>,
}
