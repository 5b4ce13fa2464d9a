//! Change streams: server-sent events with only the changed rows, requested with `?stream` on keys
//! and on the health of a service.
//!
//! Changes are not queued. The next result is requested after the client has read the previous one,
//! so a slow client receives several changes of a key as one. Each stream stores the names of its
//! rows, which are needed to detect deletions, and a queue of events; both are limited.
//!
//! The rows that are being sent share one budget. A stream can drop them after any event and read
//! the rest again, so a slow client never keeps that memory from other streams.

mod instances;
mod known;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body as HttpBody, Bytes};
use backend::Backend;
use budget::{
    Account, Class, FairQueue, Overloaded, Permit, Principal, Queue, RequestContext, Reservation,
};
use futures::stream::{self, Stream, StreamExt as _};
use http::header::{CACHE_CONTROL, HeaderValue};
use model::{Key, KvEntry, KvPosition, KvSince, Timestamp, Token};
use serde::Serialize;
use serde_json::json;
use server::operation::{self, Instances, TypedQuery};
use server::request::{Consistency, ReadMeta, ReadOptions, RequestError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::extract::{Call, parse_u64};
use super::limits::{
    STREAM_FRAMES_MAX, STREAM_KEEPALIVE, STREAM_KEY_BYTES, STREAM_PERMIT_TIME,
    STREAM_QUEUED_FRAME_BYTES_MAX, STREAM_RESET_AFTER_RESTORE, STREAM_ROWS_MAX, STREAM_STALL_MAX,
};
use super::reply::{Failure, HttpResult, Reply};

/// Comment that keeps a connection alive.
const NOTHING_NEW: &[u8] = b": nothing new\n\n";

/// Streams the changes of the keys with a prefix.
pub async fn keys(call: &Call<'_>, prefix: Key) -> HttpResult {
    let source = StreamSource::new(call)?;
    let resume = resume_index(call)?;
    let memory = call.admit_stream(0).await?;
    let replaced = call.token_replaced();
    Ok(reply(start(memory, move |frames| {
        until(replaced, watch_keys(source, frames, prefix, resume))
    })))
}

/// Streams the changes in the result of a health query.
pub async fn health(call: &Call<'_>, query: TypedQuery<Instances>) -> HttpResult {
    let source = StreamSource::new(call)?;
    let resume = resume_index(call)?;
    let query = call.of_peer(query);
    let memory = call.admit_stream(0).await?;
    let replaced = call.token_replaced();
    Ok(reply(start(memory, move |frames| {
        until(replaced, instances::watch(source, frames, query, resume))
    })))
}

/// Ends a stream when its default token is replaced. The client then returns with the new one.
fn until(
    replaced: impl Future<Output = ()>,
    watch: impl Future<Output = Result<(), End>>,
) -> impl Future<Output = Result<(), End>> {
    // An `async fn` would have space for two copies of the large future.
    let watch = Box::pin(watch);
    async move {
        tokio::select! {
            ended = watch => ended,
            () = replaced => Err(End::Because("the default token of the agent has changed".to_owned())),
        }
    }
}

/// Returns the index from which to continue: `Last-Event-ID`, otherwise `?index`; 0 for everything.
fn resume_index(call: &Call<'_>) -> Result<u64, Failure> {
    let header = call.headers.get("last-event-id").and_then(|value| value.to_str().ok());
    match header.unwrap_or_else(|| call.query.text("index")) {
        "" => Ok(0),
        text => parse_u64(text).map_err(|_| Failure::bad_request("Invalid index")),
    }
}

fn start<F, W>((memory, account): (Reservation, Account), watch: F) -> impl Stream<Item = Bytes>
where
    F: FnOnce(Frames) -> W,
    W: Future<Output = Result<(), End>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(STREAM_FRAMES_MAX);
    let (reason_sender, cause) = oneshot::channel();
    let context = RequestContext { source: account.flow().source, ..RequestContext::default() };
    let watch = context.scope(watch(Frames { sender: sender.clone(), account }));
    tokio::spawn(async move {
        // A waiting query must not outlive its connection, which the limits count.
        let ended = tokio::select! {
            ended = watch => ended,
            () = sender.closed() => Err(End::Gone),
        };
        drop(memory);
        if let Err(End::Because(reason)) = ended {
            // The client may have disconnected.
            drop(reason_sender.send(reason));
        }
    });
    let frames =
        stream::unfold(receiver, async |mut receiver| Some((receiver.recv().await?, receiver)));
    let last = stream::once(cause)
        .filter_map(async |cause| Some(frame("end", None, &json!({"Reason": cause.ok()?}))));
    frames.chain(last)
}

