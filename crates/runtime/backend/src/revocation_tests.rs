//! Caches of a client agent whose token changes before the servers fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ::acl::{Level, Resource};
use config::DownPolicy;
use model::{QueryExecution, ServerId, Token};
use server::acl::{AclQuery, AclResponse, Caller, not_found};
use server::request::acl::{CallerPermissions, Defaults};
use server::request::{
    Action, Body, ExecuteQuery, Query, ReadMeta, Request, RequestError, Response, Rows,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::acl_resolver::{AclResolver, ResolverSettings};
use crate::query_cache::{Execution, QueryCache};
use crate::token_watch::{LatestPermissions, TokenWatch};
use crate::transfer::{Piece, Pull, Push};
use crate::{Backend, Pending, RequestHandler};

const TTL: Duration = Duration::from_secs(30);

/// Servers with one token. With the permissions N, it may write the first N of [`SERVICES`].
pub(crate) struct Servers {
    permissions: watch::Sender<LatestPermissions>,
    is_down: AtomicBool,
    reads: AtomicUsize,
}

const SERVICES: [&str; 2] = ["api", "db"];

impl Servers {
    pub(crate) fn new() -> Arc<Self> {
        let (is_down, reads) = Default::default();
        Arc::new(Self { permissions: watch::Sender::new(Some(2)), is_down, reads })
    }

    /// Changes the token, and fails after `delay`.
    async fn change_and_fail(&self, permissions: LatestPermissions, delay: Duration) {
        self.permissions.send_replace(permissions);
        self.is_down.store(delay.is_zero(), Ordering::Relaxed);
        sleep(delay).await;
        self.is_down.store(true, Ordering::Relaxed);
        sleep(2 * TTL).await;
    }

    fn answer(&self, request: &Request) -> Result<Response, RequestError> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err(RequestError::no_leader());
        }
        self.reads.fetch_add(1, Ordering::Relaxed);
        let hash = self.permissions.borrow().ok_or_else(not_found)?;
        let services = &SERVICES[..hash as usize];
        let rows = if let Action::Read(_, Query::Acl(AclQuery::CallerPermissions)) = request.action
        {
            let rule = |name| format!(r#"service "{name}" {{ policy = "write" }}"#);
            let rules = services.iter().map(rule).collect();
            let found = CallerPermissions { rules, ..CallerPermissions::default() };
            Rows::Acl(AclResponse::CallerPermissions(found))
        } else {
            let found = QueryExecution { service: services.join(" "), ..QueryExecution::default() };
            Rows::Execution(found)
        };
        let defaults = Some(Defaults { acls_allow: false, intentions_allow: None });
        let meta = ReadMeta { permissions: Some(hash), defaults, ..ReadMeta::default() };
        Ok(Response::Read(meta, Body::Rows(rows)))
    }
}

impl RequestHandler for Servers {
    fn respond_immediately(&self, _: &Request) -> Option<Result<Response, RequestError>> {
        None
    }

    fn call(&self, request: Request) -> Pending<'_, Response> {
        Box::pin(std::future::ready(self.answer(&request)))
    }

    fn pull(&self, _: ServerId, _: Pull) -> Pending<'_, Piece> {
        Box::pin(std::future::pending())
    }

    fn push(&self, _: ServerId, _: Push) -> Pending<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn caller(&self, _: &Token) -> Option<Caller> {
        None
    }

    fn admission(&self) -> budget::AdmissionController {
        budget::AdmissionController::for_tests()
    }

    fn watch_token(&self, _: &str, _: &Token, held: u64) -> Option<TokenWatch> {
        Some(TokenWatch::new(held, self.permissions.subscribe()))
    }
}

#[tokio::test(start_paused = true)]
async fn no_down_policy_revives_permissions_and_the_remaining_ones_keep_working() {
    use DownPolicy::{Allow, AsyncCache, Deny, ExtendCache};
    let second = Duration::from_secs(1);
    for down_policy in [Allow, AsyncCache, Deny, ExtendCache] {
        for (permissions, delay, expected) in [
            (Some(2), second, [true, true]),
            (Some(1), second, [true, false]),
            (Some(1), Duration::ZERO, [false, false]),
            (None, second, [false, false]),
        ] {
            let servers = Servers::new();
            let default = ::acl::Default::Allow;
            let settings = ResolverSettings { enabled: true, default, down_policy, ttl: TTL };
            let backend = Backend::new(Arc::clone(&servers));
            let resolver = AclResolver::new(settings, "n1".into(), Arc::default(), backend);
            let token = Token::new("secret");
            let first = resolver.caller(&token).await.unwrap();
            assert!(!first.allows_by_default(), "the servers deny by default");
            servers.change_and_fail(permissions, delay).await;
            let caller = resolver.caller(&token).await;
            let allows = |name| {
                caller.as_ref().is_ok_and(|it| it.allows(Resource::Service, name, Level::Write))
            };
            let expected = expected.map(|it| it && down_policy != Deny);
            assert_eq!(SERVICES.map(allows), expected, "{down_policy:?} {permissions:?}");
        }
    }
}

/// Returns a cache with a result. Without `permissions`, its token cannot be watched.
fn cache_with_result(servers: &Arc<Servers>, permissions: Option<u64>) -> QueryCache {
    let cache = QueryCache::default();
    let found = Arc::new(QueryExecution { service: "api db".into(), ..QueryExecution::default() });
    let meta = ReadMeta { permissions, ..ReadMeta::default() };
    let execution = Execution { meta, found, at: Instant::now() };
    let source = (&Backend::new(Arc::clone(servers)), Some(TTL));
    cache.insert("", &Token::default(), &ExecuteQuery::default(), execution, source);
    cache
}

#[tokio::test(start_paused = true)]
async fn an_outage_only_extends_what_a_prepared_query_may_still_return() {
    for (held, delay) in [(Some(2), Duration::from_secs(1)), (None, 2 * TTL)] {
        for (permissions, expected) in
            [(Some(2), Some("api db")), (Some(1), Some("api")), (None, None)]
        {
            let servers = Servers::new();
            let cache = cache_with_result(&servers, held);
            servers.change_and_fail(permissions, delay).await;
            let (token, query) = Default::default();
            cache.failed("", &token, &query, true);
            let found = cache.find("", &token, &query, None, Some(TTL));
            assert_eq!(found.as_ref().map(|it| &*it.found.service), expected, "{held:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unused_result_costs_no_requests_and_releases_its_watch() {
    let servers = Servers::new();
    let _cache = cache_with_result(&servers, Some(2));
    sleep(Duration::from_hours(1)).await;
    assert_eq!(servers.reads.load(Ordering::Relaxed), 0);
    assert_eq!(servers.permissions.receiver_count(), 0);
}
