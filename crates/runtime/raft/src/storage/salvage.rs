//! Reader for damaged Raft files. It continues after each damaged part, and changes nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use openraft::EntryPayload;

use super::RaftFiles;
use crate::snapshot::{self, SnapshotData};
use crate::types::{Entry, LogId, SnapshotMeta, StoredMembership, Vote};
use crate::wal::durability_marker::DurabilityMarker;
use crate::wal::files::failed;
use crate::wal::record::{self, BadRecord, HEADER_BYTES, Header, Record};
use crate::wal::{Damage, WalError};

/// Readable content of the Raft files.
#[derive(Default)]
pub(super) struct Salvage {
    /// Damaged parts, in the order of the files.
    pub damages: Vec<Damage>,
    pub marker: Option<DurabilityMarker>,
    pub snapshot: Option<(SnapshotMeta, SnapshotData)>,
    /// Entries by index, possibly with gaps.
    pub entries: BTreeMap<u64, Entry>,
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
}

impl Salvage {
    pub fn read(files: &RaftFiles) -> Result<Self, WalError> {
        let mut found = Self::default();
        found.marker =
            found.unless_damaged(DurabilityMarker::read(&files.durability_marker()))?.flatten();
        found.snapshot = found.unless_damaged(snapshot::verify_file(&files.snapshot()))?.flatten();
        let sequences = files.log().segments()?;
        for sequence in &sequences {
            found.segment(files, *sequence, Some(sequence) == sequences.last())?;
        }
        // Missing and older files leave no damaged records.
        found.unless_damaged(files.verify())?;
        Ok(found)
    }

    fn unless_damaged<T>(&mut self, result: Result<T, WalError>) -> Result<Option<T>, WalError> {
        match result {
            Err(WalError::Damaged(damage)) => {
                if !self
                    .damages
                    .iter()
                    .any(|known| known.path == damage.path && known.offset == damage.offset)
                {
                    self.damages.push(damage);
                }
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn segment(&mut self, files: &RaftFiles, sequence: u64, is_last: bool) -> Result<(), WalError> {
        let path = files.log().segment(sequence);
        let bytes = Bytes::from(std::fs::read(&path).map_err(failed("read", &path))?);
        let in_marker =
            self.marker.as_ref().filter(|it| it.sequence == sequence).map(|it| it.nonce);
        let header = Header::decode(&bytes).filter(|header| header.sequence == sequence);
        let damage = |offset: usize, cause: String| Damage {
            path: path.clone(),
            offset: offset as u64,
            cause,
        };
        if header.is_none() && !is_last {
            self.damages.push(damage(0, "it has no valid header".to_owned()));
        }
        // A valid header with another number belongs to a reused file, whose records are outdated.
        let guessed = || Header::decode(&bytes).is_none().then(|| record::guess_nonce(&bytes))?;
        let Some(nonce) = header.map(|header| header.nonce).or(in_marker).or_else(guessed) else {
            return Ok(());
        };
        let mut offset = HEADER_BYTES.min(bytes.len());
        loop {
            match record::get(&bytes.slice(offset..), nonce) {
                Ok((Record::Seal, _)) => return Ok(()),
                Ok((record, length)) => {
                    self.record(record);
                    offset += length;
                }
                Err(BadRecord::Unreadable(cause)) => {
                    return Err(WalError::Unreadable(damage(offset, cause)));
                }
                Err(BadRecord::Torn) => {
                    let Some(next) = record::find_next(&bytes, offset + 1, nonce) else {
                        if !is_last {
                            self.damages.push(damage(
                                offset,
                                "the rest of the file is unreadable".to_owned(),
                            ));
                        }
                        return Ok(());
                    };
                    self.damages
                        .push(damage(offset, format!("{} bytes are unreadable", next - offset)));
                    offset = next;
                }
            }
        }
    }

    fn record(&mut self, record: Record) {
        match record {
            Record::Entry(entry) => {
                // An entry replaces those from its index on, even if the record of the truncation
                // is lost.
                self.entries.split_off(&entry.log_id.index);
                self.entries.insert(entry.log_id.index, entry);
            }
            Record::Truncate(index) => drop(self.entries.split_off(&index)),
            Record::LogMetadata(marks) => (self.vote, self.purged) = (marks.vote, marks.purged),
            Record::Committed(_) | Record::Seal => {}
        }
    }

    /// Returns the last entry in the snapshot.
    pub fn in_snapshot(&self) -> Option<LogId> {
        self.snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id)
    }

    /// Returns the greatest log ID that any of the files mentions.
    pub fn last(&self) -> Option<LogId> {
        let in_log = self.entries.values().next_back().map(|entry| entry.log_id);
        in_log
            .max(self.purged)
            .max(self.in_snapshot())
            .max(self.marker.as_ref().and_then(|marker| marker.last))
    }

    /// Returns the last readable Raft configuration.
    pub fn membership(&self) -> StoredMembership {
        let newer =
            self.entries.values().rev().take_while(|entry| Some(entry.log_id) > self.in_snapshot());
        let mut changes = newer.filter_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => {
                Some(StoredMembership::new(Some(entry.log_id), membership.clone()))
            }
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        });
        let in_snapshot = || self.snapshot.as_ref().map(|(meta, _)| meta.last_membership.clone());
        changes.next().or_else(in_snapshot).unwrap_or_default()
    }
}
