//! Targets of routing entries, and the instances at which they end.

use std::collections::BTreeSet;
use std::fmt;

use mesh_node::routing::matches_everything;
use model::entry::{Route, ServiceResolver, ServiceRouter, ServiceSplitter};
use model::same_name;

use crate::observation::Observation;

/// Maximum number of redirects in a row. The servers refuse cycles, but the lists of entries can
/// have different ages.
const REDIRECTS_MAX: usize = 16;

/// Place to which an entry sends calls. Empty fields have their default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target<'a> {
    pub service: &'a str,
    pub subset: &'a str,
    pub datacenter: &'a str,
    pub peer: &'a str,
}

impl<'a> Target<'a> {
    /// Returns a local target in an entry of the service `own`.
    pub(crate) fn new(own: &'a str, service: &'a str, subset: &'a str) -> Self {
        Self { service: or(service, own), subset, ..Self::default() }
    }
}

impl fmt::Display for Target<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.subset {
            "" => formatter.write_str(self.service),
            subset => write!(formatter, "the subset {subset} of {}", self.service),
        }
    }
}

fn or<'a>(text: &'a str, default: &'a str) -> &'a str {
    if text.is_empty() { default } else { text }
}

/// Returns the routes that a request can reach.
pub(crate) fn reachable(routes: &[Route]) -> &[Route] {
    routes.iter().position(matches_everything).map_or(routes, |last| &routes[..=last])
}

pub(crate) fn route_target<'a>(own: &'a str, route: &'a Route) -> Target<'a> {
    let destination = route.destination.as_ref();
    destination
        .map_or(Target::new(own, "", ""), |it| Target::new(own, &it.service, &it.service_subset))
}

/// Returns the targets that have a share.
pub(crate) fn split_targets<'a>(
    own: &'a str,
    splitter: &'a ServiceSplitter,
) -> impl Iterator<Item = Target<'a>> {
    let splits = splitter.splits.iter().filter(|it| it.weight.0 > 0.0);
    splits.map(move |it| Target::new(own, &it.service, &it.service_subset))
}

pub(crate) fn failover_targets<'a>(own: &'a str, resolver: &'a ServiceResolver) -> Vec<Target<'a>> {
    let mut all = Vec::new();
    for failover in resolver.failover.values() {
        let base = Target::new(own, &failover.service, &failover.service_subset);
        all.extend(failover.datacenters.iter().map(|datacenter| Target { datacenter, ..base }));
        all.extend(failover.targets.iter().map(|it| Target {
            datacenter: &it.datacenter,
            peer: &it.peer,
            ..Target::new(own, &it.service, &it.service_subset)
        }));
        if failover.datacenters.is_empty() && base != Target::new(own, "", "") {
            all.push(base);
        }
    }
    all
}

impl Observation {
    pub(crate) fn is_local(&self, target: &Target<'_>) -> bool {
        let own = &self.settings.datacenter;
        target.peer.is_empty() && same_name(or(target.datacenter, own), own)
    }

    /// Returns the targets after the router of a service.
    pub(crate) fn routed<'a>(&'a self, service: &'a str) -> Vec<Target<'a>> {
        let routes =
            self.entry::<ServiceRouter>(service).map_or(&[][..], |it| reachable(&it.routes));
        let rest = (!routes.iter().any(matches_everything)).then(|| Target::new(service, "", ""));
        routes.iter().map(|route| route_target(service, route)).chain(rest).collect()
    }

    /// Applies splitters, and then resolvers.
    pub(crate) fn split<'a>(&'a self, mut open: Vec<Target<'a>>) -> BTreeSet<Target<'a>> {
        let (mut seen, mut ends) = (BTreeSet::new(), BTreeSet::new());
        while let Some(target) = open.pop() {
            match self.entry(target.service).filter(|_| target.subset.is_empty()) {
                Some(splitter) if seen.insert(target.service) => {
                    let (own, others): (Vec<_>, Vec<_>) = split_targets(target.service, splitter)
                        .partition(|it| same_name(it.service, target.service));
                    ends.extend(own.into_iter().map(|it| self.resolve(it)));
                    open.extend(others);
                }
                Some(_) => {}
                None => ends.extend([self.resolve(target)]),
            }
        }
        ends
    }

    /// Applies redirects and the default subset.
    pub(crate) fn resolve<'a>(&'a self, mut target: Target<'a>) -> Target<'a> {
        for _ in 0..REDIRECTS_MAX {
            let resolver = self.entry::<ServiceResolver>(target.service);
            let Some(resolver) = resolver.filter(|_| target.peer.is_empty()) else { break };
            let next = resolver.redirect.as_ref().map_or(target, |redirect| {
                let service = or(&redirect.service, target.service);
                let kept = if same_name(service, target.service) { target.subset } else { "" };
                let datacenter = or(&redirect.datacenter, target.datacenter);
                Target {
                    service,
                    subset: or(&redirect.service_subset, kept),
                    datacenter,
                    peer: &redirect.peer,
                }
            });
            if next == target {
                return Target { subset: or(target.subset, &resolver.default_subset), ..target };
            }
            target = next;
        }
        target
    }

    /// Returns whether intentions deny a caller one of the targets of a service.
    #[must_use]
    pub fn denies_chain(&self, caller: &str, service: &str) -> bool {
        let targets = self.destinations(service);
        targets.iter().any(|it| it.peer.is_empty() && !self.allows(caller, it.service))
    }

    /// Returns whether calls to a service can end at another service, datacenter or peer.
    #[must_use]
    pub fn leads_elsewhere(&self, service: &str) -> bool {
        let targets = self.destinations(service);
        targets.iter().any(|it| !self.is_local(it) || !same_name(it.service, service))
    }

    /// Returns all targets at which the calls to a service can end.
    pub(crate) fn destinations<'a>(&'a self, service: &'a str) -> BTreeSet<Target<'a>> {
        let mut ends = self.split(self.routed(service));
        for service in ends.iter().map(|it| it.service).collect::<BTreeSet<_>>() {
            let spares = self.entry(service).map(|it| failover_targets(service, it));
            ends.extend(spares.into_iter().flatten().map(|it| self.resolve(it)));
        }
        ends
    }
}
