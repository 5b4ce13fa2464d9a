//! The configuration of one proxy, computed from its registration and inputs. Pure: the same inputs
//! give the same resources.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use connect_ca::Identity;
pub(crate) use model::entry::is_http;
use model::entry::{Mesh, ServiceDefaults};
use model::{
    CaRoots, ChainResponse, DiscoveryChain, EntryKind, ExposedPath, FreeForm, Intention, Json,
    MergedProxy, MeshPeer, NodeService, ProxyMode, ServiceKind, merge_central_config,
    upstream_config,
};
use serde::de::IgnoredAny;

use crate::encode::EncodeError;

use crate::inputs::{ChainKey, InputKey, Inputs};
use crate::intentions::{self, IntentionFilter, Policy};
use crate::peers::{self, Callers, Imported};
use crate::resource::{Kind, OnRejection, Resource};
use crate::settings::{Decoded, ProxyConfig, UpstreamConfig};
use crate::transparent::{self, Dialed};
use crate::{
    access_log, authorization, clusters, gateway, jwt, listeners, mesh_gateway, protections,
    routes, secrets, terminating_gateway,
};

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
    /// Address of the agent, from which these checks come.
    pub agent_address: Option<IpAddr>,
}

impl Proxy {
    /// Returns the service whose identity the proxy has: that of a gateway is its own.
    #[must_use]
    pub fn identity(&self) -> String {
        if self.role() != Role::Sidecar {
            return self.service.service.to_string();
        }
        self.service.mesh_destination().map(|service| service.to_string()).unwrap_or_default()
    }

    fn role(&self) -> Role {
        match self.service.kind.known() {
            Some(ServiceKind::IngressGateway) => Role::IngressGateway,
            Some(ServiceKind::ApiGateway) => Role::ApiGateway,
            Some(ServiceKind::TerminatingGateway) => Role::TerminatingGateway,
            Some(ServiceKind::MeshGateway) => Role::MeshGateway,
            Some(ServiceKind::ConnectProxy) | None => Role::Sidecar,
        }
    }
}

/// Kind of a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Sidecar,
    IngressGateway,
    ApiGateway,
    TerminatingGateway,
    MeshGateway,
}

/// Local address of an upstream.
#[derive(Debug)]
pub(crate) enum Bind {
    Port { host: String, port: i64 },
    Socket { path: String, mode: Option<u32> },
}

/// A destination of the proxy.
#[derive(Debug)]
pub(crate) struct Upstream {
    /// Name that is unique for the proxy.
    pub id: String,
    /// Address of its listener, if it has one.
    pub bind: Option<Bind>,
    /// Settings of the registration, merged with central configuration.
    pub config: UpstreamConfig,
    pub input: InputKey,
    /// The chain; none for prepared queries, and for a service whose chain cannot be compiled.
    pub chain: Option<DiscoveryChain>,
    /// Setting that cannot be enforced, because of which it must not be called.
    pub blocked_by: Option<String>,
    /// Keys of its settings with invalid values.
    pub ignored: Vec<String>,
}

impl Upstream {
    /// Returns whether it is called with HTTP requests.
    pub(crate) fn is_http(&self) -> bool {
        is_http(self.chain.as_ref().map_or(&self.config.protocol, |chain| &chain.protocol))
    }
}

/// Registration and inputs in the form in which the resources need them.
#[derive(Debug)]
pub struct Snapshot<'a> {
    pub(crate) proxy: &'a Proxy,
    pub(crate) inputs: &'a Inputs,
    pub(crate) role: Role,
    /// Name of the service that the proxy represents.
    pub(crate) service: String,
    /// Settings of the proxy (`Proxy` in a registration), merged with central configuration.
    pub(crate) settings: MergedProxy,
    /// Their `Config`, its keys with invalid values, and one of them that denies all callers.
    pub(crate) config: ProxyConfig,
    pub(crate) ignored: Vec<String>,
    pub(crate) invalid_protection: Option<String>,
    /// The `mesh` entry.
    pub(crate) mesh: Mesh,
    pub(crate) trust_domain: String,
    pub(crate) peers: Vec<MeshPeer>,
    pub(crate) upstreams: Vec<Upstream>,
    /// Services that a transparent proxy recognizes; `None` for other proxies.
    pub(crate) dialed: Option<Vec<Dialed>>,
}

