//! Reading of files from earlier versions, which have one row for each entry.

use std::net::IpAddr;

use model::Timestamp;
use model::history::{ChangeKind, EntryId, HistoryCaller, HistoryEntry, ObjectKind};
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition, TableError};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::archive::Summary;
use crate::blame::excuse_agent;
use crate::record::Encoded;
use crate::tables::{EntryKey, Result, decode, id_of, key_of};

/// Entries by their IDs.
pub const ENTRIES: TableDefinition<EntryKey, &[u8]> = TableDefinition::new("entries");
/// IDs of the entries by topic.
pub const INDEX: TableDefinition<(u64, u64, u32), u32> = TableDefinition::new("index");
/// Key of the summary among the entries.
const SUMMARY: EntryKey = (u64::MAX, u32::MAX);
/// Number of entries that are read at once.
const BATCH_ENTRIES: usize = 500;

/// Returns the summary; `None` unless an earlier version has written the file.
pub fn summary(database: &Database) -> Result<Option<Summary>> {
    let entries = match database.begin_read()?.open_table(ENTRIES) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        entries => entries?,
    };
    let Some(row) = entries.get(SUMMARY)? else { return Ok(None) };
    let (position, gaps, IgnoredAny) = decode(row.value())?;
    Ok(Some(Summary { position, gaps }))
}

/// Returns the next entries after a position; none at the end.
pub fn entries_after(database: &Database, after: EntryId) -> Result<Vec<Encoded>> {
    let entries = database.begin_read()?.open_table(ENTRIES)?;
    let start = EntryId { sequence: after.sequence + 1, ..after };
    let rows = entries.range(key_of(start)..SUMMARY)?.take(BATCH_ENTRIES);
    rows.map(|row| {
        let (key, value) = row?;
        Ok(Encoded::from(&decode::<Stored>(value.value())?.into_entry(id_of(key.value()))))
    })
    .collect()
}

/// Entry in the file.
#[derive(Deserialize)]
struct Stored {
    time: Timestamp,
    kind: ObjectKind,
    change: ChangeKind,
    omitted: u64,
    texts: [String; 8],
    /// Verified and reported accessor ID; addresses of the caller and of the agent.
    caller: Option<([String; 2], [Option<IpAddr>; 2])>,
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
        let mut entry = HistoryEntry {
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
            ..HistoryEntry::default()
        };
        excuse_agent(&mut entry);
        entry
    }
}
