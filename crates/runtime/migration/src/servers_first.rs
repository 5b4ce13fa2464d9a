//! Conditions and requests for a migration in which the client agents of Consul stay.

use bytes::Bytes;
use client::{Client, Method, PeerToRemove, QueryOptions};
use futures::future::join_all;
use model::ErrorReason;
use state::{ConsulVersion, View};
use tokio::time::{sleep, timeout};

use crate::facts::AgentSelf;
use crate::limits::{
    FORMER_SERVERS_WAIT, PROBE_TIMEOUT, REFUSAL_TIMEOUT, REPEAT_TIME, SWITCH_POLL_INTERVAL,
};
use crate::source::{Source, SourceError, describe};

/// Setting with which a server of Consul refuses all writes. A reload applies it.
pub const STOP_WRITES_SETTING: &str =
    r#"limits { request_limits { mode = "enforcing", write_rate = 0 } }"#;

/// First version of Consul with that setting.
const WITH_REQUEST_LIMITS: ConsulVersion = (1, 15);

/// Request that Consul counts as a write, and that changes nothing.
const HARMLESS_WRITE: &str = "/v1/session/renew/00000000-0000-0000-0000-000000000000";

/// Read that only the leader answers.
const CONSISTENT_READ: &str = "/v1/kv/concord-migration/no-such-key?consistent";

/// Number of concurrent requests that make a server close its RPC at once.
///
/// A server leaves the WAN pool, then the LAN pool, and only then closes its RPC. Each pool takes
/// more than three seconds, but a request skips a pool that another request is leaving. So one
/// request is busy with each pool, and the third one closes. The other two then fail in their
/// handlers, which Go's HTTP server survives.
const LEAVE_REQUESTS: usize = 3;

/// Returns why the servers of a version of Consul cannot move first; `None` if they can.
#[must_use]
pub fn cannot_stop_writes(version: ConsulVersion) -> Option<String> {
    let (major, minor) = version;
    (version < WITH_REQUEST_LIMITS).then(|| {
        format!(
            "the servers of Consul {major}.{minor} cannot refuse writes, which the switch needs while \
             client agents run Consul: upgrade these servers to 1.15 or later, or move the client \
             agents first"
        )
    })
}

/// Returns whether a node has a proxy, a gateway or a native service. Concord's servers do not
/// answer what an agent of Consul needs for these.
#[must_use]
pub fn runs_mesh(view: &View, node: &str) -> bool {
    view.instances_on(node).any(|it| !it.service.kind.is_empty() || it.service.is_native())
}

/// State of one server of Consul.
#[derive(Debug)]
pub struct WriteProbe {
    /// Node name.
    pub node: String,
    /// True if it is the leader.
    pub is_leader: bool,
    /// True if its own limit has refused a write.
    pub refuses_writes: bool,
    /// Last index of its log.
    pub last_index: u64,
}

/// Returns whether the response to a write shows a limit on the server that got it. The leader's
/// limit gives 503, which a follower without a limit passes on. Returns `None` for a response that
/// shows nothing, such as the 403 of `allow_write_http_from`.
fn shows_own_limit(status: u16, body: &str, is_leader: bool) -> Option<bool> {
    match (status, body.contains("rate limit exceeded")) {
        (429, true) => Some(true),
        (503, true) => Some(is_leader),
        (404, _) => Some(false),
        _ => None,
    }
}

impl Source {
    /// Sends a harmless write to each address.
    pub async fn probe_writes(&self) -> Vec<Result<WriteProbe, SourceError>> {
        let probe = async |server: &Client| {
            let (server, agent) = self.identify(server).await?;
            let (is_leader, last_index) =
                agent.raft_state().ok_or(SourceError::NoServer("a client agent"))?;
            let server = server.with_timeout(REFUSAL_TIMEOUT);
            let refuses_writes = match server.send(Method::Put, HARMLESS_WRITE, Bytes::new()).await
            {
                // A follower without a limit repeats the write for as long as the leader refuses it.
                Err(client::Error::TimedOut { .. }) => false,
                reply => {
                    let reply = reply?;
                    let body = String::from_utf8_lossy(&reply.body);
                    shows_own_limit(reply.status, &body, is_leader)
                        .ok_or_else(|| SourceError::Probe(reply.status, body.trim().to_owned()))?
                }
            };
            Ok(WriteProbe { node: agent.config.node_name, is_leader, refuses_writes, last_index })
        };
        join_all(self.servers.iter().map(probe)).await
    }

