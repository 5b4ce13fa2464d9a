//! Inputs from which the objects of a cluster are built.

use operator_api::names::Names;
use operator_api::{ConsulCluster, ConsulClusterSpec};

use crate::cluster::plan::PlanState;
use crate::secrets::SecretValues;

/// Inputs besides the spec.
#[derive(Clone, Debug)]
pub struct Defaults {
    /// The operator's own image, `repository:tag` or `repository@digest`.
    pub image: String,
    /// The operator's own version.
    pub version: String,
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
    /// Creation time of the namespace.
    pub namespace_created: &'a str,
}

impl Input<'_> {
    /// Returns the spec of the cluster.
    pub fn spec(&self) -> &ConsulClusterSpec {
        &self.cluster.spec
    }
}
