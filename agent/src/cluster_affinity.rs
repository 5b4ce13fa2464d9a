//! Keeps a client agent with one Raft cluster while its gossip pool has servers of several.
//!
//! Another cluster has other keys, locks and services, or none. Servers therefore announce their
//! cluster in a tag, and an agent only uses the servers of its own one. A recovery or a rebuild
//! replaces a cluster on purpose, so the agent can move: see [`Reason`].
//!
//! A rebuilt cluster is empty until its restore. Servers therefore also announce the identity of
//! their data, and an agent only joins or moves to a cluster that [`Choice::accepts`]. Gossip alone
//! can bring the servers of other clusters into the pool, so the condition of a join is not enough.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use model::{MemberStatus, ServerId};
use parking_lot::Mutex;
use raft::ClusterId;
use rpc::directory::{Directory, KnownServer};
use rpc::frame::ConnectionKind;
use rpc::pool::{ConnectionPool, Target};
use serf::member_tags::{self, CLUSTER_TAG, DATA_IN_MEMORY, DATA_TAG, JOINED_TAG};
use serf::{Member, Status};
use server::request::Availability;
use stored_file::Durability;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::tasks::Tasks;

/// Time without a live server of its cluster in gossip, after which an agent may move.
const SILENCE: Duration = Duration::from_secs(10);

/// Interval between two attempts to move.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// File in the data directory with the ID of the agent's cluster.
const FILE: &str = "cluster-id";

/// File with that ID, followed by the identities of that cluster's data.
const DATA_FILE: &str = "data-ids";

/// Maximum number of identities that an agent remembers. The data of a cluster gets another one
/// when the snapshot of another cluster is restored, and its earlier snapshots still have the old
/// one.
const DATA_IDS_MAX: usize = 4;

/// Reason why an agent waits, and the ways to end that.
const OBSTACLE: &str = "the running servers are not known to have the data of this agent's cluster, \
    so this agent waits. Restore a snapshot there, or use them as they are: run `consul join` on a \
    server with the address of this agent";

/// Servers by the ID of the cluster that they announce.
type Clusters = BTreeMap<Option<String>, Vec<KnownServer>>;

/// Announcements of the members of a pool.
#[derive(Default)]
struct Survey {
    clusters: Clusters,
    /// Identities of the data on the live servers of each cluster.
    data: BTreeMap<String, BTreeSet<String>>,
    /// Clusters that an operator has joined with client agents, or that take over from Consul.
    chosen: BTreeSet<String>,
}

impl Survey {
    fn of(members: &[Arc<Member>], servers: &[KnownServer]) -> Self {
        let live = members.iter().filter(|it| it.status == Status::Alive);
        let joined = BTreeSet::from_iter(live.filter_map(|it| it.tags.get(JOINED_TAG)));
        let mut survey = Self::default();
        for server in servers {
            let member = member_tags::member_of(members, server);
            let cluster = member.and_then(|it| it.tags.get(CLUSTER_TAG)).map(str::to_owned);
            survey.clusters.entry(cluster.clone()).or_default().push(server.clone());
            let Some((member, cluster)) = member.zip(cluster).filter(|_| is_alive(server)) else {
                continue;
            };
            if member_tags::is_migrating(member) || joined.contains(short(&cluster)) {
                survey.chosen.insert(cluster.clone());
            }
            let data = member.tags.get(DATA_TAG).map(str::to_owned);
            survey.data.entry(cluster).or_default().extend(data);
        }
        survey
    }

    fn has_live_server(&self) -> bool {
        self.clusters.values().flatten().any(is_alive)
    }
}

/// Returns the value of [`JOINED_TAG`] for a cluster. All tags together must fit into 512 bytes.
pub(crate) fn short(cluster: &str) -> &str {
    cluster.get(..8).unwrap_or(cluster)
}

/// Reason to move to another cluster, which must have a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// It is the recovered form of the agent's cluster, which must have no leader.
    Recovery,
    /// The agent has left it during a silence, and it has more live servers.
    Return,
    /// The agent's cluster has no live server, and must not respond at this time or later.
    Silence(Instant),
}

