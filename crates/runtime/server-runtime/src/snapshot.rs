//! Saving and restoring snapshots. Any agent forwards the data; the server that received the
//! request creates or restores the snapshot.

use std::io::Write as _;
use std::sync::Arc;

use archive::ArchiveError;
use backend::transfer::{Piece, PieceReader, Pull, Push, RemoteTarget};
use model::Token;
use model::restore::RestoreReport;
use raft::RestoreThread;
use raft::leadership::Route;
use rpc::message;
use rpc::transfer::{ChunkCall, call_server, decode};
use server::request::{Cluster, Consistency, ReadMeta, RequestError, Response};
use state::{Level, ReadLimits, SnapshotError};

use crate::restore::{Planner, STANDBY};
use crate::server::Server;

/// Divisor of the resource limit for data that gives the part which a restore leaves free.
const RESTORE_SPARE_PART: u64 = 8;

/// Maximum number of revoked objects that a restore names in the log.
const LOGGED_OBJECTS_MAX: usize = 100;

impl Server {
    /// Starts a transfer with the current state of this server.
    pub(super) fn begin_save(&self, consistency: Consistency) -> Result<Response, RequestError> {
        let state = self.raft().reader().view().snapshot();
        let info = self.raft().archive_facts();
        let meta = self.read_meta(state.index(), consistency);
        let transfer = self.transfers().send(move |mut out| {
            let written = archive::write(&mut out, &info, &state).and_then(|_| out.flush());
            written.inspect_err(
                |error| tracing::debug!(%error, "failed to save a snapshot completely"),
            )
        })?;
        Ok(Response::Transfer { server: self.raft().id(), transfer, meta })
    }

    /// Returns the next chunk of a saved snapshot, if the caller is still authorized.
    pub(super) async fn pull(&self, mut pull: Pull) -> Result<Piece, RequestError> {
        if let Some(response) = self.relay(&mut pull).await {
            return response;
        }
        self.check_cluster(&pull.token, &Cluster::SaveSnapshot { stale: true })?;
        self.transfers().pull(pull.transfer).await
    }

    /// Accepts a chunk of a snapshot to restore, if the caller is still authorized.
    pub(super) async fn push(&self, mut push: Push) -> Result<(), RequestError> {
        if let Some(response) = self.relay(&mut push).await {
            return response;
        }
        self.check_cluster(&push.token, &Cluster::RestoreSnapshot)?;
        self.transfers().push(push).await
    }

    /// Forwards a call for another server on the route of requests. Returns `None` if it is for
    /// this server.
    async fn relay<C: ChunkCall>(&self, call: &mut C) -> Option<Result<C::Response, RequestError>> {
        let RemoteTarget { datacenter, mut server } = call.elsewhere().take()?;
        if !datacenter.is_empty() && datacenter != self.datacenter() {
            let payload = message::encode(call);
            let limit = call.timeout();
            let sent =
                self.datacenters().call_server(&datacenter, &server, C::METHOD, payload, limit);
            return Some(sent.await.and_then(|response| decode(&response)));
        }
        if server == self.raft().id() {
            return None;
        }
        if let Route::Through(relay) = self.raft().leadership().current().route
            && !datacenter.is_empty()
        {
            let server = std::mem::replace(&mut server, relay);
            *call.elsewhere() = Some(RemoteTarget { datacenter: String::new(), server });
        }
        Some(call_server((self.pool(), self.directory()), &server, call).await)
    }

    /// Starts a transfer for a snapshot to restore.
    pub(super) fn begin_restore(
        &self,
        token: &Token,
        planner: Planner,
    ) -> Result<Response, RequestError> {
        let context = self.context_of(token);
        let restores = Arc::clone(&self.restores);
        let raft = self.raft().clone();
        let size_max = raft.reader().load().replacement_size_max(self.quota());
        let datacenter = self.datacenter.clone();
        let shares_services = self.schedule.settings.shares_services;
        let transfer = self.transfers().receive(move |pieces| async move {
            let before = raft.reader().load().data_id(&datacenter);
            let transfer = pieces.transfer;
            let report = context.scope(restore(&raft, pieces, size_max, planner)).await?;
            if !report.dry_run {
                log_report(&report);
            }
            *restores.last.lock() = Some((transfer, report));
            if shares_services && raft.reader().load().data_id(&datacenter) != before {
                tracing::warn!(target: "agent::server", "the snapshot comes from other servers, so the shared instances that registered there after it are unknown: restart the applications that have started since the snapshot");
            }
            Ok(())
        })?;
        Ok(Response::Transfer { server: self.raft().id(), transfer, meta: ReadMeta::default() })
    }
}

