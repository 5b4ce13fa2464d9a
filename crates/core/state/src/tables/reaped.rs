//! Deletions whose tombstones have been removed, so that the index of a prefix does not fall back.
//!
//! A single index for all of them would do that too. But it would raise the index of each prefix
//! whenever the leader removes tombstones, and programs such as Spring Cloud Consul reload their
//! configuration for each new index.
//!
//! Where the record lacks the details, it assumes a deletion in a whole folder or among all keys.
//! It is the same on all servers, and part of their snapshots. Below [`Level::FENCING_OFFSET`], a
//! restart loses it, so all servers begin it again when they reach that level.
//!
//! [`Level::FENCING_OFFSET`]: crate::Level::FENCING_OFFSET

use crate::limits::REAPED_BYTES_MAX;
use crate::radix::{Branch, Tree};
use crate::size;
use crate::watch::Changes;

/// Record of removed tombstones, within [`REAPED_BYTES_MAX`].
#[derive(Clone, Default)]
pub(crate) struct Reaped {
    /// Index of the deletion by deleted key or prefix.
    pub(crate) keys: Tree<u64>,
    /// Index up to which any key may have been deleted, by top-level folder. The empty name stands
    /// for all keys.
    pub(crate) folders: Tree<u64>,
    bytes: u64,
}

/// Returns the top-level folder of a key with its slash, or the key itself if it is in no folder.
fn folder(key: &[u8]) -> &[u8] {
    key.split_inclusive(|byte| *byte == b'/').next().unwrap_or_default()
}

impl Reaped {
    /// Creates a record in which any key may have been deleted up to an index.
    pub(crate) fn up_to(index: u64) -> Self {
        let mut reaped = Self::default();
        if index > 0 {
            reaped.insert_folder(&[], index);
        }
        reaped
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Records a deletion. Its index must not be lower than the recorded ones.
    pub(crate) fn insert(&mut self, key: &[u8], index: u64) {
        // Queries watch the keys, which do not change here.
        if self.keys.insert(key, index, &mut Changes::ignored()).is_none() {
            self.bytes += size::of_tombstone(key.len());
        }
        if self.bytes > REAPED_BYTES_MAX {
            for (key, index) in std::mem::take(&mut self.keys).pairs() {
                self.insert_folder(folder(&key), *index);
            }
            self.bytes = self.folders.pairs().map(|(name, _)| size::of_tombstone(name.len())).sum();
            if self.bytes > REAPED_BYTES_MAX / 2 {
                *self = Self::up_to(index);
            }
        }
    }

    /// Records that any key in a top-level folder may have been deleted up to an index.
    pub(crate) fn insert_folder(&mut self, name: &[u8], index: u64) {
        if self.folders.get(name).is_none_or(|known| *known < index)
            && self.folders.insert(name, index, &mut Changes::ignored()).is_none()
        {
            self.bytes += size::of_tombstone(name.len());
        }
    }

    /// Returns an index that no recorded deletion under a prefix exceeds. `keys` decides about all
    /// keys that start with some bytes.
    pub(crate) fn index(&self, prefix: &[u8], keys: impl Fn(&[u8]) -> Branch) -> u64 {
        crate::reads::unrecorded(|| {
            let below = |tree: &Tree<u64>| match keys(prefix) {
                Branch::All => tree.max_stamp(prefix),
                _ => tree.max_stamp_among(prefix, &keys, |_| true),
            };
            below(&self.keys).max(below(&self.folders)).max(self.folders.max_stamp_above(prefix))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(reaped: &Reaped, prefix: &str) -> u64 {
        reaped.index(prefix.as_bytes(), |_| Branch::All)
    }

    /// Returns a record of `config/a/old`, which is followed by far more keys than fit.
    fn flooded(name: impl Fn(u64) -> String) -> Reaped {
        let mut reaped = Reaped::up_to(1);
        reaped.insert(b"config/a/old", 2);
        assert_eq!(["config/a/", "config/b/", "c"].map(|it| index(&reaped, it)), [2, 1, 2]);
        for number in 3..50_000 {
            reaped.insert(name(number).as_bytes(), number);
            assert!(reaped.bytes <= REAPED_BYTES_MAX);
            assert!(index(&reaped, "config/a/") >= 2);
        }
        assert!((3..50_000).all(|number| index(&reaped, &name(number)) >= number));
        reaped
    }

    #[test]
    fn many_deletions_in_one_folder_leave_the_indexes_of_other_folders() {
        let reaped = flooded(|number| format!("jobs/{number}"));
        assert_eq!(["config/a/", "other/"].map(|it| index(&reaped, it)), [2, 1]);
    }

    #[test]
    fn deletions_in_too_many_folders_raise_all_indexes() {
        let reaped = flooded(|number| format!("{number}/job"));
        assert!(index(&reaped, "other/") > 2);
    }
}
