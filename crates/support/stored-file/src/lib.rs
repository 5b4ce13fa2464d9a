//! Small files in the data directory that an agent can repair: registrations, tokens, keyrings and
//! the node ID.
//!
//! The files keep Consul's formats, which have no space for a checksum. Each therefore has a copy
//! with a checksum, in a `copies` directory next to it. The copy is removed before the file changes
//! and written afterwards, so that it can be missing after a crash, but never outdated.
//!
//! A [`Batch`] changes several files together. [`LogFile`] is for append-only files.

mod batch;
mod log_file;
mod spare;

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

pub use batch::Batch;
pub use log_file::LogFile;
pub use spare::{SPARE, Spare};

/// Name of the folder with the copies.
pub const COPIES: &str = "copies";
/// Suffix of a file that is being written.
pub const TEMPORARY: &str = ".tmp";
/// Suffix of a damaged file that was set aside.
pub const CORRUPT: &str = ".corrupt";

/// Maximum number of changed bits with which a valid file counts as damaged, and not as replaced on
/// purpose.
const FLIPPED_BITS_MAX: u32 = 8;
/// Maximum number of bytes read from a file. It is above the limits of all kinds of files.
const READ_BYTES_MAX: u64 = 8 << 20;

/// Failed access to the data directory.
#[derive(Debug, thiserror::Error)]
#[error("failed to {act} {path:?}: {cause}; see that the data directory is writable and not full")]
pub struct FileError {
    act: &'static str,
    path: PathBuf,
    cause: io::Error,
}

impl FileError {
    /// Returns a function that wraps the error of an operation.
    pub fn new(act: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self { act, path: path.to_owned(), cause }
    }
}

impl From<FileError> for io::Error {
    fn from(error: FileError) -> Self {
        error.cause
    }
}

/// Treatment of a file that is missing although it has a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The file is restored.
    Protected,
    /// The file stays missing, because removing it is a usual way to reset it.
    Removable,
}

/// Difference between a file and its copy. Its text is a message for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The file was damaged, and is restored.
    Repaired(PathBuf),
    /// The file was missing, and is restored.
    Restored(PathBuf),
    /// The file is missing, and stays so.
    Removed(PathBuf),
    /// The file has other valid content, which is kept.
    Replaced(PathBuf),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = "Check the disk. If this was intended, do it again and also remove";
        match self {
            Self::Repaired(path) => {
                write!(
                    f,
                    "{path:?} was damaged and is restored from its copy. {advice} {:?}",
                    copy_of(path)
                )
            }
            Self::Restored(path) => {
                write!(
                    f,
                    "{path:?} was missing and is restored from its copy. {advice} {:?}",
                    copy_of(path)
                )
            }
            Self::Removed(path) => {
                write!(f, "{path:?} was removed while the agent was stopped, and is not restored")
            }
            Self::Replaced(path) => {
                write!(
                    f,
                    "{path:?} was replaced while the agent was stopped; the new content is used"
                )
            }
        }
    }
}

/// Writes a file atomically and durably, and then its copy. Only the owner can read them.
///
/// # Errors
/// See [`Batch::commit`].
pub fn write(path: &Path, content: &[u8]) -> Result<(), FileError> {
    let mut batch = Batch::default();
    batch.write(path.to_owned(), content.to_vec());
    batch.commit()
}

/// State of a replaced file after a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// It has the new content.
    Synced,
    /// It can have any content, so readers must be able to do without it.
    Unsynced,
}

/// Replaces a file that has no copy. Only its owner can read it.
///
/// If no second file can be written, as on a full disk, an unsynced file is overwritten in place.
/// Otherwise, its old content would count after the next start.
///
/// # Errors
/// Returns an error if the file cannot be written. It then has the old or the new content.
pub fn replace(path: &Path, content: &[u8], durability: Durability) -> Result<(), FileError> {
    let beside = with_suffix(path, TEMPORARY);
    let syncs = durability == Durability::Synced;
    let written = create_private(&beside).and_then(|mut file| {
        file.write_all(content)?;
        if syncs { file.sync_all() } else { Ok(()) }
    });
    if let Err(cause) = written {
        // The file may not exist.
        let _ = fs::remove_file(&beside);
        let is_overwritten = !syncs && overwrite(path, content).is_ok();
        return if is_overwritten { Ok(()) } else { Err(FileError::new("write", &beside)(cause)) };
    }
    fs::rename(&beside, path).map_err(FileError::new("replace", path))?;
    if syncs { sync_dir_of(path) } else { Ok(()) }
}

