//! Calls that transfer snapshots in chunks to and from servers.

use std::time::Duration;

use backend::transfer::{Piece, Push};
use bytes::Bytes;
use model::ServerId;
use serde::de::DeserializeOwned;
use server::request::{ErrorKind, RequestError};
use uuid::Uuid;

use crate::directory::Directory;
use crate::frame::ConnectionKind;
use crate::message::{self, Method};
use crate::pool::{ConnectionPool, Target};
use crate::router::to_request_error;

/// Timeout for a chunk.
pub const PIECE_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for the last chunk. All servers replace their state before the response is sent.
const END_TIMEOUT: Duration = Duration::from_secs(1200);

/// Returns the timeout for sending a chunk.
#[must_use]
pub fn push_timeout(push: &Push) -> Duration {
    if push.piece == Piece::End { END_TIMEOUT } else { PIECE_TIMEOUT }
}

/// Calls the server with this ID.
///
/// # Errors
/// Returns the server's error, or an error if the server is unknown or does not respond in time.
pub async fn call_server<T: DeserializeOwned>(
    (pool, directory): (&ConnectionPool, &Directory),
    server: &ServerId,
    method: Method,
    payload: Bytes,
    limit: Duration,
) -> Result<T, RequestError> {
    let unknown = || RequestError::new(ErrorKind::Unknown, format!("unknown server {server}"));
    let address = directory.address(server).ok_or_else(unknown)?;
    let target = Target {
        address,
        server: Uuid::parse_str(server).ok(),
        connection_kind: ConnectionKind::Requests,
    };
    let response = pool
        .call(target, method as u8, payload, limit)
        .await
        .map_err(|error| to_request_error(&error))?;
    decode(&response)
}

/// Decodes the response to a transfer call.
///
/// # Errors
/// Returns the server's error, or an error if the response cannot be decoded.
pub fn decode<T: DeserializeOwned>(response: &[u8]) -> Result<T, RequestError> {
    let unreadable =
        |error: rmp_serde::decode::Error| RequestError::new(ErrorKind::Unknown, error.to_string());
    message::decode::<Result<T, RequestError>>(response).map_err(unreadable)?
}
