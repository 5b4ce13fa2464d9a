//! Request handling of a server: executes requests that this server can handle, forwards others to
//! the leader, and retries them while there is no leader.

use backend::transfer::{Piece, Pull, Push, RemoteTarget};
use backend::{Pending, RequestHandler};
use bytes::Bytes;
use model::{ErrorReason, ServerId, Token};
use raft::leadership::{LeaderState, Leadership, Route};
use raft::node::back_off;
use rpc::connection::CallError;
use rpc::frame::ConnectionKind;
use rpc::hold::Hold;
use rpc::limits;
use rpc::message::{self, Method};
use rpc::pool::{SentCall, Target};
use rpc::router::{to_request_error, unread_reply};
use server::acl::{self, Caller, server_secret};
use server::operation::Operation;
use server::request::{Action, Consistency, ErrorKind, Request, RequestError, Response};
use telemetry::traces::{Kind, Span};
use tokio::time::Instant;
use uuid::Uuid;

use crate::metrics;
use crate::server::{Attempt, Server};

impl RequestHandler for Server {
    fn admission(&self) -> budget::AdmissionController {
        self.pool.admission().clone()
    }

    fn respond_immediately(&self, request: &Request) -> Option<Result<Response, RequestError>> {
        self.respond_immediately(request)
    }

    fn call(&self, request: Request) -> Pending<'_, Response> {
        Box::pin(self.call(request))
    }

    fn pull(&self, server: ServerId, mut pull: Pull) -> Pending<'_, Piece> {
        pull.elsewhere.get_or_insert(RemoteTarget { datacenter: self.datacenter.clone(), server });
        Box::pin(self.pull(pull))
    }

    fn push(&self, server: ServerId, mut push: Push) -> Pending<'_, ()> {
        push.elsewhere.get_or_insert(RemoteTarget { datacenter: self.datacenter.clone(), server });
        Box::pin(self.push(push))
    }

    fn lacks_leader(&self) -> bool {
        !self.raft.has_leader()
    }

    fn caller(&self, token: &Token) -> Option<Caller> {
        // The copy of a token from the primary datacenter is only refreshed by a request.
        self.caller(token).ok().filter(|_| !self.is_remote_token(token))
    }
}

impl Server {
    /// Returns the secret that the servers share; empty until the first leader has created it.
    fn own_token(&self) -> Token {
        server_secret::own_token(&self.raft.reader().load())
    }

    /// Executes an internal request, authorized by the secret that the servers share.
    ///
    /// # Errors
    /// See [`Server::call`].
    pub async fn call_trusted(&self, mut request: Request) -> Result<Response, RequestError> {
        request.token = self.own_token();
        self.route(&request, None).await
    }

    /// Executes an internal request of the leader's tasks. It is never forwarded, because the
    /// decision of a former leader, such as the expiration of a session, may be outdated.
    ///
    /// # Errors
    /// See [`Server::call`]. Returns [`ErrorKind::NoLeader`] if this server is no longer the
    /// leader.
    pub async fn call_as_leader(&self, mut request: Request) -> Result<Response, RequestError> {
        let give_up = Instant::now() + self.hold;
        let mut tries = 0;
        loop {
            request.token = self.own_token();
            match Box::pin(self.call_forwarded(request.clone())).await {
                // A new leader cannot confirm its leadership immediately.
                Err(error)
                    if error.kind == ErrorKind::NoLeader && self.leading_term().is_some() =>
                {
                    if Instant::now() >= give_up {
                        return Err(error);
                    }
                    back_off(tries).await;
                    tries += 1;
                }
                response => return response,
            }
        }
    }

    /// Executes a request, on the leader if necessary. While there is no leader, the request is
    /// retried for up to seven seconds by default.
    ///
    /// # Errors
    /// Returns the error with the exact text for the client.
    pub fn call(&self, request: Request) -> impl Future<Output = Result<Response, RequestError>> {
        self.call_encoded(request, None)
    }

    /// Like [`Server::call`]. A follower sends `encoded` to the leader instead of encoding the
    /// request again.
    pub(super) async fn call_encoded(
        &self,
        request: Request,
        encoded: Option<&Bytes>,
    ) -> Result<Response, RequestError> {
        self.check_rate(&request)?;
        self.route(&request, encoded).await
    }