/// Cluster of an agent, and the servers that it knows.
#[derive(Default)]
struct Choice {
    own: Option<String>,
    /// Cluster that the agent has left because it was silent.
    former: Option<String>,
    /// Identities of the data of the agent's cluster, the latest last.
    data: Vec<String>,
    pool: Survey,
    /// Gossip has listed a server of the agent's cluster since the start of the agent.
    has_seen_own: bool,
    /// Time since which gossip lists servers, but no live one of the agent's cluster.
    silent_since: Option<Instant>,
}

impl Choice {
    fn observe(&mut self, pool: Survey, now: Instant) {
        self.pool = pool;
        let is_replaced = self.has_seen_own && self.own_servers().next().is_none();
        if (self.own.is_none() || is_replaced)
            && let Some(largest) = self.largest()
        {
            self.adopt(largest, "all servers were replaced");
        }
        self.learn_data();
        let own = self.pool.clusters.get(&self.own).filter(|_| self.own.is_some());
        self.has_seen_own |= own.is_some();
        let is_silent = !self.pool.clusters.is_empty() && !own.into_iter().flatten().any(is_alive);
        self.silent_since = is_silent.then(|| self.silent_since.unwrap_or(now));
    }

    fn learn_data(&mut self) {
        for id in self.own.as_ref().and_then(|own| self.pool.data.get(own)).into_iter().flatten() {
            if !self.data.contains(id) {
                self.data.push(id.clone());
            }
        }
        // One server with a disk is enough to keep the data.
        if self.data.len() > 1 {
            self.data.retain(|it| it != DATA_IN_MEMORY);
        }
        self.data.drain(..self.data.len().saturating_sub(DATA_IDS_MAX));
    }

    /// Returns whether a cluster in a pool has the data of the agent's cluster.
    fn has_own_data(&self, pool: &Survey, cluster: &str) -> bool {
        pool.data.get(cluster).into_iter().flatten().any(|id| self.data.contains(id))
    }

    /// Returns whether a recovery has made a cluster in a pool of the agent's cluster.
    fn is_recovered(&self, pool: &Survey, cluster: &str) -> bool {
        let own = self.own.as_ref().and_then(|it| it.parse::<ClusterId>().ok());
        let Some((own, id)) = own.zip(cluster.parse::<ClusterId>().ok()) else { return false };
        // The list of the recovery can have servers that have not started again.
        let servers = pool.clusters.get(&Some(cluster.to_owned())).into_iter().flatten();
        id != own
            && id.continues(
                own,
                servers.chain(self.own_servers()).filter_map(|it| it.id.parse().ok()),
            )
    }

    /// Returns whether the agent may use a cluster in a pool, once its own one is gone.
    fn accepts(&self, pool: &Survey, cluster: &str) -> bool {
        self.own.as_deref().is_none_or(|own| own == cluster)
            || self.former.as_deref() == Some(cluster)
            // Nobody restores the data of a development server.
            || self.data == [DATA_IN_MEMORY]
            || pool.chosen.contains(cluster)
            || self.has_own_data(pool, cluster)
            || self.is_recovered(pool, cluster)
    }

    /// Returns whether a pool has live servers, but none that the agent may use.
    fn refuses(&self, pool: &Survey) -> bool {
        self.own.is_some()
            && pool.has_live_server()
            && !pool.data.keys().any(|cluster| self.accepts(pool, cluster))
    }

    /// Returns the acceptable cluster with the most live servers, unless as many announce none.
    fn largest(&self) -> Option<String> {
        let candidates = self.pool.clusters.iter().filter(|(id, _)| match id {
            Some(id) => self.accepts(&self.pool, id),
            None => self.own.is_none(),
        });
        let sizes = candidates.map(|(id, servers)| {
            (servers.iter().filter(|it| is_alive(it)).count(), id.is_none(), id)
        });
        sizes.max().filter(|(alive, ..)| *alive > 0)?.2.clone()
    }

