//! Certificates of services and agents: creating certificate signing requests (CSRs) and signing
//! them.

use std::time::SystemTime;

use model::{ConfigEntry, MeshCa};
use rcgen::string::Ia5String;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SerialNumber,
    SubjectPublicKeyInfo,
};
use serde::{Deserialize, Serialize};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;

use super::error::CaError;
use super::external::{LeafNames, SignedLeaf};
use super::fields::{BACKDATE, alphanumeric, domain_name, hex_with_colons, rfc3339, set_validity};
use super::settings::CaSettings;
use super::{Identity, keys};

/// Maximum size of a CSR in bytes of PEM.
const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// Signed certificate in the format of `/v1/agent/connect/ca/leaf`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IssuedCertificate {
    /// Serial number as colon-separated pairs of hex digits.
    pub serial_number: String,
    /// Certificate in PEM format. After a root rotation, the cross-signed certificate of the new
    /// root follows.
    #[serde(rename = "CertPEM")]
    pub cert_pem: String,
    /// Private key in PEM format. Only the agent that created it has it.
    #[serde(rename = "PrivateKeyPEM", skip_serializing_if = "String::is_empty")]
    pub private_key_pem: String,
    /// Name of the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// Identity of the service.
    #[serde(rename = "ServiceURI", skip_serializing_if = "String::is_empty")]
    pub service_uri: String,
    /// Node name of the agent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub agent: String,
    /// Identity of the agent.
    #[serde(rename = "AgentURI", skip_serializing_if = "String::is_empty")]
    pub agent_uri: String,
    /// Start of the validity, RFC 3339.
    pub valid_after: String,
    /// End of the validity, RFC 3339.
    pub valid_before: String,
    /// Index of the state used for signing.
    pub create_index: u64,
    /// Modify index, which differs between consecutive certificates returned by an agent.
    pub modify_index: u64,
}

/// Certificate signing request whose signature was verified.
pub struct SigningRequest {
    identity: Identity,
    key: SubjectPublicKeyInfo,
    /// Additional names and addresses of an agent, or host names of a gateway.
    names: Vec<SanType>,
}

/// Inputs for signing a certificate.
#[derive(Clone, Copy, Debug)]
pub struct Signing<'a> {
    /// Datacenter of the certificate authority.
    pub datacenter: &'a str,
    /// The `ingress-gateway` entry with the name of the service, if any. Only a gateway gets host
    /// names: those in its entry.
    pub gateway: Option<&'a ConfigEntry>,
    /// Unique random number for the serial number.
    pub serial: u64,
    /// Index of the state.
    pub index: u64,
    /// Current time.
    pub now: SystemTime,
}

/// Contents of a CSR.
pub(super) struct Parsed {
    pub key: SubjectPublicKeyInfo,
    pub uris: Vec<String>,
    pub names: Vec<SanType>,
}

/// Parses a CSR in PEM format and verifies its signature.
pub(super) fn parse(pem: &str) -> Result<Parsed, CaError> {
    let wrong = |text: String| CaError::Request(text);
    if pem.len() > REQUEST_BYTES_MAX {
        return Err(wrong(format!("the CSR is longer than {REQUEST_BYTES_MAX} bytes")));
    }
    let block = Pem::iter_from_buffer(pem.as_bytes()).filter_map(Result::ok).next();
    let block = block.filter(|block| block.label.ends_with("CERTIFICATE REQUEST"));
    let block = block.ok_or_else(|| wrong("no PEM-encoded data found".to_owned()))?;
    let (_, request) = X509CertificationRequest::from_der(&block.contents)
        .map_err(|error| wrong(format!("cannot parse the CSR: {error}")))?;
    let info = &request.certification_request_info;
    let (algorithm, signature) = (&request.signature_algorithm, &request.signature_value);
    keys::verify(&info.subject_pki, algorithm, signature, info.raw)
        .map_err(|_| wrong("the CSR is not signed with its own key".to_owned()))?;
    let key = SubjectPublicKeyInfo::from_der(info.subject_pki.raw)?;
    let mut uris = Vec::new();
    let mut names = Vec::new();
    for extension in request.requested_extensions().into_iter().flatten() {
        let ParsedExtension::SubjectAlternativeName(found) = extension else { continue };
        for name in &found.general_names {
            match name {
                GeneralName::URI(uri) => uris.push((*uri).to_owned()),
                GeneralName::DNSName(name) => {
                    names.push(SanType::DnsName(Ia5String::try_from(*name)?));
                }
                GeneralName::IPAddress(bytes) => {
                    names.extend(address(bytes).map(SanType::IpAddress));
                }
                _ => {}
            }
        }
    }
    Ok(Parsed { key, uris, names })
}

/// Returns the certificate that signs others, and the certificates between it and the roots, in PEM
/// format.
fn issuer(ca: &MeshCa) -> Result<(Issuer<'static, KeyPair>, Vec<String>), CaError> {
    let active = ca.active_root().filter(|_| !ca.private_key.is_empty()).ok_or(CaError::NoRoot)?;
    let own = Some(&ca.intermediate_cert).filter(|pem| !pem.is_empty());
    let issuer =
        Issuer::from_ca_cert_pem(own.unwrap_or(&active.root_cert), keys::read(&ca.private_key)?)?;
    let chain = own.into_iter().chain(active.intermediate_certs.iter().flatten());
    Ok((issuer, chain.cloned().collect()))
}

