//! Standing of a caller, which decides its budgets. Requests are authorized separately.

use backend::authentication;
use backend::tokens::now;
use backend::transfer::RemoteTarget;
use budget::Trust;
use model::Token;
use rpc::calls::Verdict;
use rpc::message::{self, leading_field};
use server::acl::server_secret;
use server::request::{ErrorKind, RequestError, Response};

use crate::server::Server;

impl Server {
    /// Returns the standing of a token, as known to this server.
    pub(super) fn trust(&self, token: &Token) -> Trust {
        match self.guard.caller(&self.raft.reader().load(), token, now()) {
            Ok(caller) if caller.is_authenticated() => Trust::Authenticated,
            Ok(_) | Err(_) => Trust::Unauthenticated,
        }
    }

    /// Returns whether this server knows the token at the start of a call.
    pub(super) fn is_call_authenticated(&self, head: &[u8]) -> bool {
        !self.guard.settings().enabled
            || leading_field(head, "token")
                .map(|token| server_secret::accept_forwarded(&self.raft.reader().load(), token))
                .is_some_and(|token| self.trust(&token) == Trust::Authenticated)
    }

    /// Asks the leader or the destination datacenter about the token at the start of a call.
    pub(super) async fn confirm_call(&self, head: &[u8]) -> Verdict {
        let denied =
            |error| Verdict::Denied(message::encode(&Err::<Response, RequestError>(error)));
        let Some(token) = leading_field(head, "token") else {
            return denied(authentication::too_large());
        };
        let relayed =
            || leading_field::<RemoteTarget>(head, "elsewhere").map(|target| target.datacenter);
        let datacenter = leading_field(head, "datacenter").or_else(relayed).unwrap_or_default();
        if self.raft.leadership().current().next_hop().is_none() {
            // The other calls of the connection must not wait for an election.
            return Verdict::Unknown;
        }
        let response =
            Box::pin(self.route(&authentication::request(datacenter, token), None)).await;
        match response.and_then(|response| authentication::check(&response)) {
            Ok(()) => Verdict::Authenticated,
            Err(error) if matches!(error.kind, ErrorKind::NoLeader | ErrorKind::Unknown) => {
                Verdict::Unknown
            }
            Err(error) => denied(error),
        }
    }
}
