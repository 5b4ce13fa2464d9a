//! The stage `scripts`: lints shell and Python scripts, and checks the types of Python scripts that
//! are not tests. The stage `ui` does the same for TypeScript and JavaScript.

use std::io::Read as _;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::debian::{self, Tool};
use crate::stage::Log;
use crate::tools;

/// Scripts that are older than this stage, and are not checked. Do not add to the list.
const UNCHECKED: [&str; 17] = [
    ".ci/run",
    "crates/mesh/xds/messages.py",
    "packaging/create-configuration.sh",
    "packaging/deb/postinst",
    "packaging/deb/postrm",
    "packaging/deb/preinst",
    "packaging/deb/prerm",
    "packaging/debian-root.sh",
    "packaging/disable-unit.sh",
    "packaging/next-step.sh",
    "packaging/test-architectures.sh",
    "packaging/test-image.sh",
    "packaging/test-packages-container.sh",
    "packaging/test-packages.sh",
    "tests/data/mesh-matrix/machine.sh",
    "tests/suites/clients/client.py",
    "tests/suites/cluster/guides/machines.sh",
];

/// Number of bytes at the start of a file in which its interpreter is looked for.
const FIRST_LINE_BYTES: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Language {
    Shell,
    Python,
}

/// Program that checks the scripts of a language.
struct Checker {
    language: Language,
    tool: Tool<'static>,
    options: &'static [&'static str],
    includes_tests: bool,
}

const CHECKERS: [Checker; 3] = [
    Checker {
        language: Language::Shell,
        tool: ("shellcheck", "shellcheck"),
        options: &[],
        includes_tests: true,
    },
    Checker {
        language: Language::Python,
        tool: ("flake8", "flake8"),
        options: &["--max-line-length=100"],
        includes_tests: true,
    },
    Checker {
        language: Language::Python,
        tool: ("mypy", "mypy"),
        options: &["--strict", "--scripts-are-modules", "--cache-dir=/dev/null"],
        includes_tests: false,
    },
];

/// Runs the stage. A checker is only installed if it has a script to check.
pub fn stage(log: &Log) -> Result<()> {
    let root = tools::root();
    let mut scripts = Vec::new();
    for path in tools::all_source_files()? {
        let mut start = Vec::new();
        // A link can lead to a directory, or nowhere.
        if root.join(&path).is_file() {
            std::fs::File::open(root.join(&path))?
                .take(FIRST_LINE_BYTES)
                .read_to_end(&mut start)?;
        }
        scripts.extend(language(&path, &String::from_utf8_lossy(&start)).map(|it| (path, it)));
    }
    for checker in &CHECKERS {
        let paths = checker.select(&scripts);
        if !paths.is_empty() {
            debian::install(&[checker.tool])?;
            let mut command = Command::new(checker.tool.0);
            log.run(command.current_dir(&root).args(checker.options).args(paths))?;
        }
    }
    Ok(())
}

/// Returns the language of a script from its extension, or else from the line that starts with `#!`.
fn language(path: &str, start: &str) -> Option<Language> {
    let interpreter = start.lines().next().and_then(|line| line.strip_prefix("#!"));
    let extension = Path::new(path).extension().and_then(|it| it.to_str());
    let words = interpreter.into_iter().flat_map(|line| line.split(['/', ' ']));
    extension.into_iter().chain(words).find_map(|word| match word {
        "sh" | "bash" => Some(Language::Shell),
        "py" | "python" | "python3" => Some(Language::Python),
        _ => None,
    })
}

impl Checker {
    fn select<'a>(&self, scripts: &'a [(String, Language)]) -> Vec<&'a str> {
        let own = scripts.iter().filter(|(_, language)| *language == self.language);
        own.map(|(path, _)| path.as_str())
            .filter(|path| !UNCHECKED.contains(path))
            .filter(|path| self.includes_tests || !path.split('/').any(|dir| dir == "tests"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_scripts_are_linted_and_only_source_has_its_types_checked() {
        let files = [
            ("a.sh", ""),
            ("packaging/new", "#!/usr/bin/env bash\n"),
            ("packaging/deb/postrm", "#!/bin/sh\n"),
            ("bench/plot.py", "import sys\n"),
            ("tests/mock", "#!/usr/bin/python3 -u\n"),
            ("src/lib.rs", "#![no_std]\n"),
            ("README.md", "sh\n"),
        ];
        let of_file =
            |(path, start): &(&str, &str)| Some((path.to_string(), language(path, start)?));
        let scripts = Vec::from_iter(files.iter().filter_map(of_file));
        let expected: [&[&str]; 3] =
            [&["a.sh", "packaging/new"], &["bench/plot.py", "tests/mock"], &["bench/plot.py"]];
        assert_eq!(CHECKERS.map(|checker| checker.select(&scripts)), expected);
    }
}
