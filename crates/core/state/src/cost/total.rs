//! Sum of the costs of a command, and its comparison with the limits.

use crate::limits::{
    Limit, NAME, PRIORITY_PART, RESERVED_WRITE_BYTES_MAX, STEPS, WRITTEN, WRITTEN_PER_STEP,
};
use crate::quota::Quota;
use crate::tables::Tables;

/// Limit that a request exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} exceeds the limit of {} {}: {}", limit.max, limit.unit, limit.fix)]
pub struct Excess {
    what: &'static str,
    limit: Limit,
}

impl Limit {
    /// Checks an amount. `what` is the subject of the error.
    ///
    /// # Errors
    /// Returns an error if the amount is above the limit.
    pub fn check(self, what: &'static str, amount: impl TryInto<u64>) -> Result<(), Excess> {
        match amount.try_into() {
            Ok(amount) if amount <= self.max => Ok(()),
            _ => Err(Excess { what, limit: self }),
        }
    }
}

/// Error of a write for which the state has no space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "state quota exceeded: this write would grow the data of the cluster beyond {0} bytes; delete data, or raise \
     limits.state_max_bytes and the memory of all servers"
)]
pub struct QuotaExceeded(pub(crate) u64);

/// Reason why a write may use the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Session,
    Lock,
    /// New holder of a key that was locked before and does not grow.
    Holder,
    /// Key with the flags of a semaphore, which needs no session.
    Semaphore,
    Maintenance,
    /// Intention that denies.
    Denial,
    Login,
    /// Change of an existing ACL object or peering.
    Permissions,
    /// New ACL object, such as the token with which an administrator deletes data.
    NewAclObject,
    /// New member of the cluster.
    Member,
}

/// Cost of a command that is within the fixed limits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// Size of all rows that are written.
    written: u64,
    /// Steps of all operations except the longest one, which cannot be divided.
    steps: u64,
    longest: u64,
    /// Steps that have no limit of their own, but that a client can repeat. They are those for the
    /// whole table, because a command ahead of this one can move the rows.
    pub(super) repeatable: u64,
    /// Bytes that are added to the state.
    growth: u64,
    /// Further bytes for which a command is not refused. Checks leave them out if there is no
    /// space.
    pub(super) optional: u64,
    /// Need that all of the growth has in common.
    need: Option<Need>,
}

impl Cost {
    /// Returns the most bytes that the command adds to the state.
    #[must_use]
    pub fn growth(&self) -> u64 {
        self.growth + self.optional
    }

    /// Returns the size of all rows that the command writes, in bytes.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns the steps for which the command can delay all later ones.
    #[must_use]
    pub fn delay(&self) -> u64 {
        self.steps + self.longest + self.repeatable + self.written / WRITTEN_PER_STEP
    }

    /// Adds a row of the size `new` that replaces one of the size `old`.
    pub(super) fn put(&mut self, new: u64, old: u64, need: Option<Need>) -> Result<(), Excess> {
        if new > old {
            self.need = need.filter(|_| self.growth == 0 || self.need == need);
            self.growth += new - old;
        }
        self.write(new)
    }

    /// Like [`Self::put`], with the limits for a row that grows.
    pub(super) fn put_object(
        &mut self,
        (name, limit): (&str, Limit),
        new: u64,
        old: u64,
        need: Option<Need>,
    ) -> Result<(), Excess> {
        if new > old {
            NAME.check("the name", name.len())?;
            limit.check("the object", new)?;
        }
        self.put(new, old, need)
    }

    /// Adds bytes that are written or compared.
    pub(super) fn write(&mut self, bytes: u64) -> Result<(), Excess> {
        self.written += bytes;
        WRITTEN.check("the data of this write", self.written)
    }

    /// Adds the steps of one operation.
    pub(super) fn work(&mut self, steps: u64) -> Result<(), Excess> {
        self.steps += steps.min(self.longest);
        self.longest = self.longest.max(steps);
        STEPS.check("the work for this write", self.steps)
    }

    /// Checks that the state has space for the command.
    pub(crate) fn check_quota(&self, tables: &Tables, quota: Quota) -> Result<(), QuotaExceeded> {
        let above = (tables.size() + self.growth).saturating_sub(quota.0);
        // Each need has separate space, which neither the others nor a lowered quota can take.
        let used = |need| match need {
            Need::Session => tables.sessions.size(),
            Need::Holder => tables.held_locks.size() + tables.lock_delays.size(),
            Need::Maintenance => tables.checks.essential_size(),
            Need::Denial => tables.config_entries.size(),
            Need::Lock | Need::Semaphore => {
                tables.kv.essential_size() + tables.held_locks.size() + tables.lock_delays.size()
            }
            Need::Login => tables.acl.tokens.essential_size(),
            Need::Member => tables.nodes.size() + tables.services.size() + tables.checks.size(),
            Need::Permissions | Need::NewAclObject => {
                tables.peerings.size() + tables.acl.size() - tables.acl.tokens.essential_size()
            }
        };
        let is_reserved = |need| {
            let kept = if matches!(need, Need::Semaphore | Need::NewAclObject) {
                quota.reserve() / PRIORITY_PART
            } else {
                0
            };
            self.growth <= RESERVED_WRITE_BYTES_MAX
                && above.min(used(need) + self.growth) <= quota.reserve() - kept
        };
        if self.growth == 0 || above == 0 || self.need.is_some_and(is_reserved) {
            Ok(())
        } else {
            Err(QuotaExceeded(quota.0))
        }
    }

    /// Returns whether existing checks must not grow. They can use half of the reserve.
    pub(crate) fn lacks_space_for_checks(&self, tables: &Tables, quota: Quota) -> bool {
        (tables.size() + self.growth()).saturating_sub(quota.0) > quota.reserve() / 2
    }
}
