//! Feeds of a server, within a memory limit. Reads for which there is no capacity get ordinary
//! results.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bounded_cache::{KEY_BYTES_MAX, key_bytes};
use parking_lot::Mutex;
use state::{Source, StoredRow, View};

use super::feed::Feed;
use crate::acl::visibility;
use crate::endpoint::listing::{Listing, row_source};
use crate::limits::{
    DELTA_BYTES_MAX, FEED_BYTES, FEED_IDLE_SWEEPS, FEED_UNUSED_SWEEPS, FEEDS_BYTES_MAX, FEEDS_MAX,
};
use crate::request::views::HeldView;
use crate::request::{Body, Form, Query, RequestError, Rows};
use crate::result_cache::{Fingerprint, QueryResult};

/// Identity of a feed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct FeedKey {
    pub(crate) query: Query,
    pub(crate) filter: String,
    pub(crate) form: Form,
    /// Digest of the policies; empty if they hide nothing.
    pub(crate) policies: Vec<u8>,
}

impl FeedKey {
    fn source(&self) -> Source<'_> {
        crate::endpoint::source(&self.query, !self.filter.is_empty()).as_source()
    }
}

/// Entry for a feed. It does not expire while a read holds it.
pub(crate) struct FeedSlot {
    /// `None` if it was too large. The entry then prevents further attempts until it expires.
    feed: Option<Feed>,
    /// Number of sweeps since the feed was last used.
    idle: u32,
    /// Memory of the entry without its feed.
    own_bytes: usize,
    /// Part of `total` that belongs to this entry.
    counted: usize,
    total: Arc<AtomicUsize>,
}

impl FeedSlot {
    /// Changes the feed within the memory that is left of `bytes_max`, and drops it if that fails.
    fn change(&mut self, bytes_max: usize, change: impl FnOnce(&mut Feed, usize) -> bool) {
        let others = self.total.load(Ordering::Relaxed) - self.counted;
        let capacity = bytes_max.saturating_sub(others + self.own_bytes).min(bytes_max / 4);
        self.feed.take_if(|feed| !change(feed, capacity) || feed.bytes() > capacity);
        let bytes = self.own_bytes + self.feed.as_ref().map_or(0, Feed::bytes);
        self.total.fetch_add(bytes, Ordering::Relaxed);
        self.total.fetch_sub(std::mem::replace(&mut self.counted, bytes), Ordering::Relaxed);
    }
}

impl Drop for FeedSlot {
    fn drop(&mut self) {
        self.total.fetch_sub(self.counted, Ordering::Relaxed);
    }
}

/// Guard that keeps the feed of a result, if it has one, so that its next change is sent as a
/// delta.
pub struct FeedHold {
    pub(crate) _slot: Option<Arc<Mutex<FeedSlot>>>,
}

/// Feeds of a server.
pub(crate) struct Feeds {
    slots: Mutex<HashMap<Arc<FeedKey>, Arc<Mutex<FeedSlot>>>>,
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
    /// Maximum size of a delta with all rows. Each agent limits the memory of its views itself.
    delta_bytes_max: usize,
}

impl Feeds {
    /// Creates the feeds of a server whose results can have this size, in bytes.
    pub(crate) fn new(result_bytes_max: usize) -> Self {
        Self {
            slots: Mutex::default(),
            bytes: Arc::default(),
            bytes_max: FEEDS_BYTES_MAX.min(result_bytes_max / 2),
            delta_bytes_max: DELTA_BYTES_MAX.min(result_bytes_max),
        }
    }

