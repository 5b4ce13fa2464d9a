//! Cache of query results, for `?cached` and, if configured, for DNS. A blocking query in the
//! background keeps each result up to date. A result that is no longer requested expires.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use budget::{Backoff, RequestContext};
use bytes::Bytes;
use model::{CheckServiceNode, Token};
use parking_lot::Mutex;
use server::acl::not_found;
use server::operation::{self, Decoder};
use server::request::{
    Body, Consistency, ErrorKind, Form, Query, ReadMeta, ReadOptions, RequestError, Response, Rows,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::Backend;
use crate::retry::is_refusal;

/// Maximum number of cached results.
const ENTRIES_MAX: usize = 2048;
/// Size that smaller cached rows count as, in bytes.
const ROWS_BYTES_MIN: usize = 2048;
/// Time after which an unused result expires.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// Time in seconds after which an unused result can be evicted if the cache is full. Requests for
/// many different names therefore cannot evict results that are in use.
const UNUSED_SECONDS: u64 = 10;
/// Backoff after a failed query.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));
/// Age of a server's state above which a result no longer counts as up to date.
pub(crate) const STALE_MAX: Duration = Duration::from_secs(5);
/// Time by which the failure of a background query can follow the last moment at which its result
/// was up to date: with default settings, the time to notice a dead connection or an old state, and
/// that for which requests are retried.
const NOTICE_MAX: Duration = Duration::from_secs(30);
/// Duration of each background query, in milliseconds.
const WAIT_MS: u64 = 600_000;
/// Size from which the background queries of a result are paced, in bytes.
const PACED_BYTES_MIN: usize = 64 << 10;
/// Interval of these queries while the result keeps changing. Each gets the merged changes.
const PACE: Duration = Duration::from_millis(250);
/// Time by which they can get ahead of that pace, so that occasional changes never wait.
const PACE_BURST: Duration = Duration::from_secs(2);

/// Returns the maximum total size of the cached results, in bytes.
fn bytes_max() -> usize {
    budget::SizeLimits::get().cache_bytes_max
}

/// Returns the total size from which unused results give way to new ones, in bytes.
fn crowded_bytes() -> usize {
    bytes_max() / 4 * 3
}

/// Key of a cached read.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key {
    /// Datacenter of the query; empty for the local one.
    pub datacenter: String,
    /// Secret ID of the caller's token. Results are not shared between tokens, because permissions
    /// differ.
    pub token: String,
    /// Query.
    pub query: Query,
    /// Filter expression for the rows.
    pub filter: String,
    /// Format of the cached result.
    pub form: Form,
}

/// Cached result.
#[derive(Clone)]
pub struct CachedResult {
    meta: ReadMeta,
    body: CachedBody,
    /// Age of the result at a time; `None` while a leader keeps it up to date.
    lost: Option<(Duration, Instant)>,
    /// Number of times that the JSON has changed without a higher index, as it does when the
    /// permissions of the token change.
    revision: u64,
    spent: Arc<SizeGuard>,
}

impl CachedResult {
    /// Returns the result, with the decoder of the query in its key.
    ///
    /// # Errors
    /// See [`Decoder::decode`].
    pub fn decode<T>(&self, decoder: Decoder<(ReadMeta, T)>) -> Result<T, RequestError> {
        let body = match &self.body {
            CachedBody::Json(json) => Body::Json { found: true, json: json.clone() },
            CachedBody::Rows(rows) => Body::Rows(Rows::clone(rows)),
        };
        Ok(decoder.decode(Response::Read(self.meta, body))?.1)
    }

    /// Returns the result for a key with [`Form::Json`].
    ///
    /// # Errors
    /// See [`Decoder::decode`].
    pub fn json(&self) -> Result<Bytes, RequestError> {
        Ok(self.decode(operation::JSON)?.json)
    }