impl SigningRequest {
    /// Parses a CSR in PEM format.
    ///
    /// # Errors
    /// If it is invalid, or identifies no service, agent or mesh gateway.
    pub fn read(pem: &str) -> Result<Self, CaError> {
        let Parsed { key, uris, names } = parse(pem)?;
        let [uri] = &uris[..] else {
            return Err(CaError::Request(format!(
                "CSR SAN contains an invalid number of URIs: {}",
                uris.len()
            )));
        };
        Ok(Self { identity: Identity::parse(uri)?, key, names })
    }

    /// Puts an agent into the trust domain of `ca`. Consul's agents ask for their first certificate
    /// before they know it, and write `unknown` in its place.
    #[must_use]
    pub fn addressed_to(mut self, ca: &MeshCa) -> Self {
        if let Identity::Agent { trust_domain, .. } = &mut self.identity {
            *trust_domain = ca.trust_domain().to_lowercase();
        }
        self
    }

    /// Returns the identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Signs the request.
    ///
    /// # Errors
    /// If it belongs to another trust domain or datacenter, or if signing fails.
    pub fn sign(&self, ca: &MeshCa, signing: &Signing<'_>) -> Result<IssuedCertificate, CaError> {
        let (issuer, chain) = issuer(ca)?;
        let LeafNames { uri, others } = self.permitted_names(ca, signing)?;
        let common_name = match &self.identity {
            Identity::Service { name, .. } => format!("{}.svc.default", alphanumeric(name)),
            Identity::Agent { name, .. } => format!("{}.agnt", alphanumeric(name)),
            Identity::MeshGateway { .. } => "mesh.gateway".to_owned(),
        };
        let mut params = params(&format!("{common_name}.{}", domain_name(&ca.cluster_id)), &uri)?;
        params.subject_alt_names.extend(others);
        // A serial number must be positive.
        let serial = signing.serial >> 1 | 1 << 62;
        params.serial_number = Some(SerialNumber::from(serial));
        let not_before = signing.now - BACKDATE;
        let not_after = not_before + CaSettings::read(&ca.config).unwrap_or_default().leaf_ttl;
        set_validity(&mut params, not_before, not_after);
        params.key_identifier_method = KeyIdMethod::PreSpecified(keys::id(&self.key));
        let certificate = params.signed_by(&self.key, &issuer)?;
        let chain_pem = std::iter::once(certificate.pem()).chain(chain).collect();
        let leaf = SignedLeaf {
            chain_pem,
            serial: serial.to_be_bytes().to_vec(),
            validity: not_before..not_after,
        };
        Ok(self.issued(leaf, signing.index))
    }

    /// Returns the names that the certificate gets.
    ///
    /// # Errors
    /// If the request belongs to another trust domain or datacenter, or has a name that its
    /// identity must not have.
    pub fn permitted_names(
        &self,
        ca: &MeshCa,
        signing: &Signing<'_>,
    ) -> Result<LeafNames, CaError> {
        self.check_origin(ca, signing.datacenter)?;
        self.check_names(signing)?;
        let is_agent = matches!(self.identity, Identity::Agent { .. });
        let others =
            self.names.iter().filter(|name| is_agent || matches!(name, SanType::DnsName(_)));
        Ok(LeafNames { uri: self.identity.uri(), others: others.cloned().collect() })
    }

    /// Returns the response for the signed certificate. `index` is the index of the state.
    #[must_use]
    pub fn issued(&self, leaf: SignedLeaf, index: u64) -> IssuedCertificate {
        let mut issued = IssuedCertificate {
            serial_number: hex_with_colons(&leaf.serial),
            cert_pem: leaf.chain_pem,
            valid_after: rfc3339(leaf.validity.start),
            valid_before: rfc3339(leaf.validity.end),
            create_index: index,
            modify_index: index,
            ..IssuedCertificate::default()
        };
        let uri = self.identity.uri();
        match &self.identity {
            Identity::Service { name, .. } => {
                (issued.service, issued.service_uri) = (name.clone(), uri);
            }
            Identity::Agent { name, .. } => (issued.agent, issued.agent_uri) = (name.clone(), uri),
            Identity::MeshGateway { .. } => {}
        }
        issued
    }

    fn check_origin(&self, ca: &MeshCa, datacenter: &str) -> Result<(), CaError> {
        let (trust_domain, theirs) = self.identity.origin();
        let ours = ca.trust_domain().to_lowercase();
        if trust_domain != ours {
            let text = format!(
                "SPIFFE ID in CSR from a different trust domain: {trust_domain}, we are {ours}"
            );
            return Err(CaError::Request(text));
        }
        if theirs != datacenter {
            let text = format!(
                "SPIFFE ID in CSR from a different datacenter: {theirs}, we are {datacenter}"
            );
            return Err(CaError::Request(text));
        }
        Ok(())
    }

