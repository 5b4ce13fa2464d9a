//! State machine for one node of one pool. This file contains the state and the public interface;
//! the other files of this module implement it.

mod absent;
mod admission;
mod conflict;
mod dissemination;
mod encryption;
mod ids;
mod keys;
mod leave;
mod membership;
mod outgoing_queries;
mod peer;
mod pending;
mod preflight;
mod probe;
mod problems;
mod query;
mod serf;
mod snapshot;
mod streams;
mod verification;

pub use preflight::JoinCondition;
pub use problems::{Problem, ProblemKind};

pub use admission::{Admission, is_concord};
pub use encryption::{Encryption, FrameCipher, OpenedFrame};
pub use outgoing_queries::QueryRequest;
pub use pending::{KeyChange, QueryId, QueryResponses};
pub use snapshot::{LazyFrame, StateSnapshot};

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::{Deref, RangeInclusive};
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::awareness::Awareness;
use crate::broadcast::{BroadcastId, BroadcastQueue};
use crate::coordinate::{Coordinate, Position};
use crate::event_buffer::{EventBuffer, QueryBuffer};
use crate::intents::RecentIntents;
use crate::lag::Lag;
use crate::lamport::LamportClock;
use crate::limits::{
    META_BYTES_MAX, QUERIES_MAX, QUERY_BYTES_MAX, STALL_MIN, USER_EVENT_BYTES_MAX,
};
use crate::member::{Member, PoolEvent, Status};
use crate::statistics::Statistics;
use crate::time::Time;
use crate::timing::Timing;
use crate::wire::serf::{SerfMessage, UserEvent};
use crate::wire::swim::Message;
use crate::wire::tags::Tags;
use crate::wire::{WireError, packet};
use ids::NodeIds;
use peer::{Peer, Swim};
use pending::{AbsentPing, PendingQuery, Probe, Relay, StreamPurpose, Verification};

/// Identity of this node.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// Node name, unique in the pool.
    pub name: String,
    /// Address for datagrams and streams from other members.
    pub advertise: SocketAddr,
    /// Tags of this node. With a tag `id` that survives restarts, other members accept the node at
    /// a new address immediately.
    pub tags: BTreeMap<String, String>,
    /// Intervals and multipliers.
    pub timing: Timing,
    /// Seed of all random numbers except those for encryption.
    pub seed: u64,
    /// Rules for accepting members.
    pub admission: Admission,
}

/// Identifier of a stream requested by the core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// Action or event for the caller.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send one datagram. Errors can be ignored.
    Datagram {
        /// Destination.
        to: SocketAddr,
        /// Contents.
        bytes: Vec<u8>,
    },
    /// Open a stream, write the bytes, read one frame and pass it to [`GossipCore::on_reply`].
    Connect {
        /// Identifier to pass to [`GossipCore::on_reply`].
        stream: StreamId,
        /// Destination.
        to: SocketAddr,
        /// Contents.
        bytes: LazyFrame,
        /// Deadline for the whole exchange.
        deadline: Time,
    },
    /// Membership event or user event.
    Event(PoolEvent),
    /// A join attempt has ended.
    Joined {
        /// ID returned by [`GossipCore::join`].
        stream: StreamId,
        /// Result, with the reason for a failure.
        result: Result<(), String>,
    },
    /// The leave has been broadcast; the sockets may be closed.
    LeaveDone,
    /// A query started by [`GossipCore::send_query`] has ended.
    Answered {
        /// ID returned by `send_query`.
        query: QueryId,
        /// Responses.
        responses: QueryResponses,
    },
    /// Store the keys returned by [`GossipCore::keys_after`] for the next start, then call
    /// [`GossipCore::keys_stored`]. Finish one change before the next one.
    StoreKeys {
        /// Identifier to pass to [`GossipCore::keys_stored`].
        change: KeyChange,
    },
    /// The force-leave of this node has been broadcast.
    ForceLeaveDone {
        /// Name of the node that was forced out.
        node: String,
    },
}

