//! Reserved space for the few changes that must also work on a full disk.
//!
//! A spare file is overwritten and renamed, which needs no free block. Deleting it to free its
//! space would not do, because the program that has filled the disk could take that space first.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::create_private;

/// Name of the folder with the spare files.
pub const SPARE: &str = "spare";

/// Number of spare files.
const FILES: usize = 16;
/// Size of a spare file in bytes.
const FILE_BYTES: usize = 8 << 10;

/// Held during a change of the spare files, so that a refill never truncates one that is in use.
static CHANGING: Mutex<()> = Mutex::new(());

/// Spare files of a data directory.
#[derive(Clone, Debug)]
pub struct Spare {
    dir: PathBuf,
}

impl Spare {
    /// Returns the spare files of a data directory, without creating them.
    #[must_use]
    pub fn of(data_dir: &Path) -> Self {
        Self { dir: data_dir.join(SPARE) }
    }

    /// Creates the missing files, as far as the disk has space.
    pub fn refill(&self) {
        let _changing = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        // The folder usually exists.
        let _ = fs::DirBuilder::new().mode(0o700).create(&self.dir);
        for path in self.paths().filter(|path| !is_complete(path)) {
            // Some file systems allocate nothing for zeros.
            let filler = vec![b' '; FILE_BYTES];
            if create_private(&path).and_then(|mut file| file.write_all(&filler)).is_err() {
                return;
            }
        }
    }

    /// Turns a spare file into a synced file with this content. Returns false if that fails.
    pub(crate) fn write(&self, path: &Path, content: &[u8]) -> bool {
        let _changing = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        let spare = self.paths().find(|it| content.len() <= FILE_BYTES && is_complete(it));
        let write = |spare: PathBuf| {
            fs::rename(spare, path)?;
            let mut file = File::options().write(true).open(path)?;
            file.write_all(content)?;
            file.set_len(content.len() as u64)?;
            file.sync_all()
        };
        spare.is_some_and(|spare| write(spare).is_ok())
    }

    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        (0..FILES).map(|number| self.dir.join(number.to_string()))
    }
}

fn is_complete(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|facts| facts.len() == FILE_BYTES as u64)
}
