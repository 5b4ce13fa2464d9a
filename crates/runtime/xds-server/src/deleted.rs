//! Proxies whose token was deleted, or has lost its permission. They would keep their last
//! intentions, so the agent makes them deny their callers after a grace period.
//!
//! A refusal is not enough, because a lagging server or a restore also causes one. The leader must
//! confirm a recorded deletion or a lost permission, at the start of the grace period and after its
//! end. Such a token never keeps a stream open: Envoy's retries bring the proxy back.

use std::collections::{BTreeMap, HashMap};

use budget::Account;
use model::Token;
use parking_lot::Mutex;
use server::operation;
use server::request::acl::ProxyPermission;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};
use xds::Lockout;
use xds::discovery::{DeltaDiscoveryRequest, Node};
use xds::limits::{
    CUT_OFF_TIMEOUT, DELETED_TOKEN_GRACE, DELETED_TOKEN_MEMORY, DELETED_TOKEN_PROXIES_MAX,
    DELETED_TOKEN_SERVICES_MAX, LOCKOUT_STREAM_TIME,
};

use crate::XdsContext;
use crate::discovery::Requests;
use crate::grpc::Responses;
use crate::stream::{essentials, version};

/// Reason why a token is refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Cause {
    /// [`is_confirmed`] has just returned true.
    Deleted,
    /// The token exists, but lacks a permission according to this agent.
    Lacks(ProxyPermission),
}

/// Time since the leader confirms a refusal without an interruption.
#[derive(Debug, Default)]
pub(crate) struct Grace(Option<Instant>);

impl Grace {
    /// Notes whether the leader has confirmed a refusal, and returns the effect.
    pub(crate) fn note(&mut self, is_confirmed: bool) -> State {
        self.0 = is_confirmed.then(|| self.0.unwrap_or_else(Instant::now));
        match self.0 {
            None => State::Unconfirmed,
            Some(first) if first.elapsed() < DELETED_TOKEN_GRACE => State::InGracePeriod,
            Some(_) => State::Denying,
        }
    }
}

/// Refused tokens that proxies have presented recently. One token can work for some services.
#[derive(Debug, Default)]
pub(crate) struct DeletedTokens(Mutex<HashMap<Token, HashMap<Cause, Refusal>>>);

#[derive(Debug)]
struct Refusal {
    grace: Grace,
    /// Time of the latest refusal.
    latest: Instant,
    proxies: BTreeMap<String, DeletedProxy>,
}

/// A proxy with a refused token, as it describes itself.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DeletedProxy {
    pub service: String,
    pub version: String,
    is_deleted: bool,
    state: State,
}

/// Effect of a refused token on its proxy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum State {
    /// An outage, a restore or replication lag can be the cause.
    Unconfirmed,
    InGracePeriod,
    Denying,
}

impl DeletedProxy {
    /// Returns its state with the remedy.
    pub(crate) fn finding(&self) -> String {
        let (cause, remedy) = if self.is_deleted {
            ("was deleted", "restart it with a valid token")
        } else {
            (
                "lacks service:write for its service",
                "grant that permission, or restart it with another token",
            )
        };
        let effect = match self.state {
            State::Unconfirmed => "gets no new intentions".to_owned(),
            State::InGracePeriod => {
                format!("will deny all callers after {} seconds", DELETED_TOKEN_GRACE.as_secs())
            }
            State::Denying => "denies all callers".to_owned(),
        };
        format!("the ACL token of this proxy {cause}, so it {effect}; {remedy}")
    }
}

impl DeletedTokens {
    /// Notes a refusal. Returns the state of the proxy, and logs a new one.
    fn note(&self, token: &Token, node: &Node, cause: Cause, is_confirmed: bool) -> DeletedProxy {
        let mut proxy = DeletedProxy {
            service: node.cluster.clone(),
            version: version(node),
            is_deleted: cause == Cause::Deleted,
            state: State::Unconfirmed,
        };
        let mut all = self.0.lock();
        all.retain(|_, refusals| {
            refusals.retain(|_, it| it.latest.elapsed() < DELETED_TOKEN_MEMORY);
            !refusals.is_empty()
        });
        let refusals = all.entry(token.clone()).or_default();
        let is_of_service = matches!(cause, Cause::Lacks(ProxyPermission::Service(_)));
        if is_of_service
            && refusals.len() >= DELETED_TOKEN_SERVICES_MAX
            && !refusals.contains_key(&cause)
        {
            return proxy;
        }
        // Only the latest cause of a proxy is listed.
        let earlier = refusals.values_mut().find_map(|it| it.proxies.remove(&node.id));
        let latest = Instant::now();
        let new = || Refusal { grace: Grace::default(), latest, proxies: BTreeMap::new() };
        let refusal = refusals.entry(cause).or_insert_with(new);
        refusal.latest = latest;
        proxy.state = refusal.grace.note(is_confirmed);
        if refusal.proxies.len() < DELETED_TOKEN_PROXIES_MAX {
            // A proxy stays closed until its token works again.
            let closed = earlier.clone().filter(|it| it.state == State::Denying);
            let listed = closed.unwrap_or_else(|| proxy.clone());
            if earlier.as_ref() != Some(&listed) {
                tracing::error!(target: "agent::xds", proxy = node.id, "{}", listed.finding());
            }
            refusal.proxies.insert(node.id.clone(), listed);
        }
        proxy
    }

