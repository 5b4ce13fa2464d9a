//! Resolution of tokens to permissions.
//!
//! A cached result is valid as long as the view has the same token, policies and roles, so the
//! creation of other tokens does not affect it. Tokens with the same policies share an authorizer,
//! whose number separates the cached responses of different permissions.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use acl::{Authorizer, Level, Resource, Rules, Syntax};
use model::agentless::{SESSION_NODE, SESSION_NODE_PREFIX};
use model::{
    ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, AclLink, AclToken, MissingPermission, NodeIdentity,
    ServiceIdentity, TemplatedPolicy, Timestamp, Token,
};
use parking_lot::RwLock;
use state::{Source, Table, View};

use super::compiled::{Compiled, CompiledRules};
use super::remote_tokens::RemoteTokenCache;
use super::{not_bootstrapped, not_found, templates};
use crate::limits::{CALLER_BYTES_DEFAULT, CALLERS_MAX, TOKEN_RULES};
use crate::request::acl::{Defaults, ProxyPermission};
use crate::request::{ErrorKind, RequestError};

/// Tables that determine the permissions of a token, besides the token itself.
const RULE_TABLES: &[Table] = &[Table::AclPolicies, Table::AclRoles];

/// Settings of the ACL system.
#[derive(Clone, Debug)]
pub struct AclSettings {
    /// True if ACLs are enabled. If not, everything is allowed without a lookup.
    pub enabled: bool,
    /// Policy for requests that no rule matches.
    pub default: acl::Default,
    /// The server's `default_intention_policy`; `None` if `default` decides.
    pub intentions_allow: Option<bool>,
    /// True if listing keys requires the `list` level for the prefix.
    pub key_list_policy: bool,
    /// Datacenter of this server.
    pub datacenter: String,
    /// True if this is the primary datacenter, where the ACL system is bootstrapped.
    pub is_primary: bool,
}

impl AclSettings {
    /// Returns settings with ACLs disabled.
    #[must_use]
    pub fn off() -> Self {
        Self {
            enabled: false,
            default: acl::Default::Allow,
            intentions_allow: None,
            key_list_policy: false,
            datacenter: String::new(),
            is_primary: true,
        }
    }

    /// Returns the default policies.
    #[must_use]
    pub fn defaults(&self) -> Defaults {
        let acls_allow = !self.enabled || self.default == acl::Default::Allow;
        Defaults { acls_allow, intentions_allow: self.intentions_allow }
    }
}

/// Permissions of tokens with the same policies.
#[derive(Debug)]
struct Scope {
    number: u64,
    /// Digest of the policies. Unlike the number, it outlasts the removal from the cache.
    digest: Vec<u8>,
    rules: Arc<Compiled>,
    /// Policy names in the order of the authorizer's policies.
    policies: Vec<String>,
    key_list_policy: bool,
}

/// Permissions of the caller.
#[derive(Clone, Debug)]
pub struct Caller(Option<ResolvedToken>);

#[derive(Clone, Debug)]
struct ResolvedToken {
    scope: Arc<Scope>,
    /// `None` for internal requests of servers, and before the anonymous token exists.
    token: Option<Arc<AclToken>>,
    /// See [`Caller::permissions_index`].
    index: u64,
}

impl Caller {
    /// Returns a caller with full access, for disabled ACLs and internal requests of servers.
    #[must_use]
    pub fn everything() -> Self {
        Self(None)
    }

    /// Creates a caller with these policies, for agents that authorize requests themselves.
    /// `accessor` is the accessor ID of its token.
    ///
    /// # Errors
    /// Returns an error if a policy cannot be parsed.
    pub fn with_rules(
        texts: &[String],
        accessor: &str,
        default: acl::Default,
    ) -> Result<Self, RequestError> {
        Self::with_shared_rules(&CompiledRules::for_cache(0), texts, accessor, default)
    }

