//! Every limit of discovery streams, in one place.

use std::time::Duration;

/// Streams of one agent; others are refused with `RESOURCE_EXHAUSTED`.
pub const STREAMS_MAX: usize = 20_000;

/// Streams that a change wakes at once. Other tasks of the agent run between the batches.
pub const WAKE_BATCH: usize = 32;

/// Largest request, bytes. The first one of Envoy has 61 KB, because it lists all extensions.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Names to which a stream can subscribe, for each kind of resource.
pub const NAMES_MAX: usize = 20_000;

/// Fields of a request: names to subscribe to, to unsubscribe from and with versions, and a few
/// others.
pub const REQUEST_FIELDS_MAX: usize = 3 * NAMES_MAX + 64;

/// Largest description of a proxy in a request, bytes.
pub const NODE_BYTES_MAX: usize = 512 << 10;

/// Longest ID, service or node name of a proxy, bytes.
pub const NAME_BYTES_MAX: usize = 1024;

/// Memory for the names and rejections that a stream remembers, bytes.
pub const SESSION_BYTES_MAX: usize = 32 << 20;

/// Memory for each of these in addition to its text, bytes.
pub(crate) const SESSION_ENTRY_BYTES: usize = 64;

/// Memory of a stream in addition to that, bytes.
pub const STREAM_BYTES: usize = 48 << 10;

/// Unread data of a stream that needs no budget, bytes.
pub const UNREAD_FREE_BYTES: usize = 1024;

/// Memory for the query of an input, which streams share, bytes.
pub const INPUT_BYTES: usize = 8 << 10;

/// Memory for each stream that follows an input, bytes.
pub const FOLLOWER_BYTES: usize = 256;

/// Longest reason of a rejection, bytes. Envoy cuts it after 4,096, and adds a few.
pub(crate) const REASON_BYTES_MAX: usize = 4200;

/// Largest regular expression that Envoy accepts, in instructions of RE2. Envoy's default of 100 is
/// too small for a UUID.
pub const PATTERN_SIZE_MAX: u32 = 1 << 20;

/// Time for the first request of a stream.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a proxy to appear in the catalog, because it may start before it is registered.
pub const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Intentions of one service with which a later change is compared, bytes.
pub(crate) const ACCESS_BYTES_MAX: usize = 256 << 10;

/// Notes in the versions of all listeners of a proxy, bytes.
pub(crate) const NOTES_BYTES_MAX: usize = REQUEST_BYTES_MAX / 4;

/// Time from the first confirmation that a proxy's token was deleted, or has lost its permission,
/// until it denies its callers.
pub const DELETED_TOKEN_GRACE: Duration = Duration::from_secs(60);

/// Time for which an agent remembers such a token. Envoy retries at least every 30 seconds.
pub const DELETED_TOKEN_MEMORY: Duration = Duration::from_secs(120);

/// Proxies that an agent lists for one such token. Further ones deny their callers too.
pub const DELETED_TOKEN_PROXIES_MAX: usize = 16;

/// Services for which an agent measures the grace period of one such token.
pub const DELETED_TOKEN_SERVICES_MAX: usize = 1024;

/// Duration of a stream with such a token.
pub const LOCKOUT_STREAM_TIME: Duration = Duration::from_secs(3);

/// Interval at which the token of a stream is checked again.
pub const AUTHORIZE_INTERVAL: Duration = Duration::from_secs(30);

/// Time in each such interval for which the requests of a stream are answered on the threads that
/// serve other requests.
pub const REQUESTS_TIME_MAX: Duration = Duration::from_millis(100);

/// First backoff before rejected listeners and clusters are sent again.
pub const RESEND_INTERVAL: Duration = Duration::from_secs(2);
/// Number of these intervals for which a proxy keeps an unused cluster. They cover a retry after
/// the default connect timeout of five seconds.
pub(crate) const DRAIN_TICKS: u8 = 5;
/// Longest such backoff, as a multiple of the first.
pub(crate) const RESEND_TICKS_MAX: u64 = 16;
/// Number of failed retries after which the others wait for the end of the next backoff.
pub(crate) const RESEND_FAILURES_MAX: usize = 4;

/// Interval between executions of a prepared query, and between requests for the datacenters.
pub const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// First backoff after a failed query; doubled with each further one.
pub const RETRY_FIRST: Duration = Duration::from_millis(500);

