//! `consul snapshot`.

pub mod agent;
mod credentials;
mod health;
pub mod inspect;
mod progress;
pub mod restore;
mod s3;
pub mod save;
mod settings;
mod store;

use anyhow::{Result, anyhow};

use super::command::{Command, Run, SharedFlags};
use super::flags::Parsed;
use super::input::too_many;

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "snapshot",
    synopsis: "Saves, restores and inspects snapshots of Consul servers",
    usage: "<subcommand> [options] [args]",
    about: "Saves and restores the complete state of a datacenter, for backups and for migration from Consul.",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Group,
};

/// Returns the file argument.
fn file(parsed: &Parsed) -> Result<&str> {
    match parsed.args.as_slice() {
        [] => Err(anyhow!("Missing FILE argument")),
        [file] => Ok(file),
        more => Err(anyhow!(too_many("1", more.len()))),
    }
}
