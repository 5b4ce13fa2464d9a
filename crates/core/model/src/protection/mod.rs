//! Settings of the service mesh that protect a service: their loss would grant access, weaken
//! encryption or remove a limit.
//!
//! Each is enforced, or else refused when it is written. Entries that were restored or replicated
//! have not passed that check, so proxies also deny the traffic that such a setting concerns.

pub mod authorization;
mod destinations;
mod entry;
mod extension;
mod headers;
pub mod patches;
pub mod support;
pub mod wasm;

pub use crate::opaque::{decode, decode_valid, is_set, limit, setting, unknown_keys};
pub use destinations::Destinations;
pub use entry::{denying_field, entry_refusal, entry_warning, incomplete_protection};
pub use extension::{Direction, Extension, ExtensionKind, UpstreamName};
pub use headers::{has_lone_percent, header_format};

use crate::entry::{Mesh, RequestNormalization};
use crate::opaque::{number, pairs, spellings};
use crate::{
    DEFAULT_NAMESPACE, EnvoyExtension, Json, MergedProxy, NodeService, ProxySettings, ServiceKind,
    Upstream,
};
use wasm::WasmProtocol;

/// Keys of a proxy's `Config` that replace the listener for callers or the cluster of the service.
const INBOUND_OVERRIDES: [&str; 2] = ["envoy_public_listener_json", "envoy_local_cluster_json"];
/// Keys of an upstream's `Config` that replace its listener or cluster.
const UPSTREAM_OVERRIDES: [&str; 2] = ["envoy_listener_json", "envoy_cluster_json"];
/// Keys of a proxy's `Config` with a limit.
const INBOUND_LIMITS: [&str; 2] = ["max_inbound_connections", "max_request_headers_kb"];
/// Default limit of Envoy for the headers of a request, in kilobytes.
const HEADERS_KB_DEFAULT: u64 = 60;

/// Returns the first of these keys that is set in an opaque configuration.
fn first_set(config: &Json, names: &[&str]) -> Option<String> {
    names.iter().find(|name| spellings(config, name).any(is_set)).map(|name| (*name).to_owned())
}

fn refusal(field: &str) -> String {
    format!(
        "{field} is not supported, and ignoring it could grant access or remove a limit; remove it"
    )
}

fn misrouted(field: &str) -> String {
    format!("{field} is not supported, so calls would reach another service or port; remove it")
}

impl NodeService {
    /// Returns the errors in the settings of a proxy or gateway, including those that no proxy can
    /// enforce. `has_sidecar` is true if the service defines a sidecar.
    #[must_use]
    pub fn mesh_problems(&self, has_sidecar: bool) -> Vec<String> {
        self.settings_problems(has_sidecar).into_iter().chain(proxy_refusal(&self.proxy)).collect()
    }
}

/// Returns the error for the settings of a proxy (`Proxy` of a registration) if no proxy can
/// enforce them.
#[must_use]
pub fn proxy_refusal(settings: &ProxySettings) -> Option<String> {
    let of_upstreams = || {
        let error = settings.upstreams.iter().find_map(|it| {
            invalid_override(&it.config, &UPSTREAM_OVERRIDES)
                .or_else(|| misspelled(&it.config, &[&UPSTREAM_OVERRIDES, &["limits"]]))
                .or_else(|| upstream_limit_refusal(&it.config))
        })?;
        Some(format!("Upstreams.Config.{error}"))
    };
    let error = unsupported(&settings.config, &settings.envoy_extensions).or_else(of_upstreams);
    Some(format!("Proxy.{}", error.or_else(|| lost_destinations(settings).next().map(misrouted))?))
}

/// Returns the fields that name a port or a namespace, which no proxy can select.
pub fn lost_destinations(settings: &ProxySettings) -> impl Iterator<Item = &'static str> {
    let upstreams = || settings.upstreams.iter();
    let has_namespace =
        |it: &Upstream| !matches!(it.destination_namespace.as_str(), "" | DEFAULT_NAMESPACE);
    let fields = [
        ("Upstreams.DestinationNamespace", upstreams().any(has_namespace)),
        ("Upstreams.DestinationPort", upstreams().any(|it| !it.destination_port.is_empty())),
        ("LocalServicePorts", !settings.local_service_ports.is_empty()),
    ];
    fields.into_iter().filter_map(|(field, is_given)| is_given.then_some(field))
}