fn reply(frames: impl Stream<Item = Bytes> + Send + 'static) -> Reply {
    let body = HttpBody::from_stream(frames.map(Ok::<Bytes, std::convert::Infallible>));
    let reply = Reply::stream(HeaderValue::from_static("text/event-stream"), body);
    reply.with_header(CACHE_CONTROL, HeaderValue::from_static("no-cache"))
}

/// Reason for the end of a stream.
enum End {
    /// Error reported to the client.
    Because(String),
    /// The client has disconnected.
    Gone,
}

impl From<RequestError> for End {
    fn from(error: RequestError) -> Self {
        Self::Because(error.to_string())
    }
}

impl From<Overloaded> for End {
    fn from(error: Overloaded) -> Self {
        Self::Because(format!("{error}; resume from the last event ID"))
    }
}

/// Sender of events to the client.
struct Frames {
    sender: mpsc::Sender<Bytes>,
    /// Caller whose memory the stream uses.
    account: Account,
}

/// Memory for the rows that a stream is sending.
struct RowPermit {
    permit: Permit,
    /// Time from which other streams can claim it.
    end: Instant,
}

impl RowPermit {
    fn new(permit: Permit) -> Self {
        Self { permit, end: Instant::now() + STREAM_PERMIT_TIME }
    }

    /// Returns when the time is over and another stream waits for memory.
    async fn claimed(&self, queue: &FairQueue) {
        if self.permit.is_empty() {
            return std::future::pending().await;
        }
        tokio::time::sleep_until(self.end).await;
        while !queue.has_waiters() {
            tokio::time::sleep(STREAM_PERMIT_TIME).await;
        }
    }
}

impl Frames {
    fn queue(&self) -> &FairQueue {
        self.account.controller().queue(Queue::StreamRows)
    }

    /// Takes memory that the stream holds while its client does not read.
    fn take(&self, bytes: usize) -> Result<Reservation, End> {
        self.reserve(Class::Stream, bytes)
    }

    fn reserve(&self, class: Class, bytes: usize) -> Result<Reservation, End> {
        Ok(self.account.try_reserve(class, bytes)?)
    }

    /// Takes memory for rows to send, if it is free.
    fn try_permit(&self, bytes: usize) -> Option<RowPermit> {
        self.queue().try_acquire(bytes).map(RowPermit::new)
    }

    /// Waits for memory for rows to send. The caller must hold no rows.
    async fn wait_for_permit(&self, bytes: usize) -> RowPermit {
        let mut waiting = pin!(self.account.acquire(Queue::StreamRows, bytes));
        loop {
            match timeout(STREAM_KEEPALIVE, &mut waiting).await {
                Ok(permit) => return RowPermit::new(permit),
                // With a full queue, the client has something to read.
                Err(_) => drop(self.sender.try_send(Bytes::from_static(NOTHING_NEW))),
            }
        }
    }

    /// Waits until the queue has capacity for this number of events.
    async fn await_capacity(&self, count: usize) -> Result<(), End> {
        match timeout(STREAM_STALL_MAX, self.sender.reserve_many(count)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(End::Gone),
            Err(_) => {
                let seconds = STREAM_STALL_MAX.as_secs();
                Err(End::Because(format!(
                    "the client has not read for {seconds} seconds; resume from the last event ID"
                )))
            }
        }
    }

    async fn send(&self, frame: Bytes) -> Result<(), End> {
        let is_large = frame.len() > STREAM_QUEUED_FRAME_BYTES_MAX;
        let frame = self.reserve(Class::Response, frame.len())?.attach(frame);
        self.await_capacity(if is_large { STREAM_FRAMES_MAX } else { 1 }).await?;
        // Nothing else sends, so the capacity is still there.
        self.sender.try_send(frame).map_err(|_| End::Gone)
    }

    /// Sends an event, unless the permit is claimed first. Returns whether it was sent. If not, the
    /// caller must drop its rows and the permit, and wait for [`Self::drained`].
    async fn offer(&self, frame: Bytes, permit: &RowPermit) -> Result<bool, End> {
        tokio::select! {
            biased;
            sent = self.send(frame) => sent.map(|()| true),
            () = permit.claimed(self.queue()) => Ok(false),
        }
    }

    /// Waits until the client has taken all events.
    async fn drained(&self) -> Result<(), End> {
        self.await_capacity(STREAM_FRAMES_MAX).await
    }

