//! The definitions and the official conformance suite of the Gateway API, which come from its Go
//! modules, and `cargo xtask gateway-conformance`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::cluster::Cluster;
use super::stage::{on_new_cluster, test};
use super::{images, network};
use crate::progress::{long_step, step};
use crate::shell::run;
use crate::stage::{self, Log};
use crate::{go, image, tools};

/// Directory with the `go.mod` and `go.sum` that pin the modules.
const PINS: &str = "tests/suites/kubernetes/tools/gateway-api";
/// Name of the cache directory; it contains the version in `go.mod`.
const VERSION: &str = "gateway-api-v1.6.3";
const API_MODULE: &str = "sigs.k8s.io/gateway-api";
const SUITE_MODULE: &str = "sigs.k8s.io/gateway-api/conformance";
/// Name of the suite's echo server in `tests/data/gateways`.
const ECHO_IMAGE: &str = "concord-test/echo:1";
/// Tests that install the operator and a cluster with ACLs and TLS.
const SETUP: [&str; 2] = ["helm_installs_only_the_operator", "the_cluster_of_the_gateways"];

/// Options of `cargo xtask gateway-conformance`.
#[derive(clap::Args)]
pub struct Options {
    /// Put the backends into the mesh, where they only accept mutual TLS.
    #[arg(long)]
    mesh: bool,
    /// Run only these tests, such as HTTPRouteWeight, and write no report.
    tests: Vec<String>,
}

impl Options {
    /// Returns the name of the mode in the report.
    fn mode(&self) -> &'static str {
        if self.mesh { "mesh-backends" } else { "default" }
    }
}

/// Returns the directory with the definitions of the standard channel. Downloads them if needed.
pub fn definitions() -> Result<PathBuf> {
    Ok(source_of(API_MODULE)?.join("config/crd/standard"))
}

fn source_of(module: &str) -> Result<PathBuf> {
    go::download(&tools::root().join(PINS), module)
}

fn cached(name: &str) -> Result<PathBuf> {
    Ok(tools::cache()?.join("bin").join(VERSION).join(name))
}

/// Gives a cluster the definitions and the image of the echo server.
pub(super) fn install(cluster: &Cluster) -> Result<()> {
    run(cluster.kubectl().args(["apply", "--server-side", "-f"]).arg(definitions()?))?;
    load_echo_server(cluster, ECHO_IMAGE)
}

/// Loads the echo server under the name of an image. Builds what is not cached.
fn load_echo_server(cluster: &Cluster, image: &str) -> Result<()> {
    let archive = images::archive(&tools::cache()?, &format!("{VERSION}-{image}"));
    if !archive.exists() {
        let (package, program) = (format!("{SUITE_MODULE}/echo-basic"), cached("echo-basic")?);
        // With the same flags as the suite, Go compiles their common packages once.
        go::build(&tools::root().join(PINS), &package, &["-trimpath=false"], &program)?;
        images::image_from_static_program(&program, image, &archive)?;
    }
    cluster.load_image(&archive)
}

/// Runs `cargo xtask gateway-bench`.
pub fn benchmark() -> Result<()> {
    stage::run_alone("gateway-bench", |log| {
        let image = image::build_for_measurements()?;
        on_new_cluster(|cluster| {
            install(cluster)?;
            test(cluster, log, &image, &[&SETUP[..], &["a_new_route_among_many"]].concat())
        })
    })
}

/// Runs `cargo xtask gateway-conformance`.
pub fn conformance(options: &Options) -> Result<()> {
    stage::run_alone("gateway-conformance", |log| {
        let program = cached("conformance")?;
        if !program.exists() {
            long_step("build the conformance suite", 4, || {
                go::build_tests(&tools::root().join(PINS), SUITE_MODULE, &program)
            })?;
        }
        let image = step("programs and their image", image::build_for_tests)?;
        on_new_cluster(|cluster| {
            step("definitions and images of the suite", || {
                install(cluster)?;
                // The echo server also replaces CoreDNS, which only the tests of UDPRoute call.
                images_of_suite()?.iter().try_for_each(|name| load_echo_server(cluster, name))
            })?;
            test(cluster, log, &image, &SETUP)?;
            if options.mesh {
                let intention = tools::root().join("tests/data/gateways/allow-all.yaml");
                run(cluster.kubectl().args(["apply", "-f"]).arg(intention))?;
            }
            run_suite(&mut suite_command(cluster, &program, options), options, log)
        })
    })
}

/// Returns the names of the images in the manifests of the suite.
fn images_of_suite() -> Result<BTreeSet<String>> {
    let source = source_of(SUITE_MODULE)?;
    let mut names = BTreeSet::new();
    for file in source.join("base").read_dir()?.chain(source.join("tests").read_dir()?) {
        let path = file?.path();
        if path.extension().is_some_and(|it| it == "yaml") {
            let text = std::fs::read_to_string(path)?;
            let found = text.lines().filter_map(|line| line.trim().strip_prefix("image: "));
            names.extend(found.map(str::to_owned));
        }
    }
    Ok(names)
}

/// Returns the command of the suite. It runs on a node, because it calls cluster addresses.
fn suite_command(cluster: &Cluster, program: &Path, options: &Options) -> Command {
    let mut suite = network::enter(&cluster.first().namespace(), program);
    suite.env("KUBECONFIG", cluster.layout.kubeconfig()).current_dir(tools::root());
    suite.args(["-test.v", "--conformance-options-file=tests/data/gateways/conformance.yaml"]);
    suite.args(["--version", env!("CARGO_PKG_VERSION"), "--mode", options.mode()]);
    if options.mesh {
        suite.arg("--namespace-labels=concord.dev/mesh=enabled");
    }
    if options.tests.is_empty() {
        let report = format!("docs/reference/gateway-conformance/{}.yaml", options.mode());
        suite.args(["-test.run=^TestConformance$", "--report-output", &report]);
    } else {
        suite.arg(format!("-test.run=^TestConformance$/^({})$", options.tests.join("|")));
    }
    suite
}

/// Runs the suite and prints a summary. A requested test that does not run is an error.
fn run_suite(suite: &mut Command, options: &Options, log: &Log) -> Result<()> {
    let result = step("the conformance suite", || log.run(suite));
    let output = log.text();
    let [passed, failed, skipped] = ["PASS", "FAIL", "SKIP"].map(|it| tests_with(it, &output));
    println!("  {} passed, {} failed, {} unsupported", passed.len(), failed.len(), skipped.len());
    ensure!(failed.is_empty(), "these tests failed: {}", failed.join(" "));
    result?;
    for name in &options.tests {
        ensure!(passed.contains(&name.as_str()), "{name} does not exist or is not supported");
    }
    Ok(())
}

/// Returns the names of the tests with a result in the output of the suite, without their subtests.
fn tests_with<'a>(result: &str, output: &'a str) -> Vec<&'a str> {
    let prefix = format!("    --- {result}: TestConformance/");
    output.lines().filter_map(|line| line.strip_prefix(&prefix)?.split(' ').next()).collect()
}
