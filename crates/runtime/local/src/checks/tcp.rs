//! TCP checks: passing if a connection can be established, with TLS if configured.

use client::dial::{CheckTls, TlsChoice, split};
use model::Status;

use super::outcome::Outcome;

/// Connects and closes the connection.
pub async fn run(address: &str, choice: Option<&TlsChoice>, tls: &CheckTls) -> Outcome {
    let result = match split(address) {
        Ok((host, port)) => tls.connect(host, port, choice, false).await.map(drop),
        Err(reason) => Err(reason.into()),
    };
    match result {
        Ok(()) => Outcome::new(Status::Passing, format!("TCP connect {address}: Success")),
        Err(error) => Outcome::new(Status::Critical, error.to_string()),
    }
}