    /// Like [`Self::with_rules`], with one copy of equal rules. `default` must be the same in all
    /// calls with `shared`.
    ///
    /// # Errors
    /// Returns an error if a policy cannot be parsed, or if `shared` has no capacity.
    pub fn with_shared_rules(
        shared: &CompiledRules,
        texts: &[String],
        accessor: &str,
        default: acl::Default,
    ) -> Result<Self, RequestError> {
        let rules = shared.get_or_compile(texts, || {
            let parsed = texts.iter().map(|text| Rules::parse_stored(text, Syntax::Current));
            let parsed = parsed.collect::<Result<Vec<_>, _>>();
            let parsed = parsed.map_err(|error| RequestError::failed(error.to_string()))?;
            Ok(Compiled { authorizer: Authorizer::new(&parsed, default), texts: texts.to_vec() })
        })?;
        // Agents do not share cached results between callers.
        let digest = vec![0];
        let scope =
            Scope { number: u64::MAX, digest, rules, policies: Vec::new(), key_list_policy: false };
        let token = AclToken { accessor_id: accessor.to_owned(), ..AclToken::default() };
        let token = (!accessor.is_empty()).then(|| Arc::new(token));
        Ok(Self(Some(ResolvedToken { scope: Arc::new(scope), token, index: 0 })))
    }

    /// Returns whether the caller has full access without any rules: ACLs are disabled, or it is a
    /// server.
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the accessor ID of the caller's token; empty if it has none.
    #[must_use]
    pub fn accessor(&self) -> &str {
        self.token().map_or("", |token| &token.accessor_id)
    }