    fn adopt(&mut self, cluster: String, cause: &str) {
        if let Some(from) = &self.own {
            tracing::warn!(
                target: "agent::client", from, to = cluster,
                "moving to another cluster, which can have other data, because {cause}"
            );
        }
        if !self.has_own_data(&self.pool, &cluster) {
            self.data.clear();
        }
        self.own = Some(cluster);
        self.learn_data();
        self.has_seen_own = true;
        self.silent_since = None;
    }

    /// A server without a cluster is foreign too, because it can form an empty one at any time.
    fn is_foreign(&self, cluster: Option<&str>) -> bool {
        self.own.is_some() && self.own.as_deref() != cluster
    }

    fn own_servers(&self) -> impl Iterator<Item = &KnownServer> {
        self.pool
            .clusters
            .iter()
            .filter(|(id, _)| !self.is_foreign(id.as_deref()))
            .flat_map(|it| it.1)
    }

    fn foreign(&self) -> BTreeSet<ServerId> {
        let mut ids: BTreeSet<_> =
            self.pool.clusters.values().flatten().map(|it| it.id.clone()).collect();
        for server in self.own_servers() {
            ids.remove(&server.id);
        }
        ids
    }

    fn live_servers(&self, cluster: Option<&String>) -> usize {
        self.pool
            .clusters
            .get(&cluster.cloned())
            .into_iter()
            .flatten()
            .filter(|it| is_alive(it))
            .count()
    }

    /// Returns a cluster that a recovery has made of the agent's cluster.
    fn recovered(&self) -> Option<String> {
        self.pool.data.keys().find(|it| self.is_recovered(&self.pool, it)).cloned()
    }

    /// Returns the cluster to move to according to gossip.
    fn successor(&self) -> Option<(String, Reason)> {
        if let Some(cluster) = self.recovered() {
            return Some((cluster, Reason::Recovery));
        }
        if let Some(former) = &self.former
            && self.live_servers(Some(former)) > self.live_servers(self.own.as_ref())
        {
            return Some((former.clone(), Reason::Return));
        }
        let since = self.silent_since.filter(|_| !self.own_servers().any(is_alive))?;
        Some((self.largest()?, Reason::Silence(since + SILENCE)))
    }

    fn move_to(&mut self, cluster: String, reason: Reason) {
        self.former = self.own.clone().filter(|_| matches!(reason, Reason::Silence(_)));
        let cause = match reason {
            Reason::Recovery => "it was recovered from this agent's cluster",
            Reason::Return => "this agent's former cluster is back",
            Reason::Silence(_) => "no server of this agent's cluster responds",
        };
        self.adopt(cluster, cause);
    }
}

fn is_alive(server: &KnownServer) -> bool {
    matches!(server.status, MemberStatus::Alive | MemberStatus::Leaving)
}

/// Cluster of an agent, as its data directory has it.
#[derive(Clone, Default, PartialEq, Eq)]
struct Stored {
    cluster: Option<String>,
    data: Vec<String>,
}

impl Stored {
    /// Without a valid [`FILE`], the agent chooses like a new one.
    fn read(dir: &Path) -> Self {
        let read = |name| std::fs::read_to_string(dir.join(name)).unwrap_or_default();
        let (cluster, text) = (read(FILE), read(DATA_FILE));
        if Uuid::parse_str(&cluster).is_err() {
            return Self::default();
        }
        let data = text.strip_prefix(&cluster).unwrap_or_default().split_whitespace();
        Self { data: data.take(DATA_IDS_MAX).map(str::to_owned).collect(), cluster: Some(cluster) }
    }

    fn write(&self, dir: &Path) -> std::io::Result<()> {
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let data = format!("{cluster} {}", self.data.join(" "));
        stored_file::replace(&dir.join(DATA_FILE), data.as_bytes(), Durability::Unsynced)?;
        Ok(stored_file::replace(&dir.join(FILE), cluster.as_bytes(), Durability::Unsynced)?)
    }
}

