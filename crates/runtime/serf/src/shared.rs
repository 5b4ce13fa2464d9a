//! State shared by the tasks and handles of a pool: the protocol core and those who wait for it.
//! The lock of the core is only held during one call, never across an await point.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use gossip::{
    CommandError, GossipCore, JoinCondition, KeyChange, Member, Output, PoolEvent, QueryId,
    QueryRequest, QueryResponses, StreamId, Time, WireError,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, broadcast, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::event_log::EventLog;
use super::{keyring_file, metrics};

/// Maximum number of buffered events for a slow receiver.
const EVENTS_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct PoolState {
    inner: Mutex<Inner>,
    pub(super) events: broadcast::Sender<PoolEvent>,
    /// Notifies the driver about new messages or an earlier deadline.
    pub(super) wake: Notify,
    pub(super) stop: CancellationToken,
    /// Source address of outgoing streams, so that peers and firewalls see the pool's address.
    pub(super) bind_ip: IpAddr,
    /// File for changed keys. The lock ensures that only one task writes it at a time.
    keyring_file: tokio::sync::Mutex<Option<PathBuf>>,
    /// Held while a large state is encoded or decoded, which bounds the CPU time and the memory.
    bulk: Arc<tokio::sync::Mutex<()>>,
    origin: Instant,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) core: GossipCore,
    /// Messages to be sent by the driver.
    outbox: Vec<Output>,
    log: EventLog,
    joins: HashMap<StreamId, oneshot::Sender<Result<(), String>>>,
    questions: HashMap<QueryId, oneshot::Sender<QueryResponses>>,
    pub(super) leaves: Vec<oneshot::Sender<()>>,
    pub(super) forced: Vec<(String, oneshot::Sender<()>)>,
}

impl PoolState {
    pub(super) fn new(
        core: GossipCore,
        bind_ip: IpAddr,
        keyring_file: Option<PathBuf>,
    ) -> PoolState {
        let inner = Inner {
            core,
            outbox: Vec::new(),
            log: EventLog::new(),
            joins: HashMap::new(),
            questions: HashMap::new(),
            leaves: Vec::new(),
            forced: Vec::new(),
        };
        PoolState {
            inner: Mutex::new(inner),
            events: broadcast::Sender::new(EVENTS_MAX),
            wake: Notify::new(),
            stop: CancellationToken::new(),
            bind_ip,
            keyring_file: tokio::sync::Mutex::new(keyring_file),
            bulk: Arc::default(),
            origin: Instant::now(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    pub(super) fn read<T>(&self, look: impl FnOnce(&GossipCore) -> T) -> T {
        look(&self.lock().core)
    }

    /// Returns the members. The list is made when it is needed, and not for each change.
    pub(super) fn members(&self) -> Arc<Vec<Arc<Member>>> {
        self.lock().core.members()
    }

    /// Returns a cipher with the current keys.
    pub(super) fn frame_cipher(&self) -> gossip::FrameCipher {
        self.lock().core.frame_cipher()
    }

    /// Processes a large state on a separate thread, after the earlier ones.
    pub(super) async fn run_bulk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<T> {
        let permit = self.bulk.clone().lock_owned().await;
        Ok(tokio::task::spawn_blocking(move || (work(), permit)).await?.0)
    }

    /// Calls the core. Before this returns, events are sent and completed commands are notified.
    pub(super) fn write<T>(&self, step: impl FnOnce(&mut Inner, Time) -> T) -> T {
        let mut inner = self.lock();
        let now = Time::from(self.origin.elapsed());
        let result = step(&mut inner, now);
        self.settle(&mut inner);
        drop(inner);
        self.wake.notify_one();
        result
    }

    /// Handles a datagram. The next [`PoolState::tick`] publishes its effects, once per batch
    /// instead of once per datagram.
    pub(super) fn receive(&self, from: SocketAddr, bytes: &[u8]) -> Result<(), WireError> {
        let now = Time::from(self.origin.elapsed());
        self.lock().core.on_datagram(now, from, bytes)
    }

    fn settle(&self, inner: &mut Inner) {
        for output in inner.core.drain() {
            match output {
                Output::Event(event) => {
                    inner.log.log(&event);
                    // An error only means that there are no receivers.
                    drop(self.events.send(event));
                }
                Output::Joined { stream, result } => {
                    if let Some(waiter) = inner.joins.remove(&stream) {
                        let _ = waiter.send(result);
                    }
                }
                Output::LeaveDone => {
                    for waiter in inner.leaves.drain(..) {
                        let _ = waiter.send(());
                    }
                }
                Output::ForceLeaveDone { node } => inner.forced.retain(|(name, _)| *name != node),
                Output::Answered { query, responses } => {
                    if let Some(waiter) = inner.questions.remove(&query) {
                        let _ = waiter.send(responses);
                    }
                }
                Output::Datagram { .. } | Output::Connect { .. } | Output::StoreKeys { .. } => {
                    inner.outbox.push(output);
                }
            }
        }
    }

    pub(super) fn join(
        &self,
        addr: SocketAddr,
        condition: Option<JoinCondition>,
    ) -> oneshot::Receiver<Result<(), String>> {
        let (done, wait) = oneshot::channel();
        self.write(|inner, now| {
            let stream = inner.core.join_if(now, addr, condition);
            inner.joins.insert(stream, done);
        });
        wait
    }

    pub(super) fn send_query(
        &self,
        question: QueryRequest,
    ) -> Result<oneshot::Receiver<QueryResponses>, CommandError> {
        let (done, wait) = oneshot::channel();
        self.write(|inner, now| {
            let query = inner.core.send_query(now, question)?;
            inner.questions.insert(query, done);
            Ok(wait)
        })
    }

    /// Writes the keys to the keyring file, if there is one, and reports the result to the core.
    pub(super) async fn store_keys(&self, change: KeyChange) {
        let file = self.keyring_file.lock().await;
        let result = match file.clone() {
            Some(path) => {
                let keys = self.lock().core.keys_after(change);
                let written =
                    tokio::task::spawn_blocking(move || keyring_file::write(&path, &keys)).await;
                match written {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(error)) => Err(error.to_string()),
                    Err(error) => Err(error.to_string()),
                }
            }
            None => Ok(()),
        };
        if let Err(error) = &result {
            tracing::error!(%error, "cannot store the changed gossip keys");
        }
        self.write(|inner, now| inner.core.keys_stored(now, change, result));
        // The next change must start from the result of this one.
        drop(file);
    }

    /// Runs the timers. Returns the messages to send and the time of the next call.
    pub(super) fn tick(&self) -> (Vec<Output>, Option<Instant>) {
        let mut inner = self.lock();
        let now = Time::from(self.origin.elapsed());
        let is_due = inner.core.next_deadline().is_some_and(|at| at <= now);
        let started = std::time::Instant::now();
        if let Some(summary) = inner.log.advance(now) {
            tracing::info!(target: "agent::serf", "serf: further events, which the level debug lists: {summary}");
        }
        inner.core.on_timer(now);
        self.settle(&mut inner);
        let next = inner.core.next_deadline().map(|at| self.origin + at.as_duration());
        let tally = inner.core.take_tally();
        let outbox = std::mem::take(&mut inner.outbox);
        drop(inner);
        if is_due {
            metrics::round(started);
        }
        metrics::record(&tally);
        (outbox, next)
    }

    pub(super) fn instant(&self, at: Time) -> Instant {
        self.origin + at.as_duration()
    }
}
