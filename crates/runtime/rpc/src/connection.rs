//! Client side of an RPC connection. Calls are multiplexed; one task writes frames and another
//! reads them.
//!
//! Dropping the future of a call cancels it (`Cancel`). If the connection breaks, every pending
//! call fails with [`CallError::Lost`], and the server may or may not have executed it.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use budget::limits::MESSAGE_FREE_BYTES;
use budget::{Account, AdmissionController, Permit, Principal, Queue, SizeLimits};
use bytes::{Buf as _, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::frame::{
    ConnectionKind, Frame, FrameError, HANDSHAKE_RESPONSE_BYTES, HEADER_BYTES, HandshakeRequest,
    HandshakeResponse, Kind,
};
use super::wire::{Reader, Wire, Writer};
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
    /// The connection broke, or the response timed out. The call may or may not have been executed.
    #[error("{0}")]
    Lost(String),
    /// The call was executed, but this agent has too little memory for its response.
    #[error("the response is too large for the memory of this agent")]
    TooLarge,
}

impl CallError {
    /// Returns whether the call was certainly not executed and can be retried on another server.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        matches!(self, Self::NotSent(_) | Self::Refused)
    }
}

/// Number that no call has. A server that stops refuses it after the response to its last write: no
/// call without a response has changed anything, and none will.
pub(super) const ALL_CALLS: u64 = 0;

/// Response to a call, with the memory for decoding it.
type Outcome = Result<(Bytes, Permit), CallError>;

type PendingCalls = HashMap<u64, oneshot::Sender<Outcome>>;

/// Limits for the replies on a connection.
enum Replies {
    /// Replies of a server, which can need this many bytes when they are decoded. A larger one only
    /// fails its call.
    OfServer(usize, Account),
    /// Replies up to this length. The caller limits their decoding.
    UpTo(usize),
}

struct Shared {
    /// Pending calls; `None` once the connection is closed.
    waiting: Mutex<Option<PendingCalls>>,
    next_call: AtomicU64,
    closed: CancellationToken,
}

impl Shared {
    fn with_waiting<R>(&self, act: impl FnOnce(&mut Option<PendingCalls>) -> R) -> R {
        // The map stays valid if a thread panics while holding the lock, because entries are only
        // inserted and removed.
        act(&mut self.waiting.lock())
    }

    fn close(&self, reason: &str) {
        self.close_with(&CallError::Lost(reason.to_owned()));
    }

