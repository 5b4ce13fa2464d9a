//! Runs the procedures of `docs/operations` under the [witness](tests::witness), on simulated
//! machines that follow the production guide. Commands come from the pages; the tests only spell
//! out the steps that a page describes in words.
//!
//! `cargo xtask test --all procedures` provides the programs: Consul in `CONCORD_ORACLE`, the
//! released agent in the directory `CONCORD_EARLIER`, and consul-template in `CONCORD_CLIENTS`.

mod access;
mod checks;
mod encryption;
mod migrations;
mod outages;
mod recovery;
mod runbook;
mod servers;
mod site;
mod snapshots;
mod upgrades;

use std::path::PathBuf;

/// Returns the path of a program in the directory that a variable names.
fn program_in(variable: &str, name: &str) -> PathBuf {
    let dir = std::env::var_os(variable).map(PathBuf::from);
    dir.unwrap_or_else(|| panic!("{variable} is not set: run `cargo xtask test --all procedures`"))
        .join(name)
}
