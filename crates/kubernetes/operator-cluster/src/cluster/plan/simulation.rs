//! Simulation of the plan with random faults. It checks invariants, and that each run reaches the
//! wanted state.
//!
//! The simulation models pods, volumes and voters. Actions take several steps, and any
//! reconciliation can be the last one of an operator, so that the next one only has the stored
//! state.

use model::{RaftConfiguration, RaftServer};
use proptest::prelude::{Just, ProptestConfig, Strategy, prop, prop_oneof, proptest};

use super::*;
use crate::cluster::fetch::{Claim, ServerPod, Workload};

/// Seconds between two reconciliations.
const PASS: i64 = 2;
/// Maximum number of reconciliations until the wanted state is reached.
const PASSES_MAX: usize = 400;

/// A server's volume: the server's ID on it, and whether it is usable.
#[derive(Clone, Debug)]
struct Disk {
    id: Option<u32>,
    lost: bool,
}

#[derive(Clone, Debug)]
struct Pod {
    revision: u32,
    created: i64,
    /// Passes until it is up; it ends when `leaving` is at zero.
    starts_in: u32,
    leaving: Option<u32>,
    ready_since: Option<i64>,
}

#[derive(Clone, Debug)]
struct Peer {
    id: u32,
    voter: bool,
    since: i64,
}

/// A simulated cluster, with the state of Kubernetes and Raft.
#[derive(Clone, Debug)]
struct World {
    now: i64,
    /// Size in the spec of the StatefulSet.
    wanted: i32,
    /// Size that Kubernetes acts on.
    size: i32,
    /// Passes for which the operator stalls after it next decides to remove a server.
    operator_stall: u32,
    /// Passes for which Kubernetes delays the next deletion of a server.
    kubernetes_stall: u32,
    revision: u32,
    next_id: u32,
    pods: Vec<Option<Pod>>,
    disks: Vec<Option<Disk>>,
    peers: Vec<Peer>,
    leader: Option<u32>,
}

impl World {
    fn new(size: i32) -> Self {
        let count = u32::try_from(size).expect("a size");
        let pod =
            Pod { revision: 0, created: 0, starts_in: 0, leaving: None, ready_since: Some(0) };
        Self {
            now: 1_800_000_000,
            wanted: size,
            size,
            operator_stall: 0,
            kubernetes_stall: 0,
            revision: 0,
            next_id: count,
            pods: (0..count).map(|_| Some(pod.clone())).collect(),
            disks: (0..count).map(|id| Some(Disk { id: Some(id), lost: false })).collect(),
            peers: (0..count).map(|id| Peer { id, voter: true, since: 0 }).collect(),
            leader: Some(0),
        }
    }

    fn is_up(&self, id: u32) -> bool {
        self.pods.iter().zip(&self.disks).any(|(pod, disk)| {
            disk.as_ref().is_some_and(|disk| disk.id == Some(id) && !disk.lost)
                && pod.as_ref().is_some_and(|pod| pod.starts_in == 0 && pod.leaving.is_none())
        })
    }

    fn has_majority(&self) -> bool {
        let voters = || self.peers.iter().filter(|peer| peer.voter);
        voters().filter(|peer| self.is_up(peer.id)).count() * 2 > voters().count()
    }

    /// Advances Kubernetes and the servers by one step.
    fn reconcile_once(&mut self) {
        self.now += PASS;
        if self.wanted < self.size && self.kubernetes_stall > 0 {
            self.kubernetes_stall -= 1;
        } else {
            self.size = self.wanted;
        }
        let size = usize::try_from(self.size).expect("a size");
        for ordinal in 0..self.pods.len().max(size) {
            if ordinal >= self.pods.len() {
                self.pods.push(None);
                self.disks.push(None);
            }
            let disk = &mut self.disks[ordinal];
            match &mut self.pods[ordinal] {
                None if ordinal < size => {
                    disk.get_or_insert(Disk { id: None, lost: false });
                    let revision = self.revision;
                    let created = self.now;
                    self.pods[ordinal] = Some(Pod {
                        revision,
                        created,
                        starts_in: 2,
                        leaving: None,
                        ready_since: None,
                    });
                }
                None => {}
                Some(pod) => match &mut pod.leaving {
                    Some(0) => self.pods[ordinal] = None,
                    Some(left) => *left -= 1,
                    None if ordinal >= size => pod.leaving = Some(1),
                    None if disk.as_ref().is_none_or(|disk| disk.lost) => pod.ready_since = None,
                    None if pod.starts_in > 0 => pod.starts_in -= 1,
                    None => {
                        if let Some(disk) = disk.as_mut().filter(|disk| disk.id.is_none()) {
                            disk.id = Some(self.next_id);
                            self.next_id += 1;
                        }
                    }
                },
            }
        }
        if !self.has_majority() {
            self.leader = None;
        } else if self.leader.is_none_or(|leader| !self.is_up(leader)) {
            self.leader = self
                .peers
                .iter()
                .find(|peer| peer.voter && self.is_up(peer.id))
                .map(|peer| peer.id);
        }
        if self.leader.is_some() {
            self.add_and_promote();
        }
        for ordinal in 0..self.pods.len() {
            let id = self.disks[ordinal].as_ref().and_then(|disk| disk.id);
            let works = self.leader.is_some() && id.is_some_and(|id| self.is_up(id));
            if let Some(pod) = &mut self.pods[ordinal] {
                pod.ready_since = if works { pod.ready_since.or(Some(self.now)) } else { None };
            }
        }
    }

