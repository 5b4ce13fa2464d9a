//! The configuration of one proxy, computed from its registration and inputs. Pure: the same inputs give the same resources.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use model::protection::setting;
use model::{ChainTarget, DiscoveryChain, EntryKind, ExposedPath, Intention, Json, NodeService, merge_central_config};
use serde::Deserialize as _;

use crate::encode::EncodeError;
use crate::envoy::text;
use crate::inputs::{ChainKey, InputKey, Inputs};
use crate::intentions::{CONNECTIONS, IntentionFilter, Policy, REQUESTS};
use crate::resource::{Kind, OnRejection, Resource};
use crate::{access_log, clusters, gateway, listeners, protections, routes, secrets, terminating_gateway};

/// A proxy and its place.
#[derive(Clone, Debug, PartialEq)]
pub struct Proxy {
    /// Registration of the proxy.
    pub service: Arc<NodeService>,
    /// Datacenter of the agent.
    pub datacenter: String,
    /// Domain of the agent's DNS interface.
    pub dns_domain: String,
    /// Allow connections without a matching intention.
    pub allows_by_default: bool,
    /// Paths that health checks of the service request through the proxy.
    pub exposed_checks: Vec<ExposedPath>,
}

impl Proxy {
    /// Returns the service whose identity the proxy has: that of a gateway is its own.
    #[must_use]
    pub fn identity(&self) -> String {
        if gateway::entry_kind(self).is_some() {
            return self.service.service.to_string();
        }
        self.service.mesh_destination().map(|service| service.to_string()).unwrap_or_default()
    }
}

/// A destination of the proxy.
#[derive(Debug)]
pub(crate) struct Upstream {
    /// Name that is unique for the proxy.
    pub id: String,
    /// Address of the local listener, or path of its socket.
    pub host: String,
    pub port: i64,
    /// Permissions of the socket.
    pub socket_mode: Option<u32>,
    /// Settings of the registration, merged with central configuration.
    pub config: Json,
    pub input: InputKey,
    /// The chain; none for prepared queries, and for a service whose chain cannot be compiled.
    pub chain: Option<DiscoveryChain>,
    /// Setting that cannot be enforced, because of which it must not be called.
    pub blocked_by: Option<String>,
}

/// Registration and inputs in the form in which the resources need them.
#[derive(Debug)]
pub struct Snapshot<'a> {
    pub(crate) proxy: &'a Proxy,
    pub(crate) inputs: &'a Inputs,
    /// Name of the service that the proxy represents.
    pub(crate) service: String,
    /// Settings of the proxy (`Proxy` in a registration), merged with central configuration.
    pub(crate) settings: Json,
    /// The `mesh` entry; null if there is none.
    pub(crate) mesh: Json,
    pub(crate) trust_domain: String,
    pub(crate) upstreams: Vec<Upstream>,
}

/// Returns the inputs that a proxy needs, based on the known ones. Call it again whenever an input changes.
#[must_use]
pub fn required_inputs(proxy: &Proxy, inputs: &Inputs) -> BTreeSet<InputKey> {
    // The others follow from these.
    let mut first = vec![InputKey::ServiceDefaults, InputKey::ProxyDefaults];
    let mut wanted = BTreeSet::from([InputKey::Roots, mesh_entry()]);
    match gateway::entry_kind(proxy) {
        Some(kind) => first.extend(gateway::inputs(proxy, kind)),
        None => wanted.extend([InputKey::Intentions, InputKey::Leaf { host_names: Vec::new() }]),
    }
    let are_known = first.iter().all(|key| inputs.has(key));
    wanted.extend(first);
    if !are_known {
        return wanted;
    }
    let snapshot = Snapshot::new(proxy, inputs);
    wanted.insert(snapshot.leaf());
    wanted.extend(gateway::certificates(&snapshot).into_iter().map(|(_, key)| key));
    if snapshot.is_terminating() {
        wanted.extend(terminating_gateway::inputs(&snapshot));
    }
    for upstream in &snapshot.upstreams {
        wanted.insert(upstream.input.clone());
        let targets = upstream.chain.iter().flat_map(|chain| chain.targets.values());
        wanted.extend(targets.map(|target| snapshot.instances(target)));
    }
    wanted
}

