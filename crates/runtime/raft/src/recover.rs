//! Offline recovery of a cluster that lost its majority, by replacing the Raft configuration.
//!
//! As in Consul, all log entries are considered committed. The state is built from the snapshot and
//! the log, written as a snapshot with the new configuration, and the old log is purged. The
//! recovery must be executed with the same list on all remaining servers. Writes that were only
//! stored on lost servers are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

use config::RaftRecovery;
use model::ServerId;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, LogIdOptionExt};
use serde::Deserialize;
use state::Store;
use uuid::Uuid;

use super::blocking;
use super::cluster_id::ClusterId;
use super::log_store::LogStore;
use super::snapshot::SnapshotStore;
use super::storage::rejoin::Forgotten;
use super::storage::{RaftFiles, Storage, StorageError};
use super::types::{Command, Membership, Peer, PeerId, SnapshotMeta, StoredMembership};

/// File in `raft/` that is applied once at startup and then deleted.
pub const PEERS_FILE: &str = "peers.json";

/// File in `raft/` with the name of the last `recover_raft` setting that was applied.
const APPLIED_FILE: &str = "recovered";

/// Number of log entries that are read at once.
const READ_ENTRIES: u64 = 1024;

/// Server in the new configuration, in the format of Consul's `peers.json`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecoveryPeer {
    /// UUID of the server (its `node-id`).
    pub id: ServerId,
    /// RPC address.
    pub address: SocketAddr,
    /// True if the server is a non-voter.
    #[serde(default)]
    pub non_voter: bool,
}

/// Error during a recovery. The configuration was not changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The list of servers is invalid.
    #[error("{0}")]
    Peers(String),
    /// A file cannot be read or written.
    #[error("cannot recover: {0}")]
    Io(#[from] std::io::Error),
    /// The log is damaged.
    #[error("cannot recover: {0}")]
    Log(#[from] super::wal::WalError),
    /// The files cannot be used.
    #[error("cannot recover: {0}")]
    Storage(#[from] StorageError),
}

/// Summary of a recovery.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// Previous servers: ID, address, and whether the server is a voter.
    pub before: Vec<(String, SocketAddr, bool)>,
    /// New servers.
    pub after: Vec<RecoveryPeer>,
    /// Term and index of the last log entry. The new state includes all entries up to it.
    pub last: (u64, u64),
    /// Number of entries that are considered committed although this server does not know that they
    /// are.
    pub undecided: u64,
    /// Modify index of the state.
    pub state_index: u64,
}

/// Reads `peers.json`. The format of Raft protocol 2, which has no IDs, is rejected, because
/// servers are identified by ID.
///
/// # Errors
/// Returns an error if the file cannot be read or parsed, or if the list is not a valid
/// configuration.
pub fn read_peers(path: &Path) -> Result<Option<Vec<RecoveryPeer>>, RecoverError> {
    let text = match text_file::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(RecoverError::Peers(format!(
                "recovery failed to read {}: {error}",
                path.display()
            )));
        }
    };
    let peers = serde_json::from_str(&text).map_err(|error| {
        RecoverError::Peers(format!(
            "recovery failed to parse {}: {error}; it must be a list such as \
             [{{\"id\": \"UUID\", \"address\": \"10.0.0.1:8300\", \"non_voter\": false}}]",
            path.display()
        ))
    })?;
    Ok(Some(peers))
}

fn membership(own: Uuid, peers: &[RecoveryPeer]) -> Result<Membership, RecoverError> {
    let refuse = |text: String| Err(RecoverError::Peers(text));
    let mut nodes = BTreeMap::new();
    let mut voters = BTreeSet::new();
    for peer in peers {
        let Ok(id) = Uuid::parse_str(&peer.id) else {
            return refuse(format!("the id {:?} of the new configuration is not a UUID", peer.id));
        };
        if nodes
            .insert(
                PeerId(id),
                Peer { name: String::new(), address: peer.address, ..Peer::default() },
            )
            .is_some()
        {
            return refuse(format!("found duplicate ID in configuration: {id}"));
        }
        if peers.iter().filter(|other| other.address == peer.address).count() > 1 {
            return refuse(format!("found duplicate address in configuration: {}", peer.address));
        }
        if !peer.non_voter {
            voters.insert(PeerId(id));
        }
    }
    if voters.is_empty() {
        return refuse("need at least one voter in configuration".to_owned());
    }
    if !nodes.contains_key(&PeerId(own)) {
        return refuse(format!("this server, {own}, is not in the new configuration"));
    }
    Membership::new(vec![voters], nodes).map_err(|error| RecoverError::Peers(error.to_string()))
}

/// Recovers the server with this data directory, or only returns the summary if `is_dry` is set.
/// The caller must hold the lock of the directory.
///
/// # Errors
/// See [`RecoverError`].
pub async fn recover(
    data_dir: &Path,
    own: Uuid,
    peers: &[RecoveryPeer],
    is_dry: bool,
) -> Result<Recovery, RecoverError> {
    let membership = membership(own, peers)?;
    let dir = data_dir.join("raft");
    let files = RaftFiles::new(data_dir);
    files.refuse_consul()?;
    if Forgotten::read(&files)?.is_some() {
        let text = "the Raft data of this server was damaged, and it has not fetched the state again: recover another \
                    server, or run `consul operator raft repair` if none is intact";
        return Err(RecoverError::Peers(text.to_owned()));
    }
    if !dir.join("wal").is_dir() {
        let text =
            format!("there is no Raft log in {}: this server belongs to no cluster", dir.display());
        return Err(RecoverError::Peers(text));
    }
    let Storage { mut log, snapshots } = files.open_intact()?;
    let recovered = recover_log(&mut log, snapshots, membership, is_dry).await;
    log.close().await;
    let Built { before, last, undecided, state_index } = recovered?;
    Ok(Recovery { before, after: peers.to_vec(), last, undecided, state_index })
}

