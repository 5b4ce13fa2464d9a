//! Protections in config entries that cannot be enforced.

use super::{Extension, ExtensionKind, invalid_override, is_set, list, refusal, unsupported};
use crate::{ConfigEntry, DEFAULT_NAMESPACE, EntryKind, Json};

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

/// Returns the error for an entry with a protection that is not enforced, such as a change of headers that Envoy rejects.
#[must_use]
pub fn entry_refusal(entry: &ConfigEntry) -> Option<String> {
    let fields = Json::Object(entry.fields.clone());
    let request_limits = "; use limits.request_limits in the configuration of the servers";
    let field = match entry.kind {
        EntryKind::ServiceIntentions => find(&fields, &["SamenessGroup"], is_set),
        EntryKind::ServiceDefaults | EntryKind::ProxyDefaults => {
            let upstreams = &fields["UpstreamConfig"];
            let mut upstreams = list(&upstreams["Overrides"]).iter().chain([&upstreams["Defaults"]]);
            let error = upstreams.find_map(|it| invalid_override(it, &["EnvoyListenerJSON", "EnvoyClusterJSON"]));
            return unsupported(&fields).or(error.map(|error| format!("UpstreamConfig.{error}")));
        }
        EntryKind::Mesh => return mesh_refusal(&fields),
        EntryKind::ControlPlaneRequestLimit => {
            return (fields["Mode"] == "enforcing").then(|| format!("Mode enforcing is not supported{request_limits}"));
        }
        EntryKind::RateLimit => {
            let is_limit = |rate: &Json| rate.as_f64().is_some_and(|rate| rate >= 0.0);
            let rate = find(&fields, &["ReadRate", "WriteRate"], is_limit);
            return rate.map(|field| format!("{field} is not supported{request_limits}"));
        }
        // The gateway would expose the service of that name in the default namespace.
        EntryKind::IngressGateway | EntryKind::TerminatingGateway => {
            find(&fields, &["Namespace"], |name| is_set(name) && name != DEFAULT_NAMESPACE)
        }
        // Gateways deny the traffic that needs an unsupported setting of these; see `entry_warning`.
        EntryKind::ApiGateway | EntryKind::HttpRoute | EntryKind::TcpRoute => None,
        EntryKind::JwtProvider => find(&fields, &["CaCertificateProviderInstance"], is_set),
        // Only proxies that cannot connect would use it.
        EntryKind::InferenceGateway => None,
        // Everything that protects in these is enforced.
        EntryKind::ExportedServices
        | EntryKind::FileSystemCertificate
        | EntryKind::InlineCertificate
        | EntryKind::SamenessGroup
        | EntryKind::ServiceResolver
        | EntryKind::ServiceRouter
        | EntryKind::ServiceSplitter => None,
    };
    field.map(|field| refusal(&field)).or_else(|| super::headers::refusal(&fields))
}

/// Returns the warning for an entry that is stored although a part of it is not supported.
#[must_use]
pub fn entry_warning(entry: &ConfigEntry) -> Option<String> {
    let (fields, ConfigEntry { kind, name, .. }) = (Json::Object(entry.fields.clone()), entry);
    let extension = Extension::all(&fields).find(|extension| extension.kind == ExtensionKind::Dispensable);
    let extension = extension.map(|extension| format!("{}, which has no effect", extension.field()));
    let denying = denying_field(entry)
        .map(|field| format!("{field}, which is not supported: the gateway denies the traffic that needs it"));
    let ignored = super::support::ignored(entry).map(|row| {
        let field = if row.path == "*" { "settings" } else { row.path };
        format!("{field} without effect: {}", row.note)
    });
    let all: Vec<String> = extension.into_iter().chain(denying).chain(ignored).collect();
    (!all.is_empty()).then(|| format!("the config entry {kind}/{name} has {}", all.join("; and ")))
}

/// Returns the field of an API gateway or route because of which the gateway denies traffic.
#[must_use]
pub fn denying_field(entry: &ConfigEntry) -> Option<String> {
    let names: &[&str] = match entry.kind {
        EntryKind::HttpRoute | EntryKind::TcpRoute => &["SDS", "ExtAuthz", "ExtProc"],
        EntryKind::ApiGateway => &["ExtAuthz"],
        _ => return None,
    };
    find(&Json::Object(entry.fields.clone()), names, is_set)
}

/// Returns the path of the first field with one of these names whose value is wanted.
fn find(value: &Json, names: &[&str], is_wanted: fn(&Json) -> bool) -> Option<String> {
    let below = |step: String, inner: &Json| {
        let rest = find(inner, names, is_wanted)?;
        Some(format!("{step}{}{rest}", if inner.is_array() { "" } else { "." }))
    };
    match value {
        Json::Array(items) => items.iter().enumerate().find_map(|(at, item)| below(format!("[{at}]"), item)),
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
fn mesh_refusal(fields: &Json) -> Option<String> {
    let normalization = "/HTTP/Incoming/RequestNormalization";
    let choices: [(String, &[&str]); 6] = [
        ("/TLS/Incoming/CipherSuites".to_owned(), &CIPHER_SUITES),
        ("/TLS/Outgoing/CipherSuites".to_owned(), &CIPHER_SUITES),
        ("/TLS/Incoming/ECDHCurves".to_owned(), &CURVES),
        ("/TLS/Outgoing/ECDHCurves".to_owned(), &CURVES),
        (format!("{normalization}/PathWithEscapedSlashesAction"), &SLASH_ACTIONS),
        (format!("{normalization}/HeadersWithUnderscoresAction"), &UNDERSCORE_ACTIONS),
    ];
    choices.iter().find_map(|(path, known)| {
        let given = fields.pointer(path)?;
        let mut values = list(given).iter().chain([given]).filter_map(Json::as_str);
        let unknown = values.find(|value| !known.contains(value))?;
        Some(format!("{}: {unknown:?} is not supported; use {}", path[1..].replace('/', "."), known.join(", ")))
    })
}
