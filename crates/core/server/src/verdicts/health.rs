//! Health of services and nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use model::{HealthCheck, Node, ServiceKind, Status};
use schemars::JsonSchema;
use serde::Serialize;
use state::{Instance, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, View};

use crate::acl::Caller;
use crate::acl::rows::can_read;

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
    fn of_check(check: &HealthCheck) -> Self {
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

    fn receives_traffic(self) -> bool {
        self < Self::Critical
    }
}

/// Identity of a service instance.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct InstanceKey<'a> {
    node: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
}

/// Service with the health of its instances. An instance is at most as healthy as its sidecar.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceHealth<'a> {
    name: &'a str,
    /// Kind of proxy or gateway; empty for an ordinary service.
    kind: &'a str,
    tags: BTreeSet<&'a str>,
    pub(super) health: Health,
    /// Number of instances.
    instances: usize,
    /// Number of instances that receive traffic, including those with warnings.
    healthy: usize,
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
    node: &'a Node,
    health: Health,
    /// Number of service instances.
    instances: usize,
    /// Number of service instances with a critical check, including the checks of the node.
    failing_instances: usize,
}

fn is_visible(caller: &Caller, instance: &Instance) -> bool {
    can_read(caller, &instance.node.node, &instance.service.service)
}

/// Health of the best proxy by node and instance ID. Empty parts of a key stand for proxies that
/// name no instance: these serve the instances on their node, and those without another proxy.
struct Sidecars<'a>(HashMap<(&'a str, &'a str), Health>);

impl<'a> Sidecars<'a> {
    fn of(view: &'a View, caller: &Caller, service: &'a str) -> Self {
        let mut best = HashMap::new();
        for proxy in view.mesh_instances_of(service) {
            if proxy.service.kind != ServiceKind::ConnectProxy {
                continue;
            }
            let health = if is_visible(caller, proxy) {
                Health::of_instance(proxy)
            } else {
                Health::Unknown
            };
            let id = proxy.service.proxy.destination_service_id.as_str();
            let any_node = id.is_empty().then_some(("", ""));
            for key in any_node.into_iter().chain([(&*proxy.node.node, id)]) {
                best.entry(key).and_modify(|old| *old = health.min(*old)).or_insert(health);
            }
        }
        Self(best)
    }

    fn health(&self, &InstanceKey { node, id }: &InstanceKey<'a>) -> Health {
        let keys = [(node, id), (node, ""), ("", "")];
        keys.iter().find_map(|key| self.0.get(key).copied()).unwrap_or_default()
    }
}

/// Returns the health of a service; `None` if the caller can read none of its instances.
pub(crate) fn service<'a>(
    view: &'a View,
    caller: &Caller,
    name: &'a str,
) -> Option<ServiceHealth<'a>> {
    let sidecars = Sidecars::of(view, caller, name);
    let mut total = ServiceHealth { name, ..ServiceHealth::default() };
    for instance in view.instances_of(name).filter(|it| is_visible(caller, it)) {
        let key = InstanceKey { node: &instance.node.node, id: &instance.service.id };
        let own = Health::of_instance(instance);
        let health = own.max(sidecars.health(&key));
        total.kind = instance.service.kind.as_str();
        total.tags.extend(instance.service.tags.iter().map(String::as_str));
        total.health = total.health.max(health);
        total.instances += 1;
        total.healthy += usize::from(health.receives_traffic());
        total.has_hidden_sidecars |= health == Health::Unknown;
        total.in_maintenance += usize::from(health == Health::Maintenance);
        if own.receives_traffic() && !health.receives_traffic() {
            total.failing_sidecars.push(key);
        }
    }
    if total.healthy < total.instances && total.in_maintenance < total.instances {
        total.health = if total.healthy == 0 { Health::Critical } else { Health::Degraded };
    }
    (total.instances > 0).then_some(total)
}

/// Returns the health of all services that the caller can read.
pub(crate) fn services<'a>(view: &'a View, caller: &Caller) -> Vec<ServiceHealth<'a>> {
    let visible = view.instances().filter(|it| is_visible(caller, it));
    // Names that differ only in case are one service.
    let names: BTreeMap<String, &str> =
        visible.map(|it| (it.service.service.to_lowercase(), &*it.service.service)).collect();
    names.into_values().filter_map(|name| service(view, caller, name)).collect()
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
