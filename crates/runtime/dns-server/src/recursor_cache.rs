//! Cache of recursor responses, limited by their TTLs. Concurrent identical requests share one
//! upstream request.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bounded_cache::BoundedCache;
use dns::Transport;
use hickory_proto::op::{Header, Query};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::limits::{RECURSOR_BYTES_MAX, RECURSOR_RESPONSES_MAX, RECURSOR_TTL_MAX};

/// Size of the type and the class, which stand between the name and the TTL of a record (RFC 1035,
/// section 4.1.3).
const TYPE_AND_CLASS_BYTES: usize = 4;

/// Cached response.
struct CachedResponse {
    packet: Vec<u8>,
    received: Instant,
    ttls: Ttls,
}

/// Cache key: the request without its ID, and whether it uses TCP.
type Key = (Vec<u8>, bool);
/// Response that concurrent requests wait for; `None` if no recursor responded.
type Slot = Arc<OnceCell<Option<CachedResponse>>>;

/// Cache of recursor responses.
pub(super) struct RecursorCache(BoundedCache<Key, Slot>);

impl Default for RecursorCache {
    fn default() -> Self {
        Self(BoundedCache::new(RECURSOR_RESPONSES_MAX))
    }
}

impl std::fmt::Debug for RecursorCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecursorCache").finish_non_exhaustive()
    }
}

impl RecursorCache {
    /// Returns the cached response with reduced TTLs, if there is one.
    pub(super) fn known(
        &self,
        request: &[u8],
        transport: Transport,
        now: Instant,
    ) -> Option<Vec<u8>> {
        let slot = self.0.get(&key(request, transport)?)?;
        slot.get()?.as_ref().filter(|found| found.is_fresh(now))?.response_to(request, now)
    }

    /// Returns the cached response with reduced TTLs, or calls `fetch` and caches its result.
    pub(super) async fn answer<F: Future<Output = Option<Vec<u8>>>>(
        &self,
        request: &[u8],
        transport: Transport,
        now: Instant,
        fetch: impl FnOnce() -> F,
    ) -> Option<Vec<u8>> {
        let key = key(request, transport)?;
        let is_expired = |slot: &Slot| {
            slot.get()
                .is_some_and(|found| found.as_ref().is_none_or(|answer| !answer.is_fresh(now)))
        };
        self.0.remove_if(&key, is_expired);
        let slot = self.0.get_or_insert_with(&key, Slot::default);
        let found = slot
            .get_or_init(async || {
                let packet = fetch().await?;
                Some(CachedResponse {
                    ttls: Ttls::read(&packet).unwrap_or_default(),
                    packet,
                    received: now,
                })
            })
            .await;
        if is_expired(&slot) {
            self.0.remove_if(&key, is_expired);
        }
        found.as_ref()?.response_to(request, now)
    }
}

fn key(request: &[u8], transport: Transport) -> Option<Key> {
    Some((request.get(2..)?.to_vec(), transport == Transport::Tcp))
}

impl CachedResponse {
    fn is_fresh(&self, now: Instant) -> bool {
        self.age(now) < self.ttls.lifetime
    }

    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.received)
    }

    /// Returns the packet with the ID of a request and the remaining TTLs. The bytes are changed in
    /// place, because another encoding could exceed the size that the client accepts.
    fn response_to(&self, request: &[u8], now: Instant) -> Option<Vec<u8>> {
        let mut packet = self.packet.clone();
        packet.get_mut(..2)?.copy_from_slice(request.get(..2)?);
        let age = u32::try_from(self.age(now).as_secs()).unwrap_or(u32::MAX);
        for &(offset, ttl) in &self.ttls.fields {
            *packet.get_mut(offset..)?.first_chunk_mut()? = ttl.saturating_sub(age).to_be_bytes();
        }
        Some(packet)
    }
}

/// TTLs of a response.
#[derive(Default)]
struct Ttls {
    /// Offset in the packet and value in seconds of each TTL.
    fields: Vec<(usize, u32)>,
    /// Time for which the response may be cached: the lowest TTL, and without answers at most the
    /// negative TTL of the SOA record (RFC 2308).
    lifetime: Duration,
}

