//! `consul snapshot agent`: snapshots at an interval, kept in a directory or in a bucket.
//!
//! Any number may run; a lock lets one work at a time, and another takes over when that one stops
//! or its session ends.

use std::time::{Duration, SystemTime};

use client::{Client, Contender, LockOptions, QueryOptions};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::settings::{FLAGS, Plan, plan};
use crate::command::{Command, Failure, Outcome, Report, Run, Shared};
use crate::connect::{query_options, with_agent};
use crate::flags::Parsed;

/// Pause before the lock is tried again after it could not be had at all.
const LOCK_RETRY: Duration = Duration::from_secs(5);
/// Timeout for releasing the lock when the agent is stopped.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The row.
pub const COMMAND: Command = Command {
    name: "snapshot agent",
    synopsis: "Periodically saves snapshots of Consul server state",
    usage: "[options]",
    about: "Saves and verifies a snapshot in a directory or an S3 bucket at each interval, and removes the \
            oldest ones beyond -retain. Of all processes with the same -lock-key, one works at a time. \
            -interval=0 saves one snapshot and exits.",
    flags: FLAGS,
    shared: Shared::HttpAndServer,
    run: Run::Once(run),
};

/// Becomes true when the agent must stop.
type Stop = watch::Receiver<bool>;

fn run(parsed: &Parsed) -> Outcome {
    let plan = plan(parsed, |name| std::env::var(name).ok()).map_err(Failure::new)?;
    let options = query_options(parsed);
    with_agent(parsed, async |client| {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| Failure::new(format!("Error listening for signals: {error}")))
        };
        let (mut terminate, mut interrupt) =
            (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
        if plan.interval.is_zero() {
            let worker = Worker { plan: &plan, client: &client, options: &options };
            return worker.save().await.map(Report::line).map_err(Failure::new);
        }
        let (tell, stop) = watch::channel(false);
        let signals = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            tell.send_replace(true);
        };
        let worker = Worker { plan: &plan, client: &client, options: &options };
        tokio::join!(signals, worker.work(stop));
        Ok(Report::line("Stopped"))
    })
}

struct Worker<'a> {
    plan: &'a Plan,
    client: &'a Client,
    options: &'a QueryOptions,
}

impl Worker<'_> {
    /// Works whenever it holds the lock, until it is stopped.
    async fn work(&self, mut stop: Stop) {
        while !*stop.borrow() {
            let options = LockOptions {
                prefix: self.plan.lock.clone(),
                limit: 1,
                session_name: "Consul Snapshot Agent".to_owned(),
                monitor_retries: 3,
                monitor_pause: Duration::from_secs(1),
                datacenter: self.options.datacenter.clone(),
            };
            match self.client.contend(options).await {
                Ok(contender) => {
                    self.work_in_turn(&contender, &mut stop).await;
                    // Standby agents then do not have to wait for the session to expire.
                    match timeout(RELEASE_TIMEOUT, contender.release()).await {
                        Ok(Ok(())) => log_line("Released the lock"),
                        Ok(Err(error)) => log_line(&format!("Cannot release the lock: {error}")),
                        Err(_) => log_line("Cannot release the lock: no answer"),
                    }
                }
                Err(error) => log_line(&format!("Cannot begin a session: {error}")),
            }
            tokio::select! {
                () = sleep(LOCK_RETRY) => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        }
    }

    async fn work_in_turn(&self, contender: &Contender, stop: &mut Stop) {
        log_line("Waiting to obtain leadership...");
        let acquired = tokio::select! {
            acquired = contender.acquire() => acquired,
            _ = stop.wait_for(|stop| *stop) => return,
        };
        if let Err(error) = acquired {
            log_line(&format!("Cannot get the lock: {error}"));
            return;
        }
        log_line("Obtained leadership");
        tokio::select! {
            () = self.save_at_intervals() => {}
            () = contender.lost() => log_line("Lost leadership, stopped taking snapshots"),
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn save_at_intervals(&self) {
        let mut ticks = interval(self.plan.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            match self.save().await {
                Ok(text) => log_line(&text),
                Err(error) => log_line(&format!("Snapshot failed: {error}")),
            }
        }
    }

    /// Saves a snapshot and, if configured, its receipt. Returns the log message.
    async fn save(&self) -> Result<String, String> {
        let receipt = self.plan.store.save(self.client, self.options, self.plan.retain).await?;
        if let Some(path) = &self.plan.receipt {
            let text = serde_json::to_string(&receipt).unwrap_or_default() + "\n";
            std::fs::write(path, text)
                .map_err(|error| format!("Cannot write {}: {error}", path.display()))?;
        }
        Ok(format!("Saved and verified snapshot {}", self.plan.store.location(&receipt.name)))
    }
}

/// Prints a log line with a timestamp.
fn log_line(text: &str) {
    use std::io::Write as _;
    let time = humantime::format_rfc3339_seconds(SystemTime::now());
    // A closed output does not stop the backups.
    let _ = writeln!(std::io::stdout(), "{time} {text}");
}
