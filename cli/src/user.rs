//! The Unix user of this process.

use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Returns the ID of the effective user, who owns `/proc/self`; `None` without that directory.
pub(crate) fn effective_user() -> Option<u32> {
    std::fs::metadata("/proc/self").ok().map(|dir| dir.uid())
}

/// Replaces this process with the same program under other IDs. Returns only if that fails.
pub(crate) fn restart_as(
    user: u32,
    group: u32,
    arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> std::io::Error {
    Command::new("/proc/self/exe").arg0("consul").args(arguments).uid(user).gid(group).exec()
}
