//! The identity of the proxy: the leaf certificate of its service and the roots of the mesh, always
//! current.

use std::sync::Arc;

use client::tls::{Acceptor, Authorities, Names, ServerTrust, provider};
use connect_ca::{Identity, IssuedCertificate};
use model::CaRoots;
use model::entry::{MeshTls, TlsParameters, TlsVersion};
use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, NamedGroup, ServerConfig, SupportedProtocolVersion};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;
use x509_parser::error::X509Error;
use x509_parser::extensions::GeneralName;

use crate::api::Api;
use crate::central::CentralConfig;
use crate::error::ConnectionError;
use crate::follow::{Resource, follow};

/// TLS settings for both directions. A direction has an error if the `mesh` entry allows nothing
/// that this proxy supports.
pub(crate) struct Tls {
    /// For connections of other proxies.
    pub server: Result<Acceptor, rustls::Error>,
    /// For connections to other proxies.
    pub client: Result<Arc<ClientConfig>, rustls::Error>,
    /// Trust domain of the mesh.
    pub trust_domain: String,
}

/// The current TLS settings. Cloning shares them.
#[derive(Clone)]
pub(crate) struct Certificates(watch::Receiver<Option<Arc<Tls>>>);

/// The holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    /// SPIFFE ID, as the certificate has it.
    pub uri: String,
    /// Trust domain and name of the service.
    pub trust_domain: String,
    /// Name of the service.
    pub service: String,
}

impl Certificates {
    /// Returns them with the task that renews them.
    pub(crate) fn follow(
        client: Api,
        service: String,
        central: CentralConfig,
    ) -> (Self, impl Future<Output = ()>) {
        let (sender, current) = watch::channel(None);
        let task = async move {
            let state = Mutex::new((None::<CaRoots>, None::<IssuedCertificate>, None));
            let lock = || state.lock();
            let publish = || {
                let (Some(roots), Some(leaf), Some(settings)) = &*lock() else { return };
                match build(roots, leaf, settings) {
                    Ok(tls) => {
                        let valid_until = &leaf.valid_before;
                        tracing::info!(target: "agent::proxy", %valid_until, "using a new certificate");
                        sender.send_replace(Some(Arc::new(tls)));
                    }
                    Err(cause) => {
                        tracing::error!(target: "agent::proxy", %cause, "cannot use the new certificate");
                    }
                }
            };
            let roots = Resource {
                path: "/v1/agent/connect/ca/roots",
                name: "",
                parameters: &[],
                datacenter: "",
            };
            let leaf = Resource {
                path: "/v1/agent/connect/ca/leaf",
                name: &service,
                parameters: &[],
                datacenter: "",
            };
            tokio::join!(
                follow(&client, roots, |roots| {
                    lock().0 = roots;
                    publish();
                }),
                follow(&client, leaf, |leaf| {
                    lock().1 = leaf;
                    publish();
                }),
                central.follow_tls(|settings| {
                    lock().2 = Some(settings);
                    publish();
                }),
            );
        };
        (Self(current), task)
    }

    /// Returns the current settings; waits for the first ones.
    pub(crate) async fn current(&self) -> Option<Arc<Tls>> {
        let mut current = self.0.clone();
        let found = current.wait_for(Option::is_some).await.ok()?;
        found.clone()
    }
}

/// Returns the algorithms and versions that a direction of the `mesh` entry's `TLS` allows.
fn allowed(
    settings: Option<&TlsParameters>,
) -> (Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>) {
    let TlsParameters { tls_min_version, tls_max_version, cipher_suites, ecdh_curves } =
        settings.cloned().unwrap_or_default();
    let allows =
        |names: &[String], name: &str| names.is_empty() || names.iter().any(|it| it == name);
    let mut provider = provider();
    let algorithms = Arc::make_mut(&mut provider);
    // As in Envoy, the list does not apply to TLS 1.3.
    algorithms
        .cipher_suites
        .retain(|it| it.tls13().is_some() || allows(&cipher_suites, &format!("{:?}", it.suite())));
    algorithms.kx_groups.retain(|group| match group.name() {
        NamedGroup::secp256r1 => allows(&ecdh_curves, "P-256"),
        NamedGroup::secp384r1 => allows(&ecdh_curves, "P-384"),
        other => allows(&ecdh_curves, &format!("{other:?}")),
    });
    let limit = |version: Option<TlsVersion>, default: TlsVersion| {
        version.filter(|version| *version != TlsVersion::Auto).unwrap_or(default).as_str()
    };
    let range =
        limit(tls_min_version, TlsVersion::Tls12)..=limit(tls_max_version, TlsVersion::Tls13);
    let versions = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)]
        .into_iter()
        .filter(|(name, _)| range.contains(&name.as_str()));
    (provider, versions.map(|(_, version)| version).collect())
}

fn build(
    roots: &CaRoots,
    leaf: &IssuedCertificate,
    settings: &MeshTls,
) -> Result<Tls, Box<dyn std::error::Error>> {
    let mut authorities = Authorities::default();
    for root in &roots.roots {
        authorities.add(CertificateDer::from_pem_slice(root.root_cert.as_bytes())?)?;
    }
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(leaf.cert_pem.as_bytes()).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(leaf.private_key_pem.as_bytes())?;
    let clients = authorities.clone().of_clients(provider(), false)?;
    let (algorithms, versions) = allowed(settings.incoming.as_ref());
    let identity = CertifiedKey::from_der(chain.clone(), key.clone_key(), &algorithms)?;
    let identity = Arc::new(SingleCertAndKey::from(identity));
    let server = Acceptor::new(&algorithms, |algorithms| {
        let builder =
            ServerConfig::builder_with_provider(algorithms).with_protocol_versions(&versions)?;
        Ok(builder
            .with_client_cert_verifier(Arc::clone(&clients))
            .with_cert_resolver(identity.clone()))
    });
    // Certificates of the mesh name a service in their URI, which is compared after the handshake.
    let servers = Arc::new(ServerTrust::new(provider(), authorities, Names::Any));
    let (algorithms, versions) = allowed(settings.outgoing.as_ref());
    let client =
        match ClientConfig::builder_with_provider(algorithms).with_protocol_versions(&versions) {
            Ok(builder) => {
                let config = builder
                    .dangerous()
                    .with_custom_certificate_verifier(servers)
                    .with_client_auth_cert(chain, key);
                Ok(Arc::new(config?))
            }
            Err(error) => Err(error),
        };
    let trust_domain = roots.trust_domain.to_lowercase();
    Ok(Tls { server, client, trust_domain })
}

/// Returns the service that a certificate belongs to. The handshake has verified the certificate.
pub(crate) fn peer(certificates: Option<&[CertificateDer<'_>]>) -> Result<Peer, ConnectionError> {
    let leaf = certificates.and_then(<[_]>::first).ok_or(ConnectionError::NoCertificate)?;
    let (_, leaf) = x509_parser::parse_x509_certificate(leaf).map_err(X509Error::from)?;
    let names = leaf.subject_alternative_name()?;
    let uris: Vec<&str> = names
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
        .collect();
    let [uri] = uris.as_slice() else {
        return Err(ConnectionError::AmbiguousCertificate);
    };
    match Identity::parse(uri) {
        Ok(Identity::Service { trust_domain, name, .. }) => {
            Ok(Peer { uri: (*uri).to_owned(), trust_domain, service: name })
        }
        _ => Err(ConnectionError::NotAService((*uri).to_owned())),
    }
}
