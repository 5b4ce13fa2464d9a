//! Several connected datacenters.

use std::time::Duration;

use crate::{Agent, Cluster, Program, eventually};

/// Timeout for the datacenters to find each other on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Datacenters `dc1`, `dc2` and so on, joined over the WAN.
pub struct Datacenters {
    /// Servers of each datacenter.
    pub clusters: Vec<Cluster>,
}

impl Datacenters {
    /// Starts a datacenter for each size, with this number of servers. All servers get `arguments`.
    ///
    /// # Panics
    /// Panics when the datacenters do not find each other in time.
    #[must_use]
    pub fn start(program: &Program, sizes: &[usize], arguments: &[&str]) -> Self {
        let mut clusters: Vec<Cluster> = Vec::new();
        for (number, size) in sizes.iter().enumerate() {
            let datacenter = format!("-datacenter=dc{}", number + 1);
            let all = [&[&*datacenter], arguments].concat();
            let cluster = Cluster::start(program, *size, &all);
            if let Some(first) = clusters.first() {
                // One join is sufficient, because the server adds the others of its datacenter.
                let joined = cluster.servers[0].output_of(&[
                    "join",
                    "-wan",
                    &first.servers[0].address().to_string(),
                ]);
                assert!(joined.contains("Successfully joined"), "{joined}");
            }
            clusters.push(cluster);
        }
        let datacenters = Self { clusters };
        datacenters.wait_for_members();
        datacenters
    }

    /// Returns a server of a datacenter. Datacenters are numbered from 1, like their names.
    #[must_use]
    pub fn server(&self, datacenter: usize) -> &Agent {
        &self.clusters[datacenter - 1].servers[0]
    }

    /// Waits until every server reports the servers of all datacenters as alive.
    ///
    /// # Panics
    /// Panics after the timeout.
    pub fn wait_for_members(&self) {
        let count: usize = self.clusters.iter().map(|cluster| cluster.servers.len()).sum();
        for server in self.clusters.iter().flat_map(|cluster| &cluster.servers) {
            eventually("all servers in the WAN pool", TIMEOUT, || {
                let response = server.request("GET", "/v1/agent/members?wan=1", b"")?;
                let members = response.json();
                let alive = members
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|member| member["Status"] == 1)
                    .count();
                if alive == count { Ok(()) } else { Err(response.text()) }
            });
        }
    }
}
