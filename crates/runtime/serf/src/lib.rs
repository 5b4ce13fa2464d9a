//! Gossip pools with sockets, and the features built on them: joining, tags, keys, user events and
//! coordinates.
//!
//! Start reading at [`Pool`]. The crate `gossip` implements the protocol. `driver.rs` handles its
//! datagrams and timers, `streams.rs` its TCP streams, and `known_peers.rs` stores the members for
//! restarts. LAN and WAN are separate pools.

mod changes;
pub mod coordinates;
mod driver;
mod event_log;
pub mod join;
pub mod key_requests;
pub mod keyring;
pub mod keyring_file;
mod known_peers;
pub mod member_tags;
mod metrics;
mod shared;
mod streams;
pub mod sync_report;
pub mod user_event;

pub use ::gossip::{Admission, JoinCondition, QueryRequest, QueryResponses};
pub use ::gossip::{Coordinate, Member, PoolEvent, Status, Timing, UserEvent};
pub use changes::{MemberChanges, differences};

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ::gossip::{CommandError, CoreConfig, Encryption, GossipCore, KeyError, Keyring, Time};
use futures::future::BoxFuture;
use rand::RngExt as _;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::{broadcast, oneshot, watch};
use tokio::task::JoinHandle;

use shared::PoolState;

/// Identity and addresses of this node in a pool.
#[derive(Clone, Debug)]
pub struct PoolConfig {
    /// Node name, unique in the pool; `node.datacenter` in the WAN pool.
    pub name: String,
    /// Address to listen on, for UDP and TCP. Port 0 selects a free port.
    pub bind: SocketAddr,
    /// Address for other members. Port 0 is replaced with the bound port.
    pub advertise: SocketAddr,
    /// Tags of this node; at most 512 bytes when encoded.
    pub tags: BTreeMap<String, String>,
    /// Intervals and multipliers.
    pub timing: Timing,
    /// Seed of all random numbers.
    pub seed: u64,
    /// File with the addresses of known members, through which the pool rejoins after a restart.
    pub snapshot: Option<PathBuf>,
    /// Keep the known members after leaving, to rejoin on the next start.
    pub rejoins_after_leave: bool,
    /// Rules for accepting members.
    pub admission: Admission,
    /// Networks whose nodes are accepted; empty accepts all.
    pub networks: Vec<RangeInclusive<IpAddr>>,
    /// Encryption of the pool, if enabled.
    pub encryption: Option<PoolEncryption>,
}

/// Encryption settings of a pool.
#[derive(Clone)]
pub struct PoolEncryption {
    /// Encryption keys, primary key first.
    pub keys: Vec<Vec<u8>>,
    /// Reject unencrypted messages.
    pub verify_incoming: bool,
    /// Encrypt outgoing messages.
    pub verify_outgoing: bool,
    /// File for changed keys. Without it, changes are lost when the agent stops.
    pub file: Option<PathBuf>,
}

/// Hides the keys, which are secrets.
impl std::fmt::Debug for PoolEncryption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PoolEncryption({} keys, file {:?})", self.keys.len(), self.file)
    }
}

