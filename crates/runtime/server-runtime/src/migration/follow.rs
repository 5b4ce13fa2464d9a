//! Task of the leader that keeps the copy of Consul's state up to date, and makes the switch.

use std::collections::BTreeSet;
use std::time::Duration;

use backend::tokens::now;
use migration::SourceError;
use migration::limits::{
    COPIES, DELAY_FACTOR, DELAY_MAX, DELAY_MIN, LAST_COPIES_MAX, SWITCH_PAUSE_MAX,
};
use model::{MemberStatus, MigrationPhase};
use raft::node::ProposeError;
use serf::member_tags::AgentKind;
use server::request::{Consistency, RequestError};
use state::{Command, MigrationStep, Records};
use tokio::sync::{RwLockWriteGuard, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::{Progress, SwitchOrder, applied};
use crate::migrator::{Copied, failed_copy};
use crate::server::Server;

/// Error for a source in the configuration of a cluster that is in use.
pub(super) const HAS_DATA: &str = "this cluster has its own data, which a migration would replace: remove the \
                                   migration block, or start new servers with empty data directories";

/// Interval at which the leader checks whether it can read, or repeats a step of unknown outcome.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Server {
    /// Follows Consul until this cluster owns its data. The caller must cancel this future when the
    /// server loses its leadership, and at no other time.
    pub(crate) async fn follow_until_switch(&self) {
        while self.raft.ready_to_read(Consistency::Default).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        if self.migrator.source.is_some() && self.migration_phase().is_none() {
            tracing::error!(target: "agent::migration", "{HAS_DATA}");
        }
        match &self.migrator.source {
            Some(source) if !self.owns_data() => tokio::select! {
                () = self.follow() => {}
                () = source.watch_server() => {}
            },
            _ => self.follow().await,
        }
    }

    async fn follow(&self) {
        let (sender, mut orders) = mpsc::channel(1);
        *self.migrator.switches.lock() = Some(sender);
        *self.migrator.progress.lock() = Progress::default();
        while !self.owns_data() {
            let started = Instant::now();
            if self.migration_phase() != Some(MigrationPhase::Aborted) {
                self.report(self.catch_up().await.err());
                self.sessions.reap_lock_delays(&self.raft).await;
            }
            let Progress { last_error, is_refused, .. } = self.migrator.progress.lock().clone();
            let took = started.elapsed();
            let delay = if !last_error.is_empty() && !is_refused {
                DELAY_MIN
            } else {
                (took * DELAY_FACTOR).clamp(DELAY_MIN, DELAY_MAX)
            };
            tokio::select! {
                () = sleep(delay) => {}
                () = async { sleep(took).await; self.migrator.outdated.notified().await } => {}
                Some(order) = orders.recv() => {
                    let result = self.switch(&order).await;
                    // The client may be gone.
                    let _ = order.done.send(result);
                }
            }
        }
    }

    /// Records the result of a comparison, and logs it if it has changed.
    fn report(&self, error: Option<RequestError>) {
        let text = error.map(|error| error.message).unwrap_or_default();
        let mut progress = self.migrator.progress.lock();
        if !text.is_empty() && progress.last_error.is_empty() {
            tracing::warn!(target: "agent::migration", error = text, "failed to follow Consul, will retry");
        } else if text.is_empty() && !progress.last_error.is_empty() {
            tracing::info!(target: "agent::migration", "the copy of Consul's state is up to date again");
        }
        progress.last_error = text;
    }

    /// Makes the copy equal to the current state of Consul, and verifies that.
    async fn catch_up(&self) -> Result<Copied, RequestError> {
        self.begin().await.map_err(crate::proposal_error)?;
        let started = Instant::now();
        let size_max = self.raft.reader().load().replacement_size_max(self.quota());
        let size_max = size_max.min(budget::SizeLimits::get().restore_bytes_max / COPIES);
        let opened = self.migrator.source()?.snapshot(size_max).await;
        self.migrator.progress.lock().is_refused =
            opened.as_ref().is_err_and(SourceError::is_about_data);
        let opened = opened.map_err(|error| match error {
            SourceError::Request(_) | SourceError::Stalled(_) => failed_copy(error),
            _ => RequestError::failed(error.to_string()),
        })?;
        let (source_index, log_index) = (opened.state.index(), opened.meta.index);
        let received = Instant::now();
        let left_out = migration::left_out(&opened.inventory);
        let view = self.raft.reader().view();
        let state::Migration { version, source_index: copied, .. } =
            view.migration().unwrap_or_default();
        if source_index < copied {
            return Err(RequestError::failed(format!(
                "Consul is at index {source_index}, before the copy at {copied}: it is another cluster, or was rebuilt"
            )));
        }
        let (differences, wanted, delta) = blocking(move || {
            let differences = BTreeSet::from_iter(migration::differences(&opened));
            let wanted = Records::of(&opened.state);
            (differences, wanted.summary(), Records::of(&view.snapshot()).delta(wanted))
        })
        .await?;
        if let Some(delta) = delta {
            let last = |staged| {
                Command::Migration(MigrationStep::Update { staged, version, source_index })
            };
            applied(self.raft.propose_large(delta.into(), last).await?)?;
            let copy = self.raft.reader().view().snapshot();
            if blocking(move || Records::of(&copy).summary()).await? != wanted {
                return Err(RequestError::failed(
                    "the digest of the copy differs from the digest of Consul's state; please report this",
                ));
            }
        }
        let (records, digest) = wanted;
        if version == 0 {
            tracing::info!(target: "agent::migration", records, index = source_index, "copied the state of Consul");
        }
        let mut progress = self.migrator.progress.lock();
        crate::migrator::log_differences(differences.difference(&progress.differences));
        let last_error = std::mem::take(&mut progress.last_error);
        *progress = Progress {
            resumed: progress.resumed,
            compared: (Some(started) >= progress.resumed).then_some(started),
            duration: started.elapsed(),
            source_index,
            records,
            digest,
            left_out,
            differences: differences.into(),
            last_error,
            is_refused: false,
        };
        Ok(Copied { source_index, log_index, received })
    }

    /// Records the start of the migration, and creates the secret that the servers share.
    async fn begin(&self) -> Result<(), ProposeError> {
        if self.raft.reader().load().migration().is_none() {
            self.take_step(MigrationStep::Begin).await?;
        }
        let new_id = || uuid::Uuid::new_v4().to_string();
        let secret = server::acl::server_secret::renew(&self.raft.reader().load(), &new_id, now());
        if let Some(command) = secret.filter(|_| self.guard.settings().enabled) {
            self.raft.propose(Command::Acl(command).encode().into()).await?;
        }
        Ok(())
    }

    /// Holds all forwarded requests, catches up and takes the state over. Returns the time for
    /// which it held them.
    async fn switch(&self, order: &SwitchOrder) -> Result<Duration, RequestError> {
        let unchanged = |error: RequestError| {
            RequestError::failed(format!("{error}; Consul still owns the data"))
                .with_reason(error.reason)
        };
        if order.standstill.is_none() {
            // Most changes are copied before requests are held.
            let copied = self.catch_up().await;
            copied.and_then(|_| self.check_ready(order.is_partial)).map_err(unchanged)?;
        }
        let (started, mut copies) = (Instant::now(), 0);
        let (_hold, source_index) = loop {
            if let Some(found) = &order.standstill {
                Box::pin(self.settle_consul(found)).await.map_err(unchanged)?;
            }
            let (hold, copied) = Box::pin(self.copy_last(order)).await.map_err(unchanged)?;
            copies += 1;
            if self.is_unchanged(order.standstill.as_ref(), &copied).await? {
                break (hold, copied.source_index);
            } else if copies == LAST_COPIES_MAX {
                return Err(failed_copy("writes to Consul have not stopped: its log still grows"));
            }
        };
        if order.standstill.is_some() {
            self.check_timers().map_err(unchanged)?;
        }
        let version = self.raft.reader().load().migration().unwrap_or_default().version;
        let command = Command::Migration(MigrationStep::Switch { version, source_index });
        // Requests are held until the outcome is known, or until this server is no longer the
        // leader.
        while self.raft.propose(command.encode().into()).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        if !self.owns_data() {
            return Err(unchanged(RequestError::failed(
                "the migration was aborted in the meantime",
            )));
        }
        self.migrator.switched.notify_waiters();
        tracing::info!(target: "agent::migration", source_index, "switched: these servers own the data now");
        Ok(started.elapsed())
    }

    /// Holds all forwarded requests, and catches up within the pause.
    async fn copy_last(
        &self,
        order: &SwitchOrder,
    ) -> Result<(RwLockWriteGuard<'_, ()>, Copied), RequestError> {
        let (pause_max, is_stopped) =
            (order.pause_max.min(SWITCH_PAUSE_MAX), order.standstill.is_some());
        let copy = async {
            let hold = self.migrator.hold.write().await;
            let copied = self.catch_up().await?;
            // Otherwise, the caller compares the whole log.
            if !is_stopped
                && self.migrator.source()?.last_write().await.map_err(failed_copy)?
                    > copied.source_index
            {
                return Err(RequestError::failed(
                    "keys or sessions changed while requests were held: a client writes to Consul's servers directly, \
                     or a session has just expired",
                ));
            }
            self.check_ready(order.is_partial).map(|()| (hold, copied))
        };
        let too_slow = |_| {
            let text = format!("could not catch up within {}", model::format_duration(pause_max));
            // Another attempt holds the requests again, which only pays if writes fail anyway.
            if is_stopped { failed_copy(text) } else { RequestError::failed(text) }
        };
        timeout(pause_max, copy).await.map_err(too_slow).flatten()
    }

    /// Checks that no client agent runs Consul.
    fn check_moved_clients(&self) -> Result<(), RequestError> {
        let clients = self.running(AgentKind::ConsulClient);
        if !clients.is_empty() {
            return Err(RequestError::failed(format!(
                "these agents still run Consul: {}; move or stop them, or set consul_clients.enabled on all new servers",
                clients.join(", ")
            )));
        }
        let down = self.agents(AgentKind::ConsulClient, MemberStatus::Failed);
        if !down.is_empty() {
            let names = down.join(", ");
            return Err(RequestError::failed(format!(
                "these agents of Consul are down: {names}; move them, or use `consul force-leave`"
            )));
        }
        Ok(())
    }

    /// Checks that nothing depends on Consul's servers, and that no data would be lost.
    pub(super) fn check_ready(&self, is_partial: bool) -> Result<(), RequestError> {
        let view = self.raft.reader().load();
        let servers = self.running(AgentKind::ConsulServer);
        if servers.is_empty() {
            return Err(RequestError::failed(
                "no server of Consul is in the gossip pool: add them to retry_join",
            ));
        }
        if self.keeps_consul_clients() {
            self.check_staying_clients(&view)?;
        } else {
            self.check_moved_clients()?;
        }
        let is_on_server =
            |node: &str| servers.iter().any(|server| server.eq_ignore_ascii_case(node));
        if let Some(session) = view.sessions().find(|session| is_on_server(&session.node)) {
            return Err(RequestError::failed(format!(
                "the session {:?} belongs to Consul's server {}: let its client use an agent of Concord",
                session.name, session.node
            )));
        }
        let mut lost = self.migrator.progress.lock().left_out.clone();
        if let Some(Err(error)) = view.mesh_ca().map(|ca| self.authority.vault_of(ca)) {
            lost.push(format!("the certificate authority in Vault ({error})"));
        }
        // The agents of Consul's servers are not moved.
        for server in
            servers.iter().chain(&self.agents(AgentKind::ConsulServer, MemberStatus::Failed))
        {
            let ids = view.instances_on(server).map(|instance| instance.service.id.as_str());
            let ids: Vec<&str> = ids.filter(|id| *id != state::CONSUL_SERVICE).collect();
            if !ids.is_empty() {
                lost.push(format!(
                    "the services of Consul's server {server} ({}), unless you move them to a client agent",
                    ids.join(", ")
                ));
            }
        }
        if !lost.is_empty() && !is_partial {
            return Err(RequestError::failed(format!(
                "this data would be lost: {}; run `consul migrate switch -partial` to accept that",
                lost.join("; ")
            )));
        }
        Ok(())
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RequestError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| RequestError::failed(error.to_string()))
}
