//! A compiled discovery chain, as `/v1/discovery-chain` returns it: from the name of a service to
//! the instances that are called for it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::entry::{
    FailoverPolicy, LoadBalancer, LocalityPreference, Protocol, Route, Subset, TrafficChanges,
};
use crate::field::is_default;
use crate::{Decimal, MeshGatewayConfig, Nanos, Open, TextMap};

/// Response of `/v1/discovery-chain/:service`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainResponse {
    /// The chain.
    pub chain: DiscoveryChain,
}

/// A compiled chain. Nodes and targets are found by ID.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DiscoveryChain {
    /// Name of the service that the chain is for.
    pub service_name: String,
    /// Namespace; always `default`.
    pub namespace: String,
    /// Datacenter that it was compiled for.
    pub datacenter: String,
    /// Digest of the caller's overrides; empty when they change nothing.
    #[serde(skip_serializing_if = "is_default")]
    pub customization_hash: String,
    /// No config entry routes or resolves the service.
    #[serde(skip_serializing_if = "is_default")]
    pub default: bool,
    /// `tcp`, `http`, `http2` or `grpc`.
    pub protocol: Open<Protocol>,
    /// Metadata of the `service-defaults` entry.
    #[serde(skip_serializing_if = "is_default")]
    pub service_meta: TextMap,
    /// ID of the first node.
    pub start_node: String,
    /// Nodes by ID.
    pub nodes: BTreeMap<String, ChainNode>,
    /// Targets by ID.
    pub targets: BTreeMap<String, ChainTarget>,
}

/// A router, splitter or resolver. One of `routes`, `splits` and `resolver` is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainNode {
    /// `router`, `splitter` or `resolver`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// ID without the type.
    pub name: String,
    /// Routes of a router; the first match applies.
    #[serde(skip_serializing_if = "is_default")]
    pub routes: Option<Vec<ChainRoute>>,
    /// Shares of a splitter.
    #[serde(skip_serializing_if = "is_default")]
    pub splits: Option<Vec<ChainSplit>>,
    /// Target of a resolver.
    #[serde(skip_serializing_if = "is_default")]
    pub resolver: Option<ChainResolver>,
    /// Load balancing policy of a resolver. A splitter has the first hash-based one of its splits.
    #[serde(skip_serializing_if = "is_default")]
    pub load_balancer: Option<LoadBalancer>,
}

/// A route of HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainRoute {
    /// The route in the `service-router` entry.
    pub definition: Route,
    /// ID of the next node.
    pub next_node: String,
}

/// A share of the traffic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainSplit {
    /// Changes of headers.
    #[serde(skip_serializing_if = "is_default")]
    pub definition: TrafficChanges,
    /// Share of the requests in percent. The weights of a splitter add up to 100.
    pub weight: Decimal,
    /// ID of the next node.
    pub next_node: String,
}

/// A target with its replacements.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainResolver {
    /// Time to connect to an instance.
    pub connect_timeout: String,
    /// Time for a request in nanoseconds; 0 for the default.
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout: Nanos,
    /// The service has no `service-resolver` entry.
    #[serde(skip_serializing_if = "is_default")]
    pub default: bool,
    /// ID of the target.
    pub target: String,
    /// Targets for the case that the first one has no healthy instance.
    #[serde(skip_serializing_if = "is_default")]
    pub failover: Option<ChainFailover>,
}

/// Targets that are tried in order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainFailover {
    /// IDs of the targets.
    pub targets: Option<Vec<String>>,
    /// Policy in the `service-resolver` entry.
    #[serde(skip_serializing_if = "is_default")]
    pub policy: Option<FailoverPolicy>,
}

/// A service with its subset, in one datacenter or in a peered cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainTarget {
    /// Time to connect to an instance.
    pub connect_timeout: String,
    /// ID of the target.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name of the service.
    pub service: String,
    /// Name of the subset.
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    /// Namespace of the service; only `default` exists.
    pub namespace: String,
    /// Datacenter; empty for a peered cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub datacenter: String,
    /// Name of the peering; empty for this cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub peer: String,
    /// Use of mesh gateways.
    pub mesh_gateway: MeshGatewayConfig,
    /// Instances that belong to the subset.
    pub subset: Subset,
    /// Preference for near instances.
    #[serde(skip_serializing_if = "is_default")]
    pub prioritize_by_locality: Option<LocalityPreference>,
    /// The service is outside of the mesh.
    #[serde(skip_serializing_if = "is_default")]
    pub external: bool,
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
