//! `consul kv`.

mod apply;
mod batches;
pub mod copy;
pub mod delete;
mod diff;
mod directory;
pub mod export;
pub mod get;
pub mod history;
pub mod import;
pub(crate) mod name;
mod plan;
pub mod put;
pub mod rollback;
pub mod sync;
mod visibility;

use std::time::UNIX_EPOCH;

use anyhow::{Result, anyhow};
use model::{Key, Timestamp};

use super::command::{Command, Run, SharedFlags};

const QUERY_FAILED: &str = "Error querying Consul agent";

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "kv",
    synopsis: "Reads and writes the key-value store",
    usage: "<subcommand> [options] [args]",
    about: "Reads and writes the key-value store.\n\n    $ consul kv put redis/config/connections 5\n    \
            $ consul kv get redis/config/connections\n    $ consul kv get -detailed redis/config/connections\n    \
            $ consul kv delete redis/config/connections",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Group,
};

fn now() -> Timestamp {
    Timestamp(0).plus(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Returns the key for a write. As in Consul, a leading slash is an error.
fn key_to_write(argument: &str) -> Result<Key> {
    if argument.starts_with('/') {
        Err(anyhow!("Invalid key. Key must not begin with a '/': {argument}"))
    } else {
        Ok(Key::from(argument))
    }
}

/// Returns the text for the standard error after a list was read.
fn warning<T>(list: &client::KvScan<T>) -> String {
    let text = "Warning: the list was read in pages, and keys changed in between. It is not from one point in \
                time; for that, repeat the command without writes, or use `consul snapshot save`.\n";
    if list.is_mixed { text.to_owned() } else { String::new() }
}
