//! References between objects, and the grants that permit them.

use kubernetes_catalog::mesh_index::ObjectName;
use serde::{Deserialize, Serialize};

/// API group and kind.
pub(crate) type GroupKind<'a> = (&'a str, &'a str);

/// API group of Concord's kinds.
pub(crate) const CONCORD_GROUP: &str = "concord.dev";
pub(crate) const SECRET: GroupKind<'static> = ("", "Secret");
pub(crate) const SERVICE: GroupKind<'static> = ("", "Service");

/// Reference to a parent, a backend, a certificate or parameters.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ObjectRef {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl ObjectRef {
    /// Returns the group and the kind, whose defaults depend on the place of the reference.
    pub(crate) fn kind_or<'a>(&'a self, (group, kind): GroupKind<'a>) -> GroupKind<'a> {
        (self.group.as_deref().unwrap_or(group), self.kind.as_deref().unwrap_or(kind))
    }

    /// Returns the object that the reference means in a namespace.
    pub(crate) fn target(&self, namespace: &str) -> ObjectName {
        (self.namespace.as_deref().unwrap_or(namespace).to_owned(), self.name.clone())
    }
}

/// Targets of a policy.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PolicySpec {
    pub target_refs: Vec<ObjectRef>,
    /// Only target of a `GatewayPolicy`, or of a `BackendTLSPolicy` in the version `v1alpha2`.
    pub target_ref: Option<ObjectRef>,
}

/// Spec of a `ReferenceGrant`. An unknown field could narrow the grant, and is therefore a defect.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GrantSpec {
    pub from: Vec<GrantSource>,
    pub to: Vec<GrantTarget>,
}

#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrantSource {
    pub group: String,
    pub kind: String,
    pub namespace: String,
}

#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrantTarget {
    pub group: String,
    pub kind: String,
    /// `None` for all objects of the kind.
    pub name: Option<String>,
}
