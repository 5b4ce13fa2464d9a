//! Log output: one line per event in the format of Consul's agent, or JSON lines. Destinations are
//! standard output, a rotated file, syslog, and clients of `/v1/agent/monitor`. The level can be
//! changed at run time.
//!
//! Example: `2026-11-22T13:33:37.892Z [INFO]  agent.server: message:
//! key=value`. Targets in the code omit `agent.`.

pub mod file;
mod level;
mod line;
mod monitor;
mod output;
mod rate_limit;
mod sinks;
mod syslog;

use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};
use tracing_subscriber::{Registry, reload};

pub use file::{FileSettings, RotatingFile};
pub use level::UnknownLevel;
pub use monitor::Monitor;
pub use syslog::{Syslog, SyslogError};

use level::{Filter, Verbosity};
use output::Output;

struct Running {
    output: Arc<Output>,
    filter: reload::Handle<Filter, Registry>,
}

static RUNNING: OnceLock<Running> = OnceLock::new();

/// Log outputs besides stdout.
#[derive(Default)]
pub struct LogSettings {
    /// Log level: trace, debug, info, warn or err(or).
    pub level: String,
    /// Use JSON lines instead of text.
    pub json: bool,
    /// Log file, if enabled.
    pub file: Option<RotatingFile>,
    /// Syslog connection, if enabled.
    pub syslog: Option<Syslog>,
}

/// Starts logging. Must be called before anything is logged. Another call in the same process
/// (tests) keeps the first settings.
///
/// # Errors
/// If the level is unknown, or the writer thread cannot be created.
pub fn start(settings: LogSettings) -> anyhow::Result<()> {
    let verbosity = Verbosity::parse(&settings.level)?;
    let output = Arc::new(
        Output::new(verbosity, settings).context("cannot start the thread that writes the log")?,
    );
    let (filter, handle) = reload::Layer::new(Filter(verbosity));
    let subscriber =
        tracing_subscriber::registry().with(output::Events(output.clone()).with_filter(filter));
    if tracing::subscriber::set_global_default(subscriber).is_ok() {
        RUNNING.get_or_init(|| Running { output, filter: handle });
    }
    Ok(())
}

/// Waits up to one second until all log lines are written. Used before the process exits.
pub fn flush() {
    if let Some(running) = RUNNING.get() {
        running.output.flush();
    }
}

/// Returns the current log level if logging has started.
#[must_use]
pub fn level() -> Option<&'static str> {
    RUNNING.get().map(|running| running.output.verbosity().as_str())
}

/// Changes the log level.
///
/// # Errors
/// If `level` is unknown; the log level does not change.
pub fn set_level(level: &str) -> Result<(), UnknownLevel> {
    let verbosity = Verbosity::parse(level)?;
    if let Some(running) = RUNNING.get() {
        running.output.set_verbosity(verbosity);
        refresh(running);
    }
    Ok(())
}

/// Subscribes to the log with a separate level, which may be more verbose than the log's. Returns
/// `None` if logging has not started.
///
/// # Errors
/// If `level` is unknown.
pub fn monitor(level: &str, json: bool) -> Result<Option<Monitor>, UnknownLevel> {
    let verbosity = Verbosity::parse(level)?;
    let Some(running) = RUNNING.get() else { return Ok(None) };
    let monitor = running.output.monitors().add(verbosity, json);
    refresh(running);
    Ok(Some(monitor))
}

/// Updates the global filter to the most verbose level of the log and its monitors.
fn refresh(running: &Running) {
    let wanted = Filter(running.output.max_level());
    // Fails only if the subscriber is gone, and then there is nothing to filter.
    let _ = running.filter.modify(|filter| *filter = wanted);
}

/// Updates the filter after a monitor was closed.
fn forget_watchers() {
    if let Some(running) = RUNNING.get() {
        refresh(running);
    }
}
