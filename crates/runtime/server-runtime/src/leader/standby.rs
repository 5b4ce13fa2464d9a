//! Observations that decide whether a cluster with restored data replaces the original one.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serf::{Status, member_tags};
use state::RestoreStep;
use tokio::time::Instant;

use super::context::LeaderContext;

/// Interval of the probes of the original servers.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the probes once the original servers have responded.
const RUNNING_PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// Number of probes without a response after which the original servers count as gone.
const PROBES_MAX: u32 = 5;

/// Probes of the original servers during one term of leadership.
#[derive(Default)]
pub(super) struct StandbyWatch {
    /// Index of the restore that the probes belong to.
    since: u64,
    /// Number of probes since the last response.
    probes: u32,
    next_probe: Option<Instant>,
}

impl StandbyWatch {
    /// Takes over if an agent of the snapshot has joined, and otherwise finds out whether the servers
    /// of the snapshot still run. `ports` are their likely gossip ports. Returns the time of the
    /// next call, if one is needed before the members change.
    pub async fn advance(
        &mut self,
        context: &LeaderContext,
        responders: &BTreeSet<Arc<str>>,
        ports: impl FnOnce() -> Vec<u16>,
    ) -> Option<Instant> {
        let standby = context.raft.reader().load().standby().cloned()?;
        let now = Instant::now();
        let has_agent = context.lan.members().iter().any(|it| {
            it.status == Status::Alive && standby.agents.contains(member_tags::tag(it, "id"))
        });
        if has_agent {
            let done = context.local.take_over("an agent of the snapshot has joined").await;
            return done.is_err().then_some(now + PROBE_INTERVAL);
        }
        if standby.is_original_running == Some(false) {
            return None;
        }
        if self.since != standby.since {
            *self = Self { since: standby.since, ..Self::default() };
        }
        let responds = self.probes > 0
            && standby.servers.iter().any(|(name, _)| responders.contains(name.as_str()));
        let is_due = self.next_probe.is_none_or(|at| now >= at);
        if responds {
            self.probes = 0;
        }
        let is_gone = is_due && self.probes >= PROBES_MAX;
        if is_gone || responds && standby.is_original_running.is_none() {
            let step = RestoreStep::Original { is_running: responds };
            // After a failure, the next probes lead here again.
            let _ = context.local.change_standby(standby.since, step).await;
        }
        if !is_due {
            return self.next_probe;
        }
        let ports = ports();
        let members = context.lan.members();
        let servers = standby
            .servers
            .iter()
            .filter_map(|(name, ip)| Some((name, ip.parse::<IpAddr>().ok()?)));
        // A new server with the name and the address of an original one would answer for it.
        let servers = servers.filter(|(name, ip)| {
            !members.iter().any(|it| *it.name == *name.as_str() && it.addr.ip() == *ip)
        });
        let targets = servers.flat_map(|(name, ip)| {
            ports.iter().map(move |port| (Arc::from(name.as_str()), SocketAddr::new(ip, *port)))
        });
        context.lan.ping_absent(&Vec::from_iter(targets));
        self.probes += 1;
        let is_running = standby.is_original_running == Some(true);
        self.next_probe =
            Some(now + if is_running { RUNNING_PROBE_INTERVAL } else { PROBE_INTERVAL });
        self.next_probe
    }
}
