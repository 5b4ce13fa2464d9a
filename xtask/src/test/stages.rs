//! The stages of `cargo xtask test`, and the tests that each set runs in them.

use std::process::Command;

use anyhow::Result;

use crate::cargo::{self, AGENT, OPERATOR, PLUGIN};
use crate::debian::{self, Server};
use crate::fetch::Needs;
use crate::runner::{self, MAIN_GROUP, select};
use crate::stage::Log;
use crate::{
    api_reference, clients, crds, docker, generated, go_client, kubernetes, local, mesh, operator,
    procedures, reference, scripts, standalone, supply_chain, tidy, tools, ui,
};

/// Stages of `cargo xtask lint`.
pub const LINTS: [&str; 3] = ["format", "tidy", "clippy"];

/// Number of concurrent tests. It exceeds two cores, because many tests mostly wait.
const TESTS_AT_ONCE: usize = 4;
/// Tests that run after the others of their program, one at a time. Their unoptimized servers need
/// a whole core to respond within the timeouts of the product.
const EXCLUSIVE_TESTS: [&str; 3] =
    ["::many_large_chains_", "::more_watchers_than_consul_", "::small_requests_overtake_"];
/// Part of the names of all unit tests that simulate a cluster in virtual time.
const SIMULATIONS: &str = "simulation::";
/// Simulations with many seeds, which the short set omits.
const LONG_SIMULATIONS: [&str; 4] = [
    "::a_majority_works_beside_",
    "::locks_and_discovery_outlast_",
    "::shared_instances_keep_their_true_status_",
    "::the_liveness_mode_finds_",
];
/// Tests of `cluster` in the short set: forming a cluster, discovery, a failed leader and a restart
/// (`walkthrough`), keys and locks, ACLs, TLS, and the data of earlier releases.
const MAIN_PATHS: [&str; 7] = [
    "walkthrough::",
    "locks::",
    "expiry::",
    "permissions::writes::",
    "permissions::revocation::",
    "tls::",
    "upgrades::",
];
/// Ignored tests of `cluster` that `--ci` runs.
const IGNORED_CLUSTER_TESTS: [&str; 6] =
    ["entrypoint::", "guides::", "node_proxy::", "permissions::", "setups::", "tls::"];
/// Ignored tests of `conformance` that `--ci` runs.
const IGNORED_CONFORMANCE_TESTS: [&str; 2] = ["_interop::", "a_cluster_under_load_moves"];

/// Set of tests. Each one includes the smaller ones.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub enum Set {
    /// Tests that need only Rust and a C compiler, and take a few minutes.
    Short,
    /// Tests that every change must pass.
    Ci,
    All,
}

/// Time at which a stage runs.
#[derive(Clone, Copy, PartialEq)]
pub enum Phase {
    /// Before the build. A failure ends the run.
    First,
    /// After the build, one after the other. These stages need timely responses.
    Alone,
    /// Last, in the first of two lanes.
    Kubernetes,
    /// Last, in whichever lane is free. The longest stages come first.
    Shared,
    /// After the build, beside all other stages and with the lowest priority. These stages have no
    /// timeouts, so they can use the CPU time that is left while other tests wait.
    Background,
}

/// Checks or tests that have a name, a log and a line in the output.
pub struct Stage {
    pub name: &'static str,
    pub phase: Phase,
    /// Targets of Cargo that the stage `build` compiles for it.
    pub targets: &'static [&'static str],
    /// Its forms, from the smallest set to the largest. A set runs its largest form.
    pub forms: &'static [Form],
}

/// The tests that a stage runs in a set.
pub struct Form {
    pub set: Set,
    /// Description of the tests that the smaller forms lack.
    pub adds: &'static str,
    /// Third-party programs that it needs and the smaller forms do not.
    pub needs: Option<&'static Needs>,
    pub body: Body,
}

