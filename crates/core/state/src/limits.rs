//! Limits of the state store.

/// Maximum nesting depth of maps and lists in a command or snapshot record. It bounds the recursion
/// of the decoder.
pub const NESTING_MAX: usize = 64;

/// Maximum size of a snapshot record, in bytes. A larger length is rejected before the record is
/// read.
pub const SNAPSHOT_RECORD_BYTES_MAX: u32 = 256 << 20;

/// Overhead of a past version of a key besides its key and value, in bytes.
pub const HISTORY_VERSION_BYTES: usize = 200;

/// Maximum size of the cached JSON of an instance, in bytes.
pub(crate) const CACHED_ROW_BYTES_MAX: u64 = 32 << 10;

/// Maximum weight of the tags of a service that are kept for the list of all services. The quota
/// does not count this copy.
pub(crate) const CACHED_TAGS_BYTES_MAX: u64 = 8 << 10;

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

/// Number of recorded revocations above which only revocations of initial management tokens are
/// added.
pub(crate) const REVOCATIONS_MAX: usize = 4096;

/// Number of recorded revocations of grants above which the older half is forgotten. A change needs
/// a new [`crate::Level`].
pub const REVOKED_GRANTS_MAX: u64 = 32_768;

/// Maximum length of a name or description in the report of a restore, in bytes.
pub(crate) const REPORTED_NAME_BYTES_MAX: usize = 256;

/// Limit on the cost of a request, with the words for its error.
///
/// The following limits decide whether a command is applied, so a change needs a new
/// [`crate::Level`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Highest allowed amount.
    pub max: u64,
    /// Unit of the amount.
    pub unit: &'static str,
    /// Advice for a client that exceeds it.
    pub fix: &'static str,
}

/// Length of a name, an ID or an address.
pub const NAME: Limit = Limit { max: 1024, unit: "bytes", fix: "use a shorter one" };

/// Length of a check ID, which can contain a service ID.
pub const CHECK_ID: Limit = Limit { max: 2 * NAME.max, ..NAME };

/// Length of a key.
pub const KEY: Limit = Limit { max: 16 << 10, ..NAME };

/// Length of the name of a network segment.
pub const SEGMENT: Limit = Limit { max: 64, ..NAME };

/// Tags of a service instance.
pub const TAGS: Limit = Limit { max: 4096, unit: "tags", fix: "use fewer" };

/// Checks of a service instance.
pub const CHECKS: Limit = Limit { max: 2048, unit: "checks", ..TAGS };

/// Checks on a node that follow a session. Each can end another session, which is recursive.
pub const SESSION_CHECKS: Limit = Limit { max: 64, unit: "checks of the type session", ..TAGS };

/// Product of the instances on a node and of the checks of the node itself.
pub const JOINED_CHECKS: Limit = Limit {
    max: 1 << 18,
    unit: "pairs of a service instance and a node check",
    fix: "attach the checks to services, or use more nodes",
};

/// Number of node checks up to which [`JOINED_CHECKS`] does not apply.
pub const FREE_NODE_CHECKS: u64 = 16;

/// Size of a node, an instance, a check, a session or a prepared query.
pub const OBJECT: Limit = Limit { max: 1 << 20, unit: "bytes in memory", fix: "make it smaller" };

/// Nesting of a service. It leaves space for the enclosing command within [`NESTING_MAX`].
pub const DEPTH: Limit = Limit { max: 48, unit: "levels of nesting", fix: "make it flatter" };

/// Keys that the trees of a transaction may read more than twice.
pub const REREAD: Limit =
    Limit { max: 1 << 18, unit: "keys that may be read again", fix: "read each tree once" };

/// Size of a config entry or an ACL object.
pub const DOCUMENT: Limit = Limit { max: 8 << 20, ..OBJECT };

/// Size of the rows that one command writes.
pub const WRITTEN: Limit =
    Limit { max: 64 << 20, unit: "bytes in memory", fix: "divide it into smaller writes" };

/// Size of the names and tags that one command copies into checks.
pub const COPIED: Limit = Limit { max: 4 << 20, fix: "use fewer tags or checks", ..OBJECT };

/// Size of the copies of a gateway's wildcards, one for each service.
pub const EXPANDED: Limit =
    Limit { max: 32 << 20, fix: "name the services, or use fewer or smaller wildcards", ..OBJECT };

/// Size of an encoded command of a client.
pub const ENCODED: Limit = Limit { max: 16 << 20, unit: "bytes in the Raft log", ..WRITTEN };

/// Work of a command besides its longest operation. A step is the visit of one row.
pub const STEPS: Limit = Limit { max: 4 << 20, unit: "steps", ..WRITTEN };

/// Steps for updating an instance, without its checks.
pub const JOIN_STEPS: u64 = 64;

/// Steps for copying, moving or deleting a row.
pub const ROW_STEPS: u64 = 32;

/// Steps that are assumed for a rare command, so that few of them can wait in the log.
pub const OTHER_STEPS: u64 = 64 << 10;

/// Size of the part of a document that one step copies, in bytes.
pub const BYTES_PER_STEP: u64 = 4;

/// Size of the rows that one step stores, in bytes.
pub const WRITTEN_PER_STEP: u64 = 32;

/// Steps for a result of a transaction.
pub const RESULT_STEPS: u64 = 4;

/// Divisor of the quota that gives the size of the reserve.
pub const RESERVE_PART: u64 = 16;

/// Divisor of the reserve that gives the part which semaphores leave to locks, and which new ACL
/// objects leave to changes of existing ones.
pub const PRIORITY_PART: u64 = 4;

/// Divisor of the reserve that gives the space which a team always has for each kind of essential
/// data. All kinds together fit into what a team at its share leaves to the others.
pub const TEAM_RESERVE_PART: u64 = 4;

/// Minimum size of the reserve, in bytes.
pub const RESERVE_BYTES_MIN: u64 = 256 << 10;

/// Maximum that one command can take from the reserve, in bytes.
pub const RESERVED_WRITE_BYTES_MAX: u64 = 16 << 10;

/// Length of output for which each check has space, even in a full state, in bytes.
pub const RESERVED_OUTPUT_BYTES: usize = 256;

/// Maximum memory of the record of removed tombstones, in bytes.
pub const REAPED_BYTES_MAX: u64 = 2 << 20;
