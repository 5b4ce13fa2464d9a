//! Facts about the machine that runs a benchmark.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// Returns the current date and time.
///
/// # Errors
/// Fails without the program `date`.
pub fn date() -> Result<String> {
    output(Command::new("date").args(["-u", "+%F %R UTC"]))
}

/// Returns the cores, memory and kernel of this machine.
///
/// # Errors
/// Fails on other systems than Linux.
pub fn describe() -> Result<String> {
    let facts =
        [std::fs::read_to_string("/proc/cpuinfo")?, std::fs::read_to_string("/proc/meminfo")?]
            .concat();
    let fact = |name: &str| {
        let line = facts.lines().find(|line| line.starts_with(name))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    };
    let kilobytes: f64 =
        fact("MemTotal").context("no MemTotal")?.trim_end_matches(" kB").parse()?;
    let kernel = output(Command::new("uname").arg("-sr"))?;
    Ok(format!(
        "{} cores of {}, {:.0} GB of memory, {}",
        std::thread::available_parallelism()?,
        fact("model name").as_deref().unwrap_or(std::env::consts::ARCH),
        kilobytes / f64::from(1 << 20),
        kernel.split('-').next().unwrap_or(&kernel),
    ))
}

/// Runs a command, and returns its trimmed output.
///
/// # Errors
/// Fails when the command does.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
