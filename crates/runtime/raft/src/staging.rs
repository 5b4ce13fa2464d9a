//! Temporary file for the chunks of a restore, so that they need no memory beside the old and the
//! new state.
//!
//! The file has no name and is never synced. After a restart, the chunks come from the log again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use state::StoredChunk;

use crate::blocking::RestoreThread;
use crate::private;

/// Name of the file while it is created.
const NAME: &str = "restore.tmp";

/// Storage for the chunks of restores.
#[derive(Debug)]
pub(crate) struct Staging {
    /// Folder of the file; `None` keeps the chunks in memory.
    dir: Option<PathBuf>,
    /// File and its length. It is closed with its last chunk.
    file: Mutex<(Weak<File>, u64)>,
    /// Thread of the restore that this server leads.
    thread: Mutex<Weak<RestoreThread>>,
    /// First error of a read.
    failure: OnceLock<String>,
}

#[derive(Debug)]
struct FileChunk {
    staging: Arc<Staging>,
    file: Arc<File>,
    offset: u64,
    length: usize,
    checksum: u32,
}

impl Staging {
    pub(crate) fn new(dir: Option<PathBuf>) -> Arc<Self> {
        Arc::new(Self {
            dir,
            file: Mutex::default(),
            thread: Mutex::default(),
            failure: OnceLock::new(),
        })
    }

    /// Sets the thread for the last step of a restore.
    pub(crate) fn finish_on(&self, thread: Weak<RestoreThread>) {
        *self.thread.lock() = thread;
    }

    /// Returns that thread while its restore is in progress.
    pub(crate) fn thread(&self) -> Option<Arc<RestoreThread>> {
        self.thread.lock().upgrade()
    }

    /// Writes a chunk. Returns `None` if it must stay in memory.
    pub(crate) fn put(self: &Arc<Self>, bytes: &[u8]) -> Option<Arc<dyn StoredChunk>> {
        let path = self.dir.as_ref()?.join(NAME);
        let write = || -> io::Result<FileChunk> {
            let mut current = self.file.lock();
            let (file, offset) = if let Some(file) = current.0.upgrade() {
                (file, current.1)
            } else {
                let file = private::options().create(true).truncate(true).open(&path)?;
                fs::remove_file(&path)?;
                (Arc::new(file), 0)
            };
            file.write_all_at(bytes, offset)?;
            *current = (Arc::downgrade(&file), offset + bytes.len() as u64);
            let length = bytes.len();
            let checksum = crc32fast::hash(bytes);
            Ok(FileChunk { staging: Arc::clone(self), file, offset, length, checksum })
        };
        match write() {
            Ok(chunk) => Some(Arc::new(chunk)),
            Err(error) => {
                tracing::warn!(target: "agent::server", %error, "failed to write a chunk of a restore, keeping it in memory");
                None
            }
        }
    }

    /// Returns an error if a chunk was lost, so that this server may have another state than the
    /// others.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |cause| {
            Err(io::Error::other(format!(
                "failed to read the temporary file of a restore: {cause}; check the disk and restart this server"
            )))
        })
    }
}

impl StoredChunk for FileChunk {
    fn read(&self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.length];
        let read = self.file.read_exact_at(&mut bytes, self.offset).and_then(|()| {
            let is_intact = crc32fast::hash(&bytes) == self.checksum;
            is_intact.then(|| bytes.into()).ok_or_else(|| io::Error::other("wrong checksum"))
        });
        read.inspect_err(|error| drop(self.staging.failure.set(error.to_string())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_chunk_is_an_error_of_the_server() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging::new(Some(dir.path().to_owned()));
        let [one, two] = [b"one", b"two"].map(|bytes| staging.put(bytes).unwrap());
        let file = staging.file.lock().0.clone();
        file.upgrade().unwrap().write_all_at(b"x", 0).unwrap();
        assert_eq!(two.read().unwrap(), "two");
        assert!(staging.check().is_ok() && one.read().is_err() && staging.check().is_err());
        drop((one, two));
        assert!(file.upgrade().is_none() && fs::read_dir(dir.path()).unwrap().next().is_none());
    }
}
