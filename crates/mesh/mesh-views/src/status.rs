//! `Status` of `api-gateway`, `http-route` and `tcp-route` entries, with the conditions and reasons
//! of Consul.
//!
//! It is computed for each read, so it is never outdated, and has no time of its last change.

use model::entry::{
    ApiGateway, ApiListener, Condition, EntryBody, EntryStatus, Reference, TcpRoute,
};
use model::{ConfigEntry, EntryKind, common_host};
use state::View;

#[derive(Clone, Copy, Debug)]
enum ConditionKind {
    Accepted,
    Bound,
    Conflicted,
    ResolvedRefs,
}

#[derive(Clone, Copy, Debug)]
enum Truth {
    True,
    False,
}

#[derive(Clone, Copy, Debug)]
enum Reason {
    Accepted,
    Bound,
    FailedToBind,
    GatewayNotFound,
    InvalidCertificateRef,
    InvalidCertificates,
    NoConflict,
    NoUpstreamServicesTargeted,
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
    let (kind, status, reason) =
        (format!("{kind:?}"), format!("{status:?}"), format!("{reason:?}"));
    Condition { kind, status, reason, message: message.into(), ..Condition::default() }
}

/// Returns the status of an entry; `None` for kinds without one.
#[must_use]
pub fn of(view: &View, entry: &ConfigEntry) -> Option<EntryStatus> {
    let conditions = match &entry.body {
        EntryBody::ApiGateway(gateway) => of_gateway(view, entry, gateway),
        EntryBody::HttpRoute(route) => {
            let has_service = route.rules.iter().any(|rule| !rule.services.is_empty());
            of_route(view, entry, &route.parents, &route.hostnames, has_service)
        }
        EntryBody::TcpRoute(route) => {
            of_route(view, entry, &route.parents, &[], !route.services.is_empty())
        }
        _ => return None,
    };
    Some(EntryStatus { conditions: conditions.into() })
}

/// Returns the condition `Accepted` of an entry that has no other problem than an unsupported
/// setting.
fn accepted(entry: &ConfigEntry) -> Condition {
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

fn of_gateway(view: &View, entry: &ConfigEntry, gateway: &ApiGateway) -> Vec<Condition> {
    let (mut first, mut others) = (accepted(entry), Vec::new());
    for listener in &gateway.listeners {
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
        let conflict = match tcp_routes(view, &entry.name, listener)[..] {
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
    std::iter::once(first).chain(others).collect()
}

/// Returns the names of the routes that ask for a TCP listener. The gateway uses the first one.
fn tcp_routes<'v>(view: &'v View, gateway: &str, listener: &ApiListener) -> Vec<&'v str> {
    let routes = view.config_entries_of(EntryKind::TcpRoute).filter(|_| !listener.is_http());
    let is_asking =
        |route: &TcpRoute| route.parents.iter().any(|it| it.names(gateway, Some(&listener.name)));
    let asking = routes.filter(|route| route.get().is_some_and(is_asking));
    asking.map(|route| route.name.as_str()).collect()
}

fn of_route(
    view: &View,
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
        let Some(gateway) = view.config_entry(EntryKind::ApiGateway, &parent.name) else {
            return condition(
                ConditionKind::Bound,
                Truth::False,
                Reason::GatewayNotFound,
                "the gateway does not exist",
            );
        };
        let fits = |listener: &ApiListener| match entry.kind() {
            EntryKind::TcpRoute => {
                tcp_routes(view, &gateway.name, listener).first() == Some(&entry.name.as_str())
            }
            _ => {
                let is_served = |host: &String| common_host(&listener.hostname, host).is_some();
                listener.is_http() && (hostnames.is_empty() || hostnames.iter().any(is_served))
            }
        };
        let mut listeners = gateway.get::<ApiGateway>().into_iter().flat_map(|it| &it.listeners);
        if listeners.any(|it| parent.names(&gateway.name, Some(&it.name)) && fits(it)) {
            return condition(
                ConditionKind::Bound,
                Truth::True,
                Reason::Bound,
                "the gateway uses the route",
            );
        }
        let text = "no listener has this name, protocol and host name, or another TCP route has it";
        condition(ConditionKind::Bound, Truth::False, Reason::FailedToBind, text)
    };
    let others =
        parents.iter().map(|parent| Condition { resource: Some(parent.clone()), ..bound(parent) });
    std::iter::once(first).chain(others).collect()
}
