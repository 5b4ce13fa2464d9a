//! Intentions and config entries. Timestamps of intentions are bytes, and the API returns them as text.

use std::io;
use std::sync::Arc;

use model::{Intention, Json};

use super::value::{Reader, Value, invalid};
use super::{EntryReader, RecordHandling};
use crate::tables::Draft;

pub(super) fn intention(draft: &mut Draft, record: &Value) -> io::Result<()> {
    let mut intention: Intention = record.parse_with_bytes(&["CreatedAt", "UpdatedAt"])?;
    let time = |name| record.get(name).time().unwrap_or_default().to_rfc3339();
    intention.created_at = time("CreatedAt");
    intention.updated_at = time("UpdatedAt");
    draft.insert_intention(&intention);
    Ok(())
}

/// Converts a config entry. The record is a byte string with two values: the kind, and a map whose `Entry` is either a
/// map or, for some kinds, a byte string that contains one.
pub(super) fn config_entry(draft: &mut Draft, record: &Value, read_entry: EntryReader) -> io::Result<RecordHandling> {
    let mut reader = Reader::new(record.bytes());
    let _kind = reader.value()?;
    let request = reader.value()?;
    let fields = match request.get("Entry") {
        Value::Bytes(bytes) => Reader::new(&**bytes).value()?,
        fields => fields.clone(),
    };
    let Json::Object(mut json) = fields.json() else { return Err(invalid("a config entry is not a map")) };
    json.retain(|_, value| !value.is_null());
    let mut entry = read_entry(&json.into()).map_err(invalid)?;
    entry.create_index = fields.get("CreateIndex").number();
    entry.modify_index = fields.get("ModifyIndex").number();
    draft.insert_config_entry(Arc::new(entry));
    Ok(RecordHandling::Taken)
}
