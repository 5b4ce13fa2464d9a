//! The leader's regular status poll of all servers: their feature levels, and the digests of their
//! states.
//!
//! The leader raises the [`Level`] of the cluster when every member has reported that it supports
//! the new one. To compare states, it appends a checkpoint to the log. Each server computes a
//! digest of its state at that entry in the background, and reports it in the next status poll.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::ServerId;
use openraft::{ChangeMembers, Instant as _, LogIdOptionExt as _};
use rpc::frame::ConnectionKind;
use rpc::limits::{CALL_TIMEOUT, STATUS_POLL_INTERVAL, STATUS_POLL_TIMEOUT};
use rpc::message::{self, Method};
use rpc::pool::Target;
use serde::de::IgnoredAny;
use server::request::{ErrorKind, RequestError};
use state::{Command, Level};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::log_store::ENTRY;
use crate::node::{ProposeError, RaftNode};
use crate::status_poll_state::{Comparison, Digest, Status};
use crate::types::{Peer, PeerId};

/// Delay before a new leader repeats a status poll whose result it could not write yet.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Compares the servers that have a digest of the same checkpoint as the leader, from the same
/// version.
fn compare(own: &Status, all: &[(String, Option<Status>)]) -> Option<Comparison> {
    let Digest { index, hash: own_hash } = own.digest.as_ref()?;
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (name, status) in all {
        let digest = status
            .as_ref()
            .filter(|it| it.version == own.version)
            .and_then(|it| it.digest.as_ref());
        if let Some(digest) = digest.filter(|digest| digest.index == *index) {
            groups.entry(&digest.hash).or_default().push(name.clone());
        }
    }
    let compared = groups.values().map(Vec::len).sum();
    let common = *groups.iter().max_by_key(|(hash, names)| (names.len(), **hash == own_hash))?.0;
    groups.remove(common);
    Some(Comparison { index: *index, compared, diverged: groups.into_values().flatten().collect() })
}

