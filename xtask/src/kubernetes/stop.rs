//! Removal of a cluster, based on the recorded process IDs and paths and never on the names of
//! programs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::layout::{Layout, Node};
use super::nodes;
use super::wait::wait_until;
use crate::shell::{command, run};

/// Directory in which the operator lets client agents store their data on the nodes.
const CLIENT_DATA: &str = "/var/lib/concord";
const PROCESSES_GONE_MAX: Duration = Duration::from_secs(20);

/// Stops every process and removes mounts, namespaces, cgroups and the run directory. Can be
/// repeated.
pub fn stop(layout: &Layout) -> Result<()> {
    if layout.run.exists() {
        end_processes(layout)?;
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

/// Returns the recorded process IDs. Some processes may have ended.
pub fn pids(layout: &Layout) -> Vec<i32> {
    let Ok(entries) = std::fs::read_dir(layout.log()) else { return Vec::new() };
    entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "pid"))
        .filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse().ok())
        .collect()
}

/// Reports whether a process exists and is not a zombie.
pub fn is_alive(pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat.rsplit(')').next().unwrap_or("").trim_start().starts_with('Z'))
}

fn end_processes(layout: &Layout) -> Result<()> {
    let mut ours: Vec<i32> = pids(layout).into_iter().filter(|pid| is_ours(layout, *pid)).collect();
    // Components that would restart containers are stopped first, followed by the shims and their
    // containers.
    for pid in &ours {
        end(*pid);
    }
    wait_until("the components to end", PROCESSES_GONE_MAX, || {
        Ok(ours.iter().all(|pid| !is_alive(*pid)))
    })?;
    ours = containers(layout);
    for pid in &ours {
        end(*pid);
    }
    wait_until("the containers to end", PROCESSES_GONE_MAX, || {
        Ok(ours.iter().all(|pid| !is_alive(*pid)))
    })
}

/// Reports whether a process belongs to the cluster, because its recorded ID may have been reused.
/// The command lines of the cluster's processes contain the run directory.
fn is_ours(layout: &Layout, pid: i32) -> bool {
    command_line(pid).is_some_and(|line| line.contains(&run_prefix(layout)))
}

/// Returns the prefix of all paths in the run directory, which is unique to the cluster.
fn run_prefix(layout: &Layout) -> String {
    format!("{}/", layout.run.display())
}

fn command_line(pid: i32) -> Option<String> {
    let bytes = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    Some(String::from_utf8_lossy(&bytes).replace('\0', " "))
}

/// Returns the containerd shims of the cluster, and every process in the network namespaces or
/// cgroups of its pods.
fn containers(layout: &Layout) -> Vec<i32> {
    let run = run_prefix(layout);
    let cgroups: Vec<String> =
        layout.nodes().iter().map(|node| format!("/{}/", node.namespace())).collect();
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| {
            let shim = command_line(*pid).is_some_and(|line| {
                line.contains("containerd-shim-runc-v2") && line.contains(&run)
            });
            let cgroup = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
            shim || cgroups.iter().any(|name| cgroup.contains(name.as_str()))
        })
        .collect()
}

fn end(pid: i32) {
    // The process may have ended in the meantime.
    let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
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
