//! Tests of `consul leave` on servers that the cluster still needs.

use std::time::Duration;

use tests::{Agent, Cluster, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const NO_DRAIN: &str = r#"-hcl=performance { leave_drain_time = "0s" }"#;

fn refusal(agent: &Agent) -> String {
    let output = agent.command(&["leave"]);
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn the_only_voter_leaves_unless_its_replacement_does_not_vote_yet() {
    let ours = Program::ours();
    let slow = r#"-hcl=autopilot { server_stabilization_time = "1h" }"#;
    let mut cluster = Cluster::start(&ours, 1, &[slow, NO_DRAIN]);
    cluster.add(&ours, &[NO_DRAIN]);
    cluster.servers[1].wait_for_leader();
    let error = refusal(&cluster.servers[0]);
    assert!(error.contains("keeps running") && error.contains("n2 does not vote yet"), "{error}");
    cluster.servers[1].put_with_retry("/v1/kv/a", "1");

    for server in cluster.servers.iter_mut().rev() {
        assert_eq!(server.output_of(&["leave"]).trim(), "Graceful leave complete");
        assert!(server.wait_until_ended().status.success());
    }
}

#[test]
fn a_voter_without_a_majority_stays_a_member_until_a_signal_stops_it() {
    let brief = r#"-hcl=performance { rpc_hold_timeout = "1s" } leave_on_terminate = true"#;
    let mut cluster = Cluster::start(&Program::ours(), 2, &[brief, NO_DRAIN]);
    cluster.servers[1].kill();
    let error = refusal(&cluster.servers[0]);
    assert!(error.contains("this server has not left"), "{error}");

    cluster.servers[1].restart();
    cluster.servers[1].put_with_retry("/v1/kv/a", "1");
    cluster.wait_for_voters(2);
    eventually("both are alive in gossip", TIMEOUT, || {
        let members = cluster.servers[1].output_of(&["members"]);
        if members.matches("alive").count() == 2 { Ok(()) } else { Err(members) }
    });

    cluster.servers[1].kill();
    assert!(cluster.servers[0].terminate().status.success());
}
