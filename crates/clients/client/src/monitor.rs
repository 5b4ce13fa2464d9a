//! `/v1/agent/monitor`: live log of the agent.

use std::io;

use bytes::Bytes;

use crate::error::Error;
use crate::query::Target;
use crate::snapshot::SaveError;
use crate::transport::{Client, Method, whole};

impl Client {
    /// Streams new log lines of the agent to `take`. Returns when the agent closes the stream.
    ///
    /// # Errors
    /// See [`SaveError`].
    pub async fn monitor(
        &self,
        level: &str,
        json: bool,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), SaveError> {
        let target = Target::new("/v1/agent/monitor").optional("loglevel", level);
        let target = if json { target.pair("logjson", "true") } else { target }.text();
        let opened =
            async { self.open(Method::Get, &target, whole(Bytes::new())).await?.ok().await };
        let mut response = opened.await.map_err(SaveError::Agent)?;
        while let Some(bytes) = response.chunk().await.map_err(SaveError::Agent)? {
            take(&bytes).map_err(SaveError::Local)?;
        }
        Ok(())
    }

    /// Returns the body of a `GET` request.
    ///
    /// # Errors
    /// If the request fails or the status is not 200.
    pub async fn fetch(&self, path: &str) -> Result<Bytes, Error> {
        Ok(self.send(Method::Get, path, Bytes::new()).await?.ok()?.body)
    }
}
