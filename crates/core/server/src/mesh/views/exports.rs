//! Instances of an exported service, as a peer gets them.

use std::sync::Arc;

use connect_ca::Identity;
use filter::Filter;
use model::entry::{Protocol, ServiceResolver, Subset};
use model::{
    CheckId, CheckServiceNode, EntryKind, ExportVersion, HealthCheck, NodeService, Open, PeerMeta,
    ProxySettings, ServiceKind, ServiceName, Status,
};

use state::{Instance, Source, View};

use crate::filter_rows::HealthRow;
use crate::limits::EXPORTED_SUBSET_STEPS_MAX;

/// The exports to one peer.
pub struct Exporter<'a> {
    view: &'a View,
    peer: &'a str,
    datacenter: &'a str,
    trust_domain: String,
    gateways: Vec<&'a Arc<Instance>>,
    /// Indexes of the services of the gateways.
    gateway_indexes: Vec<u64>,
}

/// Way in which an instance becomes an exported row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RowForm {
    /// With one check that combines its checks.
    Plain,
    /// With a critical check.
    Critical,
    /// As a mesh gateway in front of the service.
    Gateway { is_up: bool },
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
            RowForm::Gateway { is_up } => in_front_of(self.service, instance, is_up),
        }
    }

    /// Builds the row of a mesh endpoint.
    pub fn mesh_row(&self, source: RowSource<'_>) -> CheckServiceNode {
        let mut row = self.row(source);
        Arc::make_mut(&mut row.service).connect.peer_meta.clone_from(&self.meta);
        row
    }
}

fn is_mesh_gateway(instance: &Instance) -> bool {
    instance.service.kind == ServiceKind::MeshGateway
}

/// Returns the services of the mesh gateways of the datacenter. It visits the whole catalog.
pub fn mesh_gateways(view: &View) -> Vec<ServiceName> {
    let gateways = view.instances().filter(|it| is_mesh_gateway(it));
    let mut names = Vec::from_iter(gateways.map(|it| it.service.service.clone()));
    names.dedup_by(|a, b| model::same_name(a, b));
    names
}

impl<'a> Exporter<'a> {
    /// Creates the exports of a datacenter to a peer. `gateways` is the result of [`mesh_gateways`].
    #[must_use]
    pub fn new(
        view: &'a View,
        peer: &'a str,
        datacenter: &'a str,
        gateways: &'a [ServiceName],
    ) -> Self {
        let gateways = gateways.iter().flat_map(|name| view.instances_of(name));
        let gateways = Vec::from_iter(gateways.filter(|it| is_mesh_gateway(it)));
        let gateway_indexes =
            gateways.iter().map(|it| view.index_of(Source::Service(&it.service.service))).collect();
        let trust_domain = view.mesh_ca().map(|ca| ca.trust_domain()).unwrap_or_default();
        Self { view, peer, datacenter, trust_domain, gateways, gateway_indexes }
    }

