//! Hashes of rows, and summaries with which two sides find the rows in which they differ.

use model::digest::{sha256, sha256_context};

/// Length of the digest of a bucket, in bytes.
pub(super) const DIGEST_BYTES: usize = 8;

/// Returns the hash of a row.
pub(crate) fn hash(key: &[u8], data: &[u8]) -> u128 {
    let mut context = sha256_context();
    context.update(&(key.len() as u64).to_le_bytes());
    context.update(key);
    context.update(data);
    let mut start = [0; size_of::<u128>()];
    start.copy_from_slice(&context.finish().as_ref()[..size_of::<u128>()]);
    u128::from_le_bytes(start)
}

/// Returns the bucket of a row; `None` if there are no buckets.
fn bucket(hash: u128, buckets: usize) -> Option<usize> {
    (hash as u32 as usize).checked_rem(buckets)
}

/// Returns whether a row is in one of the buckets that are marked as equal.
pub(super) fn is_kept(hash: u128, equal: &[u8]) -> bool {
    bucket(hash, equal.len()).is_some_and(|at| equal[at] == 1)
}

/// Returns the digests of the buckets, from the hashes of all rows in key order.
pub(super) fn summarize(hashes: impl Iterator<Item = u128>, buckets: usize) -> Vec<u8> {
    let mut contents = vec![Vec::new(); buckets];
    for (at, hash) in hashes.map_while(|hash| Some((bucket(hash, buckets)?, hash))) {
        contents[at].extend_from_slice(&hash.to_le_bytes());
    }
    let mut summary = Vec::with_capacity(buckets * DIGEST_BYTES);
    for content in contents {
        summary.extend_from_slice(&sha256(content).as_ref()[..DIGEST_BYTES]);
    }
    summary
}
