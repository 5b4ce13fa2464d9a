//! Objects that a namespace declares in the cluster of another one. The operator writes them with
//! the management token, so they may only concern the services of that namespace. Each is marked
//! with the namespace, which cannot change any other. Pure functions.

use consul_k8s::generated::NAMESPACE;
use model::Json;

use crate::objects::{Body, DesiredState, LiveObject, ObjectLocation};

/// Fields of all kinds of config entries.
const COMMON: [&str; 3] = ["Kind", "Name", "Meta"];
/// Kinds of config entries, with their fields that only affect the calls of and to the service.
/// Others can add extensions to the proxies of callers, claim addresses, or turn off mutual TLS.
const KINDS: [(&str, &[&str]); 5] = [
    (
        "service-defaults",
        &[
            "Protocol",
            "MaxInboundConnections",
            "LocalConnectTimeoutMs",
            "LocalRequestTimeoutMs",
            "BalanceInboundConnections",
            "RateLimits",
            "MeshGateway",
            "UpstreamConfig",
        ],
    ),
    (
        "service-resolver",
        &[
            "DefaultSubset",
            "Subsets",
            "Redirect",
            "Failover",
            "ConnectTimeout",
            "RequestTimeout",
            "LoadBalancer",
            "PrioritizeByLocality",
        ],
    ),
    ("service-intentions", &["Sources", "JWT"]),
    ("service-router", &["Routes"]),
    ("service-splitter", &["Splits"]),
];
/// Fields at any depth that lead to a service of the same name elsewhere.
const ELSEWHERE: [&str; 4] = ["Namespace", "Partition", "Peer", "SamenessGroup"];
/// Field of a source with which it could pass for the intention of another destination. The source
/// itself can be anywhere.
const INTENTION_ID: [&str; 1] = ["LegacyID"];
/// Fields of an upstream that can do as much as an extension. The upstream itself can be anywhere.
const RAW_ENVOY: [&str; 2] = ["EnvoyListenerJSON", "EnvoyClusterJSON"];
/// Restricted fields, each with its default value, which needs no permission.
const DEFAULTS: [(&str, &str); 2] =
    [("Namespace", model::DEFAULT_NAMESPACE), ("MutualTLSMode", "strict")];

/// Error for a part of a resource that can affect more than the services of its namespace.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{part} can only be used in the namespace of the ConsulCluster")]
pub struct NotForTeams {
    part: String,
}

/// Returns the services that the namespace must own: the one that the object is about, and all to
/// which it sends calls.
///
/// # Errors
/// Fails when the object can affect more than these services.
pub fn services(desired: &DesiredState) -> Result<Vec<&str>, NotForTeams> {
    let only_there = |part: &str| NotForTeams { part: part.to_owned() };
    let (kind, name, fields) = match (&desired.location, &desired.body) {
        (ObjectLocation::Intention { destination, .. }, _) => return Ok(vec![destination]),
        (ObjectLocation::Entry { kind, name }, Body::Document(Json::Object(fields))) => {
            (kind, name, fields)
        }
        _ => return Err(only_there("this resource")),
    };
    let allowed = KINDS
        .iter()
        .find(|(known, _)| known == kind)
        .ok_or_else(|| only_there(&format!("the kind {kind}")))?
        .1;
    let mut services = vec![name.as_str()];
    for (key, value) in fields.iter().filter(|(key, _)| !COMMON.contains(&key.as_str())) {
        if is_default(key, value) {
            continue;
        }
        if !allowed.iter().any(|field| is_field(key, field)) {
            return Err(only_there(&format!("spec.entry.{key}")));
        }
        let refused = if is_field(key, "Sources") {
            &INTENTION_ID[..]
        } else if is_field(key, "UpstreamConfig") {
            &RAW_ENVOY[..]
        } else {
            &ELSEWHERE[..]
        };
        collect(value, refused, &mut services)
            .map_err(|key| only_there(&format!("this value of {key} in spec.entry")))?;
    }
    Ok(services)
}

/// Returns whether a key is one of the spellings of a field that Consul accepts.
pub(super) fn is_field(key: &str, field: &str) -> bool {
    key.replace('_', "").eq_ignore_ascii_case(field)
}

fn is_default(key: &str, value: &Json) -> bool {
    DEFAULTS.iter().any(|(field, default)| is_field(key, field) && value == default)
}

/// Adds the services that a value names. Returns the key of a reference that cannot be checked.
fn collect<'a>(
    value: &'a Json,
    refused: &[&str],
    services: &mut Vec<&'a str>,
) -> Result<(), &'a str> {
    let fields = match value {
        Json::Array(items) => {
            return items.iter().try_for_each(|item| collect(item, refused, services));
        }
        Json::Object(fields) => fields,
        _ => return Ok(()),
    };
    for (key, value) in fields.iter().filter(|(key, value)| !is_default(key, value)) {
        // Some letters outside of ASCII are another case of letters in it.
        if !key.is_ascii() || refused.iter().any(|field| is_field(key, field)) {
            return Err(key);
        }
        if is_field(key, "Service") {
            // An empty name stands for the service of the entry.
            services
                .extend(Some(value.as_str().ok_or(key.as_str())?).filter(|name| !name.is_empty()));
        }
        collect(value, refused, services)?;
    }
    Ok(())
}

/// Returns the end of the description of an intention. Intentions in a config entry have no
/// metadata.
fn suffix(namespace: &str) -> String {
    format!("[namespace {namespace}]")
}