/// Reason for rejecting a command. The state has not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The encoded tags exceed the limit of an `alive` message.
    #[error(
        "encoded tags have {len} bytes, the maximum is {META_BYTES_MAX}; use fewer or shorter tags"
    )]
    TagsTooLong {
        /// Encoded length in bytes.
        len: usize,
    },
    /// Name and payload of a user event exceed the limit.
    #[error("user event exceeds configured limit of {USER_EVENT_BYTES_MAX} bytes before encoding")]
    EventTooLong,
    /// The encoded user event exceeds the limit.
    #[error(
        "encoded user event exceeds configured limit of {USER_EVENT_BYTES_MAX} bytes after encoding"
    )]
    EncodedEventTooLong,
    /// The encoded query exceeds the limit.
    #[error("query exceeds limit of {QUERY_BYTES_MAX} bytes")]
    QueryTooLong,
    /// Too many queries are in progress.
    #[error("{QUERIES_MAX} queries are already in progress; try again later")]
    TooManyQueries,
    /// No member has this name.
    #[error("no node named {0:?} is a member of this pool")]
    UnknownNode(String),
    /// The pool is leaving or has left.
    #[error("this node is leaving the pool")]
    Leaving,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifecycle {
    Alive,
    Leaving(Leaving),
    Left,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leaving {
    Intent(BroadcastId, Time),
    DeadMessage(BroadcastId, Time),
    Delay,
}

/// Action at a deadline. Most timers are not canceled; outdated ones have no effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Probe,
    Gossip,
    PushPull,
    Reap,
    Reconnect,
    AnnounceAddress,
    ProbeTimeout(u32),
    ProbeEnd(u32),
    Relay(u32),
    Suspicion(Arc<str>),
    QueryAgain(QueryId),
    QueryRetry(QueryId),
    QueryEnd(QueryId),
    Verification(u32),
    Waits,
}

#[derive(Debug, Default)]
struct Queues {
    /// Message about this node. It comes first, so that no backlog delays a refutation.
    own: BroadcastQueue,
    swim: BroadcastQueue,
    intents: BroadcastQueue,
    queries: BroadcastQueue,
    events: BroadcastQueue,
}

#[derive(Debug)]
struct Clocks {
    member: LamportClock,
    event: LamportClock,
    query: LamportClock,
}

/// One node of one pool; see the crate documentation.
#[derive(Debug)]
pub struct GossipCore {
    name: Arc<str>,
    timing: Timing,
    rng: SmallRng,
    now: Time,
    life: Lifecycle,
    peers: BTreeMap<Arc<str>, Peer>,
    ids: NodeIds,
    /// Names of all peers known to the SWIM layer, in probe order.
    order: Vec<Arc<str>>,
    probe_at: usize,
    sequence: u32,
    awareness: Awareness,
    lag: Lag,
    position: Position,
    clocks: Clocks,
    queues: Queues,
    intents: RecentIntents,
    events: EventBuffer,
    queries: QueryBuffer,
    asked: BTreeMap<QueryId, PendingQuery>,
    next_query: u64,
    /// Query ID of the vote on this node's name, and the address of the other node.
    vote: Option<QueryId>,
    voted_at: Option<Time>,
    rival: Option<SocketAddr>,
    admission: Admission,
    /// Networks whose nodes are accepted; empty accepts all.
    networks: Vec<RangeInclusive<IpAddr>>,
    encryption: Option<Encryption>,
    key_changes: BTreeMap<KeyChange, keys::PendingKeyChange>,
    next_key_change: u64,
    /// Recent problems with other nodes, the oldest first.
    problems: Vec<Problem>,
    probe: Option<Probe>,
    relays: BTreeMap<u32, Relay>,
    streams: BTreeMap<StreamId, StreamPurpose>,
    /// Conditions of the joins that wait for their preflight request.
    join_conditions: BTreeMap<StreamId, JoinCondition>,
    next_stream: u64,
    /// Failures that are being verified, by the sequence number of their pings.
    verifications: BTreeMap<u32, Verification>,
    /// Unanswered pings of nodes that are not live members, by sequence number.
    absent_pings: BTreeMap<u32, AbsentPing>,
    /// Names of the nodes that have answered such a ping.
    responders: BTreeSet<Arc<str>>,
    /// Response to push/pulls in a large pool, with its expiry.
    shared_response: Option<(Time, LazyFrame)>,
    /// A push/pull is adding members that are only new to this node, and are not gossiped.
    is_catching_up: bool,
    forced: Vec<(String, BroadcastId, Time)>,
    timers: BTreeSet<(Time, Timer)>,
    gossip_armed: bool,
    announce_until: Time,
    out: Vec<Output>,
    changed: bool,
    snapshot: Arc<Vec<Arc<Member>>>,
    tally: Statistics,
}

