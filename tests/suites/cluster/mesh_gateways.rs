//! Mesh gateways: services of two datacenters call each other, and only the gateways need to be
//! reachable from the other one.

use std::time::Duration;

use serde_json::json;
use tests::proxies::{RunningProxy, assert_echo, connect, echo_at, register};
use tests::{Agent, Datacenters, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

fn gateway(agent: &Agent) -> RunningProxy {
    let address = agent.address().port(8443).to_string();
    let flags = ["-gateway=mesh", "-register", "-log-level=err"];
    let addresses = [format!("-address={address}"), format!("-wan-address={address}")];
    RunningProxy::start(
        &Program::ours(),
        agent,
        &[&flags[..], &[&*addresses[0], &*addresses[1]]].concat(),
    )
}

#[test]
fn services_of_two_datacenters_call_each_other_through_gateways() {
    let datacenters =
        Datacenters::start(&Program::ours(), &[1, 1], &["-hcl=primary_datacenter = \"dc1\""]);
    let (near, far) = (datacenters.server(1), datacenters.server(2));
    let roots = |agent: &Agent| agent.get_json("/v1/connect/ca/roots");
    eventually("both datacenters to have the same authority", TIMEOUT, || {
        let (one, two) = (roots(near), roots(far));
        let is_same =
            one["ActiveRootID"] == two["ActiveRootID"] && one["TrustDomain"] == two["TrustDomain"];
        if is_same { Ok(()) } else { Err(format!("{one} {two}")) }
    });

    echo_at(far.address().port(5000));
    register(far, "db", 5000, 21000, &[]);
    let _db = RunningProxy::start(&Program::ours(), far, &["-sidecar-for=db", "-log-level=err"]);
    let address = near.address();
    let upstream = json!({
        "DestinationName": "db", "Datacenter": "dc2", "MeshGateway": {"Mode": "local"},
        "LocalBindAddress": address.to_string(), "LocalBindPort": 9001,
    });
    let proxy = json!({"Config": {"bind_address": address.to_string()}, "Upstreams": [upstream]});
    let sidecar = json!({"Port": 21001, "Proxy": proxy});
    let web = json!({"Name": "web", "Port": 81, "Connect": {"SidecarService": sidecar}});
    near.put("/v1/agent/service/register", &web.to_string());
    let _web = RunningProxy::start(&Program::ours(), near, &["-sidecar-for=web", "-log-level=err"]);

    let _far_gateway = gateway(far);
    let near_gateway = gateway(near);
    let open = eventually("web reaches db in the other datacenter", TIMEOUT, || {
        connect(address.port(9001))
    });
    assert_echo(&open, "through two gateways").expect("the connection is open");

    drop(near_gateway);
    connect(address.port(9001)).expect_err("there is no other way");
}