/// Returns whether the result of [`required_inputs`] depends on an input.
#[must_use]
pub fn leads_to_others(key: &InputKey) -> bool {
    match key {
        InputKey::ServiceDefaults
        | InputKey::ProxyDefaults
        | InputKey::ConfigEntry { .. }
        | InputKey::ConfigEntries { .. }
        | InputKey::GatewayServices
        | InputKey::Chain(_) => true,
        InputKey::Roots
        | InputKey::Leaf { .. }
        | InputKey::LeafOf { .. }
        | InputKey::Intentions
        | InputKey::IntentionsOf { .. }
        | InputKey::Instances { .. }
        | InputKey::InstancesOutside { .. }
        | InputKey::Gateways { .. }
        | InputKey::PreparedQuery { .. } => false,
    }
}

/// Returns the kinds of resources that depend on an input.
#[must_use]
pub fn affected(key: &InputKey) -> &'static [Kind] {
    match key {
        InputKey::Roots
        | InputKey::ServiceDefaults
        | InputKey::ProxyDefaults
        | InputKey::ConfigEntry { .. }
        | InputKey::ConfigEntries { .. }
        | InputKey::GatewayServices => &Kind::ALL,
        InputKey::Leaf { .. } | InputKey::LeafOf { .. } => &[Kind::Secret],
        // Listeners of TCP services close connections that are no longer allowed.
        InputKey::Intentions | InputKey::IntentionsOf { .. } => &[Kind::Filter, Kind::Listener],
        InputKey::Chain(_) => &[Kind::Cluster, Kind::Endpoints, Kind::Listener, Kind::Routes],
        // Instances with a host name are part of their cluster.
        InputKey::Instances { .. }
        | InputKey::InstancesOutside { .. }
        | InputKey::Gateways { .. }
        | InputKey::PreparedQuery { .. } => &[Kind::Cluster, Kind::Endpoints],
    }
}

impl<'a> Snapshot<'a> {
    /// Reads the inputs. Missing ones are omitted and never make anything reachable.
    #[must_use]
    pub fn new(proxy: &'a Proxy, inputs: &'a Inputs) -> Self {
        let mut entries = [InputKey::ServiceDefaults, InputKey::ProxyDefaults].map(|key| inputs.json(&key));
        protections::retain_extensions_of(proxy, &mut entries[1]);
        let settings = merge_central_config(&proxy.service.proxy, entries[0].as_object(), entries[1].as_object());
        let mut snapshot = Self {
            proxy,
            inputs,
            service: proxy.identity(),
            trust_domain: text(&inputs.json(&InputKey::Roots), "TrustDomain").to_lowercase(),
            settings,
            mesh: inputs.json(&mesh_entry()),
            upstreams: Vec::new(),
        };
        snapshot.upstreams = match gateway::entry_kind(proxy) {
            Some(kind) => {
                let destinations = gateway::destinations(&snapshot, kind).into_iter();
                destinations.map(|destination| snapshot.behind_gateway(destination)).collect()
            }
            None => {
                let upstreams = snapshot.settings["Upstreams"].as_array().into_iter().flatten();
                upstreams.filter_map(|upstream| snapshot.upstream(upstream)).collect()
            }
        };
        snapshot.block_upstreams();
        snapshot
    }

