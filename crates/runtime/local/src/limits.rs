//! Limits and intervals of local registrations, checks and anti-entropy.

use std::time::Duration;

use budget::Backoff;
use server::limits::Limit;

pub use agentless::limits::{
    CRITICAL_TIMEOUT_MIN, INTERVAL_MIN as CHECK_INTERVAL_MIN,
    TIMEOUT_DEFAULT as CHECK_TIMEOUT_DEFAULT,
};

/// Default timeout of script checks.
pub const SCRIPT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Interval of the default TCP check of a sidecar.
pub const SIDECAR_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval for deregistering services that have been critical for too long.
pub const REAP_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of concurrent checks of system services, which each start a process; others are
/// queued.
pub const CONCURRENT_OS_SERVICES_MAX: usize = 64;
/// Maximum number of concurrent network checks; others are queued. It is high,
/// so that many unresponsive targets do not delay other checks.
pub const CONCURRENT_PROBES_MAX: usize = 1024;

/// Number of reserves for network checks, into which tokens are hashed.
pub const PROBE_RESERVES: usize = 256;
/// Further network checks that each token can run while others use all of those.
pub const RESERVED_PROBES: usize = 8;
/// Maximum number of header values of an HTTP check.
pub const CHECK_HEADERS_MAX: usize = 128;
/// Maximum size of these headers as they are sent, in bytes.
pub const CHECK_HEADER_BYTES_MAX: usize = 64 << 10;
/// Size after which the compressed response of an HTTP check is no longer read, in decompressed
/// bytes.
pub const DECOMPRESSED_BYTES_MAX: u64 = 256 << 10;
/// Number of bytes read from the response body of an HTTP check, unless a larger output size is
/// configured.
pub const BODY_BYTES_READ_MAX: usize = 10 << 10;
/// Time that a UDP check waits for a rejection.
pub const UDP_SILENCE: Duration = Duration::from_secs(1);
/// Time to wait for remaining output after a script has exited.
pub const SCRIPT_LINGER: Duration = Duration::from_millis(200);
/// Minimum delay between two queries of an alias check for another node.
pub const ALIAS_DELAY_MIN: Duration = Duration::from_secs(1);
/// Maximum number of running alias checks for other nodes. Each gets all checks of its node.
pub const REMOTE_ALIASES_MAX: usize = 1024;
/// Delay after an evaluation of the local aliases, in multiples of its duration.
pub const ALIAS_DELAY_FACTOR: u32 = 9;
/// Longest such delay. The evaluation can be slow only because the process was stalled.
pub const ALIAS_DELAY_MAX: Duration = Duration::from_secs(2);
/// Delay after a failed query of an alias check, and the maximum wait time of its blocking queries.
pub const ALIAS_RETRY: Duration = Duration::from_secs(60);

/// Maximum number of services per agent.
pub const SERVICES_MAX: usize = 16_384;
/// Maximum number of checks per agent.
pub const CHECKS_MAX: usize = 65_536;

/// Size of the texts and lists in all services and checks of an agent.
pub const REGISTERED: Limit =
    Limit { max: 64 << 20, unit: "bytes in memory", fix: "deregister some first" };

/// Size of the outputs of all checks, in bytes. Each check gets an equal part.
pub const OUTPUTS_BYTES_MAX: usize = 32 << 20;
/// Size of an output beyond `check_output_max_size`, for the description of the probe, in bytes.
pub const OUTPUT_EXTRA_BYTES: usize = 4096;

/// Length of the node name that is assumed for the size of a check, in bytes.
pub const NODE_NAME_BYTES: u64 = 256;
/// Maximum size of a stored registration in bytes; larger files were not written by the agent.
pub const STORED_FILE_BYTES_MAX: u64 = 4 << 20;

/// Interval between full comparisons with the catalog in a small cluster.
pub const SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// Cluster size up to which [`SYNC_INTERVAL`] is not increased.
pub const SYNC_SCALE_FROM: usize = 128;
/// Time for each member over which the comparisons after a restore are spread.
pub const RESTORE_SPREAD: Duration = Duration::from_millis(5);
/// Minimum time between two such comparisons, because any member can announce a restore.
pub const RESTORE_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Backoff after a failed synchronization.
pub const SYNC_RETRY: Backoff =
    Backoff::new(Duration::from_millis(250), Duration::from_secs(15)).with_jitter(0.5..1.0);
/// Maximum time that a registration waits until it is in the catalog.
pub const CATALOG_WAIT_MAX: Duration = Duration::from_secs(1);
/// Maximum wait for the servers' response about the rule `registration`.
pub const COVERAGE_WAIT_MAX: Duration = Duration::from_secs(1);
/// Time after such a timeout in which changes do not wait for the servers.
pub const COVERAGE_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time for which heartbeats reuse a response about the rule `registration`.
pub const COVERAGE_AGE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of concurrent writes, which allows the servers to combine their disk writes.
pub const WRITES_AT_ONCE: usize = 64;
/// Number of services and checks in concurrent writes from which no further write is added.
pub const RECORDS_AT_ONCE: usize = 512;
/// Maximum number of registrations per write request.
pub const REGISTRATIONS_PER_WRITE_MAX: usize = 64;
/// Approximate maximum size of the registrations in a write request, in bytes.
pub const REGISTRATION_BYTES_PER_WRITE_MAX: usize = 256 << 10;

/// Maximum SRV weight.
pub const WEIGHT_MAX: i64 = 65_535;

/// Longest unannounced downtime of an agent after which its checks keep their status. Gossip needs
/// about as long to report the failure of a node.
pub const SHORT_RESTART: Duration = Duration::from_secs(5);

/// Interval at which an agent with periodic checks records that it still runs.
pub const RESTART_DEADLINE_INTERVAL: Duration = Duration::from_secs(1);

/// Time between the first runs of two checks after a restart.
pub const FIRST_RUN_SPACING: Duration = Duration::from_millis(5);

/// Longest time for which the first synchronization after a restart waits for the results of
/// checks.
pub const FIRST_RESULTS_WAIT: Duration = Duration::from_secs(1);

/// Time for a proxy to open the port of a check, before the first run through that port.
pub const EXPOSE_DELAY: Duration = Duration::from_secs(1);

/// Size of the output of a probe for the cluster, in bytes.
pub const CLUSTER_OUTPUT_BYTES_MAX: usize = 512;

/// Interval at which a server looks for its own registrations that can be shared. It grows while
/// the leader refuses some.
pub const MOVE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));

/// Size of the output of a heartbeat that is sent to the leader, in bytes.
pub const HEARTBEAT_BYTES_MAX: usize = agentless::limits::OUTPUT_BYTES_MAX;

/// Time beyond its timeout after which a probe that has not ended takes the tag of its check away.
pub const TAG_RESULT_GRACE: Duration = Duration::from_secs(1);

/// Longest time that a stopping agent spends on withdrawing tags. Kubernetes kills it after 30
/// seconds.
pub const WITHDRAWAL_TIME_MAX: Duration = Duration::from_secs(20);
/// Time without a response of the servers after which the agent gives up. An election takes less.
pub const WITHDRAWAL_STALL_MAX: Duration = Duration::from_secs(5);

/// Delay after a failure to store the chosen ports.
pub const PORTS_RETRY: Duration = Duration::from_secs(10);

/// Minimum time between two comparisons of the certificate files that checks use.
pub const TLS_FILES_INTERVAL: Duration = Duration::from_secs(3);
