//! Client side of an RPC connection. Calls are multiplexed; one task writes frames and another
//! reads them.
//!
//! Dropping the future of a call cancels it (`Cancel`). If the connection breaks, every pending
//! call fails with [`CallError::Lost`], and the server may or may not have executed it.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use budget::limits::MESSAGE_FREE_BYTES;
use budget::{Account, AdmissionController, Class, Permit, Principal, Queue, SizeLimits};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::frame::{
    ALL_CALLS, Frame, HANDSHAKE_RESPONSE_BYTES, HandshakeRequest, HandshakeResponse, Kind,
};
use super::mux::{
    FrameReader, Mux, Outbox, PartialMessage, ReadError, SERVED_CALL, ServedCall, queue_capacity,
};
use super::wire::Wire;
use super::{decoded_size, limits};
use crate::tls::{Dial, Refusal, reason};

/// Reason why a call received no response.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The connection could not be opened, or it broke before the call was sent. The call was not
    /// executed.
    #[error("{0}")]
    NotSent(String),
    /// The server rejected the call because too many are in flight, or because it is stopping.
    #[error(
        "the server is stopping or has too many requests in flight; retry later, and if this persists, raise its \
         memory or limits.request_memory_max_bytes"
    )]
    Refused,
    /// The server worked until it began to stop. The call has changed nothing.
    #[error("the server is stopping")]
    Stopping,
    /// The connection broke, or the response timed out. The call may or may not have been executed.
    #[error("{0}")]
    Lost(String),
    /// The call was executed, but this agent has too little memory for its response.
    #[error(transparent)]
    Unread(#[from] UnreadReply),
}

/// Reason why this agent has discarded a response. Another server would send the same one.
#[derive(Clone, Debug, thiserror::Error)]
pub enum UnreadReply {
    /// The response never fits.
    #[error("the response is too large for the memory of this agent")]
    TooLarge,
    /// Other requests use the memory.
    #[error(transparent)]
    Overloaded(budget::Overloaded),
}

impl CallError {
    /// Returns whether the call was certainly not executed and can be retried on another server.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        matches!(self, Self::NotSent(_) | Self::Refused | Self::Stopping)
    }
}

/// Encoded response to a call, with the permit for the memory to decode it.
///
/// Other large replies wait for that permit, so decode and drop the reply before the next `await`.
/// A caller that keeps the decoded rows for longer needs another budget.
pub struct ReceivedReply {
    payload: Bytes,
    _permit: Permit,
}

impl ReceivedReply {
    /// Creates a reply that needs no permit.
    pub(crate) fn uncounted(payload: Bytes) -> Self {
        Self { payload, _permit: Permit::default() }
    }

    /// Decodes the reply, and then releases its permit.
    pub fn decode_with<T>(self, decode: impl FnOnce(&[u8]) -> T) -> T {
        decode(&self.payload)
    }
}

impl std::ops::Deref for ReceivedReply {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.payload
    }
}

impl std::fmt::Debug for ReceivedReply {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "reply of {} bytes", self.payload.len())
    }
}

/// End of a call.
type Outcome = Result<ReceivedReply, CallError>;

/// Limits for the replies on a connection.
struct Replies {
    /// Maximum length of a reply. A longer one only fails its call.
    length_max: usize,
    /// Maximum memory of a decoded reply; `None` if the caller limits the decoding.
    decoded_bytes_max: Option<usize>,
    account: Account,
}

/// Call without a response.
struct PendingCall {
    sender: oneshot::Sender<Outcome>,
    /// Start of the call, or a recent time at which its request or reply has progressed.
    progressed_at: Instant,
    /// Call of another agent for which this server makes the call.
    served: Option<ServedCall>,
    reply: Option<Box<PartialMessage>>,
}

impl PendingCall {
    fn note_progress(&mut self) {
        if self.progressed_at.elapsed() >= limits::PROGRESS_INTERVAL / 2 {
            self.progressed_at = Instant::now();
            self.served.iter().for_each(ServedCall::report_progress);
        }
    }
}

/// Calls of a connection.
struct Calls {
    pending: HashMap<u64, PendingCall>,
    last_call: u64,
    /// End of the last round trip.
    answered_at: Instant,
    /// Last call before `answered_at`. Only the reply to a later one is a new round trip: blocking
    /// queries also return if nothing reaches the server any more.
    answered_call: u64,
}

impl Calls {
    fn note_round_trip(&mut self) {
        (self.answered_at, self.answered_call) = (Instant::now(), self.last_call);
    }
}

