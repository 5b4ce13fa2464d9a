//! Health of services and nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use model::{HealthCheck, Node, ServiceKind, Status};
use schemars::JsonSchema;
use serde::Serialize;
use state::{Instance, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, View};

use crate::acl::Caller;
use crate::acl::rows::{can_read, can_read_imports};

/// Health of a service, an instance or a node, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// It has no checks.
    #[default]
    None,
    /// All checks pass.
    Passing,
    /// A check warns, but all instances receive traffic.
    Warning,
    /// No check fails, but the token cannot read a sidecar.
    Unknown,
    /// Only some instances of the service receive traffic.
    Degraded,
    /// It receives no traffic, because checks fail.
    Critical,
    /// It receives no traffic, because it is in maintenance mode.
    Maintenance,
}

impl Health {
    pub(super) fn of_check(check: &HealthCheck) -> Self {
        let id: &str = &check.check_id;
        if id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
            Self::Maintenance
        } else if check.status == Status::Passing {
            Self::Passing
        } else if check.status == Status::Warning {
            Self::Warning
        } else {
            Self::Critical
        }
    }

    fn of_instance(instance: &Instance) -> Self {
        instance.checks.iter().map(|check| Self::of_check(check)).max().unwrap_or_default()
    }

    pub(super) fn receives_traffic(self) -> bool {
        self < Self::Critical
    }
}

/// Identity of a service instance.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct InstanceKey<'a> {
    /// Name of the node.
    node: &'a str,
    /// ID of the instance on that node.
    #[serde(rename = "ID")]
    id: &'a str,
}

/// Service with the health of its instances. An instance is at most as healthy as its sidecar.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceHealth<'a> {
    /// Name of the service.
    pub(super) name: &'a str,
    /// Peering from which the service is imported; absent for a local service.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub(super) peer: &'a str,
    /// Kind of proxy or gateway; empty for an ordinary service.
    kind: &'a str,
    /// True if all instances are proxies of other services in the same response.
    pub(super) is_sidecar: bool,
    /// Service names of the sidecars that the token can read; absent if the service has none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    sidecars: BTreeSet<&'a str>,
    /// Tags of all instances.
    tags: BTreeSet<&'a str>,
    /// Health of the service as a whole.
    pub(super) health: Health,
    /// Number of instances.
    pub(super) instances: usize,
    /// Number of instances that receive traffic, including those with warnings.
    pub(super) healthy: usize,
    /// True if the token cannot read a sidecar, so that `Healthy` is only an upper bound.
    has_hidden_sidecars: bool,
    /// Number of instances in maintenance mode.
    in_maintenance: usize,
    /// Instances that are only unhealthy because of their sidecars.
    failing_sidecars: Vec<InstanceKey<'a>>,
}

/// Node with the health of its own checks. Checks of its services do not affect that health.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeHealth<'a> {
    /// Entry of the node in the catalog.
    pub(super) node: &'a Node,
    /// Worst status of the checks of the node itself.
    pub(super) health: Health,
    /// Number of service instances.
    pub(super) instances: usize,
    /// Number of service instances with a critical check, including the checks of the node.
    failing_instances: usize,
}

fn is_visible(caller: &Caller, instance: &Instance) -> bool {
    can_read(caller, &instance.node.node, &instance.service.service)
}

/// Sidecars of a service.
#[derive(Default)]
struct Sidecars<'a> {
    /// Healthiest proxy by node and instance ID. Empty parts of a key stand for proxies that name no
    /// instance: these serve the instances on their node, and those without another proxy.
    best: HashMap<(&'a str, &'a str), (Health, &'a Instance)>,
    /// Service names of the proxies that the caller can read.
    names: BTreeSet<&'a str>,
}

impl<'a> Sidecars<'a> {
    fn of(view: &'a View, caller: &Caller, service: &'a str) -> Self {
        let mut sidecars = Self::default();
        for proxy in view.mesh_instances_of(service) {
            let proxy: &'a Instance = proxy;
            if proxy.service.kind != ServiceKind::ConnectProxy {
                continue;
            }
            let health = if is_visible(caller, proxy) {
                sidecars.names.insert(&*proxy.service.service);
                Health::of_instance(proxy)
            } else {
                Health::Unknown
            };
            let id = proxy.service.proxy.destination_service_id.as_str();
            let any_node = id.is_empty().then_some(("", ""));
            for key in any_node.into_iter().chain([(&*proxy.node.node, id)]) {
                let best = sidecars.best.entry(key).or_insert((health, proxy));
                if health < best.0 {
                    *best = (health, proxy);
                }
            }
        }
        sidecars
    }

    /// Returns the proxy of an instance with its health, which is `Unknown` if the proxy is hidden.
    fn serving(&self, instance: &'a Instance) -> Option<(Health, &'a Instance)> {
        let node: &'a str = &instance.node.node;
        let keys = [(node, &*instance.service.id), (node, ""), ("", "")];
        keys.iter().find_map(|key| self.best.get(key).copied())
    }
}

