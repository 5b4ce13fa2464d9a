//! The fields of config entries of gateways, their routes and certificates.

use super::entries::EntryField as Field;
use super::entries::EntryShape::{
    Bool, Free, Int, List, Maybe, Nanos, Object, OneOf, SmallText, Tenancy, Text, TextMap, Texts, Uint, Uints,
};
use super::entries::{EntryShape, HEADER_CHANGES, LIMITS, PASSIVE_CHECK, always, field, given};

pub(super) static INGRESS: [Field; 4] = [
    always("TLS", Object(&GATEWAY_TLS)),
    always("Listeners", List(&INGRESS_LISTENER)),
    field("Meta", TextMap),
    field("Defaults", Maybe(&INGRESS_DEFAULTS)),
];

static GATEWAY_TLS: [Field; 5] = [
    always("Enabled", Bool),
    field("SDS", Maybe(&SDS)),
    field("TLSMinVersion", TLS_VERSION),
    field("TLSMaxVersion", TLS_VERSION),
    field("CipherSuites", Texts),
];

pub(super) const TLS_VERSION: EntryShape = OneOf(&["TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"]);

static SDS: [Field; 2] = [field("ClusterName", Text), field("CertResource", Text)];

static SERVICE_TLS: [Field; 1] = [field("SDS", Maybe(&SDS))];

static INGRESS_DEFAULTS: [Field; 4] = [
    always("MaxConnections", Uint),
    always("MaxPendingRequests", Uint),
    always("MaxConcurrentRequests", Uint),
    field("PassiveHealthCheck", Maybe(&PASSIVE_CHECK)),
];

static INGRESS_LISTENER: [Field; 4] = [
    always("Port", Int),
    always("Protocol", SmallText),
    always("Services", List(&INGRESS_SERVICE)),
    field("TLS", Maybe(&GATEWAY_TLS)),
];

static INGRESS_SERVICE: [Field; 12] = [
    always("Name", Text),
    always("Hosts", Texts),
    field("Namespace", Text),
    field("Partition", Tenancy),
    field("TLS", Maybe(&SERVICE_TLS)),
    field("RequestHeaders", Maybe(&HEADER_CHANGES)),
    field("ResponseHeaders", Maybe(&HEADER_CHANGES)),
    field("MaxConnections", Uint),
    field("MaxPendingRequests", Uint),
    field("MaxConcurrentRequests", Uint),
    field("PassiveHealthCheck", Maybe(&PASSIVE_CHECK)),
    field("Meta", TextMap),
];

pub(super) static TERMINATING: [Field; 3] = [
    always("Services", List(&LINKED_SERVICE)),
    field("CredentialInjection", Maybe(&CREDENTIAL_INJECTION)),
    field("Meta", TextMap),
];

static CREDENTIAL_INJECTION: [Field; 2] = [field("UDSPath", Text), field("MessageTimeout", Text)];

static LINKED_SERVICE: [Field; 8] = [
    field("DisableAutoHostRewrite", Bool),
    field("Namespace", Text),
    field("Name", Text),
    field("CAFile", Text),
    field("CertFile", Text),
    field("KeyFile", Text),
    field("SNI", Text),
    field("Credential", Maybe(&CREDENTIAL)),
];

static CREDENTIAL: [Field; 2] = [field("Mode", Text), field("BindingID", Text)];

pub(super) static API: [Field; 6] = [
    always("TLS", Object(&GATEWAY_TLS)),
    field("Meta", TextMap),
    always("Listeners", List(&API_LISTENER)),
    field("Defaults", Maybe(&LIMITS)),
    field("ExtAuthz", Maybe(&EXT_AUTHZ)),
    always("Status", Object(&STATUS)),
];

static API_LISTENER: [Field; 8] = [
    always("Name", Text),
    always("Hostname", Text),
    always("Port", Int),
    always("Protocol", OneOf(&["http", "http2", "grpc", "tcp"])),
    always("TLS", Object(&API_TLS)),
    field("Override", Maybe(&API_POLICY)),
    field("Default", Maybe(&API_POLICY)),
    given("MaxRequestHeadersKB", Uint),
];

static API_TLS: [Field; 5] = [
    always("Certificates", List(&REFERENCE)),
    field("SDS", Maybe(&SDS)),
    field("MaxVersion", TLS_VERSION).or("TLSMaxVersion"),
    field("MinVersion", TLS_VERSION).or("TLSMinVersion"),
    field("CipherSuites", Texts),
];

static API_POLICY: [Field; 1] = [field("JWT", Maybe(&JWT_REQUIREMENT))];

/// Required issuers and claims of the JWT in a request.
pub(super) static JWT_REQUIREMENT: [Field; 1] = [field("Providers", List(&JWT_REQUIRED_PROVIDER))];

static JWT_REQUIRED_PROVIDER: [Field; 2] = [field("Name", Text), field("VerifyClaims", List(&JWT_CLAIM))];

static JWT_CLAIM: [Field; 2] = [field("Path", Texts), field("Value", Text)];

static EXT_AUTHZ: [Field; 1] = [always("Enabled", Bool)];

static REFERENCE: [Field; 5] = [
    always("Kind", Text),
    always("Name", Text),
    always("SectionName", Text),
    field("Partition", Tenancy),
    field("Namespace", Tenancy),
];

static STATUS: [Field; 1] = [always("Conditions", List(&CONDITION))];

static CONDITION: [Field; 6] = [
    always("Type", Text),
    always("Status", Text),
    always("Reason", Text),
    always("Message", Text),
    always("Resource", Maybe(&REFERENCE)),
    always("LastTransitionTime", Text),
];

