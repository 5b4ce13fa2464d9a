//! Protections in config entries that cannot be enforced.

use std::collections::BTreeSet;

use super::{
    Extension, ExtensionKind, invalid_resource, is_resource, is_set, misrouted, refusal,
    unsupported,
};
use crate::entry::{
    EntryBody, GatewayTls, IngressListener, InstanceLimits, LimitMode, Mesh, ServiceDefaults,
};
use crate::valid::shown;
use crate::{ConfigEntry, DEFAULT_NAMESPACE, EntryKind, ExposedPath, Json, is_default};

/// TLS 1.2 cipher suites of Envoy.
const CIPHER_SUITES: [&str; 14] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
];
/// Key exchanges of Envoy.
const CURVES: [&str; 5] = ["X25519", "X25519MLKEM768", "P-256", "P-384", "P-521"];
/// Treatments of `%2F` in a path.
const SLASH_ACTIONS: [&str; 5] = [
    "IMPLEMENTATION_SPECIFIC_DEFAULT",
    "KEEP_UNCHANGED",
    "REJECT_REQUEST",
    "UNESCAPE_AND_REDIRECT",
    "UNESCAPE_AND_FORWARD",
];
/// Treatments of headers with underscores.
const UNDERSCORE_ACTIONS: [&str; 3] = ["ALLOW", "REJECT_REQUEST", "DROP_HEADER"];

/// Returns the error for an entry with a protection that is not enforced, such as a change of
/// headers that Envoy rejects.
#[must_use]
pub fn entry_refusal(entry: &ConfigEntry) -> Option<String> {
    let fields = Json::Object(entry.fields());
    let request_limits = "; use limits.request_limits in the configuration of the servers";
    let field = match &entry.body {
        EntryBody::ServiceIntentions(_) => find(&fields, &["SamenessGroup"], is_set),
        EntryBody::ServiceDefaults(defaults) => return defaults_refusal(defaults),
        EntryBody::ProxyDefaults(defaults) => {
            return unsupported(&defaults.config, &defaults.envoy_extensions)
                .or_else(|| exposed_refusal(&defaults.expose.paths));
        }
        EntryBody::Mesh(mesh) => return mesh_refusal(mesh),
        EntryBody::ControlPlaneRequestLimit(limit) => {
            let is_enforcing = limit.mode == LimitMode::Enforcing;
            return is_enforcing
                .then(|| format!("Mode enforcing is not supported{request_limits}"));
        }
        EntryBody::RateLimit(_) => {
            let is_limit = |rate: &Json| rate.as_f64().is_some_and(|rate| rate >= 0.0);
            let rate = find(&fields, &["ReadRate", "WriteRate"], is_limit);
            return rate.map(|field| format!("{field} is not supported{request_limits}"));
        }
        EntryBody::ServiceResolver(_) if is_set(&fields["Redirect"]["SamenessGroup"]) => {
            return Some(misrouted("Redirect.SamenessGroup"));
        }
        // The calls would reach the service of that name in the default namespace.
        EntryBody::IngressGateway(_)
        | EntryBody::TerminatingGateway(_)
        | EntryBody::ServiceResolver(_)
        | EntryBody::ServiceRouter(_)
        | EntryBody::ServiceSplitter(_) => {
            let is_other =
                |name: &Json| name.is_string() && is_set(name) && name != DEFAULT_NAMESPACE;
            if let Some(field) = find(&fields, &["Namespace"], is_other) {
                return Some(misrouted(&field));
            }
            None
        }
        // Gateways deny the traffic that needs an unsupported setting of these; see
        // `entry_warning`.
        EntryBody::ApiGateway(_) | EntryBody::HttpRoute(_) | EntryBody::TcpRoute(_) => None,
        EntryBody::JwtProvider(_) => find(&fields, &["CaCertificateProviderInstance"], is_set),
        // Only proxies that cannot connect would use it.
        EntryBody::InferenceGateway(_) => None,
        // Everything that protects in these is enforced.
        EntryBody::ExportedServices(_)
        | EntryBody::FileSystemCertificate(_)
        | EntryBody::InlineCertificate(_)
        | EntryBody::SamenessGroup(_) => None,
    };
    let refused = field.map(|field| refusal(&field)).or_else(|| super::headers::refusal(&fields));
    refused.or_else(|| cipher_refusal(&fields))
}

