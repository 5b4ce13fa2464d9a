//! Parsed `Config` of an auth method. It is validated completely when it is written, and never
//! refers to files: certificates and keys are in PEM format.

use std::collections::BTreeMap;

use crate::request::{RequestError, failure};
use filter::{Kind, Schema};
use jwt::{Algorithm, Expectations, Keys, Mappings, PublicKey, Unverified};
use model::{AclAuthMethod, Json, Token};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};

pub(super) static JWT: Schema =
    Schema(&[("value", Kind::Map(&Kind::Text)), ("list", Kind::Map(&Kind::Texts))]);
static SERVICE_ACCOUNT: Schema =
    Schema(&[("namespace", Kind::Text), ("name", Kind::Text), ("uid", Kind::Text)]);
static KUBERNETES: Schema = Schema(&[("serviceaccount", Kind::Struct(&SERVICE_ACCOUNT))]);

/// Validated auth method.
#[derive(Clone, Debug)]
pub enum Method {
    /// JWTs of an issuer.
    Jwt(JwtMethod),
    /// Users of an OpenID Connect provider.
    Oidc(OidcMethod),
    /// Kubernetes service accounts.
    Kubernetes(KubernetesMethod),
}

/// Source of an issuer's keys.
#[derive(Clone, Debug)]
pub enum KeySource {
    /// Keys in the configuration.
    Static(Keys),
    /// URL of a key set, with the certificate authorities (PEM) for its server. If they are empty,
    /// the authorities of the system are used.
    Url(String, String),
    /// URL of an issuer with a discovery document, with the certificate authorities as for
    /// [`Self::Url`].
    Discovery(String, String),
}

/// JWT auth method.
#[derive(Clone, Debug)]
pub struct JwtMethod {
    /// Keys of the issuer.
    pub keys: KeySource,
    /// Accepted signature algorithms; all supported ones if empty.
    pub algorithms: Vec<Algorithm>,
    /// Expected claims.
    pub expected: Expectations,
    /// Mapping of claims for binding rules.
    pub mappings: Mappings,
}

/// OpenID Connect auth method.
#[derive(Clone, Debug)]
pub struct OidcMethod {
    /// Validation of the tokens.
    pub tokens: JwtMethod,
    /// Client ID at the provider.
    pub client_id: String,
    /// Client secret; empty for a public client.
    pub client_secret: Token,
    /// Accepted redirect URLs.
    pub redirect_uris: Vec<String>,
    /// Scopes in addition to `openid`.
    pub scopes: Vec<String>,
    /// Requested authentication contexts (`acr_values`).
    pub acr_values: Vec<String>,
}

