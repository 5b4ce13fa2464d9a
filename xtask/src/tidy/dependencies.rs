//! Rules for dependencies between the project's crates and for the dependencies of pure crates,
//! checked with `cargo metadata`.

use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::violation::Violation;
use crate::tools;

/// Allowed dependencies between the project's crates. They only point to lower layers.
const ALLOWED: &[(&str, &[&str])] = &[
    (
        "agent",
        &[
            "acl",
            "agentless",
            "backend",
            "budget",
            "cli",
            "client",
            "config",
            "connect-ca",
            "dns-server",
            "fault-injection",
            "gossip",
            "history",
            "http-api",
            "inspection",
            "local",
            "migration",
            "model",
            "platform",
            "raft",
            "rpc",
            "serf",
            "server",
            "server-runtime",
            "state",
            "stored-file",
            "telemetry",
            "xds-server",
        ],
    ),
    (
        "fuzz",
        &[
            "acl",
            "archive",
            "backend",
            "cli",
            "config",
            "dns",
            "dns-server",
            "filter",
            "gossip",
            "http-api",
            "inspection",
            "jwt",
            "local",
            "model",
            "raft",
            "rpc",
            "serf",
            "server",
            "server-runtime",
            "state",
        ],
    ),
    (
        "tests",
        &[
            "client",
            "config",
            "gossip",
            "http-api",
            "load",
            "model",
            "operator",
            "operator-api",
            "platform",
            "serf",
            "server",
            "xds",
        ],
    ),
    (
        "http-api",
        &[
            "acl",
            "archive",
            "backend",
            "budget",
            "client",
            "config",
            "connect-ca",
            "diagnostics",
            "dns-server",
            "filter",
            "gossip",
            "http2-guard",
            "inspection",
            "lenient",
            "local",
            "migration",
            "model",
            "platform",
            "rpc",
            "serf",
            "server",
            "telemetry",
            "xds-server",
        ],
    ),
    (
        "cli",
        &[
            "archive",
            "client",
            "config",
            "diagnostics",
            "filter",
            "lenient",
            "local",
            "migration",
            "model",
            "node-proxy",
            "platform",
            "proxy",
            "raft",
            "state",
            "telemetry",
            "xds",
        ],
    ),
    ("node-proxy", &["client", "model", "proxy"]),
    (
        "xds-server",
        &["acl", "backend", "budget", "http2-guard", "local", "model", "rpc", "server", "xds"],
    ),
    ("agentless", &["model", "server", "state"]),
    (
        "local",
        &["agentless", "backend", "budget", "client", "model", "serf", "server", "stored-file"],
    ),
    (
        "server-runtime",
        &[
            "agentless",
            "archive",
            "backend",
            "bounded-cache",
            "budget",
            "client",
            "config",
            "connect-ca",
            "diagnostics",
            "fault-injection",
            "gossip",
            "history",
            "host-lookup",
            "inspection",
            "jwt",
            "migration",
            "model",
            "platform",
            "raft",
            "rpc",
            "serf",
            "server",
            "state",
            "telemetry",
            "vault-ca",
        ],
    ),
    ("migration", &["archive", "budget", "client", "config", "gossip", "model", "server", "state"]),
    (
        "inspection",
        &["backend", "budget", "diagnostics", "gossip", "model", "rpc", "serf", "server"],
    ),
    ("history", &["acl", "budget", "model", "platform", "server", "state", "telemetry"]),
    ("vault-ca", &["client", "connect-ca", "model"]),
    (
        "dns-server",
        &[
            "backend",
            "bounded-cache",
            "budget",
            "config",
            "diagnostics",
            "dns",
            "host-lookup",
            "model",
            "platform",
            "rpc",
            "server",
            "telemetry",
        ],
    ),
    (
        "raft",
        &[
            "archive",
            "budget",
            "config",
            "fault-injection",
            "model",
            "platform",
            "rpc",
            "server",
            "state",
            "stored-file",
            "telemetry",
        ],
    ),
    (
        "serf",
        &[
            "backend",
            "budget",
            "client",
            "cloud",
            "config",
            "filter",
            "gossip",
            "host-lookup",
            "model",
            "rpc",
            "server",
            "stored-file",
            "telemetry",
        ],
    ),
    (
        "fleet",
        &[
            "backend", "bench", "config", "gossip", "load", "local", "model", "rpc", "serf",
            "server",
        ],
    ),
    ("bench", &["load", "model", "xds"]),
    (
        "rpc",
        &[
            "backend",
            "bounded-cache",
            "budget",
            "client",
            "config",
            "connect-ca",
            "model",
            "msgpack",
            "platform",
            "server",
            "stored-file",
            "telemetry",
        ],
    ),
    (
        "backend",
        &[
            "acl",
            "bounded-cache",
            "budget",
            "config",
            "connect-ca",
            "model",
            "server",
            "stored-file",
            "telemetry",
        ],
    ),
    ("load", &["xds"]),
    (
        "proxy",
        &["budget", "client", "connect-ca", "host-lookup", "model", "platform", "stored-file"],
    ),
    (
        "server",
        &[
            "acl",
            "bounded-cache",
            "connect-ca",
            "filter",
            "jwt",
            "lenient",
            "model",
            "msgpack",
            "state",
        ],
    ),
    ("xds", &["bounded-cache", "connect-ca", "filter", "model"]),
    ("archive", &["config", "model", "state"]),
    ("connect-ca", &["lenient", "model", "state"]),
    (
        "operator",
        &[
            "agent-certificates",
            "client",
            "cluster-set",
            "config",
            "jwt",
            "kube-support",
            "kubernetes-catalog",
            "model",
            "operator-api",
            "sidecar-injector",
        ],
    ),
    ("sidecar-injector", &["client", "kubernetes-catalog", "model", "operator-api"]),
    ("kube-support", &["operator-api"]),
    ("kubectl-plugin", &["config", "diagnostics", "model", "operator-api"]),
    ("cluster-set", &["model", "operator-api"]),
    ("kubernetes-catalog", &["lenient", "model", "operator-api"]),
    ("telemetry", &["client", "config", "host-lookup", "model", "stored-file"]),
    ("xtask", &[]),
    ("acl", &["hcl"]),
    ("cloud", &["client", "config", "model"]),
    ("client", &["bounded-cache", "host-lookup", "model"]),
    ("config", &["filter", "hcl", "lenient", "model"]),
    ("diagnostics", &["model"]),
    ("dns", &["model"]),
    ("operator-api", &["lenient", "model"]),
    ("state", &["lenient", "model", "msgpack"]),
    ("agent-certificates", &[]),
    ("bounded-cache", &[]),
    ("budget", &[]),
    ("fault-injection", &[]),
    ("filter", &["model"]),
    ("gossip", &[]),
    ("hcl", &[]),
    ("host-lookup", &[]),
    ("http2-guard", &["budget"]),
    ("jwt", &[]),
    ("lenient", &[]),
    ("model", &["lenient"]),
    ("msgpack", &[]),
    ("platform", &[]),
    ("stored-file", &[]),
];

