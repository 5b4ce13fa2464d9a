//! Fields of config entries by kind, in the order of responses.

use model::EntryKind;

use self::EntryField as Field;
use super::{entries_gateways as gateways, entries_policies as policies};

/// A field of a config entry.
#[derive(Clone, Copy, Debug)]
pub struct EntryField {
    /// Canonical name; users may write it in any case and with underscores.
    pub name: &'static str,
    /// Another name that users may write; empty for none.
    pub alias: &'static str,
    /// Type.
    pub shape: EntryShape,
    /// Condition for including it in responses.
    pub show: Show,
}

/// Condition for including a field in responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Show {
    /// Always; an unset one with the empty value of its type.
    Always,
    /// Always; an unset one as `null`.
    Nullable,
    /// If it is set, even to zero.
    Given,
    /// If it is not empty.
    Filled,
}

impl EntryField {
    /// Adds another name that users may write.
    pub(super) const fn or(self, alias: &'static str) -> Self {
        Self { alias, ..self }
    }

    /// Reports whether users mean this field by a name, given without underscores.
    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name) || (!self.alias.is_empty() && self.alias.eq_ignore_ascii_case(name))
    }
}

/// The type of a field.
#[derive(Clone, Copy, Debug)]
pub enum EntryShape {
    /// Text.
    Text,
    /// Text that is kept in small letters.
    SmallText,
    /// Text that is kept in capitals, in lists.
    CapitalTexts,
    /// A whole number.
    Int,
    /// A whole number of at least zero.
    Uint,
    /// A number of 32 bits.
    Float,
    /// A number of 64 bits.
    Double,
    /// One of these texts, or none.
    OneOf(&'static [&'static str]),
    /// The name of a namespace or partition: nothing but `default`, and not kept.
    Tenancy,
    /// `true` or `false`.
    Bool,
    /// A duration, given as text or as a number of nanoseconds and kept as text.
    Duration,
    /// A duration, given as text or as a number of nanoseconds and kept as the latter.
    Nanos,
    /// A list of texts.
    Texts,
    /// A list of whole numbers of at least zero.
    Uints,
    /// Texts by name.
    TextMap,
    /// Any values by name.
    Free,
    /// An object that is always there.
    Object(&'static [EntryField]),
    /// An object that may be absent, and may be there and empty.
    Maybe(&'static [EntryField]),
    /// A list of objects.
    List(&'static [EntryField]),
    /// Objects by name.
    ByName(&'static [EntryField]),
}

use EntryShape::{
    Bool, ByName, CapitalTexts, Duration, Float, Free, Int, List, Maybe, Nanos, Object, OneOf, SmallText, Tenancy,
    Text, TextMap, Texts, Uint, Uints,
};

/// Defines a field that responses always include.
pub(super) const fn always(name: &'static str, shape: EntryShape) -> Field {
    Field { name, alias: "", shape, show: Show::Always }
}

/// Defines a field that is `null` in responses if it is unset.
pub(super) const fn nullable(name: &'static str, shape: EntryShape) -> Field {
    Field { name, alias: "", shape, show: Show::Nullable }
}

/// Defines a field that responses include if it is set, even to zero.
pub(super) const fn given(name: &'static str, shape: EntryShape) -> Field {
    Field { name, alias: "", shape, show: Show::Given }
}

/// Defines a field that responses omit if it is empty.
pub(super) const fn field(name: &'static str, shape: EntryShape) -> Field {
    Field { name, alias: "", shape, show: Show::Filled }
}

/// Returns the fields of a kind, besides `Kind` and `Name`.
#[must_use]
pub fn entry_fields(kind: EntryKind) -> &'static [EntryField] {
    match kind {
        EntryKind::ApiGateway => &gateways::API,
        EntryKind::ControlPlaneRequestLimit => &policies::REQUEST_LIMIT,
        EntryKind::ExportedServices => &policies::EXPORTS,
        EntryKind::FileSystemCertificate => &gateways::FILE_CERTIFICATE,
        EntryKind::HttpRoute => &gateways::HTTP_ROUTE,
        EntryKind::InferenceGateway => &gateways::INFERENCE,
        EntryKind::IngressGateway => &gateways::INGRESS,
        EntryKind::InlineCertificate => &gateways::INLINE_CERTIFICATE,
        EntryKind::JwtProvider => &policies::JWT_PROVIDER,
        EntryKind::Mesh => &policies::MESH,
        EntryKind::ProxyDefaults => &PROXY_DEFAULTS,
        EntryKind::RateLimit => &policies::RATE_LIMIT,
        EntryKind::SamenessGroup => &policies::SAMENESS_GROUP,
        EntryKind::ServiceDefaults => &SERVICE_DEFAULTS,
        EntryKind::ServiceIntentions => &policies::INTENTIONS,
        EntryKind::ServiceResolver => &RESOLVER,
        EntryKind::ServiceRouter => &ROUTER,
        EntryKind::ServiceSplitter => &SPLITTER,
        EntryKind::TcpRoute => &gateways::TCP_ROUTE,
        EntryKind::TerminatingGateway => &gateways::TERMINATING,
    }
}

static SERVICE_DEFAULTS: [Field; 17] = [
    always("Protocol", SmallText),
    field("Mode", PROXY_MODE),
    always("TransparentProxy", Object(&TRANSPARENT_PROXY)),
    field("MutualTLSMode", MUTUAL_TLS_MODE),
    always("MeshGateway", Object(&MESH_GATEWAY)),
    always("Expose", Object(&EXPOSE)),
    field("ExternalSNI", Text),
    field("UpstreamConfig", Maybe(&UPSTREAM_CONFIG)),
    field("Destination", Maybe(&VIRTUAL_DESTINATION)),
    field("MaxInboundConnections", Int),
    field("LocalConnectTimeoutMs", Int),
    field("LocalRequestTimeoutMs", Int),
    field("BalanceInboundConnections", BALANCE),
    field("RateLimits", Maybe(&RATE_LIMITS)),
    field("EnvoyExtensions", List(&ENVOY_EXTENSION)),
    given("MaxRequestHeadersKB", Uint),
    field("Meta", TextMap),
];

static PROXY_DEFAULTS: [Field; 11] = [
    field("Mode", PROXY_MODE),
    always("TransparentProxy", Object(&TRANSPARENT_PROXY)),
    field("MutualTLSMode", MUTUAL_TLS_MODE),
    always("Config", Free),
    always("MeshGateway", Object(&MESH_GATEWAY)),
    always("Expose", Object(&EXPOSE)),
    always("AccessLogs", Object(&ACCESS_LOGS)),
    field("EnvoyExtensions", List(&ENVOY_EXTENSION)),
    field("FailoverPolicy", Maybe(&FAILOVER_POLICY)),
    field("PrioritizeByLocality", Maybe(&LOCALITY)),
    field("Meta", TextMap),
];

const PROXY_MODE: EntryShape = OneOf(&["transparent", "direct"]);
const MUTUAL_TLS_MODE: EntryShape = OneOf(&["strict", "permissive"]);
const BALANCE: EntryShape = OneOf(&["exact_balance"]);

static TRANSPARENT_PROXY: [Field; 2] = [field("OutboundListenerPort", Int), field("DialedDirectly", Bool)];

static MESH_GATEWAY: [Field; 1] = [field("Mode", Text)];

static EXPOSE: [Field; 2] = [field("Checks", Bool), field("Paths", List(&EXPOSED_PATH))];

static EXPOSED_PATH: [Field; 5] = [
    field("ListenerPort", Int),
    field("Path", Text),
    field("LocalPathPort", Int),
    field("Protocol", Text),
    always("ParsedFromCheck", Bool),
];

static ACCESS_LOGS: [Field; 6] = [
    field("Enabled", Bool),
    field("DisableListenerLogs", Bool),
    field("Type", OneOf(&["file", "stderr", "stdout"])),
    field("Path", Text),
    field("JSONFormat", Text),
    field("TextFormat", Text),
];

static ENVOY_EXTENSION: [Field; 5] = [
    always("Name", Text),
    always("Required", Bool),
    always("Arguments", Free),
    always("ConsulVersion", Text),
    always("EnvoyVersion", Text),
];

static UPSTREAM_CONFIG: [Field; 2] = [field("Overrides", List(&UPSTREAM)), field("Defaults", Maybe(&UPSTREAM))];

static UPSTREAM: [Field; 12] = [
    field("Name", Text),
    field("Partition", Tenancy),
    field("Namespace", Tenancy),
    field("Peer", Text),
    field("EnvoyListenerJSON", Text),
    field("EnvoyClusterJSON", Text),
    field("Protocol", SmallText),
    field("ConnectTimeoutMs", Int),
    field("Limits", Maybe(&LIMITS)),
    field("PassiveHealthCheck", Maybe(&PASSIVE_CHECK)),
    always("MeshGateway", Object(&MESH_GATEWAY)),
    field("BalanceOutboundConnections", BALANCE),
];

pub(super) static LIMITS: [Field; 4] = [
    nullable("MaxConnections", Int),
    nullable("MaxPendingRequests", Int),
    nullable("MaxConcurrentRequests", Int),
    field("PassiveHealthCheck", Maybe(&PASSIVE_CHECK)),
];

pub(super) static PASSIVE_CHECK: [Field; 8] = [
    field("Interval", Nanos),
    always("MaxFailures", Uint),
    given("EnforcingConsecutive5xx", Uint),
    given("EnforcingConsecutiveGatewayFailure", Uint),
    given("Consecutive5xx", Uint),
    given("ConsecutiveGatewayFailure", Uint),
    given("MaxEjectionPercent", Uint),
    given("BaseEjectionTime", Nanos),
];

static VIRTUAL_DESTINATION: [Field; 2] = [field("Addresses", Texts), field("Port", Int)];

static RATE_LIMITS: [Field; 1] = [always("InstanceLevel", Object(&INSTANCE_LIMITS))];

static INSTANCE_LIMITS: [Field; 3] =
    [always("RequestsPerSecond", Int), always("RequestsMaxBurst", Int), always("Routes", List(&ROUTE_LIMIT))];

static ROUTE_LIMIT: [Field; 5] = [
    always("PathExact", Text),
    always("PathPrefix", Text),
    always("PathRegex", Text),
    always("RequestsPerSecond", Int),
    always("RequestsMaxBurst", Int),
];

static RESOLVER: [Field; 9] = [
    field("ConnectTimeout", Duration),
    field("RequestTimeout", Duration),
    field("DefaultSubset", Text),
    field("Subsets", ByName(&SUBSET)),
    field("Redirect", Maybe(&REDIRECT)),
    field("Failover", ByName(&FAILOVER)),
    field("PrioritizeByLocality", Maybe(&LOCALITY)),
    field("LoadBalancer", Maybe(&LOAD_BALANCER)),
    field("Meta", TextMap),
];

static SUBSET: [Field; 2] = [field("Filter", Text), field("OnlyPassing", Bool)];

static REDIRECT: [Field; 7] = [
    field("Service", Text),
    field("ServiceSubset", Text),
    field("Namespace", Text),
    field("Partition", Tenancy),
    field("Datacenter", Text),
    field("Peer", Text),
    field("SamenessGroup", Text),
];

static FAILOVER: [Field; 7] = [
    field("Service", Text),
    field("ServiceSubset", Text),
    field("Namespace", Text),
    field("Datacenters", Texts),
    field("Targets", List(&FAILOVER_TARGET)),
    field("Policy", Maybe(&FAILOVER_POLICY)),
    field("SamenessGroup", Text),
];

static FAILOVER_TARGET: [Field; 6] = [
    field("Service", Text),
    field("ServiceSubset", Text),
    field("Partition", Tenancy),
    field("Namespace", Tenancy),
    field("Datacenter", Text),
    field("Peer", Text),
];

static FAILOVER_POLICY: [Field; 2] = [field("Mode", Text), field("Regions", Texts)];

static LOCALITY: [Field; 1] = [field("Mode", OneOf(&["none", "failover"]))];

static LOAD_BALANCER: [Field; 4] = [
    field("Policy", OneOf(&["random", "round_robin", "least_request", "ring_hash", "maglev"])),
    field("RingHashConfig", Maybe(&RING_HASH)),
    field("LeastRequestConfig", Maybe(&LEAST_REQUEST)),
    field("HashPolicies", List(&HASH_POLICY)),
];

static RING_HASH: [Field; 2] = [field("MinimumRingSize", Uint), field("MaximumRingSize", Uint)];

static LEAST_REQUEST: [Field; 1] = [field("ChoiceCount", Uint)];

static HASH_POLICY: [Field; 5] = [
    field("Field", OneOf(&["header", "cookie", "query_parameter"])),
    field("FieldValue", Text),
    field("CookieConfig", Maybe(&COOKIE)),
    field("SourceIP", Bool),
    field("Terminal", Bool),
];

static COOKIE: [Field; 3] = [field("Session", Bool), field("TTL", Nanos), field("Path", Text)];

static SPLITTER: [Field; 2] = [always("Splits", List(&SPLIT)), field("Meta", TextMap)];

static SPLIT: [Field; 7] = [
    always("Weight", Float),
    field("Service", Text),
    field("ServiceSubset", Text),
    field("Namespace", Text),
    field("Partition", Tenancy),
    field("RequestHeaders", Maybe(&HEADER_CHANGES)),
    field("ResponseHeaders", Maybe(&HEADER_CHANGES)),
];

pub(super) static HEADER_CHANGES: [Field; 3] = [field("Add", TextMap), field("Set", TextMap), field("Remove", Texts)];

static ROUTER: [Field; 2] = [always("Routes", List(&ROUTE)), field("Meta", TextMap)];

static ROUTE: [Field; 2] = [field("Match", Maybe(&MATCH)), field("Destination", Maybe(&DESTINATION))];

static MATCH: [Field; 1] = [field("HTTP", Maybe(&HTTP_MATCH))];

static HTTP_MATCH: [Field; 7] = [
    field("PathExact", Text),
    field("PathPrefix", Text),
    field("PathRegex", Text),
    field("CaseInsensitive", Bool),
    field("Header", List(&HEADER)),
    field("QueryParam", List(&QUERY_PARAM)),
    field("Methods", CapitalTexts),
];

static HEADER: [Field; 7] = [
    always("Name", Text),
    field("Present", Bool),
    field("Exact", Text),
    field("Prefix", Text),
    field("Suffix", Text),
    field("Regex", Text),
    field("Invert", Bool),
];

static QUERY_PARAM: [Field; 4] =
    [always("Name", Text), field("Present", Bool), field("Exact", Text), field("Regex", Text)];

static DESTINATION: [Field; 13] = [
    field("RequestTimeout", Duration),
    field("IdleTimeout", Duration),
    field("Service", Text),
    field("ServiceSubset", Text),
    field("Namespace", Text),
    field("Partition", Tenancy),
    field("PrefixRewrite", Text),
    field("NumRetries", Uint),
    field("RetryOnConnectFailure", Bool),
    field("RetryOnStatusCodes", Uints),
    field("RetryOn", Texts),
    field("RequestHeaders", Maybe(&HEADER_CHANGES)),
    field("ResponseHeaders", Maybe(&HEADER_CHANGES)),
];
