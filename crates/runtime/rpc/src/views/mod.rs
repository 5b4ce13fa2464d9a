//! Views of a client agent: it keeps the results of reads, so that servers only send deltas
//! (see [`server::views`]), and so that discovery survives the loss of all servers.
//!
//! This layer is below `Backend::call`, so it serves HTTP, DNS and proxies alike. Each read
//! still goes to a server, which checks its token and its consistency.
//!
//! # Design: views of client agents
//!
//! - `crates/runtime/rpc/src/views` is below `Backend::call`. It adds the version of the agent's
//!   view to an ordinary read, and turns the delta in the reply into the ordinary body. So
//!   tokens, consistency and forwarding have no second path, and a server has no queue for a
//!   subscriber.
//! - Equal reads share a feed (`crates/core/server/src/views`). A read compares the feed's subtree
//!   with the subtree of the current state, and evaluates the changed rows. Writes do nothing for
//!   feeds; a sweep releases their old subtrees each second.
//! - A version is the index and a sum of the hashes of the rows. If a feed does not know it, both
//!   sides compare digests of buckets of rows. So servers keep no history of states, and a restore
//!   or new permissions need no special case.
//! - A stream of instances only passes rows on, so it keeps their hashes itself. Its reads already
//!   name a version, and get the delta unchanged.
//! - A server can always send the ordinary result instead. That covers full budgets,
//!   and queries whose rows depend on each other.
//! - Between the reads of their callers, views share one subscription (see `subscription`), which
//!   only names the views that need another read. It also reports revoked tokens (see `tokens`).
//! - The response cache and the inputs of proxies are callers of this layer, and not part of its
//!   table. They also run on servers, which have no views. They answer without asking a server, so
//!   their queries must be neither delayed nor shed like the subscription.

mod nodes;
mod subscription;
mod table;
#[cfg(test)]
mod tests;
mod tokens;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use backend::acl_resolver::ResolverSettings;
use backend::retry::is_refusal;
use backend::token_watch::TokenWatch;
use backend::transfer::{Piece, Pull, Push};
use backend::{Pending, RequestHandler};
use budget::{AdmissionController, RequestContext};
use config::DownPolicy;
use model::{ErrorReason, ServerId, Token};
use parking_lot::Mutex;
use server::acl::{AclQuery, Caller};
use server::blocking::wait_time;
use server::operation;
use server::request::views::Base;
use server::request::{
    Action, Body, Consistency, ErrorKind, ExecuteQuery, MeshQuery, Page, Query, QuerySource,
    ReadMeta, ReadOptions, Request, RequestError, Response, Rows, Write,
};
use server::views::{has_deltas, is_narrow};
use telemetry::Counter;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::limits::{
    CALL_TIMEOUT, HOLD_RETRY, LAG_MAX, TOKEN_WATCHES_MAX, VIEW_ATTEMPTS_MAX, VIEW_FOLLOW_DELAY,
    VIEW_FOLLOW_WAIT, VIEW_PATIENCE, VIEW_UPDATES_MAX, VIEWS_FOLLOWED_MAX,
};
use crate::router::Router;
use subscription::{Outcome, Subscription};
use table::{CachedView, Contents, OpenView, ViewKey, ViewTable};
use tokens::WatchedTokens;

static OFFLINE_READS: Counter = Counter::new("client.view.offline_reads");

/// Request handler of a client agent: a router with views. Clones share them.
#[derive(Clone)]
pub struct Views {
    router: Arc<Router>,
    /// `None` if ACLs are disabled.
    acl: Option<ResolverSettings>,
    table: Arc<Mutex<ViewTable>>,
    followers: Arc<Semaphore>,
    updates: Arc<Semaphore>,
    subscription: Arc<Subscription>,
    token_watches: Arc<Semaphore>,
    is_watching_tokens: Arc<AtomicBool>,
    watched_tokens: Arc<WatchedTokens>,
}

/// Returns whether a view may answer a read without a server.
fn accepts_view(options: &ReadOptions) -> bool {
    options.survives_outage && options.consistency == Consistency::Stale
}

/// Returns whether a query is a lookup whose whole result is worth keeping for an outage.
fn is_discovery(query: &Query) -> bool {
    match query {
        Query::Imported { query, .. } => is_discovery(query),
        Query::NodeServices { .. }
        | Query::Services { .. }
        | Query::NodesByAddress { .. }
        | Query::ServicesByAddress { .. }
        | Query::ExecuteQuery(_)
        | Query::Mesh(MeshQuery::VirtualIp { .. }) => true,
        _ => is_narrow(query),
    }
}

