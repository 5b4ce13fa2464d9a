//! Tokens of agents that a restore would drop or weaken.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use acl::{Level, Resource};
use model::restore::{TokenDigest, UsedTokens};
use model::{ANONYMOUS_ACCESSOR, AclToken, NodeName, Token};
use server::acl::{AclSettings, Caller, Guard};
use server::request::{ErrorKind, RequestError};
use state::{INITIAL_TOKEN_DESCRIPTION, View};

use super::NAMED_MAX;
use super::held::{Holdings, SeenAgent, running};

/// Limit on the comparisons of permissions in one plan. Beyond it, each changed token is kept.
const COMPARISONS_MAX: usize = 5_000_000;

fn writes(caller: &Caller, node: &NodeName) -> bool {
    caller.allows(Resource::Node, node.as_str(), Level::Write)
}

/// Permissions in one state. Each state needs its own guard, because a guard caches permissions.
pub(super) struct Access<'a> {
    view: &'a View,
    guard: Guard,
}

impl<'a> Access<'a> {
    pub(super) fn new(view: &'a View, settings: &AclSettings) -> Self {
        Self { view, guard: Guard::new(settings.clone()) }
    }

    /// Returns the permissions of a token; `None` if it is not valid.
    pub(super) fn caller(&self, secret: &Token) -> Option<Caller> {
        self.guard.caller(self.view, secret, backend::tokens::now()).ok()
    }

    /// Returns the tokens that a restore can drop. The leader creates the others again.
    fn tokens(&self) -> impl Iterator<Item = &'a AclToken> {
        self.view.acl_tokens().map(Arc::as_ref).filter(|it| {
            it.description != INITIAL_TOKEN_DESCRIPTION && it.accessor_id != ANONYMOUS_ACCESSOR
        })
    }

    /// Returns whether a token is valid in this state, and no longer exists in the state `after`.
    fn drops(&self, after: &Access<'_>, token: &AclToken) -> bool {
        after.view.acl_token_by_secret(&token.secret_id).is_none()
            && self.caller(&token.secret_id).is_some()
    }
}

/// Objects for which an agent can need permissions: the nodes, services and prepared queries.
struct Work<'a> {
    objects: Vec<(Resource, &'a str)>,
    /// Number of comparisons that are left.
    budget: usize,
}

impl<'a> Work<'a> {
    fn of(view: &'a View) -> Self {
        let instances = view.nodes().flat_map(|it| view.instances_on(&it.node));
        let services = BTreeSet::from_iter(instances.map(|it| it.service.service.as_str()));
        let objects = (view.nodes().map(|it| (Resource::Node, it.node.as_str())))
            .chain(services.into_iter().map(|it| (Resource::Service, it)))
            .chain(view.prepared_queries().map(|it| (Resource::Query, it.name.as_str())));
        Self { objects: objects.collect(), budget: COMPARISONS_MAX }
    }

    /// Returns whether a token loses a permission for these objects, or for replication. If it only
    /// loses others, such as those for keys, it goes back to the snapshot.
    fn suffers(&mut self, before: &Access<'_>, after: &Access<'_>, token: &AclToken) -> bool {
        let version = |it: &Access<'_>| it.view.permission_version(&token.accessor_id);
        if version(before) == version(after) {
            return false;
        }
        let secret = &token.secret_id;
        let (Some(old), Some(new)) = (before.caller(secret), after.caller(secret)) else {
            return false;
        };
        let Some(budget) = self.budget.checked_sub(self.objects.len()) else { return true };
        self.budget = budget;
        let is_lost = |(resource, name): &(Resource, &str)| {
            [Level::Read, Level::Write]
                .into_iter()
                .any(|it| old.allows(*resource, name, it) && !new.allows(*resource, name, it))
        };
        (old.may_replicate() && !new.may_replicate()) || self.objects.iter().any(is_lost)
    }
}

/// Accessor IDs of the tokens that a restore would drop or weaken.
pub(super) struct Needed {
    /// Tokens that agents hold.
    pub(super) held: Vec<String>,
    /// Tokens that an agent without a report may hold.
    pub(super) guessed: Vec<String>,
}