impl<'a> ServiceHealth<'a> {
    /// Sums up the instances of a service; `None` if it has no instances.
    fn of(
        name: &'a str,
        instances: impl Iterator<Item = &'a Arc<Instance>>,
        sidecars: Sidecars<'a>,
    ) -> Option<Self> {
        let mut total = Self { name, ..Self::default() };
        for instance in instances {
            let own = Health::of_instance(instance);
            let health = sidecars.serving(instance).map_or(own, |(proxy, _)| own.max(proxy));
            total.kind = instance.service.kind.as_str();
            total.tags.extend(instance.service.tags.iter().map(String::as_str));
            total.health = total.health.max(health);
            total.instances += 1;
            total.healthy += usize::from(health.receives_traffic());
            total.has_hidden_sidecars |= health == Health::Unknown;
            total.in_maintenance += usize::from(health == Health::Maintenance);
            if own.receives_traffic() && !health.receives_traffic() {
                let key = InstanceKey { node: &instance.node.node, id: &instance.service.id };
                total.failing_sidecars.push(key);
            }
        }
        if total.healthy < total.instances && total.in_maintenance < total.instances {
            total.health = if total.healthy == 0 { Health::Critical } else { Health::Degraded };
        }
        total.sidecars = sidecars.names;
        (total.instances > 0).then_some(total)
    }
}

/// Returns the health of a service; `None` if the caller can read none of its instances.
pub(crate) fn service<'a>(
    view: &'a View,
    caller: &Caller,
    name: &'a str,
) -> Option<ServiceHealth<'a>> {
    let instances = view.instances_of(name).filter(|it| is_visible(caller, it));
    ServiceHealth::of(name, instances, Sidecars::of(view, caller, name))
}

/// Returns the checks that decide the health of a service, as far as the caller can read them. Each
/// comes with the ID of the instance that it affects.
pub(super) fn checks_of<'a>(
    view: &'a View,
    caller: &'a Caller,
    name: &'a str,
) -> impl Iterator<Item = (&'a str, &'a HealthCheck)> {
    let sidecars = Sidecars::of(view, caller, name);
    view.instances_of(name).filter(move |it| is_visible(caller, it)).flat_map(move |instance| {
        let instance: &'a Instance = instance;
        let proxy = sidecars.serving(instance).filter(|(health, _)| *health != Health::Unknown);
        let of_proxy = proxy.into_iter().flat_map(|(_, proxy)| proxy.checks.iter());
        instance.checks.iter().chain(of_proxy).map(move |check| (&*instance.service.id, &**check))
    })
}

/// Returns the health of all services that the caller can read: local ones, then imported ones.
pub(crate) fn services<'a>(view: &'a View, caller: &Caller) -> Vec<ServiceHealth<'a>> {
    let visible = || view.instances().filter(|it| is_visible(caller, it));
    // Names that differ only in case are one service.
    let names: BTreeMap<String, &str> =
        visible().map(|it| (it.service.service.to_lowercase(), &*it.service.service)).collect();
    let is_proxy = |instance: &Instance| instance.service.kind == ServiceKind::ConnectProxy;
    let destinations: HashSet<String> =
        visible().filter(|it| !is_proxy(it)).map(|it| it.service.service.to_lowercase()).collect();
    let mut all: Vec<_> = names.into_values().filter_map(|it| service(view, caller, it)).collect();
    for service in &mut all {
        let mut instances = view.instances_of(service.name).filter(|it| is_visible(caller, it));
        service.is_sidecar = instances.all(|it| {
            is_proxy(it)
                && destinations.contains(&it.service.proxy.destination_service_name.to_lowercase())
        });
    }
    if can_read_imports(caller) {
        let imports = view.peerings().flat_map(|peering| view.imported_services(&peering.name));
        all.extend(imports.filter_map(|it| {
            // A service that is only reachable through the mesh has no plain instances.
            let instances =
                if it.instances.is_empty() { &it.mesh_instances } else { &it.instances };
            let total =
                ServiceHealth::of(&it.service.service, instances.iter(), Sidecars::default())?;
            Some(ServiceHealth { peer: &it.service.peer, kind: "", ..total })
        }));
    }
    all
}

/// Returns the health of a node; `None` if the caller cannot read it.
pub(crate) fn node<'a>(view: &View, caller: &Caller, node: &'a Node) -> Option<NodeHealth<'a>> {
    if !can_read(caller, &node.node, "") {
        return None;
    }
    let own = view.checks_on(&node.node).filter(|check| check.service_id.is_empty());
    let health = own.map(|check| Health::of_check(check)).max().unwrap_or_default();
    let mut total = NodeHealth { node, health, instances: 0, failing_instances: 0 };
    for instance in view.instances_on(&node.node).filter(|it| is_visible(caller, it)) {
        total.instances += 1;
        total.failing_instances += usize::from(Health::of_instance(instance) == Health::Critical);
    }
    Some(total)
}