    /// Returns their memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn slot(
        &self,
        view: &View,
        key: &FeedKey,
        listing: &Listing<'_>,
    ) -> Option<Arc<Mutex<FeedSlot>>> {
        if let Some(slot) = self.slots.lock().get(key) {
            return Some(Arc::clone(slot));
        }
        // A delta of one row saves nothing, and unknown names must not take memory.
        if key_bytes(key) > KEY_BYTES_MAX || !view.row_set(listing.source).exceeds(1) {
            return None;
        }
        let mut slots = self.slots.lock();
        let own_bytes = FEED_BYTES + key_bytes(key);
        if slots.len() >= FEEDS_MAX || self.bytes() + own_bytes > self.bytes_max / 8 * 7 {
            return None;
        }
        let feed = Some(Feed::default());
        let total = Arc::clone(&self.bytes);
        let create =
            || Arc::new(Mutex::new(FeedSlot { feed, idle: 0, own_bytes, counted: 0, total }));
        Some(Arc::clone(slots.entry(Arc::new(key.clone())).or_insert_with(create)))
    }

    /// Makes a feed equal to the result in a state. After an error, the ordinary evaluation reports
    /// it.
    fn advance(&self, slot: &mut FeedSlot, view: &View, key: &FeedKey, listing: &Listing<'_>) {
        let source = key.source();
        let index = visibility::index_of(view, &listing.caller, source).max(1);
        if slot.feed.is_some() {
            slot.idle = 0;
        }
        slot.change(self.bytes_max, |feed, capacity| {
            feed.rebase(view, listing.source, source, capacity)
                && feed.evaluate(listing, index, self.delta_bytes_max) == Ok(true)
        });
    }

    /// Records the current version for a read that is about to wait, because it may have got that
    /// version from another server.
    pub(crate) fn hold(
        &self,
        view: &View,
        key: &FeedKey,
        listing: &Listing<'_>,
    ) -> Option<Arc<Mutex<FeedSlot>>> {
        let slot = self.slot(view, key, listing)?;
        self.advance(&mut slot.lock(), view, key, listing);
        Some(slot)
    }

    /// Returns the fingerprint of the result in a state; `None` if it has no feed.
    pub(crate) fn fingerprint(
        &self,
        view: &View,
        key: &FeedKey,
        listing: &Listing<'_>,
    ) -> Option<Fingerprint> {
        let slot = self.slot(view, key, listing)?;
        let mut slot = slot.lock();
        self.advance(&mut slot, view, key, listing);
        slot.feed.as_ref().map(|feed| Fingerprint(feed.digest()))
    }

    /// Returns the update of a view to the result in a state; `None` if either side has no
    /// capacity.
    pub(crate) fn answer(
        &self,
        view: &View,
        key: &FeedKey,
        listing: &Listing<'_>,
        held: &HeldView,
    ) -> Result<Option<QueryResult>, RequestError> {
        let Some(slot) = self.slot(view, key, listing) else { return Ok(None) };
        let mut slot = slot.lock();
        self.advance(&mut slot, view, key, listing);
        let Some(feed) = slot.feed.as_ref().filter(|feed| feed.size() <= held.bytes_max) else {
            return Ok(None);
        };
        let fencing_token = match (feed.single(), &key.query) {
            (Some(StoredRow::Kv(entry)), Query::KvList { .. }) => view.fencing_token(entry),
            _ => 0,
        };
        let draft = feed.update(held);
        let is_filtered = feed.is_filtered(listing);
        drop(slot);
        let body = Body::Rows(Rows::Delta(Box::new(draft.finish(listing)?)));
        Ok(Some(QueryResult { body, fencing_token, is_filtered }))
    }

    /// Releases the rows that the state has replaced, and drops unused feeds.
    pub(crate) fn sweep(&self, reader: &state::Reader) {
        let all = self.slots.lock().clone();
        let is_crowded = all.len() > FEEDS_MAX / 2 || self.bytes() > self.bytes_max / 2;
        for (key, shared) in all {
            // A read that has the lock does the same work.
            let Some(mut slot) = shared.try_lock() else { continue };
            slot.change(self.bytes_max, |feed, capacity| {
                row_source(&key.query, key.form)
                    .is_some_and(|rows| feed.rebase(&reader.load(), rows, key.source(), capacity))
            });
            // The map and its copy hold two references.
            let is_held = slot.feed.is_some() && Arc::strong_count(&shared) > 2;
            slot.idle = if is_held { 0 } else { slot.idle + 1 };
            let is_wanted = slot.feed.is_some() && !is_crowded;
            if slot.idle > if is_wanted { FEED_IDLE_SWEEPS } else { FEED_UNUSED_SWEEPS } {
                slot.change(self.bytes_max, |_, _| false);
                self.slots.lock().remove(&key);
            }
        }
    }
}
