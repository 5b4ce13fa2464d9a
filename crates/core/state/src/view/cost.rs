//! Size of the state, and costs of commands in it.

use std::collections::BTreeSet;

use model::{KvCopy, KvVerb, TxnOp, TxnRead};

use super::View;
use crate::apply::kv::CopyScope;
use crate::size::{Ledger, of_key};
use crate::{Command, Cost, Excess, Quota, QuotaExceeded, TeamUse};

impl View {
    /// Returns the estimated memory of the state in bytes, to which the quota applies.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.tables.size()
    }

    /// Returns the use of each team that has data; none if teams have no shares.
    #[must_use]
    pub fn team_uses(&self, quota: Quota) -> Vec<TeamUse> {
        let teams = BTreeSet::from_iter(self.tables.ledgers().into_iter().flat_map(Ledger::teams));
        teams.iter().map_while(|team| quota.share(&self.tables, team)).collect()
    }

    /// Returns the maximum size of a snapshot that can replace this state. The snapshot of a full
    /// cluster includes what was written to its reserve.
    #[must_use]
    pub fn replacement_size_max(&self, quota: Quota) -> u64 {
        quota.bytes.saturating_add(2 * quota.reserve()).max(self.size())
    }

    /// Returns the part of [`Self::size`] that the tombstones of deleted keys take.
    #[must_use]
    pub fn tombstones_size(&self) -> u64 {
        self.tables.tombstones_size
    }

    /// Returns the cost of a command in this state, without trying it.
    ///
    /// # Errors
    /// Returns the first exceeded limit.
    pub fn cost(&self, command: &Command) -> Result<Cost, Excess> {
        Cost::of(&self.tables, command)
    }

    /// Like [`Self::cost`], for the operations of a transaction.
    ///
    /// # Errors
    /// Returns the first exceeded limit.
    pub fn txn_cost(&self, operations: &[TxnOp]) -> Result<Cost, Excess> {
        Cost::of_txn(&self.tables, operations)
    }

    /// Checks the work of a read-only transaction.
    ///
    /// # Errors
    /// Returns an error if its trees overlap too often.
    pub fn check_trees(&self, reads: &[TxnRead]) -> Result<(), Excess> {
        Cost::check_trees(&self.tables, reads.iter())
    }

    /// Returns the reason why a copy of keys would be rejected in this state, if any.
    #[must_use]
    pub fn copy_rejection(&self, copy: &KvCopy) -> Option<String> {
        CopyScope::of(copy).check(&self.tables).err().map(|rejection| rejection.to_string())
    }

    /// Checks that this state has space for keys from another datacenter. The limits for new names
    /// do not apply to them.
    ///
    /// # Errors
    /// Returns an error if the keys would grow the state beyond the quota.
    pub fn check_replicated(
        &self,
        operations: &[TxnOp],
        quota: Quota,
    ) -> Result<(), QuotaExceeded> {
        let mut size = self.size();
        for operation in operations {
            let TxnOp::Kv(change) = operation else { continue };
            if change.verb == KvVerb::Set {
                size += of_key(change.key.len(), change.value.0.len(), false);
            }
            size = size.saturating_sub(self.tables.kv.size_of(&change.key));
        }
        if size <= self.size().max(quota.bytes) {
            Ok(())
        } else {
            Err(QuotaExceeded::Cluster(quota.bytes))
        }
    }

    /// Checks that this state has space for a command.
    ///
    /// # Errors
    /// Returns an error if the command would grow the state beyond the quota.
    pub fn check_quota(&self, cost: &Cost, quota: Quota) -> Result<(), QuotaExceeded> {
        cost.check_quota(&self.tables, quota)
    }
}
