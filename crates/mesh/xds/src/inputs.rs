//! The inputs of a proxy's configuration. Many proxies share them, and each can be followed with a
//! blocking query.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::entry::{EntryFields, Protocol};
use model::teams::team_of;
use model::{ConfigEntry, EntryKind, Open, ServiceKind};
use serde::de::DeserializeOwned;

use crate::document::{Content, Document, Entry, Instance};
use crate::gateway_route::GatewayRoute;
use crate::knowledge::Knowledge;
use crate::limits::{FOLLOWER_BYTES, INPUT_BYTES, KEY_FACTOR};

/// An input. Its value is the JSON of the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InputKey {
    /// The proxy itself in the catalog.
    Registration {
        /// Filter expression that selects it.
        filter: String,
        /// The proxy is an instance of its service, instead of the sidecar of one.
        is_gateway: bool,
    },
    /// Root certificates of the mesh (`/v1/connect/ca/roots`).
    Roots,
    /// Certificate and key of the proxy's service (`/v1/agent/connect/ca/leaf`).
    Leaf {
        /// Host names for callers outside of the mesh; only gateways have some.
        host_names: Vec<String>,
    },
    /// Certificate and key of the mesh gateways, which need `mesh:write`.
    GatewayLeaf,
    /// Instances of another input, whose changes arrive after [`crate::limits::GATEWAY_LAG`].
    Delayed(Box<InputKey>),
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
    /// All config entries of a kind; of `service-defaults`, only the addresses.
    ConfigEntries {
        /// Kind.
        kind: EntryKind,
    },
    /// Routes that name the API gateway as a parent.
    Routes {
        /// `http-route` or `tcp-route`.
        kind: EntryKind,
    },
    /// Summary of the routing entries of all services.
    Routing,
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
    /// Intentions for the calls of the proxy.
    IntentionsFrom {
        /// Name with which it makes calls.
        service: String,
    },
    /// Ports of the routed Kubernetes Services that have several, or that declare a protocol.
    ServicePorts,
    /// Local instances of a service in the mesh, by whose addresses a transparent proxy recognizes
    /// it.
    Addresses {
        /// Name of the service.
        service: String,
    },
    /// Virtual addresses of all services, including services that only have config entries.
    VirtualIps,
    /// Peered clusters with their roots.
    Peers {
        /// True if it lists all exported and imported services, and not only the service of the
        /// proxy.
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

    /// Returns the input whose query it has.
    #[must_use]
    pub fn undelayed(&self) -> &Self {
        if let Self::Delayed(key) = self { key } else { self }
    }

    /// Returns the memory of the key in a collection, in bytes.
    #[must_use]
    pub fn key_bytes(&self) -> usize {
        2 * size_of::<Self>() + bounded_cache::key_bytes(self)
    }

    /// Returns the memory for following it, without a large document, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        INPUT_BYTES.max(KEY_FACTOR * bounded_cache::key_bytes(self))
    }

    /// Returns whether its value depends on the service of the proxy.
    #[must_use]
    pub fn depends_on_proxy(&self) -> bool {
        match self {
            Self::Registration { .. }
            | Self::Leaf { .. }
            | Self::LeafOf { .. }
            | Self::Intentions
            | Self::IntentionsFrom { .. }
            | Self::ServiceDefaults
            | Self::Routes { .. }
            | Self::GatewayServices
            | Self::Peers { .. } => true,
            Self::Roots
            | Self::GatewayLeaf
            | Self::Delayed(_)
            | Self::ProxyDefaults
            | Self::Chain(_)
            | Self::Instances { .. }
            | Self::InstancesOutside { .. }
            | Self::Gateways { .. }
            | Self::ConfigEntry { .. }
            | Self::ConfigEntries { .. }
            | Self::IntentionsOf { .. }
            | Self::ServiceNames
            | Self::Datacenters
            | Self::VirtualIps
            | Self::ServicePorts
            | Self::Routing
            | Self::Addresses { .. }
            | Self::Imported { .. }
            | Self::PreparedQuery { .. } => false,
        }
    }

    /// Returns the name of the destination that it belongs to; `None` if it concerns the whole
    /// proxy.
    #[must_use]
    pub fn destination(&self) -> Option<&str> {
        match self {
            Self::Chain(ChainKey { service: name, .. })
            | Self::Instances { service: name, .. }
            | Self::InstancesOutside { service: name, .. }
            | Self::LeafOf { service: name }
            | Self::IntentionsOf { service: name }
            | Self::Addresses { service: name }
            | Self::Imported { service: name, .. }
            | Self::PreparedQuery { name, .. }
            | Self::Gateways { datacenter: name }
            | Self::ConfigEntry {
                kind:
                    EntryKind::ServiceDefaults
                    | EntryKind::ServiceResolver
                    | EntryKind::InlineCertificate
                    | EntryKind::FileSystemCertificate,
                name,
            } => Some(name),
            Self::Delayed(key) => key.destination(),
            Self::Registration { .. }
            | Self::GatewayLeaf
            | Self::Roots
            | Self::Leaf { .. }
            | Self::Intentions
            | Self::IntentionsFrom { .. }
            | Self::ServicePorts
            | Self::ServiceDefaults
            | Self::ProxyDefaults
            | Self::ConfigEntry { .. }
            | Self::ConfigEntries { .. }
            | Self::Routes { .. }
            | Self::GatewayServices
            | Self::ServiceNames
            | Self::Datacenters
            | Self::VirtualIps
            | Self::Routing
            | Self::Peers { .. } => None,
        }
    }

    /// Returns whether the proxy could allow more without it. Other inputs only add destinations,
    /// or close those whose protection they have.
    pub(crate) fn protects_proxy(&self) -> bool {
        matches!(
            self,
            Self::Roots | Self::ServiceDefaults | Self::ProxyDefaults | Self::ConfigEntry { .. }
        ) && self.destination().is_none()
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
            | Self::Routes { .. }
            | Self::GatewayServices => true,
            Self::Registration { .. }
            | Self::Leaf { .. }
            | Self::LeafOf { .. }
            | Self::GatewayLeaf
            | Self::Delayed(_)
            | Self::Chain(_)
            | Self::Instances { .. }
            | Self::InstancesOutside { .. }
            | Self::Gateways { .. }
            | Self::Datacenters
            | Self::VirtualIps
            | Self::Routing
            | Self::IntentionsFrom { .. }
            | Self::ServicePorts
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
    /// Protocol; empty for the protocol of the service.
    pub protocol: Open<Protocol>,
    /// Time to connect to an instance, milliseconds; 0 for the timeout of the service.
    pub connect_timeout_ms: u64,
    /// Mode of mesh gateways; empty for the mode of the service.
    pub mesh_gateway: String,
}