    /// Returns whether the caller has the token of a team or a pod.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        self.token().is_some_and(|token| model::teams::is_confined_token(&token.name))
    }

    /// Sets the name of the token of a caller that was created from rules.
    #[must_use]
    pub fn with_token_name(mut self, name: &str) -> Self {
        if let Some(token) = self.0.as_mut().and_then(|known| known.token.as_mut()) {
            name.clone_into(&mut Arc::make_mut(token).name);
        }
        self
    }

    /// Returns whether the caller has a permission.
    #[must_use]
    pub fn allows(&self, resource: Resource, name: impl AsRef<[u8]>, level: Level) -> bool {
        self.0
            .as_ref()
            .is_none_or(|known| known.scope.rules.authorizer.allows(resource, name, level))
    }

    /// Returns whether the default policy allows what no rule is about.
    #[must_use]
    pub fn allows_by_default(&self) -> bool {
        self.0.as_ref().is_none_or(|known| known.scope.rules.authorizer.allows_by_default())
    }

    /// Returns whether the caller has a level for all names with a prefix.
    #[must_use]
    pub fn allows_prefix(&self, resource: Resource, prefix: &[u8], level: Level) -> bool {
        self.0
            .as_ref()
            .is_none_or(|known| known.scope.rules.authorizer.allows_prefix(resource, prefix, level))
    }

    /// Returns whether the caller has a level for any name that starts with one of these prefixes.
    #[must_use]
    pub fn allows_some_below<'a>(
        &self,
        resource: Resource,
        prefixes: impl IntoIterator<Item = &'a [u8]>,
        level: Level,
    ) -> bool {
        (self.0.as_ref()).is_none_or(|known| {
            known.scope.rules.authorizer.allows_some_below(resource, prefixes, level)
        })
    }

    /// Returns the node for the caller's sessions that belong to no server. Permissions for
    /// sessions are granted by node, so a policy separates an application by naming another node
    /// than the common one.
    #[must_use]
    pub fn session_node(&self) -> &str {
        let restricted =
            self.0.as_ref().filter(|_| !self.allows(Resource::Session, SESSION_NODE, Level::Write));
        let own = restricted.and_then(|known| {
            let authorizer = &known.scope.rules.authorizer;
            authorizer.first_granted(Resource::Session, SESSION_NODE_PREFIX, Level::Write)
        });
        own.unwrap_or(SESSION_NODE)
    }

    /// Returns whether the caller has a level for all names.
    #[must_use]
    pub fn allows_all(&self, resource: Resource, level: Level) -> bool {
        self.0.as_ref().is_none_or(|known| known.scope.rules.authorizer.allows_all(resource, level))
    }

    /// Returns whether the caller has a level for at least one name.
    #[must_use]
    pub fn allows_some(&self, resource: Resource, level: Level) -> bool {
        self.0
            .as_ref()
            .is_none_or(|known| known.scope.rules.authorizer.allows_some(resource, level))
    }

    /// Returns whether the caller has a token, or can change something without one. Other callers
    /// get small budgets.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        let can_write = |resource| {
            self.allows(resource, "", Level::Write) || self.allows_some(resource, Level::Write)
        };
        self.token().is_some_and(|token| token.accessor_id != ANONYMOUS_ACCESSOR)
            || Resource::ALL.into_iter().any(can_write)
    }

    /// Returns whether the caller has the permissions of a token that replicates ACLs or settings.
    #[must_use]
    pub fn may_replicate(&self) -> bool {
        self.allows(Resource::Acl, "", Level::Write)
            || self.allows(Resource::Operator, "", Level::Write)
    }

    /// Returns whether listing keys requires the `list` level for the prefix.
    pub(crate) fn needs_key_list(&self) -> bool {
        self.0.as_ref().is_some_and(|known| known.scope.key_list_policy)
    }

    /// Checks a permission.
    ///
    /// # Errors
    /// Returns `Permission denied` with the missing permission.
    pub fn require(
        &self,
        resource: Resource,
        name: impl AsRef<[u8]>,
        level: Level,
    ) -> Result<(), RequestError> {
        let name = name.as_ref();
        if self.allows(resource, name, level) {
            Ok(())
        } else {
            Err(self.lacks(resource, name, level))
        }
    }

    /// Returns the error for a missing permission, with Consul's text.
    #[must_use]
    pub fn lacks(&self, resource: Resource, name: impl AsRef<[u8]>, level: Level) -> RequestError {
        let accessor = self.accessor();
        let word = if resource == Resource::Intention { "intention" } else { resource.as_str() };
        let permission = format!("{word}:{}", level.as_str());
        let missing = MissingPermission { accessor: accessor.to_owned(), permission };
        let mut text = missing.to_string();
        let name = name.as_ref();
        let name = String::from_utf8_lossy(&name[..name.len().min(crate::limits::ERROR_BYTES_MAX)]);
        if !name.is_empty() && !resource.is_unnamed() {
            text.push_str(&format!(" on {name:?}"));
        }
        if accessor == ANONYMOUS_ACCESSOR {
            text.push_str(
                ". The anonymous token is used implicitly when a request does not specify a token.",
            );
        }
        RequestError {
            missing_permission: Some(Box::new(missing)),
            ..RequestError::new(ErrorKind::Denied, text)
        }
    }

    /// Returns a number that identifies the permissions; 0 means full access. Results are only
    /// shared between callers with the same number.
    #[must_use]
    pub fn scope(&self) -> u64 {
        self.0.as_ref().map_or(0, |known| known.scope.number)
    }

    /// Returns a digest that identifies the permissions on a server; empty for full access.
    pub(crate) fn policies_digest(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |known| &known.scope.digest)
    }

    /// Returns whether the caller lacks a permission that no restore has taken away.
    ///
    /// A restore can return a token to a time before it got the permission. So after a restore,
    /// only an edit of the token, its roles or its policies shows that the loss is intended. The
    /// anonymous token is exempt, because it loses its access through the default policy.
    #[must_use]
    pub fn has_lost(&self, needed: &ProxyPermission, restore_index: u64) -> bool {
        let has_it = match needed {
            ProxyPermission::Service(name) => {
                self.allows(Resource::Service, name, Level::Write)
                    && self.allows(Resource::Intention, name, Level::Read)
            }
            ProxyPermission::AnyService => self.allows_some(Resource::Service, Level::Write),
            ProxyPermission::MissingElsewhere | ProxyPermission::MissingInLinks { .. } => false,
        };
        !has_it
            && (self.accessor() == ANONYMOUS_ACCESSOR || self.permissions_index() > restore_index)
    }

    /// Returns the index at which the caller's token, or one of its roles or policies, was last
    /// written or deleted; 0 for full access.
    #[must_use]
    pub fn permissions_index(&self) -> u64 {
        self.0.as_ref().map_or(0, |known| known.index)
    }

    /// Returns the caller's token.
    #[must_use]
    pub fn token(&self) -> Option<&Arc<AclToken>> {
        self.0.as_ref()?.token.as_ref()
    }

    /// Returns the caller's policies as text, for agents that authorize requests themselves.
    #[must_use]
    pub fn rules(&self) -> &[String] {
        self.0.as_ref().map_or(&[], |known| &known.scope.rules.texts)
    }

    /// Returns the estimated memory of its rules, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |known| known.scope.rules.bytes())
    }

    /// Returns the rule that decides, and its policy.
    #[must_use]
    pub fn explain(
        &self,
        resource: Resource,
        name: &str,
        level: Level,
    ) -> (acl::Decision, Option<&str>) {
        match &self.0 {
            None => (acl::Decision { allowed: true, rule: None, policy: None }, None),
            Some(known) => {
                let decision = known.scope.rules.authorizer.explain(resource, name, level);
                let policy =
                    decision.policy.and_then(|at| known.scope.policies.get(at)).map(String::as_str);
                (decision, policy)
            }
        }
    }
}

