//! Log files that other programs, such as logrotate, can rename, remove or truncate at any time.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// File to which lines are appended. It follows its path, without a signal.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    mode: u32,
    file: File,
    /// Device and inode of the open file.
    identity: (u64, u64),
}

impl LogFile {
    /// Opens a file, or creates it with these permissions.
    ///
    /// # Errors
    /// Returns an error if it cannot be opened.
    pub fn open(path: &Path, mode: u32) -> io::Result<Self> {
        let file = File::options().create(true).append(true).mode(mode).open(path)?;
        let found = file.metadata()?;
        Ok(Self { path: path.to_owned(), mode, file, identity: (found.dev(), found.ino()) })
    }

    /// Returns the file at the path. The previous one stays in use while that cannot be opened,
    /// unless it was removed.
    ///
    /// # Errors
    /// Returns an error if nobody could read what is written.
    pub fn current(&mut self) -> io::Result<&File> {
        if !fs::metadata(&self.path).is_ok_and(|found| (found.dev(), found.ino()) == self.identity)
        {
            match Self::open(&self.path, self.mode) {
                Ok(opened) => *self = opened,
                Err(error) if self.file.metadata()?.nlink() == 0 => return Err(error),
                Err(_) => {}
            }
        }
        Ok(&self.file)
    }

    /// Appends a line.
    ///
    /// # Errors
    /// Returns an error if writing fails; the line may be incomplete.
    pub fn append(&mut self, line: &[u8]) -> io::Result<()> {
        self.current()?.write_all(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_go_to_the_path_or_else_to_the_previous_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let moved = dir.path().join("log.1");
        let mut log = LogFile::open(&path, 0o600).unwrap();
        fs::rename(&path, &moved).unwrap();
        fs::create_dir(&path).unwrap();
        log.append(b"a").unwrap();
        assert_eq!(fs::read(&moved).unwrap(), b"a");
        fs::remove_file(&moved).unwrap();
        assert!(log.append(b"b").is_err());
        fs::remove_dir(&path).unwrap();
        log.append(b"c").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"c");
    }
}