/// State of an input.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Its current document.
    Known(Document),
    /// The last instances from another datacenter, whose changes no longer arrive.
    Old(Document),
    /// It cannot be read now. A known document remains in force, and so do the endpoints that a
    /// proxy has from an earlier stream.
    Unreadable,
    /// The servers refuse the query. Only a known document remains in force.
    Refused,
    /// The servers have refused the query for a grace period, so a known document is dropped.
    /// [`Inputs`] keeps it as [`Self::Refused`].
    Revoked,
    /// The agent has no memory for it. Its changes would be missed, so a known document is dropped.
    TooLarge,
}

/// The inputs that are known. A clone shares the keys and documents.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    values: BTreeMap<Arc<InputKey>, Value>,
    /// Inputs because of which all traffic is denied, with the reasons.
    denials: BTreeMap<Arc<InputKey>, &'static str>,
}

impl Value {
    /// Returns whether it takes the place of an earlier value.
    #[must_use]
    pub fn replaces(&self, earlier: Option<&Self>) -> bool {
        earlier.is_none_or(|earlier| match self {
            Self::Unreadable => false,
            Self::Refused => *earlier == Self::Unreadable,
            Self::Revoked => !matches!(earlier, Self::Refused | Self::Revoked),
            Self::Known(_) | Self::Old(_) | Self::TooLarge => self != earlier,
        })
    }
}

