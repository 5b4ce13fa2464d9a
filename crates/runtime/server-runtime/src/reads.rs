//! Reads on a server: immediate if possible, otherwise as soon as its view is fresh enough or has
//! changed.

use std::time::{Duration, Instant};

use backend::tokens::now;
use model::{ErrorReason, Token};
use rpc::limits::ROUTE_CHECK_INTERVAL;
use server::blocking::{self, Reading, Requester};
use server::request::{
    Action, Body, Consistency, Expense, MeshQuery, Query, ReadMeta, ReadOptions, Request,
    RequestError, Response, Rows,
};
use server::{acl, endpoint};

use super::metrics;
use crate::server::{Attempt, Server};

/// Throttle that the views of all agents share, so that a storm of reconnections or of background
/// updates leaves threads for writes.
pub(super) const VIEWS_THROTTLE: &str = "views";

/// Returns whether a read may only have failed because its thread must stay brief.
fn needs_own_thread(response: &Result<Response, RequestError>) -> bool {
    response.as_ref().is_err_and(|error| error.reason == ErrorReason::ResponseTooLarge)
}

impl Server {
    /// Executes a read that does not have to wait or contact other servers, which is the common
    /// case. This needs much less memory than [`Server::call`]. Returns `None` for all other
    /// requests.
    ///
    /// # Errors
    /// See [`Server::call`].
    pub fn respond_immediately(&self, request: &Request) -> Option<Result<Response, RequestError>> {
        let Action::Read(options, query) = &request.action else { return None };
        let is_elsewhere = !self.is_for_us(request) || self.replicator.primary.is_some();
        if is_elsewhere
            || !self.owns_data()
            || options.min_index > 0
            || query.describe(options).expense != Expense::Cheap
        {
            return None;
        }
        let is_leader = self.raft.is_leader();
        let is_fresh = match options.consistency {
            // The token may be newer than the state of this server, but the leader knows it.
            Consistency::Stale if self.guard.settings().enabled && !is_leader => false,
            Consistency::Stale => !self.is_behind(options),
            consistency => is_leader && self.raft.is_ready_to_read(consistency),
        };
        if !is_fresh || acl::check_enabled(self.guard.settings(), &request.action).is_err() {
            return None;
        }
        if let Err(error) = self.check_rate(request) {
            return Some(Err(error));
        }
        let response = self.read_now(&request.token, options, query, options.consistency);
        if needs_own_thread(&response) {
            return None;
        }
        metrics::received(request);
        metrics::ready(options.consistency, Instant::now());
        Some(response)
    }

    /// Returns whether the state of this server is too old for a stale read.
    pub(super) fn is_behind(&self, options: &ReadOptions) -> bool {
        options.max_stale_ms.is_some_and(|max| self.raft.state_age_ms() > max)
            || self.raft.lacks_state()
            || !self.has_data_for(options)
    }

    /// Executes a stale read. Returns `None` if the state becomes too old while the query waits.
    pub(super) async fn read_stale(
        &self,
        token: &Token,
        options: &ReadOptions,
        query: &Query,
    ) -> Option<Result<Response, RequestError>> {
        let read = self.read(token, options, query, Consistency::Stale);
        let Some(max_ms) = options.max_stale_ms.filter(|_| options.min_index > 0) else {
            return Some(read.await);
        };
        let too_old = async {
            while let Some(left_ms) = max_ms.checked_sub(self.raft.state_age_ms()) {
                tokio::time::sleep(Duration::from_millis(left_ms).max(ROUTE_CHECK_INTERVAL)).await;
            }
        };
        tokio::select! {
            response = read => (!self.is_behind(options)).then_some(response),
            () = too_old => None,
        }
    }

    /// Executes a query of the history on this server, because it finds no leader. Returns `None`
    /// for requests that must wait for one.
    pub(super) async fn read_without_leader(
        &self,
        request: &Request,
    ) -> Option<Result<Response, RequestError>> {
        let Action::Read(options, query @ Query::History(_)) = &request.action else { return None };
        if options.consistency != Consistency::Default || self.is_behind(options) {
            return None;
        }
        let mut leadership = self.raft.leadership();
        tokio::select! {
            response = self.read(&request.token, options, query, Consistency::Stale) => Some(response),
            // This server may only reach the leader through another one, and then receives no
            // changes.
            Ok(()) = leadership.wait_for(|state| state.next_hop().is_some()) => None,
        }
    }

    pub(super) async fn try_read(
        &self,
        token: &Token,
        options: &ReadOptions,
        query: &Query,
    ) -> Attempt {
        // A stale read gets here if this server is too far behind the leader.
        let consistency = match options.consistency {
            Consistency::Consistent => Consistency::Consistent,
            Consistency::Default | Consistency::Stale => Consistency::Default,
        };
        let started = Instant::now();
        if let Err(error) = self.raft.ready_to_read(consistency).await {
            return error.into();
        }
        metrics::ready(consistency, started);
        if matches!(query, Query::Changes(_)) {
            Box::pin(self.identify_data()).await;
        }
        if options.min_index == 0 {
            return Attempt::Done(self.read(token, options, query, consistency).await);
        }
        // A server that lost its leadership may be cut off from changes, so the new leader must be
        // asked instead.
        let mut leadership = self.raft.leadership();
        tokio::select! {
            response = self.read(token, options, query, consistency) => Attempt::Done(response),
            _ = leadership.wait_for(|state| !state.is_local) => Attempt::Retry,
        }
    }