pub(super) static HTTP_ROUTE: [Field; 5] = [
    always("Parents", List(&REFERENCE)),
    always("Rules", List(&HTTP_RULE)),
    always("Hostnames", Texts),
    field("Meta", TextMap),
    always("Status", Object(&STATUS)),
];

static HTTP_RULE: [Field; 4] = [
    always("Filters", Object(&FILTERS)),
    always("ResponseFilters", Object(&RESPONSE_FILTERS)),
    always("Matches", List(&HTTP_MATCH)),
    always("Services", List(&HTTP_SERVICE)),
];

static FILTERS: [Field; 7] = [
    always("Headers", List(&HEADER_FILTER)),
    always("URLRewrite", Maybe(&URL_REWRITE)),
    always("RetryFilter", Maybe(&RETRY)),
    always("TimeoutFilter", Maybe(&TIMEOUT)),
    always("JWT", Maybe(&JWT_REQUIREMENT)),
    always("ExtProc", List(&EXT_PROC)),
    always("ExtAuthz", Maybe(&EXT_AUTHZ)),
];

static RESPONSE_FILTERS: [Field; 1] = [always("Headers", List(&HEADER_FILTER))];

static HEADER_FILTER: [Field; 3] = [always("Add", TextMap), always("Remove", Texts), always("Set", TextMap)];

static URL_REWRITE: [Field; 1] = [always("Path", Text)];

static RETRY: [Field; 4] = [
    always("NumRetries", Uint),
    always("RetryOn", Texts),
    always("RetryOnStatusCodes", Uints),
    always("RetryOnConnectFailure", Bool),
];

static TIMEOUT: [Field; 2] = [always("RequestTimeout", Nanos), always("IdleTimeout", Nanos)];

static EXT_PROC: [Field; 3] =
    [field("StatPrefix", Text), field("Mode", Text), field("Overrides", Maybe(&EXT_PROC_OVERRIDES))];

static EXT_PROC_OVERRIDES: [Field; 2] =
    [field("Processing", Maybe(&PROCESSING)), field("GRPCInitialMetadata", List(&METADATA))];

static METADATA: [Field; 2] = [field("Key", Text), field("Value", Text)];

static PROCESSING: [Field; 2] = [field("Request", Maybe(&DIRECTION)), field("Response", Maybe(&DIRECTION))];

static DIRECTION: [Field; 4] =
    [field("HeadersMode", Text), field("BodyMode", Text), field("TrailersMode", Text), field("MaxBodyBytes", Int)];

static HTTP_MATCH: [Field; 4] = [
    always("Headers", List(&MATCHED_HEADER)),
    always("Method", Text),
    always("Path", Object(&MATCHED_PATH)),
    always("Query", List(&MATCHED_QUERY)),
];

static MATCHED_HEADER: [Field; 4] = [
    always("Match", OneOf(&["exact", "prefix", "present", "regex", "suffix"])),
    always("Name", Text),
    always("Value", Text),
    field("Invert", Bool),
];

static MATCHED_PATH: [Field; 2] = [always("Match", OneOf(&["exact", "prefix", "regex"])), always("Value", Text)];

static MATCHED_QUERY: [Field; 3] =
    [always("Match", OneOf(&["exact", "present", "regex"])), always("Name", Text), always("Value", Text)];

static HTTP_SERVICE: [Field; 8] = [
    always("Name", Text),
    always("Weight", Int),
    always("Filters", Object(&FILTERS)),
    always("ResponseFilters", Object(&RESPONSE_FILTERS)),
    field("TLS", Maybe(&SERVICE_TLS)),
    field("Limits", Maybe(&LIMITS)),
    field("Partition", Tenancy),
    field("Namespace", Tenancy),
];

pub(super) static TCP_ROUTE: [Field; 4] = [
    always("Parents", List(&REFERENCE)),
    always("Services", List(&TCP_SERVICE)),
    field("Meta", TextMap),
    always("Status", Object(&STATUS)),
];

static TCP_SERVICE: [Field; 5] = [
    always("Name", Text),
    field("TLS", Maybe(&SERVICE_TLS)),
    field("Limits", Maybe(&LIMITS)),
    field("Partition", Tenancy),
    field("Namespace", Tenancy),
];

pub(super) static INLINE_CERTIFICATE: [Field; 3] =
    [always("Certificate", Text), always("PrivateKey", Text), field("Meta", TextMap)];

pub(super) static FILE_CERTIFICATE: [Field; 3] =
    [field("Certificate", Text), field("PrivateKey", Text), field("Meta", TextMap)];

pub(super) static INFERENCE: [Field; 6] = [
    always("Processor", Object(&PROCESSOR)),
    field("Failover", Maybe(&INFERENCE_FAILOVER)),
    field("RequestTimeout", Text),
    field("PII", Maybe(&PII)),
    field("Observability", Free),
    field("Meta", TextMap),
];

static PROCESSOR: [Field; 2] = [field("FailureMode", Text), field("BodyModelRouting", Bool)];

static INFERENCE_FAILOVER: [Field; 3] = [field("RetryOn", Texts), field("MaxTiers", Int), field("PerTryTimeout", Text)];

static PII: [Field; 5] = [
    field("Scope", OneOf(&["request", "response", "both"])),
    field("DefaultAction", Text),
    field("StreamHoldbackBytes", Int),
    field("Mask", Maybe(&MASK)),
    field("Detectors", List(&DETECTOR)),
];

static MASK: [Field; 2] = [field("Char", Text), field("KeepLast", Int)];

static DETECTOR: [Field; 3] = [field("Name", Text), field("Regex", Text), field("Action", Text)];
