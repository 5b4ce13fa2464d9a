//! Reads the inputs with which [`xds::call`] explains a call.

use std::time::Duration;

use acl::{Level, Resource};
use backend::Backend;
use budget::{Account, Class, Overloaded, Queue, SizeLimits};
use diagnostics::call::CallExplanation;
use futures::StreamExt as _;
use model::Token;
use server::acl::Caller;
use server::operation;
use server::request::{Consistency, ReadOptions};
use tokio::time::{Instant, timeout_at};
use xds::Limit;
use xds::call::{Evidence, Investigation, Lookup};

use crate::follow::query_of;

/// Timeout of one read, so that a silent datacenter leaves time for the others.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of all reads. `kubectl consul` waits 20 seconds.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(15);
const CONCURRENT_READS: usize = 4;

/// Access to the servers with the permissions of a user.
pub struct CallExplainer<'a> {
    /// The servers.
    pub backend: &'a Backend,
    /// Token of the user.
    pub token: Token,
    /// Permissions of that token.
    pub caller: Caller,
    /// Account that pays for the memory and the CPU time.
    pub account: Account,
}

impl CallExplainer<'_> {
    /// Reads inputs until the investigation has all that it needs.
    ///
    /// # Errors
    /// Fails if the agent has no memory for the inputs or for the configuration of the proxies.
    pub async fn explain(
        &self,
        mut investigation: Investigation,
    ) -> Result<CallExplanation, Overloaded> {
        let mut remaining = TOTAL_TIMEOUT;
        let memory = self.account.open(Class::Request);
        loop {
            let missing = match self.evaluate(&mut investigation).await? {
                Ok(explanation) => return Ok(explanation),
                Err(missing) => missing,
            };
            let deadline = Instant::now() + remaining;
            let read = |lookup: Lookup| async move {
                let deadline = deadline.min(Instant::now() + READ_TIMEOUT);
                let result = timeout_at(deadline, self.read(&lookup)).await;
                (lookup, result.unwrap_or_else(|_| Err("timed out".to_owned())))
            };
            let mut reads =
                futures::stream::iter(missing).map(read).buffer_unordered(CONCURRENT_READS);
            while let Some((lookup, result)) = reads.next().await {
                let bytes = lookup.key.key_bytes() + result.as_ref().map_or(0, |it| it.json.len());
                memory.resize(memory.bytes() + bytes)?;
                investigation.add(lookup, result);
            }
            remaining = deadline.saturating_duration_since(Instant::now());
        }
    }

    /// Evaluates the evidence within the limits for the configuration of a proxy.
    async fn evaluate(
        &self,
        investigation: &mut Investigation,
    ) -> Result<Result<CallExplanation, Vec<Lookup>>, Overloaded> {
        let _permit = self.account.acquire(Queue::ProxyConfig, 1).await;
        let limit = Limit::Full(SizeLimits::get().proxy_bytes_max);
        let result =
            self.account.run_expensive(async move { limit.run(|| investigation.explain()) }).await;
        result.map(|(result, _)| result).map_err(|_| self.backend.admission().memory_error())
    }

    async fn read(&self, lookup: &Lookup) -> Result<Evidence, String> {
        let (datacenter, query, filter) =
            query_of(&lookup.identity, &lookup.key).ok_or("not supported")?;
        // A stale read also works without a leader.
        let options =
            ReadOptions { consistency: Consistency::Stale, filter, ..ReadOptions::default() };
        let sent = self.backend.send(
            &datacenter,
            self.token.clone(),
            operation::json(query).with(options),
        );
        let (meta, body) = sent.await.map_err(|error| error.message)?;
        // A caller without a token must not learn whether hidden rows exist.
        let is_partial = if self.token.secret().is_empty() {
            ![Resource::Service, Resource::Node]
                .into_iter()
                .all(|it| self.caller.allows_all(it, Level::Read))
        } else {
            meta.is_filtered
        };
        Ok(Evidence { json: body.json, is_partial, is_current: meta.known_leader })
    }
}
