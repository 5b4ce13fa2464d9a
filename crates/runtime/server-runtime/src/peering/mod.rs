//! Connections between peered clusters.
//!
//! Servers accept them on `ports.grpc_tls`, using TLS and a certificate of the Connect CA. ALPN
//! selects the protocol: Envoy proxies, which use HTTP/2, share the port. Peers use [`ALPN`]: the
//! frames of the server RPC with [`server::peering::PeerCall`] as the only method. `listener`
//! implements the server side and `dial` the client side. The leader's task is in
//! `leader/peering.rs`, and the leader's responses are in `peering_requests.rs`.

mod certificate;
pub mod contacts;
pub mod deferred;
pub mod dial;
pub mod limits;
pub mod listener;

/// Name and version of the protocol between clusters.
pub const ALPN: &[u8] = b"concord-peering/1";

/// Protocol of Envoy proxies, whose connections are passed on.
pub const HTTP2: &[u8] = b"h2";

/// Number of the only method.
const CALL: u8 = 1;
