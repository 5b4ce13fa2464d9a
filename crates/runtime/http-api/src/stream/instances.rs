//! Streams of instances.
//!
//! A stream reads like a view (see [`server::views`]), but keeps only the names and hashes of its
//! rows. So a change costs the same for any number of instances, on a client agent and on a server.
//! If a server sends the whole result instead, the stream compares all rows.

use budget::SizeLimits;
use bytes::Bytes;
use serde_json::json;
use server::operation::{self, Instances, TypedQuery};
use server::request::views::HeldView;
use server::request::{Body, Consistency, ReadMeta, ReadOptions, Response, Rows};
use server::views::has_deltas;

use super::known::{KnownInstances, Update};
use super::{End, Frames, NOTHING_NEW, StreamSource, within_limit};
use crate::limits::{STREAM_DELTA_PAUSE_MAX, STREAM_PAUSE_PER_ROW, STREAM_REPORTED_ROWS};

/// Reader of the result of a health query.
struct Reader {
    source: StreamSource,
    query: TypedQuery<Instances>,
    /// The log has reported that the stream gets whole results, and no delta has followed.
    has_fallen_back: bool,
}

impl Reader {
    fn has_deltas(&self) -> bool {
        let options = ReadOptions { form: self.query.form(), ..self.source.options(0) };
        has_deltas(&options, self.query.query())
    }

    async fn read(&self, options: ReadOptions, held: HeldView) -> Result<(ReadMeta, Body), End> {
        // Only one row is decoded at a time.
        let view = self.has_deltas().then(|| Box::new(HeldView { bytes_max: usize::MAX, ..held }));
        let options = ReadOptions { view, form: self.query.form(), ..options };
        let read = operation::read(options, self.query.query().clone());
        let StreamSource { backend, datacenter, token, .. } = &self.source;
        Ok(backend.send(datacenter, token.clone(), read).await?)
    }

    /// Waits for an index above `min_index`, and returns the index and the update.
    async fn next(&self, known: &KnownInstances, min_index: u64) -> Result<(u64, Update), End> {
        let row_bytes_max = SizeLimits::get().decoded_reply_bytes_max / 2;
        for (min_index, needs_summary) in [(min_index, false), (0, true)] {
            let summary = needs_summary.then(|| known.view.summary());
            let held = HeldView { version: known.view.version(), summary, ..HeldView::default() };
            let (meta, body) = self.read(self.source.options(min_index), held).await?;
            let Body::Rows(Rows::Delta(delta)) = body else {
                let (meta, rows) = self.query.decoder().decode(Response::Read(meta, body))?;
                return Ok((meta.index, Update::Whole(rows)));
            };
            if delta.changes.iter().flat_map(|(_, row)| row).any(|it| it.size > row_bytes_max) {
                break;
            }
            let version = delta.version;
            if let Some(changes) = known.view.changes(*delta) {
                return Ok((meta.index, Update::Delta(changes, version)));
            }
        }
        let (meta, rows) = self.source.read(self.query.clone(), 0).await?;
        Ok((meta.index, Update::Whole(rows)))
    }

    /// Returns whether a result below an index that this stream has seen came from a server that is
    /// behind, which is assumed unless the leader is below that index too.
    async fn is_behind(&self, seen: u64) -> bool {
        let leader = ReadOptions { consistency: Consistency::Default, ..self.source.options(0) };
        self.source.consistency == Consistency::Stale
            && !self.read(leader, HeldView::default()).await.is_ok_and(|it| it.0.index < seen)
    }

    /// Logs the first of a series of large results that could have been deltas.
    fn report(&mut self, update: &Update) {
        let rows = update.total();
        let is_fallback =
            matches!(update, Update::Whole(_)) && rows >= STREAM_REPORTED_ROWS && self.has_deltas();
        if !std::mem::replace(&mut self.has_fallen_back, is_fallback) && is_fallback {
            tracing::warn!(target: "agent::http", rows, "a result does not fit into a view, so a stream reads all of it after each change; add memory to the servers");
        }
    }
}

/// Sends the instances and then their changes. `resume` is the last event ID of the client, or 0.
pub(super) async fn watch(
    source: StreamSource,
    frames: Frames,
    query: TypedQuery<Instances>,
    resume: u64,
) -> Result<(), End> {
    let mut reader = Reader { source, query, has_fallen_back: false };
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
        let (found, update) = Box::pin(reader.next(&known, index)).await?;
        within_limit(update.total())?;
        reader.report(&update);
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
