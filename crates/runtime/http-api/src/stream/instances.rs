//! Streams of instances.

use backend::instances::{InstanceReader, Update};
use bytes::Bytes;
use serde_json::json;
use server::operation::{Instances, TypedQuery};

use super::known::KnownInstances;
use super::{End, Frames, NOTHING_NEW, StreamSource, within_limit};
use crate::limits::{STREAM_DELTA_PAUSE_MAX, STREAM_PAUSE_PER_ROW, STREAM_REPORTED_ROWS};

/// Logs the first of a series of large results that could have been deltas. `has_fallen_back` is
/// true during such a series.
fn report(reader: &InstanceReader, update: &Update, has_fallen_back: &mut bool) {
    let rows = update.total();
    let is_fallback =
        matches!(update, Update::Whole(_)) && rows >= STREAM_REPORTED_ROWS && reader.has_deltas();
    if !std::mem::replace(has_fallen_back, is_fallback) && is_fallback {
        tracing::warn!(target: "agent::http", rows, "a result does not fit into a view, so a stream reads all of it after each change; add memory to the servers");
    }
}

/// Sends the instances and then their changes. `resume` is the last event ID of the client, or 0.
pub(super) async fn watch(
    source: StreamSource,
    frames: Frames,
    query: TypedQuery<Instances>,
    resume: u64,
) -> Result<(), End> {
    let options = source.options(0);
    let StreamSource { backend, datacenter, token, .. } = source;
    let reader = InstanceReader { backend, datacenter, token, options, query };
    let mut has_fallen_back = false;
    let mut known = KnownInstances::default();
    let memory = frames.take(0)?;
    let mut index = 0;
    let mut seen = resume;
    let mut resume = (resume != 0).then_some(resume);
    // True if the leader has confirmed that the state is older than the last result.
    let mut is_replaced = false;
    let mut awaited = None;
    loop {
        let (permit, bytes_max) = awaited.take().unzip();
        let (found, update) = Box::pin(reader.next(&known.view, index)).await?;
        within_limit(update.total())?;
        report(&reader, &update, &mut has_fallen_back);
        // The rows must be gone before any wait, because the permit may only cover a part of them.
        if (found == index && update.changes().is_empty()) || (found < seen && !is_replaced) {
            drop((update, permit));
            is_replaced = found != index && !Box::pin(reader.is_behind(seen)).await;
            index = if is_replaced { 0 } else { seen };
            frames.send(Bytes::from_static(NOTHING_NEW)).await?;
            continue;
        }
        // Deleted instances are not stored, so a stream can only be resumed if the client has
        // missed nothing.
        if resume.take_if(|last| *last == found).is_some() {
            known.assume(&update)?;
        }
        let bytes_max = bytes_max.unwrap_or(frames.queue().weight_max());
        let batch = known.compare(&update, bytes_max)?;
        let pause = STREAM_PAUSE_PER_ROW * update.total() as u32;
        let pause = match &update {
            // Otherwise, a stream that selects few rows would read after each change of any other.
            Update::Delta(changes, _) if changes.is_empty() && index > 0 => STREAM_DELTA_PAUSE_MAX,
            Update::Delta(..) => pause.min(STREAM_DELTA_PAUSE_MAX),
            Update::Whole(_) => pause,
        };
        drop(update);
        // The new names add to the known ones until the deletions are sent.
        memory.resize(known.bytes + batch.added_bytes)?;
        let Some(permit) = permit.or_else(|| frames.try_permit(batch.bytes)) else {
            // The rows are read again, and more of them may have changed by then.
            let bytes = batch.bytes.saturating_mul(2).min(bytes_max);
            drop(batch);
            (awaited, index) = (Some((frames.wait_for_permit(bytes).await, bytes)), 0);
            continue;
        };
        if resume.take().is_some() {
            frames.event("reset", None, &json!({"Index": found})).await?;
        }
        if !known.send(batch, &frames, permit).await? {
            // The old instances are only removed after all new ones are sent.
            within_limit(known.count() / 2)?;
            frames.drained().await?;
            index = 0;
            continue;
        }
        (index, seen, is_replaced) = (found, found, false);
        frames.event("current", Some(index), &json!({"Index": index})).await?;
        memory.resize(known.bytes)?;
        tokio::time::sleep(pause).await;
    }
}
