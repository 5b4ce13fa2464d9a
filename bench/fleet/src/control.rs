//! Messages between the main process and its workers: lines of JSON on a Unix socket.
//!
//! A worker first gets its [`Assignment`], and then [`Command`]s.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::AddAssign;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;

use crate::layout::Layout;

/// First argument of a worker process. The second one is the path of the socket.
pub const WORKER_COMMAND: &str = "worker";

/// Share of a worker.
#[derive(Serialize, Deserialize)]
pub struct Assignment {
    /// The whole fleet.
    pub layout: Layout,
    /// Numbers of its agents, in ascending order.
    pub agents: Vec<usize>,
    /// Number of all workers.
    pub workers: usize,
    /// True if the clock of the agents slows down while the worker is overloaded.
    pub dilates_time: bool,
}

/// Message to all workers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Starts the agents below this number.
    StartAgents(usize),
    /// Starts the lookups, watches and locks.
    StartApplications,
    /// Updates the instances of the rollout, spread over this time.
    Rollout(Duration),
    /// Gossip has changed the servers.
    Servers(Vec<ServerMember>),
    /// Gossip has announced a restore.
    Restored,
    /// Requests a [`Status`].
    Report {
        /// Value that the watched key has now.
        generation: u64,
    },
}

/// Server as a member of the gossip pool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServerMember {
    /// Node name.
    pub name: String,
    /// Gossip address.
    pub address: SocketAddr,
    /// Encoded tags.
    pub tags: Vec<u8>,
    /// False if it has failed or left.
    pub is_alive: bool,
}

/// State of the applications.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// Agents whose applications all work, and have seen the latest changes.
    pub current: usize,
    /// Time that has passed on the clock of the agents.
    pub clock: Duration,
    /// Incidents since the previous report.
    pub incidents: Incidents,
}

/// Problems that applications have seen.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Incidents {
    /// Results of lookups and watches that lacked a healthy instance.
    pub incomplete_results: u64,
    /// Errors of lookups for names that the agent had resolved before.
    pub failed_lookups: u64,
    /// Sessions that ended while they held a lock.
    pub lost_locks: u64,
    /// Locks whose watch has failed or has shown another session.
    pub abandoned_locks: u64,
    /// Numbers of errors, by text.
    pub errors: BTreeMap<String, u64>,
}

impl AddAssign for Incidents {
    fn add_assign(&mut self, other: Self) {
        self.incomplete_results += other.incomplete_results;
        self.failed_lookups += other.failed_lookups;
        self.lost_locks += other.lost_locks;
        self.abandoned_locks += other.abandoned_locks;
        for (text, count) in other.errors {
            *self.errors.entry(text).or_default() += count;
        }
    }
}

/// One end of the socket.
pub struct Channel(Lines<BufReader<UnixStream>>);

impl Channel {
    /// Wraps a connected socket.
    pub fn new(stream: UnixStream) -> Self {
        Self(BufReader::new(stream).lines())
    }

    /// Sends a message.
    pub async fn send(&mut self, message: &impl Serialize) -> Result<()> {
        let line = serde_json::to_string(message)? + "\n";
        Ok(self.0.get_mut().write_all(line.as_bytes()).await?)
    }

    /// Waits for a message. Canceling it loses nothing.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Result<T> {
        let line = self.0.next_line().await?.context("the other process has ended")?;
        Ok(serde_json::from_str(&line)?)
    }
}
