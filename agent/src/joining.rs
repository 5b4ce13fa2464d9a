//! Use of `retry_join` and `retry_join_wan`: at the start, and whenever the agent has lost the
//! servers that these addresses lead to. Also the tags by which agents recognize these servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use config::Config;
use local::LocalAgent;
use model::{DataId, MemberStatus};
use parking_lot::Mutex;
use raft::node::RaftNode;
use rpc::directory::KnownServer;
use serf::join::{self, JoinExhausted, Resolver, RetryJoin};
use serf::member_tags::{self, AgentKind, CLUSTER_TAG, DATA_IN_MEMORY, DATA_TAG, JOINED_TAG, tag};
use serf::{JoinCondition, Member, Pool, Status};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::cluster_affinity::{ClusterAffinity, short};
use crate::tasks::Tasks;

/// Interval at which a server compares its tags with its state.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which a `consul join` on a client agent counts. The servers may still be bootstrapping.
const REQUEST_LIFETIME: Duration = Duration::from_secs(60);

/// Part of an agent that knows its cluster.
#[derive(Clone)]
pub(crate) enum Belonging {
    Client(Arc<ClusterAffinity>),
    Server(Box<RaftNode>),
}

/// Rules for joining one pool.
struct Search {
    pool: Pool,
    resolver: Resolver,
    retry: RetryJoin,
    /// True if the condition also applies to the join at the start.
    is_first_conditional: bool,
    is_lost: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Joins the pools in the background. Returns a notification for the first response in the LAN
/// pool.
pub(crate) fn start(
    config: &Config,
    tasks: &Tasks,
    (lan, wan): (&Pool, Option<&Pool>),
    belonging: &Belonging,
    local: &Arc<LocalAgent>,
) -> Arc<Notify> {
    let reached = Arc::new(Notify::new());
    let datacenter = config.datacenter.clone();
    if let Belonging::Server(raft) = belonging {
        tasks.spawn(announce((**raft).clone(), datacenter.clone(), lan.clone(), wan.cloned()));
    }
    let requests = lan.requested_joins();
    tasks.spawn(follow_requests(requests, lan.clone(), belonging.clone(), datacenter));
    let searches = [
        Some((lan_search(config, lan, belonging), reached.clone())),
        wan.zip(config.ports.serf_wan)
            .map(|(wan, port)| (wan_search(config, wan, port), Arc::default())),
    ];
    for (search, reached) in searches.into_iter().flatten() {
        if search.retry.entries.is_empty() {
            reached.notify_one();
            continue;
        }
        let (local, stop) = (local.clone(), tasks.stop.clone());
        tasks.spawn_critical(async move {
            let run = Box::pin(search.run(reached, &local));
            stop.run_until_cancelled(run).await.unwrap_or(Ok(()))
        });
    }
    reached
}

impl Search {
    /// Only returns if no agent responds within `retry_max` at the start.
    async fn run(self, reached: Arc<Notify>, local: &LocalAgent) -> Result<(), JoinExhausted> {
        let Self { pool, resolver, mut retry, is_first_conditional, is_lost } = self;
        let condition = retry.condition.take();
        let has_response = Arc::new(AtomicBool::new(false));
        let (flag, notify) = (has_response.clone(), reached.clone());
        // An agent that waits has started, so neither `retry_max` nor its service manager ends it.
        retry.condition = condition.clone().filter(|_| is_first_conditional).map(|inner| {
            JoinCondition(Arc::new(move |members: &[Arc<Member>]| {
                flag.store(true, Ordering::Relaxed);
                notify.notify_one();
                (inner.0)(members)
            }))
        });
        let joined = join::retry_join(&pool, &resolver, &retry, &reached).await;
        if !has_response.load(Ordering::Relaxed) {
            joined?;
        }
        local.sync_now();
        retry.condition = condition;
        join::rejoin(&pool, &resolver, &retry, is_lost).await;
        Ok(())
    }
}

fn servers_in(members: &[Arc<Member>], datacenter: &str) -> Vec<KnownServer> {
    member_tags::known_servers(members, datacenter, &[], Instant::now())
}

fn lan_search(config: &Config, lan: &Pool, belonging: &Belonging) -> Search {
    let (own, datacenter) = (belonging.clone(), config.datacenter.clone());
    let condition = JoinCondition(Arc::new(move |members: &[Arc<Member>]| {
        let servers = servers_in(members, &datacenter);
        match &own {
            Belonging::Client(affinity) => affinity.check_pool(members, &servers),
            Belonging::Server(raft) => check_cluster(raft, members, &servers),
        }
    }));
    let is_bound = matches!(belonging, Belonging::Client(affinity) if affinity.has_cluster());
    let (own, datacenter, pool) = (belonging.clone(), config.datacenter.clone(), lan.clone());
    let is_lost = move || match &own {
        Belonging::Client(affinity) => !affinity.has_server(),
        Belonging::Server(raft) => {
            let is_other =
                |it: &KnownServer| it.status == MemberStatus::Alive && it.id != raft.id();
            !raft.has_leader() && !servers_in(&pool.members(), &datacenter).iter().any(is_other)
        }
    };
    let retry = RetryJoin {
        entries: config.retry_join.clone(),
        interval: config.retry_interval,
        intervals_max: config.retry_max,
        any_member: true,
        condition: Some(condition),
    };
    let resolver = Resolver::new(config.ports.serf_lan);
    Search {
        pool: lan.clone(),
        resolver,
        retry,
        is_first_conditional: is_bound,
        is_lost: Box::new(is_lost),
    }
}

/// Checks that a pool does not belong to another cluster than this server. Empty servers must hear
/// of it, so that they form no second cluster.
fn check_cluster(
    raft: &RaftNode,
    members: &[Arc<Member>],
    servers: &[KnownServer],
) -> Result<(), String> {
    let clusters =
        Vec::from_iter(servers.iter().filter_map(|it| member_tags::cluster_of(members, it)));
    match raft.cluster() {
        Some(own) if !clusters.is_empty() && !clusters.contains(&&*own.to_string()) => Err(
            "its servers belong to another Raft cluster; see \"Servers of different clusters\" in \
                 docs/operations/recovery.md"
                .to_owned(),
        ),
        _ => Ok(()),
    }
}

/// Identities of the data of each datacenter. They are empty if any data is acceptable.
type DataByDatacenter = BTreeMap<String, BTreeSet<String>>;

/// Returns the datacenters of the WAN pool that have no live server.
fn lost_datacenters(members: &[Arc<Member>]) -> DataByDatacenter {
    let mut lost = DataByDatacenter::new();
    for member in members {
        let data = member.tags.get(DATA_TAG).filter(|it| *it != DATA_IN_MEMORY);
        lost.entry(tag(member, "dc").to_owned()).or_default().extend(data.map(str::to_owned));
    }
    for member in members.iter().filter(|it| it.status == Status::Alive) {
        lost.remove(tag(member, "dc"));
    }
    lost
}

/// Checks that the lost datacenters in a pool have their earlier data.
fn check_datacenters(lost: &DataByDatacenter, members: &[Arc<Member>]) -> Result<(), String> {
    for (datacenter, data) in lost.iter().filter(|(_, data)| !data.is_empty()) {
        let servers = Vec::from_iter(members.iter().filter(|it| tag(it, "dc") == datacenter));
        if !servers.is_empty() && !servers.iter().any(|it| data.contains(tag(it, DATA_TAG))) {
            return Err(format!(
                "the servers of {datacenter} lack its earlier data; restore a snapshot there, or run \
                 `consul join -wan`"
            ));
        }
    }
    Ok(())
}

fn wan_search(config: &Config, wan: &Pool, port: u16) -> Search {
    // The condition must not call the pool.
    let lost = Arc::new(Mutex::new(DataByDatacenter::new()));
    let expected = lost.clone();
    let condition = JoinCondition(Arc::new(move |members: &[Arc<Member>]| {
        check_datacenters(&expected.lock(), members)
    }));
    let (pool, datacenter) = (wan.clone(), config.datacenter.clone());
    let is_lost = move || {
        let members = pool.members();
        let mut lost = lost.lock();
        *lost = lost_datacenters(&members);
        !lost.is_empty() || members.iter().all(|it| tag(it, "dc") == datacenter)
    };
    let retry = RetryJoin {
        entries: config.retry_join_wan.clone(),
        interval: config.retry_interval_wan,
        intervals_max: config.retry_max_wan,
        any_member: false,
        condition: Some(condition),
    };
    Search {
        pool: wan.clone(),
        resolver: Resolver::new(port),
        retry,
        is_first_conditional: false,
        is_lost: Box::new(is_lost),
    }
}

fn set_tag(pool: &Pool, name: &str, value: &str) {
    if pool.local().tags.get(name) != Some(value)
        && let Err(error) = pool.set_tag(name, value)
    {
        tracing::warn!(target: "agent::join", %error, name, "cannot announce a tag that other agents need");
    }
}

/// Announces the cluster of a server as soon as it has one, and then the identity of its data.
async fn announce(raft: RaftNode, datacenter: String, lan: Pool, wan: Option<Pool>) {
    set_tag(&lan, CLUSTER_TAG, &raft.wait_for_cluster().await.to_string());
    loop {
        let id = raft.reader().load().data_id(&datacenter);
        if id != DataId::default() {
            let is_stored = raft.settings().data_dir.is_some();
            let value = if is_stored { format!("{:x}", id.0) } else { DATA_IN_MEMORY.to_owned() };
            for pool in std::iter::once(&lan).chain(&wan) {
                set_tag(pool, DATA_TAG, &value);
            }
        }
        sleep(ANNOUNCE_INTERVAL).await;
    }
}

/// Announces that `consul join` has connected client agents with a cluster, so that all of them may
/// use it. A join between servers, or of a new client agent, says nothing about the other agents.
async fn follow_requests(
    mut requests: tokio::sync::watch::Receiver<Vec<std::net::SocketAddr>>,
    lan: Pool,
    belonging: Belonging,
    datacenter: String,
) {
    while requests.changed().await.is_ok() {
        let addresses = requests.borrow_and_update().clone();
        let cluster = match &belonging {
            Belonging::Client(affinity) => {
                let found = refused_cluster(affinity, &lan, &datacenter);
                tokio::time::timeout(REQUEST_LIFETIME, found).await.ok()
            }
            Belonging::Server(raft) if leads_to_client(&lan.members(), &addresses) => {
                Some(raft.wait_for_cluster().await.to_string())
            }
            Belonging::Server(_) => None,
        };
        if let Some(cluster) = cluster {
            set_tag(&lan, JOINED_TAG, short(&cluster));
        }
    }
}

/// Waits until a client agent has no server of its own, and its pool has a cluster that it would not
/// use by itself. An agent that has its servers must not approve a stray cluster for later.
async fn refused_cluster(affinity: &ClusterAffinity, lan: &Pool, datacenter: &str) -> String {
    loop {
        let members = lan.members();
        if !affinity.has_server()
            && let Some(cluster) =
                affinity.unacceptable(&members, &servers_in(&members, datacenter))
        {
            return cluster;
        }
        sleep(ANNOUNCE_INTERVAL).await;
    }
}

/// Returns whether a live client agent advertises one of the addresses.
fn leads_to_client(members: &[Arc<Member>], addresses: &[std::net::SocketAddr]) -> bool {
    members.iter().any(|it| {
        it.status == Status::Alive
            && member_tags::kind(it) == Some(AgentKind::Client)
            && addresses.contains(&it.addr)
    })
}
