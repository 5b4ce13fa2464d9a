//! Recovery of the log at startup: finds the entries, their positions and the marks.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use openraft::LogIdOptionExt;

use super::durability_marker::DurabilityMarker;
use super::files::{LogDir, failed, read_at};
use super::record::{BadRecord, HEADER_BYTES, Header, LogMetadata, Record, get, read_next};
use super::{Damage, WalError};
use crate::types::{Entry, LogId};

/// Position of an entry's record. It includes the nonce of the segment, so the record can be read
/// without other data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Sequence number of the segment.
    pub sequence: u64,
    /// Offset of the record.
    pub offset: u64,
    /// Length of the record, in bytes.
    pub length: u32,
    /// Nonce of the segment.
    pub nonce: u64,
}

/// Segment that was read.
#[derive(Debug)]
pub struct Segment {
    /// Sequence number.
    pub sequence: u64,
    /// Nonce of its records.
    pub nonce: u64,
    /// Highest index that was ever written to the segment. It determines when the segment can be
    /// purged.
    pub last_index: Option<u64>,
    /// End of its valid records.
    pub end: u64,
    /// True if its writer kept a durability marker.
    pub has_durability_marker: bool,
}

/// Content of the log after a restart.
#[derive(Debug, Default)]
pub struct Recovered {
    /// Marks, with the current value of `next`.
    pub marks: LogMetadata,
    /// Last entry, or the last purged one.
    pub last: Option<LogId>,
    /// Positions of the entries, starting with `marks.first()`.
    pub positions: VecDeque<Position>,
    /// Most recent entries, up to the requested size.
    pub tail: VecDeque<Entry>,
    /// Segments in ascending order.
    pub segments: Vec<Segment>,
    /// End of the valid records in the last segment, if the segment has no seal.
    pub open_end: Option<u64>,
    /// Last file, if it has no valid header. This is harmless if it was being created during a
    /// crash.
    pub headless: Option<u64>,
}

/// Log that contains everything that its durability marker covers.
#[derive(Debug)]
pub struct VerifiedLog {
    pub(crate) dir: LogDir,
    pub(crate) marker_path: PathBuf,
    pub(crate) marker: Option<DurabilityMarker>,
    pub(crate) found: Recovered,
}

/// Reads a log and compares it with its durability marker. Changes nothing.
///
/// # Errors
/// Returns an error if a file cannot be read, or if durable data is damaged or missing.
pub fn verify(
    dir: LogDir,
    marker_path: &Path,
    tail_bytes_max: usize,
) -> Result<VerifiedLog, WalError> {
    let marker = DurabilityMarker::read(marker_path)?;
    let found = recover(&dir, tail_bytes_max)?;
    match &marker {
        Some(_) if fault_injection::has(fault_injection::InjectedBug::NoDurabilityMarker) => {}
        Some(marker) => compare(&dir, &found, marker)?,
        None if found.segments.iter().any(|segment| segment.has_durability_marker) => {
            return Err(WalError::damaged(marker_path, 0, "the file is missing"));
        }
        None => {}
    }
    Ok(VerifiedLog { dir, marker_path: marker_path.to_owned(), marker, found })
}

fn compare(dir: &LogDir, found: &Recovered, marker: &DurabilityMarker) -> Result<(), WalError> {
    let path = dir.segment(marker.sequence);
    let last = found.segments.last().map_or(0, |segment| segment.sequence);
    match found.segments.iter().find(|segment| segment.sequence == marker.sequence) {
        Some(segment) if segment.nonce != marker.nonce => {
            Err(WalError::damaged(&path, 0, "the file was replaced with one of another log"))
        }
        Some(segment) if segment.end < marker.offset => {
            let cause = format!(
                "a record is damaged or missing; the file was synced up to byte {}",
                marker.offset
            );
            Err(WalError::damaged(&path, segment.end, cause))
        }
        None if found.headless == Some(marker.sequence) => {
            Err(WalError::damaged(&path, 0, "it has no valid header"))
        }
        None if last < marker.sequence => Err(WalError::damaged(&path, 0, "the file is missing")),
        // An outdated durability marker can name a segment that was purged since.
        Some(_) | None => Ok(()),
    }
}

struct Scan<'a> {
    dir: &'a LogDir,
    found: Recovered,
    first: u64,
    /// Last segment that is missing before an existing one.
    missing: u64,
    tail_bytes: usize,
    tail_bytes_max: usize,
}

/// Reads all segments in a folder. Changes nothing.
///
/// # Errors
/// Returns an error if a file cannot be read, or if the log is damaged before the end of its last
/// segment.
pub fn recover(dir: &LogDir, tail_bytes_max: usize) -> Result<Recovered, WalError> {
    let mut scan = Scan {
        dir,
        found: Recovered::default(),
        first: 0,
        missing: 0,
        tail_bytes: 0,
        tail_bytes_max,
    };
    let sequences = dir.segments()?;
    let mut previous: Option<u64> = None;
    for (at, sequence) in sequences.iter().copied().enumerate() {
        let is_last = at + 1 == sequences.len();
        if previous.is_none_or(|previous| previous + 1 != sequence) {
            scan.missing = sequence.saturating_sub(1);
            scan.forget_entries();
        }
        previous = Some(sequence);
        scan.segment(sequence, is_last)?;
    }
    scan.finish()
}