    /// Returns the instances that accept connections of the mesh for a service.
    fn proxies(&self, service: &str) -> impl Iterator<Item = &'a Arc<Instance>> {
        self.view
            .mesh_instances_of(service)
            .filter(|instance| !crate::mesh::workers::is_worker(instance))
            .chain(self.view.gateway_instances(EntryKind::TerminatingGateway, service))
    }

    /// Returns the subset that callers of a service reach, if it has one.
    fn default_subset(&self, service: &str) -> Option<&'a Subset> {
        let resolver = self.view.entry::<ServiceResolver>(service)?;
        resolver.subsets.get(&resolver.default_subset)
    }

    /// Returns the mesh endpoints for the default subset of a service.
    fn mesh_rows(&self, service: &ServiceName, rows_max: usize) -> Vec<RowSource<'a>> {
        let mut proxies: Vec<_> = self.proxies(service).collect();
        if proxies.is_empty() {
            return Vec::new();
        }
        let Subset { filter: text, only_passing } =
            self.default_subset(service).cloned().unwrap_or_default();
        let mut instances: Vec<_> = self.view.instances_of(service).collect();
        if !text.is_empty() {
            let Ok(parsed) = Filter::parse(&text, &filter::HEALTH) else { return Vec::new() };
            let parsed = parsed.with_steps_max(EXPORTED_SUBSET_STEPS_MAX);
            // A terminating gateway selects the subset itself.
            proxies.retain(|it| it.service.is_gateway() || parsed.matches(&HealthRow(&it.row())));
            instances.retain(|it| parsed.matches(&HealthRow(&it.row())));
            if parsed.is_exhausted() {
                return Vec::new();
            }
        }
        if self.gateways.is_empty() {
            let direct = |proxy: &'a Arc<Instance>| {
                let is_excluded = only_passing && !proxy.is_passing();
                (proxy, if is_excluded { RowForm::Critical } else { RowForm::Plain })
            };
            return proxies.into_iter().take(rows_max).map(direct).collect();
        }
        let is_healthy = |it: &Arc<Instance>| {
            let may_warn = !only_passing && it.service.weights.warning > 0;
            it.is_passing() || (may_warn && !it.checks.iter().any(|check| check.is_critical()))
        };
        // A terminating gateway is healthy whatever is behind it.
        let has_instance = instances.into_iter().any(is_healthy);
        let is_up =
            proxies.iter().any(|it| is_healthy(it) && (has_instance || !it.service.is_gateway()));
        self.gateways.iter().take(rows_max).map(|it| (*it, RowForm::Gateway { is_up })).collect()
    }

    /// Returns a version that changes whenever the result of [`Exporter::service`] does.
    #[must_use]
    pub fn version(&self, service: &ServiceName, protocol: &Open<Protocol>) -> ExportVersion {
        let of_mesh = self.proxies(service).next().map_or(0, |_| {
            let parts = (
                self.view.index_of(Source::Mesh(service)),
                &self.gateway_indexes,
                protocol,
                &self.trust_domain,
                self.default_subset(service),
            );
            let digest = model::digest::sha256(serde_json::to_string(&parts).unwrap_or_default());
            digest.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
        });
        ExportVersion(self.view.index_of(Source::Service(service)), of_mesh)
    }

    /// Returns a service with at most `rows_max` instances, and as many mesh endpoints. These are
    /// the mesh gateways, or without any the proxies of the service.
    #[must_use]
    pub fn service(
        &self,
        service: &'a ServiceName,
        protocol: &Open<Protocol>,
        rows_max: usize,
    ) -> Selection<'a> {
        let mesh_instances = self.mesh_rows(service, rows_max);
        let trust_domain = self.trust_domain.to_lowercase();
        let datacenter = self.datacenter.to_owned();
        let meta = PeerMeta {
            server_names: vec![PeerMeta::server_name(service, self.peer, &trust_domain)],
            uris: vec![
                Identity::Service { trust_domain, datacenter, name: service.to_string() }.uri(),
            ],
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

fn row(instance: &Instance) -> CheckServiceNode {
    let node = Arc::clone(&instance.node);
    let mut service = Arc::clone(&instance.service);
    // The other settings of a proxy can have credentials, and name services that are not exported.
    if !model::is_default(&service.proxy) {
        let destination_service_name = service.proxy.destination_service_name.clone();
        Arc::make_mut(&mut service).proxy =
            ProxySettings { destination_service_name, ..ProxySettings::default() }.into();
    }
    CheckServiceNode {
        node,
        service,
        checks: overall_check(instance).into_iter().map(Arc::new).collect(),
    }
}

/// Returns a gateway as a proxy of a service. It is critical unless the service is up, so that
/// callers fail over.
fn in_front_of(service: &ServiceName, gateway: &Instance, is_up: bool) -> CheckServiceNode {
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
        proxy: ProxySettings {
            destination_service_name: service.to_string(),
            ..ProxySettings::default()
        }
        .into(),
        ..NodeService::default()
    };
    let of_gateway =
        own.checks.iter().next().map_or(Status::Passing.into(), |check| check.status.clone());
    let status = if is_up { of_gateway } else { Status::Critical.into() };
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
