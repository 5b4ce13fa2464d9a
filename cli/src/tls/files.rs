//! Shared parts of both commands: PEM files that are never overwritten, keys and lifetimes.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, anyhow, bail};
use client::os_error_text;
use model::digest::sha256;
use rcgen::{CertificateParams, KeyIdMethod, KeyPair, PublicKeyData as _, SerialNumber};

/// Maximum validity in days, because dates after the year 9999 cannot be encoded.
const DAYS_MAX: u64 = 36_500;
/// File mode of private keys.
const KEY_MODE: u32 = 0o600;
/// File mode of certificates.
const CERT_MODE: u32 = 0o644;

/// Creates a new P-256 key.
pub(super) fn new_key() -> Result<KeyPair> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).context("cannot make a key")
}

/// Sets the validity, serial number and key ID like Consul.
pub(super) fn certificate_params(days: u64, key: &KeyPair) -> Result<(CertificateParams, u128)> {
    if days == 0 || days > DAYS_MAX {
        bail!("-days must be from 1 to {DAYS_MAX}, not {days}");
    }
    let now = SystemTime::now();
    // The first bit is 0, so that the number is positive.
    let serial = rand::random::<u128>() >> 1;
    let mut params = CertificateParams::default();
    params.not_before = now.into();
    params.not_after = (now + Duration::from_secs(days * 24 * 60 * 60)).into();
    params.serial_number = Some(SerialNumber::from_slice(&serial.to_be_bytes()));
    params.use_authority_key_identifier_extension = true;
    params.key_identifier_method =
        KeyIdMethod::PreSpecified(sha256(key.subject_public_key_info()).as_ref().to_vec());
    Ok((params, serial))
}

/// Writes a certificate into a file that must be new.
pub(super) fn save_certificate(name: &str, pem: &str) -> Result<()> {
    save(name, pem, CERT_MODE)
}

/// Writes a private key into a file that must be new; only its owner may read it.
pub(super) fn save_key(name: &str, pem: &str) -> Result<()> {
    save(name, pem, KEY_MODE)
}

fn save(name: &str, pem: &str, mode: u32) -> Result<()> {
    let opened = File::options().write(true).create_new(true).mode(mode).open(name);
    let written = opened.and_then(|mut file| file.write_all(pem.as_bytes()));
    written.map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => exists(name),
        _ => anyhow!("open {name}: {}", os_error_text(&error)),
    })
}

/// Fails if a file exists, because files are never overwritten.
pub(super) fn refuse_existing(name: &str) -> Result<()> {
    if Path::new(name).exists() { Err(exists(name)) } else { Ok(()) }
}

fn exists(name: &str) -> anyhow::Error {
    anyhow!("{name} already exists.")
}
