//! `consul snapshot agent`: snapshots at an interval, kept in a directory or in a bucket.
//!
//! Any number may run; a lock lets one work at a time, and another takes over when that one stops,
//! fails to save, or its session ends.

use std::cell::Cell;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result};
use client::progress::stall_timeout;
use client::{Client, Contender, LockOptions, PutOptions, QueryOptions};
use local::watch::run::{backoff, pause};
use model::backup::{self, LastBackup};
use model::{Key, Timestamp, printable};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::health::{Health, LastSave};
use super::settings::{FLAGS, Plan, plan, with_files};
use super::store::Receipt;
use crate::command::{Command, Outcome, Report, Run, SharedFlags, error_text};
use crate::connect::{agent, query_options, wait_for};
use crate::flags::Parsed;

/// Delay before the lock is tried again after it could not be had at all.
const LOCK_RETRY: Duration = Duration::from_secs(5);
/// Number of attempts for one scheduled snapshot. The next ones wait for an interval.
const ATTEMPTS: u32 = 5;
/// Timeout for releasing the lock when the agent is stopped.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for recording a backup. It outlasts an election.
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);
/// Time without progress after which a snapshot counts as failed, unless the interval is longer.
const SAVE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "snapshot agent",
    synopsis: "Saves snapshots periodically",
    usage: "[options]",
    about: "Periodically saves a snapshot to a directory or an S3 bucket, and verifies it. When \
            there are more snapshots than -retain allows, it removes the oldest ones. If several \
            processes use the same -lock-key, they elect a leader, which saves the snapshots. \
            With -interval=0, the command saves one snapshot and exits.",
    flags: FLAGS,
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

/// Becomes true when the agent must stop.
type Stop = watch::Receiver<bool>;

fn run(parsed: &Parsed) -> Outcome {
    wait_for(Box::pin(async {
        let listen = |kind| signal(kind).context("Error listening for signals");
        let mut terminate = listen(SignalKind::terminate())?;
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut hangup = listen(SignalKind::hangup())?;
        let mut worker = Worker::new(parsed)?;
        while !worker.plan.interval.is_zero() {
            let successor = async {
                loop {
                    tokio::select! {
                        _ = terminate.recv() => return None,
                        _ = interrupt.recv() => return None,
                        _ = hangup.recv() => {}
                    }
                    match Worker::new(parsed) {
                        Ok(next) => return Some(next),
                        Err(error) => log_line(&format!("Cannot reload: {}", error_text(&error))),
                    }
                }
            };
            let Some(next) = worker.work_until(successor).await else {
                return Ok(Report::line("Stopped"));
            };
            if next.plan.store.destination() == worker.plan.store.destination() {
                next.saved_at.set(worker.saved_at.get());
                next.last.send_replace(*worker.last.borrow());
            }
            worker = next;
            log_line("Configuration reloaded");
        }
        let saved = stall_timeout(SAVE_TIMEOUT, Box::pin(worker.save())).await;
        let saved = saved.context("The snapshot made no progress for an hour")??;
        let err = saved.warnings.into_iter().map(|it| it + "\n").collect();
        Ok(Report { err, ..Report::line(saved.message) })
    }))
}

/// Outcome of a snapshot that has reached its store.
struct Saved {
    message: String,
    warnings: Vec<String>,
    result: LastSave,
}

struct Worker {
    plan: Plan,
    client: Client,
    options: QueryOptions,
    last: watch::Sender<LastSave>,
    /// Start and result of the last snapshot, unless it has failed. The next one is due an interval
    /// later, also after a reload or a lost lock, because additional snapshots would replace
    /// retained ones.
    saved_at: Cell<Option<(Instant, LastSave)>>,
    /// Number of failed attempts for the snapshot that is due.
    failures: Cell<u32>,
}

impl Worker {
    /// Reads the settings, tokens and certificates.
    fn new(parsed: &Parsed) -> Result<Self> {
        let (parsed, warnings) = with_files(parsed)?;
        for warning in warnings {
            log_line(&warning);
        }
        Ok(Self {
            plan: plan(&parsed, |name| std::env::var(name).ok())?,
            client: agent(&parsed)?,
            options: query_options(&parsed),
            last: watch::Sender::new(LastSave::None),
            saved_at: Cell::new(None),
            failures: Cell::new(0),
        })
    }

