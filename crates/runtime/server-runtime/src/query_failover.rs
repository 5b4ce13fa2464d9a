//! Failover of prepared queries to other datacenters and cluster peers.

use model::{QueryExecution, Token};
use rpc::limits;
use rpc::message::Method;
use server::endpoint::{self, FailoverDestination};
use server::request::{
    Action, Body, Consistency, ExecuteQuery, Form, Query, ReadOptions, Request, Response, Rows,
    ServeQuery,
};
use tokio::time::timeout;

use crate::server::Server;

impl Server {
    /// Executes the failover of a query: returns the first non-empty result of its targets if the
    /// local result is empty. Unreachable targets are skipped.
    pub(super) async fn fail_over(
        &self,
        token: &Token,
        consistency: Consistency,
        executed: &ExecuteQuery,
        found: QueryExecution,
    ) -> QueryExecution {
        let mut nearest = self.datacenters().names();
        nearest.retain(|name| *name != self.datacenter);
        let Some(plan) = endpoint::fail_over(&self.raft.reader().load(), executed, &nearest) else {
            return found;
        };
        let token = plan.token.as_ref().unwrap_or(token);
        let mut best = found;
        for (asked, destination) in plan.destinations.into_iter().enumerate() {
            best.failovers = asked as u64 + 1;
            match self.serve_at(&destination, plan.wanted.clone(), token, consistency).await {
                Ok(there) => {
                    let QueryExecution { dns, failovers, .. } = best;
                    best = QueryExecution { dns, failovers, ..there };
                }
                Err(error) => {
                    tracing::warn!(target: "agent::server", ?destination, error, "failover of a prepared query failed");
                }
            }
            if !best.nodes.is_empty() {
                break;
            }
        }
        best
    }

    /// Executes a query at one of its failover targets.
    async fn serve_at(
        &self,
        destination: &FailoverDestination,
        mut wanted: ServeQuery,
        token: &Token,
        consistency: Consistency,
    ) -> Result<QueryExecution, String> {
        let options = ReadOptions { consistency, form: Form::Rows, ..ReadOptions::default() };
        let response = match destination {
            FailoverDestination::Datacenter(datacenter) => {
                let action = Action::Read(options, Query::ServeQuery(Box::new(wanted)));
                let request =
                    Request { datacenter: datacenter.clone(), token: token.clone(), action };
                let asked = timeout(
                    limits::FAILOVER_WAIT,
                    self.datacenters().call(&request, Method::Across),
                );
                asked
                    .await
                    .map_err(|_| format!("no response within {:?}", limits::FAILOVER_WAIT))?
            }
            // Imported services are in the local state.
            FailoverDestination::Peer(peer) => {
                wanted.service.peer.clone_from(peer);
                self.read_now(token, &options, &Query::ServeQuery(Box::new(wanted)), consistency)
            }
        };
        match response {
            Ok(Response::Read(_, Body::Rows(Rows::Execution(found)))) => Ok(found),
            Ok(_) => Err("unexpected response to a prepared query".to_owned()),
            Err(error) => Err(error.message),
        }
    }
}
