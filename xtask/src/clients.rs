//! The stage `clients`: fetches programs and libraries that are used with Consul and runs their
//! tests.
//!
//! Downloads are cached in a directory with their version. `tests/suites/clients/tools` pins the
//! versions and checksums of the Go programs.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::debian::{self, Server};
use crate::fetch::Needs;
use crate::stage::Log;
use crate::{conda, go, runner, shell, tools};

/// Name of the cache directory, which contains the versions.
const DIR: &str = "clients-prometheus-0.316.0-consul-template-0.41.1-versitygw-1.12.0-java-1.4.5";
/// Directories of the Python environments and their client libraries: the one from 2018 and its
/// maintained successor.
const PYTHON: &[(&str, &str)] =
    &[("python-consul-1.1.0", "python-consul==1.1.0"), ("py-consul-1.9.0", "py-consul==1.9.0")];
/// Directory and package of the Node.js client.
const NODE: (&str, &str) = ("node-consul-2.0.1", "consul@2.0.1");
/// Debian packages that the tests need, by program.
const PROGRAMS: &[(&str, &str)] = &[
    ("ip", "iproute2"),
    ("openssl", "openssl"),
    ("javac", "default-jdk-headless"),
    ("mvn", "maven"),
    ("python3", "python3"),
    ("node", "nodejs"),
    ("npm", "npm"),
];
/// Name, package and build flags of the Go programs.
const GO_PROGRAMS: &[(&str, &str, &[&str])] = &[
    // Prometheus with only the service discovery for Consul.
    (
        "prometheus",
        "github.com/prometheus/prometheus/cmd/prometheus",
        &["-tags", "remove_all_sd,enable_consul_sd"],
    ),
    ("consul-template", "github.com/hashicorp/consul-template", &[]),
    // An S3-compatible store that verifies all signatures.
    ("versitygw", "github.com/versity/versitygw/cmd/versitygw", &[]),
];

/// Version of Prometheus on conda-forge. Debian's build has no service discovery for Consul.
const PACKAGED_PROMETHEUS: &str = "2.34.0";

/// Programs of [`run`].
pub const NEEDS: Needs = Needs {
    tools: PROGRAMS,
    servers: &[Server { package: "haproxy", programs: &["haproxy"], version_flag: "-v" }],
    downloads: &[
        ("Prometheus", |_| prometheus().map(drop)),
        ("consul-template", |_| program("consul-template").map(drop)),
        ("versitygw", |_| program("versitygw").map(drop)),
        ("consul-server-connection-manager", |_| connection_manager().map(drop)),
        ("clients for Java, Node.js and Python (installs python3-venv if needed)", fetch_libraries),
    ],
};

/// Programs that [`run_all`] needs in addition.
pub const ALL_NEEDS: Needs = Needs {
    tools: &[],
    servers: &[],
    downloads: &[("the newest Prometheus", |_| program("prometheus").map(drop))],
};

/// Runs the tests with [`prometheus`].
///
/// # Errors
/// Fails when a test fails.
pub fn run(log: &Log) -> Result<()> {
    let is_selected = !runner::filter().is_empty();
    run_with(log, &prometheus()?, if is_selected { &[] } else { &["--skip", "dataplane::moves"] })
}

/// Like [`run`], with the newest Prometheus and the long tests.
pub fn run_all(log: &Log) -> Result<()> {
    run_with(log, &program("prometheus")?, &["--include-ignored"])
}

fn run_with(log: &Log, prometheus: &Path, options: &[&str]) -> Result<()> {
    let mut tests = runner::tests("clients", 2)?;
    tests.args(options).env("CONCORD_CONNECTION_MANAGER", connection_manager()?);
    log.run(tests.env("CONCORD_CLIENTS", dir()?).env("CONCORD_PROMETHEUS", prometheus))
}

fn dir() -> Result<PathBuf> {
    Ok(tools::cache()?.join("bin").join(DIR))
}

