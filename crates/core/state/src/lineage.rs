//! Earlier states that a cluster has known, as its own or through a restore.
//!
//! An index alone does not identify a state. A new cluster restores a snapshot with index 100 and
//! counts on to 300, while the old cluster has saved another snapshot at 200. That snapshot has the
//! same data ID and a lower index, but the new cluster has never seen its registrations. Each
//! restore therefore starts a branch, and an index only counts within its branch.

use model::DataId;
use serde::{Deserialize, Serialize};

use crate::tables::Tables;

/// Maximum number of earlier branches. A restore from a forgotten branch removes nothing.
const BRANCHES_MAX: usize = 256;

/// Branch of a state, and the earlier branches. Archives contain it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// ID of the restore that has started the current branch; 0 for the first branch.
    branch: u64,
    /// Last known states of earlier branches, the most recent first.
    known: Vec<Position>,
}

/// State at one index of a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    data: DataId,
    branch: u64,
    index: u64,
}

impl Position {
    fn is_on_branch_of(&self, other: &Self) -> bool {
        (self.data, self.branch) == (other.data, other.branch)
    }
}

impl Tables {
    fn position(&self, data: DataId) -> Position {
        Position { data, branch: self.lineage.branch, index: self.index }
    }

    /// Returns the position of this state for each data ID, and then the earlier ones.
    fn positions(&self) -> impl Iterator<Item = Position> {
        let current = self.data_ids.values().map(|data| self.position(*data));
        current.chain(self.lineage.known.iter().copied())
    }

    /// Returns whether this state has followed from the state that `earlier` has of a datacenter.
    pub(crate) fn descends_from(&self, earlier: &Self, datacenter: &str) -> bool {
        earlier.data_ids.get(datacenter).is_some_and(|data| {
            let wanted = earlier.position(*data);
            self.positions().any(|it| it.is_on_branch_of(&wanted) && it.index >= wanted.index)
        })
    }

    /// Like [`Self::descends_from`], for the datacenter of the nodes of `earlier`. Its other data IDs
    /// are those of the sources of its replication.
    pub(crate) fn descends_from_any(&self, earlier: &Self) -> bool {
        let node = earlier.nodes.iter().find(|it| !it.datacenter.is_empty());
        node.is_some_and(|it| self.descends_from(earlier, &it.datacenter))
    }

    /// Returns whether a restore or a migration has raised the index or the fencing tokens.
    pub(crate) fn has_skipped(&self) -> bool {
        self.restored.offset > 0 || self.fencing_offset > 0
    }

    /// Returns whether this cluster is certain to have saved `snapshot` itself. It also descends from
    /// the snapshots of others that it has restored, but such a restore has raised its fencing tokens.
    pub(crate) fn has_written(&self, snapshot: &Self) -> bool {
        (!self.has_skipped() || self.lineage.branch == snapshot.lineage.branch)
            && self.descends_from_any(snapshot)
    }

    /// Returns whether the index `new` of this state was written after the index `old` of
    /// `snapshot`. A write since the last restore can have the lower index if the snapshot is from
    /// another branch. The fencing tokens show its order, because they carry the clock.
    pub(crate) fn is_later_version(&self, new: u64, snapshot: &Self, old: u64) -> bool {
        new > old
            || (new >= self.restored.index
                && self.fencing_token_at(new) > snapshot.fencing_token_at(snapshot.index))
    }

    /// Returns the lineage after this state is replaced by `snapshot` in the restore `id`.
    pub(crate) fn lineage_after(&self, snapshot: &Self, id: u64) -> Lineage {
        let mut known: Vec<Position> = Vec::new();
        for position in self.positions().take(BRANCHES_MAX / 2).chain(snapshot.positions()) {
            match known.iter().position(|it| it.is_on_branch_of(&position)) {
                Some(at) => known[at].index = known[at].index.max(position.index),
                None if known.len() < BRANCHES_MAX => known.push(position),
                None => break,
            }
        }
        Lineage { branch: id, known }
    }
}

impl crate::View {
    /// Returns whether the version of an object with the `ModifyIndex` `new` is later than its
    /// version `old` in `snapshot`.
    #[must_use]
    pub fn is_later_version(&self, new: u64, snapshot: &Self, old: u64) -> bool {
        self.tables.is_later_version(new, &snapshot.tables, old)
    }
}
