//! Control groups that limit the memory of an agent, as a container runtime does.

use std::fs;
use std::path::{Path, PathBuf};

/// Control group of version 1 or 2 with a memory limit and without swap. Dropping it removes it, if
/// its processes have ended.
pub struct MemoryCgroup(PathBuf);

impl MemoryCgroup {
    /// Creates a group with a limit in MiB. Panics without root.
    pub fn new(mebibytes: u64) -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").expect("the groups of this process");
        let version_1 = groups.lines().find_map(|line| Some(line.split_once(":memory:/")?.1));
        let (parent, limit_file, swap_file) = match version_1 {
            Some(own) => (
                Path::new("/sys/fs/cgroup/memory").join(own),
                "memory.limit_in_bytes",
                "memory.swappiness",
            ),
            // In version 2, only the root can have both processes and children with limits.
            None => (PathBuf::from("/sys/fs/cgroup"), "memory.max", "memory.swap.max"),
        };
        let group = Self(parent.join(format!("concord-test-{:016x}", rand::random::<u64>())));
        fs::create_dir(&group.0)
            .and_then(|()| fs::write(group.0.join(limit_file), (mebibytes << 20).to_string()))
            .unwrap_or_else(|error| {
                panic!("{} needs root and the memory controller: {error}", group.0.display())
            });
        // The file is missing if the kernel has no swap.
        let _ = fs::write(group.0.join(swap_file), "0");
        group
    }

    /// Returns the memory that the kernel has allocated for its processes, in bytes.
    pub fn kernel_bytes(&self) -> u64 {
        let read = |name| fs::read_to_string(self.0.join(name)).unwrap_or_default();
        let (version_1, version_2) = (read("memory.kmem.usage_in_bytes"), read("memory.stat"));
        let value = version_2.lines().find_map(|line| line.strip_prefix("kernel "));
        value.unwrap_or(version_1.trim()).parse().expect("Linux 5.18 or later")
    }

    /// Returns the file to which a process writes its ID to join the group.
    pub fn processes_file(&self) -> PathBuf {
        self.0.join("cgroup.procs")
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
