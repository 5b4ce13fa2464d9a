//! Steps that `kv sync` and `kv rollback` share: compare, show the diff, check, and write.
//!
//! Each write is a compare-and-set, so no change of others is ever overwritten. The keys that the
//! plan leaves as they are get a check in the same transaction if it has space for them. A
//! transaction cannot check that a folder has no new keys, so the folder is also read again.

use std::io::IsTerminal as _;

use anyhow::{Context as _, Result, bail};
use client::{Client, KvAction, QueryOptions};
use model::history::CAUSE_HEADER;
use model::{KvEntry, Timestamp};

use super::batches::{BATCH_BYTES, Refusal, Writer, is_denied, total_size};
use super::plan::{Goal, Pair, Plan, Source, some_of};
use super::{QUERY_FAILED, diff, visibility};
use crate::command::{Outcome, Report, error_text};
use crate::connect::query_options;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::output;

/// Exit code of a dry run that has found changes.
const EXIT_CHANGES: u8 = 2;
/// Size above which no server accepts a transaction, in bytes.
const TRANSACTION_BYTES_MAX: usize = state::limits::ENCODED.max as usize;

const UNCHANGED: &str = "Error! Nothing was changed";
const CHANGED_MEANWHILE: &str = "somebody else has changed the keys meanwhile; review the new diff";

pub(super) const DRY_RUN: Flag = Flag::new(
    "dry-run",
    ValueKind::Bool,
    "Show the diff and change nothing. Exits with 0 without changes, with 2 if there are changes, \
     and with 1 if they would be refused. A token that can only read is enough.",
);
pub(super) const FORCE: Flag =
    Flag::new("force", ValueKind::Bool, "Allow deleting all or most keys of the folder.");
pub(super) const PLAN: Flag = Flag::new(
    "plan",
    ValueKind::Text("id"),
    "ID that a dry run has printed. Refuses if a key has changed since that dry run. Of the \
     files, it only covers the names and sizes.",
);
pub(super) const SHOW_VALUES: Flag = Flag::new(
    "show-values",
    ValueKind::Bool,
    "Show values in the diff. They can be secrets, so this is only the default on a terminal \
     without the variable CI.",
);
pub(super) const SKIP_LOCKED: Flag = Flag::new(
    "skip-locked",
    ValueKind::Bool,
    "Leave keys that belong to a session as they are, instead of refusing.",
);
pub(super) const SPLIT: Flag = Flag::new(
    "split",
    ValueKind::Bool,
    "Use several transactions if one is too small. Readers can then see a part of the change.",
);

/// Returns the prefix of the folder that an argument names, for [`super::name::resolve`].
pub(super) fn folder(argument: &str) -> Result<String> {
    // An unset variable in a script must not mean all keys.
    if argument.is_empty() {
        bail!("Error! PREFIX is empty; for all keys, pass /");
    }
    Ok(format!("{}/", argument.trim_end_matches('/')))
}

/// Gives a folder the contents of a goal.
pub(super) async fn run(client: Client, parsed: &Parsed, goal: &Goal) -> Outcome {
    let cause = if goal.source == Source::History { "kv rollback" } else { "kv sync" };
    let client = client.with_header(CAUSE_HEADER, cause)?;
    let options = query_options(parsed);
    let job = Job { client: &client, parsed, options: &options, goal, now: super::now() };
    let current = job.read().await.context(UNCHANGED)?;
    let plan = Plan::new(goal, &current, job.now).context(UNCHANGED)?;
    job.show(&plan)?;
    job.check(&plan, &current).context(UNCHANGED)?;
    let ([created, updated, deleted], unchanged) = (plan.counts(), plan.unchanged.len());
    if plan.changes.is_empty() {
        return Ok(Report::line(format!("No changes: {unchanged} unchanged.")));
    }
    if parsed.is_set(DRY_RUN) {
        match job.write(&plan, true, &mut 0).await {
            // The pipeline of a pull request often has a token that can only read.
            Err(error) if is_denied(&error) => {
                eprintln!("Warning: this token cannot apply the diff: {}", error_text(&error));
            }
            tried => tried.context("Error! The diff cannot be applied")?,
        }
        let text = format!(
            "Dry run: {created} to create, {updated} to update, {deleted} to delete, {unchanged} \
             unchanged.\nTo refuse if these keys change before you apply it, pass -plan={}",
            plan.id()
        );
        return Ok(Report { code: EXIT_CHANGES, ..Report::line(text) });
    }
    job.apply(&plan).await?;
    Ok(Report::line(format!(
        "Success! {created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged."
    )))
}

/// Inputs of one run.
struct Job<'a> {
    client: &'a Client,
    parsed: &'a Parsed,
    options: &'a QueryOptions,
    goal: &'a Goal,
    now: Timestamp,
}