/// Longest such backoff.
pub const RETRY_MAX: Duration = Duration::from_secs(30);

/// Connections of one agent; others are closed.
pub const CONNECTIONS_MAX: usize = STREAMS_MAX + 4096;

/// Concurrent streams of one connection. Envoy needs one. A dataplane needs another one for the
/// list of servers, and one for each DNS query.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 128;

/// Concurrent streams of a connection until one has a valid token; others are refused.
pub const UNAUTHENTICATED_CONCURRENT_MAX: usize = 8;

/// Memory of a connection with a valid token, bytes. It includes one discovery stream.
pub const CONNECTION_BYTES: usize = STREAM_BYTES;

/// Streams that a connection can start until one has a valid token; then it is closed.
pub const UNAUTHENTICATED_STREAMS_MAX: usize = 32;

/// Maximum number of streams, including canceled ones, while a connection takes no responses.
pub const QUEUED_STREAMS_MAX: usize = 32;

/// The same for a connection with a valid token.
pub const AUTHENTICATED_QUEUED_MAX: usize = 2 * STREAMS_PER_CONNECTION_MAX as usize;

/// Memory for each of these streams, bytes.
pub const QUEUED_STREAM_BYTES: usize = 1 << 10;

/// Largest headers of a stream, bytes.
pub const HEADER_BYTES_MAX: u32 = 8 * 1024;

/// Time after which a connection without a stream is closed.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for a client to confirm that its idle connection ends.
pub const GOODBYE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for the servers to respond, after which an agent sends away the proxies with a fallback.
pub const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which the servers send a proxy without a configuration back to its own agent.
///
/// Envoy opens its first stream as soon as one DNS name of the cluster is resolved. If that is the
/// name of the servers, it has not probed its agent yet.
pub const FALLBACK_DELAY: Duration = Duration::from_secs(5);

/// Longest time of a connection of a proxy whose own agent was down.
pub const FALLBACK_TIME_MAX: Duration = Duration::from_secs(120);

/// Age from which an HTTP connection through mesh gateways gets no new requests.
pub(crate) const GATEWAY_CONNECTION_AGE: &str = "5s";
/// The same for HTTP/2 while the caller follows the instances behind the gateways. It only matters
/// if a gateway learns of a change later than [`GATEWAY_LAG`] allows.
pub(crate) const FOLLOWED_CONNECTION_AGE: &str = "300s";
/// Time that mesh gateways get to learn of a change of instances, before their callers reconnect.
pub const GATEWAY_LAG: Duration = Duration::from_secs(2);
/// Number of the URIs of an imported service that a proxy accepts in certificates.
pub(crate) const PEER_URIS_MAX: usize = 256;
/// Largest limit for the headers of a request that Envoy accepts, in kilobytes.
pub(crate) const HEADERS_KB_MAX: u64 = 8192;
/// Longest server name for TLS that Envoy accepts, in bytes.
pub(crate) const SERVER_NAME_MAX: usize = 255;
/// Number of groups into which the listeners on a port of a gateway are divided to find those that
/// Envoy rejects.
pub(crate) const SUSPECT_GROUPS_MAX: usize = 16;
/// Number of other listeners on a port whose hosts get the status 421. With more, all foreign hosts
/// get it. A Kubernetes Gateway has at most 64 listeners.
pub(crate) const MISDIRECTED_HOSTS_MAX: usize = 64;
/// Further instances that pods and API gateways try if one cannot be reached, as in the node proxy.
pub(crate) const CONNECT_RETRIES: u64 = 3;
/// Length of Envoy's reasons in the status of a gateway, in characters.
pub const REJECTION_REPORT_CHARS_MAX: usize = 1024;
/// Attempts of Envoy to choose an instance that a repeated request has not used yet.
pub(crate) const HOST_SELECTIONS_MAX: u32 = 32;

