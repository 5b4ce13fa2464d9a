//! `consul tls cert create`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail};
use client::os_error_text;
use client::tls::{parse_certificates, parse_key, presenter};
use rcgen::{DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType};
use rustls_pki_types::PrivateKeyDer;

use super::files::{certificate_params, new_key, save_certificate, save_key};
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::flags::{Flag, Parsed, ValueKind};

/// Days that a certificate lives.
const DAYS_DEFAULT: u64 = 365;

/// Consul's warning before a server's certificate.
const WARNING: &str = "==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.";

const ADDITIONAL_DNSNAME: Flag = Flag::new(
    "additional-dnsname",
    ValueKind::Text("value"),
    "Additional DNS name. May be repeated.",
);
const ADDITIONAL_IPADDRESS: Flag = Flag::new(
    "additional-ipaddress",
    ValueKind::Text("value"),
    "Additional IP address. May be repeated.",
);
const CA: Flag =
    Flag::new("ca", ValueKind::Text("string"), "CA certificate. Defaults to DOMAIN-agent-ca.pem.");
const CLI: Flag = Flag::new("cli", ValueKind::Bool, "Create a certificate for the command line.");
const CLIENT: Flag =
    Flag::new("client", ValueKind::Bool, "Create a certificate for client agents.");
const DAYS: Flag = Flag::new(
    "days",
    ValueKind::Uint,
    "Number of days for which the certificate is valid. Defaults to 365.",
);
const DC: Flag = Flag::new(
    "dc",
    ValueKind::Text("string"),
    "Datacenter that the certificate is for. Defaults to dc1.",
);
const DOMAIN: Flag = Flag::new(
    "domain",
    ValueKind::Text("string"),
    "DNS domain of the cluster. Defaults to consul.",
);
const KEY: Flag = Flag::new(
    "key",
    ValueKind::Text("string"),
    "Private key of the CA. Defaults to DOMAIN-agent-ca-key.pem.",
);
const NODE: Flag = Flag::new(
    "node",
    ValueKind::Text("string"),
    "Node name of the server. Adds the DNS name NODE.server.DC.DOMAIN to the certificate.",
);
const SERVER: Flag = Flag::new(
    "server",
    ValueKind::Bool,
    "Create a certificate for servers. Agents with this certificate can act as servers.",
);

/// Name, help text and entry point of this command.
pub const CREATE: Command = Command {
    name: "tls cert create",
    synopsis: "Creates a certificate",
    usage: "[options]",
    about: "Creates a private key and a certificate, which is signed by the CA from `consul tls \
            ca create`. With -server, the files are DC-server-DOMAIN-0.pem and \
            DC-server-DOMAIN-0-key.pem. If these files already exist, the command uses the next \
            free number instead of 0.",
    flags: &[
        ADDITIONAL_DNSNAME,
        ADDITIONAL_IPADDRESS,
        CA,
        CLI,
        CLIENT,
        DAYS,
        DC,
        DOMAIN,
        KEY,
        NODE,
        SERVER,
    ],
    shared: SharedFlags::None,
    run: Run::Once(create),
};

/// Purpose of a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Server,
    Client,
    Cli,
}

impl Role {
    fn chosen(parsed: &Parsed) -> Result<Self> {
        let chosen = (parsed.is_set(SERVER), parsed.is_set(CLIENT), parsed.is_set(CLI));
        let role = match chosen {
            (true, false, false) => Self::Server,
            (false, true, false) => Self::Client,
            (false, false, true) => Self::Cli,
            _ => bail!("Please provide either -server, -client, or -cli"),
        };
        if role != Self::Server && parsed.text(NODE).is_some() {
            bail!("-node requires -server");
        }
        Ok(role)
    }

    fn word(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
            Self::Cli => "cli",
        }
    }

    /// Returns the key usages in Consul's order.
    fn usages(self) -> Vec<ExtendedKeyUsagePurpose> {
        match self {
            Self::Server => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            Self::Client => {
                vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth]
            }
            Self::Cli => Vec::new(),
        }
    }
}

fn create(parsed: &Parsed) -> Outcome {
    let role = Role::chosen(parsed)?;
    let dc = parsed.text(DC).unwrap_or("dc1");
    let domain = parsed.text(DOMAIN).unwrap_or("consul");
    let or = |flag: Flag, ending: &str| {
        parsed.text(flag).map_or_else(
            || format!("{domain}-agent-{ending}"),
            |path| path.replace("#DOMAIN#", domain),
        )
    };
    let ca_file = or(CA, "ca.pem");
    let ca_key_file = or(KEY, "ca-key.pem");
    let issuer = issuer(&ca_file, &ca_key_file)?;
    let names = names(parsed, role, dc, domain)?;
    let failed = "cannot make the certificate";
    let key = new_key()?;
    let (mut params, _) = certificate_params(parsed.uint(DAYS).unwrap_or(DAYS_DEFAULT), &key)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("{}.{dc}.{domain}", role.word()));
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = role.usages();
    params.subject_alt_names = names;
    let certificate = params.signed_by(&key, &issuer).context(failed)?;
    let (cert_file, key_file) = free_names(&format!("{dc}-{}-{domain}", role.word()));
    save_certificate(&cert_file, &certificate.pem())?;
    save_key(&key_file, &connect_ca::key_pem(&key))?;
    let mut lines = Vec::new();
    if role == Role::Server {
        lines.extend(WARNING.lines().map(str::to_owned));
    }
    lines.push(format!("==> Using {ca_file} and {ca_key_file}"));
    lines.extend([format!("==> Saved {cert_file}"), format!("==> Saved {key_file}")]);
    Ok(Report::lines(lines))
}

