//! The proxy's copy of the intentions of its service, from which it decides about callers without
//! the agent or the servers. Open connections of callers that are no longer allowed are closed.
//!
//! If the servers do not know the proxy's token, the copy stays in force, because a restore or a
//! lagging server can cause that. If the leader confirms that the token was deleted, the proxy
//! refuses new callers, and closes open connections after a grace period. A token that has lost its
//! permission can get it back with the next edit, so both happen after the grace period.

use std::collections::HashMap;
use std::sync::Arc;

use client::{Client, Method, QueryOptions, QueryResponse, Reply};
use hyper::body::Bytes;
use model::{ConnectVerdict, Intention, IntentionPolicy, MatchingIntentions, WILDCARD};
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::error::ConnectionError;
use crate::follow::delay_after;
use crate::limits::{DELETED_TOKEN_GRACE, HANDSHAKE_TIMEOUT, RETRY, UNCHANGED_DELAY};

/// Status of a response to a token that may not read the intentions.
const FORBIDDEN: u16 = 403;
const OK: u16 = 200;
/// Header with the default that the proxy enforces, and in a refusal with the current one.
const ENFORCED_DEFAULT: &str = "x-concord-default-intention";

/// Decisions about the callers of one service.
pub(crate) struct Intentions {
    client: Api,
    service: String,
    /// Other names of a pod, whose denials apply too.
    others: Vec<String>,
    state: Mutex<State>,
    loaded: Notify,
}

#[derive(Default)]
struct State {
    /// `None` until it is read, and while the token may not read it.
    policy: Option<IntentionPolicy>,
    /// True if the agent allows callers without an intention; `None` while that is unknown.
    default: Option<bool>,
    /// The intentions of a policy that allows by default.
    beside_allow: Option<MatchingIntentions>,
    /// The last request for the intentions has succeeded.
    is_current: bool,
    /// Time at which the leader first confirmed that the token was deleted.
    deleted_at: Option<Instant>,
    /// Time since which the leader confirms that the token has lost its permission.
    lost_at: Option<Instant>,
    /// Open connections by the calling service, with a token that is canceled when it is no longer
    /// allowed.
    open: HashMap<String, (usize, CancellationToken)>,
}

impl State {
    fn close_connections(&mut self) {
        self.open.values_mut().for_each(|(_, denied)| std::mem::take(denied).cancel());
    }
}

/// Returns the policy of a proxy that only sees connections.
fn for_connections(matching: MatchingIntentions, allows_by_default: bool) -> IntentionPolicy {
    IntentionPolicy::new(matching, "", allows_by_default, false)
}

/// Returns the intentions for the first name and for the others, if a response has all names.
fn decode(response: &[u8], names: &[String]) -> Option<MatchingIntentions> {
    let mut lists: HashMap<String, Option<Vec<Intention>>> =
        serde_json::from_slice(response).ok()?;
    let mut lists = names.iter().map(|name| lists.remove(name).map(Option::unwrap_or_default));
    let own = lists.next()??;
    Some(MatchingIntentions { own, of_other_names: lists.collect::<Option<Vec<_>>>()?.concat() })
}

/// Returns the default policy from the verdict about a caller that no intention names; `None` if an
/// intention for all callers decides. The default then does not matter until that one changes.
fn default_of(verdict: &ConnectVerdict, matching: &[Intention]) -> Option<bool> {
    let is_for_all =
        |it: &Intention| it.source_name == WILDCARD && !it.dry_run && it.source_peer.is_empty();
    verdict
        .is_default
        .unwrap_or_else(|| !matching.iter().any(is_for_all))
        .then_some(verdict.authorized)
}

/// An admitted connection.
pub(crate) struct Admission {
    intentions: Arc<Intentions>,
    caller: String,
    /// Cancelled when the connection must be closed.
    pub denied: CancellationToken,
}

impl Drop for Admission {
    fn drop(&mut self) {
        let open = &mut self.intentions.lock().open;
        match open.get_mut(&self.caller) {
            Some((count, _)) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.caller)),
        }
    }
}

