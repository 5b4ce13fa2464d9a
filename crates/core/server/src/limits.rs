//! Limits for the server's requests.

use std::time::Duration;

/// Period to which the limit on mass failures applies.
pub const FAILURE_WINDOW: Duration = Duration::from_secs(60);

/// Time for which a leader keeps a node that it has never seen in gossip. Agents retry to join
/// every 30 s.
pub const UNKNOWN_NODE_GRACE: Duration = Duration::from_secs(120);

/// Default duration of blocking queries.
pub const WAIT_DEFAULT: Duration = Duration::from_secs(300);

/// Maximum duration of blocking queries, without jitter.
pub const WAIT_MAX: Duration = Duration::from_secs(600);

/// Fraction of its duration by which a blocking query may wait longer. The jitter prevents queries
/// that started together from returning together.
pub const JITTER_PART: u32 = 16;

/// Maximum number of cached results.
pub const CACHED_RESULTS_MAX: usize = 4096;

/// Maximum number of consecutive splitters in a discovery chain.
pub const CHAIN_DEPTH_MAX: usize = 64;

/// Maximum number of consecutive redirects between resolvers.
pub const CHAIN_REDIRECTS_MAX: usize = 64;

/// Maximum number of targets of a splitter, including those of nested splitters.
pub const CHAIN_SPLITS_MAX: usize = 4096;

/// Maximum total size of the cached results, in bytes.
pub const SHARED_BYTES_MAX: usize = 64 << 20;

/// Size of a cached instance for that limit, in bytes.
pub const SHARED_ROW_BYTES: usize = 80;

/// Default minimum TTL of a session.
pub const SESSION_TTL_MIN: Duration = Duration::from_secs(10);

/// Maximum TTL of a session.
pub const SESSION_TTL_MAX: Duration = Duration::from_secs(86_400);

/// Minimum time after its TTL at which a session expires, for renewals in transit.
pub const SESSION_GRACE: Duration = Duration::from_secs(1);

/// Period within which lock-delays are combined. All of them start with the last one.
pub const LOCK_DELAY_GRANULARITY: Duration = Duration::from_millis(20);

/// Time for which lock-delays are stored; longer than the longest delay.
pub const LOCK_DELAY_RETENTION: Duration = Duration::from_secs(62);
/// Maximum number of tokens whose permissions a server caches.
pub const CALLERS_MAX: usize = 65_536;

/// Age at which the leader replaces the secret of the servers.
pub const SERVER_SECRET_AGE_MAX: Duration = Duration::from_secs(30 * 86_400);

/// Minimum TTL of a token.
pub const TOKEN_TTL_MIN: Duration = Duration::from_secs(60);

/// Maximum TTL of a token.
pub const TOKEN_TTL_MAX: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of expired tokens deleted at once.
pub const REAPED_TOKENS_MAX: usize = 1024;
/// Maximum number of pending coordinates on the leader.
pub const COORDINATES_WAITING_MAX: usize = 65_536;

/// Maximum number of coordinates in one command.
pub const COORDINATES_PER_COMMAND_MAX: usize = 128;

/// Maximum nesting depth of an expression in a template.
pub const EXPRESSION_DEPTH_MAX: usize = 32;

/// Number of nearest instances that are searched for the node itself, which is moved to the front.
pub const NEAREST_SEARCHED_MAX: usize = 10;

/// Maximum number of node metadata filters in a prepared query.
pub const QUERY_META_PAIRS_MAX: usize = 64;

/// Maximum length of a key in these filters, in bytes.
pub const QUERY_META_KEY_MAX: usize = 128;

/// Maximum length of a value in these filters, in bytes.
pub const QUERY_META_VALUE_MAX: usize = 512;

/// Minimum TTL of a key.
pub const KEY_TTL_MIN: Duration = Duration::from_secs(1);

/// Maximum TTL of a key: ten years.
pub const KEY_TTL_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Maximum number of expired keys deleted at once.
pub const EXPIRED_KEYS_MAX: u32 = 1024;

/// Maximum time until the leader checks for expired keys again, because the wall clock may be
/// changed in the meantime.
pub const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(30);

/// Maximum number of keys that a dry run of an ACL change evaluates. If there are more, it only
/// uses the key names in the rules.
pub const DRY_RUN_KEYS_MAX: usize = 10_000;

/// Maximum number of differences that a dry run returns for a group of tokens. Others are only
/// counted.
pub const DRY_RUN_ROWS_MAX: usize = 200;

/// Time for which the index of a deleted key is stored.
pub const TOMBSTONE_TTL: Duration = Duration::from_secs(900);

/// Period within which tombstones are grouped for removal.
pub const TOMBSTONE_GRANULARITY: Duration = Duration::from_secs(30);

/// Maximum number of peerings in a cluster.
pub const PEERINGS_MAX: usize = 256;

/// Maximum number of server addresses in a peering.
pub const PEERING_ADDRESSES_MAX: usize = 64;

/// Maximum length of a peering token, in bytes of base64.
pub const PEERING_TOKEN_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of root certificates of a peer.
pub const PEER_ROOTS_MAX: usize = 128;

/// Maximum total size of these certificates, in bytes.
pub const PEER_ROOTS_BYTES_MAX: usize = 256 * 1024;

/// Maximum length of the secret that a peer chooses, in bytes.
pub const PEER_SECRET_BYTES_MAX: usize = 256;

/// Maximum number of services exported to a peer. The first ones by name are exported.
pub const EXPORTED_SERVICES_MAX: usize = 4096;

/// Maximum number of exported instances per service.
pub const EXPORTED_INSTANCES_MAX: usize = 10_000;

/// Number of instances after which a message to a peer ends. It is completed with the current
/// service, and the remaining services follow in the next message.
pub const EXPORTED_ROWS_PER_MESSAGE: usize = 1000;

/// Maximum duration of a request for changes from the dialing cluster, which is also the heartbeat
/// of a peering.
pub const PEERING_HEARTBEAT: Duration = Duration::from_secs(5);

/// Time without contact after which a peering is considered failing.
pub const PEERING_SILENCE_MAX: Duration = Duration::from_secs(15);

/// Maximum number of steps that a filter can take for one result; about ten seconds in the worst
/// case.
pub const FILTER_STEPS_MAX: u64 = 1_000_000_000;

/// The same limit for unauthenticated callers.
pub const UNAUTHENTICATED_FILTER_STEPS_MAX: u64 = 50_000_000;

/// Maximum length of a name for which a template is rendered, in bytes.
pub const TEMPLATE_NAME_BYTES_MAX: usize = 512;

/// Maximum number of cached regular expressions of templates.
pub const TEMPLATE_REGEXES_MAX: usize = 64;

/// Maximum length of a text in a route, in bytes. Envoy accepts no longer header values.
pub const ROUTE_TEXT_BYTES_MAX: usize = 16 * 1024;
