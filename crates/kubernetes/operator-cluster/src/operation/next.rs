//! Next step of an operation, from the observed state. Pure functions.

use operator_api::operation::Action;

use crate::cluster::consul::allows_restart;

/// Time in seconds for which all servers must have been ready before the next one is restarted. In
/// the meantime, clients notice the restarted server.
const SETTLED_SECONDS: i64 = 3;

/// A server in the Raft configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Server {
    /// Server ID.
    pub id: String,
    /// Node name.
    pub node: String,
    /// The server is the leader.
    pub leader: bool,
    /// The server votes.
    pub voter: bool,
}

/// A server pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerPod {
    /// Name of the pod, which is also the server's node name.
    pub name: String,
    /// UID of the pod.
    pub uid: String,
    /// Creation time, in seconds since 1970.
    pub created: i64,
    /// Time since which the pod is ready, in seconds since 1970.
    pub ready_since: Option<i64>,
    /// The pod is being deleted.
    pub terminating: bool,
    /// Reason why the pod does not work.
    pub problem: Option<String>,
}

/// Observed state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedCluster {
    /// Servers in the Raft configuration; empty while there is no leader.
    pub servers: Vec<Server>,
    /// Names and states (`alive`, `failed`, ...) of the members that match the target.
    pub members: Vec<(String, String)>,
    /// The server pods.
    pub pods: Vec<ServerPod>,
    /// Number of servers in the spec of the ConsulCluster.
    pub replicas: usize,
    /// The cluster can contain servers that this operator does not manage.
    pub has_others: bool,
    /// Number of additional servers that can fail, as reported by the leader.
    pub failure_tolerance: Option<u64>,
    /// Operation of the ConsulCluster that stops servers too.
    pub busy_with: Option<String>,
    /// Current time, in seconds since 1970.
    pub now: i64,
}

/// Requested operation, and its earlier steps.
#[derive(Clone, Debug, PartialEq)]
pub struct OperationRequest<'a> {
    /// The action.
    pub action: Action,
    /// Name of the target.
    pub target: Option<&'a str>,
    /// Leader at the start.
    pub leader_before: &'a str,
    /// Start time, in seconds since 1970.
    pub started: i64,
    /// At least one step was executed.
    pub has_acted: bool,
}

/// Step that changes the cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum OperationStep {
    /// Transfer leadership to the server with this ID, or to the best one.
    Transfer(Option<String>),
    /// Remove the server with this ID from the Raft configuration.
    RemovePeer(String),
    /// Force this failed member into the left state.
    ForceLeave(String),
    /// Delete the pod with this name, if it still has this UID.
    DeletePod(String, String),
}

/// Next step.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Wait, for this reason.
    Wait(String),
    /// Execute this step.
    Act(OperationStep),
    /// The operation succeeded.
    Done(String),
    /// The operation failed permanently.
    Fail(String),
}

/// Returns the next step.
pub fn next(request: &OperationRequest<'_>, view: &ObservedCluster) -> Next {
    let leader = view.servers.iter().find(|server| server.leader);
    match (request.action, request.target, leader) {
        (Action::ForceLeave, Some(target), _) => force_leave(target, &view.members),
        (Action::RemovePeer | Action::ForceLeave, None, _) => {
            Next::Fail("spec.target is missing".to_owned())
        }
        (_, _, None) => Next::Wait("no server leads".to_owned()),
        (Action::TransferLeader, target, Some(leader)) => transfer(request, view, leader, target),
        (Action::RemovePeer, Some(target), Some(leader)) => {
            remove_peer(request, view, leader, target)
        }
        (Action::Restart, target, Some(leader)) => restart(request, view, leader, target),
    }
}

fn force_leave(target: &str, members: &[(String, String)]) -> Next {
    match members.iter().find(|(name, _)| name == target).map(|(_, state)| state.as_str()) {
        None | Some("left") => Next::Done(format!("{target} has left")),
        Some("failed") => Next::Act(OperationStep::ForceLeave(target.to_owned())),
        Some(state) => {
            Next::Fail(format!("{target} is {state} and would rejoin immediately; stop it first"))
        }
    }
}

fn transfer(
    request: &OperationRequest<'_>,
    view: &ObservedCluster,
    leader: &Server,
    target: Option<&str>,
) -> Next {
    let done = || Next::Done(format!("{} leads", leader.node));
    let Some(target) = target else {
        if leader.node != request.leader_before {
            return done();
        }
        let others = view.servers.iter().filter(|server| server.voter && !server.leader).count();
        return if others == 0 {
            Next::Fail("there is no other server that can become the leader".to_owned())
        } else {
            Next::Act(OperationStep::Transfer(None))
        };
    };
    match view.servers.iter().find(|server| server.node == target) {
        Some(server) if server.leader => done(),
        Some(server) if server.voter => Next::Act(OperationStep::Transfer(Some(server.id.clone()))),
        Some(_) => Next::Wait(format!("{target} does not vote yet")),
        None => Next::Fail(format!("there is no server {target}")),
    }
}

