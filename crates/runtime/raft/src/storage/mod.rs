//! The Raft files of a server as a whole: their verification at startup, and the reaction to
//! damage.
//!
//! | path in the data directory | content |
//! |---|---|
//! | `raft/wal/` | the log |
//! | `raft/snapshots/` | the snapshot |
//! | `raft.receipt` | how much of the log is durable. It is outside of `raft/`, to detect an older copy of that folder |
//! | `raft.rejoin` | exists while the server fetches the state again; see [`rejoin`] |
//! | `raft.damaged-N/` | files that were set aside, in the same layout |

pub mod rejoin;
pub mod repair;
mod salvage;
#[cfg(test)]
mod tests;
mod upkeep;

use std::io;
use std::path::{Path, PathBuf};

use openraft::LogIdOptionExt as _;
use uuid::Uuid;

use self::rejoin::Forgotten;
use crate::log_store::{LogStore, tail_bytes_max};
use crate::private;
use crate::snapshot::{self, SnapshotStore};
use crate::types::LogId;
use crate::wal::durability_marker::DurabilityMarker;
use crate::wal::files::{LogDir, failed};
use crate::wal::recovery::{VerifiedLog, verify};
use crate::wal::{Damage, WalError};

/// Name of the folder for damaged files while they are moved. It gets a number afterwards.
const ASIDE: &str = "raft.damaged";

/// Reason why a server cannot use its Raft files. The message contains the next step.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A file cannot be used.
    #[error(transparent)]
    File(#[from] WalError),
    /// The files are damaged, and the server cannot fetch the state from other servers.
    #[error(
        "the Raft data is damaged: {damage}. This server cannot repair it from other servers, and has changed nothing. \
         Restore a snapshot into an empty data directory, or run `consul operator raft repair -data-dir={dir}` to see \
         what can be kept"
    )]
    Damaged {
        /// First damage that was found.
        damage: Damage,
        /// Data directory.
        dir: PathBuf,
    },
    /// The files were written with another node ID.
    #[error(
        "the Raft data in {dir} belongs to the server {stored}, but this agent has the node ID {own}. Write {stored} \
         to the file node-id in this directory and check the setting node_id, or start with an empty data directory"
    )]
    OtherServer {
        /// Data directory.
        dir: PathBuf,
        /// ID in the durability marker.
        stored: Uuid,
        /// ID of this agent.
        own: Uuid,
    },
    /// The directory belongs to a server of HashiCorp's Consul.
    #[error(
        "{0} is the Raft log of a Consul server, which Concord cannot read; nothing was changed. Save a snapshot with \
         Consul, and restore it into Concord servers with empty data directories: see docs/operations/migrating.md"
    )]
    Consul(PathBuf),
}

/// Paths of the Raft files in a data directory, or in a folder with damaged files.
#[derive(Clone, Debug)]
pub struct RaftFiles {
    dir: PathBuf,
}

/// Opened Raft files.
pub(crate) struct Storage {
    pub log: LogStore,
    pub snapshots: SnapshotStore,
}

