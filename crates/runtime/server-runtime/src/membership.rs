//! Applies the decisions of the `membership` rules: bootstraps the cluster, and maintains its
//! members while this server is the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::Duration;

use futures::future::BoxFuture;
use model::{MemberStatus, ServerId};
use raft::membership::{BootstrapAction, Member, Rules, Step, bootstrap_action, next_step};
use raft::node::{NewServer, ProposeError, RaftNode};
use rpc::directory::{Directory, KnownServer};
use rpc::frame::ConnectionKind;
use rpc::message::{self, Method};
use rpc::pool::{ConnectionPool, Target};
use serf::member_tags::{cluster_of, known_servers};
use server::request::RequestError;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::offer::{NOT_JOINED, OFFER_TIMEOUT, Offer, OfferResponse, surviving_cluster};
use crate::server::Server;

/// Interval of checks without events, in which learners become stable and dead servers are removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Delay after an offer that was not accepted by all servers, and after a failed step.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Time after which a removed server that is still present in gossip is added again, because it did
/// not intend to leave.
const REJOIN_AFTER: Duration = Duration::from_secs(30);

/// Time without a leader after which the log says why. Ordinary elections are shorter.
const FIRST_REPORT_AFTER: Duration = Duration::from_secs(5);

/// Interval at which the log repeats why there is no leader.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// Time for which a Raft connection for another server shows that its cluster still runs.
const MISDIRECTED_RAFT_TTL: Duration = Duration::from_secs(60);

/// Membership tasks of a server.
pub struct MembershipManager {
    local: Arc<Server>,
    raft: RaftNode,
    directory: Directory,
    pool: ConnectionPool,
    expect: u32,
    rules: Rules,
    /// Logs the first rejection of an offer by a member of a cluster.
    has_found_cluster: Once,
}

impl MembershipManager {
    /// Creates the manager. `expect` is `-bootstrap-expect`, 1 for `-bootstrap` and `-dev`, 0 for
    /// none.
    #[must_use]
    pub fn new(local: Arc<Server>, expect: u32, rules: Rules) -> Self {
        let raft = local.raft().clone();
        let directory = local.directory().clone();
        let pool = local.pool().clone();
        Self { local, raft, directory, pool, expect, rules, has_found_cluster: Once::new() }
    }

