//! ACL resolution for the agent's own endpoints. A server uses its own state. A client asks a
//! server and caches the result.
//!
//! A down policy can use a cached result of any age. So a client watches each cached token, and
//! resolves it again when it changes. Until that succeeds, the old result grants nothing.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ::acl::Default as Policy;
use bounded_cache::BoundedCache;
use budget::{Account, Backoff, Flow, Principal, SizeLimits, Source};
use config::DownPolicy;
use futures::future::BoxFuture;
use model::{NodeName, Timestamp, Token};
use server::acl::query::CallerPermissions;
use server::acl::{Caller, CompiledRules, denied, not_found};
use server::request::{ErrorKind, ReadMeta, RequestError};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::Backend;
use crate::authentication::{self, principal};
use crate::token_watch::TokenWatch;
use crate::tokens::{Tokens, now};

/// Maximum number of tokens that a client agent caches.
const TOKENS_MAX: usize = 4096;
/// Age from which cached permissions are checked again if they do not suffice.
const RECHECK_AGE: Duration = Duration::from_millis(200);

/// Backoff after a token that has changed could not be resolved.
const RETRY: Backoff =
    Backoff::new(Duration::from_millis(500), Duration::from_secs(30)).with_jitter(0.5..1.0);

/// Time for which the admission of a request waits for the servers to verify its token.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// Settings of the ACL resolution.
#[derive(Clone, Copy, Debug)]
pub struct ResolverSettings {
    /// True if ACLs are enabled.
    pub enabled: bool,
    /// Policy for requests that no rule matches.
    pub default: Policy,
    /// Policy while no server is reachable.
    pub down_policy: DownPolicy,
    /// Lifetime of cached results.
    pub ttl: Duration,
}

impl From<&config::Acl> for ResolverSettings {
    fn from(acl: &config::Acl) -> Self {
        Self {
            enabled: acl.enabled,
            default: if acl.default_allow { Policy::Allow } else { Policy::Deny },
            down_policy: acl.down_policy,
            ttl: acl.token_ttl,
        }
    }
}

#[derive(Clone)]
struct CachedPermissions {
    fetched_at: Instant,
    permissions: Result<ParsedPermissions, RequestError>,
    /// The token had other permissions before, so it may have lost some.
    had_others: bool,
    /// `None` for an unknown token.
    follower: Option<Arc<Follower>>,
}

/// Watch of a cached token, with the task that resolves it again.
struct Follower {
    watch: TokenWatch,
    _task: AbortOnDropHandle<()>,
}

impl CachedPermissions {
    /// Returns whether a server has reported a change of the token since.
    fn is_outdated(&self) -> bool {
        self.follower.as_ref().is_some_and(|it| it.watch.has_changed())
    }

    /// Returns its weight in the cache, in which one token of any size fits.
    fn weight(&self) -> usize {
        let caller = self.permissions.as_ref().ok().and_then(|it| it.caller.as_ref().ok());
        let max = SizeLimits::get().permissions_bytes_max;
        caller.map_or(0, Caller::bytes).clamp(max / TOKENS_MAX, max / 4 * 3)
    }
}

/// Permissions whose rules are parsed once, and not for each request.
#[derive(Clone)]
struct ParsedPermissions {
    caller: Result<Caller, RequestError>,
    expires: Option<Timestamp>,
}

impl ParsedPermissions {
    /// Parses permissions. The default policy is `deny` if it is for the agent or for the server.
    fn new(meta: &ReadMeta, permissions: &CallerPermissions, resolver: &Inner) -> Self {
        if permissions.everything {
            return Self { caller: Ok(Caller::everything()), expires: None };
        }
        let server_allows = meta.defaults.is_none_or(|it| it.acls_allow);
        let default = if server_allows { resolver.settings.default } else { Policy::Deny };
        let compiled = &resolver.compiled[usize::from(default == Policy::Allow)];
        let caller =
            Caller::with_shared_rules(compiled, &permissions.rules, &permissions.accessor, default);
        let caller = caller.map(|it| it.with_token_name(&permissions.name));
        Self { caller, expires: permissions.expires }
    }

    fn into_caller(self) -> Result<Caller, RequestError> {
        if self.expires.is_some_and(|time| time <= now()) { Err(not_found()) } else { self.caller }
    }
}

/// ACL resolver of an agent. Clones share the same state.
#[derive(Clone)]
pub struct AclResolver(Arc<Inner>);

struct Inner {
    settings: ResolverSettings,
    node: NodeName,
    tokens: Arc<Tokens>,
    backend: Backend,
    cache: BoundedCache<Token, CachedPermissions>,
    /// Rules with the default `deny`, and those with `allow`.
    compiled: [CompiledRules; 2],
}

