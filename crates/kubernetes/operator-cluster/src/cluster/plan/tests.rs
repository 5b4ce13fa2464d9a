//! Unit tests of the plan: failures and changes, each with the expected next step.

use model::{RaftConfiguration, RaftServer};

use super::*;
use crate::cluster::consul::OwnView;
use crate::cluster::fetch::{Claim, ServerPod, Workload};
use crate::cluster::request::{Act, Request};

const NOW: i64 = 1_800_000_000;

fn pod(ordinal: i32, ready: bool, revision: &str) -> ServerPod {
    ServerPod {
        name: format!("s-{ordinal}"),
        id: Some(format!("id-{ordinal}")),
        address: Some(format!("10.0.0.{ordinal}")),
        ready,
        connected: ready,
        ready_since: ready.then_some(NOW - SETTLED_SECONDS),
        created: NOW - 1000,
        revision: Some(revision.to_owned()),
        ..ServerPod::default()
    }
}

fn claim(ordinal: i32) -> Claim {
    Claim { name: format!("data-s-{ordinal}"), size: "1Gi".to_owned(), ..Claim::default() }
}

/// Returns servers with consecutive ordinals from 0, each with its readiness and revision; all are
/// voters. `leader` is an ordinal.
fn observed(pods: &[(bool, &str)], leader: Option<i32>) -> Observed {
    let ordinals = || (0..).zip(pods);
    let peer = |ordinal: i32| RaftServer {
        id: format!("id-{ordinal}").as_str().into(),
        node: format!("s-{ordinal}"),
        leader: Some(ordinal) == leader,
        voter: true,
        ..RaftServer::default()
    };
    Observed {
        servers: Workload { exists: true, current: true, ..Workload::default() },
        revision: Some("new".to_owned()),
        pods: ordinals()
            .map(|(ordinal, (ready, revision))| pod(ordinal, *ready, revision))
            .collect(),
        claims: ordinals().map(|(ordinal, _)| claim(ordinal)).collect(),
        raft: leader.map(|_| RaftConfiguration {
            servers: ordinals().map(|(ordinal, _)| peer(ordinal)).collect(),
            ..RaftConfiguration::default()
        }),
        ..Observed::default()
    }
}

fn desired(replicas: i32) -> PlanSpec {
    PlanSpec {
        cluster: "c".to_owned(),
        servers: "s".to_owned(),
        replicas,
        replace_after: Some(300),
        deletes_volumes: true,
        window_open: true,
        ..PlanSpec::default()
    }
}

fn plan_state(size: i32) -> PlanState {
    PlanState {
        size,
        bootstrapped: true,
        voters: (0..size).map(|ordinal| format!("id-{ordinal}")).collect(),
        ..PlanState::default()
    }
}

fn act(desired: &PlanSpec, observed: &Observed, size: i32) -> Action {
    plan(desired, observed, &plan_state(size), NOW).action
}

fn restart(ordinal: i32) -> Action {
    Action::Restart { pods: vec![format!("s-{ordinal}")] }
}

fn transfer(to: i32) -> Action {
    Action::TransferLeader { to: Some(format!("id-{to}")) }
}

fn request(act: Act) -> Option<Request> {
    Some(Request { id: "r".to_owned(), act })
}

#[test]
fn an_up_to_date_cluster_is_left_alone() {
    let plan = plan(&desired(3), &observed(&[(true, "new"); 3], Some(0)), &plan_state(3), NOW);
    assert_eq!(plan, Plan { plan_state: plan_state(3), ..Plan::default() });
}

#[test]
fn an_update_waits_for_a_ready_server_that_the_leader_does_not_reach() {
    let mut observed = observed(&[(true, "old"), (true, "new"), (true, "old")], Some(2));
    observed.pods[1].connected = false;
    assert_eq!(act(&desired(3), &observed, 3), Action::default());
}

