//! Memory that callers share, of which each can take half.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::ceiling::{Ceiling, Party, Usage};
use crate::limits::{POOL_LANES, POOL_WAIT};

/// Bytes for each permit.
const UNIT: usize = 1024;

/// Lane of the caller `None`. No other caller has it, because anybody can fill it.
const ANONYMOUS_LANE: usize = 0;

/// Shared memory. A caller is the account of a token or the ID of a peering; all others are `None`.
/// An item that is larger than a caller's half counts as that half.
#[derive(Debug)]
pub struct Pool {
    all: Semaphore,
    /// Halves of the callers, by their hashes.
    lanes: Vec<Semaphore>,
    /// Memory that each of them can take even if the rest is full; empty if there is none.
    reserves: Vec<Semaphore>,
    half: u32,
    free_bytes: usize,
    hasher: RandomState,
    /// Each waiting caller has a receiver.
    waiting: watch::Sender<()>,
    ceiling: Arc<Ceiling>,
    /// Kind of all callers except `None`.
    callers: Party,
}

/// Part of a [`Pool`], released when dropped.
#[derive(Debug, Default)]
pub struct Share<'a>(Option<Box<Held<'a>>>);

/// Permits of a caller's half and of the whole pool, or only of its reserve.
type Permits<'a> = (SemaphorePermit<'a>, Option<SemaphorePermit<'a>>);

#[derive(Debug)]
struct Held<'a> {
    pool: &'a Pool,
    lane: usize,
    permits: Permits<'a>,
    earlier: Share<'a>,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.pool.ceiling.release(self.pool.party(self.lane), self.permits.0.num_permits() * UNIT);
    }
}

impl Share<'_> {
    /// Returns whether the item was too small to count.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Takes more memory for the same caller without waiting. An empty share stays empty.
    ///
    /// # Errors
    /// See [`Pool::try_take`].
    pub fn grow(&mut self, bytes: usize) -> Result<(), Exhausted> {
        let Some(&Held { pool, lane, .. }) = self.0.as_deref() else { return Ok(()) };
        let Some(units) = pool.units(bytes) else { return Ok(()) };
        let mut held = pool.try_acquire(lane, units)?;
        held.earlier = std::mem::take(self);
        self.0 = Some(held);
        Ok(())
    }
}

impl Share<'static> {
    /// Returns bytes that keep this share until they are dropped.
    #[must_use]
    pub fn attach(self, bytes: Bytes) -> Bytes {
        struct Charged(Bytes, #[expect(dead_code, reason = "it is only dropped")] Share<'static>);
        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        if self.is_empty() { bytes } else { Bytes::from_owner(Charged(bytes, self)) }
    }

    /// Keeps this share until the current task waits or ends. It then covers all that the callers
    /// do with a result in one go, and none of them can hold it while waiting for another one.
    pub fn keep_until_task_waits(self) {
        struct Holder(#[expect(dead_code, reason = "it is only dropped")] Share<'static>);
        impl Wake for Holder {
            fn wake(self: Arc<Self>) {}
        }
        if !self.is_empty() {
            // Tokio keeps the waker of a task that yields until the thread is between two tasks.
            let waker = Waker::from(Arc::new(Holder(self)));
            let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker));
        }
    }
}

/// Error for a budget without room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many requests or large responses are in progress: try again, or add memory")]
pub struct Exhausted;

impl Pool {
    /// Creates a pool in which items up to `free_bytes` do not count.
    pub(crate) fn new(bytes: usize, free_bytes: usize) -> Self {
        let half = u32::try_from(bytes / UNIT / 2).unwrap_or(u32::MAX);
        let lanes = (0..POOL_LANES).map(|_| Semaphore::new(half as usize)).collect();
        let all = Semaphore::new(2 * half as usize);
        Self {
            all,
            lanes,
            reserves: Vec::new(),
            half,
            free_bytes,
            hasher: RandomState::new(),
            waiting: watch::Sender::new(()),
            ceiling: Ceiling::unlimited(),
            callers: Party::Token,
        }
    }

