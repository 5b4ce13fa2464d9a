//! In-memory copies of the clusters' Secrets, used to restore deleted ones.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::data::Data;

/// Maximum number of copies; a cluster has up to six. When it is reached, all copies are discarded
/// and the next reconciliations store them again.
const COPIES_MAX: usize = 60_000;

/// Copies by the UID of the cluster and the name of the Secret.
#[derive(Debug, Default)]
pub struct SecretCopies(Mutex<HashMap<(String, String), Data>>);

impl SecretCopies {
    /// Stores the content of a Secret.
    pub fn put(&self, cluster: &str, name: &str, data: &Data) {
        let mut copies = self.0.lock();
        let location = (cluster.to_owned(), name.to_owned());
        if copies.get(&location) == Some(data) {
            return;
        }
        if copies.len() >= COPIES_MAX {
            copies.clear();
        }
        copies.insert(location, data.clone());
    }

    /// Returns the last known content of a Secret.
    pub fn get(&self, cluster: &str, name: &str) -> Option<Data> {
        let copies = self.0.lock();
        copies.get(&(cluster.to_owned(), name.to_owned())).cloned()
    }
}