/// Error of a gossip pool.
#[derive(Debug, thiserror::Error)]
pub enum PoolError {
    /// Listening on an address failed.
    #[error("cannot listen for gossip on {protocol} {addr}: {cause}")]
    Bind {
        /// `TCP` or `UDP`.
        protocol: &'static str,
        /// Address of the socket.
        addr: SocketAddr,
        /// System error.
        cause: std::io::Error,
    },
    /// Other nodes cannot reach the advertised address.
    #[error(
        "cannot advertise {0} to other nodes: set an address of this machine (-advertise or -bind)"
    )]
    Advertise(SocketAddr),
    /// The keyring is invalid.
    #[error("the gossip keyring cannot be used: {0}")]
    Keyring(#[from] KeyError),
    /// The pool was shut down.
    #[error("the pool was shut down")]
    Stopped,
    /// The command was rejected.
    #[error(transparent)]
    Command(#[from] CommandError),
}

/// Handle of a running pool. Cloning is cheap; the sockets are closed by [`Pool::shutdown`] or when
/// the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Pool(Arc<PoolTasks>);

#[derive(Debug)]
struct PoolTasks {
    shared: Arc<PoolState>,
    task: tokio::sync::Mutex<Option<JoinHandle<()>>>,
    /// Error of the last attempt of [`join::retry_join`] or [`join::rejoin`].
    join_error: parking_lot::Mutex<Option<String>>,
    /// Addresses of the last join that an operator has requested.
    requested: watch::Sender<Vec<SocketAddr>>,
}

impl Drop for PoolTasks {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl Pool {
    /// Opens the sockets and starts gossiping as the only member. Must be called within a Tokio
    /// runtime.
    pub fn start(config: PoolConfig) -> BoxFuture<'static, Result<Pool, PoolError>> {
        Box::pin(async move {
            let (encryption, keyring_file) = match config.encryption {
                Some(PoolEncryption { keys, verify_incoming, verify_outgoing, file }) => {
                    let keyring = Keyring::new(&keys, rand::rng().random())?;
                    (Some(Encryption { keyring, verify_incoming, verify_outgoing }), file)
                }
                None => (None, None),
            };
            let (tcp, udp, port) = bind(config.bind).await?;
            let mut advertise = config.advertise;
            if advertise.port() == 0 {
                advertise.set_port(port);
            }
            if advertise.ip().is_unspecified() {
                return Err(PoolError::Advertise(advertise));
            }
            let known = match &config.snapshot {
                Some(path) => known_peers::read(path).await,
                None => Vec::new(),
            };
            let core_config = CoreConfig {
                name: config.name,
                advertise,
                tags: config.tags,
                timing: config.timing,
                seed: config.seed,
                admission: config.admission,
            };
            let mut core = GossipCore::new(&core_config, encryption, Time::ZERO)?;
            core.allow_only(config.networks);
            let shared = Arc::new(PoolState::new(core, config.bind.ip(), keyring_file));
            let runtime = budget::threads::Protocol::Gossip.runtime();
            let udp = udp.into_std().and_then(|udp| {
                let _entered = runtime.enter();
                UdpSocket::from_std(udp)
            });
            let udp =
                udp.map_err(|cause| PoolError::Bind { protocol: "UDP", addr: config.bind, cause })?;
            let tcp = (tcp, tokio::runtime::Handle::current());
            let task = runtime.spawn(driver::run(
                shared.clone(),
                tcp,
                udp,
                config.snapshot,
                config.rejoins_after_leave,
            ));
            let task = tokio::sync::Mutex::new(Some(task));
            let pool = Pool(Arc::new(PoolTasks {
                shared,
                task,
                join_error: None.into(),
                requested: watch::Sender::default(),
            }));
            let known: Vec<_> = known.into_iter().filter(|addr| *addr != advertise).collect();
            if !known.is_empty() {
                tokio::spawn(known_peers::rejoin(pool.0.shared.clone(), known));
            }
            Ok(pool)
        })
    }

    /// Returns an immutable snapshot of all members, sorted by name.
    pub fn members(&self) -> Arc<Vec<Arc<Member>>> {
        self.0.shared.members()
    }

    /// Returns the number of members, without making their list.
    pub fn member_count(&self) -> usize {
        self.0.shared.read(GossipCore::member_count)
    }

    /// Returns the numbers of queued intents, events and queries.
    pub fn queue_lengths(&self) -> [usize; 3] {
        self.0.shared.read(GossipCore::queue_lengths)
    }

    /// Returns this node as a member.
    pub fn local(&self) -> Arc<Member> {
        self.0.shared.read(GossipCore::local)
    }

    /// Returns a receiver for future events. A receiver that lags must read [`Pool::members`]
    /// again. Each event is sent after the snapshot that contains it.
    pub fn events(&self) -> broadcast::Receiver<PoolEvent> {
        self.0.shared.events.subscribe()
    }

    /// Returns a subscription for tasks that read all members after each change.
    pub fn changes(&self) -> MemberChanges {
        MemberChanges::new(self.0.shared.clone())
    }

    /// Joins through all addresses concurrently. Returns the number of successful joins, and the
    /// errors of the others. One successful join is enough to become a member.
    pub async fn join(&self, addrs: &[SocketAddr]) -> (usize, Vec<(SocketAddr, String)>) {
        self.join_if(addrs, None).await
    }

    /// Like [`Pool::join`], but stays away from pools that do not meet the condition.
    async fn join_if(
        &self,
        addrs: &[SocketAddr],
        condition: Option<&JoinCondition>,
    ) -> (usize, Vec<(SocketAddr, String)>) {
        let attempts: Vec<_> = addrs
            .iter()
            .map(|addr| (*addr, self.0.shared.join(*addr, condition.cloned())))
            .collect();
        let mut contacted = 0;
        let mut errors = Vec::new();
        for (addr, attempt) in attempts {
            let result = tokio::select! {
                result = attempt => result.ok(),
                () = self.0.shared.stop.cancelled() => None,
            };
            match result {
                Some(Ok(())) => contacted += 1,
                Some(Err(reason)) => errors.push((addr, reason)),
                None => errors.push((addr, "the pool was shut down".to_owned())),
            }
        }
        (contacted, errors)
    }

    /// Returns why [`join::retry_join`] has not joined yet; `None` if it has, or does not run.
    pub fn join_error(&self) -> Option<String> {
        self.0.join_error.lock().clone()
    }

    /// Returns a receiver for the addresses of each successful [`join::join_on_request`].
    pub fn requested_joins(&self) -> watch::Receiver<Vec<SocketAddr>> {
        self.0.requested.subscribe()
    }

    /// Starts to exchange the state of all members with a live member.
    pub fn push_pull(&self, member: &str) {
        self.0.shared.write(|inner, now| inner.core.push_pull(now, member));
    }

    /// Pings nodes that are not live members, by name and address.
    pub fn ping_absent(&self, nodes: &[(Arc<str>, SocketAddr)]) {
        self.0.shared.write(|inner, now| inner.core.ping_absent(now, nodes));
    }

    /// Returns the nodes that have answered [`Pool::ping_absent`] since the last call.
    pub fn take_responders(&self) -> BTreeSet<Arc<str>> {
        self.0.shared.write(|inner, _| inner.core.take_responders())
    }

    /// Leaves gracefully and waits up to `timeout` until the leave has been broadcast. The sockets
    /// stay open until [`Pool::shutdown`].
    pub async fn leave(&self, timeout: Duration) {
        let (done, wait) = oneshot::channel();
        self.0.shared.write(|inner, now| {
            inner.leaves.push(done);
            inner.core.leave(now);
        });
        if tokio::time::timeout(timeout, wait).await.is_err() {
            tracing::warn!(
                ?timeout,
                "timed out while leaving; other members may see this node as failed"
            );
        }
    }

    /// Marks a failed member as left; with `prune` it is also removed. Waits until the message has
    /// been broadcast. A live member refutes it.
    pub async fn force_leave(&self, node: &str, prune: bool) -> Result<(), PoolError> {
        let (done, wait) = oneshot::channel();
        self.0.shared.write(|inner, now| {
            inner.forced.push((node.to_owned(), done));
            let result = inner.core.force_leave(now, node, prune);
            if result.is_err() {
                inner.forced.pop();
            }
            result
        })?;
        tokio::select! {
            // The sender is dropped when the message has been sent.
            _ = wait => {}
            () = self.0.shared.stop.cancelled() => {}
        }
        Ok(())
    }

    /// Makes a server accept the servers of Consul as members.
    pub fn admit_consul_servers(&self) {
        self.0.shared.write(|inner, _| inner.core.admit_consul_servers());
    }

    /// Changes the tags of this node. Fails if they are longer than 512 bytes when encoded.
    #[expect(clippy::unused_async, reason = "the handle's commands look alike")]
    pub async fn set_tags(&self, tags: &BTreeMap<String, String>) -> Result<(), PoolError> {
        Ok(self.0.shared.write(|inner, now| inner.core.set_tags(now, tags))?)
    }

    /// Like [`Pool::set_tags`], but keeps all other tags.
    pub fn set_tag(&self, name: &str, value: &str) -> Result<(), PoolError> {
        Ok(self.0.shared.write(|inner, now| {
            let local = inner.core.local();
            let mut tags: BTreeMap<_, _> = local
                .tags
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect();
            tags.insert(name.to_owned(), value.to_owned());
            inner.core.set_tags(now, &tags)
        })?)
    }

    /// Sends a user event to all members, including this node. Fails if name and payload are longer
    /// than 512 bytes.
    #[expect(clippy::unused_async, reason = "the handle's commands look alike")]
    pub async fn user_event(
        &self,
        name: &str,
        payload: &[u8],
        coalesce: bool,
    ) -> Result<(), PoolError> {
        Ok(self.0.shared.write(|inner, now| inner.core.user_event(now, name, payload, coalesce))?)
    }

    /// Sends a query to all members, including this node, and waits for all responses or the
    /// timeout.
    pub async fn send_query(&self, question: QueryRequest) -> Result<QueryResponses, PoolError> {
        let wait = self.0.shared.send_query(question)?;
        tokio::select! {
            responses = wait => responses.map_err(|_| PoolError::Stopped),
            () = self.0.shared.stop.cancelled() => Err(PoolError::Stopped),
        }
    }

    /// Returns the current problems with other nodes, each with the time since it was last seen.
    pub fn problems(&self) -> Vec<(gossip::Problem, Duration)> {
        self.0.shared.write(|inner, now| inner.core.problems(now))
    }

    /// Returns whether this node encrypts its gossip with a key.
    #[must_use]
    pub fn is_primary_key(&self, key: &[u8]) -> bool {
        self.0.shared.read(GossipCore::keys).first().is_some_and(|primary| primary == key)
    }

    /// Returns short hashes of the gossip keys, the primary key first.
    pub fn key_hashes(&self) -> Vec<String> {
        let keys = self.0.shared.read(GossipCore::keys);
        keys.iter().map(|key| model::hex(&model::digest::sha256(key).as_ref()[..4])).collect()
    }

    /// Checks that the gossip port of a member accepts TCP connections from this node.
    pub async fn test_stream(&self, to: SocketAddr) -> std::io::Result<()> {
        streams::connect(self.0.shared.bind_ip, to).await.map(drop)
    }

    /// Returns the health score: 0 is healthy. A node that misses responses has a higher score and
    /// waits longer before it suspects others.
    pub fn health_score(&self) -> u32 {
        self.0.shared.read(GossipCore::health_score)
    }

    /// Returns the network coordinate of this node.
    pub fn coordinate(&self) -> Coordinate {
        self.0.shared.read(GossipCore::coordinate)
    }

    /// Returns the network coordinate of another member, if it has responded to this node.
    pub fn coordinate_of(&self, member: &str) -> Option<Coordinate> {
        self.0.shared.read(|core| core.coordinate_of(member))
    }

    /// Returns the values for `consul info`.
    pub fn stats(&self) -> BTreeMap<String, String> {
        self.0.shared.read(GossipCore::stats)
    }

    /// Closes the sockets without leaving; other members will see this node as failed.
    pub async fn shutdown(&self) {
        self.0.shared.stop.cancel();
        if let Some(task) = self.0.task.lock().await.take()
            && let Err(error) = task.await
        {
            tracing::error!(%error, "the gossip task failed");
        }
    }
}

/// Binds UDP and TCP to the same port. Port 0 selects a port that is free for both.
async fn bind(addr: SocketAddr) -> Result<(TcpListener, UdpSocket, u16), PoolError> {
    let mut attempts = if addr.port() == 0 { 16 } else { 1 };
    loop {
        attempts -= 1;
        let tcp = TcpListener::bind(addr).await.map_err(|cause| PoolError::Bind {
            protocol: "TCP",
            addr,
            cause,
        })?;
        let port = tcp.local_addr().map_or(addr.port(), |bound| bound.port());
        match UdpSocket::bind(SocketAddr::new(addr.ip(), port)).await {
            Ok(udp) => return Ok((tcp, udp, port)),
            Err(_) if attempts > 0 => {}
            Err(cause) => return Err(PoolError::Bind { protocol: "UDP", addr, cause }),
        }
    }
}
