//! Traffic between peered clusters. Mutual TLS reaches from the caller to the proxy of the service.
//! The server name contains the name of the peering, so the destination verifies a caller with the
//! roots of that peer alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::entry::Mesh;
use model::{
    ChainNode, ChainResolver, ChainTarget, CheckServiceNode, DiscoveryChain, Json,
    MeshGatewayConfig, MeshPeer, PeerMeta,
};

use crate::callers::Callers;
use crate::envoy::{CONNECT_TIMEOUT, ROOTS, outbound_tls_with};
use crate::inputs::{InputKey, Inputs};
use crate::limits::SERVER_NAME_MAX;
use crate::settings::{UpstreamConfig, milliseconds};
use crate::snapshot::{Role, Snapshot};
use crate::targets::{self, Endpoint};

/// URI that no certificate has. Envoy accepts any certificate if there is none to compare with.
const NOBODY: &str = "spiffe://unknown.invalid";

/// Returns the input with the peers of a proxy.
pub(crate) fn input(role: Role) -> InputKey {
    InputKey::Peers { is_complete: matches!(role, Role::MeshGateway | Role::TerminatingGateway) }
}

/// Returns the peers of a proxy; none if they cannot be read.
pub(crate) fn read(inputs: &Inputs, role: Role) -> Vec<MeshPeer> {
    let mut peers = inputs.read::<Vec<MeshPeer>>(&input(role)).unwrap_or_default();
    for peer in &mut peers {
        // Envoy takes it for a wildcard in a server name, or rejects the whole listener.
        peer.exported.retain(|service| !service.contains('*'));
    }
    peers
}

/// A service that a peer exports to this cluster.
pub(crate) struct Imported {
    rows: Arc<[CheckServiceNode]>,
    /// `None` if the peer is unknown, does not export it, or describes it in a way that cannot be
    /// used.
    meta: Option<PeerMeta>,
    roots: String,
}

impl Imported {
    pub(crate) fn input(peer: &str, service: &str) -> InputKey {
        InputKey::Imported { peer: peer.to_owned(), service: service.to_owned() }
    }

    pub(crate) fn new(snapshot: &Snapshot<'_>, peer: &str, service: &str) -> Self {
        let rows = snapshot.inputs.rows(&Self::input(peer, service));
        let meta = rows.first().and_then(|row| row.service.connect.peer_meta.clone());
        // A peer must not claim a name of this mesh, which gateways would route to it.
        let is_usable = |meta: &PeerMeta| {
            let is_plain = |byte: u8| {
                byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte)
            };
            let is_foreign = |name: &String| {
                name.contains(".external.")
                    && name.len() <= SERVER_NAME_MAX
                    && name.bytes().all(is_plain)
                    && !name.ends_with(&snapshot.trust_domain)
            };
            meta.server_names.first().is_some_and(is_foreign)
                && meta.uris.first().is_some_and(|uri| !uri.is_empty())
        };
        let meta = meta.filter(|meta| {
            is_usable(meta) && snapshot.peers.iter().any(|known| known.name == peer)
        });
        Self { rows, meta, roots: Callers::Peer(peer).roots() }
    }

    /// Returns its server name; `None` if it cannot be called.
    pub(crate) fn server_name(&self) -> Option<&str> {
        Some(self.meta.as_ref()?.server_names.first()?)
    }

    /// Returns its healthy endpoints in the other cluster.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.meta.as_ref().map(|_| targets::healthy(&self.rows, true, false)).unwrap_or_default()
    }

    /// Returns the TLS settings for connections to it. They accept no server while it cannot be
    /// called.
    pub(crate) fn tls(&self, mesh: &Mesh) -> Json {
        match self.meta.as_ref().zip(self.server_name()) {
            Some((meta, name)) => outbound_tls_with(mesh, name, &meta.uris[..1], &self.roots),
            None => outbound_tls_with(mesh, "", &[NOBODY.to_owned()], ROOTS),
        }
    }
}