    /// Adds new servers as non-voters and promotes them after a delay.
    fn add_and_promote(&mut self) {
        let up: Vec<u32> = self
            .disks
            .iter()
            .flatten()
            .filter_map(|disk| disk.id)
            .filter(|id| self.is_up(*id))
            .collect();
        for id in &up {
            if self.peers.iter().all(|peer| peer.id != *id) {
                self.peers.push(Peer { id: *id, voter: false, since: self.now });
            }
        }
        let now = self.now;
        if let Some(peer) = self
            .peers
            .iter_mut()
            .find(|peer| !peer.voter && up.contains(&peer.id) && now - peer.since >= 10)
        {
            peer.voter = true;
        }
    }

    fn observed(&self) -> Observed {
        let text = |id: u32| format!("id-{id}");
        let name = |ordinal: usize| format!("s-{ordinal}");
        let server = |(ordinal, pod): (usize, &Option<Pod>)| {
            let pod = pod.as_ref()?;
            let disk = self.disks[ordinal].as_ref().filter(|disk| !disk.lost);
            let is_up = pod.starts_in == 0;
            Some(ServerPod {
                name: name(ordinal),
                id: disk.filter(|_| is_up).and_then(|disk| disk.id).map(text),
                address: is_up.then(|| format!("10.0.0.{ordinal}")),
                ready: pod.ready_since.is_some(),
                connected: pod.ready_since.is_some(),
                ready_since: pod.ready_since,
                unschedulable_since: disk.is_none().then_some(pod.created),
                created: pod.created,
                revision: Some(pod.revision.to_string()),
                terminating: pod.leaving.is_some(),
                ..ServerPod::default()
            })
        };
        let node = |id: u32| {
            self.disks.iter().position(|disk| disk.as_ref().is_some_and(|disk| disk.id == Some(id)))
        };
        let peer = |peer: &Peer| RaftServer {
            id: text(peer.id).as_str().into(),
            node: node(peer.id).map_or_else(|| "(unknown)".to_owned(), name),
            leader: self.leader == Some(peer.id),
            voter: peer.voter,
            ..RaftServer::default()
        };
        let claim = |(ordinal, disk): (usize, &Option<Disk>)| {
            let disk = disk.as_ref()?;
            Some(Claim {
                name: format!("data-{}", name(ordinal)),
                lost: disk.lost,
                ..Claim::default()
            })
        };
        let servers = self.peers.iter().map(peer).collect();
        Observed {
            servers: Workload {
                exists: true,
                current: true,
                desired: self.wanted,
                ..Workload::default()
            },
            revision: Some(self.revision.to_string()),
            pods: self.pods.iter().enumerate().filter_map(server).collect(),
            claims: self.disks.iter().enumerate().filter_map(claim).collect(),
            raft: self
                .leader
                .map(|_| RaftConfiguration { servers, ..RaftConfiguration::default() }),
            ..Observed::default()
        }
    }

    fn ordinal(&self, pod: &str) -> usize {
        pod.strip_prefix("s-").and_then(|text| text.parse().ok()).expect("a pod of the cluster")
    }

    /// Executes an action and checks that it is allowed.
    fn act(&mut self, action: &Action) {
        let number = |id: &str| {
            id.strip_prefix("id-").and_then(|text| text.parse::<u32>().ok()).expect("an id")
        };
        let worked = self.has_majority();
        match action {
            Action::None => {}
            Action::Restart { pods } => {
                assert!(pods.len() == 1 || !worked, "{pods:?} at once");
                for pod in pods {
                    let ordinal = self.ordinal(pod);
                    let id = self.disks[ordinal].as_ref().and_then(|disk| disk.id);
                    let voters = self.peers.iter().filter(|peer| peer.voter).count();
                    assert!(
                        id.is_none() || id != self.leader || voters == 1,
                        "the leader was restarted as such"
                    );
                    if let Some(pod) = &mut self.pods[ordinal] {
                        pod.leaving.get_or_insert(0);
                    }
                }
            }
            Action::TransferLeader { to } => {
                let to = number(to.as_deref().expect("somebody"));
                assert!(self.is_up(to), "leadership goes to a server that is away");
                self.leader = Some(to);
            }
            Action::Leave { pod } => {
                let ordinal = self.ordinal(pod);
                let id = self.disks[ordinal].as_ref().and_then(|disk| disk.id);
                assert_ne!(id, self.leader, "the leader leaves");
                self.peers.retain(|peer| Some(peer.id) != id);
                // The agent stops, and its container restarts.
                if let Some(pod) = &mut self.pods[ordinal] {
                    pod.starts_in = 2;
                }
            }
            Action::RemovePeer { id } => {
                let id = number(id);
                assert!(!self.is_up(id), "a living server was removed");
                self.peers.retain(|peer| peer.id != id);
            }
            Action::DeleteVolume { claim, pod } => {
                let ordinal =
                    self.ordinal(claim.strip_prefix("data-").expect("a claim of the cluster"));
                let disk = self.disks[ordinal].take();
                let is_member =
                    disk.is_some_and(|disk| self.peers.iter().any(|peer| Some(peer.id) == disk.id));
                assert!(!is_member, "the volume of a member was deleted");
                if pod.is_some() {
                    self.pods[ordinal] = None;
                }
            }
        }
        assert!(!worked || self.peers.iter().any(|peer| peer.voter), "no voter is left");
        // One server may already be down because of a fault; the action must not lose the quorum.
        assert!(
            !worked
                || self.has_majority()
                || matches!(action, Action::Restart { .. }) && self.size <= 2,
            "{action:?} cost the majority"
        );
    }

