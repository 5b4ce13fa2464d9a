//! Log writer. It buffers records, and `commit` writes and syncs them. A single thread owns it.

use std::collections::VecDeque;
use std::fs::File;
use std::path::PathBuf;

use super::files::{LogDir, failed, write_at};
use super::record::{self, HEADER_BYTES, Header, LogMetadata, Record};
use super::recovery::{Position, Recovered, recover};
use super::{SEGMENT_BYTES, WalError};
use crate::types::{Entry, LogId, Vote};

/// Size after which the buffer is written (but not synced) within a batch, in bytes.
const BUFFER_BYTES: usize = 1024 * 1024;

/// Writer at the end of the log.
pub struct Writer {
    dir: LogDir,
    file: File,
    path: PathBuf,
    header: Header,
    /// Offset at which `buffer` will be written.
    offset: u64,
    buffer: Vec<u8>,
    /// Last committed position that was written in a record.
    committed_written: Option<LogId>,
    marks: LogMetadata,
    /// Closed segments and the highest index in each, oldest first.
    closed: VecDeque<(u64, Option<u64>)>,
    last_index: Option<u64>,
    segment_bytes: u64,
    #[cfg(test)]
    pub(super) synced: u64,
}

impl Writer {
    /// Opens the log in a folder and returns its content, including up to `tail_bytes_max` bytes of the most recent
    /// entries.
    ///
    /// # Errors
    /// See [`WalError`].
    pub fn open(dir: LogDir, tail_bytes_max: usize) -> Result<(Self, Recovered), WalError> {
        let segment_bytes =
            if fault_injection::is_simulated() { fault_injection::SEGMENT_BYTES } else { SEGMENT_BYTES };
        Self::open_sized(dir, tail_bytes_max, segment_bytes)
    }

    pub(super) fn open_sized(
        dir: LogDir,
        tail_bytes_max: usize,
        segment_bytes: u64,
    ) -> Result<(Self, Recovered), WalError> {
        let found = recover(&dir, tail_bytes_max)?;
        if let (Some(end), Some(last)) = (found.open_end, found.segments.last()) {
            seal_torn(&dir, last.sequence, last.nonce, end)?;
        }
        let sequence = found.segments.last().map_or(1, |last| last.sequence + 1);
        let (file, path, header) = begin(&dir, sequence)?;
        let mut writer = Self {
            dir,
            file,
            path,
            header,
            offset: HEADER_BYTES as u64,
            buffer: Vec::new(),
            committed_written: found.marks.committed,
            marks: found.marks.clone(),
            closed: found.segments.iter().map(|segment| (segment.sequence, segment.last_index)).collect(),
            last_index: None,
            segment_bytes,
            #[cfg(test)]
            synced: 0,
        };
        writer.put(&Record::LogMetadata(writer.marks.clone()));
        writer.commit()?;
        writer.discard_purged()?;
        Ok((writer, found))
    }

    /// Appends an entry.
    ///
    /// # Errors
    /// Returns an error if a full segment cannot be closed or the next one cannot be created.
    pub fn append(&mut self, entry: Entry) -> Result<Position, WalError> {
        self.reserve()?;
        let offset = self.offset + self.buffer.len() as u64;
        let index = entry.log_id.index;
        let before = self.buffer.len();
        self.put(&Record::Entry(entry));
        let length = (self.buffer.len() - before) as u32;
        self.marks.next = index + 1;
        self.last_index = self.last_index.max(Some(index));
        Ok(Position { sequence: self.header.sequence, offset, length, nonce: self.header.nonce })
    }

    /// Removes the entries from an index on.
    ///
    /// # Errors
    /// See [`Writer::append`].
    pub fn truncate(&mut self, index: u64) -> Result<(), WalError> {
        self.reserve()?;
        self.put(&Record::Truncate(index));
        self.marks.next = index;
        Ok(())
    }

    /// Sets the vote.
    ///
    /// # Errors
    /// See [`Writer::append`].
    pub fn set_vote(&mut self, vote: Vote) -> Result<(), WalError> {
        self.reserve()?;
        self.marks.vote = Some(vote);
        self.put(&Record::LogMetadata(self.marks.clone()));
        Ok(())
    }

    /// Sets the committed position, which is written together with the next record.
    pub fn set_committed(&mut self, committed: Option<LogId>) {
        self.marks.committed = committed;
    }

