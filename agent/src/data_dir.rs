//! Layout version of the data directory. It is stored in a file, so that a program refuses to use a
//! directory with an unknown layout. Only the owner can read what the agent stores there.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use model::version::CONCORD_VERSION;
use serde::{Deserialize, Serialize};
use stored_file::Durability;

/// Layout version that this program writes, and the newest that it can read. It is incremented when
/// older programs cannot read the new files.
pub const LAYOUT: u32 = 1;

/// Name of the file.
const FILE: &str = "layout.json";

/// Names, without their extensions, of the agent's files and directories. Consul's names are
/// included.
const OWN_NAMES: [&str; 14] = [
    "acl-tokens",
    "auto-config",
    "auto-encrypt",
    "checks",
    stored_file::COPIES,
    "history",
    "layout",
    "node-id",
    "ports",
    "raft",
    "serf",
    "servers",
    "services",
    stored_file::SPARE,
];

/// Permissions of the group and of others.
const NOT_OWNER: u32 = 0o077;

/// Content of the layout file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Layout {
    layout: u32,
    written_by: String,
}

/// Error of the data directory. The message contains the fix.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// A newer program wrote the directory.
    #[error(
        "the data directory {dir} has layout {found}, written by Concord {by}; this is Concord {CONCORD_VERSION}, which \
         knows layouts up to {LAYOUT}. Start {by} or newer again; to go back, take a snapshot there (`consul snapshot \
         save`) and restore it into an empty data directory here"
    )]
    Newer {
        /// Path of the directory.
        dir: String,
        /// Layout version of the directory.
        found: u32,
        /// Version of the program that wrote it.
        by: String,
    },
    /// The layout file is damaged.
    #[error(
        "{path} says no layout ({cause}); if the disk is sound, remove this one file and start again, else restore a \
         snapshot into an empty data directory"
    )]
    Damaged {
        /// Path of the file.
        path: String,
        /// Cause of the error.
        cause: String,
    },
    /// A system call failed.
    #[error("cannot {what} {path}: {cause}{}", cli::sources::access_advice(.cause))]
    Io {
        /// Failed operation, such as read or write.
        what: &'static str,
        /// Path of the file.
        path: String,
        /// System error.
        cause: io::Error,
    },
}

/// Creates a directory that only the owner can use, if it is missing.
///
/// # Errors
/// Fails when it cannot be created.
pub fn create_private(dir: &Path) -> Result<(), DataDirError> {
    let parent = dir.parent().map_or(Ok(()), fs::create_dir_all);
    let created =
        parent.and_then(|()| fs::DirBuilder::new().recursive(true).mode(0o700).create(dir));
    created.map_err(|cause| DataDirError::Io {
        what: "create the data directory",
        path: dir.display().to_string(),
        cause,
    })
}

/// Removes the access of other users to the agent's files, which Consul or a copy may have allowed.
/// The directory itself and unknown files stay as they are, because other programs may share it.
/// Returns a warning for each failure.
#[must_use]
pub fn restrict_access(dir: &Path) -> Vec<String> {
    let is_own = |entry: &fs::DirEntry| {
        entry
            .file_name()
            .to_str()
            .and_then(|name| name.split('.').next())
            .is_some_and(|name| OWN_NAMES.contains(&name))
    };
    let mut warnings = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten().filter(is_own) {
        if let Err(error) = restrict(&entry.path()) {
            warnings.push(format!(
                "other users may be able to read {}: {error}; run chmod -R go=",
                entry.path().display()
            ));
        }
    }
    warnings
}

/// Restricts a file, or a directory with its contents. Links are not followed.
fn restrict(path: &Path) -> io::Result<()> {
    let facts = fs::symlink_metadata(path)?;
    let mode = facts.permissions().mode();
    if !facts.is_symlink() && mode & NOT_OWNER != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & !NOT_OWNER))?;
    }
    if facts.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| restrict(&entry?.path()))
    } else {
        Ok(())
    }
}

/// Checks the layout of an existing directory. Writes the current version if there is none.
///
/// # Errors
/// Fails when the layout is newer than this program supports or the file cannot be accessed.
pub fn check_layout(dir: &Path) -> Result<(), DataDirError> {
    let path = dir.join(FILE);
    let rendered = || path.display().to_string();
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let layout = Layout { layout: LAYOUT, written_by: CONCORD_VERSION.to_owned() };
            return write(&path, &layout).map_err(|cause| DataDirError::Io {
                what: "write",
                path: rendered(),
                cause,
            });
        }
        Err(cause) => return Err(DataDirError::Io { what: "read", path: rendered(), cause }),
    };
    let layout: Layout = serde_json::from_str(&text)
        .map_err(|error| DataDirError::Damaged { path: rendered(), cause: error.to_string() })?;
    if layout.layout > LAYOUT {
        let dir = dir.display().to_string();
        let by = layout.written_by;
        return Err(DataDirError::Newer { dir, found: layout.layout, by });
    }
    Ok(())
}

/// Writes the file atomically, so that it is complete even after a power failure.
fn write(path: &Path, layout: &Layout) -> io::Result<()> {
    Ok(stored_file::replace(path, &serde_json::to_vec(layout)?, Durability::Synced)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_written_once_and_known_again() {
        let dir = tempfile::tempdir().unwrap();
        check_layout(dir.path()).unwrap();
        let written = fs::read_to_string(dir.path().join(FILE)).unwrap();
        assert_eq!(written, format!("{{\"layout\":1,\"written_by\":\"{CONCORD_VERSION}\"}}"));
        check_layout(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), written);
    }

    #[test]
    fn a_newer_or_damaged_layout_is_refused_with_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        for (text, part) in [
            (
                r#"{"layout":2,"written_by":"9.0.0"}"#,
                "Start 9.0.0 or newer again; to go back, take a snapshot",
            ),
            ("", "remove this one file and start again"),
            (r#"{"layout":"x"}"#, "says no layout"),
        ] {
            fs::write(dir.path().join(FILE), text).unwrap();
            let message = check_layout(dir.path()).unwrap_err().to_string();
            assert!(message.contains(part), "{message}");
            assert_eq!(
                fs::read_to_string(dir.path().join(FILE)).unwrap(),
                text,
                "nothing was touched"
            );
        }
    }
}
