//! Pool of open connections to servers, by address and kind.
//!
//! Concurrent callers share a connection, and also a failed attempt to open it. Broken connections
//! are replaced. The pool only knows addresses; `directory` maps server IDs to them.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use backend::retry::with_jitter;
use budget::AdmissionController;
use bytes::Bytes;
use parking_lot::Mutex;
use server::request::Availability;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::connection::{CallError, Connection, ReceivedReply};
use super::frame::{ConnectionKind, HandshakeRequest};
use super::message::{self, Method};
use crate::limits::{
    CONNECTION_IDLE_MAX, LARGE_PROBE_BYTES, PROBE_TIMEOUT, RECONNECT_BACKOFF_MAX,
    RECONNECT_BACKOFF_PART,
};
use crate::tls::AgentTls;
use crate::wire::Wire;

/// Link to one target. It is locked while a connection is being opened.
type Slot = Arc<tokio::sync::Mutex<Link>>;

/// Result of the last attempt to connect to a target.
#[derive(Default)]
enum Link {
    #[default]
    Closed,
    Open {
        connection: Connection,
        used_at: Instant,
    },
    /// All attempts have failed `since` a time. Calls that begin before `retry_at` get the same
    /// error.
    Failed {
        error: CallError,
        since: Instant,
        retry_at: Instant,
    },
}

impl Link {
    fn is_idle(&self) -> bool {
        match self {
            Self::Closed => true,
            Self::Open { connection, used_at } => {
                !connection.is_in_use() && used_at.elapsed() >= CONNECTION_IDLE_MAX
            }
            Self::Failed { retry_at, .. } => retry_at.elapsed() >= CONNECTION_IDLE_MAX,
        }
    }
}

fn no_answer(target: Target, limit: Duration) -> CallError {
    CallError::Lost(format!("the server at {} did not respond within {limit:?}", target.address))
}

/// Destination of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Target {
    /// Address of the server.
    pub address: SocketAddr,
    /// ID of the server; `None` accepts any server at the address.
    pub server: Option<Uuid>,
    /// Connection to use.
    pub connection_kind: ConnectionKind,
}

/// Function that replaces sockets in simulations. It gets the destination, the method, the payload
/// and the timeout.
pub type Transport = fn(
    Target,
    u8,
    Bytes,
    Duration,
) -> Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send>>;

/// Function that replaces only the socket and its handshake, in simulations of links.
pub type Connector = fn(Target) -> Result<Wire, CallError>;

/// Properties of the agent that opens connections.
#[derive(Clone, Copy, Debug, Default)]
pub struct Origin {
    /// Source address (`bind_addr`); `None` lets the system choose.
    pub address: Option<IpAddr>,
    /// True if the agent is a server of the destination's datacenter.
    pub is_server: bool,
}

/// Connection on which a call was sent, and the time at which that happened.
#[derive(Default)]
pub struct SentCall(Option<(Connection, Instant)>);

impl SentCall {
    /// Returns whether the connection has completed round trips while the call waited. Its loss is
    /// then a new fault. The first moments do not count: a link that only loses large packets works
    /// until the reply is sent.
    #[must_use]
    pub fn connection_has_worked(&self) -> bool {
        self.0.as_ref().is_some_and(|(connection, sent_at)| {
            connection.answered_at() > *sent_at + crate::limits::ROUTE_CHECK_INTERVAL
        })
    }
}

/// Connections of an agent to servers. Clones share them.
#[derive(Clone)]
pub struct ConnectionPool {
    slots: Arc<Mutex<HashMap<Target, Slot>>>,
    tls: Arc<AgentTls>,
    /// Datacenter of the servers; `None` for the local one.
    datacenter: Option<Arc<str>>,
    /// Addresses of servers that support TLS.
    take_tls: Arc<Mutex<HashSet<SocketAddr>>>,
    transport: Option<Transport>,
    connector: Option<Connector>,
    origin: Origin,
    admission: AdmissionController,
    /// See [`Self::with_backoff`].
    has_backoff: bool,
}

impl ConnectionPool {
    /// Creates a pool without TLS and with a separate controller, for tests and benchmarks.
    #[must_use]
    pub fn for_tests() -> Self {
        Self::new(AgentTls::off(), AdmissionController::for_tests())
    }

    /// Creates an empty pool. Servers and routers on this pool use its admission controller too.
    #[must_use]
    pub fn new(tls: Arc<AgentTls>, admission: AdmissionController) -> Self {
        Self {
            slots: Arc::default(),
            tls,
            datacenter: None,
            take_tls: Arc::default(),
            transport: None,
            connector: None,
            origin: Origin::default(),
            admission,
            has_backoff: false,
        }
    }

