//! `cargo xtask crds`: writes the files that are generated from the operator's types. With
//! `--check`, it only compares them.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};

use crate::shell::{command, run};
use crate::{fields, image, tools};

/// First line of each generated file.
const NOTE: &str =
    "# Generated from the operator's Rust types by `cargo xtask crds`. Do not edit.\n";

/// Writes all generated files.
pub fn write() -> Result<()> {
    for (path, text) in files()? {
        let dir = path.parent().context("a generated file has a folder")?;
        std::fs::create_dir_all(dir)?;
        std::fs::write(&path, text)?;
        println!("  wrote {}", path.display());
    }
    Ok(())
}

/// Fails when a generated file is not up to date.
pub fn compare() -> Result<()> {
    let stale: Vec<String> = files()?
        .into_iter()
        .filter(|(path, text)| std::fs::read_to_string(path).ok().as_ref() != Some(text))
        .map(|(path, _)| path.strip_prefix(tools::root()).unwrap_or(&path).display().to_string())
        .collect();
    if stale.is_empty() {
        return Ok(());
    }
    bail!("outdated: {}; run `cargo xtask crds`", stale.join(", "))
}

fn files() -> Result<Vec<(PathBuf, String)>> {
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

/// Returns the output of the operator. It selects the whole workspace, like the tests, because
/// Cargo would otherwise build with different features.
fn operator(arguments: &[&str]) -> Result<String> {
    run(tools::cargo().args(["build", "--quiet", "--workspace", "--bin", "consul-operator"]))?;
    let program = tools::target_dir().join("debug/consul-operator");
    Ok(format!("{NOTE}{}", run(&mut command(program, arguments))?))
}
