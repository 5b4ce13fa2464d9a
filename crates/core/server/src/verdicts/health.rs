//! Health of services and nodes.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use mesh_node::routing::ROUTING_KINDS;
use model::reserved::TERMINATING;
use model::{HealthCheck, Node, ServiceKind};
use schemars::JsonSchema;
use serde::Serialize;
use state::{Imported, Instance, View};
use verdict::{FailingSidecar, Health, InstanceKey, OutdatedInstance, ServiceHealth};

use super::instances::{Sidecars, of_check, of_instance};
use super::observations::Observations;
use super::routes::{Routes, Routing};
use crate::acl::Caller;
use crate::acl::rows::{can_read, can_read_imports};
use crate::acl::visibility::can_read_instance;

/// Metadata key with the name of the tool that synchronized a service from an external source.
pub(crate) const EXTERNAL_SOURCE: &str = "external-source";

/// Node with the health of its own checks. Checks of its services do not affect that health.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeHealth<'a> {
    /// Entry of the node in the catalog.
    pub(super) node: &'a Node,
    /// Worst status of the checks of the node itself, or `outdated` if its agent can deliver no
    /// status.
    pub(super) health: Health,
    /// Number of service instances.
    pub(super) instances: usize,
    /// Number of service instances with a critical check, including the checks of the node.
    failing_instances: usize,
}

/// Evaluator of the health in one response.
pub(crate) struct HealthEvaluator<'a> {
    pub(super) view: &'a View,
    pub(super) caller: &'a Caller,
    datacenter: &'a str,
    pub(super) observed: &'a Observations,
    routes: Routes<'a>,
    /// Results of [`Self::is_destination`], which many proxies can ask for the same service.
    destinations: RefCell<HashMap<&'a str, bool>>,
}

fn key(instance: &Instance) -> InstanceKey<'_> {
    InstanceKey::new(&instance.node.node, &instance.service.id)
}

fn is_proxy(instance: &Instance) -> bool {
    instance.service.kind == ServiceKind::ConnectProxy
}

fn has_meta(instance: &Instance, key: &str) -> bool {
    instance.service.meta.iter().any(|meta| meta.contains_key(key))
}

impl<'a> HealthEvaluator<'a> {
    pub(crate) fn new(
        view: &'a View,
        caller: &'a Caller,
        datacenter: &'a str,
        observed: &'a Observations,
    ) -> Self {
        let routes = Routes::new(view, caller, datacenter);
        Self { view, caller, datacenter, observed, routes, destinations: RefCell::default() }
    }

    /// Returns an evaluator for the same request, with a new limit for the work on routes.
    pub(super) fn renewed(&self) -> Self {
        Self::new(self.view, self.caller, self.datacenter, self.observed)
    }

