//! Bytes that client agents receive from servers, according to the kernel's counters of their TCP
//! connections.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, Result, ensure};

use crate::program::Program;

/// Counter of the TCP payload from the RPC port of any server to some agents.
pub struct Traffic {
    agents: HashSet<IpAddr>,
    /// Last count of each connection, by local and remote address.
    connections: HashMap<(SocketAddr, SocketAddr), u64>,
    before: u64,
}

impl Traffic {
    /// Starts to count.
    ///
    /// # Errors
    /// Fails when `ss` fails, or shows no connection of these agents.
    pub async fn start(agents: &[Program]) -> Result<Self> {
        let agents = agents.iter().map(|agent| agent.ip).collect();
        let mut traffic = Self { agents, connections: HashMap::new(), before: 0 };
        traffic.before = traffic.bytes().await?;
        ensure!(traffic.before > 0, "ss shows no traffic from the servers to the agents");
        Ok(traffic)
    }

    /// Returns the bytes since the start. A closed connection counts up to the last call at which
    /// it was open.
    ///
    /// # Errors
    /// Fails when `ss` fails.
    pub async fn bytes(&mut self) -> Result<u64> {
        let output = tokio::process::Command::new("ss")
            .args(["--tcp", "--info", "--numeric", "--no-header", "--oneline", "dport = :8300"])
            .output()
            .await
            .context("cannot start ss; install iproute2")?;
        ensure!(output.status.success(), "ss: {}", String::from_utf8_lossy(&output.stderr));
        for line in String::from_utf8(output.stdout)?.lines() {
            let words: Vec<_> = line.split_whitespace().collect();
            if let [_, _, _, local, remote, details @ ..] = &words[..]
                && let Ok(local) = local.parse::<SocketAddr>()
                && self.agents.contains(&local.ip())
                && let Some(bytes) =
                    details.iter().find_map(|it| it.strip_prefix("bytes_received:"))
            {
                self.connections.insert((local, remote.parse()?), bytes.parse()?);
            }
        }
        let total: u64 = self.connections.values().sum();
        total.checked_sub(self.before).context("the counters of the connections decreased")
    }
}