/// Returns the error for a cipher suite of a gateway that Envoy rejects.
fn cipher_refusal(fields: &Json) -> Option<String> {
    let is_unknown = |suites: &Json| {
        let mut names = suites.as_array().into_iter().flatten().filter_map(Json::as_str);
        names.any(|name| !CIPHER_SUITES.contains(&name))
    };
    let field = find(fields, &["CipherSuites"], is_unknown)?;
    Some(format!("{field} has an unsupported name; use {}", CIPHER_SUITES.join(", ")))
}

/// Returns the error for a protection that has no effect because another field is missing.
#[must_use]
pub fn incomplete_protection(entry: &ConfigEntry) -> Option<String> {
    match &entry.body {
        EntryBody::ServiceDefaults(defaults) => {
            rate_refusal(&defaults.rate_limits.as_ref()?.instance_level)
        }
        EntryBody::TerminatingGateway(gateway) => {
            let mut services = gateway.services.iter();
            let plain = services.find(|it| !it.sni.is_empty() && it.ca_file.is_empty())?;
            Some(format!("Service {:?} has an SNI but would not use TLS; set CAFile", plain.name))
        }
        EntryBody::IngressGateway(gateway) => {
            let is_on = |tls: &GatewayTls| tls.enabled || tls.sds.is_some();
            let has_tls = |listener: &IngressListener| {
                listener.tls.iter().chain([&gateway.tls]).any(is_on)
                    || listener.services.iter().flat_map(|it| &it.tls).any(|tls| tls.sds.is_some())
            };
            let mut plain = gateway.listeners.iter().filter(|listener| !has_tls(listener));
            let is_unused = plain.any(|listener| listener.tls.iter().any(|tls| !is_default(tls)))
                || (!is_default(&gateway.tls)
                    && !is_on(&gateway.tls)
                    && !gateway.listeners.iter().any(has_tls));
            let text =
                "TLS has versions or cipher suites but would not be used; set Enabled or SDS";
            is_unused.then(|| text.to_owned())
        }
        _ => None,
    }
}

/// Returns the error for exposed paths that Envoy rejects.
fn exposed_refusal(paths: &[ExposedPath]) -> Option<String> {
    let mut ports = BTreeSet::new();
    let mut all = paths.iter().map(|path| path.listener_port);
    let port = all.find(|port| !(0..=65_535).contains(port) || !ports.insert(*port))?;
    Some(format!("Expose.Paths: each needs its own ListenerPort up to 65535, unlike {port}"))
}

/// Returns the error for a rate limit that would limit nothing.
fn rate_refusal(limits: &InstanceLimits) -> Option<String> {
    let is_lost = limits.requests_per_second < 0
        || (limits.requests_per_second == 0 && limits.requests_max_burst != 0)
        || limits.routes.iter().any(|it| it.requests_per_second <= 0 && !is_default(it));
    is_lost.then(|| "RateLimits: RequestsPerSecond must be above 0".to_owned())
}

/// Returns the warning for an entry that is stored although a part of it is not supported, or does
/// not protect all that it matches.
#[must_use]
pub fn entry_warning(entry: &ConfigEntry) -> Option<String> {
    let kind = entry.kind();
    let name = &entry.name;
    let extensions = entry.envoy_extensions();
    let extension =
        Extension::all(extensions).find(|extension| extension.kind == ExtensionKind::Dispensable);
    let extension =
        extension.map(|extension| format!("{}, which has no effect", extension.field()));
    let denying = denying_field(entry).map(|field| {
        format!("{field}, which is not supported: the gateway denies the traffic that needs it")
    });
    let ignored = super::support::ignored(entry).map(|row| {
        let field = if row.path == "*" { "settings" } else { row.path };
        format!("{field} without effect: {}", row.note)
    });
    let destination = entry.get::<ServiceDefaults>().and_then(|it| it.destination.as_ref());
    let unserved = destination.and_then(|it| it.parsed().find_map(Result::err)).map(|address| {
        let remedy = "use a Port, and hosts that differ in more than dots and dashes";
        format!("the Destination {:?} without effect: {remedy}", shown(address))
    });
    let all: Vec<String> =
        extension.into_iter().chain(denying).chain(unserved).chain(ignored).collect();
    (!all.is_empty()).then(|| format!("the config entry {kind}/{name} has {}", all.join("; and ")))
}