impl Scan<'_> {
    /// Discards the entries before a gap in the segments. This is only valid if all of them are
    /// purged, which is checked at the end.
    fn forget_entries(&mut self) {
        self.found.positions.clear();
        self.found.tail.clear();
        self.tail_bytes = 0;
    }

    fn segment(&mut self, sequence: u64, is_last: bool) -> Result<(), WalError> {
        let path = self.dir.segment(sequence);
        let damaged = |offset: u64, cause: String| WalError::damaged(&path, offset, cause);
        // A running server also verifies its log this way. It reads one record at a time, because
        // the allocator would keep a buffer for a whole segment resident.
        let file = File::open(&path).map_err(failed("read", &path))?;
        let size = file.metadata().map_err(failed("read", &path))?.len();
        let mut file = BufReader::new(file).take(size);
        let mut bytes = Vec::new();
        let mut start = file.by_ref().take(HEADER_BYTES as u64);
        start.read_to_end(&mut bytes).map_err(failed("read", &path))?;
        let header = Header::decode(&bytes).filter(|header| header.sequence == sequence);
        let Some(header) = header else {
            if is_last {
                self.found.headless = Some(sequence);
                return Ok(());
            }
            return Err(damaged(0, "it has no valid header".to_owned()));
        };
        let mut segment = Segment {
            sequence,
            nonce: header.nonce,
            last_index: None,
            end: 0,
            has_durability_marker: header.has_durability_marker,
        };
        let mut offset = HEADER_BYTES;
        let mut sealed = false;
        while !sealed {
            let bytes = read_next(&mut file).map_err(failed("read", &path))?;
            match get(&bytes, header.nonce) {
                Ok((record, length)) => {
                    let position = Position {
                        sequence,
                        offset: offset as u64,
                        length: length as u32,
                        nonce: header.nonce,
                    };
                    self.record(record, position, &mut segment, &mut sealed)
                        .map_err(|cause| damaged(offset as u64, cause))?;
                    offset += length;
                }
                Err(BadRecord::Torn) if is_last => break,
                Err(BadRecord::Torn) => {
                    return Err(damaged(
                        offset as u64,
                        "a record is damaged or missing".to_owned(),
                    ));
                }
                Err(BadRecord::Unreadable(cause)) => {
                    return Err(WalError::Unreadable(Damage {
                        path,
                        offset: offset as u64,
                        cause,
                    }));
                }
            }
        }
        segment.end = offset as u64;
        self.found.segments.push(segment);
        self.found.open_end = (!sealed).then_some(offset as u64);
        Ok(())
    }

    fn record(
        &mut self,
        record: Record,
        position: Position,
        segment: &mut Segment,
        sealed: &mut bool,
    ) -> Result<(), String> {
        match record {
            Record::Seal => *sealed = true,
            Record::LogMetadata(marks) => {
                if self.found.positions.is_empty() {
                    self.first = marks.next;
                }
                self.purge(marks.first());
                self.found.marks = marks;
            }
            Record::Committed(committed) => self.found.marks.committed = Some(committed),
            Record::Truncate(index) => {
                let keep = index.saturating_sub(self.first) as usize;
                self.found.positions.truncate(keep);
                let drop = self
                    .found
                    .tail
                    .iter()
                    .rev()
                    .take_while(|entry| entry.log_id.index >= index)
                    .count();
                self.found.tail.truncate(self.found.tail.len() - drop);
                self.tail_bytes = self.found.tail.iter().map(crate::codec::entry_size).sum();
            }
            Record::Entry(entry) => {
                let index = entry.log_id.index;
                if self.found.positions.is_empty() {
                    self.first = index;
                }
                let next = self.first + self.found.positions.len() as u64;
                if index != next {
                    return Err(format!("entry {index} follows entry {}", next.saturating_sub(1)));
                }
                segment.last_index = segment.last_index.max(Some(index));
                self.found.positions.push_back(position);
                self.tail_bytes += crate::codec::entry_size(&entry);
                self.found.tail.push_back(entry);
                while self.tail_bytes > self.tail_bytes_max && self.found.tail.len() > 1 {
                    if let Some(old) = self.found.tail.pop_front() {
                        self.tail_bytes -= crate::codec::entry_size(&old);
                    }
                }
            }
        }
        Ok(())
    }

    fn purge(&mut self, first: u64) {
        while self.first < first && self.found.positions.pop_front().is_some() {
            self.first += 1;
        }
        if self.found.positions.is_empty() {
            self.first = self.first.max(first);
        }
        while self.found.tail.front().is_some_and(|entry| entry.log_id.index < first) {
            if let Some(old) = self.found.tail.pop_front() {
                self.tail_bytes -= crate::codec::entry_size(&old);
            }
        }
    }

    fn finish(self) -> Result<Recovered, WalError> {
        let mut found = self.found;
        let wanted = found.marks.first();
        if self.first > wanted {
            let cause = format!(
                "the file is missing, and the log lacks the entries from {wanted} to {}",
                self.first - 1
            );
            return Err(WalError::damaged(&self.dir.segment(self.missing), 0, cause));
        }
        if found.tail.is_empty()
            && let Some(position) = found.positions.back()
        {
            // A truncation removed all entries that were kept in memory.
            found.tail.push_back(read_entry(self.dir, *position)?);
        }
        found.last = found.tail.back().map(|entry| entry.log_id).or(found.marks.purged);
        found.marks.next = found.last.next_index();
        Ok(found)
    }
}

/// Reads an entry.
///
/// # Errors
/// Returns an error if the file cannot be read or does not contain the entry at this position.
pub fn read_entry(dir: &LogDir, position: Position) -> Result<Entry, WalError> {
    let path = dir.segment(position.sequence);
    let file = File::open(&path).map_err(failed("open", &path))?;
    let bytes = Bytes::from(read_at(&file, &path, position.offset, position.length as usize)?);
    match get(&bytes, position.nonce) {
        Ok((Record::Entry(entry), _)) => Ok(entry),
        _ => Err(WalError::damaged(&path, position.offset, "the entry is damaged")),
    }
}
