//! The two load models: closed loop and open loop.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::task::JoinSet;

use crate::{Client, Outcome};

/// Runs each client in a closed loop for the given time: it sends the next request after the
/// previous response.
///
/// # Errors
/// The first error of any client ends the run.
pub async fn closed_loop<C: Client>(clients: Vec<C>, time: Duration) -> Result<Outcome> {
    let started = Instant::now();
    let until = started + time;
    let mut tasks = JoinSet::new();
    for mut client in clients {
        tasks.spawn(async move {
            let mut outcome = Outcome::new()?;
            let mut sent = Instant::now();
            while sent < until {
                client.call().await?;
                let answered = Instant::now();
                outcome.record(answered - sent)?;
                sent = answered;
            }
            Ok(outcome)
        });
    }
    collect(tasks, started).await
}

/// Sends `rate` requests per second at scheduled times, distributed over the clients. The latency
/// is measured from the scheduled time, even if the client was still waiting for an earlier
/// response.
///
/// # Errors
/// The first error of any client ends the run. Also fails if `rate` is not positive.
pub async fn open_loop<C: Client>(clients: Vec<C>, rate: f64, time: Duration) -> Result<Outcome> {
    ensure!(rate.is_finite() && rate > 0.0, "a rate of {rate} requests per second sends nothing");
    let started = Instant::now();
    let count = clients.len() as f64;
    let mut tasks = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        tasks.spawn(async move {
            let mut outcome = Outcome::new()?;
            let mut due = started + Duration::from_secs_f64(number as f64 / rate);
            while due < started + time {
                tokio::time::sleep_until(due.into()).await;
                client.call().await?;
                outcome.record(due.elapsed())?;
                due += Duration::from_secs_f64(count / rate);
            }
            Ok(outcome)
        });
    }
    collect(tasks, started).await
}

async fn collect(mut tasks: JoinSet<Result<Outcome>>, started: Instant) -> Result<Outcome> {
    let mut all = Outcome::new()?;
    while let Some(outcome) = tasks.join_next().await {
        all.add(&outcome??)?;
    }
    all.took(started.elapsed());
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test client that responds immediately, except for one slow response.
    struct Stalls {
        calls: u32,
    }

    impl Client for Stalls {
        async fn call(&mut self) -> Result<()> {
            self.calls += 1;
            if self.calls == 10 {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_stall_counts_for_every_delayed_request() {
        let run = Duration::from_millis(400);
        let open = open_loop(vec![Stalls { calls: 0 }], 1000.0, run).await.unwrap();
        let mut closed = closed_loop(vec![Stalls { calls: 0 }], run).await.unwrap();
        // On a busy machine, a short run can end before the slow response.
        if closed.max_ms() < 199.0 || closed.percentile_ms(75.0) >= 1.0 {
            closed = closed_loop(vec![Stalls { calls: 0 }], 20 * run).await.unwrap();
        }
        // A stall of 200 ms at 1,000 requests per second delays about 200 of 400 requests, not one.
        assert!(open.percentile_ms(75.0) > 10.0, "{}", open.percentile_ms(75.0));
        assert!(closed.percentile_ms(75.0) < 1.0, "{}", closed.percentile_ms(75.0));
        assert!(closed.max_ms() >= 199.0);
    }

    #[tokio::test]
    async fn no_rate_is_an_error() {
        assert!(open_loop(vec![Stalls { calls: 0 }], 0.0, Duration::from_millis(1)).await.is_err());
    }
}
