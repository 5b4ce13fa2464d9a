//! Nodes, services and checks. Each record contains the node, and optionally a service or a check.

use std::io;
use std::sync::Arc;

use model::Node;

use super::value::{Value, invalid};
use crate::tables::Draft;

pub(super) fn register(draft: &mut Draft, record: &Value) -> io::Result<()> {
    let node = record.get("Node").text();
    let service = record.get("Service");
    let check = record.get("Check");
    if draft.tables.node(&node).is_none() {
        draft.insert_node(Arc::new(Node {
            id: record.get("ID").text().into(),
            node: node.as_str().into(),
            address: record.get("Address").text(),
            datacenter: record.get("Datacenter").text(),
            tagged_addresses: record.get("TaggedAddresses").parse()?,
            meta: record.get("NodeMeta").parse()?,
            locality: record.get("Locality").parse()?,
            peer_name: String::new(),
            create_index: record.get("CreateIndex").number(),
            modify_index: record.get("ModifyIndex").number(),
        }));
    }
    if !service.is_nil() {
        draft.insert_service(&node, Arc::new(read(service)?));
    }
    if !check.is_nil() {
        draft.insert_check_joined(&Arc::new(read(check)?));
    }
    Ok(())
}

/// Decodes a service or check, in which Go writes `nil` for empty lists at any depth.
fn read<T: serde::de::DeserializeOwned>(record: &Value) -> io::Result<T> {
    lenient::decode(&(&record.json()).into(), &lenient::ignore)
        .map_err(|error| invalid(error.to_string()))
}
