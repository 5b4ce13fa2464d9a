//! Grace period for nodes that are in the catalog, but that this leader has never seen in gossip.
//!
//! After a restart or a restore, gossip does not know the nodes yet. They are not gone:
//! deregistering them would remove their services and end their sessions while their locks are
//! still in use.

use std::collections::HashMap;
use std::time::Duration;

use model::{AgentMember, Deregistration, ServerId, ServiceId};
use server::leader::reconcile::CONSUL_SERVICE;
use server::limits::UNKNOWN_NODE_GRACE;
use server::request::Write;
use state::View;

/// Times at which nodes may be deregistered, by lowercase name. It covers one term of leadership.
#[derive(Default)]
pub(super) struct UnknownNodes(HashMap<String, Duration>);

impl UnknownNodes {
    /// Removes the deregistrations of nodes in their grace period from `writes`, and returns the
    /// time at which the first one ends. `servers` is the Raft configuration, and `now` a monotonic
    /// time.
    pub fn hold_back(
        &mut self,
        writes: &mut Vec<Write>,
        view: &View,
        members: &[AgentMember],
        servers: &[ServerId],
        now: Duration,
    ) -> Option<Duration> {
        // A member that disappears was removed from gossip on purpose, or had failed long ago.
        let seen =
            members.iter().map(|member| (member.name.to_lowercase(), Duration::ZERO)).collect();
        let before = std::mem::replace(&mut self.0, seen);
        writes.retain_mut(|write| {
            let Write::Deregister(Deregistration { node, service_id, .. }) = write else {
                return true;
            };
            let name = node.to_lowercase();
            let due = before.get(&name).copied().unwrap_or(now + UNKNOWN_NODE_GRACE);
            if *self.0.entry(name).or_insert(due) <= now {
                return true;
            }
            // A server of another cluster stays as a node, but clients must not find it as a server
            // of this one.
            *service_id = ServiceId::new(CONSUL_SERVICE);
            let is_server =
                view.node(node).is_some_and(|node| servers.iter().any(|id| **id == *node.id));
            !is_server && view.instance(node, service_id).is_some()
        });
        self.0.values().copied().filter(|due| *due > now).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the node `a` is deregistered, and the time of the next check.
    fn pass(
        nodes: &mut UnknownNodes,
        members: &[AgentMember],
        seconds: u64,
    ) -> (bool, Option<Duration>) {
        let mut writes = vec![Write::Deregister(Deregistration {
            node: "A".into(),
            ..Deregistration::default()
        })];
        let view = state::Store::new().reader().view();
        let again = nodes.hold_back(&mut writes, &view, members, &[], Duration::from_secs(seconds));
        (!writes.is_empty(), again)
    }

    #[test]
    fn an_unknown_node_is_deregistered_after_the_grace_period() {
        let mut nodes = UnknownNodes::default();
        let grace = UNKNOWN_NODE_GRACE.as_secs();
        assert_eq!(pass(&mut nodes, &[], 0), (false, Some(UNKNOWN_NODE_GRACE)));
        assert_eq!(pass(&mut nodes, &[], grace - 1), (false, Some(UNKNOWN_NODE_GRACE)));
        assert_eq!(pass(&mut nodes, &[], grace), (true, None));
    }

    #[test]
    fn a_member_that_leaves_or_is_pruned_gets_no_grace() {
        let mut nodes = UnknownNodes::default();
        let member = AgentMember { name: "a".to_owned(), ..AgentMember::default() };
        assert_eq!(pass(&mut nodes, &[member], 0), (true, None));
        assert_eq!(pass(&mut nodes, &[], 1), (true, None));
        assert_eq!(pass(&mut nodes, &[], 2), (true, None), "the write is retried");
    }
}
