//! Limits for the server's requests.

use std::time::Duration;

pub use state::limits::{CHECKS, COPIED, ENCODED, Limit};
use state::limits::{NAME, OBJECT};

/// Period to which the limit on mass failures applies.
pub const FAILURE_WINDOW: Duration = Duration::from_secs(60);

/// Time for which a leader keeps a node that it has never seen in gossip. Agents retry to join
/// every 30 s.
pub const UNKNOWN_NODE_GRACE: Duration = Duration::from_secs(120);
/// Longest time for which the node of a restarting agent stays healthy after gossip has lost it.
pub const RESTART_GRACE_MAX: Duration = Duration::from_secs(120);

/// Length at which the text of an error is cut, in bytes. It can repeat the request.
pub const ERROR_BYTES_MAX: usize = 32 << 10;

/// Default duration of blocking queries.
pub const WAIT_DEFAULT: Duration = Duration::from_secs(300);

/// Maximum duration of blocking queries, without jitter.
pub const WAIT_MAX: Duration = Duration::from_secs(600);
/// Maximum duration of a blocking query whose index is above that of a restored state. Without any
/// wait, a client that never lowers its index would repeat its request without a pause.
pub const FOREIGN_INDEX_WAIT: Duration = Duration::from_secs(5);

/// Fraction of its duration by which a blocking query may wait longer. The jitter prevents queries
/// that started together from returning together.
pub const JITTER_PART: u32 = 16;

/// Number of rows that a blocking query may visit to find its result unchanged. It then returns
/// that result, so that the client paces the evaluations of a large and busy query.
pub const COMPARED_ROWS_MAX: u64 = 1_000_000;

/// Number of slashes in the cursor of a page that are tried as the end of a name.
pub(crate) const CURSOR_SLASHES_MAX: usize = 8;

/// Maximum number of cached results.
pub const CACHED_RESULTS_MAX: usize = 4096;

/// Maximum total size of the cached results, in bytes.
pub const SHARED_BYTES_MAX: usize = 64 << 20;

/// Size of a cached instance for that limit, in bytes.
pub const SHARED_ROW_BYTES: usize = 80;

/// Maximum number of feeds, from which a server updates the views of client agents. It bounds the
/// time of a sweep; most servers reach their memory limit for feeds first.
pub const FEEDS_MAX: usize = 131_072;

/// Maximum memory of all feeds, in bytes. One feed can take a quarter.
pub const FEEDS_BYTES_MAX: usize = 1 << 30;

/// Memory of an empty feed, in bytes.
pub const FEED_BYTES: usize = 2048;

/// Memory of a row or a change in a feed without its key and data, in bytes.
pub const FEED_ROW_BYTES: usize = 160;

/// Size of the changes that a feed keeps before its last step, in bytes.
pub const FEED_LOG_BYTES: usize = 1 << 20;

/// Maximum size of the changes of one step that a feed keeps, in bytes.
pub const FEED_STEP_BYTES_MAX: usize = 1 << 20;

/// Number of sweeps, one per second, after which an unused feed expires.
pub const FEED_IDLE_SWEEPS: u32 = 180;

/// The same number while feeds take half of their capacity.
pub const FEED_UNUSED_SWEEPS: u32 = 10;

/// Maximum size of a delta with all rows of a view, in bytes. It must fit into one RPC reply.
pub const DELTA_BYTES_MAX: usize = 256 << 20;

/// Memory of a row in a view without its key and data, in bytes.
pub const VIEW_ROW_BYTES: usize = 256;

/// Memory of a new view up to which its rows are sent without pacing, in bytes.
pub const VIEW_FIRST_BYTES_MAX: usize = 256 << 10;

/// Memory of a view up to which a reset is cheaper than a summary, in bytes.
pub const VIEW_RESET_BYTES_MAX: usize = 8 << 10;

/// Maximum number of buckets in the summary of a view.
pub const SUMMARY_BUCKETS_MAX: usize = 1024;

/// Default minimum TTL of a session.
pub const SESSION_TTL_MIN: Duration = Duration::from_secs(10);

/// Time without expirations after the leader has shed a connection. An agent retries within it.
pub const SESSION_OVERLOAD_PAUSE: Duration = Duration::from_secs(20);