    /// Returns the time since the result was last known to be up to date; 0 while the background
    /// query succeeds.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.lost.map_or(Duration::ZERO, |(age, at)| age + at.elapsed())
    }

    /// Returns whether its token has expired while no server can report that.
    fn has_expired_token(&self) -> bool {
        self.lost.is_some() && self.meta.valid_until.is_some_and(|end| end <= crate::tokens::now())
    }

    /// Returns the revision of the result that replaces this one.
    fn next_revision(&self, meta: &ReadMeta, body: &CachedBody) -> u64 {
        let is_revised = meta.index <= self.meta.index
            && matches!((&self.body, body), (CachedBody::Json(old), CachedBody::Json(new)) if old != new);
        self.revision + u64::from(is_revised)
    }

    /// Returns the metadata of the result, with the current knowledge about the leader.
    #[must_use]
    pub fn meta(&self) -> ReadMeta {
        let last_contact_ms = u64::try_from(self.age().as_millis()).unwrap_or(u64::MAX);
        ReadMeta { known_leader: self.lost.is_none(), last_contact_ms, ..self.meta }
    }
}

/// Result in the requested format.
#[derive(Clone)]
enum CachedBody {
    /// Body of an HTTP response.
    Json(Bytes),
    /// Typed rows.
    Rows(Arc<Rows>),
}

/// Returns the size of instances from the size of an earlier version. Shared rows are not weighed
/// again.
fn bytes_after(
    mut old: &[CheckServiceNode],
    mut bytes: usize,
    mut new: &[CheckServiceNode],
) -> usize {
    let weigh = |rows: &[CheckServiceNode]| server::cost::weight(rows) as usize;
    let name =
        |row: &CheckServiceNode| (row.node.node.to_lowercase(), row.service.id.to_lowercase());
    while let (Some(a), Some(b)) = (old.first(), new.first()) {
        if Arc::ptr_eq(&a.node, &b.node)
            && Arc::ptr_eq(&a.service, &b.service)
            && a.checks.iter().map(Arc::as_ptr).eq(b.checks.iter().map(Arc::as_ptr))
        {
            (old, new) = (&old[1..], &new[1..]);
        } else if name(a) <= name(b) {
            (bytes, old) = (bytes - weigh(&old[..1]), &old[1..]);
        } else {
            (bytes, new) = (bytes + weigh(&new[..1]), &new[1..]);
        }
    }
    bytes + weigh(new) - weigh(old)
}

impl CachedBody {
    fn instances(&self) -> Option<&[CheckServiceNode]> {
        let Self::Rows(rows) = self else { return None };
        if let Rows::Health(rows) = &**rows { Some(rows.as_slice()) } else { None }
    }

    /// Returns the approximate size for the cache limit, in bytes.
    fn bytes(&self, previous: Option<&CachedResult>) -> usize {
        if let Some(rows) = self.instances() {
            let known = previous.and_then(|it| Some((it.body.instances()?, it.spent.bytes)));
            let (before, bytes) = known.unwrap_or((&[], ROWS_BYTES_MIN));
            return bytes_after(before, bytes, rows);
        }
        match self {
            Self::Json(json) => json.len(),
            Self::Rows(rows) => usize::try_from(server::cost::weight(&**rows))
                .unwrap_or(usize::MAX)
                .max(ROWS_BYTES_MIN),
        }
    }
}

/// Reserved size of a result, released when dropped.
struct SizeGuard {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Drop for SizeGuard {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

type LatestResult = Option<Result<CachedResult, RequestError>>;

struct Entry {
    /// Each waiting caller holds a reference.
    seen: Arc<watch::Receiver<LatestResult>>,
    /// Time of the last request, in seconds since the cache was created.
    used: Arc<AtomicU64>,
    task: AbortOnDropHandle<()>,
}

/// Cached query results of an agent.
pub struct ResponseCache {
    entries: Mutex<HashMap<Key, Entry>>,
    bytes: Arc<AtomicUsize>,
    /// Last second, since the cache was created, in which no entry could be evicted. Eviction is
    /// not retried within the same second.
    burst: AtomicU64,
    /// Last second in which the entries whose query has ended were removed.
    swept: AtomicU64,
    started: Instant,
}

impl Default for ResponseCache {
    fn default() -> Self {
        Self {
            entries: Mutex::default(),
            bytes: Arc::default(),
            burst: AtomicU64::new(u64::MAX),
            swept: AtomicU64::new(u64::MAX),
            started: Instant::now(),
        }
    }
}

impl ResponseCache {
    /// Returns the result of a query and whether it was already cached. With `min_index`, waits
    /// until the index of the result is greater or new permissions change the result, but no longer
    /// than `deadline`. Returns `None` if the cache is full.
    ///
    /// # Errors
    /// Returns the servers' error.
    pub async fn get(
        &self,
        backend: &Backend,
        key: &Key,
        min_index: u64,
        deadline: Instant,
    ) -> Result<Option<(CachedResult, bool)>, RequestError> {
        self.get_changed(backend, key, min_index, None, deadline).await
    }

