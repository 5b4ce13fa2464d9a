//! The parts of `cargo xtask test --all` that have passed on the current commit. All parts together
//! take hours, so a second call continues with those that are left.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::shell::{command, run};
use crate::stage::{Count, Outcome};
use crate::tools;

/// Environment variables with which a part runs fewer or other tests than usual.
const SELECTIONS: [&str; 14] = [
    "CONFIGURATION",
    "CONFORMANCE",
    "COST_FILTER",
    "GO_CLIENT_TEST",
    "KUBERNETES_FAMILIES",
    "MATRIX_RULES",
    "MATRIX_SECONDS",
    "SIMULATION_SEED",
    "SIM_MEMBERS",
    "SIM_SEED",
    "STALL_SECONDS",
    "TEST_FILTER",
    "UPDATE",
    "UPDATE_GOLDEN",
];

/// Contents of the file.
#[derive(Default, Deserialize, Serialize)]
struct Passed {
    commit: String,
    parts: BTreeMap<String, PassedPart>,
}

#[derive(Deserialize, Serialize)]
struct PassedPart {
    tests: u64,
    seconds: f64,
}

/// Record of the passed parts, which is saved after each part.
pub struct Record {
    repository: PathBuf,
    file: PathBuf,
    passed: Mutex<Passed>,
}

impl Record {
    /// Opens the record in the target directory. It is empty if it belongs to another commit.
    ///
    /// # Errors
    /// Fails with the reason if this run does not test exactly one commit.
    pub fn open() -> Result<Self> {
        for name in SELECTIONS {
            ensure!(std::env::var_os(name).is_none(), "{name} is set");
        }
        Self::open_at(tools::root(), tools::target_dir().join("xtask/passed.json"))
    }

    fn open_at(repository: PathBuf, file: PathBuf) -> Result<Self> {
        let commit = clean_commit(&repository)?;
        // Without a readable record, all parts run again.
        let stored = std::fs::read(&file).ok().and_then(|it| serde_json::from_slice(&it).ok());
        let stored = stored.filter(|it: &Passed| it.commit == commit);
        let passed = Mutex::new(stored.unwrap_or(Passed { commit, ..Passed::default() }));
        Ok(Self { repository, file, passed })
    }

    /// Returns the abbreviated ID of the commit.
    pub fn commit(&self) -> String {
        self.passed.lock().commit.chars().take(8).collect()
    }

    /// Returns the outcome of a part that has passed.
    pub fn earlier(&self, part: &str) -> Option<Outcome> {
        let PassedPart { tests, seconds } = *self.passed.lock().parts.get(part)?;
        Some(Outcome::of_earlier_run(part, Count { passed: tests, failed: 0 }, seconds))
    }

    /// Forgets that a part has passed, before it runs again.
    pub fn forget(&self, part: &str) -> Result<()> {
        self.change(|parts| parts.remove(part))
    }

    /// Adds a part if it has passed, and if no file has changed since the commit.
    pub fn add(&self, outcome: &Outcome) -> Result<()> {
        let commit = clean_commit(&self.repository).ok();
        if !outcome.is_ok || commit.as_ref() != Some(&self.passed.lock().commit) {
            return Ok(());
        }
        let part = PassedPart { tests: outcome.count.passed, seconds: outcome.seconds };
        self.change(|parts| parts.insert(outcome.name.clone(), part))
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<String, PassedPart>) -> T) -> Result<()> {
        let mut passed = self.passed.lock();
        change(&mut passed.parts);
        std::fs::create_dir_all(self.file.with_file_name(""))?;
        std::fs::write(&self.file, serde_json::to_vec_pretty(&*passed)?)
            .with_context(|| format!("cannot write {}", self.file.display()))
    }
}

/// Returns the ID of the current commit. Fails if a file differs from it.
fn clean_commit(repository: &Path) -> Result<String> {
    let git = |args: [&str; 2]| run(command("git", args).current_dir(repository));
    ensure!(git(["status", "--porcelain"])?.is_empty(), "the clone has uncommitted changes");
    Ok(git(["rev-parse", "HEAD"])?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs Git"]
    fn a_part_only_counts_for_the_unchanged_commit_on_which_it_passed() {
        let (repository, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let git = |line: &str| {
            let settings = "-c user.name=a -c user.email=a@example.com -c commit.gpgsign=false";
            let words = settings.split(' ').chain(line.split(' '));
            run(command("git", words).current_dir(&repository)).unwrap();
        };
        let open = || Record::open_at(repository.path().into(), target.path().join("passed.json"));
        let passed = |name| Outcome::of_earlier_run(name, Count { passed: 3, failed: 0 }, 1.0);
        let known = || ["a", "b", "c"].map(|part| open().unwrap().earlier(part).is_some());
        git("init");
        git("commit --allow-empty --no-verify -m first");

        let record = open().unwrap();
        record.add(&passed("a")).unwrap();
        let mut failed = passed("b");
        failed.is_ok = false;
        record.add(&failed).unwrap();
        let edit = repository.path().join("edit");
        std::fs::write(&edit, "").unwrap();
        record.add(&passed("c")).unwrap();
        assert!(open().is_err(), "the files differ from the commit");
        std::fs::remove_file(edit).unwrap();
        assert_eq!(known(), [true, false, false]);

        record.add(&passed("b")).unwrap();
        record.forget("a").unwrap();
        assert_eq!(known(), [false, true, false]);
        git("commit --allow-empty --no-verify -m second");
        assert_eq!(known(), [false; 3]);
    }
}
