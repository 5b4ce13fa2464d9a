//! Differences between the versions of Envoy. The image of Consul Dataplane decides the version,
//! and Envoy ignores fields that it does not know.
//!
//! Each field that Concord writes is either in [`OLDEST`], or has a row in [`PROTECTIONS`] or
//! [`NEWER_FIELDS`]. A rule that most proxies need has another form for older versions instead, as
//! in [`embed_intentions`].
//!
//! An unknown field in the bootstrap configuration is fatal, so that only has the fields of its
//! version.

use std::collections::BTreeMap;
use std::fmt;

use model::Json;

use crate::call_metrics;
use crate::discovery::Node;
use crate::envoy::text;
use crate::intentions::{IntentionFilter, Policy};
use crate::limits::RESULTS_PART;
use crate::meter::{self, Part};
use crate::resource::Kind;
use crate::snapshot::Snapshot;

/// Major and minor version of Envoy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnvoyVersion(u32, u32);

/// Oldest version whose fields were compared with those that Concord writes.
const OLDEST: EnvoyVersion = EnvoyVersion(1, 23);
/// First version that is known to have all [`PROTECTIONS`].
const WITH_PROTECTIONS: EnvoyVersion = EnvoyVersion(1, 26);
/// First version that takes a network filter as a separate resource.
const WITH_NETWORK_FILTERS: EnvoyVersion = EnvoyVersion(1, 28);
/// First version that does not trust callers for having a private address.
const WITHOUT_INTERNAL_CALLERS: EnvoyVersion = EnvoyVersion(1, 33);
/// First version with the logger of [`call_metrics`]. Older ones would reject its listener.
const WITH_CALL_METRICS: EnvoyVersion = EnvoyVersion(1, 39);
/// First version that can exclude an endpoint from the probes of its cluster.
pub(crate) const WITH_UNPROBED_ENDPOINTS: EnvoyVersion = EnvoyVersion(1, 25);
/// First version with `loadshed_points`.
pub(crate) const WITH_LOAD_SHED_POINTS: EnvoyVersion = EnvoyVersion(1, 26);
/// First version whose listeners obey the resource monitor for connections.
pub(crate) const WITH_CONNECTION_MONITOR: EnvoyVersion = EnvoyVersion(1, 28);
/// First version with `bypass_overload_manager`.
pub(crate) const WITH_OVERLOAD_BYPASS: EnvoyVersion = EnvoyVersion(1, 31);

/// Fields without which a listener or a route table could allow more, so that it is closed.
const PROTECTIONS: [&str; 5] = [
    "allowed_headers",
    "append_action",
    "default_source_code",
    "early_header_mutation_extensions",
    "typed_per_filter_config",
];

/// A field that older versions lack.
struct NewerField {
    name: &'static str,
    since: EnvoyVersion,
    /// JSON of the value with which older versions behave the same, if there is one.
    harmless: Option<&'static str>,
    /// Behavior of older versions.
    effect: &'static str,
}

const NEWER_FIELDS: [NewerField; 8] = [
    NewerField {
        name: "additional_addresses",
        // Static clusters ignore it until then.
        since: EnvoyVersion(1, 31),
        harmless: None,
        effect: "a program that only listens on the address of its pod gets no calls",
    },
    NewerField {
        name: "forward_not_matching_preflights",
        since: EnvoyVersion(1, 30),
        harmless: None,
        effect: "the service answers the CORS preflight requests of other origins",
    },
    NewerField {
        name: "always_eject_one_host",
        since: EnvoyVersion(1, 31),
        harmless: Some("false"),
        effect: "PassiveHealthCheck may eject no instance of a small service",
    },
    NewerField {
        name: "disable_shadow_host_suffix_append",
        since: EnvoyVersion(1, 31),
        harmless: None,
        effect: "the host of a mirrored request ends with -shadow",
    },
    NewerField {
        name: "failure_policy",
        since: EnvoyVersion(1, 33),
        harmless: Some("\"FAIL_CLOSED\""),
        effect: "a Wasm plugin that fails denies traffic, although it is not Required",
    },
    NewerField {
        name: "ignore_http_11_upgrade",
        since: EnvoyVersion(1, 34),
        harmless: None,
        effect: "requests that offer an upgrade to TLS are denied",
    },
    NewerField {
        name: "check_drain_close",
        since: EnvoyVersion(1, 39),
        harmless: None,
        effect: "TCP connections of denied callers stay open for Envoy's drain time",
    },
    NewerField {
        name: "stats_scope",
        since: WITH_CALL_METRICS,
        harmless: None,
        effect: "calls are not counted for the traffic map",
    },
];