impl GossipCore {
    /// Creates a node that knows only itself. Fails if the tags are too long.
    pub fn new(
        config: &CoreConfig,
        encryption: Option<Encryption>,
        now: Time,
    ) -> Result<GossipCore, CommandError> {
        let name: Arc<str> = config.name.as_str().into();
        let tags = checked_tags(&config.tags)?;
        let mut me = Peer::new(name.clone(), config.advertise, now);
        me.incarnation = 1;
        me.swim = Swim::Alive;
        me.status = Status::Alive;
        me.tags = tags;
        let mut core = GossipCore {
            timing: config.timing.clone(),
            rng: SmallRng::seed_from_u64(config.seed),
            now,
            life: Lifecycle::Alive,
            peers: BTreeMap::from([(name.clone(), me)]),
            ids: NodeIds::default(),
            order: vec![name.clone()],
            name,
            probe_at: 0,
            sequence: 0,
            awareness: Awareness::new(config.timing.awareness_max),
            lag: Lag::default(),
            position: Position::default(),
            clocks: Clocks {
                member: LamportClock::new(),
                event: LamportClock::new(),
                query: LamportClock::new(),
            },
            queues: Queues::default(),
            intents: RecentIntents::default(),
            events: EventBuffer::default(),
            queries: QueryBuffer::default(),
            asked: BTreeMap::new(),
            next_query: 0,
            vote: None,
            voted_at: None,
            rival: None,
            admission: config.admission.clone(),
            networks: Vec::new(),
            encryption,
            key_changes: BTreeMap::new(),
            next_key_change: 0,
            problems: Vec::new(),
            probe: None,
            relays: BTreeMap::new(),
            streams: BTreeMap::new(),
            join_conditions: BTreeMap::new(),
            next_stream: 0,
            verifications: BTreeMap::new(),
            absent_pings: BTreeMap::new(),
            responders: BTreeSet::new(),
            shared_response: None,
            is_catching_up: false,
            forced: Vec::new(),
            timers: BTreeSet::new(),
            gossip_armed: false,
            announce_until: Time::ZERO,
            out: Vec::new(),
            changed: true,
            snapshot: Arc::new(Vec::new()),
            tally: Statistics { alive: 1, ..Statistics::default() },
        };
        core.start_timers();
        core.emit(PoolEvent::Join(core.local()));
        Ok(core)
    }

    fn start_timers(&mut self) {
        let timing = self.timing.clone();
        for (timer, period) in [
            (Timer::Probe, timing.probe_interval),
            (Timer::PushPull, timing.push_pull_scaled(self.order.len())),
            (Timer::Reap, timing.reap_interval),
            (Timer::Reconnect, timing.reconnect_interval),
        ] {
            // Nodes that started at the same time must not stay synchronized.
            let share = self.rng.random_range(0.1..1.0);
            self.arm(period.mul_f64(share), timer);
        }
    }

    /// Handles a received datagram. The error describes the first unreadable part, for the log; the
    /// readable parts have been handled.
    pub fn on_datagram(
        &mut self,
        now: Time,
        from: SocketAddr,
        bytes: &[u8],
    ) -> Result<(), WireError> {
        self.now = now;
        if !self.allows(from.ip()) {
            return Ok(());
        }
        let plain = self
            .open_datagram(bytes)
            .inspect_err(|error| self.note_refusal(ProblemKind::Key, from, error))?;
        let (messages, error) = packet::decode_packet(&plain);
        let is_foreign = messages.iter().any(|it| self.is_ack_of_stranger(from, it));
        for message in messages {
            if !is_foreign || matches!(message, Message::Ack(_)) {
                self.on_message(from, message);
            }
        }
        error.map_or(Ok(()), Err)
    }