/// Returns the query that identifies a view. Executions of a prepared query share one if they only
/// differ in the order of their results.
fn identity(query: &Query) -> Query {
    let Query::ExecuteQuery(wanted) = query else { return query.clone() };
    let query_source = QuerySource { ip: String::new(), ..wanted.query_source.clone() };
    Query::ExecuteQuery(ExecuteQuery { seed: 0, query_source, ..wanted.clone() })
}

/// Returns whether an unknown token can only be the caller's token. The ACL API also reports one to
/// valid callers, for example if the anonymous token reads itself. A prepared query can have its
/// own token.
fn can_prove_revocation(action: &Action) -> bool {
    match action {
        Action::Read(_, Query::Acl(query)) => matches!(query, AclQuery::CallerPermissions),
        Action::Read(_, Query::ExecuteQuery(_))
        | Action::Write(Write::Acl(_))
        | Action::Cluster(_) => false,
        Action::Read(..) | Action::Write(_) => true,
    }
}

/// Returns whether a read has failed because it did not reach a server, or its response was lost.
fn is_unanswered(error: &RequestError) -> bool {
    error.kind == ErrorKind::Unknown || error.reason == ErrorReason::Unreachable
}

/// Calls `confirm` with the maximum age of an awaited result, whenever its server passes a check.
async fn confirm_after_checks(router: &Router, confirm: impl Fn(Duration)) {
    let start = Instant::now();
    let mut checks = router.selection.passed_checks();
    while checks.changed().await.is_ok() {
        // A server that passes can lag by this much.
        let age = checks.borrow().elapsed() + LAG_MAX;
        if age < start.elapsed() {
            confirm(age);
        }
    }
}

/// Waits between two background requests, so that changes coalesce and agents spread their load.
async fn back_off(router: &Router, failures: u32) {
    let are_down = || std::future::ready(router.selection.lacks_leader());
    backend::retry::pause(VIEW_FOLLOW_DELAY.delay(failures), are_down).await;
}

/// Returns the context of requests that an overloaded server sheds first.
fn background() -> RequestContext {
    RequestContext { is_background: true, ..RequestContext::default() }
}

impl Views {
    /// Creates the handler. `acl` is `None` if ACLs are disabled.
    #[must_use]
    pub fn new(router: Router, acl: Option<ResolverSettings>) -> Self {
        let followers = Arc::new(Semaphore::new(VIEWS_FOLLOWED_MAX));
        let updates = Arc::new(Semaphore::new(VIEW_UPDATES_MAX));
        let router = Arc::new(router);
        let subscription = Subscription::new(Arc::clone(&router));
        Self {
            router,
            acl,
            table: Arc::default(),
            followers,
            updates,
            subscription,
            token_watches: Arc::new(Semaphore::new(TOKEN_WATCHES_MAX)),
            is_watching_tokens: Arc::default(),
            watched_tokens: Arc::default(),
        }
    }

    /// Returns the datacenter of a request; empty for the agent's own.
    fn datacenter_of(&self, request: &Request) -> String {
        self.short_name(&request.datacenter)
    }

    fn short_name(&self, datacenter: &str) -> String {
        if datacenter == self.router.datacenter() { String::new() } else { datacenter.to_owned() }
    }

    /// Returns the view for a request, if it has one.
    fn open(&self, request: &Request) -> Option<OpenView> {
        let Action::Read(options, query) = &request.action else { return None };
        let may_create = match query {
            _ if has_deltas(options, query) => true,
            _ if !accepts_view(options) || options.page != Page::default() => return None,
            Query::KvGet { .. } => options.min_index > 0,
            _ if is_discovery(query) => true,
            _ => return None,
        };
        let key = ViewKey {
            datacenter: self.datacenter_of(request),
            token: request.token.clone(),
            query: identity(query),
            filter: options.filter.clone(),
            form: options.form,
        };
        // Reads that cannot succeed must not displace the views that are needed now.
        let may_create = may_create && !self.router.selection.is_down();
        self.table.lock().open(key, may_create)
    }

    /// Sends a request. If its token no longer exists, all views of that token are dropped.
    async fn send(&self, request: Request) -> Result<Response, RequestError> {
        let token = request.token.clone();
        let datacenter = self.datacenter_of(&request);
        let is_proof = can_prove_revocation(&request.action);
        let response = self.router.call(request).await.inspect_err(|error| {
            if is_proof && error.reason.is_token_unknown() {
                // A token that another datacenter does not know can be valid here.
                self.table.lock().remove_if(|view| {
                    view.key.token == token
                        && (datacenter.is_empty() || view.key.datacenter == datacenter)
                });
                self.watched_tokens.note(&(datacenter.clone(), token.clone()), None);
            }
        })?;
        if let Response::Read(ReadMeta { permissions: Some(hash), .. }, _) = &response {
            let owner = (datacenter, token);
            self.watched_tokens.note(&owner, Some(*hash));
            self.table.lock().note_permissions(owner.0, owner.1, *hash);
        }
        Ok(response)
    }