    pub(super) async fn read(
        &self,
        token: &Token,
        options: &ReadOptions,
        query: &Query,
        done: Consistency,
    ) -> Result<Response, RequestError> {
        if let Query::History(query) = query {
            return Box::pin(self.read_history(token, options, query, done)).await;
        }
        let compiles = endpoint::compiles_template(&self.raft.reader().load(), query);
        let expense = query.describe(options).expense;
        if compiles || expense == Expense::Expensive {
            return Box::pin(
                self.account(token).run_expensive(self.read_here(token, options, query, done)),
            )
            .await;
        }
        let is_for_view = options.view.as_ref().is_some_and(|view| {
            view.summary.is_some()
                || options.min_index == 0 && budget::RequestContext::current().is_background
        });
        let admission = self.pool.admission();
        let read = || self.read_here(token, options, query, done);
        // The block keeps the response out of the future of each waiting read.
        {
            let response = if is_for_view {
                Box::pin(admission.run_throttled(VIEWS_THROTTLE, read())).await
            } else if expense == Expense::Throttled {
                Box::pin(admission.run_throttled(token, read())).await
            } else {
                read().await
            };
            if !needs_own_thread(&response) {
                return response;
            }
        }
        // A blocking query has ended its wait.
        let read = async { self.read_now(token, options, query, done) };
        Box::pin(self.account(token).run_expensive(read)).await
    }

    /// Executes a read on the current thread.
    async fn read_here(
        &self,
        token: &Token,
        options: &ReadOptions,
        query: &Query,
        done: Consistency,
    ) -> Result<Response, RequestError> {
        if options.min_index > 0 && query.can_block() {
            return self.read_later(token, options, query, done).await;
        }
        let mut response = self.read_now(token, options, query, done)?;
        if let (
            Query::ExecuteQuery(executed),
            Response::Read(meta, Body::Rows(Rows::Execution(found))),
        ) = (query, &mut response)
            && found.nodes.is_empty()
        {
            let here = std::mem::take(found);
            let outcome = Box::pin(self.fail_over(token, done, executed, here)).await;
            (*found, meta.is_incomplete) = (outcome.found, outcome.is_incomplete);
        }
        Ok(response)
    }

    /// Executes a blocking read.
    async fn read_later(
        &self,
        token: &Token,
        options: &ReadOptions,
        query: &Query,
        done: Consistency,
    ) -> Result<Response, RequestError> {
        let random: u32 = rand::random();
        let sleep = tokio::time::sleep;
        let _waiting = metrics::Counted::new(&metrics::BLOCKING);
        let started = Instant::now();
        if fault_injection::has(fault_injection::InjectedBug::LostWakeUp)
            && random.is_multiple_of(4)
        {
            // Fault that the simulation must detect.
            sleep(Duration::from_millis(options.wait_ms)).await;
        }
        let reader = self.raft.reader();
        let requester = self.requester(token);
        let options = self.with_limited_wait(token, options);
        let reading =
            blocking::read(reader, &self.shared, requester, &options, query.clone(), random, sleep)
                .await?;
        Ok(self.response(query, started, reading, done))
    }

    /// Executes a non-blocking read.
    pub(super) fn read_now(
        &self,
        token: &Token,
        options: &ReadOptions,
        query: &Query,
        done: Consistency,
    ) -> Result<Response, RequestError> {
        if let Query::NodeDump { node } = query
            && let Ok(caller) = self.guard.caller(&self.raft.reader().load(), token, now())
        {
            self.restores.agent_tokens.note(node, &caller);
        }
        let started = Instant::now();
        let reading = blocking::read_now(
            self.raft.reader(),
            &self.shared,
            self.requester(token),
            options,
            query.clone(),
        )?;
        Ok(self.response(query, started, reading, done))
    }

    fn requester<'a>(&'a self, token: &'a Token) -> Requester<'a> {
        Requester { guard: &self.guard, token, now }
    }

    fn response(
        &self,
        query: &Query,
        started: Instant,
        reading: Reading,
        done: Consistency,
    ) -> Response {
        metrics::answered(query, &reading.body, started);
        let session = if let Query::Session { id } = query { Some(id) } else { None };
        let shows_defaults = matches!(
            query,
            Query::Acl(acl::AclQuery::CallerPermissions)
                | Query::Mesh(MeshQuery::IntentionCheck(_))
        );
        let meta = ReadMeta {
            defaults: shows_defaults.then(|| self.guard.settings().defaults()),
            fencing_token: reading.fencing_token,
            is_filtered: reading.is_filtered,
            valid_until: reading.valid_until,
            permissions: reading.permissions,
            session_ttl_ms: session
                .filter(|_| !reading.is_filtered)
                .and_then(|id| self.sessions.remaining_ms(self.leading_term()?, id)),
            ..self.read_meta(reading.index, done)
        };
        Response::Read(meta, reading.body)
    }

    /// Returns the metadata of a read at an index, with this server's knowledge of the leader.
    pub(super) fn read_meta(&self, index: u64, consistency: Consistency) -> ReadMeta {
        // Other reads have just verified the leadership.
        let is_stale = consistency == Consistency::Stale;
        ReadMeta {
            index,
            known_leader: !is_stale || self.raft.has_leader(),
            last_contact_ms: if is_stale { self.raft.state_age_ms() } else { 0 },
            consistency,
            ..ReadMeta::default()
        }
    }
}
