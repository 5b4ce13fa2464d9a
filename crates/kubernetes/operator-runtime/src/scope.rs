//! Settings of the operator that all its controllers share.

use k8s_openapi::api::core::v1::{LocalObjectReference, PodSecurityContext, PodSpec};
use operator_api::ConsulClusterSpec;
use operator_api::objects::{USER, linux_nodes, non_root_pod, unless_empty};

use crate::Trust;

/// Namespaces and settings of the operator.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// The only namespace to watch; all if absent.
    pub namespace: Option<String>,
    /// The operator's own image and version.
    pub defaults: Defaults,
    /// Namespaces that may affect others.
    pub trust: Trust,
}

/// Image and settings for all pods that the operator creates.
#[derive(Clone, Debug, Default)]
pub struct Defaults {
    /// The operator's own image, `repository:tag` or `repository@digest`.
    pub image: String,
    /// The operator's own version.
    pub version: String,
    /// Namespace of the operator; `None` if it runs outside of Kubernetes.
    pub namespace: Option<String>,
    /// Names of Secrets with registry credentials, for all pods.
    pub pull_secrets: Vec<String>,
    /// The platform assigns the user and the groups of each pod, as OpenShift does.
    pub has_assigned_users: bool,
}

impl Defaults {
    /// Returns the pull secrets for the pods of a cluster.
    pub fn pull_secrets(&self, spec: Option<&ConsulClusterSpec>) -> Vec<String> {
        let own = spec.map_or(&[][..], |spec| &spec.image.pull_secrets);
        own.iter()
            .chain(self.pull_secrets.iter().filter(|name| !own.contains(name)))
            .cloned()
            .collect()
    }

    /// Returns the settings from which each pod of the operator starts.
    pub fn pod(&self, spec: Option<&ConsulClusterSpec>) -> PodSpec {
        let secrets = self.pull_secrets(spec).into_iter();
        let user = (!self.has_assigned_users).then_some(USER);
        PodSpec {
            automount_service_account_token: Some(false),
            enable_service_links: Some(false),
            node_selector: Some(linux_nodes()),
            security_context: Some(PodSecurityContext {
                run_as_user: user,
                run_as_group: user,
                fs_group: user,
                ..non_root_pod()
            }),
            image_pull_secrets: unless_empty(
                secrets.map(|name| LocalObjectReference { name }).collect(),
            ),
            ..Default::default()
        }
    }
}
