//! `consul kv sync`: makes a folder of keys equal to a directory.

use std::path::Path;

use anyhow::{Context as _, bail};
use model::{Blob, Key, KvEntry};

use super::apply::{self, DRY_RUN, FORCE, PLAN, SHOW_VALUES, SKIP_LOCKED, SPLIT};
use super::directory;
use super::name::{self, LITERAL, Scope};
use super::plan::{Goal, Source, some_of};
use crate::command::{Command, Outcome, Run, SharedFlags};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;

const PRUNE: Flag =
    Flag::new("prune", ValueKind::Bool, "Delete the keys in the folder that have no file.");

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "kv sync",
    synopsis: "Writes the files of a directory to a folder of keys",
    usage: "[options] DIR PREFIX",
    about: "Shows how the keys in the folder PREFIX differ from the files in DIR, and applies that \
            diff in one transaction. The file DIR/db/host becomes the key PREFIX/db/host, byte for \
            byte. Hidden files, such as .git, and the backups of editors are ignored. If somebody \
            else changes one of the keys meanwhile, nothing is written.\n\n    \
            $ consul kv sync -prune -dry-run config shop\n    \
            $ consul kv sync -prune config shop",
    flags: &[DRY_RUN, FORCE, LITERAL, PLAN, PRUNE, SHOW_VALUES, SKIP_LOCKED, SPLIT],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let (dir, folder) = match parsed.args.as_slice() {
        [dir, prefix] => (dir, apply::folder(prefix)?),
        [] | [_] => bail!("Error! Missing DIR and PREFIX arguments"),
        more => bail!("Error! {}", too_many("2", more.len())),
    };
    let found = directory::read(Path::new(dir)).context("Error! Nothing was changed")?;
    if !found.ignored.is_empty() {
        eprintln!("Ignored hidden and backup files: {}", some_of(&found.ignored));
    }
    if found.files.is_empty() && !parsed.is_set(FORCE) {
        bail!("Error! Nothing was changed: {dir} has no files; check the path, or pass -force");
    }
    with_agent(parsed, async |client| {
        let folder = name::resolve(&client, parsed, &folder, Scope::Prefix).await?;
        let entry = |(path, value): (String, Vec<u8>)| KvEntry {
            key: Key::new([folder.as_bytes(), path.as_bytes()].concat()),
            value: Blob::new(value),
            ..KvEntry::default()
        };
        let entries = found.files.into_iter().map(entry).collect();
        let goal = Goal { folder, source: Source::Files { prunes: parsed.is_set(PRUNE) }, entries };
        Box::pin(apply::run(client, parsed, &goal)).await
    })
}