    /// Reads an upstream; `None` if it is in a peered cluster or has no listener, which Concord does not support yet.
    fn upstream(&self, upstream: &Json) -> Option<Upstream> {
        let (name, datacenter) = (text(upstream, "DestinationName"), text(upstream, "Datacenter"));
        let socket = text(upstream, "LocalBindSocketPath");
        let port = upstream["LocalBindPort"].as_i64().unwrap_or_default();
        if !text(upstream, "DestinationPeer").is_empty() || (port == 0 && socket.is_empty()) {
            return None;
        }
        let host = [socket, text(upstream, "LocalBindAddress"), "127.0.0.1"].into_iter().find(|host| !host.is_empty());
        let config = upstream["Config"].clone();
        let is_query = text(upstream, "DestinationType") == "prepared_query";
        let input = match is_query {
            true => InputKey::PreparedQuery { name: name.to_owned() },
            false => InputKey::Chain(self.chain_key(upstream, name, datacenter)),
        };
        let chain = DiscoveryChain::deserialize(&self.inputs.json(&input)["Chain"]).ok().filter(|_| !is_query);
        let location = if datacenter.is_empty() { String::new() } else { format!("?dc={datacenter}") };
        let kind = if is_query { "prepared_query:" } else { "" };
        let (id, host) = (format!("{kind}{name}{location}"), host.unwrap_or_default().to_owned());
        let socket_mode = u32::from_str_radix(text(upstream, "LocalBindSocketMode"), 8).ok();
        Some(Upstream { id, host, port, socket_mode, config, input, chain, blocked_by: None })
    }

    /// Reads a service behind a gateway. Its listeners are those of the gateway.
    fn behind_gateway(&self, gateway::Destination { service, config }: gateway::Destination) -> Upstream {
        let input = InputKey::Chain(self.chain_key(&Json::Null, &service, ""));
        let chain = DiscoveryChain::deserialize(&self.inputs.json(&input)["Chain"]).ok();
        Upstream {
            id: service,
            host: String::new(),
            port: 0,
            socket_mode: None,
            config,
            input,
            chain,
            blocked_by: None,
        }
    }

    /// Returns the input with the certificate of the proxy's service.
    pub(crate) fn leaf(&self) -> InputKey {
        InputKey::Leaf { host_names: gateway::host_names(self) }
    }

    /// Returns whether the proxy is the sidecar of a service instance.
    pub(crate) fn is_sidecar(&self) -> bool {
        gateway::entry_kind(self.proxy).is_none()
    }

    /// Returns whether the proxy is a gateway to services outside of the mesh.
    pub(crate) fn is_terminating(&self) -> bool {
        terminating_gateway::is_one(gateway::entry_kind(self.proxy))
    }

    fn chain_key(&self, upstream: &Json, name: &str, datacenter: &str) -> ChainKey {
        let config = &upstream["Config"];
        let modes = [&upstream["MeshGateway"], &setting(config, "mesh_gateway"), &self.settings["MeshGateway"]];
        let mode = modes.into_iter().map(|gateway| text(gateway, "Mode").to_owned()).find(|mode| !mode.is_empty());
        let datacenter = if datacenter.is_empty() { &self.proxy.datacenter } else { datacenter };
        ChainKey {
            service: name.to_owned(),
            datacenter: datacenter.to_owned(),
            protocol: setting(config, "protocol").as_str().unwrap_or_default().to_owned(),
            connect_timeout_ms: setting(config, "connect_timeout_ms").as_u64().unwrap_or_default(),
            mesh_gateway: mode.unwrap_or_default(),
        }
    }

    /// Returns the input with the addresses of a target.
    pub(crate) fn instances(&self, target: &ChainTarget) -> InputKey {
        let is_remote = target.datacenter != self.proxy.datacenter;
        match target.mesh_gateway.mode.as_str() {
            "local" if is_remote => InputKey::Gateways { datacenter: self.proxy.datacenter.clone() },
            "remote" if is_remote => InputKey::Gateways { datacenter: target.datacenter.clone() },
            _ => InputKey::Instances {
                service: target.service.clone(),
                datacenter: target.datacenter.clone(),
                filter: target.subset.filter.clone(),
            },
        }
    }

    /// Returns a value of the proxy's `Config`.
    pub(crate) fn config(&self, name: &str) -> Json {
        setting(&self.settings["Config"], name)
    }

