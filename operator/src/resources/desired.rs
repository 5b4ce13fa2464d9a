//! Common parts of all resources for data in Consul.

use consul_objects::DesiredState;
use operator_api::{ClusterRef, DeclaredStatus, SyncOptions};

use super::context::NamespacedResource;
use super::secrets::{Input, Prerequisite};

/// A Kubernetes object that declares an object of Consul.
pub trait DesiredObject: NamespacedResource {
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
    /// Returns the requested object in Consul, or an error if the spec is invalid.
    fn desired(&self, input: &Input) -> Result<DesiredState, String>;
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
