//! Development commands of the project: `cargo xtask COMMAND`. They start other programs and edit
//! files; this crate contains no product code.

mod alerts;
mod api_reference;
mod architecture;
mod attacks;
mod bench;
mod cargo;
mod clients;
mod conda;
mod costs;
mod crds;
mod debian;
mod docker;
mod down;
mod faults;
mod fetch;
mod fields;
mod forward;
mod fuzz;
mod generated;
mod go;
mod go_client;
mod image;
mod kind;
mod kubernetes;
mod local;
mod mesh;
mod mutants;
mod operator;
mod parallel;
mod pods;
mod procedures;
mod processes;
mod programs;
mod progress;
mod reference;
mod release;
mod rootfs;
mod runner;
mod scripts;
mod shell;
mod simulate;
mod site;
mod soak;
mod stage;
mod standalone;
mod supply_chain;
mod test;
mod tidy;
mod tools;
mod tour;
mod ui;
mod up;
mod vms;
mod wait;
mod workloads;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;

/// Development commands of the project.
#[derive(Parser)]
#[command(bin_name = "cargo xtask", args_override_self = true)]
enum Command {
    /// Start a demo cluster, on Kubernetes if possible and otherwise as local processes.
    Up(up::Options),
    /// Remove the cluster that `up` started, and the clusters of an interrupted `test`.
    Down,
    /// Run the tests that need only Rust, or the named stages.
    #[command(disable_help_flag = true)]
    Test(test::Options),
    /// Run rustfmt in check mode, Clippy and `tidy`. `test --ci` includes this.
    Lint,
    /// Check dependencies between crates, size limits, unused files and links.
    Tidy,
    /// Build the container image.
    Image(image::Options),
    /// Build all artifacts of a release into target/release-files.
    ///
    /// These are static binaries, the kubectl plugin, deb and rpm packages, a multi-architecture
    /// image, the chart, manifests, licenses, bills of materials and checksums. Without --publish,
    /// nothing leaves this machine.
    Release(release::Options),
    /// Build the searchable documentation site into target/site.
    Site,
    /// Check dependencies for advisories, and lint the CI workflows.
    Audit,

    /// Generate the CRDs, their reference documentation and operator.yaml.
    Crds {
        /// Check that the generated files are up to date, without writing them.
        #[arg(long)]
        check: bool,
    },
    /// Generate the reference of the HTTP API from its OpenAPI description.
    ApiReference,
    /// Build the web UI into ui/dist and its screenshots into docs/ui.
    Ui,
    /// Write a software bill of materials (CycloneDX) into target/sbom.
    Sbom,

