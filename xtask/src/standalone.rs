//! The stage `tools`: tests unmodified third-party programs with an agent, with one test program
//! per group.

use anyhow::{Context as _, Result};

use crate::stage::Log;
use crate::{kubernetes, tools};

/// Debian packages that the tests need, by program.
const PROGRAMS: &[(&str, &str)] = &[
    ("/usr/sbin/unbound", "unbound"),
    ("/usr/sbin/named", "bind9"),
    ("/usr/sbin/dnsmasq", "dnsmasq-base"),
];

/// Test programs of the `tests` crate.
const TESTS: &[&str] = &["resolvers"];

/// Runs the stage.
///
/// # Errors
/// Fails when a program is not available or a test fails.
pub fn run(log: &Log) -> Result<()> {
    tools::install_packages(PROGRAMS)?;
    let coredns = kubernetes::component("coredns").context("building CoreDNS with Go")?;
    log.run(&mut tools::build_agent())?;
    let mut command = tools::test_programs(TESTS);
    command.env("CONCORD_COREDNS", coredns);
    log.run(command.args(["--", "--nocapture", "--test-threads", "2"]))
}