/// Set of the fields that a resource has and its proxy lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LackedFields {
    protections: [bool; PROTECTIONS.len()],
    others: [bool; NEWER_FIELDS.len()],
}

impl FromIterator<Self> for LackedFields {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        sets.into_iter().fold(Self::default(), |all, set| Self {
            protections: std::array::from_fn(|at| all.protections[at] || set.protections[at]),
            others: std::array::from_fn(|at| all.others[at] || set.others[at]),
        })
    }
}

impl fmt::Display for EnvoyVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

impl EnvoyVersion {
    /// Version that has all fields.
    pub const NEWEST: Self = Self(u32::MAX, 0);
    /// Oldest version that is served. All later ones accept its bootstrap configuration.
    pub const OLDEST: Self = OLDEST;
    /// Version of a proxy that reports none. It is older than all others.
    const UNKNOWN: Self = Self(0, 0);

    /// Returns the version that a proxy reports.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        let reported = node.user_agent_build_version.as_ref().and_then(|build| build.version);
        reported.map_or(Self::UNKNOWN, |it| Self(it.major_number, it.minor_number))
    }

    /// Parses a version such as `1.40`, `v1.40.2` or `1.41.0-dev`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.trim_start_matches('v').split(['.', '-']).map(|it| it.parse().ok());
        Some(Self(numbers.next()??, numbers.next()??))
    }

    /// Returns whether the proxy may get listeners. Refusing its stream instead would leave it with
    /// the listeners and intentions of an earlier control plane.
    pub(crate) fn is_supported(self) -> bool {
        self >= OLDEST
    }

    /// Returns whether the intentions of TCP services must be a part of their listeners.
    pub(crate) fn embeds_intentions(self) -> bool {
        self < WITH_NETWORK_FILTERS
    }

    /// Returns the `internal_address_config` with which no caller can control Envoy through its
    /// `x-envoy-` headers; null if that is the default. An empty list would mean all private ranges.
    pub(crate) fn internal_addresses(self) -> Json {
        let nobody = || json!({"cidr_ranges": [{"address_prefix": "0.0.0.0", "prefix_len": 32}]});
        (self < WITHOUT_INTERNAL_CALLERS).then(nobody).into()
    }

    /// Returns the fields in a resource that this version lacks.
    fn lacks(self, resource: &Json) -> LackedFields {
        let protection = |name| self < WITH_PROTECTIONS && has_field(resource, name, None);
        let other = |it: &NewerField| self < it.since && has_field(resource, it.name, it.harmless);
        LackedFields {
            protections: PROTECTIONS.map(protection),
            others: NEWER_FIELDS.each_ref().map(other),
        }
    }

    /// Returns what works differently with this version, each with its remedy.
    #[must_use]
    pub fn findings(self, lacked: LackedFields) -> Vec<String> {
        if !self.is_supported() {
            let cause = match self {
                Self::UNKNOWN => "the proxy reports no version of Envoy".to_owned(),
                _ => format!("Envoy {self} would ignore rules for access"),
            };
            return vec![format!("{cause}, so it gets no listeners; use Envoy {OLDEST} or newer")];
        }
        let embedded = self.embeds_intentions().then_some((
            "config_discovery for network filters",
            WITH_NETWORK_FILTERS,
            "each change of the intentions of a TCP service closes its connections",
        ));
        let closed = "the listener or route table that needs it denies all traffic";
        let protections = PROTECTIONS.map(|name| (name, WITH_PROTECTIONS, closed));
        let others = NEWER_FIELDS.each_ref().map(|it| (it.name, it.since, it.effect));
        let fields = protections.into_iter().zip(lacked.protections);
        let fields = fields.chain(others.into_iter().zip(lacked.others));
        let all =
            fields.filter_map(|(field, is_lacked)| is_lacked.then_some(field)).chain(embedded);
        all.map(|(name, since, effect)| {
            format!("Envoy {self} lacks {name}, so {effect}; use Envoy {since} or newer")
        })
        .collect()
    }
}

