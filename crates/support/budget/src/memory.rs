//! Memory that is held for callers, by address and in total.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::ceiling::{Ceiling, Party, Usage};

/// Limits on the bytes that callers can hold. A charge succeeds while both limits are not yet
/// reached, so a single large item always fits into an unused budget.
#[derive(Debug)]
pub struct MemoryBudget {
    per_address_max: usize,
    total_max: usize,
    used: Mutex<Used>,
    ceiling: Arc<Ceiling>,
}

#[derive(Debug, Default)]
struct Used {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// Bytes of one caller, released when dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<MemoryBudget>,
    address: Option<IpAddr>,
    bytes: usize,
}

impl MemoryBudget {
    /// Creates a budget with limits in bytes.
    #[must_use]
    pub fn new(per_address_max: usize, total_max: usize) -> Arc<Self> {
        Self::below(&Ceiling::unlimited(), per_address_max, total_max)
    }

    /// Creates a budget that shares a ceiling with others.
    pub(crate) fn below(
        ceiling: &Arc<Ceiling>,
        per_address_max: usize,
        total_max: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            per_address_max,
            total_max,
            used: Mutex::default(),
            ceiling: Arc::clone(ceiling),
        })
    }

    /// Returns a charge regardless of the limits. The caller must free as much before it uses it.
    #[must_use]
    pub fn overdraw(self: &Arc<Self>, bytes: usize) -> Charge {
        self.used.lock().total += bytes;
        self.ceiling.add(Party::Unknown, bytes);
        Charge { budget: Arc::clone(self), address: None, bytes }
    }

    /// Returns an empty charge. Without an address, only the total limit applies to it.
    #[must_use]
    pub fn open(self: &Arc<Self>, address: Option<IpAddr>) -> Charge {
        Charge { budget: Arc::clone(self), address, bytes: 0 }
    }
}

impl Charge {
    /// Adds bytes. Returns false, and adds nothing, if a limit is reached.
    #[must_use]
    pub fn add(&mut self, bytes: usize) -> bool {
        let mut used = self.budget.used.lock();
        let of_address =
            self.address.and_then(|address| used.by_address.get(&address)).copied().unwrap_or(0);
        let own = Usage { held: of_address, max: self.budget.per_address_max };
        let all = Usage { held: used.total, max: self.budget.total_max };
        if all.held >= all.max
            || own.held >= own.max
            || bytes > self.budget.ceiling.room(Party::Unknown, own, all)
        {
            return false;
        }
        self.budget.ceiling.add(Party::Unknown, bytes);
        used.total += bytes;
        if let Some(address) = self.address {
            used.by_address.insert(address, of_address + bytes);
        }
        self.bytes += bytes;
        true
    }

    /// Returns all bytes to the budget.
    pub fn release(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if bytes == 0 {
            return;
        }
        let mut used = self.budget.used.lock();
        used.total -= bytes;
        self.budget.ceiling.release(Party::Unknown, bytes);
        if let Some(Entry::Occupied(mut entry)) =
            self.address.map(|address| used.by_address.entry(address))
        {
            *entry.get_mut() -= bytes;
            if *entry.get() == 0 {
                entry.remove();
            }
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_cannot_use_the_share_of_others() {
        let budget = MemoryBudget::new(100, 250);
        let [mut one, mut two, mut three] =
            [1, 2, 3].map(|last| budget.open(Some([10, 0, 0, last].into())));
        assert!(one.add(150) && !one.add(1), "one item may exceed the limit");
        assert!(two.add(100) && !three.add(1) && !budget.open(None).add(1));
        drop(one);
        assert!(three.add(1));
        drop((two, three));
        let used = budget.used.lock();
        assert_eq!((used.total, used.by_address.len()), (0, 0));
    }
}
