//! Life cycle of the agent: starts it, handles signals and control requests, and shuts it down in
//! order. `start` builds the parts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use config::{Config, Format, Loaded, MergedValues, Problems, Source};
use http_api::control::{ControlHandle, ControlRequest, LeaveError, ReceivedSignal, Signals};
use model::{PendingSetting, Reloaded};
use server_runtime::leave::{PATIENCE, SIGNAL_PATIENCE};
use telemetry::log;
use tokio::sync::mpsc;
use verdict::reload::ReloadReport;

use crate::auto_config::{self, AutoConfigResult};
use crate::start::{self, RunningAgent};
use crate::{agent_info, metrics, reload_socket};

/// Timeout for announcing the departure to the other members.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time in which gossip passes a new tag on to several members, which spread it further.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(1);

/// Interval between checks of the configuration files with `auto_reload_config`.
const FILES_INTERVAL: Duration = Duration::from_secs(3);

/// Reloads the configuration from its original sources. The given sources, received from the
/// servers, have the lowest precedence.
pub type ReadAgain = Arc<dyn Fn(&[Source]) -> anyhow::Result<Loaded> + Send + Sync>;

/// The same function, with the sources received from the servers already applied.
type ConfigLoader<'a> = &'a (dyn Fn() -> anyhow::Result<Loaded> + Send + Sync);

/// Values of the configuration.
struct Settings {
    /// Values at the start, which remain in effect for settings that cannot be reloaded.
    initial: MergedValues,
    /// Values of the last successful reload.
    loaded: MergedValues,
    /// Settings of the last successful reload that are not in force.
    pending: Vec<PendingSetting>,
}

impl Settings {
    /// Returns the report for an attempt to read or to apply the files.
    fn report(&self, error: Option<&anyhow::Error>) -> ReloadReport {
        if let Some(error) = error {
            let first = error.downcast_ref::<Problems>().and_then(|it| it.0.first());
            return ReloadReport::Refused(
                first.map(|it| it.origin.to_string()).unwrap_or_default(),
            );
        }
        match Vec::from_iter(self.pending.iter().map(|it| it.key.as_str())).join(", ") {
            keys if keys.is_empty() => ReloadReport::Applied,
            keys => ReloadReport::NeedsRestart(keys),
        }
    }
}

/// Way in which the agent stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// The agent leaves the cluster.
    Leave,
    /// The agent remains a member, which the others mark as failed until it returns.
    Stop,
}

impl StopMode {
    /// Returns the exit code of the process, as in Consul: service managers restart an agent that
    /// did not leave.
    #[must_use]
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Leave => 0,
            Self::Stop => 1,
        }
    }
}

/// Runs an agent until it is stopped.
///
/// # Errors
/// Fails when a part cannot start or stops unexpectedly; the message names the cause and the fix.
pub async fn run(loaded: Loaded, read_again: ReadAgain) -> anyhow::Result<StopMode> {
    if let Some(warning) = model::version::BUILD_WARNING {
        tracing::warn!(target: "agent::agent", "{warning}");
    }
    let limits = &loaded.config.limits;
    let request_bytes = limits.kv_max_value_size.max(limits.txn_max_req_len);
    budget::SizeLimits::configure(crate::memory::of_process(), request_bytes);
    let mut signals = Signals::listen()?;
    let (loaded, issued, received) = tokio::select! {
        issued = request_auto_config(loaded, &read_again) => issued?,
        signal = signals.next() => {
            tracing::info!(target: "agent::agent", ?signal, "Caught while waiting for a certificate from the servers");
            return Ok(StopMode::Stop);
        }
    };
    let (control, mut queue) = ControlHandle::channel();
    let debug_config = loaded.debug_config();
    let mut settings =
        Settings { initial: loaded.settings.clone(), loaded: loaded.settings, pending: Vec::new() };
    let config = Arc::new(loaded.config);
    let mut parts = start::start(config.clone(), debug_config, control.clone(), issued).await?;
    let _reload_socket = reload_socket::serve(control)?;
    let _pid_file = config.pid_file.as_deref().map(PidFile::write).transpose()?;
    tracing::info!(target: "agent::agent", "Consul agent running!");
    let reread = || read_again(&received);
    let result =
        run_until_stopped(&mut parts, &config, &mut settings, &reread, &mut signals, &mut queue)
            .await;
    parts.notifier.stopping();
    let mut ending = match &result {
        Ok((ending, _)) => *ending,
        Err(_) => StopMode::Stop,
    };
    let is_removed = matches!(result, Ok((_, Some(_))));
    tokio::select! {
        () = end(&parts, &config, ending, is_removed) => {}
        signal = signals.next_ending() => {
            tracing::info!(target: "agent::agent", ?signal, "Caught second signal, Exiting");
            ending = StopMode::Stop;
        }
    }
    let (_, response) = result?;
    let queued = std::iter::from_fn(|| queue.try_recv().ok());
    for request in response.map(ControlRequest::Leave).into_iter().chain(queued) {
        if let (ControlRequest::Leave(response), StopMode::Leave) = (request, ending) {
            // The caller may have disconnected.
            let _ = response.send(Ok(()));
        }
    }
    drop(queue);
    parts.stop().await;
    Ok(ending)
}

