//! SHA-2 checksums.

use aws_lc_rs::digest::{Context, Digest, SHA256, SHA512, digest};

/// Returns the SHA-256 hash (FIPS 180-4).
pub fn sha256(bytes: impl AsRef<[u8]>) -> Digest {
    digest(&SHA256, bytes.as_ref())
}

/// Starts a SHA-256 hash of data that arrives in parts.
#[must_use]
pub fn sha256_context() -> Context {
    Context::new(&SHA256)
}

/// Returns the SHA-512 hash (FIPS 180-4).
pub fn sha512(bytes: impl AsRef<[u8]>) -> Digest {
    digest(&SHA512, bytes.as_ref())
}