#[test]
fn an_update_waits_for_outside_servers_that_the_majority_needs() {
    let joined = PlanSpec { has_others: true, ..desired(3) };
    let mut observed = observed(&[(true, "old"); 5], Some(0));
    observed.pods.truncate(3);
    observed.claims.truncate(3);
    observed.failure_tolerance = Some(0);
    assert_eq!(act(&joined, &observed, 3), Action::None);
    observed.failure_tolerance = Some(1);
    assert_eq!(act(&joined, &observed, 3), restart(2));
}

#[test]
fn healthy_outside_servers_count_for_the_repair_of_a_server() {
    let joined = PlanSpec { has_others: true, ..desired(3) };
    let mut observed = observed(&[(true, "new"); 5], Some(0));
    observed.pods.truncate(3);
    observed.claims.truncate(3);
    observed.pods[2] = ServerPod { connected: false, ..pod(2, true, "old") };
    assert_eq!(act(&joined, &observed, 3), Action::None);
    observed.connected = vec!["id-3".to_owned()];
    assert_eq!(act(&joined, &observed, 3), restart(2));
}

#[test]
fn followers_restart_first_and_the_leader_last_after_a_transfer() {
    let three = desired(3);
    assert_eq!(
        act(&three, &observed(&[(true, "old"), (true, "old"), (true, "old")], Some(2)), 3),
        restart(1)
    );
    assert_eq!(
        act(&three, &observed(&[(true, "old"), (true, "new"), (true, "old")], Some(2)), 3),
        restart(0)
    );
    assert_eq!(
        act(&three, &observed(&[(true, "new"), (true, "new"), (true, "old")], Some(2)), 3),
        transfer(0)
    );
    assert_eq!(
        act(&three, &observed(&[(true, "new"), (true, "new"), (true, "old")], Some(0)), 3),
        restart(2)
    );
    // A single server has no follower to transfer leadership to.
    assert_eq!(act(&desired(1), &observed(&[(true, "old")], Some(0)), 1), restart(0));
}

#[test]
fn no_healthy_server_is_restarted_while_another_is_unhealthy() {
    let three = desired(3);
    assert_eq!(
        act(&three, &observed(&[(true, "old"), (false, "new"), (true, "old")], Some(2)), 3),
        Action::None
    );
    assert_eq!(act(&three, &observed(&[(true, "old"), (true, "old")], Some(0)), 3), Action::None);
    assert_eq!(act(&three, &observed(&[(true, "old"); 3], None), 3), Action::None);
    let mut fresh = observed(&[(true, "old"); 3], Some(2));
    fresh.pods[1].ready_since = Some(NOW - SETTLED_SECONDS + 1);
    assert_eq!(act(&three, &fresh, 3), Action::None);
}

#[test]
fn an_unhealthy_outdated_server_is_replaced_first() {
    let three = desired(3);
    assert_eq!(
        act(&three, &observed(&[(false, "old"), (true, "old"), (true, "old")], Some(2)), 3),
        restart(0)
    );
    assert_eq!(
        act(&three, &observed(&[(false, "old"), (true, "old"), (true, "old")], None), 3),
        Action::None
    );
    // The template never worked: no pod is ready, so replacing one can only help.
    assert_eq!(act(&three, &observed(&[(false, "old"); 3], None), 3), restart(0));
}

#[test]
fn waits_until_the_statefulset_has_observed_its_spec() {
    let mut stale = observed(&[(true, "old"); 3], Some(0));
    stale.servers.current = false;
    assert_eq!(act(&desired(3), &stale, 3), Action::None);
}

#[test]
fn supervised_updates_wait_before_the_leader_and_windows_before_all_servers() {
    let last = observed(&[(true, "new"), (true, "new"), (true, "old")], Some(2));
    let supervised = PlanSpec { supervised: true, ..desired(3) };
    assert_eq!(act(&supervised, &last, 3), Action::None);
    // An operation restarts the leader, which then has the new template.
    assert_eq!(act(&supervised, &observed(&[(true, "new"); 3], Some(0)), 3), Action::None);
    let closed = PlanSpec { window_open: false, ..desired(3) };
    assert_eq!(act(&closed, &observed(&[(true, "old"); 3], Some(0)), 3), Action::None);
    assert_eq!(
        act(&closed, &observed(&[(false, "old"), (true, "old"), (true, "old")], Some(1)), 3),
        restart(0)
    );
}

