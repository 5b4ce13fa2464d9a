//! The events of the scenario.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench::fleet_results::Phase;
use local::limits::RESTORE_SPREAD;
use tokio::time::sleep;

use super::cluster::Cluster;
use super::servers::Server;
use crate::control::Command;
use crate::layout::{SERVERS, UPDATED_TAG, holds_lock};
use crate::options::Options;

/// Default number of hollow agents that start per second.
const HOLLOW_START_RATE: u32 = 125;
/// Default number of real agents that start per second.
const REAL_START_RATE: u32 = 10;
/// Documented time for the registrations after a restore, in addition to the time for each agent.
const RESTORE_MARGIN: Duration = Duration::from_secs(30);

/// Times from an event until the cluster works again. With several events, the longest ones.
#[derive(Default)]
pub struct Recovery {
    /// Time until a write succeeds.
    pub write: Option<Duration>,
    /// Time until all agents are up to date.
    pub agents: Option<Duration>,
    /// Time from the start of a single server until it has rejoined.
    pub server: Option<Duration>,
}

/// State of the scenario.
pub struct Scenario<'a> {
    /// The cluster.
    pub cluster: Cluster,
    /// Recovery in the current phase.
    pub recovery: Recovery,
    options: &'a Options,
    /// Snapshot from before the rollout, or else from before the start.
    snapshot: Vec<u8>,
}

impl<'a> Scenario<'a> {
    /// Creates the scenario for a cluster without agents.
    pub fn new(cluster: Cluster, options: &'a Options) -> Self {
        Self { cluster, recovery: Recovery::default(), options, snapshot: Vec::new() }
    }

    /// Runs a phase until the cluster has recovered, and then watches for late damage.
    pub async fn run(&mut self, phase: Phase) -> Result<()> {
        let time = Duration::from_secs(self.options.seconds);
        match phase {
            Phase::Start => self.start().await?,
            Phase::Idle => {}
            Phase::Rollout => self.roll_out(time / 3).await?,
            Phase::LeaderLoss => self.lose_leader().await?,
            Phase::RollingRestart => self.restart_each_server().await?,
            Phase::Outage => self.outage(time).await?,
            Phase::Restore => self.restore().await?,
        }
        self.cluster.await_servers().await?;
        let observation = match phase {
            Phase::Idle => time,
            // Sessions expire after twice their TTL, and the next phase may lose locks.
            Phase::Outage => time / 2,
            Phase::Start => time / 4,
            _ => time / 12,
        };
        self.cluster.observe(observation).await?;
        self.cluster.leader().await?;
        // A holder only notices the loss with its next renewal.
        let locks = (0..self.cluster.layout.agents).filter(|agent| holds_lock(*agent)).count();
        let missing = locks.saturating_sub(self.cluster.held_locks().await?);
        let lost = &mut self.cluster.incidents.lost_locks;
        *lost = (*lost).max(missing as u64);
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        self.save_snapshot().await?;
        let Cluster { generator, layout, launcher, .. } = &mut self.cluster;
        let default_rate = if layout.is_real { REAL_START_RATE } else { HOLLOW_START_RATE };
        let interval =
            Duration::from_secs(1) / self.options.start_rate.map_or(default_rate, u32::from);
        let started = Instant::now();
        for agent in 0..layout.agents {
            if let Some(early) = (interval * agent as u32).checked_sub(started.elapsed()) {
                sleep(early).await;
            }
            if layout.is_real {
                generator.processes.push(launcher.start(layout, &layout.agent_settings(agent))?);
            }
            generator.send(Command::StartAgents(agent + 1))?;
        }
        self.cluster.await_instances().await?;
        println!("    all instances are registered after {:.0?}", started.elapsed());
        // Followers answer the lookups, and can lag.
        self.cluster.observe(Duration::from_secs(1)).await?;
        self.cluster.generator.send(Command::StartApplications)?;
        self.await_agents(started).await
    }

    async fn roll_out(&mut self, time: Duration) -> Result<()> {
        self.save_snapshot().await?;
        let end = Instant::now() + time;
        self.cluster.generator.send(Command::Rollout(time))?;
        self.cluster.observe(time).await?;
        self.await_agents(end).await
    }

    async fn lose_leader(&mut self) -> Result<()> {
        let leader = self.cluster.leader().await?;
        let killed = Instant::now();
        self.cluster.servers[leader].kill()?;
        self.recover(killed, true).await?;
        self.rejoin(leader).await
    }

    /// Restarts the followers and then the leader, each when the cluster has recovered.
    async fn restart_each_server(&mut self) -> Result<()> {
        let first_leader = self.cluster.leader().await?;
        for server in (1..=SERVERS).map(|offset| (first_leader + offset) % SERVERS) {
            let is_leader = self.cluster.leader().await? == server;
            // A stopping server still serves the agents that it has not sent away.
            self.cluster.servers[server].stop().await?;
            self.recover(Instant::now(), is_leader).await?;
            self.rejoin(server).await?;
        }
        Ok(())
    }

    async fn rejoin(&mut self, server: usize) -> Result<()> {
        let started = Instant::now();
        self.cluster.servers[server].resume()?;
        self.cluster.await_servers().await?;
        self.recovery.server = self.recovery.server.max(Some(started.elapsed()));
        Ok(())
    }

    async fn save_snapshot(&mut self) -> Result<()> {
        self.snapshot = self.cluster.api()?.send("GET", "/v1/snapshot", b"").await?.body;
        Ok(())
    }

    async fn outage(&mut self, time: Duration) -> Result<()> {
        self.cluster.servers.iter_mut().try_for_each(Server::kill)?;
        self.cluster.observe(time).await?;
        let resumed = Instant::now();
        self.cluster.servers.iter_mut().try_for_each(Server::resume)?;
        self.recover(resumed, true).await
    }

    async fn restore(&mut self) -> Result<()> {
        let started = Instant::now();
        self.cluster.api()?.send("PUT", "/v1/snapshot", &self.snapshot).await?;
        // The agents spread their registrations by their own clock, which may be dilated.
        self.cluster.sample().await?;
        let restored = self.cluster.clock;
        self.cluster.write().await?;
        self.recovery.write = Some(started.elapsed());
        let mut reverted = self.cluster.layout.services();
        reverted.retain(|service| service.is_in_rollout() && self.options.selects(Phase::Rollout));
        self.cluster.await_instances().await?;
        self.cluster.await_catalog(reverted, UPDATED_TAG).await?;
        self.cluster.sample().await?;
        let time = self.cluster.clock - restored;
        println!("    all agents registered again after {time:.0?} on their clock");
        self.await_agents(started).await?;
        let limit = RESTORE_SPREAD * self.cluster.layout.agents as u32 + RESTORE_MARGIN;
        ensure!(
            time <= limit,
            "the agents registered again after {time:.0?}, not within {limit:?}"
        );
        Ok(())
    }

    /// Writes the watched key after an event, and waits until all agents have seen it.
    async fn recover(&mut self, event: Instant, needs_election: bool) -> Result<()> {
        if needs_election {
            self.cluster.await_election().await?;
        } else {
            self.cluster.write().await?;
        }
        self.recovery.write = self.recovery.write.max(Some(event.elapsed()));
        self.await_agents(event).await
    }

    async fn await_agents(&mut self, event: Instant) -> Result<()> {
        let earlier = self.recovery.agents.take();
        self.cluster.await_agents().await?;
        self.recovery.agents = earlier.max(Some(event.elapsed()));
        Ok(())
    }
}
