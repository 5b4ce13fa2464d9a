//! Routing of requests on client agents: server selection and retries.
//!
//! A request goes to another server if its server does not respond, or has lost the leader while
//! another one has not. A write is only retried if it was certainly not executed. A read is also
//! retried if its response was lost.

use std::sync::Arc;
use std::time::Duration;

use backend::rate_limit::Rates;
use backend::transfer::{Piece, Pull, Push, RemoteTarget};
use backend::{Pending, RequestHandler};
use model::{ErrorReason, MemberStatus, ServerId, Token};
use server::acl::Caller;
use server::request::{Availability, ErrorKind, Priority, Request, RequestError, Response};
use telemetry::traces::{Kind, Span};
use tokio::time::{Instant, sleep_until};

use super::connection::{CallError, UnreadReply};
use super::directory::Directory;
use super::frame::ConnectionKind;
use super::hold::Hold;
use super::limits;
use super::message::{self, Method};
use super::pool::ConnectionPool;
use super::selection::{Selection, target};
use super::transfer::{ChunkCall, call_server};

/// Consul's error message if no server is known.
const NO_SERVERS: &str = "No known Consul servers";

/// Start of Consul's error message if a server does not accept a connection.
const NO_CONNECTION: &str = "rpc error getting client: failed to get conn";

/// Router to the servers of one datacenter.
pub struct Router {
    datacenter: String,
    pool: ConnectionPool,
    directory: Directory,
    pub(crate) selection: Arc<Selection>,
    hold: Duration,
    rates: Arc<Rates>,
}

impl Router {
    /// Creates a router to the servers in the directory.
    #[must_use]
    pub fn new(datacenter: impl Into<String>, pool: ConnectionPool, directory: Directory) -> Self {
        let pool = pool.with_backoff();
        let selection = Selection::new(pool.clone(), directory.clone());
        let hold = limits::HOLD_TIMEOUT;
        let rates = Arc::default();
        Self { datacenter: datacenter.into(), pool, directory, selection, hold, rates }
    }

    /// Sets the time for which requests are retried (`performance.rpc_hold_timeout`).
    #[must_use]
    pub fn with_hold(self, hold: Duration) -> Self {
        Self { hold, ..self }
    }

    /// Sets the rate limits for requests.
    #[must_use]
    pub fn with_rates(self, rates: Arc<Rates>) -> Self {
        Self { rates, ..self }
    }

    /// Sends a request to a server.
    ///
    /// # Errors
    /// Returns the server's error with one prefix per hop, `No known Consul servers`, or an error
    /// if no server could be reached within the hold timeout (seven seconds by default).
    pub async fn call(&self, request: Request) -> Result<Response, RequestError> {
        let span = Span::part("rpc", Kind::Client);
        let watches_lock =
            request.action.blocks() && request.action.describe().priority == Priority::System;
        let response = tokio::select! {
            biased;
            response = span.run(self.send_request(request)) => response,
            error = async { Box::pin(self.loss_of_locks()).await }, if watches_lock => Err(error),
        };
        span.end_with(response)
    }

    /// Waits until the holder of a lock must stop, because its session may have ended unnoticed.
    /// Noticing a silent server and the retries together take longer than the lock-delay.
    async fn loss_of_locks(&self) -> RequestError {
        let time = limits::LOCK_SILENCE_MAX + self.hold.saturating_sub(limits::HOLD_TIMEOUT);
        self.selection.silence(time).await;
        not_sent(format!("no server has answered for {time:?}, so a watched lock may be lost"))
    }