    /// Executes a request without rate limits: locally, on the leader or in another datacenter.
    pub(super) async fn route(
        &self,
        request: &Request,
        encoded: Option<&Bytes>,
    ) -> Result<Response, RequestError> {
        metrics::received(request);
        acl::check_enabled(self.guard.settings(), &request.action)?;
        if self.guard.settings().enabled
            && server_secret::is_misused(&self.raft.reader().load(), &request.token)
        {
            return Err(acl::not_found());
        }
        if !self.is_for_us(request) {
            return Box::pin(
                self.datacenters.call(&self.for_remote_datacenter(request.clone()), Method::Across),
            )
            .await;
        }
        if self.replicator.primary.is_some() {
            if let Some(response) = Box::pin(self.at_primary(request)).await {
                return response;
            }
            Box::pin(self.resolve_in_primary(&request.token)).await?;
        }
        if let Some(response) = self.handle_on_any_server(request).await {
            return response;
        }
        let mut hold = Hold::new(self.hold, request);
        let mut known = None;
        // The caller of a stale read takes the lack of an error to mean that its result is current.
        let is_stale =
            matches!(&request.action, Action::Read(it, _) if it.consistency == Consistency::Stale);
        let start = Instant::now();
        let mut leadership = self.raft.leadership();
        let mut tries = 0;
        loop {
            let leader = leadership.current();
            let tried_at = Instant::now();
            let tried = if leader.is_local {
                self.try_as_leader(request).await
            } else {
                Box::pin(self.try_at_leader(&leader, request, encoded)).await
            };
            if let Attempt::Done(response) = tried {
                return response;
            }
            if !leader.is_local
                && leader.next_hop().is_none()
                && let Some(response) = Box::pin(self.read_without_leader(request)).await
            {
                return response;
            }
            let route = leader.next_hop().map(|hop| (hop.clone(), leader.leader.clone()));
            let is_new_route = std::mem::replace(&mut known, route) != known && known.is_some();
            let is_new_fault = matches!(tried, Attempt::Lost { is_new_fault: true })
                || tried_at.elapsed() > limits::LOSS_NOTICE_MAX;
            if is_new_route || is_new_fault {
                hold.renew();
                tries = 0;
            }
            let is_overdue = is_stale
                && matches!(tried, Attempt::Lost { .. })
                && leadership.current().term == leader.term
                && self.raft.is_lagging()
                && start.elapsed() > self.hold;
            if hold.is_over() || is_overdue {
                return Err(match tried {
                    Attempt::Refused => to_request_error(&CallError::Refused),
                    _ if self.refuses_token(request) => acl::not_found(),
                    _ => self.raft.no_leader(),
                });
            }
            wait_for_change(
                &mut leadership,
                request,
                leader.next_hop().is_some(),
                tries,
                hold.end(),
            )
            .await;
            tries += 1;
        }
    }

    /// Returns whether a stale read only went to the leader because this server does not know its
    /// token. Without a leader, that must stand: the down policy of a client would revive the
    /// token.
    fn refuses_token(&self, request: &Request) -> bool {
        matches!(&request.action, Action::Read(options, _)
            if options.consistency == Consistency::Stale && !self.is_behind(options))
            && self.caller(&request.token).is_err_and(|it| it.reason == ErrorReason::UnknownToken)
    }

    /// Executes a request that another server forwarded to this one as the leader. It is not
    /// forwarded again, because two servers that disagree about the leader would forward it back
    /// and forth.
    ///
    /// # Errors
    /// See [`Server::call`]. Returns [`ErrorKind::NoLeader`] immediately if this server is not the
    /// leader.
    pub async fn call_forwarded(&self, mut request: Request) -> Result<Response, RequestError> {
        request.token = server_secret::accept_forwarded(&self.raft.reader().load(), request.token);
        metrics::received(&request);
        self.check_datacenter(&request)?;
        acl::check_enabled(self.guard.settings(), &request.action)?;
        if !self.raft.is_leader() {
            return Err(RequestError::no_leader());
        }
        if self.replicator.primary.is_some() {
            Box::pin(self.resolve_in_primary(&request.token)).await?;
        }
        match self.try_as_leader(&request).await {
            Attempt::Done(response) => response,
            Attempt::Retry | Attempt::Refused | Attempt::Lost { .. } => {
                Err(RequestError::no_leader())
            }
        }
    }

    /// Executes a request of a server that cannot reach the leader. It is only passed on directly,
    /// and only once, so that it cannot circle.
    pub(super) async fn call_relayed(&self, request: Request) -> Result<Response, RequestError> {
        let leader = self.raft.leadership().current();
        if leader.is_local || !leader.is_connected() {
            return self.call_forwarded(request).await;
        }
        match self.try_at_leader(&leader, &request, None).await {
            Attempt::Done(response) => response,
            Attempt::Retry | Attempt::Refused | Attempt::Lost { .. } => {
                Err(RequestError::no_leader())
            }
        }
    }

    fn check_datacenter(&self, request: &Request) -> Result<(), RequestError> {
        if self.is_for_us(request) { Ok(()) } else { Err(RequestError::no_path()) }
    }

    pub(super) fn is_for_us(&self, request: &Request) -> bool {
        request.datacenter.is_empty() || request.datacenter == self.datacenter
    }

    /// Executes a request from a server of another datacenter, which may consider this datacenter
    /// the primary one.
    ///
    /// # Errors
    /// See [`Server::call`]. Returns an error immediately if the request is for another datacenter.
    pub async fn call_across(
        &self,
        request: Request,
        is_for_primary: bool,
    ) -> Result<Response, RequestError> {
        if let Some(primary) = self.replicator.primary.as_ref().filter(|_| is_for_primary) {
            let own = &self.datacenter;
            let other = &primary.datacenter;
            let text = format!(
                "{own} is not the primary datacenter, but {other} is: set the same primary_datacenter on all agents"
            );
            return Err(RequestError::failed(text));
        }
        if !self.is_for_us(&request) {
            let text = format!(
                "No path to datacenter {}: this server is in {}",
                request.datacenter, self.datacenter
            );
            return Err(RequestError::failed(text));
        }
        Box::pin(self.call(request)).await
    }

