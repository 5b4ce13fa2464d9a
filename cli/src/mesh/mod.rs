//! The commands of the mesh: `consul config`, `consul connect` and `consul intention`.

pub mod ca;
mod catalog_proxy;
pub mod config;
pub mod envoy;
mod envoy_version;
pub mod expose;
mod gateway;
mod grpc_address;
pub mod intention;
mod metrics_ports;
#[cfg(target_os = "linux")]
pub mod node_proxy;
pub mod proxy;
pub mod redirect_traffic;
mod token_file;
pub mod troubleshoot;

use super::command::{Command, DATACENTER, Run, SharedFlags};
use super::flags::Parsed;

/// Returns a command that only lists its subcommands.
const fn group(name: &'static str, synopsis: &'static str, about: &'static str) -> Command {
    Command {
        name,
        synopsis,
        usage: "<subcommand> [options] [args]",
        about,
        flags: &[],
        shared: SharedFlags::None,
        run: Run::Group,
    }
}

/// Returns the datacenter that a write is for, as a parameter.
pub(crate) fn datacenter(parsed: &Parsed) -> Vec<(&'static str, &str)> {
    parsed.text(DATACENTER).map(|datacenter| ("dc", datacenter)).into_iter().collect()
}