#[test]
fn more_servers_start_at_once_when_all_are_well() {
    let well = plan(&desired(5), &observed(&[(true, "new"); 3], Some(0)), &plan_state(3), NOW);
    assert_eq!((well.action, well.plan_state.size), (Action::None, 5));
    let unready = observed(&[(true, "new"), (true, "new"), (false, "new")], Some(0));
    assert_eq!(plan(&desired(5), &unready, &plan_state(3), NOW).plan_state.size, 3);
}

#[test]
fn scaling_down_removes_servers_one_by_one_with_their_volumes() {
    let three = desired(3);
    assert_eq!(act(&three, &observed(&[(true, "new"); 5], Some(4)), 5), transfer(0));
    let leave = Action::Leave { pod: "s-4".to_owned() };
    assert_eq!(act(&three, &observed(&[(true, "new"); 5], Some(0)), 5), leave);
    // After the server has left, the StatefulSet shrinks, the pod and the volume are deleted, and
    // the next server follows.
    let mut left = observed(&[(true, "new"); 5], Some(0));
    left.raft.as_mut().expect("a leader").servers.pop();
    let shrunk = plan(&three, &left, &plan_state(5), NOW);
    assert_eq!((shrunk.action, shrunk.plan_state.size), (Action::None, 4));
    let ending = plan(&three, &left, &shrunk.plan_state, NOW);
    assert_eq!((ending.action, ending.plan_state.size), (Action::None, 4));
    left.pods.pop();
    let gone = plan(&three, &left, &ending.plan_state, NOW);
    assert_eq!(gone.action, Action::DeleteVolume { claim: "data-s-4".to_owned(), pod: None });
    left.claims.pop();
    assert_eq!(
        plan(&three, &left, &gone.plan_state, NOW).action,
        Action::Leave { pod: "s-3".to_owned() }
    );
}

#[test]
fn no_server_is_removed_if_the_quorum_would_be_lost() {
    let unready = observed(&[(true, "new"), (false, "new"), (true, "new")], Some(0));
    assert_eq!(act(&desired(1), &unready, 3), Action::None);
    // The unhealthy server itself may leave.
    let unready = observed(&[(true, "new"), (true, "new"), (false, "new")], Some(0));
    assert_eq!(act(&desired(1), &unready, 3), Action::RemovePeer { id: "id-2".to_owned() });
}

#[test]
fn scaling_down_names_the_server_that_must_leave() {
    let leaving = plan(&desired(1), &observed(&[(true, "new"); 3], Some(0)), &plan_state(3), NOW);
    let message = leaving.plan_state.operation.expect("an operation").message;
    assert!(message.contains("s-2 to leave"), "{message}");
}

#[test]
fn healthy_outside_servers_count_for_a_removal() {
    let joined = PlanSpec { has_others: true, ..desired(1) };
    let mut observed = observed(&[(true, "new"); 5], Some(0));
    observed.pods.truncate(3);
    observed.claims.truncate(3);
    assert_eq!(act(&joined, &observed, 3), Action::None);
    observed.connected = (0..4).map(|ordinal| format!("id-{ordinal}")).collect();
    assert_eq!(act(&joined, &observed, 3), Action::Leave { pod: "s-2".to_owned() });
    // The leader has not yet noticed that this pod is gone.
    observed.pods.remove(1);
    assert_eq!(act(&joined, &observed, 3), Action::None);
}

#[test]
fn a_server_with_a_new_disk_replaces_its_old_peer() {
    let mut replaced = observed(&[(true, "new"); 3], Some(0));
    replaced.pods[1].id = Some("id-new".to_owned());
    assert_eq!(act(&desired(3), &replaced, 3), Action::RemovePeer { id: "id-1".to_owned() });
    // A server that has not reported its ID may be the missing one.
    replaced.pods[2].id = None;
    assert_eq!(act(&desired(3), &replaced, 3), Action::None);
    let others = PlanSpec { has_others: true, ..desired(3) };
    replaced.pods[2].id = Some("id-2".to_owned());
    assert_eq!(act(&others, &replaced, 3), Action::None);
}

