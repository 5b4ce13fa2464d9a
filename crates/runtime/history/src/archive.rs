//! The history file, a `redb` database: entries by ID, their IDs by topic, and a summary.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use model::Timestamp;
use model::history::{ChangeKind, EntryId, HistoryCaller, HistoryEntry, ObjectKind};
use redb::backends::InMemoryBackend;
use redb::{
    CompactionMode, Database, Durability, ReadOnlyTable, ReadableDatabase as _, ReadableTable,
    Table, TableDefinition,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::buffer::Position;
use crate::checked_file::CheckedFile;
use crate::gaps::{Gap, Gaps, Reason};
use crate::limits::{CACHE_BYTES, OBJECT_ENTRIES_MAX, REMOVALS_MAX};
use crate::topic::{Partition, Topic};

/// Result of an access to the file.
pub type Result<T> = std::result::Result<T, redb::Error>;

/// Index and sequence number of an entry.
type EntryKey = (u64, u32);
/// Topic, followed by the key of an entry.
type IndexKey = (u64, u64, u32);

const ENTRIES: TableDefinition<EntryKey, &[u8]> = TableDefinition::new("entries");
/// The value numbers the entries of an object, so their count is known without a scan.
const INDEX: TableDefinition<IndexKey, u32> = TableDefinition::new("index");
/// Key of the summary among the entries. No command has this index.
const SUMMARY: EntryKey = (u64::MAX, u32::MAX);
/// Size of a row in the index, in bytes.
const INDEX_ROW_BYTES: usize = 24;
/// Initial capacity for an encoded entry, in bytes. Most need no reallocation.
const ENCODED_USUAL: usize = 256;
/// Range of the IDs of all entries.
pub const ALL_IDS: RangeInclusive<EntryId> =
    EntryId { index: 0, sequence: 0 }..=EntryId { index: u64::MAX, sequence: 0 };

/// Data about the whole history. It is written in each transaction.
#[derive(Default, Serialize, Deserialize)]
pub struct Summary {
    pub position: Position,
    pub gaps: Gaps,
    /// Size of the entries with their rows in the index, by kind and partition, in bytes.
    sizes: BTreeMap<ObjectKind, BTreeMap<u8, u64>>,
}

impl Summary {
    fn size_of(&mut self, partition: Partition) -> &mut u64 {
        self.sizes.entry(partition.kind).or_default().entry(partition.number).or_default()
    }

    fn bytes(&self) -> u64 {
        self.sizes.values().flat_map(BTreeMap::values).sum()
    }

    /// Returns the largest partition of the largest kind.
    fn largest(&self) -> Option<Partition> {
        let (kind, sizes) = self.sizes.iter().max_by_key(|(_, it)| it.values().sum::<u64>())?;
        let (number, _) = sizes.iter().max_by_key(|(_, size)| **size)?;
        Some(Partition { kind: *kind, number: *number })
    }
}

/// Bounds of the stored entries.
#[derive(Clone, Copy)]
pub struct Retention {
    /// Time before which entries are removed.
    pub since: Timestamp,
    /// Maximum size of the entries with their rows in the index, in bytes.
    pub bytes: u64,
}

/// Open history file. After an error it must be dropped, because its summary may be wrong.
pub struct Archive {
    database: Database,
    pub summary: Summary,
}

impl Archive {
    /// Opens a file and verifies all of its pages. Without a file, the history stays in memory.
    pub fn open(file: Option<CheckedFile>) -> Result<Self> {
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
        let database = match file {
            Some(file) => builder.create_with_backend(file)?,
            None => builder.create_with_backend(InMemoryBackend::new())?,
        };
        let mut transaction = database.begin_write()?;
        transaction.set_durability(Durability::None)?;
        transaction.open_table(INDEX)?;
        let stored = transaction.open_table(ENTRIES)?.get(SUMMARY)?.map(|it| decode(it.value()));
        transaction.commit()?;
        Ok(Self { database, summary: stored.transpose()?.unwrap_or_default() })
    }

    /// Adds entries, removes those beyond the retention, and stores the summary.
    pub fn write(
        &mut self,
        mut entries: Vec<HistoryEntry>,
        retention: Retention,
        durability: Durability,
    ) -> Result<()> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(durability)?;
        // A history that is far too large, because its limit was lowered, shrinks in steps.
        let bytes_max = retention.bytes.max(self.summary.bytes());
        let mut writer = Writer {
            entries: transaction.open_table(ENTRIES)?,
            index: transaction.open_table(INDEX)?,
            summary: &mut self.summary,
        };
        entries.sort_unstable_by_key(|entry| entry.id);
        for entry in entries {
            writer.append(entry)?;
            while writer.evict(bytes_max)? {}
        }
        for _ in 0..REMOVALS_MAX {
            if !writer.expire(retention.since)? && !writer.evict(retention.bytes)? {
                break;
            }
        }
        writer.entries.insert(SUMMARY, encode(&*writer.summary)?.as_slice())?;
        drop(writer);
        Ok(transaction.commit()?)
    }

    /// Returns whether any entries are beyond the retention.
    pub fn exceeds(&self, retention: Retention) -> Result<bool> {
        let has_expired =
            oldest(&self.reader()?.entries)?.is_some_and(|it| it.time < retention.since);
        Ok(has_expired || self.summary.bytes() > retention.bytes)
    }

    /// Returns the free pages to the file system.
    pub fn compact(&mut self) -> Result<()> {
        self.database.compact(CompactionMode::Balanced)?;
        Ok(())
    }

    /// Returns a reader of the current contents.
    pub fn reader(&self) -> Result<Reader> {
        let transaction = self.database.begin_read()?;
        Ok(Reader {
            entries: transaction.open_table(ENTRIES)?,
            index: transaction.open_table(INDEX)?,
        })
    }
}