/// Overwrites a file, unless the content exceeds the blocks that it has.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    if content.len() as u64 > file.metadata()?.blocks() * 512 {
        return Err(io::ErrorKind::StorageFull.into());
    }
    file.write_all(content)?;
    file.set_len(content.len() as u64)
}

/// Durably removes a file and its copy, if they exist.
///
/// # Errors
/// Returns an error if one of them cannot be removed.
pub fn remove(path: &Path) -> Result<(), FileError> {
    remove_durably(&copy_of(path))?;
    remove_durably(path)
}

/// Compares a file with its copy and repairs it. A valid file without an intact copy gets one.
///
/// Valid content is kept if it was written after the copy, because a faulty disk does not change
/// the modification time. It is also kept if it differs in more than a few bits.
///
/// # Errors
/// Returns an error if the file needs a repair and cannot be written. Its content must not be used
/// then.
pub fn verify(
    path: &Path,
    policy: Policy,
    is_valid: impl Fn(&[u8]) -> bool,
) -> Result<Option<Finding>, FileError> {
    let found = read(path);
    let Some(original) = read_copy(path) else {
        found
            .iter()
            .filter(|content| is_valid(content))
            .for_each(|content| write_copy(path, content));
        return Ok(None);
    };
    let is_edit =
        |content: &[u8]| is_newer_than_copy(path) || !has_flipped_bits(&original, content);
    let finding = match found {
        Ok(content) if content == original => return Ok(None),
        Ok(content) if is_valid(&content) && is_edit(&content) => {
            remove_durably(&copy_of(path))?;
            write_copy(path, &content);
            return Ok(Some(Finding::Replaced(path.to_owned())));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && policy != Policy::Protected => {
            remove_durably(&copy_of(path))?;
            return Ok(Some(Finding::Removed(path.to_owned())));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Finding::Restored(path.to_owned()),
        Ok(_) | Err(_) => {
            // Only for inspection, so a failure does not prevent the repair.
            let _ = fs::copy(path, with_suffix(path, CORRUPT));
            Finding::Repaired(path.to_owned())
        }
    };
    // The copy stays, because it is the only intact content until the file is durable.
    replace(path, &original, Durability::Synced)
        .map_err(|error| FileError::new("repair the damaged file", path)(error.cause))?;
    // The repair must not look like an edit.
    write_copy(path, &original);
    Ok(Some(finding))
}

/// Returns the paths of the files in a folder that have a copy, whether they exist or not.
#[must_use]
pub fn with_copies(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir.join(COPIES))
        .into_iter()
        .flatten()
        .flatten()
        .map(|copy| dir.join(copy.file_name()))
        .collect()
}

/// Creates a file that only the agent's user can read.
///
/// # Errors
/// Returns an error if it cannot be created.
pub fn create_private(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Appends a suffix to the name of a file.
#[must_use]
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

fn has_flipped_bits(original: &[u8], found: &[u8]) -> bool {
    let flipped =
        || original.iter().zip(found).map(|(one, other)| (one ^ other).count_ones()).sum::<u32>();
    original.len() == found.len() && flipped() <= FLIPPED_BITS_MAX
}

fn is_newer_than_copy(path: &Path) -> bool {
    let modified = |path: &Path| fs::metadata(path)?.modified();
    matches!((modified(path), modified(&copy_of(path))), (Ok(file), Ok(copy)) if file > copy)
}

fn copy_of(path: &Path) -> PathBuf {
    path.with_file_name(COPIES).join(path.file_name().unwrap_or_default())
}

/// Returns the first line of a copy. It covers the name, so that the copy of another file is not
/// accepted.
fn checksum_line(path: &Path, content: &[u8]) -> String {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(path.file_name().unwrap_or_default().as_encoded_bytes());
    hasher.update(content);
    format!("{:08x}\n", hasher.finalize())
}

/// Writes a copy without syncing it. If this fails or is lost, the next start writes it again.
fn write_copy(path: &Path, content: &[u8]) {
    let _ = fs::DirBuilder::new().mode(0o700).create(path.with_file_name(COPIES));
    let bytes = [checksum_line(path, content).as_bytes(), content].concat();
    let _ = create_private(&copy_of(path)).and_then(|mut file| file.write_all(&bytes));
}

fn read_copy(path: &Path) -> Option<Vec<u8>> {
    let bytes = read(&copy_of(path)).ok()?;
    let (line, content) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1);
    (line == checksum_line(path, content).as_bytes()).then(|| content.to_vec())
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(READ_BYTES_MAX).read_to_end(&mut content)?;
    Ok(content)
}

fn sync_dir_of(path: &Path) -> Result<(), FileError> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(FileError::new("sync", dir))
}

