//! Rules for source files: size limits, undeclared modules, unfinished work and forbidden text.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::violation::Violation;
use crate::tools;

/// Maximum number of lines in a source file.
const LINES_MAX: usize = 1_000;

/// Forbidden text with the reason. The strings are split so that this table does not violate the
/// rule.
const BANNED: &[(&str, &str, &str)] = &[
    ("todo", "!(", "finish it, or return an error that says what is missing"),
    ("unimplemented", "!(", "finish it, or return an error that says what is missing"),
    (
        "#[ign",
        "ore",
        "a test that does not run proves nothing; put long ones behind their own xtask command",
    ),
    ("FIX", "ME", "fix it, or open an issue"),
    ("bincode", "::", "dead crate; commands are MessagePack maps"),
    (
        "env!(\"CARGO_MANIFEST",
        "_DIR",
        "clones with a common target directory run each other's programs; use a relative path",
    ),
];

pub(super) fn check() -> Result<Vec<Violation>> {
    let root = tools::root();
    let files: Vec<PathBuf> = tools::source_files("rs")?.iter().map(PathBuf::from).collect();
    let mut violations = Vec::new();
    for file in &files {
        let text = std::fs::read_to_string(root.join(file))?;
        violations.extend(check_text(file, &text));
        violations.extend(check_declared(&root, file));
    }
    Ok(violations)
}

fn check_text(file: &Path, text: &str) -> Vec<Violation> {
    let path = file.display();
    let mut violations = Vec::new();
    let lines = text.lines().count();
    if lines > LINES_MAX {
        violations
            .push(format!("{path}: {lines} lines, the limit is {LINES_MAX}; split it by noun"));
    }
    if !text.starts_with("//!") && !text.starts_with("#!") {
        violations.push(format!("{path}: starts without a `//!` that says what it is"));
    }
    // `cargo xtask test --all` runs the tests that are ignored for these reasons.
    let unexcused = [
        "Consul in CONCORD_ORACLE",
        "root",
        "root, and Consul in CONCORD_ORACLE",
        "Git",
        "openssl",
        "PostgreSQL",
        "serf",
        "ss",
        "curl, dig, jq and user namespaces",
        // `cargo xtask reference` runs these.
        "Consul 1.16; see `cargo xtask reference`",
        "Consul 1.16, and Consul Dataplane in CONCORD_CONSUL_PROGRAMS",
    ]
    .iter()
    .fold(text.to_owned(), |text, need| text.replace(&format!("ignore = \"needs {need}\""), ""));
    for (head, tail, reason) in BANNED {
        if unexcused.contains(&format!("{head}{tail}")) {
            violations.push(format!("{path}: `{head}{tail}`: {reason}"));
        }
    }
    violations
}

/// Checks that the parent module declares a file below `src`.
fn check_declared(root: &Path, file: &Path) -> Option<Violation> {
    let parts: Vec<&str> = file.iter().filter_map(|part| part.to_str()).collect();
    let src = parts.iter().position(|part| *part == "src")?;
    let stem = file.file_stem()?.to_str()?;
    let inside = &parts[src + 1..];
    if inside.len() == 1 && ["lib", "main", "build"].contains(&stem)
        || inside.first() == Some(&"bin")
    {
        return None;
    }
    let dir = file.parent()?;
    let (module, dir) =
        if stem == "mod" { (dir.file_name()?.to_str()?, dir.parent()?) } else { (stem, dir) };
    let mut parents = vec![dir.join("mod.rs"), dir.with_extension("rs")];
    if dir.ends_with("src") {
        parents.extend([dir.join("lib.rs"), dir.join("main.rs")]);
    }
    let declared = parents.iter().any(|parent| {
        std::fs::read_to_string(root.join(parent))
            .is_ok_and(|text| text.contains(&format!("mod {module};")))
    });
    (!declared).then(|| format!("{}: no module declares it; it is dead", file.display()))
}
