//! Reference to a Consul cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::security::HttpMode;
use crate::validation::rules;

pub use crate::ports::PORT_HTTP;

/// Key of the token in the Secrets of a `ConsulCluster`.
pub const TOKEN_KEY: &str = "token";

/// Reference to a Consul cluster: a `ConsulCluster` in the same namespace, or the address of any
/// other cluster.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.name) != has(self.address)", "spec.cluster needs one of name (of a ConsulCluster in this namespace) and address"),
    ("has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)", "spec.cluster.name cannot be changed"),
])))]
pub struct ClusterRef {
    /// Name of a `ConsulCluster` in the same namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub name: Option<String>,
    /// URL of an agent of another cluster, such as `http://consul.example:8500`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^/\s]+$"))]
    pub address: Option<String>,
    /// ACL token. Defaults to a token of the `ConsulCluster` with all permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<SecretKey>,
}

/// Reference to a Consul cluster: a `ConsulCluster`, or the address of any other cluster.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.name) != has(self.address)", "spec.cluster needs one of name (of a ConsulCluster) and address"),
    ("has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)", "spec.cluster.name cannot be changed"),
    ("!has(self.__namespace__) || !has(self.address) && !has(self.token)", "spec.cluster.namespace cannot be set with address or token"),
    ("has(self.__namespace__) == has(oldSelf.__namespace__) && (!has(self.__namespace__) || self.__namespace__ == oldSelf.__namespace__)", "spec.cluster.namespace cannot be changed"),
])))]
pub struct SharedClusterRef {
    /// Name of a `ConsulCluster`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1), regex(pattern = r"^[a-z0-9][a-z0-9.-]*$"))]
    pub name: Option<String>,
    /// Namespace of the `ConsulCluster`. If this resource is in another namespace, it can only
    /// concern what the cluster delegates to its namespace, with `spec.teams` or `spec.mesh`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9-]+$"))]
    pub namespace: Option<String>,
    /// URL of an agent of another cluster, such as `http://consul.example:8500`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^/\s]+$"))]
    pub address: Option<String>,
    /// ACL token. Defaults to a token of the `ConsulCluster` with all permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<SecretKey>,
}

impl From<SharedClusterRef> for ClusterRef {
    /// Returns the reference within the namespace of the cluster.
    fn from(shared: SharedClusterRef) -> Self {
        Self { name: shared.name, address: shared.address, token: shared.token }
    }
}

/// Reference to a key in a Secret.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SecretKey {
    /// Name of the object.
    #[schemars(length(min = 1))]
    pub name: String,
    /// Key of the entry.
    #[schemars(length(min = 1))]
    pub key: String,
}

impl ClusterRef {
    /// Returns the name or address of the cluster, for messages and confirmations.
    pub fn display_name(&self) -> &str {
        self.name.as_deref().or(self.address.as_deref()).unwrap_or_default()
    }

    /// Returns the address for pods of the namespace, which resolve the names of Services.
    pub fn address_for_pods(&self, namespace: &str, http: HttpMode) -> String {
        let (scheme, port) = http.safest();
        match &self.name {
            Some(name) => format!("{scheme}://{name}.{namespace}.svc:{port}"),
            None => self.address.clone().unwrap_or_default(),
        }
    }

    /// Returns the source of the token, and whether it is optional. The Secret of a `ConsulCluster`
    /// is optional, because it only exists with ACLs.
    pub fn token_source(&self) -> Option<(SecretKey, bool)> {
        let own = self.token.clone().map(|key| (key, false));
        own.or_else(|| {
            let name = format!("{}-bootstrap-acl-token", self.name.as_ref()?);
            Some((SecretKey { name, key: TOKEN_KEY.to_owned() }, true))
        })
    }
}
