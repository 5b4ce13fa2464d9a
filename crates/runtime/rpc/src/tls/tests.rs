//! Tests of the HTTPS listener with rustls as the client: verification of both sides, changed
//! files, TLS versions and unresponsive clients.

use client::tls::TlsSettings;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsConnector;

use super::*;

struct Files {
    dir: tempfile::TempDir,
}

impl Files {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Issues a new certificate and trusts it.
    fn renew(&self) {
        let created = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()])
            .expect("a certificate");
        std::fs::write(self.path("cert.pem"), created.cert.pem()).expect("written");
        std::fs::write(self.path("key.pem"), created.signing_key.serialize_pem()).expect("written");
    }

    fn settings(&self) -> Tls {
        self.https(|settings| settings)
    }

    /// Returns modified settings.
    fn https(&self, change: impl FnOnce(TlsProtocol) -> TlsProtocol) -> Tls {
        let https = TlsProtocol {
            cert_file: Some(self.path("cert.pem")),
            key_file: Some(self.path("key.pem")),
            ca_file: Some(self.path("cert.pem")),
            handshake_timeout: Duration::from_secs(60),
            ..TlsProtocol::default()
        };
        Tls { https: change(https), ..Tls::default() }
    }

    fn client(&self, with_identity: bool) -> TlsSettings {
        TlsSettings {
            ca_file: Some(self.path("cert.pem")),
            cert_file: with_identity.then(|| self.path("cert.pem")),
            key_file: with_identity.then(|| self.path("key.pem")),
            ..TlsSettings::default()
        }
    }
}

fn load(settings: &Tls) -> Result<Arc<AgentTls>, TlsError> {
    AgentTls::load(Role::default(), settings)
}

fn files() -> Files {
    let files = Files { dir: tempfile::tempdir().expect("a temporary folder") };
    files.renew();
    files
}

/// Opens one connection to the listener and returns the received data or the client's error.
async fn handshake(server: &Arc<AgentTls>, client: &TlsSettings) -> Result<String, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback can be bound");
    let address = listener.local_addr().expect("bound");
    let server = Arc::clone(server);
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("a client");
        if let Ok(mut stream) = server.accept_https(stream).await {
            let _ = stream.write_all(b"hello").await;
            let _ = stream.shutdown().await;
        }
    });
    let stream = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
    let connector =
        TlsConnector::from(client.client_config(&[]).map_err(|error| error.to_string())?);
    let name = ServerName::try_from("localhost").expect("a name");
    let mut stream = connector.connect(name, stream).await.map_err(|error| error.to_string())?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await.map_err(|error| error.to_string())?;
    Ok(text)
}

#[tokio::test]
async fn changed_files_are_reloaded_unless_they_are_invalid() {
    let files = files();
    let server = load(&files.settings()).expect("usable");
    assert_eq!(handshake(&server, &files.client(false)).await.as_deref(), Ok("hello"));
    files.renew();
    handshake(&server, &files.client(false))
        .await
        .expect_err("the client trusts the new one, the server shows the old one");
    server.reload(&files.settings()).expect("usable");
    assert_eq!(handshake(&server, &files.client(false)).await.as_deref(), Ok("hello"));
    let trusting = files.client(false).client_config(&[]);
    std::fs::write(files.path("key.pem"), "garbage").expect("written");
    let error = server.reload(&files.settings()).expect_err("no key").to_string();
    assert!(error.contains("key.pem"), "{error}");
    assert_eq!(
        handshake(&server, &files.client(false)).await.as_deref(),
        Ok("hello"),
        "the last good one stays"
    );
    drop(trusting);
}

#[tokio::test]
async fn clients_without_a_required_certificate_are_rejected() {
    let files = files();
    let server = load(&files.https(|settings| TlsProtocol { verify_incoming: true, ..settings }))
        .expect("usable");
    assert_eq!(handshake(&server, &files.client(true)).await.as_deref(), Ok("hello"));
    handshake(&server, &files.client(false)).await.expect_err("nobody");
}

#[tokio::test]
async fn large_uploads_pass_but_a_large_message_after_the_handshake_ends_the_connection() {
    use rustls::crypto::cipher::OutboundPlainMessage;
    use rustls::{ConnectionTrafficSecrets, ContentType, ProtocolVersion};

    let files = files();
    let server = load(&files.settings()).unwrap();
    let mut config = Arc::unwrap_or_clone(files.client(false).client_config(&[]).unwrap());
    config.enable_secret_extraction = true;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let upload = vec![7; 1 << 20];
    let send = async {
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await.unwrap();
        stream.write_all(&upload).await.unwrap();
        stream.flush().await.unwrap();

        let (mut socket, connection) = stream.into_inner();
        let suite = connection.negotiated_cipher_suite().unwrap().tls13().unwrap();
        let (first, secrets) = connection.dangerous_extract_secrets().unwrap().tx;
        let (ConnectionTrafficSecrets::Aes128Gcm { key, iv }
        | ConnectionTrafficSecrets::Aes256Gcm { key, iv }
        | ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv }) = secrets
        else {
            panic!("an unknown cipher");
        };
        let mut encrypter = suite.aead_alg.encrypter(key, iv);
        // The first half of a key update with 65,520 bytes.
        let unfinished = [&[24, 0, 0xff, 0xf0][..], &[0; 31_000]].concat();
        for (sequence, part) in (first..).zip(unfinished.chunks(16_000)) {
            let message = OutboundPlainMessage {
                typ: ContentType::Handshake,
                version: ProtocolVersion::TLSv1_3,
                payload: part.into(),
            };
            socket
                .write_all(&encrypter.encrypt(message, sequence).unwrap().encode())
                .await
                .unwrap();
        }
        socket
    };
    let receive = async {
        let mut stream = server.accept_https(listener.accept().await.unwrap().0).await.unwrap();
        let mut received = Vec::new();
        let error = stream.read_to_end(&mut received).await.unwrap_err();
        assert_eq!(
            (error.kind(), received.len()),
            (std::io::ErrorKind::UnexpectedEof, upload.len())
        );
        stream
    };
    let both = futures::future::join(Box::pin(send), Box::pin(receive));
    tokio::time::timeout(Duration::from_secs(60), both).await.expect("the connection ends");
}

#[tokio::test]
async fn an_unresponsive_client_times_out() {
    let files = files();
    let handshake_timeout = Duration::from_millis(500);
    let server = load(&files.https(|settings| TlsProtocol { handshake_timeout, ..settings }))
        .expect("usable");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback can be bound");
    let _silent =
        TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
    let (stream, _) = listener.accept().await.expect("a client");
    assert_eq!(server.accept_https(stream).await.expect_err("silence"), Refusal::Timeout);
}

#[tokio::test]
async fn changed_files_are_detected_and_the_earliest_expiration_is_known() {
    let files = files();
    let server = load(&files.settings()).expect("usable");
    let left = server.expires_in().expect("a certificate is shown");
    assert!(left > Duration::from_hours(24 * 365), "{left:?}");
    let following = tokio::spawn(server.clone().follow_files(Duration::from_millis(10)));
    let created = test_pki::TestCa::new("of the new certificate");
    created.issue("new", "localhost", 2021);
    // Writes a file of another length, because two writes can have the same modification time.
    for (from, to) in [("new.key", "key.pem"), ("new.pem", "cert.pem")] {
        let text = std::fs::read_to_string(created.path(from)).expect("made");
        std::fs::write(files.path(to), format!("{text}\n\n")).expect("written");
    }
    while server.expires_in() != Some(Duration::ZERO) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    following.abort();
}
