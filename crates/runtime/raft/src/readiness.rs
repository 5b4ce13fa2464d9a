//! Ability of the other servers to serve, as they report it in status polls.
//!
//! Raft only knows which entries a follower has stored. Applying them can take much longer, above
//! all with a restore, and a server answers no request as the leader until it has done so.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use model::ServerId;
use openraft::LogIdOptionExt as _;
use parking_lot::Mutex;
use rpc::limits::LAG_MAX;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::node::{ProposeError, RaftNode};
use crate::types::PeerId;

/// Interval at which the leader asks a server that cannot serve yet.
const TICK: Duration = Duration::from_millis(250);
/// Interval at which the leader asks a server that can serve.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Age at which a report is forgotten.
const REPORT_AGE_MAX: Duration = Duration::from_secs(60);
/// Delay between two questions to a server that a promotion or a transfer waits for.
const QUESTION_DELAY: Duration = Duration::from_millis(20);

/// Position of a server's state.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// Number of applied entries.
    pub applied: u64,
    /// Time since the state had all acknowledged writes; `None` while the server lacks the state of
    /// the cluster, or replaces it with a snapshot.
    pub age_ms: Option<u64>,
}

#[derive(Clone, Copy)]
struct Report {
    at: Instant,
    applied: u64,
    can_serve: bool,
}

/// Last report of each server.
#[derive(Default)]
pub(crate) struct Reports(Mutex<BTreeMap<ServerId, Report>>);

impl Reports {
    /// Records a response. Servers of the first release report no progress, so only their log
    /// counts.
    pub fn record(&self, server: &ServerId, progress: Option<Progress>) {
        let mut reports = self.0.lock();
        reports.retain(|_, it| it.at.elapsed() < REPORT_AGE_MAX);
        let applied = progress.map_or(0, |it| it.applied);
        // The age of a busy server swings between its delay and twice its delay.
        let is_working = reports.get(server).is_some_and(|it| it.can_serve && applied > it.applied);
        let age_max = if is_working { 2 * LAG_MAX } else { LAG_MAX };
        let can_serve = progress
            .is_none_or(|it| it.age_ms.is_some_and(|age| Duration::from_millis(age) <= age_max));
        reports.insert(server.clone(), Report { at: Instant::now(), applied, can_serve });
    }

    /// Returns whether a server could serve at its last response.
    pub fn can_serve(&self, server: &ServerId) -> bool {
        self.0.lock().get(server).is_some_and(|it| it.can_serve)
    }

    fn is_due(&self, server: &ServerId) -> bool {
        self.0
            .lock()
            .get(server)
            .is_none_or(|it| !it.can_serve || it.at.elapsed() >= REPORT_INTERVAL)
    }
}

impl RaftNode {
    /// Keeps the reports of the followers current. Never returns.
    pub(crate) async fn follow_progress(&self) {
        let reports = &self.status_poll.reports;
        loop {
            let mut members = self.members();
            for member in &members {
                // It may have restarted.
                if member.silence > Some(self.settings.election_time()) {
                    reports.0.lock().remove(&member.id);
                }
            }
            members.retain(|it| it.silence.is_none() && reports.is_due(&it.id));
            join_all(members.iter().map(|it| self.ask(&it.id))).await;
            sleep(TICK).await;
        }
    }

    /// Waits until a server has applied all entries that are committed now, which takes a working
    /// server a moment.
    pub(crate) async fn require_applied(&self, server: PeerId) -> Result<(), ProposeError> {
        let committed = self.metrics().local_committed.next_index();
        let (id, start) = (server.to_server_id(), Instant::now());
        loop {
            let (obstacle, patience) = match self.ask(&id).await.map(|it| it.progress) {
                Some(Some(it)) if it.applied < committed || it.age_ms.is_none() => {
                    ("has not applied its log yet", LAG_MAX)
                }
                Some(_) => return Ok(()),
                None => ("does not respond", self.settings.election_time()),
            };
            if start.elapsed() >= patience {
                let name =
                    self.directory.server(&id).map_or(id.to_string(), |it| it.name.to_string());
                return Err(ProposeError::failed(format!(
                    "server {name} {obstacle}; try again when `consul operator autopilot state` shows it as healthy"
                )));
            }
            sleep(QUESTION_DELAY).await;
        }
    }

    /// Returns the first of these servers that has applied its log. Each comes with the time for
    /// which the others are preferred.
    pub(crate) async fn first_ready(
        &self,
        servers: Vec<(PeerId, Duration)>,
    ) -> Result<PeerId, ProposeError> {
        let mut checks = FuturesUnordered::new();
        for (id, delay) in servers {
            checks.push(async move {
                sleep(delay).await;
                self.require_applied(id).await.map(|()| id)
            });
        }
        let mut result = Err(ProposeError::failed("cannot find peer to transfer leadership to"));
        while result.is_err()
            && let Some(next) = checks.next().await
        {
            result = next;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict after each report of applied entries and age in seconds.
    fn verdicts<const N: usize>(all: [(u64, Option<u64>); N]) -> [bool; N] {
        let (reports, server) = (Reports::default(), ServerId::from("a"));
        assert!(!reports.can_serve(&server));
        all.map(|(applied, age)| {
            reports.record(&server, Some(Progress { applied, age_ms: age.map(|it| it * 1000) }));
            reports.can_serve(&server)
        })
    }

    #[test]
    fn a_busy_server_keeps_serving_and_a_stuck_one_does_not() {
        assert_eq!(verdicts([(1, Some(4)), (2, Some(8)), (3, Some(4)), (4, Some(9))]), [true; 4]);
        assert_eq!(verdicts([(1, Some(4)), (1, Some(6)), (2, Some(6))]), [true, false, false]);
        assert_eq!(verdicts([(1, Some(0)), (2, Some(11)), (3, Some(5))]), [true, false, true]);
        assert_eq!(verdicts([(1, Some(0)), (2, None)]), [true, false]);
    }

    #[test]
    fn a_server_that_reports_no_progress_is_judged_by_its_log() {
        let (reports, server) = (Reports::default(), ServerId::from("a"));
        reports.record(&server, None);
        assert!(reports.can_serve(&server));
    }
}