/// Function that runs a form.
#[derive(Clone, Copy)]
pub enum Body {
    Whole(fn(&Log) -> Result<()>),
    /// Runs one group of the test program that has the name of the stage, or the filtered tests.
    Groups(fn(&Log, Option<&str>) -> Result<()>),
}

impl Form {
    const fn short(body: fn(&Log) -> Result<()>) -> Self {
        Self { set: Set::Short, adds: "", needs: None, body: Body::Whole(body) }
    }

    const fn ci(adds: &'static str, body: fn(&Log) -> Result<()>) -> Self {
        Self { set: Set::Ci, adds, ..Self::short(body) }
    }

    const fn all(adds: &'static str, body: fn(&Log) -> Result<()>) -> Self {
        Self { set: Set::All, adds, ..Self::short(body) }
    }

    const fn all_groups(body: fn(&Log, Option<&str>) -> Result<()>) -> Self {
        let adds = "the groups other than `main`";
        Self { set: Set::All, adds, needs: None, body: Body::Groups(body) }
    }

    const fn needs(self, needs: &'static Needs) -> Self {
        Self { needs: Some(needs), ..self }
    }
}

const fn stage(
    name: &'static str,
    phase: Phase,
    targets: &'static [&'static str],
    forms: &'static [Form],
) -> Stage {
    Stage { name, phase, targets, forms }
}

#[rustfmt::skip]
pub const STAGES: &[Stage] = &[
    stage("format", Phase::First, &[], &[Form::ci("the format of the code", format)]),
    stage("tidy", Phase::First, &[], &[Form::ci("the rules of the project", |_| tidy::run())]),
    stage("scripts", Phase::Alone, &[], &[Form::ci("the lints of shell and Python", scripts::stage)]),
    stage("generated", Phase::Alone, &[OPERATOR], &[Form::short(generated)]),
    stage("supply-chain", Phase::Alone, &[], &[
        Form::ci("licenses and sources of the dependencies", supply_chain::stage)
            .needs(&supply_chain::NEEDS),
    ]),
    stage("unit", Phase::Alone, &["--tests"], &[
        Form::short(|log| log.run(select(&mut unit_tests(&[])?, &skip(&[SIMULATIONS])))),
        Form::ci("the tests that need Git", |log| {
            log.run(select(unit_tests(&[])?.arg("--include-ignored"), &skip(&[SIMULATIONS])))
        }).needs(&GIT),
        Form::all("the same tests with openraft's validation", validated_unit_tests),
    ]),
    stage("local", Phase::Alone, &[AGENT], &[Form::short(local::stage)]),
    stage("go-client", Phase::Alone, &[AGENT], &[
        Form::ci("the tests of HashiCorp's Go client", go_client::run).needs(&go_client::NEEDS),
    ]),
    stage("kubernetes", Phase::Kubernetes, &[AGENT, OPERATOR, PLUGIN, "--test=kubernetes"], &[
        Form::ci("a three-node Kubernetes cluster", |log| kubernetes::stage::run(log, Some(MAIN_GROUP)))
            .needs(&kubernetes::stage::NEEDS),
        Form::all_groups(kubernetes::stage::run),
    ]),
    stage("cluster", Phase::Shared, &[AGENT, "--test=cluster"], &[
        Form::short(|log| log.run(select(&mut runner::tests("cluster", TESTS_AT_ONCE)?, &MAIN_PATHS))),
        Form::ci("failures, limits and floods, node proxy, guides, OpenSSL", |log| {
            suite_with_some_ignored(log, "cluster", &IGNORED_CLUSTER_TESTS)
        }).needs(&SUITES),
        Form::all("disk and link faults, PostgreSQL, comparisons with a live Consul", |log| {
            suite(log, "cluster", Ignored::Run)
        }).needs(&POSTGRESQL),
    ]),
    stage("ui", Phase::Shared, &[AGENT], &[
        Form::ci("the web UI in a browser", ui::stage).needs(&ui::NEEDS),
    ]),
    stage("mesh", Phase::Shared, &[AGENT, "--test=mesh"], &[
        Form::ci("Envoy", |log| mesh::run(log, &skip(&mesh::LONG_TESTS))).needs(&mesh::NEEDS),
        Form::all("lost permissions, all changes of the default", |log| mesh::run(log, &[])),
    ]),
    stage("conformance", Phase::Shared, &[AGENT, "--test=conformance"], &[
        Form::short(|log| suite(log, "conformance", Ignored::Skip)),
        Form::ci("gossip with Consul and Serf, a migration", |log| {
            suite_with_some_ignored(log, "conformance", &IGNORED_CONFORMANCE_TESTS)
        }).needs(&SUITES),
        Form::all("comparisons with a live Consul, faults during a migration", |log| {
            suite(log, "conformance", Ignored::Run)
        }),
    ]),
    stage("operator", Phase::Shared, &[AGENT, OPERATOR, PLUGIN, "--test=operator"], &[
        Form::ci("the operator with an API server", |log| operator::run(log, Some(MAIN_GROUP)))
            .needs(&operator::NEEDS),
        Form::all_groups(operator::run),
    ]),
    stage("procedures", Phase::Shared, &[AGENT, "--test=procedures"], &[
        Form::ci("one outage under the witness", procedures::run).needs(&procedures::NEEDS),
        Form::all("all procedures of docs/operations", procedures::run_all)
            .needs(&procedures::ALL_NEEDS),
    ]),
    stage("clients", Phase::Shared, &[AGENT, "--test=clients"], &[
        Form::ci("third-party programs and libraries", clients::run).needs(&clients::NEEDS),
        Form::all("the newest Prometheus, the long tests", clients::run_all)
            .needs(&clients::ALL_NEEDS),
    ]),
    stage("docker", Phase::Shared, &[AGENT, "--test=docker"], &[
        Form::ci("the image in Docker and Compose", docker::run).needs(&docker::NEEDS),
        Form::all("the whole Dockerfile, Docker checks, Testcontainers", docker::run_all)
            .needs(&docker::ALL_NEEDS),
    ]),
    stage("tools", Phase::Shared, &[AGENT, "--test=resolvers"], &[
        Form::ci("DNS resolvers", standalone::run).needs(&standalone::NEEDS),
    ]),
    stage("simulation", Phase::Background, &["--tests"], &[
        Form::short(|log| simulations(log, &LONG_SIMULATIONS)),
        Form::ci("more seeds", |log| simulations(log, &[])),
    ]),
    stage("clippy", Phase::Background, &[], &[Form::ci("the lints of Clippy", clippy)]),
];

