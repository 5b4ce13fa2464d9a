//! Grace period for nodes that are in the catalog, but that this leader has never seen in gossip.
//!
//! After a restart or a restore, gossip does not know the nodes yet. They are not gone:
//! deregistering them would remove their services and end their sessions while their locks are
//! still in use. Thousands of agents can take longer than one period to return, so it starts again
//! with each node that does.

use std::collections::HashMap;
use std::time::Duration;

use model::{Deregistration, ServerId, ServiceId};
use server::leader::reconcile::CONSUL_SERVICE;
use server::limits::UNKNOWN_NODE_GRACE;
use server::request::Write;
use state::View;

/// Nodes without a member. It covers one term of leadership.
#[derive(Default)]
pub(super) struct UnknownNodes {
    /// Times since which nodes are unknown, by lowercase name; `None` if a node gets no grace.
    since: HashMap<String, Option<Duration>>,
    /// Time at which an unknown node last became a member.
    last_return: Duration,
}

impl UnknownNodes {
    /// Records that gossip knows a member.
    pub fn note_present(&mut self, name: &str, now: Duration) {
        if self.since.remove(&name.to_lowercase()).flatten().is_some() {
            self.last_return = now;
        }
    }

    /// Records that a member was removed from gossip: on purpose, or because it failed long ago.
    pub fn note_removed(&mut self, name: &str) {
        self.since.insert(name.to_lowercase(), None);
    }

    /// Returns the lowercase names of the nodes in their grace period.
    pub fn in_grace(&self, now: Duration) -> impl Iterator<Item = &str> {
        let lasts = move |since: Duration| now < since.max(self.last_return) + UNKNOWN_NODE_GRACE;
        self.since
            .iter()
            .filter(move |(_, since)| since.is_some_and(lasts))
            .map(|(name, _)| &**name)
    }

    /// Removes the deregistrations of nodes in their grace period from `writes`, and returns the
    /// time at which the first one ends. `servers` is the Raft configuration, and `now` a monotonic
    /// time.
    pub fn hold_back(
        &mut self,
        writes: &mut Vec<Write>,
        view: &View,
        servers: &[ServerId],
        now: Duration,
    ) -> Option<Duration> {
        let before = std::mem::take(&mut self.since);
        let last_return = self.last_return;
        let due = |since: Duration| since.max(last_return) + UNKNOWN_NODE_GRACE;
        writes.retain_mut(|write| {
            let Write::Deregister(Deregistration { node, service_id, .. }) = write else {
                return true;
            };
            let name = node.to_lowercase();
            let since = before.get(&name).copied().unwrap_or(Some(now));
            self.since.insert(name, since);
            if since.is_none_or(|since| due(since) <= now) {
                return true;
            }
            // A server of another cluster stays as a node, but clients must not find it as a server
            // of this one.
            *service_id = ServiceId::new(CONSUL_SERVICE);
            let is_server =
                view.node(node).is_some_and(|node| servers.iter().any(|id| **id == *node.id));
            !is_server && view.instance(node, service_id).is_some()
        });
        self.since.values().flatten().copied().map(due).filter(|due| *due > now).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = UNKNOWN_NODE_GRACE;

    /// Returns how many of the absent nodes are deregistered, and the time of the next check.
    fn pass(nodes: &mut UnknownNodes, absent: &[&str], now: Duration) -> (usize, Option<Duration>) {
        let mut writes = Vec::from_iter(absent.iter().map(|name| {
            Write::Deregister(Deregistration { node: (*name).into(), ..Deregistration::default() })
        }));
        let again = nodes.hold_back(&mut writes, &state::Store::new().reader().view(), &[], now);
        (writes.len(), again)
    }

    #[test]
    fn an_unknown_node_is_deregistered_after_the_grace_period() {
        let mut nodes = UnknownNodes::default();
        assert_eq!(pass(&mut nodes, &["A"], Duration::ZERO), (0, Some(GRACE)));
        nodes.note_present("new", GRACE / 2);
        assert_eq!(pass(&mut nodes, &["A"], GRACE / 2), (0, Some(GRACE)));
        assert_eq!(pass(&mut nodes, &["A"], GRACE), (1, None));
    }

    #[test]
    fn unknown_nodes_stay_while_others_return() {
        let mut nodes = UnknownNodes::default();
        pass(&mut nodes, &["A", "B"], Duration::ZERO);
        nodes.note_present("b", GRACE);
        assert_eq!(pass(&mut nodes, &["A"], GRACE), (0, Some(GRACE * 2)));
        nodes.note_present("b", GRACE * 2);
        assert_eq!(pass(&mut nodes, &["A"], GRACE * 2), (1, None), "each node counts once");
    }

    #[test]
    fn a_pruned_member_gets_no_grace() {
        let mut nodes = UnknownNodes::default();
        nodes.note_removed("a");
        assert_eq!(pass(&mut nodes, &["A"], Duration::ZERO), (1, None));
        assert_eq!(pass(&mut nodes, &["A"], GRACE / 2), (1, None), "the write is retried");
    }
}