#[test]
fn a_lost_volume_is_replaced_after_a_while_and_never_the_last_majority() {
    let mut lost = observed(&[(true, "new"), (true, "new"), (false, "new")], Some(0));
    lost.claims[2].lost = true;
    lost.pods[2].id = None;
    lost.pods[2].unschedulable_since = Some(NOW - 299);
    assert_eq!(act(&desired(3), &lost, 3), Action::None);
    lost.pods[2].unschedulable_since = Some(NOW - 300);
    assert_eq!(act(&desired(3), &lost, 3), Action::RemovePeer { id: "id-2".to_owned() });
    let manual = PlanSpec { replace_after: None, ..desired(3) };
    assert_eq!(act(&manual, &lost, 3), Action::None);
    lost.raft.as_mut().expect("a leader").servers.pop();
    let new = Action::DeleteVolume { claim: "data-s-2".to_owned(), pod: Some("s-2".to_owned()) };
    assert_eq!(act(&desired(3), &lost, 3), new);
}

#[test]
fn a_lost_majority_is_recovered_only_when_confirmed() {
    let mut lost = observed(&[(false, "new"); 3], None);
    for ordinal in [1, 2] {
        lost.pods[ordinal].id = Some(format!("id-new-{ordinal}"));
    }
    assert!(is_lost(&lost, &plan_state(3).voters, 3));
    assert_eq!(act(&desired(3), &lost, 3), Action::None);
    let asked = |confirm: &str| PlanSpec {
        request: request(Act::RecoverQuorum { confirm: confirm.to_owned() }),
        ..desired(3)
    };
    let refused = plan(&asked("other"), &lost, &plan_state(3), NOW).finished.expect("it ends");
    assert!(!refused.succeeded && refused.message.contains("\"c\""), "{refused:?}");
    let first = plan(&asked("c"), &lost, &plan_state(3), NOW);
    assert_eq!(first.action, Action::None);
    assert_eq!(
        first.plan_state.recovery.as_ref().expect("written down").peers,
        ["id-0@10.0.0.0:8300"]
    );
    let second = plan(&asked("c"), &lost, &first.plan_state, NOW + 1);
    assert_eq!(second.action, restart(0));
    lost.pods[0].created = NOW + 1;
    assert_eq!(plan(&asked("c"), &lost, &second.plan_state, NOW + 2).action, Action::None);
    let mut back = observed(&[(true, "new")], Some(0));
    back.pods.extend(lost.pods.drain(1..));
    let done = plan(&asked("c"), &back, &second.plan_state, NOW + 3);
    assert!(done.finished.expect("it ends").succeeded);
    assert_eq!(done.plan_state.recovery, None);
}

#[test]
fn a_recovery_empties_a_server_that_had_data_but_no_vote() {
    let asked =
        PlanSpec { request: request(Act::RecoverQuorum { confirm: "c".to_owned() }), ..desired(3) };
    let views = [OwnView::Leaderless, OwnView::Leaderless, OwnView::Empty];
    let mut lost = leaderless(&views.map(|view| (view, "new")));
    lost.pods[1].id = Some("joining".to_owned());
    let begun = plan(&asked, &lost, &plan_state(3), NOW).plan_state;
    let mut worse = lost.clone();
    worse.pods[0].own_view = Some(OwnView::Empty);
    assert!(begun.clone().revised(&lost).recovery.is_some());
    assert!(begun.clone().revised(&worse).recovery.is_none());
    let mut back = Observed { claims: lost.claims.clone(), ..observed(&[(true, "new")], Some(0)) };
    back.pods.extend(lost.pods.drain(1..));
    let listed =
        RaftServer { id: "joining".into(), node: "s-1".to_owned(), ..RaftServer::default() };
    back.raft.as_mut().unwrap().servers.push(listed);
    let emptied = plan(&asked, &back, &begun, NOW);
    let (claim, pod) = ("data-s-1".to_owned(), Some("s-1".to_owned()));
    assert_eq!((emptied.action, emptied.finished), (Action::DeleteVolume { claim, pod }, None));
    // Without a recovery, such data can be valuable.
    assert_eq!(act(&desired(3), &back, 3), Action::None);
    assert_eq!(
        plan(&PlanSpec { replace_after: None, ..asked.clone() }, &back, &begun, NOW).action,
        Action::None
    );
    // A former voter whose volume returns can have the newest writes.
    back.pods[1].id = Some("id-1".to_owned());
    assert!(plan(&asked, &back, &emptied.plan_state, NOW).finished.expect("it ends").succeeded);
}