    async fn send_request(&self, mut request: Request) -> Result<Response, RequestError> {
        self.rates.before_sending()?;
        let may_repeat = message::is_read(&request);
        let limit = message::time_limit(&request);
        let mut payload = message::encode_request(&request);
        let is_blocking = request.action.blocks();
        let mut hold = Hold::new(self.hold, &request);
        let mut failed = Vec::new();
        let mut rounds = 0;
        loop {
            let Some(server) = self.selection.choose(&failed) else {
                if failed.is_empty() {
                    return Err(self.no_servers());
                }
                failed.clear();
                back_off(&mut rounds, hold.end()).await;
                if is_blocking {
                    self.selection.pause_during_outage(hold.end()).await;
                }
                continue;
            };
            let target = target(&server, ConnectionKind::Requests);
            let start = Instant::now();
            let reply = tokio::select! {
                biased;
                reply = self.pool.call(target, Method::Request as u8, payload.clone(), limit) => reply,
                () = self.failure_of(&server.id) => Err(CallError::Lost(format!("the server {} has failed", server.name))),
                () = self.selection.watch(&server.id, is_blocking, may_repeat) => Err(CallError::Lost(format!("the server {} is cut off", server.name))),
                () = self.selection.moved_from(&server.id), if is_blocking && may_repeat => {
                    message::shorten_wait(&mut request, start.elapsed());
                    payload = message::encode_request(&request);
                    hold.renew();
                    failed.clear();
                    continue;
                }
            };
            let has_worked = self.selection.has_passed_since(start);
            if is_blocking && (has_worked || self.is_new_fault(&reply, &server.id, start)) {
                hold.renew_after(start);
            }
            if has_worked && is_blocking && reply.is_err() {
                message::shorten_wait(&mut request, start.elapsed());
                payload = message::encode_request(&request);
            }
            let give_up = hold.end();
            let error = match reply {
                Ok(reply) => match reply.decode_with(message::decode_response) {
                    Err(error)
                        if may_repeat
                            && error.kind == ErrorKind::Unknown
                            && Instant::now() < give_up =>
                    {
                        back_off(&mut rounds, give_up).await;
                        continue;
                    }
                    response if lacks_leader(&response) => {
                        self.selection.doubt(&server.id);
                        let is_avoided = self.selection.is_avoided(&server.id);
                        if response.is_ok() || !is_avoided || Instant::now() >= give_up {
                            return response;
                        }
                        failed.push(server.id);
                        continue;
                    }
                    response => {
                        self.selection.note_response();
                        return response;
                    }
                },
                Err(CallError::Unread(cause)) => return Err(unread_reply(&cause, may_repeat)),
                Err(error) => error,
            };
            // Later rounds would repeat the same error during the backoff of a connection.
            if rounds == 0 || !matches!(error, CallError::NotSent(_)) {
                tracing::error!(server = %server.name, peer = %server.address, %error, "request to a server failed");
            }
            self.selection.doubt(&server.id);
            let may_try_again = error.is_not_done() || may_repeat;
            if !may_try_again || Instant::now() >= give_up {
                let mut failure = to_request_error(&error);
                if let Some(obstacle) = self.directory.obstacle() {
                    failure.message = format!("{}; {obstacle}", failure.message);
                } else if matches!(error, CallError::Refused) {
                    failure.message =
                        format!("{} (server {:?})", failure.message, server.name.as_str());
                }
                return Err(failure);
            }
            failed.push(server.id);
        }
    }

    fn no_servers(&self) -> RequestError {
        match self.directory.obstacle() {
            Some(obstacle) => not_sent(format!("{NO_SERVERS}: {obstacle}")),
            None => not_sent(NO_SERVERS),
        }
    }

    /// Returns whether a server has worked since the `start` of an attempt, so that the end of the
    /// attempt does not continue an earlier fault.
    fn is_new_fault<T>(
        &self,
        reply: &Result<T, CallError>,
        server: &ServerId,
        start: Instant,
    ) -> bool {
        match reply {
            Err(CallError::NotSent(_)) => false,
            Err(CallError::Lost(_)) => {
                !self.selection.is_silent(server)
                    || self.selection.has_found_server_since(start)
                    || self.selection.answered_at(server) > Some(start)
            }
            Ok(_) | Err(CallError::Stopping | CallError::Refused | CallError::Unread(_)) => true,
        }
    }

