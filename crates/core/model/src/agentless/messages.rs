//! Requests to the leader about shared registrations and the checks that the cluster runs.

use std::collections::BTreeSet;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{NetworkProbe, ProbedCheck};
use crate::{CheckId, NodeName, NodeService, ServiceId, ServiceName, Session, Status};

/// Request to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Request of an application to the agent API of a server.
    Change(Origin, SharedChange),
    /// Results of a runner, which asks for further jobs.
    Exchange(Report),
    /// IDs in a list that reach no entry, or several, if a request from this origin names them.
    UnusableIds(Origin, List),
    /// Last runs of the checks.
    Runs {
        /// Only the checks of this service; empty for all.
        service: ServiceName,
        /// Only the checks of this node; empty for all.
        node: NodeName,
    },
}

/// List of the agent API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum List {
    /// `/v1/agent/services`.
    Services,
    /// `/v1/agent/checks`.
    Checks,
}

/// Response of the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The change is done.
    Done,
    /// Nothing was changed, because the ID is not shared or the cluster shares nothing. The server
    /// handles the request as a plain agent.
    NotShared,
    /// Response to [`Request::Exchange`].
    Work(Work),
    /// Response to [`Request::Runs`]: a JSON list of [`CheckRun`].
    Runs(Bytes),
    /// Response to [`Request::UnusableIds`], in lower case.
    Ids(BTreeSet<String>),
}

/// Addresses that select among instances with the same ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// IP address of the caller, or the one that a proxy names; empty if it is unknown.
    pub caller: String,
    /// Address of the instance from `?address`, or its node from a key `ID@NODE`; empty for
    /// neither.
    pub selected: String,
    /// True if the caller has a local instance with this ID, so that the instances of other callers
    /// are not meant.
    pub has_local: bool,
}

impl Origin {
    /// Returns the address or node whose entries the lists of the agent API contain.
    #[must_use]
    pub fn listed_address(&self) -> &str {
        if self.selected.is_empty() { &self.caller } else { &self.selected }
    }

    /// Returns whether the selection includes an instance with this node and address.
    #[must_use]
    pub fn selects(&self, node: &str, address: &str) -> bool {
        self.selected.is_empty()
            || [node, address].iter().any(|it| it.eq_ignore_ascii_case(&self.selected))
    }
}

/// Change of a shared registration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SharedChange {
    /// Register an instance with its checks.
    Register(Box<SharedRegistration>),
    /// Register a check of an instance, or of the caller's address if it has no service ID.
    RegisterCheck(Box<ProbedCheck>),
    /// Remove an instance with its checks.
    DeregisterService(ServiceId),
    /// Remove a check.
    DeregisterCheck(CheckId),
    /// End the maintenance of an instance.
    EndMaintenance(ServiceId),
    /// Change nothing, but report whether the caller could change an instance.
    FindService(ServiceId),
    /// Set the result of a TTL check, and start its TTL again.
    Heartbeat {
        /// ID of the check.
        id: CheckId,
        /// New status.
        status: Status,
        /// New output.
        output: String,
    },
    /// Create a session on the node of its shared checks, or on [`super::SESSION_NODE`].
    CreateSession(Box<Session>),
    /// Bind an instance to its owner, or remove it because the owner has ended.
    Owner(Box<crate::owner::OwnerChange>),
}

/// Instance with its checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedRegistration {
    /// Instance, with an address.
    pub service: NodeService,
    /// Its checks.
    pub checks: Vec<ProbedCheck>,
    /// Remove its other checks.
    pub replaces_checks: bool,
    /// Keep the instance if it exists, because this is an older copy from a server's own registry.
    pub is_copy: bool,
}

/// Message of a runner.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Node name of the runner.
    pub runner: NodeName,
    /// True if it also runs the checks of external nodes.
    pub takes_external: bool,
    /// [`Work::serial`] of the last response that it has received; 0 for none.
    pub serial: u64,
    /// Finished jobs.
    pub results: Vec<JobResult>,
}

/// Result of a job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JobResult {
    /// [`Job::id`].
    pub id: u64,
    /// Observed status; `None` if the runner was too busy to run the probe.
    pub status: Option<Status>,
    /// Output, without the body of a response.
    pub output: String,
    /// Duration of the run, in milliseconds.
    pub took_ms: u64,
}

/// New jobs for a runner.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Work {
    /// Number of this response.
    pub serial: u64,
    /// True if the runner must drop its earlier jobs, because the leader no longer waits for them.
    pub is_restart: bool,
    /// True if no check needs a runner, so that the next report is not urgent.
    pub is_idle: bool,
    /// Probes to run once.
    pub jobs: Vec<Job>,
}

/// Single run of a probe.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    /// Number that identifies the result.
    pub id: u64,
    /// Probe.
    pub probe: NetworkProbe,
    /// Timeout, in milliseconds.
    pub timeout_ms: u64,
}

/// Last run of a check that the cluster runs, as the current leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckRun {
    /// Node of the check.
    pub node: NodeName,
    /// Check ID.
    #[serde(rename = "CheckID")]
    pub check_id: CheckId,
    /// Name of its service; empty for a check of the node.
    pub service_name: ServiceName,
    /// Type such as `ttl` or `http`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Stored status.
    pub status: String,
    /// Server that has run it last. For a TTL check, the leader, which keeps the timer. Empty if
    /// it has not run since the last election.
    pub runner: NodeName,
    /// Milliseconds since the last run or heartbeat; `null` if there was none since the last
    /// election.
    pub last_run_ago_ms: Option<u64>,
    /// Reason why the check does not run; empty if it does.
    pub problem: String,
}