#[test]
fn one_server_gets_the_new_template_if_the_old_one_hides_the_leader() {
    let mut hidden = observed(&[(true, "old"); 3], None);
    for pod in &mut hidden.pods {
        (pod.own_view, pod.ready_since) = (Some(OwnView::Led), Some(NOW - 1000));
    }
    let after = |outage| PlanSpec { outage, ..desired(3) };
    assert_eq!(act(&after(update::HIDDEN_SECONDS - 1), &hidden, 3), Action::None);
    assert_eq!(act(&after(update::HIDDEN_SECONDS), &hidden, 3), restart(2));
    hidden.pods[2].revision = Some("new".to_owned());
    assert_eq!(act(&after(1000), &hidden, 3), Action::None);
}

#[test]
fn stopped_servers_are_not_treated_as_lost() {
    let mut hibernated = observed(&[(false, "new"); 3], None);
    hibernated.pods[1].id = None;
    assert!(!is_lost(&hibernated, &plan_state(3).voters, 3));
    hibernated.claims[1].lost = true;
    hibernated.pods[2].id = Some("id-new".to_owned());
    assert!(is_lost(&hibernated, &plan_state(3).voters, 3));
}

#[test]
fn the_number_of_servers_can_change_before_the_bootstrap() {
    let mut waiting = observed(&[(false, "new"); 3], None);
    waiting.pods[2].address = None;
    let new = PlanState { size: 3, ..PlanState::default() };
    let plan = plan(&desired(1), &waiting, &new, NOW);
    assert_eq!(plan.plan_state.size, 1);
    assert!(matches!(plan.action, Action::Restart { pods } if pods.len() == 3));
    assert_eq!(act(&desired(1), &waiting, 3), Action::None);
}

/// Returns running servers without a leader. Those with higher ordinals are newer.
fn leaderless(pods: &[(OwnView, &str)]) -> Observed {
    let states: Vec<_> = pods.iter().map(|(view, it)| (*view != OwnView::Empty, *it)).collect();
    let mut observed = observed(&states, None);
    for ((pod, (view, _)), later) in observed.pods.iter_mut().zip(pods).zip(0..) {
        (pod.own_view, pod.connected, pod.created) = (Some(*view), false, pod.created + later);
        // With ACLs, a server without data does not reveal its ID.
        pod.id.take_if(|_| *view == OwnView::Empty);
    }
    observed
}

#[test]
fn a_template_that_broke_the_quorum_can_be_reverted_or_corrected() {
    let outage = PlanSpec { outage: update::OUTAGE_SECONDS, ..desired(3) };
    for first in ["new", "old"] {
        let mut broken = leaderless(&[first, "bad", "bad"].map(|it| (OwnView::Leaderless, it)));
        assert_eq!(act(&outage, &broken, 3), restart(2));
        assert_eq!(act(&desired(3), &broken, 3), Action::None, "it may be an election");
        assert_eq!(act(&PlanSpec { ephemeral: true, ..outage.clone() }, &broken, 3), Action::None);
        (broken.pods[1].ready, broken.pods[1].own_view) = (false, None);
        assert_eq!(act(&outage, &broken, 3), restart(1));
        (broken.pods[1].revision, broken.pods[1].created) = (broken.revision.clone(), NOW);
        assert_eq!(act(&outage, &broken, 3), Action::None, "one at a time");
    }
}

