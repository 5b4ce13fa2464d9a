//! Short computations of which one caller can cause any number. They stay on the threads that serve
//! requests, but a busy caller gets only half of these, and lets other tasks go first.

use std::future::poll_fn;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::pin::pin;
use std::sync::LazyLock;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::expensive::{is_in_step, next_wake};
use crate::limits::{BUSY_BURST, BUSY_CORE_PART, BUSY_DEBT_MAX, EXPENSIVE_LANES};

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
static LANES: LazyLock<Vec<Lane>> = LazyLock::new(|| {
    let threads = (Handle::current().metrics().num_workers() / 2).max(1);
    (0..EXPENSIVE_LANES).map(|_| Lane::new(threads)).collect()
});

/// The callers with one hash.
#[derive(Debug)]
struct Lane {
    threads: Semaphore,
    /// Time at which they are within their share of the CPU again.
    paid_until: Mutex<Instant>,
}

impl Lane {
    fn new(threads: usize) -> Self {
        Self { threads: Semaphore::new(threads), paid_until: Mutex::new(Instant::now()) }
    }

    async fn turn(&self) -> Turn<'_> {
        let is_busy = *self.paid_until.lock() > Instant::now() + BUSY_BURST;
        // The semaphore is never closed.
        let thread = if is_busy { self.threads.acquire().await.ok() } else { None };
        if is_busy {
            // The runtime looks at its sockets and timers before it continues.
            tokio::task::yield_now().await;
        }
        Turn { lane: Some(self), started: Instant::now(), _thread: thread }
    }
}

/// Permission for one computation, whose time counts until this is dropped. Never wait with it.
#[derive(Debug)]
pub struct Turn<'a> {
    lane: Option<&'a Lane>,
    started: Instant,
    _thread: Option<SemaphorePermit<'a>>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let Some(lane) = self.lane else { return };
        let mut paid = lane.paid_until.lock();
        let until = (*paid).max(self.started) + self.started.elapsed() * BUSY_CORE_PART;
        *paid = until.min(Instant::now() + BUSY_DEBT_MAX);
    }
}

/// Waits until a caller may compute. Returns at once unless it has recently computed a lot.
pub async fn take_turn(caller: impl Hash) -> Turn<'static> {
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread || is_in_step() {
        // Simulations have one thread and a simulated clock. An expensive request would keep a turn
        // from others while it waits for its next step.
        return Turn { lane: None, started: Instant::now(), _thread: None };
    }
    let lane = &LANES[HASHER.hash_one(caller) as usize % EXPENSIVE_LANES];
    lane.turn().await
}

/// Runs each step of a future in a turn of the caller. The future must not take turns itself: it
/// could be given the one that its next step waits for.
pub async fn run_in_turns<F: Future>(caller: impl Hash + Copy, work: F) -> F::Output {
    let mut work = pin!(work);
    loop {
        let turn = take_turn(caller).await;
        let step = poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await;
        drop(turn);
        if let Poll::Ready(output) = step {
            return output;
        }
        next_wake().await;
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};
    use std::time::Duration;

    use super::*;

    fn is_ready(future: impl Future) -> bool {
        pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[tokio::test]
    async fn only_a_busy_caller_waits_for_its_turn() {
        let lane = Lane::new(1);
        let (first, before) = (lane.turn().await, Instant::now());
        assert!(is_ready(lane.turn()));
        tokio::time::sleep(BUSY_BURST).await;
        drop(first);
        assert!(*lane.paid_until.lock() > before + BUSY_BURST);

        *lane.paid_until.lock() += Duration::from_secs(1000);
        assert!(!is_ready(lane.turn()), "it yields");
        let _held = lane.turn().await;
        assert!(tokio::time::timeout(Duration::from_millis(10), lane.turn()).await.is_err());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn an_expensive_step_takes_no_turn() {
        let turn = crate::run_expensive(crate::Trust::Authenticated, (), take_turn(2_u8)).await;
        assert!(turn.lane.is_none());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_future_holds_no_turn_while_it_waits() {
        let turn = take_turn(1_u8).await;
        tokio::time::sleep(BUSY_BURST).await;
        drop(turn);
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let send = async { sender.send(()) };
        let (received, sent) = tokio::join!(run_in_turns(1_u8, receiver), run_in_turns(1_u8, send));
        assert!(received.is_ok() && sent.is_ok());
    }
}
