//! Cache of query results. Equal queries on unchanged data share one evaluation and one result,
//! either encoded or as rows.
//!
//! A result is valid until both its source and the rows that it has read have changed, which watches
//! report, so writes do not have to invalidate it. A lookup takes a shared lock on one shard of the
//! map and allocates no memory.
//!
//! Rows share their data with the state, but keep it alive when the state replaces it. Outdated
//! rows are therefore dropped before further ones are stored, so all belong to one version of the
//! state.
//!
//! The size of a result is only known while it is encoded. On a thread that must stay brief, a
//! large one therefore fails as too large, and the caller repeats the read on another thread.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bounded_cache::{KEY_BYTES_MAX, key_bytes};
use bytes::Bytes;
use foldhash::quality::RandomState;
use model::{CheckServiceNode, ErrorReason};
use parking_lot::{Mutex, RwLock};
use state::{View, Watches, weight};
use verdict::sync::SyncReports;

use crate::limits::{BRIEF_RESPONSE_BYTES, CACHED_RESULTS_MAX, SHARED_BYTES_MAX, SHARED_ROW_BYTES};
use crate::request::{Body, Form, Page, Query, RequestError, Rows};
use crate::verdicts::observations::Observations;
use crate::views::{Feeds, hash};

const SHARDS: usize = 16;

/// Part of the cache. It is small, so colliding keys do little harm, and a fast hash is enough.
type Shard = RwLock<HashMap<ReadKey, Arc<Slot>, RandomState>>;

/// Identity of a read: equal reads share a response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReadKey {
    pub(crate) query: Query,
    pub(crate) filter: String,
    pub(crate) page: Page,
    /// Version of the observations, if the result can depend on them.
    pub(crate) observations: Option<u64>,
    /// Number of the caller's permissions. Callers with other permissions see other rows.
    pub(crate) scope: u64,
    pub(crate) form: Form,
}

/// Result in the requested format. Clones share it.
#[derive(Clone)]
pub(crate) struct QueryResult {
    pub(crate) body: Body,
    /// Fencing token if the result is a single locked entry, otherwise 0.
    pub(crate) fencing_token: u64,
    /// True if ACLs removed at least one row.
    pub(crate) is_filtered: bool,
}

/// Hash of the body of a result. It leaves out the header for hidden rows, because their changes
/// must not end a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint(pub(crate) u128);

/// Result of a query with the data that it depends on.
pub(crate) struct Evaluation {
    pub(crate) result: QueryResult,
    /// Index of the state from which it is.
    pub(crate) state_index: u64,
    /// Watches of the source of the query.
    source: Watches,
    /// Watches of the rows that it has read, if they were recorded.
    pub(crate) reads: Option<Watches>,
    fingerprint: OnceLock<Option<Fingerprint>>,
    /// Reserved size while it is cached, released when the result is dropped.
    budget: Option<SizeGuard>,
}

impl Evaluation {
    /// Creates an evaluation on a view, from which both sets of watches must be.
    pub(crate) fn new(
        view: &View,
        result: QueryResult,
        source: Watches,
        reads: Option<Watches>,
    ) -> Self {
        let (state_index, fingerprint) = (view.index(), OnceLock::new());
        Self { result, state_index, source, reads, fingerprint, budget: None }
    }

    /// Each set of watches covers all changes of the result, so one fresh set is enough.
    fn is_fresh(&self) -> bool {
        self.source.are_fresh() || self.reads.as_ref().is_some_and(Watches::are_fresh)
    }

    /// Returns the fingerprint of the result, which is computed once.
    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        *self.fingerprint.get_or_init(|| {
            Some(Fingerprint(match &self.result.body {
                Body::Json { found, json } => hash(&[u8::from(*found)], json),
                // Its other fields only repeat the index of the state.
                Body::Rows(Rows::KvSince(it)) => {
                    hash(&[], &rmp_serde::to_vec(&(&it.entries, &it.deleted, it.is_complete)).ok()?)
                }
                Body::Rows(rows) => hash(&[], &rmp_serde::to_vec_named(rows).ok()?),
            }))
        })
    }
}

/// Cache entry of a query.
#[derive(Default)]
pub(crate) struct Slot {
    cached: ArcSwapOption<Evaluation>,
    /// Held during an evaluation, so that concurrent equal queries wait for its result.
    evaluating: Mutex<()>,
    /// True if the last result was too large for a brief thread, which must then not wait for one.
    is_large: AtomicBool,
    /// Reserved size of the key; `None` if the entry is not in the cache.
    key: Option<SizeGuard>,
}

