//! `consul kv rollback`: gives a folder of keys the contents that it had at an earlier time.

use anyhow::{Context as _, bail};
use model::history::parse_time;

use super::apply::{self, DRY_RUN, FORCE, PLAN, SHOW_VALUES, SKIP_LOCKED, SPLIT};
use super::name::{self, LITERAL, Scope};
use super::plan::{Goal, Source};
use crate::command::{Command, Outcome, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;

const TO: Flag = Flag::new(
    "to",
    ValueKind::Text("time"),
    "Time to return to: an age such as 10m or 2d, or a time such as 2027-01-31T12:00:00Z. Required.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "kv rollback",
    synopsis: "Returns a folder of keys to an earlier time",
    usage: "[options] -to=TIME PREFIX",
    about: "Shows how the keys in the folder PREFIX differ from those at TIME, and applies that \
            diff in one transaction. Keys that were created later are deleted. The servers must \
            have kept the earlier values: set limits.kv_history_versions on all of them, and run \
            `consul reload` on each. If the history is incomplete for that time, or somebody else changes \
            one of the keys meanwhile, nothing is written. `consul history key PREFIX/` lists the \
            times of changes.\n\n    \
            $ consul kv rollback -to=10m -dry-run shop\n    \
            $ consul kv rollback -to=2027-01-31T12:00:00Z shop",
    flags: &[DRY_RUN, FORCE, LITERAL, PLAN, SHOW_VALUES, SKIP_LOCKED, SPLIT, TO],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let folder = match parsed.args.as_slice() {
        [prefix] => apply::folder(prefix)?,
        [] => bail!("Error! Missing PREFIX argument"),
        more => bail!("Error! {}", too_many("1", more.len())),
    };
    let text = parsed.text(TO).context("Error! Missing -to: pass an age such as 10m, or a time")?;
    let now = super::now();
    let time = parse_time("-to", text, now).map_err(anyhow::Error::msg).context("Error")?;
    if time > now {
        bail!("Error! -to is in the future: it is now {}", now.whole_milliseconds().to_rfc3339());
    }
    with_agent(parsed, async |client| {
        let folder = name::resolve(&client, parsed, &folder, Scope::Prefix).await?;
        let found = client.kv_scan_at_time(&folder, time, &query_options(parsed)).await;
        let entries =
            found.context("Error! Nothing was changed: cannot read the earlier values")?;
        eprintln!("Comparing with the keys at {}.", time.whole_milliseconds().to_rfc3339());
        let goal = Goal { folder, source: Source::History, entries };
        Box::pin(apply::run(client, parsed, &goal)).await
    })
}
