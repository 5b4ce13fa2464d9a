//! HTTP/1.1 on an open connection. All HTTP clients of the agent use this module; each one decides
//! how it connects, and how much of a response it reads.

use std::error::Error;

use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use crate::dial::Wire;

/// Task that drives a connection. Dropping it closes the connection, so keep it until the response
/// body is read.
pub type Driver = AbortOnDropHandle<()>;

/// Starts the task that drives a connection. It ends when the sender is dropped or the server closes
/// the connection.
pub(crate) async fn handshake<B>(
    stream: impl Wire + 'static,
    head_bytes_max: Option<usize>,
) -> hyper::Result<(SendRequest<B>, JoinHandle<()>)>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let mut builder = Builder::new();
    if let Some(limit) = head_bytes_max {
        builder.max_buf_size(limit);
    }
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
    let task = tokio::spawn(async move {
        // The pending request reports the error.
        let _ = connection.await;
    });
    Ok((sender, task))
}

/// Sends the only request of a connection, and returns before the response body is read.
/// `head_bytes_max` limits the response headers; hyper's default is about 400 KiB.
///
/// # Errors
/// Fails if the connection breaks, or if the response is malformed or its headers are too large.
pub async fn send_once<B>(
    stream: impl Wire + 'static,
    request: Request<B>,
    head_bytes_max: Option<usize>,
) -> Result<(Response<Incoming>, Driver), String>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let (mut sender, task) =
        handshake(stream, head_bytes_max).await.map_err(|error| error.to_string())?;
    let driver = AbortOnDropHandle::new(task);
    let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
    Ok((response, driver))
}