    /// Checks the DNS names. An agent chooses its own (`auto_encrypt.dns_san`); a service gets only
    /// the names of its gateway.
    fn check_names(&self, signing: &Signing<'_>) -> Result<(), CaError> {
        for name in &self.names {
            let SanType::DnsName(name) = name else { continue };
            let name = name.as_str().to_ascii_lowercase();
            let is_agent = matches!(self.identity, Identity::Agent { .. });
            // Envoy also compares the DNS names of a caller with intentions, so none may look like
            // a part of a URI.
            let cause = if !name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte))
            {
                "has a DNS name that is not a host name"
            } else if is_of_server(&name, signing.datacenter) || (is_agent && name.contains('*')) {
                "must not have the name of a server"
            } else if is_agent && name.contains(".ingress.") {
                "must not have a name of an ingress gateway"
            } else if !is_agent
                && !signing.gateway.is_some_and(|gateway| is_of_gateway(&name, gateway))
            {
                "has a DNS name that is not in the ingress-gateway entry of its service"
            } else {
                continue;
            };
            return Err(CaError::Request(format!("the CSR {cause}: {name:?}")));
        }
        Ok(())
    }
}

/// Returns whether a name can match `server.DATACENTER.DOMAIN` or
/// `server.DATACENTER.peering.TRUST_DOMAIN`.
fn is_of_server(name: &str, datacenter: &str) -> bool {
    let Some(parent) = name.strip_prefix("*.") else {
        return name.contains('*') || name.starts_with("server.");
    };
    match parent.trim_end_matches('.').split('.').collect::<Vec<_>>()[..] {
        _ if parent.contains('*') => true,
        [first, ..] if first.eq_ignore_ascii_case(datacenter) => true,
        [first, "consul"] => first != "ingress",
        [_, "peering", _, "consul"] => true,
        _ => false,
    }
}

/// Returns whether a gateway serves a name: one of its `Hosts`, or one that DNS answers for
/// gateways.
fn is_of_gateway(name: &str, entry: &ConfigEntry) -> bool {
    let listeners = entry
        .get::<model::entry::IngressGateway>()
        .into_iter()
        .flat_map(|gateway| &gateway.listeners);
    let mut hosts =
        listeners.flat_map(|listener| &listener.services).flat_map(|service| &service.hosts);
    name.starts_with("*.ingress.")
        || hosts.any(|host| host.split(':').next().is_some_and(|it| it.eq_ignore_ascii_case(name)))
}

/// Certificate that a server presents to other clusters.
pub struct ServerCertificate {
    /// Certificate chain in PEM format.
    pub chain_pem: String,
    /// Private key in PEM format.
    pub key_pem: String,
    /// Renewal time: half of the lifetime.
    pub renew_at: SystemTime,
}

/// Creates a certificate with a new key for the server with this name.
///
/// # Errors
/// If there is no active root, or the name cannot be encoded.
pub fn server_certificate(
    ca: &MeshCa,
    name: &str,
    serial: u64,
    now: SystemTime,
) -> Result<ServerCertificate, CaError> {
    let (issuer, chain) = issuer(ca)?;
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut params = params(
        &format!("server.{}", domain_name(&ca.cluster_id)),
        &format!("spiffe://{}", ca.trust_domain()),
    )?;
    params.subject_alt_names.push(SanType::DnsName(Ia5String::try_from(name)?));
    params.serial_number = Some(SerialNumber::from(serial >> 1 | 1 << 62));
    let life = CaSettings::read(&ca.config).unwrap_or_default().leaf_ttl;
    set_validity(&mut params, now - BACKDATE, now + life);
    let certificate = params.signed_by(&key, &issuer)?;
    Ok(ServerCertificate {
        chain_pem: std::iter::once(certificate.pem()).chain(chain).collect(),
        key_pem: key.serialize_pem(),
        renew_at: now + life / 2,
    })
}

pub(super) fn address(bytes: &[u8]) -> Option<std::net::IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(Into::into);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(Into::into)).ok()
}

/// Returns the common parameters of certificates and signing requests.
fn params(name: &str, uri: &str) -> Result<CertificateParams, CaError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names = vec![SanType::URI(Ia5String::try_from(uri)?)];
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyEncipherment,
        KeyUsagePurpose::DataEncipherment,
        KeyUsagePurpose::KeyAgreement,
    ];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Creates a new key and a CSR for it, both in PEM format. Agents pass additional names and
/// addresses.
///
/// # Errors
/// If the identity or a name cannot be encoded.
pub fn new_request(
    identity: &Identity,
    names: &[String],
    addresses: &[std::net::IpAddr],
) -> Result<(String, String), CaError> {
    let names = names.iter().map(|name| Ok(SanType::DnsName(Ia5String::try_from(name.as_str())?)));
    let others = names
        .chain(addresses.iter().copied().map(SanType::IpAddress).map(Ok))
        .collect::<Result<_, CaError>>()?;
    LeafNames { uri: identity.uri(), others }.new_request()
}