/// Returns the inputs that a proxy needs, based on the known ones. Call it again whenever an input
/// changes.
#[must_use]
pub fn required_inputs(proxy: &Proxy, inputs: &Inputs) -> BTreeSet<InputKey> {
    // The others follow from these.
    let mut first = vec![InputKey::ServiceDefaults, InputKey::ProxyDefaults];
    let mut wanted = BTreeSet::from([InputKey::Roots, mesh_entry(), peers::input(proxy.role())]);
    let entry = |kind| InputKey::ConfigEntry { kind, name: proxy.identity() };
    match proxy.role() {
        Role::Sidecar => {
            wanted.extend([InputKey::Intentions, InputKey::Leaf { host_names: Vec::new() }]);
        }
        Role::IngressGateway => {
            first.extend([entry(EntryKind::IngressGateway), InputKey::GatewayServices]);
        }
        Role::TerminatingGateway => {
            first.extend([entry(EntryKind::TerminatingGateway), InputKey::GatewayServices]);
        }
        Role::ApiGateway => {
            first.push(entry(EntryKind::ApiGateway));
            first.extend(
                [EntryKind::HttpRoute, EntryKind::TcpRoute]
                    .map(|kind| InputKey::ConfigEntries { kind }),
            );
        }
        Role::MeshGateway => first.extend(mesh_gateway::FIRST_INPUTS),
    }
    let are_known = first.iter().all(|key| inputs.has(key));
    wanted.extend(first);
    if !are_known {
        return wanted;
    }
    let snapshot = Snapshot::new(proxy, inputs);
    match snapshot.role {
        Role::MeshGateway => wanted.extend(mesh_gateway::inputs(&snapshot)),
        Role::Sidecar if !snapshot.config.is_http() => wanted.extend([snapshot.leaf()]),
        Role::IngressGateway => wanted.extend([snapshot.leaf()]),
        Role::Sidecar | Role::ApiGateway | Role::TerminatingGateway => {
            wanted.extend([snapshot.leaf(), jwt::PROVIDERS]);
        }
    }
    wanted.extend(gateway::certificates(&snapshot).into_iter().map(|(_, key)| key));
    wanted.extend(terminating_gateway::inputs(&snapshot));
    if snapshot.dialed.is_some() {
        wanted.extend(transparent::inputs(&snapshot));
    }
    for upstream in &snapshot.upstreams {
        wanted.insert(upstream.input.clone());
        wanted.extend(clusters::inputs(&snapshot, upstream));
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
        | InputKey::ServiceNames
        | InputKey::Datacenters
        | InputKey::IntentionsFrom
        | InputKey::Addresses { .. }
        | InputKey::PreparedQuery { .. }
        | InputKey::Peers { .. }
        | InputKey::Imported { .. }
        | InputKey::Chain(_) => true,
        InputKey::Roots
        | InputKey::Leaf { .. }
        | InputKey::LeafOf { .. }
        | InputKey::Intentions
        | InputKey::IntentionsOf { .. }
        | InputKey::Instances { .. }
        | InputKey::InstancesOutside { .. }
        | InputKey::Gateways { .. } => false,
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
        | InputKey::Peers { .. }
        | InputKey::GatewayServices => &Kind::ALL,
        InputKey::Leaf { .. } | InputKey::LeafOf { .. } => &[Kind::Secret],
        // Listeners of TCP services close connections that are no longer allowed.
        InputKey::Intentions | InputKey::IntentionsOf { .. } => &[Kind::Filter, Kind::Listener],
        InputKey::Chain(_)
        | InputKey::ServiceNames
        | InputKey::Datacenters
        | InputKey::IntentionsFrom
        | InputKey::Imported { .. }
        | InputKey::Addresses { .. } => {
            &[Kind::Cluster, Kind::Endpoints, Kind::Listener, Kind::Routes]
        }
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
        let (defaults, mut global) =
            (inputs.entry(&InputKey::ServiceDefaults), inputs.entry(&InputKey::ProxyDefaults));
        protections::retain_extensions_of(proxy, &mut global);
        let settings = merge_central_config(&proxy.service.proxy, &defaults, &global);
        let is_transparent =
            proxy.role() == Role::Sidecar && settings.proxy.mode == ProxyMode::Transparent;
        let Decoded { config, ignored, blocked_by } = ProxyConfig::read(&settings);
        let mut snapshot = Self {
            proxy,
            inputs,
            role: proxy.role(),
            service: proxy.identity(),
            trust_domain: inputs
                .read::<CaRoots>(&InputKey::Roots)
                .unwrap_or_default()
                .trust_domain
                .to_lowercase(),
            settings,
            config,
            ignored,
            invalid_protection: blocked_by,
            mesh: inputs.entry(&mesh_entry()),
            peers: peers::read(inputs, proxy.role()),
            upstreams: Vec::new(),
            dialed: None,
        };
        snapshot.dialed = is_transparent.then(|| transparent::dialed(&snapshot));
        snapshot.upstreams = snapshot.all_upstreams(&defaults);
        clusters::separate(&mut snapshot.upstreams);
        snapshot
    }

    /// Returns the upstreams of the registration, and the services that the proxy calls without
    /// being told.
    fn all_upstreams(&self, defaults: &ServiceDefaults) -> Vec<Upstream> {
        let registered = self.settings.proxy.upstreams.iter();
        let mut all: Vec<Upstream> =
            registered.filter_map(|upstream| self.registered_upstream(upstream)).collect();
        let behind = gateway::destinations(self, defaults)
            .into_iter()
            .map(|it| (it.service.clone(), it.service.clone(), it.config()));
        let dialed = self.dialed.iter().flatten().map(|Dialed { service, .. }| {
            (
                service.clone(),
                service.clone(),
                upstream_config(&self.proxy.service.proxy, defaults, service),
            )
        });
        let authorizing = authorization::upstreams(self).into_iter();
        let authorizing = authorizing.map(|(id, name, protocol)| {
            let mut config = FreeForm::default();
            config.set("protocol", protocol);
            (id, name, config)
        });
        let mut ids: BTreeSet<String> = all.iter().map(|upstream| upstream.id.clone()).collect();
        for (id, name, config) in
            behind.chain(dialed).chain(authorizing).filter(|(id, ..)| ids.insert(id.clone()))
        {
            all.push(self.read_upstream(
                id,
                None,
                &model::Upstream { destination_name: name, config, ..Default::default() },
            ));
        }
        all
    }

    /// Reads an upstream; `None` if it has no listener.
    fn registered_upstream(&self, upstream: &model::Upstream) -> Option<Upstream> {
        let bind = match (
            upstream.local_bind_socket_path.as_str(),
            upstream.local_bind_address.as_str(),
        ) {
            ("", host) => {
                let port = Some(upstream.local_bind_port).filter(|port| *port != 0)?;
                Bind::Port {
                    host: if host.is_empty() { "127.0.0.1" } else { host }.to_owned(),
                    port,
                }
            }
            (path, _) => {
                let mode = u32::from_str_radix(upstream.local_bind_socket_mode.as_str(), 8).ok();
                Bind::Socket { path: path.to_owned(), mode }
            }
        };
        let (name, datacenter) = (upstream.destination_name.as_str(), upstream.datacenter.as_str());
        let location = match (upstream.destination_peer.as_str(), datacenter) {
            ("", "") => String::new(),
            ("", datacenter) => format!("?dc={datacenter}"),
            (peer, _) => format!("?peer={peer}"),
        };
        let kind = if is_query(upstream) { "prepared_query:" } else { "" };
        Some(self.read_upstream(format!("{kind}{name}{location}"), Some(bind), upstream))
    }

    fn read_upstream(&self, id: String, bind: Option<Bind>, given: &model::Upstream) -> Upstream {
        let Decoded { mut config, ignored, blocked_by } = UpstreamConfig::read(&given.config);
        let modes = [
            given.mesh_gateway.mode.as_str(),
            &config.mesh_gateway.mode,
            &self.settings.proxy.mesh_gateway.mode,
        ];
        let mode = modes.into_iter().find(|mode| !mode.is_empty()).unwrap_or_default().to_owned();
        config.mesh_gateway.mode = mode;
        let name = given.destination_name.clone();
        let datacenter = Some(given.datacenter.as_str())
            .filter(|it| !it.is_empty())
            .unwrap_or(&self.proxy.datacenter);
        let peer = given.destination_peer.as_str();
        let (input, chain) = if !peer.is_empty() {
            (Imported::input(peer, &name), Some(peers::chain(self, peer, &name, &config)))
        } else if is_query(given) {
            (InputKey::PreparedQuery { name, datacenter: datacenter.to_owned() }, None)
        } else {
            let input = InputKey::Chain(ChainKey {
                service: name,
                datacenter: datacenter.to_owned(),
                protocol: config.protocol.clone(),
                connect_timeout_ms: config.connect_timeout_ms,
                mesh_gateway: config.mesh_gateway.mode.clone(),
            });
            let chain = self.inputs.read::<ChainResponse>(&input).map(|response| response.chain);
            (input, chain)
        };
        let mut upstream = Upstream { id, bind, config, input, chain, blocked_by, ignored };
        let has_own_port = upstream.bind.as_ref().is_some_and(|bind| self.listens_on(bind));
        upstream.blocked_by = (upstream.blocked_by.take())
            .or_else(|| self.blocks_upstream(&upstream, &given.config))
            .or_else(|| has_own_port.then(|| "the proxy's own port as LocalBindPort".to_owned()));
        // Without a chain, it gets no resources.
        upstream.chain.take_if(|_| upstream.blocked_by.is_some());
        upstream
    }

    /// Returns whether the listener for callers occupies an address.
    fn listens_on(&self, bind: &Bind) -> bool {
        let Bind::Port { host, port } = bind else { return false };
        let own = self.bind_host();
        *port == self.bind_port() && (*host == own || host == "0.0.0.0" || own == "0.0.0.0")
    }

    /// Returns an upstream by its ID.
    pub(crate) fn upstream(&self, id: &str) -> Option<&Upstream> {
        self.upstreams.iter().find(|upstream| upstream.id == id)
    }

    /// Returns the chain of an upstream; `None` if it cannot be called.
    pub(crate) fn chain_of(&self, id: &str) -> Option<&DiscoveryChain> {
        self.upstream(id)?.chain.as_ref()
    }

    /// Returns the input with the certificate of the proxy's service.
    pub(crate) fn leaf(&self) -> InputKey {
        InputKey::Leaf { host_names: gateway::host_names(self) }
    }

    /// Returns the names of the services in this datacenter.
    pub(crate) fn service_names(&self) -> Vec<String> {
        self.inputs
            .read::<BTreeMap<String, IgnoredAny>>(&InputKey::ServiceNames)
            .unwrap_or_default()
            .into_keys()
            .collect()
    }

    /// Returns the server name for TLS, by which gateways choose a service. `subset` is empty for
    /// all instances.
    pub(crate) fn server_name(&self, subset: &str, service: &str, datacenter: &str) -> String {
        let dot = if subset.is_empty() { "" } else { "." };
        format!("{subset}{dot}{service}.default.{datacenter}.internal.{}", self.trust_domain)
    }

    /// Returns the URI in the certificates of a service.
    pub(crate) fn uri(&self, service: &str, datacenter: &str) -> String {
        let (trust_domain, datacenter) = (self.trust_domain.clone(), datacenter.to_owned());
        Identity::Service { trust_domain, datacenter, name: service.to_owned() }.uri()
    }

    /// Returns the address that callers connect to. Envoy cannot listen on a host name.
    pub(crate) fn bind_host(&self) -> String {
        // A name in `bind_address` must not open the listener on other addresses.
        let (host, otherwise) = match self.config.bind_address.as_str() {
            "" => (self.proxy.service.address.as_str(), "0.0.0.0"),
            given => (given.trim_matches(['[', ']']), "127.0.0.1"),
        };
        if host.parse::<IpAddr>().is_ok() { host } else { otherwise }.to_owned()
    }

    /// Returns the port that callers connect to.
    pub(crate) fn bind_port(&self) -> i64 {
        if self.config.bind_port > 0 {
            self.config.bind_port.into()
        } else {
            self.proxy.service.port
        }
    }

    /// Returns the paths that can be requested without a certificate.
    pub(crate) fn exposed_paths(&self) -> Vec<ExposedPath> {
        self.settings.proxy.expose.paths.iter().chain(&self.proxy.exposed_checks).cloned().collect()
    }

    /// Returns the intentions of a service in an input; `None` if they cannot be read.
    pub(crate) fn intentions(&self, input: &InputKey, service: &str) -> Option<Vec<Intention>> {
        let mut matching: BTreeMap<String, Option<Vec<Intention>>> = self.inputs.read(input)?;
        matching.remove(&model::qualified_name(service)).map(Option::unwrap_or_default)
    }

    /// Returns the policy for callers of a service, and the policy including dry-run intentions if
    /// there are any.
    pub(crate) fn policies(
        &self,
        intentions: &InputKey,
        service: &str,
        callers: Callers<'_>,
        is_http: bool,
    ) -> (Policy, Option<Policy>) {
        // The unknown intentions could deny any caller.
        let Some(all) = self.intentions(intentions, service) else {
            return (Policy::closed(), None);
        };
        let policy = |intentions| match callers {
            Callers::Local => Policy::new(intentions, self.proxy.allows_by_default, is_http),
            Callers::Peer(peer) => {
                Policy::of_peer(intentions, peer, self.proxy.allows_by_default, is_http)
            }
        };
        let enforced: Vec<Intention> =
            all.iter().filter(|intention| !intention.dry_run).cloned().collect();
        let has_dry_run = enforced.len() < all.len();
        (policy(enforced), has_dry_run.then(|| policy(all)))
    }

    /// Returns the policies for callers of the proxy's service.
    pub(crate) fn own_policies(&self, callers: Callers<'_>) -> (Policy, Option<Policy>) {
        if self.blocks_callers().is_some() {
            return (Policy::closed(), None);
        }
        self.policies(&InputKey::Intentions, &self.service, callers, self.config.is_http())
    }

    /// Returns the filters that enforce intentions.
    fn intention_filters(&self) -> Vec<IntentionFilter> {
        if self.role != Role::Sidecar {
            return terminating_gateway::intention_filters(self);
        }
        let filter = |callers: Callers<'_>| {
            let ((policy, dry_run), is_http) = (self.own_policies(callers), self.config.is_http());
            IntentionFilter {
                name: callers.name(intentions::filter_name(is_http)),
                policy,
                dry_run,
                is_http,
            }
        };
        peers::callers(self, &self.service).into_iter().map(filter).collect()
    }

    /// Returns the access logs for listeners.
    pub(crate) fn access_logs(&self) -> Json {
        access_log::access_logs(&self.settings.proxy.access_logs)
    }

    /// Returns all resources of a kind as JSON, with their names.
    #[must_use]
    pub fn documents(&self, kind: Kind) -> Vec<(String, Json)> {
        match kind {
            Kind::Cluster => clusters::clusters(self),
            Kind::Endpoints => clusters::endpoints(self),
            Kind::Secret => secrets::secrets(self),
            Kind::Filter => self
                .intention_filters()
                .iter()
                .map(|it| (it.name.clone(), it.document(&self.trust_domain)))
                .collect(),
            Kind::Listener => listeners::listeners(self),
            Kind::Routes => routes::routes(self),
        }
    }

    /// Returns all resources of a kind, encoded, and the errors of those that cannot be: only
    /// settings that users write as JSON of Envoy can cause them.
    #[must_use]
    pub fn resources(&self, kind: Kind) -> (Vec<Resource>, Vec<(String, EncodeError)>) {
        let encoded: Vec<_> = if kind == Kind::Filter {
            self.intention_filters()
                .iter()
                .map(|filter| (filter.name.clone(), self.encode_filter(filter)))
                .collect()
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
        let last = self.on_rejection(kind, document);
        let replacements = match (kind, &last) {
            // Envoy keeps routes that are removed.
            (Kind::Routes, OnRejection::Remove) => routes::replacements(name, document),
            (Kind::Listener, _) => {
                Vec::from_iter(access_log::without_logs(&self.settings.proxy.access_logs, document))
            }
            _ => Vec::new(),
        };
        with_replacements(kind, name, document, (&replacements, last))
    }

    /// Encodes a filter with its replacements. If Envoy rejects them all, it is removed, and Envoy
    /// refuses all callers.
    fn encode_filter(&self, filter: &IntentionFilter) -> Result<Resource, EncodeError> {
        let document = filter.document(&self.trust_domain);
        let replacements = filter.replacements(&self.trust_domain);
        with_replacements(
            Kind::Filter,
            &filter.name,
            &document,
            (&replacements, OnRejection::Remove),
        )
    }
}

