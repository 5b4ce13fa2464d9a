//! Effect of routers, splitters and resolvers on the health of a service.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

use filter::Filter;
use mesh_node::routing::ROUTING_KINDS;
use model::entry::Subset;
use model::{ChainTarget, EntryKind, same_name};
use state::{Instance, View};
use verdict::routing::{Availability, RoutingProblem, branches, problems};
use verdict::{Health, Severity};

use super::instances::of_instance;
use crate::acl::Caller;
use crate::acl::mesh::can_read_service;
use crate::acl::rows::can_read_imports;
use crate::acl::visibility::can_read_instance;
use crate::filter_rows::HealthRow;
use crate::limits::UNAUTHENTICATED_FILTER_STEPS_MAX;
use crate::mesh::Chains;

/// Cost of visiting an instance, and of parsing one byte of a filter, in the steps of filters.
const VISIT_STEPS: u64 = 20;

/// Outcome of the calls to a service with routing entries.
#[derive(Default)]
pub(super) struct Routing {
    pub(super) health: Health,
    pub(super) problems: Vec<RoutingProblem>,
    /// True if calls can go to another service, datacenter or peer.
    pub(super) leads_elsewhere: bool,
    /// True if the caller can read an instance of a target.
    pub(super) has_instances: bool,
    /// Names of the services whose instances can affect the outcome.
    pub(super) targets: Vec<String>,
    /// True if the routes were not checked, or only in part.
    pub(super) is_incomplete: bool,
}

/// Evaluator of the routes of one response. After a bounded amount of work, targets are unknown.
pub(super) struct Routes<'a> {
    view: &'a View,
    caller: &'a Caller,
    datacenter: &'a str,
    chains: Chains<'a>,
    steps_left: Cell<u64>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(view: &'a View, caller: &'a Caller, datacenter: &'a str) -> Self {
        let steps_left = Cell::new(UNAUTHENTICATED_FILTER_STEPS_MAX);
        Self { view, caller, datacenter, chains: Chains::of(view), steps_left }
    }

    /// Returns the name of each routing entry, including hidden entries.
    pub(super) fn names(&self) -> impl Iterator<Item = &'a str> {
        let view = self.view;
        ROUTING_KINDS
            .into_iter()
            .flat_map(move |kind| view.config_entries_of(kind))
            .map(|it| &*it.name)
    }

    /// Evaluates the routes of a service; `None` if the service has none, or is hidden.
    pub(super) fn of(&self, service: &str) -> Option<Routing> {
        let Self { view, caller, .. } = *self;
        let is_routed =
            ROUTING_KINDS.iter().any(|kind| view.config_entry(*kind, service).is_some());
        if !is_routed || !can_read_service(caller, service) {
            return None;
        }
        let chain = match self.chains.compile(service, self.datacenter) {
            Ok(chain) => chain,
            Err(error) => {
                let cause = format!("the routes were not checked: {error}");
                let problems = vec![RoutingProblem { status: Severity::Unknown, cause }];
                let health = Health::Unknown;
                return Some(Routing {
                    health,
                    problems,
                    is_incomplete: true,
                    ..Routing::default()
                });
            }
        };
        let readable = || chain.targets.values().filter(|it| can_read_service(caller, &it.service));
        // A resolver can also serve DNS alone, with `PrioritizeByLocality`.
        let is_mesh = readable().any(|it| view.mesh_instances_of(&it.service).next().is_some());
        let states: HashMap<&str, Availability> =
            chain.targets.values().map(|it| (&*it.id, self.availability(it, is_mesh))).collect();
        let problems = problems(&chain, |target| states[&*target.id]);
        let mut used = branches(&chain).into_iter().flat_map(|branch| branch.targets);
        let health = match problems.iter().map(|problem| problem.status).max() {
            None => Health::None,
            Some(Severity::Unknown) => Health::Unknown,
            Some(_) if used.all(|it| states[&*it.id] == Availability::Unavailable) => {
                Health::Critical
            }
            Some(_) => Health::Degraded,
        };
        let is_own =
            |it: &ChainTarget| same_name(&it.service, service) && it.datacenter == self.datacenter;
        let leads_elsewhere = !chain.targets.values().all(is_own);
        let has_instances = readable()
            .flat_map(|it| view.instances_of(&it.service))
            .any(|it| can_read_instance(caller, it));
        let targets = chain.targets.values().map(|it| it.service.to_string()).collect();
        let is_incomplete = self.steps_left.get() == 0;
        Some(Routing { health, problems, leads_elsewhere, has_instances, targets, is_incomplete })
    }

    fn availability(&self, target: &ChainTarget, is_mesh: bool) -> Availability {
        let Self { view, caller, .. } = *self;
        let ChainTarget { service, subset, peer, .. } = target;
        if !peer.is_empty() {
            if !can_read_imports(caller) {
                return Availability::Unknown;
            }
            let import = view.imported_service(peer, service);
            let instances = import.into_iter().flat_map(|it| it.mesh_instances.iter());
            return self.select(instances, subset, &Caller::everything());
        }
        // This catalog never knows these instances, so any other result would be a lasting alarm.
        if target.external || target.datacenter != self.datacenter {
            return Availability::Available;
        }
        if !can_read_service(caller, service) {
            return Availability::Unknown;
        }
        let plain = || self.select(view.instances_of(service), subset, caller);
        let mut gateways =
            view.gateway_instances(EntryKind::TerminatingGateway, service).peekable();
        if !is_mesh && gateways.peek().is_none() {
            return plain();
        }
        // A terminating gateway applies the subset to the instances behind it.
        let through_gateway = match self.select(gateways, &Subset::default(), caller) {
            Availability::Available => plain(),
            other => other,
        };
        match (self.select(view.mesh_instances_of(service), subset, caller), through_gateway) {
            (Availability::Unavailable, _) | (_, Availability::Available) => through_gateway,
            (direct, _) => direct,
        }
    }

    /// Searches a healthy instance of a subset, without reading the values of hidden instances.
    fn select<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        subset: &Subset,
        caller: &Caller,
    ) -> Availability {
        let mut filter = None;
        if !subset.filter.is_empty() {
            let Some(parsed) = self.parse(&subset.filter) else { return Availability::Unknown };
            filter = Some(parsed);
        }
        let worst = if subset.only_passing { Health::Passing } else { Health::Warning };
        let mut found = Availability::Unavailable;
        for instance in instances {
            if !self.spend(VISIT_STEPS) {
                break;
            }
            if !can_read_instance(caller, instance) {
                found = Availability::Unknown;
            } else if of_instance(instance) <= worst
                && filter.as_ref().is_none_or(|filter| self.matches(filter, instance))
            {
                found = Availability::Available;
                break;
            }
        }
        if self.steps_left.get() == 0 { Availability::Unknown } else { found }
    }

    fn parse(&self, text: &str) -> Option<Filter> {
        if !self.spend(VISIT_STEPS * text.len() as u64) {
            return None;
        }
        let filter = Filter::parse(text, &filter::HEALTH).ok()?;
        self.spend(filter.compile_work()).then(|| filter.with_steps_max(self.steps_left.get()))
    }

    fn matches(&self, filter: &Filter, instance: &Instance) -> bool {
        let before = filter.steps_left();
        let is_match = filter.matches(&HealthRow(&instance.row()));
        self.spend(before - filter.steps_left()) && is_match
    }

    /// Counts work, and returns whether any steps are left.
    fn spend(&self, steps: u64) -> bool {
        self.steps_left.set(self.steps_left.get().saturating_sub(steps));
        self.steps_left.get() > 0
    }
}
