//! Names and metadata in the catalog that have an effect beyond their own instance.
//!
//! This is the only list of them. Agents and servers use it to authorize writes, the operator to
//! refuse names that authors of Kubernetes objects choose, and a migration to report old entries.
//! All functions ignore case, as the catalog does.

use crate::{mesh_pod, same_name};

/// Service of which each server is an instance.
pub const SERVERS: &str = "consul";
/// Service of consul-esm. While it is healthy, the servers do not run checks of external nodes.
pub const EXTERNAL_MONITOR: &str = "consul-esm";
/// End of the service names under which the operator registers the exports of a cluster set.
pub const CLUSTER_SET_SUFFIX: &str = ".clusterset";
/// Node with the exports of a cluster set.
pub const CLUSTER_SET_NODE: &str = "kubernetes-cluster-set";
/// Node with the pods and namespaces of the mesh. Node proxies ignore all other nodes.
pub const MESH_NODE: &str = "kubernetes-pods";
/// Node with the pods of the gateways that the operator runs.
pub const GATEWAY_NODE: &str = "kubernetes-gateways";
/// End of the service names under which the operator registers the backends of gateways.
pub const ENDPOINTS_SUFFIX: &str = ".k8s-endpoints";
/// Node with the backends of gateways.
pub const ENDPOINTS_NODE: &str = "kubernetes-endpoints";

/// Returns whether a service name is reserved. Neither the ACL rule `registration` nor a Kubernetes
/// object can register such a service.
#[must_use]
pub fn is_service_name(name: &str) -> bool {
    same_name(name, SERVERS) || same_name(name, EXTERNAL_MONITOR) || is_operator_service(name)
}

/// Returns whether a service carries the operator's data for proxies or other clusters.
/// Writing it needs `mesh:write`.
#[must_use]
pub fn is_operator_service(name: &str) -> bool {
    same_name(name, mesh_pod::NAMESPACES)
        || same_name(name, mesh_pod::MEMBERS)
        || has_last_label(name, CLUSTER_SET_SUFFIX)
        || is_endpoints_service(name)
}

/// Returns whether a service lists the endpoints of a Kubernetes Service for gateways.
#[must_use]
pub fn is_endpoints_service(name: &str) -> bool {
    has_last_label(name, ENDPOINTS_SUFFIX)
}

fn has_last_label(name: &str, suffix: &str) -> bool {
    name.rfind('.').is_some_and(|dot| same_name(&name[dot..], suffix))
}

/// Returns whether a node holds the operator's data. Each change on it needs `mesh:write`.
#[must_use]
pub fn is_operator_node(name: &str) -> bool {
    [MESH_NODE, GATEWAY_NODE, CLUSTER_SET_NODE, ENDPOINTS_NODE]
        .iter()
        .any(|node| same_name(name, node))
}

/// Metadata key of an instance that is critical because its pod is being deleted.
pub const TERMINATING: &str = "concord-terminating";

/// Returns whether a metadata key is reserved: it belongs to Concord or Consul, or marks the origin
/// of an instance. An annotation cannot set it.
#[must_use]
pub fn is_meta_key(key: &str) -> bool {
    is_concord_key(key)
        || has_prefix(key, "consul-")
        || has_prefix(key, "external-k8s-")
        || key.eq_ignore_ascii_case("external-source")
}

/// Returns whether a metadata key belongs to Concord, such as `concord-owner`.
#[must_use]
pub fn is_concord_key(key: &str) -> bool {
    has_prefix(key, "concord-")
}

fn has_prefix(text: &str, prefix: &str) -> bool {
    text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_a_name_is_reserved_and_similar_names_are_free() {
        // The lower case of the Kelvin sign is `k`.
        for name in ["Consul", "CONSUL-esm", "\u{212a}ubernetes-mesh", "web.shop.ClusterSet"] {
            assert!(is_service_name(name), "{name}");
        }
        for name in ["consul-ui", "kubernetes", "kubernetes-mesh-demo", "clusterset", ""] {
            assert!(!is_service_name(name), "{name}");
        }
        assert!(is_operator_service(&crate::gateway_endpoints::service_name("shop", "web", 80)));
        assert!(is_meta_key("Concord-Owner") && is_meta_key(mesh_pod::NAMESPACE));
        assert!(!is_meta_key("concordance") && !is_meta_key("external-url"));
    }
}
