//! Running proxies during a change of their agent: a rotated default token, and an upgrade.

use std::net::SocketAddr;

use serde_json::json;
use tests::agent_changes::{LIMIT, Machine, REGISTER, delete, put, secured, set_token, wait_for};
use tests::proxies::RunningEnvoy;
use tests::{Agent, Program, eventually, http};

/// Waits until an Envoy has an active listener on a port.
fn wait_for_listener(admin: SocketAddr, port: u16) {
    eventually(&format!("a listener on {port}"), LIMIT, || {
        let text = http::request(admin, "GET", "/listeners", &[], b"")?.text();
        if text.contains(&format!(":{port}::")) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn a_proxy_without_a_token_follows_a_rotation() {
    let (agent, dir) = (secured(""), tempfile::tempdir().unwrap());
    let old = set_token(&agent, "default");
    let register = |port: u16| {
        let address = agent.address().to_string();
        let connect = json!({"SidecarService": {"Port": port}});
        put(
            &agent,
            "",
            REGISTER,
            &json!({"Name": "web", "Port": 80, "Address": address, "Connect": connect}),
        );
        port
    };
    let port = register(21000);
    let _envoy = RunningEnvoy::start(&agent, "web", 19000, dir.path());
    wait_for_listener(agent.address().port(19000), port);
    // The old token stays valid, but the proxy must no longer have its permissions.
    set_token(&agent, "default");
    eventually("the end of the stream", LIMIT, || {
        let log = agent.log();
        if log.contains("default token of the agent has changed") {
            Ok(())
        } else {
            Err(String::new())
        }
    });
    delete(&agent, &old);
    wait_for_listener(agent.address().port(19000), register(21001));
}

#[test]
fn running_proxies_keep_their_ports_if_the_agent_leaves_for_its_upgrade() {
    let server =
        Agent::server(&Program::ours(), &["-node=server", "-hcl=connect { enabled = true }"]);
    let mut machine =
        Machine::start(&["-node=client", &format!("-retry-join={}", server.address())]);
    let dir = tempfile::tempdir().unwrap();
    let _envoys = [("b", 0), ("a", 1)].map(|(name, number)| {
        let envoy = RunningEnvoy::start(&machine.agent, name, 19000 + number, dir.path());
        wait_for_listener(machine.agent.address().port(19000 + number), 21500 + number);
        envoy
    });
    machine.agent.terminate();
    wait_for(&server, "/v1/catalog/service/a", &[("", json!([]))]);
    machine.forget_ports();
    machine.restart();
}