impl Intentions {
    /// Creates an empty copy.
    pub(crate) fn new(client: Api, service: String, others: Vec<String>) -> Arc<Self> {
        Arc::new(Self { client, service, others, state: Mutex::default(), loaded: Notify::new() })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn is_current(&self) -> bool {
        self.lock().is_current
    }

    pub(crate) fn allows_by_default(&self) -> bool {
        let state = self.lock();
        state.policy.is_some() && state.default == Some(true)
    }

    /// Waits until the intentions are known.
    pub(crate) async fn wait_until_loaded(&self) {
        let loaded = self.loaded.notified();
        if self.lock().policy.is_none() {
            loaded.await;
        }
    }

    /// Admits a connection of a service; `None` if an intention denies it.
    ///
    /// # Errors
    /// Fails when the intentions are unknown, so that no caller is admitted unchecked.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        caller: &str,
    ) -> Result<Option<Admission>, ConnectionError> {
        loop {
            if let State { policy: Some(policy), open, .. } = &mut *self.lock() {
                return Ok((policy.allows(caller) == Some(true)).then(|| {
                    let (count, denied) = open.entry(caller.to_owned()).or_default();
                    *count += 1;
                    Admission {
                        intentions: Arc::clone(self),
                        caller: caller.to_owned(),
                        denied: denied.clone(),
                    }
                }));
            }
            let unknown = |_| ConnectionError::UnknownIntentions(self.service.clone());
            timeout(HANDSHAKE_TIMEOUT, self.wait_until_loaded()).await.map_err(unknown)?;
        }
    }

    /// Keeps the copy current. Never ends.
    pub(crate) async fn follow(self: Arc<Self>) {
        let mut options = QueryOptions::default();
        let mut backoff = RETRY;
        loop {
            let loaded = self.load(&options).await;
            self.lock().is_current = loaded.is_ok();
            match loaded {
                Ok(index) => {
                    self.note_permission(false);
                    backoff = RETRY;
                    if !options.advance(index) {
                        sleep(UNCHANGED_DELAY).await;
                    } else if options.index == 0 {
                        sleep(RETRY.first).await;
                    }
                }
                Err(error) => {
                    // An agent that restarts can have another default.
                    options.index = 0;
                    Box::pin(self.handle_failure(&error)).await;
                    let service = &self.service;
                    let retry_in = delay_after(&error, &mut backoff);
                    tracing::warn!(target: "agent::proxy", service, %error, ?retry_in, "cannot read the intentions, will retry");
                    sleep(retry_in).await;
                }
            }
        }
    }

    /// Asks whether the token was revoked, if the failure is a refusal.
    async fn handle_failure(&self, error: &client::Error) {
        let is_refusal = error.status() == Some(FORBIDDEN);
        let is_unknown = is_refusal && error.reason().is_token_unknown();
        self.note_permission(is_refusal && !is_unknown && self.has_lost_permission().await);
        if is_unknown {
            let reply = self.client.send(Method::Get, "/v1/acl/token/self", String::new()).await;
            if reply.is_ok_and(|it| it.header("x-concord-token-deleted") == "true") {
                self.confirm_deletion();
            }
        }
    }

    /// Returns whether the leader's refusal counts. It does unless the agent is unreachable, or
    /// reports that a restore or replication lag can be the cause. Consul never reports that.
    async fn has_lost_permission(&self) -> bool {
        for name in std::iter::once(&self.service).chain(&self.others) {
            match self.authorize_stranger(name).await {
                Ok(reply) if reply.status == FORBIDDEN => {
                    if reply.header(ENFORCED_DEFAULT) == "deny" {
                        self.deny_by_default();
                    }
                    return reply.header("x-concord-permission-lost") != "false";
                }
                // The token only lacks `intention:read`, or the permission for another name.
                Ok(reply) if reply.status == OK => {}
                Ok(_) | Err(_) => return false,
            }
        }
        true
    }

    /// Applies a denying default to the last intentions, which the token can no longer read.
    fn deny_by_default(&self) {
        let matching = {
            let mut state = self.lock();
            state.default = Some(false);
            state.beside_allow.take().filter(|_| state.policy.is_some())
        };
        if let Some(matching) = matching {
            self.apply(for_connections(matching, false));
        }
    }

