//! Connections to the servers of other datacenters. The WAN pool provides the servers, health
//! checks measure their latency, and requests go to the best server over a connection that is kept
//! open.
//!
//! The server that receives a request handles it in its own datacenter or rejects it. It only
//! forwards requests that belong to the primary datacenter, and the primary forwards none, so
//! requests cannot loop.

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::{DatacenterCoordinates, ErrorReason, MemberStatus, NodeCoordinate, NodeName, ServerId};
use parking_lot::Mutex;
use rpc::connection::{CallError, ReceivedReply};
use rpc::directory::KnownServer;
use rpc::frame::ConnectionKind;
use rpc::hold::Hold;
use rpc::limits;
use rpc::message::{self, Method};
use rpc::pool::{ConnectionPool, SentCall, Target};
use rpc::router::{to_request_error, unread_reply};
use rpc::tls::AgentTls;
use serf::{Pool, coordinates, member_tags};
use server::request::{ErrorKind, Request, RequestError, Response};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::route_health::{self, RemoteServer};

/// Maximum length of the name of an unknown datacenter in the log, in bytes.
const LOGGED_NAME_BYTES_MAX: usize = 64;

/// Servers of another datacenter.
struct RemoteDatacenter {
    datacenter: String,
    pool: ConnectionPool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    servers: Vec<RemoteServer>,
    preferred: Option<ServerId>,
}

/// Other datacenters as seen by this server.
pub struct Datacenters {
    /// Name of the local datacenter.
    datacenter: String,
    /// Name of this server, for errors that name the failed hop.
    node: NodeName,
    tls: Arc<AgentTls>,
    hold: Duration,
    /// Source address of connections.
    source: Option<std::net::IpAddr>,
    admission: budget::AdmissionController,
    remotes: Mutex<BTreeMap<String, Arc<RemoteDatacenter>>>,
    /// WAN gossip pool, if this server has one.
    pub(super) wan: OnceLock<Pool>,
}

fn target(server: &KnownServer, connection_kind: ConnectionKind) -> Target {
    Target { address: server.address, server: Uuid::parse_str(&server.id).ok(), connection_kind }
}

impl RemoteDatacenter {
    fn with_state<R>(&self, act: impl FnOnce(&mut State) -> R) -> R {
        act(&mut self.state.lock())
    }

    fn update(&self, servers: Vec<KnownServer>) {
        self.pool.set_tls_servers(
            servers.iter().filter(|it| it.takes_tls).map(|it| it.address).collect(),
        );
        let left: Vec<SocketAddr> = self.with_state(|state| {
            let addresses: HashSet<SocketAddr> = servers.iter().map(|it| it.address).collect();
            let before = std::mem::take(&mut state.servers);
            let left = before
                .iter()
                .map(|it| it.server.address)
                .filter(|it| !addresses.contains(it))
                .collect();
            let reach_of = |server: &KnownServer| {
                let same = |it: &&RemoteServer| {
                    it.server.id == server.id && it.server.address == server.address
                };
                before.iter().find(same).map(|it| it.reach.clone()).unwrap_or_default()
            };
            state.servers = servers
                .into_iter()
                .map(|it| RemoteServer { reach: reach_of(&it), server: it })
                .collect();
            left
        });
        for address in left {
            self.pool.close_address(address, "the server has another address now");
        }
    }

    /// Returns the server for the next request. Servers that have just failed are skipped.
    fn choose(&self, tried: &[ServerId]) -> Option<KnownServer> {
        self.with_state(|state| {
            let chosen = route_health::choose(
                &state.servers,
                state.preferred.as_ref(),
                tried,
                &mut rand::rng(),
            )?
            .clone();
            state.preferred = Some(chosen.id.clone());
            Some(chosen)
        })
    }

    fn server(&self, id: &ServerId) -> Option<KnownServer> {
        self.with_state(|state| {
            state.servers.iter().find(|it| it.server.id == *id).map(|it| it.server.clone())
        })
    }

    fn set_suspect(&self, id: &ServerId, is_suspect: bool) {
        self.with_state(|state| {
            if let Some(it) = state.servers.iter_mut().find(|it| it.server.id == *id) {
                it.reach.is_suspect = is_suspect;
            }
        });
    }

    /// Returns whether a server of this datacenter responded within this time.
    fn responded_within(&self, time: Duration) -> bool {
        self.with_state(|state| {
            state
                .servers
                .iter()
                .any(|it| it.reach.last_contact.is_some_and(|at| at.elapsed() < time))
        })
    }

