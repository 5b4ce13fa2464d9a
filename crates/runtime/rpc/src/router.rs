//! Routing of requests on client agents: server selection and retries.
//!
//! The router selects a random server, keeps it for two to three minutes, and switches to another
//! one as soon as it does not respond. A write is only retried if it was certainly not executed. A
//! read is also retried if its response was lost.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use backend::rate_limit::Rates;
use backend::transfer::{Piece, Pull, Push};
use backend::{Pending, RequestHandler};
use model::{MemberStatus, ServerId, Token};
use rand::Rng;
use rand::seq::IndexedRandom;
use server::acl::Caller;
use server::request::{ErrorKind, Request, RequestError, Response};
use telemetry::traces::{Kind, Span};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::connection::CallError;
use super::directory::{Directory, KnownServer};
use super::frame::ConnectionKind;
use super::limits;
use super::message::{self, Method};
use super::pool::{ConnectionPool, Target};
use super::transfer::{self, PIECE_TIMEOUT, push_timeout};

/// Consul's error message if no server is known.
pub const NO_SERVERS: &str = "No known Consul servers";

struct PreferredServer {
    server: ServerId,
    until: Instant,
}

/// Router to the servers of one datacenter.
pub struct Router {
    datacenter: String,
    pool: ConnectionPool,
    directory: Directory,
    sticky: Mutex<Option<PreferredServer>>,
    hold: Duration,
    rates: Arc<Rates>,
}

impl Router {
    /// Creates a router to the servers in the directory.
    #[must_use]
    pub fn new(datacenter: impl Into<String>, pool: ConnectionPool, directory: Directory) -> Self {
        let (sticky, hold, rates) = (Mutex::new(None), limits::HOLD_TIMEOUT, Arc::default());
        Self { datacenter: datacenter.into(), pool, directory, sticky, hold, rates }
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

    /// Returns the available servers: those that are alive according to gossip or, if there are
    /// none, all that have not left.
    fn candidates(&self) -> Vec<KnownServer> {
        let mut servers = self.directory.servers();
        servers.retain(|server| server.status != MemberStatus::Left);
        if servers.iter().any(|server| server.status == MemberStatus::Alive) {
            servers.retain(|server| server.status == MemberStatus::Alive);
        }
        servers
    }

    /// Returns the current server. Servers that have just failed are skipped.
    fn choose(&self, failed: &[ServerId]) -> Option<KnownServer> {
        let mut candidates = self.candidates();
        candidates.retain(|server| !failed.contains(&server.id));
        let now = Instant::now();
        let mut sticky = self.sticky.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = sticky.as_ref().filter(|it| it.until > now)
            && let Some(server) = candidates.iter().find(|server| server.id == current.server)
        {
            return Some(server.clone());
        }
        let mut random = rand::rng();
        let server = candidates.choose(&mut random)?.clone();
        let stay = Duration::from_secs(random.random_range(120..180));
        *sticky = Some(PreferredServer { server: server.id.clone(), until: now + stay });
        Some(server)
    }

    /// Sends a request to a server.
    ///
    /// # Errors
    /// Returns the server's error with one prefix per hop, `No known Consul servers`, or an error
    /// if no server could be reached within the hold timeout (seven seconds by default).
    pub async fn call(&self, request: Request) -> Result<Response, RequestError> {
        let span = Span::part("rpc", Kind::Client);
        let response = span.run(self.send_request(request)).await;
        span.end_with(response)
    }

    async fn send_request(&self, request: Request) -> Result<Response, RequestError> {
        self.rates.before_sending()?;
        let may_repeat = message::is_read(&request);
        let limit = message::time_limit(&request);
        let payload = message::encode_request(&request);
        let mut give_up = None;
        let mut failed = Vec::new();
        loop {
            let Some(server) = self.choose(&failed) else {
                if failed.is_empty() {
                    return Err(RequestError::failed(NO_SERVERS));
                }
                failed.clear();
                sleep(limits::HOLD_RETRY).await;
                continue;
            };
            let target = Target {
                address: server.address,
                server: Uuid::parse_str(&server.id).ok(),
                connection_kind: ConnectionKind::Requests,
            };
            let reply = tokio::select! {
                biased;
                reply = self.pool.call(target, Method::Request as u8, payload.clone(), limit) => reply,
                () = self.failure_of(&server.id) => Err(CallError::Lost(format!("the server {} has failed", server.name))),
            };
            // Counted from the first failure, because a blocking query may have waited for minutes.
            let give_up = *give_up.get_or_insert_with(|| Instant::now() + self.hold);
            let error = match reply {
                Ok(payload) => match message::decode_response(&payload) {
                    Err(error)
                        if may_repeat
                            && error.kind == ErrorKind::Unknown
                            && Instant::now() < give_up =>
                    {
                        sleep(limits::HOLD_RETRY).await;
                        continue;
                    }
                    response => return response,
                },
                Err(error) => error,
            };
            tracing::debug!(server = %server.name, %error, "request to a server failed");
            let may_try_again = error.is_not_done() || may_repeat;
            if !may_try_again || Instant::now() >= give_up {
                return Err(to_request_error(&error));
            }
            failed.push(server.id);
        }
    }

    /// Waits until gossip reports that a server has failed while another one is alive. A stalled
    /// server never responds.
    async fn failure_of(&self, id: &ServerId) {
        let mut changes = self.directory.changes();
        while changes.changed().await.is_ok() {
            let servers = self.directory.servers();
            let has_failed =
                servers.iter().any(|it| it.id == *id && it.status == MemberStatus::Failed);
            if has_failed && servers.iter().any(|it| it.status == MemberStatus::Alive) {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Returns a server for requests that a client must send to a specific server.
    ///
    /// # Errors
    /// Returns an error if no server is known.
    fn next_server(&self) -> Result<ServerId, RequestError> {
        let server = self.choose(&[]).map(|server| server.id);
        server.ok_or_else(|| RequestError::failed(NO_SERVERS))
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
    fn respond_immediately(&self, _: &Request) -> Option<Result<Response, RequestError>> {
        None
    }

    fn call(&self, request: Request) -> Pending<'_, Response> {
        Box::pin(self.call(request))
    }

    fn pull(&self, server: ServerId, pull: Pull) -> Pending<'_, Piece> {
        Box::pin(async move {
            let server = if pull.elsewhere.is_some() { self.next_server()? } else { server };
            let way = (&self.pool, &self.directory);
            transfer::call_server(way, &server, Method::Pull, message::encode(&pull), PIECE_TIMEOUT)
                .await
        })
    }

    fn push(&self, server: ServerId, push: Push) -> Pending<'_, ()> {
        Box::pin(async move {
            let server = if push.elsewhere.is_some() { self.next_server()? } else { server };
            let (way, limit) = ((&self.pool, &self.directory), push_timeout(&push));
            transfer::call_server(way, &server, Method::Push, message::encode(&push), limit).await
        })
    }

    fn caller(&self, _: &Token) -> Option<Caller> {
        None
    }
}

/// Converts a failed call to the error for the client.
pub fn to_request_error(error: &CallError) -> RequestError {
    match error {
        CallError::NotSent(cause) => {
            RequestError::failed(format!("rpc error getting client: failed to get conn: {cause}"))
        }
        CallError::Refused => RequestError::new(ErrorKind::Busy, error.to_string()).over_rpc(),
        CallError::Lost(cause) => RequestError::new(
            ErrorKind::Unknown,
            format!("{cause}; the outcome of the request is unknown"),
        )
        .over_rpc(),
    }
}
