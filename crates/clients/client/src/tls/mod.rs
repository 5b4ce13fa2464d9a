//! TLS configuration of outgoing connections, based on PEM files with certificates and keys.
//!
//! The command line, health checks and the agent's own listeners read their files with this module,
//! so that the same error always has the same message. It does not open connections.

mod acceptor;
mod trust;
mod validity;
mod version;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

pub use acceptor::Acceptor;
pub use trust::{Authorities, Names, ServerTrust};
pub use validity::{Validity, validity};
pub use version::{OldVersion, check_version, presenter};

/// Maximum number of files in a directory of CA certificates; more are an error.
const CA_FILES_MAX: usize = 1024;

/// CA certificates and the client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// PEM file with CA certificates. If neither this nor `ca_path` is set, the CA certificates of
    /// the system are used.
    pub ca_file: Option<PathBuf>,
    /// Directory of PEM files with CA certificates, or one such file.
    pub ca_path: Option<PathBuf>,
    /// CA certificates in PEM format, instead of the files and the system's certificates.
    pub ca_pem: Option<String>,
    /// PEM file with the client certificate and its chain.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the private key.
    pub key_file: Option<PathBuf>,
    /// Expected name in the server's certificate, if it differs from the hostname.
    pub server_name: String,
    /// Accept any certificate. This is insecure; only use it for tests and for checks that request
    /// it.
    pub skip_verify: bool,
}

/// Error in the TLS settings. The message contains the file name.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}: {cause}")]
    Read {
        /// Path of the file.
        path: String,
        /// System error.
        cause: String,
    },
    /// A file does not contain the expected data.
    #[error("there is no {what} in {path}; it must be in PEM form")]
    Empty {
        /// Path of the file.
        path: String,
        /// Description of the expected data.
        what: &'static str,
    },
    /// A file has a key or certificate in binary form.
    #[error(
        "{path} is in DER or PKCS #12 form, but must be PEM; convert it with `openssl x509 -inform DER`, \
         `openssl pkey -inform DER` or `openssl pkcs12 -nodes`"
    )]
    Binary {
        /// Path of the file.
        path: String,
    },
    /// A private key needs a passphrase.
    #[error("the private key in {path} is encrypted; remove its passphrase with `openssl pkey`")]
    Encrypted {
        /// Path of the file.
        path: String,
    },
    /// A certificate is configured without a key, or a key without a certificate.
    #[error("a certificate and its key are needed together: give both, or none")]
    HalfAnIdentity,
    /// The TLS library rejected the settings.
    #[error("unusable TLS settings: {0}")]
    Refused(String),
}

fn unreadable(path: &Path, cause: &dyn std::fmt::Display) -> TlsError {
    TlsError::Read { path: path.display().to_string(), cause: cause.to_string() }
}

/// Returns the cryptography provider used everywhere.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    use rustls::crypto::aws_lc_rs::default_provider;
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    // The order only applies to clients. By default, the slow P-384 comes before X25519.
    let kx_groups = vec![X25519MLKEM768, X25519, SECP256R1, SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..default_provider() })
}

/// Returns the certificates of a PEM file in order.
///
/// # Errors
/// If the file cannot be read or contains no certificate.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    parse_certificates(path, &read_file(path)?)
}

/// Returns the private key of a PEM file.
///
/// # Errors
/// If the file cannot be read or contains no key.
pub fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    parse_key(path, &read_file(path)?)
}

/// Like [`read_certificates`], for the contents of the file.
///
/// # Errors
/// If there is no certificate.
pub fn parse_certificates(
    path: &Path,
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    parse_pem(path, bytes, "certificate")
}

/// Like [`read_key`], for the contents of the file.
///
/// # Errors
/// If there is no key, or it is encrypted.
pub fn parse_key(path: &Path, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    /// Label of PKCS #8, and header of the older formats.
    const ENCRYPTED: [&str; 2] =
        ["-----BEGIN ENCRYPTED PRIVATE KEY-----", "Proc-Type: 4,ENCRYPTED"];
    match parse_pem(path, bytes, "private key") {
        Ok(mut keys) => Ok(keys.swap_remove(0)),
        Err(_)
            if text_file::decode_lossy(bytes).lines().any(|it| ENCRYPTED.contains(&it.trim())) =>
        {
            Err(TlsError::Encrypted { path: path.display().to_string() })
        }
        Err(error) => Err(error),
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    text_file::read_bytes(path).map_err(|error| unreadable(path, &error))
}

/// Returns the objects of one type in a PEM file, at least one. Errors never quote the file,
/// because a client of the API can choose the path.
fn parse_pem<T: PemObject>(
    path: &Path,
    bytes: &[u8],
    what: &'static str,
) -> Result<Vec<T>, TlsError> {
    let text = text_file::decode_lossy(bytes);
    match T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) if is_der(bytes) => Err(TlsError::Binary { path: path.display().to_string() }),
        Ok(_) => Err(TlsError::Empty { path: path.display().to_string(), what }),
        Err(_) => Err(unreadable(path, &"it has an incomplete or invalid PEM section")),
    }
}

/// Returns whether the bytes are one ASN.1 sequence, like every key and certificate in DER.
fn is_der(bytes: &[u8]) -> bool {
    use x509_parser::asn1_rs::{FromDer as _, Sequence};
    Sequence::from_der(bytes).is_ok_and(|(rest, _)| rest.is_empty())
}

