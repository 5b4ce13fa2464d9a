//! Requests that concern a migration from Consul.

use bytes::Bytes;
use model::MigrationStatus;
use serde::{Deserialize, Serialize};

/// Families of HTTP endpoints whose data Consul owns until the switch.
const FORWARDED: &[&str] = &[
    "acl",
    "catalog",
    "config",
    "connect",
    "coordinate",
    "discovery-chain",
    "exported-services",
    "health",
    "internal",
    "kv",
    "peering",
    "peerings",
    "query",
    "session",
    "txn",
];

/// Returns whether requests for this path can be forwarded to Consul.
#[must_use]
pub fn is_forwarded(path: &str) -> bool {
    path == "/v1/operator/autopilot/configuration"
        || path
            .strip_prefix("/v1/")
            .and_then(|below| below.split('/').next())
            .is_some_and(|it| FORWARDED.contains(&it))
}

/// Request about a migration. The leader executes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MigrationRequest {
    /// Return the status.
    Status,
    /// Follow again after an abort.
    Follow,
    /// Take the state over.
    Switch {
        /// Also switch if the copy lacks data that Consul has.
        is_partial: bool,
        /// Longest time for which requests may be held, in milliseconds.
        pause_ms_max: u64,
    },
    /// Stop following.
    Abort,
    /// Send a request of a client to Consul, which authorizes it.
    Forward(Forwarded),
}

/// HTTP request of a client.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Forwarded {
    /// HTTP method.
    pub method: String,
    /// Escaped path.
    pub path: String,
    /// Decoded query parameters, except `token`, `index` and `wait`.
    pub query: Vec<(String, String)>,
    /// Index of a blocking query; 0 for other requests.
    pub min_index: u64,
    /// Wait time of a blocking query, in milliseconds.
    pub wait_ms: u64,
    /// Body.
    pub body: Bytes,
}

impl Forwarded {
    /// Returns whether the request changes nothing.
    #[must_use]
    pub fn is_read(&self) -> bool {
        self.method == "GET"
    }
}

/// Response to a [`MigrationRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MigrationReply {
    /// Status after the request.
    Status(MigrationStatus),
    /// Response of Consul.
    Forwarded {
        /// HTTP status.
        status: u16,
        /// Headers that describe the result.
        headers: Vec<(String, String)>,
        /// Body.
        body: Bytes,
    },
    /// The request was not forwarded, because Concord owns the data now.
    Switched,
}

#[cfg(test)]
mod tests {
    #[test]
    fn endpoints_that_control_an_agent_or_the_servers_are_not_forwarded() {
        assert!(["/v1/kv/a", "/v1/txn", "/v1/acl/token/self"].into_iter().all(super::is_forwarded));
        for path in [
            "/v1/agent/leave",
            "/v1/operator/raft/peer",
            "/v1/snapshot",
            "/v1/kvx",
            "/debug/pprof",
            "kv",
        ] {
            assert!(!super::is_forwarded(path), "{path}");
        }
    }
}
