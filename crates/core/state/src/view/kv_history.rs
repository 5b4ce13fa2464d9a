//! Queries of the key history.

use std::sync::Arc;

use model::{Key, KvEntry, KvVersion};

use super::View;
use crate::tables::HistoricValue;

/// Reason why a past state is not available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// The key history is disabled.
    #[error("No history of keys is kept: set limits.kv_history_versions on the servers")]
    Off,
    /// The requested state was removed or never stored.
    #[error("The history does not reach back to index {index}: it begins at {oldest}")]
    Forgotten {
        /// Requested index.
        index: u64,
        /// Oldest known index.
        oldest: u64,
    },
    /// The requested index does not exist yet.
    #[error("Index {index} does not exist yet: the latest one is {newest}")]
    Future {
        /// Requested index.
        index: u64,
        /// Latest index.
        newest: u64,
    },
}

impl View {
    /// Returns all known versions of a key, newest first, starting with the current one.
    ///
    /// # Errors
    /// Returns an error if the key history is disabled.
    pub fn kv_history(&self, key: &Key) -> Result<Vec<KvVersion>, HistoryError> {
        if !self.tables.history.limits.is_on() {
            return Err(HistoryError::Off);
        }
        let now = self.tables.kv.get(key).map(|entry| KvVersion {
            index: entry.modify_index,
            until: 0,
            time: entry.modify_time,
            entry: Some(Arc::clone(entry)),
        });
        let past =
            self.tables.key_history.get(key).map(|history| history.versions.iter().rev().cloned());
        Ok(now.into_iter().chain(past.into_iter().flatten()).collect())
    }

    /// Returns the entry of a key as of an index, if it existed.
    ///
    /// # Errors
    /// Returns an error if this state is not available.
    pub fn kv_at(&self, key: &Key, index: u64) -> Result<Option<Arc<KvEntry>>, HistoryError> {
        self.check_index(index)?;
        match self.tables.key_at(key, index) {
            HistoricValue::Entry(entry) => Ok(Some(Arc::clone(entry))),
            HistoricValue::Absent => Ok(None),
            HistoricValue::UnknownBefore(oldest) => Err(HistoryError::Forgotten { index, oldest }),
        }
    }

    /// Returns the wanted entries under a prefix as of an index, in key order.
    ///
    /// # Errors
    /// Returns an error if some of them are not available.
    pub fn kv_under_at(
        &self,
        prefix: &Key,
        index: u64,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> Result<Vec<Arc<KvEntry>>, HistoryError> {
        self.check_index(index)?;
        self.tables
            .keys_at(prefix, index, is_wanted)
            .map_err(|oldest| HistoryError::Forgotten { index, oldest })
    }

    /// Returns the limits of the key history.
    #[must_use]
    pub fn kv_history_limits(&self) -> model::KvHistoryLimits {
        self.tables.history.limits
    }

    fn check_index(&self, index: u64) -> Result<(), HistoryError> {
        if !self.tables.history.limits.is_on() {
            return Err(HistoryError::Off);
        }
        match self.tables.index {
            newest if index > newest => Err(HistoryError::Future { index, newest }),
            _ => Ok(()),
        }
    }
}
