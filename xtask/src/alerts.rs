//! `cargo xtask alerts`: tests the alerting rules with recorded series, and with a real Prometheus
//! and real servers.

use anyhow::{Result, ensure};

use crate::clients::PROMETHEUS;
use crate::progress::step;
use crate::shell::{command, run};
use crate::{cargo, tools};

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