    /// Notes that a token works for a service. Another refusal gets a new grace period.
    pub(crate) fn forget(&self, token: &Token, service: &str) {
        if let Some(refusals) = self.0.lock().get_mut(token) {
            refusals.retain(|cause, _| {
                matches!(cause, Cause::Lacks(ProxyPermission::Service(other)) if other != service)
            });
        }
    }

    /// Returns the proxies with their IDs.
    pub(crate) fn proxies(&self) -> Vec<(String, DeletedProxy)> {
        let all = self.0.lock();
        let refusals = all.values().flat_map(HashMap::values);
        let recent = refusals.filter(|it| it.latest.elapsed() < DELETED_TOKEN_MEMORY);
        recent.flat_map(|it| it.proxies.clone()).collect()
    }
}

/// Returns whether the leader confirms that a token was deleted.
pub(crate) async fn is_confirmed(shared: &XdsContext, token: &Token) -> bool {
    let request = shared.backend.send("", token.clone(), operation::is_token_deleted());
    matches!(timeout(CUT_OFF_TIMEOUT, request).await, Ok(Ok(true)))
}

/// Returns whether the leader confirms that a token has lost a permission.
pub(crate) async fn has_lost(shared: &XdsContext, token: &Token, needed: ProxyPermission) -> bool {
    let request = shared.backend.send("", token.clone(), operation::has_lost_permission(needed));
    matches!(timeout(CUT_OFF_TIMEOUT, request).await, Ok(Ok(true)))
}

/// Serves a stream whose token is refused before its first request. It fails with the finding, if
/// it has one.
pub(crate) async fn serve(
    shared: &XdsContext,
    token: &Token,
    cause: Cause,
    account: &Account,
    mut requests: Requests,
    responses: &mut Responses,
) -> Result<(), Status> {
    let first = timeout(LOCKOUT_STREAM_TIME, requests.next()).await.unwrap_or(Ok(None));
    let Some(mut first) = first? else { return Ok(()) };
    // A proxy without a configuration admits nobody.
    if cause != Cause::Deleted && first.initial_resource_versions.is_empty() {
        return Ok(());
    }
    let node = essentials(first.node.take())?;
    refuse(shared, token, cause, account, &node, (first, requests, responses)).await
}

/// Fails with the finding about a proxy, after making it deny its callers if that is due.
pub(crate) async fn refuse(
    shared: &XdsContext,
    token: &Token,
    cause: Cause,
    account: &Account,
    node: &Node,
    (first, mut requests, responses): (DeltaDiscoveryRequest, Requests, &mut Responses),
) -> Result<(), Status> {
    let is_confirmed = match &cause {
        Cause::Deleted => true,
        Cause::Lacks(needed) => has_lost(shared, token, needed.clone()).await,
    };
    let proxy = shared.proxies.deleted.note(token, node, cause, is_confirmed);
    let deadline = Instant::now() + LOCKOUT_STREAM_TIME;
    let mut request = (proxy.state == State::Denying).then_some(first);
    let mut lockout = Lockout::default();
    // Envoy sends one request for each kind of resource without waiting for responses.
    while let Some(current) = request.filter(|_| Instant::now() < deadline) {
        if let Some(response) = lockout.respond(current) {
            responses.send(&response, account)?;
        }
        request = timeout_at(deadline, requests.next()).await.unwrap_or(Ok(None))?;
    }
    Err(Status::new(Code::PermissionDenied, proxy.finding()))
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn lacks(service: &str) -> Cause {
        Cause::Lacks(ProxyPermission::Service(service.to_owned()))
    }

    #[tokio::test(start_paused = true)]
    async fn each_refusal_has_a_whole_grace_period() {
        for cause in [Cause::Deleted, Cause::Lacks(ProxyPermission::AnyService), lacks("api")] {
            let (tokens, token) = (DeletedTokens::default(), Token::new("secret"));
            let node = Node { id: "api-proxy".to_owned(), ..Node::default() };
            let note = |is_confirmed| tokens.note(&token, &node, cause.clone(), is_confirmed).state;
            let denies = || note(true) == State::Denying;
            for _ in 0..2 {
                assert!(!denies());
                advance(DELETED_TOKEN_GRACE / 2).await;
                assert!(!denies());
                advance(DELETED_TOKEN_GRACE / 2).await;
                let state = tokens.proxies()[0].1.state;
                assert_eq!(state, State::InGracePeriod, "it needs another confirmation");
                assert!(denies());
                tokens.forget(&token, "api");
            }
            assert!(!denies());
            advance(DELETED_TOKEN_MEMORY).await;
            assert_eq!(tokens.proxies(), []);
            assert!(!denies());
            advance(DELETED_TOKEN_GRACE).await;
            assert_eq!(note(false), State::Unconfirmed, "an outage closes nothing");
            assert!(!denies());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn another_service_of_the_same_token_does_not_extend_the_grace_period() {
        let (tokens, token) = (DeletedTokens::default(), Token::new("secret"));
        let note = |service| tokens.note(&token, &Node::default(), lacks(service), true).state;
        assert_eq!(note("api"), State::InGracePeriod);
        advance(DELETED_TOKEN_GRACE).await;
        tokens.forget(&token, "web");
        assert_eq!([note("api"), note("db")], [State::Denying, State::InGracePeriod]);
    }
}