fn fetch_libraries(log: &Log) -> Result<()> {
    let dir = dir()?;
    std::fs::create_dir_all(&dir)?;
    for (name, package) in PYTHON {
        fetch_python(log, &dir.join(name), package)
            .with_context(|| format!("fetching {package}"))?;
    }
    fetch_node(log, &dir).context("fetching the Node.js client")?;
    fetch_jars(log, "tests/suites/clients/tools/pom.xml", &dir.join("java"))
        .context("fetching the Java client")
}

/// Returns the path of Prometheus. A download saves the minutes that it takes to compile the newest
/// version, which is only used if the download is not possible.
///
/// # Errors
/// Fails when it can be neither downloaded nor built.
pub fn prometheus() -> Result<PathBuf> {
    let dir = tools::cache()?.join("bin").join(format!("prometheus-{PACKAGED_PROMETHEUS}"));
    let package = format!("prometheus={PACKAGED_PROMETHEUS}");
    if conda::is_enabled()
        && !dir.exists()
        && let Err(error) = conda::download(&[&package], &["prometheus"], &dir)
    {
        println!("  {error:#}\n  Prometheus is built from source instead.");
    }
    if conda::is_enabled() && dir.exists() {
        return Ok(dir.join("prometheus"));
    }
    program("prometheus")
}

/// Returns the path of a Go program. Builds it if it is not cached.
///
/// # Errors
/// Fails when the program cannot be built.
pub fn program(name: &str) -> Result<PathBuf> {
    let (_, package, flags) =
        GO_PROGRAMS.iter().find(|(known, ..)| *known == name).context("no such program")?;
    let target = dir()?.join(name);
    go::build(
        &tools::root().join("tests/suites/clients/tools").join(name),
        package,
        flags,
        &target,
    )?;
    Ok(target)
}

/// Returns the path of the client with the library of Consul Dataplane. Builds it again after a
/// change of its source or its dependencies.
fn connection_manager() -> Result<PathBuf> {
    let source = tools::root().join("tests/suites/clients/tools/connection-manager");
    let [code, modules] = ["main.go", "go.mod"].map(|file| tools::sha256(&source.join(file)));
    let target = dir()?.join(format!("connection-manager-{:.8}-{:.8}", code?, modules?));
    go::build(&source, ".", &[], &target)?;
    Ok(target)
}

/// Creates a virtual environment with a client library. Starts again if an earlier run was
/// interrupted.
fn fetch_python(log: &Log, target: &Path, package: &str) -> Result<()> {
    let done = target.join("fetched");
    if done.exists() {
        return Ok(());
    }
    if shell::run(Command::new("python3").args(["-c", "import ensurepip"])).is_err() {
        debian::install(&[("python3-has-venv", "python3-venv")])?;
    }
    log.run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(target))?;
    log.run(Command::new(target.join("bin/pip")).args(["install", "--quiet", package]))?;
    Ok(std::fs::write(done, "")?)
}

/// Installs the Node.js client and its dependencies.
fn fetch_node(log: &Log, dir: &Path) -> Result<()> {
    let (name, package) = NODE;
    let target = dir.join(name);
    if target.exists() {
        return Ok(());
    }
    let partial = dir.join("node.partial");
    std::fs::create_dir_all(&partial)?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--silent", "--ignore-scripts", "--no-save", "--prefix"]).arg(&partial);
    log.run(npm.arg(package))?;
    Ok(std::fs::rename(partial, target)?)
}

/// Downloads the dependencies in a `pom.xml` of the project into `target`, unless it exists.
pub fn fetch_jars(log: &Log, pom: &str, target: &Path) -> Result<()> {
    if target.exists() {
        return Ok(());
    }
    let partial = target.with_added_extension("partial");
    let mut maven = Command::new("mvn");
    maven.args(["-q", "-B", "--strict-checksums", "dependency:copy-dependencies"]);
    maven.arg(format!("-DoutputDirectory={}", partial.display()));
    log.run(maven.arg("-f").arg(tools::root().join(pom)))?;
    Ok(std::fs::rename(partial, target)?)
}