/// Encodes a resource with what Envoy gets, in order, if it rejects the previous one.
fn with_replacements(
    kind: Kind,
    name: &str,
    document: &Json,
    (replacements, mut on_rejection): (&[Json], OnRejection),
) -> Result<Resource, EncodeError> {
    for replacement in replacements.iter().rev() {
        let resource = Resource { on_rejection, ..Resource::new(kind, name, replacement)? };
        on_rejection = OnRejection::Replace(Box::new(resource));
    }
    Ok(Resource { on_rejection, ..Resource::new(kind, name, document)? })
}

fn is_query(upstream: &model::Upstream) -> bool {
    upstream.destination_type.as_str() == "prepared_query"
}

fn mesh_entry() -> InputKey {
    InputKey::ConfigEntry { kind: EntryKind::Mesh, name: "mesh".to_owned() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn proxy(kind: ServiceKind) -> Proxy {
        let proxy = serde_json::from_value(json!({"DestinationServiceName": "api"})).unwrap();
        Proxy {
            service: Arc::new(NodeService { kind: kind.into(), proxy, ..NodeService::default() }),
            datacenter: "dc1".to_owned(),
            dns_domain: "consul".to_owned(),
            allows_by_default: true,
            exposed_checks: Vec::new(),
            agent_address: None,
        }
    }

    #[test]
    fn a_terminating_gateway_uses_the_default_protocol_unless_a_service_has_one() {
        let (proxy, mut inputs) =
            (proxy(model::ServiceKind::TerminatingGateway), Inputs::default());
        let mut filter_after = |key, document: Json| {
            inputs.set(key, Some(document.to_string().into()));
            Snapshot::new(&proxy, &inputs).documents(Kind::Filter).remove(0).0
        };
        let mut link = model::GatewayLink::default();
        link.service.name = "db".to_owned();
        assert_eq!(filter_after(InputKey::GatewayServices, json!([link])), "intentions-tcp/db");
        assert_eq!(
            filter_after(
                InputKey::ProxyDefaults,
                json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}})
            ),
            "intentions-http/db"
        );
        let own = InputKey::ConfigEntry {
            kind: model::EntryKind::ServiceDefaults,
            name: "db".to_owned(),
        };
        assert_eq!(
            filter_after(own, json!({"Kind": "service-defaults", "Protocol": "tcp"})),
            "intentions-tcp/db"
        );
    }

    #[test]
    fn unreadable_intentions_deny_all_callers() {
        for (document, denied) in
            [(None, "*"), (Some(r#"{"api": 7}"#), "*"), (Some(r#"{"api": []}"#), "")]
        {
            let (proxy, mut inputs) = (proxy(model::ServiceKind::ConnectProxy), Inputs::default());
            inputs.set(InputKey::Intentions, document.map(Into::into));
            assert_eq!(
                Snapshot::new(&proxy, &inputs).own_policies(Callers::Local).0.denied().concat(),
                denied,
                "{document:?}"
            );
        }
    }
}
