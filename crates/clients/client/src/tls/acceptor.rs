//! The choice of the key exchange on the server's side.
//!
//! Unless a client offers a post-quantum exchange, rustls chooses P-384 if it can, in any order of
//! the groups. Clients such as OpenSSL 3.0 and Java offer P-384, but only send a key share for
//! X25519. They would pay a second round trip and a slower exchange for each connection.

use std::io;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::server::ClientHello;
use rustls::{NamedGroup, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// TLS configuration of a port, which only uses P-384 for clients that need it.
#[derive(Clone, Debug)]
pub struct Acceptor {
    all: Arc<ServerConfig>,
    /// Missing if that leaves no exchange.
    without_p384: Option<Arc<ServerConfig>>,
}

impl Acceptor {
    /// Calls `build` for the algorithms of `provider`, and for a part of them.
    ///
    /// # Errors
    /// Returns the error of `build`.
    pub fn new<E>(
        provider: &Arc<CryptoProvider>,
        build: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, E>,
    ) -> Result<Self, E> {
        let all = Arc::new(build(Arc::clone(provider))?);
        let mut fast = CryptoProvider::clone(provider);
        fast.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
        let is_usable = fast.kx_groups.iter().any(|group| is_fast(group.name()));
        let without_p384 = is_usable.then(|| build(Arc::new(fast))).transpose()?.map(Arc::new);
        Ok(Self { all, without_p384 })
    }

    /// Returns the configuration for a client.
    #[must_use]
    pub fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let offered = hello.named_groups().unwrap_or_default();
        let fast = self.without_p384.as_ref().filter(|config| {
            let mut own = config.crypto_provider().kx_groups.iter().map(|group| group.name());
            own.any(|group| is_fast(group) && offered.contains(&group))
        });
        Arc::clone(fast.unwrap_or(&self.all))
    }

    /// Performs the handshake.
    ///
    /// # Errors
    /// Returns the error of the connection or of TLS.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let config = self.config_for(&start.client_hello());
        start.into_stream(config).await
    }
}

/// Returns whether a group is faster than P-384, and works with TLS 1.2 too.
fn is_fast(group: NamedGroup) -> bool {
    matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1)
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, HandshakeKind};
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::tls::{Authorities, Names, ServerTrust, presenter, provider};

    fn only(groups: &[NamedGroup]) -> Arc<CryptoProvider> {
        let mut provider = provider();
        Arc::make_mut(&mut provider).kx_groups.retain(|group| groups.contains(&group.name()));
        provider
    }

    /// Connects a client to a server with a key of this kind.
    async fn handshake(
        key: &'static rcgen::SignatureAlgorithm,
        client: Arc<CryptoProvider>,
        server: Arc<CryptoProvider>,
    ) -> (NamedGroup, HandshakeKind) {
        let key = rcgen::KeyPair::generate_for(key).unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        let identity = presenter(vec![certificate.der().clone()], key.into()).unwrap();
        let server = Acceptor::new(&server, |provider| {
            let builder = ServerConfig::builder_with_provider(provider);
            let builder = builder.with_safe_default_protocol_versions();
            builder.map(|it| it.with_no_client_auth().with_cert_resolver(identity.clone()))
        });
        let server = server.unwrap();
        let mut authorities = Authorities::default();
        authorities.add(certificate.der().clone()).unwrap();
        let trust = ServerTrust::new(provider(), authorities, Names::Any);
        let client =
            ClientConfig::builder_with_provider(client).with_safe_default_protocol_versions();
        let client = client.unwrap().dangerous().with_custom_certificate_verifier(Arc::new(trust));
        let client = TlsConnector::from(Arc::new(client.with_no_client_auth()));
        let (near, far) = tokio::io::duplex(1 << 16);
        let connect = client.connect("localhost".try_into().unwrap(), near);
        let (client, server) = tokio::join!(connect, server.accept(far));
        let (_client, (_, server)) = (client.unwrap(), server.unwrap().into_inner());
        (server.negotiated_key_exchange_group().unwrap().name(), server.handshake_kind().unwrap())
    }

    #[tokio::test]
    async fn p384_is_only_used_if_one_side_needs_it() {
        use HandshakeKind::{Full, FullWithHelloRetryRequest as Retried};
        use NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp384r1};
        let classical = || only(&[X25519, secp256r1, secp384r1]);
        for (client, server, expected) in [
            (provider(), provider(), (X25519MLKEM768, Full)),
            (classical(), provider(), (X25519, Full)),
            (provider(), classical(), (X25519, Full)),
            (only(&[secp256r1, secp384r1]), provider(), (secp256r1, Full)),
            (only(&[secp384r1]), provider(), (secp384r1, Full)),
            (provider(), only(&[secp384r1]), (secp384r1, Retried)),
            (only(&[X25519, secp384r1]), only(&[secp256r1, secp384r1]), (secp384r1, Retried)),
        ] {
            assert_eq!(handshake(&rcgen::PKCS_ECDSA_P256_SHA256, client, server).await, expected);
        }
    }

    #[tokio::test]
    async fn a_server_can_have_a_key_on_p521() {
        let (group, _) = handshake(&rcgen::PKCS_ECDSA_P521_SHA512, provider(), provider()).await;
        assert_eq!(group, NamedGroup::X25519MLKEM768);
    }
}
