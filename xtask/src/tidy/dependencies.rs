//! Rules for dependencies between the project's crates and for the dependencies of pure crates,
//! checked with `cargo metadata`.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::violation::Violation;
use crate::shell::run;
use crate::{cargo, tools};

/// Dependencies that the layers allow but the design does not: the crates, what they must not use
/// outside of their tests, and the reason.
const FORBIDDEN: &[(&[&str], &[&str], &str)] = &[
    (
        &["backend", "dns-server", "http-api", "local", "xds-server"],
        &["history", "raft", "server-runtime", "state"],
        "it also runs on client agents, and reaches the state through `Backend`",
    ),
    (
        &["cli", "operator"],
        &["agent", "backend", "http-api", "rpc", "server", "server-runtime"],
        "it reaches an agent only through `client`",
    ),
    (&["agent", "cli", "server-runtime"], &["openraft"], "openraft's types stay inside `raft`"),
    (&["agent", "cli"], &["kube", "operator", "operator-api"], "only the operator uses kube-rs"),
    (
        &["operator-runtime"],
        &["cluster-set", "consul-k8s", "gateway-workload", "kubernetes-gateway", "mesh-effects"],
        "the runtime of the operator knows no feature",
    ),
];

/// Crates without IO.
const PURE: &[&str] = &[
    "acl",
    "agentless",
    "archive",
    "config",
    "diagnostics",
    "discovery-chain",
    "verdict",
    "dns",
    "filter",
    "gossip",
    "hcl",
    "json-encoder",
    "jwt",
    "lenient",
    "mesh-effects",
    "model",
    "msgpack",
    "server",
    "state",
];

/// Dependencies that pure crates must not have.
const IMPURE: &[&str] =
    &["tokio", "hyper", "axum", "socket2", "openraft", "kube", "sled", "reqwest"];

/// Folders of `crates/`, each with those whose crates it may use.
const LAYERS: &[(&str, &[&str])] = &[
    ("support", &[]),
    ("core", &["support"]),
    ("clients", &["core", "support"]),
    ("kubernetes", &["clients", "core", "support"]),
    ("mesh", &["clients", "core", "support"]),
    ("runtime", &["mesh", "clients", "core", "support"]),
];

/// Returns the folder of `crates/` that contains a crate; `None` for a program.
fn layer_of<'a>(root: &Path, dir: &'a Path) -> Option<&'a str> {
    dir.strip_prefix(root.join("crates")).ok()?.iter().next()?.to_str()
}

/// Returns whether a dependency points to a higher layer, or to an unknown one.
fn points_upward(from: Option<&str>, to: Option<&str>) -> bool {
    let Some(from) = from else { return false };
    let allows = |(layer, lower): &(&str, &[&str])| {
        *layer == from && to.is_some_and(|to| to == from || lower.contains(&to))
    };
    !LAYERS.iter().any(allows)
}

/// Returns the reason why a crate must not use another one.
fn forbidden(name: &str, used: &str) -> Option<&'static str> {
    let rule = FORBIDDEN.iter().find(|(from, to, _)| from.contains(&name) && to.contains(&used));
    rule.map(|(.., reason)| *reason)
}

pub(super) fn check() -> Result<Vec<Violation>> {
    let text = run(&mut cargo::command(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&text).context("cargo metadata")?;
    let packages = metadata["packages"].as_array().context("cargo metadata has no packages")?;
    let ours: Vec<&str> = packages.iter().filter_map(|package| package["name"].as_str()).collect();
    let (mut violations, root) = (Vec::new(), tools::root());
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        let layer = |path: &Value| Some(layer_of(&root, Path::new(path.as_str()?))?.to_owned());
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let used = dependency["name"].as_str().unwrap_or_default();
            let only_tests = dependency["kind"].as_str() == Some("dev");
            if let Some(reason) = forbidden(name, used).filter(|_| !only_tests) {
                violations.push(format!("{name} must not depend on {used}: {reason}"));
            }
            let (from, to) = (layer(&package["manifest_path"]), layer(&dependency["path"]));
            if ours.contains(&used) && points_upward(from.as_deref(), to.as_deref()) {
                violations.push(format!("{name} -> {used}: this points to a higher layer"));
            }
            if PURE.contains(&name) && IMPURE.contains(&used) && !only_tests {
                violations.push(format!("{name} is pure and must not depend on {used}"));
            }
        }
    }
    Ok(violations)
}

/// Checks that the tests enable no other features of a dependency than the programs do. Cargo
/// would compile that dependency twice, and also each crate that uses it.
pub(super) fn check_features() -> Result<Vec<Violation>> {
    let crates = |selection: &[&str]| {
        let tree = ["tree", "--workspace", "--prefix=none", "--format={p} with [{f}]"];
        let text = run(cargo::command(tree).args(selection))?;
        anyhow::Ok(BTreeSet::from_iter(text.lines().map(|line| line.replace(" (*)", ""))))
    };
    let of_programs = crates(&["--edges=no-dev"])?;
    let of_tests = crates(&["--edges=normal,build,dev", cargo::TEST_FEATURES])?;
    let twice = of_programs.difference(&of_tests).filter(|line| !line.starts_with("tests "));
    let describe =
        |line| format!("{line}: the tests need more features; enable them for xtask too");
    Ok(twice.map(describe).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parts_of_a_server_use_the_state() {
        assert!(forbidden("http-api", "state").is_some());
        assert_eq!(forbidden("server-runtime", "state"), None);
    }

    #[test]
    fn dependencies_only_point_to_lower_layers() {
        let layer = |dir| layer_of(Path::new("/repo"), Path::new(dir));
        let (core, mesh) = (layer("/repo/crates/core/model"), layer("/repo/crates/mesh/xds"));
        let (program, unknown) = (layer("/repo/cli"), layer("/repo/crates/new/crate"));
        for (from, to) in [(core, core), (mesh, core), (program, mesh)] {
            assert!(!points_upward(from, to), "{from:?} {to:?}");
        }
        for (from, to) in [(core, mesh), (mesh, program), (unknown, core)] {
            assert!(points_upward(from, to), "{from:?} {to:?}");
        }
    }
}
