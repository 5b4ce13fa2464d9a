//! The fields of config entries about the whole mesh, other clusters, tokens and limits.

use super::entries::EntryField as Field;
use super::entries::EntryShape::{
    Bool, CapitalTexts, Double, Int, List, Maybe, Nanos, Object, OneOf, Tenancy, Text, TextMap, Texts,
};
use super::entries::{always, field, nullable};
use super::entries_gateways::{JWT_REQUIREMENT, TLS_VERSION};

pub(super) static MESH: [Field; 7] = [
    always("TransparentProxy", Object(&TRANSPARENT_PROXY)),
    field("AllowEnablingPermissiveMutualTLS", Bool),
    field("ValidateClusters", Bool),
    field("TLS", Maybe(&MESH_TLS)),
    field("HTTP", Maybe(&MESH_HTTP)),
    field("Peering", Maybe(&PEERING)),
    field("Meta", TextMap),
];

static TRANSPARENT_PROXY: [Field; 1] = [always("MeshDestinationsOnly", Bool)];

static MESH_TLS: [Field; 2] = [field("Incoming", Maybe(&DIRECTIONAL_TLS)), field("Outgoing", Maybe(&DIRECTIONAL_TLS))];

static DIRECTIONAL_TLS: [Field; 4] = [
    field("TLSMinVersion", TLS_VERSION),
    field("TLSMaxVersion", TLS_VERSION),
    field("CipherSuites", Texts),
    field("ECDHCurves", Texts),
];

static MESH_HTTP: [Field; 2] =
    [always("SanitizeXForwardedClientCert", Bool), field("Incoming", Maybe(&DIRECTIONAL_HTTP))];

static DIRECTIONAL_HTTP: [Field; 1] = [field("RequestNormalization", Maybe(&NORMALIZATION))];

static NORMALIZATION: [Field; 4] = [
    field("InsecureDisablePathNormalization", Bool),
    field("MergeSlashes", Bool),
    field("PathWithEscapedSlashesAction", Text),
    field("HeadersWithUnderscoresAction", Text),
];

static PEERING: [Field; 1] = [field("PeerThroughMeshGateways", Bool)];

pub(super) static EXPORTS: [Field; 2] = [field("Services", List(&EXPORTED)), field("Meta", TextMap)];

static EXPORTED: [Field; 3] = [always("Name", Text), field("Namespace", Tenancy), field("Consumers", List(&CONSUMER))];

static CONSUMER: [Field; 3] =
    [field("Partition", Tenancy), field("Peer", Text).or("PeerName"), field("SamenessGroup", Text)];

pub(super) static INTENTIONS: [Field; 3] =
    [always("Sources", List(&SOURCE)), field("JWT", Maybe(&JWT_REQUIREMENT)), field("Meta", TextMap)];

static SOURCE: [Field; 15] = [
    always("Name", Text),
    field("Peer", Text),
    field("Partition", Tenancy),
    field("Namespace", Tenancy),
    field("SamenessGroup", Text),
    field("Action", Text),
    field("Permissions", List(&PERMISSION)),
    field("DryRun", Bool),
    always("Precedence", Int),
    always("Type", Text),
    field("Description", Text),
    field("LegacyID", Text),
    field("LegacyMeta", TextMap),
    field("LegacyCreateTime", Text),
    field("LegacyUpdateTime", Text),
];

static PERMISSION: [Field; 3] =
    [always("Action", Text), field("HTTP", Maybe(&HTTP_PERMISSION)), field("JWT", Maybe(&JWT_REQUIREMENT))];

static HTTP_PERMISSION: [Field; 5] = [
    field("PathExact", Text),
    field("PathPrefix", Text),
    field("PathRegex", Text),
    field("Header", List(&HEADER_PERMISSION)),
    field("Methods", CapitalTexts),
];

static HEADER_PERMISSION: [Field; 9] = [
    always("Name", Text),
    field("Present", Bool),
    field("Exact", Text),
    field("Prefix", Text),
    field("Suffix", Text),
    field("Contains", Text),
    field("Regex", Text),
    field("Invert", Bool),
    field("IgnoreCase", Bool),
];

pub(super) static SAMENESS_GROUP: [Field; 4] = [
    field("DefaultForFailover", Bool),
    field("IncludeLocal", Bool),
    always("Members", List(&MEMBER)),
    field("Meta", TextMap),
];

static MEMBER: [Field; 2] = [field("Partition", Text), field("Peer", Text)];