/// Sorted IDs of entries.
pub type Ids<'a> = Box<dyn DoubleEndedIterator<Item = Result<EntryId>> + 'a>;

/// Tables in a read transaction.
pub struct Reader {
    entries: ReadOnlyTable<EntryKey, &'static [u8]>,
    index: ReadOnlyTable<IndexKey, u32>,
}

impl Reader {
    /// Returns an entry, which must exist.
    pub fn entry(&self, id: EntryId) -> Result<HistoryEntry> {
        load(&self.entries, id)
    }

    /// Returns the IDs of all entries within a part of [`ALL_IDS`].
    pub fn all(&self, range: &RangeInclusive<EntryId>) -> Result<Ids<'_>> {
        let rows = self.entries.range(key_of(*range.start())..=key_of(*range.end()))?;
        Ok(Box::new(rows.map(|row| {
            let (index, sequence) = row?.0.value();
            Ok(EntryId { index, sequence })
        })))
    }

    /// Returns the IDs of a topic within a range.
    pub fn topic(&self, topic: Topic, range: &RangeInclusive<EntryId>) -> Result<Ids<'_>> {
        Ok(Box::new(rows(&self.index, topic, range.clone())?.map(|row| Ok(row?.0))))
    }
}

/// Tables in a write transaction.
struct Writer<'a> {
    entries: Table<'a, EntryKey, &'static [u8]>,
    index: Table<'a, IndexKey, u32>,
    summary: &'a mut Summary,
}

impl Writer<'_> {
    /// Adds an entry. If its object has too many, the oldest one is counted as omitted.
    fn append(&mut self, entry: HistoryEntry) -> Result<()> {
        let topics = Topic::all_of(&entry);
        let object = topics[0];
        let number = match rows(&self.index, object, ALL_IDS)?.next_back().transpose()? {
            // The file was opened late, during a replay of the log.
            Some((last, _)) if last >= entry.id => return Ok(()),
            Some((_, number)) => number.wrapping_add(1),
            None => 0,
        };
        for topic in &topics {
            self.index.insert(index_key(*topic, entry.id), number)?;
        }
        *self.summary.size_of(Partition::of(&entry)) += (topics.len() * INDEX_ROW_BYTES) as u64;
        self.put(entry)?;
        if number < OBJECT_ENTRIES_MAX {
            return Ok(());
        }
        let oldest = rows(&self.index, object, ALL_IDS)?.take(2).collect::<Result<Vec<_>>>()?;
        if let [(first, first_number), (second, _)] = oldest[..]
            && number.wrapping_sub(first_number) >= OBJECT_ENTRIES_MAX
        {
            let mut successor = load(&self.entries, second)?;
            successor.omitted += self.remove(first)?.omitted + 1;
            self.put(successor)?;
        }
        Ok(())
    }

    /// Stores or replaces an entry, without changing the index.
    fn put(&mut self, entry: HistoryEntry) -> Result<()> {
        let size = self.summary.size_of(Partition::of(&entry));
        let key = key_of(entry.id);
        let bytes = encode(&Stored::from(entry))?;
        let replaced = self.entries.insert(key, bytes.as_slice())?.map_or(0, |it| it.value().len());
        *size = (*size + bytes.len() as u64).saturating_sub(replaced as u64);
        Ok(())
    }

    fn remove(&mut self, id: EntryId) -> Result<HistoryEntry> {
        let removed = self.entries.remove(key_of(id))?.ok_or_else(missing)?;
        let entry = decode::<Stored>(removed.value())?.into_entry(id);
        let topics = Topic::all_of(&entry);
        for topic in &topics {
            self.index.remove(index_key(*topic, id))?;
        }
        let size = self.summary.size_of(Partition::of(&entry));
        *size =
            size.saturating_sub((removed.value().len() + topics.len() * INDEX_ROW_BYTES) as u64);
        Ok(entry)
    }

    /// Removes the oldest entry if it precedes a time. Returns whether it did.
    fn expire(&mut self, since: Timestamp) -> Result<bool> {
        let Some(entry) = oldest(&self.entries)?.filter(|entry| entry.time < since) else {
            return Ok(false);
        };
        self.remove(entry.id)?;
        self.summary.gaps.expire(since);
        Ok(true)
    }

    /// Removes the oldest entry of the largest partition if all exceed a size. Returns whether it did.
    fn evict(&mut self, bytes_max: u64) -> Result<bool> {
        if self.summary.bytes() <= bytes_max {
            return Ok(false);
        }
        let partition = self.summary.largest().ok_or_else(missing)?;
        let first = rows(&self.index, Topic::partition(partition), ALL_IDS)?.next();
        let entry = self.remove(first.ok_or_else(missing)??.0)?;
        self.summary
            .gaps
            .add(Gap::new(Timestamp(0), entry.time, Reason::Evicted).within(partition));
        Ok(true)
    }
}