    /// Handles a request, with its view if it has one.
    fn route(&self, request: Request) -> Pending<'_, Response> {
        if matches!(&request.action, Action::Read(options, _) if options.view.is_some()) {
            return Box::pin(async move {
                let response = self.send(request).await?;
                if let Response::Read(_, body) = &response {
                    table::count_update(body);
                }
                Ok(response)
            });
        }
        match (self.open(&request), request) {
            (Some(view), Request { action: Action::Read(options, query), .. }) => {
                let exact = (query != view.0.key.query).then(|| Box::new(query));
                Box::pin(self.read(view, exact, options))
            }
            (_, request) => Box::pin(self.send(request)),
        }
    }

    /// Executes the read of a caller. `exact` is its query, if that differs from the query of the
    /// view.
    async fn read(
        &self,
        open: OpenView,
        exact: Option<Box<Query>>,
        options: ReadOptions,
    ) -> Result<Response, RequestError> {
        let view = &open.0;
        let query = exact.as_deref().unwrap_or(&view.key.query);
        if options.min_index > 0 {
            view.watched.notify_waiters();
        }
        let (meta, body) = if accepts_view(&options) {
            let found = Box::pin(self.read_stale(view, query, options)).await?;
            self.start_following(view);
            found
        } else {
            self.refresh(view, query, options, Contents::body).await?
        };
        if self.needs_token_watch(&meta) {
            self.start_watching_tokens();
        }
        Ok(Response::Read(meta, body))
    }

    /// Updates a view from a server, and returns what `take` makes of exactly that result.
    async fn refresh<T>(
        &self,
        view: &CachedView,
        query: &Query,
        mut options: ReadOptions,
        take: fn(&mut Contents) -> T,
    ) -> Result<(ReadMeta, T), RequestError> {
        let key = &*view.key;
        let mut needs_summary = false;
        for attempts_left in (0..VIEW_ATTEMPTS_MAX).rev() {
            let mut held = Box::new(view.contents.lock().held(needs_summary));
            if attempts_left == 0 {
                // All rows fit any view.
                (held.version, held.summary) = (Default::default(), Some(Default::default()));
            }
            let (request, decoder) =
                operation::read(ReadOptions { view: Some(held), ..options.clone() }, query.clone())
                    .into_request(&key.datacenter, key.token.clone());
            let sent = Instant::now();
            let response = tokio::select! {
                biased;
                response = Box::pin(self.send(request)) => response,
                never = self.confirm_while_waiting(view, options.min_index) => match never {},
            };
            if response.as_ref().is_err_and(is_refusal) {
                self.table.lock().remove(key);
            }
            let (meta, body) = decoder.decode(response?)?;
            needs_summary = matches!(&body, Body::Rows(Rows::Delta(it)) if it.base != Base::Held);
            let is_whole = !matches!(&body, Body::Rows(Rows::Delta(it)) if it.base != Base::Empty);
            let mut contents = view.contents.lock();
            // A late reply only goes to its caller. The reply to a blocking query is new even if
            // its index has decreased.
            if is_whole && options.min_index == 0 && contents.has_overtaken(sent, meta.index) {
                let mut late = Contents::new(key);
                if late.update(key, meta, body)? {
                    return Ok((meta, take(&mut late)));
                }
            } else if contents.update(key, meta, body)? {
                let taken = take(&mut contents);
                contents.settle(view);
                return Ok((meta, taken));
            }
            // The wait is over.
            options.min_index = 0;
        }
        Err(RequestError::failed(
            "the server's updates do not fit the view of this agent; try again",
        ))
    }

    /// Keeps the age of a view low while a blocking query waits on a server that passes its checks.
    async fn confirm_while_waiting(
        &self,
        view: &CachedView,
        index: u64,
    ) -> std::convert::Infallible {
        // The checks say nothing about other datacenters.
        if index > 0 && view.key.datacenter.is_empty() {
            let confirm = |age| view.contents.lock().confirm(index, age);
            confirm_after_checks(&self.router, confirm).await;
        }
        std::future::pending().await
    }

    /// Executes a stale read, from the view alone if no server answers.
    async fn read_stale(
        &self,
        view: &Arc<CachedView>,
        query: &Query,
        options: ReadOptions,
    ) -> Result<(ReadMeta, Body), RequestError> {
        let start = Instant::now();
        let end = start + wait_time(options.wait_ms, 0);
        let is_lookup = options.min_index == 0 && view.key.datacenter.is_empty();
        let from_servers = async {
            let mut options = options.clone();
            loop {
                let error = match self.refresh(view, query, options.clone(), Contents::body).await {
                    Err(error)
                        if matches!(
                            error.kind,
                            ErrorKind::Failed | ErrorKind::Unknown | ErrorKind::NoLeader
                        ) =>
                    {
                        error
                    }
                    response => return response,
                };
                // The check of the servers can take longer than the retries.
                let is_usable = self.offline_meta(&view.contents.lock(), &options).is_some();
                // Servers that shed connections pass some checks. Soon they answer, or count as
                // down.
                let may_retry =
                    is_lookup && is_unanswered(&error) && start.elapsed() < CALL_TIMEOUT;
                let down = timeout(VIEW_PATIENCE, self.router.selection.down());
                if !is_usable || (!may_retry && down.await.is_err()) {
                    return Err(error);
                }
                // A blocking query outlasts the outage.
                sleep(HOLD_RETRY.max).await;
                options.wait_ms =
                    (end.saturating_duration_since(Instant::now()).as_millis() as u64).max(1);
            }
        };
        tokio::select! {
            biased;
            found = self.read_offline(view, &options, end) => Ok(found),
            response = from_servers => response,
        }
    }

    /// Returns the view once a read is due and the servers have failed to answer it. Never returns
    /// if the view must not be used.
    async fn read_offline(
        &self,
        view: &Arc<CachedView>,
        options: &ReadOptions,
        end: Instant,
    ) -> (ReadMeta, Body) {
        let index = view.contents.lock().meta().map_or(0, |meta| meta.index);
        if options.min_index > 0 && index <= options.min_index {
            sleep_until(end).await;
        }
        // A prepared query can wait for other datacenters, because its local instances have failed.
        let is_local =
            view.key.datacenter.is_empty() && !matches!(view.key.query, Query::ExecuteQuery(_));
        loop {
            let is_down = timeout(VIEW_PATIENCE, self.router.selection.down()).await.is_ok();
            // Any caller can make servers slow, so that must not extend the life of a token.
            let may_answer = is_down || (self.acl.is_none() && options.min_index == 0 && is_local);
            let found = {
                let mut contents = view.contents.lock();
                let meta = self.offline_meta(&contents, options).filter(|_| may_answer);
                meta.map(|meta| (meta, contents.body()))
            };
            if let Some(found) = found {
                OFFLINE_READS.count();
                self.router.selection.doubt_all();
                if !is_down {
                    self.catch_up(view, options.clone());
                }
                return found;
            }
            if is_down {
                sleep(VIEW_PATIENCE).await;
            }
        }
    }

    /// Repeats an abandoned read in the background. Otherwise, slow servers would never update the
    /// view.
    fn catch_up(&self, view: &Arc<CachedView>, options: ReadOptions) {
        if std::mem::replace(&mut view.usage.lock().is_catching_up, true) {
            return;
        }
        let this = self.clone();
        let view = Arc::clone(view);
        tokio::spawn(async move {
            // After a failure, the view ages and the next read tries again.
            let refresh = this.refresh(&view, &view.key.query, options, |_| ());
            drop(view.removed.run_until_cancelled(refresh).await);
            view.usage.lock().is_catching_up = false;
        });
    }

    /// Returns the metadata for an answer without a server, if the age of the view, the down policy
    /// and the token permit one.
    fn offline_meta(&self, contents: &Contents, options: &ReadOptions) -> Option<ReadMeta> {
        let meta = contents.meta()?;
        let is_permitted = self.outlasts_servers(&meta)
            && !contents.has_outdated_permissions()
            && options.max_stale_ms.is_none_or(|max| meta.last_contact_ms <= max);
        is_permitted.then_some(ReadMeta {
            known_leader: false,
            consistency: Consistency::Stale,
            ..meta
        })
    }

    /// Returns whether the down policy and the lifetime of the token permit answers without a
    /// server.
    fn outlasts_servers(&self, meta: &ReadMeta) -> bool {
        self.acl.is_none_or(|acl| acl.down_policy != DownPolicy::Deny)
            && meta.valid_until.is_some_and(|end| backend::tokens::now() < end)
    }

    /// Keeps a view current between the reads of its callers, so that it is recent in an outage.
    fn start_following(&self, view: &Arc<CachedView>) {
        if !is_narrow(&view.key.query) || self.index_to_follow(view).is_none() {
            return;
        }
        // Queries for arbitrary tags must leave space for results with rows.
        if self.followers.available_permits() <= VIEWS_FOLLOWED_MAX / 2
            && view.contents.lock().is_empty()
        {
            return;
        }
        let Ok(permit) = Arc::clone(&self.followers).try_acquire_owned() else { return };
        if std::mem::replace(&mut view.usage.lock().is_followed, true) {
            return;
        }
        let this = self.clone();
        let view = Arc::clone(view);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = view.removed.cancelled() => {}
                () = view.expired() => {}
                () = background().scope(this.follow(&view)) => {}
            }
            view.usage.lock().is_followed = false;
            drop(permit);
        });
    }

    fn index_to_follow(&self, view: &CachedView) -> Option<u64> {
        let contents = view.contents.lock();
        let meta = contents.meta().filter(|meta| self.outlasts_servers(meta))?;
        contents.is_worth_following().then_some(meta.index)
    }

    /// Updates a view after each change, until that is useless or a server sheds it.
    async fn follow(&self, view: &Arc<CachedView>) {
        let mut failures = 0;
        loop {
            let watched = view.watched.notified();
            if view.idle() < VIEW_FOLLOW_DELAY.first / 4 {
                // Its callers keep it current.
                back_off(&self.router, 0).await;
                continue;
            }
            let Some(index) = self.index_to_follow(view) else { return };
            let outcome = async {
                if failures == 0 {
                    return self.subscription.watch(view).await;
                }
                back_off(&self.router, failures).await;
                Outcome::Changed
            };
            let update = async {
                let min_index = match outcome.await {
                    Outcome::Changed => 0,
                    Outcome::Shed => return Err(ErrorKind::Busy),
                    Outcome::Unsupported => {
                        back_off(&self.router, 0).await;
                        index
                    }
                };
                Box::pin(self.update(view, min_index)).await.map_err(|error| error.kind)
            };
            let updated = tokio::select! {
                biased;
                // The query of that caller gets the same changes.
                () = watched => continue,
                updated = update => updated,
            };
            match updated {
                Ok(()) => failures = 0,
                // Callers need the remaining rate or memory more. The view keeps its rows.
                Err(ErrorKind::Busy) => return,
                Err(_) => failures += 1,
            }
        }
    }

    /// Updates a view for which no caller waits, once its index is above `min_index`.
    async fn update(&self, view: &CachedView, min_index: u64) -> Result<(), RequestError> {
        // Blocking queries and other datacenters could hold a permit for long.
        let is_quick = min_index == 0 && view.key.datacenter.is_empty();
        let _permit = if is_quick { self.updates.acquire().await.ok() } else { None };
        let options = ReadOptions {
            consistency: Consistency::Stale,
            min_index,
            wait_ms: VIEW_FOLLOW_WAIT.as_millis() as u64,
            filter: view.key.filter.clone(),
            form: view.key.form,
            ..ReadOptions::default()
        };
        self.refresh(view, &view.key.query, options, |_| ()).await.map(drop)
    }
}