    /// Works and reports its health until `successor` completes, and returns its result.
    async fn work_until(&self, successor: impl Future<Output = Option<Self>>) -> Option<Self> {
        let (tell, stop) = watch::channel(false);
        let ended = async {
            let next = successor.await;
            tell.send_replace(true);
            next
        };
        let health = Health::new(&self.client, &self.plan.store);
        let next = tokio::select! {
            (next, ()) = async { tokio::join!(ended, self.work(stop)) } => next,
            () = health.report(&self.last, log_line) => None,
        };
        // If this fails, the check expires.
        let _ = timeout(RELEASE_TIMEOUT, health.deregister()).await;
        next
    }

    /// Works whenever it holds the lock, until it is stopped.
    async fn work(&self, mut stop: Stop) {
        while !*stop.borrow() {
            let options = LockOptions {
                path: self.plan.lock.clone(),
                limit: 1,
                session_name: "Consul Snapshot Agent".to_owned(),
                monitor_retries: 3,
                monitor_retry_delay: Duration::from_secs(1),
                datacenter: self.options.datacenter.clone(),
            };
            let mut delay = LOCK_RETRY;
            match self.client.contend(options).await {
                Ok(contender) => {
                    delay = self.work_in_turn(&contender, &mut stop).await;
                    // Standby agents then do not have to wait for the session to expire.
                    match timeout(RELEASE_TIMEOUT, contender.release()).await {
                        Ok(Ok(())) => log_line("Released the lock"),
                        Ok(Err(error)) => log_line(&format!("Cannot release the lock: {error}")),
                        Err(_) => log_line("Cannot release the lock: no answer"),
                    }
                }
                Err(error) => self.lock_failed(&format!("Cannot begin a session: {error}")),
            }
            tokio::select! {
                () = pause(&self.client, delay) => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        }
    }

    /// Waits for the lock and works. Returns the time to wait before the next attempt.
    async fn work_in_turn(&self, contender: &Contender, stop: &mut Stop) -> Duration {
        log_line("Waiting to obtain leadership...");
        let acquired = tokio::select! {
            acquired = contender.acquire() => acquired,
            never = self.stand_by() => match never {},
            _ = stop.wait_for(|stop| *stop) => return LOCK_RETRY,
        };
        if let Err(error) = acquired {
            self.lock_failed(&format!("Cannot get the lock: {error}"));
            return LOCK_RETRY;
        }
        log_line("Obtained leadership");
        tokio::select! {
            () = self.save_until_failure() => return self.retry_delay(),
            () = contender.lost() => log_line("Lost leadership, stopped taking snapshots"),
            _ = stop.wait_for(|stop| *stop) => {}
        }
        LOCK_RETRY
    }

    /// Returns the time between a failure and the next attempt. The lock is free during that time,
    /// so that another process can take over.
    fn retry_delay(&self) -> Duration {
        let delay = retry_delay(self.failures.get(), self.plan.interval);
        self.failures.set(self.failures.get() % ATTEMPTS);
        log_line(&format!("Next attempt in {}s", delay.as_secs()));
        delay
    }

    fn lock_failed(&self, text: &str) {
        log_line(text);
        // Only a saved snapshot ends the report of a failed one.
        if *self.last.borrow() != LastSave::Failed {
            self.last.send_replace(LastSave::LockFailed);
        }
    }

    /// Ends the report of a failed lock once this agent has waited for it without an error.
    async fn stand_by(&self) -> std::convert::Infallible {
        sleep(2 * LOCK_RETRY).await;
        if *self.last.borrow() == LastSave::LockFailed {
            self.last.send_replace(LastSave::None);
        }
        std::future::pending().await
    }

    async fn save_until_failure(&self) {
        let error = loop {
            if let Some((saved_at, result)) = self.saved_at.get() {
                self.last.send_replace(result);
                let delay = self.plan.interval.saturating_sub(saved_at.elapsed());
                log_line(&format!("Next snapshot in {}s", delay.as_secs()));
                sleep(delay).await;
            }
            let started_at = Instant::now();
            self.failures.set(self.failures.get() + 1);
            let limit = self.plan.interval.max(SAVE_TIMEOUT);
            let saved = match stall_timeout(limit, Box::pin(self.save())).await {
                Ok(Ok(saved)) => saved,
                Ok(Err(error)) => break error_text(&error),
                Err(_) => break "timed out".to_owned(),
            };
            log_line(&saved.message);
            for warning in &saved.warnings {
                log_line(warning);
            }
            self.saved_at.set(Some((started_at, saved.result)));
        };
        self.saved_at.set(None);
        log_line(&format!("Snapshot failed: {error}"));
        self.last.send_replace(LastSave::Failed);
    }

    /// Saves and records a snapshot, removes old ones and, if configured, writes the receipt.
    async fn save(&self) -> Result<Saved> {
        let started = Timestamp(0).plus(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        let mut receipt = self.plan.store.save(&self.client, &self.options).await?;
        // Later errors get no early attempt, whose snapshot would replace a retained one.
        self.failures.set(0);
        let recorded = timeout(RECORD_TIMEOUT, self.record(started)).await;
        let record_error = recorded.context("timed out").and_then(|it| it).err();
        let pruned = self.plan.store.prune(self.plan.retain, &mut receipt.removed).await;
        // The receipt must fit into the 4 KiB that Kubernetes keeps of a termination message.
        receipt.cleanup_error = pruned.err().map(|error| format!("{:.1000}", error_text(&error)));
        if let Some(path) = &self.plan.receipt {
            let text = serde_json::to_string(&receipt).unwrap_or_default() + "\n";
            std::fs::write(path, text)
                .with_context(|| format!("Cannot write {}", path.display()))?;
        }
        Ok(self.describe(&receipt, record_error.as_ref()))
    }

    /// Returns the key for the time of the last backup. Each schedule has its own, so that other
    /// backups do not hide its failure.
    fn record_key(&self) -> String {
        match self.plan.next_in {
            Some(_) => format!("{}/{}", backup::KEY, self.plan.lock),
            None => backup::KEY.to_owned(),
        }
    }

    /// Writes the time of a stored snapshot to the key from which the servers report its age.
    async fn record(&self, time: Timestamp) -> Result<()> {
        let key = Key::from(self.record_key().trim_start_matches('/'));
        let interval = self.plan.next_in.unwrap_or(backup::INTERVAL_DEFAULT);
        let value = serde_json::to_vec(&LastBackup { time, interval })?;
        let datacenter = self.options.datacenter.clone();
        self.client
            .kv_put(&key, value, &PutOptions { datacenter, ..PutOptions::default() })
            .await?;
        Ok(())
    }

    /// Returns the messages about a stored snapshot.
    fn describe(&self, receipt: &Receipt, record_error: Option<&anyhow::Error>) -> Saved {
        let location = self.plan.store.location(&receipt.name);
        let cleanup = (receipt.cleanup_error.as_ref())
            .map(|error| format!("Warning: the cleanup of old snapshots failed: {error}"));
        let record = record_error.map(|error| {
            let (key, error) = (self.record_key(), error_text(error));
            format!("Warning: cannot write the key {key}, so alerts miss this backup: {error}")
        });
        Saved {
            message: format!("Saved and verified snapshot {location}"),
            result: if cleanup.is_some() { LastSave::CleanupFailed } else { LastSave::Succeeded },
            warnings: cleanup.into_iter().chain(record).collect(),
        }
    }
}

/// Returns the delay after a number of failed attempts for one snapshot. Zero means that the
/// snapshot was stored.
fn retry_delay(failures: u32, interval: Duration) -> Duration {
    let delay = if (1..ATTEMPTS).contains(&failures) { backoff(failures) } else { interval };
    delay.min(interval).max(LOCK_RETRY)
}

/// Prints a log line with a timestamp.
fn log_line(text: &str) {
    println!("{} {}", humantime::format_rfc3339_seconds(SystemTime::now()), printable::line(text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_attempts_come_early_and_none_later_than_the_interval() {
        let delays = |interval| {
            [0, 1, 2, 3, 4, 5].map(|it| retry_delay(it, Duration::from_secs(interval)).as_secs())
        };
        assert_eq!(delays(3600), [3600, 5, 20, 45, 80, 3600]);
        assert_eq!(delays(30), [30, 5, 20, 30, 30, 30]);
    }
}
