//! The running cluster, and the conditions for which the phases wait.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::generator::Generator;
use super::servers::{Launcher, Server, create_tokens};
use crate::control::Incidents;
use crate::http::Api;
use crate::layout::{Layout, SERVERS, Service, WATCHED_KEY};
use crate::options::Options;

/// Interval at which conditions are tested and the servers are sampled.
const POLL: Duration = Duration::from_millis(200);
/// Interval of the progress messages.
const PROGRESS: Duration = Duration::from_secs(10);

/// Servers with their agents.
pub struct Cluster {
    /// Agents and applications. They stop before the servers.
    pub generator: Generator,
    /// The servers.
    pub servers: Vec<Server>,
    /// Names and addresses.
    pub layout: Layout,
    /// Starts real agents.
    pub launcher: Launcher,
    /// Incidents of the current phase.
    pub incidents: Incidents,
    /// Raft terms of the current phase that no event explains.
    pub elections: u64,
    /// Time on the clock of the agents at the last sample.
    pub clock: Duration,
    /// Latest Raft term that has been counted or explained.
    term: u64,
    /// Flags of the watched key.
    generation: u64,
    /// Number of agents that are up to date.
    current: usize,
    timeout: Duration,
}

impl Cluster {
    /// Starts the servers and the workers, and creates the tokens.
    pub async fn start(layout: Layout, launcher: Launcher, options: &Options) -> Result<Self> {
        launcher.create_certificates(&layout.data)?;
        let servers = (0..SERVERS).map(|number| Server::start(&launcher, &layout, number));
        let servers: Vec<_> = servers.collect::<Result<_>>()?;
        let limit = Duration::from_secs(options.timeout);
        let ready = async {
            while check_health(&servers[0].api).await.is_err() {
                sleep(POLL).await;
            }
        };
        timeout(limit, ready).await.context("the servers do not start; see their logs")?;
        let generator = Generator::start(&layout, options).await?;
        create_tokens(&servers[0].api, &layout).await?;
        let mut cluster = Self {
            generator,
            servers,
            layout,
            launcher,
            incidents: Incidents::default(),
            elections: 0,
            clock: Duration::ZERO,
            term: 0,
            generation: 0,
            current: 0,
            timeout: limit,
        };
        cluster.await_election().await?;
        Ok(cluster)
    }

    /// Returns the API of a running server.
    pub fn api(&self) -> Result<&Api> {
        Ok(&self.servers.iter().find(|it| it.is_running).context("no server is running")?.api)
    }

    /// Collects the reports of the applications, and the usage of the servers.
    pub async fn sample(&mut self) -> Result<()> {
        let status = self.generator.status(self.generation).await?;
        self.current = status.current;
        self.clock = status.clock;
        self.incidents += status.incidents;
        self.servers.iter_mut().try_for_each(Server::sample)
    }

    /// Keeps sampling for this time.
    pub async fn observe(&mut self, time: Duration) -> Result<()> {
        let started = Instant::now();
        while let Some(left) = time.checked_sub(started.elapsed()) {
            sleep(left.min(5 * POLL)).await;
            self.sample().await?;
        }
        Ok(())
    }

    /// Repeats `attempt` until it succeeds. Its errors are the progress messages.
    async fn until<T>(&mut self, mut attempt: impl AsyncFnMut(&Self) -> Result<T>) -> Result<T> {
        let started = Instant::now();
        let mut printed = started;
        loop {
            let error = match timeout(self.timeout, attempt(self)).await? {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            ensure!(started.elapsed() < self.timeout, "after {:?}: {error:#}", self.timeout);
            if printed.elapsed() >= PROGRESS {
                printed = Instant::now();
                let errors: u64 = self.incidents.errors.values().sum();
                println!("    {:.0?}: {error:#} ({errors} errors)", started.elapsed());
            }
            sleep(POLL).await;
            self.sample().await?;
        }
    }

    /// Returns the number of the leader, and counts the elections since the previous call.
    pub async fn leader(&mut self) -> Result<usize> {
        let find = async |cluster: &Self| {
            for (number, server) in cluster.servers.iter().enumerate() {
                if let Ok(stats) = server.stats().await
                    && stats.is_leader
                {
                    return Ok((number, stats.term));
                }
            }
            bail!("no server is the leader")
        };
        let (leader, term) = self.until(find).await?;
        self.elections += term.saturating_sub(self.term);
        self.term = self.term.max(term);
        Ok(leader)
    }

    /// Waits for the first leader after an event that requires an election, and for a write.
    pub async fn await_election(&mut self) -> Result<()> {
        let before = self.elections;
        self.leader().await?;
        self.elections = before;
        self.write().await
    }

    /// Changes the key that all agents watch.
    pub async fn write(&mut self) -> Result<()> {
        self.generation += 1;
        self.current = 0;
        let path = format!("/v1/kv/{WATCHED_KEY}?flags={}", self.generation);
        self.until(async |cluster| cluster.api()?.put(&path, &Value::Null).await.map(drop)).await
    }

    /// Waits until the applications of all agents have seen the latest changes.
    pub async fn await_agents(&mut self) -> Result<()> {
        self.sample().await?;
        self.until(async |Self { current, layout, .. }| {
            ensure!(*current == layout.agents, "{current} agents are up to date");
            Ok(())
        })
        .await
    }

    /// Waits until all servers are healthy voters, and know all agents as alive.
    pub async fn await_servers(&mut self) -> Result<()> {
        // The shared member list of hollow agents is a member too.
        let expected = self.layout.agents + SERVERS + usize::from(!self.layout.is_real);
        self.until(async |cluster| {
            for server in &cluster.servers {
                check_health(&server.api).await?;
                let members = server.stats().await?.members;
                ensure!(members == expected, "a server knows {members} live members");
            }
            Ok(())
        })
        .await
    }

    /// Waits until the leader has all instances of these services, passing and with this tag.
    pub async fn await_catalog(&mut self, mut services: Vec<Service>, tag: &str) -> Result<()> {
        self.until(async |cluster| {
            while let Some(service) = services.last() {
                let path = format!("/v1/health/service/{}?passing&tag={tag}", service.name());
                let body = cluster.api()?.send("GET", &path, b"").await?.body;
                let found = serde_json::from_slice::<Vec<serde::de::IgnoredAny>>(&body)?.len();
                ensure!(found == service.size, "{} has {found} {tag} instances", service.name());
                services.pop();
            }
            Ok(())
        })
        .await
    }

    /// Waits until the catalog has the instances of all agents.
    pub async fn await_instances(&mut self) -> Result<()> {
        let expected = self.layout.agents * Service::on_agent(0).len();
        self.until(async |cluster| {
            // Counting takes time on the leader.
            sleep(4 * POLL).await;
            let usage = cluster.api()?.get("/v1/operator/usage").await?;
            let found = &usage["Usage"][crate::layout::DATACENTER]["BillableServiceInstances"];
            ensure!(*found == expected, "{found} instances are registered");
            Ok(())
        })
        .await
    }

    /// Returns the number of locks that have a holder.
    pub async fn held_locks(&mut self) -> Result<usize> {
        let keys = self.until(async |it| it.api()?.get("/v1/kv/?recurse&consistent").await).await?;
        Ok(keys.as_array().into_iter().flatten().filter(|key| key["Session"].is_string()).count())
    }
}

/// Fails unless the cluster tolerates the loss of a server.
async fn check_health(api: &Api) -> Result<()> {
    let health = api.get("/v1/operator/autopilot/health").await.unwrap_or_default();
    ensure!(health["FailureTolerance"] == 1, "not all servers are healthy voters");
    Ok(())
}