impl AclResolver {
    /// Creates a resolver for the agent on the given node.
    #[must_use]
    pub fn new(
        settings: ResolverSettings,
        node: NodeName,
        tokens: Arc<Tokens>,
        backend: Backend,
    ) -> Self {
        Self(Arc::new(Inner {
            settings,
            node,
            tokens,
            backend,
            cache: BoundedCache::weighted(
                SizeLimits::get().permissions_bytes_max,
                CachedPermissions::weight,
            ),
            compiled: std::array::from_fn(|_| {
                CompiledRules::for_cache(SizeLimits::get().permissions_bytes_max)
            }),
        }))
    }

    /// Creates a resolver for an agent without ACLs, which allows everything.
    #[must_use]
    pub fn off(backend: Backend) -> Self {
        let default = Policy::Allow;
        let down_policy = DownPolicy::Allow;
        let settings =
            ResolverSettings { enabled: false, default, down_policy, ttl: Duration::ZERO };
        Self::new(settings, NodeName::default(), Arc::default(), backend)
    }

    /// Returns the settings of the ACL resolution.
    #[must_use]
    pub fn settings(&self) -> &ResolverSettings {
        &self.0.settings
    }

    /// Returns whether ACLs are enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.0.settings.enabled
    }

    /// Returns the tokens of this agent.
    #[must_use]
    pub fn tokens(&self) -> &Tokens {
        &self.0.tokens
    }

    /// Returns the name of this agent's node.
    #[must_use]
    pub fn node(&self) -> &NodeName {
        &self.0.node
    }

    /// Returns the permissions of a token.
    ///
    /// # Errors
    /// Returns `ACL not found` if the token does not exist, and `Permission denied` if no server is
    /// reachable and the down policy denies access, and the error of a limit that keeps it from
    /// asking.
    pub async fn caller(&self, token: &Token) -> Result<Caller, RequestError> {
        let inner = &self.0;
        if !inner.settings.enabled {
            return Ok(Caller::everything());
        }
        if inner.tokens.is_recovery(token) {
            let rules = vec![::acl::agent_recovery_rules(&inner.node)];
            let permissions = CallerPermissions { rules, ..CallerPermissions::default() };
            return ParsedPermissions::new(&ReadMeta::default(), &permissions, inner).into_caller();
        }
        if let Some(caller) = inner.backend.caller(token) {
            return Ok(caller);
        }
        match inner.cache.get(token).filter(|cached| !cached.is_outdated()) {
            Some(cached) if cached.fetched_at.elapsed() < inner.settings.ttl => {
                cached.permissions?.into_caller()
            }
            // An entry that was not used for long must not serve one more request.
            Some(cached)
                if inner.settings.down_policy == DownPolicy::AsyncCache
                    && cached.fetched_at.elapsed() < inner.settings.ttl * 2 =>
            {
                let this = self.clone();
                let token = token.clone();
                tokio::spawn(async move { this.fetch(&token).await });
                cached.permissions?.into_caller()
            }
            // Waiting for the retries would have the same result.
            Some(cached)
                if matches!(
                    inner.settings.down_policy,
                    DownPolicy::ExtendCache | DownPolicy::AsyncCache
                ) && inner.backend.0.is_offline() =>
            {
                cached.permissions?.into_caller()
            }
            _ => match self.fetch(token).await {
                Ok(permissions) => permissions.into_caller(),
                // Any caller can exhaust a limit while the servers work.
                Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::Busy) => {
                    Err(error)
                }
                Err(error) => self.apply_down_policy(inner.cache.get(token), &error),
            },
        }
    }

    /// Returns the permissions of a token in another datacenter. They are not cached.
    pub(crate) async fn caller_in(
        &self,
        datacenter: &str,
        token: &Token,
    ) -> Result<Caller, RequestError> {
        let asked = self.0.backend.send(datacenter, token.clone(), authentication::request());
        let (meta, permissions) = asked.await?;
        ParsedPermissions::new(&meta, &permissions, &self.0).into_caller()
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.0.backend
    }

    /// Returns the account of a caller, without asking a server. It grants no access.
    #[must_use]
    pub fn account(&self, token: &Token, source: Source) -> Account {
        let principal = self.known_principal(token).unwrap_or_default();
        self.0.backend.admission().account(Flow { principal, source })
    }

    /// Asks the servers about a token that this agent has not seen, so that [`Self::account`] knows
    /// it.
    pub async fn identify(&self, token: &Token) {
        if self.known_principal(token).is_none() && !self.0.backend.0.is_offline() {
            // After a failure, the caller stays unverified.
            drop(tokio::time::timeout(IDENTIFY_TIMEOUT, self.fetch(token)).await);
        }
    }

    fn known_principal(&self, token: &Token) -> Option<Principal> {
        if !self.0.settings.enabled {
            return Some(Principal::Anonymous);
        }
        if self.0.tokens.is_recovery(token) {
            return Some(Principal::Internal("agent recovery token"));
        }
        if let Some(caller) = self.0.backend.caller(token) {
            return Some(principal(&caller));
        }
        let caller = self.0.cache.get(token)?.permissions.and_then(ParsedPermissions::into_caller);
        Some(caller.as_ref().map(principal).unwrap_or_default())
    }

    /// Returns the permissions of a token after cached ones did not suffice: they may have been
    /// extended since. Without a server, the cached ones still apply.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::caller`].
    pub async fn recheck(&self, token: &Token) -> Result<Caller, RequestError> {
        if self.0.cache.get(token).is_some_and(|cached| cached.fetched_at.elapsed() >= RECHECK_AGE)
        {
            drop(self.fetch(token).await);
        }
        self.caller(token).await
    }

    /// Resolves a token by the down policy because no server is reachable.
    fn apply_down_policy(
        &self,
        cached: Option<CachedPermissions>,
        error: &RequestError,
    ) -> Result<Caller, RequestError> {
        tracing::warn!(
            target: "agent::acl", %error, peer = "servers", policy = ?self.0.settings.down_policy,
            "failed to resolve a token because no server is reachable; applying the down policy"
        );
        match (self.0.settings.down_policy, cached) {
            (_, Some(cached)) if cached.is_outdated() => Err(unverified(error)),
            (DownPolicy::Allow, Some(cached)) if cached.had_others => {
                cached.permissions?.into_caller()
            }
            (DownPolicy::Allow, _) => Ok(Caller::everything()),
            (DownPolicy::ExtendCache | DownPolicy::AsyncCache, Some(cached)) => {
                cached.permissions?.into_caller()
            }
            (DownPolicy::Deny, _) | (DownPolicy::ExtendCache | DownPolicy::AsyncCache, None) => {
                Err(unverified(error))
            }
        }
    }

    async fn fetch(&self, token: &Token) -> Result<ParsedPermissions, RequestError> {
        let entry = self.resolve(token).await?;
        let permissions = entry.permissions.clone();
        self.store(token, entry);
        permissions
    }

    /// Asks a server about a token. Only fails if that gives no result.
    async fn resolve(&self, token: &Token) -> Result<CachedPermissions, RequestError> {
        // The age counts from the request, so that a late response does not outlive a revocation
        // for longer.
        let fetched_at = Instant::now();
        let (permissions, hash) =
            match self.0.backend.send("", token.clone(), authentication::request()).await {
                Ok((meta, found)) => match ParsedPermissions::new(&meta, &found, &self.0) {
                    ParsedPermissions { caller: Err(error), .. }
                        if error.kind == ErrorKind::Busy =>
                    {
                        return Err(error);
                    }
                    parsed => (Ok(parsed), meta.permissions),
                },
                Err(error) if error.kind == ErrorKind::Denied => (Err(not_found()), None),
                Err(error) => return Err(error),
            };
        let watch = hash.and_then(|hash| self.0.backend.0.watch_token("", token, hash));
        let follower = watch.map(|watch| {
            let task = tokio::spawn(follow(Arc::downgrade(&self.0), token.clone(), watch.clone()));
            Arc::new(Follower { watch, _task: AbortOnDropHandle::new(task) })
        });
        Ok(CachedPermissions { fetched_at, permissions, had_others: false, follower })
    }

    fn store(&self, token: &Token, mut entry: CachedPermissions) {
        if let Some(old) = self.0.cache.get(token) {
            if old.fetched_at > entry.fetched_at {
                return;
            }
            entry.had_others = old.had_others || old.is_outdated();
        }
        self.0.cache.insert(token.clone(), entry);
    }
}

fn unverified(cause: &RequestError) -> RequestError {
    let message =
        format!("{}: this agent cannot verify the token with a server: {cause}", denied());
    RequestError::new(ErrorKind::Denied, message)
}

/// Replaces the cached permissions of a token once they change, so that the token keeps its
/// remaining access in an outage.
fn follow(resolver: Weak<Inner>, token: Token, mut watch: TokenWatch) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        watch.changed().await;
        let mut backoff = RETRY;
        while let Some(resolver) = resolver.upgrade().map(AclResolver) {
            match Box::pin(resolver.resolve(&token)).await {
                Ok(entry) if entry.permissions.is_ok() => return resolver.store(&token, entry),
                // With the outdated entry, the next request asks again. The token may be back then.
                Ok(_) => return,
                Err(_) => {
                    let outage = resolver.0.backend.outage();
                    drop(resolver);
                    outage.pause(backoff.advance()).await;
                }
            }
        }
    })
}
