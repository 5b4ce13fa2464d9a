//! HTTP/2 checks: passing if the server responds to a PING frame.

use client::dial::{CheckTls, DialError, TargetError, split};
use model::Status;
use tokio_util::task::AbortOnDropHandle;

use super::outcome::Outcome;
use crate::H2Probe;

#[derive(Debug, thiserror::Error)]
enum PingError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Http2(#[from] h2::Error),
    #[error("no response to the ping")]
    NoResponse,
}

/// Connects and sends one ping.
pub async fn run(probe: &H2Probe, tls: &CheckTls) -> Outcome {
    match ping(probe, tls).await {
        Ok(()) => Outcome::new(Status::Passing, "HTTP2 ping was successful".to_owned()),
        Err(reason) => {
            let output = format!("HTTP2 ping of {} failed: {reason}", probe.address);
            Outcome::new(Status::Critical, output)
        }
    }
}

async fn ping(probe: &H2Probe, tls: &CheckTls) -> Result<(), PingError> {
    let (host, port) = split(&probe.address)?;
    let stream = tls.connect(host, port, probe.tls.as_ref(), true).await?;
    // The connection is closed when the sender is dropped.
    let (_sender, mut connection) = h2::client::handshake(stream).await?;
    let mut pings = connection.ping_pong().ok_or(PingError::NoResponse)?;
    let _driver = AbortOnDropHandle::new(tokio::spawn(async move {
        // The ping reports the error.
        let _ = connection.await;
    }));
    pings.ping(h2::Ping::opaque()).await?;
    Ok(())
}
