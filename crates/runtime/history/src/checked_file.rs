//! File that detects damage while it is open.
//!
//! The database verifies its pages only when it opens them all. Later, a damaged pointer could make
//! it allocate gigabytes. So this file remembers a checksum of each page that it has read or
//! written, and refuses a page that has changed on disk.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use crate::limits::FILE_PAGE_BYTES;

/// Locked file with the checksums of its pages.
#[derive(Debug)]
pub struct CheckedFile {
    file: File,
    checksums: Mutex<Vec<Option<u32>>>,
}

impl CheckedFile {
    /// Opens or creates a file and its directory, which only the owner can read.
    pub fn open(path: &Path) -> Result<Self, redb::Error> {
        if let Some(dir) = path.parent() {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        }
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Self { file, checksums: Mutex::default() }),
            Err(TryLockError::WouldBlock) => Err(redb::Error::DatabaseAlreadyOpen),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    /// Stores the checksums of the pages at an offset. Returns whether any known one has changed.
    fn update_checksums(&self, offset: u64, data: &[u8]) -> bool {
        let start = offset as usize;
        let pages = start / FILE_PAGE_BYTES..(start + data.len()).div_ceil(FILE_PAGE_BYTES);
        let mut checksums = self.checksums.lock();
        if checksums.len() < pages.end {
            checksums.resize(pages.end, None);
        }
        if data.len() != pages.len() * FILE_PAGE_BYTES {
            checksums[pages].fill(None);
            return false;
        }
        let mut has_changed = false;
        for (known, page) in checksums[pages].iter_mut().zip(data.chunks(FILE_PAGE_BYTES)) {
            let checksum = crc32fast::hash(page);
            has_changed |= known.replace(checksum).is_some_and(|old| old != checksum);
        }
        has_changed
    }
}

impl StorageBackend for CheckedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read_exact_at(out, offset)?;
        if self.update_checksums(offset, out) {
            // The database refuses all further accesses after an error.
            let text = format!("the page at offset {offset} has changed on disk");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text).into());
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.checksums.lock().truncate(len as usize / FILE_PAGE_BYTES);
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.file.write_all_at(data, offset)?;
        self.update_checksums(offset, data);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_changes_on_disk_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let checked = CheckedFile::open(&dir.path().join("file")).unwrap();
        let mut pages = [1; 2 * FILE_PAGE_BYTES];
        checked.write(0, &pages).unwrap();
        checked.write(0, b"header").unwrap();
        checked.read(0, &mut pages).unwrap();
        checked.file.write_all_at(b"x", 5000).unwrap();
        assert!(checked.read(0, &mut pages).is_err());
    }
}
