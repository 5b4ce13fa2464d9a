//! Files and folders that only the agent's user can access, because the log and snapshots contain
//! tokens and keys.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

/// Returns options that open a file for reading and writing, and create it with mode 600.
pub(crate) fn options() -> OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).mode(FILE_MODE);
    options
}

/// Durably creates a folder and its missing parents with mode 700.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_dir(parent)?;
    }
    DirBuilder::new().mode(DIR_MODE).create(path)?;
    sync_parent(path)
}

/// Makes the name of a file or folder durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    Ok(stored_file::replace(path, content, stored_file::Durability::Synced)?)
}

/// Restricts a file, or a folder with its content, to the agent's user. A path that does not exist
/// is ignored.
pub(crate) fn restrict(path: &Path) -> io::Result<()> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        metadata => metadata?,
    };
    let mode = if metadata.is_dir() { DIR_MODE } else { FILE_MODE };
    if metadata.permissions().mode() & 0o777 != mode {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    if !metadata.is_dir() {
        return Ok(());
    }
    // Continue after an error: a mounted folder can contain entries of another user, such as
    // `lost+found`.
    let results: Vec<io::Result<()>> =
        fs::read_dir(path)?.map(|entry| restrict(&entry?.path())).collect();
    results.into_iter().collect()
}