/// State from which a token is resolved.
#[derive(Clone, Copy)]
struct Basis<'a> {
    /// `None` if the token is not in the state. It may then be a remote one.
    stored: Option<&'a Arc<AclToken>>,
    /// Index of [`RULE_TABLES`].
    rules_index: u64,
}

impl<'a> Basis<'a> {
    fn of(view: &'a View, secret: &Token) -> Self {
        let rules_index = view.index_of(Source::Tables(RULE_TABLES));
        Self { stored: view.acl_token_by_secret(secret), rules_index }
    }
}

/// Resolved token with its [`Basis`].
struct CachedToken {
    known: ResolvedToken,
    is_stored: bool,
    rules_index: u64,
}

impl CachedToken {
    /// Each change of a token replaces its row. The cache keeps the old row alive, so the new one
    /// cannot have the same address.
    fn is_valid(&self, basis: Basis<'_>) -> bool {
        let stored = self.known.token.as_ref().filter(|_| self.is_stored);
        self.rules_index == basis.rules_index
            && stored.map(Arc::as_ptr) == basis.stored.map(Arc::as_ptr)
    }
}

#[derive(Default)]
struct Cache {
    /// Number of results from the primary datacenter so far.
    remote_updates: u64,
    by_secret: HashMap<Token, CachedToken>,
    /// Permissions by the text of their policies, so an entry is never outdated.
    by_policies: HashMap<String, Arc<Scope>>,
    /// Memory of `by_policies`.
    rules_bytes: usize,
}

impl Cache {
    /// Removes deleted tokens and unused permissions before a map grows. The next removal comes
    /// after as many insertions as entries remain.
    fn remove_unused(&mut self) {
        if self.by_secret.len() == self.by_secret.capacity() {
            let is_in_use = |token: &Arc<AclToken>| Arc::strong_count(token) > 1;
            self.by_secret.retain(|_, it| it.known.token.as_ref().is_none_or(is_in_use));
            self.by_secret.reserve(self.by_secret.len());
        }
        if self.by_policies.len() == self.by_policies.capacity() {
            self.by_policies.retain(|_, scope| Arc::strong_count(scope) > 1);
            self.by_policies.reserve(self.by_policies.len());
            self.rules_bytes = self.by_policies.values().map(|scope| scope.rules.bytes()).sum();
        }
    }
}

/// Secret of the requests that have none.
static ANONYMOUS: LazyLock<Token> = LazyLock::new(|| Token::new(ANONYMOUS_SECRET));

/// Token resolver of a server.
pub struct Guard {
    settings: AclSettings,
    cache: RwLock<Cache>,
    cache_bytes_max: usize,
    compiled: CompiledRules,
    last_number: AtomicU64,
    remote_tokens: RemoteTokenCache,
}

impl Guard {
    /// Creates a resolver with an empty cache.
    #[must_use]
    pub fn new(settings: AclSettings) -> Self {
        Self {
            settings,
            cache: RwLock::default(),
            cache_bytes_max: CALLER_BYTES_DEFAULT,
            compiled: CompiledRules::for_cache(CALLER_BYTES_DEFAULT),
            last_number: AtomicU64::new(0),
            remote_tokens: RemoteTokenCache::default(),
        }
    }

    /// Sets the memory for cached permissions, in bytes.
    #[must_use]
    pub fn with_cache_bytes(self, cache_bytes_max: usize) -> Self {
        Self { cache_bytes_max, compiled: CompiledRules::for_cache(cache_bytes_max), ..self }
    }

    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> &AclSettings {
        &self.settings
    }

    /// Returns a hash of everything that decides about the access of a caller and of its proxies.
    pub(crate) fn permissions_hash(&self, caller: &Caller) -> u64 {
        let start = caller.policies_digest().first_chunk();
        start.map_or(0, |start| u64::from_le_bytes(*start)) ^ self.settings.defaults().code()
    }

