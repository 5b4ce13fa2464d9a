//! `cargo xtask up`: installs the operator and a cluster in a real Kubernetes, and shows the
//! cluster from inside a pod. Without Kubernetes, it starts local processes instead.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::image;
use crate::kubernetes::{self, Cluster, images};
use crate::progress::{seconds, step};
use crate::shell::{command, run, run_with_input};
use crate::wait::wait_until;
use crate::{debian, kind, local, parallel, tools};

/// Timeout for cluster DNS to serve the new domain: its configuration is mounted and reloaded with
/// delays.
const DNS_MAX: Duration = Duration::from_secs(180);

/// Target of the installation: the test cluster on this machine, a cluster of kind, or an existing
/// cluster of the user.
enum Target {
    Own { cluster: Cluster, image: String },
    Kind { kubeconfig: PathBuf, image: String },
    Given { kubeconfig: PathBuf, image: String },
}

/// Options of the command.
#[derive(clap::Args)]
pub struct Options {
    /// Always use local processes.
    #[arg(long, conflicts_with_all = ["kubeconfig", "image"])]
    local: bool,
    /// Use an existing cluster.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Image that this cluster can pull; default: $CONCORD_IMAGE.
    #[arg(long, value_name = "REPOSITORY:TAG", requires = "kubeconfig")]
    image: Option<String>,
    /// Use the optimized programs of `image`, which take much longer to build.
    #[arg(long)]
    release: bool,
    /// Do not use kind, even if it is installed and Docker runs.
    #[arg(long)]
    no_kind: bool,
    /// Only start Kubernetes.
    #[arg(long, exclusive = true)]
    bare: bool,
}

/// Runs the command.
pub fn run_command(options: &Options) -> Result<()> {
    if options.bare {
        return Cluster::up().map(drop);
    }
    let (start, is_release) = (Instant::now(), options.release);
    if options.local {
        println!("Starting local processes, without Kubernetes.");
        return local::up(is_release);
    }
    let target = if let Some(target) = given(options)? {
        target
    } else if !options.no_kind && kind::is_available() && debian::can_install(images::BUILDAH) {
        start_kind(is_release)?
    } else if let Err(reason) = kubernetes::check_machine() {
        println!("Starting local processes instead of Kubernetes: {reason}.");
        println!("The alternatives are --kubeconfig, or kind with Docker, kubectl and buildah.");
        return local::up(is_release);
    } else {
        start_own(is_release)?
    };
    step("kubectl apply -f operator.yaml: operator ready", || install(&target))?;
    let applied = Instant::now();
    let manifest = tools::root().join("cluster.yaml");
    step("kubectl apply -f cluster.yaml: cluster ready", || {
        run(target.kubectl().arg("apply").arg("-f").arg(&manifest))?;
        run(target.kubectl().args([
            "wait",
            "--for=condition=Ready",
            "consulcluster/consul",
            "--timeout=180s",
        ]))
    })?;
    let ready = applied.elapsed();
    step("a pod to look from", || start_pod(&target))?;
    let dns = step("DNS from the pod", || resolve(&target))?;
    let nodes = step("HTTP from the pod", || {
        exec(&target, "wget -q -O - http://consul-agent:8500/v1/catalog/nodes")
    })?;
    let status =
        run(target.kubectl().args(["get", "consulclusters,statefulsets,daemonsets,services"]))?;
    println!("\n$ nslookup consul.service.consul\n{}", dns.trim());
    println!("\n$ wget -q -O - http://consul-agent:8500/v1/catalog/nodes\n{}", nodes.trim());
    println!("\n$ kubectl get consulclusters,statefulsets,daemonsets,services\n{}", status.trim());
    println!(
        "\nThe cluster was ready {} after apply; everything took {}.",
        seconds(ready),
        seconds(start.elapsed())
    );
    target.explain();
    Ok(())
}

/// Returns the user's cluster, if the arguments name one. `KUBECONFIG` is ignored, because it
/// often names a cluster that must not be changed.
fn given(options: &Options) -> Result<Option<Target>> {
    let Some(kubeconfig) = options.kubeconfig.clone() else {
        if std::env::var_os("KUBECONFIG").is_some() {
            println!("KUBECONFIG is ignored; pass --kubeconfig to install into that cluster.");
        }
        return Ok(None);
    };
    let image = options.image.clone().or_else(|| std::env::var("CONCORD_IMAGE").ok()).context(
        "your cluster must be able to pull the image: build it with `cargo xtask image`, push it, and give it with --image",
    )?;
    if !tools::has_program("kubectl") {
        bail!("kubectl is not in PATH; it is needed to use the cluster of your kubeconfig");
    }
    Ok(Some(Target::Given { kubeconfig, image }))
}

