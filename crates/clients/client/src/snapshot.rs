//! `/v1/snapshot`: streaming of snapshot archives, which may be large.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use model::restore::{AgentTokens, RestoreOptions, RestoreReport, RestoreSelection};

use crate::error::Error;
use crate::progress::{self, stall_timeout};
use crate::query::{QueryOptions, Target};
use crate::transport::{Client, Method, decode_response, whole};

/// Maximum time without data while receiving an archive.
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// Timeout for a stalled upload. It includes the time in which the servers load the archive.
const RESTORE_STALL_MAX: Duration = Duration::from_secs(3600);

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
    /// If the agent rejects the archive; the state has not changed. After a timeout, it may have.
    pub async fn snapshot_restore(
        &self,
        datacenter: &str,
        options: RestoreOptions,
        selection: &RestoreSelection,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<RestoreReport, Error> {
        let flags = [
            ("revive", options.revives),
            ("keep-agent-tokens", options.agent_tokens == AgentTokens::Keep),
            ("force", options.agent_tokens == AgentTokens::Drop),
            ("dry-run", selection.is_dry_run),
        ];
        let flags = flags.into_iter().filter_map(|(name, is_set)| is_set.then_some(name));
        let target =
            flags.fold(Target::new("/v1/snapshot").optional("dc", datacenter), Target::key);
        let target =
            selection.revived.iter().fold(target, |all, it| all.pair("revive-only", it)).text();
        let (sent, counts) = tokio::sync::mpsc::unbounded_channel();
        let frames = futures::StreamExt::map(archive, move |bytes| {
            // Without a receiver, the request has ended.
            let _ = sent.send(bytes.as_ref().map_or(0, Bytes::len));
            bytes.map(Frame::data)
        });
        let body = StreamBody::new(frames).boxed_unsync();
        let upload = async { self.open(Method::Put, &target, body).await?.collect().await };
        let reply =
            stall_timeout(RESTORE_STALL_MAX, progress::relay(counts, Box::pin(upload))).await;
        let timed_out = |_| self.timed_out(Method::Put, &target, RESTORE_STALL_MAX);
        let reply = reply.map_err(timed_out)??.ok()?;
        if reply.body.is_empty() {
            return Ok(RestoreReport::default());
        }
        Ok(decode_response(&target, &reply)?.rows)
    }

    /// Ends the standby of a restored cluster. Returns false if it has none.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn take_over(&self, datacenter: &str) -> Result<bool, Error> {
        let target = Target::new("/v1/operator/takeover").optional("dc", datacenter).text();
        let reply = self.send(Method::Post, &target, Bytes::new()).await?.ok()?;
        Ok(decode_response(&target, &reply)?.rows)
    }
}
