//! The rows of `auto_encrypt` and `auto_config`: how agents without a certificate get one from the
//! servers.

use super::Kind::{Bool, Duration, Text, TextList, TextMap};
use super::{Kind, Setting, Support};

const fn row(key: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Setting {
    Setting::new(key, kind, default, doc)
}

const DNS_NAMES: &str = "Additional DNS names for the certificate, besides localhost.";
const ADDRESSES: &str =
    "Additional IP addresses for the certificate, besides the addresses of localhost.";

/// The rows.
pub(super) static INTRODUCTION: &[Setting] = &[
    row(
        "auto_encrypt.allow_tls",
        Bool,
        "false",
        "Issue certificates to client agents that request one (servers only).",
    )
    .protective(),
    row(
        "auto_encrypt.tls",
        Bool,
        "false",
        "Request a certificate from the servers on start and renew it (clients only).",
    )
    .protective(),
    row("auto_encrypt.dns_san", TextList, "[]", DNS_NAMES),
    row("auto_encrypt.ip_san", TextList, "[]", ADDRESSES),
    row(
        "auto_config.enabled",
        Bool,
        "false",
        "Request a certificate, a token and settings from the servers (clients only).",
    )
    .protective(),
    row(
        "auto_config.intro_token",
        Text,
        "\"\"",
        "JWT for that request; can also be set as CONSUL_INTRO_TOKEN in the environment.",
    ),
    row("auto_config.intro_token_file", Text, "\"\"", "File with the JWT for that request."),
    row(
        "auto_config.server_addresses",
        TextList,
        "[]",
        "Servers that process the request, as host or host:port; the default port is 8300.",
    ),
    row("auto_config.dns_sans", TextList, "[]", DNS_NAMES),
    row("auto_config.ip_sans", TextList, "[]", ADDRESSES),
    row(
        "auto_config.authorization.enabled",
        Bool,
        "false",
        "Configure client agents that present a valid JWT (servers only).",
    )
    .protective(),
    row(
        "auto_config.authorization.static.jwt_validation_pub_keys",
        TextList,
        "[]",
        "Public keys that validate JWTs, in PEM format.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.jwks_url",
        Text,
        "\"\"",
        "URL of the JSON Web Key Set that validates JWTs.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.jwks_ca_cert",
        Text,
        "\"\"",
        "Certificate authorities for jwks_url, in PEM format.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.oidc_discovery_url",
        Text,
        "\"\"",
        "URL of the OIDC issuer whose keys validate JWTs.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.oidc_discovery_ca_cert",
        Text,
        "\"\"",
        "Certificate authorities for oidc_discovery_url, in PEM format.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.jwt_supported_algs",
        TextList,
        "[]",
        "Accepted signature algorithms; defaults to all secure ones.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.bound_audiences",
        TextList,
        "[]",
        "Accepted audiences of the JWT.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.bound_issuer",
        Text,
        "\"\"",
        "Required issuer of the JWT.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.claim_mappings",
        TextMap,
        "{}",
        "Claims to copy, with the name under which assertions use them as value.NAME.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.list_claim_mappings",
        TextMap,
        "{}",
        "List claims to copy, with the name under which assertions use them as list.NAME.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.claim_assertions",
        TextList,
        "[]",
        "Expressions that must all be true; ${node} is the node name.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.expiration_leeway",
        Duration,
        "\"0s\"",
        "Time for which an expired JWT stays valid.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.not_before_leeway",
        Duration,
        "\"0s\"",
        "Time for which a JWT is valid before its start time.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.clock_skew_leeway",
        Duration,
        "\"0s\"",
        "Allowed difference between the clocks.",
    )
    .protective(),
    row(
        "auto_config.authorization.static.allow_reuse",
        Bool,
        "false",
        "Has no function in this agent.",
    )
    .protective()
    .support(Support::NoOp),
];