struct Shared {
    calls: Mutex<Calls>,
    mux: Arc<Mux>,
    /// Address of the server, for the log.
    peer: SocketAddr,
}

impl Shared {
    fn close(&self, error: &CallError) {
        self.mux.closed.cancel();
        let pending = std::mem::take(&mut self.calls.lock().pending);
        for call in pending.into_values() {
            // The caller may have stopped waiting.
            let _ = call.sender.send(Err(error.clone()));
        }
    }

    fn with_call<R>(&self, call: u64, act: impl FnOnce(&mut PendingCall) -> R) -> Option<R> {
        self.calls.lock().pending.get_mut(&call).map(act)
    }

    fn answered_at(&self) -> Instant {
        self.calls.lock().answered_at
    }

    /// Pings whenever there was no round trip for a while, until the connection closes.
    async fn keep_alive(&self) {
        while !self.mux.closed.is_cancelled() {
            let answered_at = self.answered_at();
            sleep_until(answered_at + limits::PING_INTERVAL).await;
            if self.answered_at() == answered_at {
                self.close_if_stuck(limits::PING_TIMEOUT).await;
            }
        }
    }

    /// See [`Connection::close_if_stuck`]. It counts single seconds, so that a pause of this
    /// process is not taken for silence of the server.
    async fn close_if_stuck(&self, wait: Duration) -> bool {
        let start = Instant::now();
        self.mux.update(|outbox| outbox.owes_ping = true);
        let mut silent_seconds = 0;
        while silent_seconds < wait.as_secs() {
            let before = self.mux.bytes_read();
            sleep(Duration::from_secs(1)).await;
            if self.answered_at() >= start || self.mux.closed.is_cancelled() {
                return false;
            }
            let is_busy =
                self.mux.bytes_read().wrapping_sub(before) >= limits::USABLE_BYTES_PER_SECOND;
            silent_seconds += u64::from(!is_busy && !self.mux.delays_pings());
        }
        let peer = self.peer;
        let silence = self.answered_at().elapsed().as_secs();
        telemetry::count("rpc.stuck_connections", &[]);
        tracing::warn!(
            %peer,
            "closed a connection that has not answered for {silence}s; if the server works, check the \
             proxies and firewalls on the way"
        );
        self.close(&CallError::Lost(format!("the connection to {peer} has stopped answering")));
        true
    }
}

/// Open connection. Clones share it, and it closes when the last clone is dropped.
#[derive(Clone)]
pub struct Connection {
    frames: mpsc::Sender<Frame>,
    shared: Arc<Shared>,
}

/// Guard that cancels a call if its future is dropped before the response arrives.
struct CancelOnDrop<'a> {
    connection: &'a Connection,
    /// True while the server may work on the call.
    is_running: bool,
    call: u64,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.connection.shared.calls.lock().pending.remove(&self.call);
        if self.is_running {
            let frame = Frame::empty(Kind::Cancel, self.call);
            // A lost frame would leave a blocking query in the memory of the server for minutes.
            if let Err(mpsc::error::TrySendError::Full(frame)) =
                self.connection.frames.try_send(frame)
                && let Ok(runtime) = tokio::runtime::Handle::try_current()
            {
                let frames = self.connection.frames.clone();
                runtime.spawn(async move { frames.send(frame).await.is_ok() });
            }
        }
    }
}

impl Connection {
    /// Opens a connection and sends the handshake. `source` is the address to which this agent is
    /// bound.
    ///
    /// # Errors
    /// Returns [`CallError::NotSent`] with the address and the cause.
    pub async fn open(
        source: Option<IpAddr>,
        address: SocketAddr,
        hello: HandshakeRequest,
        dial: Dial,
        admission: &AdmissionController,
    ) -> Result<Self, CallError> {
        Self::open_observed(source, address, hello, dial, admission, &|_| ()).await
    }

