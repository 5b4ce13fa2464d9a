//! Limits of the HTTP server.

use std::time::Duration;

use server::limits::{MATCHED_NAMES, WAIT_DEFAULT, WAIT_MAX};

/// Maximum size of a key's value in bytes (configurable with `limits.kv_max_value_size`).
pub const KV_VALUE_BYTES_MAX: usize = 512 * 1024;
/// Maximum body size of a transaction in bytes (configurable with `limits.txn_max_req_len`).
pub const TXN_BYTES_MAX: usize = KV_VALUE_BYTES_MAX;
/// Maximum number of operations in a transaction (configurable with `limits.txn_max_ops`). Consul
/// allows 64, newer versions 128. The cost of a transaction is already limited by its size.
pub const TXN_OPERATIONS_MAX: usize = 8192;
/// Maximum body size of all other requests in bytes.
pub const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum size of the request line and headers in bytes, which also limits the length of a key.
pub const HEAD_BYTES_MAX: usize = 128 * 1024;
/// Bounds of `http_config.max_header_bytes`. The HTTP library needs a buffer of at least 8 KiB.
pub const HEAD_BYTES_BOUNDS: (usize, usize) = (8 * 1024, 1024 * 1024);
/// Number of bytes of later requests that are read during a blocking query, to detect a disconnect.
pub const READ_AHEAD_BYTES: usize = 8 * 1024;
/// Memory of the future that dispatches a pending request, in bytes.
pub const ROUTER_BYTES: usize = 3 * 1024;
/// Memory of an open connection, and what TLS and HTTP/2 add to it, in bytes.
pub const CONNECTION_BYTES: usize = 16 * 1024;
/// See [`CONNECTION_BYTES`].
pub const TLS_CONNECTION_BYTES: usize = 16 * 1024;
/// Further memory of a connection during its TLS handshake, whose messages can be large, in bytes.
pub const TLS_HANDSHAKE_BYTES: usize = 24 * 1024;
/// See [`CONNECTION_BYTES`].
pub const HTTP2_CONNECTION_BYTES: usize = 48 * 1024;
/// Maximum size of one read of HTTP/1.1, in bytes. A read that fills the first buffer of the HTTP
/// library makes it keep a larger one. A head that fits into one read needs no budget.
pub const READ_BYTES_MAX: usize = 8 * 1024 - 1;
/// Maximum number of open connections. It is below the usual limit of open files, so that a new
/// connection can still be accepted and replace another one.
pub const CONNECTIONS_MAX: usize = 50_000;

/// Time after which a client agent verifies the token of a blocking query, to count it for its
/// holder.
pub const IDENTIFY_DELAY: Duration = Duration::from_secs(1);

/// Divisor of the memory limit from which a client agent verifies tokens before it admits requests.
pub const IDENTIFY_PART: usize = 8;
/// Maximum number of further connections, which wait for the end of another one or are refused.
pub const ARRIVALS_MAX: usize = 256;
/// Maximum number of concurrent requests on one HTTP/2 connection. Go clients open another
/// connection for more.
pub const HTTP2_STREAMS_MAX: u32 = 1000;

/// Maximum number of requests, including canceled ones, while an HTTP/2 client takes no responses.
pub const HTTP2_QUEUED_MAX: usize = 2500;
/// Maximum size of the unread request bodies of one HTTP/2 connection, in bytes.
pub const HTTP2_CONNECTION_WINDOW: u32 = 256 * 1024;
/// Memory of the read buffer that an unread `DATA` frame of any size keeps, in bytes.
pub const HTTP2_FRAME_BYTES: usize = 16 * 1024;
/// Number of such frames of one connection that need no budget.
pub const HTTP2_FREE_FRAMES: usize = 2;
/// Memory that the HTTP library keeps for a past request or unread frame, in bytes.
pub const HTTP2_SLOT_BYTES: usize = 768;
/// Number of such slots of one connection that need no budget, and by which its share grows.
pub const HTTP2_SLOTS_STEP: usize = 32;
/// Maximum number of refusals that wait to be sent on one HTTP/2 connection; with more, it is
/// closed.
pub const HTTP2_REFUSALS_MAX: usize = 16;
/// Time for checking the token of an HTTP/2 request whose address has reached its limit.
pub const HTTP2_TRUST_WAIT: Duration = Duration::from_secs(2);
/// Size of the unsent responses of one HTTP/2 connection from which new reads wait, in bytes.
pub const HTTP2_UNSENT_BYTES_MAX: u64 = 16 << 20;
/// Time after which such a read is refused.
pub const HTTP2_UNSENT_WAIT: Duration = Duration::from_secs(30);
/// Size of those responses from which large results of reads that had already started are dropped,
/// in bytes.
pub const HTTP2_DROP_BYTES: u64 = 64 << 20;
/// Maximum length of the target of a redirect, in bytes.
pub const REDIRECT_BYTES_MAX: usize = 8 << 10;
/// Size of a body from which the budget for responses counts it in all cases, in bytes.
pub const HTTP2_SMALL_BODY_BYTES: usize = 8 * REDIRECT_BYTES_MAX;
/// Memory of an HTTP/2 request without its head and body, in bytes.
pub const HTTP2_REQUEST_BYTES: usize = 16 * 1024;
/// Timeout for a request head and for idle connections. It is greater than the 90 seconds after
/// which Go clients close idle connections, so that the client closes first.
pub const HEAD_WAIT: Duration = Duration::from_secs(120);
/// Maximum pause within a request body.
pub const BODY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Time for which a response waits for a small body that its endpoint does not read.
pub const UNREAD_BODY_WAIT: Duration = Duration::from_secs(2);
/// Time for requests in progress to finish when the server stops.
pub const STOP_WAIT: Duration = Duration::from_secs(2);
/// Time for a request to finish after its client has closed the sending side, which looks the same
/// as a disconnect. It exceeds the default wait for a leader.
pub const HALF_CLOSED_WAIT: Duration = Duration::from_secs(10);
/// The same for blocking queries and streamed responses, which clients often abandon. It counts
/// from their start, so a client that restarts its watches gets their connections back at once.
pub const HALF_CLOSED_WATCH_WAIT: Duration = Duration::from_secs(1);
/// Time to keep reading from a connection after the last response, so that the client receives it.
pub const LINGER_WAIT: Duration = Duration::from_millis(500);
/// Maximum number of bytes discarded during that time.
pub const LINGER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Time that a connection above the limit has to begin its request before it gets the refusal.
pub const REFUSAL_WAIT: Duration = Duration::from_millis(250);
/// Maximum number of such connections that stay open until their clients have read the refusal.
/// With more, one client could use up the file descriptors despite its limit.
pub const REFUSALS_MAX: usize = 64;
/// Maximum file size of a custom web UI (`ui_dir`) in bytes.
pub const UI_FILE_BYTES_MAX: u64 = 16 << 20;
/// Timeout for requests to Prometheus for the web UI.
pub const METRICS_PROXY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the result of one query for the traffic map, in bytes: about 50,000 series.
pub const TRAFFIC_BYTES_MAX: usize = 16 << 20;
/// Time for which all callers get the same traffic map.
pub const TRAFFIC_CACHE_TIME: Duration = Duration::from_secs(5);
/// Minimum size of a compressed body in bytes; compressing smaller ones does not save enough.
pub const GZIP_BYTES_MIN: usize = 1024;
/// Maximum size of a body that is compressed on the connection's thread, in bytes.
pub const GZIP_INLINE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of pairs in a query string: the longest list, and any other parameters.
pub const QUERY_PAIRS_MAX: usize = MATCHED_NAMES.max as usize + 100;