fn remove_peer(
    request: &OperationRequest<'_>,
    view: &ObservedCluster,
    leader: &Server,
    target: &str,
) -> Next {
    match view.servers.iter().find(|server| server.node == target || server.id == target) {
        None if request.has_acted => {
            Next::Done(format!("{target} was removed from the Raft configuration"))
        }
        None => Next::Fail(format!("there is no server {target}")),
        Some(server) if server.id == leader.id => Next::Fail(format!(
            "{target} is the leader; transfer leadership to another server first"
        )),
        Some(server) => Next::Act(OperationStep::RemovePeer(server.id.clone())),
    }
}

fn restart(
    request: &OperationRequest<'_>,
    view: &ObservedCluster,
    leader: &Server,
    target: Option<&str>,
) -> Next {
    if let Some(target) = target.filter(|target| view.pods.iter().all(|pod| pod.name != *target)) {
        return if request.has_acted {
            Next::Wait(format!("{target} is restarting"))
        } else {
            Next::Fail(format!("there is no server {target}"))
        };
    }
    let is_requested = |pod: &&ServerPod| target.is_none_or(|target| pod.name == target);
    let is_old = |pod: &&ServerPod| pod.created < request.started;
    let settled = |pod: &&ServerPod| {
        !pod.terminating && pod.ready_since.is_some_and(|since| view.now - since >= SETTLED_SECONDS)
    };
    let unready: Vec<&ServerPod> = view.pods.iter().filter(|pod| !settled(pod)).collect();
    let mut todo: Vec<&ServerPod> = view.pods.iter().filter(is_requested).filter(is_old).collect();
    if let [only] = unready[..]
        && !only.terminating
        && only.ready_since.is_none()
        && todo.contains(&only)
        && view.pods.len() == view.replicas
    {
        // It is not ready, so the restart does not reduce availability.
        return Next::Act(OperationStep::DeletePod(only.name.clone(), only.uid.clone()));
    }
    if let Some(unready) = unready.first() {
        return Next::Wait(
            unready.problem.clone().unwrap_or_else(|| format!("{} is not ready yet", unready.name)),
        );
    }
    let voters = view.servers.iter().filter(|server| server.voter).count();
    let others_vote = view.has_others && voters > view.replicas;
    if others_vote && !todo.is_empty() && !allows_restart(voters, view.failure_tolerance) {
        return Next::Wait("too few servers of spec.join are healthy".to_owned());
    }
    if view.pods.len() != view.replicas || (voters != view.replicas && !others_vote) {
        return Next::Wait(format!(
            "{} pods and {voters} voters of {} servers",
            view.pods.len(),
            view.replicas
        ));
    }
    if let Some(other) = view.busy_with.as_ref().filter(|_| !todo.is_empty()) {
        return Next::Wait(format!("the operation {other} of the cluster has not ended"));
    }
    todo.sort_by_key(|pod| (pod.name == leader.node, pod.name.clone()));
    match todo.first() {
        Some(pod) => Next::Act(OperationStep::DeletePod(pod.name.clone(), pod.uid.clone())),
        None => Next::Done("every server was restarted".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn server(number: usize, leader: usize) -> Server {
        Server {
            id: format!("id{number}"),
            node: format!("s{number}"),
            leader: number == leader,
            voter: true,
        }
    }

    fn cluster(count: usize, leader: usize, now: i64) -> ObservedCluster {
        let pod = |number| ServerPod {
            name: format!("s{number}"),
            uid: format!("s{number}.0"),
            created: 0,
            ready_since: Some(1),
            terminating: false,
            problem: None,
        };
        ObservedCluster {
            servers: (0..count).map(|number| server(number, leader)).collect(),
            members: Vec::new(),
            pods: (0..count).map(pod).collect(),
            replicas: count,
            has_others: false,
            failure_tolerance: None,
            busy_with: None,
            now,
        }
    }

    fn request(action: Action, target: Option<&str>) -> OperationRequest<'_> {
        OperationRequest { action, target, leader_before: "s0", started: 100, has_acted: false }
    }

    #[test]
    fn leadership_goes_to_another() {
        let view = cluster(3, 0, 100);
        assert_eq!(
            next(&request(Action::TransferLeader, None), &view),
            Next::Act(OperationStep::Transfer(None))
        );
        let to = request(Action::TransferLeader, Some("s2"));
        assert_eq!(next(&to, &view), Next::Act(OperationStep::Transfer(Some("id2".to_owned()))));
        assert!(matches!(next(&to, &cluster(3, 2, 100)), Next::Done(_)));
        assert!(matches!(
            next(&request(Action::TransferLeader, None), &cluster(3, 1, 100)),
            Next::Done(_)
        ));
        assert!(matches!(
            next(&request(Action::TransferLeader, None), &cluster(1, 0, 100)),
            Next::Fail(_)
        ));
        assert!(matches!(next(&request(Action::TransferLeader, Some("x")), &view), Next::Fail(_)));
    }

    #[test]
    fn a_server_is_removed_once_and_never_the_leader() {
        let view = cluster(3, 0, 100);
        let mut remove = request(Action::RemovePeer, Some("s1"));
        assert_eq!(next(&remove, &view), Next::Act(OperationStep::RemovePeer("id1".to_owned())));
        assert!(matches!(next(&request(Action::RemovePeer, Some("s0")), &view), Next::Fail(_)));
        let mut after = view;
        after.servers.remove(1);
        assert!(matches!(next(&remove, &after), Next::Fail(_)), "a misspelt name is told");
        remove.has_acted = true;
        assert!(matches!(next(&remove, &after), Next::Done(_)));
    }

    #[test]
    fn a_restart_waits_for_an_update() {
        let view = ObservedCluster { busy_with: Some("Update".to_owned()), ..cluster(3, 0, 200) };
        assert!(matches!(next(&request(Action::Restart, None), &view), Next::Wait(_)));
    }

    #[test]
    fn a_restart_only_waits_for_outside_servers_that_the_majority_needs() {
        let mut view =
            ObservedCluster { has_others: true, failure_tolerance: Some(0), ..cluster(3, 0, 200) };
        view.servers.extend([server(3, 0), server(4, 0)]);
        assert!(matches!(next(&request(Action::Restart, None), &view), Next::Wait(_)));
        view.failure_tolerance = Some(1);
        assert!(matches!(next(&request(Action::Restart, None), &view), Next::Act(_)));
    }

    #[test]
    fn only_failed_members_are_forced_to_leave() {
        let mut view = cluster(1, 0, 100);
        view.members = [("a", "alive"), ("f", "failed"), ("l", "left")]
            .map(|(n, s)| (n.into(), s.into()))
            .to_vec();
        assert!(matches!(next(&request(Action::ForceLeave, Some("a")), &view), Next::Fail(_)));
        assert_eq!(
            next(&request(Action::ForceLeave, Some("f")), &view),
            Next::Act(OperationStep::ForceLeave("f".to_owned()))
        );
        assert!(matches!(next(&request(Action::ForceLeave, Some("l")), &view), Next::Done(_)));
    }

    proptest! {
        /// Checks that a restart never stops a second server, that it replaces every server, and
        /// that the leader is last.
        #[test]
        fn restarts_are_one_at_a_time(
            count in prop_oneof![Just(1_usize), Just(3), Just(5)],
            leader in 0_usize..5,
            returns in proptest::collection::vec(1_i64..20, 10),
        ) {
            let leader = leader % count;
            let mut view = cluster(count, leader, 200);
            let request = request(Action::Restart, None);
            let mut deleted = Vec::new();
            let mut back = std::collections::BTreeMap::new();
            for round in 0..1000 {
                view.now = 200 + round;
                let ready: Vec<usize> = back.iter().filter(|(_, at)| **at <= view.now).map(|(n, _)| *n).collect();
                for number in ready {
                    back.remove(&number);
                    view.pods[number].ready_since = Some(view.now);
                }
                match next(&request, &view) {
                    Next::Act(OperationStep::DeletePod(name, uid)) => {
                        let number = view.pods.iter().position(|pod| pod.uid == uid).expect("a pod that is there");
                        prop_assert!(back.is_empty(), "{name} was stopped while another was away");
                        let pod = &mut view.pods[number];
                        *pod = ServerPod { uid: format!("{name}.{round}"), created: view.now, ready_since: None, ..pod.clone() };
                        back.insert(number, view.now + returns[deleted.len() % returns.len()]);
                        deleted.push(number);
                    }
                    Next::Wait(_) => {}
                    Next::Done(_) => break,
                    other => return Err(TestCaseError::fail(format!("{other:?}"))),
                }
            }
            prop_assert_eq!(deleted.len(), count);
            prop_assert_eq!(deleted.last(), Some(&leader));
        }
    }
}
