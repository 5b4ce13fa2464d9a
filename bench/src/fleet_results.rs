//! Results of the benchmark with many client agents.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

/// Path of the published results in the repository.
pub const FILE: &str = "bench/results/fleet.json";

/// Part of the scenario. The phases run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Phase {
    /// The agents join and register, and their applications start.
    Start,
    /// Nothing changes.
    Idle,
    /// A fifth of the agents update one instance.
    Rollout,
    /// The leader is killed.
    LeaderLoss,
    /// Each server is stopped and started.
    RollingRestart,
    /// All servers are killed, and start after a minute.
    Outage,
    /// A snapshot from before the rollout is restored.
    Restore,
}

impl Phase {
    /// Returns the name for tables.
    pub fn title(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Idle => "idle",
            Self::Rollout => "rollout",
            Self::LeaderLoss => "loss of the leader",
            Self::RollingRestart => "rolling restart",
            Self::Outage => "all servers down",
            Self::Restore => "restore",
        }
    }
}

/// Resources of one server in one phase.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ServerUsage {
    /// True if it is the leader at the end.
    pub is_leader: bool,
    /// CPU time.
    pub cpu_seconds: f64,
    /// Resident memory at the end.
    pub memory_mb: f64,
    /// Maximum resident memory.
    pub peak_memory_mb: f64,
    /// Established connections to the RPC port at the end.
    pub connections: usize,
    /// Views in the subscriptions of agents at the end.
    pub subscribed_views: u64,
    /// Maximum of the sampled numbers of open files.
    pub peak_open_files: u64,
}

/// Measurements of one phase.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PhaseResult {
    /// The phase.
    pub phase: Phase,
    /// Duration of the whole phase.
    pub seconds: f64,
    /// Time from the event until a write succeeds.
    pub write_seconds: Option<f64>,
    /// Time from the event until all agents are up to date.
    pub recovery_seconds: Option<f64>,
    /// Time from the restart of a server until it is a healthy voter and knows all members.
    pub rejoin_seconds: Option<f64>,
    /// Resources of each server.
    pub servers: Vec<ServerUsage>,
    /// CPU time of the agents and the benchmark itself.
    pub generator_cpu_seconds: f64,
    /// Resident memory of the agents and their applications at the end.
    pub generator_memory_mb: f64,
    /// Speed of the clock of the agents; 1 is real time.
    pub clock_speed: f64,
    /// Numbers of errors that applications got, by text.
    pub errors: BTreeMap<String, u64>,
    /// Failed checks.
    pub failures: Vec<String>,
}

/// One run of the scenario.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FleetRun {
    /// Number of client agents.
    pub agents: usize,
    /// True if each agent is a process of the real program.
    pub is_real: bool,
    /// True if the clock of the agents slowed down while they lacked CPU time.
    pub has_dilated_time: bool,
    /// Start of the run.
    pub date: String,
    /// Commit of the servers.
    pub commit: Option<String>,
    /// Description of the machine.
    pub machine: String,
    /// Finished phases.
    pub phases: Vec<PhaseResult>,
}

impl FleetRun {
    /// Reads all runs in a file.
    ///
    /// # Errors
    /// Fails when the file is missing or invalid.
    pub fn load(path: &Path) -> Result<Vec<Self>> {
        let context = || format!("cannot read {}", path.display());
        serde_json::from_slice(&std::fs::read(path).with_context(context)?).with_context(context)
    }

    /// Adds this run to a file, in which it replaces a run with the same agents.
    ///
    /// # Errors
    /// Fails when the file is invalid or cannot be written.
    pub fn store(&self, path: &Path) -> Result<()> {
        let key = |run: &Self| (!run.is_real, run.agents);
        let mut runs = if path.exists() { Self::load(path)? } else { Vec::new() };
        runs.retain(|run| key(run) != key(self));
        runs.push(self.clone());
        runs.sort_by_key(key);
        std::fs::write(path, serde_json::to_string_pretty(&runs)? + "\n")
            .with_context(|| format!("cannot write {}", path.display()))
    }
}