/// Returns the sorted files of a `ca_path`: the path itself if it is not a directory, and otherwise
/// all files below it. As in Consul, links to further directories are not followed.
///
/// # Errors
/// If a directory cannot be read, or has too many entries.
pub fn authority_files(ca_path: &Path) -> Result<Vec<PathBuf>, TlsError> {
    if !ca_path.is_dir() {
        return Ok(vec![ca_path.to_owned()]);
    }
    let (mut files, mut dirs, mut entries) = (Vec::new(), vec![ca_path.to_owned()], 0);
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(&dir).map_err(|error| unreadable(&dir, &error))? {
            let entry = entry.map_err(|error| unreadable(&dir, &error))?;
            entries += 1;
            if entries > CA_FILES_MAX {
                let text = format!("more than {CA_FILES_MAX} files in {}", ca_path.display());
                return Err(TlsError::Refused(text));
            }
            // A volume of Kubernetes keeps its versions in such directories, also a replaced one.
            let is_version = entry.file_name().as_encoded_bytes().starts_with(b"..");
            if entry.path().is_file() {
                files.push(entry.path());
            } else if !is_version && entry.file_type().is_ok_and(|it| it.is_dir()) {
                dirs.push(entry.path());
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Returns the CA certificates in a file and in the [`authority_files`] of `dir`.
///
/// # Errors
/// If a file cannot be read, or there are no certificates.
pub fn read_authorities(file: Option<&Path>, dir: Option<&Path>) -> Result<Authorities, TlsError> {
    let mut paths = dir.map(authority_files).transpose()?.unwrap_or_default();
    paths.extend(file.map(Path::to_owned));
    let mut found = Authorities::default();
    for path in &paths {
        for certificate in read_certificates(path)? {
            found.add(certificate).map_err(|error| unreadable(path, &error))?;
        }
    }
    if found.is_empty() {
        let dir = dir.map(|dir| dir.display().to_string()).unwrap_or_default();
        return Err(TlsError::Empty { path: dir, what: "certificate of an authority" });
    }
    Ok(found)
}

/// Parses CA certificates in PEM format.
///
/// # Errors
/// If one is invalid, or there is none.
pub fn parse_authorities(pem: &str) -> Result<Authorities, TlsError> {
    let mut found = Authorities::default();
    for certificate in
        CertificateDer::pem_slice_iter(text_file::decode_lossy(pem.as_bytes()).as_bytes())
    {
        let certificate = certificate.map_err(|error| TlsError::Refused(error.to_string()))?;
        found.add(certificate).map_err(|error| TlsError::Refused(error.to_string()))?;
    }
    if found.is_empty() {
        return Err(TlsError::Refused("no CA certificate in PEM format".to_owned()));
    }
    Ok(found)
}

/// Returns the CA certificates of the system; empty if it has none, as in a minimal container
/// image.
fn system_authorities() -> Authorities {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots.into()
}

impl TlsSettings {
    /// Returns the trusted CA certificates. The certificates of the system never extend configured
    /// ones.
    fn authorities(&self) -> Result<Authorities, TlsError> {
        match (&self.ca_pem, &self.ca_file, &self.ca_path) {
            (Some(pem), ..) => parse_authorities(pem),
            (None, None, None) => Ok(system_authorities()),
            (None, file, dir) => read_authorities(file.as_deref(), dir.as_deref()),
        }
    }

    /// Returns the TLS configuration for connections with one of these ALPN protocols (`h2`), or
    /// without ALPN if the list is empty.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn client_config(&self, protocols: &[&str]) -> Result<Arc<ClientConfig>, TlsError> {
        let refused = |error: rustls::Error| TlsError::Refused(error.to_string());
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(refused)?;
        let trust = if self.skip_verify {
            ServerTrust::any(provider)
        } else {
            ServerTrust::new(provider, self.authorities()?, Names::OfHost)
        };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trust));
        let mut config = match (&self.cert_file, &self.key_file) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), Some(key)) => builder.with_client_cert_resolver(
                presenter(read_certificates(cert)?, read_key(key)?).map_err(refused)?,
            ),
            _ => return Err(TlsError::HalfAnIdentity),
        };
        config.alpn_protocols =
            protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        Ok(Arc::new(config))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_path_is_a_file_or_has_files_at_any_depth() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let [top, nested, replaced] = ["a.pem", "b/c/d.pem", "..old/a.pem"].map(|name| {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            std::fs::write(&path, "").expect("written");
            path
        });
        std::os::unix::fs::symlink(dir.path(), dir.path().join("loop")).expect("linked");
        assert_eq!(authority_files(dir.path()).expect("listed"), [top, nested]);
        assert_eq!(authority_files(&replaced).expect("listed"), [replaced]);
    }

    #[test]
    fn errors_do_not_depend_on_the_contents_of_a_file() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let errors = |contents: &str| {
            std::fs::write(&file, contents).expect("written");
            let certificates = read_certificates(file.path());
            let key = read_key(file.path());
            [certificates.unwrap_err().to_string(), key.unwrap_err().to_string()]
        };
        assert_eq!(errors("-----BEGIN secret\n"), errors("-----BEGIN other-----\n"));
        assert!(read_key(Path::new("/dev/zero")).is_err());
    }
}
