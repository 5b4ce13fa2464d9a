//! Settings of TLS: the flat keys, `tls.defaults`, and the blocks of the protocols that may differ
//! from them.
//!
//! A protocol's block wins over `tls.defaults`, which wins over the flat keys. No file is opened
//! here.

use std::path::PathBuf;
use std::time::Duration;

use crate::read::Reader;

/// TLS of the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// HTTPS.
    pub https: TlsProtocol,
    /// RPC with and between servers.
    pub internal_rpc: TlsProtocol,
    /// Connections of Envoy proxies to a client agent.
    pub grpc: TlsProtocol,
    /// Require server certificates to be valid for `server.<datacenter>.<domain>`.
    pub verify_server_hostname: bool,
    /// Server name that health checks verify instead of the host name; empty for the host name.
    pub server_name: String,
    /// Use the authorities and the certificate for checks.
    pub for_checks: bool,
}

/// TLS of one protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsProtocol {
    /// Authorities.
    pub ca_file: Option<PathBuf>,
    /// Folder of authorities.
    pub ca_path: Option<PathBuf>,
    /// Certificate and chain.
    pub cert_file: Option<PathBuf>,
    /// Private key.
    pub key_file: Option<PathBuf>,
    /// Require a certificate from a trusted authority on incoming connections. For RPC, this also
    /// requires TLS.
    pub verify_incoming: bool,
    /// Use TLS for all connections to servers.
    pub verify_outgoing: bool,
    /// Reject TLS 1.2.
    pub only_tls13: bool,
    /// IANA numbers of the TLS 1.2 suites to offer; empty for all.
    pub cipher_suites: Vec<u16>,
    /// Time in which a handshake must be done.
    pub handshake_timeout: Duration,
}

impl TlsProtocol {
    /// Returns whether there are authorities to verify peers.
    #[must_use]
    pub fn has_authorities(&self) -> bool {
        self.ca_file.is_some() || self.ca_path.is_some()
    }

    /// Returns whether there is a certificate.
    #[must_use]
    pub fn has_identity(&self) -> bool {
        self.cert_file.is_some() && self.key_file.is_some()
    }
}

/// The keys that a protocol, `tls.defaults` and the flat settings have in common.
struct Keys {
    ca_file: &'static str,
    ca_path: &'static str,
    cert_file: &'static str,
    key_file: &'static str,
    min_version: &'static str,
    cipher_suites: &'static str,
    verify_incoming: &'static str,
    verify_outgoing: &'static str,
}

macro_rules! keys {
    ($block:literal) => {
        Keys {
            ca_file: concat!("tls.", $block, ".ca_file"),
            ca_path: concat!("tls.", $block, ".ca_path"),
            cert_file: concat!("tls.", $block, ".cert_file"),
            key_file: concat!("tls.", $block, ".key_file"),
            min_version: concat!("tls.", $block, ".tls_min_version"),
            cipher_suites: concat!("tls.", $block, ".tls_cipher_suites"),
            verify_incoming: concat!("tls.", $block, ".verify_incoming"),
            verify_outgoing: concat!("tls.", $block, ".verify_outgoing"),
        }
    };
}

const FLAT: Keys = Keys {
    ca_file: "ca_file",
    ca_path: "ca_path",
    cert_file: "cert_file",
    key_file: "key_file",
    min_version: "tls_min_version",
    cipher_suites: "tls_cipher_suites",
    verify_incoming: "verify_incoming",
    verify_outgoing: "verify_outgoing",
};
const DEFAULTS: Keys = keys!("defaults");
const HTTPS: Keys = keys!("https");
const INTERNAL_RPC: Keys = keys!("internal_rpc");
const GRPC: Keys = keys!("grpc");

/// Reads and checks all of it.
pub(crate) fn tls(reader: &mut Reader<'_>) -> Tls {
    let mut https = protocol(reader, &HTTPS, &["verify_incoming", "verify_incoming_https"]);
    let mut internal_rpc =
        protocol(reader, &INTERNAL_RPC, &["verify_incoming", "verify_incoming_rpc"]);
    // As in Consul, the flat key is older than TLS settings for gRPC and does not apply to it.
    let mut grpc = protocol(reader, &GRPC, &[]);
    https.handshake_timeout = reader.positive_duration("limits.https_handshake_timeout");
    internal_rpc.handshake_timeout = reader.positive_duration("limits.rpc_handshake_timeout");
    grpc.handshake_timeout = https.handshake_timeout;
    let verify_server_hostname = reader
        .some_flag("tls.internal_rpc.verify_server_hostname")
        .or_else(|| reader.some_flag("tls.defaults.verify_server_hostname"))
        .unwrap_or_else(|| reader.flag("verify_server_hostname"));
    // Host name verification implies outgoing TLS.
    internal_rpc.verify_outgoing |= verify_server_hostname;
    check(reader, &https, "cert_file");
    if internal_rpc != https {
        check(reader, &internal_rpc, "key_file");
    }
    Tls {
        https,
        internal_rpc,
        grpc,
        verify_server_hostname,
        server_name: reader.text("server_name"),
        for_checks: reader.flag("enable_agent_tls_for_checks"),
    }
}

