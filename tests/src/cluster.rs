//! Several servers of one datacenter.

use std::time::Duration;

use serde_json::Value;

use crate::{Agent, Program, eventually};

/// Timeout for the servers to form a cluster on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Servers named `n1`, `n2` and so on, which are all voters.
pub struct Cluster {
    /// The servers. Tests can kill, restart and add servers.
    pub servers: Vec<Agent>,
}

impl Cluster {
    /// Starts servers with `arguments` and waits until all of them vote. The node names, the
    /// expected number of servers and the addresses to join are added.
    ///
    /// # Panics
    /// Panics when the cluster does not form in time.
    #[must_use]
    pub fn start(program: &Program, count: usize, arguments: &[&str]) -> Self {
        let mut cluster = Self { servers: Vec::new() };
        for _ in 0..count {
            let expect = format!("-bootstrap-expect={count}");
            cluster.add(program, &[&[&*expect], arguments].concat());
        }
        cluster.wait_for_voters(count);
        cluster
    }

    /// Starts another server, which joins the first running one.
    pub fn add(&mut self, program: &Program, arguments: &[&str]) {
        let name = format!("-node=n{}", self.servers.len() + 1);
        let mut all = vec!["-server".to_owned(), name];
        all.extend(self.servers.iter().map(|server| format!("-retry-join={}", server.address())));
        all.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        self.servers.push(Agent::start(program, &all));
    }

    /// Returns the index of the leader, as reported by the first server that responds.
    ///
    /// # Panics
    /// Panics when there is no leader in time.
    #[must_use]
    pub fn leader(&self) -> usize {
        eventually("a leader that runs", TIMEOUT, || {
            let known = |server: &Agent| server.request("GET", "/v1/status/leader", b"").ok();
            let responses: Vec<String> =
                self.servers.iter().filter_map(known).map(|response| response.text()).collect();
            let leads = |server: &Agent| {
                let address = format!("\"{}\"", server.address().port(8300));
                let answers_itself =
                    known(server).is_some_and(|response| response.text().trim() == address);
                answers_itself && responses.iter().any(|response| response.trim() == address)
            };
            self.servers.iter().position(leads).ok_or_else(|| format!("{responses:?}"))
        })
    }

    /// Returns the index of a follower.
    ///
    /// # Panics
    /// Panics when there is none.
    #[must_use]
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        let running =
            |number: &usize| self.servers[*number].request("GET", "/v1/status/leader", b"").is_ok();
        (0..self.servers.len())
            .find(|number| *number != leader && running(number))
            .expect("another server")
    }

    /// Returns the Raft configuration reported by a server: sorted node names, and whether each
    /// server votes.
    #[must_use]
    pub fn configuration(&self, asked: usize) -> Vec<(String, bool)> {
        let path = "/v1/operator/raft/configuration?stale";
        let Ok(response) = self.servers[asked].request("GET", path, b"") else { return Vec::new() };
        let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let servers = json["Servers"].as_array().cloned().unwrap_or_default();
        let row = |server: &Value| {
            (server["Node"].as_str().unwrap_or_default().to_owned(), server["Voter"] == true)
        };
        let mut rows: Vec<_> = servers.iter().map(row).collect();
        rows.sort();
        rows
    }

    /// Waits until the leader reports exactly this number of voters.
    ///
    /// # Panics
    /// Panics after the timeout.
    pub fn wait_for_voters(&self, count: usize) {
        eventually(&format!("{count} voters"), TIMEOUT, || {
            let rows = self.configuration(self.leader());
            let voters = rows.iter().filter(|(_, votes)| *votes).count();
            if voters == count { Ok(()) } else { Err(format!("{rows:?}")) }
        });
    }
}
