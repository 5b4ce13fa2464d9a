//! `consul tls ca create`.

use anyhow::Context as _;
use rcgen::{
    BasicConstraints, DnType, GeneralSubtree, IsCa, KeyUsagePurpose, NameConstraints, SanType,
};

use super::files::{certificate_params, new_key, refuse_existing, save_certificate, save_key};
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::flags::{Flag, Parsed, ValueKind};

/// Days that an authority lives: five years.
const DAYS_DEFAULT: u64 = 1825;

const ADDITIONAL_NAME_CONSTRAINT: Flag = Flag::new(
    "additional-name-constraint",
    ValueKind::Text("value"),
    "Additional DNS name to permit with -name-constraint. May be repeated.",
);
const CLUSTER_ID: Flag = Flag::new(
    "cluster-id",
    ValueKind::Text("string"),
    "Cluster ID to add to the certificate as a SPIFFE URI.",
);
const COMMON_NAME: Flag =
    Flag::new("common-name", ValueKind::Text("string"), "Common name of the CA.");
const DAYS: Flag = Flag::new(
    "days",
    ValueKind::Uint,
    "Number of days for which the certificate is valid. Defaults to 1825 (five years).",
);
const DOMAIN: Flag = Flag::new(
    "domain",
    ValueKind::Text("string"),
    "DNS domain of the cluster. Defaults to consul.",
);
const NAME_CONSTRAINT: Flag = Flag::new(
    "name-constraint",
    ValueKind::Bool,
    "Restrict certificates to localhost, the domain and the names in -additional-name-constraint. Names cannot \
            be added later.",
);

/// Name, help text and entry point of this command.
pub const CREATE: Command = Command {
    name: "tls ca create",
    synopsis: "Creates a certificate authority",
    usage: "[options]",
    about: "Creates a certificate authority. It writes the certificate to DOMAIN-agent-ca.pem and \
            the private key to DOMAIN-agent-ca-key.pem. Keep the key secret: it can sign \
            certificates for servers. Existing files are not overwritten.",
    flags: &[ADDITIONAL_NAME_CONSTRAINT, CLUSTER_ID, COMMON_NAME, DAYS, DOMAIN, NAME_CONSTRAINT],
    shared: SharedFlags::None,
    run: Run::Once(create),
};

fn create(parsed: &Parsed) -> Outcome {
    let domain = parsed.text(DOMAIN).unwrap_or("consul");
    let cert_file = format!("{domain}-agent-ca.pem");
    let key_file = format!("{domain}-agent-ca-key.pem");
    refuse_existing(&cert_file)?;
    refuse_existing(&key_file)?;
    let failed = "cannot make the authority";
    let key = new_key()?;
    let (mut params, serial) = certificate_params(parsed.uint(DAYS).unwrap_or(DAYS_DEFAULT), &key)?;
    let name =
        parsed.text(COMMON_NAME).map_or_else(|| format!("Consul Agent CA {serial}"), str::to_owned);
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
    ];
    if let Some(id) = parsed.text(CLUSTER_ID) {
        let uri = format!("spiffe://{id}.{domain}").try_into().context(failed)?;
        params.subject_alt_names.push(SanType::URI(uri));
    }
    if parsed.is_set(NAME_CONSTRAINT) {
        let names = parsed.values(ADDITIONAL_NAME_CONSTRAINT).chain([domain, "localhost"]);
        let permitted_subtrees =
            names.map(|name| GeneralSubtree::DnsName(name.to_owned())).collect();
        params.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }
    let certificate = params.self_signed(&key).context(failed)?;
    save_certificate(&cert_file, &certificate.pem())?;
    save_key(&key_file, &connect_ca::key_pem(&key))?;
    Ok(Report::lines([format!("==> Saved {cert_file}"), format!("==> Saved {key_file}")]))
}
