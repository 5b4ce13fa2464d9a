//! Import of the state of a Consul 1.8 server from the `state.bin` file of its snapshot archive, for migrations to
//! Concord.
//!
//! The format was determined from archives of Consul servers. It consists of a MessagePack map with `LastIndex`,
//! followed by records until the end of the file. Each record has a type byte and a MessagePack value. To import
//! another table, add a function for its type here. Unsupported records are skipped and counted.

mod acl;
mod catalog;
mod connect_ca;
mod coordinate;
mod kv;
mod mesh;
mod query;
mod session;
mod value;

use std::io::Read;
use std::sync::Arc;

use model::{ConfigEntry, Json};

use self::connect_ca::ConnectCaParts;
use self::value::{Reader, Value};
use crate::inventory::{Inventory, SnapshotError};
use crate::tables::Draft;

/// Handling of a record.
enum RecordHandling {
    Taken,
    LeftOut,
}

/// Converts the fields of a config entry, with durations in nanoseconds and all empty fields, to the stored format. The
/// caller provides this function, because this crate does not know the fields of config entries.
pub type EntryReader = fn(&Json) -> Result<ConfigEntry, String>;

/// Reads a snapshot into new tables.
pub(crate) fn read(
    input: impl Read,
    inventory: &mut Inventory,
    read_entry: EntryReader,
) -> Result<Draft, SnapshotError> {
    let mut reader = Reader::new(input);
    let header = reader.value().map_err(|_| SnapshotError::NotASnapshot)?;
    if !matches!(header.get("LastIndex"), Value::Uint(_)) {
        return Err(SnapshotError::NotASnapshot);
    }
    let mut draft = Draft::default();
    draft.tables.index = header.get("LastIndex").number();
    let mut authority = ConnectCaParts::default();
    let mut number = 0;
    reader.restart();
    while let Some(kind) = reader.next_byte()? {
        let foreign = |source| SnapshotError::Foreign { number, kind, source };
        let record = reader.value().map_err(foreign)?;
        let fate = match kind {
            13..=15 => authority.take(kind, &record).map_err(foreign)?,
            22 => mesh::config_entry(&mut draft, &record, read_entry).map_err(foreign)?,
            _ => read_record(&mut draft, kind, &record).map_err(foreign)?,
        };
        inventory.note(name(kind), reader.count, matches!(fate, RecordHandling::LeftOut));
        reader.restart();
        number += 1;
    }
    authority.insert_into(&mut draft);
    draft.sort_tombstones();
    draft.add_missing_virtual_addresses();
    Ok(draft)
}

fn read_record(draft: &mut Draft, kind: u8, record: &Value) -> std::io::Result<RecordHandling> {
    match kind {
        0 => catalog::register(draft, record)?,
        2 => kv::entry(draft, record),
        3 => session::session(draft, record)?,
        5 => kv::tombstone(draft, record),
        6 => coordinate::batch(draft, record)?,
        7 => query::query(draft, record)?,
        9 => draft.tables.autopilot = Some(Arc::new(record.parse()?)),
        12 => mesh::intention(draft, record)?,
        16 => kv::index(draft, record),
        17 => return acl::token(draft, record),
        19 => acl::policy(draft, record)?,
        23 => acl::role(draft, record)?,
        25 => acl::binding_rule(draft, record)?,
        27 => acl::auth_method(draft, record)?,
        // Incomplete chunked writes of Consul's Raft log. Consul discards them as well.
        29 => {}
        _ => return Ok(RecordHandling::LeftOut),
    }
    Ok(RecordHandling::Taken)
}

/// Returns Consul's name of a record type.
fn name(kind: u8) -> &'static str {
    match kind {
        0 => "Register",
        2 => "KVS",
        3 => "Session",
        4 => "ACL (legacy)",
        5 => "Tombstone",
        6 => "CoordinateBatchUpdate",
        7 => "PreparedQuery",
        9 => "Autopilot",
        11 => "ACLBootstrap",
        12 => "Intention",
        13 => "ConnectCA",
        14 => "ConnectCAProviderState",
        15 => "ConnectCAConfig",
        16 => "Index",
        17 => "ACLToken",
        19 => "ACLPolicy",
        22 => "ConfigEntry",
        23 => "ACLRole",
        25 => "ACLBindingRule",
        27 => "ACLAuthMethod",
        29 => "ChunkingState",
        30 => "FederationState",
        31 => "SystemMetadata",
        _ => "Unknown",
    }
}