    /// Returns the permissions of a token, or the permissions of the anonymous token if the secret
    /// is empty.
    ///
    /// # Errors
    /// Returns `ACL not found` if the token does not exist or has expired.
    pub fn caller(
        &self,
        view: &View,
        secret: &Token,
        now: Timestamp,
    ) -> Result<Caller, RequestError> {
        self.caller_noting_miss(view, secret, now, || {})
    }

    /// Like [`Self::caller`]. Calls `on_miss` if the token is not in the cache.
    ///
    /// # Errors
    /// See [`Self::caller`].
    pub fn caller_noting_miss(
        &self,
        view: &View,
        secret: &Token,
        now: Timestamp,
        on_miss: fn(),
    ) -> Result<Caller, RequestError> {
        if !self.settings.enabled || secret.is_of_server() {
            return Ok(Caller::everything());
        }
        let secret = if secret.secret().is_empty() { &*ANONYMOUS } else { secret };
        let basis = Basis::of(view, secret);
        let (cached, remote_updates) = {
            let cache = self.cache.read();
            let valid = cache.by_secret.get(secret).filter(|it| it.is_valid(basis));
            (valid.map(|it| it.known.clone()), cache.remote_updates)
        };
        let known = match cached {
            Some(known) => known,
            None => {
                on_miss();
                self.find(view, secret, basis, remote_updates)?
            }
        };
        if known.token.as_ref().is_some_and(|token| token.is_expired(now)) {
            return Err(not_found());
        }
        Ok(Caller(Some(known)))
    }

    /// Returns whether a cached result from another datacenter is still valid.
    #[must_use]
    pub fn has_remote_token(&self, secret: &Token, now: Timestamp) -> bool {
        self.remote_tokens.is_fresh(secret, now)
    }

    /// Caches the token that the primary datacenter returned for a secret, if it exists. It is
    /// treated like a token in the local state.
    pub fn insert_remote_token(
        &self,
        secret: &Token,
        token: Option<Arc<AclToken>>,
        until: Timestamp,
    ) {
        self.remote_tokens.insert(secret.clone(), token, until);
        let mut cache = self.cache.write();
        cache.remote_updates += 1;
        cache.by_secret.remove(secret);
    }

    /// Extends the lifetime of a cached token because the primary datacenter is unreachable.
    pub fn extend_remote_token(&self, secret: &Token, until: Timestamp) {
        if let Some(token) = self.remote_tokens.token(secret) {
            self.remote_tokens.insert(secret.clone(), Some(token), until);
        }
    }

    /// Resolves a token, and caches the result unless the remote tokens have changed meanwhile.
    fn find(
        &self,
        view: &View,
        secret: &Token,
        basis: Basis<'_>,
        remote_updates: u64,
    ) -> Result<ResolvedToken, RequestError> {
        let token = basis.stored.cloned().or_else(|| self.remote_tokens.token(secret));
        if token.is_none() && *secret != *ANONYMOUS {
            let is_bootstrapped = !self.settings.is_primary || view.acl_bootstrap_index() != 0;
            return Err(if is_bootstrapped { not_found() } else { not_bootstrapped() });
        }
        let policies = Policies::of(view, token.as_deref(), &self.settings.datacenter)?;
        let written = match basis.stored {
            Some(stored) => stored.modify_index,
            None => self.remote_tokens.index(secret, view.index()),
        };
        let index = token.as_ref().map_or(0, |token| written.max(view.links_index(token)));
        let mut cache = self.cache.write();
        cache.remove_unused();
        if cache.by_secret.len() >= CALLERS_MAX
            || cache.rules_bytes > self.cache_bytes_max
                && !cache.by_policies.contains_key(&policies.key)
        {
            cache.rules_bytes = 0;
            cache.by_secret.clear();
            cache.by_policies.clear();
        }
        let scope = match cache.by_policies.get(&policies.key) {
            Some(scope) => Arc::clone(scope),
            None => {
                let scope = self.scope(&policies)?;
                cache.rules_bytes += scope.rules.bytes();
                Arc::new(scope)
            }
        };
        cache.by_policies.insert(policies.key, Arc::clone(&scope));
        let known = ResolvedToken { scope, token, index };
        if cache.remote_updates == remote_updates {
            let (is_stored, rules_index) = (basis.stored.is_some(), basis.rules_index);
            let cached = CachedToken { known: known.clone(), is_stored, rules_index };
            cache.by_secret.insert(secret.clone(), cached);
        }
        Ok(known)
    }