    fn is_settled(&self, desired: &PlanSpec) -> bool {
        let size = usize::try_from(desired.replicas).expect("a size");
        let pods: Vec<&Pod> = self.pods.iter().flatten().collect();
        self.size == desired.replicas
            && pods.len() == size
            && pods.iter().all(|pod| pod.ready_since.is_some() && pod.revision == self.revision)
            && self.peers.len() == size
            && self.peers.iter().all(|peer| peer.voter)
            && self.disks.iter().flatten().count() == size
    }
}

/// External event or fault.
#[derive(Clone, Debug)]
enum Event {
    Resize(i32),
    NewTemplate,
    KillPod(usize),
    LoseVolume(usize),
    StallOperator(u32),
    StallKubernetes(u32),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        prop::sample::select(vec![1, 3, 5, 7]).prop_map(Event::Resize),
        Just(Event::NewTemplate),
        (0..7_usize).prop_map(Event::KillPod),
        (0..7_usize).prop_map(Event::LoseVolume),
        (1..20_u32).prop_map(Event::StallOperator),
        (1..20_u32).prop_map(Event::StallKubernetes),
    ]
}

fn run(events: &[(Event, usize)]) {
    let mut world = World::new(3);
    let mut desired = PlanSpec {
        cluster: "c".to_owned(),
        servers: "s".to_owned(),
        replicas: 3,
        replace_after: Some(30),
        deletes_volumes: true,
        window_open: true,
        ..PlanSpec::default()
    };
    let mut plan_state = PlanState::default();
    let mut outage = 0;
    let mut reconcile_once = |world: &mut World, desired: &PlanSpec| {
        world.reconcile_once();
        let observed = world.observed();
        let before = plan_state.clone().revised(&observed);
        world.wanted = before.size_or(world.wanted);
        outage = if observed.raft.is_none() { outage + PASS } else { 0 };
        let plan = plan(&PlanSpec { outage, ..desired.clone() }, &observed, &before, world.now);
        world.act(&plan.action);
        if plan.plan_state.size < before.size {
            (0..std::mem::take(&mut world.operator_stall)).for_each(|_| world.reconcile_once());
        }
        plan_state = plan.plan_state;
    };
    for (event, passes) in events {
        // Only faults that the cluster can tolerate are injected. The recovery tests cover the
        // others.
        let is_whole = world.has_majority()
            && world.peers.iter().all(|peer| peer.voter && world.is_up(peer.id));
        match event {
            Event::Resize(size) => desired.replicas = *size,
            Event::NewTemplate => world.revision += 1,
            Event::StallOperator(passes) => world.operator_stall = *passes,
            Event::StallKubernetes(passes) => world.kubernetes_stall = *passes,
            Event::KillPod(ordinal) if is_whole && world.peers.len() > 2 => {
                if let Some(pod) = world.pods.get_mut(*ordinal) {
                    *pod = None;
                }
            }
            Event::LoseVolume(ordinal) if is_whole && world.peers.len() > 2 => {
                if let (Some(Some(disk)), Some(pod)) =
                    (world.disks.get_mut(*ordinal), world.pods.get_mut(*ordinal))
                {
                    disk.lost = true;
                    *pod = None;
                }
            }
            Event::KillPod(_) | Event::LoseVolume(_) => {}
        }
        for _ in 0..*passes {
            reconcile_once(&mut world, &desired);
        }
    }
    for _ in 0..PASSES_MAX {
        if world.is_settled(&desired) {
            return;
        }
        reconcile_once(&mut world, &desired);
    }
    panic!("no end: {world:#?}\n{plan_state:#?}");
}

#[test]
fn a_server_that_joins_again_during_its_removal_is_removed_with_its_volume() {
    for passes in 1..20 {
        for stall in [Event::StallOperator(passes), Event::StallKubernetes(passes)] {
            // With two servers, the majority depends on the one that returns.
            for (from, to) in [(5, 3), (2, 1)] {
                run(&[(Event::Resize(from), 60), (stall.clone(), 0), (Event::Resize(to), 0)]);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn the_quorum_is_kept_and_the_wanted_state_is_reached(
        events in prop::collection::vec((event(), 0..40_usize), 1..8)
    ) {
        run(&events);
    }
}
