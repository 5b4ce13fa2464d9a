//! Runner for tests that share an environment and depend on their order.
//!
//! A suite can divide its tests into groups. Each group starts from a new environment and needs no
//! other group, so a test that prepares the environment belongs to several groups.

use std::collections::BTreeSet;
use std::time::Instant;

use libtest_mimic::{Arguments, Conclusion, Trial};

/// Argument with which a suite prints the names of its groups, one per line.
pub const LIST_GROUPS: &str = "--list-groups";

/// Name of a test, its function, and the names of its groups.
pub type Grouped<F> = (&'static str, F, &'static [&'static str]);

/// Prints the names of the groups.
///
/// # Panics
/// Panics if a test has no group, because it would never run.
pub fn print_groups<F>(tests: &[Grouped<F>]) {
    let mut names = BTreeSet::<&str>::new();
    for (test, _, groups) in tests {
        assert!(!groups.is_empty(), "{test} belongs to no group");
        names.extend(*groups);
    }
    names.iter().for_each(|name| println!("{name}"));
}

/// Removes the argument `--group=NAME`, and returns the tests of that group; all tests without it.
pub fn select_group<F: Copy>(
    tests: &[Grouped<F>],
    arguments: &mut Vec<String>,
) -> Vec<(&'static str, F)> {
    const FLAG: &str = "--group=";
    let flag = arguments.extract_if(.., |argument| argument.starts_with(FLAG)).last();
    let wanted = flag.as_ref().map(|flag| &flag[FLAG.len()..]);
    let selected = tests.iter().filter(|(.., groups)| wanted.is_none_or(|it| groups.contains(&it)));
    selected.map(|(name, test, _)| (*name, *test)).collect()
}

/// Runs named tests one after the other, and prints their durations. If `words` is not empty, only
/// the tests whose names contain one of them run.
pub fn run<F>(tests: impl Iterator<Item = (&'static str, F)>, words: &[String]) -> Conclusion
where
    F: FnOnce() -> anyhow::Result<()> + Send + 'static,
{
    let selected =
        tests.filter(|(name, _)| words.is_empty() || words.iter().any(|word| name.contains(word)));
    let trials = selected.map(|(name, test)| {
        Trial::test(name, || {
            let start = Instant::now();
            let result = test();
            // `cargo xtask test` reads this format, which libtest also uses.
            print!("<{:.3}s> ", start.elapsed().as_secs_f64());
            if let Err(error) = &result {
                // The summary is lost if the run is interrupted.
                println!("{error:#}");
            }
            result.map_err(|error| format!("{error:#}").into())
        })
    });
    libtest_mimic::run(
        &Arguments { test_threads: Some(1), ..Arguments::default() },
        trials.collect(),
    )
}