/// Returns the error for a listener or cluster in Envoy's JSON that is not one.
fn invalid_override(config: &Json, names: &[&str]) -> Option<String> {
    let is_valid = |value: &Json| !is_set(value) || value.as_str().is_some_and(is_resource);
    names
        .iter()
        .find(|name| !spellings(config, name).all(is_valid))
        .map(|name| invalid_resource(name))
}

/// Returns the error for a key that resembles one of these names. Other unknown keys are allowed,
/// because they may be meant for another proxy.
fn misspelled(config: &Json, names: &[&[&str]]) -> Option<String> {
    let names = names.concat();
    unknown_keys(config, &names.iter().copied().collect()).into_iter().find_map(|key| {
        let meant = lenient::closest(&key, names.iter().copied())?;
        Some(format!("{key} is unknown and would have no effect; did you mean {meant}?"))
    })
}

/// Returns the error for `limits` of an upstream with an unknown key or a value that is no number.
fn upstream_limit_refusal(config: &Json) -> Option<String> {
    let known = ["max_connections", "max_pending_requests", "max_concurrent_requests"];
    let of_pair = |(key, value): (&String, &Json)| {
        if !is_set(value) || lenient::same_name(key, "passive_health_check") {
            None
        } else if !known.iter().any(|name| lenient::same_name(name, key)) {
            Some(format!("limits.{key} is not a limit; use {}", known.join(", ")))
        } else {
            number(value).is_none().then(|| format!("limits.{key} must be a number"))
        }
    };
    spellings(config, "limits").filter(|limits| is_set(limits)).find_map(|limits| {
        match pairs(limits).next() {
            Some(_) => pairs(limits).find_map(of_pair),
            None => Some(format!("limits must be an object with {}", known.join(", "))),
        }
    })
}

/// Returns the first limit in a proxy's `Config` whose value is no number.
fn invalid_limit(config: &Json) -> Option<&'static str> {
    let is_invalid = |value: &Json| is_set(value) && number(value).is_none();
    INBOUND_LIMITS.into_iter().find(|name| spellings(config, name).any(is_invalid))
}

/// Returns whether a text is a JSON object with a name.
fn is_resource(text: &str) -> bool {
    serde_json::from_str::<Json>(text)
        .is_ok_and(|resource| resource.get("name").is_some_and(Json::is_string))
}

fn invalid_resource(field: &str) -> String {
    format!("{field} is invalid; it must be a text with a JSON object that has a name")
}

/// Returns the error for the first field that no proxy can enforce, of a registration's `Proxy` or
/// of an entry with defaults for it.
fn unsupported(config: &Json, extensions: &[EnvoyExtension]) -> Option<String> {
    let misplaced = first_set(config, &UPSTREAM_OVERRIDES).map(|key| refusal(&key));
    let own = misplaced.or_else(|| invalid_override(config, &INBOUND_OVERRIDES));
    let own = own.or_else(|| invalid_limit(config).map(|name| format!("{name} must be a number")));
    let own = own.or_else(|| {
        misspelled(
            config,
            &[
                &INBOUND_OVERRIDES,
                &INBOUND_LIMITS,
                &["bind_address", "envoy_gateway_allowed_addresses"],
            ],
        )
    });
    let extension =
        Extension::all(extensions).find(|extension| extension.kind == ExtensionKind::Unsupported);
    own.map(|error| format!("Config.{error}"))
        .or(extension.map(|extension| refusal(&extension.field())))
}

/// A program that proxies traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// Envoy, which filters the requests of HTTP services.
    Envoy,
    /// The built-in proxy or the node proxy, which see only connections.
    BuiltIn,
}

/// A proxy with its settings.
#[derive(Clone, Copy, Debug)]
pub struct Enforcer<'a> {
    /// The program.
    pub program: Program,
    /// Kind of the proxy's service, such as `connect-proxy`.
    pub kind: ServiceKind,
    /// `Proxy` of its registration, merged with central configuration.
    pub settings: &'a MergedProxy,
    /// The `mesh` entry.
    pub mesh: &'a Mesh,
}

