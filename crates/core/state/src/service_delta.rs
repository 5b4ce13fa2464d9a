//! Deltas between two versions of an imported service, for peers and for the Raft log.

use model::{ExportVersion, ImportedService};
use serde::{Deserialize, Serialize};

/// Rows in which a service differs from an earlier version. A changed row is removed and added.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceDelta {
    /// Version to which the delta applies.
    pub base: ExportVersion,
    /// Service with its new version, and with only the added rows.
    pub added: ImportedService,
    /// Changes among the instances.
    pub instances: Positions,
    /// Changes among the mesh endpoints.
    pub mesh_instances: Positions,
}

/// Positions at which two lists differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Positions {
    /// Length of the old list. A receiver that has ignored some rows has another length.
    pub old_length: usize,
    /// Positions of the removed rows in the old list, ascending.
    pub removed: Vec<usize>,
    /// Positions of the added rows in the new list, ascending.
    pub added: Vec<usize>,
}

impl Positions {
    /// Returns the length of the new list.
    #[must_use]
    pub fn new_length(&self) -> usize {
        self.old_length.saturating_sub(self.removed.len()).saturating_add(self.added.len())
    }

    /// Returns whether the positions are valid for these numbers of old and added rows.
    pub(crate) fn fit(&self, old: usize, added: usize) -> bool {
        let ascend_below =
            |list: &[usize], end: usize| list.iter().chain([&end]).is_sorted_by(|a, b| a < b);
        (self.old_length, self.added.len()) == (old, added)
            && ascend_below(&self.removed, old)
            && ascend_below(&self.added, self.new_length())
    }

    /// Returns the new list. The positions must fit.
    pub(crate) fn apply<T: Clone>(&self, old: &[T], added: Vec<T>) -> Vec<T> {
        let mut removed = self.removed.iter().copied().peekable();
        let kept = old.iter().enumerate().filter(|(at, _)| removed.next_if_eq(at).is_none());
        let mut kept = kept.map(|(_, row)| row.clone());
        let mut new = Vec::with_capacity(old.len() + added.len());
        for (at, row) in self.added.iter().zip(added) {
            let missing = at.saturating_sub(new.len());
            new.extend(kept.by_ref().take(missing));
            new.push(row);
        }
        new.extend(kept);
        new
    }
}
