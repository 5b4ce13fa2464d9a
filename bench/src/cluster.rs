//! Servers of Concord or Consul, with an optional client agent.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use load::Connection;
use serde_json::json;

use crate::options::Options;
use crate::program::{Program, Start, dir_mb, random_address};
use crate::workloads::CONSUL_CLIENTS;

/// Timeout for the other servers to follow the leader.
const FOLLOW_MAX: Duration = Duration::from_secs(60);

/// Secret of the management token.
pub const MANAGEMENT: &str = "0b1d5ad5-0000-4000-8000-000000000001";
/// Secret of the token of all requests, which the agents use by default.
const WORKER: &str = "0b1d5ad5-0000-4000-8000-000000000002";

/// Running servers. Workloads may have killed some of them.
pub struct Cluster {
    path: std::path::PathBuf,
    cores: String,
    has_acls: bool,
    settings: Vec<&'static str>,
    /// The servers.
    pub servers: Vec<Program>,
    /// Time in milliseconds from the start until a write was accepted.
    pub leader_ms: f64,
    /// Path of Envoy, if it is compared.
    pub envoy: Option<std::path::PathBuf>,
    /// Path of Consul, if it is compared.
    consul: Option<std::path::PathBuf>,
    /// Removed after the servers have stopped.
    data: tempfile::TempDir,
}

impl Cluster {
    /// Starts `count` servers at the same time and waits until they accept writes. `settings` are
    /// the differences from the default configuration, in HCL.
    ///
    /// # Errors
    /// Fails when a program cannot be started, or when there is no leader within three minutes.
    pub async fn start(
        path: &Path,
        count: usize,
        has_acls: bool,
        settings: Vec<&'static str>,
        options: &Options,
    ) -> Result<Self> {
        let data = tempfile::tempdir_in(std::env::current_dir()?)?;
        let mut cluster = Self {
            // The commands of the wide benchmark run in another directory.
            path: std::path::absolute(path)?,
            cores: options.cores.clone(),
            envoy: options.programs.envoy.clone(),
            consul: options.programs.consul.clone(),
            has_acls,
            settings,
            data,
            servers: Vec::new(),
            leader_ms: f64::NAN,
        };
        let addresses: Vec<_> = (0..count).map(|_| random_address()).collect();
        let started = Instant::now();
        for address in &addresses {
            let mut arguments = cluster.arguments(*address);
            arguments.extend(["-server".to_owned(), format!("-bootstrap-expect={count}")]);
            arguments.extend(addresses.iter().map(|other| format!("-retry-join={other}")));
            arguments.push("-retry-interval=1s".to_owned());
            cluster.servers.push(Program::start(cluster.how(arguments), *address)?);
        }
        if has_acls {
            cluster.create_token().await?;
        }
        let ready = cluster.servers[0].wait_until("PUT", "/v1/kv/bench/ready").await?;
        cluster.leader_ms = ready.duration_since(started).as_secs_f64() * 1000.0;
        for server in &mut cluster.servers {
            server.wait_until("PUT", "/v1/kv/bench/ready").await?;
        }
        Ok(cluster)
    }

    /// Creates the token of all requests, with an ordinary policy.
    async fn create_token(&mut self) -> Result<()> {
        let server = self.only()?;
        server.wait_until("PUT", &format!("/v1/kv/bench/ready?token={MANAGEMENT}")).await?;
        let rule = |kind| format!("{kind}_prefix \"\" {{ policy = \"write\" }}\n");
        let rules = ["key", "node", "service"].map(rule).concat();
        let policy = json!({"Name": "bench", "Rules": rules});
        let token = json!({"SecretID": WORKER, "Policies": [{"Name": "bench"}]});
        let mut connection = Connection::open(server.http()).await?;
        for (kind, body) in [("policy", policy), ("token", token)] {
            let path = format!("/v1/acl/{kind}?token={MANAGEMENT}");
            let response = connection.request("PUT", &path, body.to_string().as_bytes()).await?;
            ensure!(response.status == 200, "cannot create the {kind}: {}", response.status);
        }
        Ok(())
    }

    /// Returns the name of the agent with an address.
    pub fn node_name(address: std::net::IpAddr) -> String {
        format!("node-{}", address.to_string().replace('.', "-"))
    }

