//! Inputs from which the objects of a cluster are built.

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::{LocalObjectReference, PodSecurityContext, PodSpec};
use operator_api::names::Names;
use operator_api::objects::{USER, linux_nodes, non_root_pod, unless_empty};
use operator_api::{ConsulCluster, ConsulClusterSpec, ExternalChecksDefault};

use crate::cluster::plan::PlanState;
use crate::secrets::SecretValues;

/// Inputs besides the spec.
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

/// Agents that have their default priority class.
#[derive(Clone, Copy, Debug, Default)]
pub struct Priorities {
    /// The servers have [`Self::SERVER_CLASS`].
    pub servers: bool,
    /// The client agents have [`Self::CLIENT_CLASS`].
    pub clients: bool,
}

impl Priorities {
    /// Class of the servers.
    pub const SERVER_CLASS: &str = "system-cluster-critical";
    /// Class of the client agents. It is the higher one, because they cannot move to another node.
    pub const CLIENT_CLASS: &str = "system-node-critical";

    /// Reads the priorities of existing workloads.
    pub fn of(servers: Option<&StatefulSet>, clients: Option<&DaemonSet>) -> Self {
        let servers = servers.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
        let clients = clients.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
        let has = |pod: Option<&PodSpec>, class: &str| {
            pod.is_some_and(|pod| pod.priority_class_name.as_deref() == Some(class))
        };
        Self {
            servers: has(servers, Self::SERVER_CLASS),
            clients: has(clients, Self::CLIENT_CLASS),
        }
    }
}

/// Inputs for building the objects.
#[derive(Clone)]
pub struct Input<'a> {
    /// The cluster resource.
    pub cluster: &'a ConsulCluster,
    /// Names of its objects.
    pub names: Names,
    /// The operator's own image and version.
    pub defaults: &'a Defaults,
    /// Decisions of earlier reconciliations.
    pub plan_state: &'a PlanState,
    /// Keys and tokens.
    pub secret_values: &'a SecretValues,
    /// Address of the DNS Service, once Kubernetes has assigned it.
    pub dns_address: Option<&'a str>,
    /// The Prometheus operator is installed.
    pub has_monitors: bool,
    /// Client agents can store their data on their nodes.
    pub allows_host_path: bool,
    /// Agents that outrank applications.
    pub priorities: Priorities,
    /// Default for `spec.agentless.externalChecks`.
    pub external_checks: ExternalChecksDefault,
    /// Creation time of the namespace.
    pub namespace_created: &'a str,
}

impl Input<'_> {
    /// Returns the spec of the cluster.
    pub fn spec(&self) -> &ConsulClusterSpec {
        &self.cluster.spec
    }

    /// Returns the spec with the defaults that the cluster got at its creation.
    pub fn spec_with_defaults(&self) -> ConsulClusterSpec {
        ConsulClusterSpec {
            agentless: self.spec().agentless.or(self.external_checks),
            ..self.spec().clone()
        }
    }
}
