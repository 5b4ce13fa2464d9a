//! Selection of the server of a client agent.
//!
//! Each agent ranks the servers in a random but stable order (rendezvous hashing), and sends all
//! requests over one connection to the first that works. So the agents spread evenly, and none
//! moves while the servers stay the same. When a server returns or joins, only the agents that
//! prefer it move there, after a random delay and together with their blocking queries. Other
//! connections close once they are idle.
//!
//! Gossip does not show whether a server reaches the leader, or whether this agent reaches its RPC
//! port. The agent therefore checks a server whose requests wait or fail, and avoids it while
//! another one is better. It only checks further servers if its own does not work, because each
//! such check costs a TLS handshake, and all agents see the same failure.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use backend::retry::with_jitter;
use futures::future::join_all;
use model::{MemberStatus, ServerId};
use parking_lot::Mutex;
use server::request::Availability;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use uuid::Uuid;

use crate::directory::{Directory, KnownServer};
use crate::frame::ConnectionKind;
use crate::limits::{
    HANDSHAKE_QUEUE_WAIT, PROBE_TIMEOUT, REBALANCE_DELAY, ROUTE_CHECK_INTERVAL,
    SERVER_CHECK_INTERVAL, SLOW_SERVER_WAIT, WATCH_BACKOFF_PART,
};
use crate::pool::{ConnectionPool, Target};

/// Returns the destination of calls to a server.
pub(crate) fn target(server: &KnownServer, connection_kind: ConnectionKind) -> Target {
    Target { address: server.address, server: Uuid::parse_str(&server.id).ok(), connection_kind }
}

#[derive(Default)]
struct State {
    /// Server for new requests.
    current: Option<ServerId>,
    /// Time at which all requests move to the preferred server; `None` if they are there.
    rebalance_at: Option<Instant>,
    /// True if the last check found faults on all servers that were due.
    was_faulty: bool,
    /// Servers that cause the next check. Each waiting request holds a clone of the value, which
    /// keeps its server here.
    watched: BTreeMap<ServerId, Arc<()>>,
    /// Servers that did not respond to the last check.
    silent: BTreeSet<ServerId>,
    /// True if the last check waited for a timeout. A stopped server refuses connections at once.
    had_timeout: bool,
    /// Start of the last check that found the beginning of an outage.
    down_since: Option<Instant>,
    /// End of the last check that found a server with a leader.
    found_at: Option<Instant>,
    /// True if the last check only reached servers without a leader.
    lacks_leader: bool,
    /// True once the task of the checks runs.
    is_checking: bool,
}

/// Selection of the server.
pub(crate) struct Selection {
    pool: ConnectionPool,
    directory: Directory,
    /// Seed of this agent's ranking of the servers.
    seed: u64,
    state: Mutex<State>,
    /// Destination of the last rebalancing.
    rebalanced: watch::Sender<Option<ServerId>>,
    /// Servers that were worse than another one at their last check.
    avoided: watch::Sender<BTreeSet<ServerId>>,
    /// Requests an early check.
    urgent: Arc<Notify>,
    /// True if no server could answer a stale read at the last check, and none has answered since.
    is_down: watch::Sender<bool>,
    /// Start of the last check that all servers with waiting requests passed.
    passed: watch::Sender<Instant>,
}

impl Selection {
    pub fn new(pool: ConnectionPool, directory: Directory) -> Arc<Self> {
        Arc::new(Self {
            pool,
            directory,
            seed: rand::random(),
            state: Mutex::default(),
            rebalanced: watch::Sender::default(),
            avoided: watch::Sender::default(),
            urgent: Arc::default(),
            is_down: watch::Sender::default(),
            passed: watch::Sender::new(Instant::now()),
        })
    }

    fn with_state<R>(&self, act: impl FnOnce(&mut State) -> R) -> R {
        act(&mut self.state.lock())
    }

    /// Returns the available servers: those that are alive according to gossip or, if there are
    /// none, all that have not left.
    fn candidates(&self) -> Vec<KnownServer> {
        let mut servers = self.directory.own_servers();
        servers.retain(|server| server.status != MemberStatus::Left);
        prefer(&mut servers, |server| server.status == MemberStatus::Alive);
        servers
    }

    /// Returns the candidates in the order of this agent's preference, without those that have
    /// `failed`, and if possible without the avoided ones.
    fn ranking(&self, failed: &[ServerId]) -> Vec<KnownServer> {
        let mut servers = self.candidates();
        servers.retain(|server| !failed.contains(&server.id));
        prefer(&mut servers, |server| !self.is_avoided(&server.id));
        servers.sort_by_key(|server| self.rank(server));
        servers
    }

