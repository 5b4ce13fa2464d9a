//! Generated files that are committed: each is a path with its current contents.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};

use crate::tools;

/// Writes all generated files.
pub fn write(files: Vec<(PathBuf, String)>) -> Result<()> {
    for (path, text) in files {
        let dir = path.parent().context("a generated file has a folder")?;
        std::fs::create_dir_all(dir)?;
        std::fs::write(&path, text)?;
        println!("  wrote {}", path.display());
    }
    Ok(())
}

/// Fails when a generated file is not up to date, and names the `command` that writes it.
pub fn compare(files: Vec<(PathBuf, String)>, command: &str) -> Result<()> {
    let stale: Vec<String> = files
        .into_iter()
        .filter(|(path, text)| std::fs::read_to_string(path).ok().as_ref() != Some(text))
        .map(|(path, _)| path.strip_prefix(tools::root()).unwrap_or(&path).display().to_string())
        .collect();
    if stale.is_empty() {
        return Ok(());
    }
    bail!("outdated: {}; run `cargo xtask {command}`", stale.join(", "))
}
