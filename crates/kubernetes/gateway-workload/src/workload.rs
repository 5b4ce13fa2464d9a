//! Description of one gateway.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Resource as _;
use kubernetes_catalog::mesh_index::ObjectName;
use model::ServiceKind;
use operator_api::gateway_api::GatewayApi;
use operator_api::names::Names;
use operator_api::objects::Labels;
use operator_api::terminating_gateway::TerminatingGateway;
use operator_api::{ConsulCluster, PodTemplate, Resources, ServiceType};

use crate::infrastructure::Infrastructure;
use crate::names::object_name;

/// Kind of a gateway that the operator can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayKind {
    /// Gateway of the Gateway API.
    Api,
    /// Gateway to services outside of the mesh.
    Terminating,
}

impl GatewayKind {
    /// Returns the kind of its instances in the catalog.
    #[must_use]
    pub fn service_kind(self) -> ServiceKind {
        match self {
            Self::Api => ServiceKind::ApiGateway,
            Self::Terminating => ServiceKind::TerminatingGateway,
        }
    }

    /// Returns the name of that kind, such as `api-gateway`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.service_kind().as_str()
    }
}

/// Settings for callers from outside of the mesh.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Exposure {
    pub service_type: ServiceType,
    pub annotations: Labels,
    pub ports: BTreeSet<u16>,
    pub trusted_hops: u8,
}

/// Gateway that the operator runs.
#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    /// Namespace of the objects.
    pub namespace: String,
    /// Name of the objects.
    pub name: String,
    /// Owner of the objects: a Gateway or the cluster.
    pub owner: OwnerReference,
    pub(crate) kind: GatewayKind,
    pub(crate) identity: String,
    pub(crate) linked_services: BTreeSet<String>,
    pub(crate) exposure: Option<Exposure>,
    pub(crate) infrastructure: Infrastructure,
    pub(crate) replicas: i32,
    pub(crate) resources: Resources,
    pub(crate) pod_template: PodTemplate,
}

impl Workload {
    /// Describes the workload of the Gateway `owner`. `labels` and `annotations` are its unfiltered
    /// `spec.infrastructure`.
    #[must_use]
    pub fn api(
        namespace: &str,
        owner: OwnerReference,
        identity: &str,
        settings: &GatewayApi,
        ports: BTreeSet<u16>,
        (labels, annotations): (&Labels, &Labels),
    ) -> Self {
        let allowed = &settings.allowed_infrastructure_keys;
        Self {
            namespace: namespace.to_owned(),
            name: object_name(&owner.name),
            owner,
            kind: GatewayKind::Api,
            identity: identity.to_owned(),
            linked_services: BTreeSet::new(),
            exposure: Some(Exposure {
                service_type: settings.service_type,
                annotations: settings.service_annotations.clone(),
                ports,
                trusted_hops: settings.trusted_hops,
            }),
            infrastructure: Infrastructure::filter(labels, annotations, allowed),
            replicas: settings.replicas,
            resources: settings.resources.clone(),
            pod_template: settings.pod_template.clone(),
        }
    }

    /// Describes the terminating gateway of a cluster.
    #[must_use]
    pub fn terminating(
        cluster: &ConsulCluster,
        settings: &TerminatingGateway,
        linked_services: BTreeSet<String>,
    ) -> Self {
        let names = Names::of(cluster);
        Self {
            name: names.terminating_gateway(),
            namespace: names.namespace,
            owner: cluster.controller_owner_ref(&()).unwrap_or_default(),
            kind: GatewayKind::Terminating,
            identity: settings.name.clone(),
            linked_services,
            exposure: None,
            infrastructure: Infrastructure::default(),
            replicas: settings.replicas,
            resources: settings.resources.clone(),
            pod_template: settings.pod_template.clone(),
        }
    }

    /// Returns the namespace and name of the owner.
    #[must_use]
    pub fn key(&self) -> ObjectName {
        (self.namespace.clone(), self.owner.name.clone())
    }

    /// Returns the services whose certificates the gateway needs.
    #[must_use]
    pub fn identities(&self) -> BTreeSet<&str> {
        self.linked_services.iter().chain([&self.identity]).map(String::as_str).collect()
    }

    /// Returns the keys in `spec.infrastructure` that have no effect.
    #[must_use]
    pub fn ignored_keys(&self) -> &[String] {
        &self.infrastructure.ignored
    }
}