    /// Returns the address that callers connect to. Envoy cannot listen on a host name.
    pub(crate) fn bind_host(&self) -> String {
        let mut configured = self.config("bind_address");
        if model::protection::is_set(&self.config("envoy_gateway_no_default_bind")) {
            let addresses = self.config("envoy_gateway_bind_addresses");
            let first = addresses.as_object().and_then(|addresses| addresses.values().next());
            configured = first.map_or(configured, |first| setting(first.get(0).unwrap_or(first), "Address"));
        }
        let configured = configured.as_str().unwrap_or_default();
        let hosts = [configured, &self.proxy.service.address];
        // A name must not open the listener on all addresses.
        let otherwise = if configured.is_empty() { "0.0.0.0" } else { "127.0.0.1" };
        hosts.into_iter().find(|host| host.parse::<IpAddr>().is_ok()).unwrap_or(otherwise).to_owned()
    }

    /// Returns the paths that can be requested without a certificate.
    pub(crate) fn exposed_paths(&self) -> Vec<ExposedPath> {
        let paths = self.settings["Expose"]["Paths"].as_array().into_iter().flatten();
        let paths = paths.filter_map(|path| ExposedPath::deserialize(path).ok());
        paths.chain(self.proxy.exposed_checks.iter().cloned()).collect()
    }

    /// Returns whether the service speaks a protocol with HTTP requests.
    pub(crate) fn is_http(&self) -> bool {
        is_http(self.config("protocol").as_str().unwrap_or_default())
    }

    /// Returns the policy for callers of a service, and the policy including dry-run intentions if there are any.
    pub(crate) fn policies(&self, intentions: &InputKey, service: &str, is_http: bool) -> (Policy, Option<Policy>) {
        let matching = self.inputs.json(intentions);
        let Some(Ok(all)) = matching.get(model::qualified_name(service)).map(Option::<Vec<Intention>>::deserialize)
        else {
            // The unknown intentions could deny any caller.
            return (Policy::closed(), None);
        };
        let all = all.unwrap_or_default();
        let policy = |intentions| Policy::new(intentions, self.proxy.allows_by_default, is_http);
        let enforced: Vec<Intention> = all.iter().filter(|intention| !intention.dry_run).cloned().collect();
        let has_dry_run = enforced.len() < all.len();
        (policy(enforced), has_dry_run.then(|| policy(all)))
    }

    /// Returns the policies for callers of the proxy's service.
    pub(crate) fn own_policies(&self) -> (Policy, Option<Policy>) {
        if self.enforcer(&self.settings).blocks_callers(self.is_http()).is_some() {
            return (Policy::closed(), None);
        }
        self.policies(&InputKey::Intentions, &self.service, self.is_http())
    }

    /// Returns the filters that enforce intentions.
    fn intention_filters(&self) -> Vec<IntentionFilter> {
        if self.is_terminating() {
            return terminating_gateway::intention_filters(self);
        }
        let own = || {
            let ((policy, dry_run), is_http) = (self.own_policies(), self.is_http());
            IntentionFilter { name: if is_http { REQUESTS } else { CONNECTIONS }.to_owned(), policy, dry_run, is_http }
        };
        self.is_sidecar().then(own).into_iter().collect()
    }

    /// Returns the access logs for listeners.
    pub(crate) fn access_logs(&self) -> Json {
        access_log::access_logs(&self.settings["AccessLogs"])
    }

    /// Returns all resources of a kind as JSON, with their names.
    #[must_use]
    pub fn documents(&self, kind: Kind) -> Vec<(String, Json)> {
        match kind {
            Kind::Cluster | Kind::Listener if self.is_terminating() => terminating_gateway::documents(self, kind),
            Kind::Cluster => clusters::clusters(self),
            Kind::Endpoints => clusters::endpoints(self),
            Kind::Secret => secrets::secrets(self),
            Kind::Filter => {
                self.intention_filters().iter().map(|it| (it.name.clone(), it.document(&self.trust_domain))).collect()
            }
            Kind::Listener => listeners::listeners(self),
            Kind::Routes => routes::routes(self),
        }
    }