    fn on_message(&mut self, from: SocketAddr, message: Message) {
        match message {
            Message::Ping(ping) => self.on_ping(from, &ping),
            Message::IndirectPing(ping) => self.on_indirect_ping(from, &ping),
            Message::Ack(ack) => self.on_ack(&ack),
            Message::Nack { seq } => self.on_nack(seq),
            Message::Suspect(report) => self.on_suspect(&report),
            Message::Alive(alive) => self.on_alive(&alive),
            Message::Dead(report) => self.on_dead(&report),
            Message::User(payload) => self.on_serf(&payload),
            Message::Error(_) => {}
        }
    }

    /// Handles all deadlines up to `now`.
    pub fn on_timer(&mut self, now: Time) {
        self.now = self.now.max(now);
        self.expire_state_response();
        if let Some(at) = self.next_deadline().filter(|at| *at <= now) {
            self.lag.observe(now - at);
        }
        while let Some((at, timer)) = self.timers.first().cloned() {
            if at > now {
                break;
            }
            self.timers.remove(&(at, timer.clone()));
            // Responses may be waiting in the socket, or their senders may have stalled too.
            let has_stalled = now - at >= STALL_MIN;
            match timer {
                Timer::ProbeEnd(seq) if has_stalled => self.probe_abandoned(seq),
                Timer::Suspicion(_) if has_stalled => {
                    self.arm(self.timing.suspicion_min(self.order.len()), timer);
                }
                Timer::Probe => self.probe_next(),
                Timer::Gossip => self.gossip(),
                Timer::PushPull => self.push_pull_random(),
                Timer::Reap => self.reap(),
                Timer::Reconnect => self.reconnect(),
                Timer::AnnounceAddress => self.announce_address_again(),
                Timer::ProbeTimeout(seq) => self.probe_indirectly(seq),
                Timer::ProbeEnd(seq) => self.probe_failed(seq),
                Timer::Relay(seq) => self.relay_silent(seq),
                Timer::Suspicion(name) => self.suspicion_expired(&name),
                Timer::QueryAgain(id) => self.resend_query(id),
                Timer::QueryEnd(id) => self.query_expired(id),
                Timer::QueryRetry(id) => self.retry_query(id),
                Timer::Verification(seq) => self.continue_verification(seq, !has_stalled),
                Timer::Waits => self.check_waits(),
            }
        }
    }

    /// Returns the latest time for the next call of [`GossipCore::on_timer`].
    pub fn next_deadline(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns the actions and events since the last call, in order.
    pub fn drain(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.out)
    }

    /// Returns all members, sorted by name. Returns the same `Arc` until something changes.
    pub fn members(&mut self) -> Arc<Vec<Arc<Member>>> {
        if self.changed {
            self.changed = false;
            self.snapshot = Arc::new(self.peers.values().map(Peer::member).collect());
        }
        self.snapshot.clone()
    }

    /// Returns the number of members, without making their list.
    pub fn member_count(&self) -> usize {
        self.peers.len()
    }

    /// Returns the numbers of queued intents, events and queries.
    pub fn queue_lengths(&self) -> [usize; 3] {
        [&self.queues.intents, &self.queues.events, &self.queues.queries].map(|queue| queue.len())
    }

