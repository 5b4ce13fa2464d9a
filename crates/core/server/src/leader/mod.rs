//! Decisions of the leader's tasks. Each is a pure function of the view, its inputs and the time.

pub mod coordinates;
pub mod expiry;
pub mod failure_limiter;
pub mod lock_delays;
pub mod reconcile;
pub mod restarts;
pub mod session_timers;
pub mod tombstones;
