//! First configuration of a cluster, and the conditions for taking part in a new one.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use openraft::errors::{InitializeError, RaftError};
use openraft::raft::AppendEntriesRequest;
use server::request::RequestError;
use uuid::Uuid;

use crate::cluster_id::ClusterId;
use crate::node::{NewServer, RaftNode};
use crate::storage::rejoin::FormerCluster;
use crate::types::{Entry, Membership, Peer, PeerId, Vote, log_id};

fn failed(error: impl std::error::Error) -> RequestError {
    RequestError::failed(error.to_string())
}

impl RaftNode {
    /// Returns whether this server has the data of a cluster, or has lost it through damage.
    #[must_use]
    pub fn is_initialized(&self) -> bool {
        self.inbound().cluster.get().is_some() || !self.rejoin.allows_new_cluster()
    }

    /// Returns the cluster of this server, if it has one.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.inbound().cluster.get()
    }

    /// Waits until this server has a cluster, and returns it.
    pub async fn wait_for_cluster(&self) -> ClusterId {
        self.inbound().cluster.wait().await
    }

    /// Returns the cluster whose data this server has lost.
    #[must_use]
    pub fn former_cluster(&self) -> Option<FormerCluster> {
        self.rejoin.former_cluster()
    }

    /// Returns the candidate that this server without data has voted for. That one has bootstrapped
    /// a cluster, unless it confirms that it is empty.
    #[must_use]
    pub fn supported_candidate(&self) -> Option<Uuid> {
        let candidate = self.metrics().vote.leader_id;
        (candidate.term > 0 && !self.is_rejoining()).then_some(candidate.voted_for.0)
    }

    /// Bootstraps a cluster with these servers. Only one of them may do this, because it chooses
    /// the ID of the cluster. If this server already belongs to a cluster, nothing happens.
    ///
    /// # Errors
    /// Returns an error if this server is not in the list or Raft has stopped.
    pub async fn bootstrap(&self, servers: &[NewServer]) -> Result<(), RequestError> {
        let cluster = ClusterId::random();
        if self.is_initialized() || self.inbound().cluster.join(cluster).is_err() {
            return Ok(());
        }
        let members: BTreeMap<PeerId, Peer> =
            servers.iter().map(|server| server.entry(cluster)).collect();
        let term = match self.raft.initialize(members.clone()).await {
            Err(RaftError::APIError(InitializeError::NotAllowed(it))) => {
                Some(it.vote.leader_id.term)
            }
            result => result.map(|()| None).map_err(failed)?,
        };
        if let Some(term) = term {
            // openraft does not initialize a server that has kept a vote. The same entry is
            // appended instead, in a term without a leader.
            let voters = members.keys().copied().collect();
            let payload =
                EntryPayload::Membership(Membership::new(vec![voters], members).map_err(failed)?);
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(term + 1, PeerId(self.settings.id).nobody()),
                prev_log_id: None,
                entries: vec![Entry { log_id: log_id(0, 0), payload }],
                leader_commit: None,
            };
            // A rejection means that another server has bootstrapped the cluster in the meantime.
            drop(self.raft.append_entries(request).await.map_err(failed)?);
        }
        self.rejoin.end().await;
        Ok(())
    }
}