/// Starts the test cluster and builds the image at the same time.
fn start_own(is_release: bool) -> Result<Target> {
    kubernetes::install_packages()?;
    let (built, cluster) = parallel::join(|| build_image(is_release), Cluster::up);
    let (cluster, (archive, image)) = (cluster?, built?);
    step("load the image on every node", || {
        cluster.load_image(&archive)?;
        cluster.tag_image(&image::name(), &image)
    })?;
    Ok(Target::Own { cluster, image })
}

/// Creates a cluster with kind and builds the image at the same time.
fn start_kind(is_release: bool) -> Result<Target> {
    debian::install(images::BUILDAH)?;
    let (built, kubeconfig) = parallel::join(|| build_image(is_release), kind::up);
    let (kubeconfig, (archive, image)) = (kubeconfig?, built?);
    step("load the image on every node", || kind::load_image(&archive, &image::name(), &image))?;
    Ok(Target::Kind { kubeconfig, image })
}

/// Builds the image. Returns its archive, and a name that depends on the contents, so that
/// Kubernetes replaces the pods after a change.
fn build_image(is_release: bool) -> Result<(PathBuf, String)> {
    let archive = if is_release {
        image::build().map(|()| image::archive())
    } else {
        image::build_quickly()
    }?;
    let name = image::name_of_contents(&archive)?;
    Ok((archive, name))
}

impl Target {
    fn kubectl(&self) -> Command {
        match self {
            Self::Own { cluster, .. } => cluster.kubectl(),
            Self::Kind { kubeconfig, .. } | Self::Given { kubeconfig, .. } => {
                let mut kubectl = command("kubectl", [] as [&str; 0]);
                kubectl.env("KUBECONFIG", kubeconfig);
                kubectl
            }
        }
    }

    /// Returns the image of the operator and its agents.
    fn image(&self) -> &str {
        match self {
            Self::Own { image, .. } | Self::Kind { image, .. } | Self::Given { image, .. } => image,
        }
    }

    /// Returns an image with a shell for the test pod.
    fn shell_image(&self) -> &'static str {
        match self {
            Self::Own { .. } => images::BUSYBOX,
            Self::Kind { .. } | Self::Given { .. } => "busybox:stable",
        }
    }

    /// Prints the next steps.
    fn explain(&self) {
        match self {
            Self::Own { cluster, .. } => {
                println!(
                    "\nThis Kubernetes lives in network namespaces of this machine. To use it:"
                );
                println!("  alias kubectl={}", cluster.layout.kubectl().display());
            }
            Self::Kind { kubeconfig, .. } => {
                println!("\nThis Kubernetes runs in Docker. To use it:");
                println!("  alias kubectl='kubectl --kubeconfig {}'", kubeconfig.display());
            }
            Self::Given { kubeconfig, .. } => {
                println!("\nInstalled with {}.", kubeconfig.display());
            }
        }
        println!("  kubectl get consulcluster consul -o yaml");
        println!(
            "  kubectl exec concord-hello -- wget -q -O - http://consul-agent:8500/v1/agent/members"
        );
        println!("  kubectl exec consul-server-0 -- consul members");
        println!("Remove it with:");
        match self {
            Self::Own { .. } | Self::Kind { .. } => println!("  cargo xtask down"),
            Self::Given { .. } => {
                println!(
                    "  kubectl delete pod concord-hello; kubectl delete -f cluster.yaml; kubectl delete -f operator.yaml"
                );
            }
        }
    }
}

/// Applies `operator.yaml` with the image of the target, and waits until the operator is ready.
fn install(target: &Target) -> Result<String> {
    let path = tools::root().join("operator.yaml");
    let manifest = std::fs::read_to_string(&path)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let manifest = manifest.replace(&image::name(), target.image());
    run_with_input(target.kubectl().args(["apply", "-f", "-"]), &manifest)?;
    run(target.kubectl().args([
        "wait",
        "--for=condition=Established",
        "crd/consulclusters.concord.dev",
    ]))?;
    let operator = [
        "-n",
        "concord-system",
        "rollout",
        "status",
        "deployment/concord-operator",
        "--timeout=120s",
    ];
    run(target.kubectl().args(operator))
}

fn start_pod(target: &Target) -> Result<String> {
    let pod = serde_json::json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "concord-hello"},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "containers": [{
                "name": "shell",
                "image": target.shell_image(),
                "imagePullPolicy": "IfNotPresent",
                "command": ["sleep", "86400"],
            }],
        },
    });
    run_with_input(target.kubectl().args(["apply", "-f", "-"]), &pod.to_string())?;
    run(target.kubectl().args([
        "wait",
        "--for=condition=Ready",
        "pod/concord-hello",
        "--timeout=120s",
    ]))
}

fn resolve(target: &Target) -> Result<String> {
    let mut response = String::new();
    wait_until("consul.service.consul in cluster DNS", DNS_MAX, || {
        response = exec(target, "nslookup -type=a consul.service.consul")?;
        Ok(true)
    })?;
    Ok(response)
}

fn exec(target: &Target, shell: &str) -> Result<String> {
    run(target.kubectl().args(["exec", "concord-hello", "--", "sh", "-c", shell]))
}