fn key_of(id: EntryId) -> EntryKey {
    (id.index, id.sequence)
}

fn index_key(topic: Topic, id: EntryId) -> IndexKey {
    (topic.0, id.index, id.sequence)
}

/// Returns the IDs of a topic, each with its number among the entries of its object.
fn rows(
    index: &impl ReadableTable<IndexKey, u32>,
    topic: Topic,
    range: RangeInclusive<EntryId>,
) -> Result<impl DoubleEndedIterator<Item = Result<(EntryId, u32)>>> {
    let (start, end) = range.into_inner();
    Ok(index.range(index_key(topic, start)..=index_key(topic, end))?.map(|row| {
        let (key, number) = row?;
        let (_, index, sequence) = key.value();
        Ok((EntryId { index, sequence }, number.value()))
    }))
}

fn load(
    entries: &impl ReadableTable<EntryKey, &'static [u8]>,
    id: EntryId,
) -> Result<HistoryEntry> {
    let bytes = entries.get(key_of(id))?.ok_or_else(missing)?;
    Ok(decode::<Stored>(bytes.value())?.into_entry(id))
}

fn oldest(entries: &impl ReadableTable<EntryKey, &'static [u8]>) -> Result<Option<HistoryEntry>> {
    let key = entries.first()?.map(|(key, _)| key.value()).filter(|key| *key != SUMMARY);
    key.map(|(index, sequence)| load(entries, EntryId { index, sequence })).transpose()
}

fn missing() -> redb::Error {
    redb::Error::Corrupted("an entry is missing".to_owned())
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(ENCODED_USUAL);
    rmp_serde::encode::write(&mut bytes, value).map_err(std::io::Error::other)?;
    Ok(bytes)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    rmp_serde::from_slice(bytes).map_err(|error| redb::Error::Corrupted(error.to_string()))
}

/// Entry in the file. It is encoded as a list, which has half the size of a map, so new fields must
/// come last and have a default.
#[derive(Serialize, Deserialize)]
struct Stored {
    time: Timestamp,
    kind: ObjectKind,
    change: ChangeKind,
    omitted: u64,
    texts: [String; 8],
    /// Verified and reported accessor ID; addresses of the caller and of the agent.
    caller: Option<([String; 2], [Option<IpAddr>; 2])>,
}

impl From<HistoryEntry> for Stored {
    fn from(it: HistoryEntry) -> Self {
        Self {
            time: it.time,
            kind: it.kind,
            change: it.change,
            omitted: it.omitted,
            texts: [
                it.name,
                it.node,
                it.service,
                it.service_id,
                it.status,
                it.previous_status,
                it.detail,
                it.cause,
            ],
            caller: it
                .caller
                .map(|it| ([it.accessor_id, it.reported_accessor_id], [it.address, it.agent])),
        }
    }
}

impl Stored {
    fn into_entry(self, id: EntryId) -> HistoryEntry {
        let Self { time, kind, change, omitted, texts, caller } = self;
        let [name, node, service, service_id, status, previous_status, detail, cause] = texts;
        let caller =
            caller.map(|([accessor_id, reported_accessor_id], [address, agent])| HistoryCaller {
                accessor_id,
                reported_accessor_id,
                description: String::new(),
                address,
                agent,
            });
        HistoryEntry {
            id,
            time,
            kind,
            name,
            change,
            node,
            service,
            service_id,
            status,
            previous_status,
            detail,
            cause,
            caller,
            omitted,
        }
    }
}
