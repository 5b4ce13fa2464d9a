//! The gossip protocols SWIM, Lifeguard and Serf, in HashiCorp's wire format. This crate uses no
//! sockets or clocks.
//!
//! [`GossipCore`] is the state machine of one node in one pool. Its inputs are datagrams, stream
//! frames, commands and the time; its outputs are [`Output`]s. The same inputs and seed produce the
//! same outputs, so that a whole cluster can be simulated in virtual time in one thread. The `serf`
//! crate adds the sockets.

mod awareness;
mod broadcast;
mod coordinate;
mod core;
mod event_buffer;
mod intents;
mod keyring;
mod lag;
mod lamport;
pub mod limits;
mod member;
mod statistics;
mod suspicion;
mod time;
mod timing;
pub mod wire;

pub use crate::coordinate::Coordinate;
pub use crate::core::{
    Admission, CommandError, CoreConfig, Encryption, FrameCipher, GossipCore, JoinCondition,
    KeyChange, LazyFrame, OpenedFrame, Output, Problem, ProblemKind, QueryId, QueryRequest,
    QueryResponses, StateSnapshot, StreamId, is_concord,
};
pub use keyring::{KeyError, Keyring};
pub use member::{Member, PoolEvent, Status};
pub use statistics::Statistics;
pub use time::Time;
pub use timing::Timing;
pub use wire::WireError;
pub use wire::serf::UserEvent;
pub use wire::swim::Versions;
pub use wire::tags::Tags;

/// Tag with which a member replaces the `reconnect_timeout` that others apply to it, as in Consul
/// since 1.9. Its value is a duration such as `15m0s`.
pub const RECONNECT_TIMEOUT_TAG: &str = "rc_tm";