    /// Like [`Self::get`]. With `was_old`, it also returns when the result stops or resumes being
    /// up to date.
    ///
    /// # Errors
    /// Returns the servers' error.
    pub async fn get_changed(
        &self,
        backend: &Backend,
        key: &Key,
        min_index: u64,
        was_old: Option<bool>,
        deadline: Instant,
    ) -> Result<Option<(CachedResult, bool)>, RequestError> {
        let mut first_revision = None;
        let mut is_changed = |held: &CachedResult| {
            held.meta.index > min_index
                || *first_revision.get_or_insert(held.revision) != held.revision
                || was_old.is_some_and(|it| it != held.lost.is_some())
        };
        let Some(in_use) = self.follow(backend, key) else { return Ok(None) };
        let mut seen = watch::Receiver::clone(&in_use);
        let mut is_first = true;
        loop {
            let is_late = Instant::now() >= deadline;
            match &*seen.borrow_and_update() {
                Some(Ok(held)) if held.has_expired_token() => return Err(not_found()),
                Some(Ok(held)) if is_late || is_changed(held) => {
                    count(kind(&key.query), if is_first { "hit" } else { "miss_new" });
                    return Ok(Some((held.clone(), is_first)));
                }
                Some(Err(error)) => return Err(error.clone()),
                _ => {}
            }
            is_first = false;
            match timeout_at(deadline, seen.changed()).await {
                // No result arrived, or the background query ended. The caller queries the servers
                // directly.
                Err(_) if seen.borrow().is_none() => return Ok(None),
                Ok(Err(_)) => return Ok(None),
                Ok(Ok(())) | Err(_) => {}
            }
        }
    }

    /// Drops a result and ends its background query. Callers that wait for it get `None`.
    pub fn remove(&self, key: &Key) {
        self.entries.lock().remove(key);
    }

    /// Drops the results that no caller waits for or has recently read. A result that is out of
    /// date stays, because the servers cannot replace it now.
    pub fn shrink(&self) {
        let now = self.started.elapsed().as_secs();
        self.entries.lock().retain(|_, entry| {
            now.saturating_sub(entry.used.load(Ordering::Relaxed)) < UNUSED_SECONDS
                || Arc::strong_count(&entry.seen) > 1
                || matches!(&*entry.seen.borrow(), Some(Ok(held)) if held.lost.is_some())
        });
    }

    /// Returns the number of cached results.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.lock().len()
    }

