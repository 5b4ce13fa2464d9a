//! Size limits.

/// Maximum size of a token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of keys of one issuer.
pub const KEYS_MAX: usize = 256;
/// Maximum number of entries of a mapped list claim.
pub const LIST_MAX: usize = 4096;
/// Minimum size of an RSA modulus, in bits.
pub(crate) const RSA_BITS_MIN: usize = 2048;
