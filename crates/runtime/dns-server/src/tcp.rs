//! DNS over TCP: length-prefixed messages, with any number of requests per connection.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use backend::connection_limit::ConnectionLimiter;
use backend::listen::Callers;
use dns::Transport;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::limits::{TCP_CONNECTIONS_MAX, TCP_IDLE, TCP_PER_CLIENT_MAX};
use super::server::Current;

/// Accepts connections until `stop` is canceled. At the connection limit, new connections wait to
/// be accepted; connections above the limit per client are closed.
pub(super) async fn serve(server: Arc<Current>, listener: TcpListener, stop: CancellationToken) {
    let limiter = ConnectionLimiter::new(TCP_PER_CLIENT_MAX);
    let permits = Arc::new(Semaphore::new(TCP_CONNECTIONS_MAX));
    loop {
        let Ok(slot) = Arc::clone(&permits).acquire_owned().await else { return };
        let accept = Callers::Clients.accept("DNS", || listener.accept());
        let Some((stream, client)) = stop.run_until_cancelled(accept).await else { return };
        let Some(permit) = limiter.take(client.ip()) else { continue };
        let server = Arc::clone(&server);
        let stop = stop.clone();
        tokio::spawn(async move {
            let _held = (slot, permit);
            stop.run_until_cancelled(Box::pin(serve_connection(&server, stream, client.ip())))
                .await;
        });
    }
}

/// Handles the requests of one connection in order, until the client closes it, sends an invalid
/// request or exceeds the timeout.
async fn serve_connection(server: &Current, stream: TcpStream, client: IpAddr) {
    // Responses are written at once, so Nagle's algorithm would only delay them.
    let _ = stream.set_nodelay(true);
    let (read, mut write) = stream.into_split();
    let mut read = BufReader::new(read);
    while let Ok(Ok(Some(packet))) = timeout(TCP_IDLE, read_message(&mut read)).await {
        let server = server.load_full();
        let handle = server.handle(&packet, client, Transport::Tcp);
        // Thousands of requests may be ready, and no rate limit applies to cached results.
        let Some(answer) = server.backend.admission().run_throttled(client, Box::pin(handle)).await
        else {
            return;
        };
        let Ok(length) = u16::try_from(answer.len()) else { return };
        let mut framed = Vec::with_capacity(2 + answer.len());
        framed.extend_from_slice(&length.to_be_bytes());
        framed.extend_from_slice(&answer);
        if !matches!(timeout(TCP_IDLE, write.write_all(&framed)).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// Reads the next message. Returns `None` if the client closed the connection between messages.
pub(super) async fn read_message(
    stream: &mut (impl AsyncReadExt + Unpin),
) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 2];
    if stream.read(&mut length[..1]).await? == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut length[1..]).await?;
    let mut packet = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut packet).await?;
    Ok(Some(packet))
}
