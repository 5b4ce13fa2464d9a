//! Settings of `auto_encrypt` (for agents with a token) and `auto_config` (for agents with a valid
//! JWT), read from the merged values.

use std::net::IpAddr;
use std::path::PathBuf;

use model::Token;
use serde_json::{Value, json};

use crate::config::Config;
use crate::read::Reader;

/// Settings of `auto_encrypt` and `auto_config`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AutoConfigSettings {
    /// Method of this client; `None` if it uses neither.
    pub by: Option<AutoConfigMethod>,
    /// Further names that its certificate is for.
    pub names: Vec<String>,
    /// Further addresses that its certificate is for.
    pub addresses: Vec<IpAddr>,
    /// This server issues certificates to agents whose token can write their node.
    pub gives_certificates: bool,
    /// Rules for the clients that this server configures.
    pub authorizer: Option<Authorizer>,
}

/// Method by which a client gets its certificate from the servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AutoConfigMethod {
    /// With its token, to the servers that it joins.
    Token,
    /// With a JWT.
    Jwt {
        /// The JWT; empty when it is in the file.
        token: Token,
        /// File that it is in.
        file: Option<PathBuf>,
        /// Addresses of the servers.
        servers: Vec<String>,
    },
}

/// Authorization rules for `auto_config` requests.
#[derive(Clone, Debug, PartialEq)]
pub struct Authorizer {
    /// Requirements for JWTs, in the format of an auth method of type `jwt`.
    pub method: Value,
    /// Assertions about the claims, with `${node}` for the name of the agent.
    pub assertions: Vec<String>,
}

impl AutoConfigSettings {
    /// Returns whether this server accepts agents without a certificate.
    #[must_use]
    pub fn is_offered(&self) -> bool {
        self.gives_certificates || self.authorizer.is_some()
    }
}

const KEYS: [(&str, &str); 9] = [
    ("auto_config.authorization.static.jwks_url", "JWKSURL"),
    ("auto_config.authorization.static.jwks_ca_cert", "JWKSCACert"),
    ("auto_config.authorization.static.oidc_discovery_url", "OIDCDiscoveryURL"),
    ("auto_config.authorization.static.oidc_discovery_ca_cert", "OIDCDiscoveryCACert"),
    ("auto_config.authorization.static.bound_issuer", "BoundIssuer"),
    ("auto_config.authorization.static.expiration_leeway", "ExpirationLeeway"),
    ("auto_config.authorization.static.not_before_leeway", "NotBeforeLeeway"),
    ("auto_config.authorization.static.clock_skew_leeway", "ClockSkewLeeway"),
    ("auto_config.authorization.static.claim_mappings", "ClaimMappings"),
];
const LISTS: [(&str, &str); 4] = [
    ("auto_config.authorization.static.jwt_validation_pub_keys", "JWTValidationPubKeys"),
    ("auto_config.authorization.static.jwt_supported_algs", "JWTSupportedAlgs"),
    ("auto_config.authorization.static.bound_audiences", "BoundAudiences"),
    ("auto_config.authorization.static.list_claim_mappings", "ListClaimMappings"),
];

pub(crate) fn auto_config(reader: &mut Reader<'_>) -> AutoConfigSettings {
    let is_configured = reader.flag("auto_config.enabled");
    let is_encrypted = reader.flag("auto_encrypt.tls");
    let by = match (is_configured, is_encrypted) {
        (true, _) => Some(AutoConfigMethod::Jwt {
            token: Token::new(reader.text("auto_config.intro_token")),
            file: reader.some_text("auto_config.intro_token_file").map(PathBuf::from),
            servers: reader.expanded_list("auto_config.server_addresses"),
        }),
        (false, true) => Some(AutoConfigMethod::Token),
        (false, false) => None,
    };
    let (names, addresses) = if is_configured {
        ("auto_config.dns_sans", "auto_config.ip_sans")
    } else {
        ("auto_encrypt.dns_san", "auto_encrypt.ip_san")
    };
    let authorizer = reader.flag("auto_config.authorization.enabled").then(|| {
        let given =
            KEYS.iter().chain(&LISTS).map(|(key, name)| ((*name).to_owned(), reader.any(key)));
        let method = Value::Object(given.collect());
        Authorizer {
            method,
            assertions: reader.text_list("auto_config.authorization.static.claim_assertions"),
        }
    });
    AutoConfigSettings {
        by,
        names: reader.text_list(names),
        // Those that cannot be read are warned of.
        addresses: reader
            .text_list(addresses)
            .iter()
            .filter_map(|text| text.parse().ok())
            .collect(),
        gives_certificates: reader.flag("auto_encrypt.allow_tls"),
        authorizer,
    }
}

