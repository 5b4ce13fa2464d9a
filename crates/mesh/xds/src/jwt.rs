//! JSON Web Tokens of requests. One filter verifies them and rejects nothing; access rules then
//! require its results. So a provider that is missing denies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::entry::{
    BackOff, DiscoveryType, Forwarding, HeaderLocation, JwtProvider, JwtRequirement, KeySet,
    KeysCluster, KeysTls, LocalKeys, RemoteKeys, RequiredClaim, RequiredProvider, RetryPolicy,
    TokenCache, TokenLocation, TrustedCa,
};
use model::{EntryKind, Json};

use crate::envoy::{address, all_of, any_of, extension, fixed_cluster, list};
use crate::inputs::{InputKey, Inputs};
use crate::meter;
use crate::settings::milliseconds;

/// The input with all providers.
pub(crate) const PROVIDERS: InputKey = InputKey::ConfigEntries { kind: EntryKind::JwtProvider };
/// Start of the names of the clusters with keys.
pub(crate) const CLUSTER_PREFIX: &str = "jwks_cluster_";
/// Name of the filter, and namespace of the metadata with the claims of verified tokens.
pub(crate) const METADATA: &str = "envoy.filters.http.jwt_authn";
/// CA certificates of the system in Envoy's images.
const SYSTEM_CA_FILE: &str = "/etc/ssl/certs/ca-certificates.crt";
const CLOCK_SKEW_SECONDS_DEFAULT: u32 = 30;
const FETCH_TIMEOUT_DEFAULT: &str = "5s";

/// Returns the names of the providers in a requirement.
pub(crate) fn provider_names(requirement: &JwtRequirement) -> impl Iterator<Item = String> {
    requirement.providers.iter().map(|provider| provider.name.clone())
}

