//! Removal of a cluster, based on the recorded process IDs and paths and never on the names of
//! programs.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::layout::{Layout, Node};
use super::nodes;
use crate::processes::{self, mentions};
use crate::shell::{command, run};

/// Directory in which the operator lets client agents store their data on the nodes.
const CLIENT_DATA: &str = "/var/lib/concord";

/// Stops every process and removes mounts, namespaces, cgroups and the run directory. Can be
/// repeated.
pub fn stop(layout: &Layout) -> Result<()> {
    if layout.run.exists() {
        // The components would restart containers, so they end first.
        processes::end_recorded(&layout.log(), &layout.run)?;
        processes::end(&containers(layout))?;
        unmount_below(&layout.run)?;
    }
    remove_namespaces(layout);
    for node in layout.nodes() {
        nodes::remove_cgroup(&node.namespace());
        remove_client_data(&node)?;
    }
    if layout.run.exists() {
        std::fs::remove_dir_all(&layout.run)
            .with_context(|| format!("cannot remove {}", layout.run.display()))?;
    }
    Ok(())
}

/// Removes the data of client agents on a node, in `<CLIENT_DATA>/<cluster>/<node>`, and
/// directories that are empty afterwards.
fn remove_client_data(node: &Node) -> Result<()> {
    let Ok(clusters) = std::fs::read_dir(CLIENT_DATA) else { return Ok(()) };
    for cluster in clusters.flatten().map(|entry| entry.path()) {
        let data = cluster.join(node.name());
        if data.exists() {
            std::fs::remove_dir_all(&data)
                .with_context(|| format!("cannot remove {}", data.display()))?;
            // Fails if the directory still contains the data of other nodes.
            let _ = std::fs::remove_dir(cluster);
        }
    }
    let _ = std::fs::remove_dir(CLIENT_DATA);
    Ok(())
}

/// Returns the containerd shims of the cluster, and every process in the network namespaces or
/// cgroups of its pods.
fn containers(layout: &Layout) -> Vec<i32> {
    let run = format!("{}/", layout.run.display());
    let cgroups: Vec<String> =
        layout.nodes().iter().map(|node| format!("/{}/", node.namespace())).collect();
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| {
            let shim = mentions(*pid, "containerd-shim-runc-v2") && mentions(*pid, &run);
            let cgroup = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
            shim || cgroups.iter().any(|name| cgroup.contains(name.as_str()))
        })
        .collect()
}

fn unmount_below(dir: &Path) -> Result<()> {
    let mounts = std::fs::read_to_string("/proc/self/mounts")?;
    let mut points: Vec<PathBuf> = mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(1))
        .map(|point| PathBuf::from(point.replace("\\040", " ")))
        .filter(|point| point.starts_with(dir))
        .collect();
    points.sort();
    for point in points.into_iter().rev() {
        run(command("umount", ["-l"]).arg(&point))?;
    }
    Ok(())
}

fn remove_namespaces(layout: &Layout) {
    let list = run(&mut command("ip", ["netns", "list"])).unwrap_or_default();
    let existing: Vec<&str> = list.lines().filter_map(|line| line.split(' ').next()).collect();
    let mut ours: Vec<String> = layout.nodes().iter().map(Node::namespace).collect();
    ours.push(layout.fabric());
    for namespace in ours.iter().filter(|name| existing.contains(&name.as_str())) {
        let _ = run(&mut command("ip", ["netns", "del", namespace]));
    }
}
