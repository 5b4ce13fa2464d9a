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

/// Number of expensive requests of authenticated callers that run at the same time.
pub const EXPENSIVE_AT_ONCE_MAX: usize = 2;

/// Number of groups into which these callers are divided, each with an equal place in the queue.
pub const EXPENSIVE_LANES: usize = 256;

/// Divisor of one core's time that the expensive requests of all unauthenticated callers share.
pub const EXPENSIVE_CORE_PART: u32 = 4;

/// Time by which these requests can get ahead of their share, so that occasional ones never wait.
pub const EXPENSIVE_BURST: Duration = Duration::from_secs(1);

/// Number of threads for Raft: heartbeats continue on one while the other applies a large entry.
pub const RAFT_THREADS: usize = 2;

/// Number of threads for gossip.
pub const GOSSIP_THREADS: usize = 1;
