//! Memory of this process, and control over the allocator of the C library.

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

/// Measured memory of this process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessMemory {
    /// Resident memory that no file backs. A control group cannot reclaim it.
    pub resident: u64,
    /// Writable memory, including pages that are only reserved, such as unused stack.
    pub data: u64,
    /// Limit for `data` (`ulimit -d`), if there is one.
    pub data_limit: Option<u64>,
}

impl ProcessMemory {
    /// Measures this process. Returns `None` on a system without `/proc`.
    #[must_use]
    pub fn measure() -> Option<Self> {
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        let bytes = |label: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(label))?;
            Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
        };
        let (limit, _) = getrlimit(Resource::RLIMIT_DATA).ok()?;
        Some(Self {
            resident: bytes("RssAnon:")?,
            data: bytes("VmData:")?,
            data_limit: (limit != RLIM_INFINITY).then_some(limit),
        })
    }
}

/// Returns freed memory to the system. The allocator of glibc otherwise keeps it resident, for the
/// threads that allocated it. Has no effect with other C libraries.
///
/// Blocks, and briefly delays the allocations of other threads.
pub fn release_freed_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "neither nix nor rustix wraps this function")]
    // SAFETY: The function is thread-safe, and its argument is only a number of bytes to keep.
    unsafe {
        nix::libc::malloc_trim(0);
    }
}
