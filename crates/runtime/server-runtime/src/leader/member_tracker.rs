//! Selection of the members that the leader compares with the catalog.
//!
//! A member is compared after it has changed, and again until the catalog agrees with it. The work
//! for an event therefore does not include the other members of the pool.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{AgentMember, NodeName, SERF_CHECK_ID, ServerId};
use serf::member_tags::{self, AgentKind};
use serf::{Member, Status};
use server::leader::reconcile::{member_writes, reap_absent};
use server::leader::restarts::Restarts;
use server::request::Write;
use state::View;

use super::unknown_nodes::UnknownNodes;

/// Maximum number of new members in one reconciliation, so that thousands of joins delay neither a
/// failure nor the other tasks of the leader.
const JOINS_MAX: usize = 1024;

/// Members during one term of leadership. All times are monotonic.
pub(super) struct MemberTracker {
    own: NodeName,
    datacenter: String,
    /// Members, sorted by name.
    members: Arc<Vec<Arc<Member>>>,
    alive: usize,
    /// Names of the members that may differ from the catalog.
    dirty: BTreeSet<Arc<str>>,
    /// The catalog may have nodes of agents that are not members.
    may_have_absent: bool,
    unknown: UnknownNodes,
    restarts: Restarts,
}

impl MemberTracker {
    pub fn new(own: NodeName, datacenter: String) -> Self {
        Self {
            own,
            datacenter,
            members: Arc::default(),
            alive: 0,
            dirty: BTreeSet::new(),
            may_have_absent: true,
            unknown: UnknownNodes::default(),
            restarts: Restarts::default(),
        }
    }

    /// Returns the number of live agents.
    pub fn alive(&self) -> usize {
        self.alive
    }

    /// Takes the current members of the pool.
    pub fn update(&mut self, members: Arc<Vec<Arc<Member>>>, now: Duration) {
        for (old, new) in serf::differences(&self.members, &members) {
            let old = old.filter(|it| self.is_agent(it));
            let new = new.filter(|it| self.is_agent(it));
            self.alive += usize::from(new.is_some_and(|it| it.status == Status::Alive));
            self.alive -= usize::from(old.is_some_and(|it| it.status == Status::Alive));
            if let Some(member) = new {
                self.dirty.insert(member.name.clone());
                self.unknown.note_present(&member.name, now);
            } else if let Some(member) = old {
                self.may_have_absent = true;
                self.unknown.note_removed(&member.name);
            }
        }
        self.members = members;
    }

    /// Selects all members and nodes, to repair changes of the catalog.
    pub fn recheck_all(&mut self) {
        self.dirty = self.members.iter().map(|it| it.name.clone()).collect();
        self.may_have_absent = true;
    }

    /// Returns the writes that are due, and the time at which more will be. `servers` is the Raft
    /// configuration.
    pub async fn writes(
        &mut self,
        view: &View,
        servers: &[ServerId],
        now: Duration,
    ) -> (Vec<Write>, Option<Duration>) {
        let mut differing = Vec::new();
        let mut joins = 0;
        for name in std::mem::take(&mut self.dirty) {
            tokio::task::coop::consume_budget().await;
            let Ok(index) = self.members.binary_search_by(|it| it.name.cmp(&name)) else {
                continue;
            };
            let member = &self.members[index];
            let is_join =
                member.status == Status::Alive && view.check(&name, SERF_CHECK_ID).is_none();
            if !is_join || joins < JOINS_MAX {
                let member = convert(member);
                if member_writes(view, &member, &self.own, &self.datacenter).is_empty() {
                    continue;
                }
                differing.push(member);
            }
            joins += usize::from(is_join);
            self.dirty.insert(name);
        }
        let restart_ends = self.restarts.excuse(&mut differing, now);
        let mut writes = Vec::from_iter(
            differing.iter().flat_map(|it| member_writes(view, it, &self.own, &self.datacenter)),
        );
        let mut grace_ends = None;
        if self.may_have_absent {
            let names = self.members.iter().filter(|it| self.is_agent(it)).map(|it| &*it.name);
            let mut absent = reap_absent(view, names, &self.own, &self.datacenter);
            self.may_have_absent = !absent.is_empty();
            grace_ends = self.unknown.hold_back(&mut absent, view, servers, now);
            writes.append(&mut absent);
        }
        let next_joins = (joins > JOINS_MAX).then_some(now);
        (writes, [restart_ends, grace_ends, next_joins].into_iter().flatten().min())
    }

    fn is_agent(&self, member: &Member) -> bool {
        member_tags::kind(member).is_some() && member_tags::tag(member, "dc") == self.datacenter
    }
}

/// Converts a member. After a migration, the servers of Consul are ordinary nodes.
fn convert(member: &Member) -> AgentMember {
    let mut converted = member_tags::agent_member(member);
    if member_tags::kind(member) == Some(AgentKind::ConsulServer) {
        converted.tags.insert("role".to_owned(), "node".to_owned());
    }
    converted
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn member(number: usize, status: Status) -> Arc<Member> {
        let tags = BTreeMap::from([("role".into(), "node".into()), ("dc".into(), "dc1".into())]);
        Arc::new(Member {
            name: format!("n{number:05}").into(),
            addr: ([10, 0, 0, 1], 8301).into(),
            tags: gossip::Tags::from(&tags),
            status,
            versions: gossip::Versions::OURS,
            incarnation: 1,
        })
    }

    #[tokio::test]
    async fn only_changed_members_are_compared_and_joins_are_written_in_batches() {
        let view = state::Store::new().reader().view();
        let now = Duration::ZERO;
        let mut tracker = MemberTracker::new("leader".into(), "dc1".to_owned());
        let mut members = Vec::from_iter((0..2000).map(|number| member(number, Status::Left)));
        tracker.update(Arc::new(members.clone()), now);
        assert!(tracker.writes(&view, &[], now).await.0.is_empty());

        members[7] = member(7, Status::Alive);
        tracker.update(Arc::new(members), now);
        assert!(tracker.dirty.len() == 1 && !tracker.may_have_absent);
        for _until_written in 0..2 {
            assert_eq!(tracker.writes(&view, &[], now).await.0.len(), 1);
        }

        tracker.update(Arc::new((0..2000).map(|it| member(it, Status::Alive)).collect()), now);
        let (writes, again_at) = tracker.writes(&view, &[], now).await;
        assert_eq!((writes.len(), again_at, tracker.alive()), (JOINS_MAX, Some(now), 2000));
    }
}
