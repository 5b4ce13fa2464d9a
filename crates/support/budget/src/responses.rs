//! Responses that their clients have not read yet.
//!
//! Responses that share their bytes count once. Bytes that a connection has got are pinned until it
//! drops them. A [`Lease`] only hands out copies of small chunks, so its bytes can be taken back from
//! a client that does not read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::ceiling::{Ceiling, Party, Usage};
use crate::limits::{LEASE_CHUNK_BYTES, LEASE_SIZE_FACTOR, LEASE_TIME, MESSAGE_FREE_BYTES};
use crate::pool::Exhausted;

/// Length and address of shared bytes.
type Key = (usize, usize);

/// Budget for unsent responses.
pub struct Responses {
    bytes_max: usize,
    ledger: Arc<Mutex<Ledger>>,
}

struct Ledger {
    ceiling: Arc<Ceiling>,
    entries: BTreeMap<Key, Entry>,
    used: usize,
    pinned: usize,
    next_id: u64,
}

struct Entry {
    /// Distinguishes the entry from an earlier one at the same address.
    id: u64,
    bytes: Bytes,
    holders: usize,
    since: Instant,
    /// Number of the holders that have pinned the bytes.
    pins: usize,
}

/// Response that counts until it is dropped.
pub enum Unsent {
    /// All bytes.
    Whole(Bytes),
    /// Bytes that can be taken back.
    Leased(Lease),
}

/// Access to a response until its memory is needed for others.
pub struct Lease {
    ledger: Arc<Mutex<Ledger>>,
    key: Key,
    id: u64,
    sent: usize,
    pins: bool,
}

struct Pinned {
    bytes: Bytes,
    _lease: Lease,
}

impl AsRef<[u8]> for Pinned {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Responses {
    pub(crate) fn new(bytes_max: usize, ceiling: Arc<Ceiling>) -> Self {
        let ledger = Ledger { ceiling, entries: BTreeMap::new(), used: 0, pinned: 0, next_id: 0 };
        Self { bytes_max, ledger: Arc::new(Mutex::new(ledger)) }
    }

    /// Returns the maximum size of one response, in bytes.
    #[must_use]
    pub fn single_bytes_max(&self) -> usize {
        self.bytes_max / 2
    }

    /// Counts a response for a client that may never read it. Such clients can pin a quarter of the
    /// budget, which saves the copies.
    ///
    /// # Errors
    /// Returns an error if the budget has no room.
    pub fn hold(&self, bytes: Bytes) -> Result<Unsent, Exhausted> {
        self.admit(bytes, self.bytes_max / 4, true)
    }

    /// Counts bytes that are dropped within a timeout. They can pin seven eighths of the budget.
    ///
    /// # Errors
    /// Returns an error if the budget has no room.
    pub fn pin(&self, bytes: Bytes) -> Result<Bytes, Exhausted> {
        match self.admit(bytes, self.bytes_max / 8 * 7, false)? {
            Unsent::Whole(bytes) => Ok(bytes),
            Unsent::Leased(_) => Err(Exhausted),
        }
    }