/// Crates without IO.
const PURE: &[&str] = &[
    "acl",
    "agent-certificates",
    "agentless",
    "archive",
    "config",
    "diagnostics",
    "dns",
    "filter",
    "gossip",
    "hcl",
    "jwt",
    "lenient",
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

pub(super) fn check() -> Result<Vec<Violation>> {
    let text = tools::run(tools::cargo().args([
        "metadata",
        "--no-deps",
        "--format-version",
        "1",
        "--offline",
    ]))?;
    let metadata: Value = serde_json::from_str(&text).context("cargo metadata")?;
    let packages = metadata["packages"].as_array().context("cargo metadata has no packages")?;
    let ours: Vec<&str> = packages.iter().filter_map(|package| package["name"].as_str()).collect();
    let (mut violations, root) = (Vec::new(), tools::root());
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        let Some((_, allowed)) = ALLOWED.iter().find(|(crate_name, _)| *crate_name == name) else {
            violations.push(format!(
                "{name}: no row in xtask/src/tidy/dependencies.rs says what it may use"
            ));
            continue;
        };
        let layer = |path: &Value| Some(layer_of(&root, Path::new(path.as_str()?))?.to_owned());
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let used = dependency["name"].as_str().unwrap_or_default();
            let only_tests = dependency["kind"].as_str() == Some("dev");
            if ours.contains(&used) && !allowed.contains(&used) && used != name {
                violations.push(format!(
                    "{name} -> {used}: this arrow does not exist in ARCHITECTURE.md"
                ));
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

#[cfg(test)]
mod tests {
    use super::*;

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
