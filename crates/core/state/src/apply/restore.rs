//! Replacement of the whole state. Chunks are collected and decoded when the last one has arrived.

use std::sync::Arc;

use model::HeldLock;
use model::restore::ReportedObject;

use crate::level::Level;
use crate::outcome::Rejection;
use crate::restore::{Chunk, Chunks, RestoreChange, RestorePlan, RestoreStep, Staged};
use crate::snapshot;
use crate::standby::Standby;
use crate::tables::{Draft, Tables};

/// Applies one step of a restore. Returns the error message for the client if it fails. A failed
/// step changes nothing.
pub(crate) fn apply_restore(
    draft: &mut Draft,
    index: u64,
    change: RestoreChange,
) -> Result<bool, Rejection> {
    let RestoreChange { id, step } = change;
    match step {
        RestoreStep::Begin => {
            draft.tables.staged = Some(Arc::new(Staged { id, chunks: Vec::new() }));
        }
        RestoreStep::Original { is_running } => change_standby(draft, id, |old| {
            Some(Standby { is_original_running: Some(is_running), ..old.clone() })
        }),
        RestoreStep::TakeOver => change_standby(draft, id, |_| None),
        step => return continue_restore(draft, index, id, step),
    }
    Ok(true)
}

/// Applies a step that needs the chunks of the restore `id`.
fn continue_restore(
    draft: &mut Draft,
    index: u64,
    id: u64,
    step: RestoreStep,
) -> Result<bool, Rejection> {
    let staged = &mut draft.tables.staged;
    let Some(current) = staged.as_mut().filter(|staged| staged.id == id) else {
        return Err(Rejection::Conflict(
            "the restore was aborted in the meantime; start it again".to_owned(),
        ));
    };
    match step {
        RestoreStep::Begin | RestoreStep::Original { .. } | RestoreStep::TakeOver => {}
        RestoreStep::Chunk { number, bytes } => {
            if number != current.chunks.len() as u64 {
                return Err(Rejection::Conflict(format!(
                    "received chunk {number} of the restore instead of {}",
                    current.chunks.len()
                )));
            }
            Arc::make_mut(current).chunks.push(Chunk::Held(bytes));
        }
        RestoreStep::Finish | RestoreStep::Replace(_) => {
            let restored = snapshot::read(Chunks::new(&current.chunks))
                .map_err(|error| Rejection::Invalid(format!("failed to restore: {error}")))?;
            let plan = if let RestoreStep::Replace(plan) = &step { Some(plan) } else { None };
            replace(draft, index, id, restored, plan);
        }
        RestoreStep::Abort => *staged = None,
    }
    Ok(true)
}

/// Replaces the state in the restore `id`. Leaders below [`Level::REVOCATIONS`] make no plan.
fn replace(
    draft: &mut Draft,
    index: u64,
    id: u64,
    mut restored: Draft,
    plan: Option<&RestorePlan>,
) {
    let outdated = restored.tables.shared_nodes_before(&draft.tables);
    let lineage = if draft.tables.level >= Level::LINEAGE {
        Arc::new(draft.tables.lineage_after(&restored.tables, id))
    } else {
        Arc::default()
    };
    let (next, token) = next_index_and_token(index, &draft.tables, &restored.tables, plan);
    match plan {
        Some(plan) => drop(follow_plan(&mut restored, next, &draft.tables, plan)),
        None => restored.keep_revocations(&draft.tables),
    }
    restored.tables.lineage = lineage;
    let tables = &mut restored.tables;
    tables.restored = draft.tables.restored;
    tables.restored.offset += next - index;
    tables.restored.index = next;
    tables.restored.id = (draft.tables.level >= Level::BASELINE).then_some(id);
    tables.index = next;
    tables.fencing_offset = token - next;
    tables.staged = None;
    tables.level = draft.tables.level;
    tables.migration = draft.tables.migration;
    // Keep the identities that the snapshot lacks. Servers of the first level cannot store
    // any.
    let known = draft.tables.data_ids.iter().chain(tables.data_ids.iter());
    let known = known.filter(|_| draft.tables.level > Level::FIRST);
    tables.data_ids = Arc::new(known.map(|(datacenter, id)| (datacenter.clone(), *id)).collect());
    // Keep the secret that the servers share.
    tables.acl.server_secret = draft.tables.acl.server_secret.take();
    // The limits of the key history are settings of this cluster.
    let limits = draft.tables.history.limits;
    // The history of the snapshot lacks all changes between the snapshot and now.
    tables.history.start = None;
    let live = draft.tables.clone();
    draft.replace(restored);
    draft.limit_history(next, limits);
    if live.level >= Level::REVOCATIONS {
        // The delay also applies if the snapshot has an earlier holder, who may release the key at once.
        let keys = draft.tables.kv.clone();
        let is_lost =
            |held: &HeldLock| keys.get(&held.key).is_none_or(|it| it.session != held.session);
        draft.carry_lock_delays(next, &live, is_lost, |_| true);
    }
    if live.level >= Level::BASELINE {
        draft.keep_shared(next, &live, &outdated);
    }
    draft.allocate_configured_virtual_ips(next);
}

