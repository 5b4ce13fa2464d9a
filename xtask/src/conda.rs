//! Downloads programs from conda-forge, on machines that have micromamba.

use std::path::Path;

use anyhow::{Context as _, Result};

use crate::shell::{command, run};
use crate::tools;

/// Environment variable that disables downloads, so that all programs are built from source.
const FROM_SOURCE: &str = "CONCORD_FROM_SOURCE";

/// Reports whether micromamba is installed and downloads are enabled.
pub fn is_enabled() -> bool {
    tools::has_program("micromamba") && std::env::var_os(FROM_SOURCE).is_none_or(|value| value.is_empty())
}

/// Downloads packages (`NAME=VERSION`) without their dependencies, and creates the directory `target` with the named
/// programs.
///
/// # Errors
/// Fails when a package is not available or lacks a program. `target` then does not exist.
pub fn download(packages: &[&str], programs: &[&str], target: &Path) -> Result<()> {
    let parent = target.parent().context("the target has no parent directory")?;
    std::fs::create_dir_all(parent)?;
    let work = tempfile::tempdir_in(parent)?;
    let (prefix, partial) = (work.path().join("prefix"), work.path().join("programs"));
    let mut micromamba = command("micromamba", ["create", "--yes", "--quiet", "--no-deps", "--override-channels"]);
    micromamba.args(["--channel", "conda-forge", "--prefix"]).arg(&prefix).args(packages);
    run(micromamba.env("CONDA_PKGS_DIRS", work.path().join("packages")))?;
    std::fs::create_dir(&partial)?;
    for name in programs {
        std::fs::rename(prefix.join("bin").join(name), partial.join(name))
            .with_context(|| format!("the packages do not contain {name}"))?;
    }
    Ok(std::fs::rename(partial, target)?)
}