    /// Notes whether the token has lost its permission, and closes the service if that has lasted
    /// for the grace period.
    fn note_permission(&self, is_lost: bool) {
        let mut state = self.lock();
        state.lost_at = is_lost.then(|| {
            state.lost_at.unwrap_or_else(|| {
                tracing::error!(target: "agent::proxy", service = self.service, grace = ?DELETED_TOKEN_GRACE, "the ACL token of this proxy lacks service:write or intention:read for its service, so it will deny all callers; grant the permission");
                Instant::now()
            })
        });
        if state.lost_at.is_some_and(|since| since.elapsed() >= DELETED_TOKEN_GRACE) {
            state.policy = None;
            state.close_connections();
        }
    }

    /// Handles a confirmation that the token was deleted.
    fn confirm_deletion(&self) {
        let mut state = self.lock();
        state.policy = None;
        let since = *state.deleted_at.get_or_insert_with(|| {
            tracing::error!(target: "agent::proxy", service = self.service, grace = ?DELETED_TOKEN_GRACE, "the ACL token of this proxy was deleted, so it refuses callers and will close their connections; give it a valid token");
            Instant::now()
        });
        if since.elapsed() >= DELETED_TOKEN_GRACE {
            state.close_connections();
        }
    }

    /// Waits for changed intentions, and applies them. Returns their index.
    async fn load(&self, options: &QueryOptions) -> Result<u64, client::Error> {
        let names = std::iter::once(&self.service).chain(&self.others);
        let names = Vec::from_iter(names.map(|it| model::qualified_name(it)));
        let mut parameters = vec![("by", "destination")];
        parameters.extend(names.iter().map(|it| ("name", it.as_str())));
        let found = self.read(&parameters, options).await?;
        let Some(matching) = decode(&found.rows, &names) else {
            tracing::error!(target: "agent::proxy", service = self.service, "the intentions are malformed, denying all callers");
            self.lock().beside_allow = None;
            self.apply(for_connections(MatchingIntentions::default(), false));
            return Ok(found.index);
        };
        let default = self.ask_for_default(&matching.own).await;
        let allows_by_default = {
            let mut state = self.lock();
            if let Ok(default) = &default {
                state.default = *default;
            }
            // The intentions also apply if the agent fails in between.
            (default.is_ok() || state.policy.is_some()).then_some(state.default == Some(true))
        };
        if let Some(allows_by_default) = allows_by_default {
            self.lock().beside_allow = allows_by_default.then(|| matching.clone());
            self.apply(for_connections(matching, allows_by_default));
        }
        default.map(|_| found.index)
    }

    /// Reads the intentions. The agent also ends the wait once its default is not the known one.
    async fn read(
        &self,
        parameters: &[(&str, &str)],
        options: &QueryOptions,
    ) -> Result<QueryResponse<Bytes>, client::Error> {
        let known = self.lock().default.map(|allows| if allows { "allow" } else { "deny" });
        let read = |client: &Client| {
            let named = known.and_then(|it| client.clone().with_header(ENFORCED_DEFAULT, it).ok());
            let client = named.unwrap_or_else(|| client.clone());
            Box::pin(async move {
                client.read_text("/v1/connect/intentions/match", "", parameters, options).await
            })
        };
        self.client.run(read).await
    }

    /// Returns whether the agent allows callers without an intention, as [`default_of`] does.
    async fn ask_for_default(&self, matching: &[Intention]) -> Result<Option<bool>, client::Error> {
        let reply = self.authorize_stranger(&self.service).await?.ok()?;
        Ok(serde_json::from_slice(&reply.body)
            .map_or(Some(false), |verdict| default_of(&verdict, matching)))
    }

    /// Asks the agent about a caller that no intention names.
    async fn authorize_stranger(&self, target: &str) -> Result<Reply, client::Error> {
        let uri =
            format!("spiffe://any.consul/ns/default/dc/any/svc/{:032x}", rand::random::<u128>());
        let body = json!({"Target": target, "ClientCertURI": uri, "ClientCertSerial": ""});
        let path = "/v1/agent/connect/authorize?explain=true";
        self.client.send(Method::Post, path, body.to_string()).await
    }

