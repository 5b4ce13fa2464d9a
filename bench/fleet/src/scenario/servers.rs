//! Processes of the servers, their credentials, and the resources that they use.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bench::fleet_results::ServerUsage;
use bench::host::output;
use bench::program::{Program, Start};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};

use crate::http::Api;
use crate::layout::{DATACENTER, Layout, Service, WATCHED_KEY, node_name};

/// Number of tokens that are created concurrently.
const CONCURRENT_WRITES: usize = 64;
/// Timeout for the statistics of a server.
const STATS_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts processes of the real program.
pub struct Launcher {
    /// Absolute path of the program.
    pub program: PathBuf,
    /// Folder of the log files.
    pub logs: PathBuf,
}

impl Launcher {
    /// Creates a CA, and certificates for servers and clients.
    pub fn create_certificates(&self, dir: &Path) -> Result<()> {
        for line in ["tls ca create", "tls cert create -server", "tls cert create -client"] {
            output(Command::new(&self.program).args(line.split(' ')).current_dir(dir))?;
        }
        Ok(())
    }

    /// Starts an agent with this configuration file.
    pub fn start(&self, layout: &Layout, settings: &Value) -> Result<Program> {
        let name = settings["node_name"].as_str().context("no node name")?;
        let file = layout.data.join(format!("{name}.json"));
        std::fs::write(&file, settings.to_string())?;
        // Among hundreds of processes with equal priority, the servers would get no CPU time.
        let niceness = if settings["server"].is_null() { 19 } else { 0 };
        let arguments = vec![
            format!("-n{niceness}"),
            self.program.display().to_string(),
            "agent".to_owned(),
            format!("-config-file={}", file.display()),
            format!("-log-file={}/{name}.log", self.logs.display()),
        ];
        let start = Start { path: "nice".into(), arguments, cores: String::new() };
        Program::start(start, serde_json::from_value(settings["bind_addr"].clone())?)
    }
}

/// Creates one token for each agent, with the identities of its node and its services.
pub async fn create_tokens(api: &Api, layout: &Layout) -> Result<()> {
    let rules = json!({
        "key": {WATCHED_KEY: {"policy": "read"}},
        "key_prefix": {"locks/": {"policy": "write"}},
        "session_prefix": {"": {"policy": "write"}},
    });
    api.put("/v1/acl/policy", &json!({"Name": "applications", "Rules": rules.to_string()})).await?;
    let create = |agent| async move {
        let services = Service::on_agent(agent).map(|it| json!({"ServiceName": it.name()}));
        let token = json!({
            "SecretID": layout.token(agent),
            "Policies": [{"Name": "applications"}],
            "NodeIdentities": [{"NodeName": node_name(agent), "Datacenter": DATACENTER}],
            "ServiceIdentities": services,
        });
        api.put("/v1/acl/token", &token).await.map(drop)
    };
    let agents = futures::stream::iter(0..layout.agents);
    agents.map(create).buffer_unordered(CONCURRENT_WRITES).try_collect().await
}

/// State of a server according to itself.
pub struct Stats {
    /// True for the leader.
    pub is_leader: bool,
    /// Raft term.
    pub term: u64,
    /// Members of the LAN pool that are alive.
    pub members: usize,
}

/// A server, which may be stopped.
pub struct Server {
    /// Its API, with the management token.
    pub api: Api,
    /// False between a stop and the next start.
    pub is_running: bool,
    process: Program,
    usage: ServerUsage,
    /// CPU seconds of the current process at the last sample.
    sampled_cpu: f64,
}

impl Server {
    /// Starts a new server.
    pub fn start(launcher: &Launcher, layout: &Layout, number: usize) -> Result<Self> {
        let process = launcher.start(layout, &layout.server_settings(number))?;
        let api = Api::new(process.ip, &layout.management_token.to_string());
        Ok(Self { api, is_running: true, process, usage: ServerUsage::default(), sampled_cpu: 0.0 })
    }

    /// Kills the process.
    pub fn kill(&mut self) -> Result<()> {
        self.sample()?;
        self.is_running = false;
        self.process.kill()
    }

    /// Stops the process as a service manager does.
    pub async fn stop(&mut self) -> Result<()> {
        self.sample()?;
        self.is_running = false;
        self.process.terminate()?;
        self.process.ended().await
    }

    /// Starts the server with its data, unless it is running.
    pub fn resume(&mut self) -> Result<()> {
        if !self.is_running {
            // A stop may have timed out.
            self.process.kill()?;
            self.process.start_again()?;
            self.is_running = true;
            self.sampled_cpu = 0.0;
        }
        Ok(())
    }

    /// Returns its state.
    pub async fn stats(&self) -> Result<Stats> {
        let agent = tokio::time::timeout(STATS_TIMEOUT, self.api.get("/v1/agent/self")).await??;
        let number = |part: &str, name: &str| -> Result<usize> {
            Ok(agent["Stats"][part][name].as_str().context("incomplete statistics")?.parse()?)
        };
        let gone = number("serf_lan", "failed")? + number("serf_lan", "left")?;
        Ok(Stats {
            is_leader: agent["Stats"]["raft"]["state"] == "Leader",
            term: number("raft", "term")? as u64,
            members: number("serf_lan", "members")? - gone,
        })
    }

    /// Updates the usage of the current phase. Fails if the server has crashed.
    pub fn sample(&mut self) -> Result<()> {
        if self.is_running {
            let usage = &mut self.usage;
            usage.memory_mb = self.process.resident_memory_mb().context("a server has ended")?;
            usage.peak_memory_mb = usage.peak_memory_mb.max(self.process.peak_memory_mb()?);
            usage.peak_open_files = usage.peak_open_files.max(self.process.open_files()?);
            let cpu = self.process.cpu_seconds()?;
            usage.cpu_seconds += cpu - std::mem::replace(&mut self.sampled_cpu, cpu);
        }
        Ok(())
    }

    /// Returns the usage since the previous call.
    pub async fn take_usage(&mut self) -> Result<ServerUsage> {
        self.sample()?;
        self.process.reset_peak_memory()?;
        let port = format!("{}:8300", self.process.ip);
        let sockets =
            output(Command::new("ss").args(["-Htn", "state", "established", "src", &port]))?;
        self.usage.connections = sockets.lines().count();
        self.usage.is_leader = self.stats().await.is_ok_and(|stats| stats.is_leader);
        let metrics = self.api.get("/v1/agent/metrics").await.unwrap_or_default();
        let mut gauges = metrics["Gauges"].as_array().into_iter().flatten();
        let views = gauges.find(|it| {
            it["Name"].as_str().is_some_and(|name| name.ends_with("subscriptions.views"))
        });
        self.usage.subscribed_views =
            views.and_then(|it| it["Value"].as_f64()).unwrap_or(0.0) as u64;
        Ok(std::mem::take(&mut self.usage))
    }
}