    fn rank(&self, server: &KnownServer) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.seed, &server.id).hash(&mut hasher);
        hasher.finish()
    }

    /// Returns the current server. Servers that have just failed are skipped.
    pub fn choose(self: &Arc<Self>, failed: &[ServerId]) -> Option<KnownServer> {
        let ranking = self.ranking(failed);
        self.with_state(|state| {
            let kept = ranking.iter().position(|it| Some(&it.id) == state.current.as_ref());
            let server = ranking.into_iter().nth(kept.unwrap_or(0))?;
            state.current = Some(server.id.clone());
            self.start_checks(state);
            Some(server)
        })
    }

    fn start_checks(self: &Arc<Self>, state: &mut State) {
        if !std::mem::replace(&mut state.is_checking, true) {
            tokio::spawn(check_regularly(Arc::downgrade(self), self.urgent.clone()));
        }
    }

    /// Returns the preferred server once requests have been elsewhere for a random delay.
    fn due_rebalancing(&self) -> Option<KnownServer> {
        let preferred = self.candidates().into_iter().min_by_key(|server| self.rank(server))?;
        let now = Instant::now();
        self.with_state(|State { current, watched, rebalance_at, .. }| {
            if current.iter().chain(watched.keys()).all(|id| *id == preferred.id) {
                *rebalance_at = None;
                return None;
            }
            rebalance_at.get_or_insert_with(|| now + rand::random_range(REBALANCE_DELAY));
            rebalance_at.take_if(|at| *at <= now).map(|_| preferred)
        })
    }

    /// Moves all requests to a server if it works.
    async fn rebalance(self: Arc<Self>, server: KnownServer) {
        if self.probe(&server).await == Some(Availability::Full) {
            tracing::debug!(server = %server.name, "moving to the preferred server");
            self.avoided.send_if_modified(|avoided| avoided.remove(&server.id));
            self.with_state(|state| state.current = Some(server.id.clone()));
            self.rebalanced.send_replace(Some(server.id));
        }
    }

    /// Waits until a rebalancing moves the blocking queries away from a server.
    pub async fn moved_from(&self, server: &ServerId) {
        let mut rebalanced = self.rebalanced.subscribe();
        // The sender lives as long as `self`.
        while rebalanced.changed().await.is_ok() {
            if rebalanced.borrow().as_ref() != Some(server) {
                return;
            }
        }
    }

    fn close_idle_connections(&self) {
        let current = self.with_state(|state| state.current.clone());
        let current = current.and_then(|id| self.directory.server(&id));
        self.pool.close_idle(current.map(|server| target(&server, ConnectionKind::Requests)));
    }

    /// Returns whether another server was better at the last check of this one.
    pub fn is_avoided(&self, server: &ServerId) -> bool {
        self.avoided.borrow().contains(server)
    }

    /// Returns whether a server did not respond to the last check.
    pub fn is_silent(&self, server: &ServerId) -> bool {
        self.with_state(|state| state.silent.contains(server))
    }

    /// Requests a check, and includes a server in all checks while the result is held.
    fn include(self: &Arc<Self>, server: &ServerId) -> Arc<()> {
        self.with_state(|state| {
            self.start_checks(state);
            state.watched.entry(server.clone()).or_default().clone()
        })
    }

    /// Returns whether no server can answer a stale read.
    pub fn is_down(&self) -> bool {
        let is_down = *self.is_down.borrow();
        is_down || self.candidates().is_empty()
    }

    /// Returns whether the last check reached no leader. It then requests another check, because
    /// the caller sends no request that could notice the end of the outage.
    pub fn lacks_leader(self: &Arc<Self>) -> bool {
        let lacks_leader = self.is_down() || self.with_state(|state| state.lacks_leader);
        if lacks_leader && let Some(server) = self.choose(&[]) {
            self.doubt(&server.id);
        }
        lacks_leader
    }

    /// Waits until no server can answer a stale read.
    pub async fn down(&self) {
        if !self.is_down() {
            // The sender lives as long as `self`.
            let _ = self.is_down.subscribe().wait_for(|is_down| *is_down).await;
        }
    }

    /// Waits for the end of an outage, with a backoff that grows with its duration, and at most
    /// until `give_up`. The checks notice the end, so blocking queries need not poll for it.
    pub async fn pause_during_outage(&self, give_up: Instant) {
        let Some(since) = self.with_state(|state| state.down_since) else { return };
        let end = give_up.min(Instant::now() + with_jitter(since.elapsed() / WATCH_BACKOFF_PART));
        // The caller tries again in both cases.
        let _ = timeout_at(end, self.is_down.subscribe().wait_for(|is_down| !is_down)).await;
    }

    /// Records that a server works.
    pub fn note_response(&self) {
        self.is_down.send_if_modified(std::mem::take);
    }

    /// Returns the starts of the checks that all servers with waiting requests pass.
    pub fn passed_checks(&self) -> watch::Receiver<Instant> {
        self.passed.subscribe()
    }

    /// Returns whether such a check has started after `time`.
    pub fn has_passed_since(&self, time: Instant) -> bool {
        *self.passed.borrow() > time
    }

    /// Returns whether a check has found any server with a leader after `time`.
    pub fn has_found_server_since(&self, time: Instant) -> bool {
        self.with_state(|state| state.found_at > Some(time))
    }

    /// Returns the end of the last round trip to a server, even if it was too late for a check.
    pub fn answered_at(&self, server: &ServerId) -> Option<Instant> {
        let target = target(&self.directory.server(server)?, ConnectionKind::Requests);
        Some(self.pool.existing(target)?.answered_at())
    }

    /// Waits until no server has answered for `time`. A request must cause checks meanwhile.
    /// Servers without a leader do not count, because a majority elsewhere can end sessions.
    pub async fn silence(&self, time: Duration) {
        let last_answer = || {
            let (current, found_at, lacks_leader) =
                self.with_state(|it| (it.current.clone(), it.found_at, it.lacks_leader));
            if lacks_leader {
                // The regular check could notice the end of an election too late.
                self.urgent.notify_one();
                return found_at;
            }
            current.and_then(|id| self.answered_at(&id)).max(found_at)
        };
        until_silent(time, last_answer).await;
    }

    /// Checks soon whether any server works.
    pub fn doubt_all(self: &Arc<Self>) {
        self.candidates().iter().for_each(|server| self.doubt(&server.id));
    }

    /// Checks a server soon, unless all requests have left it by then.
    pub fn doubt(self: &Arc<Self>, server: &ServerId) {
        self.include(server);
        self.urgent.notify_one();
    }

    /// Checks a server while a request waits for it. Returns if the request should be repeated
    /// elsewhere. A blocking query also gives up a silent server if no other one is better, because
    /// its caller takes silence to mean that nothing has changed.
    pub async fn watch(self: &Arc<Self>, server: &ServerId, is_blocking: bool, may_repeat: bool) {
        sleep(ROUTE_CHECK_INTERVAL).await;
        let _included = self.include(server);
        let mut avoided = self.avoided.subscribe();
        // A server that refused the last check, but not this request, has started since.
        let mut is_check_valid = self.with_state(|state| state.had_timeout);
        loop {
            if is_blocking && may_repeat && is_check_valid && self.is_silent(server) {
                // Repeating the query would only add to the load of a server that answers late.
                let end = self.answered_at(server).map(|at| at + SLOW_SERVER_WAIT);
                let Some(end) = end.filter(|end| Instant::now() < *end) else { return };
                if timeout_at(end, avoided.changed()).await.is_ok() && self.is_avoided(server) {
                    return;
                }
                continue;
            }
            if !is_blocking {
                self.urgent.notify_one();
            }
            // The sender lives as long as `self`.
            let _ = avoided.changed().await;
            is_check_valid = true;
            if may_repeat && self.is_avoided(server) {
                return;
            }
        }
    }

    /// Checks the current server and those with waiting requests. If none of them works, they are
    /// compared with the others, which costs a new connection to each.
    async fn check(self: &Arc<Self>) {
        let start = Instant::now();
        let (is_wanted, in_use) = self.with_state(|State { watched, silent, .. }| {
            let is_wanted = !watched.is_empty() || !silent.is_empty();
            watched.retain(|_, holders| Arc::strong_count(holders) > 1);
            (is_wanted, Vec::from_iter(watched.keys().cloned()))
        });
        let mut due = in_use.clone();
        if is_wanted {
            due.extend(self.choose(&[]).map(|server| server.id));
        }
        let (mut servers, mut others): (Vec<_>, Vec<_>) =
            self.candidates().into_iter().partition(|server| due.contains(&server.id));
        let mut found = join_all(servers.iter().map(|server| self.probe_patiently(server))).await;
        let has_fault = found.iter().any(|it| *it != Some(Availability::Full));
        let has_passed = |id: &ServerId| {
            servers
                .iter()
                .zip(&found)
                .any(|(it, found)| it.id == *id && *found == Some(Availability::Full))
        };
        if !in_use.is_empty() && in_use.iter().all(has_passed) {
            self.passed.send_replace(start);
        }
        let best = found.iter().max().copied().flatten();
        let is_faulty = has_fault && best != Some(Availability::Full);
        let was_faulty =
            self.with_state(|state| std::mem::replace(&mut state.was_faulty, is_faulty));
        if best == Some(Availability::Stale) && !was_faulty {
            // During an election, no other server is better, and all agents would connect to them.
            servers.iter().for_each(|server| self.doubt(&server.id));
        } else if is_faulty && self.is_down() {
            // After an outage, one server is enough, and all agents return at the same time.
            others.sort_by_key(|server| self.rank(server));
            for server in others {
                if found.iter().all(|it| *it < Some(Availability::Stale)) {
                    found.push(self.probe_patiently(&server).await);
                    servers.push(server);
                }
            }
        } else if is_faulty {
            found.extend(join_all(others.iter().map(|server| self.probe(server))).await);
            servers.extend(others);
        }
        let silent = servers.iter().zip(&found).filter(|(_, found)| found.is_none());
        let best = found.iter().max().copied().flatten();
        self.with_state(|state| {
            if best == Some(Availability::Full) {
                state.found_at = Some(Instant::now());
            }
            state.lacks_leader = best.is_some_and(|best| best <= Availability::Stale);
            state.had_timeout = start.elapsed() >= PROBE_TIMEOUT;
            state.silent = silent.map(|(server, _)| server.id.clone()).collect();
        });
        let is_down = has_fault && best < Some(Availability::Stale);
        if self.is_down.send_if_modified(|was_down| std::mem::replace(was_down, is_down) != is_down)
        {
            self.with_state(|state| state.down_since = is_down.then_some(start));
        }
        let worse = servers.iter().zip(found).filter(|(_, found)| *found < best);
        // Without a fault, the waiting requests need not wake.
        self.avoided.send_if_modified(|avoided| {
            avoided.retain(|id| {
                self.directory.server(id).is_some() && servers.iter().all(|it| it.id != *id)
            });
            avoided.extend(worse.map(|(server, _)| server.id.clone()));
            has_fault
        });
    }

    /// Like [`Self::probe`], but allows for the server's queue of handshakes. Otherwise, the agents
    /// in that queue would also join the queues of all other servers.
    async fn probe_patiently(&self, server: &KnownServer) -> Option<Availability> {
        if !self.is_avoided(&server.id) {
            self.pool
                .keep_open(target(server, ConnectionKind::Requests), HANDSHAKE_QUEUE_WAIT)
                .await;
        }
        self.probe(server).await
    }

    /// Returns the availability of a server; `None` if it does not respond.
    async fn probe(&self, server: &KnownServer) -> Option<Availability> {
        self.pool.check(target(server, ConnectionKind::Requests), self.is_avoided(&server.id)).await
    }
}

