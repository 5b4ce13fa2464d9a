//! Proxies whose token was deleted. They would keep their last intentions, so the agent makes them
//! deny their callers after a grace period.
//!
//! An unknown token is not enough, because a lagging server or a restore also causes that. The
//! leader must confirm a recorded deletion, at the start of the grace period and after its end.
//! Such a token never keeps a stream open: Envoy's retries bring the proxy back.

use std::collections::{BTreeMap, HashMap};

use budget::Account;
use model::Token;
use parking_lot::Mutex;
use server::operation;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};
use xds::Lockout;
use xds::discovery::Node;
use xds::limits::{
    CUT_OFF_TIMEOUT, DELETED_TOKEN_GRACE, DELETED_TOKEN_MEMORY, DELETED_TOKEN_PROXIES_MAX,
    LOCKOUT_STREAM_TIME,
};

use crate::XdsContext;
use crate::grpc::{Requests, Responses};
use crate::stream::{essentials, version};

/// Deleted tokens that proxies have presented recently.
#[derive(Debug, Default)]
pub(crate) struct DeletedTokens(Mutex<HashMap<Token, Deleted>>);

#[derive(Debug)]
struct Deleted {
    /// Times of the leader's first and latest confirmation.
    first: Instant,
    latest: Instant,
    proxies: BTreeMap<String, DeletedProxy>,
}

/// A proxy with a deleted token, as it describes itself.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DeletedProxy {
    pub service: String,
    pub version: String,
    /// The grace period is over.
    pub denies: bool,
}

impl DeletedProxy {
    /// Returns its state with the remedy.
    pub(crate) fn finding(&self) -> String {
        let effect = if self.denies {
            "it denies all callers".to_owned()
        } else {
            format!("it will deny all callers after {} seconds", DELETED_TOKEN_GRACE.as_secs())
        };
        format!(
            "the ACL token of this proxy was deleted, so {effect}; restart it with a valid token"
        )
    }
}

impl DeletedTokens {
    /// Notes a confirmed deletion. Returns the state of the proxy, and logs a new one.
    fn confirm(&self, token: &Token, node: &Node) -> DeletedProxy {
        let now = Instant::now();
        let mut all = self.0.lock();
        all.retain(|_, it| it.latest.elapsed() < DELETED_TOKEN_MEMORY);
        let new = || Deleted { first: now, latest: now, proxies: BTreeMap::new() };
        let deleted = all.entry(token.clone()).or_insert_with(new);
        deleted.latest = now;
        let denies = now - deleted.first >= DELETED_TOKEN_GRACE;
        let proxy = DeletedProxy { service: node.cluster.clone(), version: version(node), denies };
        let proxies = &mut deleted.proxies;
        if proxies.len() < DELETED_TOKEN_PROXIES_MAX || proxies.contains_key(&node.id) {
            let earlier = proxies.insert(node.id.clone(), proxy.clone());
            if earlier.is_none_or(|it| it.denies != denies) {
                tracing::error!(target: "agent::xds", proxy = node.id, "{}", proxy.finding());
            }
        }
        proxy
    }

    /// Forgets a token that exists again. Another deletion gets a new grace period.
    pub(crate) fn forget(&self, token: &Token) {
        self.0.lock().remove(token);
    }

    /// Returns the proxies with their IDs.
    pub(crate) fn proxies(&self) -> Vec<(String, DeletedProxy)> {
        let all = self.0.lock();
        let recent = all.values().filter(|it| it.latest.elapsed() < DELETED_TOKEN_MEMORY);
        recent.flat_map(|it| it.proxies.clone()).collect()
    }
}

/// Returns whether the leader confirms that a token was deleted.
pub(crate) async fn is_confirmed(shared: &XdsContext, token: &Token) -> bool {
    let request = shared.backend.send("", token.clone(), operation::is_token_deleted());
    matches!(timeout(CUT_OFF_TIMEOUT, request).await, Ok(Ok(true)))
}

/// Serves a stream for whose token [`is_confirmed`] has just returned true. It always fails.
pub(crate) async fn serve(
    shared: &XdsContext,
    token: &Token,
    account: &Account,
    mut requests: Requests,
    responses: &mut Responses,
) -> Result<(), Status> {
    let deadline = Instant::now() + LOCKOUT_STREAM_TIME;
    let mut next = async || timeout_at(deadline, requests.next()).await.unwrap_or(Ok(None));
    let Some(mut first) = next().await? else {
        return Err(Status::new(Code::PermissionDenied, "the ACL token was deleted"));
    };
    let proxy = shared.proxies.deleted.confirm(token, &essentials(first.node.take())?);
    let mut request = proxy.denies.then_some(first);
    let mut lockout = Lockout::default();
    // Envoy sends one request for each kind of resource without waiting for responses.
    while let Some(current) = request.filter(|_| Instant::now() < deadline) {
        if let Some(response) = lockout.respond(current) {
            responses.send(&response, account)?;
        }
        request = next().await?;
    }
    Err(Status::new(Code::PermissionDenied, proxy.finding()))
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_deletion_has_a_whole_grace_period() {
        let (tokens, token) = (DeletedTokens::default(), Token::new("secret"));
        let node = Node { id: "api-proxy".to_owned(), ..Node::default() };
        let denies = || tokens.confirm(&token, &node).denies;
        for _ in 0..2 {
            assert!(!denies());
            advance(DELETED_TOKEN_GRACE / 2).await;
            assert!(!denies());
            advance(DELETED_TOKEN_GRACE / 2).await;
            assert!(!tokens.proxies()[0].1.denies, "it needs another confirmation");
            assert!(denies());
            tokens.forget(&token);
        }
        assert!(!denies());
        advance(DELETED_TOKEN_MEMORY).await;
        assert_eq!(tokens.proxies(), []);
        assert!(!denies());
    }
}
