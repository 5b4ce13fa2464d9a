//! Cache of executed prepared queries, for `?cached` and, if configured, for DNS.
//!
//! Unlike the results in `cache`, they cannot be kept up to date. The age of a result is the time
//! since its execution, and the caller limits it. With ACLs, a query is also executed again after
//! `acl.token_ttl`, because its token may have lost access.
//!
//! An outage extends that time, so a result must not outlive a revocation even if nobody asks for
//! it. A task executes the query again when its token changes. If the agent cannot watch that
//! token, for example because the query has its own, the task does so after each `acl.token_ttl`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bounded_cache::BoundedCache;
use budget::{Backoff, RequestContext};
use futures::future::BoxFuture;
use model::{QueryExecution, Token};
use parking_lot::Mutex;
use server::operation;
use server::request::{Consistency, ExecuteQuery, ReadMeta, ReadOptions, RequestError};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::Backend;
use crate::retry::is_refusal;
use crate::token_watch::TokenWatch;

/// Maximum memory of the cached results, in bytes.
const BYTES_MAX: usize = 32 << 20;
/// Maximum number of cached results.
const ENTRIES_MAX: usize = 4096;
/// Size that a smaller result counts as, which limits the number of results.
const WEIGHT_MIN: usize = BYTES_MAX / ENTRIES_MAX;
/// Time after which an unused result expires.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// Shortest interval between the executions in the background for a token without a watch.
const POLL_MIN: Duration = Duration::from_secs(5);
/// Backoff after such an execution has failed.
const RETRY: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(30)).with_jitter(0.5..1.0);

/// Cached result of an execution.
#[derive(Clone, Debug)]
pub struct Execution {
    /// Metadata of the result, from a read with [`ReadOptions::permissions`].
    pub meta: ReadMeta,
    /// Result.
    pub found: Arc<QueryExecution>,
    /// Time of the execution.
    pub at: Instant,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    datacenter: String,
    token: String,
    query: ExecuteQuery,
}

impl Key {
    fn new(datacenter: &str, token: &Token, query: &ExecuteQuery) -> Self {
        // The seed only affects the order, so it is not part of the key.
        let query = ExecuteQuery { seed: 0, ..query.clone() };
        Self { datacenter: datacenter.to_owned(), token: token.secret().to_owned(), query }
    }
}

struct Entry {
    execution: Execution,
    /// Estimated memory of the result.
    bytes: usize,
    used: Mutex<Instant>,
    /// Time of the execution, or of the last attempt that reached no server.
    checked: Mutex<Instant>,
    watch: Option<TokenWatch>,
    /// Task that executes the query again; `None` without ACLs.
    _task: Option<AbortOnDropHandle<()>>,
}

impl Entry {
    /// Returns whether its token has changed or expired.
    fn is_revoked(&self) -> bool {
        self.watch.as_ref().is_some_and(TokenWatch::has_changed)
            || self.execution.meta.valid_until.is_some_and(|end| end <= crate::tokens::now())
    }
}

type Entries = BoundedCache<Key, Arc<Entry>>;

/// Cached prepared query results of an agent.
pub struct QueryCache(Arc<Entries>);

impl Default for QueryCache {
    fn default() -> Self {
        Self(Arc::new(Entries::weighted(BYTES_MAX, |entry| entry.bytes.max(WEIGHT_MIN))))
    }
}

impl QueryCache {
    /// Returns the previous result for this caller, if it is not older than `max_age` and its token
    /// was checked within `token_ttl`.
    #[must_use]
    pub fn find(
        &self,
        datacenter: &str,
        token: &Token,
        query: &ExecuteQuery,
        max_age: Option<Duration>,
        token_ttl: Option<Duration>,
    ) -> Option<Execution> {
        let entry = self.0.get(&Key::new(datacenter, token, query))?;
        let checked = *entry.checked.lock();
        if token_ttl.is_some_and(|ttl| checked.elapsed() >= ttl) || entry.is_revoked() {
            return None;
        }
        let mut used = entry.used.lock();
        if used.elapsed() >= IDLE_MAX
            || max_age.is_some_and(|max| entry.execution.at.elapsed() > max)
        {
            return None;
        }
        *used = Instant::now();
        Some(entry.execution.clone())
    }