struct Built {
    before: Vec<(String, SocketAddr, bool)>,
    last: (u64, u64),
    undecided: u64,
    state_index: u64,
}

async fn recover_log(
    log: &mut LogStore,
    snapshots: SnapshotStore,
    membership: Membership,
    is_dry: bool,
) -> Result<Built, RecoverError> {
    let mut store = Store::new();
    let mut before = StoredMembership::default();
    let mut last = None;
    if let Some((meta, data)) = snapshots.current() {
        let (_, state) = data.open()?;
        store.restore(state).map_err(std::io::Error::other)?;
        (last, before) = (meta.last_log_id, meta.last_membership);
    }
    let committed = log.read_committed().await?.index().max(last.index());
    let end = log.get_log_state().await?.last_log_id.index();
    let mut next = last.index().map_or(0, |index| index + 1);
    while end.is_some_and(|end| next <= end) {
        for entry in log.try_get_log_entries(next..next + READ_ENTRIES).await? {
            let index = entry.log_id.index;
            match entry.payload {
                EntryPayload::Normal(Command(bytes)) => replay(&mut store, index, &bytes)?,
                EntryPayload::Blank => store.advance(index),
                EntryPayload::Membership(changed) => {
                    store.advance(index);
                    before = StoredMembership::new(Some(entry.log_id), changed);
                }
            }
            last = Some(entry.log_id);
        }
        next += READ_ENTRIES;
    }
    let Some(last) = last else {
        return Err(RecoverError::Peers(
            "refused to recover cluster with no initial state".to_owned(),
        ));
    };
    let membership = with_cluster_id(&membership, before.membership())?;
    let voters: BTreeSet<PeerId> = before.voter_ids().collect();
    let before = before
        .nodes()
        .map(|(id, peer)| (id.to_string(), peer.address, voters.contains(id)))
        .collect();
    let built = Built {
        before,
        last: (last.leader_id.term, last.index),
        undecided: last.index - committed.unwrap_or(0).min(last.index),
        state_index: store.index(),
    };
    if !is_dry {
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), membership),
        };
        let state = store.snapshot();
        blocking::run_blocking(move || snapshots.build(&meta, &state)).await??;
        log.purge(last).await?;
    }
    Ok(built)
}

/// Returns a recovered configuration with the ID of its cluster. If it omits voters, the cluster is
/// a new one: they may return with committed entries that the recovered log lacks.
fn with_cluster_id(
    recovered: &Membership,
    before: &Membership,
) -> Result<Membership, RecoverError> {
    let earlier = ClusterId::of(before).unwrap_or_default();
    let is_complete = before.voter_ids().all(|voter| recovered.get_node(&voter).is_some());
    let cluster = if is_complete {
        earlier
    } else {
        earlier.continued_by(recovered.nodes().map(|(id, _)| *id))
    };
    let nodes: BTreeMap<_, _> =
        recovered.nodes().map(|(id, peer)| (*id, Peer { cluster, ..peer.clone() })).collect();
    Membership::new(recovered.get_joint_config().clone(), nodes)
        .map_err(|error| RecoverError::Peers(error.to_string()))
}

/// Applies a command of the log, unless a newer version has written it.
pub(crate) fn replay(store: &mut Store, index: u64, command: &[u8]) -> std::io::Result<()> {
    state::Level::SUPPORTED.admit(state::Level::of(command)).map_err(std::io::Error::other)?;
    store.apply(index, command);
    Ok(())
}

/// Applies `peers.json` when the server starts, and deletes it.
///
/// # Errors
/// See [`RecoverError`]. The file is not deleted in this case.
pub async fn apply_peers_file(data_dir: &Path, own: Uuid) -> Result<(), RecoverError> {
    let path = data_dir.join("raft").join(PEERS_FILE);
    let Some(peers) = read_peers(&path)? else { return Ok(()) };
    tracing::info!(target: "agent::server", "found peers.json file, recovering Raft configuration...");
    let recovery = recover(data_dir, own, &peers, false).await?;
    std::fs::remove_file(&path)?;
    // If the file returned after a power failure, it would replace a later configuration.
    super::private::sync_parent(&path)?;
    let (term, index) = recovery.last;
    tracing::warn!(target: "agent::server", term, index, servers = peers.len(), "deleted peers.json file after successful recovery");
    Ok(())
}

/// Applies `recover_raft` when the server starts, once per name. A server that is not in the list,
/// for example because it lost its data, changes nothing and joins the others.
///
/// # Errors
/// See [`RecoverError`].
pub async fn apply_setting(
    data_dir: &Path,
    own: Uuid,
    recovery: &RaftRecovery,
) -> Result<(), RecoverError> {
    let marker = data_dir.join("raft").join(APPLIED_FILE);
    let own_text = own.to_string();
    let is_applied = match std::fs::read(&marker) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => false,
        // A second recovery would replace the members of a running cluster.
        name => name? == recovery.id.as_bytes(),
    };
    if is_applied || !recovery.peers.iter().any(|(id, _)| *id == own_text) {
        return Ok(());
    }
    let peer = |(id, address): &(String, SocketAddr)| RecoveryPeer {
        id: ServerId::new(id),
        address: *address,
        non_voter: false,
    };
    let peers: Vec<RecoveryPeer> = recovery.peers.iter().map(peer).collect();
    let (term, index) = recover(data_dir, own, &peers, false).await?.last;
    super::private::replace(&marker, recovery.id.as_bytes())?;
    let name = &recovery.id;
    tracing::warn!(target: "agent::server", name, term, index, servers = peers.len(), "recovered the Raft configuration");
    Ok(())
}