/// Kubernetes auth method.
#[derive(Clone, Debug)]
pub struct KubernetesMethod {
    /// URL of the API server.
    pub host: String,
    /// Certificate authorities (PEM) for the API server.
    pub ca: String,
    /// Token of a service account with access to the `TokenReview` API.
    pub service_account: Token,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JwtConfig {
    #[serde(rename = "JWTValidationPubKeys")]
    keys: Option<Vec<String>>,
    #[serde(rename = "JWKSURL")]
    key_set: String,
    #[serde(rename = "JWKSCACert")]
    key_set_ca: String,
    #[serde(rename = "OIDCDiscoveryURL")]
    discovery: String,
    #[serde(rename = "OIDCDiscoveryCACert")]
    discovery_ca: String,
    #[serde(rename = "JWTSupportedAlgs")]
    algorithms: Option<Vec<String>>,
    bound_audiences: Option<Vec<String>>,
    bound_issuer: String,
    claim_mappings: Option<BTreeMap<String, String>>,
    list_claim_mappings: Option<BTreeMap<String, String>>,
    #[serde(deserialize_with = "seconds")]
    expiration_leeway: i64,
    #[serde(deserialize_with = "seconds")]
    not_before_leeway: i64,
    #[serde(deserialize_with = "seconds")]
    clock_skew_leeway: i64,
    #[serde(rename = "OIDCClientID")]
    client_id: String,
    #[serde(rename = "OIDCClientSecret")]
    client_secret: Token,
    #[serde(rename = "AllowedRedirectURIs")]
    redirect_uris: Option<Vec<String>>,
    #[serde(rename = "OIDCScopes")]
    scopes: Option<Vec<String>>,
    #[serde(rename = "OIDCACRValues")]
    acr_values: Option<Vec<String>>,
    /// Accepted for compatibility. It has no effect, because secrets are never logged.
    #[serde(rename = "VerboseOIDCLogging")]
    _verbose: IgnoredAny,
}

const KEY_FIELDS: &[&str] = &["JWTValidationPubKeys", "JWKSURL", "JWKSCACert"];
const TOKEN_FIELDS: &[&str] = &[
    "OIDCDiscoveryURL",
    "OIDCDiscoveryCACert",
    "JWTSupportedAlgs",
    "BoundAudiences",
    "BoundIssuer",
    "ClaimMappings",
    "ListClaimMappings",
    "ExpirationLeeway",
    "NotBeforeLeeway",
    "ClockSkewLeeway",
];
const OIDC_FIELDS: &[&str] = &[
    "OIDCClientID",
    "OIDCClientSecret",
    "AllowedRedirectURIs",
    "OIDCScopes",
    "OIDCACRValues",
    "VerboseOIDCLogging",
];

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct KubernetesConfig {
    host: String,
    #[serde(rename = "CACert")]
    ca: String,
    #[serde(rename = "ServiceAccountJWT")]
    service_account: Token,
}

/// Parses a duration in Go's format or in nanoseconds, and returns it in seconds.
fn seconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let nanos = match Json::deserialize(deserializer)? {
        Json::Number(nanos) => nanos.as_i64().unwrap_or_default(),
        Json::String(text) => model::parse_nanos(&text).map_err(serde::de::Error::custom)?,
        _ => 0,
    };
    // Rounds a positive duration below one second up, because 0 selects the default.
    Ok(if nanos > 0 { (nanos / 1_000_000_000).max(1) } else { nanos.signum() })
}

fn decode<T: DeserializeOwned + Default>(
    config: &Json,
    known: &[&[&str]],
) -> Result<T, RequestError> {
    let wrong = |reason: String| failure!("Invalid Auth Method: error decoding config: {reason}");
    if config.is_null() {
        return Ok(T::default());
    }
    let fields = config.as_object().ok_or_else(|| wrong("it is not an object".to_owned()))?;
    let is_known = |name: &String| {
        known.iter().copied().flatten().any(|field| lenient::same_name(field, name))
    };
    let unknown: Vec<&str> =
        fields.keys().filter(|name| !is_known(name)).map(String::as_str).collect();
    if !unknown.is_empty() {
        return Err(wrong(format!("'' has invalid keys: {}", unknown.join(", "))));
    }
    lenient::decode(&config.into(), &lenient::refuse).map_err(|error| wrong(error.to_string()))
}

fn invalid(reason: impl std::fmt::Display) -> RequestError {
    failure!("Invalid Auth Method: {reason}")
}

impl Method {
    /// Parses an auth method.
    ///
    /// # Errors
    /// Returns an error if the settings are invalid.
    pub fn parse(method: &AclAuthMethod) -> Result<Self, RequestError> {
        match method.kind.as_str() {
            "jwt" => {
                let config: JwtConfig = decode(&method.config, &[KEY_FIELDS, TOKEN_FIELDS])?;
                Ok(Self::Jwt(jwt_method(&config)?))
            }
            "oidc" => oidc_method(&decode(&method.config, &[TOKEN_FIELDS, OIDC_FIELDS])?),
            "kubernetes" => kubernetes_method(decode(
                &method.config,
                &[&["Host", "CACert", "ServiceAccountJWT"]],
            )?),
            _ => Err(failure!("Invalid Auth Method: Type should be one of: [jwt kubernetes oidc]")),
        }
    }

    /// Returns the schema for selectors in binding rules.
    #[must_use]
    pub fn schema(&self) -> &'static Schema {
        match self {
            Self::Jwt(_) | Self::Oidc(_) => &JWT,
            Self::Kubernetes(_) => &KUBERNETES,
        }
    }

    /// Returns whether names in binding rules can use a variable.
    #[must_use]
    pub fn has_variable(&self, name: &str) -> bool {
        match self {
            Self::Jwt(jwt) | Self::Oidc(OidcMethod { tokens: jwt, .. }) => name
                .strip_prefix("value.")
                .is_some_and(|name| jwt.mappings.values.values().any(|mapped| mapped == name)),
            Self::Kubernetes(_) => name
                .strip_prefix("serviceaccount.")
                .is_some_and(|name| SERVICE_ACCOUNT.0.iter().any(|(field, _)| *field == name)),
        }
    }
}

