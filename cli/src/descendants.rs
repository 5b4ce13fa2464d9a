//! The processes that a child of this program has started, directly or not.
//!
//! A process group would miss those that leave it, and would take the terminal from the child.
//! Instead, this process adopts the orphans, so that all of them stay below it in `/proc`.

use std::fs;

use nix::sys::prctl::set_child_subreaper;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

/// Processes below this one.
pub(crate) struct Descendants {
    /// Children that this process had before, for example from a shell that it has replaced.
    inherited: Vec<Pid>,
}

impl Descendants {
    /// Starts to adopt orphans. Earlier orphans of the child are not tracked.
    pub(crate) fn adopt() -> Self {
        let all = processes();
        if set_child_subreaper(true).is_err() || all.is_empty() {
            eprintln!(
                "Warning: cannot track processes, so those of the child may outlive it; mount /proc"
            );
        }
        Self { inherited: children(&all, Pid::this()).collect() }
    }

    /// Returns the processes, parents first. It removes the orphans that have exited; the caller
    /// waits for `child` itself.
    pub(crate) fn reap_and_list(&self, child: Option<Pid>) -> Vec<Pid> {
        let mut all = processes();
        all.retain(|(pid, _)| {
            *pid != Pid::this() && Some(*pid) != child && !self.inherited.contains(pid)
        });
        let mut found: Vec<Pid> = children(&all, Pid::this()).collect();
        // An orphan that has exited is listed once more: it may have started a process after the scan.
        for orphan in &found {
            let _ = waitpid(*orphan, Some(WaitPidFlag::WNOHANG));
        }
        found.extend(child);
        let mut next = 0;
        while let Some(parent) = found.get(next).copied() {
            found.extend(children(&all, parent));
            next += 1;
        }
        found
    }
}

fn children(all: &[(Pid, Pid)], of: Pid) -> impl Iterator<Item = Pid> {
    all.iter().filter(move |(_, parent)| *parent == of).map(|(pid, _)| *pid)
}

/// Returns all processes with their parents; none if `/proc` has the IDs of another namespace.
fn processes() -> Vec<(Pid, Pid)> {
    if !fs::read_link("/proc/self").is_ok_and(|own| own.as_os_str() == &*Pid::this().to_string()) {
        return Vec::new();
    }
    let read = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        // The name of the program precedes the other fields, and can contain any bytes.
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let parent = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
        Some((Pid::from_raw(pid), Pid::from_raw(parent)))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
}