    fn admit(&self, bytes: Bytes, pinned_max: usize, may_lease: bool) -> Result<Unsent, Exhausted> {
        let (length, key) = (bytes.len(), (bytes.len(), bytes.as_ptr().addr()));
        if length <= MESSAGE_FREE_BYTES {
            return Ok(Unsent::Whole(bytes));
        }
        // Evicted bytes are freed after the lock is released.
        let mut evicted = Vec::new();
        let mut ledger = self.ledger.lock();
        let known = ledger.entries.get(&key).map(|entry| entry.pins > 0);
        let added = if known == Some(true) { 0 } else { length };
        let pins = ledger.pinned + added <= pinned_max;
        if !pins && !may_lease {
            return Err(Exhausted);
        }
        if known.is_none() {
            // The caller is not known here. Pinned responses cannot be displaced, so others can
            // always use a little beyond those that clients may pin.
            let all = Usage { held: ledger.used, max: self.bytes_max };
            let rest = Usage { held: all.held - ledger.pinned.min(all.max / 4), ..all };
            let room = ledger.ceiling.room(Party::Unknown, rest, all).min(all.max - all.held);
            let missing = length.saturating_sub(room);
            for victim in ledger.victims(missing, length)? {
                evicted.extend(ledger.remove(victim));
            }
            ledger.used += length;
            ledger.ceiling.add(Party::Unknown, length);
            ledger.next_id += 1;
        }
        ledger.pinned += if pins { added } else { 0 };
        let id = ledger.next_id;
        let entry = ledger.entries.entry(key).or_insert_with(|| Entry {
            id,
            bytes: bytes.clone(),
            holders: 0,
            since: Instant::now(),
            pins: 0,
        });
        entry.holders += 1;
        entry.pins += usize::from(pins);
        let lease = Lease { ledger: Arc::clone(&self.ledger), key, id: entry.id, sent: 0, pins };
        Ok(if pins {
            Unsent::Whole(Bytes::from_owner(Pinned { bytes, _lease: lease }))
        } else {
            Unsent::Leased(lease)
        })
    }
}

impl Ledger {
    /// Selects entries that free `missing` bytes for a response: old or much larger ones.
    fn victims(&self, mut missing: usize, length: usize) -> Result<Vec<Key>, Exhausted> {
        let mut candidates = self.entries.iter().rev().filter(|((size, _), entry)| {
            entry.pins == 0
                && (size / LEASE_SIZE_FACTOR >= length || entry.since.elapsed() >= LEASE_TIME)
        });
        let mut victims = Vec::new();
        while missing > 0 {
            let (key, _) = candidates.next().ok_or(Exhausted)?;
            missing = missing.saturating_sub(key.0);
            victims.push(*key);
        }
        Ok(victims)
    }

    fn remove(&mut self, key: Key) -> Option<Entry> {
        let entry = self.entries.remove(&key)?;
        self.used -= key.0;
        self.ceiling.release(Party::Unknown, key.0);
        Some(entry)
    }
}

impl Lease {
    /// Returns the number of bytes that are not sent yet.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.key.0 - self.sent
    }

    /// Returns a copy of the next bytes.
    ///
    /// # Errors
    /// Returns an error if the response was taken back.
    pub fn next_chunk(&mut self) -> Result<Bytes, Exhausted> {
        let range = self.sent..self.sent + self.remaining().min(LEASE_CHUNK_BYTES);
        let chunk = match self.ledger.lock().entries.get(&self.key) {
            Some(entry) if entry.id == self.id => entry.bytes.slice(range),
            _ => return Err(Exhausted),
        };
        self.sent += chunk.len();
        Ok(Bytes::copy_from_slice(&chunk))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let _freed_without_the_lock = {
            let ledger = &mut *self.ledger.lock();
            let Some(entry) = ledger.entries.get_mut(&self.key).filter(|it| it.id == self.id)
            else {
                return;
            };
            entry.holders -= 1;
            entry.pins -= usize::from(self.pins);
            if self.pins && entry.pins == 0 {
                ledger.pinned -= self.key.0;
            }
            (entry.holders == 0).then(|| ledger.remove(self.key))
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn megabytes(count: usize) -> Bytes {
        vec![7; count << 20].into()
    }

    #[test]
    fn shared_bytes_count_once_and_until_their_last_use() {
        let (budget, bytes) = (Responses::new(8 << 20, Ceiling::unlimited()), megabytes(4));
        let mut held: Vec<_> = (0..100).map(|_| budget.pin(bytes.clone()).expect("room")).collect();
        held.truncate(1);
        assert!(budget.pin(megabytes(4)).is_err());
        held.clear();
        assert!(budget.pin(megabytes(7)).is_ok());
    }

    #[test]
    fn a_small_response_displaces_one_large_one() {
        let budget = Responses::new(8 << 20, Ceiling::unlimited());
        let leases = [(); 2].map(|()| match budget.hold(megabytes(4)) {
            Ok(Unsent::Leased(lease)) => lease,
            _ => panic!("no lease"),
        });
        assert!(budget.hold(megabytes(1)).is_ok());
        let left = leases.into_iter().flat_map(|mut lease| lease.next_chunk());
        assert_eq!(left.count(), 1);
        assert_eq!(budget.ledger.lock().used, 0);
    }
}
