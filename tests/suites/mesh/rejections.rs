//! Resources that Envoy rejects for a cause that ends.

use std::net::TcpListener;

use serde_json::json;
use tests::proxies::{RunningEnvoy, connect, echo_at, register};
use tests::{Agent, Program, eventually};

use crate::{GRPC, TIMEOUT, entry, set_entry};

/// Waits until the only proxy of an agent has rejected a number of resources.
fn until_rejected(agent: &Agent, count: usize) {
    eventually(&format!("{count} resources are rejected"), TIMEOUT, || {
        let proxies = agent.get_json("/v1/agent/connect/proxies");
        let found = proxies[0]["Rejected"].as_array().map(Vec::len);
        if found == Some(count) { Ok(()) } else { Err(proxies.to_string()) }
    });
}

#[test]
fn a_listener_opens_when_its_port_becomes_free() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    let busy = TcpListener::bind(agent.address().port(9001)).expect("a free port");
    echo_at(agent.address().port(5000));
    register(&agent, "db", 5000, 21000, &[("db", 9001)]);
    let _db = RunningEnvoy::start(&agent, "db", 19000, dir.path());
    until_rejected(&agent, 1);
    drop(busy);
    until_rejected(&agent, 0);
    eventually("db answers", TIMEOUT, || connect(agent.address().port(9001)));
}

#[test]
fn a_late_ca_file_affects_only_its_cluster_and_only_until_it_arrives() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    let path = dir.path().join("ca.pem");
    // The name of one cluster contains the name of the other.
    let services = json!([{"Name": "db"}, {"Name": "old-db", "CAFile": path}]);
    set_entry(&agent, &entry("terminating-gateway", "exit", json!({"Services": services})));
    let own = agent.address().port(8444).to_string();
    let flags = ["-gateway", "terminating", "-register", "-service", "exit", "-address", &own];
    let gateway = RunningEnvoy::start_as(&agent, &flags, 19001, dir.path());
    until_rejected(&agent, 1);
    let authority =
        rcgen::generate_simple_self_signed(["db.test".to_owned()]).expect("a certificate");
    std::fs::write(&path, authority.cert.pem()).expect("a file");
    until_rejected(&agent, 0);
    eventually("the cluster exists", TIMEOUT, || {
        gateway.metric("cluster.old-db.*membership_total")
    });
}
