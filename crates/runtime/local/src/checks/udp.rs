//! UDP checks: passing unless the host rejects an empty datagram. No response counts as passing,
//! because most services ignore it.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use client::dial::{Reach, TargetError, split};
use client::os_error_text;
use model::Status;
use tokio::net::UdpSocket;

use super::outcome::Outcome;
use crate::limits::UDP_SILENCE;

#[derive(Debug, thiserror::Error)]
enum UdpError {
    #[error("dial udp: {0}")]
    Target(#[from] TargetError),
    #[error("udp {0}: {cause}", cause = os_error_text(.1))]
    Io(SocketAddr, std::io::Error),
}

/// Sends one datagram and waits briefly for a rejection, well within the timeout of the check.
pub async fn run(address: &str, reach: Reach, timeout: Duration) -> Outcome {
    match send_request(address, reach, UDP_SILENCE.min(timeout / 2)).await {
        Ok(()) => Outcome::new(Status::Passing, format!("UDP connect {address}: Success")),
        Err(error) => Outcome::new(Status::Critical, error.to_string()),
    }
}

async fn send_request(address: &str, reach: Reach, wait: Duration) -> Result<(), UdpError> {
    let (host, port) = split(address)?;
    let target = reach.resolve(host, port).await?[0];
    let any = match target {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let failed = |error| UdpError::Io(target, error);
    let socket = UdpSocket::bind(any).await.map_err(failed)?;
    socket.connect(target).await.map_err(failed)?;
    socket.send(&[]).await.map_err(failed)?;
    // The system reports a rejection at the next read; any data is a response.
    match tokio::time::timeout(wait, socket.recv(&mut [0; 1])).await {
        Ok(Ok(_)) | Err(_) => Ok(()),
        Ok(Err(error)) => Err(failed(error)),
    }
}
