//! Lock that prevents several processes from using the same data directory.

use std::fs::File;
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};

/// Exclusive lock on a data directory. The operating system releases it when the process exits for
/// any reason.
#[derive(Debug)]
pub struct DataDirLock(#[expect(dead_code, reason = "held for its lock")] Flock<File>);

impl DataDirLock {
    /// Locks the data directory, and creates it if it does not exist.
    ///
    /// # Errors
    /// Returns an error if another process holds the lock or the lock file cannot be created.
    pub fn take(data_dir: &Path) -> std::io::Result<Self> {
        let path = data_dir.join("raft.lock");
        let naming = |error: std::io::Error| {
            std::io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        };
        std::fs::create_dir_all(data_dir).map_err(naming)?;
        let file =
            crate::private::options().create(true).truncate(false).open(&path).map_err(naming)?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => Ok(Self(lock)),
            Err((_, nix::errno::Errno::EWOULDBLOCK)) => {
                let dir = data_dir.display();
                let text = format!(
                    "data directory {dir} is in use by another process: stop it or set another -data-dir"
                );
                Err(std::io::Error::new(std::io::ErrorKind::ResourceBusy, text))
            }
            Err((_, error)) => Err(naming(error.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_process_is_rejected_with_the_path() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDirLock::take(dir.path()).unwrap();
        let error = DataDirLock::take(dir.path()).unwrap_err().to_string();
        assert!(error.contains("in use by another process"), "{error}");
        assert!(error.contains(&dir.path().display().to_string()), "{error}");
        drop(first);
        DataDirLock::take(dir.path()).unwrap();
    }
}
