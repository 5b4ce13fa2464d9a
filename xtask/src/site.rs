//! `cargo xtask site`: builds the documentation with mdBook. Its table of contents comes from
//! `docs/README.md`.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::Result;

use crate::shell::{command, run};
use crate::{conda, tools};

/// Files that the pages link to, as patterns for Git.
const SOURCES: &[&str] = &[
    ":(glob)*.md",
    "docs",
    "cluster.yaml",
    "examples",
    "packaging",
    "bench/README.md",
    "bench/results",
    "charts/concord/README.md",
    "tests/data/differences.md",
];
/// Pages outside of `docs/`, with their titles.
const OTHER_PAGES: &[(&str, &str)] = &[
    ("Examples", "examples/README.md"),
    ("Helm chart", "charts/concord/README.md"),
    ("Differences from Consul, by test case", "tests/data/differences.md"),
    ("Changelog", "CHANGELOG.md"),
    ("Security policy", "SECURITY.md"),
    ("Architecture", "ARCHITECTURE.md"),
    ("Contributing", "CONTRIBUTING.md"),
    ("Benchmarks", "bench/README.md"),
];
/// Configuration of mdBook. Its default preprocessors would rename each README without changing the
/// links to it.
const BOOK: &str = "[book]\ntitle = \"Concord\"\n\n[build]\ncreate-missing = false\nuse-default-preprocessors = false\n";

/// Builds the site. Returns its directory.
pub fn build() -> Result<PathBuf> {
    let mdbook = conda::program("mdbook", "mdbook=0.5.2")?;
    let (root, book) = (tools::root(), tempfile::tempdir()?);
    let source = book.path().join("src");
    for file in run(command("git", ["ls-files"]).args(SOURCES).current_dir(&root))?.lines() {
        let copy = source.join(file);
        std::fs::create_dir_all(copy.parent().unwrap_or(&source))?;
        std::fs::copy(root.join(file), copy)?;
    }
    std::fs::write(book.path().join("book.toml"), BOOK)?;
    std::fs::write(
        source.join("SUMMARY.md"),
        summary(&std::fs::read_to_string(root.join("docs/README.md"))?)?,
    )?;
    let site = tools::target_dir().join("site");
    run(command(mdbook, ["build", "--dest-dir"]).arg(&site).arg(book.path()))?;
    Ok(site)
}

/// Returns the table of contents: the headings of the index, and the pages in the first column of
/// its tables.
fn summary(index: &str) -> Result<String> {
    let mut summary = "[Concord](README.md)\n[All pages](docs/README.md)\n".to_owned();
    for line in index.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            writeln!(summary, "\n# {heading}\n")?;
        }
        let cell = line.split('|').nth(1).unwrap_or_default();
        for (title, rest) in cell.split('[').filter_map(|link| link.split_once("](")) {
            writeln!(summary, "- [{title}](docs/{})", rest.split(')').next().unwrap_or_default())?;
        }
    }
    summary.push_str("\n# Project\n\n");
    OTHER_PAGES.iter().try_for_each(|(title, path)| writeln!(summary, "- [{title}]({path})"))?;
    Ok(summary)
}
