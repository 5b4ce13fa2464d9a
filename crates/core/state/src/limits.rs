//! Limits of the state store.

/// Maximum nesting depth of maps and lists in a command or snapshot record. It bounds the recursion
/// of the decoder.
pub const NESTING_MAX: usize = 64;

/// Maximum size of a snapshot record, in bytes. A larger length is rejected before the record is
/// read.
pub const SNAPSHOT_RECORD_BYTES_MAX: u32 = 256 << 20;

/// Overhead of a past version of a key besides its key and value, in bytes.
pub const HISTORY_VERSION_BYTES: usize = 200;

/// Maximum lock-delay, in nanoseconds. Larger values are reduced to it.
pub const LOCK_DELAY_MAX_NANOS: u64 = 60_000_000_000;

/// Maximum number of keys that one command can copy or move, because it delays all other commands.
pub const COPIED_KEYS_MAX: usize = 100_000;

/// Number of different values from which on an old version of the state should be dropped on
/// another thread.
pub const RETIRED_BIG_VALUES: usize = 10_000;

/// Maximum length of a template name in lookups, in bytes.
pub const TEMPLATE_NAME_BYTES_MAX: usize = 1024;

/// Bytes that the results of a transaction can repeat, beyond the size of the distinct results.
pub const TXN_REPEATED_BYTES_MAX: usize = 1 << 20;

/// Size of a result of a transaction besides its contents, in bytes.
pub const TXN_RESULT_BYTES: usize = 128;

/// Distance between Consul's index and the first one after the switch of a migration. Consul's
/// servers continue for a while, and a watcher that moves later must not see a lower index.
pub const SWITCH_INDEX_MARGIN: u64 = 1_000_000;

/// Number of recorded revocations above which only those of initial management tokens are added.
pub(crate) const REVOCATIONS_MAX: usize = 4096;
