//! `consul kv copy` and `consul kv move`: a key or a folder, as one change.

use anyhow::{Context as _, anyhow, bail};
use model::KvCopy;

use super::name::{self, LITERAL, Scope};
use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;

const OVERWRITE: Flag =
    Flag::new("overwrite", ValueKind::Bool, "Replace keys in DST that have other values.");

/// The row of `consul kv copy`.
pub const COMMAND: Command = Command {
    name: "kv copy",
    synopsis: "Copies a key or a folder of keys",
    usage: "[options] SRC DST",
    about: "Copies the key SRC and all keys in the folder SRC/ to DST, in one atomic operation. If \
            that would replace another value, it fails and changes nothing. Locks are not \
            copied.\n\n    \
            $ consul kv copy web web-backup",
    flags: &[LITERAL, OVERWRITE],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(|parsed| run(parsed, false)),
};

/// The row of `consul kv move`.
pub const MOVE: Command = Command {
    name: "kv move",
    synopsis: "Moves a key or a folder of keys",
    about: "Moves the key SRC and all keys in the folder SRC/ to DST, in one atomic operation. If \
            that would replace another value, it fails and changes nothing. Locks on the original \
            keys are released.\n\n    \
            $ consul kv move web web-old",
    run: Run::Once(|parsed| run(parsed, true)),
    ..COMMAND
};

fn run(parsed: &Parsed, is_move: bool) -> Outcome {
    let (from, to) = match parsed.args.as_slice() {
        // An unset variable in a script must not mean all keys.
        [from, _] if from.is_empty() => bail!("Error! SRC is empty; for all keys, pass /"),
        [from, to] => (from, to),
        [] | [_] => bail!("Error! Missing SRC and DST arguments"),
        more => bail!("Error! {}", too_many("2", more.len())),
    };
    let (verb, done) = if is_move { ("move", "Moved") } else { ("copy", "Copied") };
    let to = super::key_to_write(to).with_context(|| format!("Error! Did not {verb} keys"))?;
    let datacenter = parsed.value(DATACENTER).unwrap_or_default();
    let overwrites = parsed.is_set(OVERWRITE);
    with_agent(parsed, async |client| {
        let from = name::resolve(&client, parsed, from, Scope::Tree).await?;
        let copy = KvCopy { from, to, is_move, overwrites, ..KvCopy::default() };
        let KvCopy { from, to, .. } = &copy;
        let result = client.kv_copy(&copy, datacenter).await;
        if result.with_context(|| format!("Error! Did not {verb} keys"))? {
            Ok(Report::line(format!("Success! {done} keys with prefix: {from} to: {to}")))
        } else {
            Err(anyhow!("Error! No key or folder exists at: {from}"))
        }
    })
}
