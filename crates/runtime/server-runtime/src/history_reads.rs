//! Queries of the history of changes, which is outside of the replicated state.

use std::time::Duration;

use history::{History, fill_gaps, is_local_gap};
use model::history::{EntryId, HistoryPage, HistoryQuery};
use model::{ServerId, Token};
use rpc::frame::ConnectionKind;
use rpc::message::{self, Method};
use rpc::pool::Target;
use server::blocking::wait_time;
use server::operation;
use server::request::{Body, Consistency, ErrorKind, ReadOptions, RequestError, Response};
use tokio::time::{Instant, timeout_at};

use crate::metrics;
use crate::server::Server;

/// Timeout for the page of another server, and the maximum age of its state.
const OTHER_SERVER_TIMEOUT: Duration = Duration::from_secs(2);

impl Server {
    /// Returns a page of this server's history. A blocking query waits for a newer entry that it
    /// selects and that its caller can read, or for other permissions of the caller.
    pub(super) async fn read_history(
        &self,
        token: &Token,
        options: &ReadOptions,
        query: &HistoryQuery,
        done: Consistency,
    ) -> Result<Response, RequestError> {
        let server = self.raft.settings().name.to_string();
        let Some(history) = &self.history else {
            let text =
                format!("the history is disabled on {server}: set history.enabled on all servers");
            return Err(RequestError::new(ErrorKind::NotFound, text));
        };
        if options.min_index > 0 {
            self.wait_for_entry(history, token, options, query).await?;
        }
        let mut page = HistoryPage { server, ..self.history_page(history, token, query).await? };
        if options.consistency == Consistency::Default && page.gaps.iter().any(is_local_gap) {
            let servers = self.raft.configuration().servers;
            for other in servers.iter().filter(|other| other.id != self.raft.id()) {
                if self.raft.is_leader()
                    && page.gaps.iter().any(is_local_gap)
                    && let Some(found) = self.history_of(&other.id, token, query).await
                {
                    fill_gaps(query, &mut page, found);
                }
            }
        }
        let json = model::to_json(&page).map_err(|it| RequestError::failed(it.to_string()))?;
        let meta = self.read_meta(page.end.index.max(1), done);
        Ok(Response::Read(meta, Body::Json { found: true, json: json.into() }))
    }

    /// Returns the page of another server; `None` if that server fails or lags.
    async fn history_of(
        &self,
        id: &ServerId,
        token: &Token,
        query: &HistoryQuery,
    ) -> Option<HistoryPage> {
        let target = Target {
            address: self.directory.address(id)?,
            server: id.parse().ok(),
            connection_kind: ConnectionKind::Requests,
        };
        let options = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
        let (request, decoder) =
            operation::history(query.clone()).with(options).into_request("", token.clone());
        let payload = message::encode_request(&request);
        let call = self.pool.call(target, Method::Request as u8, payload, OTHER_SERVER_TIMEOUT);
        let reply = call.await.ok()?;
        let (meta, page) = decoder.decode(message::decode_response(&reply).ok()?).ok()?;
        (Duration::from_millis(meta.last_contact_ms) < OTHER_SERVER_TIMEOUT).then_some(page)
    }

    async fn wait_for_entry(
        &self,
        history: &History,
        token: &Token,
        options: &ReadOptions,
        query: &HistoryQuery,
    ) -> Result<(), RequestError> {
        let _waiting = metrics::Counted::new(&metrics::BLOCKING);
        let wait_ms = self.with_limited_wait(token, options).wait_ms;
        let deadline = Instant::now() + wait_time(wait_ms, rand::random());
        let after = query.after.max(Some(EntryId::end_of(options.min_index)));
        let mut probe =
            HistoryQuery { after, limit: 1, current: false, fold: false, ..query.clone() };
        if query.current {
            // A check that recovers changes the result too.
            probe.kinds = vec![model::history::ObjectKind::Check];
        }
        let mut status = history.status();
        loop {
            status.mark_unchanged();
            let HistoryPage { entries, next, end, .. } =
                self.history_page(history, token, &probe).await?;
            probe.after = probe.after.max(Some(end));
            let permissions = self.caller(token)?.permissions_index();
            if !entries.is_empty()
                || (options.min_index < permissions && permissions <= end.index)
                || next.is_some()
                || !matches!(timeout_at(deadline, status.changed()).await, Ok(Ok(())))
            {
                return Ok(());
            }
        }
    }

    async fn history_page(
        &self,
        history: &History,
        token: &Token,
        query: &HistoryQuery,
    ) -> Result<HistoryPage, RequestError> {
        let account = self.account(token);
        let state = self.raft.reader().clone();
        let page = history.read(state, account.flow(), self.caller(token)?, query.clone()).await?;
        // The token may have been revoked while the query was in the queue.
        self.caller(token).map(|_| page)
    }
}
