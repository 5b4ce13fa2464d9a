//! Paths, and facts about this machine.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::cargo;
use crate::shell::run;

/// Returns the root directory of the source tree; the working directory if Cargo did not start this
/// program.
pub fn root() -> PathBuf {
    // Read at run time, because clones with a common target directory run each other's programs.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    match manifest.as_deref().and_then(Path::parent) {
        Some(root) => root.to_path_buf(),
        None => std::env::current_dir().unwrap_or_default(),
    }
}

/// Returns the cache directory: `$XDG_CACHE_HOME/concord` or `~/.cache/concord`.
pub fn cache() -> Result<PathBuf> {
    let base = match std::env::var_os("XDG_CACHE_HOME") {
        Some(dir) if !dir.is_empty() => PathBuf::from(dir),
        _ => PathBuf::from(
            std::env::var_os("HOME").context("neither HOME nor XDG_CACHE_HOME is set")?,
        )
        .join(".cache"),
    };
    let dir = base.join("concord");
    std::fs::create_dir_all(&dir)
        .with_context(|| format!("cannot create the cache directory {}", dir.display()))?;
    // Processes are recognized by the paths in their arguments, so it must have one spelling.
    Ok(dir.canonicalize()?)
}

/// Returns Cargo's target directory, which its configuration or the environment can move.
pub fn target_dir() -> PathBuf {
    static DIR: std::sync::LazyLock<Option<PathBuf>> = std::sync::LazyLock::new(|| {
        let text =
            run(&mut cargo::command(["metadata", "--no-deps", "--format-version=1"])).ok()?;
        let metadata: serde_json::Value = serde_json::from_str(&text).ok()?;
        metadata["target_directory"].as_str().map(PathBuf::from)
    });
    // The next build reports why Cargo fails.
    DIR.clone().unwrap_or_else(|| root().join("target"))
}

/// Returns the source files with an extension, relative to the root.
pub fn source_files(extension: &str) -> Result<Vec<String>> {
    let mut files = all_source_files()?;
    files.retain(|file| Path::new(file).extension().is_some_and(|it| it == extension));
    Ok(files)
}

/// Returns all source files, relative to the root. A source archive has no Git repository that could
/// list them.
pub fn all_source_files() -> Result<Vec<String>> {
    let (root, mut files) = (root(), Vec::new());
    let mut dirs = vec![root.clone()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let path = entry.path();
            let is_generated = [".git", ".cache", "dist", "node_modules", "target"]
                .iter()
                .any(|name| entry.file_name() == *name);
            if entry.file_type()?.is_dir() {
                let is_foreign = ["CACHEDIR.TAG", ".git"].iter().any(|it| path.join(it).exists());
                dirs.extend((!is_generated && !is_foreign).then_some(path));
            } else {
                files.push(path.strip_prefix(&root)?.display().to_string());
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Reports whether a program exists, as an absolute path or in `PATH`.
pub fn has_program(name: &str) -> bool {
    if name.starts_with('/') {
        return Path::new(name).is_file();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(name).is_file())
}

/// Reports whether this program runs as root.
pub fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// Returns the SHA-256 digest of a file as hexadecimal digits.
pub fn sha256(path: &Path) -> Result<String> {
    let printed = run(Command::new("sha256sum").arg("-b").arg(path))?;
    printed.split_whitespace().next().map(str::to_owned).context("sha256sum printed nothing")
}

/// Fails unless a downloaded file has one of the SHA-256 digests.
pub fn verify(path: &Path, digests: &[&str]) -> Result<()> {
    let found = sha256(path)?;
    ensure!(
        digests.contains(&found.as_str()),
        "{} has the SHA-256 digest {found} instead of {}; check the mirror",
        path.display(),
        digests.join(" or ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_download_is_refused() {
        const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let file = tempfile::NamedTempFile::new().unwrap();
        verify(file.path(), &[EMPTY]).unwrap();
        std::fs::write(&file, "changed").unwrap();
        assert!(verify(file.path(), &[EMPTY]).is_err());
    }
}
