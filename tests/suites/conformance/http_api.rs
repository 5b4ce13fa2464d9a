//! Compares the responses of Concord and the real Consul with the recorded ones. See
//! `tests::conformance` for how to add cases.

use std::path::Path;

use parking_lot::Mutex;
use tests::Program;
use tests::conformance::run_all;

/// The programs run one after the other, because they update the same files and timings are more
/// reliable with less load.
static RECORDINGS: Mutex<()> = Mutex::new(());

fn check(program: &Program) {
    let dir = Path::new("data/conformance");
    let update = std::env::var_os("UPDATE").is_some();
    let _guard = RECORDINGS.lock();
    let report = run_all(program, dir, update);
    println!("{} cases, {} differences", report.cases, report.failures.len());
    assert!(report.failures.is_empty(), "{}", report.failures.join("\n"));
}

#[test]
fn ours_answers_as_recorded() {
    check(&Program::ours());
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn the_real_consul_answers_as_recorded() {
    check(&Program::required_oracle());
}
