//! RPC between agents and servers, and between servers, on port 8300.
//!
//! The first byte of a connection selects the protocol. [`frame::PROTOCOL_BYTE`] is not used by
//! Consul's RPC, whose connections [`consul`] passes on. A connection carries length-prefixed frames with call IDs, so thousands of
//! blocking queries can share one socket. Raft entries, heartbeats with votes, and snapshots use
//! separate connections ([`frame::ConnectionKind`]), so they do not delay each other. This crate
//! does not interpret the calls: `server-runtime` handles them on servers, and `router` sends the
//! calls of clients. `mux` describes how a connection copes with slow and stuck links.

pub mod auto_config;
pub mod calls;
pub mod connection;
pub mod consul;
mod decoded_size;
pub mod directory;
mod drain;
pub mod frame;
mod handshake_queue;
pub mod hold;
pub mod limits;
pub mod listener;
pub mod message;
mod mux;
pub mod pool;
pub mod router;
mod selection;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod transfer;
pub mod views;
pub mod wire;
