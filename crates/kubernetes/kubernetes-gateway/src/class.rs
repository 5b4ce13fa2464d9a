//! Classes of this controller, and the features that they offer.

use std::collections::BTreeMap;
use std::sync::Arc;

use kubernetes_catalog::mesh_index::ObjectName;
use operator_api::gateway_api::CONTROLLER_NAME;

use crate::api::GatewayClass;
use crate::api::reference::{CONCORD_GROUP, ObjectRef};
use crate::problem::{Problem, Reason};

/// Supported features, with their names in the conformance suite. The API requires this order.
pub const SUPPORTED_FEATURES: &[&str] = &[
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayInfrastructure",
    "GatewayPort8080",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
    "TCPRoute",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
];

/// Acceptance of classes, by name.
pub(crate) type Classes = BTreeMap<String, Result<(), Problem>>;

impl GatewayClass {
    /// Returns whether the class names this controller.
    #[must_use]
    pub fn is_own(&self) -> bool {
        self.0.spec.controller_name == CONTROLLER_NAME
    }
}

/// Returns the classes that name this controller.
pub(crate) fn own(classes: &[Arc<GatewayClass>], cluster: &ObjectName) -> Classes {
    let own = classes.iter().filter(|class| class.is_own());
    own.map(|class| (class.0.name().to_owned(), check(class, cluster))).collect()
}

fn check(GatewayClass(class): &GatewayClass, cluster: &ObjectName) -> Result<(), Problem> {
    if let Some(defect) = &class.defect {
        return Err(Reason::InvalidParameters.because(defect));
    }
    let is_cluster = |it: &ObjectRef| {
        it.kind_or(("", "")) == (CONCORD_GROUP, "ConsulCluster") && it.target("") == *cluster
    };
    if class.spec.parameters_ref.iter().all(is_cluster) {
        return Ok(());
    }
    let (namespace, name) = cluster;
    Err(Reason::InvalidParameters.because(format!(
        "only the ConsulCluster {namespace}/{name} serves Gateways; name it in parametersRef of the GatewayClass, or remove that field"
    )))
}
