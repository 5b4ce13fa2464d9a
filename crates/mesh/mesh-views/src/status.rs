//! `Status` of `api-gateway`, `http-route` and `tcp-route` entries, with the conditions and reasons of Consul.
//!
//! It is computed for each read, so it is never outdated, and has no time of its last change.

use model::{API_GATEWAY, ConfigEntry, EntryKind, Json, common_host};
use serde::{Deserialize, Deserializer, Serialize};
use state::View;

/// Status of a gateway or route.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    conditions: Vec<Condition>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Condition {
    r#type: ConditionKind,
    status: Truth,
    reason: Reason,
    message: String,
    resource: Option<Reference>,
}

#[derive(Clone, Copy, Debug, Serialize)]
enum ConditionKind {
    Accepted,
    Bound,
    Conflicted,
    ResolvedRefs,
}

#[derive(Clone, Copy, Debug, Serialize)]
enum Truth {
    True,
    False,
}

#[derive(Clone, Copy, Debug, Serialize)]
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

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Reference {
    kind: String,
    name: String,
    section_name: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Gateway {
    #[serde(deserialize_with = "list")]
    listeners: Vec<Listener>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Listener {
    name: String,
    hostname: String,
    protocol: String,
    #[serde(rename = "TLS")]
    tls: Tls,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Tls {
    #[serde(deserialize_with = "list")]
    certificates: Vec<Reference>,
}

/// A route, or one of its rules.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Route {
    #[serde(deserialize_with = "list")]
    parents: Vec<Reference>,
    #[serde(deserialize_with = "list")]
    hostnames: Vec<String>,
    #[serde(deserialize_with = "list")]
    rules: Vec<Self>,
    #[serde(deserialize_with = "list")]
    services: Vec<Json>,
}

fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn condition(kind: ConditionKind, status: Truth, reason: Reason, message: impl Into<String>) -> Condition {
    Condition { r#type: kind, status, reason, message: message.into(), resource: None }
}

/// Returns the status of an entry; `None` for kinds without one.
#[must_use]
pub fn of(view: &View, entry: &ConfigEntry) -> Option<Status> {
    let conditions = match entry.kind {
        EntryKind::ApiGateway => of_gateway(view, entry),
        EntryKind::HttpRoute | EntryKind::TcpRoute => of_route(view, entry),
        _ => return None,
    };
    Some(Status { conditions })
}

/// Returns the condition `Accepted` of an entry that has no other problem than an unsupported setting.
fn accepted(entry: &ConfigEntry) -> Condition {
    match model::protection::denying_field(entry) {
        Some(field) => condition(
            ConditionKind::Accepted,
            Truth::False,
            Reason::UnsupportedValue,
            format!("{field} is not supported"),
        ),
        None => {
            condition(ConditionKind::Accepted, Truth::True, Reason::Accepted, format!("the {} is valid", entry.kind))
        }
    }
}

fn of_gateway(view: &View, entry: &ConfigEntry) -> Vec<Condition> {
    let (mut first, mut others) = (accepted(entry), Vec::new());
    for listener in entry.read::<Gateway>().listeners {
        let is_missing = |it: &&Reference| {
            let kind = if it.kind.is_empty() { Ok(EntryKind::InlineCertificate) } else { it.kind.parse() };
            kind.ok().and_then(|kind| view.config_entry(kind, &it.name)).is_none()
        };
        let references = match listener.tls.certificates.iter().find(is_missing) {
            Some(missing) => {
                let text = format!("the certificate {:?} does not exist", missing.name);
                first = condition(ConditionKind::Accepted, Truth::False, Reason::InvalidCertificates, &text);
                condition(ConditionKind::ResolvedRefs, Truth::False, Reason::InvalidCertificateRef, text)
            }
            None => condition(ConditionKind::ResolvedRefs, Truth::True, Reason::ResolvedRefs, "all certificates exist"),
        };
        let conflict = match tcp_routes(view, &entry.name, &listener)[..] {
            [used, _, ..] => {
                let text = format!("a TCP listener has one route; it uses {used:?}");
                condition(ConditionKind::Conflicted, Truth::True, Reason::RouteConflict, text)
            }
            _ => condition(ConditionKind::Conflicted, Truth::False, Reason::NoConflict, "the routes have no conflict"),
        };
        let resource =
            Reference { kind: API_GATEWAY.to_owned(), name: entry.name.clone(), section_name: listener.name };
        others.extend([references, conflict].map(|it| Condition { resource: Some(resource.clone()), ..it }));
    }
    std::iter::once(first).chain(others).collect()
}

/// Returns the names of the routes that ask for a TCP listener. The gateway uses the first one.
fn tcp_routes<'v>(view: &'v View, gateway: &str, listener: &Listener) -> Vec<&'v str> {
    let routes = view.config_entries_of(EntryKind::TcpRoute).filter(|_| !listener.is_http());
    let asking = routes.filter(|route| route.read::<Route>().parents.iter().any(|it| it.names(gateway, listener)));
    asking.map(|route| route.name.as_str()).collect()
}

fn of_route(view: &View, entry: &ConfigEntry) -> Vec<Condition> {
    let route: Route = entry.read();
    let first = if route.services.is_empty() && route.rules.iter().all(|rule| rule.services.is_empty()) {
        condition(ConditionKind::Accepted, Truth::False, Reason::NoUpstreamServicesTargeted, "the route has no service")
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
        let fits = |listener: &Listener| match entry.kind {
            EntryKind::TcpRoute => tcp_routes(view, &gateway.name, listener).first() == Some(&entry.name.as_str()),
            _ => {
                let is_served = |host: &String| common_host(&listener.hostname, host).is_some();
                listener.is_http() && (route.hostnames.is_empty() || route.hostnames.iter().any(is_served))
            }
        };
        if gateway.read::<Gateway>().listeners.iter().any(|it| parent.names(&gateway.name, it) && fits(it)) {
            return condition(ConditionKind::Bound, Truth::True, Reason::Bound, "the gateway uses the route");
        }
        let text = "no listener has this name, protocol and host name, or another TCP route has it";
        condition(ConditionKind::Bound, Truth::False, Reason::FailedToBind, text)
    };
    let others = route.parents.iter().map(|parent| Condition { resource: Some(parent.clone()), ..bound(parent) });
    std::iter::once(first).chain(others).collect()
}

impl Listener {
    fn is_http(&self) -> bool {
        matches!(self.protocol.as_str(), "http" | "http2" | "grpc")
    }
}

impl Reference {
    /// Returns whether a parent of a route means a listener.
    fn names(&self, gateway: &str, listener: &Listener) -> bool {
        matches!(self.kind.as_str(), "" | API_GATEWAY)
            && self.name == gateway
            && (self.section_name.is_empty() || self.section_name == listener.name)
    }
}
