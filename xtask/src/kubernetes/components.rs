//! The components of Kubernetes, built from their Go modules and cached.
//!
//! Each group has a `go.mod` and a `go.sum` in `tests/suites/kubernetes/tools`, which pin versions
//! and checksums. The programs are cached in `<cache>/bin/<version>/`. With micromamba, Kubernetes
//! itself is downloaded instead.

use std::path::{Path, PathBuf};
use std::sync::Once;

use anyhow::Result;

use crate::progress::{long_step, step};
use crate::{conda, go, tools};

/// Programs that are built from one Go module with the same flags.
struct Group {
    /// Directory in `tests/suites/kubernetes/tools`.
    dir: &'static str,
    /// Name of the cache directory; it contains the version in `go.mod`.
    version: &'static str,
    /// Linker flags besides those that omit debug information.
    linker_flags: &'static str,
    /// Each program with its package and the time to build it.
    programs: &'static [(&'static str, &'static str, Minutes)],
}

/// Approximate time to build a program on two cores with empty caches.
type Minutes = u32;

const GROUPS: &[Group] = &[
    Group {
        dir: "kubernetes",
        version: "kubernetes-v1.34.4",
        linker_flags: "-X k8s.io/component-base/version.gitVersion=v1.34.4 \
                       -X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=34",
        programs: &[
            ("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver", 6),
            ("kube-controller-manager", "k8s.io/kubernetes/cmd/kube-controller-manager", 2),
            ("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler", 1),
            ("kubelet", "k8s.io/kubernetes/cmd/kubelet", 1),
            ("kube-proxy", "k8s.io/kubernetes/cmd/kube-proxy", 1),
            ("kubectl", "k8s.io/kubernetes/cmd/kubectl", 1),
            ("etcd", "go.etcd.io/etcd/server/v3", 1),
        ],
    },
    Group {
        dir: "coredns",
        version: "coredns-v1.15.0",
        linker_flags: "",
        programs: &[("coredns", ".", 2)],
    },
    Group {
        dir: "helm",
        version: "helm-v3.22.1",
        linker_flags: "",
        programs: &[("helm", HELM, 3)],
    },
];

/// Package of Helm, which only the tests use.
const HELM: &str = "helm.sh/helm/v3/cmd/helm";

/// Packages of conda-forge with the same minor version of Kubernetes.
const PACKAGES: &[&str] =
    &["kubernetes-server=1.34.3", "kubernetes-node=1.34.3", "kubernetes-client=1.34.3"];
/// Components in [`PACKAGES`].
const DOWNLOADED: &[&str] = &[
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
    "kube-proxy",
    "kubectl",
];
/// Directory of the downloaded components, relative to the cache.
const DOWNLOAD_DIR: &str = "bin/kubernetes-v1.34.3-conda-forge";

/// Returns the group and the build time of a component.
///
/// # Panics
/// Panics when the table above does not contain the name, which is a bug in this crate.
fn find(name: &str) -> (&'static Group, &'static str, Minutes) {
    GROUPS
        .iter()
        .find_map(|group| {
            let (_, package, minutes) =
                group.programs.iter().find(|(program, ..)| *program == name)?;
            Some((group, *package, *minutes))
        })
        .unwrap_or_else(|| panic!("{name} is not a component"))
}

/// Returns the path of a component in the cache.
pub fn program(cache: &Path, name: &str) -> PathBuf {
    let downloaded = cache.join(DOWNLOAD_DIR).join(name);
    if downloaded.exists() && conda::is_enabled() {
        return downloaded;
    }
    cache.join("bin").join(find(name).0.version).join(name)
}

/// Downloads Kubernetes unless it is cached. A failure is only reported, because the components can
/// be built instead.
fn try_download(cache: &Path) {
    static ATTEMPT: Once = Once::new();
    ATTEMPT.call_once(|| {
        let target = cache.join(DOWNLOAD_DIR);
        if target.exists() || !conda::is_enabled() {
            return;
        }
        if let Err(error) = step("download Kubernetes from conda-forge", || {
            conda::download(PACKAGES, DOWNLOADED, &target)
        }) {
            println!("  {error:#}\n  Kubernetes is built from source instead.");
        }
    });
}

/// Builds the components of a cluster that are not cached.
pub fn build_all(cache: &Path) -> Result<()> {
    let programs =
        GROUPS.iter().flat_map(|group| group.programs).filter(|(_, package, _)| *package != HELM);
    programs.into_iter().try_for_each(|(name, ..)| ensure(cache, name).map(drop))
}

/// Downloads or builds a component if it is not cached, and returns its path.
///
/// # Errors
/// Fails when the component cannot be built.
pub fn ensure(cache: &Path, name: &str) -> Result<PathBuf> {
    if DOWNLOADED.contains(&name) {
        try_download(cache);
    }
    let target = program(cache, name);
    let (group, package, minutes) = find(name);
    if !target.exists() {
        long_step(&format!("build {name} ({})", group.version), minutes, || {
            build(group, package, &target)
        })?;
    }
    Ok(target)
}

fn build(group: &Group, package: &str, target: &Path) -> Result<()> {
    let module = tools::root().join("tests/suites/kubernetes/tools").join(group.dir);
    go::build(&module, package, &[&format!("-ldflags=-s -w {}", group.linker_flags)], target)
}
