//! TCP streams of a pool: one frame in, at most one frame out, within a deadline. Memory use is
//! proportional to received bytes and limited for all streams together.
//!
//! The state of a large pool has megabytes. It is encoded, decoded and compared on a separate
//! thread and without the lock of the core, so that probes are answered in the meantime.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use backend::listen::Callers;
use budget::{
    AdmissionController, Class, Flow, PendingConnection, PendingConnections, PendingLimits,
    Reservation,
};
use gossip::wire::stream::{Frame, FrameReader};
use gossip::{GossipCore, LazyFrame, OpenedFrame, WireError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::metrics;
use super::shared::PoolState;

/// Limits of incoming streams. A regular stream takes milliseconds.
const STREAMS: PendingLimits =
    PendingLimits { per_address: 128, total: 128, time: Duration::from_secs(120) };
/// Time after which an incoming stream without progress is closed.
const STALL_MAX: Duration = Duration::from_secs(10);
/// Maximum number of bytes in the frames of all incoming streams.
const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Size of a received frame above which it is decoded on a separate thread, in bytes.
const BULK_BYTES: usize = 64 * 1024;
/// Number of responses that newer streams do not displace. Without them, no response would be
/// completed while thousands of agents join.
const PROTECTED_RESPONSES: usize = 64;
/// Time by which each byte extends the deadline of a stream, for a rate of at least 500 kbit/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(16);
/// Maximum number of bytes that are discarded after a rejection, so that the peer receives it.
const DISCARDED_BYTES_MAX: u64 = 1024 * 1024;
/// Buffer size for reading.
const READ_BYTES: usize = 8 * 1024;

/// Received frame, or the reason why it does not match the encryption of the pool.
type Opened = Result<OpenedFrame, WireError>;

pub(super) async fn accept(shared: Arc<PoolState>, tcp: TcpListener) {
    let mut tasks = JoinSet::new();
    let open = PendingConnections::new(STREAMS);
    let memory = AdmissionController::isolated(FRAME_BYTES_MAX);
    let protected = Arc::new(Semaphore::new(PROTECTED_RESPONSES));
    loop {
        let (stream, from) = tokio::select! {
            Some(_) = tasks.join_next() => continue,
            accepted = Callers::Agents.accept("gossip", || tcp.accept()) => accepted,
        };
        if !shared.read(|core| core.allows(from.ip())) {
            tracing::debug!(%from, "gossip stream from an address outside the allowed networks");
            continue;
        }
        metrics::TCP_ACCEPT.count();
        let shared = shared.clone();
        let protected = protected.clone();
        let pending = open.admit(from.ip());
        let reservation = memory.account(Flow::unverified(Some(from.ip()))).open(Class::Request);
        tasks.spawn(async move {
            tokio::select! {
                served = serve(&shared, stream, from, reservation, &pending, &protected) => if let Err(error) = served {
                    tracing::debug!(%from, %error, "gossip stream failed");
                },
                () = pending.dismissed() => tracing::debug!(%from, "gossip stream took too long"),
            }
        });
    }
}

async fn serve(
    shared: &Arc<PoolState>,
    mut stream: TcpStream,
    from: SocketAddr,
    reservation: Reservation,
    pending: &PendingConnection,
    protected: &Semaphore,
) -> io::Result<()> {
    let mut first = [0];
    let deadline = Instant::now() + STALL_MAX;
    if timeout_at(deadline, stream.peek(&mut first)).await?? == 0 {
        return Ok(());
    }
    if let Err(error) = shared.read(|core| core.check_stream_start(first[0])) {
        return timeout_at(deadline, refuse(shared, stream, from, &error)).await?;
    }
    let bytes = read_frame(&mut stream, Some(&reservation), deadline).await?;
    let frame = match decode(shared, bytes).await? {
        Ok(frame) => frame,
        Err(error) => return timeout_at(deadline, refuse(shared, stream, from, &error)).await?,
    };
    let response = shared.write(|inner, now| inner.core.on_opened_frame(now, from, frame));
    drop(reservation);
    if let Some(response) = response {
        let _permit = protected.try_acquire().inspect(|_| pending.authenticate());
        let len = encode(shared, &response).await?;
        timeout(STALL_MAX + transfer_time(len), stream.write_all(&response)).await??;
        metrics::TCP_SENT.add(len as u64);
    }
    stream.shutdown().await
}

fn transfer_time(bytes: usize) -> Duration {
    TIME_PER_BYTE * bytes as u32
}

/// Computes the bytes of a frame, and returns their number.
async fn encode(shared: &PoolState, frame: &LazyFrame) -> io::Result<usize> {
    if !frame.is_bulk() {
        return Ok(frame.len());
    }
    let frame = frame.clone();
    shared.run_bulk(move || frame.len()).await
}

/// Decrypts and decodes a frame. A large state is reduced to its differences from the local state.
async fn decode(shared: &Arc<PoolState>, bytes: Vec<u8>) -> io::Result<Opened> {
    let is_bulk = bytes.len() > BULK_BYTES;
    let pool = shared.clone();
    let work = move || -> io::Result<Opened> {
        let mut opened = pool.frame_cipher().open(Frame::from_wire(bytes).map_err(invalid)?);
        if is_bulk && let Ok(frame) = &mut opened {
            pool.read(GossipCore::state_snapshot).remove_known(frame);
        }
        Ok(opened)
    };
    if is_bulk { shared.run_bulk(work).await? } else { work() }
}

fn invalid(error: WireError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Sends the reason for a rejection. Closing the socket with unread data would reset the connection
/// and discard it.
async fn refuse(
    shared: &PoolState,
    mut stream: TcpStream,
    from: SocketAddr,
    error: &WireError,
) -> io::Result<()> {
    let response = shared.write(|inner, now| inner.core.on_invalid_stream(now, from, error));
    stream.write_all(&response).await?;
    metrics::TCP_SENT.add(response.len() as u64);
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(DISCARDED_BYTES_MAX), &mut tokio::io::sink()).await.map(drop)
}

async fn read_frame(
    stream: &mut TcpStream,
    reservation: Option<&Reservation>,
    mut deadline: Instant,
) -> io::Result<Vec<u8>> {
    let mut reader = FrameReader::new();
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let len = timeout_at(deadline, stream.read(&mut buffer)).await??;
        // A fast start does not pay for a long pause.
        deadline = deadline.max((deadline + transfer_time(len)).min(Instant::now() + STALL_MAX));
        if len == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "closed before a whole frame came",
            ));
        }
        if reservation.is_some_and(|it| it.grow(len).is_err()) {
            return Err(io::Error::other("too many bytes of unfinished gossip frames"));
        }
        if let Some(frame) = reader.push_undecoded(&buffer[..len]).map_err(invalid)? {
            return Ok(frame);
        }
    }
}

