//! Limits of a migration.

use std::time::Duration;

/// Shortest delay between two comparisons with Consul.
pub const DELAY_MIN: Duration = Duration::from_secs(1);

/// Delay after a comparison, in multiples of its duration. Consul spends at most a fifth of its
/// time on snapshots.
pub const DELAY_FACTOR: u32 = 4;

/// Longest delay between two comparisons.
pub const DELAY_MAX: Duration = Duration::from_secs(60);

/// Timeout for a request to Consul, besides the wait time of a blocking query. It is below the RPC
/// timeout.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// Timeout for a stalled download of a snapshot.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

/// Number of times that the data must fit into the memory for restores: the copy, Consul's state,
/// their delta, and the next copy.
pub const COPIES: u64 = 4;

/// Time for which a large response of Consul waits for memory. It is below [`REQUEST_TIMEOUT`].
pub const MEMORY_WAIT: Duration = Duration::from_secs(8);

/// Blocking queries that wait in Consul at the same time. Together with [`POLLS_MAX`] and
/// [`REQUESTS_MAX`], this is below the 200 connections that Consul accepts from one address by
/// default.
pub const WATCHES_MAX: usize = 100;

/// Concurrent requests for the further blocking queries, which poll.
pub const POLLS_MAX: usize = 20;

/// Shortest interval between two requests for a blocking query that polls. Up to the same time is
/// added at random.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Concurrent requests that do not block. One token can use half of them.
pub const REQUESTS_MAX: usize = 60;

/// Default of the longest time for which the switch holds requests.
pub const SWITCH_PAUSE_DEFAULT: Duration = Duration::from_secs(5);

/// Maximum of that time. Held requests must not reach the timeout of RPC.
pub const SWITCH_PAUSE_MAX: Duration = Duration::from_secs(15);

/// Longest time for which a request waits until the copy has its token.
pub const TOKEN_WAIT: Duration = Duration::from_secs(10);

/// Interval at which the server of Consul that gets the requests is checked.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Time after which a server that does not respond to that check is given up, with its pending
/// requests. A single server gets [`REQUEST_TIMEOUT`].
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Memory for decoding the records of a snapshot, in addition to the limit for its data, in bytes.
pub const SNAPSHOT_DECODING_BYTES: u64 = 64 << 20;

/// Maximum number of findings about the data of one snapshot that the leader logs.
pub const LOGGED_DIFFERENCES_MAX: usize = 100;

/// Time for which the log of Consul must not grow before a switch that keeps its client agents.
pub const STANDSTILL_TIME: Duration = Duration::from_millis(300);

/// Number of copies after which such a switch fails if the log keeps growing.
pub const LAST_COPIES_MAX: u32 = 3;

/// Longest time for which the writes of these agents are held while an old server stays open.
pub const FORMER_SERVERS_WAIT: Duration = Duration::from_secs(20);

/// Interval at which each server looks for the switch in its state, and the leader for the progress
/// of the old servers.
pub const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time for which a follower of Consul can keep a write that it has admitted. It repeats the write
/// for seven seconds by default, and its last backoff can be as long again.
pub const REPEAT_TIME: Duration = Duration::from_secs(14);

/// Timeout for the elections among Consul's servers before the last copy.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of refused transfers after which the leader of Consul keeps its timers.
pub const TRANSFERS_MAX: u32 = 3;

/// Time from the switch until the old leader has exited. Consul waits five seconds after it leaves.
pub const EXIT_TIME: Duration = Duration::from_secs(6);

/// Time for which restarted timers are good for another attempt to switch. Sessions last at least
/// 20 seconds by default, which must also cover the copy and the five seconds until Consul exits.
pub const TIMERS_REUSE_TIME: Duration = Duration::from_secs(5);

/// Time within which a server of Consul must refuse a write to count as stopped.
pub const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);