impl Inputs {
    /// Stores the current value of an input. Returns whether anything has changed.
    pub fn set(&mut self, key: impl Into<Arc<InputKey>>, value: Value) -> bool {
        let key = key.into();
        if !value.replaces(self.values.get(&key)) {
            return false;
        }
        let value = if value == Value::Revoked { Value::Refused } else { value };
        let denial = match &value {
            Value::Known(document) => (*document.content() == Content::InvalidEntry)
                .then_some("a config entry that it cannot decode"),
            Value::TooLarge => key.protects_proxy().then_some("settings that need too much memory"),
            Value::Old(_) | Value::Unreadable | Value::Refused | Value::Revoked => None,
        };
        match denial {
            Some(reason) => self.denials.insert(Arc::clone(&key), reason),
            None => self.denials.remove(&key),
        };
        self.values.insert(key, value);
        true
    }

    /// Forgets all inputs but some. Returns whether there were others.
    pub fn retain(&mut self, is_kept: impl Fn(&InputKey) -> bool) -> bool {
        let before = self.values.len();
        self.values.retain(|key, _| is_kept(key));
        self.denials.retain(|key, _| is_kept(key));
        self.values.len() < before
    }

    /// Divides inputs into those to follow with this memory in bytes, and the others. Inputs of the
    /// whole proxy come first, and the team with the most inputs comes last. Otherwise the
    /// destinations that it has already come first, so that new ones cannot displace them.
    #[must_use]
    pub fn select(
        &self,
        wanted: BTreeSet<InputKey>,
        bytes_max: usize,
    ) -> (BTreeSet<InputKey>, BTreeSet<InputKey>) {
        let bytes = |key: &InputKey| key.bytes() + FOLLOWER_BYTES;
        if wanted.iter().map(bytes).sum::<usize>() <= bytes_max {
            return (wanted, BTreeSet::new());
        }
        let known = self
            .values
            .iter()
            .filter(|(_, value)| matches!(value, Value::Known(_) | Value::Old(_)));
        let known: BTreeSet<&str> = known.filter_map(|(key, _)| key.destination()).collect();
        let mut all = Vec::from_iter(wanted);
        let team = |key: &InputKey| key.destination().and_then(team_of);
        let mut of_teams = BTreeMap::<String, usize>::new();
        all.iter().filter_map(team).for_each(|team| *of_teams.entry(team).or_default() += 1);
        all.sort_by_cached_key(|key| {
            let of_team = team(key).map(|team| of_teams[&team]);
            key.destination().map(|name| (of_team, !known.contains(name), name.to_owned()))
        });
        let mut total = 0;
        all.into_iter().partition(|key| {
            total += bytes(key);
            total <= bytes_max
        })
    }

    /// Returns whether an input has been read, or could not be.
    #[must_use]
    pub fn has(&self, key: &InputKey) -> bool {
        self.values.contains_key(key)
    }

    /// Returns the services whose discovery chains are followed.
    pub(crate) fn chains(&self) -> impl Iterator<Item = &str> {
        let chains = self.values.keys().filter(|key| matches!(***key, InputKey::Chain(_)));
        chains.filter_map(|key| key.destination())
    }

    /// Returns the inputs for which the agent has no memory.
    pub fn too_large(&self) -> impl Iterator<Item = &InputKey> {
        self.values.iter().filter(|(_, value)| **value == Value::TooLarge).map(|(key, _)| &**key)
    }

    /// Returns whether the agent has no memory for an input.
    #[must_use]
    pub fn is_too_large(&self, key: &InputKey) -> bool {
        self.values.get(key) == Some(&Value::TooLarge)
    }