/// Returns the DNS names in Consul's order, then addresses.
fn names(parsed: &Parsed, role: Role, dc: &str, domain: &str) -> Result<Vec<SanType>> {
    let mut names: Vec<String> = parsed.values(ADDITIONAL_DNSNAME).map(str::to_owned).collect();
    if let Some(node) = parsed.text(NODE) {
        names.push(format!("{node}.server.{dc}.{domain}"));
    }
    names.push(format!("{}.{dc}.{domain}", role.word()));
    names.push("localhost".to_owned());
    let mut all = Vec::new();
    for name in names {
        let text = name.clone().try_into().map_err(|_| anyhow!("{name:?} cannot be a DNS name"))?;
        all.push(SanType::DnsName(text));
    }
    for text in parsed.values(ADDITIONAL_IPADDRESS) {
        let ip: IpAddr = text.parse().map_err(|_| {
            anyhow!("{text:?} of -additional-ipaddress is no address such as 10.0.0.1")
        })?;
        all.push(SanType::IpAddress(ip));
    }
    if role != Role::Cli {
        all.push(SanType::IpAddress(Ipv4Addr::LOCALHOST.into()));
    }
    Ok(all)
}

/// Loads the signing CA. Its key can be in SEC 1 format, as Consul writes it, or in PKCS #8.
fn issuer(ca_file: &str, key_file: &str) -> Result<Issuer<'static, KeyPair>> {
    let read = |what: &str, path: &str| {
        let bytes = text_file::read_bytes(path);
        bytes.map_err(|error| {
            anyhow!("Error reading {what}: open {path}: {}", os_error_text(&error))
        })
    };
    let certificate = read("CA", ca_file)?;
    let key = read("CA key", key_file)?;
    let unusable = |path: &str| format!("{path} cannot be used");
    let chain = parse_certificates(Path::new(ca_file), &certificate)?;
    let key = parse_key(Path::new(key_file), &key)?;
    // Nobody could verify a certificate that was signed with the key of another CA.
    presenter(chain.clone(), key.clone_key())
        .with_context(|| format!("{key_file} cannot be used as the key of {ca_file}"))?;
    let key = KeyPair::try_from(&in_pkcs8(key)).with_context(|| unusable(key_file))?;
    Issuer::from_ca_cert_der(&chain[0], key).with_context(|| unusable(ca_file))
}

/// Converts a P-256 key from SEC 1 to PKCS #8, the only format that the library reads. Other keys
/// are unchanged.
fn in_pkcs8(key: PrivateKeyDer<'static>) -> PrivateKeyDer<'static> {
    /// An algorithm identifier: EC public key on the curve P-256.
    const ALGORITHM: &[u8] = &[
        0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86,
        0x48, 0xce, 0x3d, 0x03, 0x01, 0x07,
    ];
    let PrivateKeyDer::Sec1(sec1) = &key else { return key };
    let der = sec1.secret_sec1_der();
    // The version has three bytes and the head of the inner envelope two, as long as a key is as
    // short as a P-256 key.
    let (Ok(inner), Ok(content)) =
        (u8::try_from(der.len()), u8::try_from(der.len() + ALGORITHM.len() + 5))
    else {
        return key;
    };
    if inner >= 0x80 {
        return key;
    }
    let mut out = vec![0x30];
    if content >= 0x80 {
        out.push(0x81);
    }
    out.extend_from_slice(&[content, 0x02, 0x01, 0x00]);
    out.extend_from_slice(ALGORITHM);
    out.extend_from_slice(&[0x04, inner]);
    out.extend_from_slice(der);
    PrivateKeyDer::Pkcs8(out.into())
}

/// Returns the file names with the first number that no certificate or key uses.
fn free_names(prefix: &str) -> (String, String) {
    let names =
        |number: u64| (format!("{prefix}-{number}.pem"), format!("{prefix}-{number}-key.pem"));
    let is_free =
        |(cert, key): &(String, String)| !Path::new(cert).exists() && !Path::new(key).exists();
    (0..).map(names).find(is_free).unwrap_or_else(|| names(0))
}