    /// Returns whether the cache is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a receiver for the result of a query, and starts the background query if necessary.
    fn follow(&self, backend: &Backend, key: &Key) -> Option<Arc<watch::Receiver<LatestResult>>> {
        let now = self.started.elapsed().as_secs();
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(key).filter(|entry| !entry.task.is_finished()) {
            entry.used.store(now, Ordering::Relaxed);
            return Some(entry.seen.clone());
        }
        if self.burst.load(Ordering::Relaxed) == now
            || bounded_cache::key_bytes(key) > bounded_cache::KEY_BYTES_MAX
        {
            return None;
        }
        // Thousands of proxies can start together, so a scan for each would take quadratic time.
        if self.swept.swap(now, Ordering::Relaxed) != now {
            entries.retain(|_, entry| !entry.task.is_finished());
        }
        let is_full = |entries: &HashMap<Key, Entry>| {
            entries.len() >= ENTRIES_MAX || self.bytes.load(Ordering::Relaxed) >= bytes_max()
        };
        // A result that does not fit is not kept, so the bytes rarely reach their limit.
        if is_full(&entries) || self.bytes.load(Ordering::Relaxed) >= crowded_bytes() {
            entries.retain(|_, entry| {
                now.saturating_sub(entry.used.load(Ordering::Relaxed)) < UNUSED_SECONDS
                    && !entry.task.is_finished()
            });
            if is_full(&entries) {
                self.burst.store(now, Ordering::Relaxed);
                return None;
            }
        }
        let (sender, seen) = watch::channel(None);
        let seen = Arc::new(seen);
        let used = Arc::new(AtomicU64::new(now));
        let follower = Follower {
            backend: backend.clone(),
            key: key.clone(),
            sender,
            used: Arc::clone(&used),
            bytes: Arc::clone(&self.bytes),
            started: self.started,
        };
        let task = AbortOnDropHandle::new(tokio::spawn(follower.run()));
        entries.insert(key.clone(), Entry { seen: seen.clone(), used, task });
        Some(seen)
    }
}

/// Background task that keeps one result up to date.
struct Follower {
    backend: Backend,
    key: Key,
    sender: watch::Sender<LatestResult>,
    used: Arc<AtomicU64>,
    bytes: Arc<AtomicUsize>,
    started: Instant,
}

impl Follower {
    async fn run(self) {
        // Metadata of the cached result, and the time at which it arrived.
        let mut held: Option<(ReadMeta, Instant)> = None;
        let mut is_current = false;
        let mut backoff = RETRY;
        let mut paced_until = Instant::now();
        loop {
            let response = tokio::select! {
                response = self.refresh(held.map(|(meta, _)| meta), is_current) => response,
                () = self.idle() => return,
            };
            match (response, held) {
                (Ok((meta, body)), _) => {
                    fetched(kind(&self.key.query));
                    let age = Duration::from_millis(meta.last_contact_ms);
                    is_current = held.is_some() || age <= STALE_MAX;
                    (held, backoff) = (Some((meta, Instant::now())), RETRY);
                    if !self.publish(meta, body, (!is_current).then_some(age)) {
                        return;
                    }
                    if self.is_large() {
                        let now = Instant::now();
                        paced_until = paced_until.max(now) + PACE;
                        if let Some(delay) = (paced_until - now).checked_sub(PACE_BURST) {
                            sleep(delay).await;
                        }
                    }
                }
                // An overloaded server needs the memory for queries whose callers wait.
                (Err(error), _) if error.kind == ErrorKind::Busy && self.is_unused() => return,
                (Err(error), Some((_, arrived))) if !is_refusal(&error) => {
                    is_current = false;
                    self.lose(NOTICE_MAX.min(arrived.elapsed()));
                    let outage = self.backend.outage();
                    tokio::select! {
                        () = outage.pause(backoff.advance()) => {}
                        () = self.idle() => return,
                    }
                }
                (Err(error), _) => {
                    self.sender.send_replace(Some(Err(error)));
                    return;
                }
            }
        }
    }

    /// Returns the successor of the result `held`. Only a current result waits for a change,
    /// because the index of another one may belong to a state that no longer exists.
    async fn refresh(
        &self,
        held: Option<ReadMeta>,
        is_current: bool,
    ) -> Result<(ReadMeta, CachedBody), RequestError> {
        let stale = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
        let Some(held) = held else { return self.fetch(stale).await };
        let min_index = if is_current { held.index } else { 0 };
        let max_stale_ms = Some(STALE_MAX.as_millis() as u64);
        let permissions = held.permissions;
        let options = ReadOptions { min_index, max_stale_ms, permissions, ..stale };
        let found = match self.fetch(options).await? {
            (meta, _) if meta.index < held.index => meta.permissions,
            response => return Ok(response),
        };
        if found != permissions {
            // That server answers at once for as long as it disagrees with the leader.
            sleep(RETRY.first).await;
        }
        // Only the leader knows whether the state was replaced, or that server is behind.
        self.fetch(ReadOptions::default()).await
    }