    /// Returns the member with this name.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.peers.get(name).map(Deref::deref)
    }

    /// Returns this node as a member.
    pub fn local(&self) -> Arc<Member> {
        self.me().member()
    }

    /// Adds these members as alive and long known. Simulations use this for pools that are too
    /// large to join node by node.
    pub fn acquaint(&mut self, members: &[Arc<Member>]) {
        let now = self.now;
        let me = self.name.clone();
        let others = members.iter().filter(|member| member.name != me);
        let others = others
            .map(|member| (member.name.clone(), Peer::known(member.clone(), Swim::Alive, now)));
        self.peers = others.chain(self.peers.remove(&me).map(|peer| (me.clone(), peer))).collect();
        self.order = self.peers.keys().cloned().collect();
        self.order.shuffle(&mut self.rng);
        members.iter().for_each(|member| self.ids.note(&member.tags, &member.name));
        self.changed = true;
        self.timers.clear();
        self.start_timers();
    }

    /// Returns the health score: 0 is healthy; each point extends the probe timeout by one
    /// interval.
    pub fn health_score(&self) -> u32 {
        self.awareness.score()
    }

    /// Returns the network coordinate of this node.
    pub fn coordinate(&self) -> Coordinate {
        self.position.coordinate.clone()
    }

    /// Returns the network coordinate of another member, if it has responded to one of our probes.
    pub fn coordinate_of(&self, name: &str) -> Option<Coordinate> {
        Some(self.peers.get(name)?.latency.as_ref()?.coordinate.clone())
    }

    /// Returns the statistics since the last call.
    pub fn take_tally(&mut self) -> Statistics {
        std::mem::take(&mut self.tally)
    }

    /// Returns the values for `consul info`.
    pub fn stats(&self) -> BTreeMap<String, String> {
        let count = |status| self.peers.values().filter(|p| p.status == status).count();
        [
            ("members", self.peers.len().to_string()),
            ("failed", count(Status::Failed).to_string()),
            ("left", count(Status::Left).to_string()),
            ("health_score", self.health_score().to_string()),
            ("member_time", self.clocks.member.time().to_string()),
            ("event_time", self.clocks.event.time().to_string()),
            ("query_time", self.clocks.query.time().to_string()),
            ("intent_queue", self.queues.intents.len().to_string()),
            ("event_queue", self.queues.events.len().to_string()),
            ("query_queue", self.queues.queries.len().to_string()),
            ("encrypted", self.encryption.is_some().to_string()),
            ("coordinate_resets", self.position.resets.to_string()),
        ]
        .map(|(key, value)| (key.to_owned(), value))
        .into()
    }

    /// Changes the tags of this node and broadcasts them.
    pub fn set_tags(
        &mut self,
        now: Time,
        tags: &BTreeMap<String, String>,
    ) -> Result<(), CommandError> {
        self.now = now;
        let tags = checked_tags(tags)?;
        if self.life != Lifecycle::Alive {
            return Err(CommandError::Leaving);
        }
        let me = self.me_mut();
        me.tags = tags;
        me.incarnation = me.incarnation.saturating_add(1);
        let member = me.member();
        self.announce_self();
        self.emit(PoolEvent::Update(member));
        Ok(())
    }

    /// Sends a user event to all members, including this node.
    pub fn user_event(
        &mut self,
        now: Time,
        name: &str,
        payload: &[u8],
        coalesce: bool,
    ) -> Result<(), CommandError> {
        self.now = now;
        if name.len() + payload.len() > USER_EVENT_BYTES_MAX {
            return Err(CommandError::EventTooLong);
        }
        let ltime = self.clocks.event.time();
        let event = UserEvent { ltime, name: name.to_owned(), payload: payload.to_vec(), coalesce };
        if SerfMessage::UserEvent(event.clone()).encode().len() > USER_EVENT_BYTES_MAX {
            return Err(CommandError::EncodedEventTooLong);
        }
        self.clocks.event.tick();
        self.on_user_event(event);
        Ok(())
    }

    fn me(&self) -> &Peer {
        self.peers.get(&self.name).expect("a node always knows itself: reap and forget skip it")
    }

    fn me_mut(&mut self) -> &mut Peer {
        self.changed = true;
        self.peers.get_mut(&self.name).expect("a node always knows itself: reap and forget skip it")
    }

    fn emit(&mut self, event: PoolEvent) {
        self.changed = true;
        self.out.push(Output::Event(event));
    }

    fn arm(&mut self, after: std::time::Duration, timer: Timer) {
        self.timers.insert((self.now + after, timer));
    }

    fn next_sequence(&mut self) -> u32 {
        self.sequence = self.sequence.wrapping_add(1);
        self.sequence
    }
}

fn checked_tags(tags: &BTreeMap<String, String>) -> Result<Tags, CommandError> {
    let tags = Tags::from(tags);
    let len = tags.as_bytes().len();
    if len > META_BYTES_MAX { Err(CommandError::TagsTooLong { len }) } else { Ok(tags) }
}