    /// Returns all resources of a kind, encoded, and the errors of those that cannot be: only settings that users write as
    /// JSON of Envoy can cause them.
    #[must_use]
    pub fn resources(&self, kind: Kind) -> (Vec<Resource>, Vec<(String, EncodeError)>) {
        let encoded: Vec<_> = if kind == Kind::Filter {
            self.intention_filters().iter().map(|filter| (filter.name.clone(), self.encode_filter(filter))).collect()
        } else {
            let encode = |(name, document): (String, Json)| {
                let resource = self.encode(kind, &name, &document);
                (name, resource)
            };
            self.documents(kind).into_iter().map(encode).collect()
        };
        let (mut resources, mut errors) = (Vec::new(), Vec::new());
        for (name, resource) in encoded {
            match resource {
                Ok(resource) => resources.push(resource),
                Err(error) => errors.push((name, error)),
            }
        }
        (resources, errors)
    }

    fn encode(&self, kind: Kind, name: &str, document: &Json) -> Result<Resource, EncodeError> {
        let on_rejection = match self.on_rejection(kind, document) {
            // Envoy keeps routes that are removed.
            OnRejection::Remove if kind == Kind::Routes => {
                OnRejection::Replace(Box::new(Resource::new(kind, name, &serde_json::json!({"name": name}))?))
            }
            other => other,
        };
        Ok(Resource { on_rejection, ..Resource::new(kind, name, document)? })
    }

    /// Encodes a filter with its replacements. If Envoy rejects them all, it is removed, and Envoy refuses all callers.
    fn encode_filter(&self, filter: &IntentionFilter) -> Result<Resource, EncodeError> {
        let encode = |document: &Json, on_rejection| {
            Resource::new(Kind::Filter, &filter.name, document).map(|resource| Resource { on_rejection, ..resource })
        };
        let mut on_rejection = OnRejection::Remove;
        for replacement in filter.replacements(&self.trust_domain).iter().rev() {
            on_rejection = OnRejection::Replace(Box::new(encode(replacement, on_rejection)?));
        }
        encode(&filter.document(&self.trust_domain), on_rejection)
    }
}

/// Returns whether a protocol has HTTP requests.
pub(crate) fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

fn mesh_entry() -> InputKey {
    InputKey::ConfigEntry { kind: EntryKind::Mesh, name: "mesh".to_owned() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn proxy(kind: &str) -> Proxy {
        let proxy = json!({"DestinationServiceName": "api"});
        Proxy {
            service: Arc::new(NodeService { kind: kind.to_owned(), proxy, ..NodeService::default() }),
            datacenter: "dc1".to_owned(),
            dns_domain: "consul".to_owned(),
            allows_by_default: true,
            exposed_checks: Vec::new(),
        }
    }

    #[test]
    fn a_terminating_gateway_uses_the_default_protocol_unless_a_service_has_one() {
        let (proxy, mut inputs) = (proxy(model::TERMINATING_GATEWAY), Inputs::default());
        let mut filter_after = |key, document: Json| {
            inputs.set(key, Some(document.to_string().into()));
            Snapshot::new(&proxy, &inputs).documents(Kind::Filter).remove(0).0
        };
        let mut link = model::GatewayLink::default();
        link.service.name = "db".to_owned();
        assert_eq!(filter_after(InputKey::GatewayServices, json!([link])), "intentions-tcp/db");
        assert_eq!(
            filter_after(InputKey::ProxyDefaults, json!({"Config": {"protocol": "http"}})),
            "intentions-http/db"
        );
        let own = InputKey::ConfigEntry { kind: model::EntryKind::ServiceDefaults, name: "db".to_owned() };
        assert_eq!(filter_after(own, json!({"Protocol": "tcp"})), "intentions-tcp/db");
    }

    #[test]
    fn unreadable_intentions_deny_all_callers() {
        for (document, denied) in [(None, "*"), (Some(r#"{"api": 7}"#), "*"), (Some(r#"{"api": []}"#), "")] {
            let (proxy, mut inputs) = (proxy(model::CONNECT_PROXY), Inputs::default());
            inputs.set(InputKey::Intentions, document.map(Into::into));
            assert_eq!(Snapshot::new(&proxy, &inputs).own_policies().0.denied().concat(), denied, "{document:?}");
        }
    }
}
