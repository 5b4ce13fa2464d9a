//! Certificate authorities and certificates for TLS tests, stored in files.

use std::path::{Path, PathBuf};

use config::TlsProtocol;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

/// Certificate authority with its files in a separate folder.
pub(super) struct TestCa {
    dir: tempfile::TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl TestCa {
    pub(super) fn new(name: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let key = KeyPair::generate().expect("a key");
        let mut params =
            CertificateParams::new(vec!["server.dc1.consul".to_owned()]).expect("a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let created = params.self_signed(&key).expect("a certificate");
        std::fs::write(dir.path().join("ca.pem"), created.pem()).expect("written");
        std::fs::write(dir.path().join("ca.key"), key.serialize_pem()).expect("written");
        Self { dir, issuer: Issuer::new(params, key) }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Issues a certificate for a name, valid until the end of a year.
    pub(super) fn issue(&self, file: &str, name: &str, until: i32) {
        self.sign(file, CertificateParams::new(vec![name.to_owned()]).expect("a name"), until);
    }

    /// Issues a certificate for a name and a URI.
    pub(super) fn issue_with_uri(&self, file: &str, name: &str, uri: &str) {
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        params.subject_alt_names.push(rcgen::SanType::URI(uri.try_into().expect("a URI")));
        self.sign(file, params, 2090);
    }

    fn sign(&self, file: &str, mut params: CertificateParams, until: i32) {
        let key = KeyPair::generate().expect("a key");
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(until, 12, 31);
        let created = params.signed_by(&key, &self.issuer).expect("a certificate");
        std::fs::write(self.path(&format!("{file}.pem")), created.pem()).expect("written");
        std::fs::write(self.path(&format!("{file}.key")), key.serialize_pem()).expect("written");
    }

    /// Returns settings that trust this authority and use one of its certificates.
    pub(super) fn settings(&self, presented: Option<&str>) -> TlsProtocol {
        let path = |ending: &str| presented.map(|name| self.path(&format!("{name}.{ending}")));
        trusting(&self.path("ca.pem"), path("pem"), path("key"))
    }
}

pub(super) fn trusting(
    ca_file: &Path,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
) -> TlsProtocol {
    let handshake_timeout = std::time::Duration::from_secs(20);
    TlsProtocol {
        ca_file: Some(ca_file.to_owned()),
        cert_file,
        key_file,
        handshake_timeout,
        ..TlsProtocol::default()
    }
}
