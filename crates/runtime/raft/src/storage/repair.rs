//! Offline repair: builds a state from all readable parts of damaged Raft files.
//!
//! The result differs from the state of every other server, so the repaired server is the only
//! member of its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use openraft::storage::RaftLogStorage as _;
use openraft::{EntryPayload, LogIdOptionExt as _};
use state::Store;
use uuid::Uuid;

use super::rejoin::Forgotten;
use super::salvage::Salvage;
use super::{ASIDE, RaftFiles, Storage};
use crate::cluster_id::ClusterId;
use crate::recover::{RecoverError, replay};
use crate::types::{
    Command, Membership, Peer, PeerId, SnapshotMeta, StoredMembership, Vote, log_id,
};
use crate::wal::durability_marker::{DurabilityMarker, read_checked};
use crate::wal::{Damage, WalError};

/// Damage in a data directory, and the result of its repair.
#[derive(Clone, Debug)]
pub struct Repair {
    /// Damaged parts.
    pub damages: Vec<Damage>,
    /// Last index in the snapshot, if it is intact.
    pub snapshot_index: Option<u64>,
    /// Number of readable entries after the snapshot.
    pub entries_kept: u64,
    /// Indexes of the lost entries.
    pub lost: Vec<RangeInclusive<u64>>,
    /// True if the durability marker is intact. Otherwise, entries after the last readable one can
    /// be lost as well.
    pub is_end_known: bool,
    /// True if the cluster has other voters, which may have an intact copy.
    pub has_peers: bool,
    /// Folder with the damaged files after the repair.
    pub folder: PathBuf,
}

/// Examines the Raft files in a data directory, and repairs them unless `is_dry` is set. Returns
/// `None` if they are intact. The caller must hold the lock of the directory.
///
/// # Errors
/// Returns an error if the directory has no Raft files, or if a file cannot be read or written.
pub async fn repair(
    data_dir: &Path,
    own: Uuid,
    is_dry: bool,
) -> Result<Option<Repair>, RecoverError> {
    let files = RaftFiles::new(data_dir);
    files.refuse_consul()?;
    // A server that found no leader has already set its files aside.
    let (earlier, unreadable) = match read_checked::<Forgotten>(&files.rejoin()) {
        Err(WalError::Damaged(damage)) => (None, Some(damage)),
        read => (read?, None),
    };
    let aside = earlier.as_ref().map(|it| data_dir.join(&it.folder));
    let source = aside.iter().cloned().chain([data_dir.join(ASIDE)]).find(|folder| folder.is_dir());
    let source = source.map_or_else(|| files.clone(), |folder| RaftFiles::new(&folder));
    if source.dir.ends_with(ASIDE) {
        let text = "moving the damaged files was interrupted: start the server once, so that it completes this";
        return Err(RecoverError::Peers(text.to_owned()));
    }
    let needs_repair = earlier.is_some() || unreadable.is_some();
    if !needs_repair && source.verify().is_ok_and(|log| !log.found.segments.is_empty()) {
        return Ok(None);
    }
    let mut found = Salvage::read(&source)?;
    found.damages.extend(unreadable);
    if !needs_repair && found.damages.is_empty() {
        return Err(RecoverError::Peers(format!("there is no Raft log in {}", data_dir.display())));
    }
    let folder = earlier.as_ref().map_or_else(|| files.next_aside(), |it| it.folder.clone());
    let report = describe(&found, own, data_dir.join(&folder));
    if !is_dry {
        // The current files of a server that was fetching the state can have a later vote.
        let current = DurabilityMarker::read(&files.durability_marker())
            .ok()
            .flatten()
            .and_then(|marker| marker.vote);
        let votes = [found.vote, current, earlier.and_then(|it| it.vote)];
        let terms = votes.into_iter().flatten().map(|vote| vote.leader_id.term);
        let term = terms.chain(found.last().map(|last| last.leader_id.term)).max().unwrap_or(0) + 1;
        rebuild(&files, &found, Vote::new(term, PeerId(own)), folder).await?;
    }
    Ok(Some(report))
}

fn describe(found: &Salvage, own: Uuid, folder: PathBuf) -> Repair {
    let mut next = found.in_snapshot().next_index();
    let kept: Vec<u64> = found.entries.range(next..).map(|(index, _)| *index).collect();
    let mut lost = Vec::new();
    for index in kept.iter().copied().chain([found.last().next_index()]) {
        if index > next {
            lost.push(next..=index - 1);
        }
        next = index + 1;
    }
    let in_log = || found.membership().voter_ids().any(|voter| voter.0 != own);
    Repair {
        damages: found.damages.clone(),
        snapshot_index: found.in_snapshot().index(),
        entries_kept: kept.len() as u64,
        lost,
        is_end_known: found.marker.is_some(),
        has_peers: found
            .marker
            .as_ref()
            .and_then(|it| it.owner)
            .map_or_else(in_log, |owner| owner.has_peers),
        folder,
    }
}

/// Replaces the files with a snapshot of the readable state. Until it is complete, `raft.rejoin`
/// prevents the server from starting a new, empty cluster.
async fn rebuild(
    files: &RaftFiles,
    found: &Salvage,
    vote: Vote,
    folder: String,
) -> Result<(), RecoverError> {
    let mut store = Store::new();
    if let Some((_, data)) = &found.snapshot {
        store.restore(data.open()?.1).map_err(std::io::Error::other)?;
    }
    for (index, entry) in found.entries.range(found.in_snapshot().next_index()..) {
        if let EntryPayload::Normal(Command(bytes)) = &entry.payload {
            replay(&mut store, *index, bytes)?;
        }
    }
    let last = log_id(vote.leader_id.term, found.last().next_index().max(store.index() + 1));
    store.advance(last.index);
    let own = vote.leader_id.voted_for;
    // The repaired log differs from the logs of the other servers, so it starts a new cluster.
    let peer = Peer {
        cluster: ClusterId::random(),
        ..found.membership().get_node(&own).cloned().unwrap_or_default()
    };
    let membership = Membership::new(vec![BTreeSet::from([own])], BTreeMap::from([(own, peer)]))
        .map_err(|error| RecoverError::Peers(error.to_string()))?;
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };

    files.set_aside(&Forgotten {
        vote: Some(vote),
        last: Some(last),
        is_exact: false,
        folder,
        ..Forgotten::default()
    })?;
    let Storage { mut log, snapshots } = files.open_intact()?;
    snapshots.build(&meta, &store.snapshot())?;
    log.purge(last).await?;
    // Waits for the disk, and thereby for the purge.
    log.save_vote(&vote).await?;
    log.close().await;
    Ok(Forgotten::remove(files)?)
}