    /// Waits until gossip reports that a server has failed while another one is alive. A stalled
    /// server never responds.
    async fn failure_of(&self, id: &ServerId) {
        let mut changes = self.directory.changes();
        while changes.changed().await.is_ok() {
            let servers = self.directory.own_servers();
            let has_failed =
                servers.iter().any(|it| it.id == *id && it.status == MemberStatus::Failed);
            if has_failed && servers.iter().any(|it| it.status == MemberStatus::Alive) {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Moves a chunk of the transfer on `server` through the selected server, which may be the only
    /// one that this agent reaches.
    async fn move_chunk<C: ChunkCall>(
        &self,
        server: ServerId,
        mut call: C,
    ) -> Result<C::Response, RequestError> {
        let way = (&self.pool, &self.directory);
        let selected = self.selection.choose(&[]).ok_or_else(|| self.no_servers())?;
        if call.elsewhere().is_some() || selected.id == server {
            return call_server(way, &selected.id, &call).await;
        }
        *call.elsewhere() = Some(RemoteTarget { datacenter: self.datacenter.clone(), server });
        call_server(way, &selected.id, &call).await
    }

    /// Returns the connections to the servers.
    #[must_use]
    pub fn pool(&self) -> &ConnectionPool {
        &self.pool
    }

    /// Returns the server directory.
    #[must_use]
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Returns the datacenter of this agent.
    #[must_use]
    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }
}

impl RequestHandler for Router {
    fn admission(&self) -> budget::AdmissionController {
        self.pool.admission().clone()
    }

    fn respond_immediately(&self, _: &Request) -> Option<Result<Response, RequestError>> {
        None
    }

    fn call(&self, request: Request) -> Pending<'_, Response> {
        Box::pin(self.call(request))
    }

    fn pull(&self, server: ServerId, pull: Pull) -> Pending<'_, Piece> {
        Box::pin(self.move_chunk(server, pull))
    }

    fn push(&self, server: ServerId, push: Push) -> Pending<'_, ()> {
        Box::pin(self.move_chunk(server, push))
    }

    fn lacks_leader(&self) -> bool {
        self.selection.lacks_leader()
    }

    fn caller(&self, _: &Token) -> Option<Caller> {
        None
    }
}

/// Waits before the next round of attempts, at most until `give_up`. The delays grow and vary,
/// because all agents lose their servers at once, and would keep them busy while they start.
async fn back_off(rounds: &mut u32, give_up: Instant) {
    sleep_until(give_up.min(Instant::now() + limits::HOLD_RETRY.delay(*rounds))).await;
    *rounds += 1;
}

/// Returns whether a response shows that its server has no working contact with a leader.
fn lacks_leader(response: &Result<Response, RequestError>) -> bool {
    match response {
        Ok(Response::Read(meta, _)) => {
            !meta.known_leader || Duration::from_millis(meta.last_contact_ms) > limits::LAG_MAX
        }
        Ok(Response::Availability(availability)) => *availability != Availability::Full,
        Ok(Response::Leader(address)) => address.is_empty(),
        Ok(_) => false,
        Err(error) => error.kind == ErrorKind::NoLeader,
    }
}

/// Returns the error for [`CallError::Unread`].
#[must_use]
pub fn unread_reply(cause: &UnreadReply, is_read: bool) -> RequestError {
    match cause {
        _ if !is_read => RequestError::lost_response(),
        UnreadReply::TooLarge => {
            RequestError::response_too_large(format!("{cause}: {}", server::limits::RESPONSE.fix))
        }
        UnreadReply::Overloaded(_) => RequestError::new(ErrorKind::Busy, cause.to_string()),
    }
}

/// Returns the error for a request that has not reached a server.
fn not_sent(message: impl Into<String>) -> RequestError {
    RequestError::failed(message).with_reason(ErrorReason::Unreachable)
}

