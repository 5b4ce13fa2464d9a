//! `/v1/agent/monitor`: live log of the agent.

use std::io;

use bytes::Bytes;
use http_body_util::BodyExt as _;

use crate::error::Error;
use crate::query::Target;
use crate::snapshot::SaveError;
use crate::transport::{Client, Method, Reply};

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
        let opened = self.open(Method::Get, &target, crate::transport::whole(Bytes::new())).await;
        let (head, mut body) = opened.map_err(SaveError::Agent)?;
        if head.status != 200 {
            let reply = self.collect_reply(head, body).await.and_then(Reply::ok);
            return Err(SaveError::Agent(
                reply.err().unwrap_or_else(|| self.cut(Method::Get, &target, "no log")),
            ));
        }
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| {
                SaveError::Agent(self.cut(Method::Get, &target, &error.to_string()))
            })?;
            if let Some(bytes) = frame.data_ref() {
                take(bytes).map_err(SaveError::Local)?;
            }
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
