//! Types of the fields in Consul's records.
//!
//! Consul decodes a record into fixed types. It ignores an unknown field, but a known field of
//! another type crashes the server. The same name has different types in different places, so each
//! field is described where it occurs.
//!
//! The types are those of Consul 1.16.4, and the tests compare them with its snapshots. The fields
//! of later versions follow their API. A version marks when a field began to have an effect; if
//! that is not known, it is the next tested version.

use model::EntryKind;

use Type::{
    Any, Bytes, Duration, Flag, Float, Float32, Int, List, Map, Record, Settings, Skipped, Text,
    Time, Uint, Uint32,
};

/// Major and minor version of Consul.
pub type ConsulVersion = (u32, u32);

/// Oldest version of Consul whose format is known.
pub const OLDEST_CONSUL: ConsulVersion = (1, 8);

/// Type of a value in a record, with its form in JSON if that differs.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the other variants are the types of Go with these names")]
pub enum Type {
    Flag,
    Int,
    Uint,
    Uint32,
    Float,
    Float32,
    Text,
    /// Base64 in JSON.
    Bytes,
    /// Nanoseconds. JSON can also have text such as `10s`.
    Duration,
    /// Go's binary format; RFC 3339 in JSON.
    Time,
    /// Content that users choose.
    Any,
    /// A map of [`Any`], in which Consul only finds these keys in this spelling.
    Settings(&'static str),
    /// A value that Consul derives or never uses.
    Skipped,
    List(&'static Self),
    Map(&'static Self),
    Record(&'static [Fields]),
}

/// Fields of a record that have the same type.
pub struct Fields {
    /// Names, separated by spaces.
    names: &'static str,
    pub(super) kind: Type,
    /// First version that applies them.
    pub(super) since: ConsulVersion,
}

/// Returns the fields with these names, which are separated by spaces.
#[must_use]
pub const fn of(kind: Type, names: &'static str) -> Fields {
    Fields { names, kind, since: OLDEST_CONSUL }
}

impl Fields {
    const fn since(self, major: u32, minor: u32) -> Self {
        Self { since: (major, minor), ..self }
    }

    /// Returns the description of a field of a record.
    pub(super) fn find(record: &'static [Self], name: &str) -> Option<&'static Self> {
        record.iter().find(|fields| fields.names.split_ascii_whitespace().any(|own| own == name))
    }
}

impl Type {
    /// Returns the type of a field; `None` unless this is a record with that field.
    #[must_use]
    pub fn field(self, name: &str) -> Option<Self> {
        let Record(record) = self else { return None };
        Fields::find(record, name).map(|fields| fields.kind)
    }
}

const TEXTS: Type = List(&Text);
const TEXT_MAP: Type = Map(&Text);
const INDEXES: Fields = of(Uint, "CreateIndex ModifyIndex");

/// A node, alone or with one of its services or checks.
pub(super) const REGISTRATION: Type = Record(&[
    of(Text, "ID Node Address Datacenter"),
    of(TEXT_MAP, "TaggedAddresses NodeMeta"),
    of(LOCALITY, "Locality"),
    of(SERVICE, "Service"),
    of(CHECK, "Check"),
    INDEXES,
]);

/// Region and zone of a node or an instance.
pub const LOCALITY: Type = Record(&[of(Text, "Region Zone")]);

/// Service instance.
pub const SERVICE: Type = Record(&[
    of(Text, "Kind ID Service Address"),
    of(Text, "SocketPath").since(1, 10),
    of(TEXTS, "Tags"),
    of(Map(&Record(&[of(Text, "Address"), of(Int, "Port")])), "TaggedAddresses"),
    of(TEXT_MAP, "Meta"),
    of(Int, "Port"),
    of(List(&Record(&[of(Text, "Name"), of(Int, "Port"), of(Flag, "Default")])), "Ports")
        .since(1, 22),
    of(Record(&[of(Int, "Passing Warning")]), "Weights"),
    of(Flag, "EnableTagOverride"),
    of(LOCALITY, "Locality"),
    of(PROXY, "Proxy"),
    of(Record(&[of(Flag, "Native"), of(Skipped, "SidecarService")]), "Connect"),
    INDEXES,
]);

const PROXY: Type = Record(&[
    of(Text, "DestinationServiceName DestinationServiceID LocalServiceAddress"),
    of(Text, "LocalServiceSocketPath Mode").since(1, 10),
    of(Int, "LocalServicePort"),
    of(Map(&Any), "Config"),
    of(List(&UPSTREAM), "Upstreams"),
    MESH_GATEWAY,
    EXPOSE,
    TRANSPARENT_PROXY,
    ACCESS_LOGS,
    EXTENSIONS,
]);

const UPSTREAM: Type = Record(&[
    of(Text, "DestinationType DestinationNamespace DestinationName Datacenter LocalBindAddress"),
    of(Text, "LocalBindSocketPath LocalBindSocketMode").since(1, 10),
    of(Text, "DestinationPeer").since(1, 13),
    of(Int, "LocalBindPort"),
    of(Map(&Any), "Config"),
    of(Flag, "CentrallyConfigured"),
    MESH_GATEWAY,
]);

const MESH_GATEWAY: Fields = of(Record(&[of(Text, "Mode")]), "MeshGateway");
const EXPOSE: Fields =
    of(Record(&[of(Flag, "Checks"), of(List(&EXPOSED_PATH), "Paths")]), "Expose");
const EXPOSED_PATH: Type = Record(&[
    of(Int, "ListenerPort LocalPathPort"),
    of(Text, "Path Protocol"),
    of(Flag, "ParsedFromCheck"),
]);
const TRANSPARENT_PROXY: Fields =
    of(Record(&[of(Int, "OutboundListenerPort"), of(Flag, "DialedDirectly")]), "TransparentProxy")
        .since(1, 10);
const ACCESS_LOGS: Fields = of(
    Record(&[of(Flag, "Enabled DisableListenerLogs"), of(Text, "Type Path JSONFormat TextFormat")]),
    "AccessLogs",
)
.since(1, 15);
const EXTENSIONS: Fields = of(List(&EXTENSION), "EnvoyExtensions").since(1, 15);
const EXTENSION: Type = Record(&[
    of(Text, "Name ConsulVersion EnvoyVersion"),
    of(Flag, "Required"),
    of(Map(&Any), "Arguments"),
]);

/// The catalog only describes a check, so a version that lacks one of these fields loses nothing.
pub const CHECK: Type = Record(&[
    of(Text, "Node CheckID Name Status Notes Output ServiceID ServiceName Type Interval Timeout"),
    of(TEXTS, "ServiceTags"),
    of(Int, "ExposedPort"),
    of(CHECK_DEFINITION, "Definition"),
    INDEXES,
]);

/// Definition of a check.
pub const CHECK_DEFINITION: Type = Record(&[
    of(Text, "HTTP TLSServerName Method Body TCP UDP H2PING GRPC OSService"),
    of(Text, "DockerContainerID Shell AliasNode AliasService"),
    of(Text, "SessionName").since(1, 21),
    of(Flag, "TLSSkipVerify DisableRedirects TCPUseTLS H2PingUseTLS GRPCUseTLS"),
    of(Map(&TEXTS), "Header"),
    of(Duration, "Interval Timeout DeregisterCriticalServiceAfter TTL"),
    of(Uint, "OutputMaxSize"),
    of(TEXTS, "ScriptArgs"),
]);

pub(super) const COORDINATES: Type = List(&Record(&[
    of(Text, "Node Segment"),
    of(Record(&[of(List(&Float), "Vec"), of(Float, "Error Adjustment Height")]), "Coord"),
]));

/// Session.
pub const SESSION: Type = Record(&[
    of(Text, "ID Name Node Behavior TTL"),
    of(Duration, "LockDelay"),
    of(TEXTS, "NodeChecks Checks"),
    of(List(&Record(&[of(Text, "ID Namespace")])), "ServiceChecks"),
    INDEXES,
]);

/// Prepared query.
pub const QUERY: Type = Record(&[
    of(Text, "ID Name Session Token"),
    of(Record(&[of(Text, "Type Regexp"), of(Flag, "RemoveEmptyTags")]), "Template"),
    of(SERVICE_QUERY, "Service"),
    of(Record(&[of(Text, "TTL")]), "DNS"),
    INDEXES,
]);

const SERVICE_QUERY: Type = Record(&[
    of(Text, "Service Near"),
    of(Text, "Peer").since(1, 14),
    of(Text, "SamenessGroup").since(1, 16),
    of(QUERY_FAILOVER, "Failover"),
    of(Flag, "OnlyPassing Connect"),
    of(TEXTS, "IgnoreCheckIDs Tags"),
    of(TEXT_MAP, "NodeMeta ServiceMeta"),
]);

const QUERY_FAILOVER: Type = Record(&[
    of(Int, "NearestN"),
    of(TEXTS, "Datacenters"),
    of(List(&Record(&[of(Text, "Peer Datacenter")])), "Targets").since(1, 14),
]);

pub(super) const AUTOPILOT: Type = Record(&[
    of(Flag, "CleanupDeadServers DisableUpgradeMigration"),
    of(Duration, "LastContactThreshold ServerStabilizationTime"),
    of(Uint, "MaxTrailingLogs MinQuorum"),
    of(Text, "RedundancyZoneTag UpgradeVersionTag"),
    INDEXES,
]);

/// ACL token.
pub const TOKEN: Type = Record(&[
    of(Text, "AccessorID SecretID Name Description AuthMethod Rules"),
    of(LINKS, "Policies Roles"),
    of(Flag, "Local"),
    of(Time, "CreateTime ExpirationTime"),
    SERVICE_IDENTITIES,
    NODE_IDENTITIES,
    TEMPLATED_POLICIES,
    ACL_HASH,
    INDEXES,
]);

/// ACL policy.
pub const POLICY: Type =
    Record(&[of(Text, "ID Name Description Rules"), of(TEXTS, "Datacenters"), ACL_HASH, INDEXES]);

/// ACL role.
pub const ROLE: Type = Record(&[
    of(Text, "ID Name Description"),
    of(LINKS, "Policies"),
    SERVICE_IDENTITIES,
    NODE_IDENTITIES,
    TEMPLATED_POLICIES,
    ACL_HASH,
    INDEXES,
]);

/// Binding rule of an auth method.
pub const BINDING_RULE: Type = Record(&[
    of(Text, "ID Description AuthMethod Selector BindType BindName"),
    of(NAMED, "BindVars").since(1, 17),
    INDEXES,
]);

/// Auth method.
pub const AUTH_METHOD: Type = Record(&[
    of(Text, "Name Type DisplayName Description TokenLocality TokenNameFormat"),
    of(Duration, "MaxTokenTTL"),
    of(Settings(AUTH_METHOD_KEYS), "Config"),
    INDEXES,
]);

const AUTH_METHOD_KEYS: &str = "BoundAudiences BoundIssuer CACert ClaimMappings ClockSkewLeeway \
    ExpirationLeeway Host JWKSCACert JWKSURL JWTSupportedAlgs JWTValidationPubKeys \
    ListClaimMappings NotBeforeLeeway OIDCDiscoveryCACert OIDCDiscoveryURL ServiceAccountJWT";

const NAMED: Type = Record(&[of(Text, "Name")]);
const LINKS: Type = List(&Record(&[of(Text, "ID Name")]));
const ACL_HASH: Fields = of(Bytes, "Hash");
const SERVICE_IDENTITIES: Fields =
    of(List(&Record(&[of(Text, "ServiceName"), of(TEXTS, "Datacenters")])), "ServiceIdentities");
const NODE_IDENTITIES: Fields =
    of(List(&Record(&[of(Text, "NodeName Datacenter")])), "NodeIdentities");
const TEMPLATED_POLICIES: Fields = of(List(&TEMPLATED_POLICY), "TemplatedPolicies").since(1, 17);
const TEMPLATED_POLICY: Type =
    Record(&[of(Text, "TemplateName"), of(NAMED, "TemplateVariables"), of(TEXTS, "Datacenters")]);

/// An intention of Consul 1.8. Later versions have a config entry for each destination.
pub(super) const INTENTION: Type = Record(&[
    of(Text, "ID Description SourceNS SourceName DestinationNS DestinationName SourceType Action"),
    of(TEXT_MAP, "Meta"),
    of(Int, "Precedence"),
    of(Time, "CreatedAt UpdatedAt"),
    of(Skipped, "Hash"),
    INDEXES,
]);

pub(super) const CA_ROOT: Type = Record(&[
    of(Text, "ID Name SigningKeyID ExternalTrustDomain RootCert PrivateKeyType"),
    of(Uint, "SerialNumber"),
    of(Time, "NotBefore NotAfter RotatedOutAt"),
    of(TEXTS, "IntermediateCerts"),
    of(Flag, "Active"),
    of(Int, "PrivateKeyBits"),
    INDEXES,
]);

/// Roots of the Connect CA, in the response to an agent.
pub const CA_ROOTS: Type =
    Record(&[of(Text, "ActiveRootID TrustDomain"), of(List(&CA_ROOT), "Roots")]);

/// Status of the replication of ACLs, in the response to an agent.
pub const ACL_REPLICATION: Type = Record(&[
    of(Flag, "Enabled Running"),
    of(Text, "SourceDatacenter ReplicationType LastErrorMessage"),
    of(Uint, "ReplicatedIndex ReplicatedRoleIndex ReplicatedTokenIndex"),
    of(Time, "LastSuccess LastError"),
]);

/// Gossip keys of the members of a pool, in the response to an agent.
pub const KEY_REPORT: Type = Record(&[
    of(Flag, "WAN"),
    of(Text, "Datacenter Segment"),
    of(TEXT_MAP, "Messages"),
    of(Map(&Int), "Keys PrimaryKeys"),
    of(Int, "NumNodes"),
]);

/// Signed certificate, in the response to an agent.
pub const ISSUED_CERTIFICATE: Type = Record(&[
    of(Text, "SerialNumber CertPEM Service ServiceURI Agent AgentURI"),
    of(Time, "ValidAfter ValidBefore"),
    INDEXES,
]);

pub(super) const CA_KEY: Type =
    Record(&[of(Text, "ID PrivateKey RootCert IntermediateCert"), INDEXES]);

pub(super) const CA_CONFIG: Type = Record(&[
    of(Text, "ClusterID Provider"),
    of(Settings(CA_KEYS), "Config"),
    of(TEXT_MAP, "State"),
    of(Flag, "ForceWithoutCrossSigning"),
    INDEXES,
]);

const CA_KEYS: &str = "Address AuthMethod CAFile CAPath CSRMaxConcurrent CSRMaxPerSecond CertFile \
    IntermediateCertTTL IntermediatePKINamespace IntermediatePKIPath KeyFile LeafCertTTL Namespace \
    PrivateKey PrivateKeyBits PrivateKeyType RootCert RootCertTTL RootPKINamespace RootPKIPath \
    TLSServerName TLSSkipVerify Token";

/// Returns the first version of Consul that has a kind of config entry.
#[must_use]
pub fn first_version_with_kind(kind: EntryKind) -> ConsulVersion {
    use EntryKind as Kind;
    match kind {
        Kind::IngressGateway
        | Kind::ProxyDefaults
        | Kind::ServiceDefaults
        | Kind::ServiceIntentions
        | Kind::ServiceResolver
        | Kind::ServiceRouter
        | Kind::ServiceSplitter
        | Kind::TerminatingGateway => (1, 8),
        Kind::Mesh => (1, 10),
        Kind::ExportedServices => (1, 13),
        Kind::ApiGateway | Kind::HttpRoute | Kind::InlineCertificate | Kind::TcpRoute => (1, 15),
        Kind::ControlPlaneRequestLimit | Kind::JwtProvider | Kind::SamenessGroup => (1, 16),
        Kind::FileSystemCertificate => (1, 19),
        Kind::RateLimit => (2, 0),
        Kind::InferenceGateway => (2, 1),
    }
}

/// Returns the type of a kind of config entry; `None` if it is unknown, or if only Consul
/// Enterprise can restore that kind.
pub(super) fn of_entry(kind: EntryKind) -> Option<Type> {
    use EntryKind as Kind;
    Some(match kind {
        Kind::ApiGateway => API_GATEWAY,
        Kind::ExportedServices => EXPORTED_SERVICES,
        Kind::FileSystemCertificate | Kind::InlineCertificate => CERTIFICATE,
        Kind::HttpRoute => HTTP_ROUTE,
        Kind::IngressGateway => INGRESS_GATEWAY,
        Kind::JwtProvider => JWT_PROVIDER,
        Kind::Mesh => MESH,
        Kind::ProxyDefaults => PROXY_DEFAULTS,
        Kind::ServiceDefaults => SERVICE_DEFAULTS,
        Kind::ServiceIntentions => SERVICE_INTENTIONS,
        Kind::ServiceResolver => RESOLVER,
        Kind::ServiceRouter => ROUTER,
        Kind::ServiceSplitter => SPLITTER,
        Kind::TcpRoute => TCP_ROUTE,
        Kind::TerminatingGateway => TERMINATING_GATEWAY,
        Kind::ControlPlaneRequestLimit
        | Kind::InferenceGateway
        | Kind::RateLimit
        | Kind::SamenessGroup => return None,
    })
}

const ENTRY: Fields = of(Text, "Kind Name");
const META: Fields = of(TEXT_MAP, "Meta");

const PROXY_DEFAULTS: Type = Record(&[
    of(Map(&Any), "Config"),
    // A copy of `protocol` in `Config`.
    of(Skipped, "Protocol"),
    of(Text, "Mode").since(1, 10),
    of(Text, "MutualTLSMode").since(1, 16),
    of(FAILOVER_POLICY, "FailoverPolicy").since(1, 16),
    PRIORITIZE_BY_LOCALITY,
    MESH_GATEWAY,
    EXPOSE,
    TRANSPARENT_PROXY,
    ACCESS_LOGS,
    EXTENSIONS,
    ENTRY,
    META,
    INDEXES,
]);

const SERVICE_DEFAULTS: Type = Record(&[
    of(Text, "Protocol ExternalSNI"),
    of(Text, "Mode").since(1, 10),
    of(UPSTREAM_DEFAULTS, "UpstreamConfig").since(1, 10),
    of(Record(&[of(TEXTS, "Addresses"), of(Int, "Port")]), "Destination").since(1, 13),
    of(Int, "MaxInboundConnections").since(1, 13),
    of(Int, "LocalConnectTimeoutMs LocalRequestTimeoutMs").since(1, 14),
    of(Text, "BalanceInboundConnections").since(1, 14),
    of(Text, "MutualTLSMode").since(1, 16),
    MESH_GATEWAY,
    EXPOSE,
    TRANSPARENT_PROXY,
    EXTENSIONS,
    ENTRY,
    META,
    INDEXES,
]);

const UPSTREAM_DEFAULTS: Type =
    Record(&[of(List(&UPSTREAM_OVERRIDE), "Overrides"), of(UPSTREAM_OVERRIDE, "Defaults")]);

const UPSTREAM_OVERRIDE: Type = Record(&[
    of(Text, "Name EnvoyListenerJSON EnvoyClusterJSON Protocol"),
    of(Text, "BalanceOutboundConnections").since(1, 14),
    of(Text, "Peer").since(1, 15),
    of(Int, "ConnectTimeoutMs"),
    of(Record(&[of(Int, "MaxConnections MaxPendingRequests MaxConcurrentRequests")]), "Limits"),
    of(PASSIVE_CHECK, "PassiveHealthCheck"),
    MESH_GATEWAY,
]);

const PASSIVE_CHECK: Type = Record(&[
    of(Duration, "Interval"),
    of(Uint32, "MaxFailures"),
    of(Uint32, "EnforcingConsecutive5xx").since(1, 14),
    of(Uint32, "MaxEjectionPercent").since(1, 16),
    of(Duration, "BaseEjectionTime").since(1, 16),
]);

const RESOLVER: Type = Record(&[
    of(Text, "DefaultSubset"),
    of(Map(&Record(&[of(Text, "Filter"), of(Flag, "OnlyPassing")])), "Subsets"),
    of(TARGET, "Redirect"),
    of(Map(&FAILOVER), "Failover"),
    of(Duration, "ConnectTimeout"),
    of(Duration, "RequestTimeout").since(1, 15),
    of(LOAD_BALANCER, "LoadBalancer").since(1, 9),
    PRIORITIZE_BY_LOCALITY,
    ENTRY,
    META,
    INDEXES,
]);

const TARGET: Type = Record(&[
    of(Text, "Service ServiceSubset Namespace Datacenter"),
    of(Text, "Peer").since(1, 14),
]);

const FAILOVER: Type = Record(&[
    of(Text, "Service ServiceSubset Namespace"),
    of(TEXTS, "Datacenters"),
    of(List(&TARGET), "Targets").since(1, 14),
    of(FAILOVER_POLICY, "Policy").since(1, 16),
]);

const FAILOVER_POLICY: Type = Record(&[of(Text, "Mode"), of(TEXTS, "Regions")]);
const PRIORITIZE_BY_LOCALITY: Fields =
    of(Record(&[of(Text, "Mode")]), "PrioritizeByLocality").since(1, 16);

const LOAD_BALANCER: Type = Record(&[
    of(Text, "Policy"),
    of(Record(&[of(Uint, "MinimumRingSize MaximumRingSize")]), "RingHashConfig"),
    of(Record(&[of(Uint32, "ChoiceCount")]), "LeastRequestConfig"),
    of(List(&HASH_POLICY), "HashPolicies"),
]);

const HASH_POLICY: Type = Record(&[
    of(Text, "Field FieldValue"),
    of(Record(&[of(Flag, "Session"), of(Duration, "TTL"), of(Text, "Path")]), "CookieConfig"),
    of(Flag, "SourceIP Terminal"),
]);

const ROUTER: Type = Record(&[of(List(&ROUTE), "Routes"), ENTRY, META, INDEXES]);
const ROUTE: Type =
    Record(&[of(Record(&[of(ROUTE_MATCH, "HTTP")]), "Match"), of(ROUTE_TARGET, "Destination")]);

const ROUTE_MATCH: Type = Record(&[
    of(Text, "PathExact PathPrefix PathRegex"),
    of(Flag, "CaseInsensitive").since(1, 18),
    of(List(&HEADER_MATCH), "Header"),
    of(List(&Record(&[of(Text, "Name Exact Regex"), of(Flag, "Present")])), "QueryParam"),
    of(TEXTS, "Methods"),
]);

const HEADER_MATCH: Type = Record(&[
    of(Text, "Name Exact Prefix Suffix Regex"),
    of(Flag, "Present Invert"),
    // Only in intentions.
    of(Text, "Contains").since(1, 20),
    of(Flag, "IgnoreCase").since(1, 20),
]);

const ROUTE_TARGET: Type = Record(&[
    of(Text, "Service ServiceSubset Namespace PrefixRewrite"),
    of(Duration, "RequestTimeout"),
    of(Duration, "IdleTimeout").since(1, 15),
    of(Uint32, "NumRetries"),
    of(Flag, "RetryOnConnectFailure"),
    of(List(&Uint32), "RetryOnStatusCodes"),
    of(TEXTS, "RetryOn").since(1, 14),
    HEADERS,
]);

const HEADER_CHANGES: Type = Record(&[of(TEXT_MAP, "Add Set"), of(TEXTS, "Remove")]);
const HEADERS: Fields = of(HEADER_CHANGES, "RequestHeaders ResponseHeaders").since(1, 11);

const SPLITTER: Type = Record(&[of(List(&SPLIT), "Splits"), ENTRY, META, INDEXES]);
const SPLIT: Type =
    Record(&[of(Float32, "Weight"), of(Text, "Service ServiceSubset Namespace"), HEADERS]);

const SERVICE_INTENTIONS: Type = Record(&[of(List(&SOURCE), "Sources"), JWT, ENTRY, META, INDEXES]);

const SOURCE: Type = Record(&[
    of(Text, "Name Action Type Description LegacyID"),
    of(Text, "Peer").since(1, 13),
    of(List(&PERMISSION), "Permissions").since(1, 9),
    of(Int, "Precedence"),
    of(TEXT_MAP, "LegacyMeta"),
    of(Time, "LegacyCreateTime LegacyUpdateTime"),
]);

const PERMISSION: Type = Record(&[of(Text, "Action"), of(HTTP_PERMISSION, "HTTP"), JWT]);
const HTTP_PERMISSION: Type = Record(&[
    of(Text, "PathExact PathPrefix PathRegex"),
    of(List(&HEADER_MATCH), "Header"),
    of(TEXTS, "Methods"),
]);

const JWT: Fields = of(Record(&[of(List(&REQUIRED_JWT), "Providers")]), "JWT").since(1, 16);
const REQUIRED_JWT: Type = Record(&[
    of(Text, "Name"),
    of(List(&Record(&[of(TEXTS, "Path"), of(Text, "Value")])), "VerifyClaims"),
]);

const JWT_PROVIDER: Type = Record(&[
    of(Text, "Issuer"),
    of(KEY_SET, "JSONWebKeySet"),
    of(TEXTS, "Audiences"),
    of(List(&TOKEN_LOCATION), "Locations"),
    of(Record(&[of(Text, "HeaderName"), of(Flag, "PadForwardPayloadHeader")]), "Forwarding"),
    of(Int, "ClockSkewSeconds"),
    of(Record(&[of(Int, "Size")]), "CacheConfig"),
    ENTRY,
    META,
    INDEXES,
]);

const TOKEN_LOCATION: Type = Record(&[
    of(Record(&[of(Text, "Name ValuePrefix"), of(Flag, "Forward")]), "Header"),
    of(NAMED, "QueryParam Cookie"),
]);

const KEY_SET: Type =
    Record(&[of(Record(&[of(Text, "JWKS Filename")]), "Local"), of(REMOTE_KEYS, "Remote")]);

const REMOTE_KEYS: Type = Record(&[
    of(Text, "URI"),
    of(Int, "RequestTimeoutMs"),
    of(Duration, "CacheDuration"),
    of(Flag, "FetchAsynchronously"),
    of(Record(&[of(Int, "NumRetries"), of(BACKOFF, "RetryPolicyBackOff")]), "RetryPolicy"),
    of(KEYS_CLUSTER, "JWKSCluster"),
]);

const BACKOFF: Type = Record(&[of(Duration, "BaseInterval MaxInterval")]);
const KEYS_CLUSTER: Type = Record(&[
    of(Text, "DiscoveryType"),
    of(KEYS_TLS, "TLSCertificates"),
    of(Duration, "ConnectTimeout"),
]);
const KEYS_TLS: Type = Record(&[
    of(Record(&[of(Text, "InstanceName CertificateName")]), "CaCertificateProviderInstance"),
    of(TRUSTED_CA, "TrustedCA"),
]);
const TRUSTED_CA: Type =
    Record(&[of(Text, "Filename EnvironmentVariable InlineString"), of(Bytes, "InlineBytes")]);

const MESH: Type = Record(&[
    of(Record(&[of(Flag, "MeshDestinationsOnly")]), "TransparentProxy"),
    of(Record(&[of(Record(&[TLS_VERSIONS, CIPHER_SUITES]), "Incoming Outgoing")]), "TLS"),
    of(MESH_HTTP, "HTTP").since(1, 13),
    of(Record(&[of(Flag, "PeerThroughMeshGateways")]), "Peering").since(1, 14),
    of(Flag, "AllowEnablingPermissiveMutualTLS").since(1, 16),
    of(Flag, "ValidateClusters").since(1, 20),
    ENTRY,
    META,
    INDEXES,
]);

const MESH_HTTP: Type = Record(&[
    of(Flag, "SanitizeXForwardedClientCert"),
    of(Record(&[of(NORMALIZATION, "RequestNormalization")]), "Incoming").since(1, 21),
]);
const NORMALIZATION: Type = Record(&[
    of(Flag, "InsecureDisablePathNormalization MergeSlashes"),
    of(Text, "PathWithEscapedSlashesAction HeadersWithUnderscoresAction"),
]);

const TLS_VERSIONS: Fields = of(Text, "TLSMinVersion TLSMaxVersion").since(1, 12);
const CIPHER_SUITES: Fields = of(TEXTS, "CipherSuites").since(1, 12);

const EXPORTED_SERVICES: Type = Record(&[of(List(&EXPORT), "Services"), ENTRY, META, INDEXES]);
const EXPORT: Type =
    Record(&[of(Text, "Name"), of(List(&Record(&[of(Text, "Peer")])), "Consumers")]);

const INGRESS_GATEWAY: Type = Record(&[
    of(GATEWAY_TLS, "TLS"),
    of(List(&INGRESS_LISTENER), "Listeners"),
    of(Record(&[INGRESS_LIMITS, INGRESS_CHECK]), "Defaults"),
    ENTRY,
    META,
    INDEXES,
]);

const INGRESS_LISTENER: Type = Record(&[
    of(Int, "Port"),
    of(Text, "Protocol"),
    of(GATEWAY_TLS, "TLS").since(1, 11),
    of(List(&INGRESS_SERVICE), "Services"),
]);

const INGRESS_SERVICE: Type = Record(&[
    of(Text, "Name Namespace"),
    of(TEXTS, "Hosts"),
    of(Record(&[SDS]), "TLS"),
    HEADERS,
    INGRESS_LIMITS,
    INGRESS_CHECK,
    META,
]);

const INGRESS_LIMITS: Fields =
    of(Uint32, "MaxConnections MaxPendingRequests MaxConcurrentRequests").since(1, 14);
const INGRESS_CHECK: Fields = of(PASSIVE_CHECK, "PassiveHealthCheck").since(1, 15);
const GATEWAY_TLS: Type = Record(&[of(Flag, "Enabled"), SDS, TLS_VERSIONS, CIPHER_SUITES]);
const SDS: Fields = of(Record(&[of(Text, "ClusterName CertResource")]), "SDS").since(1, 11);

const TERMINATING_GATEWAY: Type =
    Record(&[of(List(&LINKED_SERVICE), "Services"), ENTRY, META, INDEXES]);
const LINKED_SERVICE: Type = Record(&[
    of(Text, "Name Namespace CAFile CertFile KeyFile SNI"),
    of(Flag, "DisableAutoHostRewrite").since(1, 19),
]);

const CERTIFICATE: Type = Record(&[of(Text, "Certificate PrivateKey"), ENTRY, META, INDEXES]);

const API_GATEWAY: Type =
    Record(&[of(List(&API_LISTENER), "Listeners"), STATUS, ENTRY, META, INDEXES]);
const API_LISTENER: Type =
    Record(&[of(Text, "Name Hostname Protocol"), of(Int, "Port"), of(LISTENER_TLS, "TLS")]);
const LISTENER_TLS: Type = Record(&[
    of(List(&REFERENCE), "Certificates"),
    of(Text, "MinVersion MaxVersion"),
    CIPHER_SUITES,
]);

const REFERENCE: Type = Record(&[of(Text, "Kind Name SectionName")]);
const PARENTS: Fields = of(List(&REFERENCE), "Parents");
const STATUS: Fields = of(Record(&[of(List(&CONDITION), "Conditions")]), "Status");
const CONDITION: Type = Record(&[
    of(Text, "Type Status Reason Message"),
    of(REFERENCE, "Resource"),
    of(Time, "LastTransitionTime"),
]);

const TCP_ROUTE: Type =
    Record(&[of(List(&NAMED), "Services"), PARENTS, STATUS, ENTRY, META, INDEXES]);

const HTTP_ROUTE: Type = Record(&[
    of(List(&HTTP_RULE), "Rules"),
    of(TEXTS, "Hostnames"),
    PARENTS,
    STATUS,
    ENTRY,
    META,
    INDEXES,
]);

const HTTP_RULE: Type = Record(&[
    of(List(&RULE_MATCH), "Matches"),
    of(List(&HTTP_SERVICE), "Services"),
    FILTERS,
    RESPONSE_FILTERS,
]);
const HTTP_SERVICE: Type =
    Record(&[of(Text, "Name"), of(Int, "Weight"), FILTERS, RESPONSE_FILTERS]);

const RULE_MATCH: Type = Record(&[
    of(List(&Record(&[of(Text, "Match Name Value")])), "Headers Query"),
    of(Text, "Method"),
    of(Record(&[of(Text, "Match Value")]), "Path"),
]);

const FILTERS: Fields = of(
    Record(&[
        of(List(&HEADER_CHANGES), "Headers"),
        of(Record(&[of(Text, "Path")]), "URLRewrite"),
        of(RETRY_FILTER, "RetryFilter").since(1, 17),
        of(Record(&[of(Duration, "RequestTimeout IdleTimeout")]), "TimeoutFilter").since(1, 17),
    ]),
    "Filters",
);
const RETRY_FILTER: Type = Record(&[
    of(Uint32, "NumRetries"),
    of(TEXTS, "RetryOn"),
    of(List(&Uint32), "RetryOnStatusCodes"),
    of(Flag, "RetryOnConnectFailure"),
]);
const RESPONSE_FILTERS: Fields =
    of(Record(&[of(List(&HEADER_CHANGES), "Headers")]), "ResponseFilters").since(1, 17);
