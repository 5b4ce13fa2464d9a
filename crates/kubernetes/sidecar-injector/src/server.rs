//! HTTPS server for the API server.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::map_response;
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::serve::Listener;
use bytes::Bytes;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::parts::InjectorSettings;
use crate::review::review;

/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections whose handshake is complete and that wait for the server.
const WAITING_MAX: usize = 16;
/// Largest request, bytes. Objects in Kubernetes have at most 1.5 MB.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Delay when no connection can be accepted.
const RETRY: Duration = Duration::from_secs(1);

/// Error for a certificate or key that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// One of them is not valid PEM.
    #[error(transparent)]
    Pem(#[from] rustls_pki_types::pem::Error),
    /// The key is unsupported, or does not belong to the certificate.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// Returns the TLS settings with a certificate and its key, both as PEM.
///
/// # Errors
/// Fails when they are invalid or do not belong together.
pub fn certificate(certificate: &str, key: &str) -> Result<Arc<ServerConfig>, CertificateError> {
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
    let certificates: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
    let certificates = certificates?;
    let builder =
        ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?;
    let config = builder.with_no_client_auth().with_single_cert(certificates, key);
    Ok(Arc::new(config?))
}

/// Serves admission requests at `/pods` until the program ends. `tls` are the current TLS settings,
/// and `settings` reads the settings of the cluster with the mesh, or why pods cannot join it.
///
/// # Errors
/// Fails when the server stops.
pub async fn serve<F, E>(
    socket: TcpListener,
    tls: watch::Receiver<Arc<ServerConfig>>,
    settings: impl Fn() -> F + Clone + Send + Sync + 'static,
) -> io::Result<()>
where
    F: Future<Output = Result<InjectorSettings, E>> + Send,
    E: Display,
{
    let handle = async move |body: Bytes| {
        let response = match serde_json::from_slice(&body) {
            Ok(request) => review(&request, settings().await).map_err(|error| error.to_string()),
            Err(error) => Err(format!("invalid JSON: {error}")),
        };
        match response {
            Ok(response) => {
                ([(CONTENT_TYPE, "application/json")], response.to_string()).into_response()
            }
            Err(cause) => (StatusCode::BAD_REQUEST, cause).into_response(),
        }
    };
    let router =
        Router::new().route("/pods", post(handle)).layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX));
    let router = router.layer(map_response(close_after_error));
    let address = socket.local_addr()?;
    let (sender, streams) = mpsc::channel(WAITING_MAX);
    tokio::spawn(accept(socket, tls, sender));
    axum::serve(TlsListener { address, streams }, router).await
}

/// Ends the connection after an error, because the HTTP library would collect any number of unread
/// responses that have no body.
async fn close_after_error(response: Response) -> Response {
    if response.status().is_success() {
        return response;
    }
    ([("connection", "close")], response).into_response()
}

/// Accepts connections. Each handshake is a separate task, so that none delays another.
async fn accept(
    socket: TcpListener,
    tls: watch::Receiver<Arc<ServerConfig>>,
    sender: mpsc::Sender<(TlsStream<TcpStream>, SocketAddr)>,
) {
    while !sender.is_closed() {
        let Ok((stream, address)) = socket.accept().await else {
            sleep(RETRY).await;
            continue;
        };
        let acceptor = TlsAcceptor::from(Arc::clone(&tls.borrow()));
        let sender = sender.clone();
        tokio::spawn(async move {
            match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                Ok(Ok(stream)) => drop(sender.send((stream, address)).await),
                Ok(Err(error)) => tracing::warn!("TLS handshake with {address}: {error}"),
                Err(_) => {}
            }
        });
    }
}

/// Connections whose handshake is complete.
struct TlsListener {
    address: SocketAddr,
    streams: mpsc::Receiver<(TlsStream<TcpStream>, SocketAddr)>,
}

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        match self.streams.recv().await {
            Some(accepted) => accepted,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        Ok(self.address)
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, RootCertStore};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_rustls::TlsConnector;

    use super::*;

    /// Sends a question over TLS. Returns the response with its head.
    async fn send_request(
        address: SocketAddr,
        root: CertificateDer<'static>,
        question: &str,
    ) -> String {
        let mut roots = RootCertStore::empty();
        roots.add(root).expect("a root");
        let builder =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().expect("versions");
        let client = TlsConnector::from(Arc::new(
            builder.with_root_certificates(roots).with_no_client_auth(),
        ));
        let stream = TcpStream::connect(address).await.expect("a connection");
        let mut stream = client
            .connect("localhost".try_into().expect("a name"), stream)
            .await
            .expect("a handshake");
        let request = format!(
            "POST /pods HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{question}",
            question.len()
        );
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut response = Vec::new();
        // The server may close the connection without a TLS alert.
        let _ = stream.read_to_end(&mut response).await;
        String::from_utf8(response).expect("text")
    }

    #[tokio::test]
    async fn questions_are_answered_over_tls() {
        let created =
            rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        let config = certificate(&created.cert.pem(), &created.signing_key.serialize_pem())
            .expect("settings");
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a socket");
        let address = socket.local_addr().expect("an address");
        let (_sender, tls) = watch::channel(config);
        tokio::spawn(serve(socket, tls, async || Err("no mesh".to_owned())));
        let question = r#"{"request": {"uid": "7", "object": {}}}"#;
        let response = send_request(address, created.cert.der().clone(), question).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        for part in [r#""uid":"7""#, r#""allowed":false"#, r#""message":"no mesh""#] {
            assert!(response.contains(part), "{response}");
        }
        let response = send_request(address, created.cert.der().clone(), "{}").await;
        assert!(response.starts_with("HTTP/1.1 400"), "{response}");
    }
}
