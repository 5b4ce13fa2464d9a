//! Main task of a pool: datagrams, timers and outgoing streams.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gossip::Output;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::shared::PoolState;
use super::{known_peers, metrics, streams};

/// Maximum size of a datagram in bytes.
const DATAGRAM_MAX: usize = 65_535;
/// Maximum number of datagrams handled before timers are checked.
const BATCH_MAX: usize = 64;
/// Size of the socket's receive buffer in bytes, for datagrams that arrive while the task is busy.
const RECEIVE_BUFFER: usize = 2 * 1024 * 1024;
/// Delay after a receive error, to avoid a busy loop.
const ERROR_DELAY: Duration = Duration::from_millis(50);

pub(super) async fn run(
    shared: Arc<PoolState>,
    (tcp, requests): (TcpListener, Handle),
    udp: UdpSocket,
    snapshot: Option<PathBuf>,
    rejoins: bool,
) {
    if let Err(error) = socket2::SockRef::from(&udp).set_recv_buffer_size(RECEIVE_BUFFER) {
        tracing::debug!(%error, "cannot enlarge the receive buffer");
    }
    let mut tasks = JoinSet::new();
    // Anybody can open a stream, so streams run with the requests and not on the thread of the
    // probes.
    let listener = AbortOnDropHandle::new(requests.spawn(streams::accept(shared.clone(), tcp)));
    let persist_task =
        snapshot.map(|path| tokio::spawn(known_peers::persist(shared.clone(), path, rejoins)));
    let mut buffer = vec![0; DATAGRAM_MAX];
    while !shared.stop.is_cancelled() {
        let (outputs, next) = shared.tick();
        for output in outputs {
            put_out(&shared, &udp, &mut tasks, output).await;
        }
        tokio::select! {
            received = udp.recv_from(&mut buffer) => match received {
                Ok((len, from)) => {
                    receive(&shared, from, &buffer[..len]);
                    for _ in 1..BATCH_MAX {
                        let Ok((len, from)) = udp.try_recv_from(&mut buffer) else { break };
                        receive(&shared, from, &buffer[..len]);
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot receive gossip");
                    sleep(ERROR_DELAY).await;
                }
            },
            () = shared.wake.notified() => {}
            () = shared.stop.cancelled() => {}
            () = until(next) => {}
            Some(_) = tasks.join_next() => {}
        }
    }
    // Send the remaining messages, such as the end of a leave.
    let (outputs, _) = shared.tick();
    for output in outputs {
        put_out(&shared, &udp, &mut tasks, output).await;
    }
    // Wait for the listener to close, because it runs on another thread.
    listener.abort();
    let _ = listener.await;
    if let Some(persist_task) = persist_task
        && let Err(error) = persist_task.await
    {
        tracing::error!(%error, "the task that stores known peers failed");
    }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

fn receive(shared: &PoolState, from: std::net::SocketAddr, bytes: &[u8]) {
    metrics::UDP_RECEIVED.add(bytes.len() as u64);
    if let Err(error) = shared.receive(from, bytes) {
        tracing::debug!(%from, %error, "invalid gossip datagram");
    }
}

async fn put_out(
    shared: &Arc<PoolState>,
    udp: &UdpSocket,
    tasks: &mut JoinSet<()>,
    output: Output,
) {
    match output {
        Output::Datagram { to, bytes } => {
            metrics::UDP_SENT.add(bytes.len() as u64);
            // Local error such as a missing route; the protocol tolerates packet loss.
            if let Err(error) = udp.send_to(&bytes, to).await {
                tracing::debug!(%to, %error, "cannot send gossip");
            }
        }
        Output::Connect { stream, to, bytes, deadline } => {
            let (shared, deadline) = (shared.clone(), shared.instant(deadline));
            tasks.spawn(async move {
                let started = Instant::now();
                let reply = streams::exchange(&shared, to, bytes, deadline).await;
                if shared.read(|core| core.is_state_exchange(stream)) {
                    metrics::EXCHANGE.took(started.elapsed());
                }
                shared.write(|inner, now| {
                    inner.core.observe_stream(
                        now,
                        stream,
                        to,
                        reply.as_ref().err().map(String::as_str),
                    );
                    let reply = reply.and_then(|opened| opened.map_err(|error| error.to_string()));
                    inner.core.on_opened_reply(now, stream, reply);
                });
            });
        }
        Output::StoreKeys { change } => {
            let shared = shared.clone();
            tasks.spawn(async move { shared.store_keys(change).await });
        }
        Output::Event(_)
        | Output::Joined { .. }
        | Output::Answered { .. }
        | Output::LeaveDone
        | Output::ForceLeaveDone { .. } => {
            unreachable!("settled before it reaches the outbox");
        }
    }
}