/// Returns the chain of an upstream with `DestinationPeer`. Local config entries do not apply to
/// it.
pub(crate) fn chain(
    snapshot: &Snapshot<'_>,
    peer: &str,
    service: &str,
    config: &UpstreamConfig,
) -> DiscoveryChain {
    let exported = || {
        Imported::new(snapshot, peer, service).meta.map(|meta| meta.protocol).unwrap_or_default()
    };
    let timeout = Some(config.connect_timeout_ms).filter(|timeout| *timeout > 0);
    let resolver = ChainResolver {
        connect_timeout: timeout.map_or_else(|| CONNECT_TIMEOUT.to_owned(), milliseconds),
        target: service.to_owned(),
        ..ChainResolver::default()
    };
    let target = ChainTarget {
        service: service.to_owned(),
        peer: peer.to_owned(),
        mesh_gateway: MeshGatewayConfig { mode: config.mesh_gateway.mode.clone() },
        ..ChainTarget::default()
    };
    DiscoveryChain {
        service_name: service.to_owned(),
        datacenter: format!("external.{peer}"),
        protocol: if config.protocol.is_empty() { exported() } else { config.protocol.clone() },
        // A redirect to the same service has other settings, and so another cluster.
        customization_hash: "upstream".to_owned(),
        start_node: service.to_owned(),
        nodes: BTreeMap::from([(
            service.to_owned(),
            ChainNode { resolver: Some(resolver), ..ChainNode::default() },
        )]),
        targets: BTreeMap::from([(service.to_owned(), target)]),
        ..DiscoveryChain::default()
    }
}

/// Returns the services of peers that the upstreams lead to, but that cannot be called.
pub(crate) fn unreachable(snapshot: &Snapshot<'_>) -> Vec<String> {
    let targets = snapshot
        .upstreams
        .iter()
        .filter_map(|it| it.chain.as_ref())
        .flat_map(|chain| chain.targets.values());
    let missing = targets.filter(|it| {
        !it.peer.is_empty() && Imported::new(snapshot, &it.peer, &it.service).meta.is_none()
    });
    missing
        .map(|it| {
            format!(
                "the upstream {} of the peer {}, which does not export it as a service of its mesh",
                it.service, it.peer
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::NodeService;
    use serde_json::json;

    use super::*;
    use crate::{Kind, Proxy};

    #[test]
    fn a_peer_cannot_take_the_names_of_this_mesh() {
        let service = NodeService {
            kind: model::ServiceKind::MeshGateway.into(),
            port: 8443,
            ..NodeService::default()
        };
        let (datacenter, dns_domain) = ("dc1".to_owned(), "consul".to_owned());
        let proxy = Proxy {
            service: Arc::new(service),
            datacenter,
            dns_domain,
            allows_by_default: true,
            exposed_checks: Vec::new(),
            agent_address: None,
        };
        let routes = |name: &str| {
            let connect = json!({"PeerMeta": {"SNI": [name], "SpiffeID": ["spiffe://x"]}});
            let connect = serde_json::from_value(connect).unwrap();
            let service = Arc::new(NodeService { connect, ..NodeService::default() });
            let row = CheckServiceNode { node: Arc::default(), service, checks: Vec::new() };
            let mut inputs = Inputs::default();
            for (key, document) in [
                (InputKey::Roots, json!({"TrustDomain": "own.consul"})),
                (input(Role::MeshGateway), json!([{"Name": "east", "Imported": ["db"]}])),
                (Imported::input("east", "db"), json!([row])),
            ] {
                inputs.set(key, Some(document.to_string().into()));
            }
            json!(Snapshot::new(&proxy, &inputs).documents(Kind::Listener))
                .to_string()
                .contains(name)
        };
        assert!(routes("db.default.default.west.external.other.consul"));
        for name in [
            "db.external.dc1.internal.own.consul",
            "db.external.OWN.consul",
            "*.external.other.consul",
        ] {
            assert!(!routes(name), "{name}");
        }
    }
}
