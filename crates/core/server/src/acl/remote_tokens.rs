//! Cache of tokens from the primary datacenter, for datacenters without token replication.

use std::sync::{Arc, OnceLock};

use bounded_cache::BoundedCache;
use model::{AclToken, Timestamp, Token};

/// Maximum number of cached tokens.
const TOKENS_MAX: usize = 10_000;

#[derive(Clone, Debug)]
struct RemoteToken {
    /// `None` if the token does not exist.
    token: Option<Arc<AclToken>>,
    until: Timestamp,
    /// See [`RemoteTokenCache::index`]. It is unset from a change until the next use of the token.
    index: Arc<OnceLock<u64>>,
}

/// Cache of tokens that were resolved in the primary datacenter.
pub(super) struct RemoteTokenCache(BoundedCache<Token, RemoteToken>);

impl Default for RemoteTokenCache {
    fn default() -> Self {
        Self(BoundedCache::new(TOKENS_MAX))
    }
}

impl RemoteTokenCache {
    pub(super) fn token(&self, secret: &Token) -> Option<Arc<AclToken>> {
        self.0.get(secret)?.token
    }

    /// Returns whether the cached result for a token is still valid.
    pub(super) fn is_fresh(&self, secret: &Token, now: Timestamp) -> bool {
        self.0.get(secret).is_some_and(|cached| now < cached.until)
    }

    /// Returns the local index at which a change of a token was noticed; 0 if none was. The indexes
    /// in the token belong to the primary datacenter. `current` is the index of the local state.
    pub(super) fn index(&self, secret: &Token, current: u64) -> u64 {
        self.0.get(secret).map_or(0, |cached| *cached.index.get_or_init(|| current))
    }

    pub(super) fn insert(&self, secret: Token, token: Option<Arc<AclToken>>, until: Timestamp) {
        let index = match self.0.get(&secret) {
            None => Arc::new(0.into()),
            Some(cached) if cached.token == token => cached.index,
            Some(_) => Arc::default(),
        };
        self.0.insert(secret, RemoteToken { token, until, index });
    }
}
