//! Memory for the requests and responses of all callers, as parts of the memory of the process.
//!
//! Each stage of a request has its own pool, so that a request never waits for memory that it holds.
//! The budgets for which nobody waits also share a ceiling.

use std::hash::Hash;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use crate::ceiling::Ceiling;
use crate::limits::{
    ALIASES_PART, CACHE_BYTES_MAX, CACHE_PART, CALL_BYTES_MIN, CALL_PART, CONNECTIONS_PART,
    DECODED_FREE_BYTES, FREE_STEPS, FURTHER_QUERIES_PART, GRPC_NEWCOMERS, HEADS_PART,
    MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN, MEMORY_PER_GRPC_NEWCOMER, MESSAGE_FREE_BYTES,
    PERMISSIONS_BYTES_MAX, PERMISSIONS_PART, PROXY_BYTES_MAX, PROXY_INPUTS_PART, PROXY_PART,
    QUEUED_STEPS, REPLIES_PART, REQUEST_OVERHEAD_BYTES, REQUESTS_PART, RESPONSES_PART,
    RUNNING_PART, UNVERIFIED_PART, WAITING_PART, WORKING_PART,
};
use crate::memory::MemoryBudget;
use crate::newcomers::NewcomerLimits;
use crate::pool::{Exhausted, Pool, Share};
use crate::responses::Responses;

static TRANSIT: OnceLock<Transit> = OnceLock::new();

/// Budgets of this process.
pub struct Transit {
    /// Buffers that each open HTTP connection has.
    pub connections: Arc<MemoryBudget>,
    /// Limits of the unauthenticated connections to a gRPC port.
    pub grpc_newcomers: NewcomerLimits,
    /// Buffers for large heads of HTTP requests, whose caller is not known yet.
    pub heads: Arc<MemoryBudget>,
    /// HTTP requests, and parts of them, that count for their address instead of a token.
    pub unverified: Arc<MemoryBudget>,
    /// Bodies and frames of requests. Nobody waits for this pool, because unread data would hold up
    /// the other requests of its connection.
    pub received: Pool,
    /// Large decoded requests and their copies.
    decoded: Pool,
    /// Small decoded requests. Nobody waits for this pool, because that would need as much memory.
    pub running: Pool,
    /// Large decoded blocking queries. They last for minutes, so nobody waits for this pool.
    blocking: Pool,
    /// Small blocking queries, and open streams.
    pub waiting: Pool,
    /// Queries of proxies for destinations with very many targets, which must not fill the former.
    pub further_queries: Pool,
    /// Decoded messages of peers; during a migration, the responses of Consul while they are read.
    pub imported: Pool,
    /// Commands and their results, until they are applied.
    pub proposed: Pool,
    /// Work of those commands, in steps instead of bytes. Each delays all later ones.
    pub queued_steps: Pool,
    /// Records of DNS responses that wait for the addresses of aliases. Nobody waits for this pool.
    pub aliases: Pool,
    /// Rows that change streams have not sent yet.
    pub streamed: Pool,
    /// Replies of servers, while they are decoded and used.
    pub replies: Pool,
    /// Maximum size of such a reply as it arrives, in bytes. No larger one could be passed on.
    pub reply_bytes_max: usize,
    /// Maximum memory for a decoded reply on a server, in bytes.
    pub decoded_reply_bytes_max: usize,
    /// Memory for cached responses, in bytes.
    pub cache_bytes_max: usize,
    /// Memory for the cached permissions of tokens, in bytes.
    pub permissions_bytes_max: usize,
    /// Encoded responses that are not sent yet.
    pub responses: Responses,
    /// Maximum size of an RPC request of a client or a message of a peer, in bytes.
    pub call_bytes_max: usize,
    /// Memory for computing the configuration of a proxy, in bytes.
    pub proxy_bytes_max: usize,
    /// Memory for the documents from which those of all proxies are computed, in bytes.
    pub proxy_inputs_bytes_max: usize,
    /// Part of [`Self::waiting`] that the queries of one proxy can take, in bytes. A quarter of its
    /// token's half remains for its responses.
    pub proxy_queries_bytes_max: usize,
    /// Memory for the old state and all copies of the new one during a restore, in bytes.
    pub restore_bytes_max: u64,
    ceiling: Arc<Ceiling>,
}

impl Transit {
    /// Sets the memory of the process, in bytes. This has no effect after the first use of a budget.
    pub fn set_memory(bytes: u64) {
        TRANSIT.get_or_init(|| Self::new(bytes));
    }

