//! Reads of the streams of instances, for the HTTP API and for Consul's client agents.
//!
//! A stream reads like a view (see [`server::views`]), but keeps only the names and hashes of its
//! rows. So a change costs the same for any number of instances, on a client agent and on a server.
//! If a server sends the whole result instead, the stream compares all rows.

use budget::SizeLimits;
use model::Token;
use server::operation::{self, Instances, TypedQuery};
use server::request::views::{HeldView, RowChange, Version};
use server::request::{Body, Consistency, ReadMeta, ReadOptions, RequestError, Response, Rows};
use server::views::{VersionedRows, has_deltas};

use crate::Backend;
use crate::cache::STALE_MAX;

/// Result of a read.
pub enum Update {
    /// All instances.
    Whole(Instances),
    /// Differences from the view of the stream, and the version that they yield.
    Delta(Vec<RowChange>, Version),
}

impl Update {
    /// Returns the number of instances in the complete result.
    #[must_use]
    pub fn total(&self) -> usize {
        match self {
            Self::Whole(rows) => rows.len(),
            Self::Delta(_, version) => version.rows,
        }
    }

    /// Returns the changes of a delta; none for a whole result.
    #[must_use]
    pub fn changes(&self) -> &[RowChange] {
        match self {
            Self::Whole(_) => &[],
            Self::Delta(changes, _) => changes,
        }
    }
}

/// Reader of the result of a health query.
pub struct InstanceReader {
    /// Access to the state.
    pub backend: Backend,
    /// Datacenter; empty for the local one.
    pub datacenter: String,
    /// Token of the caller.
    pub token: Token,
    /// Consistency, filter and longest wait of each read.
    pub options: ReadOptions,
    /// The query.
    pub query: TypedQuery<Instances>,
}

impl InstanceReader {
    /// Returns whether the servers can answer with deltas.
    #[must_use]
    pub fn has_deltas(&self) -> bool {
        has_deltas(&self.options_at(0), self.query.query())
    }

    /// Waits for an index above `min_index`, and returns the index and the update for `view`.
    ///
    /// # Errors
    /// Returns the error of the servers.
    pub async fn next<T>(
        &self,
        view: &VersionedRows<T>,
        min_index: u64,
    ) -> Result<(u64, Update), RequestError> {
        let row_bytes_max = SizeLimits::get().decoded_reply_bytes_max / 2;
        for (min_index, needs_summary) in [(min_index, false), (0, true)] {
            let summary = needs_summary.then(|| view.summary());
            let held = HeldView { version: view.version(), summary, ..HeldView::default() };
            let (meta, body) = self.read_recent(self.with_view(min_index, held)).await?;
            let Body::Rows(Rows::Delta(delta)) = body else { return self.whole(meta, body) };
            if delta.changes.iter().flat_map(|(_, row)| row).any(|it| it.size > row_bytes_max) {
                break;
            }
            let version = delta.version;
            if let Some(changes) = view.changes(*delta) {
                return Ok((meta.index, Update::Delta(changes, version)));
            }
        }
        let (meta, body) = self.read(self.options_at(0)).await?;
        self.whole(meta, body)
    }

    /// Returns whether a result below an index that the stream has seen came from a server that is
    /// behind, which is assumed unless the leader is below that index too.
    pub async fn is_behind(&self, seen: u64) -> bool {
        let options = self.with_view(0, HeldView::default());
        let leader = ReadOptions { consistency: Consistency::Default, ..options };
        self.options.consistency == Consistency::Stale
            && !self.read(leader).await.is_ok_and(|(meta, _)| meta.index < seen)
    }

    fn options_at(&self, min_index: u64) -> ReadOptions {
        ReadOptions { min_index, form: self.query.form(), ..self.options.clone() }
    }

    fn with_view(&self, min_index: u64, held: HeldView) -> ReadOptions {
        // Only one row is decoded at a time.
        let view = self.has_deltas().then(|| Box::new(HeldView { bytes_max: usize::MAX, ..held }));
        ReadOptions { view, ..self.options_at(min_index) }
    }

    fn whole(&self, meta: ReadMeta, body: Body) -> Result<(u64, Update), RequestError> {
        let (meta, rows) = self.query.decoder().decode(Response::Read(meta, body))?;
        Ok((meta.index, Update::Whole(rows)))
    }

    /// Waits at the leader if the state of a server is old, because the stream would otherwise miss
    /// all changes. Without a leader, a caller that has set no limit accepts any age.
    async fn read_recent(&self, options: ReadOptions) -> Result<(ReadMeta, Body), RequestError> {
        let is_unlimited =
            options.consistency == Consistency::Stale && options.max_stale_ms.is_none();
        if is_unlimited && options.min_index > 0 {
            let max_stale_ms = Some(STALE_MAX.as_millis() as u64);
            match self.read(ReadOptions { max_stale_ms, ..options.clone() }).await {
                Err(error) if error.is_outage() => {}
                result => return result,
            }
        }
        self.read(options).await
    }

    async fn read(&self, options: ReadOptions) -> Result<(ReadMeta, Body), RequestError> {
        let read = operation::read(options, self.query.query().clone());
        self.backend.send(&self.datacenter, self.token.clone(), read).await
    }
}