    /// Like [`Self::open`], and passes the reason for a failed handshake to `observer`.
    pub(crate) async fn open_observed(
        source: Option<IpAddr>,
        address: SocketAddr,
        hello: HandshakeRequest,
        dial: Dial,
        admission: &AdmissionController,
        observer: &(dyn Fn(&Refusal) + Sync),
    ) -> Result<Self, CallError> {
        let not_sent = |cause: String| {
            CallError::NotSent(format!("cannot reach the server at {address}: {cause}"))
        };
        let stream = match timeout(limits::CONNECT_TIMEOUT, connect(source, address)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(not_sent(error.to_string())),
            Err(_) => return Err(not_sent("connecting took too long".to_owned())),
        };
        tune(&stream).map_err(|error| not_sent(error.to_string()))?;
        let handshake = async {
            let mut wire =
                dial.wrap(stream).await.inspect_err(observer).map_err(|it| it.to_string())?;
            let mut response = [0; HANDSHAKE_RESPONSE_BYTES];
            let exchange = async {
                wire.writer.write_all(&hello.encode()).await?;
                wire.writer.flush().await?;
                wire.reader.read_exact(&mut response).await
            };
            // With TLS 1.3, the server's rejection of our certificate arrives in place of the
            // response.
            exchange.await.map_err(|error: std::io::Error| {
                let cause = reason(&error);
                observer(&error.into());
                cause
            })?;
            Ok::<_, String>((wire, response))
        };
        // Boxed because the handshake state is large and connections are opened deep inside other
        // futures.
        let (wire, response) = match timeout(limits::HANDSHAKE_TIMEOUT, Box::pin(handshake)).await {
            Ok(Ok(greeted)) => greeted,
            Ok(Err(cause)) => return Err(not_sent(cause)),
            Err(_) => return Err(not_sent("no response to the handshake".to_owned())),
        };
        match HandshakeResponse::decode(response) {
            Ok(HandshakeResponse::Accepted) => Ok(Self::to_server(wire, address, hello, admission)),
            Ok(HandshakeResponse::WrongServer) => {
                Err(not_sent("another server has this address now".to_owned()))
            }
            Ok(HandshakeResponse::WrongVersion) => {
                let text = "it uses another version of the protocol; run the same version of Concord on both";
                Err(not_sent(text.to_owned()))
            }
            Ok(HandshakeResponse::Full) => Err(not_sent(Refusal::Overloaded.to_string())),
            Ok(HandshakeResponse::WantsTls) => {
                Err(not_sent("it only accepts TLS; set verify_outgoing and ca_file".to_owned()))
            }
            Ok(HandshakeResponse::NotAServer) => Err(not_sent(
                "it requires a server certificate, which this agent does not have".to_owned(),
            )),
            Ok(HandshakeResponse::WantsCertificate) => {
                let text = "it wants a certificate: give this agent a cert_file and a key_file, or auto_encrypt.tls";
                Err(not_sent(text.to_owned()))
            }
            Ok(HandshakeResponse::AutoConfigDisabled) => {
                let text = "it issues no certificates; set auto_encrypt.allow_tls or auto_config.authorization there";
                Err(not_sent(text.to_owned()))
            }
            Err(error) => Err(not_sent(error.to_string())),
        }
    }

    /// Runs calls to a server that has accepted the handshake `hello`.
    pub(crate) fn to_server(
        wire: Wire,
        peer: SocketAddr,
        hello: HandshakeRequest,
        admission: &AdmissionController,
    ) -> Self {
        let sizes = SizeLimits::get();
        // A client agent has no state.
        let factor = if hello.is_from_server { 1 } else { 2 };
        let replies = Replies {
            length_max: sizes.reply_bytes_max.min(limits::FRAME_TO_CLIENT_MAX),
            decoded_bytes_max: Some(sizes.decoded_reply_bytes_max.saturating_mul(factor)),
            account: admission.account(Principal::Internal("replies of servers")),
        };
        let kind = hello.connection_kind;
        Self::run(
            wire,
            peer,
            replies,
            queue_capacity(kind, hello.is_from_server),
            kind.is_of_raft(),
        )
    }

    /// Runs calls to a peered cluster, whose partial replies count for `account`. The caller limits
    /// their decoding.
    #[must_use]
    pub fn to_peer(wire: Wire, peer: SocketAddr, account: Account) -> Self {
        // A peer has the same limit whichever side dials.
        let replies =
            Replies { length_max: limits::FRAME_TO_SERVER_MAX, decoded_bytes_max: None, account };
        Self::run(wire, peer, replies, limits::WRITE_QUEUE_FRAMES, false)
    }