impl Enforcer<'_> {
    /// Returns the extensions for traffic in a direction.
    pub fn extensions(&self, direction: Direction) -> impl Iterator<Item = Extension> {
        Extension::all(&self.settings.proxy.envoy_extensions)
            .filter(move |extension| extension.applies(self.kind, direction))
    }

    /// Returns the setting because of which all callers must be denied; `None` if everything is
    /// enforced.
    #[must_use]
    pub fn blocks_callers(&self, is_http: bool) -> Option<String> {
        let config = &self.settings.proxy.config;
        let limits_headers =
            limit(config, "max_request_headers_kb").is_some_and(|limit| limit < HEADERS_KB_DEFAULT);
        let misses_requests = is_http && self.program == Program::BuiltIn;
        let others = [
            (self.settings.rate_limits.is_set() && (misses_requests || !is_http), "RateLimits"),
            (misses_requests && limits_headers, "MaxRequestHeadersKB"),
            (misses_requests && self.restricts_requests(), "HTTP of the mesh entry"),
        ];
        first_set(config, &INBOUND_OVERRIDES)
            .filter(|_| !self.is_envoy_sidecar())
            .or_else(|| invalid_limit(config).map(|name| format!("the value of {name}")))
            .or_else(|| self.lost_extension(Direction::Inbound, is_http))
            .or_else(|| {
                others.into_iter().find(|(applies, _)| *applies).map(|(_, field)| field.to_owned())
            })
    }

    /// Returns the setting because of which an upstream with this `Config` must not be called.
    #[must_use]
    pub fn blocks_upstream(&self, config: &Json, is_http: bool) -> Option<String> {
        first_set(config, &UPSTREAM_OVERRIDES)
            .filter(|_| !self.is_envoy_sidecar())
            .or_else(|| first_set(&self.settings.proxy.config, &UPSTREAM_OVERRIDES))
            .or_else(|| self.lost_extension(Direction::Outbound, is_http))
    }

    fn is_envoy_sidecar(&self) -> bool {
        self.program == Program::Envoy && self.kind == ServiceKind::ConnectProxy
    }

    /// Returns whether the `mesh` entry removes headers from requests or rejects requests.
    fn restricts_requests(&self) -> bool {
        let RequestNormalization {
            // These proxies never normalize paths.
            insecure_disable_path_normalization: _,
            merge_slashes,
            path_with_escaped_slashes_action: slashes,
            headers_with_underscores_action: underscores,
        } = self.mesh.normalization();
        self.mesh.hides_client_certificates()
            || merge_slashes
            || !matches!(underscores.as_str(), "" | "ALLOW")
            || !matches!(
                slashes.as_str(),
                "" | "IMPLEMENTATION_SPECIFIC_DEFAULT" | "KEEP_UNCHANGED"
            )
    }

    fn lost_extension(&self, direction: Direction, is_http: bool) -> Option<String> {
        let protocol = if is_http { WasmProtocol::Http } else { WasmProtocol::Tcp };
        let own_plugin = ExtensionKind::Wasm(protocol);
        let is_lost = |extension: &Extension| match (extension.kind, is_http) {
            (ExtensionKind::Unsupported, _) => true,
            (ExtensionKind::Dispensable, _) => false,
            (ExtensionKind::HttpAuthorization, false) => true,
            (ExtensionKind::HttpAuthorization | ExtensionKind::GrpcAuthorization, _) => {
                self.program == Program::BuiltIn
            }
            (ExtensionKind::Lua | ExtensionKind::RateLimit, true) => {
                self.program == Program::BuiltIn
            }
            // They filter requests, and this protocol has none.
            (ExtensionKind::Lua | ExtensionKind::RateLimit, false) => extension.is_required,
            (kind, _) if kind == own_plugin => self.program == Program::BuiltIn,
            // Another protocol must not avoid a required plugin, unless it has one itself.
            (ExtensionKind::Wasm(_), _) => {
                extension.is_required
                    && !self.extensions(direction).any(|it| it.kind == own_plugin && it.is_required)
            }
            (ExtensionKind::PropertyOverride, _) => {
                extension.is_required && self.program == Program::BuiltIn
            }
        };
        self.extensions(direction).find(is_lost).map(|extension| extension.field())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn misspelled_and_malformed_limits_are_refused() {
        let upstream = |config: Json| json!({"Upstreams": [{"Config": config}]});
        for (settings, reason) in [
            (json!({"Config": {"max_inbound_connection": 1}}), "mean max_inbound_connections"),
            (json!({"Config": {"MaxRequestHeaderKB": 1}}), "mean max_request_headers_kb"),
            (json!({"Config": {"bind_adress": "::1"}}), "mean bind_address"),
            (upstream(json!({"limit": {"max_connections": 1}})), "mean limits"),
            (upstream(json!({"limits": {"max_connections": "1x"}})), "must be a number"),
            (upstream(json!({"limits": 5})), "must be an object"),
        ] {
            let refusal = proxy_refusal(&decode(&settings).unwrap()).unwrap_or_default();
            assert!(refusal.contains(reason), "{settings}: {refusal}");
        }
        let mut valid = upstream(json!({"Limits": [{"MaxConnections": "5"}], "own": 1}));
        valid["Config"] = json!({"BindAddress": "::1", "bind_port": 1, "envoy_tracing_json": "{}"});
        assert_eq!(proxy_refusal(&decode(&valid).unwrap()), None);
    }

    #[test]
    fn what_a_proxy_cannot_enforce_blocks_its_traffic() {
        let extension = |name: &str, is_required: bool, arguments: Json| json!({"EnvoyExtensions": [{"Name": name, "Required": is_required, "Arguments": arguments}]});
        let lua = json!({"Listener": "inbound", "Script": "x"});
        let authorization =
            |way: &str| json!({"Config": [{way: {"Target": {"URI": "localhost:9191"}}}]});
        let wasm = |protocol: &str| {
            let plugin = json!({"VmConfig": {"Code": {"Local": {"Filename": "/a.wasm"}}}});
            json!({"Protocol": protocol, "ListenerType": "inbound", "PluginConfig": plugin})
        };
        let required =
            |it| json!({"Name": "builtin/wasm", "Required": true, "Arguments": wasm(it)});
        let filter = json!({"ResourceType": "cluster", "TrafficDirection": "inbound"});
        let patches =
            json!({"Patches": [{"ResourceFilter": filter, "Op": "remove", "Path": "/a"}]});
        // Envoy with HTTP and with TCP, then the built-in proxy with both.
        for (settings, expected) in [
            (
                json!({"Config": {"envoy_public_listener_json": "", "EnvoyPublicListenerJSON": "{}"}}),
                [false, false, true, true],
            ),
            (
                json!({"RateLimits": {"InstanceLevel": {"RequestsPerSecond": 1}}}),
                [false, true, true, true],
            ),
            (
                extension("builtin/ext-authz", false, authorization("GrpcService")),
                [false, false, true, true],
            ),
            (
                extension("builtin/ext-authz", false, authorization("HttpService")),
                [false, true, true, true],
            ),
            (
                json!({"RateLimits": {"InstanceLevel": {"RequestsPerSecond": 0, "Routes": null}}}),
                [false; 4],
            ),
            (json!({"Config": {"max_request_headers_kb": "8"}}), [false, false, true, false]),
            (extension("builtin/ext-authz", false, Json::Null), [true; 4]),
            (extension("builtin/otel-access-logging", false, Json::Null), [false; 4]),
            (extension("builtin/otel-access-logging", true, Json::Null), [true; 4]),
            (extension("builtin/lua", false, lua.clone()), [false, false, true, false]),
            (extension("builtin/lua", true, lua), [false, true, true, true]),
            (
                extension("builtin/lua", true, json!({"Listener": "outbound", "Script": "x"})),
                [false; 4],
            ),
            (extension("builtin/lua", false, json!({"Listener": "in", "Script": "x"})), [true; 4]),
            (extension("builtin/lua", false, json!({"Skript": "x"})), [true; 4]),
            (extension("builtin/wasm", false, wasm("http")), [false, false, true, false]),
            (extension("builtin/wasm", true, wasm("http")), [false, true, true, true]),
            (extension("builtin/wasm", false, wasm("tcp")), [false, false, false, true]),
            (extension("builtin/wasm", false, wasm("udp")), [true; 4]),
            (
                json!({"EnvoyExtensions": [required("http"), required("tcp")]}),
                [false, false, true, true],
            ),
            (extension("builtin/property-override", false, patches.clone()), [false; 4]),
            (extension("builtin/property-override", true, patches), [false, false, true, true]),
        ] {
            let blocks = |(program, is_http)| {
                let proxy = decode(&settings).unwrap();
                let service = decode(&settings).unwrap();
                let settings = &crate::merge_central_config(
                    &proxy,
                    &service,
                    &crate::entry::ProxyDefaults::default(),
                );
                let enforcer = Enforcer {
                    program,
                    kind: ServiceKind::ConnectProxy,
                    settings,
                    mesh: &Mesh::default(),
                };
                enforcer.blocks_callers(is_http).is_some()
            };
            let cases = [
                (Program::Envoy, true),
                (Program::Envoy, false),
                (Program::BuiltIn, true),
                (Program::BuiltIn, false),
            ];
            assert_eq!(cases.map(blocks), expected, "{settings}");
        }
    }
}