#[test]
fn an_outage_does_not_spread_a_template() {
    let outage = PlanSpec { outage: 3600, ..desired(3) };
    // Only the operator lacks access.
    assert_eq!(act(&outage, &leaderless(&[(OwnView::Led, "old"); 3]), 3), Action::None);
    assert_eq!(act(&outage, &observed(&[(true, "old"); 3], None), 3), Action::None);
    // The new template does not start, and another server is down.
    let mut down = leaderless(&["old", "old", "new"].map(|it| (OwnView::Leaderless, it)));
    for pod in &mut down.pods[1..] {
        (pod.ready, pod.own_view) = (false, None);
    }
    assert_eq!(act(&outage, &down, 3), Action::None);
}

#[test]
fn an_unready_server_that_the_majority_needs_is_not_restarted() {
    let mut observed = observed(&[(true, "old"), (false, "old"), (false, "new")], Some(0));
    (observed.pods[1].connected, observed.pods[1].own_view) = (true, Some(OwnView::Led));
    assert_eq!(act(&desired(3), &observed, 3), Action::None);
}

#[test]
fn scaling_names_the_server_that_it_waits_for_and_corrects_it() {
    let broken = observed(&[(true, "new"), (false, "bad"), (true, "new")], Some(0));
    for replicas in [1, 5] {
        let plan = plan(&desired(replicas), &broken, &plan_state(3), NOW);
        assert_eq!(plan.action, restart(1));
        assert_eq!(plan.plan_state.operation.unwrap().message, "waiting for s-1 to start");
    }
}

#[test]
fn a_restore_recovers_a_lost_majority_even_without_a_status() {
    let views = [OwnView::Leaderless, OwnView::Empty, OwnView::Empty];
    let lost = leaderless(&views.map(|view| (view, "new")));
    let presumed = plan(&desired(3), &lost, &PlanState::default(), NOW + 60).plan_state;
    for state in [plan_state(3), presumed] {
        assert!(is_lost(&lost, &state.voters, 3));
        assert_eq!(plan(&desired(3), &lost, &state, NOW).plan_state, state);
        let next = plan(&PlanSpec { has_restore: true, ..desired(3) }, &lost, &state, NOW);
        assert_eq!(next.plan_state.recovery.unwrap().peers, ["id-0@10.0.0.0:8300"]);
        assert_eq!(next.plan_state.seeding, None);
    }
}

#[test]
fn a_cluster_for_a_restore_only_forms_if_all_servers_are_empty() {
    let empty = leaderless(&[(OwnView::Empty, "new"); 3]);
    assert!(plan(&desired(3), &empty, &plan_state(3), NOW).plan_state.forbids_bootstrap());
    let new = PlanState { seeding: Some(operator_api::Seeding::default()), ..PlanState::default() };
    for (has_restore, state) in [(true, plan_state(3)), (false, new)] {
        let desired = PlanSpec { has_restore, ..desired(3) };
        for view in [None, Some(OwnView::Leaderless)] {
            let mut unsure = empty.clone();
            unsure.pods[1].own_view = view;
            assert!(plan(&desired, &unsure, &state, NOW).plan_state.forbids_bootstrap());
        }
        let state = plan(&desired, &empty, &state, NOW).plan_state;
        assert!(!state.forbids_bootstrap() && state.seeding.is_some());
        let action = plan(&desired, &empty, &state, NOW).action;
        assert!(matches!(action, Action::Restart { pods } if pods.len() == 3));
    }
}

#[test]
fn a_restore_names_the_server_that_has_data_but_no_vote() {
    let mut lost = leaderless(&[(OwnView::Empty, "new"); 3]);
    lost.pods[1] = ServerPod {
        id: Some("id-new".to_owned()),
        own_view: Some(OwnView::Leaderless),
        ..pod(1, true, "new")
    };
    let restore = PlanSpec { has_restore: true, ..desired(3) };
    let state = plan(&restore, &lost, &plan_state(3), NOW).plan_state;
    let waiting = plan(&restore, &lost, &state, NOW);
    assert_eq!(waiting.action, Action::None);
    let message = waiting.plan_state.operation.expect("an operation").message;
    assert!(message.contains("s-1 to be empty"), "{message}");
}

