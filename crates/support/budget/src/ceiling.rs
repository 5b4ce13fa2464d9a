//! Limit for the sum of the budgets whose memory a caller can keep for as long as it likes.
//!
//! Each of these budgets is large enough for a cluster that mostly has its kind of load, so together
//! they exceed the memory.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use crate::limits::{CEILING_RESERVE_PART, CEILING_TOKENS_PART, LIGHT_USE_PART};

/// Function that returns the memory of a server's state, in bytes.
pub(crate) type StateSize = Box<dyn Fn() -> usize + Send + Sync>;

/// Memory that several budgets share with the state. Concurrent callers can exceed it by one item
/// for each thread.
pub(crate) struct Ceiling {
    bytes_max: usize,
    held: AtomicUsize,
    /// Part of `held` that belongs to [`Party::Token`].
    held_by_tokens: AtomicUsize,
    pub reserves_for_tokens: AtomicBool,
    pub state_size: OnceLock<StateSize>,
}

/// Kind of caller for which memory is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Party {
    /// A caller with a valid token.
    Token,
    /// A caller without one, or one whose token the budget does not know.
    Unknown,
}

/// Bytes that a caller or a budget holds, and its own limit.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub held: usize,
    pub max: usize,
}

impl Usage {
    /// Returns the bytes that can be added until the use is no longer light.
    fn light_room(self) -> usize {
        (self.max / LIGHT_USE_PART).saturating_sub(self.held)
    }
}

impl Ceiling {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            held: AtomicUsize::new(0),
            held_by_tokens: AtomicUsize::new(0),
            reserves_for_tokens: AtomicBool::new(false),
            state_size: OnceLock::new(),
        })
    }

    /// Returns a ceiling that is never reached.
    pub fn unlimited() -> Arc<Self> {
        Self::new(usize::MAX)
    }

    /// Returns the bytes that a caller can add to a budget. The last part below the ceiling is for
    /// callers that hold little, and a budget that holds little is not affected by the others.
    /// What tokens leave of their own part counts as held.
    pub fn room(&self, party: Party, caller: Usage, budget: Usage) -> usize {
        // A quota that is too large for the memory must not stop all requests.
        let state = self.state_size.get().map_or(0, |size| size()).min(self.bytes_max / 2);
        let shared = self.bytes_max - state;
        let kept = self.kept_for_tokens(shared);
        let free = (shared - kept).saturating_sub(self.held.load(Ordering::Relaxed));
        let for_anybody = free.saturating_sub(shared / CEILING_RESERVE_PART);
        let own = if party == Party::Token { kept } else { 0 };
        (own + for_anybody.max(free.min(caller.light_room()))).max(budget.light_room())
    }

    /// Returns the unused bytes of the part that only tokens can take.
    fn kept_for_tokens(&self, shared: usize) -> usize {
        if !self.reserves_for_tokens.load(Ordering::Relaxed) {
            return 0;
        }
        (shared / CEILING_TOKENS_PART).saturating_sub(self.held_by_tokens.load(Ordering::Relaxed))
    }

    pub fn add(&self, party: Party, bytes: usize) {
        self.held.fetch_add(bytes, Ordering::Relaxed);
        if party == Party::Token {
            self.held_by_tokens.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    pub fn release(&self, party: Party, bytes: usize) {
        self.held.fetch_sub(bytes, Ordering::Relaxed);
        if party == Party::Token {
            self.held_by_tokens.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl std::fmt::Debug for Ceiling {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:?} of {} bytes", self.held, self.bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use crate::Transit;

    const MEMORY: usize = 512 << 20;
    const ITEM: usize = 32 << 10;

    /// Fills all budgets. Returns the bytes that they have admitted, and what holds these.
    fn flood(transit: &Transit, callers: u8) -> (usize, impl Sized) {
        let respond = || transit.responses.pin(vec![0; ITEM].into()).ok();
        let (mut shares, mut charges, mut count) = (Vec::new(), Vec::new(), 0);
        for caller in 0..callers {
            for pool in [&transit.waiting, &transit.received, &transit.running] {
                shares.extend(from_fn(|| pool.try_take(ITEM, || Some(caller)).ok()));
            }
            for budget in [&transit.heads, &transit.unverified] {
                let mut charge = budget.open(Some([10, 0, 0, caller].into()));
                count += from_fn(|| charge.add(ITEM).then_some(())).count();
                charges.push(charge);
            }
        }
        let responses = Vec::from_iter(from_fn(respond));
        ((count + shares.len() + responses.len()) * ITEM, (shares, charges, responses))
    }

    fn with_state(bytes: usize) -> Transit {
        let transit = Transit::new(MEMORY as u64);
        transit.count_state(move || bytes);
        transit
    }

    #[test]
    fn all_floods_together_fit_beside_the_state_and_leave_nothing_behind() {
        for state in [0, MEMORY / 4] {
            let transit = with_state(state);
            let [first, second] = [(); 2].map(|()| flood(&transit, 20).0);
            assert!((MEMORY / 2..MEMORY / 4 * 3).contains(&(state + first)), "{first}");
            assert_eq!(first, second);
        }
    }

    #[test]
    fn floods_without_a_token_leave_room_for_tokens() {
        let transit = with_state(MEMORY / 4);
        let _held =
            Vec::from_iter(from_fn(|| transit.waiting.try_take(ITEM, || None::<&str>).ok()));
        let mut connections = transit.connections.open(None);
        while connections.add(ITEM) {}
        assert!((1..100_u8).any(|it| transit.waiting.try_take(6 << 20, || Some(it)).is_ok()));
    }

    /// Fills budgets without a token, from many addresses. Returns the same as [`flood`].
    fn anonymous_flood(transit: &Transit) -> (usize, impl Sized) {
        let mut shares = Vec::new();
        for address in 0..20_u8 {
            shares.extend(from_fn(|| transit.aliases.try_take(ITEM, || Some(address)).ok()));
        }
        shares.extend(from_fn(|| transit.waiting.try_take(ITEM, || None::<u8>).ok()));
        let mut charges = [&transit.heads, &transit.connections].map(|it| it.open(None));
        let mut count = shares.len();
        for charge in &mut charges {
            count += from_fn(|| charge.add(ITEM).then_some(())).count();
        }
        (count * ITEM, (shares, charges))
    }

    #[test]
    fn with_acls_tokens_keep_a_quarter_below_the_ceiling() {
        let transit = with_state(MEMORY / 4);
        let shared = MEMORY / 3 * 2 - MEMORY / 4;
        assert!(anonymous_flood(&transit).0.abs_diff(shared) < 1 << 20, "all of it without ACLs");
        transit.reserve_for_tokens();
        // The second round shows that the first has released everything.
        for _ in 0..2 {
            let (anonymous, _held) = anonymous_flood(&transit);
            let shares =
                Vec::from_iter(from_fn(|| transit.waiting.try_take(ITEM, || Some(1)).ok()));
            assert!(anonymous.abs_diff(shared / 4 * 3) < 1 << 20, "{anonymous}");
            assert!((shares.len() * ITEM).abs_diff(shared / 4) < 1 << 20, "{}", shares.len());
        }
    }

    #[test]
    fn the_floods_of_one_caller_leave_room_for_others() {
        let transit = with_state(MEMORY / 4);
        let _held = flood(&transit, 1);
        assert!((1..100_u8).any(|it| transit.waiting.try_take(2 << 20, || Some(it)).is_ok()));
        assert!(transit.connections.open(None).add(16 << 20));
    }
}
