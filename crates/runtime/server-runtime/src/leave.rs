//! Departure of a server from the Raft configuration.

use std::time::Duration;

use model::MemberStatus;
use raft::node::ProposeError;
use server::request::{Action, Cluster, Request, RequestError, Response};
use tokio::time::timeout;
use uuid::Uuid;

use crate::server::Server;

/// Time for a removal that a user has requested.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// Time for a removal after a signal. The other servers remove the server later if it fails.
pub const SIGNAL_PATIENCE: Duration = Duration::from_secs(5);

/// Timeout for the question whether a removal without a result has happened.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

impl Server {
    /// Leaves the cluster permanently: transfers leadership and has this server removed from the
    /// configuration. The last voter stays in the configuration, so that it can return.
    ///
    /// # Errors
    /// Returns the reason why this server is still needed as a voter, or could not be removed.
    pub async fn leave(&self, patience: Duration) -> Result<(), RequestError> {
        if !self.needs_removal()? {
            return Ok(());
        }
        let Err(error) = self.remove_self(patience).await else { return Ok(()) };
        // The others may have left meanwhile, or only the response was lost.
        if !self.needs_removal()? || self.is_removed().await { Ok(()) } else { Err(error) }
    }

    /// Returns whether a leader must remove this server before it stops.
    fn needs_removal(&self) -> Result<bool, RequestError> {
        let (id, members) = (self.raft.id(), self.raft.members());
        if members.is_empty() {
            // It can be a voter before it has the log, after a first election or during a repair.
            return Ok(self.raft.supported_candidate().is_some() || self.raft.is_rejoining());
        }
        let Some(own) = members.iter().find(|it| it.id == id) else { return Ok(false) };
        if !own.is_voter {
            // No majority depends on it, and a later leader removes it.
            return Ok(self.raft.has_leader());
        }
        if members.iter().any(|it| it.is_voter && it.id != id) {
            return Ok(true);
        }
        let removals = self.raft.removals().clone();
        let successor = self.directory.servers().into_iter().find(|it| {
            let is_leaving = Uuid::parse_str(&it.id).is_ok_and(|id| removals.contains_key(&id));
            it.id != id && it.status == MemberStatus::Alive && !it.is_non_voter && !is_leaving
        });
        match successor {
            Some(server) => Err(RequestError::failed(format!(
                "this server is the only voter, because server {0} does not vote yet; wait until \
                 `consul operator raft list-peers` shows {0} as a voter, or let {0} leave first",
                server.name
            ))),
            None => Ok(false),
        }
    }

    async fn remove_self(&self, patience: Duration) -> Result<(), RequestError> {
        // The leader only transfers its role here. An interruption could leave it half done.
        if self.raft.is_leader()
            && let Err(ProposeError::Failed(error)) =
                self.raft.remove(self.raft.settings().id).await
        {
            return Err(error);
        }
        let removal = Cluster::RemovePeer { id: self.raft.id(), address: String::new() };
        self.ask_leader(removal, patience).await.map(drop)
    }

    async fn is_removed(&self) -> bool {
        if !self.raft.has_leader() {
            return false;
        }
        let question = Cluster::RaftConfiguration { stale: false };
        matches!(
            self.ask_leader(question, CONFIRMATION_TIMEOUT).await,
            Ok(Response::RaftConfiguration(found))
                if found.servers.iter().all(|it| it.id != self.raft.id())
        )
    }

    async fn ask_leader(
        &self,
        request: Cluster,
        limit: Duration,
    ) -> Result<Response, RequestError> {
        let action = Action::Cluster(request);
        let request = Request { datacenter: String::new(), token: model::Token::default(), action };
        let response = timeout(limit, self.call_trusted(request)).await;
        response.map_err(|_| RequestError::failed("timed out waiting for the leader"))?
    }
}
