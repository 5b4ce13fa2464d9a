//! JSON Web Tokens of requests. One filter verifies them and rejects nothing; access rules then require its results. So a
//! provider that is missing denies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::protection::decode;
use model::{EntryKind, Json};
use serde::Deserialize;
use serde_json::json;

use crate::clusters::fixed_cluster;
use crate::envoy::{address, all_of, any_of, extension, list};
use crate::inputs::{InputKey, Inputs};
use crate::settings::{GoDuration, milliseconds};

/// The input with all providers.
pub(crate) const PROVIDERS: InputKey = InputKey::ConfigEntries { kind: EntryKind::JwtProvider };
/// Start of the names of the clusters with keys.
pub(crate) const CLUSTER_PREFIX: &str = "jwks_cluster_";
/// Namespace of the metadata with the claims of verified tokens.
const METADATA: &str = "envoy.filters.http.jwt_authn";
/// CA certificates of the system in Envoy's images.
const SYSTEM_CA_FILE: &str = "/etc/ssl/certs/ca-certificates.crt";
const CLOCK_SKEW_SECONDS_DEFAULT: u32 = 30;
const FETCH_TIMEOUT_DEFAULT: &str = "5s";

/// `JWT` of intentions, gateways and routes: a request needs a token of one of the providers.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Requirement {
    providers: Vec<RequiredProvider>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RequiredProvider {
    name: String,
    verify_claims: Vec<Claim>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Claim {
    path: Vec<String>,
    value: String,
}

/// A `jwt-provider` entry.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Provider {
    name: String,
    json_web_key_set: KeySet,
    issuer: String,
    audiences: Vec<String>,
    locations: Vec<Location>,
    forwarding: Forwarding,
    clock_skew_seconds: Option<u32>,
    cache_config: Cache,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct KeySet {
    local: Option<LocalKeys>,
    remote: Option<RemoteKeys>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct LocalKeys {
    jwks: Option<String>,
    filename: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RemoteKeys {
    uri: String,
    request_timeout_ms: Option<u64>,
    cache_duration: GoDuration,
    fetch_asynchronously: bool,
    use_sni: bool,
    retry_policy: Option<RetryPolicy>,
    jwks_cluster: KeysCluster,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RetryPolicy {
    num_retries: u32,
    retry_policy_back_off: BackOff,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct BackOff {
    base_interval: GoDuration,
    max_interval: GoDuration,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct KeysCluster {
    discovery_type: String,
    tls_certificates: KeysTls,
    connect_timeout: GoDuration,
}

/// A provider with another source of certificates cannot be read, and so verifies no token.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct KeysTls {
    trusted_ca: Option<TrustedCa>,
}

#[derive(Default, Deserialize, serde::Serialize)]
#[serde(default)]
struct TrustedCa {
    filename: Option<String>,
    environment_variable: Option<String>,
    inline_string: Option<String>,
    inline_bytes: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Location {
    header: Option<HeaderLocation>,
    query_param: Option<model::Named>,
    cookie: Option<model::Named>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HeaderLocation {
    name: String,
    value_prefix: String,
    forward: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Forwarding {
    header_name: Option<String>,
    pad_forward_payload_header: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cache {
    size: u32,
}

/// Returns the names of the providers in a requirement.
pub(crate) fn provider_names(requirement: &Json) -> impl Iterator<Item = String> {
    decode::<Requirement>(requirement).unwrap_or_default().providers.into_iter().map(|provider| provider.name)
}

/// Returns the condition of an access rule for the requests that meet a requirement; `None` if it requires nothing.
pub(crate) fn permission(requirement: &Json) -> Option<Json> {
    let Ok(Requirement { providers }) = decode(requirement) else { return Some(json!({"not_rule": {"any": true}})) };
    let of_provider = |RequiredProvider { name, verify_claims }: RequiredProvider| {
        let has = |path: &[String], value: Json| {
            let keys = std::iter::once(payload_key(&name)).chain(path.iter().cloned());
            let path: Vec<Json> = keys.map(|key| json!({"key": key})).collect();
            json!({"metadata": {"filter": METADATA, "path": path, "value": value}})
        };
        let claims = verify_claims.into_iter().map(|Claim { path, value }| {
            let is_it = json!({"string_match": {"exact": value}});
            any_of(vec![has(&path, json!({"list_match": {"one_of": is_it}})), has(&path, is_it)])
        });
        all_of(std::iter::once(has(&[], json!({"present_match": true}))).chain(claims).collect())
    };
    (!providers.is_empty()).then(|| any_of(providers.into_iter().map(of_provider).collect()))
}

fn payload_key(provider: &str) -> String {
    format!("jwt_payload_{provider}")
}

fn cluster_name(provider: &str) -> String {
    format!("{CLUSTER_PREFIX}{provider}")
}

fn providers(inputs: &Inputs) -> Vec<Provider> {
    let entries = inputs.json(&PROVIDERS);
    entries.as_array().into_iter().flatten().filter_map(|entry| decode(entry).ok()).collect()
}

/// Returns whether the mesh has a provider.
pub(crate) fn has_providers(inputs: &Inputs) -> bool {
    !providers(inputs).is_empty()
}

/// Returns the names of the providers that intentions refer to.
pub(crate) fn providers_of(intentions: &[model::Intention]) -> BTreeSet<String> {
    let of_permissions = intentions.iter().flat_map(|it| it.permissions.as_array().into_iter().flatten());
    let requirements = of_permissions.map(|it| &it["JWT"]).chain(intentions.iter().map(|it| &it.jwt));
    requirements.flat_map(provider_names).collect()
}

/// Returns the filter that verifies the tokens of these providers; `None` if none of them exists.
pub(crate) fn filter(inputs: &Inputs, names: &BTreeSet<String>) -> Option<Json> {
    let wanted = providers(inputs).into_iter().filter(|provider| names.contains(&provider.name));
    let providers: BTreeMap<String, Json> = wanted.filter_map(Provider::rendered).collect();
    let tried = |name: &String| json!({"requires_any": {"requirements": [{"provider_name": name}, {"allow_missing_or_failed": {}}]}});
    let mut all: Vec<Json> = providers.keys().map(tried).collect();
    let requires = if all.len() > 1 { json!({"requires_all": {"requirements": all}}) } else { all.pop()? };
    let settings = json!({"providers": providers, "rules": [{"match": {"prefix": ""}, "requires": requires}]});
    Some(extension(METADATA, "envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication", settings))
}

/// Returns the clusters from which Envoy fetches keys.
pub(crate) fn clusters(inputs: &Inputs) -> impl Iterator<Item = Json> {
    providers(inputs).into_iter().filter_map(|it| it.json_web_key_set.remote?.cluster(&cluster_name(&it.name)))
}

impl Provider {
    /// Returns the name and Envoy's form; `None` without valid keys.
    fn rendered(self) -> Option<(String, Json)> {
        let Self { name, json_web_key_set, issuer, audiences, locations, forwarding, clock_skew_seconds, cache_config } =
            self;
        let Forwarding { header_name, pad_forward_payload_header } = forwarding;
        let mut provider = json!({
            "issuer": issuer,
            "audiences": audiences,
            "payload_in_metadata": payload_key(&name),
            "forward_payload_header": header_name,
            "pad_forward_payload_header": pad_forward_payload_header,
            "clock_skew_seconds": clock_skew_seconds.unwrap_or(CLOCK_SKEW_SECONDS_DEFAULT),
            "jwt_cache_config": (cache_config.size > 0).then(|| json!({"jwt_cache_size": cache_config.size})),
        });
        match json_web_key_set {
            KeySet { local: Some(LocalKeys { jwks: Some(keys), filename: _ }), remote: _ } => {
                let keys = String::from_utf8(model::decode_base64(&keys).ok()?).ok()?;
                provider["local_jwks"] = json!({"inline_string": keys});
            }
            KeySet { local: Some(LocalKeys { jwks: None, filename }), remote: _ } => {
                provider["local_jwks"] = json!({"filename": filename?});
            }
            KeySet { local: None, remote } => provider["remote_jwks"] = remote?.rendered(&cluster_name(&name)),
        }
        for Location { header, query_param, cookie } in locations {
            let header = header.map(|HeaderLocation { name, value_prefix, forward }| {
                provider["forward"] = (forward || provider["forward"] == true).into();
                json!({"name": name, "value_prefix": value_prefix})
            });
            let [parameter, cookie] = [query_param, cookie].map(|named| named.map(|it| Json::from(it.name)));
            for (field, found) in [("from_headers", header), ("from_params", parameter), ("from_cookies", cookie)] {
                provider[field] = list(&provider, field).iter().cloned().chain(found).collect();
            }
        }
        Some((name, provider))
    }
}

impl RemoteKeys {
    fn rendered(&self, cluster: &str) -> Json {
        let timeout = self.request_timeout_ms.map_or_else(|| FETCH_TIMEOUT_DEFAULT.to_owned(), milliseconds);
        let retries = self.retry_policy.as_ref().map(|RetryPolicy { num_retries, retry_policy_back_off }| {
            let BackOff { base_interval, max_interval } = retry_policy_back_off;
            let base = base_interval.given().unwrap_or_else(|| "1s".to_owned());
            let back_off = json!({"base_interval": base, "max_interval": max_interval.given()});
            json!({"num_retries": num_retries, "retry_back_off": back_off})
        });
        json!({
            "http_uri": {"uri": self.uri, "cluster": cluster, "timeout": timeout},
            "cache_duration": self.cache_duration.given(),
            "async_fetch": self.fetch_asynchronously.then(|| json!({"fast_listener": true})),
            "retry_policy": retries,
        })
    }

    /// Returns the cluster of the server with the keys; `None` if the URI is invalid.
    fn cluster(self, name: &str) -> Option<Json> {
        let KeysCluster { discovery_type, tls_certificates: KeysTls { trusted_ca }, connect_timeout } =
            self.jwks_cluster;
        let (scheme, rest) = self.uri.split_once("://")?;
        let (is_tls, authority) = (!scheme.eq_ignore_ascii_case("http"), rest.split(['/', '?']).next()?);
        let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (authority, if is_tls { 443 } else { 80 }),
        };
        let host = host.trim_matches(['[', ']']);
        let is_name = host.parse::<IpAddr>().is_err();
        let mut cluster = fixed_cluster(name, &address(host, port));
        if is_name && discovery_type == "LOGICAL_DNS" {
            cluster["type"] = discovery_type.into();
        }
        if let Some(timeout) = connect_timeout.given() {
            cluster["connect_timeout"] = timeout.into();
        }
        if is_tls {
            let server_name = (is_name && (self.use_sni || trusted_ca.is_none())).then_some(host);
            let names = json!([{"san_type": if is_name { "DNS" } else { "IP_ADDRESS" }, "matcher": {"exact": host}}]);
            let trusted = trusted_ca.map_or_else(|| json!({"filename": SYSTEM_CA_FILE}), |given| json!(given));
            let common = json!({
                "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
                "validation_context": {"trusted_ca": trusted, "match_typed_subject_alt_names": names},
            });
            let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
            let settings = json!({"common_tls_context": common, "sni": server_name});
            cluster["transport_socket"] = extension("tls", message, settings);
        }
        Some(cluster)
    }
}
