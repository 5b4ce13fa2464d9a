//! The inputs of a proxy's configuration. Many proxies share them, and each can be followed with a
//! blocking query.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use model::entry::EntryFields;
use model::{CheckServiceNode, ConfigEntry, EntryKind, ServiceKind};
use serde::de::DeserializeOwned;

use crate::limits::DECODED_SHARERS_MIN;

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
    /// Local instances of a service in the mesh, by whose addresses a transparent proxy recognizes
    /// it.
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
    /// Returns the input with the instances of a subset. A terminating gateway stands for all
    /// subsets of its services.
    pub(crate) fn instances(service: &str, datacenter: &str, filter: &str) -> Self {
        let filter = match filter {
            "" => String::new(),
            filter => format!(
                "({filter}) or Service.Kind == {:?}",
                ServiceKind::TerminatingGateway.as_str()
            ),
        };
        Self::Instances { service: service.to_owned(), datacenter: datacenter.to_owned(), filter }
    }

    fn has_invalid_entry(&self, document: &[u8]) -> bool {
        match self {
            Self::ServiceDefaults | Self::ProxyDefaults | Self::ConfigEntry { .. } => {
                serde_json::from_slice::<Option<ConfigEntry>>(document).is_err()
            }
            Self::ConfigEntries { .. } => {
                serde_json::from_slice::<Option<Vec<ConfigEntry>>>(document).is_err()
            }
            _ => false,
        }
    }

    /// Returns whether a proxy keeps its configuration until the servers have answered for this
    /// input. The others concern one destination or certificate, whose failure must not block the
    /// rest.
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

/// The JSON of an input. Clones share it, and the instances that are decoded from it.
#[derive(Clone, Debug)]
pub struct Document(Arc<SharedDocument>);

#[derive(Debug)]
struct SharedDocument {
    json: Bytes,
    rows: OnceLock<Option<Arc<[CheckServiceNode]>>>,
}

impl Document {
    /// Returns the JSON.
    #[must_use]
    pub fn json(&self) -> &[u8] {
        &self.0.json
    }

    /// Returns the instances; `None` if the JSON is something else. They are larger than the JSON,
    /// so they are only kept if many proxies would otherwise decode them.
    fn rows(&self) -> Option<Arc<[CheckServiceNode]>> {
        let decode = || serde_json::from_slice::<Vec<_>>(&self.0.json).ok().map(Arc::from);
        if Arc::strong_count(&self.0) < DECODED_SHARERS_MIN {
            return decode();
        }
        self.0.rows.get_or_init(decode).clone()
    }
}

impl<T: Into<Bytes>> From<T> for Document {
    fn from(json: T) -> Self {
        Self(Arc::new(SharedDocument { json: json.into(), rows: OnceLock::new() }))
    }
}

impl PartialEq for Document {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.json == other.0.json
    }
}

/// The inputs that are known. A clone shares the keys and documents.
#[derive(Clone, Debug, Default)]
pub struct Inputs(BTreeMap<Arc<InputKey>, Input>);

#[derive(Clone, Debug)]
struct Input {
    document: Option<Document>,
    /// It has a config entry that this version cannot decode.
    is_invalid: bool,
}

impl Inputs {
    /// Stores the current JSON of an input; `None` if it cannot be read. That never replaces a
    /// known document. Returns whether anything has changed.
    pub fn set(&mut self, key: impl Into<Arc<InputKey>>, document: Option<Document>) -> bool {
        let key = key.into();
        let known = self.0.get(&key);
        let is_new = known.is_none_or(|known| document.is_some() && known.document != document);
        if is_new {
            let is_invalid =
                document.as_ref().is_some_and(|document| key.has_invalid_entry(document.json()));
            self.0.insert(key, Input { document, is_invalid });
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

    /// Decodes an input; `None` if it is not known or not valid.
    pub(crate) fn read<T: DeserializeOwned>(&self, key: &InputKey) -> Option<T> {
        serde_json::from_slice(self.0.get(key)?.document.as_ref()?.json()).ok()
    }

    /// Returns the instances in an input; `None` if it is not known or not valid.
    pub(crate) fn known_rows(&self, key: &InputKey) -> Option<Arc<[CheckServiceNode]>> {
        self.0.get(key)?.document.as_ref()?.rows()
    }

    /// Returns the instances in an input; none if it is not known.
    pub(crate) fn rows(&self, key: &InputKey) -> Arc<[CheckServiceNode]> {
        self.known_rows(key).unwrap_or_default()
    }

    /// Returns the fields of a config entry; the defaults if there is none. See
    /// [`Self::invalid_entry`].
    pub(crate) fn entry<T: EntryFields>(&self, key: &InputKey) -> T {
        self.read::<ConfigEntry>(key).and_then(|entry| entry.get().cloned()).unwrap_or_default()
    }

    /// Returns all config entries of a kind with their names.
    pub(crate) fn entries<T: EntryFields>(&self) -> Vec<(String, T)> {
        let all: Vec<ConfigEntry> =
            self.read(&InputKey::ConfigEntries { kind: T::KIND }).unwrap_or_default();
        all.iter()
            .filter_map(|entry| Some((entry.name.clone(), entry.get::<T>()?.clone())))
            .collect()
    }

    /// Returns the reason to deny all traffic if a config entry cannot be decoded, because it may
    /// protect something.
    pub(crate) fn invalid_entry(&self) -> Option<String> {
        self.0
            .values()
            .any(|input| input.is_invalid)
            .then(|| "a config entry that it cannot decode".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_are_kept_only_if_many_proxies_share_them() {
        let row = CheckServiceNode {
            node: Arc::default(),
            service: Arc::default(),
            checks: Default::default(),
        };
        let document = Document::from(model::to_json(&[row]).unwrap());
        let is_kept = || Arc::ptr_eq(&document.rows().unwrap(), &document.rows().unwrap());
        assert!(!is_kept());
        let _proxies = vec![document.clone(); DECODED_SHARERS_MIN];
        assert!(is_kept());
    }
}
