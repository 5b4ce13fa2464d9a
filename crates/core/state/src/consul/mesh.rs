//! Intentions and config entries. Timestamps of intentions are bytes, and the API returns them as
//! text.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use model::{Intention, Json, VirtualIps};

use super::convert::to_json;
use super::format::{self, Type};
use super::record::{EntryReader, RecordHandling, refuse_tenancy};
use super::value::{Reader, Value, invalid};
use crate::tables::Draft;

pub(super) fn intention(draft: &mut Draft, record: &Value) -> io::Result<()> {
    let mut intention: Intention = record.parse_with_bytes(&["CreatedAt", "UpdatedAt"])?;
    let time = |name| record.get(name).time().unwrap_or_default().to_rfc3339();
    intention.created_at = time("CreatedAt");
    intention.updated_at = time("UpdatedAt");
    draft.insert_intention(&intention);
    Ok(())
}

/// Converts the virtual addresses of a service. `IP` is the offset in 240.0.0.0/4, with 4 or 16
/// bytes.
pub(super) fn virtual_address(draft: &mut Draft, record: &Value) -> io::Result<RecordHandling> {
    let service = record.get("Service");
    if !service.get("Peer").bytes().is_empty() {
        return Ok(RecordHandling::LeftOutAs("ServiceVirtualIP (imported from a peer)"));
    }
    // Before version 1.13, the name is not nested.
    let names = [service.get("ServiceName").get("Name"), service.get("Name")];
    let name = names.into_iter().map(Value::text).find(|name| !name.is_empty());
    let (Some(name), Some(offset)) = (name, record.get("IP").bytes().last_chunk()) else {
        return Err(invalid("a virtual address has no service or no address"));
    };
    let allocated = Some(Ipv4Addr::from(0xF000_0000 | u32::from_be_bytes(*offset)));
    let manual = record.get("ManualIPs").parse::<Option<_>>()?.unwrap_or_default();
    draft.insert_virtual_ips(VirtualIps { service: name.as_str().into(), allocated, manual });
    Ok(RecordHandling::Taken)
}

/// Converts a config entry. The record is a byte string with two values: the kind, and a map whose
/// `Entry` is either a map or, for some kinds, a byte string that contains one. Decoding may use
/// `memory` bytes.
pub(super) fn config_entry(
    draft: &mut Draft,
    record: &Value,
    read_entry: EntryReader,
    memory: u64,
) -> io::Result<RecordHandling> {
    let mut reader = Reader::new(record.bytes(), memory);
    let kind = reader.value()?.text();
    if kind == "bound-api-gateway" {
        // Consul derives it from the gateway and its routes.
        return Ok(RecordHandling::LeftOutAs("ConfigEntry (bound-api-gateway)"));
    }
    let request = reader.value()?;
    let fields = match request.get("Entry") {
        Value::Bytes(bytes) => Reader::new(&**bytes, reader.memory).value()?,
        fields => fields.clone(),
    };
    refuse_tenancy(&fields)?;
    let format = kind.parse().ok().and_then(format::of_entry).unwrap_or(Type::Any);
    let Json::Object(mut json) = to_json(&fields, format) else {
        return Err(invalid("a config entry is not a map"));
    };
    json.retain(|_, value| !value.is_null());
    // Some kinds do not store their kind.
    json.insert("Kind".to_owned(), kind.as_str().into());
    let named =
        |cause| invalid(format!("config entry {kind} {:?}: {cause}", fields.get("Name").text()));
    let mut entry = read_entry(&json.into()).map_err(named)?;
    entry.create_index = fields.get("CreateIndex").number();
    entry.modify_index = fields.get("ModifyIndex").number();
    draft.insert_config_entry(Arc::new(entry));
    Ok(RecordHandling::Taken)
}
