//! Request metrics of a server, with Consul's names.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use server::acl::AclWrite;
use server::mesh::MeshWrite;
use server::request::{Action, Body, Consistency, Query, Request, Rows, Write};
use telemetry::{Counter, Timer};

static REQUESTS: Counter = Counter::new("rpc.request");
static QUERIES: Counter = Counter::new("rpc.query");
static CONSISTENT: Timer = Timer::new("rpc.consistentRead");
static APPLIED: Counter = Counter::new("raft.apply");
static COMMITTED: Timer = Timer::new("raft.commitTime");
static KEYS: Timer = Timer::new("kvs.apply");
static TRANSACTIONS: Timer = Timer::new("txn.apply");
static REGISTERED: Timer = Timer::new("catalog.register");
static DEREGISTERED: Timer = Timer::new("catalog.deregister");
static SESSIONS: Timer = Timer::new("session.apply");
static PREPARED: Timer = Timer::new("prepared-query.apply");
static INTENTIONS: Timer = Timer::new("intention.apply");
static ENTRIES: Timer = Timer::new("config_entry.apply");
static ACL: Timer = Timer::new("acl.apply");
static EXECUTED: Timer = Timer::new("prepared-query.execute");
static TXN_READ: Timer = Timer::new("txn.read");

/// Session renewals.
pub(super) static RENEWED: Timer = Timer::new("session.renew");
/// Token resolutions.
pub(super) static RESOLVED: Timer = Timer::new("acl.ResolveToken");
/// Token resolutions that the cache could not answer.
pub(super) static MISSED: Counter = Counter::new("acl.token.cache_miss");

pub(super) static BLOCKING: AtomicU64 = AtomicU64::new(0);
pub(super) static SUBSCRIPTIONS: AtomicU64 = AtomicU64::new(0);
pub(super) static SUBSCRIBED_VIEWS: AtomicU64 = AtomicU64::new(0);

/// Returns the number of blocking queries that are waiting on this server.
#[must_use]
pub fn queries_blocking() -> u64 {
    BLOCKING.load(Ordering::Relaxed)
}

/// Returns the number of client agents that have a subscription on this server.
#[must_use]
pub fn subscriptions() -> u64 {
    SUBSCRIPTIONS.load(Ordering::Relaxed)
}

/// Returns the number of views in these subscriptions.
#[must_use]
pub fn subscribed_views() -> u64 {
    SUBSCRIBED_VIEWS.load(Ordering::Relaxed)
}

