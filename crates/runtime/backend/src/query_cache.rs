//! Cache of executed prepared queries, for `?cached` and, if configured, for DNS.
//!
//! Unlike the results in `cache`, they cannot be kept up to date. The age of a result is the time
//! since its execution, and the caller limits it. With ACLs, a query is also executed again after
//! `acl.token_ttl`, because its token may have lost access.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bounded_cache::BoundedCache;
use model::{QueryExecution, Token};
use parking_lot::Mutex;
use server::request::{ExecuteQuery, ReadMeta};

/// Maximum memory of the cached results, in bytes.
const BYTES_MAX: usize = 32 << 20;
/// Maximum number of cached results.
const ENTRIES_MAX: usize = 4096;
/// Size that a smaller result counts as, which limits the number of results.
const WEIGHT_MIN: usize = BYTES_MAX / ENTRIES_MAX;
/// Time after which an unused result expires.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Cached result of an execution.
#[derive(Clone, Debug)]
pub struct Execution {
    /// Metadata of the result.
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
}

/// Cached prepared query results of an agent.
pub struct QueryCache(BoundedCache<Key, Arc<Entry>>);

impl Default for QueryCache {
    fn default() -> Self {
        Self(BoundedCache::weighted(BYTES_MAX, |entry| entry.bytes.max(WEIGHT_MIN)))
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
        if token_ttl.is_some_and(|ttl| checked.elapsed() >= ttl) {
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

    /// Caches a result unless it would fill the cache by itself.
    pub fn insert(
        &self,
        datacenter: &str,
        token: &Token,
        query: &ExecuteQuery,
        execution: Execution,
    ) {
        let entry = Entry {
            checked: Mutex::new(execution.at),
            bytes: usize::try_from(server::cost::weight(&*execution.found)).unwrap_or(usize::MAX),
            execution,
            used: Mutex::new(Instant::now()),
        };
        self.0.insert(Key::new(datacenter, token, query), Arc::new(entry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(seed: u64, limit: usize) -> ExecuteQuery {
        ExecuteQuery { id_or_name: "q".to_owned(), seed, limit, ..ExecuteQuery::default() }
    }

    fn execution(bytes: usize) -> Execution {
        let found = QueryExecution { service: "a".repeat(bytes), ..QueryExecution::default() };
        Execution { meta: ReadMeta::default(), found: Arc::new(found), at: Instant::now() }
    }

    #[test]
    fn repeated_queries_of_the_same_caller_hit_the_cache_until_it_expires() {
        let cache = QueryCache::default();
        let token = Token::new("secret");
        cache.insert("dc1", &token, &query(1, 0), execution(0));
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
        cache.insert("", &token, &wanted, old);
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
        cache.insert("", &token, &query(0, 1), execution(BYTES_MAX / 2));
        assert!(cache.find("", &token, &query(0, 1), None, None).is_some());
        cache.insert("", &token, &query(0, 2), execution(BYTES_MAX / 2 + 1));
        cache.insert("", &token, &query(0, 3), execution(BYTES_MAX + 1));
        assert!(cache.find("", &token, &query(0, 1), None, None).is_none(), "it made room");
        assert!(cache.find("", &token, &query(0, 2), None, None).is_some());
        assert!(cache.find("", &token, &query(0, 3), None, None).is_none(), "it is too large");
        let cache = QueryCache::default();
        for limit in 0..ENTRIES_MAX + 100 {
            cache.insert("", &token, &query(0, limit), execution(1));
        }
        let found = (0..ENTRIES_MAX + 100)
            .filter_map(|limit| cache.find("", &token, &query(0, limit), None, None));
        assert_eq!(found.count(), ENTRIES_MAX);
    }
}