    async fn fetch(&self, options: ReadOptions) -> Result<(ReadMeta, CachedBody), RequestError> {
        let options = ReadOptions {
            wait_ms: WAIT_MS,
            filter: self.key.filter.clone(),
            form: self.key.form,
            permissions: options.permissions.or(Some(0)),
            ..options
        };
        let read = operation::read(options, self.key.query.clone());
        let token = Token::new(self.key.token.clone());
        let context =
            RequestContext { is_background: self.is_unused(), ..RequestContext::default() };
        match context.scope(self.backend.send(&self.key.datacenter, token, read)).await? {
            (meta, Body::Json { json, .. }) => Ok((meta, CachedBody::Json(json))),
            (meta, Body::Rows(rows)) => Ok((meta, CachedBody::Rows(Arc::new(rows)))),
        }
    }

    /// Publishes a result, with its age if it is not current. Returns whether it fits into the
    /// cache.
    fn publish(&self, meta: ReadMeta, body: CachedBody, age: Option<Duration>) -> bool {
        let lost = age.map(|age| (age, Instant::now()));
        let bytes = body.bytes(self.sender.borrow().as_ref().and_then(|it| it.as_ref().ok()));
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let spent = Arc::new(SizeGuard { bytes, total: Arc::clone(&self.bytes) });
        let revision = match &*self.sender.borrow() {
            Some(Ok(previous)) => previous.next_revision(&meta, &body),
            _ => 0,
        };
        let result = CachedResult { meta, body, lost, revision, spent };
        // The previous result is dropped in both cases. Without one, callers ask the servers.
        let replaced =
            self.sender.borrow().as_ref().and_then(|it| Some(it.as_ref().ok()?.spent.bytes));
        let fits = (before + bytes).saturating_sub(replaced.unwrap_or(0)) <= bytes_max();
        self.sender.send_replace(fits.then_some(Ok(result)));
        fits
    }

    /// Returns whether no caller waits for the result, or has recently read it.
    fn is_unused(&self) -> bool {
        let idle =
            self.started.elapsed().as_secs().saturating_sub(self.used.load(Ordering::Relaxed));
        // The entry itself has one receiver.
        self.sender.receiver_count() <= 1 && idle >= UNUSED_SECONDS
    }

    fn is_large(&self) -> bool {
        matches!(&*self.sender.borrow(), Some(Ok(held)) if held.spent.bytes >= PACED_BYTES_MIN)
    }

    fn lose(&self, age: Duration) {
        self.sender.send_modify(|seen| {
            if let Some(Ok(held)) = seen {
                held.lost.get_or_insert((
                    age + Duration::from_millis(held.meta.last_contact_ms),
                    Instant::now(),
                ));
            }
        });
    }

    /// Waits until the result has not been requested for [`IDLE_MAX`].
    async fn idle(&self) {
        loop {
            let used = Duration::from_secs(self.used.load(Ordering::Relaxed));
            let Some(left) = (used + IDLE_MAX).checked_sub(self.started.elapsed()) else { return };
            sleep(left + Duration::from_millis(1)).await;
        }
    }
}

/// Returns the name of a query in metrics, as in Consul.
fn kind(query: &Query) -> &'static str {
    match query {
        Query::ServiceHealth { .. } | Query::MeshHealth { .. } | Query::IngressHealth { .. } => {
            "health_services"
        }
        Query::ServiceNodes { .. } | Query::MeshNodes { .. } => "catalog_services",
        Query::Services { .. } => "catalog_list_services",
        Query::NodeServices { .. } => "node_services",
        _ => "other",
    }
}

/// Counts a cache lookup by its outcome. The metric names repeat `consul`, as Consul's do.
pub fn count(kind: &str, outcome: &str) {
    telemetry::count(&format!("consul.cache.{kind}.{outcome}"), &[]);
}

