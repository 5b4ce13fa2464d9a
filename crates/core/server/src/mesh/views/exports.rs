//! Instances of an exported service, as a peer gets them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use connect_ca::Identity;
use filter::Filter;
use model::entry::{Protocol, ServiceResolver, Subset};
use model::{
    CheckId, CheckServiceNode, EntryKind, ExportRouting, ExportTarget, ExportVersion, HealthCheck,
    MeshPeer, NodeService, Open, PeerMeta, ProxySettings, ServiceKind, ServiceName, Status,
    TextMap,
};

use state::{Instance, Source, View};

use crate::filter_rows::HealthRow;
use crate::limits::{EXPORTED_FULL_SUBSETS, EXPORTED_SUBSET_STEPS_MAX};

/// The exports to one peer.
pub struct Exporter<'a> {
    view: &'a View,
    peer: &'a str,
    datacenter: &'a str,
    trust_domain: String,
    gateways: Vec<&'a Arc<Instance>>,
    /// Indexes of the services of the gateways.
    gateway_indexes: Vec<u64>,
    routing: &'a BTreeMap<String, ExportRouting>,
}

/// Proxies of a subset that gets the calls of an exported service.
struct TargetProxies<'a> {
    /// Each with the form in which peers get it if they call it directly.
    all: Vec<RowSource<'a>>,
    healthy: Vec<&'a Arc<Instance>>,
}

/// Way in which an instance becomes an exported row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RowForm {
    /// With one check that combines its checks.
    Plain,
    /// With a critical check.
    Critical,
    /// As a mesh gateway in front of the service. `generation` is a digest of the healthy proxies
    /// behind it, and `None` without any.
    Gateway { generation: Option<u64> },
}

/// Source of an exported row.
pub type RowSource<'a> = (&'a Arc<Instance>, RowForm);

/// Exported service before its rows are built.
pub struct Selection<'a> {
    pub service: &'a ServiceName,
    pub version: ExportVersion,
    pub instances: Vec<RowSource<'a>>,
    pub mesh_instances: Vec<RowSource<'a>>,
    /// Part of each mesh endpoint; `None` if the service has none.
    pub meta: Option<PeerMeta>,
}

impl Selection<'_> {
    /// Builds the row of an instance.
    pub fn row(&self, (instance, form): RowSource<'_>) -> CheckServiceNode {
        match form {
            RowForm::Plain => row(instance),
            RowForm::Critical => {
                let check = check_of(instance, &instance.service, Status::Critical.into());
                CheckServiceNode { checks: vec![Arc::new(check)].into(), ..row(instance) }
            }
            RowForm::Gateway { generation } => in_front_of(self.service, instance, generation),
        }
    }

    /// Builds the row of a mesh endpoint.
    pub fn mesh_row(&self, source: RowSource<'_>) -> CheckServiceNode {
        let mut row = self.row(source);
        let endpoint = Arc::make_mut(&mut row.service);
        endpoint.connect.peer_meta.clone_from(&self.meta);
        // After a redirect, the proxy of another service stands for the exported one.
        let destination = &endpoint.proxy.destination_service_name;
        if !destination.is_empty() && !model::same_name(destination, self.service) {
            endpoint.proxy = proxy_of(self.service).into();
        }
        row
    }
}

fn is_mesh_gateway(instance: &Instance) -> bool {
    instance.service.kind == ServiceKind::MeshGateway
}

/// Returns the services of the mesh gateways of the datacenter.
pub fn mesh_gateways(view: &View) -> Vec<ServiceName> {
    let gateways = view.instances_of_kind(ServiceKind::MeshGateway);
    let mut names = Vec::from_iter(gateways.map(|it| it.service.service.clone()));
    names.dedup_by(|a, b| model::same_name(a, b));
    names
}

impl<'a> Exporter<'a> {
    /// Creates the exports of a datacenter to a peer. `gateways` is the result of
    /// [`mesh_gateways`]. Services that are not in `routing` get their calls themselves.
    #[must_use]
    pub fn new(
        view: &'a View,
        peer: &'a str,
        datacenter: &'a str,
        gateways: &'a [ServiceName],
        routing: &'a BTreeMap<String, ExportRouting>,
    ) -> Self {
        let gateways = gateways.iter().flat_map(|name| view.instances_of(name));
        let gateways = Vec::from_iter(gateways.filter(|it| is_mesh_gateway(it)));
        let gateway_indexes =
            gateways.iter().map(|it| view.index_of(Source::Service(&it.service.service))).collect();
        let trust_domain = view.mesh_ca().map(|ca| ca.trust_domain()).unwrap_or_default();
        Self { view, peer, datacenter, trust_domain, gateways, gateway_indexes, routing }
    }

