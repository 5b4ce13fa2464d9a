//! Expiration of keys with a TTL.
//!
//! The expiration time of an entry is based on the clock of the leader that wrote it, and the
//! current leader deletes the entry. If their clocks differ, the entry is deleted earlier or later
//! by the difference.

use std::time::Duration;

use model::Timestamp;
use state::{Command, View};

use crate::limits::{EXPIRED_KEYS_MAX, EXPIRY_WAIT_MAX};

/// Next action of the key expiration.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Propose this command, and then check again.
    Delete(Box<Command>),
    /// Check again after this time, or when keys with a TTL are added or removed.
    Wait(Duration),
    /// Check again when keys with a TTL are added.
    Rest,
}

/// Returns the next action at a given wall clock time.
#[must_use]
pub fn step(view: &View, now: Timestamp) -> Step {
    match view.next_expiry() {
        None => Step::Rest,
        Some(next) if next <= now => {
            Step::Delete(Box::new(Command::KvExpire { until: now, max: EXPIRED_KEYS_MAX }))
        }
        Some(next) => Step::Wait(Duration::from_nanos(next.0 - now.0).min(EXPIRY_WAIT_MAX)),
    }
}