impl RaftNode {
    /// Starts the tasks, which run until Raft stops.
    pub(crate) fn start_status_polls(&self) {
        let node = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = node.stopped() => {}
                () = node.status_poll.compute_digests() => {}
                () = node.poll_while_leading() => {}
                () = node.place_leader() => {}
            }
        });
    }

    /// Returns the feature level of the cluster, as far as this server has applied the log.
    #[must_use]
    pub fn level(&self) -> Level {
        self.reader().load().level()
    }

    /// Returns the last comparison of states that this server has made as the leader.
    #[must_use]
    pub fn comparison(&self) -> Comparison {
        self.status_poll.comparison.lock().clone()
    }

    /// Returns the form of a command that all servers apply in the same way.
    pub(crate) async fn for_all_servers(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        // No follower could receive it, and no later entry could be committed.
        ENTRY.check("this write", command.len()).map_err(|it| ProposeError::Failed(it.into()))?;
        if Level::of(&command) > Level::FIRST {
            Box::pin(self.require_level(Level::of(&command))).await?;
        }
        Ok(command)
    }

    /// Returns whether the cluster has a level. The leader does not wait for its next status poll
    /// to raise it.
    pub async fn supports(&self, needed: Level) -> bool {
        self.require_level(needed).await.is_ok()
    }

    /// Checks that the cluster has a level, and raises it if all servers support it.
    pub(crate) async fn require_level(&self, needed: Level) -> Result<(), ProposeError> {
        if needed <= self.level() {
            return Ok(());
        }
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        let all = self.ask_members().await;
        self.raise_level(&all).await?;
        if needed <= self.level() {
            return Ok(());
        }
        let lacking = all
            .iter()
            .filter(|(_, status)| status.as_ref().is_none_or(|status| status.level < needed));
        let names: Vec<&str> = lacking.map(|(name, _)| name.as_str()).collect();
        let text = format!(
            "this needs feature level {needed} on all servers: upgrade, start or remove {}; nothing was changed",
            names.join(", ")
        );
        Err(ProposeError::Failed(RequestError::new(ErrorKind::Failed, text)))
    }

    /// Raises the level to the highest one that all servers support. One that has not responded
    /// supports nothing new.
    async fn raise_level(&self, all: &[(String, Option<Status>)]) -> Result<(), ProposeError> {
        let levels = all
            .iter()
            .map(|(_, status)| status.as_ref().map_or(Level::FIRST, |status| status.level));
        let Some(level) = levels.min().filter(|level| *level > self.level()) else { return Ok(()) };
        self.append(Command::Checkpoint(level).encode().into(), CALL_TIMEOUT).await?;
        tracing::info!(target: "agent::server", %level, "all servers support a new feature level, and use it from now on");
        Ok(())
    }

    /// Returns the names of all members with their responses.
    async fn ask_members(&self) -> Vec<(String, Option<Status>)> {
        let members = self.metrics().membership_config;
        let asked = members.nodes().map(|(id, peer)| async move {
            let name = if peer.name.is_empty() { id.to_string() } else { peer.name.clone() };
            (name, self.ask(&id.to_server_id()).await)
        });
        futures::future::join_all(asked).await
    }

    /// Checks that a majority of the voters after a change can store entries. Otherwise, the change
    /// would never be committed, and neither would any later write.
    pub(crate) async fn require_majority_after(
        &self,
        change: &ChangeMembers<PeerId, Peer>,
    ) -> Result<(), ProposeError> {
        let metrics = self.metrics();
        let voters = metrics.membership_config.get_joint_config().last();
        let before = voters.ok_or(ProposeError::NotLeader)?;
        let after = match change {
            ChangeMembers::AddVoterIds(ids) => before | ids,
            ChangeMembers::RemoveVoters(ids) => before - ids,
            _ => return Ok(()),
        };
        // Raft itself refuses to remove the last voter.
        if after == *before || after.is_empty() {
            return Ok(());
        }
        if metrics.replication.is_none() {
            return Err(ProposeError::NotLeader);
        }
        let responses: FuturesUnordered<_> =
            after.iter().map(|id| self.keeps_up(*id, metrics.last_log_index)).collect();
        let voters = after.len();
        let needed = after.len() / 2 + 1;
        let found = responses.filter(|it| std::future::ready(*it)).take(needed).count().await;
        if found == needed {
            return Ok(());
        }
        if self.metrics().replication.is_none() {
            return Err(ProposeError::NotLeader);
        }
        Err(ProposeError::failed(format!(
            "only {found} of the {voters} resulting voters work, which is no majority; start or remove the failed \
             servers first. Nothing was changed"
        )))
    }

    /// Returns whether a member follows this leader, has its entries up to `index`, and can store
    /// more.
    async fn keeps_up(&self, id: PeerId, index: Option<u64>) -> bool {
        if id.0 == self.settings.id {
            return true;
        }
        let silence_max = self.settings.election_time();
        let wait = self.raft.wait(Some(STATUS_POLL_TIMEOUT));
        let follows = wait.metrics(
            |metrics| {
                let held = metrics.replication.as_ref().and_then(|all| all.get(&id)?.index());
                let heard = metrics.heartbeat.as_ref().and_then(|all| *all.get(&id)?);
                held >= index && heard.is_some_and(|heard| heard.elapsed() <= silence_max)
            },
            "",
        );
        follows.await.is_ok() && self.ask(&id.to_server_id()).await.is_some_and(|it| it.can_store)
    }

    /// Returns the status of a server; `None` if it does not respond in time.
    pub(crate) async fn ask(&self, server: &ServerId) -> Option<Status> {
        let id = Uuid::parse_str(server).ok()?;
        if id == self.settings.id {
            return Some(self.status_poll.status());
        }
        let address = self.directory.address(server)?;
        let target =
            Target { address, server: Some(id), connection_kind: ConnectionKind::Heartbeats };
        let response = self
            .status_poll
            .pool
            .call(target, Method::Status as u8, Bytes::new(), STATUS_POLL_TIMEOUT)
            .await
            .ok()?;
        let status = message::decode::<Result<Status, IgnoredAny>>(&response).ok()?.ok()?;
        self.status_poll.reports.record(server, status.progress);
        Some(status)
    }

    async fn poll_while_leading(&self) {
        let mut leadership = self.leadership();
        while leadership.wait_for(|state| state.is_local).await.is_ok() {
            tokio::select! {
                biased;
                _ = leadership.wait_for(|state| !state.is_local) => {}
                () = self.poll_regularly() => {}
                () = self.follow_progress() => {}
            }
            *self.status_poll.comparison.lock() = Comparison::default();
        }
    }

    async fn poll_regularly(&self) {
        let interval = self.settings.compare_interval;
        let mut due = Instant::now() + interval;
        loop {
            let all = self.ask_members().await;
            if matches!(self.raise_level(&all).await, Err(ProposeError::NotLeader)) {
                sleep(RETRY_DELAY).await;
                continue;
            }
            self.record(compare(&self.status_poll.status(), &all));
            if Instant::now() >= due && all.len() > 1 {
                due = Instant::now() + interval;
                if let Err(ProposeError::Failed(error)) =
                    self.propose(Command::Checkpoint(self.level()).encode().into()).await
                {
                    tracing::warn!(target: "agent::server", %error, "failed to compare the states, will retry");
                }
            }
            sleep(STATUS_POLL_INTERVAL.min(interval / 4)).await;
        }
    }

    fn record(&self, comparison: Option<Comparison>) {
        let Some(new) = comparison else { return };
        let mut last = self.status_poll.comparison.lock();
        // A server that has not finished its digest yet has not recovered.
        let is_incomplete =
            new.compared < last.compared && new.diverged.len() < last.diverged.len();
        if *last == new
            || (is_incomplete && new.compared < self.metrics().membership_config.nodes().count())
        {
            return;
        }
        if !new.diverged.is_empty() {
            tracing::error!(
                target: "agent::server", servers = new.diverged.join(", "), index = new.index,
                "the state of these servers differs from the state of the others: see docs/operations/recovery.md"
            );
        }
        *last = new;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(version: &str, index: u64, hash: &str) -> Status {
        let digest = Some(Digest { index, hash: hash.to_owned() });
        Status { level: Level::SUPPORTED, version: version.to_owned(), digest, ..Status::default() }
    }

    /// The first server is the leader.
    fn diverged(all: &[Status]) -> Vec<String> {
        let named: Vec<_> =
            all.iter().enumerate().map(|(name, it)| (name.to_string(), Some(it.clone()))).collect();
        compare(&all[0], &named).expect("the leader has a digest").diverged
    }

    #[test]
    fn the_minority_has_diverged_even_if_it_leads() {
        assert_eq!(
            diverged(&[status("1", 5, "a"), status("1", 5, "b"), status("1", 5, "b")]),
            ["0"]
        );
        assert_eq!(diverged(&[status("1", 5, "a"), status("1", 5, "b")]), ["1"]);
    }

    #[test]
    fn other_checkpoints_and_versions_are_not_compared() {
        assert!(
            diverged(&[status("1", 5, "a"), status("1", 4, "b"), status("2", 5, "b")]).is_empty()
        );
    }
}
