//! Context in which the leader validates writes.

use std::time::Duration;

use model::Timestamp;

use crate::leader::lock_delays::LockClock;

/// Context of the leader for validating writes, in addition to the state.
#[derive(Clone, Copy, Debug)]
pub struct WriteContext<'a> {
    /// Local datacenter.
    pub datacenter: &'a str,
    /// Minimum TTL of a session.
    pub session_ttl_min: Duration,
    /// Start times of lock-delays.
    pub locks: &'a LockClock,
    /// Current time on the clock of `locks`.
    pub now: Duration,
    /// Current wall clock time, for timestamps.
    pub time: Timestamp,
    /// Quota for the size of the state.
    pub quota: state::Quota,
}