/// Returns the index and the fencing token with which the cluster continues after a restore at
/// `index`. Both are higher than all those in the snapshot and in the previous state.
fn next_index_and_token(
    index: u64,
    live: &Tables,
    snapshot: &Tables,
    plan: Option<&RestorePlan>,
) -> (u64, u64) {
    let next = index.max(snapshot.index + 1);
    let token = (live.fencing_token_at(index))
        .max(snapshot.fencing_token_at(snapshot.index + 1))
        .max(plan.map_or(0, |plan| token_min(live, snapshot, plan)));
    // At lower levels, a fencing token is an index.
    (if live.level >= Level::FENCING_OFFSET { next } else { token }, token)
}

/// Returns a fencing token that exceeds all those of lost servers.
///
/// Only the clock is left of these servers. No cluster sustains 100,000 writes per second, so its
/// tokens never pass that many ticks since 2025. Until 2056, they have at most 14 digits, which
/// Lua still prints without an exponent. A cluster that has written the snapshot, and has never
/// skipped a token, knows all tokens.
fn token_min(live: &Tables, snapshot: &Tables, plan: &RestorePlan) -> u64 {
    const START_NANOS: u64 = 1_735_689_600_000_000_000;
    const TICK_NANOS: u64 = 10_000;
    let ticks = plan.time.0.saturating_sub(START_NANOS) / TICK_NANOS;
    if !live.has_skipped() && live.has_written(snapshot) { 0 } else { ticks }
}

/// Adjusts a snapshot that replaces the state `live` at `index`. Returns the grants that were revoked
/// after the snapshot.
pub(crate) fn follow_plan(
    restored: &mut Draft,
    index: u64,
    live: &Tables,
    plan: &RestorePlan,
) -> Vec<ReportedObject> {
    let is_of_others = !plan.is_from_own_servers && !live.has_written(&restored.tables);
    if is_of_others {
        restored.tables.standby = Standby::of(&restored.tables, index);
    }
    restored.tables.level = live.level;
    let revoked = restored.restore_access(index, live, plan);
    // A retained peering or CA can have the secrets of another snapshot of the same servers.
    if is_of_others && !plan.retained.is_empty() {
        restored.tables.standby = Standby::of(&restored.tables, index);
    }
    revoked
}

/// Changes the standby that has begun at the index `since`, unless a restore has replaced it.
fn change_standby(draft: &mut Draft, since: u64, change: impl FnOnce(&Standby) -> Option<Standby>) {
    let standby = &mut draft.tables.standby;
    if let Some(old) = standby.take_if(|it| it.since == since) {
        *standby = change(&old).map(Arc::new);
    }
}
