//! `Status` of `api-gateway`, `http-route` and `tcp-route` entries, with the conditions and reasons
//! of Consul.
//!
//! It is computed for each read, so it is never outdated, and has no time of its last change.
//! Agents report what Envoy has rejected through checks of the gateway's instances.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeSet, HashMap};

use model::entry::{
    ApiGateway, ApiListener, Condition, EntryBody, EntryStatus, ListenerProtocol, Reference,
    TcpRoute,
};
use model::{ConfigEntry, EntryKind, common_host};
use state::View;

/// Comparisons of a route with a listener or a host name in one read. Beyond them, it is unknown
/// whether routes are bound.
const STEPS_MAX: usize = 500_000;
/// Bytes of the compared texts that count as a further step.
const STEP_BYTES: usize = 256;

#[derive(Clone, Copy, Debug)]
enum ConditionKind {
    Accepted,
    Bound,
    Conflicted,
    Programmed,
    ResolvedRefs,
}

#[derive(Clone, Copy, Debug)]
enum Truth {
    True,
    False,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
enum Reason {
    Accepted,
    Bound,
    FailedToBind,
    GatewayNotFound,
    Invalid,
    InvalidCertificateRef,
    InvalidCertificates,
    ListenerConflict,
    NoConflict,
    NoUpstreamServicesTargeted,
    Pending,
    Rejected,
    ResolvedRefs,
    RouteConflict,
    UnsupportedValue,
}

fn condition(
    kind: ConditionKind,
    status: Truth,
    reason: Reason,
    message: impl Into<String>,
) -> Condition {
    let kind = format!("{kind:?}");
    let status = format!("{status:?}");
    let reason = format!("{reason:?}");
    Condition { kind, status, reason, message: message.into(), ..Condition::default() }
}

/// Positions and names of the first two TCP routes for each gateway and listener. An empty listener
/// stands for all.
type TcpRoutes<'v> = HashMap<(&'v str, &'v str), Vec<(usize, &'v str)>>;

/// Computes the statuses of one read.
pub struct Statuses<'v> {
    view: &'v View,
    tcp_routes: OnceCell<TcpRoutes<'v>>,
    steps: Cell<usize>,
}

impl<'v> Statuses<'v> {
    /// Starts a read.
    #[must_use]
    pub fn new(view: &'v View) -> Self {
        Self { view, tcp_routes: OnceCell::new(), steps: Cell::new(STEPS_MAX) }
    }

    /// Returns the status of an entry; `None` for kinds without one.
    #[must_use]
    pub fn of(&self, entry: &ConfigEntry) -> Option<EntryStatus> {
        let conditions = match &entry.body {
            EntryBody::ApiGateway(gateway) => of_gateway(self, entry, gateway),
            EntryBody::HttpRoute(route) => {
                let has_service = route
                    .rules
                    .iter()
                    .any(|rule| !rule.services.is_empty() || rule.filters.redirect.is_some());
                of_route(self, entry, &route.parents, &route.hostnames, has_service)
            }
            EntryBody::TcpRoute(route) => {
                of_route(self, entry, &route.parents, &route.hostnames, !route.services.is_empty())
            }
            _ => return None,
        };
        Some(EntryStatus { conditions: conditions.into() })
    }

    /// Returns the names of the first routes that ask for a TCP listener. The gateway uses the
    /// first one.
    fn tcp_routes(&self, gateway: &str, listener: &ApiListener) -> Vec<&'v str> {
        let index = self.tcp_routes.get_or_init(|| {
            let mut index = TcpRoutes::new();
            let routes = self.view.config_entries_of(EntryKind::TcpRoute);
            let routes = routes.filter_map(|entry| Some((entry, entry.get::<TcpRoute>()?)));
            // A TCP listener does not see server names.
            let mut routes = Vec::from_iter(routes.filter(|(_, it)| it.hostnames.is_empty()));
            routes.sort_by_key(|(_, route)| route.priority);
            for (at, (entry, route)) in routes.into_iter().enumerate() {
                for parent in route.parents.iter().filter(|it| it.names(&it.name, None)) {
                    let names = index.entry((&*parent.name, &*parent.section_name)).or_default();
                    if names.len() < 2 && !names.contains(&(at, &entry.name)) {
                        names.push((at, &entry.name));
                    }
                }
            }
            index
        });
        let sections = ["", &*listener.name]
            .into_iter()
            .filter(|_| listener.protocol == ListenerProtocol::Tcp);
        let routes =
            BTreeSet::from_iter(sections.filter_map(|it| index.get(&(gateway, it))).flatten());
        routes.into_iter().map(|(_, name)| *name).collect()
    }

    /// Takes the steps for comparing some texts. Returns false once they are used up.
    fn spend(&self, bytes: usize) -> bool {
        self.steps.set(self.steps.get().saturating_sub(1 + bytes / STEP_BYTES));
        self.steps.get() > 0
    }
}

/// Returns the condition `Accepted` of an entry that has no other problem than an invalid or
/// unsupported setting.
fn accepted(entry: &ConfigEntry) -> Condition {
    if let Err(error) = crate::mesh::gateway_rules::check(entry) {
        return condition(
            ConditionKind::Accepted,
            Truth::False,
            Reason::Invalid,
            error.to_string(),
        );
    }
    match model::protection::denying_field(entry) {
        Some(field) => condition(
            ConditionKind::Accepted,
            Truth::False,
            Reason::UnsupportedValue,
            format!("{field} is not supported"),
        ),
        None => condition(
            ConditionKind::Accepted,
            Truth::True,
            Reason::Accepted,
            format!("the {} is valid", entry.kind()),
        ),
    }
}