/// Guard that adds one to a gauge until it is dropped.
pub(super) struct Counted(&'static AtomicU64);

impl Counted {
    pub(super) fn new(gauge: &'static AtomicU64) -> Self {
        gauge.fetch_add(1, Ordering::Relaxed);
        Self(gauge)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Records a received request.
pub(super) fn received(request: &Request) {
    REQUESTS.count();
    let Action::Read(_, query) = &request.action else { return };
    QUERIES.count();
    let Some((family, service, tags)) = service_of(query) else { return };
    telemetry::count(family.query, &[("service", service)]);
    if !tags.is_empty() {
        let all = tags.join(",");
        telemetry::count(family.tags, &[("service", service), ("tags", &all)]);
    }
}

/// Names of the counters of queries for the instances of a service.
struct Family {
    query: &'static str,
    tags: &'static str,
    not_found: &'static str,
}

static CATALOG: Family = Family {
    query: "catalog.service.query",
    tags: "catalog.service.query-tags",
    not_found: "catalog.service.not-found",
};
static HEALTH: Family = Family {
    query: "health.service.query",
    tags: "health.service.query-tags",
    not_found: "health.service.not-found",
};

/// Returns the metric family, service and tags of a query for the instances of one service.
fn service_of(query: &Query) -> Option<(&'static Family, &str, &[String])> {
    match query {
        Query::ServiceNodes { service, tags, .. } => Some((&CATALOG, service.as_str(), tags)),
        Query::ServiceHealth { service, tags, .. } => Some((&HEALTH, service.as_str(), tags)),
        _ => None,
    }
}

/// Records the response to a query.
pub(super) fn answered(query: &Query, body: &Body, started: Instant) {
    match query {
        Query::ExecuteQuery(_) => EXECUTED.since(started),
        Query::Txn { .. } => TXN_READ.since(started),
        query => {
            if let Some((family, service, _)) = service_of(query).filter(|_| is_empty(body)) {
                telemetry::count(family.not_found, &[("service", service)]);
            }
        }
    }
}

fn is_empty(body: &Body) -> bool {
    match body {
        Body::Json { json, .. } => **json == *b"[]",
        Body::Rows(Rows::Health(rows)) => rows.is_empty(),
        Body::Rows(Rows::Delta(delta)) => delta.version.rows == 0,
        Body::Rows(_) => false,
    }
}

/// Records the time to confirm the leadership for a read.
pub(super) fn ready(consistency: Consistency, started: Instant) {
    if consistency == Consistency::Consistent {
        CONSISTENT.since(started);
    }
}

/// Records a proposal that succeeded or failed.
pub(super) fn proposed(started: Instant) {
    APPLIED.count();
    COMMITTED.since(started);
}

/// Records an ACL write, including its validation.
pub(super) fn acl_written(write: &AclWrite, started: Instant) {
    let name = match write {
        AclWrite::CreateToken { .. }
        | AclWrite::UpdateToken { .. }
        | AclWrite::Bootstrap { .. }
        | AclWrite::LegacySet { .. } => "acl.token.upsert",
        AclWrite::CloneToken { .. } | AclWrite::LegacyClone { .. } => "acl.token.clone",
        AclWrite::DeleteToken { .. } | AclWrite::LegacyDestroy { .. } => "acl.token.delete",
        AclWrite::Policy(_) => "acl.policy.upsert",
        AclWrite::DeletePolicy { .. } => "acl.policy.delete",
        AclWrite::Role(_) => "acl.role.upsert",
        AclWrite::DeleteRole { .. } => "acl.role.delete",
        AclWrite::BindingRule(_) => "acl.bindingrule.upsert",
        AclWrite::DeleteBindingRule { .. } => "acl.bindingrule.delete",
        AclWrite::AuthMethod(_) => "acl.authmethod.upsert",
        AclWrite::DeleteAuthMethod { .. } => "acl.authmethod.delete",
        AclWrite::Login(_) => "acl.login",
        AclWrite::Logout => "acl.logout",
        AclWrite::DryRun(_) => return,
    };
    telemetry::measure(name, &[], started.elapsed());
    ACL.since(started);
}

/// Records a write after its proposal succeeded or failed.
pub(super) fn written(write: &Write, started: Instant) {
    proposed(started);
    match write {
        Write::Kv(_) | Write::KvCopy(_) => KEYS.since(started),
        Write::Txn(_) => TRANSACTIONS.since(started),
        Write::Register(_) | Write::RegisterAll(_) => REGISTERED.since(started),
        Write::Deregister(_) => DEREGISTERED.since(started),
        Write::Mesh(write) => match **write {
            MeshWrite::CreateIntention(_)
            | MeshWrite::UpdateIntention(_)
            | MeshWrite::PutIntention(_)
            | MeshWrite::DeleteIntention { .. }
            | MeshWrite::DeleteExactIntention { .. } => {
                INTENTIONS.since(started);
            }
            MeshWrite::PutEntry { .. } | MeshWrite::DeleteEntry { .. } => ENTRIES.since(started),
            // Consul measures these by type of command, without a separate metric that dashboards
            // use.
            _ => {}
        },
        Write::SessionCreate(_) | Write::SessionDestroy(_) => SESSIONS.since(started),
        // See `acl_written`.
        Write::Acl(_) => {}
        Write::Autopilot(_) => {}
        Write::PreparedQuery(_) => PREPARED.since(started),
        // The leader writes coordinates in batches.
        Write::Coordinate(_) => {}
    }
}
