//! The stage `tools`: tests unmodified DNS resolvers in front of an agent.

use anyhow::Result;

use crate::debian::Server;
use crate::fetch::Needs;
use crate::stage::Log;
use crate::{kubernetes, runner};

/// Unbound, which the benchmarks also use.
pub const UNBOUND: Server =
    Server { package: "unbound", programs: &["unbound"], version_flag: "-V" };

/// Programs of the stage.
pub const NEEDS: Needs = Needs {
    tools: &[],
    servers: &[
        UNBOUND,
        Server { package: "bind9", programs: &["named"], version_flag: "-v" },
        Server { package: "dnsmasq-base", programs: &["dnsmasq"], version_flag: "--version" },
    ],
    downloads: &[("CoreDNS", |_| kubernetes::component("coredns").map(drop))],
};

/// Runs the stage.
///
/// # Errors
/// Fails when a program is not available or a test fails.
pub fn run(log: &Log) -> Result<()> {
    let coredns = kubernetes::component("coredns")?;
    log.run(runner::tests("resolvers", 2)?.env("CONCORD_COREDNS", coredns))
}
