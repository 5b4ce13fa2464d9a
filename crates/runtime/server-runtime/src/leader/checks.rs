//! Task of the leader for the checks that the cluster runs.

use std::time::Duration;

use agentless::limits::{ISOLATION_MAX, TICK};
use agentless::{Isolation, Notices};
use futures::future::BoxFuture;
use raft::node::ProposeError;
use server::request::Consistency;
use state::{CheckChange, CheckChanges, CheckEffect, Command, Level, Source, Table};
use tokio::time::{Instant, sleep};

use crate::schedule::Schedule;
use crate::server::Server;
use crate::shared_requests::now;

const CATALOG: Source<'static> = Source::Tables(&[Table::Nodes, Table::Services, Table::Checks]);
/// Delay after a comparison with the state, in multiples of its duration.
const COMPARE_DELAY_FACTOR: u32 = 30;
/// Longest such delay. A comparison can be slow only because the process was stalled.
const COMPARE_DELAY_MAX: Duration = Duration::from_secs(5);

/// Drops the check scheduler when the task ends.
struct Leading<'a>(&'a Schedule);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.clear();
    }
}

/// Schedules the checks and writes their results. The caller must cancel this future when the
/// server loses its leadership.
pub fn schedule_checks(server: &Server) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let _leading = Leading(&server.schedule);
        tokio::join!(keep_time(server), write_changes(server));
    })
}

/// Returns the term if this server is certain to be the leader, and knows all earlier writes.
async fn certain_term(server: &Server) -> Option<u64> {
    server.raft.ready_to_read(Consistency::Default).await.ok()?;
    server.leading_term()
}

async fn keep_time(server: &Server) {
    let schedule = &server.schedule;
    let reader = server.raft.reader();
    let mut compared = None;
    let mut next_comparison = Instant::now();
    let mut known = Notices::default();
    loop {
        sleep(TICK).await;
        let Some(term) = certain_term(server).await else { continue };
        let voters = server.raft.members().iter().filter(|member| member.is_voter).count();
        let unused = schedule.with_scheduler(term, |scheduler| {
            let view = reader.load();
            if view.shared_check_count() == 0
                && !scheduler.has_external()
                && scheduler.counts().0 == 0
            {
                return Some(view.watches(Source::Tables(&[Table::Checks])));
            }
            let version = (
                term,
                view.index_of(CATALOG),
                view.restore_index(),
                view.probes_paused_below(),
                scheduler.has_external(),
            );
            let started = Instant::now();
            if compared != Some(version)
                && started >= next_comparison
                && view.level() >= Level::BASELINE
            {
                let notices = scheduler.compare(&view, now());
                report(std::mem::replace(&mut known, notices), notices);
                compared = Some(version);
                next_comparison =
                    started + (started.elapsed() * COMPARE_DELAY_FACTOR).min(COMPARE_DELAY_MAX);
            }
            let before = scheduler.isolation();
            scheduler.tick(voters, now());
            report_isolation(before, scheduler.isolation(), scheduler.counts().1, voters);
            None
        });
        if let Some(watches) = unused {
            tokio::select! {
                () = watches.fired() => {}
                () = schedule.offered.notified() => {}
            }
        }
    }
}

fn report(before: Notices, now: Notices) {
    if now.has_esm && !before.has_esm {
        tracing::warn!(target: "agent::checks", "consul-esm is registered and healthy, so the servers do not run the checks of external nodes; stop it to change that");
    }
    if now.wants_pings && !before.wants_pings {
        tracing::warn!(target: "agent::checks", "a node has the metadata external-probe, but the servers send no pings; give it a TCP or HTTP check");
    }
}

fn report_isolation(
    before: Option<Isolation>,
    now: Option<Isolation>,
    reporting: usize,
    voters: usize,
) {
    match (before, now) {
        _ if before == now => {}
        (_, Some(Isolation::Confirmed)) => {
            tracing::warn!(target: "agent::checks", reporting, voters, "most servers do not report to this leader, so it ignores failures of shared and external checks for up to {ISOLATION_MAX:?}; check that they can reach its RPC port");
        }
        (_, Some(Isolation::Expired)) => {
            tracing::warn!(target: "agent::checks", reporting, voters, "most servers still do not report to this leader, so failures of shared and external checks now count without their confirmation; check that they can reach its RPC port");
        }
        (Some(Isolation::Confirmed | Isolation::Expired), None) => {
            tracing::info!(target: "agent::checks", reporting, voters, "most servers report to this leader again");
        }
        _ => {}
    }
}

async fn write_changes(server: &Server) {
    let schedule = &server.schedule;
    loop {
        schedule.changed.notified().await;
        let Some(term) = certain_term(server).await else {
            schedule.changed.notify_one();
            sleep(TICK).await;
            continue;
        };
        let changes = schedule.with_scheduler(term, |scheduler| {
            scheduler.take_changes(&server.raft.reader().load(), now())
        });
        schedule.written.send_replace(());
        if changes.is_empty() {
            continue;
        }
        changes.iter().for_each(|change| log(&server.raft.reader().load(), change));
        let command = Command::ChangeChecks(CheckChanges { changes });
        if let Err(error) = server.propose_limited(&command).await {
            if let ProposeError::Failed(error) = error {
                tracing::warn!(target: "agent::checks", %error, "failed to store the results of checks, will retry");
            }
            sleep(TICK).await;
        }
    }
}

fn log(view: &state::View, CheckChange { node, check_id: check, effect, .. }: &CheckChange) {
    match effect {
        CheckEffect::Health(status, output) => {
            let Some(stored) = view.check(node, check).filter(|it| it.status != *status) else {
                return;
            };
            let cause = agentless::cause::of_output(&stored.kind, output);
            // Checks of different nodes can have the same ID, but must not share a rate limit.
            let check = format!("{node}/{check}");
            if *status == model::Status::Passing {
                tracing::info!(target: "agent::checks", %check, cause, "Check is now passing");
            } else {
                tracing::warn!(target: "agent::checks", %check, cause, "Check is now {status}");
            }
        }
        CheckEffect::Output(output) => {
            tracing::warn!(target: "agent::checks", %node, %check, output, "a stored check cannot be run");
        }
        CheckEffect::Deregister => {
            tracing::info!(target: "agent::checks", %node, %check, "deregistering a service that stayed critical for too long");
        }
    }
}
