//! Routes of an API gateway as an input. Clusters and listeners need only a summary of each route,
//! so a change of endpoints does not decode a thousand entries.

use std::collections::BTreeSet;

use model::ConfigEntry;
use model::entry::{EntryBody, HttpRoute, Protocol, Reference};

use crate::document::{Entry, texts_bytes};
use crate::gateway::Destination;
use crate::{jwt, meter};

/// An `http-route` or `tcp-route` entry with its summary.
#[derive(Debug, PartialEq)]
pub(crate) struct GatewayRoute {
    pub entry: Entry,
    pub hostnames: Vec<String>,
    pub priority: i64,
    /// Services and mirrors, with the limits that the route sets.
    pub destinations: Vec<Destination>,
    /// Providers of the tokens that its rules require.
    pub providers: BTreeSet<String>,
    parents: Vec<Reference>,
}

impl GatewayRoute {
    /// Summarizes an entry, whose JSON is `json`; `None` if it is no route.
    pub(crate) fn new(ConfigEntry { name, body, .. }: ConfigEntry, json: &[u8]) -> Option<Self> {
        let (hostnames, priority, mut destinations) = match &body {
            EntryBody::HttpRoute(route) => {
                (route.hostnames.to_vec(), route.priority, http_destinations(route))
            }
            EntryBody::TcpRoute(route) => {
                let all = route.services.iter().filter_map(|it| {
                    Destination::of_backend(it.backend(), Protocol::Tcp, it.limits.as_ref())
                });
                (route.hostnames.clone(), route.priority, all.collect())
            }
            _ => return None,
        };
        destinations.dedup();
        destinations.shrink_to_fit();
        Some(Self {
            entry: Entry::new(name, json),
            hostnames,
            priority,
            destinations,
            providers: body.jwt_requirements().into_iter().flat_map(jwt::provider_names).collect(),
            parents: body.parents().to_vec(),
        })
    }

    /// Returns whether it belongs to a listener of a gateway, or to any of them for `None`.
    pub(crate) fn is_bound(&self, gateway: &str, listener: Option<&str>) -> bool {
        // Listeners, routes and parents multiply, and only memory limits the whole computation.
        meter::charge(self.parents.len());
        self.parents.iter().any(|parent| parent.names(gateway, listener))
    }

    /// Returns its memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let Self { entry, hostnames, priority: _, destinations, providers, parents } = self;
        let parents = parents.iter().flat_map(|it| [&it.kind, &it.name, &it.section_name]);
        size_of::<Self>()
            + entry.bytes()
            + texts_bytes(hostnames.iter().chain(providers).chain(parents))
            + destinations.iter().map(Destination::bytes).sum::<usize>()
    }
}

fn http_destinations(route: &HttpRoute) -> Vec<Destination> {
    let backends = route.rules.iter().flat_map(|rule| {
        let mirrors = rule.request_filters().flat_map(|it| &it.mirrors);
        let services = rule.services.iter().map(|it| (it.backend(), it.limits.as_ref()));
        services.chain(mirrors.map(|it| (it.backend(), None)))
    });
    backends
        .filter_map(|(it, limits)| Destination::of_backend(it, Protocol::Http, limits))
        .collect()
}