fn protocol(reader: &mut Reader<'_>, block: &Keys, flat_verify_incoming: &[&str]) -> TlsProtocol {
    let text = |key: fn(&Keys) -> &'static str| {
        [key(block), key(&DEFAULTS), key(&FLAT)]
            .into_iter()
            .find_map(|key| Some((key, reader.some_text(key)?)))
    };
    let path = |key: fn(&Keys) -> &'static str| text(key).map(|(_, path)| PathBuf::from(path));
    let flag = |key: fn(&Keys) -> &'static str| {
        [key(block), key(&DEFAULTS)].into_iter().find_map(|it| reader.some_flag(it))
    };
    let suites = text(|keys| keys.cipher_suites);
    let min_version = text(|keys| keys.min_version);
    let mut protocol = TlsProtocol {
        ca_file: path(|keys| keys.ca_file),
        ca_path: path(|keys| keys.ca_path),
        cert_file: path(|keys| keys.cert_file),
        key_file: path(|keys| keys.key_file),
        verify_incoming: flag(|keys| keys.verify_incoming)
            .unwrap_or_else(|| flat_verify_incoming.iter().any(|key| reader.flag(key))),
        verify_outgoing: flag(|keys| keys.verify_outgoing)
            .unwrap_or_else(|| reader.flag("verify_outgoing")),
        only_tls13: false,
        cipher_suites: Vec::new(),
        handshake_timeout: Duration::ZERO,
    };
    if let Some((key, text)) = min_version {
        protocol.only_tls13 = is_only_tls13(reader, key, &text);
    }
    if let Some((key, names)) = suites {
        protocol.cipher_suites = cipher_suites(reader, key, &names);
    }
    protocol
}

/// Supported TLS 1.2 cipher suites, with their IANA names and numbers.
const CIPHER_SUITES: [(&str, u16); 6] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", 0xc02b),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", 0xc02c),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca9),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", 0xc02f),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", 0xc030),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca8),
];

/// Returns the numbers of the suites in a list that is separated by commas.
fn cipher_suites(reader: &mut Reader<'_>, key: &'static str, names: &str) -> Vec<u16> {
    let mut numbers = Vec::new();
    for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        // Go also accepts the names of the ChaCha20 suites without the hash.
        let hash = if name.ends_with("_POLY1305") { "_SHA256" } else { "" };
        match CIPHER_SUITES.iter().find(|(known, _)| known.strip_prefix(name) == Some(hash)) {
            Some((_, number)) => numbers.push(*number),
            None if reader.has_refused(key) => {}
            None => {
                let known = CIPHER_SUITES.map(|(known, _)| known).join(", ");
                reader.refuse(key, &format!("{key}: unsupported cipher {name:?}; use {known}"));
            }
        }
    }
    numbers
}

fn is_only_tls13(reader: &mut Reader<'_>, key: &'static str, text: &str) -> bool {
    match text {
        "tls13" | "TLSv1_3" => true,
        "tls10" | "tls11" | "tls12" | "TLSv1_0" | "TLSv1_1" | "TLSv1_2" | "TLS_AUTO" => false,
        other if !reader.has_refused(key) => {
            let known = if key == FLAT.min_version { "tls12,tls13" } else { "TLSv1_2,TLSv1_3" };
            reader.refuse(
                key,
                &format!("{key}: value {other:?} not supported, please specify one of [{known}]"),
            );
            false
        }
        _ => false,
    }
}

/// Validates the settings, with Consul's error messages. `key` is the setting named in errors about
/// an incomplete identity.
fn check(reader: &mut Reader<'_>, protocol: &TlsProtocol, key: &'static str) {
    if reader.has_refused("cert_file")
        || reader.has_refused("verify_incoming")
        || reader.has_refused("verify_outgoing")
    {
        return;
    }
    if protocol.cert_file.is_some() != protocol.key_file.is_some() {
        reader.refuse(key, "cert_file and key_file are needed together: give both, or none");
    }
    // An agent that gets its certificate from the servers starts without one.
    let is_given = reader.flag("auto_encrypt.tls") || reader.flag("auto_config.enabled");
    if protocol.verify_incoming && !protocol.has_authorities() {
        reader.refuse("verify_incoming", "VerifyIncoming set, and no CA certificate provided!");
    } else if protocol.verify_incoming && !protocol.has_identity() && !is_given {
        reader.refuse("verify_incoming", "VerifyIncoming set, and no Cert/Key pair provided!");
    }
    if protocol.verify_outgoing && !protocol.has_authorities() {
        reader.refuse("verify_outgoing", "VerifyOutgoing set, and no CA certificate provided!");
    }
}
