//! Reconciliation of the catalog with gossip: its schedule and its writes.

use std::time::Duration;

use futures::future::join_all;
use model::TxnOp;
use serf::member_tags::{self, AgentKind};
use server::leader::failure_limiter::{FailureLimiter, Plan};
use server::leader::reconcile::SILENCE_CHECK_ID;
use server::request::{Consistency, Write};
use telemetry::{Counter, Timer};
use tokio::time::{Instant, sleep};

use super::context::{LeaderContext, RETRY_INTERVAL, caused_by, propose};
use super::member_tracker::MemberTracker;
use super::standby::StandbyWatch;

/// Maximum interval between two complete reconciliations of gossip and catalog, as in Consul.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);

/// Number of members up to which gossip alone keeps their lists complete, and up to which each
/// reconciliation compares all of them.
const SMALL_POOL: usize = 32;

/// Interval at which the leader of a larger pool exchanges its members with the other servers.
const SYNC_INTERVAL: Duration = Duration::from_secs(20);

/// Number of nodes that are written concurrently, so that they share the syncs of the Raft log.
const CONCURRENT_NODES: usize = 128;

/// Duration of a reconciliation.
static RECONCILED: Timer = Timer::new("leader.reconcile");
/// Time until the state includes all writes of earlier leaders.
static BARRIER: Timer = Timer::new("leader.barrier");
static BARRIERS: Counter = Counter::new("raft.barrier");
static MEMBER: Timer = Timer::new("leader.reconcileMember");
static HELD: Counter = Counter::new("leader.mass_failure_limit.held");

/// Exchanges the members with the other servers. Never returns.
///
/// Gossip carries about a hundred joins per second, and the periodic push/pull of a large pool is
/// minutes apart. The leader would otherwise reap agents that have joined through another server.
pub(super) async fn sync_with_servers(context: &LeaderContext) {
    loop {
        let members = context.lan.members();
        if members.len() > SMALL_POOL
            || context.raft.reader().load().nodes().nth(SMALL_POOL).is_some()
        {
            members
                .iter()
                .filter(|it| member_tags::kind(it) == Some(AgentKind::Server))
                .for_each(|server| context.lan.push_pull(&server.name));
        }
        sleep(SYNC_INTERVAL).await;
    }
}

/// State of the member reconciliation during one term of leadership.
pub(super) struct Members {
    tracker: MemberTracker,
    limiter: FailureLimiter,
    standby: StandbyWatch,
    /// Start of the leadership, used as time zero of the failure limit.
    started: Instant,
    /// Time of the next complete reconciliation.
    complete_at: Instant,
    /// The limit is active; used to log changes only once.
    is_limiting: bool,
}

impl Members {
    pub fn new(context: &LeaderContext) -> Self {
        let started = Instant::now();
        Self {
            tracker: MemberTracker::new(context.node.clone(), context.datacenter.clone()),
            limiter: FailureLimiter::new(context.failure_limit_percent),
            standby: StandbyWatch::default(),
            started,
            complete_at: started,
            is_limiting: false,
        }
    }

    /// Makes the next reconciliation a complete one.
    pub fn recheck_all(&mut self) {
        self.complete_at = Instant::now();
    }

    /// Reconciles the members and returns the time of the next reconciliation.
    pub async fn reconcile(&mut self, context: &LeaderContext) -> Instant {
        let started = std::time::Instant::now();
        let next = self.pass(context).await;
        RECONCILED.since(started);
        next.unwrap_or_else(|| Instant::now() + RETRY_INTERVAL)
    }

    /// Executes one reconciliation. Returns the time of the next one, or `None` if it failed.
    async fn pass(&mut self, context: &LeaderContext) -> Option<Instant> {
        // Wait for the writes of earlier leaders, so that their work is not repeated.
        let started = std::time::Instant::now();
        BARRIERS.count();
        context.raft.ready_to_read(Consistency::Consistent).await.ok()?;
        BARRIER.since(started);
        self.tracker.update(context.lan.members(), self.started.elapsed());
        if Instant::now() >= self.complete_at || context.lan.member_count() <= SMALL_POOL {
            self.complete_at = Instant::now() + RECONCILE_INTERVAL;
            self.tracker.recheck_all();
        }
        let responders = context.lan.take_responders();
        let probe_at =
            self.standby.advance(context, &responders, || self.tracker.usual_ports()).await;
        let view = context.raft.reader().view();
        let servers: Vec<_> = context.raft.members().into_iter().map(|member| member.id).collect();
        self.tracker.note_responses(&responders);
        let (writes, again_at) = self.tracker.writes(&view, &servers, self.started.elapsed()).await;
        context.lan.ping_absent(&self.tracker.take_probes(&view));
        *context.local.silent_nodes.lock() =
            self.tracker.silent_nodes(&view, self.started.elapsed());
        let plan = self.limiter.plan(writes, &view, self.tracker.alive(), self.started.elapsed());
        drop(view);
        self.report(&plan);
        let mut is_complete = write_all(context, &plan.free).await;
        is_complete &= write_all(context, &plan.admitted).await;
        for _ in &plan.admitted {
            self.limiter.turned(self.started.elapsed());
        }
        let times = plan.again_at.into_iter().chain(again_at).map(|at| self.started + at);
        is_complete.then(|| times.chain(probe_at).fold(self.complete_at, Instant::min))
    }

