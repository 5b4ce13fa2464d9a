//! Limits that all ports share.

use std::time::Duration;

use crate::NewcomerLimits;

/// Maximum size of an HTTP body or RPC request of an unauthenticated caller, in bytes. Such a
/// caller can only read and log in.
pub const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of list elements and fields in such a request.
pub const REQUEST_ITEMS_MAX: usize = 2048;

/// Unauthenticated connections to the gRPC ports. The time includes the TLS handshake.
pub const GRPC_NEWCOMERS: NewcomerLimits =
    NewcomerLimits { per_address: 128, total: 2048, time: Duration::from_secs(15) };

/// Memory of the process for each of these connections, in bytes. One can hold a sixteenth of that.
pub const MEMORY_PER_GRPC_NEWCOMER: usize = 1 << 20;

/// Number of expensive requests of authenticated callers that run at the same time.
pub const EXPENSIVE_AT_ONCE_MAX: usize = 2;

/// Number of groups into which these callers are divided, each with an equal place in the queue.
pub const EXPENSIVE_LANES: usize = 256;

/// Divisor of one core's time that the expensive requests of all unauthenticated callers share.
pub const EXPENSIVE_CORE_PART: u32 = 4;

/// Time by which these requests can get ahead of their share, so that occasional ones never wait.
pub const EXPENSIVE_BURST: Duration = Duration::from_secs(1);

/// Divisor of one core's time above which the short computations of a caller take turns.
pub const BUSY_CORE_PART: u32 = 8;

/// Time by which a caller can get ahead of that share.
pub const BUSY_BURST: Duration = Duration::from_millis(200);

/// Time after which the computations of a caller are forgotten.
pub const BUSY_DEBT_MAX: Duration = Duration::from_secs(2);

/// Number of threads for Raft: heartbeats continue on one while the other applies a large entry.
pub const RAFT_THREADS: usize = 2;

/// Number of threads for gossip.
pub const GOSSIP_THREADS: usize = 1;

/// Memory of a process on systems that do not report it, in bytes.
pub const MEMORY_BYTES_DEFAULT: u64 = 8 << 30;

/// Lowest memory from which the budgets for requests and responses are derived, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 128 << 20;

/// Divisor of the memory that gives what neither the state nor the connections, waiting requests and
/// unsent responses can take. It is for the program, its caches, and requests while they are executed.
pub const WORKING_PART: usize = 3;

/// Divisor of the rest, without the state, that gives what only light users can take.
pub const CEILING_RESERVE_PART: usize = 4;

/// Divisor of the same rest that gives what only callers with tokens can take, if ACLs are enabled.
pub const CEILING_TOKENS_PART: usize = 4;

/// Divisor of the limit of a caller or of a budget that gives its light use.
pub const LIGHT_USE_PART: usize = 16;

/// Divisor of the memory that gives the budget for each stage of requests. Received ones get twice that.
pub const REQUESTS_PART: usize = 16;

/// Divisor of the memory that gives the maximum size of an RPC request. A request counts as at most
/// half of its budget, but its copies, conversions and errors can need twenty times its size.
pub const CALL_PART: usize = 128;

/// Lowest value of that maximum, in bytes. It fits the largest HTTP body with default settings.
pub const CALL_BYTES_MIN: usize = 4 << 20;

/// Divisor of the memory that gives the budget for small blocking queries and open streams.
pub const WAITING_PART: usize = 4;

/// Divisor of the memory that gives the budget for open HTTP connections.
pub const CONNECTIONS_PART: usize = 3;

/// Divisor of the memory that gives the budget for reading large heads of HTTP requests.
pub const HEADS_PART: usize = 16;

/// Divisor of the memory that gives the budget for HTTP requests that count for no token.
pub const UNVERIFIED_PART: usize = 8;

/// Divisor of the memory that gives the budget for other small requests.
pub const RUNNING_PART: usize = 8;

/// Memory of a request in addition to its content, in bytes.
pub const REQUEST_OVERHEAD_BYTES: usize = 6 << 10;

/// Divisor of the memory that gives the budget for unsent responses.
pub const RESPONSES_PART: usize = 5;

/// Divisor of the memory that gives the budget for decoding the replies of servers, and the limit for
/// one reply. A client agent has no state, and allows twice that limit.
pub const REPLIES_PART: usize = 4;

/// Divisor of the memory that gives the size of the cache for responses.
pub const CACHE_PART: usize = 8;

/// Highest value of that size, in bytes.
pub const CACHE_BYTES_MAX: usize = 64 << 20;

/// Divisor of the memory that gives the size of the cache for the permissions of tokens.
pub const PERMISSIONS_PART: usize = 16;

/// Highest value of that size, in bytes.
pub const PERMISSIONS_BYTES_MAX: usize = 256 << 20;

/// Divisor of the memory that gives the limit for computing the configuration of a proxy.
pub const PROXY_PART: usize = 4;

/// Highest value of that limit, in bytes, because the time of a computation grows with it.
pub const PROXY_BYTES_MAX: usize = 1 << 30;

/// Divisor of the memory that gives the budget for the queries of destinations with very many targets.
pub const FURTHER_QUERIES_PART: usize = 8;

/// Divisor of the memory that gives the budget for the inputs of all proxies.
pub const PROXY_INPUTS_PART: usize = 10;

/// Size up to which an encoded request or response needs no budget, in bytes.
pub const MESSAGE_FREE_BYTES: usize = 16 << 10;

/// Estimated memory up to which decoded data counts as small, in bytes.
pub const DECODED_FREE_BYTES: usize = 128 << 10;

/// Steps of all commands that wait to be applied: about a tenth of a second.
pub const QUEUED_STEPS: usize = 2 << 20;

/// Steps up to which a command does not count toward that.
pub const FREE_STEPS: usize = 4 << 10;

/// Divisor of the memory that gives the budget for DNS responses that wait for their aliases.
pub const ALIASES_PART: usize = 32;

/// Number of groups into which the callers of a pool are divided.
pub const POOL_LANES: usize = 256;

/// Time for which a request waits for room in a pool.
pub const POOL_WAIT: Duration = Duration::from_secs(20);

/// Time after which an unsent response gives way to any other one, if the budget is full.
pub const LEASE_TIME: Duration = Duration::from_secs(5);

/// Factor by which a response must be smaller to displace another one before that time.
pub const LEASE_SIZE_FACTOR: usize = 4;

/// Size of the chunks in which such a response is sent, in bytes.
pub const LEASE_CHUNK_BYTES: usize = 32 << 10;
