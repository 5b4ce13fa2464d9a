//! Development commands of the project: `cargo xtask COMMAND`. They start other programs and edit files; this crate
//! contains no product code.

mod bench;
mod clients;
mod conda;
mod crds;
mod down;
mod faults;
mod fuzz;
mod go;
mod go_client;
mod image;
mod instructions;
mod kind;
mod kubernetes;
mod link_order;
mod mesh;
mod operator;
mod parallel;
mod programs;
mod progress;
mod reference;
mod shell;
mod simulate;
mod soak;
mod stage;
mod stage_times;
mod standalone;
mod supply_chain;
mod test;
mod tidy;
mod tools;
mod ui;
mod up;

use std::process::ExitCode;

const USAGE: &str = "\
Usage: cargo xtask COMMAND

Commands:
  up                Start a three-node Kubernetes, install Concord, show that it works;
                    with KUBECONFIG set, or --kubeconfig FILE, and --image REPOSITORY:TAG: in that cluster;
                    --release: with the optimized programs of `image`, which take several times as long to build;
                    --no-kind: do not use kind, even if it is installed and Docker runs;
                    --bare: only the Kubernetes, without Concord
  down              Remove what `up` started, and what an interrupted `test` left behind
  image             Build the container image; --dist-only: only the static programs, into dist/;
                    --reproducible: put it together twice and compare
  crds              Write the files that are generated from the operator's types; --check: only compare
  programs          Build a Spring Boot application, and test that it works with an agent
  reference         Write docs/configuration.md from the schema of the configuration; --check: only compare
  test [STAGE...]   Run every check and test, or only the named stages
  bench [OPTIONS]   Measure beside Consul, etcd and Unbound; --help lists the options
  compare           Measure failures of servers on Kubernetes, with Concord and with the real Consul; mesh: compare
                    the node proxies of the mesh with Envoy
  faults            Run real servers, and the real Consul, in a network that fails; --help lists the options
  fuzz              Let libFuzzer look for inputs that break what reads bytes from outside; --help lists the options
  simulate          Run whole clusters through simulated faults; --help lists the options
  soak              Run real servers under load, faults and churn for an hour, or --minutes=N: nothing may grow
  instructions      Count the instructions of hot paths and compare with the recorded ones; --record: keep them;
                    --release: only count, in an optimized program
  ui                Build the web page anew into ui/dist, and its pictures into docs/ui
  sbom              Write what the programs are made of into target/sbom (CycloneDX)
  tidy              Check the house rules (arrows, budgets, dead files, names in ARCHITECTURE.md)
";

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let command = arguments.next().unwrap_or_default();
    let rest: Vec<String> = arguments.collect();
    let result = match command.as_str() {
        "up" => up::run_command(&rest),
        "down" => down::run(),
        "image" => image::run_command(&rest),
        "crds" => crds::run_command(&rest),
        "programs" => programs::run_command(&rest),
        "reference" => reference::run_command(&rest),
        "test" => test::run(&rest),
        "bench" => bench::run(&rest),
        "compare" => kubernetes::stage::compare(&rest),
        "faults" => faults::run_command(&rest),
        "fuzz" => fuzz::run_command(&rest),
        "soak" => soak::run_command(&rest),
        "simulate" => simulate::run_command(&rest),
        "instructions" => instructions::run_command(&rest),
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
