//! Reads and blocking queries. A read returns immediately, once the index of its data has passed
//! the given one, or when it times out. This module is independent of the async runtime: the caller
//! provides the timer.
//!
//! A blocking query holds neither a view of the state nor a result, only the fingerprint of the
//! result that its caller has. It wakes when both its source and the rows that it has read have
//! changed, evaluates the query again, and returns if the fingerprint differs. Equal queries share
//! the evaluation and the encoded result. It also returns after a restore, and when the permissions
//! of its token change, so that caches which follow it lose access at once.
//!
//! Between two queries, a caller only has an index. So whatever changes a result also raises its
//! index, which is the highest of the indexes of its data and of the caller's permissions.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use acl::{Level, Resource};
use filter::Filter;
use futures::future::{Either, select};
use model::{Timestamp, Token};
use state::{Reader, Source, Table, View, Watches};

use crate::acl::{AclQuery, Caller, Guard, visibility};
use crate::endpoint;
use crate::endpoint::listing::Listing;
use crate::limits::{
    COMPARED_ROWS_MAX, FILTER_STEPS_MAX, FOREIGN_INDEX_WAIT, JITTER_PART,
    UNAUTHENTICATED_FILTER_STEPS_MAX, WAIT_DEFAULT, WAIT_MAX,
};
use crate::request::views::HeldView;
use crate::request::{Body, ErrorKind, Form, Page, Query, ReadOptions, RequestError, UiQuery};
use crate::result_cache::{Evaluation, Fingerprint, QueryResult, ReadKey, ResultCache};
use crate::views::{FeedHold, FeedKey, has_deltas};

/// Data that `?merge-central-config` adds to the rows of a query.
const CENTRAL_CONFIG: Source<'static> = Source::Tables(&[Table::ConfigEntries]);

/// Requester of a read. Its permissions are resolved again for each view, because they can change
/// while a read waits.
#[derive(Clone, Copy)]
pub struct Requester<'a> {
    /// Resolver for the token.
    pub guard: &'a Guard,
    /// Secret ID of the token.
    pub token: &'a Token,
    /// Clock for the expiration of tokens.
    pub now: fn() -> Timestamp,
}

impl Requester<'_> {
    /// Returns the permissions for a query. A prepared query may have its own token, which then
    /// takes precedence.
    fn caller(&self, view: &View, query: &Query) -> Result<Caller, RequestError> {
        let token = endpoint::own_token(view, query).unwrap_or(self.token);
        self.guard.caller(view, token, (self.now)())
    }
}

/// Result with its index.
#[derive(Clone, Debug)]
pub struct Reading {
    /// Index for the next blocking query; at least 1.
    pub index: u64,
    /// Body of the result.
    pub body: Body,
    /// Fencing token of the lock if the result is a single locked entry, otherwise 0.
    pub fencing_token: u64,
    /// True if ACLs removed at least one row.
    pub is_filtered: bool,
    /// See [`crate::request::ReadMeta::valid_until`].
    pub valid_until: Option<Timestamp>,
    /// See [`crate::request::ReadMeta::permissions`].
    pub permissions: Option<u64>,
}

/// Returns the duration of a blocking query: the requested time within the limits, plus up to a
/// sixteenth, selected by `random`.
#[must_use]
pub fn wait_time(wait_ms: u64, random: u32) -> Duration {
    let wait =
        if wait_ms == 0 { WAIT_DEFAULT } else { Duration::from_millis(wait_ms).min(WAIT_MAX) };
    wait + (wait / JITTER_PART).mul_f64(f64::from(random) / f64::from(u32::MAX))
}