    /// Checks the health of a server. The connections to an unreachable server are closed, so that
    /// pending requests fail immediately.
    async fn probe(&self, server: KnownServer) {
        let target = target(&server, ConnectionKind::Probes);
        let response = self.pool.probe(target, limits::PROBE_TIMEOUT).await;
        let is_suspect = self.with_state(|state| {
            state.servers.iter().any(|it| it.server.id == server.id && it.reach.is_suspect)
        });
        if is_suspect && response.is_ok() && self.pool.check(target, true).await.is_some() {
            self.set_suspect(&server.id, false);
        }
        let is_out = self.with_state(|state| {
            let reached = state.servers.iter_mut().find(|it| it.server.id == server.id)?;
            let was_out = reached.reach.outage().is_some();
            match response {
                Ok((round_trip, availability)) => {
                    reached.reach.answered(round_trip, Instant::now());
                    reached.reach.availability = Some(availability);
                }
                Err(error) => reached.reach.failed(error.to_string()),
            }
            Some(!was_out && reached.reach.outage().is_some())
        });
        if is_out == Some(true) {
            tracing::info!(
                target: "agent::datacenters", server = %server.name,
                "a server in another datacenter is unreachable"
            );
            self.pool.close_address(server.address, "the server is unreachable");
        }
    }

    /// Checks all servers, and keeps a connection to the best one open.
    async fn check_servers(&self) {
        let servers: Vec<KnownServer> = self.with_state(|state| {
            let present = state.servers.iter().filter(|it| it.server.status != MemberStatus::Left);
            present.map(|it| it.server.clone()).collect()
        });
        futures::future::join_all(servers.into_iter().map(|server| self.probe(server))).await;
        if let Some(server) = self.choose(&[]) {
            self.pool
                .keep_open(target(&server, ConnectionKind::Requests), limits::PROBE_TIMEOUT)
                .await;
        }
    }

    /// Returns the reasons why the servers are unreachable, one per server.
    fn reasons(&self, failed: &BTreeMap<ServerId, String>) -> String {
        self.with_state(|state| {
            let reason = |it: &RemoteServer| {
                let known =
                    failed.get(&it.server.id).map(String::as_str).or_else(|| it.reach.outage());
                let reason = match (known, it.server.status) {
                    (Some(reason), _) => reason,
                    (None, MemberStatus::Left) => "it has left",
                    (None, _) => "it did not answer in time",
                };
                format!("{}: {reason}", it.server.name)
            };
            state.servers.iter().map(reason).collect::<Vec<_>>().join("; ")
        })
    }
}

impl Datacenters {
    /// Creates an empty list of datacenters. `node` is the name of this server. If a datacenter has
    /// just become unreachable, requests are retried for up to `hold`.
    #[must_use]
    pub fn new(
        datacenter: impl Into<String>,
        node: NodeName,
        tls: Arc<AgentTls>,
        hold: Duration,
        admission: budget::AdmissionController,
    ) -> Self {
        let remotes = Mutex::default();
        let wan = OnceLock::new();
        Self {
            datacenter: datacenter.into(),
            node,
            tls,
            hold,
            source: None,
            admission,
            remotes,
            wan,
        }
    }

    /// Sets the source address of connections.
    #[must_use]
    pub fn with_source(self, source: std::net::IpAddr) -> Self {
        Self { source: Some(source), ..self }
    }

    fn with_remotes<R>(
        &self,
        act: impl FnOnce(&mut BTreeMap<String, Arc<RemoteDatacenter>>) -> R,
    ) -> R {
        act(&mut self.remotes.lock())
    }