/// Returns whether a field is anywhere in a resource, with another value than the `harmless` one.
fn has_field(json: &Json, field: &str, harmless: Option<&str>) -> bool {
    let has_effect = |value: &Json| {
        !value.is_null() && harmless.is_none_or(|it| it != value.to_string().as_str())
    };
    match json {
        Json::Array(items) => items.iter().any(|item| has_field(item, field, harmless)),
        Json::Object(fields) => fields.iter().any(|(name, value)| {
            name == field && has_effect(value) || has_field(value, field, harmless)
        }),
        _ => false,
    }
}

/// Returns a resource in the form that the proxy gets, and the fields that its version lacks.
pub(crate) fn adapt(snapshot: &Snapshot<'_>, kind: Kind, mut json: Json) -> (Json, LackedFields) {
    let lacked = snapshot.version.lacks(&json);
    match (kind, lacked.protections.contains(&true)) {
        (Kind::Routes, true) => json = json!({"name": json["name"]}),
        (Kind::Listener, true) => {
            // Without filters, Envoy closes the connection.
            json["filter_chains"] = json!([]);
            json["default_filter_chain"] = json!({});
        }
        (Kind::Listener, false) if snapshot.version < WITH_CALL_METRICS => {
            json = call_metrics::without_counters(snapshot, &json).unwrap_or(json);
        }
        _ => {}
    }
    (json, lacked)
}

/// Replaces each reference to the intentions of a TCP service with the filter itself.
pub(crate) fn embed_intentions(snapshot: &Snapshot<'_>, listeners: &mut [Json]) {
    let document = |it: IntentionFilter| it.document(&snapshot.trust_domain);
    let all = Part::collect(&snapshot.intention_filters(), RESULTS_PART, document, meter::sizes);
    let by_name = BTreeMap::from_iter(all.iter().map(|it| (text(it, "name"), it)));
    let embed = |filter: &mut Json| {
        if filter.get("config_discovery").is_none() {
            return;
        }
        let name = text(filter, "name").to_owned();
        *filter = match by_name.get(name.as_str()) {
            Some(found) => meter::copy(found),
            // It is too large.
            None => document(IntentionFilter {
                name,
                policy: Policy::closed(),
                dry_run: None,
                is_http: false,
            }),
        };
    };
    for chain in listeners.iter_mut().flat_map(crate::envoy::chains_mut) {
        let filters = chain.get_mut("filters").and_then(Json::as_array_mut);
        filters.into_iter().flatten().for_each(embed);
    }
}

#[cfg(test)]
mod tests {
    use model::ServiceKind;

    use super::*;
    use crate::tests::Mesh;
    use crate::{InputKey, OnRejection};

