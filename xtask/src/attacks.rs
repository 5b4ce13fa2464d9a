//! `cargo xtask attacks`: measures the memory and CPU time that callers without credentials can
//! cause on each port.

use anyhow::{Context as _, Result, bail, ensure};

use crate::stage::Log;
use crate::tools;

/// Attacks all ports, or those in `--ports=8300,8500`. Prints one line per attack.
pub fn run_command(arguments: &[String]) -> Result<()> {
    let ports = match arguments {
        [] => "",
        [argument] if let Some(ports) = argument.strip_prefix("--ports=") => ports,
        _ => bail!("usage: cargo xtask attacks [--ports=8300,8500]"),
    };
    Log::create("attacks")?.run(&mut tools::build_agent())?;
    let mut command = tools::test_programs(&["attacks"]);
    let status = command.args(["-q", "--", "--nocapture"]).env("ATTACKS", ports).status();
    ensure!(status.context("cannot start the test")?.success(), "an attack exceeded its budget");
    Ok(())
}
