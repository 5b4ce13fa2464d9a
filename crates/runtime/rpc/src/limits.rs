//! Limits of the RPC layer.

use std::ops::Range;
use std::time::Duration;

use budget::{Backoff, PendingLimits};

/// Maximum size of a call that a server accepts, in bytes. A transaction with 64 values of 512 KiB
/// does not fit, but Consul's Raft has the same practical limit.
pub const FRAME_TO_SERVER_MAX: usize = 32 * 1024 * 1024;

/// Maximum size of a response that a client accepts, in bytes.
pub const FRAME_TO_CLIENT_MAX: usize = 512 * 1024 * 1024;

/// Maximum nesting depth of lists and maps in a message: the depth of an HTTP request body plus the
/// enclosing structures. It bounds the recursion of the decoder.
pub const NESTING_MAX: usize = 160;

/// Divisor of a server's open files that gives the part that client agents leave to other servers
/// and other ports.
pub const SPARE_FILES_PART: usize = 8;

/// Number of TLS handshakes of client agents that begin before a server polls its other sockets
/// again.
pub const HANDSHAKES_PER_POLL: usize = 4;

/// Interval at which such handshakes begin on each thread, however busy the server is. It is
/// several times the cost of a handshake and the first requests of an agent.
pub const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(8);

/// Time for which such a handshake waits to begin. The rest of [`HANDSHAKE_TIMEOUT`] must suffice
/// to complete it.
pub const HANDSHAKE_QUEUE_WAIT: Duration = Duration::from_secs(2);

/// Time after its last call at which a client agent closes a connection, except to its current
/// server.
pub const CONNECTION_IDLE_MAX: Duration = Duration::from_secs(10);

/// Divisor of the duration of an outage that gives a client agent's backoff before it connects
/// again.
pub const RECONNECT_BACKOFF_PART: u32 = 8;

/// Maximum of that backoff. It is below [`HOLD_TIMEOUT`], so each request causes an attempt.
pub const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(4);

/// Divisor of the duration of an outage that gives the backoff of a blocking query.
pub const WATCH_BACKOFF_PART: u32 = 2;

/// Range of the random delay after which a client agent returns to its preferred server.
pub const REBALANCE_DELAY: Range<Duration> = Duration::from_secs(20)..Duration::from_secs(140);

/// Maximum number of connections to a server from one address (`limits.rpc_max_conns_per_client`).
pub const CONNECTIONS_PER_ADDRESS_MAX: usize = 100;

/// Maximum number of connections from other servers, in addition to the limit for client agents.
pub const SERVER_CONNECTIONS_MAX: usize = 1024;

/// Maximum number of these connections from one address. A server needs up to six.
pub const SERVER_CONNECTIONS_PER_ADDRESS_MAX: usize = 64;

/// Handshakes beyond the limits of client agents, which only servers can complete.
pub const SERVER_HANDSHAKES: PendingLimits =
    PendingLimits { per_address: 32, total: 256, time: HANDSHAKE_TIMEOUT };

/// Maximum lifetime of a connection without a client certificate for `auto_encrypt` and
/// `auto_config`.
pub const AUTO_CONFIG_TIME_MAX: Duration = Duration::from_secs(60);

/// Number of bytes at the start of a call that must contain its credentials.
pub const HEAD_BYTES: usize = 1024;

/// Timeout for checking credentials that this server does not know.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// Memory that is charged for a call, in addition to its content, in bytes.
pub const CALL_BYTES: usize = 4096;

/// Memory that is charged for a decoded list element, in bytes. An empty registration needs this
/// much.
pub const ELEMENT_BYTES: usize = 1024;

/// Memory that is charged for a decoded field, in bytes.
pub const FIELD_BYTES: usize = 64;

/// Memory that any decoded request can need, in bytes.
pub const DECODED_BYTES_MAX: usize = 24 << 20;

/// Further memory that it can need for each of its bytes.
pub const DECODED_BYTES_PER_BYTE: usize = 4;

/// Maximum number of elements and fields in any request. Each can need 250 bytes in free-form data,
/// which the size of the request does not reveal.
pub const DECODED_ITEMS_MAX: usize = 640 << 10;

/// Memory of an element or field for [`DECODED_BYTES_MAX`], in bytes. A struct in a list adds
/// [`ELEMENT_BYTES`].
pub const DECODED_ITEM_BYTES: usize = 32;

/// Memory of an element or field in a reply, without its text, in bytes.
pub const REPLY_ITEM_BYTES: usize = 56;

/// Least memory of a map with entries, in bytes: one node of a B-tree.
pub const MAP_BYTES: usize = 640;

/// Number of copies of a call's content that are charged: the frame, the request, and copies for
/// retries and caches.
pub const CONTENT_COPIES: usize = 6;

/// Maximum number of calls in flight per connection. A follower forwards all watches of its clients
/// on one connection, so this is above what the admission controller usually admits.
pub const CALLS_PER_CONNECTION_MAX: usize = 1 << 20;

