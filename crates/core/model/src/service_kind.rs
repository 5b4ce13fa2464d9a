//! Kinds of services that are proxies or gateways.

crate::field::keywords! {
    /// Kind of a proxy or gateway. Ordinary services have none.
    ServiceKind {
        /// Sidecar proxy.
        ConnectProxy = "connect-proxy",
        /// Gateway to services outside of the mesh.
        TerminatingGateway = "terminating-gateway",
        /// Gateway into the mesh.
        IngressGateway = "ingress-gateway",
        /// Gateway to other datacenters.
        MeshGateway = "mesh-gateway",
        /// Gateway into the mesh whose routes are separate entries.
        ApiGateway = "api-gateway",
    }
}

impl ServiceKind {
    /// Returns whether callers outside of the mesh reach services through it.
    #[must_use]
    pub fn is_edge(self) -> bool {
        matches!(self, Self::IngressGateway | Self::ApiGateway)
    }
}
