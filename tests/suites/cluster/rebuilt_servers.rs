//! Servers with `-bootstrap` that start empty beside a running cluster.

use std::time::Duration;

use tests::pki::TestCa;
use tests::{Agent, Cluster, LoopbackAddress, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(90);
const KEY: &str = "/v1/kv/owner?raw";

/// Returns the first answer that an agent gets from a cluster.
fn read(agent: &Agent) -> String {
    eventually("an answer", TIMEOUT, || match agent.request("GET", KEY, b"")? {
        response if matches!(response.status, 200 | 404) => Ok(response.text()),
        response => Err(response.text()),
    })
}

#[test]
fn a_server_with_bootstrap_forms_a_cluster_once_and_joins_it_after_a_rebuild() {
    let ours = Program::ours();
    let authority = TestCa::new("the operator's");
    authority.issue("server", &["server.dc1.consul"], 2090);
    let addresses = [(); 3].map(|()| LoopbackAddress::free());
    let settings = format!(
        "-hcl={} verify_incoming_rpc = true verify_outgoing = true verify_server_hostname = true \
         retry_join = {:?} autopilot {{ server_stabilization_time = \"1s\" }}",
        authority.config("server"),
        addresses.map(|it| it.to_string())
    );
    let start = |number: usize| {
        let own = format!("-hcl=node_name = \"n{number}\" bootstrap = {}", number == 0);
        Agent::start_at(&ours, addresses[number], &["-server", &own, &settings])
    };
    let mut cluster = Cluster { servers: vec![start(0)] };
    cluster.wait_for_voters(1);
    cluster.servers.extend([1, 2].map(start));
    cluster.wait_for_voters(3);
    cluster.servers[0].put_with_retry(KEY, "first");

    cluster.servers[0].kill();
    cluster.servers[0] = start(0);
    assert_eq!(read(&cluster.servers[0]), "first");
}

#[test]
fn a_client_agent_stays_with_its_cluster_until_that_is_silent() {
    let ours = Program::ours();
    let [mut first, second] = ["first", "second"].map(|name| {
        let server = Agent::server(&ours, &[&format!("-node={name}")]);
        server.put_with_retry(KEY, name);
        server
    });
    let join = format!("-retry-join={}", first.address());
    let mut client =
        Agent::start(&ours, &["-node=client", &join, "-hcl=leave_on_terminate = false"]);
    assert_eq!(read(&client), "first");
    client.put(&format!("/v1/agent/join/{}", second.address()), "");
    first.put(&format!("/v1/agent/join/{}", second.address()), "");
    // Each start ranks the servers at random.
    for _ in 0..8 {
        client.terminate();
        client.restart();
        assert_eq!(read(&client), "first");
    }
    client.put("/v1/agent/service/register", r#"{"Name": "web"}"#);
    first.kill();
    client.put(&format!("/v1/agent/join/{}", second.address()), "");
    assert_eq!(read(&client), "second");
    // The regular comparison with the catalog comes a minute or more after the restart.
    eventually("the service in the other catalog", Duration::from_secs(30), || {
        let services = second.get_json("/v1/catalog/services");
        if services["web"].is_null() { Err(services.to_string()) } else { Ok(()) }
    });
    eventually("the warning", TIMEOUT, || {
        let log = client.log();
        if log.contains("moving to another cluster") { Ok(()) } else { Err(log) }
    });
}