/// Maximum time by which these pauses postpone the expiration of a session.
pub const SESSION_OVERLOAD_DELAY_MAX: Duration = Duration::from_secs(120);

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

/// Maximum number of expired tokens deleted at once.
pub const REAPED_TOKENS_MAX: usize = 1024;
/// Maximum number of pending coordinates on the leader.
pub const COORDINATES_WAITING_MAX: usize = 65_536;

/// Network segments for which a node has a coordinate. Agents use one.
pub const SEGMENTS: Limit = Limit { max: 16, unit: "segments", fix: "use an existing segment" };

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

/// Divisor of the quota that gives the size of all services of one peer.
pub const PEER_QUOTA_PART: u64 = 4;

/// All that the receiver of a message accepts, in millionths.
pub const WHOLE_MESSAGE: u64 = 1_000_000;

/// Part of that for the exported instances of a service.
pub const EXPORTED_SERVICE_PART_MAX: u64 = WHOLE_MESSAGE / 16 * 14;

/// Part after which a message to a peer ends. One more service, the removed ones and the roots
/// still fit.
pub const EXPORTED_PART_PER_MESSAGE: u64 = WHOLE_MESSAGE / 16;

/// Part for a service without its instances, in addition to the bytes of its name.
pub const EXPORTED_SERVICE_PART_MIN: u64 = 50;

/// Part for the position of a row in a delta.
pub const EXPORTED_POSITION_PART: u64 = 4;

/// Number of sent rows that the leader remembers for each peer, with 24 bytes each. Further
/// services are always sent whole.
pub const REMEMBERED_EXPORTED_ROWS_MAX: usize = 200_000;

/// Memory for a consumer in the list of exported services, without its name, in bytes.
pub const EXPORTED_PAIR_BYTES: usize = 64;

/// Maximum number of removed services in a message to a peer.
pub const EXPORTED_REMOVALS_PER_MESSAGE: usize = 256;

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
/// Steps for selecting the default subset of an exported service; beyond them, it is empty.
pub const EXPORTED_SUBSET_STEPS_MAX: u64 = 10_000_000;
/// Number of targets of an exported service that each get these steps. More targets share them.
pub(crate) const EXPORTED_FULL_SUBSETS: usize = 4;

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

/// Tags, ignored checks or failover targets of a query.
pub const SELECTORS: Limit = Limit { max: 256, unit: "elements", fix: "use fewer" };

/// Names in one request for matching intentions.
pub const MATCHED_NAMES: Limit = Limit { max: 1000, ..SELECTORS };

/// Size of a config entry, except intentions and exports. An empty route needs many times its size
/// while it is validated.
pub const ENTRY: Limit = Limit { max: 2 << 20, ..OBJECT };

/// Work for the regular expressions of a config entry, or of the intentions of a service.
pub const ENTRY_REGEXES: Limit = Limit {
    max: 4 * filter::REGEX_CLASS_WORK_MAX,
    unit: "steps",
    fix: "use fewer or simpler regular expressions, or do not ignore case",
};

/// Overrides for upstreams in the defaults of a service.
pub const OVERRIDES: Limit = Limit { max: 2048, ..SELECTORS };

/// Size of one of them, without raw configuration of Envoy.
pub const UPSTREAM: Limit = Limit { max: 4096, ..OBJECT };

/// Wildcards of an ingress gateway, each of which stands for all services.
pub const WILDCARDS: Limit = Limit { max: 64, unit: "wildcards", ..SELECTORS };

/// Length of the separator in a list of keys.
pub const SEPARATOR: Limit = Limit { max: 256, ..NAME };

/// Size of the service lookup in a query template, which is rendered for each execution.
pub const TEMPLATE: Limit = Limit { max: 32 << 10, ..OBJECT };

/// Length of the regular expression of a template. Much longer ones would not be cached.
pub const TEMPLATE_REGEX: Limit = Limit { max: 2048, ..NAME };

/// Size of the nodes, node checks, defaults or intentions that the rows of a result repeat.
pub const REPEATED: Limit = Limit {
    max: 32 << 20,
    unit: "bytes",
    fix: "select fewer rows, or make the nodes, node checks and config entries smaller",
};

