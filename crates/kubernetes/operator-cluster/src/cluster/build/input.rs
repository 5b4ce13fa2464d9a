//! Inputs from which the objects of a cluster are built.

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::PodSpec;
use operator_api::names::Names;
use operator_api::{ConsulCluster, ConsulClusterSpec, ExternalChecksDefault};
use operator_runtime::Defaults;

use crate::cluster::plan::PlanState;
use crate::secrets::SecretValues;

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
