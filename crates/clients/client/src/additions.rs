//! The endpoints, parameters and fields that only Concord has.
//!
//! Consul ignores a parameter that it does not know, so `?move-from` would empty the target and
//! report a success. The client therefore looks at each request, and only sends one with an
//! [`Addition`] over a connection on which an agent of Concord has answered. Other requests cost
//! nothing more.
//!
//! The tests in `tests/suites/cluster/additions.rs` compare these tables with the API of Concord
//! and that of Consul, and fail if an addition is missing.

use lenient::{Node, same_name};
use percent_encoding::percent_decode_str;

use crate::transport::Method::{self, Delete, Get, Put};

/// Part of a request that Consul lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addition {
    /// Endpoint with this path.
    Endpoint(&'static str),
    /// Query parameter with this name.
    Parameter(&'static str),
    /// Field of the body with this path.
    Field(String),
}

impl std::fmt::Display for Addition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Endpoint(path) => write!(f, "the endpoint {path}"),
            Self::Parameter(name) => write!(f, "the parameter ?{name}"),
            Self::Field(path) => write!(f, "the field {path}"),
        }
    }
}

/// Path whose `GET` identifies the agent. It only accepts `PUT`, so Concord refuses the method with
/// [`model::ERROR_REASON_HEADER`]: without a token, a server or a line in the log. Consul responds
/// with status 404.
pub(crate) const IDENTIFYING_PATH: &str = "/v1/agent/service-owner";

/// Paths of endpoints. In all tables, a path that ends with a slash includes the paths below it.
const ENDPOINTS: &[&str] = &[
    "/v1/acl/explain",
    "/v1/agent/connect/call",
    "/v1/agent/connect/proxies",
    "/v1/agent/connect/proxy/",
    "/v1/agent/cut-off",
    "/v1/agent/dns/",
    "/v1/agent/log-level",
    "/v1/agent/service-owner",
    "/v1/health/prometheus",
    "/v1/health/runs",
    "/v1/health/services",
    "/v1/history",
    "/v1/internal/peering-link/",
    "/v1/internal/service-routing",
    "/v1/internal/service-virtual-ips",
    "/v1/internal/ui/access",
    "/v1/internal/ui/node-health",
    "/v1/internal/ui/overview",
    "/v1/internal/ui/primary-datacenter",
    "/v1/internal/ui/search",
    "/v1/internal/ui/service-health",
    "/v1/internal/ui/topology/",
    "/v1/internal/ui/traffic",
    "/v1/openapi.json",
    "/v1/operator/diagnosis",
    "/v1/operator/migration",
    "/v1/operator/migration/",
    "/v1/operator/replication",
    "/v1/operator/replication/",
    "/v1/operator/server-secret/",
    "/v1/operator/takeover",
    "/v1/operator/top",
];

/// Parameters of endpoints that Consul has too.
const PARAMETERS: &[(&[Method], &str, &[&str])] = &[
    (&[Put, Delete], "/v1/acl/", &["dry-run"]),
    (&[Get, Put], "/v1/agent/", &["address"]),
    (&[Put], "/v1/agent/", &["node"]),
    (&[Put], "/v1/catalog/register", &["node-meta"]),
    (&[Get], "/v1/health/service/", &["stream"]),
    (&[Get], "/v1/kv/", &["at-index", "at-time", "depth", "history", "stream"]),
    (&[Put], "/v1/kv/", &["copy-from", "move-from", "overwrite", "ttl"]),
    (&[Put], "/v1/snapshot", &["dry-run", "force", "keep-agent-tokens", "revive", "revive-only"]),
];

/// Additions that any agent gets, because their callers get by with the response of Consul: an
/// endpoint, or a parameter after its question mark.
pub const OPTIONAL: &[&str] = &[
    // Status 404 shows that the agent runs.
    "/v1/agent/ready",
    // Consul returns more rows: the whole list, which the caller filters if it must.
    "?after",
    "?bounded",
    "?limit",
    "?locked",
    // Consul omits the details that these add.
    "?explain",
    "?times",
    // Consul has merged the config entries, which the caller does again.
    "?registered",
];

/// Fields of the same objects in a body.
struct Fields {
    path: &'static str,
    /// `Kind` of the config entry; `None` in other bodies.
    kind: Option<&'static str>,
    /// Paths of the objects, without the indexes of lists; empty for the body itself.
    objects: &'static [&'static str],
    names: &'static [&'static str],
}

const fn of_body(
    path: &'static str,
    objects: &'static [&'static str],
    names: &'static [&'static str],
) -> Fields {
    Fields { path, kind: None, objects, names }
}

const fn of_entry(
    kind: &'static str,
    objects: &'static [&'static str],
    names: &'static [&'static str],
) -> Fields {
    Fields { path: "/v1/config", kind: Some(kind), objects, names }
}

