//! Checks that decide the health of a service instance.

use std::borrow::Cow;
use std::iter::Chain;
use std::slice::Iter;
use std::sync::Arc;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::HealthCheck;

/// List of checks that several rows can share.
pub type CheckList = Arc<[Arc<HealthCheck>]>;

/// Checks of a node, followed by the checks of one of its instances. It is encoded as one list.
///
/// All instances of a node share the first part, and a clone copies neither part, so memory does
/// not grow with the product of instances and node checks.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "Vec<Arc<HealthCheck>>")]
pub struct InstanceChecks {
    shared: CheckList,
    own: CheckList,
}

impl InstanceChecks {
    /// Joins the checks of a node and of an instance.
    #[must_use]
    pub fn new(shared: CheckList, own: CheckList) -> Self {
        Self { shared, own }
    }

    /// Returns the first list that [`Self::new`] was given.
    #[must_use]
    pub fn shared(&self) -> &CheckList {
        &self.shared
    }

    /// Returns the second list that [`Self::new`] was given.
    #[must_use]
    pub fn own(&self) -> &CheckList {
        &self.own
    }

    /// Returns all checks in their order.
    pub fn iter(&self) -> <&Self as IntoIterator>::IntoIter {
        self.shared.iter().chain(self.own.iter())
    }

    /// Returns the number of checks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.len() + self.own.len()
    }

    /// Returns whether there is no check.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<'a> IntoIterator for &'a InstanceChecks {
    type Item = &'a Arc<HealthCheck>;
    type IntoIter = Chain<Iter<'a, Arc<HealthCheck>>, Iter<'a, Arc<HealthCheck>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl From<Vec<Arc<HealthCheck>>> for InstanceChecks {
    fn from(checks: Vec<Arc<HealthCheck>>) -> Self {
        Self::from_iter(checks)
    }
}

impl FromIterator<Arc<HealthCheck>> for InstanceChecks {
    fn from_iter<T: IntoIterator<Item = Arc<HealthCheck>>>(checks: T) -> Self {
        Self::new(CheckList::default(), checks.into_iter().collect())
    }
}

impl PartialEq for InstanceChecks {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other)
    }
}

impl Serialize for InstanceChecks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len()))?;
        self.iter().try_for_each(|check| list.serialize_element(check))?;
        list.end()
    }
}

impl JsonSchema for InstanceChecks {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        Vec::<HealthCheck>::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Vec::<HealthCheck>::json_schema(generator)
    }
}
