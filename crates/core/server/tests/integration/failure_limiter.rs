//! Tests of the limit on mass failures, with members that fail and recover at any time.

use std::time::Duration;

use crate::common::{Fixture, reconcile};
use model::{AgentMember, MemberStatus, NodeName, SERF_CHECK_ID};
use proptest::prelude::*;
use server::leader::failure_limiter::{FailureLimiter, Plan};

const MINUTE: Duration = Duration::from_secs(60);

/// Duration of a write.
const WRITING: Duration = Duration::from_millis(300);

/// Gossip pool, catalog and failure limiter of a leader.
struct Cluster {
    fixture: Fixture,
    members: Vec<AgentMember>,
    limiter: FailureLimiter,
    now: Duration,
    /// Times at which nodes became critical.
    admitted: Vec<Duration>,
}

impl Cluster {
    fn new(size: usize, percent: u8) -> Self {
        let members = (0..size).map(member).collect();
        let fixture = Fixture::new();
        let mut cluster = Self {
            fixture,
            members,
            limiter: FailureLimiter::new(percent),
            now: Duration::ZERO,
            admitted: Vec::new(),
        };
        cluster.pass();
        assert!(cluster.criticals().is_empty());
        cluster
    }

    fn set(&mut self, number: usize, status: MemberStatus) {
        self.members[number].status = status.number();
    }

    fn alive(&self) -> usize {
        self.members.iter().filter(|member| member.status == MemberStatus::Alive.number()).count()
    }

    fn plan(&mut self) -> Plan {
        let view = self.fixture.reader.view();
        let writes = reconcile(&view, &self.members, &NodeName::new("n0"), "dc1");
        let alive = self.members.iter().filter(|it| it.status == MemberStatus::Alive.number());
        self.limiter.plan(writes, &view, alive.count(), self.now)
    }

    /// Executes a reconciliation like the leader, and returns its plan without the writes.
    fn pass(&mut self) -> Plan {
        let mut plan = self.plan();
        for write in std::mem::take(&mut plan.free) {
            self.fixture.write(&write).expect("accepted");
        }
        for write in std::mem::take(&mut plan.admitted) {
            self.fixture.write(&write).expect("accepted");
            self.admitted.push(self.now);
            self.now += WRITING;
            self.limiter.turned(self.now);
        }
        plan
    }

    fn is_critical(&self, number: usize) -> bool {
        let view = self.fixture.reader.view();
        view.check(&self.members[number].name, SERF_CHECK_ID)
            .is_some_and(|check| check.is_critical())
    }

    fn criticals(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|number| self.is_critical(*number)).collect()
    }

    fn failed(&self) -> Vec<usize> {
        let failed = |number: &usize| self.members[*number].status == MemberStatus::Failed.number();
        (0..self.members.len()).filter(failed).collect()
    }

    /// Returns the number of nodes that became critical within the last minute.
    fn within_a_minute(&self) -> usize {
        self.admitted.iter().filter(|turn| **turn + MINUTE > self.now).count()
    }
}

fn member(number: usize) -> AgentMember {
    let id = format!("11111111-2222-3333-4444-{number:012}");
    let tags = [("role", "node"), ("dc", "dc1"), ("id", &id)];
    AgentMember {
        name: format!("n{number}"),
        addr: format!("10.0.0.{number}"),
        tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        status: MemberStatus::Alive.number(),
        ..AgentMember::default()
    }
}

#[test]
fn a_fifth_of_the_live_nodes_fails_per_minute_in_order_of_waiting_time() {
    let mut cluster = Cluster::new(20, 20);
    (4..14).for_each(|number| cluster.set(number, MemberStatus::Failed));
    let plan = cluster.pass();
    assert_eq!((plan.waiting, plan.newly_waiting), (8, 8), "a fifth of the 10 that live");
    assert_eq!(cluster.criticals(), [4, 5]);
    assert_eq!(plan.again_at, Some(MINUTE));
    // A waiting node recovers, and another node fails that precedes all others by name.
    cluster.set(6, MemberStatus::Alive);
    cluster.set(1, MemberStatus::Failed);
    let plan = cluster.pass();
    assert_eq!((plan.waiting, plan.newly_waiting), (8, 1));
    cluster.now += MINUTE;
    assert_eq!(cluster.pass().waiting, 6);
    assert_eq!(cluster.criticals(), [4, 5, 7, 8], "who failed last waits");
    // A critical node recovers while others are waiting.
    cluster.set(4, MemberStatus::Alive);
    cluster.pass();
    assert!(!cluster.is_critical(4));
}

#[test]
fn without_a_limit_no_write_is_held_back() {
    let mut cluster = Cluster::new(9, 0);
    (1..9).for_each(|number| cluster.set(number, MemberStatus::Failed));
    let view = cluster.fixture.reader.view();
    let writes = reconcile(&view, &cluster.members, &NodeName::new("n0"), "dc1");
    let plan = cluster.plan();
    assert_eq!(format!("{:?}", plan.free), format!("{writes:?}"));
    assert!(plan.admitted.is_empty() && plan.waiting == 0 && plan.again_at.is_none());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_limit_holds_and_every_failed_node_becomes_critical(
        size in 1usize..30,
        percent in 1u8..=100,
        steps in prop::collection::vec((prop::collection::vec((0usize..30, any::<bool>()), 0..12), 0u64..50), 1..25),
    ) {
        let mut cluster = Cluster::new(size, percent);
        for (changes, pause) in steps {
            for (number, is_alive) in changes {
                let status = if is_alive { MemberStatus::Alive } else { MemberStatus::Failed };
                cluster.set(number % size, status);
            }
            let before = cluster.admitted.len();
            let plan = cluster.pass();
            let budget = (cluster.alive() * usize::from(percent) / 100).max(1);
            let is_in_budget = cluster.admitted.len() == before || cluster.within_a_minute() <= budget;
            prop_assert!(is_in_budget, "{:?} with a budget of {budget}", cluster.admitted);
            let (failed, criticals) = (cluster.failed(), cluster.criticals());
            prop_assert!(criticals.iter().all(|number| failed.contains(number)), "who lives is never critical");
            prop_assert_eq!(plan.waiting, failed.len() - criticals.len());
            prop_assert_eq!(plan.again_at.is_some(), plan.waiting > 0);
            cluster.now += Duration::from_secs(pause);
        }
        // Reconcile at each requested time until there is none.
        for _ in 0..3 * size + 3 {
            let Some(again_at) = cluster.pass().again_at else { break };
            cluster.now = cluster.now.max(again_at);
        }
        prop_assert_eq!(cluster.failed(), cluster.criticals());
    }
}
