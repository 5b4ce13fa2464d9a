//! Limits for the connections of Consul's client agents. `rpc::limits` has those that all agents
//! share.

use std::time::Duration;

/// Size of the header of a call, in bytes. It only has the method and a number.
pub const HEADER_BYTES_MAX: usize = 256;

/// Bytes that each side can send on a new stream. The protocol fixes this number.
pub const WINDOW_BYTES: u32 = 256 << 10;

/// Size of the data in one frame, in bytes. Small responses overtake a large one after each frame.
pub const FRAME_BYTES_MAX: usize = 32 << 10;

/// Unsent bytes of a connection from which no further data frame is prepared.
pub const OUTPUT_BYTES: usize = 32 << 10;

/// Unsent bytes from which nothing is read. Pings and new streams each add a frame.
pub const OUTPUT_BYTES_MAX: usize = 128 << 10;

/// Size of the read buffer of a connection, in bytes.
pub const INPUT_BYTES: usize = 8 << 10;

/// Memory of an open stream without a call, in bytes.
pub const STREAM_BYTES: usize = 192;

/// Time without any data after which a connection is closed. Agents send a ping every 30 seconds.
pub const SILENCE_MAX: Duration = Duration::from_secs(90);

/// Memory of a health stream without its instances, in bytes.
pub const SUBSCRIPTION_BYTES: usize = 8 << 10;

/// Memory with which a health stream remembers an instance, in bytes.
pub const KNOWN_ROW_BYTES: usize = 320;

/// Number of health streams on one connection. An agent has one for each service and token.
pub const SUBSCRIPTIONS_MAX: u32 = 65_536;

/// Size from which the events of a health stream are split, in bytes. Agents accept 8 MiB.
pub const BATCH_BYTES: usize = 1 << 20;

/// Number of spellings of a name that are denied one by one. See `resolution::spellings`.
pub const SPELLINGS_MAX: usize = 16;

/// Size of the names in all those denials for one token, in bytes.
pub const DENIALS_BYTES_MAX: usize = 1 << 20;

/// Number of unknown fields that are reported for one request.
pub const UNKNOWN_FIELDS_MAX: usize = 8;
/// Longest name of an unknown field that is reported, in bytes.
pub const FIELD_NAME_BYTES_MAX: usize = 64;
/// Number of unknown fields that the log names until the server restarts.
pub const LOGGED_FIELDS_MAX: usize = 256;
