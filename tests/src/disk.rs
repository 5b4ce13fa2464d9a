//! Disks that tests can fill.

use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sched::{CloneFlags, unshare};

/// Small file system that only this thread and its processes see.
pub struct Disk {
    dir: tempfile::TempDir,
    megabytes: usize,
}

impl Disk {
    /// Mounts a file system of 4 MiB.
    ///
    /// # Panics
    /// Panics without root.
    #[must_use]
    pub fn mount() -> Self {
        Self::with_megabytes(4)
    }

    /// Mounts a file system of this size, in MiB.
    ///
    /// # Panics
    /// Panics without root.
    #[must_use]
    pub fn with_megabytes(megabytes: usize) -> Self {
        unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
        let dir = tempfile::tempdir().expect("a mount point");
        let script = "mount --make-rprivate / && mount -t tmpfs -o size=$1m disk \"$0\"";
        assert!(
            Command::new("sh")
                .args(["-c", script])
                .arg(dir.path())
                .arg(megabytes.to_string())
                .status()
                .expect("a mount point")
                .success()
        );
        Self { dir, megabytes }
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the flag for a data directory on this disk.
    #[must_use]
    pub fn flag(&self) -> String {
        format!("-data-dir={}/data", self.dir.path().display())
    }

    /// Fills the disk, and returns the file that does so.
    ///
    /// # Panics
    /// Panics if the disk has more space than it should.
    #[expect(clippy::must_use_candidate, reason = "a disk can stay full")]
    pub fn fill(&self) -> PathBuf {
        let path = self.dir.path().join("filler");
        assert!(std::fs::write(&path, vec![1; self.megabytes << 20]).is_err());
        path
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // If this fails, the mount ends with the thread.
        let _ = Command::new("umount").arg("--lazy").arg(self.dir.path()).status();
    }
}