async fn restore(
    raft: &raft::RaftNode,
    pieces: PieceReader,
    size_max: u64,
    planner: Planner,
) -> Result<RestoreReport, RequestError> {
    let failed = |text: String| RequestError::failed(text);
    let thread = Arc::new(RestoreThread::start().map_err(|error| failed(error.to_string()))?);
    thread.run(platform::release_freed_memory).await.map_err(|error| failed(error.to_string()))?;
    let space = free_memory(raft);
    let limits = ReadLimits { data_bytes: size_max, memory_bytes: space };
    let report = |opened: &archive::Opened| {
        crate::migrator::log_differences(migration::differences(opened).iter());
    };
    let opened = thread.run(move || archive::read_within(pieces, limits).inspect(report)).await;
    let opened = match opened.map_err(|error| failed(error.to_string()))? {
        Err(ArchiveError::State(SnapshotError::OutOfMemory(_))) => Err(no_space(space)),
        opened => opened.map_err(|error| failed(error.to_string())),
    }?;
    replace_state(raft, opened, space, planner, &thread).await
}

fn no_space(space: u64) -> RequestError {
    RequestError::failed(format!(
        "not enough memory: restoring takes more than the {space} bytes that are available beside the \
         current data; restart the leader, add memory to all servers, or restore into new ones; nothing \
         was changed"
    ))
}

/// Replaces the state with a verified snapshot. `space` is the result of [`free_memory`].
pub(crate) async fn replace_state(
    raft: &raft::RaftNode,
    opened: archive::Opened,
    space: u64,
    planner: Planner,
    thread: &Arc<RestoreThread>,
) -> Result<RestoreReport, RequestError> {
    let failed = |text: String| RequestError::failed(text);
    for (name, row) in opened.inventory.rows.iter().filter(|(_, row)| row.is_left_out) {
        tracing::warn!(
            target: "agent::server", records = row.count, kind = name,
            "skipped unsupported records of the snapshot"
        );
    }
    let size: u64 = opened.inventory.rows.values().map(|row| row.bytes).sum();
    // Without a data directory, the log and the state each keep a copy of the chunks.
    if raft.is_in_memory() && opened.state.size() + 2 * size > space {
        return Err(no_space(space));
    }
    let id = opened.meta.id;
    let index = opened.state.index();
    let state = opened.state.with_bootstrap(raft.reader().load().acl_bootstrap_index());
    let planner = Arc::new(planner);
    let savers = Arc::new(opened.meta.configuration.servers);
    let decide = |state: state::Snapshot| {
        let (planner, savers) = (Arc::clone(&planner), Arc::clone(&savers));
        async move {
            // Asking for the level raises it if the last server has just been upgraded.
            let has_plans = raft.supports(Level::RETAINED_EDITS).await
                || raft.supports(Level::FENCING_OFFSET).await
                || raft.supports(Level::REVOCATIONS).await;
            if !has_plans {
                return planner.report_without_plan().map(|report| (None, report));
            }
            let live = raft.reader().view();
            let planned = thread.run(move || planner.plan(&live, &state, &savers)).await;
            let (plan, report) = planned.map_err(|error| failed(error.to_string()))??;
            Ok((Some(plan), report))
        }
    };
    // A refusal comes before the snapshot fills the log.
    let (_, mut report) = decide(state.clone()).await?;
    if report.dry_run {
        return Ok(report);
    }
    tracing::info!(target: "agent::server", id, index, size, "restoring a snapshot");
    let last = decide(state.clone());
    let plan = async {
        let plan;
        (plan, report) = last.await?;
        Ok(plan)
    };
    raft.restore(state, size, Box::pin(plan), Arc::downgrade(thread)).await?;
    tracing::info!(target: "agent::server", id, "restored a snapshot");
    Ok(report)
}

fn log_report(report: &RestoreReport) {
    for object in report.all_revoked().take(LOGGED_OBJECTS_MAX) {
        tracing::warn!(
            target: "agent::server", kind = %object.kind, id = object.id, revived = report.revived,
            total = report.revoked_count, "the snapshot has access that was revoked after it"
        );
    }
    if report.standby {
        tracing::warn!(target: "agent::server", "restored peerings, Vault mounts and checks are not used: {STANDBY}");
    }
}

/// Returns the memory for a new state beside the current one, in bytes. A server that runs out of
/// memory may do so again when it replays its log.
pub(crate) fn free_memory(raft: &raft::RaftNode) -> u64 {
    let process = platform::ProcessMemory::measure().unwrap_or_default();
    let used = raft.reader().load().size().max(process.resident);
    let free = budget::SizeLimits::get().restore_bytes_max.saturating_sub(used);
    // This limit also counts memory that is only reserved, such as stacks.
    match process.data_limit {
        Some(max) => free.min((max - max / RESTORE_SPARE_PART).saturating_sub(process.data)),
        None => free,
    }
}