/// Marks an object as owned by a namespace.
pub fn mark(desired: &mut DesiredState, namespace: &str) {
    let Body::Document(body) = &mut desired.body else { return };
    if matches!(desired.location, ObjectLocation::ExternalNode(_)) {
        body["NodeMeta"][NAMESPACE] = namespace.into();
    } else if !matches!(desired.location, ObjectLocation::Entry { .. }) {
        let text =
            format!("{} {}", body["Description"].as_str().unwrap_or_default(), suffix(namespace));
        body["Description"] = text.trim_start().into();
    } else {
        let mut meta = body["Meta"].as_object().cloned().unwrap_or_default();
        meta.insert(NAMESPACE.to_owned(), namespace.into());
        body["Meta"] = meta.into();
    }
}

/// Returns whether an object in Consul is marked as owned by a namespace.
#[must_use]
pub fn belongs_to(live: &LiveObject, namespace: &str) -> bool {
    // The prefix of a key is its mark.
    let Body::Document(body) = &live.body else { return true };
    let suffix = suffix(namespace);
    let is_marked =
        |it: &Json| it["Description"].as_str().is_some_and(|text| text.ends_with(&suffix));
    // Consul has created such an entry for the single intentions of the namespace.
    let has_only_marked_sources = body["Meta"].is_null()
        && body["JWT"].is_null()
        && body["Sources"].as_array().is_some_and(|all| all.iter().all(is_marked));
    body["Meta"][NAMESPACE] == namespace
        || body["NodeMeta"][NAMESPACE] == namespace
        || is_marked(body)
        || has_only_marked_sources
}

/// Returns whether an entry, or one of its intentions, is marked as owned by a namespace.
#[must_use]
pub fn has_part_of(live: &LiveObject, namespace: &str) -> bool {
    let Body::Document(body) = &live.body else { return false };
    let sources = body["Sources"].as_array().into_iter().flatten();
    let mut descriptions = sources.filter_map(|it| it["Description"].as_str());
    belongs_to(live, namespace) || descriptions.any(|text| text.ends_with(&suffix(namespace)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn entry(kind: &str, fields: Json) -> DesiredState {
        DesiredState::document(
            ObjectLocation::Entry { kind: kind.to_owned(), name: "api".to_owned() },
            fields,
        )
    }

    #[test]
    fn all_services_that_get_calls_are_named() {
        for (kind, fields) in [
            (
                "service-router",
                json!({"routes": [{"Destination": {"Service": ""}}, {"destination": {"service": "db"}}]}),
            ),
            ("service-splitter", json!({"Splits": [{"Weight": 100, "SERVICE": "db"}]})),
            ("service-resolver", json!({"Redirect": {"Service": "db"}, "connect_timeout": "1s"})),
            ("service-resolver", json!({"Failover": {"*": {"Targets": [{"ser_vice": "db"}]}}})),
        ] {
            assert_eq!(services(&entry(kind, fields)), Ok(vec!["api", "db"]));
        }
    }

    #[test]
    fn settings_for_own_calls_and_default_values_are_allowed() {
        let upstream = json!({"Name": "db", "Peer": "west", "Limits": {"MaxConnections": 5}});
        for (kind, fields) in [
            ("service-defaults", json!({"UpstreamConfig": {"Overrides": [upstream]}})),
            ("service-defaults", json!({"MeshGateway": {"Mode": "local"}})),
            ("service-defaults", json!({"MutualTLSMode": "strict"})),
        ] {
            assert_eq!(services(&entry(kind, fields)), Ok(vec!["api"]));
        }
    }

    #[test]
    fn what_can_affect_others_is_refused() {
        for (kind, fields) in [
            ("proxy-defaults", json!({})),
            ("service-intentions", json!({"Sources": [{"Name": "web", "legacy_id": "1"}]})),
            ("terminating-gateway", json!({})),
            ("service-defaults", json!({"envoy_extensions": []})),
            ("service-defaults", json!({"Destination": {"Addresses": ["example.com"]}})),
            ("service-defaults", json!({"MutualTLSMode": "permissive"})),
            ("service-defaults", json!({"meta": {NAMESPACE: "other"}})),
            (
                "service-defaults",
                json!({"UpstreamConfig": {"Defaults": {"envoy_cluster_json": "{}"}}}),
            ),
            (
                "service-defaults",
                json!({"upstream_config": {"Overrides": [{"EnvoyListenerJSON": "{}"}]}}),
            ),
            ("service-defaults", json!({"Name_": "db"})),
            ("service-resolver", json!({"Redirect": {"Peer": "other"}})),
            ("service-resolver", json!({"Redirect": {"Service": ["db"]}})),
            ("service-resolver", json!({"Redirect": {"\u{17f}ervice": "db"}})),
        ] {
            assert!(services(&entry(kind, fields.clone())).is_err(), "{kind} {fields}");
        }
    }

    #[test]
    fn a_namespace_cannot_mark_an_object_as_that_of_another() {
        let location =
            ObjectLocation::Intention { source: "a".to_owned(), destination: "api".to_owned() };
        for mut desired in [
            entry("service-defaults", json!({"Meta": {NAMESPACE: "bank"}})),
            DesiredState::document(location, json!({"Description": suffix("bank")})),
        ] {
            mark(&mut desired, "shop");
            let live = LiveObject { id: String::new(), index: 1, body: desired.body };
            assert_eq!(
                ["shop", "bank"].map(|namespace| belongs_to(&live, namespace)),
                [true, false]
            );
        }
    }
}