    /// Shares a ceiling with other budgets. Nobody may wait for such a pool.
    pub(crate) fn below(self, ceiling: &Arc<Ceiling>) -> Self {
        Self { ceiling: Arc::clone(ceiling), ..self }
    }

    /// Declares that the callers are addresses, which cannot take the memory for tokens.
    pub(crate) fn for_addresses(self) -> Self {
        Self { callers: Party::Unknown, ..self }
    }

    fn party(&self, lane: usize) -> Party {
        if lane == ANONYMOUS_LANE { Party::Unknown } else { self.callers }
    }

    /// Creates a pool of slots instead of memory. An item of one byte takes one slot.
    #[must_use]
    pub fn of_slots(count: usize) -> Self {
        Self::new(count * UNIT, 0)
    }

    /// Creates a pool in which all items count, and in which a few callers cannot lock out the others:
    /// their reserves add up to another half of `bytes`. Nobody may wait for it.
    pub(crate) fn with_reserves(bytes: usize) -> Self {
        let reserves = (0..POOL_LANES).map(|_| Semaphore::new(bytes / UNIT / 2 / POOL_LANES));
        Self { reserves: reserves.collect(), ..Self::new(bytes, 0) }
    }

    /// Returns the most that one item counts as, in bytes.
    #[must_use]
    pub fn share_bytes_max(&self) -> usize {
        self.half as usize * UNIT
    }

    /// Returns the permits for an item; `None` if it does not count.
    fn units(&self, bytes: usize) -> Option<u32> {
        (bytes > self.free_bytes).then(|| bytes.div_ceil(UNIT).min(self.half as usize) as u32)
    }

    /// Returns the lane of a caller and the permits for an item; `None` if it does not count.
    fn demand<K: Hash>(
        &self,
        bytes: usize,
        caller: impl FnOnce() -> Option<K>,
    ) -> Option<(usize, u32)> {
        let lane = |known: K| 1 + self.hasher.hash_one(known) as usize % (POOL_LANES - 1);
        self.units(bytes).map(|units| (caller().map_or(ANONYMOUS_LANE, lane), units))
    }