    /// Returns the admission controller of the agent.
    #[must_use]
    pub fn admission(&self) -> &AdmissionController {
        &self.admission
    }

    /// Returns the TLS configuration of the agent.
    #[must_use]
    pub fn tls(&self) -> &AgentTls {
        &self.tls
    }

    /// Sets the origin of new connections.
    #[must_use]
    pub fn with_origin(self, origin: Origin) -> Self {
        Self { origin, ..self }
    }

    /// Limits the handshakes of a client agent, because thousands reconnect at once. A failed
    /// attempt is followed by a backoff, and an attempt continues if its caller gives up. The owner
    /// must call [`Self::close_idle`] regularly.
    pub(crate) fn with_backoff(self) -> Self {
        Self { has_backoff: true, ..self }
    }

    /// Creates a pool that sends calls through a function instead of sockets, for simulated
    /// networks.
    #[must_use]
    pub fn with_transport(transport: Transport) -> Self {
        Self { transport: Some(transport), ..Self::for_tests() }
    }

    /// Creates a pool that runs real connections over simulated links.
    #[must_use]
    pub fn with_connector(connector: Connector) -> Self {
        Self { connector: Some(connector), ..Self::for_tests() }
    }

    /// Makes this a pool for the servers of another datacenter.
    #[must_use]
    pub fn with_datacenter(self, datacenter: &str) -> Self {
        Self { datacenter: Some(datacenter.into()), ..self }
    }

    /// Sets the addresses of the servers that support TLS.
    pub fn set_tls_servers(&self, addresses: HashSet<SocketAddr>) {
        *self.take_tls.lock() = addresses;
    }

    fn with_slots<R>(&self, act: impl FnOnce(&mut HashMap<Target, Slot>) -> R) -> R {
        act(&mut self.slots.lock())
    }

    /// Returns the connection to a target, and opens it if necessary.
    async fn connection(&self, target: Target) -> Result<Connection, CallError> {
        let slot = self.with_slots(|slots| slots.entry(target).or_default().clone());
        let start = Instant::now();
        let mut link = slot.lock_owned().await;
        let since = match &mut *link {
            Link::Open { connection, used_at } if !connection.is_closed() => {
                *used_at = start;
                return Ok(connection.clone());
            }
            Link::Failed { error, retry_at, .. } if start < *retry_at => return Err(error.clone()),
            Link::Failed { since, retry_at, .. } if retry_at.elapsed() < CONNECTION_IDLE_MAX => {
                *since
            }
            Link::Closed | Link::Open { .. } | Link::Failed { .. } => start,
        };
        // Boxed, so that the future of each pending call does not include it.
        let attempt = Box::pin(self.clone().reconnect(target, link, since));
        if !self.has_backoff {
            return attempt.await;
        }
        tokio::spawn(attempt).await.map_err(|error| CallError::NotSent(error.to_string()))?
    }

    /// Opens a connection that has been missing `since` a time, and stores the result in its link.
    async fn reconnect(
        self,
        target: Target,
        mut link: OwnedMutexGuard<Link>,
        since: Instant,
    ) -> Result<Connection, CallError> {
        let opened = self.open(target).await;
        let now = Instant::now();
        *link = match opened.clone() {
            Ok(connection) => Link::Open { connection, used_at: now },
            Err(error) if self.has_backoff => {
                let backoff = ((now - since) / RECONNECT_BACKOFF_PART).min(RECONNECT_BACKOFF_MAX);
                Link::Failed { error, since, retry_at: now + with_jitter(backoff) }
            }
            Err(error) => {
                // Only the waiting calls need the error. The map must not collect former addresses.
                self.with_slots(|slots| slots.remove(&target));
                Link::Failed { error, since, retry_at: now }
            }
        };
        opened
    }

    async fn open(&self, target: Target) -> Result<Connection, CallError> {
        let Target { address, server, connection_kind } = target;
        let takes_tls = self.take_tls.lock().contains(&address);
        let dial = self.tls.dial(takes_tls, self.datacenter.as_deref());
        let dial = dial.map_err(|cause| CallError::NotSent(cause.to_string()))?;
        let hello =
            HandshakeRequest { connection_kind, server, is_from_server: self.origin.is_server };
        if let Some(connect) = self.connector {
            return Ok(Connection::to_server(connect(target)?, address, hello, &self.admission));
        }
        let observer = |refusal: &crate::tls::Refusal| self.tls.note_failure(refusal);
        Connection::open_observed(
            self.origin.address,
            address,
            hello,
            dial,
            &self.admission,
            &observer,
        )
        .await
    }

