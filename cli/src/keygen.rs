//! `consul keygen`.

use base64::Engine as _;

use super::command::{Command, Outcome, Report, Run, SharedFlags};
use super::flags::Parsed;

/// Bytes of a gossip key: AES-256.
const KEY_SIZE: usize = 32;

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "keygen",
    synopsis: "Generates a new encryption key",
    usage: "",
    about: "Prints a new random gossip encryption key.",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Once(run),
};

fn run(_parsed: &Parsed) -> Outcome {
    let key: [u8; KEY_SIZE] = rand::random();
    Ok(Report::line(base64::engine::general_purpose::STANDARD.encode(key)))
}
