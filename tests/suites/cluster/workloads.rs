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

#[test]
fn hanging_scripts_do_not_delay_other_checks() {
    assert_served("hanging_scripts");
}

#[test]
fn a_burst_of_writes_is_served() {
    assert_served("write_burst");
}

#[test]
fn a_lock_is_kept_beside_thousands_of_watches() {
    assert_served("lock_beside_watches");
}