/// PID file; removed when dropped.
struct PidFile(PathBuf);

impl PidFile {
    /// Writes the PID file. This happens only after the agent has started, so that a second agent
    /// that fails to start does not overwrite the file of the first one.
    fn write(path: &Path) -> anyhow::Result<Self> {
        match std::fs::write(path, std::process::id().to_string()) {
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
                tracing::error!(target: "agent::agent", path = %path.display(), %error, "cannot write the process ID");
            }
            written => written
                .with_context(|| format!("cannot write the process ID to {}", path.display()))?,
        }
        Ok(Self(path.to_owned()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // The file may already be removed.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Requests a certificate from the servers if the agent has none. Received settings have a lower
/// precedence than its own configuration.
async fn request_auto_config(
    loaded: Loaded,
    read_again: &ReadAgain,
) -> anyhow::Result<(Loaded, Option<AutoConfigResult>, Vec<Source>)> {
    let config = &loaded.config;
    let token = start::tokens(config)?.agent();
    let tls = start::load_tls(config)?;
    let issued = Box::pin(auto_config::request_auto_config(config, &tls, token)).await?;
    let settings = issued.as_ref().and_then(|issued| issued.settings.as_ref());
    let Some(settings) = settings else { return Ok((loaded, issued, Vec::new())) };
    let name = "what the servers said (auto_config)".to_owned();
    let received =
        vec![Source { name, format: Format::Json, text: model::to_value(settings).to_string() }];
    let mut again = read_again(&received).map_err(|it| anyhow::Error::msg(it.to_string()))?;
    again.config.node_id.clone_from(&loaded.config.node_id);
    Ok((again, issued, received))
}

type Acknowledgment = Option<tokio::sync::oneshot::Sender<Result<(), LeaveError>>>;

/// Handles control requests and signals until the agent must stop.
async fn run_until_stopped(
    parts: &mut RunningAgent,
    config: &Config,
    settings: &mut Settings,
    read_again: ConfigLoader<'_>,
    signals: &mut Signals,
    queue: &mut mpsc::Receiver<ControlRequest>,
) -> anyhow::Result<(StopMode, Acknowledgment)> {
    let mut files = tokio::time::interval(FILES_INTERVAL);
    let joined = parts.joined.clone();
    files.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = files.tick(), if config.auto_reload_config => {
                // The cause can be in a file that the settings only name, such as a key.
                let is_refused = matches!(*parts.reload_report.borrow(), ReloadReport::Refused(_));
                match read_again() {
                    Ok(new) if is_refused || settings.loaded.changed(&new.settings).next().is_some() => {
                        reload_and_report(parts, settings, read_again).await;
                    }
                    Ok(_) => {}
                    // The log only reports invalid files at the next start or explicit reload.
                    Err(error) => drop(parts.reload_report.send_replace(settings.report(Some(&error)))),
                }
            }
            order = queue.recv() => match order {
                Some(ControlRequest::Leave(response)) => tokio::select! {
                    left = leave_raft(parts, PATIENCE) => match left {
                        Ok(()) => return Ok((StopMode::Leave, Some(response))),
                        // The caller may have disconnected.
                        Err(error) => drop(response.send(Err(error))),
                    },
                    signal = signals.next_ending() => {
                        tracing::info!(target: "agent::agent", ?signal, "Caught while leaving");
                        return Ok((StopMode::Stop, None));
                    }
                },
                Some(ControlRequest::Reload(response)) => {
                    // The caller may have disconnected.
                    let _ = response.send(reload(parts, settings, read_again).await);
                }
                None => return Ok((StopMode::Stop, None)),
            },
            signal = signals.next() => {
                tracing::info!(target: "agent::agent", ?signal, "Caught");
                let leaves = match signal {
                    ReceivedSignal::Hangup => {
                        reload_and_report(parts, settings, read_again).await;
                        continue;
                    }
                    ReceivedSignal::Terminate => config.leave_on_terminate,
                    ReceivedSignal::Interrupt => !config.skip_leave_on_interrupt,
                };
                return Ok((if leaves { StopMode::Leave } else { StopMode::Stop }, None));
            }
            () = joined.notified(), if !parts.notifier.is_ready() => parts.notifier.ready(),
            failure = parts.failure() => return Err(failure),
        }
    }
}

/// Makes a server leave the Raft configuration. It is the only step of a leave that can fail, so it
/// precedes all steps that cannot be undone.
async fn leave_raft(parts: &RunningAgent, patience: Duration) -> Result<(), LeaveError> {
    let Some(server) = &parts.server else { return Ok(()) };
    server.local().leave(patience).await.map_err(|error| {
        tracing::warn!(target: "agent::server", %error, "could not leave the Raft configuration");
        LeaveError::Refused(error)
    })
}

/// Prepares the shutdown: leaves the cluster or transfers leadership. `is_removed` is true if a
/// server has left the Raft configuration already.
async fn end(parts: &RunningAgent, config: &Config, ending: StopMode, is_removed: bool) {
    if let Some(list) = &parts.server_list {
        list.send_clients_away();
    }
    match ending {
        StopMode::Leave => {
            tracing::info!(target: "agent::agent", "Gracefully shutting down agent...");
            if let Some(server) = &parts.server {
                server.hand_over().await;
            }
            if !is_removed {
                // A signal stops the server in any case, and the log has the error.
                let _ = leave_raft(parts, SIGNAL_PATIENCE).await;
            }
            if let Some(wan) = &parts.wan {
                wan.leave(LEAVE_TIMEOUT).await;
            }
            parts.lan.leave(LEAVE_TIMEOUT).await;
            if parts.server.is_some() && parts.lan.member_count() > 1 {
                // HTTP and DNS requests that still arrive are forwarded in the meantime.
                tokio::time::sleep(config.performance.leave_drain_time).await;
            }
        }
        StopMode::Stop => {
            tracing::info!(target: "agent::agent", "Graceful leave disabled. Exiting");
            parts.local.withdraw_tags().await;
            if let Some(server) = &parts.server {
                server.hand_over().await;
            }
            if !config.restart_grace.is_zero() {
                parts.local.expect_restart(config.restart_grace).await;
                announce_restart(&parts.lan, config.restart_grace).await;
            }
        }
    }
}

/// Asks the leader to keep this node healthy for a while.
async fn announce_restart(lan: &serf::Pool, grace: Duration) {
    match lan.set_tag(server::leader::restarts::TAG, &grace.as_secs().to_string()) {
        Ok(()) => tokio::time::sleep(ANNOUNCEMENT_TIME).await,
        Err(error) => tracing::warn!(target: "agent::agent", %error, "cannot announce the restart"),
    }
}

async fn reload_and_report(
    parts: &RunningAgent,
    settings: &mut Settings,
    read_again: ConfigLoader<'_>,
) {
    if let Err(error) = reload(parts, settings, read_again).await {
        tracing::error!(target: "agent::agent", %error, "Failed to reload; keeping the previous configuration");
    }
}

/// Reloads the configuration and notifies the service manager at the start and the end.
async fn reload(
    parts: &RunningAgent,
    settings: &mut Settings,
    read_again: ConfigLoader<'_>,
) -> Result<Reloaded, String> {
    parts.notifier.reloading();
    let reloaded = use_new_settings(parts, settings, read_again).await;
    parts.notifier.reloaded();
    parts.reload_report.send_replace(settings.report(reloaded.as_ref().err()));
    reloaded.map_err(|error| format!("{error:#}"))?;
    Ok(Reloaded { needs_restart: settings.pending.clone() })
}

/// Reloads the configuration and applies the settings that can change at run time. The log names
/// the settings that require a restart.
async fn use_new_settings(
    parts: &RunningAgent,
    settings: &mut Settings,
    read_again: ConfigLoader<'_>,
) -> anyhow::Result<()> {
    let loaded = read_again()?;
    let Loaded { config, warnings, settings: new } = &loaded;
    for warning in warnings {
        tracing::warn!(target: "agent::agent", "{warning}");
    }
    // A mistake in a definition, a watch or a certificate must change nothing.
    let definitions = local::Definitions::read(&config.services, &config.checks)?;
    let watches = parts.watches.prepare(config)?;
    parts.tls.reload(&config.tls)?;
    parts.tokens.configure(config.acl.tokens.clone())?;
    log::set_level(config.log_level.as_str())?;
    parts.rates.configure(&config.limits);
    parts.http_connections.set_max(config.limits.http_max_conns_per_client as usize);
    parts.dns.store(Arc::new(parts.dns.load().reconfigured(config)));
    metrics::refilter(config);
    if let Some(server) = &parts.server {
        server.reconfigure(config);
    }
    parts.local.reconfigure(&config.node_meta, config.discard_check_output);
    parts.local.set_locality(config.locality.clone());
    parts.local.dialers().reload(agent_info::check_tls(&config.tls));
    parts.local.reload(&definitions.services, &definitions.checks).await?;
    parts.watches.replace(watches);
    for setting in settings.loaded.changed(new).filter(|it| it.reloadable) {
        tracing::info!(target: "agent::agent", key = setting.key, "Setting changed");
    }
    // After a rotation with `consul keyring`, the files follow the key that is already in force.
    let key = config.gossip_encryption.key.as_deref();
    let uses_key = key.is_some_and(|key| parts.lan.is_primary_key(key));
    let pending = settings.initial.awaiting_restart(new);
    settings.pending = pending
        .filter(|it| !(it.key == "encrypt" && uses_key))
        .map(|it| PendingSetting { key: it.key.to_owned(), protects_access: it.protects_access })
        .collect();
    for setting in &settings.pending {
        tracing::warn!(
            target: "agent::agent",
            key = setting.key.as_str(),
            "Setting changed in the configuration; restart the agent to apply it"
        );
    }
    loaded.refresh_debug_config(&mut parts.debug_config.lock());
    settings.loaded = loaded.settings;
    tracing::info!(target: "agent::agent", "Configuration reloaded");
    Ok(())
}
