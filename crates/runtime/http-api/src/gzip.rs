//! Compression of responses for clients that accept it.

use std::io::Write;

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use bounded_cache::BoundedCache;
use budget::{Queue, SizeLimits};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::HeaderMap;
use http::header::ACCEPT_ENCODING;

use super::limits::{GZIP_AT_ONCE_MAX, GZIP_BYTES_MIN, GZIP_CACHE_PART, GZIP_INLINE_BYTES_MAX};
use super::unsent::Recipient;

/// Memory of a cache entry without its body, in bytes.
const ENTRY_BYTES: usize = 128;
/// Size of the parts in which a body is fingerprinted. They fit into the CPU's first cache.
const CHUNK_BYTES: usize = 16 << 10;

/// Returns whether the client accepts gzip. `gzip;q=0` means no.
#[must_use]
pub fn is_accepted(headers: &HeaderMap) -> bool {
    headers.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok()).any(|value| {
        value.split(',').any(|offer| {
            let (coding, quality) = offer.split_once(';').unwrap_or((offer, ""));
            let refused = matches!(quality.trim(), "q=0" | "q=0.0" | "q=0.00" | "q=0.000");
            coding.trim().eq_ignore_ascii_case("gzip") && !refused
        })
    })
}

/// Keyed hash of an uncompressed body.
type Fingerprint = [u8; 16];

/// Compresses bodies, and caches the results by the content of each body.
///
/// Go's HTTP client asks for gzip by default, and many callers get the same body. The cache needs
/// no invalidation and knows nothing of ACLs, because only the same bytes find an entry.
pub struct Compressor {
    key: LessSafeKey,
    cache: BoundedCache<Fingerprint, Bytes>,
}

impl Default for Compressor {
    fn default() -> Self {
        let key = UnboundKey::new(&AES_128_GCM, &rand::random::<[u8; 16]>());
        let bytes_max = SizeLimits::get().cache_bytes_max / GZIP_CACHE_PART;
        Self {
            key: LessSafeKey::new(key.expect("the key has 128 bits")),
            cache: BoundedCache::weighted(bytes_max, |body: &Bytes| ENTRY_BYTES + body.len()),
        }
    }
}

impl Compressor {
    /// Returns the compressed body, or `None` if it is too small to benefit. Large bodies are
    /// compressed on a blocking thread, if there is memory for them.
    pub(crate) async fn compress(&self, body: &Bytes, recipient: Recipient<'_>) -> Option<Bytes> {
        if body.len() < GZIP_BYTES_MIN {
            return None;
        }
        let fingerprint = self.fingerprint(body)?;
        if let Some(cached) = self.cache.get(&fingerprint) {
            return Some(cached);
        }
        let (compressed, _permit) = if body.len() <= GZIP_INLINE_BYTES_MAX {
            (encode(body), None)
        } else {
            let account = recipient()?;
            let body = account.pin_response(body.clone()).ok()?;
            // The minimum covers the state of the encoder, and bounds the number of threads.
            let least =
                account.controller().queue(Queue::Compression).weight_max() / GZIP_AT_ONCE_MAX;
            let permit = account.acquire(Queue::Compression, body.len().max(least)).await;
            // A change wakes all watchers at once, so another one may have done the work by now.
            if let Some(cached) = self.cache.get(&fingerprint) {
                return Some(cached);
            }
            tokio::task::spawn_blocking(move || (encode(&body), Some(permit))).await.ok()?
        };
        compressed.inspect(|compressed| self.cache.insert(fingerprint, compressed.clone()))
    }

    /// Returns the last AES-GCM tag (NIST SP 800-38D) of a body's chunks. Each tag covers the one
    /// before it.
    ///
    /// A collision would reveal the response of another caller, and SHA-256 takes about as long as
    /// the compression. The tag is a fast universal hash: nobody can construct a collision without
    /// the key. Its fixed nonce is safe only because no output leaves this module.
    fn fingerprint(&self, body: &[u8]) -> Option<Fingerprint> {
        // ring hashes associated data one block at a time, which is slower than encrypting a copy.
        let mut copy = Vec::new();
        body.chunks(CHUNK_BYTES).try_fold(Fingerprint::default(), |previous, chunk| {
            chunk.clone_into(&mut copy);
            let nonce = Nonce::assume_unique_for_key([0; 12]);
            let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(previous), &mut copy);
            tag.ok()?.as_ref().try_into().ok()
        })
    }
}

fn encode(body: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), Compression::fast());
    encoder.write_all(body).ok()?;
    encoder.finish().ok().map(|bytes| bytes.into_boxed_slice().into())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn acceptance_follows_the_header() {
        for (value, accepted) in
            [("gzip", true), ("deflate, GZIP;q=0.5", true), ("gzip;q=0", false), ("br", false)]
        {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT_ENCODING, value.parse().expect("a header value"));
            assert_eq!(is_accepted(&headers), accepted, "{value}");
        }
        assert!(!is_accepted(&HeaderMap::new()));
    }

    async fn compress(compressor: &Compressor, body: &[u8]) -> Option<Bytes> {
        let account = budget::AdmissionController::for_tests().account(budget::Flow::default());
        compressor.compress(&Bytes::copy_from_slice(body), &|| Some(account.clone())).await
    }

    #[tokio::test]
    async fn similar_bodies_come_back_whole() {
        let compressor = Compressor::default();
        for len in [GZIP_BYTES_MIN, GZIP_INLINE_BYTES_MAX, GZIP_INLINE_BYTES_MAX * 3] {
            for changed in [0, len / 2, len - 1] {
                let mut body = vec![b'a'; len];
                body[changed] = b'b';
                let packed = compress(&compressor, &body).await.expect("large enough");
                assert!(packed.len() < body.len() / 4);
                let mut unpacked = Vec::new();
                flate2::read::GzDecoder::new(&packed[..])
                    .read_to_end(&mut unpacked)
                    .expect("valid gzip");
                assert_eq!(unpacked, body);
            }
        }
        assert_eq!(compress(&compressor, b"small").await, None);
    }

    #[tokio::test]
    async fn a_repeated_body_is_compressed_once() {
        let compressor = Compressor::default();
        for body in [vec![b'a'; GZIP_BYTES_MIN], vec![b'a'; GZIP_INLINE_BYTES_MAX * 3]] {
            let first = compress(&compressor, &body).await.expect("large enough");
            let second = compress(&compressor, &body).await.expect("large enough");
            assert_eq!(first.as_ptr(), second.as_ptr());
        }
    }
}
