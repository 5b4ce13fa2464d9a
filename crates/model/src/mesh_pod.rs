//! Pods of a Kubernetes cluster in the service mesh, as they stand in the catalog. The operator registers them, and the node
//! proxies read them.

/// Metadata of a pod's proxy: the Kubernetes node on which the pod runs.
pub const KUBERNETES_NODE: &str = "concord-k8s-node";

/// Metadata of a pod's proxy: the UID of the pod.
pub const POD_UID: &str = "concord-pod-uid";

/// Metadata of a pod's proxy: addresses of Kubernetes Services that lead to the pod, as `ADDRESS:PORT=PORT OF THE POD`, separated
/// by commas.
pub const SERVICE_ADDRESSES: &str = "concord-service-addresses";

/// Port of a pod for connections of other proxies.
pub const PORT: u16 = 15_008;

/// Port of the node proxies for metrics.
pub const METRICS_PORT: u16 = 9102;

/// Service whose tags are the namespaces that take part in the mesh.
pub const NAMESPACES: &str = "kubernetes-mesh";