/// HashiCorp's Serf, for the tests of gossip.
pub const SERF: Server = Server { package: "serf", programs: &["serf"], version_flag: "version" };

/// Programs for the ignored tests of `conformance` and `cluster`.
const SUITES: Needs = Needs {
    tools: &[
        ("ip", "iproute2"),
        ("ss", "iproute2"),
        ("iptables", "iptables"),
        ("nft", "nftables"),
        ("conmon", "conmon"),
        ("runc", "runc"),
        ("/bin/busybox", "busybox-static"),
        // The commands in docs/ use these.
        ("curl", "curl"),
        ("dig", "bind9-dnsutils"),
        ("jq", "jq"),
        ("openssl", "openssl"),
        ("python3", "python3"),
    ],
    servers: &[SERF],
    downloads: &[("Consul 1.8.7", |_| debian::oracle().map(drop))],
};

/// Program for the ignored unit tests.
const GIT: Needs = Needs { tools: &[("git", "git")], servers: &[], downloads: &[] };

/// Programs for the test of a failover.
const POSTGRESQL: Needs = Needs {
    tools: &[("psql", "postgresql-client"), ("unshare", "util-linux")],
    servers: &[Server {
        package: "postgresql",
        programs: &["initdb", "pg_ctl"],
        version_flag: "--version",
    }],
    downloads: &[],
};

fn format(log: &Log) -> Result<()> {
    log.run(&mut cargo::command(["fmt", "--all", "--check"]))
}

