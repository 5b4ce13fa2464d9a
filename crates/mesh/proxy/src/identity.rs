//! A service that this program represents in the mesh: its certificate, and the decisions about its
//! callers.

use std::io::ErrorKind;
use std::sync::{Arc, LazyLock};

use budget::{PendingConnections, PendingLimits};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream as ClientStream;
use tokio_rustls::server::{StartHandshake, TlsStream as ServerStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::api::Api;
use crate::central::CentralConfig;
use crate::certificates::{Certificates, Tls, peer};
use crate::error::ConnectionError;
use crate::hello::Hello;
use crate::instances::Instance;
use crate::intentions::{Admission, Intentions};
use crate::limits::{HANDSHAKE_TIMEOUT, HANDSHAKES_MAX};
use crate::protections::{Permit, Protections};
use crate::tunnel::tune;

/// Pending handshakes of all services of this process.
pub(crate) static HANDSHAKES: LazyLock<Arc<PendingConnections>> = LazyLock::new(|| {
    PendingConnections::new(PendingLimits {
        per_address: HANDSHAKES_MAX,
        total: HANDSHAKES_MAX,
        time: HANDSHAKE_TIMEOUT,
    })
});

/// A service of the mesh. It is kept current until it is dropped.
pub struct Identity {
    service: String,
    certificates: Certificates,
    intentions: Arc<Intentions>,
    protections: Protections,
    _tasks: [AbortOnDropHandle<()>; 2],
}

/// Connection of another proxy that an intention allows.
pub struct Accepted {
    /// The connection after the TLS handshake.
    pub stream: ServerStream<TcpStream>,
    /// SPIFFE ID of the caller.
    pub caller: String,
    /// Service of the caller.
    pub service: String,
    /// Server name that the caller requested.
    pub server_name: String,
    admission: Admission,
    _permit: Permit,
}

/// Reason why a connection was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The caller has closed it before the handshake, as health checks do.
    #[error("it was closed before the TLS handshake")]
    Closed,
    /// No intention allows it.
    #[error("no intention allows {caller} to connect to {service}")]
    Denied {
        /// Name of the calling service.
        caller: String,
        /// Name of the called service.
        service: String,
    },
    /// The caller is not verified, or the service cannot take the connection.
    #[error(transparent)]
    Failed(#[from] ConnectionError),
}

impl Identity {
    /// Represents a service. The certificate is requested from the agent. It also denies the
    /// callers that the intentions for `others` deny.
    #[must_use]
    pub fn new(
        client: &Api,
        service: &str,
        others: &[String],
        central: &CentralConfig,
    ) -> Arc<Self> {
        let (certificates, renewal) =
            Certificates::follow(client.clone(), service.to_owned(), central.clone());
        let protections = Protections::new(client, service, central.clone());
        let intentions = Intentions::new(client.clone(), service.to_owned(), others.to_vec());
        let changes = Arc::clone(&intentions).follow();
        let tasks = [tokio::spawn(renewal), tokio::spawn(changes)].map(AbortOnDropHandle::new);
        Arc::new(Self {
            service: service.to_owned(),
            certificates,
            intentions,
            protections,
            _tasks: tasks,
        })
    }

    /// Returns the name of the service.
    #[must_use]
    pub fn service(&self) -> &str {
        &self.service
    }

    /// Returns the settings that protect the service.
    #[must_use]
    pub fn protections(&self) -> &Protections {
        &self.protections
    }

    /// Waits until connections can be served without the agent: the certificate, the intentions and
    /// the config entries are known.
    pub async fn wait_until_loaded(&self) {
        self.certificates.current().await;
        self.intentions.wait_until_loaded().await;
        self.protections.wait_until_loaded().await;
    }

    /// Returns whether the last request for the intentions has succeeded.
    #[must_use]
    pub fn has_current_intentions(&self) -> bool {
        self.intentions.is_current()
    }

    /// Returns whether it admits callers that no intention names.
    #[must_use]
    pub fn allows_by_default(&self) -> bool {
        self.intentions.allows_by_default()
    }

    async fn tls(&self) -> Result<Arc<Tls>, ConnectionError> {
        self.certificates.current().await.ok_or(ConnectionError::Stopping)
    }

    /// Accepts a connection of another proxy for the service.
    ///
    /// # Errors
    /// Fails when the caller is not verified, or no intention allows the connection.
    pub async fn accept(&self, hello: Hello) -> Result<Accepted, Refusal> {
        let Hello { stream, server_name, accepted, pending, bytes, port: _ } = hello;
        drop(bytes);
        let handshake = async {
            let tls = self.tls().await?;
            let acceptor = tls.server.clone().map_err(ConnectionError::UnsupportedTls)?;
            let config = acceptor.config_for(&accepted.client_hello());
            let accepted = StartHandshake::from_parts(accepted, stream).into_stream(config).await;
            Ok((tls, accepted))
        };
        let (tls, accepted) = tokio::select! {
            done = handshake => done.map_err(Refusal::Failed)?,
            () = pending.dismissed() => return Err(ConnectionError::Dismissed.into()),
        };
        drop(pending);
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Err(Refusal::Closed),
            Err(error) => return Err(ConnectionError::Tls(error).into()),
        };
        let connection = stream.get_ref().1;
        let caller = peer(connection.peer_certificates())?;
        if caller.trust_domain != tls.trust_domain {
            return Err(ConnectionError::OtherMesh(caller.uri).into());
        }
        let service = &self.service;
        match self.intentions.admit(&caller.service).await {
            Ok(Some(admission)) => {
                let permit = self.protections.admit_caller().await?;
                Ok(Accepted {
                    stream,
                    caller: caller.uri,
                    service: caller.service,
                    server_name,
                    admission,
                    _permit: permit,
                })
            }
            Ok(None) => Err(Refusal::Denied { caller: caller.service, service: service.clone() }),
            Err(cause) => Err(Refusal::Failed(cause)),
        }
    }

    /// Shakes hands with the proxy of an instance as this service, and checks that it represents
    /// the wanted one.
    ///
    /// # Errors
    /// Returns the cause of the failure.
    pub async fn connect(
        &self,
        stream: TcpStream,
        instance: &Instance,
    ) -> Result<ClientStream<TcpStream>, ConnectionError> {
        tune(&stream)?;
        let tls = self.tls().await?;
        let name = server_name(&instance.server_name, &tls.trust_domain)?;
        let config = tls.client.clone().map_err(ConnectionError::UnsupportedTls)?;
        let offer = instance.port.offer().into_iter().map(String::into_bytes).collect();
        let connecting = TlsConnector::from(config).with_alpn(offer).connect(name, stream);
        let connected = timeout(HANDSHAKE_TIMEOUT, connecting).await;
        let stream = connected
            .map_err(|_| ConnectionError::HandshakeTimeout)?
            .map_err(ConnectionError::Tls)?;
        let presented = peer(stream.get_ref().1.peer_certificates())?;
        if presented.trust_domain != tls.trust_domain
            || !model::same_name(&presented.service, &instance.service)
        {
            let presented = presented.uri;
            let wanted = instance.service.clone();
            return Err(ConnectionError::OtherService { presented, wanted });
        }
        Ok(stream)
    }
}

impl Accepted {
    /// Returns a token that is cancelled when an intention no longer allows the connection.
    #[must_use]
    pub fn denied(&self) -> CancellationToken {
        self.admission.denied.clone()
    }
}

/// Returns the name by which mesh gateways and other proxies choose a service.
fn server_name(prefix: &str, trust_domain: &str) -> Result<ServerName<'static>, ConnectionError> {
    let name = if prefix.ends_with(trust_domain) {
        prefix.to_owned()
    } else {
        format!("{prefix}.{trust_domain}")
    };
    // A service may have a name that DNS does not allow. Only gateways need the right one.
    let fallback = |_| ServerName::try_from(format!("service.{trust_domain}"));
    ServerName::try_from(name.clone())
        .or_else(fallback)
        .map_err(|_| ConnectionError::ServerName(name))
}