/// Executes a query on published views, and waits if the options request it. The caller must ensure
/// that the views are fresh enough for the requested consistency.
///
/// `random` is any number, used for jitter. `sleep` creates the timer and is only called if the
/// query has to wait. Dropping the future cancels the query. The caller must do so when this server
/// loses its leadership.
///
/// # Errors
/// Returns an error if the filter is invalid.
#[expect(
    clippy::too_many_arguments,
    reason = "state, cache, requester and query, as well as the timer and the random number of the runtime"
)]
pub async fn read<S, F>(
    reader: &Reader,
    shared: &ResultCache,
    requester: Requester<'_>,
    options: &ReadOptions,
    query: Query,
    random: u32,
    sleep: S,
) -> Result<Reading, RequestError>
where
    S: FnOnce(Duration) -> F,
    F: Future<Output = ()>,
{
    let min_index = if query.can_block() { options.min_index } else { 0 };
    let read = Read::new(shared, requester, options, query, min_index > 0)?;
    if min_index == 0 {
        return read.answer(&reader.load());
    }
    // The slot is held while waiting, so that the cache does not evict the entry of this query. The
    // caller is not, because its rules can be large.
    let (accessor, permissions, restore_index, wait_max, _slot) = {
        let view = reader.load();
        let caller = requester.caller(&view, &read.query)?;
        let held = options.permissions.or_else(|| read.held?.permissions);
        if held.is_some_and(|it| it != requester.guard.permissions_hash(&caller)) {
            return read.answer(&view);
        }
        let index = read.index(&view, &caller);
        if index > min_index {
            return read.answer_as(&view, &caller);
        }
        // The index of a result that never had data does not show that it is now refused.
        if index <= 1 && caller.permissions_index() > min_index {
            read.answer_as(&view, &caller)?;
        }
        let listing = read.listing(&caller);
        let feed = listing.and_then(|(key, listing)| shared.feeds.hold(&view, &key, &listing));
        let is_cached = feed.is_none() && read.form == Form::Json;
        let slot = (feed, is_cached.then(|| shared.slot(&read.key(&caller))));
        // The index may be from lost servers. This state could take days to reach it.
        let is_foreign = min_index > view.index() && view.restore_index() > 0;
        let wait_max = if is_foreign { FOREIGN_INDEX_WAIT } else { Duration::MAX };
        let permissions = view.permission_version(caller.accessor());
        (caller.accessor().to_owned(), permissions, view.restore_index(), wait_max, slot)
    };
    let mut sleep = Some(sleep);
    let mut deadline = pin!(None);
    let awaits_index = options.awaits_index;
    let mut wait = Wait { min_index, awaits_index, compares: !awaits_index, ..Wait::default() };
    loop {
        let (source, of_token) = {
            let view = reader.load();
            let caller = requester.caller(&view, &read.query)?;
            let is_comparable = view.permission_version(&accessor) == permissions
                && view.restore_index() == restore_index;
            match if is_comparable { wait.check(&read, &view, &caller) } else { Next::Answer } {
                Next::Answer => return read.answer_as(&view, &caller),
                Next::Reload => continue,
                Next::Await(source) => (source, view.permission_watches(&accessor)),
            }
        };
        if let Some(sleep) = sleep.take() {
            deadline.set(Some(sleep(wait_time(options.wait_ms, random).min(wait_max))));
        }
        let Some(timer) = deadline.as_mut().as_pin_mut() else {
            return read.answer(&reader.load());
        };
        let changed = async {
            if let Some(reads) = wait.known.as_ref().and_then(|known| known.reads.as_ref()) {
                reads.fired().await;
            }
            source.fired().await;
        };
        // The timer comes first, because the data can change faster than it is compared.
        if let Either::Left(_) = select(timer, select(pin!(changed), pin!(of_token.fired()))).await
        {
            return read.answer(&reader.load());
        }
    }
}

/// Result that the caller of a blocking query has.
struct Known {
    fingerprint: Fingerprint,
    /// Latest index at which the result was found to be the same.
    index: u64,
    /// Watches of the rows that the query has read then; `None` if only its source is watched.
    reads: Option<Watches>,
}

/// Next step of a blocking query.
enum Next {
    Answer,
    /// Decide on a newer view.
    Reload,
    /// Wait for the recorded reads, and for these watches of the source.
    Await(Watches),
}

/// Progress of a blocking query.
#[derive(Default)]
struct Wait {
    min_index: u64,
    /// The caller waits for the index itself, which for a missing name grows with other rows.
    awaits_index: bool,
    /// False if only the index decides.
    compares: bool,
    /// `None` while the result of the caller is unknown, so that the index decides.
    known: Option<Box<Known>>,
    /// Number of rows that the comparisons have visited.
    visited: u64,
}

