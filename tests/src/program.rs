//! The tested programs: Concord, and the real Consul 1.8.7 for comparison.

use std::path::{Path, PathBuf};

/// A `consul` program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    path: PathBuf,
    /// The program is the real Consul.
    pub is_oracle: bool,
}

impl Program {
    /// Returns Concord: `CONCORD_BIN`, or the debug build in the target directory of the running
    /// test.
    ///
    /// # Panics
    /// Panics when the file does not exist; the message explains how to build it.
    #[must_use]
    pub fn ours() -> Self {
        let path = std::env::var_os("CONCORD_BIN").map_or_else(next_to_test_program, PathBuf::from);
        assert!(
            path.is_file(),
            "{} does not exist; run `cargo build --bin consul` or set CONCORD_BIN",
            path.display()
        );
        Self { path, is_oracle: false }
    }

    /// Returns the real Consul for a test that is ignored by default, because it is pointless
    /// without it.
    ///
    /// # Panics
    /// Panics unless `CONCORD_ORACLE` is the path of a file.
    #[must_use]
    pub fn required_oracle() -> Self {
        Self::oracle().expect("set CONCORD_ORACLE to the path of Consul 1.8.7")
    }

    /// Returns the real Consul in `CONCORD_ORACLE`. Prints a message and returns `None` if the
    /// variable is not set.
    ///
    /// # Panics
    /// Panics when the file does not exist.
    #[must_use]
    pub fn oracle() -> Option<Self> {
        let Some(path) = std::env::var_os("CONCORD_ORACLE").map(PathBuf::from) else {
            println!(
                "skipped: CONCORD_ORACLE is not set, so nothing is compared with the real Consul"
            );
            return None;
        };
        assert!(path.is_file(), "CONCORD_ORACLE is {}, which does not exist", path.display());
        Some(Self { path, is_oracle: true })
    }

    /// Returns the path of the program.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Returns `target/debug/consul` for a test in `target/debug/deps/test-123`.
fn next_to_test_program() -> PathBuf {
    let test = std::env::current_exe().unwrap_or_default();
    let dir = test.parent().and_then(Path::parent).unwrap_or(Path::new("."));
    dir.join("consul")
}