    /// Returns the instances that accept connections of the mesh for a service.
    fn proxies(&self, service: &str) -> impl Iterator<Item = &'a Arc<Instance>> {
        self.view
            .mesh_instances_of(service)
            .filter(|instance| !crate::mesh::workers::is_worker(instance))
            .chain(self.view.gateway_instances(EntryKind::TerminatingGateway, service))
    }

    /// Returns the targets that peers reach. Without gateways, peers only reach the resolver's
    /// targets.
    fn targets(&self, service: &str) -> Vec<ExportTarget> {
        let Some(routing) = self.routing.get(service) else {
            return vec![ExportTarget { service: service.to_owned(), ..ExportTarget::default() }];
        };
        let is_reached = |it: &&ExportTarget| {
            it.is_in(self.datacenter) && !(it.is_behind_rules && self.gateways.is_empty())
        };
        routing.targets.iter().filter(is_reached).cloned().collect()
    }

    /// Returns the definition of the subset of a target, if it has one.
    fn subset(&self, target: &ExportTarget) -> Option<&'a Subset> {
        self.view.entry::<ServiceResolver>(&target.service)?.subsets.get(&target.subset)
    }

    /// Returns the proxies of a target; `None` if its service has none, or if its filter is invalid
    /// or takes more than its share of the steps for `count` targets.
    fn target_proxies(&self, target: &ExportTarget, count: usize) -> Option<TargetProxies<'a>> {
        let mut proxies: Vec<_> = self.proxies(&target.service).collect();
        if proxies.is_empty() {
            return None;
        }
        let Subset { filter: text, only_passing } =
            self.subset(target).cloned().unwrap_or_default();
        let mut instances: Vec<_> = self.view.instances_of(&target.service).collect();
        if !text.is_empty() {
            let steps = EXPORTED_SUBSET_STEPS_MAX / count.div_ceil(EXPORTED_FULL_SUBSETS) as u64;
            let parsed = Filter::parse(&text, &filter::HEALTH).ok()?.with_steps_max(steps);
            // A terminating gateway selects the subset itself.
            proxies.retain(|it| it.service.is_gateway() || parsed.matches(&HealthRow(&it.row())));
            instances.retain(|it| parsed.matches(&HealthRow(&it.row())));
            if parsed.is_exhausted() {
                return None;
            }
        }
        let is_healthy = |it: &Arc<Instance>| {
            let may_warn = !only_passing && it.service.weights.warning > 0;
            it.is_passing() || (may_warn && !it.checks.iter().any(|check| check.is_critical()))
        };
        let direct = |proxy: &&'a Arc<Instance>| {
            let is_excluded = only_passing && !proxy.is_passing();
            (*proxy, if is_excluded { RowForm::Critical } else { RowForm::Plain })
        };
        let all = proxies.iter().map(direct).collect();
        // A terminating gateway is healthy whatever is behind it.
        let has_instance = instances.into_iter().any(is_healthy);
        proxies.retain(|it| is_healthy(it) && (has_instance || !it.service.is_gateway()));
        Some(TargetProxies { all, healthy: proxies })
    }

    /// Returns the mesh endpoints that lead to some targets.
    fn mesh_rows(&self, targets: &[ExportTarget], rows_max: usize) -> Vec<RowSource<'a>> {
        let found = targets.iter().filter_map(|it| self.target_proxies(it, targets.len()));
        let found: Vec<TargetProxies<'a>> = found.collect();
        let Some(first) = found.first() else { return Vec::new() };
        let first_healthy = found.iter().find(|it| !it.healthy.is_empty());
        if self.gateways.is_empty() {
            return first_healthy.unwrap_or(first).all.iter().take(rows_max).copied().collect();
        }
        let place = |it: &&'a Arc<Instance>| {
            (&it.node.node, &it.node.address, &it.service.id, &it.service.address, it.service.port)
        };
        let healthy = found.iter().map(|it| Vec::from_iter(it.healthy.iter().map(place)));
        let generation = first_healthy.map(|_| digest(&Vec::from_iter(healthy)));
        let form = RowForm::Gateway { generation };
        self.gateways.iter().take(rows_max).map(|it| (*it, form)).collect()
    }

    /// Returns a version that changes whenever the result of [`Exporter::service`] does.
    #[must_use]
    pub fn version(&self, service: &ServiceName, protocol: &Open<Protocol>) -> ExportVersion {
        let targets = self.targets(service);
        let state = |target: &ExportTarget| {
            let name = ServiceName::new(&target.service);
            let sources = [Source::Mesh(&name), Source::Service(&name)];
            (sources.map(|it| self.view.version_of(it)), self.subset(target))
        };
        let of_mesh = if targets.iter().any(|it| self.proxies(&it.service).next().is_some()) {
            let states = Vec::from_iter(targets.iter().map(state));
            digest(&(&targets, states, &self.gateway_indexes, protocol, &self.trust_domain))
        } else {
            0
        };
        ExportVersion(self.view.index_of(Source::Service(service)), of_mesh)
    }

    /// Returns the URIs in the certificates that the callers of a service can see. As in Consul,
    /// they include that of the gateways for TCP too, so that a change of the protocol fails no
    /// calls.
    fn uris(&self, service: &str, targets: &[ExportTarget]) -> Vec<String> {
        let origin = || (self.trust_domain.to_lowercase(), self.datacenter.to_owned());
        let of_service = |name: &str| {
            let (trust_domain, datacenter) = origin();
            Identity::Service { trust_domain, datacenter, name: name.to_owned() }.uri()
        };
        let (trust_domain, datacenter) = origin();
        let own = [of_service(service), Identity::MeshGateway { trust_domain, datacenter }.uri()];
        let others = targets.iter().filter(|it| !it.is_behind_rules && it.service != service);
        let others: BTreeSet<String> = others.map(|it| of_service(&it.service)).collect();
        own.into_iter().chain(others).collect()
    }

    /// Returns a service with at most `rows_max` instances, and as many mesh endpoints. These are
    /// the mesh gateways, or without any the proxies that its resolver leads to.
    #[must_use]
    pub fn service(
        &self,
        service: &'a ServiceName,
        protocol: &Open<Protocol>,
        rows_max: usize,
    ) -> Selection<'a> {
        let targets = self.targets(service);
        let mesh_instances = self.mesh_rows(&targets, rows_max);
        let meta = PeerMeta {
            server_names: vec![PeerMeta::server_name(service, self.peer, &self.trust_domain)],
            uris: self.uris(service, &targets),
            protocol: protocol.clone(),
        };
        let instances = self.view.instances_of(service).take(rows_max);
        Selection {
            service,
            version: self.version(service, protocol),
            instances: instances.map(|it| (it, RowForm::Plain)).collect(),
            meta: (!mesh_instances.is_empty()).then_some(meta),
            mesh_instances,
        }
    }
}

