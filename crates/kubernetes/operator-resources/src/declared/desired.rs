//! Common parts of all resources for data in Consul.

use kubernetes_catalog::node_access::METHOD;
use kubernetes_catalog::teams::InvalidReference;
use operator_api::{ClusterRef, DeclaredStatus, SyncOptions};
use operator_objects::objects::DesiredState;
use operator_objects::objects::qualify::TeamScope;
use operator_runtime::context::NamespacedResource;

use super::secrets::{Input, Prerequisite};

/// Reason why a spec declares no valid object.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    /// The entry has a field that the spec sets.
    #[error("spec.entry.{field} must not be set: use spec.{} instead", .field.to_lowercase())]
    RepeatedField {
        /// Name of the field in Consul.
        field: &'static str,
    },
    /// The Secret of a token was not read.
    #[error("the IDs of the token are missing")]
    MissingTokenIds,
    /// The spec names the auth method of the node proxies.
    #[error("the auth method {METHOD} belongs to the service mesh; choose another name")]
    ReservedMethod,
    /// The spec names the auth method of the teams.
    #[error("this auth method belongs to spec.teams of the ConsulCluster; choose another name")]
    MethodOfTeams,
    /// The spec of a team asks for more than the team owns.
    #[error("a team cannot use {0}")]
    NotForTeams(String),
    /// A name in the spec of a team is malformed.
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    /// A service name or metadata key has an effect on others.
    #[error("{0:?} is reserved for Concord and Consul's own programs; choose another name")]
    ReservedName(String),
    /// The type of the auth method has no credential.
    #[error("spec.valueFrom must not be set: this type has no credential")]
    UnexpectedCredential,
    /// The credential is not UTF-8.
    #[error("the value that spec.valueFrom names is not text")]
    BinaryCredential,
    /// This field of the configuration also has the credential.
    #[error("spec.config.{0} must not be set together with spec.valueFrom")]
    RepeatedCredential(&'static str),
}

/// A Kubernetes object that declares an object of Consul.
pub trait DesiredObject: NamespacedResource {
    /// The status has the condition `Effective`.
    const HAS_EFFECT: bool = false;

    /// Returns the reference to the cluster.
    fn cluster(&self) -> ClusterRef;
    /// Returns the namespace of the cluster, if the spec names one.
    fn cluster_namespace(&self) -> Option<&str> {
        None
    }
    /// Returns the synchronization options.
    fn sync_options(&self) -> &SyncOptions;
    /// Returns the previous status.
    fn status(&self) -> Option<&DeclaredStatus>;
    /// Returns the Kubernetes object to read first.
    fn need(&self) -> Prerequisite {
        Prerequisite::Nothing
    }
    /// Checks the rules that only prevent writes. An object from before such a rule can be deleted.
    fn validate(&self) -> Result<(), SpecError> {
        Ok(())
    }
    /// Returns the requested object in Consul, or an error if the spec is invalid.
    fn desired(&self, input: &Input) -> Result<DesiredState, SpecError>;
    /// Like [`Self::desired`], for a resource whose cluster is in another namespace.
    fn for_team(&self, input: &Input, team: TeamScope<'_>) -> Result<DesiredState, SpecError> {
        Ok(team.qualify(self.desired(input)?)?)
    }
}

/// Implements the common methods of [`DesiredObject`].
macro_rules! common_parts {
    () => {
        fn cluster(&self) -> operator_api::ClusterRef {
            self.spec.cluster.clone().into()
        }

        fn sync_options(&self) -> &operator_api::SyncOptions {
            &self.spec.sync_options
        }

        fn status(&self) -> Option<&operator_api::DeclaredStatus> {
            self.status.as_ref()
        }
    };
}

pub(crate) use common_parts;
