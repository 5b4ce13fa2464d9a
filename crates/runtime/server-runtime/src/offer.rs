//! Offers with which servers agree on the members of a new cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use model::ServerId;
use raft::storage::rejoin::FormerCluster;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

/// Time for which a coordinator waits for responses to its offer. It only bootstraps the cluster
/// within this time.
pub(super) const OFFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which an accepted offer is binding. It is longer than [`OFFER_TIMEOUT`], so that no
/// coordinator relies on an expired offer.
pub const OFFER_BINDS: Duration = Duration::from_secs(6);

/// Offer of a coordinator to bootstrap a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Server that sends the offer.
    pub coordinator: Uuid,
    /// The servers of the new cluster, sorted.
    pub servers: Vec<Uuid>,
}

/// Response to an [`Offer`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferResponse {
    /// The server already belongs to a cluster and must not join a new one.
    pub is_initialized: bool,
    /// The server accepts the offer, and rejects other ones for [`OFFER_BINDS`].
    pub accepts: bool,
    /// Cluster whose data was removed from the server.
    pub former: Option<FormerCluster>,
    /// Servers that the server knows from gossip, once it has reached all its join addresses.
    pub discovered: Option<BTreeSet<ServerId>>,
    /// A running cluster expects one of its members at the address of the server.
    pub replaces_member: bool,
}

impl OfferResponse {
    /// Returns why this server may be meant for an existing cluster, in words that follow its name.
    /// `asked` are the servers that have received the offer.
    pub(crate) fn sign_of_cluster(&self, asked: &BTreeSet<ServerId>) -> Option<&'static str> {
        match &self.discovered {
            _ if self.former.is_some() => Some("has been a member of a cluster"),
            _ if self.replaces_member => {
                Some("receives Raft connections for an earlier server at its address")
            }
            None => Some(NOT_JOINED),
            Some(known) if !known.is_subset(asked) => Some("knows a server that is not reachable"),
            Some(_) => None,
        }
    }
}

/// Sign of an existing cluster: it may be at an address that does not respond.
pub(crate) const NOT_JOINED: &str =
    "has not reached all addresses of its -retry-join (see its log)";

/// Returns a former cluster of the responding servers that may still exist: fewer servers respond
/// than it had voters, or the voters that do not confirm their end could be a majority.
pub(crate) fn surviving_cluster(responses: &[OfferResponse]) -> Option<FormerCluster> {
    let all = || responses.iter().filter_map(|response| response.former);
    all().find(|former| {
        responses.len() < former.voters
            || 2 * all().filter(|it| it.id == former.id).count() < former.voters
    })
}

/// Last accepted offer of a server.
#[derive(Debug, Default)]
pub struct AcceptedOffer(Option<(Offer, Instant)>);

impl AcceptedOffer {
    /// Accepts an offer, unless another one is still binding.
    pub fn accept(&mut self, offer: &Offer, now: Instant) -> bool {
        if let Some((other, since)) = &self.0
            && other != offer
            && now.duration_since(*since) < OFFER_BINDS
        {
            return false;
        }
        self.0 = Some((offer.clone(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_server_whose_peers_were_all_asked_shows_no_sign_of_a_cluster() {
        let ids = |ids: &[&str]| ids.iter().copied().map(ServerId::from).collect::<BTreeSet<_>>();
        let has_sign = |discovered, former| {
            let response = OfferResponse { discovered, former, ..OfferResponse::default() };
            response.sign_of_cluster(&ids(&["a", "b"])).is_some()
        };
        assert!(!has_sign(Some(ids(&["a", "b"])), None));
        assert!(has_sign(None, None));
        assert!(has_sign(Some(ids(&["a", "c"])), None));
        assert!(has_sign(Some(ids(&["a"])), Some(FormerCluster::default())));
    }

    #[test]
    fn new_servers_cannot_confirm_the_end_of_a_cluster() {
        let may_survive = |voters, emptied, new| {
            let empty = OfferResponse { accepts: true, ..OfferResponse::default() };
            let former = Some(FormerCluster { voters, ..FormerCluster::default() });
            surviving_cluster(
                &[vec![OfferResponse { former, ..empty.clone() }; emptied], vec![empty; new]]
                    .concat(),
            )
            .is_some()
        };
        assert!(may_survive(3, 1, 0) && may_survive(3, 1, 2) && may_survive(5, 3, 0));
        assert!(!may_survive(1, 1, 0) && !may_survive(3, 3, 0) && !may_survive(3, 2, 1));
    }
}