/// Converts a failed call to the error for the client.
pub fn to_request_error(error: &CallError) -> RequestError {
    match error {
        CallError::NotSent(_) | CallError::Stopping => {
            not_sent(format!("{NO_CONNECTION}: {error}"))
        }
        CallError::Refused => RequestError::new(ErrorKind::Busy, error.to_string()).over_rpc(),
        CallError::Unread(cause) => unread_reply(cause, false),
        CallError::Lost(cause) => RequestError::new(
            ErrorKind::Unknown,
            format!("{cause}; the outcome of the request is unknown"),
        )
        .over_rpc(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use server::request::migration::{Forwarded, MigrationRequest};
    use server::request::{Action, Cluster, Query, ReadOptions};

    use super::*;
    use crate::directory::tests::server;

    #[tokio::test]
    async fn attempts_to_reach_a_stopped_server_become_rarer() {
        static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);
        let pool = ConnectionPool::with_transport(|_, method, _, _| {
            ATTEMPTS.fetch_add(usize::from(method == Method::Request as u8), Ordering::Relaxed);
            Box::pin(async { Err(CallError::NotSent("connection refused".to_owned())) })
        });
        let directory = Directory::new(pool.clone(), None);
        directory.update_from_gossip(vec![server("a", "10.0.0.1:8300")]);
        let router = Router::new("dc1", pool, directory).with_hold(Duration::from_secs(1));
        let action = Action::Cluster(Cluster::Availability);
        let request = Request { datacenter: String::new(), token: Token::default(), action };
        assert!(router.call(request).await.is_err_and(|error| error.is_outage()));
        assert!((2..=8).contains(&ATTEMPTS.load(Ordering::Relaxed)), "{ATTEMPTS:?}");
    }

    #[tokio::test]
    async fn a_blocking_query_gives_up_its_only_server_when_that_is_frozen() {
        let pool = ConnectionPool::with_transport(|_, method, _, _| {
            if method == Method::Ping as u8 {
                Box::pin(async { Err(CallError::Lost("timeout".to_owned())) })
            } else {
                Box::pin(std::future::pending())
            }
        });
        let directory = Directory::new(pool.clone(), None);
        directory.update_from_gossip(vec![server("a", "10.0.0.1:8300")]);
        let router = Router::new("dc1", pool, directory).with_hold(Duration::from_secs(1));
        let options = ReadOptions { min_index: 7, ..ReadOptions::default() };
        let action = Action::Read(options, Query::Sessions);
        let request = Request { datacenter: String::new(), token: Token::default(), action };
        // This timer ends after the timers of the checks, however slow the machine is.
        let waited = tokio::time::timeout(12 * limits::SERVER_CHECK_INTERVAL, router.call(request));
        assert!(waited.await.expect("the query ends").is_err());
    }

    #[tokio::test]
    async fn a_blocking_query_of_a_migration_causes_no_early_checks() {
        static CHECKS: AtomicUsize = AtomicUsize::new(0);
        let pool = ConnectionPool::with_transport(|_, method, _, _| {
            CHECKS.fetch_add(usize::from(method == Method::Ping as u8), Ordering::Relaxed);
            Box::pin(std::future::pending())
        });
        let directory = Directory::new(pool.clone(), None);
        directory
            .update_from_gossip(vec![server("a", "10.0.0.1:8300"), server("b", "10.0.0.2:8300")]);
        let router = Router::new("dc1", pool, directory);
        let read = Forwarded { method: "GET".to_owned(), min_index: 7, ..Forwarded::default() };
        let action = Action::Cluster(Cluster::Migration(Box::new(MigrationRequest::Forward(read))));
        let request = Request { datacenter: String::new(), token: Token::default(), action };
        // This timer ends before the timer of the first regular check, however slow the machine is.
        let waited = tokio::time::timeout(2 * limits::ROUTE_CHECK_INTERVAL, router.call(request));
        assert!(waited.await.is_err());
        assert_eq!(CHECKS.load(Ordering::Relaxed), 0);
    }
}
