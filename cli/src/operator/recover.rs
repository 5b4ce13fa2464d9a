//! `consul operator raft recover`: another Raft configuration by force, for a server that does not
//! run.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use raft::lock::DataDirLock;
use raft::recover::{Recovery, RecoveryPeer, recover};
use uuid::Uuid;

use crate::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::user::{effective_user, restart_as};

const DATA_DIR: Flag =
    Flag::new("data-dir", ValueKind::Text("path"), "Data directory of the server.");
const PEER: Flag = Flag::new(
    "peer",
    ValueKind::Text("id@ip:port"),
    "Server in the new configuration, as ID@IP:PORT. Append /nonvoter for a non-voting server. May \
     be repeated.",
);
const DRY_RUN: Flag =
    Flag::new("dry-run", ValueKind::Bool, "Show the changes without applying them (default).");
const YES: Flag = Flag::new("yes", ValueKind::Bool, "Apply the changes.");

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "operator raft recover",
    synopsis: "Recovers a cluster that has permanently lost quorum",
    usage: "[options]",
    about: "Changes the Raft configuration of a stopped server. Use it only if the cluster has \
            permanently lost the majority of its servers. Writes that reached only the failed \
            servers are lost. Stop all remaining servers, run this command on each of them with \
            the same -peer list, then start them. Without -yes, the command shows the changes but \
            does not apply them.",
    flags: &[DATA_DIR, PEER, DRY_RUN, YES],
    shared: SharedFlags::None,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let failed = "Error recovering";
    let Some(data_dir) = parsed.text(DATA_DIR).map(Path::new) else {
        return Err(usage_error("Error recovering: -data-dir is required"));
    };
    let is_dry = parsed.is_set(DRY_RUN) || !parsed.is_set(YES);
    let peers: Vec<RecoveryPeer> = parsed.values(PEER).map(peer).collect::<Result<_, _>>()?;
    if peers.is_empty() {
        return Err(usage_error(
            "Error recovering: name each server of the new configuration with -peer=id@ip:port",
        ));
    }
    let own = node_id(data_dir).context(failed)?;
    let _lock = lock_as_owner(data_dir).context(failed)?;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context(failed)?;
    let recovery = runtime.block_on(recover(data_dir, own, &peers, is_dry)).context(failed)?;
    Ok(Report::lines(lines(own, &recovery, is_dry)))
}

/// Locks a data directory. As root, it first starts the command again as the owner of the Raft
/// files, because the agent could not read the private files of root.
pub(super) fn lock_as_owner(data_dir: &Path) -> Result<DataDirLock> {
    if effective_user() == Some(0)
        && let Ok(files) = std::fs::metadata(data_dir.join("raft"))
        && files.uid() != 0
    {
        eprintln!(
            "==> Running as user {}, who owns the data and needs access to all of it",
            files.uid()
        );
        let error = restart_as(files.uid(), files.gid(), std::env::args_os().skip(1));
        bail!(
            "cannot become user {}, who owns the data: {error}; run the command as that user",
            files.uid()
        );
    }
    Ok(DataDirLock::take(data_dir)?)
}

/// Returns the node ID in a data directory.
pub(super) fn node_id(data_dir: &Path) -> Result<Uuid> {
    let file = data_dir.join("node-id");
    let text = text_file::read(&file).with_context(|| format!("{}", file.display()))?;
    Uuid::parse_str(text.trim()).with_context(|| format!("{}", file.display()))
}

fn peer(text: &str) -> Result<RecoveryPeer> {
    let (rest, non_voter) =
        text.strip_suffix("/nonvoter").map_or((text, false), |rest| (rest, true));
    let parts = rest
        .split_once('@')
        .and_then(|(id, address)| Some((id, address.parse::<SocketAddr>().ok()?)));
    let (id, address) = parts.with_context(|| {
        format!("Error recovering: -peer {text:?} is not of the form id@ip:port")
    })?;
    Ok(RecoveryPeer { id: id.into(), address, non_voter })
}

fn lines(own: Uuid, recovery: &Recovery, is_dry: bool) -> Vec<String> {
    let vote = |votes: bool| if votes { "votes" } else { "does not vote" };
    let (term, index) = recovery.last;
    let mut lines = vec![
        format!("This server:    {own}"),
        format!(
            "Last log entry: term {term}, index {index}; {} of them not known to be committed",
            recovery.undecided
        ),
        format!("State:          index {}", recovery.state_index),
        "Configuration now:".to_owned(),
    ];
    lines.extend(
        recovery
            .before
            .iter()
            .map(|(id, address, votes)| format!("  {id}  {address}  {}", vote(*votes))),
    );
    lines.push("Configuration after:".to_owned());
    lines.extend(
        recovery
            .after
            .iter()
            .map(|it| format!("  {}  {}  {}", it.id, it.address, vote(!it.non_voter))),
    );
    lines.push(if is_dry { "Nothing was changed. Run it again with -yes to do this, with the same -peer list on every remaining server."
    .to_owned() } else { "Done. When it is done on every remaining server, start them.".to_owned() });
    lines
}