impl Job<'_> {
    /// Returns the current entries of the folder.
    async fn read(&self) -> Result<Vec<KvEntry>> {
        let Self { client, parsed, options, goal, .. } = self;
        let mut found = client.kv_scan(&goal.folder, None, options).await;
        // The agent closes an idle connection while a pager holds up the diff.
        if let Err(client::Error::Broken { .. }) = found {
            found = client.kv_scan(&goal.folder, None, options).await;
        }
        let found = found.context(QUERY_FAILED)?;
        // Without deletions, a hidden key only matters if a file has its name. Its write is denied.
        if goal.deletes()
            && let Some(reason) =
                visibility::gap(client, parsed, &goal.folder, &found, options).await?
        {
            bail!(reason);
        }
        Ok(found.rows)
    }

    /// Prints the diff, and the keys that stay although they differ.
    fn show(&self, plan: &Plan<'_>) -> Result<()> {
        let is_default = self.parsed.value(SHOW_VALUES).is_none();
        // Some CI systems record a terminal.
        let is_private = std::io::stdout().is_terminal() && std::env::var_os("CI").is_none();
        let shows_values = self.parsed.is_set(SHOW_VALUES) || (is_default && is_private);
        let text =
            String::from_iter(plan.changes.iter().map(|it| diff::describe(it, shows_values)));
        output::write_out(text.as_bytes(), false);
        if output::write_failure().is_some() {
            bail!("{UNCHANGED}, because the diff could not be printed");
        }
        if is_default && !shows_values && !text.is_empty() {
            eprintln!("Values are hidden; -show-values prints them.");
        }
        let is_from_windows = |it: &&Pair<'_>| {
            self.goal.source != Source::History && diff::is_from_windows(it.write().value)
        };
        let marked = Vec::from_iter(plan.changes.iter().filter(is_from_windows).map(|it| it.key));
        let kept = if self.goal.deletes() {
            "Not pruned, because no file can have their names"
        } else {
            "Kept without a file; see -prune"
        };
        let skipped = if self.parsed.is_set(SKIP_LOCKED) { &plan.locked[..] } else { &[] };
        for (note, keys) in [
            ("Warning: the CRLF line ends or the byte order mark become part of", &marked[..]),
            (kept, &plan.kept),
            ("Skipped, because the earlier version has expired", &plan.expired),
            ("Skipped, because of a lock", skipped),
        ] {
            if !keys.is_empty() {
                eprintln!("{note}: {}", some_of(keys));
            }
        }
        Ok(())
    }

    /// Refuses a plan that the user is unlikely to want.
    fn check(&self, plan: &Plan<'_>, current: &[KvEntry]) -> Result<()> {
        if self.goal.source == Source::History && self.goal.entries.is_empty() && current.is_empty()
        {
            bail!(
                "the folder {:?} has no keys, and had none at that time; for a single key, see \
                 `consul kv history`",
                self.goal.folder
            );
        }
        // An empty ID comes from an unset variable, and must not turn the check off.
        if self.parsed.value(PLAN).is_some_and(|id| id != plan.id()) {
            bail!(
                "the keys or the diff have changed since the dry run that printed -plan; review the new diff"
            );
        }
        if !self.parsed.is_set(SKIP_LOCKED) {
            plan.check_locks()?;
        }
        if self.parsed.is_set(FORCE) { Ok(()) } else { plan.check_deletions(self.goal.source) }
    }

    /// Returns whether the folder no longer leads to this plan.
    async fn is_outdated(&self, plan: &Plan<'_>) -> Result<bool> {
        let current = self.read().await?;
        Ok(Plan::new(self.goal, &current, self.now)?.id() != plan.id())
    }

    /// Applies a plan. The error says how much of it was written.
    async fn apply(&self, plan: &Plan<'_>) -> Result<()> {
        if self.is_outdated(plan).await.context(UNCHANGED)? {
            bail!("{UNCHANGED}: {CHANGED_MEANWHILE}");
        }
        let mut done = 0;
        let Err(mut error) = self.write(plan, false, &mut done).await else { return Ok(()) };
        let is_unknown = error.downcast_ref().is_some_and(|it| {
            !matches!(
                it,
                client::Error::Connect { .. } | client::Error::Status { status: ..500, .. }
            )
        });
        if done == 0 && error.is::<Refusal>() && self.is_outdated(plan).await.unwrap_or_default() {
            error = error.context(CHANGED_MEANWHILE);
        }
        Err(error.context(match (done, is_unknown) {
            (0, false) => UNCHANGED.to_owned(),
            (0, true) => "Error! The outcome is unknown; repeat the command".to_owned(),
            _ => format!(
                "Error! Stopped after {done} of {} changes; review the rest with -dry-run, because \
                 a repeated command also replaces what others have written meanwhile",
                plan.changes.len()
            ),
        }))
    }

    /// Writes the changes, or only has the servers check them, and counts them in `done`.
    async fn write(&self, plan: &Plan<'_>, is_trial: bool, done: &mut usize) -> Result<()> {
        let writer = Writer { client: self.client, datacenter: &self.options.datacenter, is_trial };
        let mut writes = Vec::from_iter(plan.changes.iter().map(Pair::write));
        let checks = plan.unchanged.iter().map(Pair::check);
        let checked = Vec::from_iter(writes.iter().cloned().chain(checks));
        if (checked.len() > writes.len()
            && total_size(&checked) <= BATCH_BYTES
            && writer.transact(&checked).await?)
            || (total_size(&writes) <= TRANSACTION_BYTES_MAX && writer.transact(&writes).await?)
        {
            return Ok(());
        }
        if let Some(largest) = writes.iter().max_by_key(|it| it.value.len())
            && writes.len() > 1
            && !self.parsed.is_set(SPLIT)
        {
            bail!(
                "{} changes exceed one transaction (about {} KiB; the largest value is {:?} with \
                 {} bytes); pass -split to use several, between which readers see a part of the \
                 change, or raise limits.txn_max_req_len and limits.txn_max_ops",
                writes.len(),
                total_size(&writes).div_ceil(1024),
                largest.key,
                largest.value.len()
            );
        }
        // A key that has moved must not be missing in between.
        writes.sort_by_key(|it| matches!(it.action, KvAction::Delete(_)));
        if !is_trial {
            Writer { is_trial: true, ..writer }.send(&writes, usize::MAX, |_| ()).await?;
        }
        writer.send(&writes, usize::MAX, |batch| *done += batch.len()).await
    }
}
