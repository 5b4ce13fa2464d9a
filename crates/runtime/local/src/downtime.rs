//! Distinction between a short restart of the agent and an outage of its machine.
//!
//! After a short restart, checks continue with their status in the catalog. After an outage, that
//! status says nothing about the services, so checks start as critical, as in Consul.
//!
//! A file in the data directory contains the boot ID of the machine. Its modification time is the
//! deadline for the next start, which the running agent keeps moving.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use server::limits::RESTART_GRACE_MAX;
use stored_file::Durability;

use crate::limits::SHORT_RESTART;

/// Name of the file.
const FILE: &str = "checks.deadline";
/// File with an ID that changes with each boot. Only Linux has it.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Time until which a new start of the agent counts as a short restart.
pub struct RestartDeadline {
    path: PathBuf,
    /// Additional time for an announced restart.
    grace: Mutex<Duration>,
}

impl RestartDeadline {
    /// Opens the deadline in a data directory, and returns whether this start has met it. Without a
    /// file it has, so that a switch from Consul, which has no such file, changes no status.
    pub fn open(data_dir: &Path, now: SystemTime) -> (Self, bool) {
        let deadline = Self { path: data_dir.join(FILE), grace: Mutex::default() };
        let path = &deadline.path;
        let boot = fs::read(BOOT_ID).unwrap_or_default();
        if fs::read(path).is_ok_and(|stored| stored == boot) {
            let stored = fs::metadata(path).and_then(|it| it.modified()).unwrap_or(UNIX_EPOCH);
            // More time can only remain if the clock was set back.
            let is_met = (now..=now + SHORT_RESTART + RESTART_GRACE_MAX).contains(&stored);
            return (deadline, is_met);
        }
        let is_first = !path.exists();
        if let Err(error) = stored_file::replace(path, &boot, Durability::Synced) {
            tracing::warn!(target: "agent::local", %error, "cannot record the start of the agent");
        }
        (deadline, is_first)
    }

    /// Moves the deadline. The longest `grace` applies to all later calls.
    pub fn extend(&self, now: SystemTime, grace: Duration) {
        let mut longest = self.grace.lock();
        *longest = grace.clamp(*longest, RESTART_GRACE_MAX);
        let deadline = now + SHORT_RESTART + *longest;
        if let Err(error) = File::open(&self.path).and_then(|file| file.set_modified(deadline)) {
            tracing::debug!(target: "agent::local", %error, "cannot move the deadline for a restart");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_short_until_its_deadline_and_within_one_boot() {
        let dir = tempfile::tempdir().unwrap();
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let is_short = |seconds| RestartDeadline::open(dir.path(), at(seconds)).1;
        let (deadline, is_met) = RestartDeadline::open(dir.path(), at(0));
        assert!(is_met, "a switch from Consul");
        deadline.extend(at(1000), Duration::ZERO);
        assert_eq!([0, 1002, 1020].map(is_short), [false, true, false]);
        deadline.extend(at(1000), Duration::from_secs(30));
        deadline.extend(at(1001), Duration::ZERO);
        assert_eq!([1020, 1040].map(is_short), [true, false]);
        fs::write(dir.path().join(FILE), "another boot").unwrap();
        deadline.extend(at(1000), Duration::ZERO);
        assert!(!is_short(1002));
    }
}