/// Choice of the cluster of a client agent.
pub(crate) struct ClusterAffinity {
    choice: Mutex<Choice>,
    changed: Notify,
    moved: Notify,
    directory: Directory,
    connections: ConnectionPool,
}

impl ClusterAffinity {
    /// Starts with the cluster that the agent used before its restart.
    pub fn start(
        tasks: &Tasks,
        directory: &Directory,
        connections: &ConnectionPool,
        data_dir: Option<&Path>,
    ) -> Arc<Self> {
        let stored = data_dir.map(Stored::read).unwrap_or_default();
        let Stored { cluster: own, data } = stored.clone();
        let affinity = Arc::new(Self {
            choice: Mutex::new(Choice { own, data, ..Choice::default() }),
            changed: Notify::new(),
            moved: Notify::new(),
            directory: directory.clone(),
            connections: connections.clone(),
        });
        tasks.spawn(affinity.clone().run(data_dir.map(Path::to_owned), stored));
        affinity
    }

    /// Takes the current servers. Call it before the directory gets them.
    pub fn observe(&self, members: &[Arc<Member>], servers: &[KnownServer]) {
        let mut choice = self.choice.lock();
        let before = choice.foreign();
        choice.observe(Survey::of(members, servers), Instant::now());
        let foreign = choice.foreign();
        if choice.pool.has_live_server() {
            self.set_waiting(choice.refuses(&choice.pool));
        }
        let is_new = |it: &&KnownServer| foreign.contains(&it.id) && !before.contains(&it.id);
        for server in servers
            .iter()
            .filter(is_new)
            .filter(|it| member_tags::cluster_of(members, it).is_some())
        {
            tracing::warn!(
                target: "agent::client", server = %server.name,
                "ignoring a server of another Raft cluster; see \"Servers of different clusters\" in docs/operations/recovery.md"
            );
        }
        self.directory.set_foreign(&foreign);
        self.changed.notify_one();
    }

    fn set_waiting(&self, is_waiting: bool) {
        if self.directory.set_obstacle(is_waiting.then_some(OBSTACLE)) && is_waiting {
            tracing::warn!(target: "agent::client", "{OBSTACLE}");
        }
    }

    /// Returns whether the agent has used a cluster.
    pub fn has_cluster(&self) -> bool {
        self.choice.lock().own.is_some()
    }

    /// Returns whether gossip lists a live server that the agent uses.
    pub fn has_server(&self) -> bool {
        self.choice.lock().own_servers().any(|it| it.status == MemberStatus::Alive)
    }

    /// Checks that the agent may join a pool by itself.
    pub fn check_pool(
        &self,
        members: &[Arc<Member>],
        servers: &[KnownServer],
    ) -> Result<(), String> {
        let choice = self.choice.lock();
        let pool = Survey::of(members, servers);
        let is_refused = choice.refuses(&pool);
        if pool.has_live_server() && !choice.own_servers().any(is_alive) {
            self.set_waiting(is_refused);
        }
        // An emptied server can keep its ID and its address. It would get requests until gossip has
        // its new tags.
        let is_mistaken = |server: &KnownServer| {
            choice.own_servers().any(|it| {
                it.id == server.id
                    && it.address == server.address
                    && it.status != MemberStatus::Left
            })
        };
        if is_refused && !servers.iter().any(is_mistaken) {
            return Err(
                "its servers are not known to have the data of this agent's cluster".to_owned()
            );
        }
        Ok(())
    }

    /// Returns the largest cluster in a pool that the agent would not use by itself.
    pub fn unacceptable(&self, members: &[Arc<Member>], servers: &[KnownServer]) -> Option<String> {
        let (choice, pool) = (self.choice.lock(), Survey::of(members, servers));
        let size = |id: &&String| {
            pool.clusters
                .get(&Some((*id).clone()))
                .into_iter()
                .flatten()
                .filter(|it| is_alive(it))
                .count()
        };
        pool.data.keys().filter(|it| !choice.accepts(&pool, it)).max_by_key(size).cloned()
    }

