//! `cargo xtask alerts`: tests the alerting rules with recorded series, and with a real Prometheus
//! and real servers.

use anyhow::{Result, ensure};

use crate::debian::Server;
use crate::progress::step;
use crate::shell::{command, run};
use crate::{cargo, tools};

/// Debian's Prometheus. Since Debian 13, `promtool` is in a package on which it depends.
const PROMETHEUS: Server = Server {
    package: "prometheus",
    programs: &["prometheus", "promtool"],
    version_flag: "--version",
};

/// Runs the command.
pub fn run_command() -> Result<()> {
    let (promtool, prometheus) =
        (PROMETHEUS.program("promtool")?, PROMETHEUS.program("prometheus")?);
    let dir = tools::root().join("packaging/prometheus");
    step("promtool", || {
        run(command(promtool, ["test", "rules", "alerts-test.yaml", "mesh-alerts-test.yaml"])
            .current_dir(dir))
    })?;
    let mut tests = step("compile consul and the tests", || cargo::suite("alerts"))?;
    // The tests mostly wait.
    tests.args(["--", "--test-threads=8", "--include-ignored", "--nocapture"]);
    tests.env("CONCORD_PROMETHEUS", prometheus);
    ensure!(tests.status()?.success(), "a test failed");
    Ok(())
}