/// Waits until `time` has passed since the latest result of `last_answer`. It asks each second,
/// because the time of an answer is lost with its connection.
pub(crate) async fn until_silent(time: Duration, last_answer: impl Fn() -> Option<Instant>) {
    let mut since = Instant::now();
    loop {
        // After a pause of this process, the overdue check gets this last part of the time.
        let last_part = since + time.saturating_sub(ROUTE_CHECK_INTERVAL);
        let is_last = Instant::now() >= last_part;
        let next = Instant::now() + ROUTE_CHECK_INTERVAL;
        sleep_until(if is_last { next } else { next.min(last_part) }).await;
        match last_answer() {
            Some(at) if at > since => since = at,
            _ if is_last => return,
            _ => {}
        }
    }
}

/// Keeps the servers that meet a condition, or all if none does.
fn prefer(servers: &mut Vec<KnownServer>, condition: impl Fn(&KnownServer) -> bool) {
    if servers.iter().any(&condition) {
        servers.retain(condition);
    }
}

/// Runs the checks until the selection is dropped.
async fn check_regularly(selection: Weak<Selection>, urgent: Arc<Notify>) {
    loop {
        // A check is due in both cases.
        let _ = timeout(SERVER_CHECK_INTERVAL - ROUTE_CHECK_INTERVAL, urgent.notified()).await;
        let Some(selection) = selection.upgrade() else { return };
        selection.check().await;
        selection.close_idle_connections();
        if let Some(server) = selection.due_rebalancing() {
            // An unreachable server must not delay the checks of the current one.
            tokio::spawn(selection.rebalance(server));
        }
        sleep(ROUTE_CHECK_INTERVAL).await;
    }
}
