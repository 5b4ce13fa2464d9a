//! Replacement of the whole state. Chunks are collected and decoded when the last one has arrived.

use std::sync::Arc;

use crate::level::Level;
use crate::outcome::Rejection;
use crate::restore::{Chunk, Chunks, RestoreChange, RestoreStep, Staged};
use crate::snapshot;
use crate::tables::Draft;

/// Applies one step of a restore. Returns the error message for the client if it fails. A failed
/// step changes nothing.
pub(crate) fn apply_restore(
    draft: &mut Draft,
    index: u64,
    change: RestoreChange,
) -> Result<bool, Rejection> {
    let RestoreChange { id, step } = change;
    let staged = &mut draft.tables.staged;
    if step == RestoreStep::Begin {
        *staged = Some(Arc::new(Staged { id, chunks: Vec::new() }));
        return Ok(true);
    }
    let Some(current) = staged.as_mut().filter(|staged| staged.id == id) else {
        return Err(Rejection::Conflict(
            "the restore was aborted in the meantime; start it again".to_owned(),
        ));
    };
    match step {
        RestoreStep::Begin => {}
        RestoreStep::Chunk { number, bytes } => {
            if number != current.chunks.len() as u64 {
                return Err(Rejection::Conflict(format!(
                    "received chunk {number} of the restore instead of {}",
                    current.chunks.len()
                )));
            }
            Arc::make_mut(current).chunks.push(Chunk::Held(bytes));
        }
        RestoreStep::Finish => {
            let chunks = Chunks::new(&current.chunks);
            let mut restored = snapshot::read(chunks)
                .map_err(|error| Rejection::Invalid(format!("failed to restore: {error}")))?;
            let outdated = restored.tables.shared_nodes_before(&draft.tables);
            restored.tables.lineage = if draft.tables.level >= Level::LINEAGE {
                Arc::new(draft.tables.lineage_after(&restored.tables, id))
            } else {
                Arc::default()
            };
            // Later indexes must be higher than all indexes in the snapshot and in the previous
            // state.
            let next = index.max(restored.tables.index + 1);
            let tables = &mut restored.tables;
            tables.restored = draft.tables.restored;
            tables.restored.offset += next - index;
            tables.restored.index = next;
            tables.restored.id = (draft.tables.level >= Level::BASELINE).then_some(id);
            tables.index = next;
            tables.staged = None;
            tables.level = draft.tables.level;
            tables.migration = draft.tables.migration;
            // Keep the identities that the snapshot lacks. Servers of the first level cannot store
            // any.
            let known = draft.tables.data_ids.iter().chain(tables.data_ids.iter());
            let known = known.filter(|_| draft.tables.level > Level::FIRST);
            tables.data_ids =
                Arc::new(known.map(|(datacenter, id)| (datacenter.clone(), *id)).collect());
            // Keep the secret that the servers share.
            tables.acl.server_secret = draft.tables.acl.server_secret.take();
            // The limits of the key history are settings of this cluster.
            let limits = draft.tables.history.limits;
            restored.keep_revocations(&draft.tables);
            let live = draft.tables.clone();
            draft.replace(restored);
            draft.limit_history(next, limits);
            if live.level >= Level::BASELINE {
                draft.keep_shared(next, &live, &outdated);
            }
            draft.allocate_configured_virtual_ips(next);
        }
        RestoreStep::Abort => *staged = None,
    }
    Ok(true)
}
