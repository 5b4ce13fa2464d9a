//! Fields of config entries that do not work. Writes warn about the ignored ones, and
//! `docs/reference/mesh-support.md` lists all.

use super::is_set;
use crate::{ConfigEntry, DEFAULT_NAMESPACE, EntryKind, Json};

use EntryKind::{
    ApiGateway, ControlPlaneRequestLimit, HttpRoute, InferenceGateway, IngressGateway, JwtProvider,
    Mesh, ProxyDefaults, RateLimit, SamenessGroup, ServiceDefaults, ServiceIntentions,
    ServiceResolver, ServiceRouter, ServiceSplitter, TcpRoute, TerminatingGateway,
};
use Handling::{Denied, Ignored, Refused};

/// Handling of a field that does not work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    /// The write fails.
    Refused,
    /// The write succeeds with a warning, and the gateway refuses the traffic that needs the field.
    Denied,
    /// The write succeeds with a warning.
    Ignored,
}

/// A field that does not work, with all fields below it.
#[derive(Clone, Copy, Debug)]
pub struct Unsupported {
    /// Kind of the entry.
    pub kind: EntryKind,
    /// Names from the top of the entry, separated by dots. Lists have no step, and `*` is any name.
    pub path: &'static str,
    /// Handling.
    pub handling: Handling,
    /// Consequence or alternative.
    pub note: &'static str,
}

const fn row(
    kind: EntryKind,
    path: &'static str,
    handling: Handling,
    note: &'static str,
) -> Unsupported {
    Unsupported { kind, path, handling, note }
}

const NAMESPACE: &str = "there is only the namespace default";
const REQUEST_LIMITS: &str = "use limits.request_limits in the configuration of the servers";
const ALL_VERSIONS: &str = "the extension applies to all versions";
const OWN_FIELD: &str = "use PassiveHealthCheck beside Limits";
const EXPOSE_CHECKS: &str = "set Expose.Checks in the registration of the proxy";
const IN_ORDER: &str = "targets are tried in their order";
const NO_CREDENTIAL: &str = "the gateway adds no credential";
const EXT_AUTHZ: &str = "use the extension builtin/ext-authz";
const EXT_PROC: &str = "requests get the status 501";
const ROUTE_SDS: &str = "set TLS.SDS in the listener";

/// All fields that do not work. The first row that covers a field applies.
pub static UNSUPPORTED: &[Unsupported] = &[
    row(ApiGateway, "ExtAuthz", Denied, EXT_AUTHZ),
    row(
        ControlPlaneRequestLimit,
        "Mode",
        Refused,
        "only enforcing is refused; the other modes have no effect",
    ),
    row(ControlPlaneRequestLimit, "*", Ignored, REQUEST_LIMITS),
    row(HttpRoute, "Rules.Filters.ExtAuthz", Denied, EXT_AUTHZ),
    row(HttpRoute, "Rules.Filters.ExtProc", Denied, EXT_PROC),
    row(HttpRoute, "Rules.Services.Filters.ExtAuthz", Denied, EXT_AUTHZ),
    row(HttpRoute, "Rules.Services.Filters.ExtProc", Denied, EXT_PROC),
    row(HttpRoute, "Rules.Services.TLS", Denied, ROUTE_SDS),
    row(InferenceGateway, "*", Ignored, "no proxy can be an inference gateway"),
    row(IngressGateway, "Listeners.Services.Namespace", Refused, NAMESPACE),
    row(
        JwtProvider,
        "JSONWebKeySet.Remote.JWKSCluster.TLSCertificates.CaCertificateProviderInstance",
        Refused,
        "use TrustedCA",
    ),
    row(Mesh, "Peering", Ignored, "the servers of peers connect directly"),
    row(Mesh, "ValidateClusters", Ignored, "routes are sent when their clusters are ready"),
    row(ProxyDefaults, "EnvoyExtensions.ConsulVersion", Ignored, ALL_VERSIONS),
    row(ProxyDefaults, "EnvoyExtensions.EnvoyVersion", Ignored, ALL_VERSIONS),
    row(ProxyDefaults, "Expose.Checks", Ignored, EXPOSE_CHECKS),
    row(ProxyDefaults, "FailoverPolicy", Ignored, IN_ORDER),
    row(RateLimit, "config.ReadRate", Refused, REQUEST_LIMITS),
    row(RateLimit, "config.WriteRate", Refused, REQUEST_LIMITS),
    row(RateLimit, "config", Ignored, REQUEST_LIMITS),
    row(SamenessGroup, "DefaultForFailover", Ignored, "name the group in Failover of a resolver"),
    row(ServiceDefaults, "EnvoyExtensions.ConsulVersion", Ignored, ALL_VERSIONS),
    row(ServiceDefaults, "EnvoyExtensions.EnvoyVersion", Ignored, ALL_VERSIONS),
    row(ServiceDefaults, "Expose.Checks", Ignored, EXPOSE_CHECKS),
    row(ServiceDefaults, "UpstreamConfig.Defaults.Limits.PassiveHealthCheck", Ignored, OWN_FIELD),
    row(ServiceDefaults, "UpstreamConfig.Overrides.Limits.PassiveHealthCheck", Ignored, OWN_FIELD),
    row(ServiceIntentions, "Sources.SamenessGroup", Refused, "name each peer"),
    row(ServiceResolver, "Failover.*.Namespace", Refused, NAMESPACE),
    row(ServiceResolver, "Failover.*.Policy", Ignored, IN_ORDER),
    row(ServiceResolver, "Redirect.Namespace", Refused, NAMESPACE),
    row(ServiceResolver, "Redirect.SamenessGroup", Refused, "use Failover"),
    row(ServiceRouter, "Routes.Destination.Namespace", Refused, NAMESPACE),
    row(ServiceSplitter, "Splits.Namespace", Refused, NAMESPACE),
    row(TcpRoute, "Services.TLS", Denied, ROUTE_SDS),
    row(TerminatingGateway, "CredentialInjection", Ignored, NO_CREDENTIAL),
    row(TerminatingGateway, "Services.Credential", Ignored, NO_CREDENTIAL),
    row(TerminatingGateway, "Services.Namespace", Refused, NAMESPACE),
];

impl Unsupported {
    /// Returns whether it is about the field with this path.
    #[must_use]
    pub fn covers(&self, kind: EntryKind, path: &str) -> bool {
        let mut steps = path.split('.');
        self.kind == kind
            && self
                .path
                .split('.')
                .all(|own| steps.next().is_some_and(|step| own == "*" || own == step))
    }
}

/// Returns the ignored fields that are set in an entry.
pub(super) fn ignored(entry: &ConfigEntry) -> impl Iterator<Item = &'static Unsupported> {
    let mut fields = entry.fields();
    fields.shift_remove("Meta");
    let kind = entry.kind();
    let fields = Json::Object(fields);
    let rows = UNSUPPORTED.iter().filter(move |row| row.kind == kind && row.handling == Ignored);
    rows.filter(move |row| has(&fields, &row.path.split('.').collect::<Vec<_>>()))
}

fn has(value: &Json, path: &[&str]) -> bool {
    match (value, path) {
        (value, []) => is_set(value) && value != DEFAULT_NAMESPACE,
        (Json::Array(items), _) => items.iter().any(|item| has(item, path)),
        (Json::Object(fields), ["*", rest @ ..]) => fields.values().any(|field| has(field, rest)),
        (value, [name, rest @ ..]) => has(&value[name], rest),
    }
}
