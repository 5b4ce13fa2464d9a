//! `cargo xtask reference`: the tests with Consul 1.16.4, the last open-source release. No package
//! registry has it, so the user supplies the binary, and the gate replays its recorded responses.

use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::kubernetes::consul_k8s;
use crate::{conda, mesh, runner, stage};

/// Environment variable with the path of the Consul binary.
pub const VARIABLE: &str = "CONCORD_ORACLE";
/// Tests of `conformance` that do not depend on the responses of Consul 1.8.7.
const TESTS: [&str; 4] = ["recorded::", "migration", "_interop::", "metrics::"];
/// Test that also needs Consul Dataplane.
const WITH_DATAPLANE: &str = "::dataplanes_move_to_the_new_servers_";
/// Test of `cluster` that needs the settings and the health stream of a newer client agent.
const OF_CLUSTER: &str = "::a_watcher_on_a_client_agent_of_consul_";
/// Tests that fail with Consul 1.8.7, so that only this command runs them.
pub const OWN_TESTS: [&str; 7] = [
    "going_back_migration::",
    "mesh_migration::",
    "switch_migration::",
    "::consul_answers_as_recorded",
    "::the_servers_move_first_",
    WITH_DATAPLANE,
    OF_CLUSTER,
];

/// Returns the Consul binary that the user has named, if any.
///
/// # Errors
/// Fails if the file does not exist.
pub fn chosen() -> Result<Option<PathBuf>> {
    let resolve = |path: std::ffi::OsString| {
        std::fs::canonicalize(&path).with_context(|| format!("{VARIABLE} is {}", path.display()))
    };
    std::env::var_os(VARIABLE).map(resolve).transpose()
}

/// Runs the recorded cases, the migration tests and the gossip tests with the chosen Consul.
pub fn run_command() -> Result<()> {
    let consul = chosen()?
        .with_context(|| format!("set {VARIABLE} to the path of a Consul 1.16.4 binary"))?;
    crate::test::SERF.unpack()?;
    stage::run_alone("reference", |log| {
        let envoy = mesh::envoy(log).context("fetching Envoy")?;
        let vault = conda::program("vault", crate::programs::VAULT)?;
        let mut command = runner::tests("cluster", 1)?;
        log.run(command.env(VARIABLE, &consul).args(["--ignored", OF_CLUSTER]))?;
        let mut command = runner::tests("conformance", 4)?;
        command.env(VARIABLE, &consul).env("CONCORD_ENVOY", envoy).env("CONCORD_VAULT", vault);
        runner::select(command.arg("--include-ignored"), &TESTS);
        if std::env::var_os(consul_k8s::VARIABLE).is_some() {
            return log.run(&mut command);
        }
        log.run(command.args(["--skip", WITH_DATAPLANE]))?;
        runner::report_ignored(log, "conformance", &[WITH_DATAPLANE])
    })
}