fn clippy(_: &Log) -> Result<()> {
    // Cargo locks its target directory, which the other stages need in the meantime.
    let dir = tools::target_dir().join("clippy");
    // `--all-targets` omits the test programs that only run on request.
    ["--all-targets", "--test=*"].into_iter().try_for_each(|targets| {
        let mut clippy = cargo::command(["clippy", "--workspace", cargo::TEST_FEATURES, targets]);
        // One run then shows the findings in all crates that can be checked.
        clippy.arg("--keep-going").arg("--target-dir").arg(&dir);
        cargo::compile(clippy.args(["--", "-D", "warnings"])).map(drop)
    })
}

fn generated(_: &Log) -> Result<()> {
    generated::compare(api_reference::files()?, "api-reference")?;
    generated::compare(crds::files()?, "crds")
}

/// Builds the unit tests with options of Cargo, and returns the command that runs them.
fn unit_tests(options: &[&str]) -> Result<Command> {
    // Documentation tests are excluded: there are none, and looking for them would compile every
    // crate again.
    let command = || {
        let mut command = cargo::test();
        command.arg("--tests").args(options);
        command
    };
    cargo::compile(command().arg("--no-run"))?;
    runner::with_options(command(), std::thread::available_parallelism()?.get().max(TESTS_AT_ONCE))
}

/// Runs the unit tests and the simulations while openraft validates its whole state at each access.
/// That doubles the CPU time of a write, and compiles all crates above openraft a second time.
fn validated_unit_tests(log: &Log) -> Result<()> {
    let options = ["--config=profile.test.package.validit.debug-assertions=true"];
    log.run(unit_tests(&options)?.arg("--include-ignored"))
}

fn simulations(log: &Log, skipped: &[&str]) -> Result<()> {
    let selection = [vec![SIMULATIONS], skip(skipped)].concat();
    log.run(select(&mut unit_tests(&[])?, &selection))
}

/// Returns the arguments that skip the tests whose names contain one of the words.
fn skip<'a>(words: &[&'a str]) -> Vec<&'a str> {
    words.iter().flat_map(|word| ["--skip", word]).collect()
}

/// Choice for the tests that need root, other programs or the real Consul.
#[derive(Clone, Copy, PartialEq)]
enum Ignored {
    Run,
    Skip,
}

/// Runs a test program.
fn suite(log: &Log, program: &str, ignored: Ignored) -> Result<()> {
    let oracle = (ignored == Ignored::Run).then(debian::oracle).transpose()?;
    let run = |at_once, selection: &[&str]| {
        let mut command = runner::tests(program, at_once)?;
        if let Some(oracle) = &oracle {
            command.env("CONCORD_ORACLE", oracle).arg("--include-ignored");
            command.args(skip(&reference::OWN_TESTS));
        }
        log.run(command.args(selection))
    };
    if !runner::filter().is_empty() {
        return run(TESTS_AT_ONCE, &[]);
    }
    let mut skipped = skip(&EXCLUSIVE_TESTS);
    if ignored == Ignored::Run {
        runner::report_ignored(log, program, &reference::OWN_TESTS)?;
        // Each has a twin that makes the same checks, and also compares.
        skipped.extend(skip(&["::without_consul"]));
    }
    let others = run(TESTS_AT_ONCE, &skipped);
    others.and(run(1, &EXCLUSIVE_TESTS))
}

/// Runs a test program, and also its ignored tests whose names contain one of the words.
fn suite_with_some_ignored(log: &Log, program: &str, words: &[&str]) -> Result<()> {
    if !runner::filter().is_empty() {
        return suite(log, program, Ignored::Run);
    }
    let others = suite(log, program, Ignored::Skip);
    let mut command = runner::tests(program, TESTS_AT_ONCE)?;
    command.env("CONCORD_ORACLE", debian::oracle()?).arg("--ignored").args(words);
    others.and(log.run(&mut command))
}