    fn scope(&self, policies: &Policies) -> Result<Scope, RequestError> {
        let rules = self.compiled.get_or_compile([&policies.key], || {
            let authorizer = Authorizer::new(&policies.rules()?, self.settings.default);
            Ok(Compiled { authorizer, texts: policies.current_texts() })
        })?;
        Ok(Scope {
            number: self.last_number.fetch_add(1, Ordering::Relaxed) + 1,
            digest: model::digest::sha256(&policies.key).as_ref().to_vec(),
            rules,
            policies: policies.texts.iter().map(|(name, ..)| name.clone()).collect(),
            key_list_policy: self.settings.key_list_policy,
        })
    }
}

/// All policies of a token: linked directly, through roles, and derived from identities and
/// templates.
pub(super) struct Policies {
    /// Key that is equal for equal sets of policies.
    pub(super) key: String,
    texts: Vec<(String, Syntax, String)>,
}

impl Policies {
    /// Returns the policies of a token. It is denied if they exceed [`TOKEN_RULES`], because none
    /// may be left out.
    pub(super) fn of(
        view: &View,
        token: Option<&AclToken>,
        datacenter: &str,
    ) -> Result<Self, RequestError> {
        let mut found = Self { key: String::new(), texts: Vec::new() };
        let Some(token) = token else { return Ok(found) };
        let mut links: Vec<&AclLink> = token.policies.iter().collect();
        let mut services: Vec<&ServiceIdentity> = token.service_identities.iter().collect();
        let mut nodes: Vec<&NodeIdentity> = token.node_identities.iter().collect();
        let mut templates: Vec<&TemplatedPolicy> = token.templated_policies.iter().collect();
        for role in token.roles.iter().filter_map(|link| view.acl_role(&link.id)) {
            links.extend(&role.policies);
            services.extend(&role.service_identities);
            nodes.extend(&role.node_identities);
            templates.extend(&role.templated_policies);
        }
        links.sort();
        links.dedup();
        services.sort();
        services.dedup();
        nodes.sort();
        nodes.dedup();
        templates.sort();
        templates.dedup();
        let holds = |datacenters: &[String]| {
            datacenters.is_empty() || datacenters.iter().any(|dc| dc == datacenter)
        };
        for policy in links.iter().filter_map(|link| view.acl_policy(&link.id)) {
            if holds(&policy.datacenters) {
                found.add(&policy.name, Syntax::Current, policy.rules.clone())?;
            }
        }
        for service in services.iter().filter(|service| holds(&service.datacenters)) {
            let name = &service.service_name;
            found.add(
                &format!("service identity {name}"),
                Syntax::Current,
                acl::service_identity_rules(name),
            )?;
        }
        for node in nodes.iter().filter(|node| node.datacenter == datacenter) {
            let name = &node.node_name;
            found.add(
                &format!("node identity {name}"),
                Syntax::Current,
                acl::node_identity_rules(name),
            )?;
        }
        for template in templates.iter().filter(|template| holds(&template.datacenters)) {
            if let Some(rules) = templates::rules(template) {
                found.add(&templates::title(template), Syntax::Current, rules)?;
            }
        }
        if !token.rules.is_empty() {
            found.add("rules of the token", Syntax::Legacy, token.rules.clone())?;
        }
        Ok(found)
    }

    /// Returns the parsed rules.
    pub(super) fn rules(&self) -> Result<Vec<Rules>, RequestError> {
        let read = |(name, syntax, text): &(String, Syntax, String)| {
            // The rules were validated when they were written. If they cannot be parsed
            // nevertheless, they must not be ignored, because they may deny access.
            Rules::parse_stored(text, *syntax).map_err(|error| {
                RequestError::failed(format!("failed to parse the ACL policy {name:?}: {error}"))
            })
        };
        self.texts.iter().map(read).collect()
    }

    fn add(&mut self, name: &str, syntax: Syntax, text: String) -> Result<(), RequestError> {
        TOKEN_RULES
            .check("the text of this token's policies", self.key.len() + text.len())
            .map_err(|excess| {
                RequestError::new(ErrorKind::Denied, format!("Permission denied: {excess}"))
            })?;
        self.key.push_str(&format!("{name}\0{syntax:?}\0{}\0{text}\0", text.len()));
        self.texts.push((name.to_owned(), syntax, text));
        Ok(())
    }

