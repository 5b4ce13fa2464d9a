//! The tested programs: Concord, and the real Consul for comparison.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context as _, Result, ensure};

use crate::cgroup::MemoryCgroup;

/// Declares two tests for a function that checks Concord, and also compares it with the real Consul
/// if it gets that. The comparison is ignored by default, so that it never passes without running.
#[macro_export]
macro_rules! with_and_without_consul {
    ($test:ident) => {
        mod $test {
            #[test]
            fn without_consul() {
                super::$test(None);
            }

            #[test]
            #[ignore = "needs Consul in CONCORD_ORACLE"]
            fn with_consul() {
                super::$test(Some(&$crate::Program::required_oracle()));
            }
        }
    };
}

/// A `consul` program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    path: PathBuf,
    /// The program is the real Consul.
    pub is_oracle: bool,
    /// Limit for the writable memory of its agents, in MB.
    pub(crate) memory_mb: Option<u64>,
    /// File through which its agents join a control group.
    pub(crate) cgroup: Option<PathBuf>,
}

impl Program {
    /// Returns Concord: `CONCORD_BIN`, or the debug build in the target directory of the running
    /// test.
    ///
    /// # Panics
    /// Panics when the file does not exist, or when the debug build is older than its sources. The
    /// message explains how to build it.
    #[must_use]
    pub fn ours() -> Self {
        let path = std::env::var_os("CONCORD_BIN").map_or_else(current_build, PathBuf::from);
        assert!(
            path.is_file(),
            "{} does not exist; run `cargo build --bin consul` or set CONCORD_BIN",
            path.display()
        );
        Self { path, is_oracle: false, memory_mb: None, cgroup: None }
    }

    /// Returns the real Consul for a test that is ignored by default, because it is pointless
    /// without it.
    ///
    /// # Panics
    /// Panics unless `CONCORD_ORACLE` is the path of a file.
    #[must_use]
    pub fn required_oracle() -> Self {
        Self::oracle().expect("set CONCORD_ORACLE to the path of a Consul binary")
    }

    /// Returns Consul 1.16 for an ignored test that `cargo xtask reference` runs.
    ///
    /// # Panics
    /// Panics unless `CONCORD_ORACLE` is that version.
    #[must_use]
    pub fn reference() -> Self {
        let consul = Self::required_oracle();
        assert_eq!(
            consul.version(),
            (1, 16),
            "this needs Consul 1.16; see `cargo xtask reference`"
        );
        consul
    }

    /// Returns the real Consul in `CONCORD_ORACLE`; `None` if the variable is not set.
    pub(crate) fn oracle() -> Option<Self> {
        let path = PathBuf::from(std::env::var_os("CONCORD_ORACLE")?);
        assert!(path.is_file(), "CONCORD_ORACLE is {}, which does not exist", path.display());
        Some(Self { path, is_oracle: true, memory_mb: None, cgroup: None })
    }

    /// Limits the writable memory of its agents (`RLIMIT_DATA`). They abort if they need more.
    #[must_use]
    pub fn with_memory(self, megabytes: u64) -> Self {
        Self { memory_mb: Some(megabytes), ..self }
    }

    /// Starts its agents in a control group.
    pub(crate) fn in_cgroup(self, cgroup: &MemoryCgroup) -> Self {
        Self { cgroup: Some(cgroup.processes_file()), ..self }
    }

    /// Returns its major and minor version.
    ///
    /// # Panics
    /// Panics when it prints no version.
    #[must_use]
    pub fn version(&self) -> (u32, u32) {
        let output = std::process::Command::new(&self.path).arg("version").output();
        let text = String::from_utf8(output.expect("the program runs").stdout).expect("text");
        let (_, version) = text.split_once(" v").expect(&text);
        let mut numbers = version.split('.').map(|number| number.parse().expect(&text));
        numbers.next().zip(numbers.next()).expect(&text)
    }

    /// Returns the path of the program.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Returns `target/debug/consul` for a test in `target/debug/build/tests/123/out`.
fn next_to_test_program() -> PathBuf {
    let test = std::env::current_exe().unwrap_or_default();
    let dir = test.ancestors().find(|dir| dir.ends_with("build")).unwrap_or(&test);
    dir.with_file_name("consul")
}

/// Returns the debug build. `cargo test` does not rebuild it, so it could contain old code.
fn current_build() -> PathBuf {
    static CHECKED: OnceLock<Result<()>> = OnceLock::new();
    let path = next_to_test_program();
    if let Err(error) = CHECKED.get_or_init(|| check_current(&path)) {
        panic!("{error:#}; run `cargo build --bin consul`, or set CONCORD_BIN to test any program");
    }
    path
}

/// Fails unless a program is newer than the sources that Cargo lists in `PROGRAM.d`.
fn check_current(program: &Path) -> Result<()> {
    let unreadable = |path: &Path| format!("cannot read {}", path.display());
    let modified = |path: &Path| {
        path.metadata().and_then(|it| it.modified()).with_context(|| unreadable(path))
    };
    let (built, list) = (modified(program)?, program.with_extension("d"));
    let rule = std::fs::read_to_string(&list).with_context(|| unreadable(&list))?;
    // The format is `PROGRAM: SOURCE SOURCE`, with a backslash before each space in a path.
    for source in rule.replace("\\ ", "\0").split_whitespace().skip(1) {
        let source = source.replace('\0', " ");
        ensure!(
            modified(Path::new(&source))? <= built,
            "{} is older than {source}",
            program.display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_program_is_refused_unless_it_is_newer_than_its_sources() {
        let dir = tempfile::tempdir().unwrap();
        let (program, source) = (dir.path().join("consul"), dir.path().join("a b.rs"));
        let touch = |path, seconds| {
            let file = std::fs::File::create(path).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
        };
        touch(&program, 20);
        assert!(check_current(&program).is_err(), "the sources are unknown");
        let rule = format!("consul: {}\n", source.display().to_string().replace(' ', "\\ "));
        std::fs::write(program.with_extension("d"), rule).unwrap();
        assert!(check_current(&program).is_err(), "a source was removed");
        touch(&source, 10);
        check_current(&program).unwrap();
        touch(&source, 30);
        assert!(check_current(&program).unwrap_err().to_string().ends_with("a b.rs"));
    }
}
