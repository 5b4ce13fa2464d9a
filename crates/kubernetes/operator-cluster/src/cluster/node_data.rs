//! Data directory of a client agent on its node. It outlives the cluster, so a later cluster of the
//! same name finds it.

use std::io::{Error, ErrorKind};
use std::path::Path;

/// File with the creation time of the cluster that the data belongs to.
const MARK: &str = ".cluster-created";

/// Deletes the data if it belongs to a cluster that was created before `valid_since`, and marks the
/// directory with `created`, the creation time of the current cluster. Both are times in
/// Kubernetes' format, which sort as text. Data without a mark is kept.
///
/// # Errors
/// Fails when the directory cannot be read or written.
pub fn take_over(dir: &Path, created: &str, valid_since: &str) -> Result<(), Error> {
    let mark = dir.join(MARK);
    let before = match std::fs::read_to_string(&mark) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        other => Some(other?),
    };
    if before.as_deref() == Some(created) && created >= valid_since {
        return Ok(());
    }
    // A mark that is empty, cut or zeroed is not an early time.
    if before.is_some_and(|before| before.ends_with('Z') && *before < *valid_since) {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                std::fs::remove_dir_all(entry.path())?;
            } else {
                std::fs::remove_file(entry.path())?;
            }
        }
    }
    std::fs::write(mark, created)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "2026-12-21T08:00:00Z";
    const SECOND: &str = "2026-12-21T09:00:00Z";

    #[test]
    fn data_of_a_deleted_cluster_is_not_reused() {
        let dir = tempfile::tempdir().expect("a folder");
        let service = dir.path().join("services/web");
        std::fs::create_dir(dir.path().join("services")).expect("created");
        std::fs::write(&service, "{}").expect("written");
        let start =
            |created, valid_since| take_over(dir.path(), created, valid_since).expect("taken over");
        // Data without a mark, followed by another pod of the same cluster.
        start(FIRST, FIRST);
        start(FIRST, FIRST);
        // The cluster was recreated in a namespace that retains earlier data.
        start(SECOND, FIRST);
        start(SECOND, SECOND);
        // The write of the mark was interrupted.
        std::fs::write(dir.path().join(MARK), "").expect("written");
        start(SECOND, SECOND);
        assert!(service.exists());
        start("2026-12-21T10:00:00Z", "2026-12-21T10:00:00Z");
        assert!(!service.exists());
    }
}