    async fn event(
        &self,
        event: &str,
        index: Option<u64>,
        data: &impl Serialize,
    ) -> Result<(), End> {
        self.send(frame(event, index, data)).await
    }
}

/// Encodes one event. Its optional ID is an index: everything up to it has been sent.
fn frame(event: &str, index: Option<u64>, data: &impl Serialize) -> Bytes {
    let mut text = index.map(|index| format!("id: {index}\n")).unwrap_or_default().into_bytes();
    text.extend_from_slice(format!("event: {event}\ndata: ").as_bytes());
    text.extend_from_slice(&model::to_json(data).unwrap_or_default());
    text.extend_from_slice(b"\n\n");
    // The budget counts the length.
    text.into_boxed_slice().into()
}

/// Source of a change stream.
#[derive(Clone)]
pub struct StreamSource {
    backend: Backend,
    datacenter: String,
    token: Token,
    consistency: Consistency,
    max_stale_ms: Option<u64>,
    filter: String,
}

impl StreamSource {
    /// Creates a source for the local datacenter, without a token, a filter or a maximum age.
    #[must_use]
    pub fn anonymous(backend: Backend, consistency: Consistency) -> Self {
        let (datacenter, token, max_stale_ms, filter) = Default::default();
        Self { backend, datacenter, token, consistency, max_stale_ms, filter }
    }

    /// Returns the encoded events for the keys with a prefix, after the event ID `resume`, or from
    /// the start for 0. An error ends the stream with the event `end`.
    pub fn keys(self, prefix: Key, resume: u64) -> impl Stream<Item = Bytes> {
        let account = self.backend.admission().account(Principal::Anonymous);
        start((Reservation::default(), account), move |frames| {
            watch_keys(self, frames, prefix, resume)
        })
    }

    fn new(call: &Call<'_>) -> Result<Self, Failure> {
        let (consistency, max_stale_ms) = call.consistency()?;
        Ok(Self {
            backend: call.state.backend.clone(),
            datacenter: call.query.text("dc").to_owned(),
            token: call.token(),
            consistency,
            max_stale_ms,
            filter: call.query.text("filter").to_owned(),
        })
    }

    /// Reads the next rows to send, when there is memory for them.
    async fn next(
        &self,
        frames: &Frames,
        query: TypedQuery<KvSince>,
        min_index: u64,
    ) -> Result<(ReadMeta, KvSince, RowPermit), End> {
        let (meta, rows) = self.read(query.clone(), min_index).await?;
        let bytes = usize::try_from(server::cost::weight(&rows)).unwrap_or(usize::MAX);
        if let Some(permit) = frames.try_permit(bytes) {
            return Ok((meta, rows, permit));
        }
        drop(rows);
        let permit = frames.wait_for_permit(bytes).await;
        let (meta, rows) = self.read(query, 0).await?;
        Ok((meta, rows, permit))
    }

    fn options(&self, min_index: u64) -> ReadOptions {
        ReadOptions {
            consistency: self.consistency,
            max_stale_ms: self.max_stale_ms,
            min_index,
            wait_ms: u64::try_from(STREAM_KEEPALIVE.as_millis()).unwrap_or(u64::MAX),
            filter: self.filter.clone(),
            ..ReadOptions::default()
        }
    }

    async fn read<T>(&self, query: TypedQuery<T>, min_index: u64) -> Result<(ReadMeta, T), End> {
        let options = self.options(min_index);
        Ok(self.backend.send(&self.datacenter, self.token.clone(), query.with(options)).await?)
    }

    /// Returns whether even the leader is below an index that this stream has seen, because the
    /// servers have started again without their data.
    async fn is_rebuilt(&self, prefix: &Key, seen: u64) -> bool {
        let leader = Self { consistency: Consistency::Default, ..self.clone() };
        let from = Some(KvPosition::after(seen));
        let read = leader.read(operation::key_changes(prefix.clone(), seen, from), 0);
        read.await.is_ok_and(|(_, changes)| changes.index < seen)
    }

    async fn known_keys(&self, prefix: &Key) -> Result<BTreeSet<Key>, End> {
        let (_, keys) = self.read(operation::keys(prefix.clone()), 0).await?;
        within_limit(keys.len()).map(|()| keys.into_iter().collect())
    }
}

fn within_limit(rows: usize) -> Result<(), End> {
    if rows <= STREAM_ROWS_MAX {
        return Ok(());
    }
    Err(End::Because(format!(
        "{rows} rows are more than a stream may watch ({STREAM_ROWS_MAX}): watch a longer prefix"
    )))
}

