//! Status of the node: the Raft configuration and the `raft` section of `consul info`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use model::{RaftConfiguration, RaftServer};
use openraft::{Instant as _, LogIdOptionExt, ServerState};

use super::node::RaftNode;
use super::types::PeerId;

/// Returns the voters of the latest configuration, without those whose promotion is not committed.
/// A change has two steps, and until its end a new voter cannot stand in for an old one.
fn settled_voters(latest: &[BTreeSet<PeerId>], committed: &[BTreeSet<PeerId>]) -> BTreeSet<PeerId> {
    match (latest, committed) {
        ([voters], [old, _]) => voters & old,
        ([voters, ..], _) => voters.clone(),
        ([], _) => BTreeSet::new(),
    }
}

impl RaftNode {
    /// Returns the configuration in the format of `/v1/operator/raft/configuration`. As in Consul,
    /// servers that are unknown to gossip have the name `(unknown)`. The addresses are the current
    /// ones.
    #[must_use]
    pub fn configuration(&self) -> RaftConfiguration {
        let metrics = self.metrics();
        let members = &metrics.membership_config;
        let voters = settled_voters(
            members.get_joint_config(),
            metrics.committed_membership_config.get_joint_config(),
        );
        let leader = self.leadership().current().leader.map(|(id, _)| id);
        let servers = members.nodes().map(|(id, peer)| {
            let server = id.to_server_id();
            let known = self.directory.server(&server).map(|known| known.name.to_string());
            let own = (id.0 == self.settings.id).then(|| self.settings.name.to_string());
            let replicated =
                metrics.replication.as_ref().and_then(|all| all.get(id).copied().flatten());
            let is_self = id.0 == self.settings.id;
            let last = if is_self { metrics.last_log_index } else { replicated.index() };
            RaftServer {
                node: own.or(known).unwrap_or_else(|| "(unknown)".to_owned()),
                address: self.directory.address(&server).unwrap_or(peer.address).to_string(),
                leader: leader.as_ref() == Some(&server),
                id: server,
                protocol_version: "3".to_owned(),
                voter: voters.contains(id),
                last_index: last.unwrap_or(0),
            }
        });
        RaftConfiguration {
            servers: servers.collect(),
            index: members.log_id().index().unwrap_or(0),
        }
    }

    /// Returns the time since the last contact to a majority; `None` if this server is not the
    /// leader or is alone.
    #[must_use]
    pub fn quorum_silence(&self) -> Option<std::time::Duration> {
        let metrics = self.metrics();
        let has_others = self.configuration().servers.len() > 1;
        let silence = metrics
            .last_quorum_acked
            .filter(|_| metrics.state == ServerState::Leader && has_others)?;
        Some(silence.elapsed())
    }

    /// Returns the typical duration of a write to the log, or the age of a write that takes longer.
    #[must_use]
    pub fn write_latency(&self) -> std::time::Duration {
        self.log.typical_write().max(self.log.pending_write())
    }

    /// Returns the index of the last applied entry.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.metrics().last_applied.index().unwrap_or(0)
    }

    /// Returns the current term if this server was a candidate in it.
    #[must_use]
    pub fn candidacy(&self) -> Option<u64> {
        let vote = self.metrics().vote;
        (vote.leader_id.voted_for == PeerId(self.settings.id)).then_some(vote.leader_id.term)
    }

    /// Returns the `raft` section of `consul info`, with Consul's keys.
    #[must_use]
    pub fn stats(&self) -> BTreeMap<String, String> {
        let metrics = self.metrics();
        let configuration = self.configuration();
        let is_leader = self.is_leader();
        let state = match metrics.state {
            ServerState::Leader if is_leader => "Leader",
            ServerState::Candidate => "Candidate",
            ServerState::Leader | ServerState::Follower | ServerState::Learner => "Follower",
            ServerState::Shutdown => "Shutdown",
        };
        let last_contact = match self.contact.leader() {
            Some(_) if is_leader => "0".to_owned(),
            Some(leader) => format!("{}ms", leader.until.elapsed().as_millis()),
            None => "never".to_owned(),
        };
        let mut servers = String::from("[");
        for (number, server) in configuration.servers.iter().enumerate() {
            let space = if number > 0 { " " } else { "" };
            let suffrage = if server.voter { "Voter" } else { "Nonvoter" };
            // Writing to a string cannot fail.
            let _ = write!(
                servers,
                "{space}{{Suffrage:{suffrage} ID:{} Address:{}}}",
                server.id, server.address
            );
        }
        servers.push(']');
        let others = configuration
            .servers
            .iter()
            .filter(|server| server.voter && server.id != self.id())
            .count();
        let committed = metrics.cluster_committed.max(metrics.local_committed);
        let pending = committed
            .index()
            .unwrap_or(0)
            .saturating_sub(metrics.last_applied.index().unwrap_or(0));
        let last_term = metrics.last_applied.map_or(0, |id| id.leader_id.term);
        let snapshot = metrics.snapshot;
        let pairs = [
            ("applied_index", metrics.last_applied.index().unwrap_or(0).to_string()),
            ("commit_index", committed.index().unwrap_or(0).to_string()),
            ("fsm_pending", pending.to_string()),
            ("last_contact", last_contact),
            ("last_log_index", metrics.last_log_index.unwrap_or(0).to_string()),
            ("last_log_term", last_term.to_string()),
            ("last_snapshot_index", snapshot.index().unwrap_or(0).to_string()),
            ("last_snapshot_term", snapshot.map_or(0, |id| id.leader_id.term).to_string()),
            ("latest_configuration", servers),
            ("latest_configuration_index", configuration.index.to_string()),
            ("num_peers", others.to_string()),
            ("protocol_version", "3".to_owned()),
            ("protocol_version_max", "3".to_owned()),
            ("protocol_version_min", "0".to_owned()),
            ("snapshot_version_max", "1".to_owned()),
            ("snapshot_version_min", "0".to_owned()),
            ("state", state.to_owned()),
            ("term", metrics.current_term.to_string()),
        ];
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promoted_server_is_reported_as_a_voter_after_both_steps() {
        let joint = [2, 3].map(|count: u64| (1..=count).map(PeerId::from).collect());
        let (old, new) = joint.split_at(1);
        let steps = [(&joint[..], old), (&joint, &joint), (new, &joint), (new, new)];
        assert_eq!(
            steps.map(|(latest, committed)| settled_voters(latest, committed).len()),
            [2, 2, 2, 3]
        );
    }
}