    fn snapshot(mesh: &Mesh, version: EnvoyVersion) -> Snapshot<'_> {
        let mut snapshot = Snapshot::new(&mesh.proxy, &mesh.inputs);
        snapshot.version = version;
        snapshot.count_revocations("");
        snapshot
    }

    fn listeners(mesh: &Mesh, minor: u32) -> String {
        json!(snapshot(mesh, EnvoyVersion(1, minor)).documents(Kind::Listener)).to_string()
    }

    /// Returns a proxy of the TCP service `own`, which denies the caller `thief`.
    fn of_tcp_service(kind: ServiceKind) -> Mesh {
        let mut mesh = Mesh::new(kind, json!({}));
        mesh.set(InputKey::ProxyDefaults, &Json::Null);
        mesh.links(&["own".to_owned()]);
        let denial = json!({"SourceName": "thief", "DestinationName": "own", "Action": "deny"});
        for key in [InputKey::Intentions, InputKey::IntentionsOf { service: "own".to_owned() }] {
            mesh.set(key, &json!({"own": [denial]}));
        }
        mesh
    }

    #[test]
    fn an_old_or_unknown_envoy_gets_no_listeners() {
        let mesh = of_tcp_service(ServiceKind::ConnectProxy);
        let count = |version| snapshot(&mesh, version).resources(Kind::Listener).0.len();
        for (version, cause) in [
            (EnvoyVersion::of(&Node::default()), "reports no version"),
            (EnvoyVersion(1, 22), "Envoy 1.22"),
        ] {
            assert_eq!(count(version), 0);
            let finding = version.findings(LackedFields::default()).concat();
            assert!(finding.contains(cause) && finding.contains("1.23 or newer"), "{finding}");
        }
        assert_eq!([EnvoyVersion(1, 23), EnvoyVersion(2, 0)].map(count), [1, 1]);
    }

    #[test]
    fn before_1_28_the_listener_has_the_intentions_and_never_keeps_older_ones() {
        for kind in [ServiceKind::ConnectProxy, ServiceKind::TerminatingGateway] {
            let mesh = of_tcp_service(kind);
            let [old, new] = [27, 28].map(|minor| listeners(&mesh, minor));
            assert!(old.contains("thief") && !old.contains("config_discovery"), "{old}");
            assert!(!new.contains("thief") && new.contains("config_discovery"), "{new}");
            let (resources, errors) =
                snapshot(&mesh, EnvoyVersion(1, 27)).resources(Kind::Listener);
            assert_eq!((&resources[0].on_rejection, errors), (&OnRejection::Remove, Vec::new()));
        }
    }

    #[test]
    fn before_1_26_a_resource_with_a_newer_protection_is_closed() {
        let lua =
            json!({"Name": "builtin/lua", "Arguments": {"Script": "x", "Listener": "inbound"}});
        let mesh = Mesh::new(ServiceKind::ConnectProxy, json!({"EnvoyExtensions": [lua]}));
        assert!(listeners(&mesh, 26).contains("default_source_code"));
        assert!(listeners(&mesh, 25).contains(r#""filter_chains":[]"#));
        let old = snapshot(&mesh, EnvoyVersion(1, 25));
        let finding = old.version.findings(old.resources(Kind::Listener).0[0].lacked).concat();
        assert!(finding.starts_with("Envoy 1.25 lacks default_source_code"), "{finding}");
        let table = json!({"name": "a", "virtual_hosts": [{"typed_per_filter_config": {}}]});
        assert_eq!(adapt(&old, Kind::Routes, table).0, json!({"name": "a"}));
        let plain = Mesh::new(ServiceKind::ConnectProxy, json!({}));
        assert!(listeners(&plain, 23).contains("intentions-http"));
    }

    #[test]
    fn before_1_39_calls_are_not_counted() {
        let mut mesh = Mesh::new(ServiceKind::ConnectProxy, json!({}));
        let meta = serde_json::from_value(json!({"concord-call-metrics": "true"})).unwrap();
        std::sync::Arc::make_mut(&mut mesh.proxy.service).meta = Some(meta);
        let counts = |minor| listeners(&mesh, minor).contains("stats_scope");
        assert_eq!([38, 39].map(counts), [false, true]);
    }

    #[test]
    fn before_1_33_private_addresses_are_not_trusted_either() {
        let mesh = Mesh::new(ServiceKind::ConnectProxy, json!({}));
        assert!(listeners(&mesh, 32).contains(r#""internal_address_config":{"cidr_ranges""#));
        assert!(!listeners(&mesh, 33).contains("cidr_ranges"));
    }

    #[test]
    fn before_1_31_a_cluster_lacks_the_address_of_its_pod() {
        let cluster = json!({"endpoint": {"additional_addresses": [{}]}});
        let is_lacked = |minor| EnvoyVersion(1, minor).lacks(&cluster) != LackedFields::default();
        assert_eq!([28, 30, 31].map(is_lacked), [true, true, false]);
    }

    #[test]
    fn a_field_is_named_if_it_is_used_and_the_version_lacks_it() {
        let mesh = of_tcp_service(ServiceKind::ConnectProxy);
        let findings = |minor, has_long_drain| {
            let version = EnvoyVersion(1, minor);
            let snapshot = Snapshot { has_long_drain, ..snapshot(&mesh, version) };
            let resources = Kind::ALL.into_iter().flat_map(|kind| snapshot.resources(kind).0);
            version.findings(resources.map(|it| it.lacked).collect()).concat()
        };
        assert!(findings(38, true).starts_with("Envoy 1.38 lacks check_drain_close"));
        assert_eq!(findings(39, true) + &findings(28, false), "");
        let is_lacked = |policy| {
            EnvoyVersion(1, 32).lacks(&json!([{"failure_policy": policy}])) != Default::default()
        };
        assert_eq!(["FAIL_OPEN", "FAIL_CLOSED"].map(is_lacked), [true, false]);
    }
}