    /// Calls `on_move` after each move to another cluster. Never returns.
    pub async fn follow_moves(self: Arc<Self>, on_move: impl Fn()) {
        loop {
            self.moved.notified().await;
            on_move();
        }
    }

    /// Stores the cluster, and moves to another one when that is due. Never returns.
    async fn run(self: Arc<Self>, dir: Option<PathBuf>, mut stored: Stored) {
        loop {
            let current = {
                let choice = self.choice.lock();
                Stored { cluster: choice.own.clone(), data: choice.data.clone() }
            };
            let before = std::mem::replace(&mut stored, current.clone());
            if before.cluster.is_some() && before.cluster != current.cluster {
                self.moved.notify_one();
            }
            if before != current
                && let Some(dir) = dir.clone()
            {
                let write = move || current.write(&dir);
                if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                    tracing::warn!(target: "agent::client", %error, "cannot store the ID of the cluster");
                }
            }
            let successor = self.choice.lock().successor();
            let Some((cluster, reason)) = successor else {
                self.changed.notified().await;
                continue;
            };
            let is_early = matches!(reason, Reason::Silence(due) if Instant::now() < due);
            if is_early || !self.try_move(cluster, reason).await {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Moves to a cluster if it works and the reason holds. The agent's own cluster is asked
    /// last, because the network of this agent may just have returned.
    async fn try_move(&self, cluster: String, reason: Reason) -> bool {
        let others = self.choice.lock().pool.clusters.get(&Some(cluster.clone())).cloned();
        let own = Vec::from_iter(self.choice.lock().own_servers().cloned());
        if self.availability(&others.unwrap_or_default()).await != Some(Availability::Full)
            || match reason {
                Reason::Recovery => self.availability(&own).await == Some(Availability::Full),
                Reason::Return => false,
                Reason::Silence(_) => self.availability(&own).await.is_some(),
            }
        {
            return false;
        }
        let mut choice = self.choice.lock();
        let is_still_due = choice.successor() == Some((cluster.clone(), reason));
        if is_still_due {
            choice.move_to(cluster, reason);
            self.directory.set_foreign(&choice.foreign());
        }
        is_still_due
    }

    /// Returns the best availability of these servers; `None` if none responds.
    async fn availability(&self, servers: &[KnownServer]) -> Option<Availability> {
        let checks = Vec::from_iter(servers.iter().map(|it| {
            let server = Uuid::parse_str(&it.id).ok();
            let connection_kind = ConnectionKind::Requests;
            self.connections.check(Target { address: it.address, server, connection_kind }, false)
        }));
        join_all(checks).await.into_iter().flatten().max()
    }
}

#[cfg(test)]
mod tests {
    use MemberStatus::{Alive, Failed, Left};

    use super::*;

    /// Shows servers with these clusters to an agent, and returns how many it ignores. All clusters
    /// have the same data, except for those whose name is `empty` or `memory`.
    fn observe(choice: &mut Choice, servers: &[(&str, MemberStatus)], now: Instant) -> usize {
        let mut pool = Survey::default();
        for (number, (cluster, status)) in servers.iter().enumerate() {
            let cluster = (!cluster.is_empty()).then(|| (*cluster).to_owned());
            if let Some(name) = cluster.as_deref().filter(|_| *status == Alive) {
                let data = if matches!(name, "empty" | DATA_IN_MEMORY) { name } else { "data" };
                pool.data.insert(name.to_owned(), [data.to_owned()].into());
            }
            pool.clusters.entry(cluster).or_default().push(KnownServer {
                id: number.to_string().into(),
                name: "n".into(),
                address: ([10, 0, 0, 1], 8300).into(),
                status: *status,
                expect: 0,
                version: String::new(),
                is_non_voter: false,
                takes_tls: false,
                since: now,
            });
        }
        choice.observe(pool, now);
        choice.foreign().len()
    }

    #[test]
    fn an_agent_only_leaves_a_cluster_that_is_silent_or_replaced() {
        let (choice, now) = (&mut Choice::default(), Instant::now());
        assert_eq!(observe(choice, &[("a", Alive), ("a", Alive), ("b", Alive)], now), 1);
        assert_eq!(observe(choice, &[("a", Alive), ("b", Alive), ("b", Alive)], now), 2);
        assert_eq!(choice.successor(), None);
        for status in [Failed, Left] {
            assert_eq!(observe(choice, &[("a", status), ("b", Alive)], now), 1);
            assert_eq!(choice.successor(), Some(("b".to_owned(), Reason::Silence(now + SILENCE))));
        }
        assert_eq!(observe(choice, &[("b", Alive), ("b", Alive)], now), 0);
    }

    #[test]
    fn an_agent_returns_to_a_larger_cluster_unless_that_was_recovered() {
        let now = Instant::now();
        for (reason, returns) in [(Reason::Silence(now), true), (Reason::Recovery, false)] {
            let choice = &mut Choice { own: Some("a".to_owned()), ..Choice::default() };
            choice.move_to("b".to_owned(), reason);
            observe(choice, &[("a", Alive), ("a", Failed), ("b", Alive)], now);
            assert_eq!(choice.successor(), None);
            observe(choice, &[("a", Alive), ("a", Alive), ("b", Alive)], now);
            assert_eq!(choice.successor(), returns.then(|| ("a".to_owned(), Reason::Return)));
        }
    }

    #[test]
    fn a_restarted_agent_waits_for_its_cluster() {
        let (own, data) = (Some("a".to_owned()), vec!["data".to_owned()]);
        let choice = &mut Choice { own, data, ..Choice::default() };
        let now = Instant::now();
        observe(choice, &[], now);
        assert_eq!(observe(choice, &[("b", Alive)], now + SILENCE), 1);
        assert_eq!(choice.successor(), Some(("b".to_owned(), Reason::Silence(now + 2 * SILENCE))));
    }

    #[test]
    fn an_agent_waits_for_its_data_unless_an_operator_has_chosen_the_cluster() {
        let (choice, now) = (&mut Choice::default(), Instant::now());
        observe(choice, &[("a", Alive)], now);
        for other in ["", "empty", DATA_IN_MEMORY] {
            for servers in [&[(other, Alive)][..], &[(other, Alive), ("a", Failed)]] {
                assert_eq!(observe(choice, servers, now), 1);
                assert!(choice.refuses(&choice.pool) && choice.successor().is_none());
            }
        }
        observe(choice, &[("empty", Alive), ("a", Failed)], now);
        choice.pool.chosen.insert("empty".to_owned());
        assert_eq!(choice.successor(), Some(("empty".to_owned(), Reason::Silence(now + SILENCE))));
        choice.move_to("empty".to_owned(), Reason::Silence(now));
        assert_eq!(choice.data, ["empty"]);
    }

    #[test]
    fn a_new_agent_and_the_agent_of_a_development_server_use_any_servers() {
        let (choice, now) = (&mut Choice::default(), Instant::now());
        assert_eq!(observe(choice, &[("", Alive), ("", Alive), ("b", Alive)], now), 0);
        assert_eq!(observe(choice, &[(DATA_IN_MEMORY, Alive)], now), 0);
        assert_eq!(observe(choice, &[("empty", Alive)], now), 0);
        assert_eq!(observe(choice, &[("a", Alive)], now), 1);
    }

    #[test]
    fn the_data_is_forgotten_with_the_file_of_the_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Some(Uuid::max().to_string());
        let stored = Stored { cluster, data: vec!["1f".to_owned(), "2e".to_owned()] };
        stored.write(dir.path()).unwrap();
        assert!(Stored::read(dir.path()) == stored);
        std::fs::remove_file(dir.path().join(FILE)).unwrap();
        assert!(Stored::read(dir.path()) == Stored::default());
    }
}
