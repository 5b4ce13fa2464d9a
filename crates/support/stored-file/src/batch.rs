//! Changes of several files that take effect together or not at all.
//!
//! All new contents are written beside their files first, so a full disk changes nothing. If a
//! rename or a removal fails after that, the earlier ones are undone. A crash can still leave a
//! part of a batch, in the order of its changes.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::{
    FileError, Spare, TEMPORARY, copy_of, create_private, read, remove, remove_durably,
    sync_dir_of, with_suffix, write_copy,
};

/// Writes and removals of files with copies.
#[derive(Debug, Default)]
pub struct Batch {
    /// Paths with their new content; `None` removes a file.
    changes: Vec<(PathBuf, Option<Vec<u8>>)>,
    spare: Option<Spare>,
}

impl Batch {
    /// Lets the batch use reserved space if the disk is full.
    #[must_use]
    pub fn with_spare(self, spare: Spare) -> Self {
        Self { spare: Some(spare), ..self }
    }

    /// Adds a write, which replaces an earlier change of the same file.
    pub fn write(&mut self, path: PathBuf, content: Vec<u8>) {
        self.push(path, Some(content));
    }

    /// Adds the removal of a file, which need not exist.
    pub fn remove(&mut self, path: PathBuf) {
        self.push(path, None);
    }

    fn push(&mut self, path: PathBuf, content: Option<Vec<u8>>) {
        self.changes.retain(|(other, _)| other.as_os_str() != path.as_os_str());
        self.changes.push((path, content));
    }

    /// Makes all changes durably.
    ///
    /// # Errors
    /// Returns an error if a change fails. The files then have their old contents, unless the disk
    /// also refuses to take these back.
    pub fn commit(self) -> Result<(), FileError> {
        let mut writes = self.changes.iter().filter_map(|(path, it)| Some((path, it.as_ref()?)));
        let staged = writes.clone().try_for_each(|(path, content)| self.stage(path, content));
        let result = staged.and_then(|()| self.apply());
        if let Some(spare) = &self.spare {
            // Before the copies, which could take the space of the replaced files.
            spare.refill();
        }
        for (path, content) in &mut writes {
            if result.is_ok() {
                write_copy(path, content);
            } else {
                // The file may not exist.
                let _ = fs::remove_file(with_suffix(path, TEMPORARY));
            }
        }
        result
    }

    fn stage(&self, path: &Path, content: &[u8]) -> Result<(), FileError> {
        let Err(error) = write_beside(path, content) else { return Ok(()) };
        let is_full =
            matches!(error.cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let spare = self.spare.as_ref().filter(|_| is_full);
        let is_written = spare.is_some_and(|it| it.write(&with_suffix(path, TEMPORARY), content));
        if is_written { Ok(()) } else { Err(error) }
    }

    fn apply(&self) -> Result<(), FileError> {
        let mut earlier = Vec::new();
        for (path, content) in &self.changes {
            earlier.push((path, read(path)));
            let changed = if content.is_some() { move_in(path) } else { remove(path) };
            if changed.is_err() {
                earlier.into_iter().rev().for_each(|(path, old)| undo(path, old));
                return changed;
            }
        }
        Ok(())
    }
}

fn write_beside(path: &Path, content: &[u8]) -> Result<(), FileError> {
    let beside = with_suffix(path, TEMPORARY);
    let mut file = create_private(&beside).map_err(FileError::new("create", &beside))?;
    file.write_all(content).and_then(|()| file.sync_all()).map_err(FileError::new("write", &beside))
}

fn move_in(path: &Path) -> Result<(), FileError> {
    remove_durably(&copy_of(path))?;
    fs::rename(with_suffix(path, TEMPORARY), path).map_err(FileError::new("replace", path))?;
    sync_dir_of(path)
}

/// Gives a file its old content. Errors are dropped, because the caller reports the first one.
fn undo(path: &Path, old: io::Result<Vec<u8>>) {
    match old {
        Ok(old) if read(path).is_ok_and(|current| current == old) => write_copy(path, &old),
        Ok(old) => {
            if write_beside(path, &old).and_then(|()| move_in(path)).is_ok() {
                write_copy(path, &old);
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => drop(remove(path)),
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Policy, verify, write};

    #[test]
    fn a_batch_that_fails_at_any_step_changes_nothing() {
        // A directory can neither be opened for writing, nor replaced, nor removed like a file.
        for (obstacle, content) in
            [("last.tmp", Some(vec![1])), ("last", Some(vec![1])), ("last", None)]
        {
            let dir = tempfile::tempdir().unwrap();
            let [changed, removed, added] =
                ["changed", "removed", "added"].map(|name| dir.path().join(name));
            write(&changed, b"old").unwrap();
            write(&removed, b"old").unwrap();
            fs::create_dir(dir.path().join(obstacle)).unwrap();
            let mut batch = Batch::default();
            batch.write(changed.clone(), b"new".to_vec());
            batch.remove(removed.clone());
            batch.write(added.clone(), b"new".to_vec());
            batch.push(dir.path().join("last"), content);
            batch.commit().unwrap_err();
            for (path, expected) in [(changed, Some("old")), (removed, Some("old")), (added, None)]
            {
                assert_eq!(verify(&path, Policy::Protected, |_| true).unwrap(), None);
                assert_eq!(fs::read_to_string(&path).ok().as_deref(), expected, "{obstacle}");
                assert!(!with_suffix(&path, TEMPORARY).exists());
            }
        }
    }
}