    fn apply(&self, policy: IntentionPolicy) {
        let mut state = self.lock();
        for (caller, (open, denied)) in
            state.open.iter_mut().filter(|(caller, _)| policy.allows(caller) != Some(true))
        {
            tracing::info!(target: "agent::proxy", caller, open = *open, "closing connections: an intention denies them");
            std::mem::take(denied).cancel();
        }
        (state.policy, state.deleted_at) = (Some(policy), None);
        self.loaded.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use model::Json;

    use super::*;
    use crate::intention_cases::{self, Case, Outcome};

    fn policy(sources: &Json, allows_by_default: bool) -> IntentionPolicy {
        let entry = model::ConfigEntry::from_fields(
            model::EntryKind::ServiceIntentions,
            "api",
            &json!({"Sources": sources}),
        )
        .unwrap();
        for_connections(entry.intentions().into(), allows_by_default)
    }

    #[test]
    fn the_proxy_follows_the_common_intention_cases() {
        intention_cases::check(Case::is_local, |case| {
            let response = json!({"api": case.matching("api"), "old": case.matching("old")});
            let names = ["api", "old"].map(str::to_owned);
            let matching = decode(response.to_string().as_bytes(), &names).unwrap();
            let policy = for_connections(matching, case.allows_by_default);
            (policy.allows("web"), Some(case.connections == Outcome::Allowed))
        });
    }

    #[test]
    fn a_response_must_have_all_names() {
        assert!(decode(br#"{"cache": []}"#, &["cache", "shop"].map(str::to_owned)).is_none());
    }

    #[test]
    fn an_intention_for_all_callers_is_not_taken_for_the_default() {
        let for_all = [Intention { source_name: WILDCARD.to_owned(), ..Intention::default() }];
        let allowed = |is_default| ConnectVerdict {
            authorized: true,
            reason: "any text".to_owned(),
            is_default,
        };
        assert_eq!(default_of(&allowed(Some(false)), &[]), None);
        assert_eq!(default_of(&allowed(Some(true)), &for_all), Some(true));
        assert_eq!(
            (default_of(&allowed(None), &for_all), default_of(&allowed(None), &[])),
            (None, Some(true))
        );
    }

    #[tokio::test]
    async fn a_deny_closes_the_connections_of_its_caller() {
        let client = client::Client::new("127.0.0.1:1").unwrap().into();
        let intentions = Intentions::new(client, "api".to_owned(), Vec::new());
        let load = async { intentions.apply(policy(&json!([]), true)) };
        let (first, second, other, ()) = tokio::join!(
            intentions.admit("web"),
            intentions.admit("web"),
            intentions.admit("other"),
            load
        );
        let admissions = [first, second, other].map(|admission| admission.unwrap().unwrap());
        intentions.apply(policy(&json!([{"Name": "web", "Action": "deny"}]), true));
        assert_eq!(
            admissions.map(|admission| admission.denied.is_cancelled()),
            [true, true, false]
        );
        assert!(intentions.lock().open.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_permission_only_closes_the_service_after_an_unbroken_grace_period() {
        let client = client::Client::new("127.0.0.1:1").unwrap().into();
        let intentions = Intentions::new(client, "api".to_owned(), Vec::new());
        intentions.apply(policy(&json!([]), true));
        let open = intentions.admit("web").await.unwrap().unwrap();
        for is_lost in [true, false, true] {
            intentions.note_permission(is_lost);
            assert!(intentions.admit("web").await.is_ok() && !open.denied.is_cancelled());
            sleep(DELETED_TOKEN_GRACE).await;
        }
        intentions.note_permission(true);
        assert!(intentions.admit("web").await.is_err() && open.denied.is_cancelled());
        intentions.apply(policy(&json!([]), true));
        assert!(intentions.admit("web").await.unwrap().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_token_closes_connections_after_the_grace_period() {
        let client = client::Client::new("127.0.0.1:1").unwrap().into();
        let intentions = Intentions::new(client, "api".to_owned(), Vec::new());
        intentions.apply(policy(&json!([]), true));
        let open = intentions.admit("web").await.unwrap().unwrap();
        intentions.confirm_deletion();
        // A new token starts the grace period again.
        intentions.apply(policy(&json!([]), true));
        sleep(DELETED_TOKEN_GRACE).await;
        intentions.confirm_deletion();
        assert!(intentions.admit("web").await.is_err() && !open.denied.is_cancelled());
        sleep(DELETED_TOKEN_GRACE).await;
        intentions.confirm_deletion();
        assert!(open.denied.is_cancelled());
    }
}