/// Counts a successful fetch from the servers.
pub fn fetched(kind: &str) {
    count(kind, "fetch_success");
    telemetry::count("consul.cache.fetch_success", &[]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::{Piece, Pull, Push};
    use crate::{Pending, RequestHandler};
    use model::{ServerId, Token};
    use server::acl::Caller;
    use server::request::Request;

    /// Server that never responds.
    struct SilentServer;

    impl RequestHandler for SilentServer {
        fn admission(&self) -> budget::AdmissionController {
            budget::AdmissionController::for_tests()
        }

        fn respond_immediately(&self, _: &Request) -> Option<Result<Response, RequestError>> {
            None
        }

        fn call(&self, _: Request) -> Pending<'_, Response> {
            Box::pin(std::future::pending())
        }

        fn pull(&self, _: ServerId, _: Pull) -> Pending<'_, Piece> {
            Box::pin(std::future::pending())
        }

        fn push(&self, _: ServerId, _: Push) -> Pending<'_, ()> {
            Box::pin(std::future::pending())
        }

        fn caller(&self, _: &Token) -> Option<Caller> {
            None
        }
    }

    fn key(name: &str) -> Key {
        let query = Query::ServiceChecks {
            service: name.into(),
            meta: model::TextMap::new(),
            near: "".into(),
        };
        Key {
            datacenter: String::new(),
            token: String::new(),
            query,
            filter: String::new(),
            form: Form::Rows,
        }
    }

    #[test]
    fn the_size_after_a_change_equals_that_of_all_rows() {
        let all = ["a", "bb", "bb", "cccc", "B"].map(|name| CheckServiceNode {
            node: Arc::new(model::Node { node: name.into(), ..model::Node::default() }),
            service: Arc::default(),
            checks: Vec::new().into(),
        });
        let some = |bits: usize| {
            Vec::from_iter((0..5).filter(|at| (bits >> at) & 1 == 1).map(|at| all[at].clone()))
        };
        for bits in 0..1024 {
            let old = some(bits);
            let new = some(bits >> 5);
            let [before, after] = [&old, &new].map(|rows| server::cost::weight(rows) as usize);
            assert_eq!(bytes_after(&old, before, &new), after);
        }
    }

    #[test]
    fn a_result_that_does_not_fit_is_not_kept() {
        let (sender, seen) = watch::channel(None);
        let backend = Backend::new(Arc::new(SilentServer));
        let started = Instant::now();
        let (used, bytes) = Default::default();
        let follower = Follower { backend, key: key("a"), sender, used, bytes, started };
        for (length, fits) in [(bytes_max(), true), (bytes_max(), true), (bytes_max() + 1, false)] {
            let body = CachedBody::Json(vec![0; length].into());
            assert_eq!(follower.publish(ReadMeta::default(), body, None), fits);
            assert_eq!(seen.borrow().is_some(), fits);
        }
        assert_eq!(follower.bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn shrinking_keeps_the_results_in_use() {
        let backend = Backend::new(Arc::new(SilentServer));
        let cache = ResponseCache::default();
        let _waiting = cache.follow(&backend, &key("awaited"));
        cache.follow(&backend, &key("unused"));
        sleep(Duration::from_secs(UNUSED_SECONDS)).await;
        cache.follow(&backend, &key("recent"));
        cache.shrink();
        assert_eq!(cache.len(), 2);
        assert!(!cache.entries.lock().contains_key(&key("unused")));
    }

    #[tokio::test]
    async fn a_flood_of_names_neither_grows_the_cache_nor_pushes_out_what_is_used() {
        let backend = Backend::new(Arc::new(SilentServer));
        let mut cache = ResponseCache::default();
        let is_cached =
            |cache: &ResponseCache, name: &str| cache.entries.lock().contains_key(&key(name));
        for number in 0..ENTRIES_MAX + 100 {
            let is_followed = cache.follow(&backend, &key(&format!("x{number}"))).is_some();
            assert_eq!(is_followed, number < ENTRIES_MAX, "{number}");
        }
        // Let time pass while one name stays in use.
        for _ in 0..3 {
            cache.started = cache
                .started
                .checked_sub(Duration::from_secs(UNUSED_SECONDS - 1))
                .expect("the machine ran");
            assert!(cache.follow(&backend, &key("x7")).is_some());
        }
        assert!(cache.follow(&backend, &key("new")).is_some(), "unused entries are evicted");
        assert!(is_cached(&cache, "x7") && is_cached(&cache, "new") && !is_cached(&cache, "x8"));
    }
}
