//! TLS on the server port: selection of the protocol, and authorization of clients and servers.
//!
//! The port accepts both plain-text and TLS connections, which the first byte distinguishes. With
//! `verify_incoming`, it only accepts TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls::{AlertDescription, ClientConfig};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{AgentTls, Refusal, build};
use crate::frame::HandshakeResponse;
use crate::wire::Wire;

/// First byte of a TLS connection (a handshake record).
const TLS_BYTE: u8 = 0x16;
/// TLS alert `access_denied`. The server sends it if it has no certificate for a handshake.
const NO_TLS_HERE: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 49];
/// TLS alert `internal_error`, which RFC 8446 assigns to a lack of resources.
const OVERLOADED: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 80];
/// Maximum number of bytes read from a rejected client.
const UNREAD_MAX: usize = 16 * 1024;

/// Sends the response to a rejected client. Its data is read first, because closing the socket with
/// unread data would reset the connection and discard the response.
async fn turn_away(mut stream: TcpStream, response: &[u8]) -> io::Result<()> {
    let mut unread = vec![0; 4096];
    let mut total = stream.read(&mut unread).await?;
    stream.write_all(response).await?;
    stream.shutdown().await?;
    while total < UNREAD_MAX {
        match stream.read(&mut unread).await? {
            0 => break,
            count => total += count,
        }
    }
    Ok(())
}

/// Rejects a client because of a limit, in its protocol but without the cost of a handshake.
pub(crate) async fn refuse_overloaded(stream: TcpStream) -> io::Result<()> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first[0] == TLS_BYTE {
        turn_away(stream, &OVERLOADED).await
    } else {
        turn_away(stream, &HandshakeResponse::Full.encode()).await
    }
}

/// Converts the error of an outgoing handshake.
fn refusal_of_server(error: io::Error) -> Refusal {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(AlertDescription::InternalError)) => Refusal::Overloaded,
        _ => error.into(),
    }
}

/// Encryption of an outgoing connection.
#[derive(Clone, Debug)]
pub enum Dial {
    /// Plain text.
    Plain,
    /// TLS with the expected name of the server.
    Tls(Arc<ClientConfig>, ServerName<'static>),
}

impl Dial {
    /// Performs the TLS handshake on a connection.
    ///
    /// # Errors
    /// Returns the cause of a failure.
    pub async fn wrap(self, stream: TcpStream) -> Result<Wire, Refusal> {
        match self {
            Self::Plain => Ok(Wire::plain(stream)),
            Self::Tls(config, name) => {
                let connected = TlsConnector::from(config).connect(name, stream).await;
                connected.map(Wire::tls).map_err(refusal_of_server)
            }
        }
    }
}

/// TLS identity of a client.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Its certificate with the intermediate ones; empty if it has none.
    chain: Vec<CertificateDer<'static>>,
    /// True if the connection is encrypted.
    is_private: bool,
}

impl AgentTls {
    /// Returns whether this agent accepts TLS on its server port.
    #[must_use]
    pub fn serves_rpc(&self) -> bool {
        self.current.load().rpc_in.is_some()
    }

    /// Returns the certificate authorities from the files for the server port, in PEM format.
    #[must_use]
    pub fn rpc_authorities(&self) -> Vec<String> {
        self.current.load().rpc_authorities.clone()
    }

    /// Returns the encryption for a connection to a server. `takes_tls` is whether the server
    /// supports TLS, and `datacenter` is its datacenter, or `None` for the local one.
    ///
    /// # Errors
    /// Returns an error if TLS is required but not available.
    pub fn dial(&self, takes_tls: bool, datacenter: Option<&str>) -> Result<Dial, Refusal> {
        let must = self.settings.load().internal_rpc.verify_outgoing;
        let out = self.current.load().rpc_out.clone();
        match out.filter(|_| must || takes_tls) {
            None if must => Err(Refusal::NoAuthorities),
            None => Ok(Dial::Plain),
            Some(config) => {
                let datacenter = datacenter.unwrap_or(&self.role.datacenter);
                Ok(Dial::Tls(config, self.server_name(datacenter)?))
            }
        }
    }

    /// Returns the encryption for a server without presenting a client certificate.
    ///
    /// # Errors
    /// Returns an error if no certificate authorities are available to verify the server.
    pub fn dial_without_client_cert(&self) -> Result<Dial, Refusal> {
        let config = build::without_identity(&self.settings.load());
        let config = config.map_err(|error| Refusal::Settings(error.to_string()))?;
        Ok(Dial::Tls(Arc::new(config), self.server_name(&self.role.datacenter)?))
    }