    /// Test the alerting rules with promtool, and with a real Prometheus and three servers.
    Alerts,
    /// Measure the impact of unauthenticated attacks on each port.
    Attacks {
        /// Attack only these ports.
        #[arg(long, value_name = "N,N")]
        ports: Option<String>,
    },
    /// Measure three servers with thousands of client agents, including during failures.
    #[command(disable_help_flag = true)]
    Fleet {
        /// Options of the benchmark; --help lists them.
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Compare performance with Consul, etcd and Unbound.
    #[command(disable_help_flag = true)]
    Bench {
        /// Options of the benchmarks; --help lists them.
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Change and then revert each field of a ConsulCluster, under load.
    Campaign(kubernetes::stage::Campaign),
    /// Compare how Concord and Consul handle server failures on Kubernetes.
    Compare {
        /// Run another comparison instead.
        subject: Option<kubernetes::stage::Comparison>,
    },
    /// Measure the cost of requests with large strings and lists, and fill a cluster up to its
    /// quota.
    Costs {
        /// Test name filters, and options for the test binary.
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Test lost volumes, restores and a broken quorum on Kubernetes.
    Disasters,
    /// Test Concord and Consul with network and disk faults.
    ///
    /// If a run violates a guarantee, its directory with the server logs is preserved.
    Faults(faults::Plan),
    /// Fuzz all parsers of external data with libFuzzer.
    ///
    /// Inputs that add coverage are stored in the target directory for the next run.
    Fuzz(fuzz::Plan),
    /// Measure how long a new Gateway route takes to work, and the memory use with 1,000 routes.
    GatewayBench,
    /// Run the official conformance suite of the Gateway API, and write its report.
    GatewayConformance(kubernetes::gateway_api::Options),
    /// Install Concord on kind with the commands in the README, with the chart, and with `up`.
    Kind,
    /// Test two peered Kubernetes clusters: the Multi-Cluster Services API, failures and scale.
    MultiCluster(kubernetes::multi_cluster::Options),
    /// Run mutation tests on the ACL, intention and certificate checks.
    ///
    /// Fails if a surviving mutant is not justified in xtask/surviving-mutants.txt.
    Mutants(mutants::Options),
    /// Measure the mesh on Kubernetes with thousands of pods.
    Pods(pods::Options),
    /// Build and test large third-party clients, such as a Spring Boot application.
    Programs,
    /// Run clusters with simulated faults.
    ///
    /// SIMULATION_TRACE=1 prints all events, SIMULATION_LOG=debug the server logs.
    Simulate(simulate::Plan),
    /// Test for leaks under load and faults.
    Soak {
        /// Duration of the test.
        #[arg(long, value_name = "N", default_value_t = 60)]
        minutes: u64,
    },
    /// Run the recorded cases and the migration tests with the Consul 1.16.4 in `CONCORD_ORACLE`.
    Reference,
    /// Test the package on three virtual machines: reboots, power cuts, an upgrade and a bad network.
    Vms(vms::Options),
    /// Run the workloads of real installations against Concord and Consul, with limited memory.
    Workloads {
        /// Run only the workloads whose names contain one of these strings.
        names: Vec<String>,
    },

    /// Run an example service of `up --local`.
    #[command(name = local::SERVICE_COMMAND, hide = true)]
    Service { port_file: PathBuf },
    /// Forward a port for the web UI of `up`.
    #[command(name = forward::COMMAND, hide = true)]
    Forward { port_file: PathBuf, relay: Vec<OsString> },
}

fn main() -> ExitCode {
    run(Command::parse()).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(command: Command) -> Result<ExitCode> {
    let result = match command {
        Command::Up(options) => up::run_command(&options),
        Command::Down => down::run(),
        Command::Test(options) => return test::run(&options),
        Command::Lint => return test::lint(),
        Command::Tidy => tidy::run(),
        Command::Image(options) => image::run_command(&options),
        Command::Release(options) => release::run_command(&options),
        Command::Site => {
            site::build().map(|dir| println!("  {}", dir.join("index.html").display()))
        }
        Command::Audit => supply_chain::audit(),
        Command::Crds { check: true } => generated::compare(crds::files()?, "crds"),
        Command::Crds { check: false } => generated::write(crds::files()?),
        Command::ApiReference => generated::write(api_reference::files()?),
        Command::Ui => ui::build(),
        Command::Sbom => supply_chain::write_bills(),
        Command::Alerts => alerts::run_command(),
        Command::Attacks { ports } => attacks::run_command(&ports.unwrap_or_default()),
        Command::Bench { arguments } => bench::run(&arguments),
        Command::Fleet { arguments } => bench::fleet(&arguments),
        Command::Campaign(campaign) => kubernetes::stage::campaign(&campaign),
        Command::Compare { subject } => kubernetes::stage::compare(subject),
        Command::Costs { arguments } => costs::run_command(&arguments),
        Command::Disasters => kubernetes::stage::disasters(),
        Command::Faults(plan) => faults::run_command(&plan),
        Command::Fuzz(plan) => fuzz::run_command(plan),
        Command::GatewayBench => kubernetes::gateway_api::benchmark(),
        Command::GatewayConformance(options) => kubernetes::gateway_api::conformance(&options),
        Command::Kind => docker::kind_run::run_command(),
        Command::MultiCluster(options) => kubernetes::multi_cluster::run_command(&options),
        Command::Mutants(options) => mutants::run_command(&options),
        Command::Pods(options) => pods::run_command(&options),
        Command::Programs => programs::run_command(),
        Command::Simulate(plan) => simulate::run_command(&plan),
        Command::Soak { minutes } => soak::run_command(minutes),
        Command::Reference => reference::run_command(),
        Command::Vms(options) => vms::run_command(&options),
        Command::Workloads { names } => workloads::run_command(&names),
        Command::Service { port_file } => local::serve(&port_file),
        Command::Forward { port_file, relay } => forward::serve(&port_file, &relay),
    };
    result.map(|()| ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_commands_are_accepted() {
        for line in [
            "test",
            "test --all conformance",
            "test --help",
            "test help",
            "test --all --again",
            "lint",
            "up --release --no-kind",
            "up --kubeconfig config --image concord:1",
            "image --reproducible",
            "release --arch=amd64,arm64 --repository=example.com/concord",
            "bench --only=health --rounds=3",
            "bench --help",
            "fleet --agents=1000 --phases=idle",
            "campaign --seed=2 --only=a,b",
            "compare mesh",
            "costs shared_instances",
            "faults --runs=1 --from=7",
            "fuzz --seconds=5 hcl",
            "gateway-conformance --mesh HTTPRouteWeight",
            "multi-cluster --keep conformance drill",
            "mutants rules -- --shard 1/2",
            "pods --pods=200,400 --nodes=20 --local-pods=5 --changes=6",
            "pods --pods=20000 --teams=200 --resources=1000 --tokens=10000 --gateways=20",
            "simulate --liveness --seed=7 --broken=kept-voter",
            "example-service web.port",
            "forward port -- kubectl exec -i pod -- nc consul 8500",
        ] {
            let parsed = Command::try_parse_from(["xtask"].into_iter().chain(line.split(' ')));
            assert_eq!(parsed.err().map(|error| error.to_string()), None, "{line}");
        }
    }
}
