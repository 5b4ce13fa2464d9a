//! Runner for tests that share an environment and depend on their order.

use std::time::Instant;

use libtest_mimic::{Arguments, Conclusion, Trial};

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
            print!("({:.1} s) ", start.elapsed().as_secs_f64());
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
