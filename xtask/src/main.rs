//! Development commands of the project: `cargo xtask COMMAND`. They start other programs and edit
//! files; this crate contains no product code.

mod alerts;
mod architecture;
mod attacks;
mod bench;
mod clients;
mod conda;
mod costs;
mod crds;
mod debian;
mod down;
mod faults;
mod fetch;
mod fields;
mod fuzz;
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
mod processes;
mod programs;
mod progress;
mod reference;
mod release;
mod runner;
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
mod ui;
mod up;
mod wait;

use std::process::ExitCode;

const USAGE: &str = "\
Usage: cargo xtask COMMAND

Commands:
  up                Start a cluster and demonstrate it: on Kubernetes if possible, or else as local processes
                      --local    always use local processes
                      --kubeconfig FILE --image REPOSITORY:TAG  use an existing cluster
                      --release  use the optimized programs of `image`, which take much longer to build
                      --no-kind  do not use kind, even if it is installed and Docker runs
                      --bare     only start Kubernetes
  down              Remove the cluster of `up` and the remains of an interrupted `test`
  test [STAGE...]   Run the checks and tests that need only Rust, or the named stages; see --help
                      --all      run all tests; needs root and installs packages
  tidy              Check dependencies between crates, size limits, unused files and links
  image             Build the container image
                      --dist-only     only build the static programs, into dist/
                      --reproducible  build the image twice and compare
  release           Build all artifacts of a release into target/release-files; see --help
  site              Build the documentation as a site with search into target/site
  audit             Check dependencies for advisories, and the workflows for mistakes

Generated files:
  costs             Measure what requests with large strings and lists cost, and fill a cluster up to its quota
  crds              Generate the resource definitions, their reference and operator.yaml; --check only compares
  reference         Generate docs/configuration.md from the schema; --check only compares
  ui                Build the web UI into ui/dist and its screenshots into docs/ui
  sbom              Write a software bill of materials (CycloneDX) into target/sbom

Long tests and measurements:
  alerts            Test the alerting rules with promtool, and with a real Prometheus and three servers
  attacks           Measure what callers without credentials can cause on each port, or on --ports=N,N
  bench             Compare performance with Consul, etcd and Unbound; see --help
  campaign          Change each field of a ConsulCluster and back, under load; --seed=N --cases=N --only=TEXT
  compare           Compare server failures on Kubernetes with Consul
                      mesh       compare the node proxies with Envoy
                      migration  move a StatefulSet of Consul to a ConsulCluster
  disasters         Test lost volumes, restores and a broken quorum on Kubernetes
  faults            Test Concord and Consul with network and disk faults; see --help
  fuzz              Fuzz all parsers of external data with libFuzzer; see --help
  mutants           Check that tests notice changes of the ACL, intention and certificate checks; see --help
  programs          Build and test large third-party clients, such as a Spring Boot application
  simulate          Run clusters with simulated faults; see --help
  soak              Test for leaks under load and faults for an hour, or for --minutes=N
";

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let command = arguments.next().unwrap_or_default();
    let rest: Vec<String> = arguments.collect();
    let result = match command.as_str() {
        "up" => up::run_command(&rest),
        "down" => down::run(),
        local::SERVICE_COMMAND => local::serve(&rest),
        "image" => image::run_command(&rest),
        "release" => release::run_command(&rest),
        "site" => site::build().map(|dir| println!("  {}", dir.join("index.html").display())),
        "audit" => supply_chain::audit(),
        "alerts" => alerts::run_command(),
        "crds" => crds::run_command(&rest),
        "programs" => programs::run_command(&rest),
        "reference" => reference::run_command(&rest),
        "test" => match test::run(&rest) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        "bench" => bench::run(&rest),
        "campaign" => kubernetes::stage::campaign(&rest),
        "compare" => kubernetes::stage::compare(&rest),
        "disasters" => kubernetes::stage::disasters(&rest),
        "faults" => faults::run_command(&rest),
        "fuzz" => fuzz::run_command(&rest),
        "mutants" => mutants::run_command(&rest),
        "attacks" => attacks::run_command(&rest),
        "costs" => costs::run_command(&rest),
        "soak" => soak::run_command(&rest),
        "simulate" => simulate::run_command(&rest),
        "ui" => ui::build(),
        "sbom" => supply_chain::write_bills(),
        "tidy" => tidy::run(),
        "" | "help" | "--help" | "-h" => {
            print!("{USAGE}");
            Ok(())
        }
        other => Err(anyhow::anyhow!("unknown command {other:?}\n\n{USAGE}")),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