impl Ttls {
    /// Reads the TTLs. Returns `None` if the response must not be cached.
    fn read(packet: &[u8]) -> Option<Self> {
        let mut decoder = BinDecoder::new(packet);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        if packet.len() > RECURSOR_BYTES_MAX || metadata.truncation {
            return None;
        }
        for _ in 0..counts.queries {
            Query::read(&mut decoder).ok()?;
        }
        let mut fields = Vec::new();
        let mut negative = None;
        for _ in (0..counts.answers).chain(0..counts.authorities).chain(0..counts.additionals) {
            let mut after_name = decoder.clone(decoder.index().try_into().ok()?);
            Name::read(&mut after_name).ok()?;
            let record = Record::read(&mut decoder).ok()?;
            // The OPT record stores flags in this field.
            if record.record_type() != RecordType::OPT {
                fields.push((after_name.index() + TYPE_AND_CLASS_BYTES, record.ttl));
            }
            if let RData::SOA(soa) = record.data {
                negative.get_or_insert(soa.minimum);
            }
        }
        let lowest = fields.iter().map(|(_, ttl)| *ttl).min()?;
        let seconds = if counts.answers > 0 { lowest } else { lowest.min(negative?) };
        Some(Self { fields, lifetime: Duration::from_secs(seconds.into()).min(RECURSOR_TTL_MAX) })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use hickory_proto::op::{Message, MessageType, OpCode};
    use hickory_proto::rr::rdata::{A, SOA};

    use super::*;

    fn lifetime(packet: &[u8]) -> Option<u64> {
        Ttls::read(packet).map(|ttls| ttls.lifetime.as_secs())
    }

    fn message(id: u16, records: &[u32], soa: Option<(u32, u32)>) -> Vec<u8> {
        let name = Name::from_ascii("example.org.").expect("a name");
        let mut message = Message::new(id, MessageType::Response, OpCode::Query);
        message.add_query(Query::query(name.clone(), RecordType::A));
        for ttl in records {
            message.add_answer(Record::from_rdata(
                name.clone(),
                *ttl,
                RData::A(A(Ipv4Addr::LOCALHOST)),
            ));
        }
        if let Some((ttl, negative)) = soa {
            let soa = SOA::new(name.clone(), name.clone(), 1, 2, 3, 4, negative);
            message.add_authority(Record::from_rdata(name, ttl, RData::SOA(soa)));
        }
        message.to_vec().expect("a message")
    }

    #[test]
    fn responses_are_cached_for_the_lowest_ttl_of_their_records() {
        assert_eq!(lifetime(&message(1, &[30, 20], None)), Some(20));
        assert_eq!(lifetime(&message(1, &[], Some((60, 5)))), Some(5));
        assert_eq!(lifetime(&message(1, &[], None)), None);
        proptest::proptest!(|(bytes: Vec<u8>)| { let _ = lifetime(&bytes); });
        let whole = message(1, &[30, 20], Some((60, 5)));
        proptest::proptest!(|(at in 0..whole.len(), byte: u8)| {
            let mut bytes = whole.clone();
            bytes[at] = byte;
            let _ = lifetime(&bytes);
        });
    }

    #[tokio::test]
    async fn concurrent_requests_share_one_response_until_it_expires() {
        let cache = RecursorCache::default();
        let asked = AtomicUsize::new(0);
        let started = Instant::now();
        let send_request = |id: u16, seconds: u64| {
            let request = message(id, &[], None);
            let cache = &cache;
            let asked = &asked;
            async move {
                let now = started + Duration::from_secs(seconds);
                cache
                    .answer(&request, Transport::Udp, now, async || {
                        tokio::task::yield_now().await;
                        asked.fetch_add(1, Ordering::Relaxed);
                        Some(message(0, &[20], None))
                    })
                    .await
                    .expect("an answer")
            }
        };
        let answers = futures::future::join_all((1..=50).map(|id| send_request(id, 0))).await;
        assert_eq!(asked.load(Ordering::Relaxed), 1);
        assert_eq!(answers[7][..2], [0, 8]);
        let later = Message::from_vec(&send_request(99, 15).await).expect("a message");
        assert_eq!((asked.load(Ordering::Relaxed), later.answers[0].ttl), (1, 5));
        send_request(100, 21).await;
        assert_eq!(asked.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn a_flood_of_names_does_not_exceed_the_cache_limit() {
        let cache = RecursorCache::default();
        let now = Instant::now();
        for number in 0..RECURSOR_RESPONSES_MAX as u32 * 2 {
            let request = [&[0, 1][..], &number.to_be_bytes()].concat();
            let answer = cache
                .answer(&request, Transport::Udp, now, async || Some(message(0, &[3600], None)))
                .await;
            assert!(answer.is_some());
        }
        assert_eq!(cache.0.weight(), RECURSOR_RESPONSES_MAX);
    }
}
