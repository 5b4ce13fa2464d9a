//! The request interface that servers and client agents have in common, and the state that every
//! agent keeps: tokens, the ACL resolver, caches and rate limits.
//!
//! Start reading at [`Backend`]. It passes each request to a [`RequestHandler`], which is either
//! the local server or a client agent's RPC router. [`pipeline`] has the steps that a request passes
//! before that, in every protocol.

pub mod acl_resolver;
pub mod audited;
pub mod authentication;
pub mod ca_client;
pub mod cache;
pub mod connection_limit;
pub mod failures;
pub mod headers;
pub mod instances;
pub mod leaf_certificates;
pub mod listen;
pub mod pipeline;
pub mod query_cache;
pub mod rate_limit;
pub mod renewal;
pub mod retry;
#[cfg(test)]
mod revocation_tests;
pub mod token_header;
pub mod token_watch;
pub mod tokens;
pub mod transfer;

use std::pin::Pin;
use std::sync::Arc;

use budget::AdmissionController;
use futures::FutureExt as _;
use futures::future::{Either, lazy, ready};
use model::{ServerId, Token};
use server::acl::Caller;
use server::operation::Operation;
use server::request::{ErrorKind, Request, RequestError, Response};
use telemetry::Counter;

use token_watch::TokenWatch;
use transfer::{Piece, Pull, Push};

static CALLS: Counter = Counter::new("client.rpc");
static FAILED: Counter = Counter::new("client.rpc.failed");
static EXCEEDED: Counter = Counter::new("client.rpc.exceeded");

/// Future result of a request.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, RequestError>> + Send + 'a>>;

/// Request handler: the server itself, or the router of a client agent, which sends requests to a
/// server.
pub trait RequestHandler: Send + Sync {
    /// Returns the response if it is available without waiting.
    fn respond_immediately(&self, request: &Request) -> Option<Result<Response, RequestError>>;

    /// Handles a request. Dropping the future cancels the request if possible.
    fn call(&self, request: Request) -> Pending<'_, Response>;

    /// Returns the next chunk of a snapshot from a server.
    fn pull(&self, server: ServerId, pull: Pull) -> Pending<'_, Piece>;

    /// Sends a chunk of a snapshot to a server. The response to the last chunk reports whether the
    /// snapshot was restored.
    fn push(&self, server: ServerId, push: Push) -> Pending<'_, ()>;

    /// Returns the permissions of a token if this agent can resolve it locally.
    fn caller(&self, token: &Token) -> Option<Caller>;

    /// Returns the admission controller of the agent.
    fn admission(&self) -> AdmissionController;

    /// Returns whether the checks of a client agent have found that no server answers.
    fn is_offline(&self) -> bool {
        false
    }

    /// Watches a token whose result was read with these permissions. Returns `None` on a server,
    /// which can check each token in its own state.
    fn watch_token(&self, _datacenter: &str, _token: &Token, _held: u64) -> Option<TokenWatch> {
        None
    }

    /// Returns whether this agent is known to reach no leader.
    fn lacks_leader(&self) -> bool {
        false
    }
}

/// Access to the replicated state. Clones share the same handler.
#[derive(Clone)]
pub struct Backend(Arc<dyn RequestHandler>, AdmissionController);

impl Backend {
    /// Creates a backend that sends requests to this handler.
    #[must_use]
    pub fn new(handler: Arc<impl RequestHandler + 'static>) -> Self {
        let admission = handler.admission();
        Self(handler, admission)
    }

    /// Returns the admission controller of the agent.
    #[must_use]
    pub fn admission(&self) -> &AdmissionController {
        &self.1
    }

    /// Returns the handle with which retries notice the end of an outage.
    #[must_use]
    pub fn outage(&self) -> retry::Outage {
        let handler = self.0.clone();
        retry::Outage::new(move || handler.lacks_leader())
    }

    /// Executes an operation in a datacenter, which is empty for the local one.
    ///
    /// # Errors
    /// See [`Self::call`] and [`server::operation::Decoder::decode`].
    pub fn send<'a, T>(
        &'a self,
        datacenter: &str,
        token: Token,
        operation: Operation<T>,
    ) -> impl Future<Output = Result<T, RequestError>> + use<'a, T> {
        let (request, decoder) = operation.into_request(datacenter, token);
        self.call(request).map(move |response| decoder.decode(response?))
    }

    /// Sends a request and waits for the response. Dropping the future cancels the request if
    /// possible. Callers that need the result use [`Self::send`].
    ///
    /// # Errors
    /// Returns the error with the exact text for the client.
    pub fn call(&self, request: Request) -> impl Future<Output = Result<Response, RequestError>> {
        // An `async fn` would keep space for two copies of the request while a blocking query
        // waits.
        let started = lazy(move |_| {
            CALLS.count();
            match self.0.respond_immediately(&request) {
                Some(response) => Either::Left(ready(response)),
                None => Either::Right(self.0.call(request)),
            }
        });
        started.flatten().inspect(count_failure)
    }

    /// Returns the next chunk of a snapshot from a server.
    ///
    /// # Errors
    /// Returns an error if the transfer was interrupted.
    pub async fn pull(&self, server: &ServerId, pull: Pull) -> Result<Piece, RequestError> {
        self.0.pull(server.clone(), pull).await
    }

    /// Sends a chunk of a snapshot to a server. The response to the last chunk reports whether the
    /// snapshot was restored.
    ///
    /// # Errors
    /// Returns an error if the transfer was interrupted or the restore failed.
    pub async fn push(&self, server: &ServerId, push: Push) -> Result<(), RequestError> {
        self.0.push(server.clone(), push).await
    }

    /// Returns the permissions of a token if this agent can resolve it without asking a server.
    #[must_use]
    pub fn caller(&self, token: &Token) -> Option<Caller> {
        self.0.caller(token)
    }
}

/// Returns whether this is the default namespace or partition.
#[must_use]
pub fn is_default_tenancy(name: &str) -> bool {
    name.is_empty() || name.eq_ignore_ascii_case("default")
}

fn count_failure(response: &Result<Response, RequestError>) {
    match response {
        Err(error) if error.kind == ErrorKind::Busy => EXCEEDED.count(),
        Err(error) if error.is_outage() => FAILED.count(),
        _ => {}
    }
}