/// Returns 64 bits of the hash of a value.
fn digest(value: &impl serde::Serialize) -> u64 {
    let digest = model::digest::sha256(serde_json::to_string(value).unwrap_or_default());
    digest.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn proxy_of(service: &str) -> ProxySettings {
    ProxySettings { destination_service_name: service.to_owned(), ..ProxySettings::default() }
}

fn row(instance: &Instance) -> CheckServiceNode {
    let node = Arc::clone(&instance.node);
    let mut service = Arc::clone(&instance.service);
    // The other settings of a proxy can have credentials, and name services that are not exported.
    if !model::is_default(&service.proxy) {
        let proxy = proxy_of(&service.proxy.destination_service_name);
        Arc::make_mut(&mut service).proxy = proxy.into();
    }
    CheckServiceNode {
        node,
        service,
        checks: overall_check(instance).into_iter().map(Arc::new).collect(),
    }
}

/// Returns a gateway as a proxy of a service. It is critical unless the service is up, so that
/// callers fail over.
fn in_front_of(
    service: &ServiceName,
    gateway: &Instance,
    generation: Option<u64>,
) -> CheckServiceNode {
    let meta = (MeshPeer::GENERATION_KEY.to_owned(), format!("{:x}", generation.unwrap_or(0)));
    let own = row(gateway);
    let (address, port) =
        own.address(true).map_or(("", 0), |(host, port)| (host.as_str(), port.into()));
    let proxy = NodeService {
        kind: ServiceKind::ConnectProxy.into(),
        id: format!("{service}-sidecar-proxy-{}", gateway.service.id).into(),
        service: format!("{service}-sidecar-proxy").into(),
        address: address.to_owned(),
        port,
        weights: gateway.service.weights,
        meta: Some(TextMap::from([meta])),
        proxy: proxy_of(service).into(),
        ..NodeService::default()
    };
    let of_gateway =
        own.checks.iter().next().map_or(Status::Passing.into(), |check| check.status.clone());
    let status = if generation.is_some() { of_gateway } else { Status::Critical.into() };
    let checks = vec![Arc::new(check_of(gateway, &proxy, status))].into();
    CheckServiceNode { node: Arc::clone(&gateway.node), service: Arc::new(proxy), checks }
}

/// Combines the checks of an instance into one with the worst status. As in Consul, peers do not
/// see the single checks.
fn overall_check(instance: &Instance) -> Option<HealthCheck> {
    let rank = |status: &Open<Status>| match status.known() {
        Some(Status::Passing) => 0,
        Some(Status::Warning) | None => 1,
        Some(Status::Critical) => 2,
    };
    let worst = instance.checks.iter().max_by_key(|check| rank(&check.status))?;
    Some(check_of(instance, &instance.service, worst.status.clone()))
}

fn check_of(instance: &Instance, service: &NodeService, status: Open<Status>) -> HealthCheck {
    HealthCheck {
        node: instance.node.node.clone(),
        check_id: CheckId::new(format!("{}:overall-check", service.id)),
        name: "overall-check".to_owned(),
        status,
        service_id: service.id.clone(),
        service_name: service.service.clone(),
        service_tags: service.tags.clone(),
        ..HealthCheck::default()
    }
}
