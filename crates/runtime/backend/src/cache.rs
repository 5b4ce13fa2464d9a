//! Cache of query results, for `?cached` and, if configured, for DNS. A blocking query in the
//! background keeps each result up to date. A result that is no longer requested expires.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use model::Token;
use server::request::{
    Action, Body, Consistency, Form, Query, ReadMeta, ReadOptions, Request, RequestError, Response,
    Rows,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::Backend;
use crate::retry::is_refusal;

/// Maximum number of cached results.
const ENTRIES_MAX: usize = 2048;
/// Maximum total size of the cached results, in bytes.
const BYTES_MAX: usize = 64 << 20;
/// Size of a cached instance or node for the cache limit, in bytes.
const ROW_BYTES: usize = 2048;
/// Time after which an unused result expires.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// Time in seconds after which an unused result can be evicted if the cache is full. Requests for
/// many different names therefore cannot evict results that are in use.
const UNUSED_SECONDS: u64 = 10;
/// Delay before the first retry. It doubles with each further failure.
const RETRY_FIRST: Duration = Duration::from_millis(500);
/// Maximum delay between retries.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Duration of each background query, in milliseconds.
const WAIT_MS: u64 = 600_000;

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
    /// Metadata of the result.
    pub meta: ReadMeta,
    /// Body of the result.
    pub body: CachedBody,
    /// Time since which the servers have been unreachable, if they are.
    lost: Option<Instant>,
    _spent: Arc<SizeGuard>,
}

impl CachedResult {
    /// Returns the time since the result was last up to date; 0 while the background query
    /// succeeds.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.lost.map_or(Duration::ZERO, |lost| lost.elapsed())
    }
}

/// Result in the requested format.
#[derive(Clone)]
pub enum CachedBody {
    /// Body of an HTTP response.
    Json(Bytes),
    /// Typed rows.
    Rows(Arc<Rows>),
}

impl CachedBody {
    /// Returns the approximate size for the cache limit, in bytes.
    fn bytes(&self) -> usize {
        match self {
            Self::Json(json) => json.len(),
            Self::Rows(rows) => match &**rows {
                Rows::Health(rows) => rows.len().max(1) * ROW_BYTES,
                Rows::NodeServices(Some(found)) => (found.services.len() + 1) * ROW_BYTES,
                _ => ROW_BYTES,
            },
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
    seen: watch::Receiver<LatestResult>,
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
    started: Instant,
}

impl Default for ResponseCache {
    fn default() -> Self {
        Self {
            entries: Mutex::default(),
            bytes: Arc::default(),
            burst: AtomicU64::new(u64::MAX),
            started: Instant::now(),
        }
    }
}

impl ResponseCache {
    /// Returns the result of a query and whether it was already cached. With `min_index`, waits
    /// until the index of the result is greater, but no longer than `deadline`. Returns `None` if
    /// the cache is full.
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
        let Some(mut seen) = self.follow(backend, key) else { return Ok(None) };
        let mut is_first = true;
        loop {
            let is_late = Instant::now() >= deadline;
            match &*seen.borrow_and_update() {
                Some(Ok(held)) if is_late || held.meta.index > min_index => {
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

    /// Returns the number of cached results.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Returns whether the cache is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a receiver for the result of a query, and starts the background query if necessary.
    fn follow(&self, backend: &Backend, key: &Key) -> Option<watch::Receiver<LatestResult>> {
        let now = self.started.elapsed().as_secs();
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entries.get(key).filter(|entry| !entry.task.is_finished()) {
            entry.used.store(now, Ordering::Relaxed);
            return Some(entry.seen.clone());
        }
        if self.burst.load(Ordering::Relaxed) == now
            || bounded_cache::key_bytes(key) > bounded_cache::KEY_BYTES_MAX
        {
            return None;
        }
        entries.retain(|_, entry| !entry.task.is_finished());
        let is_full = |entries: &HashMap<Key, Entry>| {
            entries.len() >= ENTRIES_MAX || self.bytes.load(Ordering::Relaxed) >= BYTES_MAX
        };
        if is_full(&entries) {
            entries.retain(|_, entry| {
                now.saturating_sub(entry.used.load(Ordering::Relaxed)) < UNUSED_SECONDS
            });
            if is_full(&entries) {
                self.burst.store(now, Ordering::Relaxed);
                return None;
            }
        }
        let (sender, seen) = watch::channel(None);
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
        let (mut index, mut failures) = (0, 0);
        loop {
            let response = tokio::select! {
                response = self.fetch(index) => response,
                () = self.idle() => return,
            };
            match response {
                Ok((meta, body)) => {
                    fetched(kind(&self.key.query));
                    failures = 0;
                    // A lower index means that the state was replaced, for example by a restore.
                    // Start over without an index.
                    index = if meta.index < index { 0 } else { meta.index };
                    if !self.publish(meta, body) {
                        return;
                    }
                }
                Err(error) if index == 0 || is_refusal(&error) => {
                    self.sender.send_replace(Some(Err(error)));
                    return;
                }
                Err(_) => {
                    self.lose();
                    let pause = crate::retry::pause(failures, RETRY_FIRST, RETRY_MAX);
                    failures += 1;
                    tokio::select! {
                        () = sleep(pause) => {}
                        () = self.idle() => return,
                    }
                }
            }
        }
    }

    async fn fetch(&self, min_index: u64) -> Result<(ReadMeta, CachedBody), RequestError> {
        let options = ReadOptions {
            // The blocking query keeps the result up to date, so a stale read is sufficient.
            consistency: Consistency::Stale,
            min_index,
            wait_ms: WAIT_MS,
            filter: self.key.filter.clone(),
            form: self.key.form,
            ..ReadOptions::default()
        };
        let action = Action::Read(options, self.key.query.clone());
        let token = Token::new(self.key.token.clone());
        let request = Request { datacenter: self.key.datacenter.clone(), token, action };
        match self.backend.call(request).await? {
            Response::Read(meta, Body::Json { json, .. }) => Ok((meta, CachedBody::Json(json))),
            Response::Read(meta, Body::Rows(rows)) => Ok((meta, CachedBody::Rows(Arc::new(rows)))),
            _ => Err(RequestError::failed("unexpected response from the server to a query")),
        }
    }

    /// Publishes a result and returns whether it fits into the cache.
    fn publish(&self, meta: ReadMeta, body: CachedBody) -> bool {
        let bytes = body.bytes();
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let spent = Arc::new(SizeGuard { bytes, total: Arc::clone(&self.bytes) });
        self.sender.send_replace(Some(Ok(CachedResult { meta, body, lost: None, _spent: spent })));
        before + bytes <= BYTES_MAX
    }

    fn lose(&self) {
        self.sender.send_modify(|seen| {
            if let Some(Ok(held)) = seen {
                held.lost.get_or_insert_with(Instant::now);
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

    /// Server that never responds.
    struct SilentServer;

    impl RequestHandler for SilentServer {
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

    #[tokio::test]
    async fn a_flood_of_names_neither_grows_the_cache_nor_pushes_out_what_is_used() {
        let backend = Backend::new(Arc::new(SilentServer));
        let mut cache = ResponseCache::default();
        let is_cached = |cache: &ResponseCache, name: &str| {
            cache.entries.lock().expect("no thread panicked").contains_key(&key(name))
        };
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