/// Keys that a client has, and the memory for them.
#[derive(Default)]
struct KnownKeys {
    keys: BTreeSet<Key>,
    /// Size of the keys in memory.
    bytes: usize,
    /// Reservation, with its size.
    memory: (Reservation, usize),
}

impl KnownKeys {
    fn new(keys: BTreeSet<Key>) -> Self {
        Self { bytes: keys.iter().map(Self::size).sum(), keys, ..Self::default() }
    }

    fn size(key: &Key) -> usize {
        key.len() + STREAM_KEY_BYTES
    }

    fn apply(&mut self, event: &KeyEvent) {
        match event {
            KeyEvent::Put(entry) if self.keys.insert(entry.key.clone()) => {
                self.bytes += Self::size(&entry.key);
            }
            KeyEvent::Delete { key, .. } if self.keys.remove(key) => self.bytes -= Self::size(key),
            _ => {}
        }
    }

    /// Adjusts the reservation to the keys. It has some slack, so that this is rare.
    fn charge(&mut self, frames: &Frames) -> Result<(), End> {
        within_limit(self.keys.len())?;
        if !(self.memory.1 / 2..=self.memory.1).contains(&self.bytes) {
            let bytes = self.bytes + self.bytes / 16;
            self.memory = Default::default();
            self.memory = (frames.take(bytes)?, bytes);
        }
        Ok(())
    }
}

/// Stream of keys, with what its client has received.
struct KeyStream {
    source: StreamSource,
    frames: Frames,
    prefix: Key,
    known: KnownKeys,
    /// Index up to which the deletions are sent.
    deleted: u64,
    /// Position of the first entry that is not sent.
    from: KvPosition,
    /// Index of the last page.
    seen: u64,
    restored_at: Timestamp,
    /// True until the event `current` has ended the first list.
    is_listing: bool,
}

/// Page of changes.
struct KeyPage {
    /// Index for the next blocking query.
    wait_for: u64,
    changes: KvSince,
    /// Start of the next page.
    next: KvPosition,
    permit: RowPermit,
}

async fn watch_keys(
    source: StreamSource,
    frames: Frames,
    prefix: Key,
    resume: u64,
) -> Result<(), End> {
    // Read the keys first. Later deletions are included in the following changes, so none are
    // missed.
    let keys = if resume == 0 { BTreeSet::new() } else { source.known_keys(&prefix).await? };
    let mut known = KnownKeys::new(keys);
    known.charge(&frames)?;
    let mut stream = KeyStream {
        source,
        frames,
        prefix,
        known,
        deleted: resume,
        from: KvPosition::after(resume),
        seen: 0,
        restored_at: Timestamp::default(),
        is_listing: true,
    };
    let mut page = stream.begin(resume).await?;
    loop {
        let wait_for = stream.send(page).await?;
        page = stream.follow(wait_for).await?;
    }
}

impl KeyStream {
    async fn read(&self, min_index: u64) -> Result<KeyPage, End> {
        let prefix = self.prefix.clone();
        let from = Some(self.from.clone());
        let query = operation::key_changes(prefix, self.deleted, from);
        let (meta, mut changes, permit) = self.source.next(&self.frames, query, min_index).await?;
        let next = changes.next.take().unwrap_or(KvPosition::after(changes.index));
        Ok(KeyPage { wait_for: meta.index, changes, next, permit })
    }

    /// Returns the first page: of the changes after the event ID `resume`, or of all entries.
    async fn begin(&mut self, resume: u64) -> Result<KeyPage, End> {
        if resume == 0 {
            return self.list().await;
        }
        let page = self.read(0).await?;
        let changes = &page.changes;
        let restore_age = backend::tokens::now().0.saturating_sub(changes.restored_at.0);
        let is_resumed = resume <= changes.index
            && changes.is_complete
            && changes.deleted.is_empty()
            && Duration::from_nanos(restore_age) > STREAM_RESET_AFTER_RESTORE;
        if is_resumed { Ok(page) } else { self.reset(page).await }
    }

    /// Returns the first page of all entries, for a client that has none.
    async fn list(&mut self) -> Result<KeyPage, End> {
        self.known = KnownKeys::default();
        (self.deleted, self.from, self.is_listing) = (0, KvPosition::after(0), true);
        let mut page = self.read(0).await?;
        page.changes.deleted.clear();
        Ok(page)
    }

    /// Starts again, because a page does not continue what the client has.
    async fn reset(&mut self, page: KeyPage) -> Result<KeyPage, End> {
        let index = page.changes.index;
        drop(page);
        self.frames.event("reset", None, &json!({"Index": index})).await?;
        self.list().await
    }