/// Maximum number of rows in a change stream, which stores the names of all rows.
pub const STREAM_ROWS_MAX: usize = 100_000;

/// Memory with which a stream remembers an instance, without its names, in bytes.
pub const STREAM_ROW_BYTES: usize = 336;

/// Number of instances from which a stream logs that it gets whole results in place of deltas.
pub const STREAM_REPORTED_ROWS: usize = 500;

/// Pause of a health stream after each result, for each of its rows, so that frequent changes of a
/// large result are combined.
pub const STREAM_PAUSE_PER_ROW: Duration = Duration::from_micros(20);

/// Limit on that pause after a delta, whose cost does not depend on the number of rows.
pub const STREAM_DELTA_PAUSE_MAX: Duration = Duration::from_millis(250);

/// Maximum number of queued events per stream.
pub const STREAM_FRAMES_MAX: usize = 64;

/// Size from which an event waits until the queue is empty, in bytes.
pub const STREAM_QUEUED_FRAME_BYTES_MAX: usize = 4096;
/// Time after which a stream is closed if its client reads nothing while events are waiting.
pub const STREAM_STALL_MAX: Duration = Duration::from_secs(30);
/// Time after which a stream that waits for its client releases its rows, if another stream needs
/// the memory.
pub const STREAM_PERMIT_TIME: Duration = Duration::from_secs(1);
/// Maximum silence of a stream, after which it sends a keep-alive comment.
pub const STREAM_KEEPALIVE: Duration = Duration::from_secs(15);
/// Time after a restore in which a resumed stream of keys starts with a reset, because its index
/// may be from before the restore.
pub const STREAM_RESET_AFTER_RESTORE: Duration = Duration::from_secs(24 * 3600);

/// Configurable limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a key's value in bytes.
    pub kv_value_bytes_max: usize,
    /// Maximum body size of a transaction in bytes.
    pub txn_bytes_max: usize,
    /// Maximum number of operations in a transaction.
    pub txn_operations_max: usize,
    /// Sizes and times that replace the built-in ones.
    pub configured: config::HttpLimits,
    /// Default wait time of a blocking query.
    pub wait_default: Duration,
    /// Maximum wait time of a blocking query.
    pub wait_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            kv_value_bytes_max: KV_VALUE_BYTES_MAX,
            txn_bytes_max: TXN_BYTES_MAX,
            txn_operations_max: TXN_OPERATIONS_MAX,
            configured: config::HttpLimits::default(),
            wait_default: WAIT_DEFAULT,
            wait_max: WAIT_MAX,
        }
    }
}

/// Interval at which the token of a log or metrics stream is checked again.
pub const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes that `?pretty` can add to any response.
pub const INDENTATION_BYTES_FREE: usize = 1 << 20;

/// Further bytes that `?pretty` can add for each byte of a response.
pub const INDENTATION_FACTOR: usize = 4;

/// Maximum that `?pretty` adds to a response, in bytes.
pub const INDENTATION_BYTES_MAX: usize = 32 << 20;

/// Divisor of the maximum size of a response above which `?pretty` has no effect.
pub const PRETTY_PART: usize = 4;

/// Divisor of the memory for cached responses, which gives the memory for compressed bodies.
pub const GZIP_CACHE_PART: usize = 16;
/// Number of large responses that are compressed at the same time.
pub const GZIP_AT_ONCE_MAX: usize = 8;

/// Memory with which a stream remembers a key, without its name, in bytes.
pub const STREAM_KEY_BYTES: usize = 80;
