//! `consul snapshot restore`.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use client::{Client, QueryOptions, os_error_text};
use model::printable;
use model::restore::{
    AgentTokens, ReportedObject, RestoreOptions, RestoreReport, RestoreSelection,
};

use super::inspect::read;
use super::progress::Progress;
use super::save::save;
use super::settings::{
    BACKUP, DRY_RUN, FORCE, KEEP_AGENT_TOKENS, NO_BACKUP, REFUSE_ACLS, RESTORE_FLAGS, REVIVE,
    REVIVE_ONLY, source,
};
use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags, error_text};
use crate::connect::with_agent;
use crate::flags::Parsed;
use crate::output::table;

/// Bytes read and sent at once.
const PIECE_BYTES: usize = 256 * 1024;

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "snapshot restore",
    synopsis: "Restores the cluster state from a snapshot",
    usage: "[options] FILE",
    about: "Replaces the complete state of the datacenter with a snapshot from Concord or Consul. \
            It first saves the current state to a file, with which you can undo the restore. \
            Access that was revoked after the snapshot stays revoked, and your own token keeps working. \
            If the snapshot is invalid, the state is left unchanged. With -aws-s3-bucket, FILE is the \
            name of a snapshot in the bucket. To try a snapshot without touching a cluster, run \
            `consul snapshot inspect -drill`.",
    flags: RESTORE_FLAGS,
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let name = super::file(parsed)?;
    let agent_tokens = match (parsed.is_set(KEEP_AGENT_TOKENS), parsed.is_set(FORCE)) {
        (false, false) => AgentTokens::Require,
        (true, false) => AgentTokens::Keep,
        (false, true) => AgentTokens::Drop,
        (true, true) => bail!("Pass either -keep-agent-tokens or -force"),
    };
    let options = RestoreOptions { revives: parsed.is_set(REVIVE), agent_tokens };
    let revived = parsed.values(REVIVE_ONLY).map(str::to_owned).collect();
    let selection = RestoreSelection { revived, is_dry_run: parsed.is_set(DRY_RUN) };
    let source = source(parsed, |name| std::env::var(name).ok())?;
    with_agent(parsed, async |client| {
        let path = Path::new(name);
        let mut file = match &source {
            Some((bucket, dir)) => bucket.get(name, dir).await?,
            None => super::open_file(path)?,
        };
        if parsed.is_set(REFUSE_ACLS) && has_tokens(&mut file)? {
            bail!(
                "Nothing was restored, because the snapshot comes from a cluster with ACLs: restore it into a new cluster that has them enabled"
            );
        }
        let datacenter = parsed.value(DATACENTER).unwrap_or_default();
        let archive = futures::stream::iter(pieces(file));
        let mut backup = None;
        if !parsed.is_set(NO_BACKUP) && !selection.is_dry_run {
            let file = backup.insert(backup_path(parsed, source.is_none().then_some(path))?);
            back_up(&client, datacenter, file).await?;
        }
        let restored = client.snapshot_restore(datacenter, options, &selection, archive).await;
        if let Some(file) = backup.filter(|_| restored.as_ref().is_err_and(is_refusal)) {
            remove_backup(&file);
        }
        restored.map(|report| Report::line(describe(&report))).context("Error restoring snapshot")
    })
}

/// Returns whether a snapshot has ACL tokens, and goes back to its start.
fn has_tokens(file: &mut File) -> Result<bool> {
    let state = read(&*file)?.state;
    file.rewind().context("-refuse-acls needs a file, not a pipe")?;
    Ok(state.view().acl_tokens().next().is_some())
}

/// Returns whether the restore has certainly not happened. Status 500 alone does not tell: the leader
/// may have failed after the last step.
fn is_refusal(error: &client::Error) -> bool {
    match error {
        client::Error::Connect { .. } | client::Error::NeedsConcord { .. } => true,
        client::Error::Status { status, body, .. } => {
            matches!(*status, 400 | 403 | 413 | 429)
                || [
                    "nothing was changed",
                    "failed to decompress snapshot",
                    "failed to read snapshot file",
                ]
                .iter()
                .any(|it| body.contains(it))
        }
        _ => false,
    }
}

/// Removes the copy of a state that was not replaced, because it contains all tokens.
fn remove_backup(path: &Path) {
    match std::fs::remove_file(path) {
        Ok(()) => eprintln!("Removed {}, because nothing was restored.", path.display()),
        Err(error) => eprintln!(
            "Cannot remove {}, which contains all tokens: {}",
            path.display(),
            os_error_text(&error)
        ),
    }
}

