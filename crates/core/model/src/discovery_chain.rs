//! A compiled discovery chain, as `/v1/discovery-chain` returns it: from the name of a service to the instances that are
//! called for it.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::Json;

/// A compiled chain. Nodes and targets are found by ID.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DiscoveryChain {
    /// Name of the service that the chain is for.
    pub service_name: String,
    /// Datacenter that it was compiled for.
    pub datacenter: String,
    /// `tcp`, `http`, `http2` or `grpc`.
    pub protocol: String,
    /// Digest of the caller's overrides; empty when they change nothing.
    pub customization_hash: String,
    /// ID of the first node.
    pub start_node: String,
    /// Nodes by ID.
    pub nodes: BTreeMap<String, ChainNode>,
    /// Targets by ID.
    pub targets: BTreeMap<String, ChainTarget>,
}

/// A router, splitter or resolver. One of the first three fields is set.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainNode {
    /// Routes of a router; the first match applies.
    pub routes: Option<Vec<ChainRoute>>,
    /// Shares of a splitter.
    pub splits: Option<Vec<ChainSplit>>,
    /// Target of a resolver.
    pub resolver: Option<ChainResolver>,
    /// Load balancing policy of a resolver; `null` for the default.
    pub load_balancer: Json,
}

/// A route of HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainRoute {
    /// `Match` and `Destination` as in the `service-router` entry.
    pub definition: Json,
    /// ID of the next node.
    pub next_node: String,
}

/// A share of the traffic.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainSplit {
    /// Percent.
    pub weight: f64,
    /// Changes of headers; null for none.
    pub definition: Json,
    /// ID of the next node.
    pub next_node: String,
}

/// A target with its replacements.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainResolver {
    /// Time to connect to an instance.
    pub connect_timeout: String,
    /// Time for a request; empty for the default.
    pub request_timeout: String,
    /// ID of the target.
    pub target: String,
    /// Targets for the case that the first one has no healthy instance.
    pub failover: Option<ChainFailover>,
}

/// Targets that are tried in order.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainFailover {
    /// IDs of the targets.
    pub targets: Option<Vec<String>>,
}

/// A service with its subset, in one datacenter or in a peered cluster.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainTarget {
    /// Name of the service.
    pub service: String,
    /// Datacenter; empty for a peered cluster.
    pub datacenter: String,
    /// Name of the peering; empty for this cluster.
    pub peer: String,
    /// Instances that belong to the subset.
    pub subset: ChainSubset,
    /// Use of mesh gateways.
    pub mesh_gateway: ChainGateway,
    /// Preference for near instances.
    pub prioritize_by_locality: Option<crate::LocalityPolicy>,
    /// Server name for TLS, by which gateways choose the service.
    #[serde(rename = "SNI")]
    pub sni: String,
    /// Unique name, which proxies use for the cluster.
    pub name: String,
}

impl ChainResolver {
    /// Returns the IDs of all targets, the preferred one first.
    pub fn targets(&self) -> impl Iterator<Item = &str> {
        let others = self.failover.iter().flat_map(|failover| failover.targets.iter().flatten());
        std::iter::once(&self.target).chain(others).map(String::as_str)
    }
}

/// Instances that belong to a subset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainSubset {
    /// Filter expression; empty for all instances.
    pub filter: String,
    /// Leave out instances with warnings.
    pub only_passing: bool,
}

/// Use of mesh gateways for a target in another datacenter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainGateway {
    /// `none`, `local`, `remote`, or empty for `none`.
    pub mode: String,
}
