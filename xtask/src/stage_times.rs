//! Durations of the stages in the last complete run of `cargo xtask test` on this machine.

use anyhow::Result;

use crate::stage::Outcome;
use crate::tools;

/// A stage has grown if it takes longer by this factor and by [`GROWTH_SECONDS`].
const GROWTH_FACTOR: f64 = 1.25;
const GROWTH_SECONDS: f64 = 15.0;

/// Prints the stages that have grown, and stores the new durations. Growth is not an error.
pub fn compare_and_store(outcomes: &[Outcome]) -> Result<()> {
    let path = tools::cache()?.join("stage-times.tsv");
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    let mut rows = String::new();
    for Outcome { name, seconds, .. } in outcomes {
        if let Some(before) = grown_from(&stored, name, *seconds) {
            println!("stage {name} grew from {before:.0} s to {seconds:.0} s");
        }
        rows += &format!("{name}\t{seconds:.1}\n");
    }
    std::fs::write(&path, rows)?;
    println!("the times of the stages are in {}", path.display());
    Ok(())
}

/// Returns the stored duration of a stage in seconds, if the stage has grown since.
fn grown_from(stored: &str, name: &str, seconds: f64) -> Option<f64> {
    let before: f64 =
        stored.lines().find_map(|row| row.strip_prefix(name)?.strip_prefix('\t')?.parse().ok())?;
    (seconds > before * GROWTH_FACTOR && seconds > before + GROWTH_SECONDS).then_some(before)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_must_be_large_in_seconds_and_in_percent() {
        let stored = "format\t2.0\nunit\t200.0\nui\tdamaged\n";
        assert_eq!(grown_from(stored, "unit", 260.0), Some(200.0));
        for (name, seconds) in [("unit", 240.0), ("format", 10.0), ("ui", 900.0), ("mesh", 900.0)] {
            assert_eq!(grown_from(stored, name, seconds), None, "{name}");
        }
    }
}
