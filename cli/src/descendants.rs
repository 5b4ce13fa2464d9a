//! The processes that a child of this program has started, directly or not.
//!
//! A process group would miss those that leave it, and would take the terminal from the child.
//! Instead, this process adopts the orphans, so that all of them stay below it.

use std::process::ExitStatus;
use std::time::Duration;

use client::LOCK_STOP_TIME;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use platform::{Process, processes};
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

/// Time after which [`Descendants::end`] gives up on processes that cannot be killed.
pub(crate) const END_TIME_MAX: Duration = LOCK_STOP_TIME.saturating_mul(2);

/// Interval for checking whether the processes have exited after a signal.
const EXIT_INTERVAL: Duration = Duration::from_millis(50);

/// Minimum time between two searches for orphans that have exited.
const REAP_INTERVAL: Duration = Duration::from_secs(1);

/// Processes below this one.
pub(crate) struct Descendants {
    /// Children that this process had before, for example from a shell that it has replaced.
    inherited: Vec<Pid>,
    adopts_orphans: bool,
}

impl Descendants {
    /// Starts to adopt orphans. Earlier orphans of the child are not tracked.
    pub(crate) fn adopt() -> Self {
        let inherited = children(&processes(), Pid::this()).collect();
        Self { inherited, adopts_orphans: platform::adopt_orphans().is_ok() }
    }

    /// Returns whether processes that the child detaches are found.
    pub(crate) fn is_complete(&self) -> bool {
        self.adopts_orphans
    }

    /// Ends the child and all processes that it has started: with SIGTERM, and later with SIGKILL.
    pub(crate) async fn end(&self, child: &mut Child) -> std::io::Result<ExitStatus> {
        let started = Instant::now();
        let mut signal = Some(Signal::SIGTERM);
        let mut left = Vec::new();
        loop {
            let status = child.try_wait()?;
            left = self.reap_and_list(pid_of(child), &left);
            if let Some(status) = status.filter(|_| left.is_empty()) {
                return Ok(status);
            }
            for pid in &left {
                // It may have exited in the meantime.
                let _ = kill(*pid, signal);
            }
            if signal == Some(Signal::SIGKILL) && started.elapsed() >= END_TIME_MAX {
                let left: Vec<String> = left.iter().map(Pid::to_string).collect();
                let text =
                    format!("cannot kill the processes {}; stop them by hand", left.join(", "));
                return Err(std::io::Error::other(text));
            }
            sleep(EXIT_INTERVAL).await;
            signal = (started.elapsed() >= LOCK_STOP_TIME).then_some(Signal::SIGKILL);
        }
    }

    /// Waits for the child, and removes the orphans that exit before it.
    pub(crate) async fn wait(&self, child: &mut Child) -> std::io::Result<ExitStatus> {
        let mut exits = signal(SignalKind::child())?;
        loop {
            self.reap_and_list(pid_of(child), &[]);
            tokio::select! {
                status = child.wait() => return status,
                _ = async { tokio::join!(exits.recv(), sleep(REAP_INTERVAL)) } => {}
            }
        }
    }

    /// Returns the processes, parents first. It removes the orphans that have exited; the caller
    /// waits for `child` itself.
    ///
    /// `recent` is an earlier result, in which orphans are found if they cannot be adopted. It must
    /// be too recent for its IDs to be reused.
    fn reap_and_list(&self, child: Option<Pid>, recent: &[Pid]) -> Vec<Pid> {
        let mut all = processes();
        all.retain(|Process { id, .. }| {
            *id != Pid::this() && Some(*id) != child && !self.inherited.contains(id)
        });
        let mut found: Vec<Pid> = children(&all, Pid::this()).collect();
        // An orphan that has exited is listed once more: it may have started a process after the
        // scan.
        for orphan in &found {
            let _ = waitpid(*orphan, Some(WaitPidFlag::WNOHANG));
        }
        found.extend(child);
        if !self.adopts_orphans {
            found.extend(all.extract_if(.., |it| recent.contains(&it.id)).map(|it| it.id));
        }
        let mut next = 0;
        while let Some(parent) = found.get(next).copied() {
            found.extend(children(&all, parent));
            next += 1;
        }
        found
    }
}

/// Returns the process ID of the child, unless it has ended and was waited for.
pub(crate) fn pid_of(child: &Child) -> Option<Pid> {
    child.id().and_then(|pid| i32::try_from(pid).ok()).map(Pid::from_raw)
}

fn children(all: &[Process], of: Pid) -> impl Iterator<Item = Pid> {
    all.iter().filter(move |it| it.parent == of).map(|it| it.id)
}