fn jwt_method(config: &JwtConfig) -> Result<JwtMethod, RequestError> {
    let pems = config.keys.as_deref().unwrap_or_default();
    let keys = match (pems, &*config.key_set, &*config.discovery) {
        ([_, ..], "", "") => {
            let read = |(at, pem): (usize, &String)| {
                PublicKey::from_pem(pem).map_err(|error| {
                    invalid(format!("error parsing public key JWTValidationPubKeys[{at}]: {error}"))
                })
            };
            KeySource::Static(Keys::unnamed(
                pems.iter().enumerate().map(read).collect::<Result<_, _>>()?,
            ))
        }
        ([], url, "") if !url.is_empty() => {
            KeySource::Url(url.to_owned(), config.key_set_ca.clone())
        }
        ([], "", issuer) if !issuer.is_empty() => {
            KeySource::Discovery(issuer.to_owned(), config.discovery_ca.clone())
        }
        _ => {
            return Err(invalid(
                "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"",
            ));
        }
    };
    let named = config.algorithms.iter().flatten();
    let algorithms = named
        .map(|name| {
            Algorithm::parse(name)
                .ok_or_else(|| invalid(format!("Invalid supported algorithm: {name}")))
        })
        .collect::<Result<_, _>>()?;
    let mappings = Mappings {
        values: config.claim_mappings.clone().unwrap_or_default(),
        lists: config.list_claim_mappings.clone().unwrap_or_default(),
    };
    mappings.check().map_err(invalid)?;
    Ok(JwtMethod {
        keys,
        algorithms,
        expected: Expectations {
            issuer: config.bound_issuer.clone(),
            audiences: config.bound_audiences.clone().unwrap_or_default(),
            client_id: None,
            expiration_leeway: config.expiration_leeway,
            not_before_leeway: config.not_before_leeway,
            clock_skew: config.clock_skew_leeway,
        },
        mappings,
    })
}

fn oidc_method(config: &JwtConfig) -> Result<Method, RequestError> {
    if config.discovery.is_empty() {
        return Err(invalid("'OIDCDiscoveryURL' must be set for type \"oidc\""));
    }
    if config.client_id.is_empty() {
        return Err(invalid("'OIDCClientID' must be set for type \"oidc\""));
    }
    if config.client_secret.secret() == super::super::HIDDEN {
        return Err(invalid("'OIDCClientSecret' is a redacted secret: specify the actual one"));
    }
    let redirect_uris = config.redirect_uris.clone().unwrap_or_default();
    if redirect_uris.is_empty() {
        return Err(invalid("'AllowedRedirectURIs' must be set for type \"oidc\""));
    }
    let mut tokens = jwt_method(config)?;
    // The audience of a token that a provider issues for a login is the client ID.
    tokens.expected.client_id = Some(config.client_id.clone());
    Ok(Method::Oidc(OidcMethod {
        tokens,
        client_id: config.client_id.clone(),
        client_secret: config.client_secret.clone(),
        redirect_uris,
        scopes: config.scopes.clone().unwrap_or_default(),
        acr_values: config.acr_values.clone().unwrap_or_default(),
    }))
}

fn kubernetes_method(config: KubernetesConfig) -> Result<Method, RequestError> {
    let ca = &config.ca;
    let token = config.service_account.secret();
    if config.host.is_empty() {
        return Err(invalid("Config.Host is required"));
    }
    if ca.is_empty() {
        return Err(invalid("Config.CACert is required"));
    }
    if !ca.contains("-----BEGIN CERTIFICATE-----") {
        let reason = "error parsing kubernetes ca cert: data does not contain any valid RSA or ECDSA certificates";
        return Err(invalid(reason));
    }
    if token.is_empty() {
        return Err(invalid("Config.ServiceAccountJWT is required"));
    }
    Unverified::parse(token).map_err(|error| {
        invalid(format!("Config.ServiceAccountJWT is not a valid JWT: {error}"))
    })?;
    Ok(Method::Kubernetes(KubernetesMethod {
        host: config.host.trim_end_matches('/').to_owned(),
        ca: config.ca,
        service_account: config.service_account,
    }))
}
