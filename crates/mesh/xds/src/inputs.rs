//! The inputs of a proxy's configuration. Many proxies share them, and each can be followed with a blocking query.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use model::{EntryKind, Json};

/// An input. Its value is the JSON of the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InputKey {
    /// Root certificates of the mesh (`/v1/connect/ca/roots`).
    Roots,
    /// Certificate and key of the proxy's service (`/v1/agent/connect/ca/leaf`).
    Leaf {
        /// Host names for callers outside of the mesh; only gateways have some.
        host_names: Vec<String>,
    },
    /// Intentions that match the proxy's service (`/v1/connect/intentions/match`).
    Intentions,
    /// The `service-defaults` entry of the proxy's service.
    ServiceDefaults,
    /// The `proxy-defaults` entry.
    ProxyDefaults,
    /// The discovery chain of an upstream.
    Chain(ChainKey),
    /// Instances of a target that take part in the mesh (`/v1/health/connect`).
    Instances {
        /// Name of the service.
        service: String,
        /// Datacenter.
        datacenter: String,
        /// Filter expression of the subset.
        filter: String,
    },
    /// Mesh gateways of a datacenter.
    Gateways {
        /// Datacenter.
        datacenter: String,
    },
    /// A config entry that a gateway needs.
    ConfigEntry {
        /// Kind.
        kind: EntryKind,
        /// Name.
        name: String,
    },
    /// All config entries of a kind.
    ConfigEntries {
        /// Kind.
        kind: EntryKind,
    },
    /// Services behind the gateway (`/v1/catalog/gateway-services`).
    GatewayServices,
    /// Certificate and key of a service behind a terminating gateway.
    LeafOf {
        /// Name of the service.
        service: String,
    },
    /// Intentions of a service behind a terminating gateway.
    IntentionsOf {
        /// Name of the service.
        service: String,
    },
    /// Instances of a service outside of the mesh (`/v1/health/service`).
    InstancesOutside {
        /// Name of the service.
        service: String,
        /// Datacenter.
        datacenter: String,
        /// Filter expression of the subset.
        filter: String,
    },
    /// Services that are neither proxies nor gateways (`/v1/catalog/services`).
    ServiceNames,
    /// Names of all datacenters.
    Datacenters,
    /// Intentions with the proxy's service as their source.
    IntentionsFrom,
    /// Local instances of a service in the mesh, by whose addresses a transparent proxy recognizes it.
    Addresses {
        /// Name of the service.
        service: String,
    },
    /// Peered clusters with their roots.
    Peers {
        /// True if it lists all exported and imported services, and not only that of the proxy.
        is_complete: bool,
    },
    /// Mesh endpoints of a service that a peer exports (`/v1/health/connect?peer`).
    Imported {
        /// Name of the peering.
        peer: String,
        /// Name of the service.
        service: String,
    },
    /// Result of a prepared query.
    PreparedQuery {
        /// Name of the query.
        name: String,
        /// Datacenter that executes it.
        datacenter: String,
    },
}

impl InputKey {
    /// Returns the input with the instances of a subset. A terminating gateway stands for all subsets of its services.
    pub(crate) fn instances(service: &str, datacenter: &str, filter: &str) -> Self {
        let filter = match filter {
            "" => String::new(),
            filter => format!("({filter}) or Service.Kind == {:?}", model::TERMINATING_GATEWAY),
        };
        Self::Instances { service: service.to_owned(), datacenter: datacenter.to_owned(), filter }
    }

    /// Returns whether a proxy keeps its configuration until the servers have answered for this input. The others concern
    /// one destination or certificate, whose failure must not block the rest.
    #[must_use]
    pub fn is_essential(&self) -> bool {
        match self {
            Self::Roots
            | Self::Intentions
            | Self::IntentionsOf { .. }
            | Self::ServiceDefaults
            | Self::ProxyDefaults
            | Self::ConfigEntry { .. }
            | Self::ConfigEntries { .. }
            | Self::ServiceNames
            | Self::GatewayServices => true,
            Self::Leaf { .. }
            | Self::LeafOf { .. }
            | Self::Chain(_)
            | Self::Instances { .. }
            | Self::InstancesOutside { .. }
            | Self::Gateways { .. }
            | Self::Datacenters
            | Self::IntentionsFrom
            | Self::Addresses { .. }
            | Self::Peers { .. }
            | Self::Imported { .. }
            | Self::PreparedQuery { .. } => false,
        }
    }
}

/// A discovery chain with the overrides of the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChainKey {
    /// Name of the service.
    pub service: String,
    /// Datacenter.
    pub datacenter: String,
    /// Protocol; empty for that of the service.
    pub protocol: String,
    /// Time to connect to an instance, milliseconds; 0 for that of the service.
    pub connect_timeout_ms: u64,
    /// Mode of mesh gateways; empty for that of the service.
    pub mesh_gateway: String,
}

/// The inputs that are known. A clone shares the keys and documents.
#[derive(Clone, Debug, Default)]
pub struct Inputs(BTreeMap<Arc<InputKey>, Option<Bytes>>);

impl Inputs {
    /// Stores the current JSON of an input; `None` if it cannot be read. That never replaces a known document. Returns
    /// whether anything has changed.
    pub fn set(&mut self, key: impl Into<Arc<InputKey>>, document: Option<Bytes>) -> bool {
        let key = key.into();
        let known = self.0.get(&key);
        let is_new = known.is_none_or(|known| document.is_some() && *known != document);
        if is_new {
            self.0.insert(key, document);
        }
        is_new
    }

    /// Forgets all inputs but these.
    pub fn retain(&mut self, wanted: &BTreeSet<InputKey>) {
        self.0.retain(|key, _| wanted.contains(key));
    }

    /// Returns whether an input has been read, or could not be.
    #[must_use]
    pub fn has(&self, key: &InputKey) -> bool {
        self.0.contains_key(key)
    }

    /// Parses an input; `null` if it is not known.
    pub(crate) fn json(&self, key: &InputKey) -> Json {
        let document = self.0.get(key).and_then(Option::as_ref);
        document.and_then(|document| serde_json::from_slice(document).ok()).unwrap_or_default()
    }
}