    /// Records a failed execution. During an outage of the servers, the previous result stays
    /// usable for another `token_ttl`. After any other failure, it is removed.
    pub fn failed(&self, datacenter: &str, token: &Token, query: &ExecuteQuery, is_outage: bool) {
        let key = Key::new(datacenter, token, query);
        match self.0.get(&key) {
            Some(entry) if is_outage => {
                *entry.checked.lock() = Instant::now();
            }
            _ => self.0.remove_if(&key, |_| true),
        }
    }

    /// Caches a result unless it would fill the cache by itself. `token_ttl` is `None` without
    /// ACLs.
    pub fn insert(
        &self,
        datacenter: &str,
        token: &Token,
        query: &ExecuteQuery,
        execution: Execution,
        (backend, token_ttl): (&Backend, Option<Duration>),
    ) {
        let key = Key::new(datacenter, token, query);
        let entries = Arc::downgrade(&self.0);
        Follower { entries, backend: backend.clone(), key, token_ttl }
            .store(execution, Instant::now());
    }
}

/// Keeps the result of one key within the permissions of its token.
#[derive(Clone)]
struct Follower {
    entries: Weak<Entries>,
    backend: Backend,
    key: Key,
    token_ttl: Option<Duration>,
}

impl Follower {
    /// Stores a result whose last use was at `used`. That ends the task of the previous result.
    fn store(&self, execution: Execution, used: Instant) {
        let Some(entries) = self.entries.upgrade() else { return };
        let Key { datacenter, token, .. } = &self.key;
        // The servers can have ACLs before this agent has.
        let watch = (execution.meta.permissions)
            .filter(|hash| self.token_ttl.is_some() || *hash != 0)
            .and_then(|hash| self.backend.0.watch_token(datacenter, &Token::new(token), hash));
        let task = (watch.is_some() || self.token_ttl.is_some())
            .then(|| AbortOnDropHandle::new(tokio::spawn(self.clone().run(watch.clone()))));
        let entry = Entry {
            checked: Mutex::new(execution.at),
            bytes: usize::try_from(server::cost::weight(&*execution.found)).unwrap_or(usize::MAX),
            execution,
            used: Mutex::new(used),
            watch,
            _task: task,
        };
        entries.insert(self.key.clone(), Arc::new(entry));
    }