const FIELDS: &[Fields] = &[
    of_body("/v1/agent/check/register", &[""], &["TagWhilePassing"]),
    of_body(
        "/v1/agent/service/register",
        &["Check", "Checks", "Connect.SidecarService.Check", "Connect.SidecarService.Checks"],
        &["TagWhilePassing"],
    ),
    of_body("/v1/connect/intentions", &[""], &["DryRun"]),
    of_body("/v1/connect/intentions/", &[""], &["DryRun"]),
    of_body("/v1/txn", &["KV"], &["TTL"]),
    of_entry("http-route", &[""], &["Priority"]),
    of_entry("http-route", &["Rules.Matches.Path"], &["WholeSegments"]),
    of_entry("http-route", &["Rules.Services"], &["Kind", "Port", "Protocol"]),
    of_entry(
        "http-route",
        &["Rules.Filters", "Rules.Services.Filters"],
        &[
            "CORS",
            "Mirrors",
            "Redirect",
            "TimeoutFilter.BackendTimeout",
            "TimeoutFilter.NoRequestTimeout",
            "URLRewrite.FullPath",
            "URLRewrite.Hostname",
        ],
    ),
    of_entry("service-intentions", &["Sources"], &["DryRun"]),
    of_entry("tcp-route", &[""], &["Hostnames", "Priority"]),
    of_entry("tcp-route", &["Services"], &["Kind", "Port", "Weight"]),
];

/// Returns the first part of a request that needs an agent of Concord. `target` is the escaped path
/// with its query string.
#[must_use]
pub fn find(method: Method, target: &str, body: &[u8]) -> Option<Addition> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let endpoint = ENDPOINTS.iter().find(|pattern| matches(pattern, path));
    endpoint
        .map(|pattern| Addition::Endpoint(pattern.trim_end_matches('/')))
        .or_else(|| find_parameter(method, path, query))
        .or_else(|| find_field(path, body))
}

fn matches(pattern: &str, path: &str) -> bool {
    if pattern.ends_with('/') { path.starts_with(pattern) } else { path == pattern }
}

fn find_parameter(method: Method, path: &str, query: &str) -> Option<Addition> {
    let is_given = |name: &&&str| {
        let mut given = query.split('&').map(|pair| pair.split_once('=').map_or(pair, |it| it.0));
        given.any(|given| percent_decode_str(given).eq(name.bytes()))
    };
    PARAMETERS
        .iter()
        .filter(|(methods, pattern, _)| methods.contains(&method) && matches(pattern, path))
        .find_map(|(.., names)| names.iter().find(is_given))
        .map(|name| Addition::Parameter(name))
}

fn find_field(path: &str, body: &[u8]) -> Option<Addition> {
    let mut rows = FIELDS.iter().filter(|row| matches(row.path, path)).peekable();
    rows.peek()?;
    // No agent accepts a body that is not JSON.
    let body = Node::parse(body).ok()?;
    let has_kind = |kind| any(&body, "Kind", &|it| matches!(it, Node::Text(text) if text == kind));
    rows.filter(|row| row.kind.is_none_or(has_kind))
        .flat_map(|row| row.objects.iter().map(move |object| (object, row.names)))
        .flat_map(|(object, names)| names.iter().map(move |name| format!("{object}.{name}")))
        .map(|field| field.trim_start_matches('.').to_owned())
        .find(|field| any(&body, field, &Node::is_set))
        .map(Addition::Field)
}

/// Returns whether a value at a path meets a condition. A list stands for each of its items.
fn any<'a>(node: &Node<'a>, path: &str, condition: &dyn Fn(&Node<'a>) -> bool) -> bool {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    match node {
        _ if path.is_empty() => condition(node),
        Node::List(items) => items.iter().any(|item| any(item, path, condition)),
        Node::Map(pairs) => {
            pairs.iter().any(|(key, value)| same_name(key, name) && any(value, rest, condition))
        }
        Node::Null | Node::Bool(_) | Node::Number(_) | Node::Text(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_additions_count() {
        let ttl = Some("the field KV.TTL");
        let sidecar = r#"{"connect":{"sidecar_service":{"checks":[{"tag_while_passing":"a"}]}}}"#;
        for (method, target, body, expected) in [
            (Put, "/v1/kv/a?dc=b&%74tl=10s", "", Some("the parameter ?ttl")),
            (Put, "/v1/kv/ttl?acquire=ttl", r#"[{"KV":{"TTL":"1s"}}]"#, None),
            (Get, "/v1/kv/v1/history?recurse&times", "", None),
            (Get, "/v1/agent/dns/a?type=A", "", Some("the endpoint /v1/agent/dns")),
            (Put, "/v1/txn", r#"[{"KV":{"Key":"a"}},{"kv":{"ttl":"1s"}}]"#, ttl),
            (Put, "/v1/txn", r#"[{"KV":{"Key":"TTL","TTL":""}}]"#, None),
            (Put, "/v1/config", r#"{"Kind":"mesh","Priority":1}"#, None),
            (Put, "/v1/agent/service/register", r#"{"Meta":{"TagWhilePassing":"a"}}"#, None),
            (
                Put,
                "/v1/agent/service/register",
                sidecar,
                Some("the field Connect.SidecarService.Checks.TagWhilePassing"),
            ),
        ] {
            let found = find(method, target, body.as_bytes()).map(|it| it.to_string());
            assert_eq!(found.as_deref(), expected, "{target} {body}");
        }
    }
}