/// Returns the field of an API gateway or route because of which the gateway denies traffic.
#[must_use]
pub fn denying_field(entry: &ConfigEntry) -> Option<String> {
    let names: &[&str] = match entry.kind() {
        EntryKind::HttpRoute | EntryKind::TcpRoute => &["SDS", "ExtAuthz", "ExtProc"],
        EntryKind::ApiGateway => &["ExtAuthz"],
        _ => return None,
    };
    find(&Json::Object(entry.fields()), names, is_set)
}

/// Returns the path of the first field with one of these names whose value is wanted.
fn find(value: &Json, names: &[&str], is_wanted: fn(&Json) -> bool) -> Option<String> {
    let below = |step: String, inner: &Json| {
        let rest = find(inner, names, is_wanted)?;
        Some(format!("{step}{}{rest}", if inner.is_array() { "" } else { "." }))
    };
    match value {
        Json::Array(items) => {
            items.iter().enumerate().find_map(|(at, item)| below(format!("[{at}]"), item))
        }
        Json::Object(fields) => fields.iter().find_map(|(name, inner)| match name.as_str() {
            // Users choose the keys of these.
            "Meta" | "LegacyMeta" | "Add" | "Set" => None,
            known if names.contains(&known) && is_wanted(inner) => Some(name.clone()),
            _ => below(name.clone(), inner),
        }),
        _ => None,
    }
}

/// Returns the error for a value that proxies would reject.
fn mesh_refusal(mesh: &Mesh) -> Option<String> {
    let incoming = mesh.incoming_tls();
    let outgoing = mesh.outgoing_tls();
    let normalization = mesh.normalization();
    let given = |action: String| Vec::from_iter(Some(action).filter(|action| !action.is_empty()));
    let slashes = normalization.path_with_escaped_slashes_action;
    let underscores = normalization.headers_with_underscores_action;
    let choices: [(&str, Vec<String>, &[&str]); 6] = [
        ("TLS.Incoming.CipherSuites", incoming.cipher_suites, &CIPHER_SUITES),
        ("TLS.Outgoing.CipherSuites", outgoing.cipher_suites, &CIPHER_SUITES),
        ("TLS.Incoming.ECDHCurves", incoming.ecdh_curves, &CURVES),
        ("TLS.Outgoing.ECDHCurves", outgoing.ecdh_curves, &CURVES),
        (
            "HTTP.Incoming.RequestNormalization.PathWithEscapedSlashesAction",
            given(slashes),
            &SLASH_ACTIONS,
        ),
        (
            "HTTP.Incoming.RequestNormalization.HeadersWithUnderscoresAction",
            given(underscores),
            &UNDERSCORE_ACTIONS,
        ),
    ];
    choices.iter().find_map(|(path, values, known)| {
        let unknown = values.iter().find(|value| !known.contains(&value.as_str()))?;
        Some(format!("{path}: {unknown:?} is not supported; use {}", known.join(", ")))
    })
}

fn defaults_refusal(defaults: &ServiceDefaults) -> Option<String> {
    let upstreams =
        defaults.upstream_config.iter().flat_map(|it| it.overrides.iter().chain(&it.defaults));
    let mut resources = upstreams.flat_map(|it| {
        [
            ("EnvoyListenerJSON", &it.envoy_listener_json),
            ("EnvoyClusterJSON", &it.envoy_cluster_json),
        ]
    });
    let invalid = resources.find(|(_, text)| !text.is_empty() && !is_resource(text));
    let invalid = invalid.map(|(field, _)| format!("UpstreamConfig.{}", invalid_resource(field)));
    unsupported(&Json::Null, &defaults.envoy_extensions)
        .or(invalid)
        .or_else(|| exposed_refusal(&defaults.expose.paths))
}
