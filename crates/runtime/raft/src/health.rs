//! Health of the servers as seen by the leader, for autopilot and the membership manager.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use model::version::CONSUL_API_VERSION;
use model::{
    AutopilotConfig, AutopilotHealth, AutopilotState, MemberStatus, ServerHealth, ServerId,
    ServerState, format_duration,
};
use openraft::{Instant as _, LogIdOptionExt};
use parking_lot::Mutex;
use rpc::directory::KnownServer;
use rpc::limits::LAG_MAX;
use tokio::time::Instant;

use super::node::RaftNode;
use super::settings::Timeouts;

/// Time of a server's last health change.
#[derive(Clone, Copy, Debug)]
pub struct HealthChange {
    is_healthy: bool,
    /// Monotonic time, for the membership rules.
    pub at: Instant,
    /// Wall clock time, for API responses.
    time: SystemTime,
    /// Last index of a server that lacks entries, and the time since which it is unchanged.
    behind: Option<(u64, Instant)>,
}

/// The leader's record of each server's health. It is reset when the leader changes.
pub(super) type HealthHistory = Arc<Mutex<(u64, BTreeMap<ServerId, HealthChange>)>>;

impl RaftNode {
    /// Checks all servers. `StableSince` is only correct if this is called regularly.
    #[must_use]
    pub fn check_health(&self, config: &AutopilotConfig) -> Vec<(ServerHealth, HealthChange)> {
        let metrics = self.metrics();
        let own = self.id();
        let servers = self.directory.servers();
        let last = metrics.last_log_index.unwrap_or(0);
        // An idle leader has no contact between two heartbeats.
        let heartbeat = Timeouts::new(self.settings().multiplier).heartbeat;
        let contact_max = config.last_contact_threshold.saturating_add(2 * heartbeat);
        let mut memory = self.memory.lock();
        if memory.0 != metrics.current_term {
            *memory = (metrics.current_term, BTreeMap::new());
        }
        let members = self.configuration().servers;
        memory.1.retain(|id, _| members.iter().any(|member| member.id == *id));
        let evaluate = |member: &model::RaftServer| {
            let is_own = member.id == own;
            let known = servers.iter().find(|server| server.id == member.id);
            let peer = uuid::Uuid::parse_str(&member.id).ok().map(super::types::PeerId);
            let replicated =
                peer.and_then(|id| metrics.replication.as_ref()?.get(&id).copied().flatten());
            let contacted =
                peer.and_then(|id| metrics.heartbeat.as_ref()?.get(&id).copied().flatten());
            let contact =
                if is_own { Some(Duration::ZERO) } else { contacted.map(|at| at.elapsed()) };
            let held = if is_own { metrics.last_applied } else { replicated };
            let index = if is_own { last } else { held.index().unwrap_or(0) };
            let before =
                memory.1.get(&member.id).and_then(|it| it.behind).filter(|(it, _)| *it == index);
            let behind = (index < last).then(|| before.unwrap_or((index, Instant::now())));
            // Heartbeats are no contact for a server that stores no entries.
            let stuck = behind.map(|(_, since)| since.elapsed()).filter(|time| *time > LAG_MAX);
            let contact = contact.map(|contact| contact.max(stuck.unwrap_or_default()));
            let is_alive =
                is_own || known.is_some_and(|server| server.status == MemberStatus::Alive);
            let is_healthy = is_alive
                && (is_own || self.status_poll.reports.can_serve(&member.id))
                && contact.is_some_and(|contact| contact <= contact_max)
                && last.saturating_sub(index) <= config.max_trailing_logs;
            let now =
                HealthChange { is_healthy, at: Instant::now(), time: SystemTime::now(), behind };
            let since = memory.1.entry(member.id.clone()).or_insert(now);
            since.behind = behind;
            if since.is_healthy != is_healthy {
                *since = now;
            }
            let health = ServerHealth {
                id: member.id.clone(),
                name: member.node.as_str().into(),
                address: member.address.clone(),
                serf_status: serf_status(is_own, known).to_owned(),
                version: known
                    .map_or_else(|| CONSUL_API_VERSION.to_owned(), |server| server.version.clone()),
                leader: member.leader,
                last_contact: contact.map(rounded).map(format_duration).unwrap_or_default(),
                last_term: held.map_or(0, |id| id.leader_id.term),
                last_index: index,
                healthy: is_healthy,
                voter: member.voter,
                stable_since: humantime::format_rfc3339_seconds(since.time).to_string(),
            };
            (health, *since)
        };
        members.iter().map(evaluate).collect()
    }