    /// Returns the rules in the current syntax, for clients that do not support the legacy one.
    fn current_texts(&self) -> Vec<String> {
        let current = |(_, syntax, text): &(String, Syntax, String)| match syntax {
            Syntax::Current => Some(text.clone()),
            // The rules have already been parsed, so they can be translated.
            Syntax::Legacy => acl::translate(text).ok(),
        };
        self.texts.iter().filter_map(current).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_with_equal_rules_share_them() {
        let shared = CompiledRules::for_cache(0);
        let of = |texts: &[&str]| {
            let texts = Vec::from_iter(texts.iter().map(|&it| it.to_owned()));
            Caller::with_shared_rules(&shared, &texts, "", acl::Default::Deny).unwrap()
        };
        let rule = r#"acl = "read""#;
        let [first, second, other] = [of(&[rule]), of(&[rule]), of(&[rule, ""])];
        assert!(std::ptr::eq(first.rules(), second.rules()));
        assert!(!std::ptr::eq(first.rules(), other.rules()));
    }

    #[test]
    fn a_denial_of_the_servers_or_of_the_agent_applies_to_calls() {
        let (allow, deny) = (Some(true), Some(false));
        // The columns are for an agent without settings, one that allows, and one that denies.
        let rows = [
            (true, None, [true, true, false]),
            (false, None, [false, true, false]),
            (true, allow, [true, true, false]),
            (false, allow, [true, true, false]),
            (true, deny, [false; 3]),
            (false, deny, [false; 3]),
        ];
        let mut codes = std::collections::BTreeSet::new();
        for (acls_allow, intentions_allow, expected) in rows {
            let servers = Defaults { acls_allow, intentions_allow };
            assert_eq!([None, allow, deny].map(|it| servers.allows_calls(it)), expected);
            assert!(codes.insert(servers.code()), "{servers:?}");
        }
    }

    #[test]
    fn a_permission_is_only_lost_by_an_edit_after_the_last_restore() {
        let edited_at_7 = |accessor, rules: &str| {
            let caller = Caller::with_rules(&[rules.to_owned()], accessor, acl::Default::Deny);
            Caller(caller.unwrap().0.map(|known| ResolvedToken { index: 7, ..known }))
        };
        let api = ProxyPermission::Service("api".to_owned());
        for (rules, is_lost) in [
            (r#"service "api" { policy = "write" }"#, false),
            (r#"service "api" { policy = "write" intentions = "deny" }"#, true),
            (r#"service "api" { policy = "read" }"#, true),
            (r#"service "db" { policy = "write" }"#, true),
        ] {
            let found = [0, 6, 7].map(|restore| edited_at_7("a", rules).has_lost(&api, restore));
            assert_eq!(found, [is_lost, is_lost, false], "{rules}");
        }
        assert!(edited_at_7(ANONYMOUS_ACCESSOR, "").has_lost(&ProxyPermission::AnyService, 9));
    }

    #[test]
    fn large_rules_in_use_have_a_limit() {
        let shared = CompiledRules::for_cache(0);
        let of = |name: usize, length: usize| {
            let texts = [format!("# {name}{}", "x".repeat(length))];
            Caller::with_shared_rules(&shared, &texts, "", acl::Default::Deny)
        };
        let held = Vec::from_iter((0..30).map_while(|name| of(name, 500_000).ok()));
        assert_eq!(of(99, 500_000).unwrap_err().kind, ErrorKind::Busy);
        assert!(of(0, 500_000).is_ok() && of(99, 10).is_ok());
        drop(held);
        assert!(of(99, 500_000).is_ok());
    }

    #[test]
    fn a_result_from_before_a_remote_update_does_not_enter_the_cache() {
        let guard = Guard::new(AclSettings { enabled: true, ..AclSettings::off() });
        let view = state::Store::new().reader().view();
        let secret = Token::new("remote");
        let before = guard.cache.read().remote_updates;
        guard.insert_remote_token(&secret, Some(Arc::default()), Timestamp::default());
        guard.find(&view, &secret, Basis::of(&view, &secret), before).expect("known");
        assert!(guard.cache.read().by_secret.is_empty());
    }
}
