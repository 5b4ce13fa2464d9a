//! Process groups of the programs that the agent runs: scripts, watch handlers and `consul exec`.
//!
//! A group is killed when its owner is dropped. An agent that crashes or gets SIGKILL drops
//! nothing, so a guard process knows all groups, and kills them when its pipe from the agent ends.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{self, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tokio::process::Child;

/// Guard of this process, once it is enabled.
static GUARD: Mutex<Option<Guard>> = Mutex::new(None);

struct Guard {
    command: process::Command,
    /// Starts with the first program, so an agent without programs has no second process.
    running: Option<process::Child>,
    groups: BTreeSet<i32>,
}

impl Guard {
    /// Sends the ID of a group that has started, or the negative ID of a group that has ended.
    fn send(&mut self, change: i32) -> io::Result<()> {
        apply(&mut self.groups, change);
        let input = self.running.as_mut().and_then(|it| it.stdin.as_mut());
        if input.is_some_and(|it| it.write_all(format!("{change}\n").as_bytes()).is_ok()) {
            return Ok(());
        }
        // Its pipe only breaks when the guard has exited.
        if let Some(mut ended) = self.running.take() {
            ended.wait()?;
        }
        let mut input = self.running.insert(self.command.spawn()?).stdin.iter();
        input.try_for_each(|mut to| self.groups.iter().try_for_each(|id| writeln!(to, "{id}")))
    }
}

fn apply(groups: &mut BTreeSet<i32>, change: i32) {
    if change > 0 {
        groups.insert(change);
    } else {
        groups.remove(&change.saturating_neg());
    }
}

fn report(change: i32) {
    if let Some(Err(error)) = GUARD.lock().as_mut().map(|guard| guard.send(change)) {
        tracing::warn!(target: "agent::local", %error, "cannot start the guard process, so programs can outlive a crash of the agent");
    }
}

/// Enables the guard. `command` must run [`guard`].
pub fn enable_guard(mut command: process::Command) {
    // A signal to the agent's group must not end the guard first.
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    *GUARD.lock() = Some(Guard { command, running: None, groups: BTreeSet::new() });
}

/// Runs the guard: follows the groups on stdin, and kills those that remain at its end.
pub fn guard() {
    let mut groups = BTreeSet::new();
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        line.parse().into_iter().for_each(|change| apply(&mut groups, change));
    }
    groups.into_iter().for_each(kill);
}

fn kill(group: i32) {
    // An error means that all processes have ended already.
    let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
}

/// Process group that is killed on drop, or when this process ends.
pub(crate) struct Group(Option<i32>);

impl Group {
    /// Returns the group that a child leads.
    pub(crate) fn of(child: &Child) -> Self {
        Self(child.id().map(u32::cast_signed).inspect(|id| report(*id)))
    }

    /// Leaves the remaining processes running.
    pub(crate) fn release(&mut self) {
        if let Some(id) = self.0.take() {
            report(-id);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.0.into_iter().for_each(kill);
        self.release();
    }
}
