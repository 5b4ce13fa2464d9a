//! Limits for ACL rules.

/// Maximum length of a policy's rules, in bytes. It matches the maximum size of a KV value, 512
/// KiB.
pub const RULES_BYTES_MAX: usize = 512 * 1024;
