//! State that a server has in memory during a migration from Consul. The `migration` module works
//! on it.

use std::collections::BTreeSet;
use std::time::Duration;

use migration::{Leaders, Source};
use model::ErrorReason;
use parking_lot::Mutex;
use server::request::RequestError;
use tokio::sync::{Notify, RwLock, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// State of a migration on this server, besides the replicated one.
pub(crate) struct Migrator {
    /// Consul, if this server is configured to follow it.
    pub(crate) source: Option<Source>,
    /// Shared by forwarded requests, and exclusive during the switch.
    pub(crate) hold: RwLock<()>,
    /// Notified after the switch.
    pub(crate) switched: Notify,
    /// Notified when the copy should be updated without the usual delay.
    pub(crate) outdated: Notify,
    /// Requests for the switch. The task that follows Consul executes them, so that no client can
    /// cancel one halfway.
    pub(crate) switches: Mutex<Option<mpsc::Sender<SwitchOrder>>>,
    pub(crate) progress: Mutex<Progress>,
    /// Knowledge about the servers of Consul, if its client agents stay.
    pub(crate) leaders: Mutex<Leaders>,
    /// Cancelled once the client agents of Consul no longer read from its servers.
    pub(crate) sole_source: CancellationToken,
}

/// Request for the switch.
pub(crate) struct SwitchOrder {
    pub(crate) is_partial: bool,
    pub(crate) pause_max: Duration,
    /// State of Consul, if its client agents stay.
    pub(crate) standstill: Option<Standstill>,
    /// Receives the time for which requests were held.
    pub(crate) done: oneshot::Sender<Result<Duration, RequestError>>,
}

/// State of Consul while all of its servers refuse writes.
pub(crate) struct Standstill {
    /// Last index of its log.
    pub(crate) last_index: u64,
    /// Server that must lead during the switch.
    pub(crate) leader: String,
    /// True if that server leads already.
    pub(crate) is_leading: bool,
}

/// Snapshot of Consul that the copy equals.
pub(crate) struct Copied {
    /// Index of its last change of data.
    pub(crate) source_index: u64,
    /// Index of its last entry of the log.
    pub(crate) log_index: u64,
    /// End of its download.
    pub(crate) received: Instant,
}

/// Returns the error for a copy that can succeed if it is repeated, such as during an election.
pub(crate) fn failed_copy(cause: impl std::fmt::Display) -> RequestError {
    RequestError::failed(cause.to_string()).with_reason(ErrorReason::AwaitingCopy)
}

/// Result of the comparisons of this leader.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    /// Time of the last resumption. A comparison that began earlier does not count.
    pub(crate) resumed: Option<Instant>,
    /// Start of the last successful comparison.
    pub(crate) compared: Option<Instant>,
    /// Time that it took.
    pub(crate) duration: Duration,
    pub(crate) source_index: u64,
    pub(crate) records: u64,
    pub(crate) digest: String,
    pub(crate) left_out: Vec<String>,
    /// Findings about the copied data; see [`migration::differences`].
    pub(crate) differences: std::sync::Arc<BTreeSet<String>>,
    pub(crate) last_error: String,
    /// True if the contents of the last snapshot were refused.
    pub(crate) is_refused: bool,
}

/// Logs findings of [`migration::differences`], up to a limit.
pub(crate) fn log_differences<'a>(mut findings: impl Iterator<Item = &'a String>) {
    for finding in findings.by_ref().take(migration::limits::LOGGED_DIFFERENCES_MAX) {
        tracing::warn!(target: "agent::migration", "data of Consul needs attention: {finding}");
    }
    let count = findings.count();
    if count > 0 {
        tracing::warn!(target: "agent::migration", count, "more data of Consul needs attention: list it with `consul migrate plan` or `consul snapshot inspect`");
    }
}

impl Migrator {
    pub(crate) fn new(source: Option<Source>) -> Self {
        Self {
            source,
            hold: RwLock::default(),
            switched: Notify::new(),
            outdated: Notify::new(),
            switches: Mutex::default(),
            progress: Mutex::default(),
            leaders: Mutex::default(),
            sole_source: CancellationToken::new(),
        }
    }
}
