//! Start of an election.
//!
//! openraft waits for votes only as long as a lease lasts, but a slow disk needs longer to store
//! one. After delays or failed elections, a server therefore requests the votes of the next term
//! in advance. The voters then grant openraft's request without a write. Only that request counts,
//! so this has no effect on safety.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::raft::VoteRequest;
use rpc::message::Method;

use crate::node::RaftNode;
use crate::settings::Timeouts;
use crate::types::{PeerId, StoredMembership, TypeConfig, Vote};

impl RaftNode {
    /// Starts an election with a pre-vote. With `limit`, the voters first get that much time to
    /// store their votes.
    pub(crate) async fn campaign(self, limit: Option<Duration>) {
        let (own, message) = (PeerId(self.settings.id), self.contact.last_message());
        let state = self.raft.with_raft_state(|state| {
            (*state.vote_ref(), state.server_state, state.membership_state.effective().clone())
        });
        let Ok((vote, role, members)) = state.await else { return };
        if let (Some(limit), ServerState::Follower | ServerState::Candidate) = (limit, role) {
            let request =
                VoteRequest::new(Vote::new(vote.leader_id.term + 1, own), self.log.last());
            let lease = Timeouts::new(self.settings.multiplier).lease;
            if self.request_votes(Method::PreVote, &request, &members, lease).await
                && self.contact.last_message() == message
            {
                self.request_votes(Method::Vote, &request, &members, limit).await;
            }
        }
        if self.contact.last_message() == message {
            // An error means that Raft has stopped.
            drop(self.raft.trigger().elect(true).await);
        }
    }

    /// Returns whether a majority grants a request in time.
    async fn request_votes(
        &self,
        method: Method,
        request: &VoteRequest<TypeConfig>,
        members: &StoredMembership,
        limit: Duration,
    ) -> bool {
        let own = PeerId(self.settings.id);
        let voters = members
            .nodes()
            .filter(|(id, _)| **id != own && members.voter_ids().any(|it| it == **id));
        let mut responses: FuturesUnordered<_> = voters
            .map(|(id, peer)| async move {
                self.network.is_granted(*id, peer, method, request, limit).await.then_some(*id)
            })
            .collect();
        let mut granted = BTreeSet::from([own]);
        while let Some(voter) = responses.next().await {
            granted.extend(voter);
            let is_majority =
                |all: &BTreeSet<PeerId>| 2 * all.intersection(&granted).count() > all.len();
            if members.get_joint_config().iter().all(is_majority) {
                return true;
            }
        }
        false
    }
}