    /// Returns whether the servers refuse the query for an input, and have never answered it.
    pub(crate) fn is_refused(&self, key: &InputKey) -> bool {
        self.values.get(key) == Some(&Value::Refused)
    }

    /// Returns whether the servers have neither answered nor refused the query for an input.
    pub(crate) fn is_unreadable(&self, key: &InputKey) -> bool {
        self.values.get(key) == Some(&Value::Unreadable)
    }

    /// Returns whether [`Self::is_unreadable`] is true for any input.
    pub(crate) fn has_unreadable(&self) -> bool {
        self.values.values().any(|value| *value == Value::Unreadable)
    }

    /// Returns the state of the knowledge about the instances in an input.
    pub(crate) fn knowledge(&self, key: &InputKey) -> Knowledge {
        match self.values.get(key) {
            Some(Value::Known(_)) => Knowledge::Current,
            Some(Value::Old(_)) => Knowledge::Old,
            Some(Value::Unreadable | Value::Refused | Value::Revoked | Value::TooLarge) | None => {
                Knowledge::Unknown
            }
        }
    }

    fn document(&self, key: &InputKey) -> Option<&Document> {
        let (Value::Known(document) | Value::Old(document)) = self.values.get(key)? else {
            return None;
        };
        Some(document)
    }

    /// Returns the content of an input; `None` if it is not known.
    pub(crate) fn content(&self, key: &InputKey) -> Option<&Content> {
        self.document(key).map(Document::content)
    }

    /// Decodes an input; `None` if it is not known or not valid.
    pub(crate) fn read<T: DeserializeOwned>(&self, key: &InputKey) -> Option<T> {
        self.document(key)?.decode()
    }

    /// Returns the instances in an input; `None` if it is not known or not valid.
    pub(crate) fn known_instances(&self, key: &InputKey) -> Option<&[Instance]> {
        let Content::Instances(instances, _) = self.content(key)? else { return None };
        Some(instances)
    }

    /// Returns the instances in an input; none if it is not known.
    pub(crate) fn instances(&self, key: &InputKey) -> &[Instance] {
        self.known_instances(key).unwrap_or_default()
    }

    /// Returns the names in an input; none if it is not known.
    pub(crate) fn names(&self, key: &InputKey) -> &BTreeSet<String> {
        static NONE: BTreeSet<String> = BTreeSet::new();
        if let Some(Content::Names(names)) = self.content(key) { names } else { &NONE }
    }

    /// Returns the fields of a config entry; the defaults if there is none. See
    /// [`Self::invalid_entry`].
    pub(crate) fn entry<T: EntryFields>(&self, key: &InputKey) -> T {
        self.read::<ConfigEntry>(key).and_then(|entry| entry.get().cloned()).unwrap_or_default()
    }

    /// Returns all config entries of a kind.
    pub(crate) fn entries(&self, kind: EntryKind) -> &[Entry] {
        match self.content(&InputKey::ConfigEntries { kind }) {
            Some(Content::Entries(entries)) => entries,
            _ => &[],
        }
    }

    /// Returns the routes of an API gateway.
    pub(crate) fn routes(&self, kind: EntryKind) -> &[GatewayRoute] {
        match self.content(&InputKey::Routes { kind }) {
            Some(Content::Routes(routes)) => routes,
            _ => &[],
        }
    }

    /// Returns the reason to deny all traffic if a config entry cannot be decoded or kept, because
    /// it may protect something.
    pub(crate) fn invalid_entry(&self) -> Option<String> {
        self.denials.values().next().map(|reason| (*reason).to_owned())
    }

    /// Stores the JSON of an input.
    #[cfg(test)]
    pub(crate) fn set_json(&mut self, key: InputKey, json: &model::Json) {
        let document = Document::new(&key, json.to_string().into());
        self.set(key, Value::Known(document));
    }
}