#[test]
fn a_rotation_of_foreign_material_is_refused() {
    let well = observed(&[(true, "new"); 3], Some(0));
    let foreign = PlanSpec { foreign_key: true, foreign_certificates: true, ..desired(3) };
    for act in [Act::RotateGossipKey {}, Act::RotateCertificates { authority: false }] {
        let desired = PlanSpec { request: request(act), ..foreign.clone() };
        assert!(!plan(&desired, &well, &plan_state(3), NOW).finished.unwrap().succeeded);
    }
}

#[test]
fn a_restore_deletes_no_volume_whose_node_may_return() {
    let mut lost = leaderless(&[(OwnView::Empty, "new"); 3]);
    let restore = PlanSpec { has_restore: true, ..desired(3) };
    let state = plan(&restore, &lost, &plan_state(3), NOW).plan_state;
    lost.claims[2].lost = true;
    lost.pods[2].unschedulable_since = Some(NOW - 300);
    for (replace_after, deletes) in [(None, false), (Some(301), false), (Some(300), true)] {
        let action =
            plan(&PlanSpec { replace_after, ..restore.clone() }, &lost, &state, NOW).action;
        assert_eq!(matches!(action, Action::DeleteVolume { .. }), deletes, "{action:?}");
    }
}

#[test]
fn a_cluster_whose_volumes_may_return_does_not_count_as_empty() {
    let mut lost = leaderless(&[(OwnView::Empty, "new"); 3]);
    (lost.claims[2].lost, lost.pods[2].own_view, lost.pods[2].id) = (true, None, None);
    lost.pods[2].unschedulable_since = Some(NOW);
    let restore = PlanSpec { has_restore: true, ..desired(3) };
    let waiting = plan(&restore, &lost, &plan_state(3), NOW).plan_state;
    assert!(waiting.seeding.is_none() && waiting.forbids_bootstrap(), "{waiting:?}");
    assert!(matches!(
        plan(&restore, &lost, &waiting, NOW + 300).action,
        Action::DeleteVolume { .. }
    ));
}

#[test]
fn only_new_servers_that_stay_empty_are_restarted() {
    let empty = leaderless(&[(OwnView::Empty, "new"); 3]);
    let restarts = |stays_empty, state: &PlanState| {
        plan(&PlanSpec { stays_empty, ..desired(3) }, &empty, state, NOW).action != Action::None
    };
    assert!(restarts(true, &PlanState::default()));
    assert!(!restarts(false, &PlanState::default()) && !restarts(true, &plan_state(3)));
}

#[test]
fn a_recovery_that_loses_another_server_starts_again() {
    let mut views = [(OwnView::Empty, "new"); 5];
    views[..2].fill((OwnView::Leaderless, "new"));
    let restore = PlanSpec { has_restore: true, ..desired(5) };
    let next = |views: &[_], state: PlanState| {
        let observed = leaderless(views);
        plan(&restore, &observed, &state.revised(&observed), NOW).plan_state
    };
    let first = next(&views, plan_state(5));
    assert_eq!(next(&views, first.clone()).recovery, first.recovery);
    views[1].0 = OwnView::Empty;
    assert_eq!(next(&views, first).recovery.unwrap().peers, ["id-0@10.0.0.0:8300"]);
}

#[test]
fn a_recovery_names_the_addresses_that_the_servers_advertise() {
    let views = [OwnView::Leaderless, OwnView::Empty, OwnView::Empty];
    let mut lost = leaderless(&views.map(|view| (view, "new")));
    lost.pods[0].node_address = Some("192.0.2.1".to_owned());
    let next = plan(&PlanSpec { has_restore: true, ..desired(3) }, &lost, &plan_state(3), NOW);
    assert_eq!(next.plan_state.recovery.unwrap().peers, ["id-0@192.0.2.1:8300"]);
}
