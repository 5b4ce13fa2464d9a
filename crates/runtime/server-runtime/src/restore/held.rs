//! Tokens that the agents hold, as far as the leader knows them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use model::restore::{HeldTokens, TokenDigest, UsedTokens};
use model::{NodeName, SERF_CHECK_ID};
use parking_lot::Mutex;
use server::acl::Caller;
use state::View;

/// Number of agents above which their tokens are forgotten, until they show them again.
const AGENTS_MAX: usize = 100_000;
/// Number of digests that all reports may have together. Further agents count as unreported.
const DIGESTS_MAX: usize = 1_000_000;

/// Tokens of one agent.
#[derive(Clone, Default)]
pub(super) struct SeenAgent {
    /// Accessor ID of the token with which it has last compared its node.
    pub(super) accessor: Option<String>,
    /// Its last report. Agents of Consul and of earlier versions send none.
    held: Option<Arc<HeldTokens>>,
}

fn count(held: Option<&HeldTokens>) -> usize {
    held.map_or(0, |it| it.own.len() + it.of_registrations.len())
}

#[derive(Default)]
struct Agents {
    by_name: HashMap<NodeName, SeenAgent>,
    digests: usize,
}

impl Agents {
    fn entry(&mut self, node: &NodeName) -> &mut SeenAgent {
        if self.by_name.len() >= AGENTS_MAX {
            *self = Self::default();
        }
        self.by_name.entry(node.clone()).or_default()
    }
}

/// Tokens of the agents, by node name.
#[derive(Default)]
pub(crate) struct SeenAgentTokens(Mutex<Agents>);

impl SeenAgentTokens {
    /// Records the caller of an anti-entropy run.
    pub(crate) fn note(&self, node: &NodeName, caller: &Caller) {
        if !caller.accessor().is_empty() {
            self.0.lock().entry(node).accessor = Some(caller.accessor().to_owned());
        }
    }

    /// Records the report of an agent, which replaces its last one.
    pub(super) fn hold(&self, held: &HeldTokens) {
        let mut agents = self.0.lock();
        let old = agents.entry(&held.node).held.take();
        agents.digests -= count(old.as_deref());
        if agents.digests + count(Some(held)) <= DIGESTS_MAX {
            agents.entry(&held.node).held = Some(Arc::new(held.clone()));
            agents.digests += count(Some(held));
        }
    }

    /// Forgets all tokens, which may have changed while another server was the leader.
    pub(crate) fn clear(&self) {
        *self.0.lock() = Agents::default();
    }

    pub(super) fn all(&self) -> HashMap<NodeName, SeenAgent> {
        self.0.lock().by_name.clone()
    }
}

/// Returns the names of the running agents.
pub(super) fn running(view: &View) -> impl Iterator<Item = &NodeName> {
    let is_running =
        |it: &&NodeName| view.check(it, SERF_CHECK_ID).is_some_and(|it| it.is_passing());
    view.nodes().map(|it| &it.node).filter(is_running)
}

/// Reports of the agents.
pub(super) struct Holdings<'a> {
    /// The reports, each with whether its agent is running. A stopped one may return.
    pub(super) reported: Vec<(&'a HeldTokens, bool)>,
    /// Running agents without a report.
    pub(super) unreported: Vec<&'a NodeName>,
}

impl<'a> Holdings<'a> {
    pub(super) fn of(view: &'a View, seen: &'a HashMap<NodeName, SeenAgent>) -> Self {
        let held = |node: &NodeName| seen.get(node).and_then(|it| it.held.as_deref());
        let running = BTreeSet::from_iter(running(view));
        let reported = seen.values().filter_map(|it| it.held.as_deref());
        Self {
            reported: reported.map(|it| (it, running.contains(&it.node))).collect(),
            unreported: running.into_iter().filter(|it| held(it).is_none()).collect(),
        }
    }

    /// Returns the tokens of all agents together.
    pub(super) fn used(&self) -> UsedTokens {
        let all =
            self.reported.iter().flat_map(|(it, _)| it.own.iter().chain(&it.of_registrations));
        let digests = BTreeSet::<TokenDigest>::from_iter(all.copied());
        UsedTokens { digests: Vec::from_iter(digests), is_complete: self.unreported.is_empty() }
    }
}

#[cfg(test)]
mod tests {
    use model::Token;

    use super::*;

    #[test]
    fn a_report_beyond_the_limit_leaves_its_agent_unreported() {
        let seen = SeenAgentTokens::default();
        let hold = |node: &str, count| {
            let own = vec![TokenDigest::of(&Token::new("a")); count];
            seen.hold(&HeldTokens { node: node.into(), own, of_registrations: Vec::new() });
            seen.all()[&NodeName::from(node)].held.is_some()
        };
        assert!(hold("large", DIGESTS_MAX - 1) && hold("small", 1) && hold("small", 1));
        assert!(!hold("small", 2), "its last report is outdated");
        assert!(hold("large", 1) && hold("small", 2));
    }
}