    /// Runs until Raft stops or the future is dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let manage = async {
                self.wait_for_cluster().await;
                self.maintain().await;
            };
            tokio::select! {
                biased;
                () = manage => {}
                () = self.report_missing_leader() => {}
            }
        })
    }

    /// Logs what this server waits for while it has no leader. Never returns.
    async fn report_missing_leader(&self) {
        let mut due = Instant::now() + FIRST_REPORT_AFTER;
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.raft.has_leader() {
                due = Instant::now() + FIRST_REPORT_AFTER;
            } else if Instant::now() >= due {
                due = Instant::now() + REPORT_INTERVAL;
                let reason = if self.raft.is_initialized() {
                    let pool = self.local.lan.get().map(serf::Pool::members).unwrap_or_default();
                    election_obstacle(&self.raft.members(), &self.directory.servers(), |it| {
                        it.id == self.raft.id() || cluster_of(&pool, it).is_some()
                    })
                } else {
                    self.local.bootstrap_obstacle.lock().clone()
                };
                tracing::warn!(target: "agent::server", "No cluster leader: {reason}");
            }
        }
    }

    /// Waits until this server belongs to a cluster, and bootstraps one if this is its task.
    async fn wait_for_cluster(&self) {
        let mut changes = self.directory.changes();
        let mut leadership = self.raft.leadership();
        while self.raft.is_running() && !self.raft.is_initialized() {
            changes.mark_unchanged();
            let known = if self.expect == 1 {
                self.local.current_servers()
            } else {
                self.directory.servers()
            };
            match bootstrap_action(&self.raft.id(), self.expect, &known) {
                BootstrapAction::Offer(servers) => {
                    let Err(reason) = self.offer(&servers, &known).await else { return };
                    *self.local.bootstrap_obstacle.lock() = reason;
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                BootstrapAction::Wait(reason) => *self.local.bootstrap_obstacle.lock() = reason,
            }
            // Another server may bootstrap the cluster, in which case this server learns of a
            // leader.
            tokio::select! {
                _ = changes.changed() => {}
                _ = leadership.changed() => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Offers a cluster to its servers, and bootstraps it if all of them accept. The error is the
    /// reason for the log.
    async fn offer(&self, ids: &[ServerId], known: &[KnownServer]) -> Result<(), String> {
        let own = self.raft.settings();
        let servers: Option<Vec<NewServer>> =
            ids.iter().map(|id| self.new_server(id, known)).collect();
        let servers = servers.ok_or("the ID of a server is not a UUID")?;
        let lacks_setting =
            self.expect > 1 && known.iter().any(|it| it.expect == 0 && ids.contains(&it.id));
        if lacks_setting && !self.local.has_joined_all.load(Ordering::Acquire) {
            return Err(cluster_may_exist(&own.name, NOT_JOINED));
        }
        let offer = Offer {
            coordinator: own.id,
            servers: servers.iter().map(|server| server.id).collect(),
        };
        // Any other server may have the data.
        let mut witnesses = servers.clone();
        let others =
            known.iter().filter(|it| it.status == MemberStatus::Alive && !ids.contains(&it.id));
        let others = Vec::from_iter(others.map(|it| self.witness(&offer, it, known)));
        witnesses.extend(futures::future::join_all(others).await.into_iter().flatten());
        let responses = self.collect_acceptances(&offer, &witnesses).await?;
        if let Some(former) = surviving_cluster(&responses) {
            return Err(format!(
                "not bootstrapping, because the cluster of an emptied server may still exist. It had {} voters. \
                 Start its other servers, or remove the whole data directories",
                former.voters
            ));
        }
        if lacks_setting {
            let asked = witnesses.iter().map(|it| it.id.to_string().into()).collect();
            for (server, response) in witnesses.iter().zip(&responses) {
                if let Some(sign) = response.sign_of_cluster(&asked) {
                    return Err(cluster_may_exist(&server.name, sign));
                }
            }
        }
        let result = self.raft.bootstrap(&servers).await.inspect_err(|error| {
            tracing::error!(target: "agent::server", %error, "failed to bootstrap the cluster");
        });
        result.map_err(|error| error.to_string())?;
        let names: Vec<&str> = servers.iter().map(|server| &*server.name).collect();
        tracing::info!(target: "agent::server", servers = ?names, "Found expected number of peers, bootstrapped the cluster");
        Ok(())
    }

    /// Returns a server outside of an offer if it must confirm that it is empty. A new server with
    /// `-bootstrap` does not wait for one that neither responds nor announces a cluster.
    async fn witness(
        &self,
        offer: &Offer,
        server: &KnownServer,
        known: &[KnownServer],
    ) -> Option<NewServer> {
        let witness = self.new_server(&server.id, known)?;
        let has_cluster = |lan: &serf::Pool| cluster_of(&lan.members(), server).is_some();
        if self.expect == 1
            && self.raft.former_cluster().is_none()
            && !self.local.lan.get().is_some_and(has_cluster)
        {
            timeout(OFFER_TIMEOUT, self.send_offer(offer, witness.id, witness.address))
                .await
                .ok()??;
        }
        Some(witness)
    }

    /// Sends an offer to servers. Returns their responses in the same order if all of them accept
    /// within [`OFFER_TIMEOUT`], and otherwise the reason for the log.
    async fn collect_acceptances(
        &self,
        offer: &Offer,
        servers: &[NewServer],
    ) -> Result<Vec<OfferResponse>, String> {
        let asked = servers.iter().map(|server| async {
            let response =
                timeout(OFFER_TIMEOUT, self.send_offer(offer, server.id, server.address));
            response.await.ok().flatten()
        });
        let responses = futures::future::join_all(asked).await;
        let member =
            responses.iter().position(|it| it.as_ref().is_some_and(|it| it.is_initialized));
        if let Some(name) = member.map(|at| &servers[at].name) {
            self.has_found_cluster.call_once(|| {
                tracing::info!(
                    target: "agent::server", server = %name,
                    "Existing Raft peers reported, not bootstrapping"
                );
            });
            return Err(format!(
                "waiting to be added to the cluster of server {name}; see its log"
            ));
        }
        let acceptance = |(server, response): (&NewServer, Option<OfferResponse>)| match response {
            Some(response) if response.accepts => Ok(response),
            Some(_) => Err(format!("server {} has agreed to another list of servers", server.name)),
            None => Err(format!(
                "server {} does not respond at {}: check the firewall and the TLS settings",
                server.name, server.address
            )),
        };
        servers.iter().zip(responses).map(acceptance).collect()
    }

    async fn send_offer(
        &self,
        offer: &Offer,
        id: Uuid,
        address: SocketAddr,
    ) -> Option<OfferResponse> {
        if id == offer.coordinator {
            return Some(self.local.handle_offer(offer));
        }
        let target =
            Target { address, server: Some(id), connection_kind: ConnectionKind::Requests };
        let response = self
            .pool
            .call(target, Method::Offer as u8, message::encode(offer), OFFER_TIMEOUT)
            .await
            .ok()?;
        message::decode::<Result<OfferResponse, RequestError>>(&response).ok()?.ok()
    }

    fn new_server(&self, id: &ServerId, known: &[KnownServer]) -> Option<NewServer> {
        if *id == self.raft.id() {
            let settings = self.raft.settings();
            return Some(NewServer {
                id: settings.id,
                name: settings.name.clone(),
                address: settings.address,
            });
        }
        let server = known.iter().find(|server| server.id == *id)?;
        Some(NewServer {
            id: Uuid::parse_str(id).ok()?,
            name: server.name.clone(),
            address: server.address,
        })
    }

    /// Maintains the members whenever this server is the leader.
    async fn maintain(&self) {
        let mut changes = self.directory.changes();
        let mut leadership = self.raft.leadership();
        loop {
            if leadership.wait_for(|state| state.is_local).await.is_err() {
                return;
            }
            changes.mark_unchanged();
            match self.step().await {
                Some(Ok(())) => continue,
                Some(Err(())) => sleep(RETRY_DELAY).await,
                None => {}
            }
            tokio::select! {
                _ = changes.changed() => {}
                // Raft can stop while this server is the leader, for example if its disk fails.
                // Then no more changes arrive.
                changed = leadership.changed() => if changed.is_err() {
                    return;
                },
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Returns the rules for the current autopilot configuration. The stabilization time of a
    /// server restarts when it becomes unhealthy, no matter how long gossip has known it.
    fn rules_now(&self, servers: &mut [KnownServer]) -> Rules {
        let view = self.raft.reader().view();
        let config = server::endpoint::autopilot::config(&view);
        let checked = self.raft.check_health(&config);
        for (health, since) in &checked {
            if let Some(server) =
                servers.iter_mut().find(|it| it.id == health.id && it.status == MemberStatus::Alive)
            {
                server.since = server.since.max(since.at);
            }
        }
        let zone = |server: &KnownServer| {
            let tag = &config.redundancy_zone_tag;
            let zone =
                view.node(&server.name)?.meta.as_ref()?.get(tag).filter(|_| !tag.is_empty())?;
            Some((server.id.clone(), zone.clone()))
        };
        Rules {
            stable_after: config.server_stabilization_time,
            trailing_max: config.max_trailing_logs,
            removes_dead: config.cleanup_dead_servers,
            voters_min: usize::try_from(config.min_quorum).unwrap_or(usize::MAX),
            zones: servers.iter().filter_map(zone).collect(),
            pruned: self.directory.pruned(),
            unhealthy: checked
                .into_iter()
                .filter(|(it, _)| !it.healthy)
                .map(|(it, _)| it.id)
                .collect(),
            ..self.rules.clone()
        }
    }

    /// Forgets the removal of a server after [`REJOIN_AFTER`], or as soon as the server returns.
    async fn expire_removals(&self) {
        let removals = self.raft.removals().clone();
        for (id, removed) in removals {
            if removed.elapsed() >= REJOIN_AFTER || self.has_returned(id, removed).await {
                // The server may have been removed again in the meantime.
                self.raft.removals().retain(|other, at| (*other, *at) != (id, removed));
            }
        }
    }

    /// Returns whether a server has joined gossip since its removal, and responds. Gossip alone
    /// does not prove a return, because the news of an earlier join can arrive after the removal.
    async fn has_returned(&self, id: Uuid, removed: Instant) -> bool {
        let server = self.directory.server(&id.to_string().into());
        let Some(KnownServer { address, .. }) = server.filter(|it| has_joined_after(it, removed))
        else {
            return false;
        };
        let target =
            Target { address, server: Some(id), connection_kind: ConnectionKind::Requests };
        self.pool.probe(target, CHECK_INTERVAL).await.is_ok()
    }

    /// Executes one membership change, if necessary.
    async fn step(&self) -> Option<Result<(), ()>> {
        if self.raft.complete_change().await.is_err() {
            return Some(Err(()));
        }
        self.expire_removals().await;
        let members = self.raft.members();
        let mut servers = self.directory.servers();
        let now = Instant::now();
        let removals = self.raft.removals().clone();
        servers.retain(|server| !is_leaving(server, &members, &removals));
        let rules = self.rules_now(&mut servers);
        let step = next_step(&rules, &self.raft.id(), &members, &servers, now)?;
        let done = match &step {
            Step::Update(id) => self.raft.set_member(&self.new_server(id, &servers)?).await,
            Step::Add(id) => self.raft.add_learner(&self.new_server(id, &servers)?).await,
            Step::Demote(id) => self.raft.demote(Uuid::parse_str(id).ok()?).await,
            Step::Promote(id) => self.raft.promote(Uuid::parse_str(id).ok()?).await,
            Step::Remove(id) => self.raft.remove(Uuid::parse_str(id).ok()?).await,
        };
        match done {
            Ok(()) => {
                tracing::info!(target: "agent::server", ?step, "changed the Raft configuration");
                Some(Ok(()))
            }
            Err(ProposeError::NotLeader) => Some(Err(())),
            Err(ProposeError::Failed(error)) => {
                tracing::warn!(
                    target: "agent::server", ?step, %error,
                    "failed to change the Raft configuration, will retry"
                );
                Some(Err(()))
            }
        }
    }
}

/// Explains why servers without `-bootstrap-expect` do not count.
fn cluster_may_exist(server: &str, sign: &str) -> String {
    format!(
        "not bootstrapping, because server {server} {sign}, so a cluster may exist already. To form \
         a new cluster anyway, set -bootstrap-expect on all servers"
    )
}

/// Explains what the members of a cluster need to elect a leader, on a server that has its data.
fn election_obstacle(
    members: &[Member],
    servers: &[KnownServer],
    has_data: impl Fn(&KnownServer) -> bool,
) -> String {
    let voters = Vec::from_iter(members.iter().filter(|member| member.is_voter));
    if voters.is_empty() {
        return "waiting for a leader to send the state: start the other servers".to_owned();
    }
    let alive = || servers.iter().filter(|it| it.status == MemberStatus::Alive);
    let absent = voters.iter().filter(|voter| !alive().any(|it| it.id == voter.id && has_data(it)));
    let (emptied, down): (Vec<&Member>, Vec<&Member>) = absent
        .copied()
        .partition(|voter| alive().any(|it| it.id == voter.id || *it.name == voter.name));
    let names = |all: &[&Member]| {
        Vec::from_iter(all.iter().map(|it| format!("{} ({})", it.name, it.address))).join(", ")
    };
    let count = voters.len();
    let quorum = voters.len() / 2 + 1;
    let advice = if count - emptied.len() < quorum {
        format!(
            "the servers {} run, but without the data or the node ID with which they voted. This \
             server has data of the cluster. `consul troubleshoot cluster` shows how to recover \
             with it, or to start over",
            names(&emptied)
        )
    } else if count - emptied.len() - down.len() < quorum {
        format!("start or reconnect {}", names(&down))
    } else {
        "enough are alive in gossip, so check their RPC ports, TLS settings and disks, or run \
         `consul troubleshoot cluster`"
            .to_owned()
    };
    format!("an election needs {quorum} of the {count} voters: {advice}")
}

/// Returns whether a server is alive in gossip, and became so after this time.
fn has_joined_after(server: &KnownServer, time: Instant) -> bool {
    server.status == MemberStatus::Alive && server.since > time
}

/// Returns whether a server was just removed. Such a server is about to leave.
fn is_leaving(
    server: &KnownServer,
    members: &[Member],
    removals: &BTreeMap<Uuid, Instant>,
) -> bool {
    Uuid::parse_str(&server.id).is_ok_and(|id| removals.contains_key(&id))
        && members.iter().all(|member| member.id != server.id)
}

impl Server {
    /// Notes that this server has reached all its join addresses. Until all servers have, those
    /// without `-bootstrap-expect` do not count for a new cluster.
    pub fn note_joined_all(&self) {
        self.has_joined_all.store(true, Ordering::Release);
    }

    /// Returns the servers that gossip knows, once all join addresses were reached.
    fn discovered_servers(&self) -> Option<BTreeSet<ServerId>> {
        let has_joined_all = self.has_joined_all.load(Ordering::Acquire);
        has_joined_all.then(|| self.current_servers().into_iter().map(|server| server.id).collect())
    }

    /// Returns the servers that gossip knows. The directory follows the pool with a delay, and can
    /// lack the result of the last join.
    fn current_servers(&self) -> Vec<KnownServer> {
        match self.lan.get() {
            Some(lan) => known_servers(&lan.members(), &self.datacenter, &[], Instant::now()),
            None => self.directory.servers(),
        }
    }

    /// Responds to an offer to bootstrap a cluster.
    pub(super) fn handle_offer(&self, offer: &Offer) -> OfferResponse {
        let is_listed = |id| offer.servers.contains(&id);
        let is_initialized =
            self.raft.is_initialized() || !self.raft.supported_candidate().is_none_or(is_listed);
        let mut accepted = self.offer.lock();
        // A server that is not listed only confirms that it is empty.
        let accepts = !is_initialized
            && (!is_listed(self.raft.settings().id) || accepted.accept(offer, Instant::now()));
        drop(accepted);
        let replaces_member =
            self.misdirected_raft.lock().is_some_and(|at| at.elapsed() < MISDIRECTED_RAFT_TTL);
        let discovered = if accepts { self.discovered_servers() } else { None };
        OfferResponse {
            is_initialized,
            accepts,
            former: self.raft.former_cluster(),
            discovered,
            replaces_member,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offer::AcceptedOffer;
    use crate::offer::OFFER_BINDS;

    #[test]
    fn a_removed_server_is_leaving_until_it_rejoins() {
        let id = Uuid::from_u128(5);
        let removed = Instant::now();
        let server = |since| KnownServer {
            id: id.to_string().into(),
            name: "n".into(),
            address: SocketAddr::from(([127, 0, 0, 1], 1)),
            status: MemberStatus::Alive,
            expect: 0,
            version: String::new(),
            is_non_voter: false,
            takes_tls: false,
            since,
        };
        let removals = BTreeMap::from([(id, removed)]);
        assert!(is_leaving(&server(removed), &[], &removals));
        assert!(!has_joined_after(&server(removed), removed));
        assert!(has_joined_after(&server(removed + Duration::from_millis(1)), removed));
        assert!(!is_leaving(&server(removed), &[], &BTreeMap::new()));
    }

    #[test]
    fn only_one_offer_binds_at_a_time() {
        let now = Instant::now();
        let offer =
            |coordinator| Offer { coordinator: Uuid::from_u128(coordinator), servers: vec![] };
        let mut accepted = AcceptedOffer::default();
        assert!(accepted.accept(&offer(1), now));
        assert!(accepted.accept(&offer(1), now));
        assert!(!accepted.accept(&offer(2), now + OFFER_TIMEOUT));
        assert!(accepted.accept(&offer(2), now + OFFER_BINDS));
        assert!(!accepted.accept(&offer(1), now + OFFER_BINDS));
    }
}
