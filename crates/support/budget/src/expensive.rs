//! Expensive requests, such as those with regular expressions. They run outside of the threads that
//! serve other requests, and only few at a time.

use std::future::poll_fn;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::pin::pin;
use std::sync::LazyLock;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::limits::{EXPENSIVE_AT_ONCE_MAX, EXPENSIVE_BURST, EXPENSIVE_CORE_PART, EXPENSIVE_LANES};

/// Standing of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The caller has a valid token, or the cluster allows changes without one.
    Authenticated,
    /// The caller has proved nothing.
    Unauthenticated,
}

static AUTHENTICATED: Semaphore = Semaphore::const_new(EXPENSIVE_AT_ONCE_MAX);
/// Places in the queue of the authenticated callers, by their hashes.
static LANES: [Semaphore; EXPENSIVE_LANES] =
    [const { Semaphore::const_new(EXPENSIVE_AT_ONCE_MAX) }; EXPENSIVE_LANES];
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
static UNAUTHENTICATED: Semaphore = Semaphore::const_new(1);
/// Time at which the unauthenticated callers are within their share of the CPU again.
static PAID_UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

tokio::task_local! {
    /// Set during a step.
    static HAS_TURN: ();
}

/// Runs a future whose steps can take long. Each step waits for its turn; between steps, the future
/// holds no turn, so it can wait for minutes. A nested call is part of the outer step.
///
/// A `caller` has only few steps in the queue, so that its flood does not starve the others.
pub async fn run_expensive<F: Future>(trust: Trust, caller: impl Hash, work: F) -> F::Output {
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread || is_in_step() {
        // Simulations have one thread and a simulated clock.
        return work.await;
    }
    let is_limited = trust == Trust::Unauthenticated;
    let lane = &LANES[HASHER.hash_one(caller) as usize % EXPENSIVE_LANES];
    let mut work = pin!(HAS_TURN.scope((), work));
    loop {
        // The semaphores are never closed.
        let place = if is_limited { None } else { Some(lane.acquire().await) };
        let turn = if is_limited { &UNAUTHENTICATED } else { &AUTHENTICATED }.acquire().await;
        if is_limited && let Some(next) = next_start() {
            sleep_until(next).await;
        }
        let started = Instant::now();
        let step =
            poll_fn(|cx| Poll::Ready(tokio::task::block_in_place(|| work.as_mut().poll(cx)))).await;
        if is_limited {
            let mut paid = PAID_UNTIL.lock();
            *paid = Some(
                paid.map_or(started, |paid| paid.max(started))
                    + started.elapsed() * EXPENSIVE_CORE_PART,
            );
        }
        drop((turn, place));
        if let Poll::Ready(output) = step {
            return output;
        }
        // The work has registered the waker of this task.
        next_wake().await;
    }
}

/// Returns whether the caller runs in a step of [`run_expensive`].
pub(crate) fn is_in_step() -> bool {
    HAS_TURN.try_with(|()| ()).is_ok()
}

/// Waits until something wakes the current task.
pub(crate) async fn next_wake() {
    let mut is_woken = false;
    poll_fn(
        |_| {
            if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }
        },
    )
    .await;
}

/// Returns the time at which the next unauthenticated step can start; `None` if it can start now.
fn next_start() -> Option<Instant> {
    let paid = (*PAID_UNTIL.lock())?;
    paid.checked_sub(EXPENSIVE_BURST).filter(|next| *next > Instant::now())
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_long_step_delays_neither_other_tasks_nor_authenticated_callers() {
        let (entered, is_running) = oneshot::channel();
        let (release, blocked) = std::sync::mpsc::channel();
        let long = tokio::spawn(run_expensive(Trust::Unauthenticated, (), async move {
            entered.send(()).unwrap();
            blocked.recv().unwrap()
        }));
        is_running.await.unwrap();
        tokio::spawn(run_expensive(
            Trust::Authenticated,
            (),
            async move { release.send(7).unwrap() },
        ))
        .await
        .unwrap();
        assert_eq!(long.await.unwrap(), 7);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_waiting_request_holds_no_turn() {
        let (entered, is_running) = oneshot::channel();
        let (wake, woken) = oneshot::channel();
        let waiting = tokio::spawn(run_expensive(Trust::Unauthenticated, (), async move {
            entered.send(()).unwrap();
            woken.await.unwrap()
        }));
        is_running.await.unwrap();
        tokio::spawn(run_expensive(
            Trust::Unauthenticated,
            (),
            run_expensive(Trust::Unauthenticated, (), async move { wake.send(7).unwrap() }),
        ))
        .await
        .unwrap();
        assert_eq!(waiting.await.unwrap(), 7);
    }
}