fn of_gateway(
    statuses: &Statuses<'_>,
    entry: &ConfigEntry,
    gateway: &ApiGateway,
) -> Vec<Condition> {
    let view = statuses.view;
    let mut first = accepted(entry);
    let mut others = Vec::new();
    for (listener, earlier) in gateway.listeners.iter().zip(gateway.conflicts()) {
        let is_missing = |it: &&Reference| {
            it.certificate_kind().and_then(|kind| view.config_entry(kind, &it.name)).is_none()
        };
        let references = match listener.tls.certificates.iter().find(is_missing) {
            Some(missing) => {
                let text = format!("the certificate {:?} does not exist", missing.name);
                first = condition(
                    ConditionKind::Accepted,
                    Truth::False,
                    Reason::InvalidCertificates,
                    &text,
                );
                condition(
                    ConditionKind::ResolvedRefs,
                    Truth::False,
                    Reason::InvalidCertificateRef,
                    text,
                )
            }
            None => condition(
                ConditionKind::ResolvedRefs,
                Truth::True,
                Reason::ResolvedRefs,
                "all certificates exist",
            ),
        };
        let conflict = match statuses.tcp_routes(&entry.name, listener)[..] {
            _ if earlier.is_some() => condition(
                ConditionKind::Conflicted,
                Truth::True,
                Reason::ListenerConflict,
                "an earlier listener accepts the same connections with other settings",
            ),
            [used, _, ..] => {
                let text = format!("a TCP listener has one route; it uses {used:?}");
                condition(ConditionKind::Conflicted, Truth::True, Reason::RouteConflict, text)
            }
            _ => condition(
                ConditionKind::Conflicted,
                Truth::False,
                Reason::NoConflict,
                "the routes have no conflict",
            ),
        };
        let resource = Reference {
            kind: entry.kind().to_string(),
            name: entry.name.clone(),
            section_name: listener.name.clone(),
        };
        others.extend(
            [references, conflict].map(|it| Condition { resource: Some(resource.clone()), ..it }),
        );
    }
    std::iter::once(first).chain(others).chain(rejection(view, &entry.name)).collect()
}

/// Returns the condition of a gateway whose instances have rejected a part of their configuration.
fn rejection(view: &View, gateway: &str) -> Option<Condition> {
    // A check keeps the name of a renamed instance, but its changes raise the index of the new one.
    let checks = view.instances_of(gateway).flat_map(|instance| instance.checks.iter());
    let mut own = checks.filter(|it| !it.service_id.is_empty());
    let report = own.find(|it| it.kind == ApiGateway::REJECTION_CHECK)?;
    Some(condition(ConditionKind::Programmed, Truth::False, Reason::Rejected, &report.notes))
}

fn of_route(
    statuses: &Statuses<'_>,
    entry: &ConfigEntry,
    parents: &[Reference],
    hostnames: &[String],
    has_service: bool,
) -> Vec<Condition> {
    let first = if !has_service {
        condition(
            ConditionKind::Accepted,
            Truth::False,
            Reason::NoUpstreamServicesTargeted,
            "the route has no service",
        )
    } else {
        accepted(entry)
    };
    let bound = |parent: &Reference| {
        let Some(gateway) = statuses.view.config_entry(EntryKind::ApiGateway, &parent.name) else {
            return condition(
                ConditionKind::Bound,
                Truth::False,
                Reason::GatewayNotFound,
                "the gateway does not exist",
            );
        };
        let fits = |listener: &ApiListener| match entry.kind() {
            EntryKind::TcpRoute if listener.protocol != ListenerProtocol::Tls => {
                statuses.tcp_routes(&gateway.name, listener).first() == Some(&entry.name.as_str())
            }
            kind => {
                let mut hosts = hostnames
                    .iter()
                    .take_while(|it| statuses.spend(it.len() + listener.hostname.len()));
                let is_served = |host: &String| common_host(&listener.hostname, host).is_some();
                listener.is_http() == (kind == EntryKind::HttpRoute)
                    && (hostnames.is_empty() || hosts.any(is_served))
            }
        };
        let listeners = gateway.get::<ApiGateway>().into_iter().flat_map(|it| &it.listeners);
        let mut listeners = listeners
            .take_while(|it| statuses.spend(gateway.name.len() + it.name.len() + entry.name.len()));
        if listeners.any(|it| parent.names(&gateway.name, Some(&it.name)) && fits(it)) {
            return condition(
                ConditionKind::Bound,
                Truth::True,
                Reason::Bound,
                "the gateway uses the route",
            );
        }
        if !statuses.spend(0) {
            let text = "the parents, listeners and host names are too many to compare";
            return condition(ConditionKind::Bound, Truth::Unknown, Reason::Pending, text);
        }
        let text = "no listener has this name, protocol and host name, or another TCP route has it";
        condition(ConditionKind::Bound, Truth::False, Reason::FailedToBind, text)
    };
    let others =
        parents.iter().map(|parent| Condition { resource: Some(parent.clone()), ..bound(parent) });
    std::iter::once(first).chain(others).collect()
}