/// Size up to which a document is part of [`INPUT_BYTES`], in bytes.
pub const DOCUMENT_FREE_BYTES: usize = 2 << 10;
/// Size of JSON from which an input is read outside of the threads that serve other requests, in
/// bytes.
pub const LARGE_DOCUMENT_BYTES: usize = 512 << 10;
/// Memory for an input with a long key, for each byte of that key.
pub(crate) const KEY_FACTOR: usize = 8;
/// Inputs for its instances that each destination can have, however large the others are.
pub(crate) const BASIC_INPUTS: usize = 16;
/// Services for external authorization that each service behind a gateway can have in the same way.
pub(crate) const BASIC_AUTHORIZERS: usize = 3;
/// Findings of each kind that are logged for a proxy.
pub const REPORTS_MAX: usize = 64;

/// Divisor of the limit for a configuration that gives the work up to which it is computed on the
/// threads that serve other requests.
pub(crate) const QUICK_PART: usize = 16;
/// Divisor of that limit for the results of all destinations, which may be copied a few times.
pub(crate) const RESULTS_PART: usize = 8;
/// The same for their discovery chains and the keys of their inputs, which are not.
pub(crate) const INPUTS_PART: usize = 4;
/// Divisor of the limit for the routes of an API gateway, which are copied at most once.
pub(crate) const GATEWAY_ROUTES_PART: usize = 4;
/// Memory with which a destination is tried first, in bytes, and its factor for each further
/// attempt.
pub(crate) const ATTEMPT_BYTES_FIRST: usize = 256 << 10;
pub(crate) const ATTEMPT_GROWTH: usize = 4;
/// Factor between the memory of an attempt and all that it may build, and between the limit for a
/// configuration and all that its repeated attempts may build.
pub(crate) const WORK_FACTOR: usize = 4;

/// Time for parsing a host, in comparisons of names.
pub(crate) const PARSE_COMPARISONS: usize = 16;
/// Memory of a JSON value without its contents, bytes.
pub(crate) const JSON_VALUE_BYTES: usize = size_of::<model::Json>();
/// Memory of a field in a JSON object without its name and its value, bytes.
pub(crate) const JSON_FIELD_BYTES: usize = 80;
/// Memory of what an object or a list in a JSON text is decoded into, bytes.
pub(crate) const JSON_OBJECT_BYTES: usize = 384;
/// Memory for the routes and settings that are added to each host of a gateway, bytes.
pub(crate) const HOST_BYTES: usize = 2 << 10;
/// Memory of a name in the first request of a proxy in addition to its text, which is there twice,
/// bytes.
pub(crate) const NAME_OVERHEAD_BYTES: usize = 32;

/// Path and headers of a call to explain, in bytes. It is Envoy's default limit for a request.
pub(crate) const CALL_REQUEST_BYTES_MAX: usize = 60 * 1024;
/// Different settings among the proxies of one service with which a call is explained.
pub(crate) const CALL_GROUPS_MAX: usize = 8;
/// JSON of instances that one explanation decodes in all its rounds, in bytes. It limits the CPU
/// time.
pub(crate) const CALL_DECODED_BYTES_MAX: usize = 256 << 20;
/// Findings about a call, beyond which only more severe ones are added.
pub(crate) const CALL_FINDINGS_MAX: usize = 200;
/// Steps for the regular expressions of one explanation. A step takes about 10 ns at most.
pub(crate) const CALL_STEPS_MAX: u64 = 200_000_000;
/// Steps that the compilation of one regular expression counts as.
pub(crate) const CALL_COMPILATION_STEPS: u64 = 100_000;
/// Data that a gateway into the mesh buffers for an HTTP/2 stream of a caller, bytes. An HTTP/1
/// connection has the same limit. With Envoy's default of 16 MiB, a few dozen uploads fill the
/// memory of a pod.
pub(crate) const EDGE_STREAM_BYTES: usize = 1 << 20;
/// Estimated memory of the routes of all teams and namespaces in a gateway's Envoy, in bytes. It
/// has several copies during a change, and 1 GiB by default.
pub(crate) const GATEWAY_ROUTES_BYTES_MAX: u64 = 128 << 20;
/// Time for the TLS handshake of a caller of such a gateway, and for the headers of each request.
pub(crate) const EDGE_HEAD_TIMEOUT: &str = "30s";
/// Memory of a gateway for each connection that it accepts, in bytes.
pub(crate) const GATEWAY_CONNECTION_BYTES: u64 = 32 << 10;
/// Connections to a listener for the readiness or the metrics of a gateway.
pub(crate) const PAGE_CONNECTIONS_MAX: u64 = 256;
