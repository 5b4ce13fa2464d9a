//! The identity of the proxy: the leaf certificate of its service and the roots of the mesh, always
//! current.

use std::sync::{Arc, Mutex, PoisonError};

use client::Client;
use client::tls::{Authorities, Names, ServerTrust, provider};
use connect_ca::Identity;
use model::Json;
use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, NamedGroup, ServerConfig, SupportedProtocolVersion};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;
use x509_parser::extensions::GeneralName;

use crate::central::CentralConfig;
use crate::follow::{Resource, follow};

/// TLS settings for both directions. A direction has an error if the `mesh` entry allows nothing
/// that this proxy supports.
pub(crate) struct Tls {
    /// For connections of other proxies.
    pub server: Result<Arc<ServerConfig>, String>,
    /// For connections to other proxies.
    pub client: Result<Arc<ClientConfig>, String>,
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
        client: Client,
        service: String,
        central: CentralConfig,
    ) -> (Self, impl Future<Output = ()>) {
        let (sender, current) = watch::channel(None);
        let task = async move {
            let state = Mutex::new((Json::Null, Json::Null, None));
            let lock = || state.lock().unwrap_or_else(PoisonError::into_inner);
            let publish = || {
                let (roots, leaf, Some(settings)) = &*lock() else { return };
                if roots.is_null() || leaf.is_null() {
                    return;
                }
                match build(roots, leaf, settings) {
                    Ok(tls) => {
                        let valid_until = leaf["ValidBefore"].as_str().unwrap_or_default();
                        tracing::info!(target: "agent::proxy", valid_until, "using a new certificate");
                        sender.send_replace(Some(Arc::new(tls)));
                    }
                    Err(cause) => {
                        tracing::error!(target: "agent::proxy", cause, "cannot use the new certificate");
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
fn allowed(settings: &Json) -> (Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>) {
    let allows = |field: &str, name: &str| {
        settings[field]
            .as_array()
            .is_none_or(|names| names.is_empty() || names.iter().any(|it| it == name))
    };
    let mut provider = provider();
    let algorithms = Arc::make_mut(&mut provider);
    // As in Envoy, the list does not apply to TLS 1.3.
    algorithms
        .cipher_suites
        .retain(|it| it.tls13().is_some() || allows("CipherSuites", &format!("{:?}", it.suite())));
    algorithms.kx_groups.retain(|group| match group.name() {
        NamedGroup::secp256r1 => allows("ECDHCurves", "P-256"),
        NamedGroup::secp384r1 => allows("ECDHCurves", "P-384"),
        other => allows("ECDHCurves", &format!("{other:?}")),
    });
    let limit =
        |field: &str| settings[field].as_str().filter(|version| version.starts_with("TLSv"));
    let range =
        limit("TLSMinVersion").unwrap_or("TLSv1_2")..=limit("TLSMaxVersion").unwrap_or("TLSv1_3");
    let versions = [("TLSv1_3", &TLS13), ("TLSv1_2", &TLS12)]
        .into_iter()
        .filter(|(name, _)| range.contains(name));
    (provider, versions.map(|(_, version)| version).collect())
}

fn build(roots: &Json, leaf: &Json, settings: &Json) -> Result<Tls, String> {
    let unusable = |error: &dyn std::fmt::Display| format!("unusable certificate: {error}");
    let mut authorities = Authorities::default();
    for root in roots["Roots"].as_array().into_iter().flatten() {
        let pem = root["RootCert"].as_str().unwrap_or_default();
        let certificate =
            CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| unusable(&error))?;
        authorities.add(certificate).map_err(|error| unusable(&error))?;
    }
    let text = |name: &str| leaf[name].as_str().unwrap_or_default().as_bytes();
    let identity = || -> Result<_, String> {
        let chain = CertificateDer::pem_slice_iter(text("CertPEM")).collect::<Result<Vec<_>, _>>();
        let key = PrivateKeyDer::from_pem_slice(text("PrivateKeyPEM"));
        Ok((chain.map_err(|error| unusable(&error))?, key.map_err(|error| unusable(&error))?))
    };
    let clients =
        authorities.clone().of_clients(provider(), false).map_err(|error| unusable(&error))?;
    let (chain, key) = identity()?;
    let unsupported = |error| {
        format!(
            "this proxy supports nothing that TLS of the mesh entry allows ({error}); use Envoy"
        )
    };
    let (algorithms, versions) = allowed(&settings["Incoming"]);
    let server = match ServerConfig::builder_with_provider(algorithms)
        .with_protocol_versions(&versions)
    {
        Ok(builder) => {
            let config = builder.with_client_cert_verifier(clients).with_single_cert(chain, key);
            Ok(Arc::new(config.map_err(|error| unusable(&error))?))
        }
        Err(error) => Err(unsupported(error)),
    };
    // Certificates of the mesh name a service in their URI, which is compared after the handshake.
    let servers = Arc::new(ServerTrust::new(provider(), authorities, Names::Any));
    let (chain, key) = identity()?;
    let (algorithms, versions) = allowed(&settings["Outgoing"]);
    let client =
        match ClientConfig::builder_with_provider(algorithms).with_protocol_versions(&versions) {
            Ok(builder) => {
                let config = builder
                    .dangerous()
                    .with_custom_certificate_verifier(servers)
                    .with_client_auth_cert(chain, key);
                Ok(Arc::new(config.map_err(|error| unusable(&error))?))
            }
            Err(error) => Err(unsupported(error)),
        };
    let trust_domain = roots["TrustDomain"].as_str().unwrap_or_default().to_lowercase();
    Ok(Tls { server, client, trust_domain })
}

/// Returns the service that a certificate belongs to. The handshake has verified the certificate.
pub(crate) fn peer(certificates: Option<&[CertificateDer<'_>]>) -> Result<Peer, String> {
    let leaf = certificates.and_then(<[_]>::first).ok_or("it has no certificate")?;
    let (_, leaf) = x509_parser::parse_x509_certificate(leaf).map_err(|error| error.to_string())?;
    let names = leaf.subject_alternative_name().map_err(|error| error.to_string())?;
    let uris: Vec<&str> = names
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
        .collect();
    let [uri] = uris.as_slice() else {
        return Err("its certificate does not have exactly one URI".to_owned());
    };
    match Identity::parse(uri) {
        Ok(Identity::Service { trust_domain, name, .. }) => {
            Ok(Peer { uri: (*uri).to_owned(), trust_domain, service: name })
        }
        _ => Err(format!("its certificate is not that of a service: {uri}")),
    }
}
