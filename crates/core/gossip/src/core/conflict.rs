//! Resolution of name conflicts. The members vote on which of two nodes keeps the name: each
//! reports the address it knows for that name, and a node confirmed by fewer than half of them must
//! leave. In a tie the smaller address wins, so that only one of the nodes leaves.

use std::net::SocketAddr;
use std::time::Duration;

use super::GossipCore;
use super::outgoing_queries::QueryRequest;
use super::pending::QueryResponses;
use crate::member::PoolEvent;
use crate::wire::serf::SerfMessage;

/// Minimum time between two votes, because any node can claim a name.
const VOTE_INTERVAL: Duration = Duration::from_secs(60);

/// Name of Serf's query for the address that members know for a name.
pub(super) const CONFLICT_QUERY: &str = "_serf_conflict";

impl GossipCore {
    /// Starts a vote because another node at `claimed` uses this node's name.
    pub(super) fn call_vote(&mut self, claimed: SocketAddr) {
        let now = self.now;
        let recent = self.voted_at.is_some_and(|at| now - at < VOTE_INTERVAL);
        if self.vote.is_some() || recent || !self.has_live_peers() {
            return;
        }
        self.voted_at = Some(now);
        self.rival = Some(claimed);
        let question = QueryRequest {
            name: CONFLICT_QUERY.to_owned(),
            payload: self.name.as_bytes().to_vec(),
            ..QueryRequest::default()
        };
        match self.send_query(now, question) {
            Ok(id) => self.vote = Some(id),
            Err(error) => tracing::warn!(%error, "cannot query the members about a name conflict"),
        }
    }

    pub(super) fn count_votes(&mut self, responses: &QueryResponses) {
        self.vote = None;
        let here = self.me().addr;
        let votes =
            responses.responses.values().filter_map(|payload| match SerfMessage::decode(payload) {
                Ok(SerfMessage::ConflictResponse { addr, .. }) => Some(addr),
                _ => None,
            });
        let mut all = 0;
        let mut ours = 0;
        for addr in votes {
            all += 1;
            ours += usize::from(addr == here);
        }
        let Some(rival) = self.rival.take() else { return };
        if ours * 2 > all || (ours * 2 == all && (all == 0 || here < rival)) {
            tracing::info!(ours, all, %rival, "the members confirmed this node in a name conflict");
            return;
        }
        tracing::error!(ours, all, %rival, "the members confirmed another node with the same name");
        self.emit(PoolEvent::NameLost { rival });
    }
}