pub(super) static JWT_PROVIDER: [Field; 8] = [
    field("JSONWebKeySet", Maybe(&KEY_SET)),
    field("Issuer", Text),
    field("Audiences", Texts),
    field("Locations", List(&LOCATION)),
    field("Forwarding", Maybe(&FORWARDING)),
    field("ClockSkewSeconds", Int),
    field("CacheConfig", Maybe(&CACHE)),
    field("Meta", TextMap),
];

static KEY_SET: [Field; 2] = [field("Local", Maybe(&LOCAL_KEYS)), field("Remote", Maybe(&REMOTE_KEYS))];

static LOCAL_KEYS: [Field; 2] = [field("JWKS", Text), field("Filename", Text)];

static REMOTE_KEYS: [Field; 7] = [
    field("URI", Text),
    field("RequestTimeoutMs", Int),
    field("CacheDuration", Nanos),
    field("FetchAsynchronously", Bool),
    field("UseSNI", Bool),
    field("RetryPolicy", Maybe(&RETRY_POLICY)),
    field("JWKSCluster", Maybe(&KEYS_CLUSTER)),
];

static RETRY_POLICY: [Field; 2] = [field("NumRetries", Int), field("RetryPolicyBackOff", Maybe(&BACK_OFF))];

static BACK_OFF: [Field; 2] = [field("BaseInterval", Nanos), field("MaxInterval", Nanos)];

static KEYS_CLUSTER: [Field; 3] = [
    field("DiscoveryType", OneOf(&["STRICT_DNS", "STATIC", "LOGICAL_DNS", "EDS", "ORIGINAL_DST"])),
    field("TLSCertificates", Maybe(&KEYS_TLS)),
    field("ConnectTimeout", Nanos),
];

static KEYS_TLS: [Field; 2] =
    [field("CaCertificateProviderInstance", Maybe(&PROVIDER_INSTANCE)), field("TrustedCA", Maybe(&TRUSTED_CA))];

static PROVIDER_INSTANCE: [Field; 2] = [field("InstanceName", Text), field("CertificateName", Text)];

static TRUSTED_CA: [Field; 4] = [
    field("Filename", Text),
    field("EnvironmentVariable", Text),
    field("InlineString", Text),
    field("InlineBytes", Text),
];

static LOCATION: [Field; 3] = [
    field("Header", Maybe(&HEADER_LOCATION)),
    field("QueryParam", Maybe(&NAMED_LOCATION)),
    field("Cookie", Maybe(&NAMED_LOCATION)),
];

static HEADER_LOCATION: [Field; 3] = [field("Name", Text), field("ValuePrefix", Text), field("Forward", Bool)];

static NAMED_LOCATION: [Field; 1] = [field("Name", Text)];

static FORWARDING: [Field; 2] = [field("HeaderName", Text), field("PadForwardPayloadHeader", Bool)];

static CACHE: [Field; 1] = [field("Size", Int)];

pub(super) static REQUEST_LIMIT: [Field; 27] = [
    always("Mode", OneOf(&["permissive", "enforcing", "disabled"])),
    field("Meta", TextMap),
    always("ReadRate", Double),
    always("WriteRate", Double),
    rates("ACL"),
    rates("Catalog"),
    rates("ConfigEntry"),
    rates("ConnectCA"),
    rates("Coordinate"),
    rates("DiscoveryChain"),
    rates("ServerDiscovery"),
    rates("Health"),
    rates("Intention"),
    rates("KV"),
    rates("Tenancy"),
    rates("PreparedQuery"),
    rates("Session"),
    rates("Txn"),
    rates("AutoConfig"),
    rates("FederationState"),
    rates("Internal"),
    rates("PeerStream"),
    rates("Peering"),
    rates("DataPlane"),
    rates("DNS"),
    rates("Subscribe"),
    rates("Resource"),
];

const fn rates(category: &'static str) -> Field {
    field(category, Maybe(&RATES))
}

static RATES: [Field; 2] = [always("ReadRate", Double), always("WriteRate", Double)];

pub(super) static RATE_LIMIT: [Field; 2] = [field("config", Maybe(&GLOBAL_LIMIT)), field("Meta", TextMap)];

static GLOBAL_LIMIT: [Field; 4] = [
    nullable("ReadRate", Double),
    nullable("WriteRate", Double),
    always("priority", Bool),
    always("excludeEndpoints", Texts),
];
