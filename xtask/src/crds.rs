//! `cargo xtask crds`: writes the files that are generated from the operator's types. With
//! `--check`, it only compares them.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::shell::{command, run};
use crate::{cargo, fields, image, tools};

/// First line of each generated file.
const NOTE: &str =
    "# Generated from the operator's Rust types by `cargo xtask crds`. Do not edit.\n";

/// Returns the paths and contents of the files.
pub fn files() -> Result<Vec<(PathBuf, String)>> {
    cargo::build([cargo::OPERATOR])?;
    let root = tools::root();
    let mut files = vec![
        (root.join("charts/concord/files/rules.yaml"), operator(&["rules"])?),
        (root.join("operator.yaml"), operator(&["manifest", "--image", &image::name()])?),
    ];
    let definitions = operator(&["crds"])?;
    let definitions: Vec<&str> = definitions.split("---\n").skip(1).collect();
    files.push((root.join("docs/reference/resource-fields.md"), fields::page(&definitions)?));
    for definition in definitions {
        let name = definition
            .lines()
            .find_map(|line| line.strip_prefix("  name: "))
            .context("a definition has a name")?;
        let file = format!("{}.yaml", name.trim_end_matches(".concord.dev"));
        let text = format!("{NOTE}---\n{definition}");
        files.push((root.join("crds").join(&file), text.clone()));
        files.push((root.join("charts/concord/crds").join(file), text));
    }
    Ok(files)
}

/// Returns the output of the operator.
fn operator(arguments: &[&str]) -> Result<String> {
    let program = tools::target_dir().join("debug/consul-operator");
    Ok(format!("{NOTE}{}", run(&mut command(program, arguments))?))
}