/// Cache of query results of a server.
pub struct ResultCache {
    datacenter: String,
    /// Maximum size of an encoded result, in bytes.
    result_bytes_max: usize,
    /// See [`Self::with_brief_threads`].
    is_brief: fn() -> bool,
    shards: [Shard; SHARDS],
    hasher: RandomState,
    bytes: Arc<AtomicUsize>,
    /// Index of the state at the last search for outdated rows.
    swept_at: AtomicU64,
    pub(crate) feeds: Feeds,
    pub(crate) observations: ArcSwap<Observations>,
}

struct SizeGuard {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Drop for SizeGuard {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl ResultCache {
    /// Creates an empty cache for a server in this datacenter.
    #[must_use]
    pub fn new(datacenter: impl Into<String>) -> Self {
        Self {
            datacenter: datacenter.into(),
            result_bytes_max: usize::MAX,
            is_brief: || false,
            shards: Default::default(),
            hasher: RandomState::default(),
            bytes: Arc::default(),
            swept_at: AtomicU64::new(0),
            feeds: Feeds::new(usize::MAX),
            observations: ArcSwap::default(),
        }
    }

    /// Sets the maximum size of an encoded result, in bytes. The cache holds no more than that.
    #[must_use]
    pub fn with_result_bytes_max(self, result_bytes_max: usize) -> Self {
        Self { result_bytes_max, feeds: Feeds::new(result_bytes_max), ..self }
    }

    /// Sets the function that returns whether the current thread serves other requests. There, a
    /// result above [`BRIEF_RESPONSE_BYTES`] that is not cached fails with
    /// [`ErrorReason::ResponseTooLarge`].
    #[must_use]
    pub fn with_brief_threads(self, is_brief: fn() -> bool) -> Self {
        Self { is_brief, ..self }
    }

    /// Returns the maximum size of a result that the current thread encodes, in bytes.
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        self.result_bytes_max.min(if (self.is_brief)() { BRIEF_RESPONSE_BYTES } else { usize::MAX })
    }

    /// Returns the datacenter of the server.
    pub(crate) fn datacenter(&self) -> &str {
        &self.datacenter
    }

    /// Returns the total size of the cached results and their keys, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory for updating the views of client agents, in bytes.
    #[must_use]
    pub fn feed_bytes(&self) -> usize {
        self.feeds.bytes()
    }

    /// Frees outdated rows and unused feeds. Call it each second.
    pub fn sweep(&self, reader: &state::Reader) {
        self.drop_outdated_rows(reader.load().index());
        self.feeds.sweep(reader);
    }

    /// Updates the facts for verdicts that the state lacks. Call it each second, with a monotonic
    /// time. `view` is `None` while the state of this server is not current.
    pub fn observe(&self, view: Option<&View>, reports: SyncReports, now: Duration) {
        let next = self.observations.load().next(view, reports, now);
        let version = next.version;
        if self.observations.swap(Arc::new(next)).version == version {
            return;
        }
        let is_outdated = |key: &ReadKey| key.observations.is_some_and(|it| it != version);
        for shard in &self.shards {
            shard.write().retain(|key, _| !is_outdated(key));
        }
    }

    /// Drops all results. Waiting queries keep their entries, and so still share the next
    /// evaluation.
    pub fn shrink(&self) {
        for shard in &self.shards {
            evict(shard, |_| false);
            let dropped = Vec::from_iter(shard.read().values().map(|it| it.cached.swap(None)));
            // Freeing them can take long, so it happens outside of the lock.
            drop(dropped);
        }
    }

    /// Returns the cache entry of a query, and creates it if necessary. A query with a large key
    /// gets an entry that is not in the cache.
    pub(crate) fn slot(&self, key: &ReadKey) -> Arc<Slot> {
        let shard = &self.shards[self.hasher.hash_one(key) as usize % SHARDS];
        if let Some(slot) = shard.read().get(key) {
            return Arc::clone(slot);
        }
        let bytes = key_bytes(key);
        if bytes > KEY_BYTES_MAX {
            return Arc::default();
        }
        let is_enough = |responses| responses < CACHED_RESULTS_MAX / SHARDS;
        if !is_enough(shard.read().len()) {
            evict(shard, is_enough);
        }
        let mut map = shard.write();
        let create = || Arc::new(Slot { key: Some(self.reserve(bytes)), ..Slot::default() });
        Arc::clone(map.entry(key.clone()).or_insert_with(create))
    }

    fn reserve(&self, bytes: usize) -> SizeGuard {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        SizeGuard { bytes, total: Arc::clone(&self.bytes) }
    }

