//! Size limit for crates, which keeps compilation units small and crates easy to read.

use std::path::Path;

use anyhow::Result;

use super::violation::Violation;
use crate::tools;

/// Maximum number of lines in a crate, including unit tests.
const LINES_MAX: usize = 16_000;

/// Prints the sizes in descending order and returns the violations.
pub(super) fn check() -> Result<Vec<Violation>> {
    let root = tools::root();
    let mut sizes = Vec::new();
    for dir in ["agent", "operator", "fuzz", "xtask"] {
        sizes.push((lines(&root.join(dir).join("src"))?, dir.to_owned()));
    }
    for dir in tools::library_dirs()? {
        sizes.push((
            lines(&dir.join("src"))?,
            dir.file_name().unwrap_or_default().display().to_string(),
        ));
    }
    sizes.sort_unstable_by(|left, right| right.cmp(left));
    println!("    lines of each crate:");
    for row in sizes.chunks(5) {
        let row: Vec<String> = row.iter().map(|(lines, name)| format!("{name} {lines}")).collect();
        println!("      {}", row.join(", "));
    }
    let too_large = sizes.into_iter().filter(|(lines, _)| *lines > LINES_MAX);
    Ok(too_large
        .map(|(lines, name)| format!("{name}: {lines} lines, the limit is {LINES_MAX}; split it"))
        .collect())
}

fn lines(dir: &Path) -> Result<usize> {
    let mut count = 0;
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            count += lines(&path)?;
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            count += std::fs::read_to_string(&path)?.lines().count();
        }
    }
    Ok(count)
}