    /// Returns the servers that respond. Gossip does not show all of them: the last one to leave
    /// can start again as a cluster of one.
    pub async fn old_servers(&self) -> OldServers {
        // The address of an old server may belong to another agent by now.
        let found = join_all(self.servers.iter().map(|it| self.identify(it))).await;
        let servers = found.into_iter().flatten().filter(|(_, it)| it.raft_state().is_some());
        let mut all = Vec::from_iter(servers.map(|(client, agent)| OldServer { client, agent }));
        all.sort_by_key(|it| it.agent.leading_term());
        // An address can be listed twice, and a replaced leader may not know that yet.
        let leader = all.pop_if(|it| it.agent.leading_term().is_some());
        all.retain(|it| leader.as_ref().is_none_or(|leader| leader.name() != it.name()));
        OldServers { leader, followers: all }
    }

    /// Returns a client with the token, and the description of its server.
    async fn identify(&self, server: &Client) -> Result<(Client, AgentSelf), SourceError> {
        let server = self.authorized(server.clone())?.with_timeout(PROBE_TIMEOUT);
        let agent = describe(&server).await?;
        if agent.config.datacenter != self.protection.datacenter {
            return Err(SourceError::NoServer("another datacenter"));
        }
        Ok((server, agent))
    }
}

/// Running server of Consul.
pub(crate) struct OldServer {
    pub(crate) client: Client,
    pub(crate) agent: AgentSelf,
}

impl OldServer {
    pub(crate) fn name(&self) -> &str {
        &self.agent.config.node_name
    }

    /// Makes the server close its RPC, leave the pools and exit.
    async fn leave(&self) {
        let client = self.client.clone().with_timeout(FORMER_SERVERS_WAIT);
        // Its ports can close before it responds.
        join_all((0..LEAVE_REQUESTS).map(|_| client.leave())).await;
    }

    /// Waits until the server has closed its RPC. It then drops the writes that it was repeating,
    /// and answers all but stale reads with an error that sends client agents to another server.
    async fn until_closed(&self) {
        // An open server without a leader has the same error, but only after seven seconds.
        let client = self.client.clone().with_timeout(REFUSAL_TIMEOUT);
        loop {
            if let Ok(reply) = client.send(Method::Get, CONSISTENT_READ, Bytes::new()).await
                && ErrorReason::of_foreign_error(reply.status, &reply.text())
                    == ErrorReason::NoLeader
            {
                return;
            }
            sleep(SWITCH_POLL_INTERVAL).await;
        }
    }

    /// Makes this leader the only voter. Consul's limit does not apply to these requests.
    async fn remove_other_voters(&self) -> Result<(), client::Error> {
        let configuration = self.client.raft_configuration(&QueryOptions::default()).await?;
        for server in configuration.servers {
            let id = server.id.to_string();
            if server.voter && id != self.agent.config.node_id {
                self.client.raft_remove_peer(&PeerToRemove::Id(id), "").await?;
            }
        }
        Ok(())
    }
}

/// Servers of Consul that respond.
pub struct OldServers {
    pub(crate) leader: Option<OldServer>,
    pub(crate) followers: Vec<OldServer>,
}

impl OldServers {
    /// Returns their node names.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.followers.iter().chain(&self.leader).map(|it| it.name().to_owned()).collect()
    }

    /// Makes them leave, and waits until they exit.
    ///
    /// The leader goes last, once it is the only voter or the followers are closed. A follower
    /// repeats a write that it admitted before its limit applied, and would execute it if the
    /// leader handed over to it.
    pub async fn stop(&self) {
        let stop_leader = async {
            let Some(leader) = &self.leader else { return };
            if !matches!(timeout(PROBE_TIMEOUT, leader.remove_other_voters()).await, Ok(Ok(()))) {
                let closed = join_all(self.followers.iter().map(OldServer::until_closed));
                // By then, a follower that has not responded has no writes left.
                let _ = timeout(REPEAT_TIME, closed).await;
            }
            leader.leave().await;
        };
        tokio::join!(join_all(self.followers.iter().map(OldServer::leave)), stop_leader);
    }

    /// Waits until none of them executes a write or a current read anymore.
    pub async fn until_closed(&self) {
        join_all(self.followers.iter().chain(&self.leader).map(OldServer::until_closed)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_the_leader_does_not_count_for_a_follower() {
        let of_leader =
            "rate limit exceeded for operation that can only be performed by the leader";
        let of_follower = "rate limit exceeded, try again later or against a different server";
        for (status, body, is_leader, expected) in [
            (503, of_leader, true, Some(true)),
            (429, of_follower, false, Some(true)),
            (503, of_leader, false, Some(false)),
            (404, "Session id not found", true, Some(false)),
            (429, "Your IP is issuing too many concurrent connections", false, None),
            (403, "Access is restricted", true, None),
        ] {
            assert_eq!(shows_own_limit(status, body, is_leader), expected, "{body}");
        }
    }
}