    /// Returns the time for which the leader of this term has seen a server as unhealthy.
    pub(crate) fn unhealthy_for(&self, term: u64, id: &ServerId) -> Duration {
        let memory = self.memory.lock();
        let change = memory.1.get(id).filter(|change| memory.0 == term && !change.is_healthy);
        change.map_or(Duration::ZERO, |change| change.at.elapsed())
    }

    /// Returns the health of all servers.
    #[must_use]
    pub fn autopilot_health(&self, config: &AutopilotConfig) -> AutopilotHealth {
        let servers: Vec<ServerHealth> =
            self.check_health(config).into_iter().map(|(health, _)| health).collect();
        AutopilotHealth {
            healthy: !servers.is_empty() && servers.iter().all(|server| server.healthy),
            failure_tolerance: tolerance(&servers),
            servers: (!servers.is_empty()).then_some(servers),
        }
    }

    /// Returns the complete autopilot state. `zones` contains the redundancy zones of the servers,
    /// and `metas` the metadata of their nodes.
    #[must_use]
    pub fn autopilot_state(
        &self,
        config: &AutopilotConfig,
        metas: &BTreeMap<ServerId, BTreeMap<String, String>>,
    ) -> AutopilotState {
        let evaluated: Vec<ServerHealth> =
            self.check_health(config).into_iter().map(|(health, _)| health).collect();
        let known = self.directory.servers();
        let is_replica =
            |id: &ServerId| known.iter().any(|server| server.id == *id && server.is_non_voter);
        let voters = evaluated.iter().filter(|server| server.voter);
        let standbys = evaluated
            .iter()
            .filter(|server| !server.voter && server.healthy && !is_replica(&server.id))
            .count();
        let failure_tolerance = tolerance(&evaluated);
        let state = |server: &ServerHealth| {
            let replica = is_replica(&server.id);
            let meta = metas.get(&server.id);
            let zone = meta
                .and_then(|meta| meta.get(&config.redundancy_zone_tag))
                .cloned()
                .unwrap_or_default();
            let (status, kind) = match (server.leader, server.voter) {
                (true, _) => ("leader", "voter"),
                (false, true) => ("voter", "voter"),
                (false, false) if replica => ("non-voter", "read-replica"),
                (false, false) if !zone.is_empty() => ("non-voter", "zone-standby"),
                (false, false) => ("non-voter", "voter"),
            };
            ServerState {
                id: server.id.clone(),
                name: server.name.clone(),
                address: server.address.clone(),
                node_status: server.serf_status.clone(),
                version: server.version.clone(),
                last_contact: server.last_contact.clone(),
                last_term: server.last_term,
                last_index: server.last_index,
                healthy: server.healthy,
                stable_since: server.stable_since.clone(),
                redundancy_zone: zone,
                read_replica: replica,
                status: status.to_owned(),
                meta: meta.cloned(),
                node_type: kind.to_owned(),
            }
        };
        AutopilotState {
            healthy: !evaluated.is_empty() && evaluated.iter().all(|server| server.healthy),
            failure_tolerance,
            optimistic_failure_tolerance: failure_tolerance + standbys as u64,
            servers: evaluated.iter().map(|server| (server.id.clone(), state(server))).collect(),
            leader: evaluated
                .iter()
                .find(|server| server.leader)
                .map(|server| server.id.clone())
                .unwrap_or_default(),
            voters: voters.map(|server| server.id.clone()).collect(),
            read_replicas: evaluated
                .iter()
                .map(|server| server.id.clone())
                .filter(is_replica)
                .collect(),
        }
    }
}

fn serf_status(is_own: bool, known: Option<&KnownServer>) -> &'static str {
    match known.map(|server| server.status) {
        _ if is_own => "alive",
        Some(MemberStatus::Alive) => "alive",
        Some(MemberStatus::Leaving) => "leaving",
        Some(MemberStatus::Left) => "left",
        Some(MemberStatus::Failed) => "failed",
        None => "none",
    }
}

/// Returns the number of healthy voters that can fail without losing the majority.
fn tolerance(servers: &[ServerHealth]) -> u64 {
    let voters = servers.iter().filter(|server| server.voter).count();
    let healthy = servers.iter().filter(|server| server.voter && server.healthy).count();
    healthy.saturating_sub(voters / 2 + 1) as u64
}

/// Rounds a duration to a tenth of a millisecond.
fn rounded(contact: Duration) -> Duration {
    Duration::from_micros(u64::try_from(contact.as_micros()).unwrap_or(u64::MAX) / 100 * 100)
}