    /// Updates the metric for nodes held back by the failure limit, and logs when the limit becomes
    /// active or inactive.
    fn report(&mut self, plan: &Plan) {
        for _ in 0..plan.newly_waiting {
            HELD.count();
        }
        match (self.is_limiting, plan.waiting) {
            (false, 1..) => tracing::warn!(
                target: "agent::leader",
                nodes = plan.waiting,
                "many nodes failed at once: the limit on mass failures holds some back, they turn critical later"
            ),
            (true, 0) => {
                tracing::info!(target: "agent::leader", "the limit on mass failures holds no node back any more");
            }
            _ => {}
        }
        self.is_limiting = plan.waiting > 0;
    }
}

/// Executes writes, in order for each node, and returns whether all have succeeded. A member that
/// the catalog refuses does not hold up the others.
async fn write_all(context: &LeaderContext, writes: &[Write]) -> bool {
    let by_node =
        Vec::from_iter(writes.chunk_by(|a, b| node_of(a).eq_ignore_ascii_case(node_of(b))));
    let mut is_complete = true;
    for batch in by_node.chunks(CONCURRENT_NODES) {
        let nodes = Vec::from_iter(batch.iter().map(|writes| write_in_order(context, writes)));
        is_complete &= !join_all(nodes).await.contains(&false);
    }
    is_complete
}

async fn write_in_order(context: &LeaderContext, writes: &[Write]) -> bool {
    let mut is_complete = true;
    for write in writes {
        is_complete &= written(context, write.clone()).await.is_some();
    }
    is_complete
}

/// Returns the name of the node that a write of the reconciliation changes.
fn node_of(write: &Write) -> &str {
    match write {
        Write::Register(it) => it.node.as_str(),
        Write::Deregister(it) => it.node.as_str(),
        Write::Txn(operations) => match operations.first() {
            Some(TxnOp::Node { node, .. }) => node.node.as_str(),
            _ => "",
        },
        _ => "",
    }
}

/// Logs a change of the catalog that follows from gossip.
fn log_member_change(write: &Write) {
    match write {
        Write::Register(it) => log_member_health(it),
        Write::RegisterAll(all) => all.iter().for_each(log_member_health),
        Write::Deregister(it) if it.service_id.is_empty() && it.check_id.is_empty() => {
            tracing::info!(target: "agent::leader", peer = %it.node, "member left or was reaped, deregistering it");
        }
        _ => {}
    }
}

fn log_member_health(registration: &model::Registration) {
    let model::Registration { node: member, address: peer, check, checks, .. } = registration;
    for check in check.iter().chain(checks) {
        if check.is_passing() {
            tracing::info!(target: "agent::leader", %member, %peer, "member joined, marking health alive");
        } else if check.check_id.as_str() == SILENCE_CHECK_ID {
            tracing::warn!(target: "agent::leader", %member, %peer, "node is not in gossip and does not answer probes, taking it out of discovery");
        } else {
            tracing::info!(target: "agent::leader", %member, %peer, "member failed, marking health critical");
        }
    }
}

/// Proposes a write of the reconciliation. Returns `None` if it failed.
async fn written(context: &LeaderContext, write: Write) -> Option<()> {
    let started = std::time::Instant::now();
    log_member_change(&write);
    let cause = match &write {
        Write::Deregister(it) if it.check_id.is_empty() => "node left or was reaped",
        Write::Register(it) if it.check.iter().chain(&it.checks).any(|it| it.is_critical()) => {
            "node failed"
        }
        _ => "node is alive",
    };
    let done = caused_by(cause, propose(context, write)).await;
    MEMBER.since(started);
    if let Err(error) = &done {
        tracing::warn!(target: "agent::leader", %error, "failed to reconcile a member, will retry");
    }
    done.ok()
}
