//! Several datacenters that know each other.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::rules;

/// Connection with other datacenters. The primary datacenter owns the gossip key, the certificate
/// authority and the ACLs.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("!has(self.primaryDatacenter) || has(self.cluster) || has(self.join)", "spec.federation.primaryDatacenter needs spec.federation.cluster or spec.federation.join: where it is"),
    ("!has(self.cluster) || has(self.primaryDatacenter)", "spec.federation.cluster needs spec.federation.primaryDatacenter: its name"),
    ("!has(self.primaryDatacenter) || !has(self.sharedWith)", "spec.federation.sharedWith is for the primary datacenter"),
    ("has(self.primaryDatacenter) == has(oldSelf.primaryDatacenter) && (!has(self.primaryDatacenter) || self.primaryDatacenter == oldSelf.primaryDatacenter)", "spec.federation.primaryDatacenter cannot be changed: the keys would not fit"),
])))]
pub struct Federation {
    /// Namespaces whose clusters can join this one as additional datacenters. The operator copies
    /// this cluster's gossip key, certificate authority and tokens there, so anyone who can read
    /// Secrets in these namespaces has full access.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64))]
    pub shared_with: Vec<String>,
    /// Name of the primary datacenter, if it is another one. Immutable.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9_-]{1,63}$"))]
    pub primary_datacenter: Option<String>,
    /// Primary datacenter, if it is in the same Kubernetes cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<OtherCluster>,
    /// Addresses of servers in other datacenters, as in the setting `retry_join_wan`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64))]
    pub join: Vec<String>,
}

impl Federation {
    /// Reports whether another datacenter owns the keys, the certificate authority and the ACLs.
    pub fn follows(&self) -> bool {
        self.primary_datacenter.is_some()
    }
}

/// Reference to a `ConsulCluster`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OtherCluster {
    /// Name.
    #[schemars(length(min = 1, max = 40))]
    pub name: String,
    /// Namespace.
    #[schemars(length(min = 1, max = 63))]
    pub namespace: String,
}
