//! `cargo xtask soak`: runs servers for a long time with load, faults and membership changes, and
//! checks that their resource usage does not grow.

use anyhow::{Context as _, Result, bail};

use crate::{faults, tools};

/// Test that executes the run.
const TEST: &str = "nothing_grows_in_the_long_run";

/// Runs the test. Prints one line per minute.
pub fn run_command(minutes: u64) -> Result<()> {
    let program = faults::build("soak")?;
    let dir = tools::target_dir().join("xtask/soak");
    let mut command = faults::command(&program, TEST, &dir)?;
    let status = command
        .env("SOAK_MINUTES", minutes.to_string())
        .status()
        .context("cannot start the test")?;
    if !status.success() {
        bail!("the soak test failed; the logs of its servers are in {}", dir.display());
    }
    std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))
}