    /// Waits for the next page.
    async fn follow(&mut self, mut wait_for: u64) -> Result<KeyPage, End> {
        loop {
            let page = self.read(wait_for).await?;
            let changes = &page.changes;
            let is_lower = changes.index < self.seen;
            if is_lower && !self.source.is_rebuilt(&self.prefix, self.seen).await {
                // The response came from a server that is behind.
                wait_for = wait_for.max(page.wait_for);
                continue;
            }
            if is_lower || !changes.is_complete || changes.restored_at != self.restored_at {
                return self.reset(page).await;
            }
            return Ok(page);
        }
    }

    /// Sends as much of a page as its permit allows. Returns the index for the next query: 0 if
    /// more changes are already there.
    async fn send(&mut self, page: KeyPage) -> Result<u64, End> {
        let KeyPage { wait_for, changes, next, permit } = page;
        let index = changes.index;
        (self.seen, self.restored_at) = (index, changes.restored_at);
        let is_empty = changes.entries.is_empty() && changes.deleted.is_empty();
        let events = self.events(changes).await?;
        let unsent = &events[self.send_events(&events, &next, &permit).await?..];
        let is_cut = !unsent.is_empty();
        let is_last = next == KvPosition::after(index);
        let deletion = unsent.iter().find(|event| event.entry().is_none());
        self.deleted = deletion.map_or(index, |event| event.index().saturating_sub(1));
        self.from = unsent.iter().find_map(KeyEvent::entry).map_or(next, KvPosition::of);
        drop((events, permit));
        if is_cut {
            self.frames.drained().await?;
        }
        if is_cut || !is_last {
            return Ok(0);
        }
        if std::mem::take(&mut self.is_listing) {
            self.frames.event("current", Some(index), &json!({"Index": index})).await?;
        } else if is_empty {
            self.frames.send(format!("id: {index}\n: nothing new\n\n").into()).await?;
        }
        Ok(wait_for)
    }

    /// Returns the events for changes, ordered by index.
    async fn events(&self, changes: KvSince) -> Result<Vec<KeyEvent>, End> {
        let under = |prefix: &Key| {
            let prefix = prefix.clone();
            self.known.keys.range(prefix.clone()..).take_while(move |key| key.starts_with(&prefix))
        };
        // A deleted key may represent a recursive delete. The remaining keys then determine which
        // ones were deleted.
        let is_tree = |key: &Key| under(key).any(|other| other != key);
        let left = if changes.deleted.iter().any(|(key, _)| is_tree(key)) {
            self.source.known_keys(&self.prefix).await?
        } else {
            BTreeSet::new()
        };
        let mut changed: BTreeSet<&Key> = changes.entries.iter().map(|entry| &entry.key).collect();
        let mut events = Vec::new();
        for (prefix, at) in &changes.deleted {
            for key in under(prefix).filter(|key| *key == prefix || !left.contains(*key)) {
                if changed.insert(key) {
                    events.push(KeyEvent::Delete { key: key.clone(), modify_index: *at });
                }
            }
        }
        events.extend(changes.entries.into_iter().map(KeyEvent::Put));
        events.sort_by_key(KeyEvent::index);
        Ok(events)
    }

    /// Sends events until the permit is claimed, and returns their number. The last event of each
    /// index has an ID, unless the next page has entries up to that index.
    async fn send_events(
        &mut self,
        events: &[KeyEvent],
        next: &KvPosition,
        permit: &RowPermit,
    ) -> Result<usize, End> {
        for (number, event) in events.iter().enumerate() {
            let at = event.index();
            let is_last_of_index = events.get(number + 1).is_none_or(|it| it.index() != at);
            let id = (is_last_of_index && at < next.index).then_some(at);
            let name = if event.entry().is_some() { "put" } else { "delete" };
            if !self.frames.offer(frame(name, id, event), permit).await? {
                return self.known.charge(&self.frames).map(|()| number);
            }
            self.known.apply(event);
        }
        self.known.charge(&self.frames).map(|()| events.len())
    }
}

/// Data of an event. It shares its memory with the state until it is sent.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
enum KeyEvent {
    Put(Arc<KvEntry>),
    Delete { key: Key, modify_index: u64 },
}

impl KeyEvent {
    fn index(&self) -> u64 {
        match self {
            Self::Put(entry) => entry.modify_index,
            Self::Delete { modify_index, .. } => *modify_index,
        }
    }

    fn entry(&self) -> Option<&KvEntry> {
        match self {
            Self::Put(entry) => Some(entry),
            Self::Delete { .. } => None,
        }
    }
}
