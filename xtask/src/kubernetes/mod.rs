//! Real Kubernetes clusters on this machine: one with three nodes for `cargo xtask up`, another one
//! for the tests, and two with one node each for `cargo xtask multi-cluster`.
//!
//! Each node is a network namespace with its own containerd, kubelet and kube-proxy; node 1 also
//! runs the control plane. Requires root. The cluster is not for production: etcd does not sync,
//! certificates are valid for a month, and the cluster's network has no access to the outside.

mod addons;
mod argo_cd;
mod cluster;
pub mod components;
pub mod consul_k8s;
mod control_plane;
mod flannel;
pub mod gateway_api;
pub mod images;
pub mod layout;
pub mod mounts;
pub mod multi_cluster;
mod network;
mod nodes;
mod packages;
mod pki;
pub mod stage;
mod stop;

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::layout::{Layout, Node, Purpose, Variant};
use crate::progress::step;
use crate::shell::{command, run};
use crate::wait::wait_until;
use crate::{debian, parallel, processes, tools};

pub use self::cluster::Cluster;
pub use self::stop::stop;

const NODES_READY_MAX: Duration = Duration::from_secs(300);
/// Lines of each kubelet's log in an error.
const EXPLAINED_LINES: usize = 5;
/// Free disk space for the images, volumes and logs of a new cluster, in MB.
const DISK_MB_MIN: u64 = 4000;

impl Cluster {
    /// Starts the cluster of `cargo xtask up`, or returns the running one.
    pub fn up() -> Result<Self> {
        let cluster = Self { layout: Layout::new(Purpose::Use)? };
        if cluster.is_running() {
            step("three-node Kubernetes already runs", || addons::create_volumes(&cluster))?;
            return Ok(cluster);
        }
        cluster.start_new()
    }

    /// Removes the remains of an earlier cluster and starts a new one.
    pub fn start_new(self) -> Result<Self> {
        check_machine()?;
        install_packages()?;
        components::build_all(&self.layout.cache)?;
        images::build_all(&self.layout.cache)?;
        stop(&self.layout)?;
        self.start_all()?;
        Ok(self)
    }

    fn start_all(&self) -> Result<()> {
        let layout = &self.layout;
        check_disk(&layout.cache, DISK_MB_MIN)?;
        std::fs::create_dir_all(layout.log())?;
        for node in layout.nodes() {
            std::fs::create_dir_all(&node.dir)?;
        }
        // The nodes have no resolver, because nothing outside the cluster is reachable.
        std::fs::write(layout.run.join("resolv.conf"), "nameserver 127.0.0.1\n")?;
        self.write_script("kubectl", &layout.kubectl())?;
        step("network and mount namespaces", || {
            network::create(layout)?;
            mounts::create(layout)
        })?;
        step("certificates", || pki::create(layout))?;
        step("containerd on each node, base images", || control_plane_and_containerd(self))?;
        step("kubelets, nodes ready", || {
            for node in layout.nodes() {
                nodes::start_kubelet(self, &node)?;
            }
            if layout.variant == Variant::Flannel {
                flannel::install(self)?;
            }
            wait_until("the nodes", NODES_READY_MAX, || self.nodes_are_ready())
                .with_context(|| self.explain_nodes())
        })?;
        step("cluster DNS and storage class", || addons::install(self))
    }

    /// Reports whether the cluster started completely and all its processes still run.
    fn is_running(&self) -> bool {
        let expected = 4 + 3 * self.layout.purpose.node_count();
        processes::recorded(&self.layout.log())
            .iter()
            .filter(|pid| processes::is_alive(**pid))
            .count()
            >= expected
            && self.nodes_are_ready().unwrap_or(false)
    }

    fn nodes_are_ready(&self) -> Result<bool> {
        let list = run(self.kubectl().args(["get", "nodes", "--no-headers"]))?;
        let ready = list.lines().filter(|line| line.split_whitespace().nth(1) == Some("Ready"));
        let nodes = self.layout.nodes();
        Ok(ready.count() >= nodes.iter().filter(|node| !self.layout.joins_late(node)).count())
    }

    /// Returns what the nodes report, and the last lines of their kubelets' logs, which are removed
    /// with the cluster.
    fn explain_nodes(&self) -> String {
        let conditions = "jsonpath={range .items[*]}{.metadata.name}: {.status.conditions[-1].message}{'\\n'}{end}";
        let mut text =
            run(self.kubectl().args(["get", "nodes", "-o", conditions])).unwrap_or_default();
        for node in self.layout.nodes() {
            let log = self.layout.log().join(format!("kubelet-{}.log", node.name()));
            let log = std::fs::read_to_string(log).unwrap_or_default();
            let last: Vec<&str> = log.lines().rev().take(EXPLAINED_LINES).collect();
            text.extend(last.into_iter().rev().flat_map(|line| [line, "\n"]));
        }
        text
    }