/// Returns the tokens that agents need.
///
/// If an agent has not reported its tokens, it may hold any token for nodes or services. Only a
/// server of another datacenter needs one with `acl:write`.
pub(super) fn needed(
    before: &Access<'_>,
    after: &Access<'_>,
    holdings: &Holdings<'_>,
    remote: &[(String, UsedTokens)],
) -> Needed {
    let own = holdings.used();
    let held = remote.iter().flat_map(|(_, it)| &it.digests).chain(&own.digests);
    let held = BTreeSet::from_iter(held);
    let knows_remote = remote.iter().all(|(_, it)| it.is_complete);
    let may_be_held = |token: &AclToken| {
        before.caller(&token.secret_id).is_some_and(|it| {
            let is_for_catalog = [Resource::Node, Resource::Service]
                .into_iter()
                .any(|resource| it.allows_some(resource, Level::Read));
            (!knows_remote && !token.local && (is_for_catalog || it.may_replicate()))
                || (!own.is_complete
                    && is_for_catalog
                    && !it.allows(Resource::Acl, "", Level::Write))
        })
    };
    let mut work = Work::of(before.view);
    let (held, others): (Vec<_>, Vec<_>) =
        before.tokens().partition(|it| held.contains(&TokenDigest::of(&it.secret_id)));
    let held =
        held.into_iter().filter(|it| before.drops(after, it) || work.suffers(before, after, it));
    let guessed = others.into_iter().filter(|it| before.drops(after, it) && may_be_held(it));
    let accessor = |it: &AclToken| it.accessor_id.clone();
    Needed { held: held.map(accessor).collect(), guessed: guessed.map(accessor).collect() }
}

/// Returns the accessor IDs of the dropped tokens that prepared queries still lend to their callers.
pub(super) fn of_queries(before: &Access<'_>, after: &Access<'_>) -> BTreeSet<String> {
    let lending = after.view.prepared_queries().filter(|it| !it.token.secret().is_empty());
    let lent = lending.filter_map(|it| before.view.acl_token_by_secret(&it.token));
    lent.filter(|it| before.drops(after, it)).map(|it| it.accessor_id.clone()).collect()
}

/// Accessor IDs of the tokens that stop working, by the node of their agent.
pub(super) struct Lockout(BTreeMap<NodeName, Vec<String>>);

impl Lockout {
    /// Finds the running agents whose tokens work `before` a restore, but not `after` it. The
    /// tokens of services and checks belong to applications, and do not count.
    ///
    /// A new leader has not seen the token of each agent. Such an agent is locked out if all tokens
    /// stop working that may write its node, apart from those of administrators.
    pub(super) fn find(
        before: &Access<'_>,
        after: &Access<'_>,
        seen: &HashMap<NodeName, SeenAgent>,
        holdings: &Holdings<'_>,
    ) -> Self {
        let view = before.view;
        let mut lost = BTreeMap::<NodeName, Vec<String>>::new();
        let mut unseen = BTreeSet::new();
        let works = |access: &Access<'_>, token: &AclToken, node| {
            access.caller(&token.secret_id).is_some_and(|it| writes(&it, node))
        };
        for node in running(view) {
            match seen.get(node).and_then(|it| view.acl_token(it.accessor.as_ref()?)) {
                Some(token) if !works(before, token, node) => {}
                // The leader creates its initial token again.
                Some(token)
                    if token.description == INITIAL_TOKEN_DESCRIPTION
                        || works(after, token, node) => {}
                Some(token) => {
                    lost.entry(node.clone()).or_default().push(token.accessor_id.clone());
                }
                None => drop(unseen.insert(node)),
            }
        }
        let is_of_agent = |it: &Caller| {
            it.allows_some(Resource::Node, Level::Write)
                && !it.allows(Resource::Acl, "", Level::Write)
        };
        let tokens = view.acl_tokens().map(Arc::as_ref);
        for token in tokens {
            if unseen.is_empty() {
                break;
            }
            let Some(old) = before.caller(&token.secret_id).filter(is_of_agent) else { continue };
            let new = after.caller(&token.secret_id);
            for node in Vec::from_iter(unseen.iter().copied().filter(|node| writes(&old, node))) {
                if new.as_ref().is_some_and(|it| writes(it, node)) {
                    unseen.remove(node);
                    lost.remove(node);
                } else {
                    lost.entry(node.clone()).or_default().push(token.accessor_id.clone());
                }
            }
        }
        let dropped = before.tokens().filter(|it| before.drops(after, it));
        let dropped = HashMap::<_, _>::from_iter(
            dropped.map(|it| (TokenDigest::of(&it.secret_id), &it.accessor_id)),
        );
        for (held, _) in holdings.reported.iter().filter(|(_, is_running)| *is_running) {
            for accessor in held.own.iter().filter_map(|it| dropped.get(it)) {
                lost.entry(held.node.clone()).or_default().push(String::clone(accessor));
            }
        }
        Self(lost)
    }

    /// Returns the accessor IDs of the tokens.
    pub(super) fn into_tokens(self) -> BTreeSet<String> {
        self.0.into_values().flatten().collect()
    }

    /// Returns the refusal of the restore if any agent is locked out.
    pub(super) fn refuse(&self) -> Result<(), RequestError> {
        if self.0.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(self.0.keys().take(NAMED_MAX).map(NodeName::as_str)).join(", ");
        let text = format!(
            "the restore would lock out {} of the running agents, such as {names}: the snapshot lacks their \
             tokens or the permissions of these tokens. Pass -keep-agent-tokens (?keep-agent-tokens) to keep \
             them, or -force (?force) and give the agents other tokens afterwards; nothing was changed",
            self.0.len()
        );
        Err(RequestError::new(ErrorKind::BadRequest, text))
    }
}
