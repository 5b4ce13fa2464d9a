//! Tests of the limits on what a request grows into, and of the quota. `cargo xtask costs` has their
//! long forms.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tests::attacks::{HARDENED, ROOT, empty_registrations, wire};
use tests::costs::{cases, measure_all, scenario, targets};
use tests::{Agent, Program};

fn server() -> Agent {
    let agent = Agent::server(&Program::ours(), &[HARDENED, "-node=n1"]);
    scenario::wait_for_node(&agent);
    agent
}

#[test]
fn checks_cannot_multiply_a_node_name() {
    scenario::long_node_name(&server());
}

#[test]
fn a_copy_cannot_multiply_a_prefix() {
    scenario::copy_to_a_long_prefix(&server());
}

#[test]
fn checks_cannot_multiply_tags() {
    scenario::tags_in_checks(&server());
}

#[test]
fn an_expensive_transaction_is_not_tried() {
    scenario::tags_in_a_transaction(&server());
}

#[test]
fn streams_end_with_their_connections() {
    scenario::closed_streams(&server());
}

#[test]
fn a_call_with_a_token_cannot_expand_when_it_is_decoded() {
    let agent = server();
    let mut stream = TcpStream::connect(agent.address().port(8300)).expect("a connection");
    stream.write_all(&wire::greeting(wire::REQUESTS)).expect("the server reads");
    stream.read_exact(&mut [0; 4]).expect("a greeting");
    stream
        .write_all(&wire::call(0, &empty_registrations(ROOT, 120_000)))
        .expect("the server reads");
    let (_, response) = wire::response(&mut stream).expect("a response");
    assert!(response.contains("the request exceeds the limit"), "{response}");
}

#[test]
fn generated_registrations_have_bounded_costs() {
    let targets = targets();
    let mut cases = cases(&targets);
    cases.retain(|case| {
        let name = case.to_string().replace("Write.Register.", "");
        name.contains(" Node=") && name.contains(" Checks=")
    });
    let all = measure_all(&cases);
    for way in ["RPC", "PUT /v1/catalog/register"] {
        assert!(
            all.iter().any(|it| it.case.starts_with(way) && it.is_accepted == Some(true)),
            "{all:?}"
        );
    }
    assert!(all.iter().all(|it| it.is_bounded()), "{all:?}");
}

#[test]
fn a_full_cluster_keeps_its_essentials_and_recovers() {
    let mut cluster = scenario::cluster(1 << 20);
    scenario::fill(&cluster.servers[0], 1 << 20);
    scenario::assert_essentials_work(&cluster.servers[1]);
    scenario::restart_and_delete(&mut cluster);
}
