//! Sets and counters of hashes whose memory does not grow with the number of names.

use serde::{Deserialize, Serialize};

/// Returns positions below a length that depend on a hash.
fn positions<const N: usize>(hash: u64, length: usize) -> [usize; N] {
    let (start, step) = (hash & u64::from(u32::MAX), (hash >> 32) | 1);
    std::array::from_fn(|number| ((start + number as u64 * step) % length as u64) as usize)
}

/// Bloom filter: a set that may seem to contain further hashes.
#[derive(Serialize, Deserialize)]
pub struct BloomFilter(#[serde(with = "serde_bytes")] Vec<u8>);

impl BloomFilter {
    /// Returns an empty set of this size.
    pub fn new(bytes: usize) -> Self {
        Self(vec![0; bytes])
    }

    /// Adds a hash.
    pub fn insert(&mut self, hash: u64) {
        self.bits(hash).into_iter().for_each(|bit| self.0[bit / 8] |= 1 << (bit % 8));
    }

    /// Returns whether a hash may have been added.
    pub fn contains(&self, hash: u64) -> bool {
        self.bits(hash).into_iter().all(|bit| self.0[bit / 8] & (1 << (bit % 8)) != 0)
    }

    fn bits(&self, hash: u64) -> [usize; 4] {
        positions(hash, self.0.len() * 8)
    }
}

/// Count-min sketch: counters that may be slightly too high.
pub struct CountSketch(Vec<u32>);

impl CountSketch {
    /// Returns counters of this total size.
    pub fn new(bytes: usize) -> Self {
        Self(vec![0; bytes / size_of::<u32>()])
    }

    /// Returns how often a hash was counted.
    pub fn get(&self, hash: u64) -> u32 {
        self.cells(hash).into_iter().fold(u32::MAX, |least, cell| least.min(self.0[cell]))
    }

    /// Counts a hash.
    pub fn increment(&mut self, hash: u64) {
        let count = self.get(hash).saturating_add(1);
        self.cells(hash).into_iter().for_each(|cell| self.0[cell] = self.0[cell].max(count));
    }

    /// Resets all counters.
    pub fn clear(&mut self) {
        self.0.fill(0);
    }

    fn cells(&self, hash: u64) -> [usize; 3] {
        positions(hash, self.0.len())
    }
}
