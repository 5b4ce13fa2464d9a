//! The cheap workloads of `cargo xtask workloads`, with memory limits that need no root.

use tests::Program;
use tests::workloads::{MemoryLimit, WORKLOADS};

fn assert_served(name: &str) {
    let workload = WORKLOADS.iter().find(|it| it.name == name).expect("a known workload");
    let report = workload.run(&Program::ours(), MemoryLimit::Rlimit);
    assert!(report.is_served(), "{report:?}");
}

#[test]
fn a_dns_forwarder_can_open_hundreds_of_connections() {
    assert_served("dns_forwarder");
}
