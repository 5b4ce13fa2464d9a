//! Sidecars that start while no server is reachable.

use serde_json::json;
use tests::proxies::{RunningEnvoy, http_at, register};
use tests::{Agent, Program, eventually};

use crate::{GRPC, TIMEOUT, both, set_entry, set_intention, until_response};

#[test]
fn sidecars_restart_without_servers_and_new_ones_wait_for_intentions() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut server = Agent::server(&Program::ours(), &["-node=n1"]);
    let join = format!("-retry-join={}", server.address());
    let agent = Agent::start(&Program::ours(), &["-node=client", GRPC, &join]);
    agent.wait_until_registered("client");
    http_at(agent.address().port(5000), "api");
    set_entry(&agent, &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    let permissions = json!([{"Action": "deny", "HTTP": {"PathExact": "/admin"}}]);
    set_intention(&agent, &json!({"Permissions": permissions}));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "web", 81, 21001, &[("api", 9001)]);
    register(&agent, "new", 82, 21002, &[]);
    let verify = || {
        until_response(agent.address().port(9001), "/", &[], "200 api /");
        until_response(agent.address().port(9001), "/admin", &[], "403");
    };
    let sidecars = both(&agent, dir.path());
    verify();
    server.kill();
    drop(sidecars);
    let _sidecars = both(&agent, dir.path());
    let new = RunningEnvoy::start(&agent, "new", 19002, dir.path());
    verify();
    eventually("the new sidecar connects", TIMEOUT, || {
        (new.metric("control_plane.connected_state")? == 1).then_some(()).ok_or_else(|| new.log())
    });
    let connect = || std::net::TcpStream::connect(agent.address().port(21002));
    assert!(connect().is_err());
    server.restart();
    eventually("the new sidecar listens", TIMEOUT, || connect().map_err(|it| it.to_string()));
}