impl RaftFiles {
    /// Returns the paths in a directory.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    pub(crate) fn log(&self) -> LogDir {
        LogDir::at(&self.dir.join("raft/wal"))
    }

    fn snapshots(&self) -> PathBuf {
        self.dir.join("raft/snapshots")
    }

    pub(crate) fn snapshot(&self) -> PathBuf {
        self.snapshots().join(snapshot::CURRENT)
    }

    pub(crate) fn durability_marker(&self) -> PathBuf {
        self.dir.join("raft.receipt")
    }

    /// Returns whether a server has used the directory.
    #[must_use]
    pub fn has_durability_marker(&self) -> bool {
        self.durability_marker().exists()
    }

    /// Returns whether the log and the snapshots were removed as a whole, which damage does not do.
    /// An empty folder can also be a volume that is not mounted, so it only counts if other servers
    /// must confirm that they are empty too.
    fn are_removed(&self, has_peers: bool) -> bool {
        let is_missing = |path: &Path| matches!(path.symlink_metadata(), Err(error) if error.kind() == io::ErrorKind::NotFound);
        is_missing(&self.dir.join("raft"))
            || (has_peers && is_missing(self.log().path()) && is_missing(&self.snapshots()))
    }

    fn rejoin(&self) -> PathBuf {
        self.dir.join("raft.rejoin")
    }

    /// Checks that the directory does not belong to a server of Consul. Its data would otherwise be
    /// ignored, and anyone could bootstrap the ACLs of the empty cluster.
    ///
    /// # Errors
    /// Returns [`StorageError::Consul`] if the directory contains Consul's log and none of Concord.
    pub fn refuse_consul(&self) -> Result<(), StorageError> {
        let logs = ["raft/raft.db", "raft/wal/wal-meta.db"].map(|name| self.dir.join(name));
        match logs.into_iter().find(|path| path.exists()) {
            Some(path) if self.log().segments()?.is_empty() => Err(StorageError::Consul(path)),
            _ => Ok(()),
        }
    }

    /// Verifies all files without changing them.
    fn verify(&self) -> Result<VerifiedLog, WalError> {
        self.verify_with_tail(tail_bytes_max())
    }

    /// Verifies all files, and keeps up to this many bytes of the last entries in the result.
    fn verify_with_tail(&self, tail_bytes_max: usize) -> Result<VerifiedLog, WalError> {
        let log = verify(self.log(), &self.durability_marker(), tail_bytes_max)?;
        if log.found.segments.is_empty() && self.snapshot().exists() {
            // The log is created before any snapshot, and may have had later entries.
            return Err(WalError::damaged(
                self.log().path(),
                0,
                "the log is missing, but its snapshot exists",
            ));
        }
        self.verify_snapshot(log.found.marks.purged)?;
        Ok(log)
    }

    /// Verifies the snapshot, which must contain the entries up to `purged`.
    pub(crate) fn verify_snapshot(&self, purged: Option<LogId>) -> Result<(), WalError> {
        let path = self.snapshot();
        let covered =
            snapshot::verify_file(&path)?.and_then(|(meta, _)| meta.last_log_id).next_index();
        match purged {
            Some(LogId { index, .. }) if covered <= index => {
                let cause = format!(
                    "the file is missing or too old, and lacks the entries from {covered} to {index}"
                );
                Err(WalError::damaged(&path, 0, cause))
            }
            _ => Ok(()),
        }
    }

    /// Opens files that must be intact.
    pub(crate) fn open_intact(&self) -> Result<Storage, StorageError> {
        match self.verify() {
            Ok(log) => Ok(self.resume(log)?),
            Err(WalError::Damaged(damage)) => Err(self.refusal(damage)),
            Err(error) => Err(error.into()),
        }
    }

    fn resume(&self, log: VerifiedLog) -> Result<Storage, WalError> {
        // The snapshot is made durable first, because opening the log deletes purged segments.
        let snapshots = SnapshotStore::open(Some(self.snapshots()))
            .map_err(failed("open", &self.snapshots()))?;
        Ok(Storage { log: LogStore::open(log)?, snapshots })
    }

    fn refusal(&self, damage: Damage) -> StorageError {
        StorageError::Damaged { damage, dir: self.dir.clone() }
    }

    /// Opens the files of a starting server. If they are damaged and there are other voters, it
    /// sets them aside and opens empty ones. Also returns what the server has forgotten, now or at
    /// an earlier start.
    pub(crate) fn open(&self, own: Uuid) -> Result<(Storage, Option<Forgotten>), StorageError> {
        self.refuse_consul()?;
        for path in [
            self.dir.join("raft"),
            self.dir.join("raft.lock"),
            self.durability_marker(),
            self.rejoin(),
        ] {
            if let Err(error) = private::restrict(&path) {
                tracing::warn!(target: "agent::server", path = %path.display(), %error, "failed to restrict the access to Raft files");
            }
        }
        let mut forgotten = Forgotten::read(self)?;
        if let Some(forgotten) = forgotten.as_ref().filter(|_| self.dir.join(ASIDE).exists()) {
            self.set_aside(forgotten)?;
        }
        let owner = DurabilityMarker::read(&self.durability_marker())
            .ok()
            .flatten()
            .and_then(|marker| marker.owner);
        if let Some(owner) = owner.filter(|owner| owner.id != own) {
            return Err(StorageError::OtherServer { dir: self.dir.clone(), stored: owner.id, own });
        }
        let log = match self.verify() {
            Err(WalError::Damaged(damage)) => {
                let Some(now) = Forgotten::after(self, own, &damage, forgotten)? else {
                    return Err(self.refusal(damage));
                };
                let aside = self.set_aside(&now)?;
                if now.is_disposable {
                    tracing::warn!(
                        target: "agent::server", %damage,
                        "the Raft data is gone; this server fetches the state from the leader, or joins a new cluster \
                         if all expected servers are empty"
                    );
                } else {
                    tracing::error!(
                        target: "agent::server", %damage, moved_to = %aside.display(),
                        "the Raft data is damaged; this server fetches the state from the leader before it votes again"
                    );
                }
                crate::metrics::DAMAGED.count();
                forgotten = Some(now);
                self.verify()?
            }
            log => log?,
        };
        Ok((self.resume(log)?, forgotten))
    }

    /// Returns the first unused name of a folder for damaged files.
    fn next_aside(&self) -> String {
        let mut number = 1;
        while self.dir.join(format!("{ASIDE}-{number}")).exists() {
            number += 1;
        }
        format!("{ASIDE}-{number}")
    }

    /// Records what is forgotten, moves the log, the snapshot and the durability marker to a new
    /// folder, and returns its path. After an interruption, a second call completes the move.
    fn set_aside(&self, forgotten: &Forgotten) -> Result<PathBuf, WalError> {
        forgotten.write(self)?;
        let staged = Self::new(&self.dir.join(ASIDE));
        let target = self.dir.join(self.next_aside());
        let paths = |files: &Self| {
            [files.log().path().to_owned(), files.snapshots(), files.durability_marker()]
        };
        let move_all = || -> io::Result<()> {
            private::create_dir(&staged.dir.join("raft"))?;
            for (from, to) in
                paths(self).into_iter().zip(paths(&staged)).filter(|(from, _)| from.exists())
            {
                std::fs::rename(&from, &to)?;
                private::sync_parent(&to)?;
                private::sync_parent(&from)?;
            }
            std::fs::rename(&staged.dir, &target)?;
            private::sync_parent(&target)
        };
        move_all().map_err(failed("move the damaged files to", &staged.dir))?;
        Ok(target)
    }
}