    /// Takes memory without waiting.
    ///
    /// # Errors
    /// Returns an error if the pool or the caller's half has no room.
    pub fn try_take<K: Hash>(
        &self,
        bytes: usize,
        caller: impl FnOnce() -> Option<K>,
    ) -> Result<Share<'_>, Exhausted> {
        let Some((lane, units)) = self.demand(bytes, caller) else { return Ok(Share(None)) };
        self.try_acquire(lane, units).map(|held| Share(Some(held)))
    }

    fn try_acquire(&self, lane: usize, units: u32) -> Result<Box<Held<'_>>, Exhausted> {
        let usage = |permits: &Semaphore, max| Usage {
            held: max - permits.available_permits() * UNIT,
            max,
        };
        let (own, half) = (&self.lanes[lane], self.share_bytes_max());
        let mut all = usage(&self.all, 2 * half);
        if lane != ANONYMOUS_LANE {
            // Callers without a token can reach the ceiling, and must not also use up the light use.
            all.held = all.held.saturating_sub(usage(&self.lanes[ANONYMOUS_LANE], half).held);
        }
        let room = self.ceiling.room(self.party(lane), usage(own, half), all);
        let own = own.try_acquire_many(units).ok().filter(|_| units as usize * UNIT <= room);
        let both = own.and_then(|own| Some((own, Some(self.all.try_acquire_many(units).ok()?))));
        let reserved = || Some((self.reserves.get(lane)?.try_acquire_many(units).ok()?, None));
        both.or_else(reserved).map(|permits| self.hold(lane, permits)).ok_or(Exhausted)
    }

    fn hold<'a>(&'a self, lane: usize, permits: Permits<'a>) -> Box<Held<'a>> {
        self.ceiling.add(self.party(lane), permits.0.num_permits() * UNIT);
        Box::new(Held { pool: self, lane, permits, earlier: Share(None) })
    }

    /// Waits for memory, in the order of arrival.
    ///
    /// # Errors
    /// Returns an error after [`POOL_WAIT`].
    pub async fn take<K: Hash>(
        &self,
        bytes: usize,
        caller: impl FnOnce() -> Option<K>,
    ) -> Result<Share<'_>, Exhausted> {
        let Some(demand) = self.demand(bytes, caller) else { return Ok(Share(None)) };
        Box::pin(tokio::time::timeout(POOL_WAIT, self.acquire(demand))).await.map_err(|_| Exhausted)
    }

    /// Like [`Self::take`] without a timeout, for a pool whose holders make room when it
    /// [is wanted](Self::is_wanted).
    pub async fn wait_for<K: Hash>(
        &self,
        bytes: usize,
        caller: impl FnOnce() -> Option<K>,
    ) -> Share<'_> {
        let Some(demand) = self.demand(bytes, caller) else { return Share(None) };
        self.acquire(demand).await
    }

    /// Returns whether any caller holds a part of the pool, other than its reserve.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.all.available_permits() < 2 * self.half as usize
    }

    /// Returns whether any caller waits for memory.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.waiting.receiver_count() > 0
    }

    async fn acquire(&self, (lane, units): (usize, u32)) -> Share<'_> {
        let _waiting = self.waiting.subscribe();
        // The semaphores are never closed.
        let own = self.lanes[lane].acquire_many(units).await.ok();
        let shared = self.all.acquire_many(units).await.ok();
        Share(own.map(|own| self.hold(lane, (own, shared))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_leaves_room_for_others_and_small_items_always_fit() {
        let pool = Pool::new(100 * UNIT, UNIT);
        let first = pool.try_take(usize::MAX, || Some(0)).expect("an unused pool");
        assert!(pool.try_take(2 * UNIT, || Some(0)).is_err());
        let others: Vec<_> =
            (1..100).flat_map(|it| pool.try_take(10 * UNIT, || Some(it))).collect();
        assert_eq!(others.len(), 5);
        assert!(pool.try_take(UNIT, || Some(0)).is_ok());
        drop(first);
        assert!(pool.try_take(2 * UNIT, || Some(0)).is_ok());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_share_can_last_until_its_task_waits() {
        let pool: &Pool = Box::leak(Box::new(Pool::new(100 * UNIT, 0)));
        let task = tokio::spawn(async {
            pool.try_take(usize::MAX, || Some(0)).expect("an unused pool").keep_until_task_waits();
            assert!(pool.is_in_use());
            pool.take(usize::MAX, || Some(0)).await.is_ok()
        });
        assert!(task.await.expect("no panic"));
    }

    #[test]
    fn no_token_shares_the_half_of_anonymous_callers() {
        let pool = Pool::new(100 * UNIT, 0);
        let _held = pool.try_take(usize::MAX, || None::<u8>).expect("an unused pool");
        assert!((0..5000).all(|caller| pool.try_take(1, || Some(caller)).is_ok()));
    }

    #[test]
    fn a_share_grows_within_the_half_of_its_caller() {
        let pool = Pool::new(100 * UNIT, 0);
        let mut share = pool.try_take(20 * UNIT, || Some(0)).expect("an unused pool");
        assert_eq!([20, 20, 10].map(|units| share.grow(units * UNIT).is_ok()), [true, false, true]);
        assert!(pool.try_take(1, || Some(0)).is_err());
        drop(share);
        assert!(pool.try_take(50 * UNIT, || Some(0)).is_ok());
    }

    #[test]
    fn a_few_callers_cannot_take_the_reserves_of_the_others() {
        let pool = Pool::with_reserves(4 * POOL_LANES * UNIT);
        let flood = |caller| {
            std::iter::from_fn(|| pool.try_take(1, || Some(caller)).ok()).collect::<Vec<_>>()
        };
        let held: Vec<_> = (0..8).flat_map(flood).collect();
        assert!(held.len() <= 4 * POOL_LANES + 8 * 2);
        assert!((8..108).any(|caller| pool.try_take(1, || Some(caller)).is_ok()));
    }
}