impl RequestHandler for Views {
    fn admission(&self) -> AdmissionController {
        self.router.admission()
    }

    fn respond_immediately(&self, _: &Request) -> Option<Result<Response, RequestError>> {
        None
    }

    fn call(&self, request: Request) -> Pending<'_, Response> {
        match self.node_lookup(&request) {
            Some(lookup) => Box::pin(self.read_node(lookup, self.route(request))),
            None => self.route(request),
        }
    }

    fn pull(&self, server: ServerId, pull: Pull) -> Pending<'_, Piece> {
        self.router.pull(server, pull)
    }

    fn push(&self, server: ServerId, push: Push) -> Pending<'_, ()> {
        self.router.push(server, push)
    }

    fn lacks_leader(&self) -> bool {
        self.router.lacks_leader()
    }

    fn is_offline(&self) -> bool {
        let is_down = self.router.selection.is_down();
        if is_down {
            // The caller sends no request that could notice the end of the outage.
            self.router.selection.doubt_all();
        }
        is_down
    }

    fn watch_token(&self, datacenter: &str, token: &Token, held: u64) -> Option<TokenWatch> {
        let watch = self.watched_tokens.watch((self.short_name(datacenter), token.clone()), held);
        self.start_watching_tokens();
        Some(watch)
    }

    fn caller(&self, _: &Token) -> Option<Caller> {
        None
    }
}