fn remove_durably(path: &Path) -> Result<(), FileError> {
    match fs::remove_file(path) {
        Ok(()) => sync_dir_of(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(FileError::new("remove", path)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &[u8] = b"[8080]";

    fn stored() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        write(&path, b"[1]").unwrap();
        write(&path, CONTENT).unwrap();
        (dir, path)
    }

    /// Changes the content as a faulty disk does, without changing the modification time.
    fn damage(path: &Path, content: &[u8]) {
        let modified = fs::metadata(path).unwrap().modified().unwrap();
        fs::write(path, content).unwrap();
        File::open(path).unwrap().set_modified(modified).unwrap();
    }

    fn check(path: &Path) -> Option<Finding> {
        verify(path, Policy::Protected, |content| {
            content.starts_with(b"[") && content.ends_with(b"]")
        })
        .unwrap()
    }

    /// Returns the content with each bit flipped, cut at each length, and zeroed.
    fn damages(content: &[u8]) -> Vec<Vec<u8>> {
        let flip = |bit: usize| {
            let mut flipped = content.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            flipped
        };
        let cut = (0..content.len()).map(|length| content[..length].to_vec());
        (0..content.len() * 8).map(flip).chain(cut).chain([vec![0; content.len()]]).collect()
    }

    #[test]
    fn each_damage_of_the_file_is_repaired() {
        let (_dir, path) = stored();
        for damaged in damages(CONTENT) {
            damage(&path, &damaged);
            assert_eq!(check(&path), Some(Finding::Repaired(path.clone())), "{damaged:?}");
            assert_eq!(fs::read(&path).unwrap(), CONTENT);
            assert_eq!(fs::read(with_suffix(&path, CORRUPT)).unwrap(), damaged);
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(check(&path), Some(Finding::Restored(path.clone())));
        assert_eq!((check(&path), fs::read(&path).unwrap()), (None, CONTENT.to_vec()));
    }

    #[test]
    fn a_damaged_or_missing_copy_is_written_again() {
        let (_dir, path) = stored();
        let copy = fs::read(copy_of(&path)).unwrap();
        for damaged in damages(&copy) {
            fs::write(copy_of(&path), damaged).unwrap();
            assert_eq!((check(&path), fs::read(copy_of(&path)).unwrap()), (None, copy.clone()));
        }
        fs::remove_dir_all(path.with_file_name(COPIES)).unwrap();
        assert_eq!((check(&path), fs::read(copy_of(&path)).unwrap()), (None, copy));
    }

    /// Otherwise, a token that was changed from `secret-1` to `secret-2` would come back.
    #[test]
    fn an_edit_of_one_bit_is_kept() {
        let (_dir, path) = stored();
        fs::write(&path, b"[8081]").unwrap();
        // The clock of the file system may not have advanced yet.
        File::open(copy_of(&path)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(check(&path), Some(Finding::Replaced(path.clone())));
        assert_eq!((check(&path), fs::read(&path).unwrap()), (None, b"[8081]".to_vec()));
    }

    #[test]
    fn deliberate_changes_are_kept() {
        let (_dir, path) = stored();
        fs::write(&path, b"[80]").unwrap();
        assert_eq!((check(&path), check(&path)), (Some(Finding::Replaced(path.clone())), None));
        assert_eq!(fs::read(&path).unwrap(), b"[80]");
        fs::remove_file(&path).unwrap();
        assert_eq!(
            verify(&path, Policy::Removable, |_| true).unwrap(),
            Some(Finding::Removed(path.clone()))
        );
        write(&path, CONTENT).unwrap();
        remove(&path).unwrap();
        assert_eq!((check(&path), path.exists()), (None, false));
    }
}