impl Wait {
    fn check(&mut self, read: &Read<'_>, view: &View, caller: &Caller) -> Next {
        let index = read.index(view, caller);
        let needs_result = match &self.known {
            Some(known) => known.reads.as_ref().map_or(known.index != index, |it| !it.are_fresh()),
            None if index > self.min_index => return Next::Answer,
            // A server that lags behind the caller has an older result than the caller.
            None => {
                self.compares && view.index() >= self.min_index && !read.follows_index(view, caller)
            }
        };
        if needs_result {
            let start = state::visited_rows();
            let found = read.fingerprint(view, caller);
            self.visited += state::visited_rows() - start;
            let before = self.known.as_ref().map(|known| known.fingerprint);
            match found {
                // A shared result can contain a change that this view lacks.
                Some((_, state_index, _)) if state_index > view.index() => return Next::Reload,
                Some((fingerprint, _, reads))
                    if before.is_none_or(|it| {
                        it == fingerprint && self.visited <= COMPARED_ROWS_MAX
                    }) =>
                {
                    self.known = Some(Box::new(Known { fingerprint, index, reads }));
                }
                _ if before.is_some() => return Next::Answer,
                _ => self.compares = false,
            }
        }
        if self.awaits_index {
            return Next::Await(view.watches(visibility::whole_tables(read.source())));
        }
        // Without a comparison, the time of the answer would show which hidden name was written.
        let stand_in = visibility::stand_in(caller, read.source()).filter(|_| self.known.is_none());
        Next::Await(read.watches_of(view, stand_in.unwrap_or(read.source())))
    }
}

/// Executes a query on the published view without waiting for an index. The caller must ensure that
/// the view is fresh enough.
///
/// # Errors
/// Returns an error if the filter is invalid.
pub fn read_now(
    reader: &Reader,
    shared: &ResultCache,
    requester: Requester<'_>,
    options: &ReadOptions,
    query: Query,
) -> Result<Reading, RequestError> {
    // A blocking query that is repeated for its size still shares its result.
    Read::new(shared, requester, options, query, options.min_index > 0)?.answer(&reader.load())
}

/// Authorizes a read with a view, and keeps its feed as a waiting read does.
pub(crate) fn hold_feed(
    view: &View,
    shared: &ResultCache,
    requester: Requester<'_>,
    options: &ReadOptions,
    query: Query,
) -> Result<(Caller, FeedHold), RequestError> {
    let caller = requester.caller(view, &query)?;
    crate::acl::table::check_query(&caller, &query)?;
    let read = Read::new(shared, requester, options, query, true)?;
    let listing = read.listing(&caller);
    let slot = listing.and_then(|(key, listing)| shared.feeds.hold(view, &key, &listing));
    Ok((caller, FeedHold { _slot: slot }))
}

/// Read in progress.
struct Read<'a> {
    query: Query,
    filter_text: String,
    page: Page,
    requester: Requester<'a>,
    has_filter: bool,
    /// The filter if it is cheap. An expensive one is parsed for each evaluation, so that waiting
    /// reads stay small.
    filter: Option<Filter>,
    shared: &'a ResultCache,
    form: Form,
    is_waiting: bool,
    held: Option<&'a HeldView>,
    /// The caller keeps the result, and must know for how long its token may read it.
    is_kept: bool,
    has_deltas: bool,
}

impl<'a> Read<'a> {
    fn new(
        shared: &'a ResultCache,
        requester: Requester<'a>,
        options: &'a ReadOptions,
        mut query: Query,
        is_waiting: bool,
    ) -> Result<Self, RequestError> {
        endpoint::check_query(&query)?;
        if let Query::Ui(
            UiQuery::Topology { default_allows, .. } | UiQuery::Access { default_allows, .. },
        ) = &mut query
        {
            let servers = requester.guard.settings().defaults();
            *default_allows = Some(servers.allows_calls(*default_allows));
        }
        let filter = endpoint::parse_filter(&query, &options.filter)?;
        let has_filter = filter.is_some();
        let filter = filter.filter(|_| !filter::is_expensive(&options.filter));
        let filter_text = options.filter.clone();
        let page = options.page.clone();
        let form = options.form;
        Ok(Self {
            held: options.view.as_deref(),
            is_kept: options.view.is_some() || options.permissions.is_some(),
            has_deltas: options.view.is_some() && has_deltas(options, &query),
            query,
            filter_text,
            page,
            requester,
            has_filter,
            filter,
            shared,
            form,
            is_waiting,
        })
    }

    fn key(&self, caller: &Caller) -> ReadKey {
        let query = self.query.clone();
        let filter = self.filter_text.clone();
        let page = self.page.clone();
        let observations =
            matches!(query, Query::Ui(_)).then(|| self.shared.observations.load().version);
        ReadKey { query, filter, page, observations, scope: caller.scope(), form: self.form }
    }

