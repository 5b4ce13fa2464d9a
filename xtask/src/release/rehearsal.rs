//! `cargo xtask release --rehearse`: publishes to a registry on loopback, and installs from there
//! into new Kubernetes clusters.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::images::Images;
use super::{Release, VERSION, publish};
use crate::architecture::Architecture;
use crate::debian::{Server, server_program};
use crate::kubernetes::Cluster;
use crate::kubernetes::images::BUSYBOX;
use crate::kubernetes::stage::on_new_cluster;
use crate::progress::{seconds, step};
use crate::shell::{command, run};
use crate::wait::wait_until;
use crate::{debian, tools};

const REGISTRY: Server = Server {
    package: "docker-registry",
    programs: &["docker-registry"],
    version_flag: "--version",
};
/// Timeout for each awaited event.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Registry on a free port of the loopback interface. It stops when it is dropped.
pub(super) struct Registry {
    address: SocketAddr,
    configuration: PathBuf,
    process: Child,
    _storage: tempfile::TempDir,
}

impl Registry {
    /// Starts an empty registry.
    pub fn start() -> Result<Self> {
        REGISTRY.unpack()?;
        let storage = tempfile::tempdir()?;
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let configuration = storage.path().join("registry.yaml");
        let settings = serde_json::json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": storage.path()}},
            "http": {"addr": address},
        });
        std::fs::write(&configuration, settings.to_string())?;
        let process = command(server_program(REGISTRY.package)?, ["serve"])
            .arg(&configuration)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let registry = Self { address, configuration, process, _storage: storage };
        wait_until("the registry", WAIT_MAX, || Ok(TcpStream::connect(address).map(|_| true)?))?;
        Ok(registry)
    }

    /// Returns the repository for the image.
    pub fn repository(&self) -> String {
        format!("{}/{}", self.address, crate::image::REPOSITORY)
    }

    /// Serves the same files on the loopback interface of each node, since nodes have no route to
    /// this machine. These processes end with the cluster.
    fn serve_on_nodes(&self, cluster: &Cluster) -> Result<()> {
        // A cluster recognizes its processes by a path in its directory.
        let configuration = cluster.layout.run.join("registry.yaml");
        std::fs::copy(&self.configuration, &configuration)?;
        let program = server_program(REGISTRY.package)?;
        cluster.layout.nodes().iter().try_for_each(|node| {
            cluster.start_program(node, &format!("registry-{}", node.name()), &program, |it| {
                it.arg("serve").arg(&configuration);
            })
        })
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Builds a base image from Debian's packages, so that no public registry is needed. Returns its
/// name.
pub(super) fn base_image(images: &Images, architecture: Architecture) -> Result<String> {
    debian::install(&[("mmdebstrap", "mmdebstrap"), ("arch-test", "arch-test")])?;
    let dir = tempfile::tempdir()?;
    let root = dir.path().join("root");
    run(command(tools::root().join("packaging/debian-root.sh"), [&root])
        .arg(format!("--architectures={architecture}")))?;
    images.import(&root, architecture)
}

/// Installs the published release in both ways, each into a new cluster.
pub(super) fn install(release: &Release, registry: &Registry) -> Result<()> {
    let chart = format!("{}/concord", publish::charts(&release.repository)?);
    try_installation(registry, &format!("helm install {chart}"), |cluster| {
        run(command(cluster.helm()?, ["install", "concord", &chart, "--version", VERSION]).args([
            "--plain-http",
            "--set=cluster.create=true,cluster.spec.dns.coreDNS.mode=Patch",
        ]))
    })?;
    try_installation(registry, "kubectl apply", |cluster| {
        let apply =
            |file| run(cluster.kubectl().args(["apply", "-f"]).arg(release.output.join(file)));
        apply("operator.yaml")?;
        wait_for(cluster, "Established", "crd/consulclusters.concord.dev")?;
        apply("cluster.yaml")
    })
}

/// Runs an installation in a new cluster, and prints the time until a pod resolves a service.
fn try_installation(
    registry: &Registry,
    name: &str,
    install: impl FnOnce(&Cluster) -> Result<String>,
) -> Result<()> {
    let attempt = |cluster: &Cluster| {
        registry.serve_on_nodes(cluster)?;
        // Kubernetes refuses pods until it has created the default service account.
        wait_until("a pod for lookups", WAIT_MAX, || {
            run(cluster
                .kubectl()
                .args(["run", "lookup", "--image", BUSYBOX, "--", "sleep", "3600"]))
            .map(|_| true)
        })?;
        wait_for(cluster, "Ready", "pod/lookup")?;
        let start = Instant::now();
        step(name, || install(cluster))?;
        step("a pod resolves consul.service.consul", || {
            run(cluster
                .kubectl()
                .args([
                    "exec",
                    "lookup",
                    "--",
                    "timeout",
                    &WAIT_MAX.as_secs().to_string(),
                    "sh",
                    "-c",
                ])
                .arg("until timeout 1 nslookup -type=a consul.service.consul; do sleep 0.5; done"))
        })?;
        println!("  The first DNS answer came {} after {name}.", seconds(start.elapsed()));
        step("the cluster is ready", || wait_for(cluster, "Ready", "consulcluster/consul"))
    };
    on_new_cluster(|cluster| {
        attempt(cluster).inspect_err(|_| {
            let state = run(cluster.kubectl().args(["get", "pods,events", "--all-namespaces"]));
            eprintln!("{}", state.unwrap_or_default());
        })
    })
}

fn wait_for(cluster: &Cluster, condition: &str, object: &str) -> Result<()> {
    let timeout = format!("--timeout={}s", WAIT_MAX.as_secs());
    run(cluster.kubectl().args(["wait", &format!("--for=condition={condition}"), object, &timeout]))
        .map(drop)
}