    fn close_with(&self, error: &CallError) {
        self.closed.cancel();
        if let Some(waiting) = self.with_waiting(Option::take) {
            for (_, sender) in waiting {
                // The caller may have stopped waiting.
                let _ = sender.send(Err(error.clone()));
            }
        }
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
    is_sent: bool,
    call: u64,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        let waited = self
            .connection
            .shared
            .with_waiting(|it| it.as_mut().is_some_and(|it| it.remove(&self.call).is_some()));
        if waited && self.is_sent {
            let frame =
                Frame { kind: Kind::Cancel, method: 0, call: self.call, payload: Bytes::new() };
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
            let mut wire = dial.wrap(stream).await.map_err(|refusal| refusal.to_string())?;
            let mut response = [0; HANDSHAKE_RESPONSE_BYTES];
            let exchange = async {
                wire.writer.write_all(&hello.encode()).await?;
                wire.writer.flush().await?;
                wire.reader.read_exact(&mut response).await
            };
            // With TLS 1.3, the server's rejection of our certificate arrives in place of the
            // response.
            exchange.await.map_err(|error: std::io::Error| reason(&error))?;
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
            Ok(HandshakeResponse::Accepted) => {
                // A client agent has no state.
                let factor = if hello.is_from_server { 1 } else { 2 };
                let bytes_max = SizeLimits::get().decoded_reply_bytes_max.saturating_mul(factor);
                let account = admission.account(Principal::Internal("replies of servers"));
                let capacity = queue_capacity(hello.connection_kind, hello.is_from_server);
                Ok(Self::run(wire, Replies::OfServer(bytes_max, account), capacity))
            }
            Ok(HandshakeResponse::WrongServer) => {
                Err(not_sent("another server has this address now".to_owned()))
            }
            Ok(HandshakeResponse::WrongVersion) => {
                Err(not_sent("it uses another version of the protocol".to_owned()))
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

    /// Runs calls over a connection whose handshake is complete, with a limit for the size of
    /// responses, in bytes.
    #[must_use]
    pub fn run_limited(wire: Wire, frame_max: usize) -> Self {
        Self::run(wire, Replies::UpTo(frame_max), limits::WRITE_QUEUE_FRAMES)
    }

    fn run(wire: Wire, replies: Replies, capacity: usize) -> Self {
        let Wire { reader, writer } = wire;
        let (frames, queue) = mpsc::channel(capacity);
        let shared = Arc::new(Shared {
            waiting: Mutex::new(Some(HashMap::new())),
            next_call: AtomicU64::new(ALL_CALLS + 1),
            closed: CancellationToken::new(),
        });
        tokio::spawn(write_frames(writer, queue, shared.closed.clone()));
        tokio::spawn(read_replies(reader, shared.clone(), replies));
        Self { frames, shared }
    }

    /// Returns whether the connection is closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared.closed.is_cancelled()
    }

    /// Returns whether another clone exists, such as the clone of a pending call.
    pub(crate) fn is_in_use(&self) -> bool {
        self.frames.strong_count() > 1
    }

    /// Closes the connection. All pending calls fail with [`CallError::Lost`].
    pub fn close(&self, reason: &str) {
        self.shared.close(reason);
    }

    /// Calls a method and waits for the response. There is no timeout; the caller sets one. Calls
    /// are sent in the order in which their futures are first polled.
    ///
    /// A large response counts toward the budget for replies until the task next waits. A caller
    /// that keeps it or its rows for longer needs another budget.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(&self, method: u8, payload: Bytes) -> Result<Bytes, CallError> {
        let closed = || CallError::NotSent("the connection was closed".to_owned());
        let call = self.shared.next_call.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        let open =
            self.shared.with_waiting(|it| it.as_mut().map(|it| it.insert(call, sender)).is_some());
        if !open {
            return Err(closed());
        }
        let mut guard = CancelOnDrop { connection: self, call, is_sent: false };
        let frame = Frame { kind: Kind::Call, method, call, payload };
        if self.frames.send(frame).await.is_err() {
            return Err(closed());
        }
        guard.is_sent = true;
        let (payload, memory) = response
            .await
            .unwrap_or_else(|_| Err(CallError::Lost("the connection was closed".to_owned())))?;
        memory.keep_until_task_waits();
        Ok(payload)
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

/// Returns the number of frames that can wait to be written to a connection.
pub(super) fn queue_capacity(kind: ConnectionKind, is_between_servers: bool) -> usize {
    if is_between_servers && kind == ConnectionKind::Requests {
        limits::SERVER_WRITE_QUEUE_FRAMES
    } else {
        limits::WRITE_QUEUE_FRAMES
    }
}

/// Writes frames until the queue or the connection closes. Queued frames are combined into one
/// write.
pub(super) async fn write_frames(
    mut writer: Writer,
    mut queue: mpsc::Receiver<Frame>,
    closed: CancellationToken,
) {
    let mut buffer = BytesMut::new();
    let mut has_backlog = false;
    loop {
        let frame = tokio::select! {
            frame = queue.recv() => frame,
            () = closed.cancelled() => None,
        };
        let Some(frame) = frame else { break };
        let mut large = append(frame, &mut buffer);
        // Let other tasks queue their frames first, so that one write carries all of them and wakes
        // the peer only once. With a backlog, that would limit the connection to one batch for each
        // pass of the scheduler, and a busy server makes only a few passes per second.
        if !has_backlog {
            tokio::task::yield_now().await;
        }
        while large.is_empty() && buffer.len() < limits::WRITE_BATCH_BYTES {
            let Ok(frame) = queue.try_recv() else { break };
            large = append(frame, &mut buffer);
        }
        has_backlog = buffer.len() >= limits::WRITE_BATCH_BYTES && !queue.is_empty();
        let write = async {
            writer.write_all(&buffer).await?;
            writer.write_all(&large).await?;
            writer.flush().await
        };
        let written = tokio::select! {
            written = timeout(limits::FRAME_TIMEOUT, write) => matches!(written, Ok(Ok(()))),
            () = closed.cancelled() => false,
        };
        if !written {
            break;
        }
        buffer.clear();
        if buffer.capacity() > limits::IDLE_BUFFER_BYTES && queue.is_empty() {
            buffer = BytesMut::new();
        }
    }
    closed.cancel();
    // TLS signals the end of a connection (`close_notify`). It is not an error if this cannot be
    // delivered.
    let _ = timeout(limits::CLOSE_TIMEOUT, writer.shutdown()).await;
}

/// Adds a frame to a batch. A large payload is not copied but returned, and must follow the batch.
fn append(frame: Frame, batch: &mut BytesMut) -> Bytes {
    if frame.payload.len() > limits::WRITE_BATCH_BYTES {
        frame.encode_header(batch);
        return frame.payload;
    }
    frame.encode(batch);
    Bytes::new()
}

/// Reads the next frame. Returns `Ok(None)` at the end of the connection.
pub(super) async fn read_frame(
    reader: &mut Reader,
    buffer: &mut BytesMut,
    max: usize,
) -> Result<Option<Frame>, ReadError> {
    loop {
        if let Some(frame) = Frame::decode(buffer, max)? {
            let kept_max = if buffer.is_empty() {
                limits::IDLE_BUFFER_BYTES
            } else {
                limits::WRITE_BATCH_BYTES
            };
            if frame.payload.len() > kept_max {
                // An idle connection would otherwise keep the memory of its largest frame.
                *buffer = BytesMut::from(&buffer[..]);
            }
            return Ok(Some(frame));
        }
        // The buffer grows with the received data, by a factor of two at most, and not with the
        // length that the peer announces.
        buffer.reserve(buffer.len().clamp(limits::IDLE_BUFFER_BYTES, limits::READ_BYTES_MAX));
        let count = if buffer.is_empty() {
            match reader.read_buf(buffer).await {
                // A killed process does not send the `close_notify` that TLS requires. Between
                // frames, no data is lost.
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => 0,
                read => read?,
            }
        } else {
            timeout(limits::FRAME_TIMEOUT, reader.read_buf(buffer))
                .await
                .map_err(|_| ReadError::Slow)??
        };
        if count == 0 {
            return if buffer.is_empty() { Ok(None) } else { Err(ReadError::Cut) };
        }
    }
}

/// Reason why reading from a connection failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("timed out waiting for the rest of a frame")]
    Slow,
    #[error("the connection ended in the middle of a frame")]
    Cut,
}

/// Reads at least `count` bytes into the buffer.
pub(super) async fn fill(
    reader: &mut Reader,
    buffer: &mut BytesMut,
    count: usize,
) -> Result<(), ReadError> {
    while buffer.len() < count {
        buffer.reserve(count);
        let read = timeout(limits::FRAME_TIMEOUT, reader.read_buf(buffer)).await;
        if read.map_err(|_| ReadError::Slow)?? == 0 {
            return Err(ReadError::Cut);
        }
    }
    Ok(())
}

/// Discards the frame with this length that starts the buffer.
pub(super) async fn skip_frame(
    reader: &mut Reader,
    buffer: &mut BytesMut,
    length: usize,
) -> Result<(), ReadError> {
    let buffered = buffer.len().min(4 + length);
    buffer.advance(buffered);
    let rest = (4 + length - buffered) as u64;
    let skip = async { tokio::io::copy(&mut reader.take(rest), &mut tokio::io::sink()).await };
    let skipped = timeout(limits::FRAME_TIMEOUT, skip).await.map_err(|_| ReadError::Slow)??;
    if skipped < rest { Err(ReadError::Cut) } else { Ok(()) }
}

impl Replies {
    /// Reads the next frame. Returns the number of its call in place of one that is too large.
    async fn read(
        &self,
        reader: &mut Reader,
        buffer: &mut BytesMut,
    ) -> Result<Option<Result<Frame, u64>>, ReadError> {
        let (kept_max, skipped_max) = match *self {
            Self::OfServer(..) => {
                (SizeLimits::get().reply_bytes_max.min(limits::FRAME_TO_CLIENT_MAX), usize::MAX)
            }
            Self::UpTo(max) => (max, max),
        };
        match read_frame(reader, buffer, kept_max).await {
            Err(ReadError::Frame(FrameError::Length(length)))
                if (HEADER_BYTES..=skipped_max).contains(&length) =>
            {
                fill(reader, buffer, 4 + HEADER_BYTES).await?;
                // The length, the kind and the method precede the number.
                let call = (&buffer[6..]).get_u64_le();
                skip_frame(reader, buffer, length).await.map(|()| Some(Err(call)))
            }
            read => read.map(|frame| frame.map(Ok)),
        }
    }

    /// Waits for the memory to decode a reply. Nothing is read meanwhile, so replies do not pile up;
    /// the wait is short, because no holder of that memory waits for anything.
    async fn admit(&self, payload: Bytes) -> Outcome {
        let (Self::OfServer(bytes_max, account), true) = (self, payload.len() > MESSAGE_FREE_BYTES)
        else {
            return Ok((payload, Permit::default()));
        };
        let bytes = decoded_size::of_reply(&payload);
        if bytes > *bytes_max {
            return Err(CallError::TooLarge);
        }
        let taken = account.enqueue(Queue::Replies, bytes + payload.len()).await;
        taken.map(|permit| (payload, permit)).map_err(|error| CallError::Lost(error.to_string()))
    }
}

async fn read_replies(mut reader: Reader, shared: Arc<Shared>, replies: Replies) {
    let mut buffer = BytesMut::new();
    let reason = loop {
        let read = tokio::select! {
            read = replies.read(&mut reader, &mut buffer) => read,
            () = shared.closed.cancelled() => break "the connection was closed".to_owned(),
        };
        let (call, payload) = match read {
            Ok(Some(Ok(frame))) => match frame.kind {
                Kind::Reply => (frame.call, Ok(frame.payload)),
                Kind::Refused if frame.call == ALL_CALLS => {
                    let error = CallError::NotSent("the server is stopping".to_owned());
                    return shared.close_with(&error);
                }
                Kind::Refused => (frame.call, Err(CallError::Refused)),
                Kind::Call | Kind::Cancel => {
                    break "the server sent an unexpected frame".to_owned();
                }
            },
            Ok(Some(Err(call))) => (call, Err(CallError::TooLarge)),
            Ok(None) => break "the server closed the connection".to_owned(),
            Err(error) => break error.to_string(),
        };
        let sender = shared.with_waiting(|it| it.as_mut().and_then(|it| it.remove(&call)));
        if let Some(sender) = sender {
            let outcome = async { replies.admit(payload?).await }.await;
            // The caller may have stopped waiting.
            let _ = sender.send(outcome);
        }
    };
    shared.close(&reason);
}