/// Size of a page of changed keys, in bytes. It fits into a response of the smallest server.
pub const KEY_PAGE_BYTES: usize = 4 << 20;

/// Size of a name in a page of deletions without its text, in bytes.
pub const DELETED_NAME_BYTES: usize = 32;

/// Size of a row of such a page besides its key and value, in bytes.
pub const KEY_ROW_BYTES: usize = 256;

/// Size of any encoded response. Each agent derives the maximum from its memory.
pub const RESPONSE: Limit = Limit {
    max: u64::MAX,
    unit: "bytes",
    fix: "select fewer rows, read pages with ?limit, or add memory",
};

/// Maximum size of the JSON of a list that another agent requests as a value, in bytes.
pub const DECODED_LIST_BYTES_MAX: usize = 2 << 20;

/// Size of the largest response that is encoded on a thread that serves other requests, in bytes.
pub const BRIEF_RESPONSE_BYTES: usize = 1 << 20;

/// Divisor of the maximum size of a response above which responses are encoded one at a time.
pub const CONCURRENT_RESPONSE_PART: usize = 16;

/// Size of the JSON with the health of a service.
pub const HEALTH_JSON: Limit = Limit { max: 128 << 20, ..REPEATED };

/// Bytes at the start of that JSON whose rows are kept between measuring and writing it.
pub const KEPT_ROWS_BYTES: usize = 16 << 20;

/// Bytes that JSON adds to the keys of a result.
pub const ESCAPES: Limit = Limit { fix: "use a longer prefix", ..REPEATED };

/// Bytes that each row can repeat without counting toward [`REPEATED`].
pub const FREE_REPEATED_BYTES: u64 = 4096;

/// Size of an intention in a result, without its texts and lists, in bytes.
pub const INTENTION_ROW_BYTES: u64 = 2048;

/// Size of all that is copied to compile a discovery chain.
pub const CHAIN: Limit = Limit {
    max: 8 << 20,
    fix: "use fewer or smaller routes, splits and failover targets",
    ..OBJECT
};

/// The same size for all chains that are compiled to validate a change of a config entry.
pub const AFFECTED_CHAINS: Limit = Limit { max: 16 * CHAIN.max, ..CHAIN };

/// Maximum number of steps for the selector of a binding rule in one login.
pub const SELECTOR_STEPS_MAX: u64 = 10_000_000;

/// Maximum length of a name that is computed for a login, in bytes.
pub const BOUND_NAME_BYTES_MAX: usize = 4096;

/// Memory for the permissions that a server caches, in bytes, unless it derives that from its own.
pub const CALLER_BYTES_DEFAULT: usize = 256 << 20;

/// Text of all policies, roles and identities of a token.
pub const TOKEN_RULES: Limit =
    Limit { max: 4 << 20, unit: "bytes", fix: "link fewer policies, or use prefix rules" };

/// Text of a token's policies from which they are only compiled if there is capacity, in bytes.
pub const LARGE_RULES_BYTES: usize = 64 << 10;

/// Size of a token with its roles and policies in a response.
pub const EXPANDED_TOKEN: Limit =
    Limit { max: 8 << 20, unit: "bytes in memory", fix: "read its roles and policies one by one" };

/// Work of a dry run: one step for each byte of rules that is compiled, and eight for each name.
pub const DRY_RUN_WORK: Limit = Limit {
    max: 256 << 20,
    unit: "steps",
    fix: "try the change on a copy of the policy with a few tokens",
};

/// Size of the result of a dry run.
pub const DRY_RUN_RESULT: Limit = Limit { max: 16 << 20, unit: "bytes in memory", ..DRY_RUN_WORK };

/// Memory of compiled ACL rules without their text, in bytes.
pub const COMPILED_BYTES_MIN: usize = 2048;

/// Memory of compiled ACL rules for each byte of their text.
pub const COMPILED_BYTES_PER_BYTE: usize = 8;

/// Divisor of the quota that gives the size from which tombstones are removed early.
pub const TOMBSTONES_PART: u64 = 4;

/// Divisor of the size of the state that gives the memory for references to all of its keys.
pub const TREE_RESULT_PART: u64 = 8;