    /// Returns the path of the program.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the size of the program's file.
    ///
    /// # Errors
    /// Fails when the file is missing.
    pub fn program_mb(&self) -> Result<f64> {
        Ok(std::fs::metadata(&self.path)?.len() as f64 / f64::from(1 << 20))
    }

    /// Starts one of many client agents, with further arguments and without waiting. `cores` has
    /// the format of `taskset -c`; the default is the cores of the servers.
    ///
    /// # Errors
    /// Fails when the program cannot be started.
    pub fn start_background_client(&self, more: &[String], cores: Option<&str>) -> Result<Program> {
        let address = random_address();
        let how = self.how([&self.client_arguments(address), more].concat());
        Program::start(Start { cores: cores.unwrap_or(&self.cores).to_owned(), ..how }, address)
    }

    fn client_arguments(&self, address: std::net::IpAddr) -> Vec<String> {
        let mut arguments = self.arguments(address);
        arguments.extend(self.servers.iter().map(|server| format!("-retry-join={}", server.ip)));
        arguments
    }

    /// Starts a client agent and waits until it has joined and responds.
    ///
    /// # Errors
    /// As for [`Cluster::start`].
    pub async fn client(&self) -> Result<Program> {
        let address = random_address();
        let mut client = Program::start(self.how(self.client_arguments(address)), address)?;
        client.wait_until("PUT", "/v1/kv/bench/ready").await?;
        Ok(client)
    }

    /// Like [`Cluster::client`], with Consul's program.
    ///
    /// # Errors
    /// Also fails when Consul is not compared.
    pub async fn consul_client(&self) -> Result<Program> {
        let (address, path) = (random_address(), self.consul.clone().context("no Consul")?);
        let mut arguments = self.client_arguments(address);
        arguments.retain(|argument| !argument.ends_with(CONSUL_CLIENTS));
        let mut client = Program::start(Start { path, ..self.how(arguments) }, address)?;
        client.wait_until("PUT", "/v1/kv/bench/ready").await?;
        Ok(client)
    }

    /// Runs another command of the program.
    ///
    /// # Errors
    /// Fails when the program cannot be started.
    pub fn run(&self, arguments: Vec<String>, ip: std::net::IpAddr) -> Result<Program> {
        Program::start(self.how(arguments), ip)
    }

    fn how(&self, arguments: Vec<String>) -> Start {
        Start { path: self.path.clone(), arguments, cores: self.cores.clone() }
    }

    fn arguments(&self, address: std::net::IpAddr) -> Vec<String> {
        let mut arguments = vec![
            "agent".to_owned(),
            "-log-level=err".to_owned(),
            format!("-node={}", Self::node_name(address)),
            format!("-data-dir={}", self.data.path().join(address.to_string()).display()),
            format!("-bind={address}"),
            format!("-client={address}"),
            "-hcl=disable_update_check = true".to_owned(),
        ];
        arguments.extend(self.settings.iter().map(|setting| format!("-hcl={setting}")));
        if self.has_acls {
            arguments.push(format!(
                "-hcl=acl {{ enabled = true, default_policy = \"deny\", tokens {{ master = \
                 \"{MANAGEMENT}\", agent = \"{MANAGEMENT}\", default = \"{WORKER}\" }} }}"
            ));
        }
        arguments
    }

    /// Returns the index of the leader.
    ///
    /// # Errors
    /// Fails when no server reports a leader within a minute.
    pub async fn leader(&self) -> Result<usize> {
        let deadline = Instant::now() + FOLLOW_MAX;
        while Instant::now() < deadline {
            let mut connection = Connection::open(self.servers[0].http()).await?;
            let response = connection.request("GET", "/v1/status/leader", b"").await?;
            let text = String::from_utf8_lossy(&response.body).into_owned();
            let address = text
                .trim()
                .trim_matches('"')
                .rsplit_once(':')
                .map(|(address, _)| address.to_owned());
            let found =
                self.servers.iter().position(|server| Some(server.ip.to_string()) == address);
            if let Some(found) = found {
                return Ok(found);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        bail!("none of the servers is the leader")
    }

    /// Returns the first server.
    ///
    /// # Errors
    /// Fails when there is none.
    pub fn only(&mut self) -> Result<&mut Program> {
        self.servers.first_mut().context("no server")
    }

    /// Returns the total size of all data directories.
    ///
    /// # Errors
    /// Fails when they cannot be read.
    pub fn disk_mb(&self) -> Result<f64> {
        dir_mb(self.data.path())
    }
}
