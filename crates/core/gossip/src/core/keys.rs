//! Key operations requested by members through queries: install, use, remove and list. A change is
//! applied and acknowledged after the caller has stored it, so that a restart never undoes it.

use super::pending::KeyChange;
use super::{GossipCore, Output};
use crate::keyring::{KeyError, Keyring};
use crate::limits::{KEY_CHANGES_MAX, QUERY_RESPONSE_BYTES_MAX};
use crate::time::Time;
use crate::wire::serf::{Query, QueryResponse, SerfMessage};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Change of the keys that is not stored yet.
pub(super) struct PendingKeyChange {
    query: Query,
    verb: String,
    key: Vec<u8>,
}

impl PendingKeyChange {
    fn apply(&self, ring: &mut Keyring) -> Result<(), KeyError> {
        match self.verb.as_str() {
            "install-key" => ring.install(&self.key),
            "use-key" => ring.make_primary(&self.key),
            _ => ring.remove(&self.key),
        }
    }
}

/// Hides the key, which is a secret.
impl std::fmt::Debug for PendingKeyChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.verb)
    }
}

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
        let pending = PendingKeyChange { query: query.clone(), verb: verb.to_owned(), key };
        if let Err(error) = pending.apply(&mut encryption.keyring.fork()) {
            return self.answer(query, 0, outcome(Some(&error.to_string())));
        }
        if self.key_changes.len() >= KEY_CHANGES_MAX {
            return self.answer(
                query,
                0,
                outcome(Some("too many changes of keys at once; try again")),
            );
        }
        self.next_key_change += 1;
        let change = KeyChange(self.next_key_change);
        self.key_changes.insert(change, pending);
        self.out.push(Output::StoreKeys { change });
    }

    /// Returns the keys to store for [`Output::StoreKeys`]: the current ones, with the change
    /// unless another change has made it invalid since.
    pub fn keys_after(&mut self, change: KeyChange) -> Vec<Vec<u8>> {
        let changed = self.encryption.as_mut().and_then(|encryption| {
            let mut ring = encryption.keyring.fork();
            self.key_changes.get(&change)?.apply(&mut ring).ok()?;
            Some(ring.keys())
        });
        changed.unwrap_or_else(|| self.keys())
    }

    /// Reports the result of storing the keys for [`Output::StoreKeys`], and applies the change if
    /// they are stored.
    pub fn keys_stored(&mut self, now: Time, change: KeyChange, result: Result<(), String>) {
        self.now = now;
        let Some((pending, encryption)) =
            self.key_changes.remove(&change).zip(self.encryption.as_mut())
        else {
            return;
        };
        let result = result
            .and_then(|()| pending.apply(&mut encryption.keyring).map_err(|it| it.to_string()));
        if result.is_ok() {
            let (verb, requester) = (pending.verb.as_str(), pending.query.source.as_str());
            tracing::info!(verb, requester, "the gossip keyring was changed");
        }
        self.answer(&pending.query, 0, outcome(result.err().as_deref()));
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
