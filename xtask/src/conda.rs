//! Downloads programs from conda-forge, on machines that have micromamba.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::shell::{command, run};
use crate::tools;

/// Environment variable that disables downloads, so that all programs are built from source.
const FROM_SOURCE: &str = "CONCORD_FROM_SOURCE";

/// Reports whether micromamba is installed and downloads are enabled.
pub fn is_enabled() -> bool {
    tools::has_program("micromamba") && !is_from_source()
}

/// Reports whether packaged builds are disabled.
pub fn is_from_source() -> bool {
    std::env::var_os(FROM_SOURCE).is_some_and(|value| !value.is_empty())
}

/// Downloads packages (`NAME=VERSION`) without their dependencies, and creates the directory
/// `target` with the named programs. A name with a slash is the path of a file or directory in the
/// packages.
///
/// # Errors
/// Fails when a package is not available or lacks a program. `target` then does not exist.
pub fn download(packages: &[&str], programs: &[&str], target: &Path) -> Result<()> {
    let parent = target.parent().context("the target has no parent directory")?;
    std::fs::create_dir_all(parent)?;
    let work = tempfile::tempdir_in(parent)?;
    let (prefix, partial) = (work.path().join("prefix"), work.path().join("programs"));
    let mut micromamba =
        command("micromamba", ["create", "--yes", "--quiet", "--no-deps", "--override-channels"]);
    micromamba.args(["--channel", "conda-forge", "--prefix"]).arg(&prefix).args(packages);
    run(micromamba.env("CONDA_PKGS_DIRS", work.path().join("packages")))?;
    std::fs::create_dir(&partial)?;
    for name in programs {
        let source =
            if name.contains('/') { prefix.join(name) } else { prefix.join("bin").join(name) };
        std::fs::rename(&source, partial.join(source.file_name().unwrap_or_default()))
            .with_context(|| format!("the packages do not contain {name}"))?;
    }
    Ok(std::fs::rename(partial, target)?)
}

/// Returns a program from `PATH`, or else downloads its package (`NAME=VERSION`) into the cache.
///
/// # Errors
/// Fails when the program is not installed and cannot be downloaded.
pub fn program(name: &str, package: &str) -> Result<PathBuf> {
    if tools::has_program(name) {
        return Ok(name.into());
    }
    let dir = tools::cache()?
        .join("bin")
        .join(format!("{name}-{}", package.rsplit('=').next().unwrap_or_default()));
    if !dir.exists() {
        ensure!(
            is_enabled(),
            "{name} is missing: install it, or install micromamba to have it downloaded"
        );
        download(&[package], &[name], &dir)?;
    }
    Ok(dir.join(name))
}