    /// Returns the last connection to a target, without opening one.
    pub(crate) fn existing(&self, target: Target) -> Option<Connection> {
        let slot = self.with_slots(|slots| slots.get(&target).cloned())?;
        match &*slot.try_lock().ok()? {
            Link::Open { connection, .. } => Some(connection.clone()),
            Link::Closed | Link::Failed { .. } => None,
        }
    }

    /// Closes the connections without a pending or recent call, except the one to `kept`.
    pub(crate) fn close_idle(&self, kept: Option<Target>) {
        let is_idle = |slot: &Slot| {
            Arc::strong_count(slot) == 1 && slot.try_lock().is_ok_and(|link| link.is_idle())
        };
        self.with_slots(|slots| {
            slots.retain(|target, slot| Some(*target) == kept || !is_idle(slot));
        });
    }

    /// Calls a method and waits for the response. `limit` includes the time to connect, and starts
    /// again whenever a large request or reply progresses.
    ///
    /// # Errors
    /// See [`CallError`]. A timeout before the call was sent counts as not sent.
    pub fn call(
        &self,
        target: Target,
        method: u8,
        payload: Bytes,
        limit: Duration,
    ) -> impl Future<Output = Result<ReceivedReply, CallError>> {
        self.call_recorded(target, method, payload, limit, None)
    }

    /// Like [`Self::call`], and records the connection in `sent`.
    ///
    /// # Errors
    /// See [`Self::call`].
    pub async fn call_recorded(
        &self,
        target: Target,
        method: u8,
        payload: Bytes,
        limit: Duration,
        sent: Option<&mut SentCall>,
    ) -> Result<ReceivedReply, CallError> {
        if let Some(transport) = &self.transport {
            return transport(target, method, payload, limit).await.map(ReceivedReply::uncounted);
        }
        let started = Instant::now();
        let connection = self.connection_within(target, limit).await?;
        if let Some(sent) = sent {
            sent.0 = Some((connection.clone(), Instant::now()));
        }
        let response = connection.call(method, payload, limit.saturating_sub(started.elapsed()));
        response.await.map_err(|_| {
            // Elections and routes cannot wait for the regular ping, and few agents have such a
            // connection.
            if target.connection_kind.is_of_raft() {
                tokio::spawn(self.clone().replace_if_stuck(target, connection.clone()));
            }
            no_answer(target, limit)
        })?
    }

    /// Tests a connection. If it is stuck and a new one works, the others to its server are tested
    /// too, because a relay loses all its flows at once.
    async fn replace_if_stuck(self, target: Target, connection: Connection) {
        if !matches!(connection.close_if_stuck(PROBE_TIMEOUT).await, Ok(true))
            || self.connection_within(target, PROBE_TIMEOUT).await.is_err()
        {
            return;
        }
        let mut all: Vec<Target> = self.with_slots(|slots| slots.keys().copied().collect());
        all.retain(|it| it.address == target.address);
        // Simulations need a fixed order.
        all.sort_by_key(|it| it.connection_kind as u8);
        for other in all.into_iter().filter_map(|it| self.existing(it)) {
            other.close_if_stuck(PROBE_TIMEOUT);
        }
    }

    async fn connection_within(
        &self,
        target: Target,
        limit: Duration,
    ) -> Result<Connection, CallError> {
        let late = |_| {
            CallError::NotSent(format!("timed out connecting to the server at {}", target.address))
        };
        timeout(limit, self.connection(target)).await.map_err(late)?
    }