    /// Returns the expected name in the certificates of a datacenter's servers.
    fn server_name(&self, datacenter: &str) -> Result<ServerName<'static>, Refusal> {
        let name = format!("server.{datacenter}.{}", self.role.domain.trim_end_matches('.'));
        ServerName::try_from(name.clone()).map_err(|error| {
            Refusal::Settings(format!("{name:?} is not a valid server name: {error}"))
        })
    }

    /// Detects whether a client uses TLS, and performs the handshake. There is no timeout; the
    /// caller sets one.
    ///
    /// Without `asks_certificate`, the client counts as having none. An agent of Consul would
    /// otherwise present its expired certificate when it requests a new one.
    ///
    /// # Errors
    /// Returns the reason why the connection is rejected.
    pub async fn accept_rpc(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        asks_certificate: bool,
    ) -> Result<(Wire, Caller), Refusal> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first[0] != TLS_BYTE {
            if self.settings.load().internal_rpc.verify_incoming {
                // The rejected client may have disconnected.
                let _ = turn_away(stream, &HandshakeResponse::WantsTls.encode()).await;
                return Err(Refusal::TlsRequired);
            }
            return Ok((Wire::plain(stream), Caller { chain: Vec::new(), is_private: false }));
        }
        let config = {
            let current = self.current.load();
            if asks_certificate { current.rpc_in.clone() } else { current.rpc_in_anonymous.clone() }
        };
        let Some(config) = config else {
            let _ = turn_away(stream, &NO_TLS_HERE).await;
            return Err(Refusal::TlsUnavailable);
        };
        let stream = config.accept(stream).await?;
        let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec).unwrap_or_default();
        tracing::trace!(target: "agent::tls", %peer, version = ?stream.get_ref().1.protocol_version(), "RPC over TLS");
        Ok((Wire::tls(stream), Caller { chain, is_private: true }))
    }

    /// Checks that the client can use more than `auto_encrypt` and `auto_config`.
    ///
    /// # Errors
    /// Returns the reason why it cannot.
    pub fn check_known(&self, caller: &Caller) -> Result<(), Refusal> {
        let lacks_certificate =
            self.settings.load().internal_rpc.verify_incoming && caller.chain.is_empty();
        if lacks_certificate { Err(Refusal::NoCertificate) } else { Ok(()) }
    }

    /// Checks that the client can use `auto_encrypt` and `auto_config`: they must be enabled, and
    /// the connection must be encrypted.
    ///
    /// # Errors
    /// Returns the reason why it cannot.
    pub fn check_without_client_cert(&self, caller: &Caller) -> Result<(), Refusal> {
        match (self.role.accepts_no_client_cert, caller.is_private) {
            (false, _) => Err(Refusal::AutoConfigDisabled),
            (true, false) => Err(Refusal::Unencrypted),
            (true, true) => Ok(()),
        }
    }

    /// Checks that the client can send server-only requests. With `verify_incoming`, this requires
    /// a certificate that an authority from the files has signed: the authorities of the service
    /// mesh never qualify. With `verify_server_hostname`, it must also have the name of a server.
    ///
    /// # Errors
    /// Returns the reason why it cannot.
    pub fn check_server(&self, caller: &Caller) -> Result<(), Refusal> {
        let settings = self.settings.load();
        if !settings.internal_rpc.verify_incoming {
            return Ok(());
        }
        let name = self.server_name(&self.role.datacenter)?;
        let Some((certificate, intermediates)) = caller.chain.split_first() else {
            return Err(Refusal::NoServerCertificate(name.to_str().into_owned()));
        };
        // `ca_file` may also contain the root of the mesh.
        if connect_ca::Identity::is_in(certificate) {
            return Err(Refusal::MeshCertificate);
        }
        if settings.verify_server_hostname {
            ParsedCertificate::try_from(certificate)
                .and_then(|parsed| verify_server_name(&parsed, &name))
                .map_err(|_| Refusal::WrongName(name.to_str().into_owned()))?;
        }
        // The signature comes last, so that client agents do not cost a second verification.
        let authorities = self.current.load().of_servers.clone();
        let is_signed = authorities.is_some_and(|it| {
            it.verify_client_cert(certificate, intermediates, UnixTime::now()).is_ok()
        });
        if is_signed { Ok(()) } else { Err(Refusal::MeshCertificate) }
    }
}

#[cfg(test)]
mod tests;