    fn run(
        wire: Wire,
        peer: SocketAddr,
        replies: Replies,
        capacity: usize,
        is_ordered: bool,
    ) -> Self {
        let (frames, queue) = mpsc::channel(capacity);
        let mux = Mux::new(Outbox::new(is_ordered), CancellationToken::new());
        let reader = FrameReader::new(wire.reader, mux.clone());
        let calls = Mutex::new(Calls {
            pending: HashMap::new(),
            last_call: ALL_CALLS,
            answered_at: Instant::now(),
            answered_call: ALL_CALLS,
        });
        let shared = Arc::new(Shared { calls, mux, peer });
        let [writing, reading, pinging] = [(); 3].map(|()| shared.clone());
        tokio::spawn(async move {
            let on_progress = |calls: Vec<u64>| {
                for call in calls {
                    writing.with_call(call, PendingCall::note_progress);
                }
            };
            writing.mux.write_frames(wire.writer, queue, on_progress).await;
        });
        tokio::spawn(async move {
            let read = replies.receive(reader, &reading);
            reading.close(&match reading.mux.closed.run_until_cancelled(read).await {
                Some(Ok(end)) => end,
                Some(Err(error)) => CallError::Lost(error.to_string()),
                None => CallError::Lost("the connection was closed".to_owned()),
            });
        });
        tokio::spawn(
            async move { pinging.mux.closed.run_until_cancelled(pinging.keep_alive()).await },
        );
        Self { frames, shared }
    }

    /// Returns whether the connection is closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared.mux.closed.is_cancelled()
    }

    /// Returns the end of the last round trip.
    pub(crate) fn answered_at(&self) -> Instant {
        self.shared.answered_at()
    }

    /// Sends a ping, and closes the connection if no round trip ends within `wait`. Seconds in
    /// which data arrives at a usable rate do not count. The task returns whether it has closed it.
    pub(crate) fn close_if_stuck(&self, wait: Duration) -> JoinHandle<bool> {
        let shared = self.shared.clone();
        tokio::spawn(async move { shared.close_if_stuck(wait).await })
    }

    /// Returns whether another clone exists, such as the clone of a pending call.
    pub(crate) fn is_in_use(&self) -> bool {
        self.frames.strong_count() > 1
    }

    /// Closes the connection. All pending calls fail with [`CallError::Lost`].
    pub fn close(&self, reason: &str) {
        self.shared.close(&CallError::Lost(reason.to_owned()));
    }

    /// Calls a method and waits for the response. On the connections of Raft, calls arrive in the
    /// order in which their futures are first polled.
    ///
    /// # Errors
    /// Returns [`Elapsed`] if neither the request nor the reply has progressed for `limit`, here or
    /// on a later hop. For the inner error, see [`CallError`].
    pub async fn call(
        &self,
        method: u8,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Result<ReceivedReply, CallError>, Elapsed> {
        let (sender, response) = oneshot::channel();
        let mut progressed_at = Instant::now();
        let call = {
            let served = SERVED_CALL.try_with(ServedCall::clone).ok();
            let Calls { pending, last_call, .. } = &mut *self.shared.calls.lock();
            *last_call += 1;
            pending.insert(*last_call, PendingCall { sender, progressed_at, served, reply: None });
            *last_call
        };
        let mut guard = CancelOnDrop { connection: self, call, is_running: false };
        let mut exchange = pin!(async {
            let is_large = payload.len() > limits::CHUNK_BYTES;
            let frame = Frame { kind: Kind::Call, method, call, payload };
            if self.is_closed() || self.frames.send(frame).await.is_err() {
                return Err(CallError::NotSent("the connection was closed".to_owned()));
            }
            guard.is_running = true;
            let outcome = response
                .await
                .unwrap_or_else(|_| Err(CallError::Lost("the connection was closed".to_owned())));
            // Each side can refuse a large message at its first chunk, and does not need the rest.
            guard.is_running = matches!(outcome, Err(CallError::Unread(_)));
            if is_large {
                self.shared.mux.update(|outbox| outbox.discard(call));
            }
            outcome
        });
        loop {
            let elapsed = match timeout_at(progressed_at + limit, &mut exchange).await {
                Ok(response) => return Ok(response),
                Err(elapsed) => elapsed,
            };
            let latest = self.shared.with_call(call, |it| it.progressed_at);
            // A call that is no longer pending has its reply, which waits for memory.
            let latest = latest.unwrap_or_else(Instant::now);
            if std::mem::replace(&mut progressed_at, latest) == latest {
                return Err(elapsed);
            }
        }
    }
}

