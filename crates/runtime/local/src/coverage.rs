//! Services and nodes that the rule `registration` covers.
//!
//! An agent writes a change to the catalog with the token of the registration, or with its own, so
//! the servers never authorize the caller. Only they know about gateways and about proxies on other
//! nodes, so the agent asks them first.

use std::collections::BTreeMap;

use model::{Token, same_name};
use parking_lot::Mutex;
use server::operation;
use server::request::acl::CatalogName;
use server::request::{Consistency, ErrorKind, ReadOptions, RequestError};
use tokio::time::{Instant, timeout};

use crate::agent::{ServerCall, execute};
use crate::limits::{COVERAGE_AGE_MAX, COVERAGE_RETRY_DELAY, COVERAGE_WAIT_MAX};
use crate::registry::Registry;
use crate::spec::Source;

/// Change that only the rule `registration` can allow.
pub(crate) struct Claim<'a> {
    pub name: CatalogName,
    /// Token of the caller.
    pub token: &'a Token,
    /// True for a heartbeat that keeps the status of its check.
    pub is_renewal: bool,
    /// Result of [`is_own`].
    pub is_own: bool,
}

/// Returns whether the API has registered everything under a name with this token. A registration
/// without a token has the `default` one.
pub(crate) fn is_own(
    registry: &Registry,
    name: &CatalogName,
    token: &Token,
    default: &Token,
) -> bool {
    let matches = |own: &Token| token == if own.secret().is_empty() { default } else { own };
    // Checks of the node have no service name.
    let service = match name {
        CatalogName::Service(service) => service.as_str(),
        CatalogName::Node(_) => "",
    };
    let mut services =
        registry.services().values().filter(|it| same_name(&it.service.service, service));
    let mut checks =
        registry.checks().values().filter(|it| same_name(&it.check.service_name, service));
    // The checks of maintenance mode have no definition, and always count as local.
    services.all(|it| matches(&it.token) && it.source == Source::Remote)
        && checks.all(|it| matches(&it.token) && (it.source == Source::Remote || it.spec.is_none()))
}

/// Last response of the servers about a name.
#[derive(Clone, Copy)]
struct Verdict {
    is_ordinary: bool,
    asked_at: Instant,
}

/// Cache of the servers' responses.
pub(crate) struct Coverage {
    servers: Option<ServerCall>,
    verdicts: Mutex<BTreeMap<CatalogName, Verdict>>,
    failed_at: Mutex<Option<Instant>>,
}

impl Coverage {
    pub fn new(servers: Option<ServerCall>) -> Self {
        Self { servers, verdicts: Mutex::default(), failed_at: Mutex::default() }
    }

    /// Returns whether the rule covers a change, or the reason why that is unknown. Without
    /// servers, applications can still change their own registrations and continue their
    /// heartbeats.
    pub async fn covers(&self, claim: &Claim<'_>) -> Result<bool, RequestError> {
        let last = self.verdicts.lock().get(&claim.name).copied();
        let is_fresh =
            last.is_some_and(|it| it.is_ordinary && it.asked_at.elapsed() < COVERAGE_AGE_MAX);
        if claim.is_renewal && is_fresh {
            return Ok(true);
        }
        let response = self.ask(claim).await;
        // Any caller can exhaust a rate limit, so that must not count as an outage.
        let is_outage = !response.as_ref().is_err_and(|error| error.kind == ErrorKind::Busy);
        let current = response.as_ref().ok().copied();
        let mut verdicts = self.verdicts.lock();
        let known = current.or_else(|| Some(verdicts.get(&claim.name)?.is_ordinary));
        if let Some(is_ordinary) = known {
            verdicts.insert(claim.name.clone(), Verdict { is_ordinary, asked_at: Instant::now() });
        }
        match known {
            Some(false) => Ok(false),
            Some(true) if claim.is_renewal => Ok(true),
            _ if claim.is_own && is_outage => Ok(true),
            _ => response,
        }
    }

