//! State that a server keeps for equal reads with views.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use state::{RowSet, RowSource, Source, StoredRow, View, Watches};

use super::summary::{DIGEST_BYTES, hash, is_kept, summarize};
use crate::endpoint::listing::Listing;
use crate::limits::{
    FEED_LOG_BYTES, FEED_ROW_BYTES, FEED_STEP_BYTES_MAX, SUMMARY_BUCKETS_MAX, VIEW_FIRST_BYTES_MAX,
    VIEW_RESET_BYTES_MAX, VIEW_ROW_BYTES,
};
use crate::request::RequestError;
use crate::request::views::{Base, Delta, EncodedRow, HeldView, RowChange, Version};

/// Changes from one version to the next.
struct Step {
    from: Version,
    changes: Vec<RowChange>,
    bytes: usize,
}

/// Row of a result without its data.
#[derive(Clone, Copy)]
struct Row {
    hash: u128,
    /// Memory that an agent needs for it, in bytes.
    size: usize,
    /// Memory that it needs in a delta, in bytes.
    delta_bytes: usize,
}

/// Result of a query as hashes, with its recent changes.
#[derive(Default)]
pub(super) struct Feed {
    stored: Arc<RowSet>,
    /// Index and watches of the state from which `stored` is.
    origin: Option<(u64, Watches)>,
    /// Keys of the stored rows that have changed since the last evaluation.
    pending: BTreeSet<Bytes>,
    /// Hashes and sizes of the rows of the result.
    rows: BTreeMap<Bytes, Row>,
    /// Keys of the rows that ACLs hide.
    hidden: BTreeSet<Bytes>,
    version: Version,
    /// Sum of the sizes of the rows.
    size: usize,
    /// Memory of a delta with all rows.
    delta_bytes: usize,
    /// Memory of `pending`, `rows` and `hidden`.
    key_bytes: usize,
    log: VecDeque<Step>,
    log_bytes: usize,
}

/// Delta whose remaining rows can be encoded without the lock of the feed.
pub(super) struct Draft {
    delta: Delta,
    stored: Arc<RowSet>,
    missing: Vec<(Bytes, Row)>,
}

fn key_bytes(key: &[u8]) -> usize {
    FEED_ROW_BYTES + key.len()
}