/// Validates the settings, with Consul's error messages.
pub(crate) fn check(reader: &mut Reader<'_>, config: &Config, warnings: &mut Vec<String>) {
    for (key, key_path) in [
        ("auto_encrypt.ip_san", "AutoEncrypt.IPSAN"),
        ("auto_config.ip_sans", "auto_config.ip_sans"),
    ] {
        let texts = reader.text_list(key);
        let wrong = texts.iter().filter(|text| text.parse::<IpAddr>().is_err());
        warnings.extend(wrong.map(|text| format!("Cannot parse ip {text:?} from {key_path}")));
    }
    if config.server {
        check_server(reader, config, warnings);
    } else {
        check_client(reader, config, warnings);
    }
}

fn check_server(reader: &mut Reader<'_>, config: &Config, warnings: &mut Vec<String>) {
    let rpc = &config.tls.internal_rpc;
    if reader.flag("auto_encrypt.tls") {
        reader.refuse("auto_encrypt.tls", "auto_encrypt.tls can only be used on a client.");
    }
    if reader.flag("auto_config.enabled") {
        reader.refuse(
            "auto_config.enabled",
            "auto_config.enabled cannot be set to true for server agents.",
        );
    }
    if config.auto_config.gives_certificates && !rpc.verify_incoming {
        warnings.push(
            "auto_encrypt.allow_tls gives certificates that nobody asks for: set verify_incoming or verify_incoming_rpc, \
             once all agents speak TLS"
                .to_owned(),
        );
    }
    if config.auto_config.authorizer.is_some() && !rpc.has_identity() {
        let text = "auto_config.authorization.enabled cannot be set without providing a TLS certificate for the server";
        reader.refuse("auto_config.authorization.enabled", text);
    }
}

fn check_client(reader: &mut Reader<'_>, config: &Config, warnings: &mut Vec<String>) {
    let rpc = &config.tls.internal_rpc;
    if config.auto_config.gives_certificates {
        reader.refuse(
            "auto_encrypt.allow_tls",
            "auto_encrypt.allow_tls can only be used on a server.",
        );
    }
    if config.auto_config.authorizer.is_some() {
        let text = "auto_config.authorization.enabled cannot be set to true for client agents";
        reader.refuse("auto_config.authorization.enabled", text);
    }
    match &config.auto_config.by {
        None => {}
        Some(AutoConfigMethod::Token)
            if !rpc.has_authorities() && !reader.has_refused("verify_outgoing") =>
        {
            let text = "auto_encrypt.tls needs ca_file or ca_path: without authorities anybody could pass for a server";
            reader.refuse("auto_encrypt.tls", text);
        }
        Some(AutoConfigMethod::Token) => {}
        Some(AutoConfigMethod::Jwt { token, file, servers }) => {
            let key = "auto_config.enabled";
            if reader.flag("auto_encrypt.tls") {
                reader.refuse(
                    key,
                    "both auto_encrypt.tls and auto_config.enabled cannot be set to true.",
                );
            } else if !rpc.verify_outgoing {
                let text = "auto_config.enabled cannot be set without configuring TLS for server communications";
                reader.refuse(key, text);
            } else if token.secret().is_empty() && file.is_none() {
                let text = "One of auto_config.intro_token, auto_config.intro_token_file or the CONSUL_INTRO_TOKEN \
                            environment variable must be set to enable auto_config";
                reader.refuse(key, text);
            } else if servers.is_empty() {
                reader.refuse(
                    key,
                    "auto_config.enabled is set without providing a list of addresses",
                );
            }
            if !token.secret().is_empty() && file.is_some() {
                let text = "Both an intro token and intro token file are set. The intro token will be used instead of the file";
                warnings.push(text.to_owned());
            }
        }
    }
}

/// Returns the authorizer as `/v1/agent/self` shows it.
pub(crate) fn authorizer_json(config: &Config) -> Value {
    let authorizer = config.auto_config.authorizer.as_ref();
    let mut method = json!({
        "BoundAudiences": null, "BoundIssuer": "", "ClaimMappings": null,
        "ClockSkewLeeway": 0, "ExpirationLeeway": 0, "JWKSCACert": "", "JWKSURL": "", "JWTSupportedAlgs": null,
        "JWTValidationPubKeys": null, "ListClaimMappings": null, "NotBeforeLeeway": 0, "OIDCDiscoveryCACert": "",
        "OIDCDiscoveryURL": "",
    });
    if let Value::Object(fields) = &mut method {
        fields.extend(
            authorizer.into_iter().filter_map(|it| it.method.as_object().cloned()).flatten(),
        );
    }
    json!({
        "AllowReuse": false,
        "AuthMethod": {
            "ACLAuthMethodEnterpriseFields": {}, "Config": method, "Description": "", "DisplayName": "",
            "EnterpriseMeta": {}, "MaxTokenTTL": "0s", "Name": "Auto Config Authorizer",
            "RaftIndex": {"CreateIndex": 0, "ModifyIndex": 0}, "TokenLocality": "", "Type": "jwt",
        },
        "ClaimAssertions": authorizer.map(|it| it.assertions.clone()).unwrap_or_default(),
        "Enabled": authorizer.is_some(),
    })
}
