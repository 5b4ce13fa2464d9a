//! Key operations requested by members through queries: install, use, remove and list. A change is
//! acknowledged after the caller has stored it, so that it survives a restart.

use super::pending::KeyChange;
use super::{GossipCore, Output};
use crate::limits::{KEY_CHANGES_MAX, QUERY_RESPONSE_BYTES_MAX};
use crate::time::Time;
use crate::wire::serf::{Query, QueryResponse, SerfMessage};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

impl GossipCore {
    /// Handles `install-key`, `use-key`, `remove-key` and `list-keys`.
    pub(super) fn on_key_query(&mut self, verb: &str, query: &Query) {
        if verb == "list-keys" {
            let payload = self.list_keys(query);
            return self.answer(query, 0, payload);
        }
        let Some(encryption) = &mut self.encryption else {
            return self.answer(
                query,
                0,
                outcome(Some("No keyring to modify (encryption not enabled)")),
            );
        };
        let key = match SerfMessage::decode(&query.payload) {
            Ok(SerfMessage::KeyRequest { key }) => key,
            _ => return self.answer(query, 0, outcome(Some("the key request is unreadable"))),
        };
        let ring = &mut encryption.keyring;
        let changed = match verb {
            "install-key" => ring.install(&key),
            "use-key" => ring.make_primary(&key),
            _ => ring.remove(&key),
        };
        if let Err(error) = changed {
            return self.answer(query, 0, outcome(Some(&error.to_string())));
        }
        tracing::info!(verb, requester = query.source, "the gossip keyring was changed");
        if self.key_changes.len() >= KEY_CHANGES_MAX {
            return self.answer(
                query,
                0,
                outcome(Some("too many changes of keys at once; try again")),
            );
        }
        self.next_key_change += 1;
        let change = KeyChange(self.next_key_change);
        self.key_changes.insert(change, query.clone());
        self.out.push(Output::StoreKeys { change });
    }

    /// Reports the result of storing the keys for [`Output::StoreKeys`].
    pub fn keys_stored(&mut self, now: Time, change: KeyChange, result: Result<(), String>) {
        self.now = now;
        if let Some(query) = self.key_changes.remove(&change) {
            self.answer(&query, 0, outcome(result.err().as_deref()));
        }
    }

    /// Returns the encryption keys of this node, primary key first. Empty if encryption is
    /// disabled.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.encryption.as_ref().map(|encryption| encryption.keyring.keys()).unwrap_or_default()
    }

    /// Returns all keys, or as many as fit into one packet.
    fn list_keys(&self, query: &Query) -> Vec<u8> {
        let Some(encryption) = &self.encryption else {
            return outcome(Some("Keyring is empty (encryption not enabled)"));
        };
        let all: Vec<String> =
            encryption.keyring.keys().iter().map(|key| STANDARD.encode(key)).collect();
        let primary = all.first().cloned().unwrap_or_default();
        for count in (0..=all.len()).rev() {
            let message = if count == all.len() {
                String::new()
            } else {
                format!("Truncated key list response, showing first {count} of {} keys", all.len())
            };
            let keys = all[..count].to_vec();
            let payload =
                SerfMessage::KeyResponse { result: true, message, keys, primary: primary.clone() }
                    .encode();
            let response = SerfMessage::QueryResponse(QueryResponse {
                ltime: query.ltime,
                id: query.id,
                from: self.name.to_string(),
                flags: 0,
                payload: payload.clone(),
            });
            if response.encode().len() <= QUERY_RESPONSE_BYTES_MAX {
                return payload;
            }
        }
        outcome(Some("the name of this node is too long to list its keys"))
    }
}

/// Encodes a success, or a failure with its reason.
fn outcome(error: Option<&str>) -> Vec<u8> {
    SerfMessage::KeyResponse {
        result: error.is_none(),
        message: error.unwrap_or_default().to_owned(),
        keys: Vec::new(),
        primary: String::new(),
    }
    .encode()
}