impl Feed {
    /// Returns its memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.key_bytes + self.log_bytes
    }

    /// Returns the memory that an agent needs for the result, in bytes.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Returns whether ACLs hide any row.
    pub(super) fn is_filtered(&self, listing: &Listing<'_>) -> bool {
        listing.may_hide_rows() || !self.hidden.is_empty()
    }

    /// Returns the sum of the hashes of the rows.
    pub(super) fn digest(&self) -> u128 {
        self.version.sum
    }

    /// Returns the only row of the result.
    pub(super) fn single(&self) -> Option<StoredRow<'_>> {
        self.stored.get(self.rows.keys().next().filter(|_| self.rows.len() == 1)?)
    }

    /// Moves to another state, which can be an earlier one, and releases the rows of the previous
    /// one. Returns false if that needs more than `bytes_max`; the feed is then unusable.
    pub(super) fn rebase(
        &mut self,
        view: &View,
        rows: RowSource<'_>,
        source: Source<'_>,
        bytes_max: usize,
    ) -> bool {
        if self
            .origin
            .as_ref()
            .is_some_and(|(at, watches)| *at <= view.index() && watches.are_fresh())
        {
            return true;
        }
        self.origin = Some((view.index(), view.watches(source)));
        let previous = std::mem::replace(&mut self.stored, Arc::new(view.row_set(rows)));
        previous.changed_keys(&self.stored, |key| {
            let bytes = key_bytes(&key);
            if self.key_bytes <= bytes_max && self.pending.insert(key.into()) {
                self.key_bytes += bytes;
            }
        });
        self.key_bytes <= bytes_max
    }

    /// Evaluates the changed rows. Returns false if a delta with all rows would exceed
    /// `delta_bytes_max`; the feed is then unusable, as after an error.
    pub(super) fn evaluate(
        &mut self,
        listing: &Listing<'_>,
        index: u64,
        delta_bytes_max: usize,
    ) -> Result<bool, RequestError> {
        let mut step = Step { from: self.version, changes: Vec::new(), bytes: FEED_ROW_BYTES };
        let is_logged = |step: &Step| step.from.index > 0 && step.bytes <= FEED_STEP_BYTES_MAX;
        for key in std::mem::take(&mut self.pending) {
            self.key_bytes -= key_bytes(&key);
            let before = self.remove(&key);
            let row = self.add(listing, &key)?;
            if self.delta_bytes > delta_bytes_max {
                return Ok(false);
            }
            if before != row.as_ref().map(|row| row.hash) && is_logged(&step) {
                step.bytes += key_bytes(&key) + row.as_ref().map_or(0, |row| row.data.len());
                step.changes.push((key, row));
            }
        }
        self.version.index = index;
        if !is_logged(&step) {
            (self.log, self.log_bytes) = (VecDeque::new(), 0);
        } else if step.from != self.version {
            // A longer log would cost more than the whole result.
            while self.log_bytes > FEED_LOG_BYTES.min(self.size)
                && let Some(oldest) = self.log.pop_front()
            {
                self.log_bytes -= oldest.bytes;
            }
            self.log_bytes += step.bytes;
            step.changes.shrink_to_fit();
            self.log.push_back(step);
        }
        Ok(true)
    }

    /// Forgets a row, and returns its hash if it was in the result.
    fn remove(&mut self, key: &Bytes) -> Option<u128> {
        if self.hidden.remove(key) {
            self.key_bytes -= key_bytes(key);
        }
        let Row { hash, size, delta_bytes } = self.rows.remove(key)?;
        self.key_bytes -= key_bytes(key);
        self.size -= size;
        self.delta_bytes -= delta_bytes;
        self.version.remove(hash);
        Some(hash)
    }

    /// Evaluates a row, and returns it if it is in the result.
    fn add(
        &mut self,
        listing: &Listing<'_>,
        key: &Bytes,
    ) -> Result<Option<EncodedRow>, RequestError> {
        let Some(stored) = self.stored.get(key) else { return Ok(None) };
        if !listing.is_visible(stored) {
            self.hidden.insert(key.clone());
            self.key_bytes += key_bytes(key);
            return Ok(None);
        }
        if !listing.selects(stored) {
            return Ok(None);
        }
        let data = listing.encode(stored)?.into_boxed_slice();
        let hash = hash(key, &data);
        let size = VIEW_ROW_BYTES + key.len() + listing.size(stored, &data);
        let delta_bytes = key_bytes(key) + data.len();
        self.rows.insert(key.clone(), Row { hash, size, delta_bytes });
        self.key_bytes += key_bytes(key);
        self.size += size;
        self.delta_bytes += delta_bytes;
        self.version.add(hash);
        Ok(Some(EncodedRow { hash, size, data: data.into() }))
    }

    /// Returns the merged changes since a version, if the log has it.
    fn changes_since(&self, version: Version) -> Option<Vec<RowChange>> {
        if version == self.version {
            return Some(Vec::new());
        }
        let start = self.log.iter().rposition(|step| step.from == version)?;
        let mut seen = BTreeSet::new();
        let newest_first = self.log.range(start..).rev().flat_map(|step| &step.changes);
        Some(newest_first.filter(|&(key, _)| seen.insert(key)).cloned().collect())
    }

    /// Returns the update for a view. Large ones need a summary, by which the runtime paces them.
    pub(super) fn update(&self, held: &HeldView) -> Draft {
        let draft = |base, changes, missing| Draft {
            delta: Delta { base, changes, version: self.version },
            stored: Arc::clone(&self.stored),
            missing,
        };
        if let Some(changes) = self.changes_since(held.version) {
            return draft(Base::Held, changes, Vec::new());
        }
        let small =
            if held.version.rows == 0 { VIEW_FIRST_BYTES_MAX } else { VIEW_RESET_BYTES_MAX };
        let theirs = match &held.summary {
            Some(summary) => &summary[..],
            None if self.size <= small => &[],
            None => return draft(Base::Unknown, Vec::new(), Vec::new()),
        };
        let buckets = (theirs.len() / DIGEST_BYTES).min(SUMMARY_BUCKETS_MAX);
        let ours = summarize(self.rows.values().map(|row| row.hash), buckets);
        let pairs = ours.chunks(DIGEST_BYTES).zip(theirs.chunks(DIGEST_BYTES));
        let equal: Bytes = pairs.map(|(ours, theirs)| u8::from(ours == theirs)).collect();
        let missing = self.rows.iter().filter(|(_, row)| !is_kept(row.hash, &equal));
        let missing = Vec::from_iter(missing.map(|(key, row)| (key.clone(), *row)));
        let base =
            if missing.len() == self.rows.len() { Base::Empty } else { Base::Buckets(equal) };
        draft(base, Vec::new(), missing)
    }
}

impl Draft {
    /// Encodes the remaining rows.
    pub(super) fn finish(mut self, listing: &Listing<'_>) -> Result<Delta, RequestError> {
        for (key, Row { hash, size, .. }) in self.missing {
            let data = self.stored.get(&key).map(|row| listing.encode(row)).transpose()?;
            let row = data.map(|data| EncodedRow { hash, size, data: data.into() });
            self.delta.changes.push((key, row));
        }
        Ok(self.delta)
    }
}