    /// Returns whether a response of this size can be cached, after evicting others.
    fn has_capacity(&self, bytes: usize) -> bool {
        let fits = || self.bytes() + bytes <= SHARED_BYTES_MAX.min(self.result_bytes_max);
        for shard in &self.shards {
            if fits() {
                break;
            }
            evict(shard, |_| fits());
        }
        fits()
    }

    /// Drops the rows that the state with this index no longer has. Call it regularly, so that they
    /// do not wait for the next query.
    pub fn drop_outdated_rows(&self, index: u64) {
        if self.swept_at.swap(index, Ordering::Relaxed) == index {
            return;
        }
        let is_outdated = |slot: &&Arc<Slot>| {
            slot.cached.load().as_ref().is_some_and(|it| it.result.has_rows() && !it.is_fresh())
        };
        for shard in &self.shards {
            let map = shard.read();
            let dropped =
                Vec::from_iter(map.values().filter(is_outdated).map(|it| it.cached.swap(None)));
            // Freeing them can take long.
            drop(map);
            drop(dropped);
        }
    }

    /// Returns the cached result of an entry, or evaluates it on the state with this index and
    /// caches it.
    pub(crate) fn answer(
        &self,
        slot: &Slot,
        index: u64,
        evaluate: impl FnOnce() -> Result<Evaluation, RequestError>,
    ) -> Result<Arc<Evaluation>, RequestError> {
        let known = || {
            let is_too_large = || slot.is_large.load(Ordering::Relaxed) && (self.is_brief)();
            let refusal = || Err(RequestError::response_too_large("the result is large"));
            slot.fresh().map(Ok).or_else(|| is_too_large().then(refusal))
        };
        if let Some(result) = known() {
            return result;
        }
        let _one_at_a_time = slot.evaluating.lock();
        if let Some(result) = known() {
            return result;
        }
        slot.cached.store(None);
        let mut evaluation = evaluate().inspect_err(|error| {
            slot.is_large.store(error.reason == ErrorReason::ResponseTooLarge, Ordering::Relaxed);
        })?;
        let bytes = evaluation.result.bytes();
        slot.is_large.fetch_and(bytes > BRIEF_RESPONSE_BYTES, Ordering::Relaxed);
        if evaluation.result.has_rows() {
            self.drop_outdated_rows(index);
        }
        // A result that is already outdated would be of no use, and the search may have passed.
        let is_kept = slot.key.is_some() && evaluation.is_fresh() && self.has_capacity(bytes);
        evaluation.budget = is_kept.then(|| self.reserve(bytes));
        let evaluation = Arc::new(evaluation);
        if is_kept {
            slot.cached.store(Some(Arc::clone(&evaluation)));
        }
        Ok(evaluation)
    }
}

/// Evicts entries that no query is using: outdated ones first, and then all of them if necessary.
fn evict(shard: &Shard, is_enough: impl Fn(usize) -> bool) {
    let mut map = shard.write();
    map.retain(|_, slot| Arc::strong_count(slot) > 1 || slot.is_fresh());
    if !is_enough(map.len()) {
        map.retain(|_, slot| Arc::strong_count(slot) > 1);
    }
}

impl Slot {
    fn is_fresh(&self) -> bool {
        self.cached.load().as_ref().is_some_and(|cached| cached.is_fresh())
    }

    fn fresh(&self) -> Option<Arc<Evaluation>> {
        self.cached.load_full().filter(|cached| cached.is_fresh())
    }
}

impl QueryResult {
    /// Creates an encoded result without a lock.
    pub(crate) fn json(found: bool, json: Bytes) -> Self {
        Self { body: Body::Json { found, json }, fencing_token: 0, is_filtered: false }
    }

    fn has_rows(&self) -> bool {
        matches!(&self.body, Body::Rows(Rows::Health(rows)) if !rows.is_empty())
    }

    /// Returns the size for the cache limit. Data that the rows share with the state does not
    /// count.
    fn bytes(&self) -> usize {
        fn own<T: serde::Serialize>(part: &Arc<T>) -> usize {
            if Arc::strong_count(part) > 1 { 0 } else { size_of::<T>() + weight(&**part) as usize }
        }
        let of_row = |row: &CheckServiceNode| {
            let checks = row.checks.iter().map(|check| size_of_val(check) + own(check));
            SHARED_ROW_BYTES + own(&row.node) + own(&row.service) + checks.sum::<usize>()
        };
        match &self.body {
            Body::Json { json, .. } => json.len(),
            Body::Rows(Rows::Health(rows)) => rows.iter().map(of_row).sum(),
            Body::Rows(_) => SHARED_ROW_BYTES,
        }
    }
}
