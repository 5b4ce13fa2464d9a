//! Test of the limit on mass failures: of two nodes that fail at the same time, only one is marked
//! critical. The other one is delayed, and stays passing if it returns in time. Also
//! the test of announced restarts.

use std::time::Duration;

use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(50);

fn statuses(server: &Agent) -> Vec<String> {
    let checks = |name: &&str| server.get_json(&format!("/v1/health/node/{name}"));
    let status =
        |checks: serde_json::Value| checks[0]["Status"].as_str().unwrap_or_default().to_owned();
    ["one", "two"].iter().map(|name| status(checks(name))).collect()
}

#[test]
fn only_one_of_two_failed_nodes_is_marked_critical() {
    let ours = Program::ours();
    let server = Agent::server(&ours, &["-node=server", "-hcl=mass_failure_brake_percent = 1"]);
    let join = format!("-retry-join={}", server.address());
    let mut nodes = ["-node=one", "-node=two"].map(|name| Agent::start(&ours, &[name, &join]));
    let until = |what: &str, wanted: &[&str]| {
        eventually(what, TIMEOUT, || {
            let mut found = statuses(&server);
            found.sort();
            if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
        });
    };
    until("both are registered", &["passing", "passing"]);
    nodes.iter_mut().for_each(Agent::kill);
    eventually("the limit holds one", TIMEOUT, || {
        let log = server.log();
        if log.contains("the limit on mass failures holds some back") { Ok(()) } else { Err(log) }
    });
    until("one is critical, the other waits", &["critical", "passing"]);
    nodes.iter_mut().for_each(Agent::restart);
    until("both are back", &["passing", "passing"]);
    eventually("nobody waits", TIMEOUT, || {
        let log = server.log();
        if log.contains("the limit on mass failures holds no node back any more") {
            Ok(())
        } else {
            Err(log)
        }
    });
    assert_eq!(server.log().matches("holds some back").count(), 1, "it is told once");
}

#[test]
fn only_an_announced_restart_keeps_a_node_healthy() {
    let ours = Program::ours();
    let server = Agent::server(&ours, &["-node=server"]);
    let join = format!("-retry-join={}", server.address());
    let grace = r#"-hcl=leave_on_terminate = false restart_grace = "2m""#;
    let [mut one, mut two] =
        ["-node=one", "-node=two"].map(|name| Agent::start(&ours, &[name, &join, grace]));
    let until = |members: [u8; 2], wanted: [&str; 2]| {
        eventually("the members and their checks", TIMEOUT, || {
            let all = server.get_json("/v1/agent/members");
            let has = |name: &str, status: u8| {
                all.as_array()
                    .into_iter()
                    .flatten()
                    .any(|it| it["Name"] == name && it["Status"] == status)
            };
            let found = statuses(&server);
            let is_done = has("one", members[0]) && has("two", members[1]) && found == wanted;
            if is_done { Ok(()) } else { Err(format!("{found:?} {all}")) }
        });
    };
    let (alive, failed) = (1, 4);
    until([alive, alive], ["passing", "passing"]);
    one.terminate();
    until([failed, alive], ["passing", "passing"]);
    // The leader sees both failures in one pass.
    two.kill();
    until([failed, failed], ["passing", "critical"]);
    one.restart();
    until([alive, failed], ["passing", "critical"]);
    one.kill();
    until([failed, failed], ["critical", "critical"]);
}