    /// Returns the feed of the read, if it is permitted and can be answered with a delta.
    fn listing(&self, caller: &Caller) -> Option<(FeedKey, Listing<'_>)> {
        if !self.has_deltas || crate::acl::table::check_query(caller, &self.query).is_err() {
            return None;
        }
        let listing = Listing::new(&self.query, self.filter.as_ref(), self.form, caller)?;
        let query = self.query.clone();
        let filter = self.filter_text.clone();
        let policies = listing.caller.policies_digest().to_vec();
        Some((FeedKey { query, filter, form: self.form, policies }, listing))
    }

    fn source(&self) -> Source<'_> {
        endpoint::source(&self.query, self.has_filter).as_source()
    }

    fn index(&self, view: &View, caller: &Caller) -> u64 {
        let mut index = visibility::index_of(view, caller, self.source());
        if self.page.merges_config {
            index = index.max(view.index_of(CENTRAL_CONFIG));
        }
        visibility::with_permissions(index, caller, &self.query)
    }

    /// Returns whether each change of the index counts as a change of the result, so that no
    /// comparison is needed.
    fn follows_index(&self, view: &View, caller: &Caller) -> bool {
        let has_all_rows = match &self.query {
            // The result contains the progress of the replication.
            Query::Changes(_) => return true,
            // Programs such as APISIX take its return as the signal that any instance has changed.
            Query::Services { meta } => meta.is_empty(),
            Query::KvGet { .. } | Query::KvList { .. } => true,
            Query::ServiceHealth { tags, passing, meta, .. } => {
                tags.is_empty()
                    && !passing
                    && meta.is_empty()
                    && caller.allows_all(Resource::Node, Level::Read)
            }
            _ => false,
        };
        has_all_rows
            && !self.has_filter
            && self.page.is_whole()
            && !self.page.merges_config
            && visibility::stand_in(caller, self.source()).is_none()
            && !view.is_absent(self.source())
    }

    /// Returns whether the reads of an evaluation can be narrower than the source, and cover the
    /// whole result.
    fn is_recorded(&self, view: &View, caller: &Caller) -> bool {
        match (&self.query, self.source()) {
            (_, Source::Key(_) | Source::Prefix(_) | Source::Service(_) | Source::Imported(..)) => {
                false
            }
            (
                Query::Ui(
                    UiQuery::Node { .. } | UiQuery::GatewayServices { .. } | UiQuery::Access { .. },
                ),
                _,
            ) => true,
            // These also depend on data beside the trees.
            (Query::Ui(_) | Query::Changes(_), _) => false,
            // The permissions of the caller are resolved before the evaluation.
            (Query::Acl(_), _) => {
                caller.is_unrestricted() || view.acl_token(caller.accessor()).is_some()
            }
            _ => true,
        }
    }

    /// Calls a function, and returns the watches of its reads if they are recorded.
    fn record<T>(
        &self,
        view: &View,
        caller: &Caller,
        read: impl FnOnce() -> T,
    ) -> (T, Option<Watches>) {
        if !self.is_recorded(view, caller) {
            return (read(), None);
        }
        state::record_reads(|| {
            if matches!(self.query, Query::Acl(_)) && !caller.is_unrestricted() {
                // This reads the token with its roles and policies.
                let _ = view.permission_version(caller.accessor());
            }
            read()
        })
    }

    /// Returns the fingerprint of the result, the index of its state, and the watches of its reads.
    /// Returns `None` if the query fails.
    fn fingerprint(
        &self,
        view: &View,
        caller: &Caller,
    ) -> Option<(Fingerprint, u64, Option<Watches>)> {
        if let Some((key, listing)) = self.listing(caller)
            && let Some(fingerprint) = self.shared.feeds.fingerprint(view, &key, &listing)
        {
            let rows = || view.row_set(listing.source);
            let reads = self.is_recorded(view, caller).then(|| state::record_reads(rows).1);
            return Some((fingerprint, view.index(), reads.flatten()));
        }
        let found = self.evaluation(view, caller).ok()?;
        Some((found.fingerprint()?, found.state_index, found.reads.clone()))
    }

    /// Returns the result with its watches, from the cache if equal reads share it.
    fn evaluation(&self, view: &View, caller: &Caller) -> Result<Arc<Evaluation>, RequestError> {
        let evaluate = || {
            // The watches must be created before the state is read, so that later changes
            // invalidate the result.
            let source = self.watches(view);
            let (result, reads) = self.record(view, caller, || self.make(view, caller));
            Ok(Evaluation::new(view, result?, source, reads))
        };
        if self.is_shared() {
            self.shared.answer(&self.shared.slot(&self.key(caller)), view.index(), evaluate)
        } else {
            evaluate().map(Arc::new)
        }
    }

    fn answer(&self, view: &View) -> Result<Reading, RequestError> {
        self.answer_as(view, &self.requester.caller(view, &self.query)?)
    }

    fn answer_as(&self, view: &View, caller: &Caller) -> Result<Reading, RequestError> {
        // The index is taken from this view even if the cached result is from another one. The
        // result is never older than the index.
        let index = self.index(view, caller).max(1);
        let delta = match self.held.zip(self.listing(caller)) {
            Some((held, (key, listing))) => self.shared.feeds.answer(view, &key, &listing, held)?,
            None => None,
        };
        let QueryResult { body, fencing_token, is_filtered } = if let Some(result) = delta {
            result
        } else if self.is_shared() {
            self.evaluation(view, caller)?.result.clone()
        } else {
            self.make(view, caller)?
        };
        let expiration = || caller.token().and_then(|token| token.expiration_time);
        let valid_until = self.is_kept.then(|| expiration().unwrap_or(Timestamp(u64::MAX)));
        let is_resolution = matches!(self.query, Query::Acl(AclQuery::CallerPermissions));
        // The token of a prepared query says nothing about the policies of the caller.
        let is_callers_result = self.is_kept && endpoint::own_token(view, &self.query).is_none();
        let permissions = (is_callers_result || is_resolution)
            .then(|| self.requester.guard.permissions_hash(caller));
        Ok(Reading { index, body, fencing_token, is_filtered, valid_until, permissions })
    }

    /// Returns whether equal reads share a response.
    fn is_shared(&self) -> bool {
        match (&self.query, self.form) {
            // Results about the ACL system depend on the caller and not only on its permissions.
            (Query::Acl(_), _) => false,
            // Earlier values can be deleted without a change of their key.
            (Query::KvHistory { .. } | Query::KvAt { .. }, _) => false,
            (query, _) if !query.can_block() => false,
            // Evaluating a single entry is as fast as a cache lookup.
            (Query::KvGet { .. }, Form::Json) => self.is_waiting,
            (_, Form::Json) => true,
            // The rows of other results are not shared, so copying them costs as much as an
            // evaluation.
            (
                Query::ServiceHealth { .. }
                | Query::MeshHealth { .. }
                | Query::IngressHealth { .. },
                Form::Rows,
            ) => true,
            (_, Form::Rows) => false,
        }
    }

    /// Evaluates the query on this view.
    fn make(&self, view: &View, caller: &Caller) -> Result<QueryResult, RequestError> {
        if !self.has_filter || self.filter.is_some() {
            return self.evaluate(view, caller, self.filter.as_ref());
        }
        let steps = if caller.is_authenticated() {
            FILTER_STEPS_MAX
        } else {
            UNAUTHENTICATED_FILTER_STEPS_MAX
        };
        let filter = endpoint::parse_filter(&self.query, &self.filter_text)?
            .map(|it| it.with_steps_max(steps));
        let result = self.evaluate(view, caller, filter.as_ref());
        if filter.is_some_and(|filter| filter.is_exhausted()) {
            let text =
                format!("the filter needs more than {steps} steps for these rows: simplify it");
            return Err(RequestError::new(ErrorKind::BadRequest, text));
        }
        result
    }

    fn evaluate(
        &self,
        view: &View,
        caller: &Caller,
        filter: Option<&Filter>,
    ) -> Result<QueryResult, RequestError> {
        let query = &self.query;
        let datacenter = self.shared.datacenter();
        if self.form == Form::Json {
            return endpoint::render(view, caller, query, filter, &self.page, self.shared);
        }
        let (response, is_filtered) =
            endpoint::evaluate_page(view, caller, query, filter, &self.page, datacenter)?;
        let fencing_token = endpoint::fencing_token(view, query, &response);
        Ok(QueryResult { fencing_token, is_filtered, body: Body::Rows(response) })
    }

    /// Returns the data that the result depends on.
    fn watches(&self, view: &View) -> Watches {
        let mut watches = self.watches_of(view, self.source());
        if endpoint::is_sorted_by_distance(&self.query) {
            watches.extend(view.watches(Source::Tables(&[Table::Coordinates])));
        }
        watches
    }

    /// Returns the watches of a source, and of the config entries that are merged into its rows.
    fn watches_of(&self, view: &View, source: Source<'_>) -> Watches {
        let mut watches = view.watches(source);
        if self.page.merges_config {
            watches.extend(view.watches(CENTRAL_CONFIG));
        }
        watches
    }
}
