//! TCP streams of a pool: one frame in, at most one frame out, within a deadline. Memory use is
//! proportional to received bytes and limited for all streams together.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use backend::listen::Callers;
use budget::{AdmissionController, Class, Flow, PendingConnections, PendingLimits, Reservation};
use gossip::WireError;
use gossip::wire::stream::{Frame, FrameReader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::metrics;
use super::shared::PoolState;

/// Limits of incoming streams. A regular stream takes milliseconds.
const STREAMS: PendingLimits =
    PendingLimits { per_address: 128, total: 128, time: Duration::from_secs(10) };
/// Maximum number of bytes in the frames of all incoming streams.
const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum size of an encrypted frame that is decrypted while the pool waits, before its key is
/// known to be valid.
const UNVERIFIED_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of bytes that are discarded after a rejection, so that the peer receives it.
const DISCARDED_BYTES_MAX: u64 = 1024 * 1024;
/// Buffer size for reading.
const READ_BYTES: usize = 8 * 1024;
pub(super) async fn accept(shared: Arc<PoolState>, tcp: TcpListener) {
    let mut tasks = JoinSet::new();
    let open = PendingConnections::new(STREAMS);
    let memory = AdmissionController::isolated(FRAME_BYTES_MAX);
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
        let pending = open.admit(from.ip());
        let reservation = memory.account(Flow::unverified(Some(from.ip()))).open(Class::Request);
        tasks.spawn(async move {
            tokio::select! {
                served = serve(&shared, stream, from, reservation) => if let Err(error) = served {
                    tracing::debug!(%from, %error, "gossip stream failed");
                },
                () = pending.dismissed() => tracing::debug!(%from, "gossip stream took too long"),
            }
        });
    }
}

async fn serve(
    shared: &PoolState,
    mut stream: TcpStream,
    from: SocketAddr,
    reservation: Reservation,
) -> io::Result<()> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Ok(());
    }
    if let Err(error) = shared.read(|core| core.check_stream_start(first[0])) {
        return refuse(shared, stream, from, &error).await;
    }
    let frame = read_frame(&mut stream, Some(&reservation)).await?;
    let is_large = matches!(&frame, Frame::Sealed(bytes) if bytes.len() > UNVERIFIED_BYTES_MAX);
    let verifier = is_large.then(|| shared.read(gossip::GossipCore::frame_verifier)).flatten();
    let (verified, reservation) = match (frame, verifier) {
        (Frame::Sealed(bytes), Some(verifier)) => {
            tokio::task::spawn_blocking(move || {
                (verifier.verify(&bytes).map(|()| Frame::Sealed(bytes)), reservation)
            })
            .await?
        }
        (frame, _) => (Ok(frame), reservation),
    };
    let frame = match verified {
        Ok(frame) => frame,
        Err(error) => return refuse(shared, stream, from, &error).await,
    };
    let response = shared.write(|inner, now| inner.core.on_frame(now, from, frame));
    drop(reservation);
    if let Some(response) = response {
        stream.write_all(&response).await?;
        metrics::TCP_SENT.add(response.len() as u64);
    }
    stream.shutdown().await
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
) -> io::Result<Frame> {
    let mut reader = FrameReader::new();
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let len = stream.read(&mut buffer).await?;
        if len == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "closed before a whole frame came",
            ));
        }
        if reservation.is_some_and(|it| it.grow(len).is_err()) {
            return Err(io::Error::other("too many bytes of unfinished gossip frames"));
        }
        let frame = reader.push(&buffer[..len]);
        if let Some(frame) = frame.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))? {
            return Ok(frame);
        }
    }
}

/// Opens a stream from the pool's own address, sends `bytes` and waits for one frame.
pub(super) async fn exchange(
    from: IpAddr,
    to: SocketAddr,
    bytes: &[u8],
    deadline: Instant,
) -> Result<Frame, String> {
    match timeout_at(deadline, try_exchange(from, to, bytes)).await {
        Ok(Ok(frame)) => Ok(frame),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("timed out".to_owned()),
    }
}

/// Opens a stream from the pool's own address.
pub(super) async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if !from.is_unspecified() && from.is_ipv4() == to.is_ipv4() {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    socket.connect(to).await
}

async fn try_exchange(from: IpAddr, to: SocketAddr, bytes: &[u8]) -> io::Result<Frame> {
    let mut stream = connect(from, to).await?;
    stream.set_nodelay(true)?;
    metrics::TCP_CONNECT.count();
    stream.write_all(bytes).await?;
    metrics::TCP_SENT.add(bytes.len() as u64);
    read_frame(&mut stream, None).await
}
