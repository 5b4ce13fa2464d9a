//! Limits of the DNS interface.

use std::time::Duration;

/// Maximum number of threads that read from one UDP socket. They use at most half of the cores:
/// with two cores, a second thread needs more CPU time and answers no more requests.
pub const UDP_THREADS_MAX: usize = 2;

/// Maximum number of UDP requests that a thread handles before it sends their responses.
pub const UDP_BATCH_MAX: usize = 16;

/// Time after which a batch counts as slow, and each response is sent as soon as it is ready.
pub const UDP_HOLD_MAX: Duration = Duration::from_millis(1);

/// Maximum number of pending UDP requests per socket; further ones are dropped, and clients retry.
pub const UDP_WAITING_MAX: usize = 4096;

/// Size of a UDP socket's buffers in bytes; the system may grant less.
pub const UDP_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// Maximum size of a UDP request in bytes. Requests have one question and at most an OPT record.
pub const UDP_REQUEST_BYTES_MAX: usize = 4096;

/// Maximum number of concurrent TCP connections per listener.
pub const TCP_CONNECTIONS_MAX: usize = 1024;

/// Maximum number of concurrent TCP connections per client address, so that one client cannot use
/// all of them. A forwarder such as CoreDNS opens a connection for each concurrent request.
pub const TCP_PER_CLIENT_MAX: usize = TCP_CONNECTIONS_MAX / 2;

/// Timeout for the next request of a TCP client, and for sending a response.
pub const TCP_IDLE: Duration = Duration::from_secs(10);

/// Timeout for lookups; clients retry after about five seconds.
pub const LOOKUP_WAIT: Duration = Duration::from_secs(4);

/// Maximum length of an alias chain in one response.
pub const ALIASES_MAX: usize = 5;

/// Maximum length of an alias chain outside the zone that the agent follows itself.
pub const EXTERNAL_ALIASES_MAX: usize = 12;

/// Maximum number of SRV targets outside the catalog that are resolved for one response.
pub const TARGETS_MAX: usize = 16;

/// Maximum memory of the cached service records, in bytes: about 200,000 addresses.
pub const CHOICES_BYTES_MAX: usize = 32 << 20;

/// Maximum number of names and types with cached records. Those of deleted services stay until others
/// displace them.
pub const CHOICES_MAX: usize = 8192;

/// Maximum number of requests that wait for recursors; further ones fail. Each can hold a socket.
/// It is below [`UDP_WAITING_MAX`], so that lookups in the catalog continue.
pub const RECURSIONS_MAX: usize = 2048;

/// Divisor of the limit of open files, for the part that those requests may use.
pub const RECURSION_FILES_DIVISOR: usize = 4;

/// Divisor for the part of those requests that one client address may have.
pub const RECURSION_CLIENT_DIVISOR: usize = 2;

/// Maximum number of cached recursor responses.
pub const RECURSOR_RESPONSES_MAX: usize = 4096;

/// Maximum size of a cached recursor response in bytes.
pub const RECURSOR_BYTES_MAX: usize = 4096;

/// Maximum time for which a recursor response is cached, regardless of its TTL.
pub const RECURSOR_TTL_MAX: Duration = Duration::from_secs(3600);