    /// Replaces the result when that is due, and removes it once it is refused or unused.
    fn run(self, watch: Option<TokenWatch>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Some(mut watch) = watch {
                while timeout(IDLE_MAX, watch.changed()).await.is_err() && self.used().is_some() {}
            } else {
                sleep(self.token_ttl.unwrap_or_default().clamp(POLL_MIN, IDLE_MAX)).await;
            }
            let mut backoff = RETRY;
            while let Some(used) = self.used() {
                let at = Instant::now();
                match Box::pin(self.execute()).await {
                    // The instances in a silent datacenter may still work.
                    Ok((meta, _)) if meta.is_incomplete => sleep(backoff.advance()).await,
                    Ok((meta, found)) => {
                        return self.store(Execution { meta, found: Arc::new(found), at }, used);
                    }
                    Err(error) if is_refusal(&error) => break,
                    Err(_) => self.backend.outage().pause(backoff.advance()).await,
                }
            }
            if let Some(entries) = self.entries.upgrade() {
                entries.remove_if(&self.key, |_| true);
            }
        })
    }

    /// Returns the time of the last use; `None` if the result has expired.
    fn used(&self) -> Option<Instant> {
        let used = *self.entries.upgrade()?.get(&self.key)?.used.lock();
        (used.elapsed() < IDLE_MAX).then_some(used)
    }

    async fn execute(&self) -> Result<(ReadMeta, QueryExecution), RequestError> {
        let Key { datacenter, token, query } = &self.key;
        let options = ReadOptions {
            consistency: Consistency::Stale,
            permissions: Some(0),
            ..ReadOptions::default()
        };
        let query = ExecuteQuery { seed: rand::random(), ..query.clone() };
        let read = operation::execute_query(query).with(options);
        let context = RequestContext { is_background: true, ..RequestContext::default() };
        context.scope(self.backend.send(datacenter, Token::new(token), read)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(seed: u64, limit: usize) -> ExecuteQuery {
        ExecuteQuery { id_or_name: "q".to_owned(), seed, limit, ..ExecuteQuery::default() }
    }

    /// Caches a result on an agent without ACLs.
    fn insert(cache: &QueryCache, dc: &str, token: &Token, query: &ExecuteQuery, found: Execution) {
        let backend = Backend::new(crate::revocation_tests::Servers::new());
        cache.insert(dc, token, query, found, (&backend, None));
    }

    fn execution(bytes: usize) -> Execution {
        let found = QueryExecution { service: "a".repeat(bytes), ..QueryExecution::default() };
        Execution { meta: ReadMeta::default(), found: Arc::new(found), at: Instant::now() }
    }

    #[test]
    fn repeated_queries_of_the_same_caller_hit_the_cache_until_it_expires() {
        let cache = QueryCache::default();
        let token = Token::new("secret");
        insert(&cache, "dc1", &token, &query(1, 0), execution(0));
        assert!(
            cache.find("dc1", &token, &query(2, 0), None, None).is_some(),
            "the seed does not matter"
        );
        assert!(cache.find("dc1", &token, &query(1, 5), None, None).is_none(), "the limit does");
        assert!(cache.find("dc2", &token, &query(1, 0), None, None).is_none());
        assert!(cache.find("dc1", &Token::default(), &query(1, 0), None, None).is_none());
        assert!(
            cache.find("dc1", &token, &query(1, 0), Some(Duration::ZERO), None).is_none(),
            "it is older than that"
        );
        assert!(
            cache.find("dc1", &token, &query(1, 0), Some(Duration::from_secs(60)), None).is_some()
        );
    }

    #[test]
    fn a_result_needs_a_token_that_was_checked_recently() {
        let cache = QueryCache::default();
        let token = Token::new("secret");
        let wanted = query(1, 0);
        let ttl = Duration::from_secs(3);
        let old = Execution {
            at: Instant::now().checked_sub(ttl).expect("the machine ran that long"),
            ..execution(0)
        };
        insert(&cache, "", &token, &wanted, old);
        assert!(cache.find("", &token, &wanted, None, Some(ttl)).is_none());
        cache.failed("", &token, &wanted, false);
        cache.failed("", &token, &wanted, true);
        assert!(
            cache.find("", &token, &wanted, None, None).is_none(),
            "an outage does not undo a refusal"
        );
    }

    #[test]
    fn the_cache_size_is_limited() {
        let cache = QueryCache::default();
        let token = Token::default();
        insert(&cache, "", &token, &query(0, 1), execution(BYTES_MAX / 2));
        assert!(cache.find("", &token, &query(0, 1), None, None).is_some());
        insert(&cache, "", &token, &query(0, 2), execution(BYTES_MAX / 2 + 1));
        insert(&cache, "", &token, &query(0, 3), execution(BYTES_MAX + 1));
        assert!(cache.find("", &token, &query(0, 1), None, None).is_none(), "it made room");
        assert!(cache.find("", &token, &query(0, 2), None, None).is_some());
        assert!(cache.find("", &token, &query(0, 3), None, None).is_none(), "it is too large");
        let cache = QueryCache::default();
        for limit in 0..ENTRIES_MAX + 100 {
            insert(&cache, "", &token, &query(0, limit), execution(1));
        }
        let found = (0..ENTRIES_MAX + 100)
            .filter_map(|limit| cache.find("", &token, &query(0, limit), None, None));
        assert_eq!(found.count(), ENTRIES_MAX);
    }
}
