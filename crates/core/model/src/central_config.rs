//! Central configuration: config entries that add to the settings of proxies and gateways.

use serde_json::{Map, json};

use crate::Json;

type Fields = Map<String, Json>;

/// Fields of `service-defaults` that become values of the proxy's `Config`, with their names there.
const INBOUND: [(&str, &str); 6] = [
    ("MaxRequestHeadersKB", "max_request_headers_kb"),
    ("Protocol", "protocol"),
    ("MaxInboundConnections", "max_inbound_connections"),
    ("LocalConnectTimeoutMs", "local_connect_timeout_ms"),
    ("LocalRequestTimeoutMs", "local_request_timeout_ms"),
    ("BalanceInboundConnections", "balance_inbound_connections"),
];

/// Fields of `UpstreamConfig` that become values of the upstream's `Config`, with their names there.
const OUTBOUND: [(&str, &str); 8] = [
    ("Protocol", "protocol"),
    ("ConnectTimeoutMs", "connect_timeout_ms"),
    ("Limits", "limits"),
    ("PassiveHealthCheck", "passive_health_check"),
    ("MeshGateway", "mesh_gateway"),
    ("BalanceOutboundConnections", "balance_outbound_connections"),
    ("EnvoyListenerJSON", "envoy_listener_json"),
    ("EnvoyClusterJSON", "envoy_cluster_json"),
];

/// Returns proxy settings with the additions of the `service-defaults` entry of the service, and then those of
/// `proxy-defaults`. Settings of the instance itself take precedence.
#[must_use]
pub fn merge_central_config(proxy: &Json, service: Option<&Fields>, global: Option<&Fields>) -> Json {
    let mut proxy = proxy.as_object().cloned().unwrap_or_default();
    let mut config = global.and_then(|global| global.get("Config")?.as_object().cloned()).unwrap_or_default();
    config.extend(service.into_iter().flat_map(|service| renamed(service, &INBOUND)));
    config.extend(object(&proxy, "Config"));
    if !config.is_empty() {
        config.sort_keys();
        proxy.insert("Config".to_owned(), Json::Object(config));
    }
    for field in ["MeshGateway", "Expose", "AccessLogs", "RateLimits", "TransparentProxy", "MutualTLSMode"] {
        let set = |fields: &Fields| fields.get(field).filter(|value| !is_empty(value)).cloned();
        let found = set(&proxy).or_else(|| set(service?)).or_else(|| set(global?));
        proxy.extend(found.map(|found| (field.to_owned(), found)));
    }
    // Extensions add up, so that a service cannot remove those of the whole mesh.
    let mut extensions: Vec<Json> = Vec::new();
    for fields in [global, service, Some(&proxy)].into_iter().flatten() {
        let own = fields.get("EnvoyExtensions").and_then(Json::as_array).into_iter().flatten();
        let new: Vec<Json> = own.filter(|extension| !extensions.contains(extension)).cloned().collect();
        extensions.extend(new);
    }
    if !extensions.is_empty() {
        proxy.insert("EnvoyExtensions".to_owned(), extensions.into());
    }
    if let Some(defaults) = service.and_then(|service| service.get("UpstreamConfig")) {
        for upstream in proxy.get_mut("Upstreams").and_then(Json::as_array_mut).into_iter().flatten() {
            merge_upstream(upstream, defaults);
        }
    }
    Json::Object(proxy)
}

fn merge_upstream(upstream: &mut Json, defaults: &Json) {
    let Some(upstream) = upstream.as_object_mut() else { return };
    let name = upstream.get("DestinationName").and_then(Json::as_str).unwrap_or_default().to_owned();
    let overrides = defaults.get("Overrides").and_then(Json::as_array).into_iter().flatten();
    let own = overrides.filter(|own| own["Name"].as_str().is_some_and(|own| crate::same_name(own, &name)));
    let peer = upstream.get("DestinationPeer").and_then(Json::as_str).unwrap_or_default();
    let own = own.filter(|own| own["Peer"].as_str().is_none_or(|own| own.is_empty() || own == peer));
    let mut config = Map::new();
    for fields in defaults.get("Defaults").into_iter().chain(own).filter_map(Json::as_object) {
        config.extend(renamed(fields, &OUTBOUND));
    }
    let own = object(upstream, "Config");
    // The upstream may spell a name in another way.
    config.retain(|name, _| crate::opaque::setting(upstream.get("Config").unwrap_or(&Json::Null), name).is_null());
    config.extend(own);
    if !config.is_empty() {
        upstream.insert("Config".to_owned(), Json::Object(config));
    }
}

/// Returns the `RequestHeaders` and `ResponseHeaders` of two splits that apply one after the other; null for none.
#[must_use]
pub fn merge_header_changes(first: &Json, second: &Json) -> Json {
    let mut merged = Json::Null;
    for (split, field) in [first, second].into_iter().flat_map(|it| [(it, "RequestHeaders"), (it, "ResponseHeaders")]) {
        for (way, headers) in split[field].as_object().into_iter().flatten() {
            match (&mut merged[field][way], headers.clone()) {
                (Json::Array(all), Json::Array(more)) => all.extend(more),
                (Json::Object(all), Json::Object(more)) => all.extend(more),
                (empty, headers) => *empty = headers,
            }
        }
    }
    merged
}

fn renamed<'a>(fields: &'a Fields, names: &'a [(&str, &str)]) -> impl Iterator<Item = (String, Json)> + 'a {
    let set = |name: &str| fields.get(name).filter(|value| !is_empty(value)).cloned();
    names.iter().filter_map(move |(name, new_name)| Some(((*new_name).to_owned(), set(name)?)))
}

fn object(fields: &Fields, name: &str) -> Fields {
    fields.get(name).and_then(Json::as_object).cloned().unwrap_or_default()
}

fn is_empty(value: &Json) -> bool {
    value.is_null() || *value == json!({}) || *value == json!([]) || *value == json!("") || *value == json!(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closest_setting_applies() {
        let proxy = json!({
            "Config": {"bind_port": 1},
            "Upstreams": [{"DestinationName": "db", "Config": {"connect_timeout_ms": 7}}, {"DestinationName": "api"}],
        });
        let service = json!({
            "Protocol": "http", "MaxInboundConnections": 9, "MeshGateway": {"Mode": "local"},
            "UpstreamConfig": {
                "Defaults": {"ConnectTimeoutMs": 5, "Limits": {"MaxConnections": 3}},
                "Overrides": [{"Name": "api", "ConnectTimeoutMs": 6}, {"Name": "api", "Peer": "east", "ConnectTimeoutMs": 8}],
            },
        });
        let global = json!({"Config": {"protocol": "tcp", "x": 1}, "MeshGateway": {"Mode": "remote"}});
        let merged = merge_central_config(&proxy, service.as_object(), global.as_object());
        let expected = json!({
            "Config": {"bind_port": 1, "max_inbound_connections": 9, "protocol": "http", "x": 1},
            "Upstreams": [
                {"DestinationName": "db", "Config": {"connect_timeout_ms": 7, "limits": {"MaxConnections": 3}}},
                {"DestinationName": "api", "Config": {"connect_timeout_ms": 6, "limits": {"MaxConnections": 3}}},
            ],
            "MeshGateway": {"Mode": "local"},
        });
        assert_eq!(merged, expected);
        assert_eq!(merge_central_config(&Json::Null, None, None), json!({}));
    }
}