fn describe(report: &RestoreReport) -> String {
    let list = |objects: &[ReportedObject]| {
        let row = |it: &ReportedObject| {
            vec![
                it.kind.to_string(),
                printable::line(&it.id).into(),
                printable::line(&it.name).into(),
            ]
        };
        table(&["Kind", "ID", "Name"], &Vec::from_iter(objects.iter().map(row)))
    };
    let mut parts = vec![if report.dry_run {
        "Dry run: nothing was changed. The restore would have this result.".to_owned()
    } else {
        "Restored snapshot".to_owned()
    }];
    if !report.revived_objects.is_empty() {
        let list = list(&report.revived_objects);
        parts.push(format!("These objects are as in the snapshot again:\n{list}"));
    }
    if report.revoked_count > 0 {
        let (result, hint) = if report.revived {
            ("is valid again", "")
        } else {
            (
                "stays revoked or restricted",
                "\n-revive-only=KIND/ID brings back one of these objects, and -revive all of them.",
            )
        };
        let (count, list) =
            (report.revoked_count, list(&Vec::from_iter(report.all_revoked().cloned())));
        parts.push(format!(
            "Access that was revoked after the snapshot ({count}) {result}:\n{list}\n\n\
             Other changes after the snapshot are undone.{hint}"
        ));
    }
    if !report.kept.is_empty() {
        parts.push(format!(
            "Kept these tokens, with their roles and policies:\n{}",
            list(&report.kept)
        ));
    }
    if !report.unreported.is_empty() && !report.kept.is_empty() {
        parts.push(format!(
            "The list has each newer token that an agent could use, because these have not reported \
             their tokens: {}",
            printable::line(&report.unreported.join(", "))
        ));
    }
    if report.standby {
        parts.push(
            "The snapshot comes from other servers, so this cluster is in standby: it dials no peers, changes \
             nothing in Vault,\nand runs no checks while those servers respond. The standby ends when an agent \
             of the snapshot joins,\nor with `consul operator takeover`."
                .to_owned(),
        );
    }
    parts.join("\n\n")
}

/// Returns the new file for the current state. `snapshot` is the file to restore, if it is local.
fn backup_path(parsed: &Parsed, snapshot: Option<&Path>) -> Result<PathBuf> {
    // The directory of `/dev/stdin`, which is a link, is no place for a backup.
    let is_file = |path: &&Path| path.symlink_metadata().is_ok_and(|it| it.is_file());
    let name = format!("consul-before-restore-{}.snap", UNIX_EPOCH.elapsed()?.as_millis());
    let path = match (parsed.text(BACKUP).map(Path::new), snapshot.filter(is_file)) {
        (Some(dir), _) if dir.is_dir() => dir.join(name),
        (Some(file), _) => file.to_owned(),
        (None, Some(snapshot)) => snapshot.with_file_name(name),
        (None, None) => name.into(),
    };
    if path.symlink_metadata().is_ok() {
        bail!("Nothing was restored: {} exists; pass a new file with -backup", path.display());
    }
    Ok(path)
}

async fn back_up(client: &Client, datacenter: &str, path: &Path) -> Result<()> {
    let options = QueryOptions { datacenter: datacenter.to_owned(), ..QueryOptions::default() };
    if let Err(error) = save(client, &options, path).await {
        bail!(
            "Nothing was restored, because the current state could not be saved first: {}\n\
             -backup=PATH saves it elsewhere, and -no-backup restores without a copy.",
            error_text(&error)
        );
    }
    eprintln!("Saved the current state to {}; restore it to undo this restore.", path.display());
    Ok(())
}

/// Streams a file in chunks.
fn pieces(mut file: File) -> impl Iterator<Item = io::Result<Bytes>> + Send {
    let mut progress = Progress::new("sent", file.metadata().ok().map(|it| it.len()));
    std::iter::from_fn(move || {
        let mut bytes = vec![0; PIECE_BYTES];
        let read: io::Result<usize> = file.read(&mut bytes);
        match read {
            Ok(0) => None,
            Ok(count) => {
                progress.add(count);
                bytes.truncate(count);
                Some(Ok(Bytes::from(bytes)))
            }
            Err(error) => Some(Err(error)),
        }
    })
}
