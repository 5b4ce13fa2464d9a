//! The license texts of all third-party code in the programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::architecture::Architecture;
use crate::shell::run;
use crate::{cargo, tools};

/// Name of the file with the texts.
pub(super) const FILE: &str = "THIRD-PARTY-LICENSES.txt";

/// Beginnings of the names of files with license texts and notices, in upper case.
const NAMES: [&str; 6] = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];
/// Debian's files for the C library, which is linked statically.
const GLIBC: [&str; 2] = ["/usr/share/doc/libc6/copyright", "/usr/share/common-licenses/LGPL-2.1"];

/// Output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
    authors: Vec<String>,
    manifest_path: PathBuf,
}

impl Package {
    /// Returns the name and version, as `cargo tree` prints them for a crate from a registry.
    fn label(&self) -> String {
        format!("{} v{}", self.name, self.version)
    }

    /// Returns the license files of the crate. Without any, it returns the name of the license.
    fn texts(&self) -> Result<Vec<String>> {
        let mut texts = Vec::new();
        for file in std::fs::read_dir(self.manifest_path.with_file_name(""))? {
            let file = file?;
            let name = file.file_name().to_string_lossy().to_uppercase();
            if file.path().is_file() && NAMES.iter().any(|start| name.starts_with(start)) {
                texts.push(String::from_utf8_lossy(&std::fs::read(file.path())?).into_owned());
            }
        }
        if texts.is_empty() {
            let license =
                self.license.as_ref().with_context(|| format!("{} has no license", self.name))?;
            let authors = self.authors.join(", ");
            texts.push(format!(
                "Published without a license file.\nLicense: {license}\nAuthors: {authors}"
            ));
        }
        Ok(texts)
    }
}

/// Returns the content of [`FILE`]: each distinct text once, after the libraries that it covers.
pub(super) fn collect() -> Result<String> {
    let mut libraries = BTreeMap::<String, BTreeSet<String>>::new();
    let mut add = |library: &str, text: &str| {
        libraries.entry(text.trim().to_owned()).or_default().insert(library.to_owned());
    };
    for package in linked_crates()? {
        for text in package.texts()? {
            add(&package.label(), &text);
        }
    }
    let read = |path: &str| {
        std::fs::read_to_string(tools::root().join(path))
            .with_context(|| format!("cannot read {path}"))
    };
    for (library, text) in bundled_notices(&read("ui/dist/app.js")?) {
        add(library, text);
    }
    add("The Rust standard library", &read("LICENSE-APACHE")?);
    for path in GLIBC {
        add("The GNU C Library", &read(path)?);
    }
    let mut output = "Concord's programs contain the following third-party code.\n".to_owned();
    let rule = "=".repeat(80);
    for (text, names) in libraries {
        writeln!(output, "\n{rule}\n{}\n{rule}\n\n{text}", Vec::from_iter(names).join("\n"))?;
    }
    Ok(output)
}

/// Returns the third-party crates that the released programs contain on any architecture.
fn linked_crates() -> Result<Vec<Package>> {
    let targets = |flag: &str| Architecture::ALL.map(|it| format!("{flag}={}", it.rust_target()));
    let tree =
        run(cargo::command(["tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none"])
            .args(["--package=agent", "--package=operator", "--package=kubectl-plugin"])
            .args(targets("--target")))?;
    let metadata = run(cargo::command(["metadata", "--locked", "--format-version=1"])
        .args(targets("--filter-platform")))?;
    let mut packages = serde_json::from_str::<Metadata>(&metadata)?.packages;
    // The lines of the project's own crates end with their paths, so they do not match.
    let linked: BTreeSet<&str> = tree.lines().collect();
    packages.retain(|package| linked.contains(package.label().as_str()));
    Ok(packages)
}

/// Returns the libraries of the web UI with their texts, from the comments of `ui/build.mjs`.
fn bundled_notices(script: &str) -> impl Iterator<Item = (&str, &str)> {
    script
        .split("*/")
        .map_while(|comment| comment.trim_start().strip_prefix("/*! ")?.split_once('\n'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_libraries_of_the_web_ui_have_their_texts() {
        let script = std::fs::read_to_string(tools::root().join("ui/dist/app.js")).unwrap();
        let notices: BTreeMap<_, _> = bundled_notices(&script).collect();
        assert!(notices["preact"].contains("Copyright") && notices.len() > 1);
    }
}
