//! Every limit of the proxy, in one place.

use std::time::Duration;

use budget::Backoff;

/// Open connections of one listener; the rest wait in the kernel's listen backlog.
pub const CONNECTIONS_MAX: usize = 16_384;

/// Time for a TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Pending handshakes of callers, for all listeners together. A further one ends the oldest of the
/// address with the most.
pub const HANDSHAKES_MAX: usize = 1024;

/// Time to connect to the local service.
pub const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Instances of an upstream that are tried for one connection.
pub const TRIES_MAX: usize = 4;

/// Time for which an instance that could not be reached is used only when there is no other.
pub const EJECTION: Duration = Duration::from_secs(10);

/// Backoff after a failed request to the agent.
pub const RETRY: Backoff =
    Backoff::new(Duration::from_millis(200), Duration::from_secs(10)).with_jitter(0.75..1.0);

/// Longest delay while the agent or its servers do not work, so that their return is noticed soon.
pub(crate) const OUTAGE_DELAY_MAX: Duration = Duration::from_secs(3);

/// Delay after a blocking query for intentions has returned without a new index.
pub(crate) const UNCHANGED_DELAY: Duration = Duration::from_secs(1);

/// Interval between probes of the agent, if the proxy can fall back to the servers.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Time for the response to such a probe.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Probes in a row after which the proxy moves to the servers, or back to its agent.
pub const PROBES_TO_SWITCH: u32 = 3;

/// Interval between requests that find out whether the servers know a new token.
pub const TOKEN_KNOWN_INTERVAL: Duration = Duration::from_millis(50);

/// Time for the servers to learn of a new token.
pub const TOKEN_KNOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for the logout of a proxy that ends.
pub const LOGOUT_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between executions of a prepared query.
pub const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// Time until the first probe of an idle connection, and between probes.
pub const KEEPALIVE: Duration = Duration::from_secs(30);

/// Buffer for each direction of a connection, bytes.
pub const BUFFER_BYTES: usize = 16 * 1024;

/// Delay after a connection could not be accepted.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Length of the first TLS message that a mesh gateway reads, bytes. Envoy accepts as much.
pub const HELLO_BYTES_MAX: usize = 64 * 1024;

/// Services that a mesh gateway follows at a time.
pub const DESTINATIONS_MAX: usize = 4096;

/// Time after which a mesh gateway or node proxy no longer follows an unused service.
pub const DESTINATION_IDLE: Duration = Duration::from_mins(10);

/// Targets that a node proxy follows with their own queries. Each needs a connection.
pub const TARGETS_MAX: usize = 64;

/// Time from the first confirmation that the proxy's token was deleted, or has lost its permission,
/// until it closes connections.
pub(crate) const DELETED_TOKEN_GRACE: Duration = Duration::from_secs(60);