    /// Returns the round-trip time to a server, without the connection setup, and its availability.
    /// `limit` applies to the setup and the call separately.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn probe(
        &self,
        target: Target,
        limit: Duration,
    ) -> Result<(Duration, Availability), CallError> {
        if self.transport.is_none() {
            self.connection_within(target, limit).await?;
        }
        let started = Instant::now();
        let availability = self.ping(target, &[], limit).await?;
        Ok((started.elapsed(), availability))
    }

    async fn ping(
        &self,
        target: Target,
        padding: &'static [u8],
        limit: Duration,
    ) -> Result<Availability, CallError> {
        let response = self.call(target, Method::Ping as u8, padding.into(), limit).await?;
        // A newer version can have further values.
        Ok(message::decode(&response).unwrap_or(Availability::Full))
    }

    /// Returns the availability of a server; `None` if requests to it would fail.
    ///
    /// If the connection of `target` does not respond, a large probe on another connection shows
    /// whether the server and the link work. If they do, the first connection is either busy, or
    /// stuck and then closed. A link that `has_failed` before must pass the large probe too.
    pub async fn check(&self, target: Target, has_failed: bool) -> Option<Availability> {
        let ping_beside = || async {
            let availability = self.ping_large(target).await.ok()?;
            if let Some(connection) = self.existing(target) {
                connection.close_if_stuck(PROBE_TIMEOUT);
            }
            Some(availability)
        };
        if has_failed {
            return ping_beside().await;
        }
        if self.transport.is_none() {
            self.connection_within(target, PROBE_TIMEOUT).await.ok()?;
        }
        let mut small = pin!(self.ping(target, &[], 2 * PROBE_TIMEOUT));
        match timeout(PROBE_TIMEOUT, &mut small).await {
            Ok(Ok(availability)) => Some(availability),
            Ok(Err(CallError::NotSent(_) | CallError::Stopping)) => None,
            Ok(Err(_)) => self.ping_large(target).await.ok(),
            // A late response still counts, because a busy server is even slower to accept
            // connections.
            Err(_) => tokio::select! {
                biased;
                Ok(availability) = small => Some(availability),
                Some(availability) = ping_beside() => Some(availability),
                else => None,
            },
        }
    }

    /// Returns whether large packets do not pass to or from a server that has just responded. A
    /// server that is too busy for a small probe does not count.
    pub async fn loses_large_packets(&self, target: Target) -> bool {
        if matches!(self.ping_large(target).await, Ok(_) | Err(CallError::Refused)) {
            return false;
        }
        let small = Target { connection_kind: ConnectionKind::Probes, ..target };
        // The TLS handshake can have large packets too.
        matches!(self.ping(small, &[], PROBE_TIMEOUT).await, Ok(_) | Err(CallError::NotSent(_)))
    }

    async fn ping_large(&self, target: Target) -> Result<Availability, CallError> {
        let separate = Target { connection_kind: ConnectionKind::LargeProbes, ..target };
        let response = self.ping(separate, &[0; LARGE_PROBE_BYTES], PROBE_TIMEOUT).await;
        if matches!(response, Err(CallError::Lost(_))) {
            // Later probes would wait behind this one.
            close(self.with_slots(|slots| slots.remove(&separate)), "a large probe was lost");
        }
        response
    }

    /// Tests a new connection with a small and a large probe, within `limit` in total. An open
    /// connection would hide a new firewall rule or an expired certificate.
    ///
    /// # Errors
    /// Returns the step that has failed.
    pub async fn test_link(&self, target: Target, limit: Duration) -> Result<(), CallError> {
        let started = Instant::now();
        let separate = Self { slots: Arc::default(), ..self.clone() };
        let mut result = separate.ping(target, &[], limit).await;
        if result.is_ok() {
            let left = limit.saturating_sub(started.elapsed());
            result = separate.ping(target, &[0; LARGE_PROBE_BYTES], left).await.map_err(|_| {
                CallError::Lost(format!(
                    "only small packets reach {}; check the MTU",
                    target.address
                ))
            });
        } else if started.elapsed() >= limit {
            // The TLS handshake has large packets too.
            let advice = "check the firewall, the load of the server, and the MTU";
            result = result.map_err(|error| CallError::Lost(format!("{error}; {advice}")));
        }
        separate.close_address(target.address, "the test has ended");
        result.map(drop)
    }

    /// Opens the connection to a target if there is none, so that the next call does not have to
    /// wait for it.
    pub async fn keep_open(&self, target: Target, limit: Duration) {
        if self.transport.is_none()
            && let Err(error) = self.connection_within(target, limit).await
        {
            tracing::debug!(address = %target.address, %error, "failed to open a connection in advance");
        }
    }

    /// Closes all connections to an address. Pending calls fail with `reason`.
    pub fn close_address(&self, address: SocketAddr, reason: &str) {
        let slots: Vec<Slot> = self.with_slots(|slots| {
            let gone: Vec<Target> =
                slots.keys().filter(|it| it.address == address).copied().collect();
            gone.iter().filter_map(|target| slots.remove(target)).collect()
        });
        close(slots, reason);
    }
}

/// Closes the connections of removed slots.
fn close(slots: impl IntoIterator<Item = Slot>, reason: &str) {
    for slot in slots {
        // A locked slot is in use. Its connection fails on its own or is removed later.
        if let Ok(mut link) = slot.try_lock()
            && let Link::Open { connection, .. } = std::mem::take(&mut *link)
        {
            connection.close(reason);
        }
    }
}
