//! Cache of tokens from the primary datacenter, for datacenters without token replication.

use std::sync::Arc;

use bounded_cache::BoundedCache;
use model::{AclToken, Timestamp, Token};

/// Maximum number of cached tokens.
const TOKENS_MAX: usize = 10_000;

#[derive(Clone, Debug)]
struct RemoteToken {
    /// `None` if the token does not exist.
    token: Option<Arc<AclToken>>,
    until: Timestamp,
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

    pub(super) fn insert(&self, secret: Token, token: Option<Arc<AclToken>>, until: Timestamp) {
        self.0.insert(secret, RemoteToken { token, until });
    }
}