/// Maximum number of queued frames per connection. Senders wait while the queue is full.
pub const WRITE_QUEUE_FRAMES: usize = 256;

/// The same number between two servers, where one connection carries the calls of thousands of
/// agents.
pub const SERVER_WRITE_QUEUE_FRAMES: usize = 2048;

/// Maximum size of a combined write, in bytes. No budget counts this buffer of each connection.
pub const WRITE_BATCH_BYTES: usize = 32 * 1024;

/// Size of a chunk, in bytes. Larger messages are sent in chunks. Both sides must agree on it.
pub const CHUNK_BYTES: usize = 16 * 1024;

/// Maximum length of a frame, in bytes: its header, the length of a message, and the first chunk.
pub const FRAME_BYTES_MAX: usize = crate::frame::HEADER_BYTES + size_of::<u32>() + CHUNK_BYTES;

/// Number of size classes, and so the maximum number of partial messages in one direction.
pub const SIZE_CLASSES: usize = 8;

/// Initial and minimum number of unacknowledged chunks on a connection.
pub const WINDOW_CHUNKS_MIN: usize = 4;

/// Maximum number of unacknowledged chunks: 1 Gbit/s with a round trip of 130 ms.
pub const WINDOW_CHUNKS_MAX: usize = 1024;

/// Time without chunks after which the window returns to its initial size.
pub const WINDOW_IDLE_MAX: Duration = Duration::from_secs(1);

/// Delay that chunks may add to other messages before the window shrinks.
pub const QUEUING_DELAY_TARGET: Duration = Duration::from_millis(100);

/// Interval at which the progress of a transfer is reported to its caller.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Average number of waiting messages that are reported in each [`PROGRESS_INTERVAL`], at most.
pub const PROGRESS_REPORTS_MAX: usize = 512;

/// Time without a round trip after which a client pings on a connection. It exceeds
/// [`SERVER_CHECK_INTERVAL`], so that the connection of a client agent does not get both.
pub const PING_INTERVAL: Duration = Duration::from_secs(6);

/// Time without an answer to a ping after which a client closes the connection. Together with
/// [`PING_INTERVAL`], it is below the default lock-delay.
pub const PING_TIMEOUT: Duration = Duration::from_secs(8);

/// Received bytes from which a second does not count toward [`PING_TIMEOUT`], because the answer
/// may wait behind other data.
pub const USABLE_BYTES_PER_SECOND: usize = 4 * 1024;

/// Time after which a server closes the connection of a client that has stopped pinging.
pub const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(60);

/// Interval at which a server checks that its client still pings and acknowledges.
pub const CLIENT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Capacity that each buffer of an idle connection keeps, in bytes.
pub const IDLE_BUFFER_BYTES: usize = 4 * 1024;

/// Connect timeout.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of concurrent rejections. Further connections are closed without a response.
pub const REFUSALS_MAX: usize = 64;

/// Timeout for closing a TLS connection.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for the TLS and RPC handshakes (`limits.rpc_handshake_timeout` on the server side).
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the rest of a frame, the next chunk, an acknowledgment, and a single write.
pub const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle time before the first TCP keepalive probe. It exceeds [`PING_INTERVAL`], so that a
/// connection does not get both.
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(7);

/// Interval of TCP keepalive probes.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Number of unanswered TCP keepalive probes after which the connection is closed.
pub const KEEPALIVE_RETRIES: u32 = 2;

/// Time for which requests wait for a leader (`performance.rpc_hold_timeout`).
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(7);

/// Backoff while waiting for a leader. It only grows on a client agent whose servers do not
/// respond, and for a blocking query on a follower whose leader does not.
pub const HOLD_RETRY: Backoff =
    Backoff::new(Duration::from_millis(20), Duration::from_secs(1)).with_jitter(0.5..1.0);

/// Interval of health checks of servers in other datacenters.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout for probing a server, and for connecting to one of another datacenter.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time within which a call fails if its link loses its packets.
pub const LOSS_NOTICE_MAX: Duration = Duration::from_secs(20);

/// Size of a probe that tests whether large packets pass, in bytes. It exceeds a jumbo frame.
pub const LARGE_PROBE_BYTES: usize = 10_000;

/// Delay between retries if the servers of another datacenter have just become unreachable.
pub const ACROSS_RETRY: Duration = Duration::from_millis(100);

/// Timeout for responses to non-blocking requests, from the last progress of their transfers.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for which a server still waits for the response to a forwarded write after another server
/// has become the leader.
pub const FORMER_LEADER_WAIT: Duration = Duration::from_secs(3);

/// Interval at which a server checks its route to the leader. A client agent checks its server
/// after a request has taken this long, and at most this often.
pub const ROUTE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Age of its state above which a follower does not keep up.
pub const LAG_MAX: Duration = Duration::from_secs(5);