    /// Returns the budgets of this process.
    #[must_use]
    pub fn get() -> &'static Self {
        TRANSIT.get_or_init(|| Self::new(MEMORY_BYTES_DEFAULT))
    }

    /// Lets the budgets shrink as the state of a server grows. `size` returns its memory in bytes,
    /// and must be fast. Only the first call has an effect.
    pub fn count_state(&self, size: impl Fn() -> usize + Send + Sync + 'static) {
        self.ceiling.state_size.get_or_init(|| Box::new(size));
    }

    /// Keeps a part of the common ceiling for callers with tokens. Without ACLs, it would stay unused.
    pub fn reserve_for_tokens(&self) {
        self.ceiling.reserves_for_tokens.store(true, Ordering::Relaxed);
    }

    /// Takes the memory for a decoded request of any size that does not block.
    ///
    /// # Errors
    /// Returns an error if its pool has no room; a large request waits for it first.
    pub async fn admit<K: Hash>(
        &self,
        bytes: usize,
        caller: impl FnOnce() -> Option<K>,
    ) -> Result<Share<'_>, Exhausted> {
        match bytes {
            0..=DECODED_FREE_BYTES => self.running.try_take(bytes + REQUEST_OVERHEAD_BYTES, caller),
            _ => self.decoded.take(bytes, caller).await,
        }
    }

    /// Takes the memory for a decoded blocking query or stream of any size.
    ///
    /// # Errors
    /// Returns an error if its pool has no room.
    pub fn admit_blocking<K: Hash>(
        &self,
        bytes: usize,
        caller: impl FnOnce() -> Option<K>,
    ) -> Result<Share<'_>, Exhausted> {
        match bytes {
            0..=DECODED_FREE_BYTES => self.waiting.try_take(bytes + REQUEST_OVERHEAD_BYTES, caller),
            _ => self.blocking.try_take(bytes, caller),
        }
    }

    /// Takes the memory for the unsent reply to a large request; `None` for a small one, whose own
    /// share stays with its reply. Others wait for the share of a large one, which a client must not
    /// keep by not reading.
    ///
    /// # Errors
    /// Returns an error if its pool has no room.
    pub fn admit_reply<K: Hash>(
        &self,
        bytes: usize,
        caller: impl FnOnce() -> Option<K>,
    ) -> Result<Option<Share<'_>>, Exhausted> {
        let is_large = bytes > DECODED_FREE_BYTES;
        is_large.then(|| self.running.try_take(REQUEST_OVERHEAD_BYTES, caller)).transpose()
    }

    pub(crate) fn new(memory: u64) -> Self {
        let memory = usize::try_from(memory.max(MEMORY_BYTES_MIN)).unwrap_or(usize::MAX);
        let pool = || Pool::new(memory / REQUESTS_PART, DECODED_FREE_BYTES);
        let ceiling = Ceiling::new(memory - memory / WORKING_PART);
        let by_address =
            |part: usize| MemoryBudget::below(&ceiling, memory / part / 2, memory / part);
        let with_reserves = |part: usize| Pool::with_reserves(memory / part).below(&ceiling);
        Self {
            connections: MemoryBudget::below(&ceiling, usize::MAX, memory / CONNECTIONS_PART),
            grpc_newcomers: NewcomerLimits {
                total: GRPC_NEWCOMERS.total.min(memory / MEMORY_PER_GRPC_NEWCOMER),
                ..GRPC_NEWCOMERS
            },
            heads: by_address(HEADS_PART),
            unverified: by_address(UNVERIFIED_PART),
            received: Pool::new(2 * (memory / REQUESTS_PART), MESSAGE_FREE_BYTES).below(&ceiling),
            decoded: pool(),
            running: with_reserves(RUNNING_PART),
            blocking: pool().below(&ceiling),
            waiting: with_reserves(WAITING_PART),
            further_queries: with_reserves(FURTHER_QUERIES_PART),
            imported: pool(),
            proposed: Pool::new(memory / REQUESTS_PART, MESSAGE_FREE_BYTES),
            queued_steps: Pool::new(QUEUED_STEPS, FREE_STEPS),
            aliases: with_reserves(ALIASES_PART).for_addresses(),
            streamed: pool(),
            replies: Pool::new(memory / REPLIES_PART, DECODED_FREE_BYTES),
            reply_bytes_max: memory / RESPONSES_PART,
            decoded_reply_bytes_max: memory / REPLIES_PART,
            cache_bytes_max: (memory / CACHE_PART).min(CACHE_BYTES_MAX),
            permissions_bytes_max: (memory / PERMISSIONS_PART).min(PERMISSIONS_BYTES_MAX),
            responses: Responses::new(memory / RESPONSES_PART, Arc::clone(&ceiling)),
            call_bytes_max: (memory / CALL_PART).max(CALL_BYTES_MIN),
            proxy_bytes_max: (memory / PROXY_PART).min(PROXY_BYTES_MAX),
            proxy_inputs_bytes_max: memory / PROXY_INPUTS_PART,
            proxy_queries_bytes_max: memory / WAITING_PART / 2 / 4 * 3,
            restore_bytes_max: (memory - memory / RESPONSES_PART) as u64,
            ceiling,
        }
    }
}
