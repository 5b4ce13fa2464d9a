//! State of a process's threads in the kernel, which shows whether they are stopped, busy, or
//! waiting for a lock or a disk.

use std::fs::{read_dir, read_to_string};

/// Returns a line for each thread with its name, its state, its current system call (number and
/// arguments) and the kernel function in which it waits. Returns an empty string if the process has
/// ended.
#[must_use]
pub fn threads(pid: u32) -> String {
    let tasks = read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let line = |dir: std::path::PathBuf| {
        let read =
            |file: &str| read_to_string(dir.join(file)).unwrap_or_default().trim().to_owned();
        let status = read("status");
        let state =
            status.lines().find_map(|line| line.strip_prefix("State:")).unwrap_or_default().trim();
        format!("{} {state} syscall={} wchan={}\n", read("comm"), read("syscall"), read("wchan"))
    };
    tasks.map(|task| line(task.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_thread_is_reported_as_waiting() {
        let (stop, wait) = std::sync::mpsc::channel::<()>();
        let waiting = std::thread::Builder::new()
            .name("waits".to_owned())
            .spawn(move || wait.recv())
            .expect("a thread");
        crate::eventually("the thread to wait", std::time::Duration::from_secs(10), || {
            let all = threads(std::process::id());
            if all.lines().any(|line| line.starts_with("waits S (sleeping)")) {
                Ok(())
            } else {
                Err(all)
            }
        });
        drop(stop);
        assert!(waiting.join().expect("no panic").is_err());
        assert_eq!(threads(0), "");
    }
}