    /// Returns the instances of a service that the caller can read.
    pub(super) fn instances_of(&self, name: &str) -> impl Iterator<Item = &'a Arc<Instance>> {
        self.view.instances_of(name).filter(|it| can_read_instance(self.caller, it))
    }

    /// Returns the health of a service; `None` if the caller can read none of its instances, and
    /// no route leads elsewhere.
    pub(crate) fn service(&self, name: &str) -> Option<ServiceHealth<'a>> {
        self.routed_service(name, self.routing(name), |_| true)
    }

    /// Evaluates the routes of a service.
    pub(super) fn routing(&self, name: &str) -> Routing {
        self.routes.of(name).unwrap_or_default()
    }

    /// Like [`Self::service`]. A name without instances must also pass `is_wanted`.
    fn routed_service(
        &self,
        name: &str,
        routing: Routing,
        is_wanted: fn(&Routing) -> bool,
    ) -> Option<ServiceHealth<'a>> {
        let sidecars = Sidecars::of(self.view, self.caller, name);
        let mut total = self.sum(name, self.instances_of(name), &sidecars, self.observed);
        if total.instances == 0 && !(routing.leads_elsewhere && is_wanted(&routing)) {
            return None;
        }
        // The subsets of a service that is down are no further cause.
        if total.health.receives_traffic() || routing.leads_elsewhere {
            total.health = total.health.max(routing.health);
            total.routing = routing.problems;
        }
        Some(total)
    }

    /// Sums up the instances of a service.
    fn sum(
        &self,
        name: &str,
        instances: impl Iterator<Item = &'a Arc<Instance>>,
        sidecars: &Sidecars<'a>,
        observed: &Observations,
    ) -> ServiceHealth<'a> {
        let mut total = ServiceHealth { name: name.to_owned(), ..ServiceHealth::default() };
        total.sidecars.extend(sidecars.names.iter().copied().map(Cow::from));
        for instance in instances {
            let instance: &'a Instance = instance;
            let own = of_instance(instance);
            let serving = sidecars.serving(instance);
            let health = serving.map_or(own, |(proxy, _)| own.max(proxy));
            let proxy = serving.filter(|(it, _)| *it != Health::Unknown).map(|(_, proxy)| proxy);
            let parts = || std::iter::once(instance).chain(proxy);
            let with_sidecar =
                || proxy.map(|it| FailingSidecar { instance: key(instance), sidecar: key(it) });
            total.kind = instance.service.kind.as_str().into();
            total.tags.extend(instance.service.tags.iter().map(Cow::from));
            let source = instance.service.meta.as_ref().and_then(|it| it.get(EXTERNAL_SOURCE));
            total.sources.extend(source.filter(|it| !it.is_empty()).map(Cow::from));
            total.instances += 1;
            total.has_hidden_sidecars |= health == Health::Unknown;
            total.in_maintenance += usize::from(health == Health::Maintenance);
            if health.receives_traffic() {
                total.healthy += 1;
                total.health = total.health.max(health);
                if health == Health::Warning && own < health {
                    total.warning_sidecars.extend(with_sidecar());
                }
            } else if own.receives_traffic() {
                total.failing_sidecars.extend(with_sidecar());
            }
            if health == Health::Critical && has_meta(instance, TERMINATING) {
                total.terminating.push(key(instance));
            } else if health == Health::Critical
                && parts().all(|it| self.fails_only_at_startup(it, observed))
            {
                total.starting.push(key(instance));
            }
            total.outdated.extend(parts().find_map(|part| {
                let failure = observed.sync.cause(&part.node.node, &part.service.id)?;
                let (cause, remedy) = (failure.cause().into(), failure.remedy().into());
                Some(OutdatedInstance {
                    instance: key(instance),
                    agent: key(part).node,
                    cause,
                    remedy,
                })
            }));
        }
        total.health = total.health.max(of_counts(&total));
        total
    }

    /// Returns whether all critical checks of an instance still wait for their first success.
    fn fails_only_at_startup(&self, instance: &Instance, observed: &Observations) -> bool {
        // Otherwise, a check without a type is critical because its writer has seen a failure.
        let is_synced = has_meta(instance, EXTERNAL_SOURCE);
        let mut failing = instance.checks.iter().filter(|it| !of_check(it).receives_traffic());
        failing.all(|check| {
            !check.service_id.is_empty()
                && (is_synced || !check.kind.is_empty())
                && observed.is_starting(self.view, check)
        })
    }

    /// Returns the checks that decide the health of a service, as far as the caller can read them.
    /// Each comes with the ID of the instance that it affects.
    pub(super) fn checks_of(&self, name: &str) -> impl Iterator<Item = (&'a str, &'a HealthCheck)> {
        let sidecars = Sidecars::of(self.view, self.caller, name);
        self.instances_of(name).flat_map(move |instance| {
            let instance: &'a Instance = instance;
            let proxy = sidecars.serving(instance).filter(|(health, _)| *health != Health::Unknown);
            let of_proxy = proxy.into_iter().flat_map(|(_, proxy)| proxy.checks.iter());
            instance
                .checks
                .iter()
                .chain(of_proxy)
                .map(move |check| (&*instance.service.id, &**check))
        })
    }

    /// Returns the health of all services that the caller can read: local ones, then imported ones.
    pub(crate) fn services(&self) -> Vec<ServiceHealth<'a>> {
        let local = self.names().filter_map(|name| self.listed(name, self.routing(name)));
        local.chain(self.imports()).collect()
    }

    /// Returns the name of each routing entry, including hidden entries.
    pub(super) fn routed_names(&self) -> impl Iterator<Item = &'a str> {
        self.routes.names()
    }

    /// Returns the sorted names of the routing entries and of the readable local services.
    pub(super) fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let visible = self.view.instances().filter(|it| can_read_instance(self.caller, it));
        let mut names =
            Vec::from_iter(self.routed_names().chain(visible.map(|it| &*it.service.service)));
        names.dedup();
        // Names that differ only in case are one service.
        BTreeMap::from_iter(names.into_iter().map(|it| (it.to_lowercase(), it))).into_values()
    }

    /// Returns a name as [`Self::names`] spells it.
    pub(super) fn spelling(&self, name: &str) -> Option<&'a str> {
        let entries =
            ROUTING_KINDS.into_iter().filter_map(|kind| self.view.config_entry(kind, name));
        entries
            .map(|it| &*it.name)
            .chain(self.instances_of(name).map(|it| &*it.service.service))
            .last()
    }

    /// Returns the health of a service as the list of all services has it. A name without instances
    /// appears if its routes to a registered service have a problem.
    pub(super) fn listed(&self, name: &str, routing: Routing) -> Option<ServiceHealth<'a>> {
        let total = self.routed_service(name, routing, |it| {
            it.has_instances && it.health >= Health::Degraded
        })?;
        let is_sidecar = |it: &'a Arc<Instance>| {
            is_proxy(it) && self.is_destination(&it.service.proxy.destination_service_name)
        };
        let is_sidecar = total.instances > 0 && self.instances_of(name).all(is_sidecar);
        Some(ServiceHealth { is_sidecar, ..total })
    }

    /// Returns whether the caller can read an instance of a service that is not a proxy.
    fn is_destination(&self, name: &'a str) -> bool {
        let find = || self.instances_of(name).any(|it| !is_proxy(it));
        *self.destinations.borrow_mut().entry(name).or_insert_with(find)
    }

    /// Returns the health of the imported services, if the caller can read them.
    pub(super) fn imports(&self) -> impl Iterator<Item = ServiceHealth<'a>> {
        let view = self.view;
        let peerings = view.peerings().filter(|_| can_read_imports(self.caller));
        peerings
            .flat_map(move |it| view.imported_services(&it.name))
            .filter_map(|it| self.imported(it))
    }

    /// Returns the health of an imported service; `None` if it has no instances.
    pub(super) fn imported(&self, import: &'a Imported) -> Option<ServiceHealth<'a>> {
        // A service that is only reachable through the mesh has no plain instances.
        let instances =
            if import.instances.is_empty() { &import.mesh_instances } else { &import.instances };
        // The nodes of a peer can have the same names as local nodes.
        let unobserved = Observations::default();
        let total =
            self.sum(&import.service.service, instances.iter(), &Sidecars::default(), &unobserved);
        let peer = Cow::from(&*import.service.peer);
        (total.instances > 0).then(|| ServiceHealth { peer, kind: "".into(), ..total })
    }

    /// Returns the health of a node; `None` if the caller cannot read it.
    pub(crate) fn node(&self, node: &'a Node) -> Option<NodeHealth<'a>> {
        let Self { view, caller, observed, .. } = *self;
        if !can_read(caller, &node.node, "") {
            return None;
        }
        let own = view.checks_on(&node.node).filter(|check| check.service_id.is_empty());
        let outdated = observed.sync.cause(&node.node, "").map(|_| Health::Outdated);
        let health = own.map(|check| of_check(check)).chain(outdated).max().unwrap_or_default();
        let mut total = NodeHealth { node, health, instances: 0, failing_instances: 0 };
        for instance in view.instances_on(&node.node).filter(|it| can_read_instance(caller, it)) {
            total.instances += 1;
            total.failing_instances += usize::from(of_instance(instance) == Health::Critical);
        }
        Some(total)
    }
}

/// Returns the best health that the numbers of instances allow. A rollout may start or drain up to
/// half of the instances that are not terminating.
fn of_counts(total: &ServiceHealth<'_>) -> Health {
    let unhealthy = total.instances - total.healthy;
    let in_rollout = total.healthy.min(total.starting.len() + total.in_maintenance);
    if unhealthy > 0 && total.healthy == 0 {
        if total.in_maintenance == unhealthy {
            Health::Maintenance
        } else if total.starting.len() == unhealthy && total.outdated.is_empty() {
            Health::Starting
        } else {
            Health::Critical
        }
    } else if unhealthy > in_rollout + total.terminating.len() {
        Health::Degraded
    } else if total.outdated.is_empty() {
        Health::None
    } else {
        Health::Outdated
    }
}
