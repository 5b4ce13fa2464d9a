//! Checks that the paths in documents exist.

use super::violation::Violation;
use crate::tools;

/// Documents in which `code spans` that look like paths are checked.
const CHECKED: &[&str] =
    &["ARCHITECTURE.md", "CONTRIBUTING.md", "README.md", "docs/reference/decisions.md"];

pub(super) fn check() -> Vec<Violation> {
    let root = tools::root();
    let mut violations = Vec::new();
    for document in CHECKED {
        let Ok(text) = std::fs::read_to_string(root.join(document)) else {
            violations.push(format!("{document} is missing"));
            continue;
        };
        for span in text.split('`').skip(1).step_by(2).filter(|span| looks_like_path(span)) {
            if !root.join(span.trim_end_matches('/')).exists() {
                violations.push(format!("{document} names `{span}`, which does not exist"));
            }
        }
    }
    violations
}

/// Reports whether a code span is a path of the project: it contains a slash but no space, and
/// starts with an existing top-level directory.
fn looks_like_path(span: &str) -> bool {
    const DIRS: &[&str] = &[
        "agent/",
        "cli/",
        "operator/",
        "crates/",
        "charts/",
        "crds/",
        "tests/",
        "bench/",
        "fuzz/",
        "docs/",
        "xtask/",
    ];
    !span.contains([' ', '<', '*', '{', '\n']) && DIRS.iter().any(|dir| span.starts_with(dir))
}
