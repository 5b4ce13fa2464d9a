//! Virtual hosts of HTTP listeners.
//!
//! Envoy only tries the routes of the most specific host, as in Consul. In the Gateway API, a
//! request that matches none of them gets the routes of the wildcards that include its host. So
//! hosts whose routes all have a `Priority` get copies of those routes.

use std::collections::BTreeMap;

use model::Json;
use model::entry::precedence::{self, Rank, Restriction};
use model::entry::{HttpMatch, RuleMatch};

use super::access::{own_condition, require};
use super::hosts::{ANY_HOST, ReservedHosts};
use super::protections::{self, Protections};
use super::requests::Binding;
use super::rules::Rule;
use crate::envoy::with;
use crate::limits::RESULTS_PART;
use crate::{meter, routes};

/// Response to a request for the host of another listener.
const MISDIRECTED: &str = "this host needs a TLS connection with its own server name";

#[derive(Default)]
struct Host {
    rules: Vec<Rule>,
    /// Memory of the routes.
    bytes: usize,
    /// True if one of its routes has no `Priority`. Such a host neither gets nor gives copies.
    is_separate: bool,
}

/// Hosts of listeners with the same connections.
pub(super) struct HostTable<'h> {
    hosts: BTreeMap<String, Host>,
    reserved: ReservedHosts<'h>,
}

impl<'h> HostTable<'h> {
    pub(super) fn new(bindings: Vec<Binding>, reserved: ReservedHosts<'h>) -> Self {
        let mut hosts =
            BTreeMap::from_iter(reserved.own.iter().map(|name| (name.clone(), Host::default())));
        for binding in bindings {
            for (name, rules) in binding.hosts {
                let host = hosts.entry(name).or_default();
                host.rules.extend(rules);
                host.is_separate |= !binding.has_priority;
            }
        }
        for host in hosts.values_mut() {
            precedence::sort(&mut host.rules, |rule| rule.rank);
        }
        extend_protections(&mut hosts, &reserved);
        for host in hosts.values_mut() {
            host.bytes = host.rules.iter().map(|it| meter::size(&it.route)).sum();
        }
        Self { hosts, reserved }
    }

    /// Returns the wildcards that get the unmatched requests of a host, the most specific first.
    fn fallbacks(&self, name: &str) -> Vec<&Host> {
        let catch_all = Rank::new(&RuleMatch::default(), Restriction::Open);
        let mut found = Vec::new();
        for candidate in std::iter::once(name.to_owned()).chain(wider_hosts(name, &self.reserved)) {
            let Some(host) = self.hosts.get(&candidate) else { continue };
            if host.is_separate {
                break;
            }
            if candidate != name {
                found.push(host);
            }
            if host.rules.last().is_some_and(|it| it.rank == catch_all) {
                break;
            }
        }
        found
    }

    fn into_virtual_hosts(self, mut copies: BTreeMap<String, Vec<Json>>) -> Vec<Json> {
        let virtual_host = |(name, host): (String, Host)| {
            let own = host.rules.into_iter().map(|rule| rule.route);
            let routes = Vec::from_iter(own.chain(copies.remove(&name).unwrap_or_default()));
            let retries = meter::scope(routes::connect_retries, meter::size);
            let found = with(json!({"name": name, "domains": [name]}), "retry_policy", retries);
            with(found, "routes", routes)
        };
        // Status 421 asks a client to open a connection with the right server name.
        let misdirected = self.reserved.misdirected;
        let others = (!misdirected.is_empty()).then(|| {
            let route = routes::response(&HttpMatch::default(), 421, MISDIRECTED);
            with(json!({"name": "other listeners", "domains": misdirected}), "routes", vec![route])
        });
        self.hosts.into_iter().map(virtual_host).chain(others).collect()
    }
}

/// Makes the rules that take requests from protected ones demand the same. A host for which that
/// needs too much memory is closed.
fn extend_protections(hosts: &mut BTreeMap<String, Host>, reserved: &ReservedHosts<'_>) {
    let protected =
        hosts.iter().filter_map(|(name, it)| Some((name, Protections::new(&it.rules)?)));
    let protected = BTreeMap::from_iter(protected);
    if protected.is_empty() {
        return;
    }
    let all = Vec::from_iter(hosts.iter());
    let results = meter::each(
        &all,
        RESULTS_PART,
        |(name, _)| name.as_str(),
        |(name, host)| {
            let wider = wider_hosts(name, reserved);
            let wider = Vec::from_iter(wider.iter().filter_map(|it| protected.get(it)));
            protections::demands(&host.rules, protected.get(name), &wider)
        },
        |demands| demands.iter().map(|it| meter::sizes(it)).sum(),
    );
    for (host, demands) in hosts.values_mut().zip(results) {
        let Some(demands) = demands else {
            host.rules = vec![Rule::closed()];
            continue;
        };
        for (Rule { route, .. }, demands) in host.rules.iter_mut().zip(demands) {
            if !demands.is_empty() {
                let own = own_condition(route).cloned();
                require(route, own, demands);
            }
        }
    }
}

/// Returns the wildcards that include a host, the most specific first. They end at the name of its
/// listener, because a wider listener has other requirements.
fn wider_hosts(name: &str, reserved: &ReservedHosts<'_>) -> Vec<String> {
    let wildcards = name.match_indices('.').map(|(at, _)| format!("*{}", &name[at..]));
    let mut found: Vec<String> = Vec::new();
    for wider in wildcards.chain([ANY_HOST.to_owned()]).filter(|it| it != name) {
        if reserved.own.contains(found.last().map_or(name, String::as_str)) {
            break;
        }
        found.push(wider);
    }
    found
}

/// Returns the virtual hosts of each table. A host whose copies need too much memory is reported,
/// and has only its own routes.
pub(super) fn of_tables(tables: BTreeMap<usize, HostTable<'_>>) -> BTreeMap<usize, Vec<Json>> {
    let mut wanted = Vec::new();
    for (owner, table) in &tables {
        let all = table.hosts.keys().map(|name| (*owner, name, table.fallbacks(name)));
        wanted.extend(all.filter(|(_, _, fallbacks)| !fallbacks.is_empty()));
    }
    let granted = meter::each(
        &wanted,
        RESULTS_PART,
        |(_, name, _)| name.as_str(),
        |(_, _, fallbacks)| fallbacks.iter().map(|it| it.bytes).sum::<usize>(),
        |bytes| *bytes,
    );
    let mut copies = BTreeMap::<usize, BTreeMap<String, Vec<Json>>>::new();
    for ((owner, name, fallbacks), bytes) in wanted.into_iter().zip(granted) {
        if bytes.is_some() {
            let routes = fallbacks.iter().flat_map(|it| &it.rules).map(|it| it.route.clone());
            copies.entry(owner).or_default().insert(name.clone(), routes.collect());
        }
    }
    let finish = |(owner, table): (usize, HostTable<'_>)| {
        (owner, table.into_virtual_hosts(copies.remove(&owner).unwrap_or_default()))
    };
    tables.into_iter().map(finish).collect()
}
