//! The stage `procedures`: the procedures of `docs/operations` under the witness.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::debian::{self, Server};
use crate::fetch::Needs;
use crate::stage::Log;
use crate::{cargo, clients, reference, runner, shell, tools};

/// Commit of the last release, from which a cluster is upgraded.
const RELEASE: &str = "9360018a";
/// Environment variable with the directory of that release's `consul`.
const EARLIER: &str = "CONCORD_EARLIER";
/// The procedure of `--ci`.
const SHORT: &str = "outages::all_servers_lose_power";
/// Procedures that need Consul 1.16.
const WITH_REFERENCE: &str = "migrations::the_servers_move_first";
/// Number of concurrent sites. Each has at least six agents.
const SITES_AT_ONCE: usize = 3;

/// Programs of [`run`].
pub const NEEDS: Needs = Needs {
    tools: &[("ip", "iproute2"), ("curl", "curl"), ("jq", "jq"), ("python3", "python3")],
    servers: &[],
    downloads: &[("Consul 1.8.7", |_| debian::oracle().map(drop))],
};

/// Programs that [`run_all`] needs in addition.
pub const ALL_NEEDS: Needs = Needs {
    tools: &[
        ("dig", "bind9-dnsutils"),
        ("openssl", "openssl"),
        ("faketime", "faketime"),
        ("git", "git"),
    ],
    servers: &[
        Server { package: "haproxy", programs: &["haproxy"], version_flag: "-v" },
        Server { package: "nginx", programs: &["nginx"], version_flag: "-v" },
    ],
    downloads: &[
        ("consul-template", |_| clients::program("consul-template").map(drop)),
        ("the last release of the agent", |_| release().map(drop)),
    ],
};

/// Runs one procedure, so that the witness keeps working.
pub fn run(log: &Log) -> Result<()> {
    log.run(runner::select(&mut tests()?, &[SHORT]))
}

/// Runs all procedures, with the Consul that the user has chosen, if any.
pub fn run_all(log: &Log) -> Result<()> {
    let template = clients::program("consul-template")?;
    let mut tests = tests()?;
    tests
        .env("CONCORD_CLIENTS", template.parent().context("a directory")?)
        .env(EARLIER, release()?);
    if let Some(consul) = reference::chosen()? {
        return log.run(tests.env(reference::VARIABLE, consul));
    }
    log.run(tests.args(["--skip", WITH_REFERENCE]))?;
    runner::report_ignored(log, "procedures", &[WITH_REFERENCE])
}

fn tests() -> Result<Command> {
    let mut tests = runner::tests("procedures", SITES_AT_ONCE)?;
    tests.env(reference::VARIABLE, debian::oracle()?).arg("--include-ignored");
    Ok(tests)
}

/// Returns the directory with the released agent. Builds it from the repository's history, unless
/// it is cached or the user has named one.
fn release() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os(EARLIER) {
        return std::fs::canonicalize(dir).context(EARLIER);
    }
    let dir = tools::cache()?.join("bin").join(format!("concord-{RELEASE}"));
    if !dir.join("consul").exists() {
        let source = dir.join("source");
        std::fs::create_dir_all(&source)?;
        let archive = source.join("source.tar");
        let mut git = shell::command("git", ["archive", RELEASE, "--output"]);
        shell::run(git.arg(&archive).current_dir(tools::root()))
            .context("the clone needs the history of the last release")?;
        shell::run(shell::command("tar", ["-xf", "source.tar"]).current_dir(&source))?;
        let mut build = cargo::command(["build", "--locked", cargo::AGENT, "--target-dir=target"]);
        cargo::compile(build.current_dir(&source).env("CARGO_INCREMENTAL", "0"))?;
        std::fs::rename(source.join("target/debug/consul"), dir.join("consul"))?;
        std::fs::remove_dir_all(source)?;
    }
    Ok(dir)
}
