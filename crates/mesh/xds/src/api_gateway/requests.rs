//! Filters and rules of HTTP listeners.

use std::collections::{BTreeMap, BTreeSet};

use model::entry::{ApiGateway, ApiListener, HttpRoute, HttpRule};
use model::{EntryKind, Json};

use super::access::{Access, CLAIMS_FILTER, listener_tokens};
use super::cors;
use super::hosts::ListenerHosts;
use super::rules::{Rule, envoy_routes};
use crate::document::text_bytes;
use crate::envoy::extension;
use crate::gateway_route::GatewayRoute;
use crate::intentions::HTTP_FILTER;
use crate::isolation::TOO_LARGE;
use crate::limits::{GATEWAY_ROUTES_PART, HOST_BYTES, RESULTS_PART};
use crate::snapshot::Snapshot;
use crate::{jwt, meter};

/// Rules that a route adds to the hosts of a listener.
pub(super) struct Binding {
    pub hosts: Vec<(String, Vec<Rule>)>,
    pub has_priority: bool,
}

impl Binding {
    fn new(hosts: BTreeSet<String>, rules: &[Rule]) -> Self {
        let of_host = |host: String| {
            meter::charge(text_bytes(&host));
            let copy = |it: &Rule| Rule {
                route: meter::copy(&it.route),
                origin: it.origin.clone(),
                ..*it
            };
            (host, rules.iter().map(copy).collect())
        };
        Self { hosts: hosts.into_iter().map(of_host).collect(), has_priority: false }
    }

    /// Refuses all requests for the hosts of a route.
    fn closed(hosts: BTreeSet<String>) -> Self {
        Self::new(hosts, &[Rule::closed()])
    }

    fn bytes(&self) -> usize {
        let of_host = |(host, rules): &(String, Vec<Rule>)| {
            HOST_BYTES + host.len() + rules.iter().map(Rule::bytes).sum::<usize>()
        };
        self.hosts.iter().map(of_host).sum()
    }
}

fn routes_of<'s>(snapshot: &'s Snapshot<'_>, listener: &ApiListener) -> Vec<&'s GatewayRoute> {
    let all = snapshot.inputs.routes(EntryKind::HttpRoute).iter();
    all.filter(|it| listener.is_http() && it.is_bound(&snapshot.service, Some(&listener.name)))
        .collect()
}

/// Returns the HTTP routes by the position of the listener that accepts their connections. A route
/// that needs too much memory refuses its requests, because they could match other routes. If even
/// its conditions are too large, it closes its hosts.
pub(super) fn bindings(
    snapshot: &Snapshot<'_>,
    gateway: &ApiGateway,
    hosts: &ListenerHosts,
) -> BTreeMap<usize, Vec<Binding>> {
    let mut pairs = Vec::new();
    for (at, listener) in gateway.listeners.iter().enumerate() {
        for route in routes_of(snapshot, listener) {
            meter::charge(size_of::<Binding>());
            pairs.push((at, listener, route));
        }
    }
    let conflicts = gateway.conflicts();
    let compute = |(at, listener, route): &(usize, &ApiListener, &GatewayRoute), is_closed| {
        let hosts = hosts.served(listener, &route.hostnames);
        let decoded = if hosts.is_empty() { None } else { route.entry.decode::<HttpRoute>() };
        let Some(decoded) = decoded else { return Binding::closed(hosts) };
        let mut rules = Vec::new();
        for rule in &decoded.rules {
            let has_conflict = conflicts[*at].is_some();
            let Some(mut access) = Access::new(gateway, listener, rule, has_conflict) else {
                continue;
            };
            let conditions;
            let rule = if is_closed {
                (access.refused, access.tokens) = (Some((503, TOO_LARGE)), Vec::new());
                conditions = HttpRule { matches: rule.matches.clone(), ..HttpRule::default() };
                &conditions
            } else {
                rule
            };
            rules.extend(envoy_routes(snapshot, listener, rule, &access));
        }
        for rule in &mut rules {
            rule.route["name"] = json!(route.entry.name);
        }
        Binding { has_priority: route.priority != 0, ..Binding::new(hosts, &rules) }
    };
    let each = |pairs: &[(usize, &ApiListener, &GatewayRoute)], part, is_closed| {
        meter::each(pairs, part, |it| &it.2.entry.name, |it| compute(it, is_closed), Binding::bytes)
    };
    let results = each(&pairs, GATEWAY_ROUTES_PART, false);
    let omitted = pairs.iter().zip(&results).filter(|(_, it)| it.is_none()).map(|(it, _)| *it);
    let mut refusals = each(&Vec::from_iter(omitted), RESULTS_PART, true).into_iter();
    let owners = gateway.connection_owners();
    let mut all = BTreeMap::<usize, Vec<Binding>>::new();
    for ((at, listener, route), binding) in pairs.iter().zip(results) {
        let closed = || Binding::closed(hosts.served(listener, &route.hostnames));
        let binding = binding.or_else(|| refusals.next().flatten());
        all.entry(owners[*at]).or_default().push(binding.unwrap_or_else(closed));
    }
    all
}

/// Returns the HTTP filters of listeners with the same connections. The filters for CORS and claims
/// are always present: routes can arrive before a new listener, and a changed listener closes its
/// WebSockets. Preflight requests have no token, so CORS comes first.
pub(super) fn filters(snapshot: &Snapshot<'_>, members: &[&ApiListener]) -> Vec<Json> {
    let mut providers = BTreeSet::new();
    for listener in members {
        providers.extend(listener_tokens(listener).flat_map(jwt::provider_names));
        for route in routes_of(snapshot, listener) {
            meter::charge(route.providers.len());
            providers.extend(route.providers.iter().cloned());
        }
    }
    let claims = extension(CLAIMS_FILTER, HTTP_FILTER, json!({}));
    [Some(cors::filter()), jwt::filter(snapshot.inputs, &providers), Some(claims)]
        .into_iter()
        .flatten()
        .collect()
}
