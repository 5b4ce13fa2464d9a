//! State of the peer status polls on one server: its feature level, the digest of its state at the
//! last checkpoint, and the result of the last comparison.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use model::version::CONCORD_VERSION;
use parking_lot::Mutex;
use rpc::pool::ConnectionPool;
use serde::{Deserialize, Serialize};
use state::Level;
use tokio::sync::Notify;

use crate::blocking::run_blocking;
use crate::cluster_id::ClusterId;
use crate::readiness::{Progress, Reports};
use crate::types::{LogId, PeerId, Vote};

/// Response of a server to a status poll.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    /// Highest level that it supports.
    pub level: Level,
    /// Version of its program. Other versions may encode the same state differently.
    pub version: String,
    pub digest: Option<Digest>,
    pub link: Link,
    /// True if its disk accepts entries.
    pub can_store: bool,
    /// Last entry of its log.
    pub last: Option<LogId>,
    /// Its offer to lead, if it could.
    pub reach: Option<Reach>,
    /// Position of its state.
    pub progress: Option<Progress>,
}

/// Result of the last status poll by a voter that keeps up with its leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Reach {
    pub server: uuid::Uuid,
    /// Number of members that responded, including itself.
    pub members: usize,
}

/// Contact of a server with the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Link {
    /// It receives nothing from a leader.
    #[default]
    None,
    /// It receives the log, but has no route for requests.
    ReceiveOnly,
    /// It leads this cluster, or has contact with its leader in both directions.
    Connected(ClusterId),
}

/// SHA-256 hash of the state at a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digest {
    pub index: u64,
    pub hash: String,
}

/// Result of the last comparison of states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Index of the checkpoint.
    pub index: u64,
    /// Number of servers that were compared, including the leader.
    pub compared: usize,
    /// Names of the servers whose state differs from the most common one.
    pub diverged: Vec<String>,
}

/// State of the peer status polls on one server.
pub(crate) struct PeerStatusPoll {
    pub level: Level,
    pub pool: ConnectionPool,
    /// State at the last checkpoint, until its digest is computed.
    pending: Mutex<Option<state::Snapshot>>,
    has_pending: Notify,
    digest: Mutex<Option<Digest>>,
    pub comparison: Mutex<Comparison>,
    pub reach: Mutex<Option<Reach>>,
    /// Servers that responded to the last status poll without an offer to lead.
    pub unfit: Mutex<BTreeSet<PeerId>>,
    /// Vote with which this server leads, although the others would do better without it.
    pub stuck: Mutex<Option<Vote>>,
    /// True if this server would be a poor leader, and the others may still elect a better one.
    pub lets_others_lead: AtomicBool,
    /// True if another server has asked this one since its own last status poll.
    pub was_asked: AtomicBool,
    /// True while this server installs a snapshot or finishes a restore.
    pub is_replacing_state: AtomicBool,
    pub reports: Reports,
}

impl PeerStatusPoll {
    pub fn new(level: Level, pool: ConnectionPool) -> Arc<Self> {
        Arc::new(Self {
            level,
            pool,
            pending: Mutex::default(),
            has_pending: Notify::new(),
            digest: Mutex::default(),
            comparison: Mutex::default(),
            reach: Mutex::default(),
            unfit: Mutex::default(),
            stuck: Mutex::default(),
            lets_others_lead: AtomicBool::new(false),
            was_asked: AtomicBool::new(false),
            is_replacing_state: AtomicBool::new(false),
            reports: Reports::default(),
        })
    }

    /// Returns the highest level that this server supports.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Returns the response of this server.
    pub fn status(&self) -> Status {
        Status {
            level: self.level,
            version: CONCORD_VERSION.to_owned(),
            digest: self.digest.lock().clone(),
            link: Link::None,
            can_store: false,
            last: None,
            reach: *self.reach.lock(),
            progress: None,
        }
    }

    /// Schedules the digest of the state at a checkpoint.
    pub fn checkpoint(&self, state: state::Snapshot) {
        *self.pending.lock() = Some(state);
        self.has_pending.notify_one();
    }

    pub(super) async fn compute_digests(&self) {
        loop {
            self.has_pending.notified().await;
            let Some(state) = self.pending.lock().take() else { continue };
            match run_blocking(move || digest(&state)).await.and_then(|digest| digest) {
                Ok(digest) => *self.digest.lock() = Some(digest),
                Err(error) => {
                    tracing::warn!(target: "agent::server", %error, "failed to compute the state digest");
                }
            }
        }
    }
}

struct Hasher(aws_lc_rs::digest::Context);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn digest(state: &state::Snapshot) -> io::Result<Digest> {
    let mut writer =
        BufWriter::new(Hasher(aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA256)));
    state.write_to(&mut writer)?;
    let Hasher(hasher) = writer.into_inner().map_err(io::IntoInnerError::into_error)?;
    Ok(Digest { index: state.index(), hash: model::hex(hasher.finish()) })
}