    /// Imports an image archive on every node.
    pub fn load_image(&self, archive: &Path) -> Result<()> {
        for_each_node(self, |node| nodes::load(node, archive))
    }

    /// Gives an imported image another name on every node.
    pub fn tag_image(&self, from: &str, to: &str) -> Result<()> {
        for_each_node(self, |node| nodes::tag(node, from, to))
    }

    /// Returns the path of a script that runs Helm for this cluster. Fetches Helm if it is not
    /// cached.
    pub fn helm(&self) -> Result<PathBuf> {
        let script = self.layout.run.join("helm");
        self.write_script("helm", &script)?;
        Ok(script)
    }

    /// Writes a script that runs a component in the cluster's network, with its kubeconfig.
    fn write_script(&self, name: &str, path: &Path) -> Result<()> {
        let script = format!(
            "#!/bin/sh\n# {name} for the test cluster: its network exists only inside the nodes' namespaces.\n\
             export KUBECONFIG={} HELM_CACHE_HOME={run}/helm-cache HELM_CONFIG_HOME={run}/helm-config\n\
             exec nsenter --net=/run/netns/{} -- {} \"$@\"\n",
            self.layout.kubeconfig().display(),
            self.first().namespace(),
            component(name)?.display(),
            run = self.layout.run.display(),
        );
        std::fs::write(path, script)?;
        Ok(std::fs::set_permissions(path, PermissionsExt::from_mode(0o755))?)
    }
}

/// Installs the Debian packages that the nodes need, and unpacks containerd.
pub fn install_packages() -> Result<()> {
    debian::install(packages::NEEDED)?;
    packages::CONTAINERD.unpack()
}

/// Fails with the reason if this user cannot start nodes on this machine.
pub fn check_machine() -> Result<()> {
    ensure!(tools::is_root(), "Kubernetes nodes on this machine need root");
    ensure!(debian::can_install(packages::NEEDED), "Kubernetes nodes need packages from apt");
    ensure!(
        tools::has_program("go") || components::is_cached(&tools::cache()?, "coredns"),
        "building the DNS server of Kubernetes needs Go"
    );
    run(&mut command("unshare", ["--net", "--mount", "true"]))
        .context("Kubernetes nodes need the permission to create namespaces")?;
    Ok(())
}

/// Fails if the file system of `dir` has too little free space. Kubelets on a full disk evict all
/// pods, which would only show as timeouts.
fn check_disk(dir: &Path, needed_mb: u64) -> Result<()> {
    let disk = nix::sys::statvfs::statvfs(dir)
        .with_context(|| format!("cannot read the free space of {}", dir.display()))?;
    let free_mb =
        u128::from(disk.blocks_available()) * u128::from(disk.fragment_size()) / 1_000_000;
    ensure!(
        free_mb >= needed_mb.into(),
        "Kubernetes nodes need {needed_mb} MB of disk space in {}, but only {free_mb} MB are free; \
         delete files, or set XDG_CACHE_HOME to a directory on another disk",
        dir.display()
    );
    Ok(())
}

/// Starts the control plane and containerd on all nodes in parallel.
fn control_plane_and_containerd(cluster: &Cluster) -> Result<()> {
    let containerd = || for_each_node(cluster, |node| nodes::start_containerd(cluster, node));
    let (control_plane, nodes) = parallel::join(|| control_plane::start(cluster), containerd);
    control_plane.and(nodes)
}

fn for_each_node(cluster: &Cluster, work: impl Fn(&Node) -> Result<()> + Sync) -> Result<()> {
    parallel::for_each(cluster.layout.purpose.node_count(), cluster.layout.nodes().iter(), work)
}

/// Returns the path of a Kubernetes component. Builds it if it is not cached.
///
/// # Errors
/// Fails when the component cannot be built.
pub fn component(name: &str) -> Result<PathBuf> {
    components::ensure(&tools::cache()?, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_disk_space_is_an_error_with_a_remedy() {
        let dir = std::env::temp_dir();
        check_disk(&dir, 1).unwrap();
        assert!(check_disk(&dir, u64::MAX).unwrap_err().to_string().contains("XDG_CACHE_HOME"));
    }
}