    /// Removes the entries up to and including `upto`, deletes the segments that contain no other entries, and commits.
    ///
    /// # Errors
    /// Returns an error if writing, syncing or deleting files fails.
    pub fn purge(&mut self, upto: LogId) -> Result<(), WalError> {
        self.reserve()?;
        self.marks.purged = self.marks.purged.max(Some(upto));
        self.marks.next = self.marks.next.max(upto.index + 1);
        self.put(&Record::LogMetadata(self.marks.clone()));
        // A segment may only be deleted once the log durably states that its entries are purged.
        self.commit()?;
        self.discard_purged()
    }

    /// Returns whether a committed position is not written yet.
    #[must_use]
    pub fn has_unwritten_committed(&self) -> bool {
        self.committed_written != self.marks.committed
    }

    /// Writes and syncs all added records.
    ///
    /// # Errors
    /// Returns an error if writing or syncing fails. The log must not be used afterwards, because the content of the
    /// disk is unknown.
    pub fn commit(&mut self) -> Result<(), WalError> {
        if let Some(committed) = self.marks.committed.filter(|_| self.has_unwritten_committed()) {
            self.put(&Record::Committed(committed));
        }
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.write()?;
        self.file.sync_data().map_err(failed("sync", &self.path))?;
        #[cfg(test)]
        {
            self.synced = self.offset;
        }
        Ok(())
    }

    pub(super) fn write(&mut self) -> Result<(), WalError> {
        write_at(&self.file, &self.path, self.offset, &self.buffer)?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        if self.buffer.capacity() > 2 * BUFFER_BYTES {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    fn put(&mut self, record: &Record) {
        match record {
            Record::LogMetadata(marks) => self.committed_written = marks.committed,
            Record::Committed(committed) => self.committed_written = Some(*committed),
            Record::Entry(_) | Record::Truncate(_) | Record::Seal => {}
        }
        record::put(&mut self.buffer, self.header.nonce, record);
    }

    /// Writes the buffer if it is full, and starts the next segment if the current one is full.
    fn reserve(&mut self) -> Result<(), WalError> {
        if self.buffer.len() >= BUFFER_BYTES {
            self.write()?;
        }
        if self.offset + (self.buffer.len() as u64) < self.segment_bytes {
            return Ok(());
        }
        // The seal must be durable before the next segment exists, because a later segment implies that this one is
        // complete.
        self.put(&Record::Seal);
        self.commit_sealed()?;
        self.closed.push_back((self.header.sequence, self.last_index.take()));
        (self.file, self.path, self.header) = begin(&self.dir, self.header.sequence + 1)?;
        self.offset = HEADER_BYTES as u64;
        self.put(&Record::LogMetadata(self.marks.clone()));
        Ok(())
    }

    fn commit_sealed(&mut self) -> Result<(), WalError> {
        self.write()?;
        self.file.sync_data().map_err(failed("sync", &self.path))
    }

    fn discard_purged(&mut self) -> Result<(), WalError> {
        let first = self.marks.first();
        let is_gone = |last: Option<u64>| last.is_none_or(|last| last < first);
        while let Some((sequence, _)) = self.closed.front().copied().filter(|(_, last)| is_gone(*last)) {
            self.dir.discard(sequence)?;
            self.closed.pop_front();
        }
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn current(&self) -> (PathBuf, u64) {
        (self.path.clone(), self.offset)
    }
}

/// Creates the next segment with a durable header.
fn begin(dir: &LogDir, sequence: u64) -> Result<(File, PathBuf, Header), WalError> {
    let path = dir.segment(sequence);
    let file = dir.create(sequence)?;
    let header = Header { sequence, nonce: rand::random() };
    write_at(&file, &path, 0, &header.encode())?;
    file.sync_data().map_err(failed("sync", &path))?;
    Ok((file, path, header))
}

/// Seals a segment that ends with an interrupted write. Data after the last valid record is discarded.
fn seal_torn(dir: &LogDir, sequence: u64, nonce: u64, end: u64) -> Result<(), WalError> {
    let path = dir.segment(sequence);
    let file = File::options().write(true).open(&path).map_err(failed("open", &path))?;
    file.set_len(end).map_err(failed("cut", &path))?;
    let mut seal = Vec::new();
    record::put(&mut seal, nonce, &Record::Seal);
    write_at(&file, &path, end, &seal)?;
    file.sync_all().map_err(failed("sync", &path))
}
