//! Search for a route to the leader. A server that is cut off from it, or was removed from the
//! configuration, sends its requests through a server that has contact.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::{MemberStatus, ServerId};
use rpc::frame::ConnectionKind;
use rpc::limits::ROUTE_CHECK_INTERVAL;
use rpc::pool::Target;
use tokio::time::sleep;

use crate::leadership::{LeaderState, Publisher, Route};
use crate::node::RaftNode;
use crate::status_poll_state::Link;

impl RaftNode {
    /// Keeps the route up to date while this server is not the leader.
    pub(crate) async fn find_routes(&self, publisher: &Publisher) {
        let mut leadership = self.leadership();
        while leadership.wait_for(|state| !state.is_local).await.is_ok() {
            let state = leadership.current();
            let check = async {
                publisher.set_route(&state, self.find_route(&state).await);
                sleep(ROUTE_CHECK_INTERVAL).await;
            };
            tokio::select! {
                biased;
                _ = leadership.wait_for(|now| now.leader != state.leader) => {}
                () = check => {}
            }
        }
    }

    async fn find_route(&self, state: &LeaderState) -> Route {
        let leader = state.leader.as_ref().map(|(id, _)| id);
        let mut last_resort = Route::Blocked;
        if let Some((leader, address)) = &state.leader
            && self.ask(leader).await.is_some()
        {
            let server = leader.parse().ok();
            let connection_kind = ConnectionKind::Requests;
            let target = Target { address: *address, server, connection_kind };
            if self.status_poll.pool.check(target, state.route != Route::Direct).await.is_some() {
                return Route::Direct;
            }
            last_resort = Route::Direct;
        }
        let Some(cluster) = self.inbound().cluster.get() else { return last_resort };
        let is_connected = async |server: &ServerId| {
            self.ask(server).await.is_some_and(|status| status.link == Link::Connected(cluster))
        };
        // A change of the route restarts blocking queries.
        if let Route::Through(server) = &state.route
            && is_connected(server).await
        {
            return state.route.clone();
        }
        let alive =
            self.directory.servers().into_iter().filter(|it| it.status == MemberStatus::Alive);
        let mut others: BTreeSet<ServerId> = alive.map(|server| server.id).collect();
        others.extend(self.raft.voter_ids().map(|id| id.to_server_id()));
        others.retain(|server| *server != self.id() && Some(server) != leader);
        let mut responses = FuturesUnordered::new();
        for server in &others {
            responses.push(async move { is_connected(server).await.then_some(server) });
        }
        while let Some(response) = responses.next().await {
            if let Some(server) = response {
                return Route::Through(server.clone());
            }
        }
        last_resort
    }
}
