//! A Kubernetes cluster in Docker, created with [kind](https://kind.sigs.k8s.io). It saves building
//! Kubernetes.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::kubernetes::images;
use crate::progress::{long_step, step};
use crate::shell::{command, run};
use crate::tools;

/// Name of the cluster.
const NAME: &str = "concord-xtask";

/// Reports whether kind and kubectl are installed and Docker responds.
pub fn is_available() -> bool {
    ["kind", "kubectl"].into_iter().all(tools::has_program)
        && run(&mut command("docker", ["info"])).is_ok()
}

/// Creates the cluster unless it exists. Returns the path of its kubeconfig; the user's kubeconfig
/// is not changed.
pub fn up() -> Result<PathBuf> {
    let kubeconfig = kubeconfig()?;
    if exists()? {
        run(kind(["export", "kubeconfig"]).arg("--kubeconfig").arg(&kubeconfig))?;
    } else {
        let create = || {
            run(kind(["create", "cluster"]).args(["--wait=180s", "--kubeconfig"]).arg(&kubeconfig))
        };
        long_step("create a cluster with kind", 2, create)
            .context("`cargo xtask up --no-kind` works without kind")?;
    }
    Ok(kubeconfig)
}

/// Imports an image archive on the nodes, and gives its image `from` the additional name `to`.
pub fn load_image(archive: &Path, from: &str, to: &str) -> Result<()> {
    run(kind(["load", "image-archive"]).arg(archive))?;
    let names = [from, to].map(images::qualified_name);
    for node in run(&mut kind(["get", "nodes"]))?.lines() {
        run(command(
            "docker",
            ["exec", node, "ctr", "--namespace=k8s.io", "images", "tag", "--force"],
        )
        .args(&names))?;
    }
    Ok(())
}

/// Deletes the cluster, if it exists.
pub fn down() -> Result<()> {
    if !is_available() || !exists()? {
        return Ok(());
    }
    let kubeconfig = kubeconfig()?;
    step("delete the cluster of kind", || {
        run(kind(["delete", "cluster"]).arg("--kubeconfig").arg(&kubeconfig))
    })?;
    // The file is missing if the creation was interrupted.
    let _ = std::fs::remove_file(kubeconfig);
    Ok(())
}

fn exists() -> Result<bool> {
    Ok(run(&mut command("kind", ["get", "clusters"]))?.lines().any(|name| name == NAME))
}

fn kubeconfig() -> Result<PathBuf> {
    Ok(tools::cache()?.join("kind-kubeconfig"))
}

fn kind(subcommand: [&str; 2]) -> Command {
    command("kind", subcommand.into_iter().chain(["--name", NAME]))
}