/// Opens a stream from the pool's own address, sends `bytes` and waits for one frame.
pub(super) async fn exchange(
    shared: &Arc<PoolState>,
    to: SocketAddr,
    bytes: LazyFrame,
    deadline: Instant,
) -> Result<Opened, String> {
    try_exchange(shared, to, bytes, deadline).await.map_err(|error| error.to_string())
}

/// Opens a stream from the pool's own address.
pub(super) async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if !from.is_unspecified() && from.is_ipv4() == to.is_ipv4() {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    socket.connect(to).await
}

async fn try_exchange(
    shared: &Arc<PoolState>,
    to: SocketAddr,
    bytes: LazyFrame,
    mut deadline: Instant,
) -> io::Result<Opened> {
    // Most attempts to reach a failed member end here, before the state is encoded.
    let mut stream = timeout_at(deadline, connect(shared.bind_ip, to)).await??;
    stream.set_nodelay(true)?;
    metrics::TCP_CONNECT.count();
    deadline += transfer_time(encode(shared, &bytes).await?);
    timeout_at(deadline, stream.write_all(&bytes)).await??;
    metrics::TCP_SENT.add(bytes.len() as u64);
    drop(bytes);
    // Anyone can answer at the address of a failed member, and a compressed frame expands.
    let mut first = [0];
    if timeout_at(deadline, stream.peek(&mut first)).await?? > 0
        && let Err(error) = shared.read(|core| core.check_stream_start(first[0]))
    {
        return Ok(Err(error));
    }
    decode(shared, read_frame(&mut stream, None, deadline).await?).await
}
