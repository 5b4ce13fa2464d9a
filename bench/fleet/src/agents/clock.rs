//! Clock of the agents in a worker.
//!
//! Real agents have their own cores. Hollow ones wait for each other, take that for a failure of
//! their server, and overload the worker further with retries. With time dilation, their clock
//! slows down while the worker is overloaded. The servers always run in real time, and so do the
//! agents with locks, because the servers enforce their deadlines.

use std::time::{Duration, Instant};

use tokio::sync::mpsc;

/// Resolution of the dilated clock.
const TICK: Duration = Duration::from_millis(10);
/// Maximum time that passes for the agents while each ready task runs once.
const STEP_MAX: Duration = Duration::from_millis(100);

/// Replaces the clock of this runtime with a dilated one.
pub fn dilate() {
    let (sender, mut ticks) = mpsc::channel(1);
    // While a blocking task runs, Tokio does not advance a paused clock by itself.
    tokio::task::spawn_blocking(move || {
        while sender.blocking_send(()).is_ok() {
            std::thread::sleep(TICK);
        }
    });
    tokio::time::pause();
    tokio::spawn(async move {
        let mut previous = Instant::now();
        while ticks.recv().await.is_some() {
            let now = Instant::now();
            // This yields to all ready tasks.
            tokio::time::advance((now - previous).min(STEP_MAX)).await;
            previous = now;
        }
    });
}
