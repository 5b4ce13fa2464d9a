//! Agents that a restore would lock out, because their tokens could no longer write their nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use acl::{Level, Resource};
use model::{AclToken, NodeName, SERF_CHECK_ID, Token};
use parking_lot::Mutex;
use server::acl::{AclSettings, Caller, Guard};
use server::request::{ErrorKind, RequestError};
use state::{INITIAL_TOKEN_DESCRIPTION, View};

/// Number of agents above which their tokens are forgotten, until their next anti-entropy run.
const AGENTS_MAX: usize = 100_000;
/// Maximum number of nodes that an error names.
const NAMED_MAX: usize = 5;

/// Accessor ID of the token with which each agent has last compared its node, by node name.
#[derive(Default)]
pub(crate) struct SeenAgentTokens(Mutex<HashMap<NodeName, String>>);

impl SeenAgentTokens {
    /// Records the caller of an anti-entropy run.
    pub(crate) fn note(&self, node: &NodeName, caller: &Caller) {
        if caller.accessor().is_empty() {
            return;
        }
        let mut all = self.0.lock();
        if all.len() >= AGENTS_MAX {
            all.clear();
        }
        all.insert(node.clone(), caller.accessor().to_owned());
    }

    /// Forgets all tokens, which may have changed while another server was the leader.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(super) fn all(&self) -> HashMap<NodeName, String> {
        self.0.lock().clone()
    }
}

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
}

/// Accessor IDs of the tokens that stop working, by the node of their agent.
pub(super) struct Lockout(BTreeMap<NodeName, Vec<String>>);

impl Lockout {
    /// Finds the running agents whose tokens work `before` a restore, but not `after` it.
    ///
    /// A new leader has not seen the token of each agent. Such an agent is locked out if all tokens
    /// stop working that may write its node, apart from those of administrators.
    pub(super) fn find(
        before: &Access<'_>,
        after: &Access<'_>,
        seen: &HashMap<NodeName, String>,
    ) -> Self {
        let view = before.view;
        let mut lost = BTreeMap::<NodeName, Vec<String>>::new();
        let mut unseen = BTreeSet::new();
        let is_running =
            |node: &&NodeName| view.check(node, SERF_CHECK_ID).is_some_and(|it| it.is_passing());
        let works = |access: &Access<'_>, token: &AclToken, node| {
            access.caller(&token.secret_id).is_some_and(|it| writes(&it, node))
        };
        for node in view.nodes().map(|it| &it.node).filter(is_running) {
            match seen.get(node).and_then(|it| view.acl_token(it)) {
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