/// Connects from the source address, unless that is a wildcard or cannot reach the destination.
async fn connect(source: Option<IpAddr>, address: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    let reaches = |source: &IpAddr| {
        source.is_ipv4() == address.is_ipv4()
            && (address.ip().is_loopback() || !source.is_loopback())
    };
    if let Some(source) = source.filter(|source| !source.is_unspecified() && reaches(source)) {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    socket.connect(address).await
}

/// Configures an RPC socket: disables Nagle's algorithm and enables keepalive probes, which detect
/// an unreachable peer.
pub fn tune(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(stream);
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(limits::KEEPALIVE_IDLE)
        .with_interval(limits::KEEPALIVE_INTERVAL)
        .with_retries(limits::KEEPALIVE_RETRIES);
    socket.set_tcp_keepalive(&keepalive)?;
    platform::set_user_timeout(
        stream,
        limits::KEEPALIVE_IDLE + limits::KEEPALIVE_INTERVAL * limits::KEEPALIVE_RETRIES,
    )
}

/// Complete reply, or the reason why a call gets none.
type Arrival = Result<Bytes, CallError>;

impl Replies {
    /// Passes the replies to their calls until the connection ends. Returns the error for the calls
    /// that are still pending.
    async fn receive(
        &self,
        mut reader: FrameReader,
        shared: &Shared,
    ) -> Result<CallError, ReadError> {
        loop {
            let Some(frame) = reader.next().await? else {
                return Ok(CallError::Lost("the server closed the connection".to_owned()));
            };
            let call = frame.call;
            if frame.kind == Kind::Refused && call == ALL_CALLS {
                return Ok(CallError::Stopping);
            }
            let Some(arrival) = self.accept(frame, shared)? else { continue };
            let pending = {
                let mut calls = shared.calls.lock();
                if call > calls.answered_call {
                    calls.note_round_trip();
                }
                calls.pending.remove(&call)
            };
            if let Some(PendingCall { sender, .. }) = pending {
                let outcome = async { self.admit(arrival?, &shared.mux).await }.await;
                // The caller may have stopped waiting.
                let _ = sender.send(outcome);
            }
        }
    }

    /// Handles a frame. Returns `None` unless it ends a call.
    fn accept(&self, mut frame: Frame, shared: &Shared) -> Result<Option<Arrival>, ReadError> {
        let call = frame.call;
        match frame.kind {
            Kind::Ack => {
                shared.mux.update(|outbox| outbox.note_ack(frame, Instant::now()))?;
                shared.calls.lock().note_round_trip();
            }
            Kind::Progress => {
                shared.with_call(call, PendingCall::note_progress);
            }
            Kind::Reply => return Ok(Some(Ok(frame.payload))),
            Kind::Refused => return Ok(Some(Err(CallError::Refused))),
            Kind::Begin | Kind::Chunk => {
                shared.mux.update(|outbox| outbox.note_chunk(Instant::now()));
                let mut calls = shared.calls.lock();
                let Some(pending) = calls.pending.get_mut(&call) else { return Ok(None) };
                if frame.kind == Kind::Begin {
                    match self.begin(frame.take_message_length()?) {
                        Ok(reply) => pending.reply = Some(Box::new(reply)),
                        Err(error) => return Ok(Some(Err(error))),
                    }
                }
                pending.note_progress();
                let reply = pending.reply.as_mut().ok_or(ReadError::Unexpected(frame.kind))?;
                return Ok(reply.push(&frame.payload)?.map(|(payload, _)| Ok(payload)));
            }
            Kind::Call | Kind::Cancel => return Err(ReadError::Unexpected(frame.kind)),
        }
        Ok(None)
    }

    /// Reserves the memory for the chunks of a reply.
    fn begin(&self, length: usize) -> Result<PartialMessage, CallError> {
        if length > self.length_max {
            return Err(UnreadReply::TooLarge.into());
        }
        let memory =
            self.account.try_reserve(Class::Response, length).map_err(UnreadReply::Overloaded)?;
        Ok(PartialMessage::new(length, memory))
    }

    /// Waits for the memory to decode a reply. Nothing is read meanwhile, so replies do not pile
    /// up; the wait is short, because no holder of that memory waits for anything.
    async fn admit(&self, payload: Bytes, mux: &Mux) -> Outcome {
        let Some(bytes_max) = self.decoded_bytes_max.filter(|_| payload.len() > MESSAGE_FREE_BYTES)
        else {
            return Ok(ReceivedReply::uncounted(payload));
        };
        let bytes = decoded_size::of_reply(&payload);
        if bytes > bytes_max {
            return Err(UnreadReply::TooLarge.into());
        }
        let taken = self.account.enqueue(Queue::Replies, bytes + payload.len());
        let permit = mux.delaying_pings(taken).await.map_err(UnreadReply::Overloaded)?;
        Ok(ReceivedReply { payload, _permit: permit })
    }
}
