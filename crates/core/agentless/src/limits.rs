//! Limits and intervals of shared registrations, and of the checks that the cluster runs.

use std::time::Duration;

use state::limits::Limit;

/// Checks of a shared instance, or of a shared node itself.
pub const CHECKS: Limit = Limit { max: 32, unit: "shared checks", fix: "use fewer" };
/// Shared checks of the cluster.
pub const ALL_CHECKS: Limit = Limit { max: 65_536, fix: "deregister some first", ..CHECKS };
/// Shared instances or checks with the same ID.
pub const NAMESAKES: Limit =
    Limit { max: 1024, unit: "addresses", fix: "give each instance its own ID" };
/// Size of the response that lists the last runs.
pub const RUNS: Limit = Limit { max: 8 << 20, unit: "bytes", fix: "ask for one service or node" };
/// Size of the target, the headers and the body of a probe, in bytes.
pub const PROBE_BYTES_MAX: u64 = 16 << 10;
/// Size of a stored output, in bytes, unless `check_output_max_size` is lower.
pub const OUTPUT_BYTES_MAX: usize = 4096;

/// Minimum interval of a check; shorter ones are increased to it.
pub const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Interval of an external check without one, as in consul-esm.
pub const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
/// Default timeout of network checks.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Maximum timeout of a probe, which holds a place of a runner for that long.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Minimum time in critical state before a service is deregistered; shorter ones are increased to
/// it.
pub const CRITICAL_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// Longest time over which a new leader spreads the first runs.
pub const FIRST_RUN_SPREAD_MAX: Duration = Duration::from_secs(60);

/// Interval at which the leader looks for due checks, and at which a busy runner reports.
pub const TICK: Duration = Duration::from_millis(250);
/// Interval at which an idle runner reports.
pub const IDLE_TICK: Duration = Duration::from_secs(1);
/// Time between two ticks from which the leader was stalled, so that it does not count for TTLs.
pub const STALL: Duration = Duration::from_secs(1);
/// Length of a stall from which heartbeats may have failed, so that all TTLs start again.
pub const LONG_STALL: Duration = Duration::from_secs(5);
/// Time without a report after which the checks of a runner go to the others.
pub const RUNNER_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest time for which a leader accepts no failures because most servers do not report to it. It
/// normally transfers its leadership sooner.
pub const ISOLATION_MAX: Duration = Duration::from_secs(60);
/// Time that the leader waits for further runners after the first one, so that it has some to
/// confirm failures.
pub const RUNNERS_WAIT: Duration = Duration::from_millis(1500);
/// Age from which a failure is checked again before it counts, in addition to a timeout.
pub const OLD_FAILURE: Duration = Duration::from_secs(3);
/// Delay from which a probe is reported as late, in addition to two timeouts.
pub const LATE: Duration = Duration::from_secs(10);
/// Time after the timeout of a probe at which its result is overdue. It includes the wait for a
/// lookup.
pub const RESULT_GRACE: Duration = Duration::from_secs(10);
/// Time for which a runner gets no jobs after an overdue result or repeated lost messages.
pub const EXCLUSION: Duration = Duration::from_secs(30);
/// Runners that a leader accepts.
pub const RUNNERS_MAX: usize = 64;
/// Further runners that must confirm a failure.
pub const CONFIRMATIONS_MAX: usize = 4;
/// Concurrent probes of a runner.
pub const JOBS_MAX: usize = 1024;
/// Concurrent probes of a runner that are new or were slow, so that the others always find a place.
pub const SLOW_JOBS_MAX: usize = JOBS_MAX / 2;
/// Further places for new or slow probes, only for services that have few of them.
pub const RESERVED_SLOW_JOBS: usize = JOBS_MAX / 4;
/// New or slow probes of a service from which it cannot use [`RESERVED_SLOW_JOBS`].
pub const FEW_SLOW_JOBS: usize = 8;
/// Duration from which a probe is slow.
pub const SLOW_PROBE: Duration = Duration::from_secs(1);
/// Jobs in one response to a runner.
pub const JOBS_PER_REPORT_MAX: usize = 512;

/// Changes of checks in one Raft entry.
pub const CHANGES_PER_WRITE_MAX: usize = 256;
/// Size of the checks in one Raft entry after which no further one is added, in bytes.
pub const CHANGED_BYTES_PER_WRITE_MAX: u64 = 1 << 20;
/// Removed instances whose callers the leader remembers.
pub const DEPARTURES_MAX: usize = 65_536;

/// Number of IDs in a list up to which they are resolved on the threads that serve other requests.
pub const QUICK_IDS_MAX: usize = 256;
