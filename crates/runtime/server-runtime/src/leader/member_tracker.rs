//! Selection of the members that the leader compares with the catalog.
//!
//! A member is compared after it has changed, and again until the catalog agrees with it. The work
//! for an event therefore does not include the other members of the pool.
//!
//! The leader probes two kinds of nodes itself. A node that gossip does not know leaves discovery
//! if it is silent. A member that had failed before the election only becomes critical if it is
//! silent, because this server may have been the one without a network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use model::{AgentMember, MemberStatus, NodeName, SERF_CHECK_ID, ServerId};
use serf::member_tags::{self, AgentKind};
use serf::{Member, Status};
use server::leader::reconcile::{end_silence, mark_silent, member_writes, reap_absent};
use server::leader::restarts::Restarts;
use server::limits::UNKNOWN_NODE_GRACE;
use server::request::Write;
use state::View;

use super::probes::{Probes, Verdict};
use super::unknown_nodes::UnknownNodes;

/// Maximum number of new members in one reconciliation, so that thousands of joins delay neither a
/// failure nor the other tasks of the leader.
const JOINS_MAX: usize = 1024;

/// Maximum number of ports at which an unknown node is probed.
const PORTS_MAX: usize = 4;

/// Default of `ports.serf_lan`.
const DEFAULT_PORT: u16 = 8301;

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
    /// Addresses of the members that have been failed since before this term.
    failed_earlier: BTreeMap<Arc<str>, SocketAddr>,
    probes: Probes,
    /// Names of the nodes whose probes are due.
    due_probes: Vec<Arc<str>>,
    /// The log has said that most nodes are silent.
    has_reported_silence: bool,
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
            failed_earlier: BTreeMap::new(),
            probes: Probes::default(),
            due_probes: Vec::new(),
            has_reported_silence: false,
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
                if member.status != Status::Failed {
                    self.failed_earlier.remove(&member.name);
                } else if self.members.is_empty() {
                    self.failed_earlier.insert(member.name.clone(), member.addr);
                }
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
        let mut absent = Vec::new();
        let mut grace_ends = None;
        if self.may_have_absent {
            let names = self.members.iter().filter(|it| self.is_agent(it)).map(|it| &*it.name);
            absent = reap_absent(view, names, &self.own, &self.datacenter);
            self.may_have_absent = !absent.is_empty();
            grace_ends = self.unknown.hold_back(&mut absent, view, servers, now);
        }
        let mut probed = self.apply_probes(view, &mut differing, now);
        let mut writes = Vec::from_iter(
            differing.iter().flat_map(|it| member_writes(view, it, &self.own, &self.datacenter)),
        );
        writes.append(&mut absent);
        writes.append(&mut probed);
        let next_joins = (joins > JOINS_MAX).then_some(now);
        let times = [restart_ends, grace_ends, next_joins, self.probes.next_round()];
        (writes, times.into_iter().flatten().min())
    }

    /// Returns the writes for unknown nodes that follow from their probes. Changes members with an
    /// unconfirmed failure to leaving ones, whose records stay as they are.
    fn apply_probes(
        &mut self,
        view: &View,
        members: &mut [AgentMember],
        now: Duration,
    ) -> Vec<Write> {
        if now >= UNKNOWN_NODE_GRACE {
            self.failed_earlier.clear();
        }
        let is_healthy =
            |name: &&str| view.check(name, SERF_CHECK_ID).is_some_and(|it| !it.is_critical());
        let unknown = self.unknown.in_grace(now).filter(is_healthy);
        let unknown = Vec::from_iter(unknown.filter_map(|name| view.node(name)));
        let failed = members.iter_mut().filter(|it| self.failed_earlier.contains_key(&*it.name));
        let failed = Vec::from_iter(failed);
        let names =
            unknown.iter().map(|it| it.node.as_str()).chain(failed.iter().map(|it| &*it.name));
        self.due_probes = self.probes.advance(names.map(Arc::from), now);
        for member in failed {
            if self.probes.verdict(&member.name) != Verdict::Silent {
                member.status = MemberStatus::Leaving.number();
            }
        }
        let are_most_silent = self.probes.are_most_silent(self.alive);
        if are_most_silent
            && unknown.iter().any(|it| self.probes.verdict(&it.node) == Verdict::Silent)
            && !std::mem::replace(&mut self.has_reported_silence, true)
        {
            tracing::warn!(target: "agent::leader", "most nodes do not answer probes, so they stay in discovery for now; check the network of the servers");
        }
        let writes = unknown.into_iter().filter_map(|node| match self.probes.verdict(&node.node) {
            Verdict::Responds => end_silence(view, node, &self.datacenter),
            Verdict::Silent if !are_most_silent => mark_silent(view, node, &self.datacenter),
            Verdict::Silent | Verdict::Pending => None,
        });
        writes.collect()
    }

    /// Returns the nodes that gossip does not know and that answer no probe.
    pub fn silent_nodes(&self, view: &View, now: Duration) -> Vec<Arc<model::Node>> {
        let unknown = self.unknown.in_grace(now).filter_map(|name| view.node(name));
        unknown.filter(|it| self.probes.verdict(&it.node) == Verdict::Silent).cloned().collect()
    }

    /// Records that these nodes have answered a probe.
    pub fn note_responses(&mut self, names: &BTreeSet<Arc<str>>) {
        self.probes.note_responses(names);
    }

    /// Returns the names and addresses for the probes that [`Self::writes`] has scheduled.
    pub fn take_probes(&mut self, view: &View) -> Vec<(Arc<str>, SocketAddr)> {
        let mut probes = Vec::new();
        let mut ports = None;
        for name in std::mem::take(&mut self.due_probes) {
            if let Some(address) = self.failed_earlier.get(&name) {
                probes.push((name, *address));
            } else if let Some(ip) =
                view.node(&name).and_then(|it| it.address.parse::<IpAddr>().ok())
            {
                let ports = ports.get_or_insert_with(|| self.usual_ports());
                probes.extend(ports.iter().map(|port| (name.clone(), SocketAddr::new(ip, *port))));
            }
        }
        probes
    }

    /// Returns the default gossip port and the most frequent ones, because the catalog has none.
    pub fn usual_ports(&self) -> Vec<u16> {
        let mut counts = BTreeMap::from([(DEFAULT_PORT, self.members.len())]);
        for member in self.members.iter() {
            *counts.entry(member.addr.port()).or_default() += 1;
        }
        let mut ports = Vec::from_iter(counts.keys().copied());
        ports.sort_by_key(|port| std::cmp::Reverse(counts[port]));
        ports.truncate(PORTS_MAX);
        ports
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