/// Returns the condition of an access rule for the requests that meet a requirement; `None` if it
/// requires nothing.
pub(crate) fn permission(requirement: &JwtRequirement) -> Option<Json> {
    let JwtRequirement { providers } = requirement.clone();
    let of_provider = |RequiredProvider { name, verify_claims }: RequiredProvider| {
        let has = |path: &[String], value: Json| {
            let keys = std::iter::once(payload_key(&name)).chain(path.iter().cloned());
            let path: Vec<Json> = keys.map(|key| json!({"key": key})).collect();
            json!({"metadata": {"filter": METADATA, "path": path, "value": value}})
        };
        let claims = verify_claims.into_iter().map(|RequiredClaim { path, value }| {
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

/// Returns the providers by name. One with a source of certificates that is not supported verifies
/// no token.
fn providers(inputs: &Inputs) -> Vec<(String, JwtProvider)> {
    let plug_in = |it: &JwtProvider| {
        let cluster = it.json_web_key_set.as_ref()?.remote.as_ref()?.jwks_cluster.as_ref()?;
        cluster.tls_certificates.as_ref()?.ca_certificate_provider_instance.clone()
    };
    let all = inputs.entries(EntryKind::JwtProvider).iter();
    let all = all.filter_map(|entry| Some((entry.name.clone(), entry.decode()?)));
    all.filter(|(_, provider)| plug_in(provider).is_none()).collect()
}

fn given(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

/// Returns whether the mesh has a provider.
pub(crate) fn has_providers(inputs: &Inputs) -> bool {
    meter::scope(|| !providers(inputs).is_empty(), |_| 0)
}

/// Returns the names of the providers that intentions refer to.
pub(crate) fn providers_of(intentions: &[model::Intention]) -> BTreeSet<String> {
    let of_permissions = intentions.iter().flat_map(|it| &it.permissions);
    let requirements = of_permissions.map(|it| &it.jwt).chain(intentions.iter().map(|it| &it.jwt));
    requirements.flatten().flat_map(provider_names).collect()
}

/// Returns the filter that verifies the tokens of these providers; `None` if none of them exists.
pub(crate) fn filter(inputs: &Inputs, names: &BTreeSet<String>) -> Option<Json> {
    let wanted = providers(inputs).into_iter().filter(|(name, _)| names.contains(name));
    let providers: BTreeMap<String, Json> =
        wanted.filter_map(|(name, it)| Some((name.clone(), provider(&name, it)?))).collect();
    let tried = |name: &String| json!({"requires_any": {"requirements": [{"provider_name": name}, {"allow_missing_or_failed": {}}]}});
    let mut all: Vec<Json> = providers.keys().map(tried).collect();
    let requires =
        if all.len() > 1 { json!({"requires_all": {"requirements": all}}) } else { all.pop()? };
    let settings =
        json!({"providers": providers, "rules": [{"match": {"prefix": ""}, "requires": requires}]});
    Some(extension(
        METADATA,
        "envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication",
        settings,
    ))
}

/// Returns the clusters from which Envoy fetches keys.
pub(crate) fn clusters(inputs: &Inputs) -> impl Iterator<Item = Json> {
    providers(inputs)
        .into_iter()
        .filter_map(|(name, it)| keys_cluster(it.json_web_key_set?.remote?, &cluster_name(&name)))
}

/// Returns a provider in Envoy's form; `None` without valid keys or numbers.
fn provider(name: &str, entry: JwtProvider) -> Option<Json> {
    let JwtProvider {
        json_web_key_set,
        issuer,
        audiences,
        locations,
        forwarding,
        clock_skew_seconds,
        cache_config,
        meta: _,
    } = entry;
    let Forwarding { header_name, pad_forward_payload_header } = forwarding.unwrap_or_default();
    let TokenCache { size } = cache_config.unwrap_or_default();
    let skew = u32::try_from(clock_skew_seconds).ok()?;
    let size = u32::try_from(size).ok()?;
    let mut provider = json!({
        "issuer": issuer,
        "audiences": audiences,
        "payload_in_metadata": payload_key(name),
        "forward_payload_header": given(header_name),
        "pad_forward_payload_header": pad_forward_payload_header,
        "clock_skew_seconds": if skew > 0 { skew } else { CLOCK_SKEW_SECONDS_DEFAULT },
        "jwt_cache_config": (size > 0).then(|| json!({"jwt_cache_size": size})),
    });
    match json_web_key_set? {
        KeySet { local: Some(LocalKeys { jwks, filename }), remote: _ } => {
            provider["local_jwks"] = match given(jwks) {
                Some(keys) => {
                    json!({"inline_string": String::from_utf8(model::decode_base64(&keys).ok()?).ok()?})
                }
                None => json!({"filename": given(filename)?}),
            };
        }
        KeySet { local: None, remote } => {
            provider["remote_jwks"] = remote_keys(remote?, &cluster_name(name))?;
        }
    }
    for TokenLocation { header, query_param, cookie } in locations {
        let header = header.map(|HeaderLocation { name, value_prefix, forward }| {
            provider["forward"] = (forward || provider["forward"] == true).into();
            json!({"name": name, "value_prefix": value_prefix})
        });
        let [parameter, cookie] =
            [query_param, cookie].map(|named| named.map(|it| Json::from(it.name)));
        for (field, found) in
            [("from_headers", header), ("from_params", parameter), ("from_cookies", cookie)]
        {
            provider[field] = list(&provider, field).iter().cloned().chain(found).collect();
        }
    }
    Some(provider)
}

fn remote_keys(keys: RemoteKeys, cluster: &str) -> Option<Json> {
    // The cluster has the other two.
    let RemoteKeys {
        uri,
        request_timeout_ms,
        cache_duration,
        fetch_asynchronously,
        retry_policy,
        use_sni: _,
        jwks_cluster: _,
    } = keys;
    let timeout = Some(u64::try_from(request_timeout_ms).ok()?).filter(|timeout| *timeout > 0);
    let timeout = timeout.map_or_else(|| FETCH_TIMEOUT_DEFAULT.to_owned(), milliseconds);
    let retries = retry_policy.map(|RetryPolicy { num_retries, retry_policy_back_off }| {
        let BackOff { base_interval, max_interval } = retry_policy_back_off.unwrap_or_default();
        let base = base_interval.given().unwrap_or_else(|| "1s".to_owned());
        let back_off = json!({"base_interval": base, "max_interval": max_interval.given()});
        json!({"num_retries": num_retries.clamp(0, u32::MAX.into()), "retry_back_off": back_off})
    });
    Some(json!({
        "http_uri": {"uri": uri, "cluster": cluster, "timeout": timeout},
        "cache_duration": cache_duration.given(),
        "async_fetch": fetch_asynchronously.then(|| json!({"fast_listener": true})),
        "retry_policy": retries,
    }))
}

fn trusted_source(
    TrustedCa { filename, environment_variable, inline_string, inline_bytes }: TrustedCa,
) -> Json {
    json!({
        "filename": given(filename),
        "environment_variable": given(environment_variable),
        "inline_string": given(inline_string),
        "inline_bytes": given(inline_bytes),
    })
}

/// Returns the cluster of the server with the keys; `None` if the URI is invalid.
fn keys_cluster(keys: RemoteKeys, name: &str) -> Option<Json> {
    let KeysCluster { discovery_type, tls_certificates, connect_timeout } =
        keys.jwks_cluster.unwrap_or_default();
    let KeysTls { trusted_ca, ca_certificate_provider_instance: _ } =
        tls_certificates.unwrap_or_default();
    let (scheme, rest) = keys.uri.split_once("://")?;
    let is_tls = !scheme.eq_ignore_ascii_case("http");
    let authority = rest.split(['/', '?']).next()?;
    let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (authority, if is_tls { 443 } else { 80 }),
    };
    let host = host.trim_matches(['[', ']']);
    let is_name = host.parse::<IpAddr>().is_err();
    let mut cluster = fixed_cluster(name, &address(host, port));
    if is_name && discovery_type == Some(DiscoveryType::LogicalDns) {
        cluster["type"] = "LOGICAL_DNS".into();
    }
    if let Some(timeout) = connect_timeout.given() {
        cluster["connect_timeout"] = timeout.into();
    }
    if is_tls {
        let server_name = (is_name && (keys.use_sni || trusted_ca.is_none())).then_some(host);
        let names = json!([{"san_type": if is_name { "DNS" } else { "IP_ADDRESS" }, "matcher": {"exact": host}}]);
        let trusted =
            trusted_ca.map_or_else(|| json!({"filename": SYSTEM_CA_FILE}), trusted_source);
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