    async fn try_as_leader(&self, request: &Request) -> Attempt {
        if let Some(attempt) = self.try_migrating(request).await {
            return attempt;
        }
        match &request.action {
            Action::Read(options, query) => {
                // Boxed, to keep writes small.
                Box::pin(self.try_read(&request.token, options, query)).await
            }
            Action::Write(write) => {
                let attempt = self.try_write(&request.token, write).await;
                self.note_denied_agent(write, &attempt);
                attempt
            }
            Action::Cluster(cluster) => {
                match Box::pin(self.change_cluster(&request.token, cluster)).await {
                    Ok(response) => Attempt::Done(Ok(response)),
                    Err(error) => error.into(),
                }
            }
        }
    }

    /// Waits until a request should be given up, because its server no longer leads to the leader.
    /// A stalled leader never responds. One that works still answers its pending writes.
    async fn replacement_of(&self, server: &ServerId, may_repeat: bool) {
        let mut leadership = self.raft.leadership();
        let is_replaced = |state: &LeaderState| state.next_hop() != Some(server);
        while leadership.wait_for(is_replaced).await.is_ok() {
            if !may_repeat {
                tokio::time::sleep(limits::FORMER_LEADER_WAIT).await;
            }
            if is_replaced(&leadership.current()) {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    async fn try_at_leader(
        &self,
        state: &LeaderState,
        request: &Request,
        encoded: Option<&Bytes>,
    ) -> Attempt {
        let Some(leader) = state.next_hop() else { return Attempt::Retry };
        let Some(address) = self.directory.address(leader) else { return Attempt::Retry };
        let method = match state.route {
            Route::Through(_) => Method::Relayed,
            Route::Direct | Route::Blocked => Method::Forwarded,
        };
        let target = Target {
            address,
            server: Uuid::parse_str(leader).ok(),
            connection_kind: ConnectionKind::Requests,
        };
        let limit = message::time_limit(request);
        let may_repeat = message::is_read(request);
        let span = Span::part("rpc", Kind::Client);
        let encode = async {
            message::with_context(&encoded.cloned().unwrap_or_else(|| message::encode(request)))
        };
        let payload = span.run(encode).await;
        let mut sent = SentCall::default();
        let reply = tokio::select! {
            biased;
            reply = self.pool.call_recorded(target, method as u8, payload, limit, Some(&mut sent)) => reply,
            () = self.replacement_of(leader, may_repeat) => Err(CallError::Lost("the leader does not respond".to_owned())),
        };
        match span.end_with(reply) {
            Ok(reply) => match message::decode_response(&reply) {
                Err(error) if error.kind == ErrorKind::NoLeader => Attempt::Retry,
                response => Attempt::Done(response),
            },
            Err(CallError::NotSent(_) | CallError::Stopping) => Attempt::Retry,
            Err(CallError::Refused) => Attempt::Refused,
            Err(CallError::Unread(cause)) => Attempt::Done(Err(unread_reply(&cause, may_repeat))),
            Err(CallError::Lost(_)) if may_repeat => {
                Attempt::Lost { is_new_fault: sent.connection_has_worked() }
            }
            Err(error) => Attempt::Done(Err(to_request_error(&error))),
        }
    }

    /// Sends an internal request, for example for replication, to another datacenter or the local
    /// one. The remote servers check `token` like the token of any other caller.
    ///
    /// # Errors
    /// See [`Server::call`].
    pub async fn send<T>(
        &self,
        datacenter: &str,
        token: model::Token,
        operation: Operation<T>,
    ) -> Result<T, RequestError> {
        let (request, decoder) = operation.into_request(datacenter, token);
        decoder.decode(self.route(&request, None).await?)
    }

    /// Like [`Server::call_trusted`], for an operation in this datacenter.
    pub(crate) fn send_trusted<T>(
        &self,
        operation: Operation<T>,
    ) -> impl Future<Output = Result<T, RequestError>> {
        self.send("", self.own_token(), operation)
    }
}

/// Waits for a new leader. If there is one, it may not be ready yet, so the wait is short.
async fn wait_for_change(
    leadership: &mut Leadership,
    request: &Request,
    has_leader: bool,
    tries: u32,
    give_up: Instant,
) {
    let backoff = async {
        if !has_leader {
            tokio::time::sleep_until(give_up).await;
        } else if request.action.blocks() {
            // A follower loses the watches of all its agents at once. Frequent retries would keep
            // its cores busy during the election.
            let delay = limits::HOLD_RETRY.delay(tries.saturating_mul(2));
            tokio::time::sleep_until(give_up.min(Instant::now() + delay)).await;
        } else {
            back_off(tries).await;
        }
    };
    tokio::select! {
        () = backoff => {}
        // If the sender was dropped, Raft has stopped. The delay prevents this loop from spinning.
        Ok(()) = leadership.changed() => {}
    }
}
