//! Supply chain: `cargo deny` compares all dependencies with `deny.toml`, and `cargo cyclonedx`
//! writes the software bills of materials (SBOMs).

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::fetch::Needs;
use crate::progress::step;
use crate::shell::{command, run};
use crate::stage::Log;
use crate::{cargo, conda, tools};

const CARGO_DENY: &str = "0.19.0";
const CARGO_CYCLONEDX: &str = "0.5.10";
/// Directories of the programs' packages. Their last parts are the names of the packages.
const PROGRAMS: &[&str] = &["agent", "operator", "crates/kubernetes/kubectl-plugin"];
/// Checks of `cargo deny` that need no database of advisories.
const POLICY_CHECKS: [&str; 3] = ["licenses", "bans", "sources"];

/// Programs of the stage.
pub const NEEDS: Needs =
    Needs { downloads: &[("cargo-deny", |_| cargo_deny().map(drop))], ..Needs::NOTHING };

/// Runs the stage of `cargo xtask test`.
pub fn stage(log: &Log) -> Result<()> {
    log.run(deny_check()?.args(POLICY_CHECKS))
}

/// Runs `cargo xtask audit`. It downloads the database of advisories, so it is not a stage of the
/// tests.
pub fn audit() -> Result<()> {
    let actionlint = conda::program("actionlint", "actionlint=1.7.12")?;
    step("workflows", || run(command(actionlint, ["-oneline"]).current_dir(tools::root())))?;
    for check in POLICY_CHECKS.into_iter().chain(["advisories"]) {
        step(check, || run(deny_check()?.arg(check)))?;
    }
    Ok(())
}

/// Returns the path of `cargo-deny`, which is built if it cannot be downloaded.
fn cargo_deny() -> Result<PathBuf> {
    conda::program("cargo-deny", &format!("cargo-deny={CARGO_DENY}"))
        .or_else(|_| cargo::plugin("cargo-deny", CARGO_DENY))
}

fn deny_check() -> Result<Command> {
    let mut command = cargo::like_cargo(cargo_deny()?);
    command.args(["--locked", "check"]);
    Ok(command)
}

/// Runs `cargo xtask sbom`: writes `target/sbom/PACKAGE.cdx.json`.
pub fn write_bills() -> Result<()> {
    let dir = tools::target_dir().join("sbom");
    write_bills_into(&dir, "0")?;
    println!("  {}", dir.display());
    Ok(())
}

/// Writes `PACKAGE.cdx.json` for each program into a directory. The output is reproducible: it has
/// no local paths, and its time is `time`, in seconds since 1970.
pub fn write_bills_into(dir: &Path, time: &str) -> Result<()> {
    const STEM: &str = "generated.cdx";
    let mut cyclonedx = cargo::like_cargo(cargo::plugin("cargo-cyclonedx", CARGO_CYCLONEDX)?);
    cyclonedx.args(["cyclonedx", "--format=json", "--spec-version=1.5"]);
    cyclonedx.args(["--target=x86_64-unknown-linux-gnu", "--override-filename", STEM]);
    run(cyclonedx.env("SOURCE_DATE_EPOCH", time))?;

    // It writes a file into each package of the workspace.
    let (root, name) = (tools::root(), format!("{STEM}.json"));
    let local_url = format!("file://{}/", root.display());
    std::fs::create_dir_all(dir)?;
    for program in PROGRAMS.iter().map(Path::new) {
        let bill = std::fs::read_to_string(root.join(program).join(&name))
            .with_context(|| format!("cannot read the SBOM of {}", program.display()))?;
        let file = dir.join(program.file_name().unwrap_or_default()).with_extension("cdx.json");
        std::fs::write(file, bill.replace(&local_url, "file:///concord/"))?;
    }
    for file in tools::source_files("json")?.iter().filter(|file| file.ends_with(&name)) {
        std::fs::remove_file(root.join(file))?;
    }
    Ok(())
}