    /// Keeps the datacenters and their servers up to date with the WAN pool. Never returns.
    pub fn follow(&self, wan: Pool) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut events = wan.events();
            // Only set once, because an agent has one WAN pool.
            let _ = self.wan.set(wan.clone());
            let learning = async {
                loop {
                    self.update(&wan.members());
                    // Missed events do not matter, because the complete member list is read each
                    // time.
                    if matches!(
                        events.recv().await,
                        Err(tokio::sync::broadcast::error::RecvError::Closed)
                    ) {
                        return;
                    }
                }
            };
            tokio::select! {
                () = learning => {}
                () = self.probe() => {}
            }
        })
    }

    /// Checks the servers of all datacenters regularly. Never returns.
    async fn probe(&self) {
        loop {
            let remotes: Vec<Arc<RemoteDatacenter>> =
                self.with_remotes(|remotes| remotes.values().cloned().collect());
            futures::future::join_all(remotes.iter().map(|remote| remote.check_servers())).await;
            sleep(limits::PROBE_INTERVAL).await;
        }
    }

    fn update(&self, members: &[Arc<::gossip::Member>]) {
        // A datacenter disappears when its last server has left.
        let present = members.iter().filter(|member| member.status != ::gossip::Status::Left);
        let names: HashSet<&str> = present.filter_map(|it| it.tags.get("dc")).collect();
        let mut found = BTreeMap::new();
        for name in names.into_iter().filter(|name| !name.is_empty() && *name != self.datacenter) {
            let remote = self.with_remotes(|remotes| remotes.get(name).cloned());
            let remote = remote.unwrap_or_else(|| {
                let pool = ConnectionPool::new(self.tls.clone(), self.admission.clone())
                    .with_datacenter(name)
                    .with_origin(rpc::pool::Origin { address: self.source, is_server: false });
                Arc::new(RemoteDatacenter {
                    datacenter: name.to_owned(),
                    pool,
                    state: Mutex::default(),
                })
            });
            let previous: Vec<KnownServer> = remote
                .with_state(|state| state.servers.iter().map(|it| it.server.clone()).collect());
            remote.update(member_tags::known_servers(members, name, &previous, Instant::now()));
            found.insert(name.to_owned(), remote);
        }
        self.with_remotes(|remotes| *remotes = found);
    }

    /// Returns the names of all datacenters: the local one first, then the others by distance.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let others = self.with_remotes(|remotes| remotes.values().cloned().collect::<Vec<_>>());
        let mut others: Vec<_> = others
            .iter()
            .map(|remote| (self.distance(remote), remote.datacenter.clone()))
            .collect();
        others.sort_by(|one, other| one.0.total_cmp(&other.0).then_with(|| one.1.cmp(&other.1)));
        std::iter::once(self.datacenter.clone())
            .chain(others.into_iter().map(|(_, name)| name))
            .collect()
    }

    /// Returns the median round-trip time to the servers of a datacenter, in seconds. It is
    /// measured or, if there is no measurement, estimated from the network coordinates of the WAN
    /// pool. Infinite if unknown.
    fn distance(&self, remote: &RemoteDatacenter) -> f64 {
        let servers = remote.with_state(|state| state.servers.clone());
        let guessed = |server: &KnownServer| {
            let wan = self.wan.get()?;
            Some(wan.coordinate().distance(&wan.coordinate_of(&server.name)?))
        };
        let measured = |it: &RemoteServer| {
            it.reach.round_trip.map(|it| it.as_secs_f64()).or_else(|| guessed(&it.server))
        };
        let mut known: Vec<f64> = servers.iter().filter_map(measured).collect();
        known.sort_by(f64::total_cmp);
        known.get(known.len() / 2).copied().unwrap_or(f64::INFINITY)
    }

    /// Returns the servers of all datacenters with their WAN coordinates, ordered by distance.
    /// Servers that have not responded to this server yet are omitted. `None` without a WAN pool.
    #[must_use]
    pub fn coordinates(&self) -> Option<Vec<DatacenterCoordinates>> {
        let wan = self.wan.get()?;
        let members = wan.members();
        let own = wan.local().name.clone();
        let coordinate = |member: &Arc<::gossip::Member>| {
            let known = if member.name == own {
                Some(wan.coordinate())
            } else {
                wan.coordinate_of(&member.name)
            };
            let datacenter = member.tags.get("dc")?;
            let node = member.name.strip_suffix(datacenter)?.strip_suffix('.')?;
            Some((node.to_owned(), coordinates::to_model(&known?)))
        };
        let of_datacenter = |datacenter: String| {
            let servers = members.iter().filter(|it| it.tags.get("dc") == Some(&*datacenter));
            let row = |(node, coord): (String, _)| NodeCoordinate {
                node: node.into(),
                segment: String::new(),
                coord,
            };
            let coordinates = servers.filter_map(coordinate).map(row).collect();
            DatacenterCoordinates { datacenter, area_id: "wan".to_owned(), coordinates }
        };
        let all = self.names().into_iter().map(of_datacenter);
        Some(all.filter(|datacenter| !datacenter.coordinates.is_empty()).collect())
    }

    fn remote(&self, datacenter: &str) -> Result<Arc<RemoteDatacenter>, RequestError> {
        let remote = self.with_remotes(|remotes| remotes.get(datacenter).cloned());
        remote.ok_or_else(|| {
            let datacenter = &datacenter[..datacenter.floor_char_boundary(LOGGED_NAME_BYTES_MAX)];
            let source = budget::RequestContext::current().source;
            let from = source.agent.or(source.address);
            let from = from.map_or_else(|| "this agent".to_owned(), |it| it.to_string());
            tracing::warn!(target: "agent::server", datacenter, from, "no path to a requested datacenter");
            RequestError::no_path()
        })
    }

    /// Sends a request to its datacenter, which must not be the local one. The method depends on
    /// the reason for forwarding it.
    ///
    /// # Errors
    /// Returns the remote server's error with the prefix of an RPC hop, or `No path to datacenter`
    /// if the datacenter is unknown or, with the reasons, if none of its servers is reachable.
    pub(super) async fn call(
        &self,
        request: &Request,
        method: Method,
    ) -> Result<Response, RequestError> {
        telemetry::count("rpc.cross-dc", &[("datacenter", request.datacenter.as_str())]);
        let remote = self.remote(&request.datacenter)?;
        let payload = message::encode_request(request);
        let limit = message::time_limit(request);
        let may_repeat = message::is_read(request);
        let mut hold = Hold::new(self.hold, request);
        let mut has_lost = false;
        let mut tried = Vec::new();
        let mut reasons = BTreeMap::new();
        loop {
            let Some(server) = remote.choose(&tried) else {
                if hold.is_over() || !remote.responded_within(self.hold) {
                    return Err(self.no_answer(&remote, &reasons));
                }
                tried.clear();
                sleep(limits::ACROSS_RETRY).await;
                continue;
            };
            let target = target(&server, ConnectionKind::Requests);
            // A blocking query would need long to notice that the next link loses packets too.
            if has_lost
                && request.action.blocks()
                && remote.pool.check(target, true).await.is_none()
            {
                reasons
                    .entry(server.id.clone())
                    .or_insert_with(|| "a large probe was lost".to_owned());
                if hold.is_over() {
                    return Err(self.no_answer(&remote, &reasons));
                }
                tried.push(server.id);
                continue;
            }
            let mut sent = SentCall::default();
            let called = remote.pool.call_recorded(
                target,
                method as u8,
                payload.clone(),
                limit,
                Some(&mut sent),
            );
            let start = Instant::now();
            let reply = called.await;
            let is_lost = matches!(reply, Err(CallError::Lost(_)));
            if is_lost {
                remote.set_suspect(&server.id, true);
            }
            // A link that loses packets holds each call for a while, although no server has it.
            let has_waited = match reply {
                Ok(_) | Err(CallError::Refused | CallError::Stopping) => true,
                Err(CallError::Unread(cause)) => return Err(unread_reply(&cause, may_repeat)),
                Err(CallError::Lost(_)) => {
                    sent.connection_has_worked() || start.elapsed() > limits::LOSS_NOTICE_MAX
                }
                Err(CallError::NotSent(_)) => false,
            };
            if has_waited {
                hold.renew_after(start);
            }
            let error = match reply {
                Ok(response) => match message::decode_response(&response) {
                    Err(error)
                        if may_repeat && error.kind == ErrorKind::Unknown && !hold.is_over() =>
                    {
                        CallError::Lost(error.message)
                    }
                    response => {
                        return response
                            .map_err(|error| name_the_datacenter(error, &remote.datacenter));
                    }
                },
                Err(error) => error,
            };
            tracing::debug!(
                target: "agent::datacenters", server = %server.name, %error,
                "request to a server in another datacenter failed"
            );
            if !error.is_not_done() && !may_repeat {
                let mut error = to_request_error(&error);
                error.message.push_str(&format!(
                    " (server {} of datacenter {})",
                    server.name, remote.datacenter
                ));
                return Err(error);
            }
            has_lost |= is_lost;
            reasons.insert(server.id.clone(), error.to_string());
            if hold.is_over() && is_lost {
                return Err(self.no_answer(&remote, &reasons));
            }
            tried.push(server.id);
        }
    }

    /// Calls a method of a server in another datacenter, without retries.
    pub(super) async fn call_server(
        &self,
        datacenter: &str,
        server: &ServerId,
        method: Method,
        payload: Bytes,
        limit: Duration,
    ) -> Result<ReceivedReply, RequestError> {
        let remote = self.remote(datacenter)?;
        let unknown = || {
            let text =
                format!("server {server} is no longer in datacenter {datacenter}; start again");
            RequestError::failed(text)
        };
        let server = remote.server(server).ok_or_else(unknown)?;
        let response = remote
            .pool
            .call(target(&server, ConnectionKind::Requests), method as u8, payload, limit)
            .await;
        response.map_err(|error| to_request_error(&error))
    }

    fn no_answer(
        &self,
        remote: &RemoteDatacenter,
        reasons: &BTreeMap<ServerId, String>,
    ) -> RequestError {
        let node = &self.node;
        let own = &self.datacenter;
        let other = &remote.datacenter;
        let reasons = remote.reasons(reasons);
        let text = format!(
            "No path to datacenter {other}: server {node} of {own} reaches none of its servers: {reasons}"
        );
        RequestError::failed(text).with_reason(ErrorReason::NoPath)
    }
}

/// Adds the datacenter to an error, which would otherwise seem to be about the local datacenter.
fn name_the_datacenter(mut error: RequestError, datacenter: &str) -> RequestError {
    if error.kind == ErrorKind::NoLeader {
        error.message.push_str(&format!(" in datacenter {datacenter}"));
    }
    error
}
