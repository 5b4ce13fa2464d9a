//! Input of a translation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kubernetes_catalog::cached_pod::CachedPod;
use kubernetes_catalog::mesh_index::ObjectName;
use kubernetes_catalog::teams::Roster;

use crate::api::route::Route;
use crate::api::{
    BackendTlsPolicy, Gateway, GatewayClass, GatewayPolicy, GrpcRoute, HttpRoute, Kind,
    ReferenceGrant, TcpRoute, TlsRoute,
};
use crate::certificate::{Certificate, InvalidCertificate};
use crate::class;
use crate::grants::Grants;
use crate::mesh::MeshView;

/// Objects of a Kubernetes cluster, in any order. All lists must be complete.
#[derive(Clone, Default)]
pub struct Objects {
    /// Classes of all controllers.
    pub classes: Vec<Arc<GatewayClass>>,
    /// Gateways of all classes.
    pub gateways: Vec<Arc<Gateway>>,
    /// Routes for HTTP.
    pub http_routes: Vec<Arc<HttpRoute>>,
    /// Routes for gRPC.
    pub grpc_routes: Vec<Arc<GrpcRoute>>,
    /// Routes for TCP.
    pub tcp_routes: Vec<Arc<TcpRoute>>,
    /// Routes for TLS.
    pub tls_routes: Vec<Arc<TlsRoute>>,
    /// Grants for references between namespaces.
    pub grants: Vec<Arc<ReferenceGrant>>,
    /// Policies that demand TLS to backends.
    pub tls_policies: Vec<Arc<BackendTlsPolicy>>,
    /// Policies of consul-k8s that demand a JWT.
    pub jwt_policies: Vec<Arc<GatewayPolicy>>,
    /// Namespaces, with their labels.
    pub namespaces: Vec<Arc<Namespace>>,
    /// Services, with their type, addresses and ports.
    pub services: Vec<Arc<Service>>,
    /// Endpoints of the Services.
    pub slices: Vec<Arc<EndpointSlice>>,
    /// Pods of all namespaces.
    pub pods: Vec<Arc<CachedPod>>,
}

/// Settings and state of the cluster that serves the Gateways.
pub struct Context<'a> {
    /// The `ConsulCluster`.
    pub cluster: &'a ObjectName,
    /// Name of its datacenter.
    pub datacenter: &'a str,
    /// Directory in which the pods of a Gateway find their certificate files.
    pub certificate_directory: &'a str,
    /// Ports that the pods of a Gateway need for themselves.
    pub reserved_ports: &'a [u16],
    /// Service name of each of the [`Objects::served_gateways`], or the reason why it has none.
    pub identities: &'a BTreeMap<ObjectName, Result<String, String>>,
    /// Content of each of the [`Objects::secrets`].
    pub certificates: &'a BTreeMap<ObjectName, Result<Certificate, InvalidCertificate>>,
    /// Pods and Services in the mesh.
    pub mesh: &'a MeshView,
    /// Teams, which decide what a service name means in a namespace.
    pub roster: &'a Roster,
    /// Returns whether a namespace may send traffic of gateways to a service of the catalog.
    pub may_use: &'a dyn Fn(&str, &str) -> bool,
}

impl Objects {
    /// Returns the Gateways whose class belongs to a `ConsulCluster`, the oldest first.
    #[must_use]
    pub fn served_gateways(&self, cluster: &ObjectName) -> Vec<&Arc<Gateway>> {
        let classes = class::own(&self.classes, cluster);
        let mut served = Vec::from_iter(&self.gateways);
        served.retain(|it| classes.get(&it.0.spec.gateway_class_name).is_some_and(Result::is_ok));
        served.sort_by_cached_key(|it| (it.0.created(), it.0.key()));
        served
    }

    /// Returns the Secrets that the served Gateways refer to and may use.
    #[must_use]
    pub fn secrets(&self, cluster: &ObjectName) -> BTreeSet<ObjectName> {
        let grants = Grants::new(&self.grants);
        let mut secrets = BTreeSet::new();
        for gateway in self.served_gateways(cluster) {
            let settings = gateway.0.spec.listeners.iter().filter_map(|it| it.termination());
            let references = settings.flat_map(|tls| &tls.certificate_refs);
            secrets.extend(references.filter_map(|it| grants.secret(gateway, it).ok()));
        }
        secrets
    }

    /// Returns the routes of all kinds.
    pub(crate) fn routes(&self) -> impl Iterator<Item = (Kind, &Route)> {
        (self.http_routes.iter().map(|it| (Kind::HttpRoute, &it.0)))
            .chain(self.grpc_routes.iter().map(|it| (Kind::GrpcRoute, &it.0)))
            .chain(self.tcp_routes.iter().map(|it| (Kind::TcpRoute, &it.0)))
            .chain(self.tls_routes.iter().map(|it| (Kind::TlsRoute, &it.0)))
    }
}
