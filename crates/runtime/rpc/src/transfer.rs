//! Calls that transfer snapshots in chunks to and from servers.

use std::time::Duration;

use backend::transfer::{Piece, Pull, Push, RemoteTarget};
use model::ServerId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::request::{ErrorKind, RequestError};
use uuid::Uuid;

use crate::directory::Directory;
use crate::frame::ConnectionKind;
use crate::message::{self, Method};
use crate::pool::{ConnectionPool, Target};
use crate::router::to_request_error;

/// Timeout for a chunk.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for the last chunk. All servers replace their state before the response is sent.
const END_TIMEOUT: Duration = Duration::from_secs(1200);

/// Call that moves one chunk.
pub trait ChunkCall: Serialize + Clone + Send + Sync {
    /// RPC method.
    const METHOD: Method;
    /// Successful response.
    type Response: DeserializeOwned + Send;

    /// Returns the timeout.
    fn timeout(&self) -> Duration;

    /// Returns the destination, if it is not the server that receives the call.
    fn elsewhere(&mut self) -> &mut Option<RemoteTarget>;
}

impl ChunkCall for Pull {
    const METHOD: Method = Method::Pull;
    type Response = Piece;

    fn timeout(&self) -> Duration {
        PIECE_TIMEOUT
    }

    fn elsewhere(&mut self) -> &mut Option<RemoteTarget> {
        &mut self.elsewhere
    }
}

impl ChunkCall for Push {
    const METHOD: Method = Method::Push;
    type Response = ();

    fn timeout(&self) -> Duration {
        if self.piece == Piece::End { END_TIMEOUT } else { PIECE_TIMEOUT }
    }

    fn elsewhere(&mut self) -> &mut Option<RemoteTarget> {
        &mut self.elsewhere
    }
}

/// Calls the server with this ID.
///
/// # Errors
/// Returns the server's error, or an error if the server is unknown or does not respond in time.
pub async fn call_server<C: ChunkCall>(
    (pool, directory): (&ConnectionPool, &Directory),
    server: &ServerId,
    call: &C,
) -> Result<C::Response, RequestError> {
    let unknown = || RequestError::new(ErrorKind::Unknown, format!("unknown server {server}"));
    let address = directory.address(server).ok_or_else(unknown)?;
    let target = Target {
        address,
        server: Uuid::parse_str(server).ok(),
        connection_kind: ConnectionKind::Requests,
    };
    let response = pool
        .call(target, C::METHOD as u8, message::encode(call), call.timeout())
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
        |error: msgpack::Error| RequestError::new(ErrorKind::Unknown, error.to_string());
    message::decode::<Result<T, RequestError>>(response).map_err(unreadable)?
}