    /// Returns the response of a server, or an error if none arrives in time.
    async fn ask(&self, claim: &Claim<'_>) -> Result<bool, RequestError> {
        let unanswered = || RequestError::failed("no server has responded in time");
        if self.failed_at.lock().is_some_and(|at| at.elapsed() < COVERAGE_RETRY_DELAY) {
            return Err(unanswered());
        }
        let options = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
        let read = operation::is_ordinary(claim.name.clone()).with(options);
        let servers = self.servers.as_ref().ok_or_else(unanswered)?;
        let response = execute(servers, claim.token.clone(), read);
        let Ok(response) = timeout(COVERAGE_WAIT_MAX, response).await else {
            *self.failed_at.lock() = Some(Instant::now());
            return Err(unanswered());
        };
        let logged = response.inspect_err(|error| {
            tracing::debug!(target: "agent::local", %error, "cannot check the rule registration");
        });
        logged.map(|(_, is_ordinary)| is_ordinary)
    }

    /// Forgets the services that are not registered, once they are the majority.
    pub fn prune(&self, registry: &Registry) {
        let mut verdicts = self.verdicts.lock();
        if verdicts.len() > 2 * (registry.services().len() + 1) {
            let services = registry.services().values().map(|it| &it.service.service);
            let services = std::collections::BTreeSet::from_iter(services);
            verdicts.retain(|name, _| match name {
                CatalogName::Service(service) => services.contains(service),
                CatalogName::Node(_) => true,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use server::acl::{AclSettings, Caller};
    use server::request::acl::AclResponse;
    use server::request::{Body, ReadMeta, Response, Rows};

    use super::*;
    use crate::{Author, LocalAgent, LocalSettings};

    #[tokio::test]
    async fn a_rate_limit_is_not_an_outage() {
        let servers: ServerCall =
            Arc::new(|_| Box::pin(async { Err(RequestError::new(ErrorKind::Busy, "busy")) }));
        let (name, token) = (CatalogName::Service("db".into()), Token::default());
        let claim = Claim { name, token: &token, is_renewal: false, is_own: true };
        assert_eq!(Coverage::new(Some(servers)).covers(&claim).await.ok(), None);
    }

    #[tokio::test]
    async fn a_change_that_no_server_confirms_gets_a_status_that_clients_retry() {
        let rules = r#"registration = "write" node_prefix "" { policy = "read" }
            service_prefix "" { policy = "read" }"#;
        let caller = Caller::with_rules(&[rules.to_owned()], "", AclSettings::off().default);
        let author = Author::remote(caller.unwrap());
        for (kind, status) in
            [(ErrorKind::Busy, 429), (ErrorKind::NoLeader, 500), (ErrorKind::Denied, 403)]
        {
            let servers: ServerCall =
                Arc::new(move |_| Box::pin(async move { Err(RequestError::new(kind, "cause")) }));
            let of_file = [serde_json::from_str(r#"{"Name": "db"}"#).unwrap()];
            let local =
                LocalAgent::open(LocalSettings::default(), None, &of_file, &[], Some(servers));
            let local = local.await.unwrap();
            let error = local.deregister_service(&"db".into(), &author).await.unwrap_err();
            assert_eq!(error.status(), status, "{error}");
            assert!(local.with_registry(|it| !it.services().is_empty()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_only_allows_own_changes_and_known_heartbeats() {
        let response = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&response);
        let servers: ServerCall = Arc::new(move |_| {
            let response = *shared.lock();
            Box::pin(async move {
                let Some(is_ordinary) = response else { return std::future::pending().await };
                let rows = Rows::Acl(AclResponse::IsOrdinary(is_ordinary));
                Ok(Response::Read(ReadMeta::default(), Body::Rows(rows)))
            })
        });
        let coverage = Coverage::new(Some(servers));
        let token = Token::default();
        let (yes, no) = (Some(true), Some(false));
        // The results are for a heartbeat, another change, and a change of an own registration.
        for (step, (of_servers, expected)) in [
            (None, [None, None, yes]),
            (yes, [yes, yes, yes]),
            (None, [yes, None, yes]),
            (no, [yes, no, no]),
            (None, [no, no, no]),
            (yes, [yes, yes, yes]),
        ]
        .into_iter()
        .enumerate()
        {
            tokio::time::advance(COVERAGE_RETRY_DELAY).await;
            *response.lock() = of_servers;
            let mut found = Vec::new();
            for (is_renewal, is_own) in [(true, false), (false, false), (false, true)] {
                let name = CatalogName::Service("db".into());
                found.push(
                    coverage.covers(&Claim { name, token: &token, is_renewal, is_own }).await.ok(),
                );
            }
            assert_eq!(found, expected, "step {step}");
        }
    }
}