/// Interval at which a client agent checks the servers that have its blocking queries, and those
/// that do not respond.
pub const SERVER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Time after its last round trip until blocking queries give up a server that fails its checks, if
/// no other one is better.
pub const SLOW_SERVER_WAIT: Duration = Duration::from_secs(10);

/// Time without an answer from any server after which the watch of a lock fails. It is below the
/// default lock-delay, and grows with a hold timeout above [`HOLD_TIMEOUT`].
pub const LOCK_SILENCE_MAX: Duration = Duration::from_secs(14);

/// Interval at which the leader asks all servers for their feature levels and digests.
pub const STATUS_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout for the response of a server to a status poll.
pub const STATUS_POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which the servers compare their states.
pub const STATE_COMPARE_INTERVAL: Duration = Duration::from_secs(300);

/// Time that is added to the timeout of a blocking query for processing the response.
pub const BLOCKING_CALL_EXTRA: Duration = Duration::from_secs(15);

/// Maximum duration of a replication request that waits for changes.
pub const COPY_WAIT: Duration = Duration::from_secs(10);

/// Delay after a successful replication request, so that several changes are combined.
pub const COPY_DELAY: Duration = Duration::from_millis(100);

/// Delay before retrying a failed replication request.
pub const COPY_RETRY: Duration = Duration::from_secs(1);

/// Interval of full comparisons with the source, which repair differences after a restore.
pub const COPY_COMPARE_INTERVAL: Duration = Duration::from_secs(600);

/// Approximate size of a replication batch, in bytes.
pub const COPY_BYTES: usize = 1024 * 1024;

/// Maximum number of concurrent writes during replication.
pub const COPY_WRITES_MAX: usize = 64;

/// Timeout for resolving a token in the primary datacenter.
pub const VISITOR_WAIT: Duration = Duration::from_secs(2);

/// Number of client agents that a stopping server sends to other servers at the same time.
pub const DISMISSED_AT_ONCE: usize = 100;

/// Interval at which it sends further ones. Two other servers with one thread each accept them at
/// their guaranteed rate of handshakes.
pub const DISMISSAL_INTERVAL: Duration = Duration::from_millis(4);

/// Time in which it sends all agents, however many they are. Kubernetes kills a pod after 30
/// seconds.
pub const DISMISSAL_TIME_MAX: Duration = Duration::from_secs(15);

/// Time for the writes of other agents to finish when a server stops.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of views of a client agent.
pub const VIEWS_MAX: usize = 4096;

/// Maximum number of them that it follows in the background.
pub const VIEWS_FOLLOWED_MAX: usize = 256;

/// Part of [`VIEWS_FOLLOWED_MAX`] that the tokens of other views can take.
pub const TOKEN_WATCHES_MAX: usize = 64;

/// Interval between two searches for tokens that have views, but send no requests.
pub const TOKEN_SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// Longest interval between two checks of such a token outside of the subscription.
pub const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of invalidated views that it reads at the same time. A restore invalidates all
/// views of all agents.
pub const VIEW_UPDATES_MAX: usize = 2;

/// Memory of a view without its key and its result, in bytes.
pub const VIEW_BYTES: usize = 1024;

/// Maximum size of a result without deltas that is followed in the background, in bytes.
pub const VIEW_FOLLOWED_WHOLE_BYTES_MAX: usize = 16 << 10;

/// Size from which an agent reports a whole result in place of a delta, in bytes. Servers always
/// send a single row as a whole.
pub const VIEW_REPORTED_WHOLE_BYTES: usize = 1 << 20;

/// Time after which an unused view expires.
pub const VIEW_IDLE_MAX: Duration = Duration::from_secs(600);

/// Time after which an unused view can give way to others.
pub const VIEW_UNUSED: Duration = Duration::from_secs(10);

/// Minimum interval between two searches for such views.
pub const VIEW_EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of requests for one update of a view. The last one asks for all rows.
pub const VIEW_ATTEMPTS_MAX: usize = 5;

/// Time after which a view answers a stale read that no server has answered.
pub const VIEW_PATIENCE: Duration = Duration::from_secs(2);

/// Delay between two polls of a subscription, or two background queries of a view.
pub const VIEW_FOLLOW_DELAY: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(30)).with_jitter(0.5..1.0);

/// Maximum encoded size of a watch in a subscription, in bytes. A larger one gets its own query.
pub const VIEW_WATCH_BYTES_MAX: usize = 1024;

/// Maximum number of watches that one poll adds to a subscription.
pub const POLL_ADDED_MAX: usize = 32;

/// The same number for a poll that waits, because the server keeps such a request in memory.
pub const WAITING_POLL_ADDED_MAX: usize = 2;

/// Duration of a background query, for a view outside of the subscription.
pub const VIEW_FOLLOW_WAIT: Duration = Duration::from_secs(120);
