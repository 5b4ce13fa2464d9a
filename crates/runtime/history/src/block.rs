//! Blocks of consecutive records. The head of a block lets a query skip it without reading it.

use std::collections::BTreeSet;

use model::Timestamp;
use model::history::EntryId;

use crate::limits::{BLOCK_BYTES_MAX, FILE_PAGE_BYTES, ROW_OVERHEAD_BYTES};
use crate::record::Record;
use crate::topic::Topic;

/// Description of the records in a block.
#[derive(Clone)]
pub struct Head {
    /// ID of the first record, which is the key of the block.
    pub first: EntryId,
    /// Earliest time.
    pub from: Timestamp,
    /// Latest time.
    pub until: Timestamp,
    /// Size of the records, in bytes.
    pub bytes: usize,
    /// Topics of the records, sorted and without duplicates.
    pub topics: Vec<Topic>,
}

impl Head {
    /// Returns whether a record may belong to one of these topics.
    pub fn has_any(&self, topics: &BTreeSet<Topic>) -> bool {
        if topics.len() < self.topics.len() {
            topics.iter().any(|topic| self.topics.binary_search(topic).is_ok())
        } else {
            self.topics.iter().any(|topic| topics.contains(topic))
        }
    }

    /// Returns the space of the block and its head in the file, whose pages grow in powers of two.
    pub fn file_bytes(&self) -> u64 {
        let page = (self.bytes + ROW_OVERHEAD_BYTES).next_power_of_two().max(FILE_PAGE_BYTES);
        (page + size_of_val(self.topics.as_slice())) as u64
    }
}

/// At least one record, in the order of their IDs.
pub struct Block {
    pub head: Head,
    pub bytes: Vec<u8>,
}

impl Block {
    /// Returns a block of one record.
    pub fn new(record: &Record<'_>) -> Self {
        let Record { id, time, .. } = *record;
        let head = Head { first: id, from: time, until: time, bytes: 0, topics: Vec::new() };
        let mut block = Self { head, bytes: Vec::with_capacity(BLOCK_BYTES_MAX) };
        block.push(record);
        block
    }

    /// Returns whether further records of this size fit.
    pub fn has_space(&self, bytes: usize) -> bool {
        self.bytes.len() + bytes <= BLOCK_BYTES_MAX
    }

    /// Appends a record.
    pub fn push(&mut self, record: &Record<'_>) {
        self.extend(record.bytes, record.time, record.time);
        Topic::visit_all(record, |topic| self.add_topic(topic));
    }

    /// Appends the records of the next block.
    pub fn join(&mut self, Self { head, bytes }: Self) {
        self.extend(&bytes, head.from, head.until);
        head.topics.into_iter().for_each(|topic| self.add_topic(topic));
    }

    fn extend(&mut self, bytes: &[u8], from: Timestamp, until: Timestamp) {
        self.bytes.extend_from_slice(bytes);
        self.head.bytes = self.bytes.len();
        self.head.from = self.head.from.min(from);
        self.head.until = self.head.until.max(until);
    }

    fn add_topic(&mut self, topic: Topic) {
        if let Err(position) = self.head.topics.binary_search(&topic) {
            self.head.topics.insert(position, topic);
        }
    }
}
