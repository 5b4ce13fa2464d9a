//! `/v1/snapshot`: streaming of snapshot archives, which may be large.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;

use crate::error::Error;
use crate::query::{QueryOptions, Target};
use crate::transport::{Client, Method, whole};

/// Maximum time without data while receiving an archive.
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// Reasons why saving can fail.
#[derive(Debug)]
pub enum SaveError {
    /// The agent returned an error, or closed the connection early.
    Agent(Error),
    /// Writing the data failed.
    Local(io::Error),
}

impl Client {
    /// Saves a snapshot. `take` receives the archive in chunks. Returns the index of the state.
    ///
    /// # Errors
    /// See [`SaveError`].
    pub async fn snapshot_save(
        &self,
        options: &QueryOptions,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<u64, SaveError> {
        let target = options.apply(Target::new("/v1/snapshot")).text();
        let opened =
            async { self.open(Method::Get, &target, whole(Bytes::new())).await?.ok().await };
        let mut response = opened.await.map_err(SaveError::Agent)?;
        loop {
            let chunk = tokio::time::timeout(PAUSE_MAX, response.chunk()).await;
            let chunk =
                chunk.unwrap_or_else(|_| Err(response.broken("nothing came for two minutes")));
            let Some(bytes) = chunk.map_err(SaveError::Agent)? else { break };
            take(&bytes).map_err(SaveError::Local)?;
        }
        Ok(response.head.header("x-consul-index").parse().unwrap_or_default())
    }

    /// Restores a snapshot, which replaces the whole state.
    ///
    /// # Errors
    /// If the agent rejects the archive; the state has not changed.
    pub async fn snapshot_restore(
        &self,
        datacenter: &str,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), Error> {
        let target = Target::new("/v1/snapshot").optional("dc", datacenter).text();
        let frames = futures::StreamExt::map(archive, |bytes| bytes.map(Frame::data));
        let body = StreamBody::new(frames).boxed_unsync();
        self.open(Method::Put, &target, body).await?.collect().await?.ok().map(drop)
    }
}
