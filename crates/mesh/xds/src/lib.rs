//! The configuration of Envoy proxies (xDS). Pure: no sockets, no clock.
//!
//! `inputs` are what a proxy's configuration depends on, `snapshot` computes the resources from
//! them, `session` decides what is sent to the proxy. `encode` turns the JSON of resources into
//! protobuf. `bootstrap` is the configuration that Envoy starts with.

mod access_log;
mod api_gateway;
mod authorization;
pub mod bootstrap;
mod clusters;
pub mod discovery;
mod encode;
mod envoy;
mod extensions;
mod filters;
mod gateway;
mod ingress_gateway;
mod inputs;
mod intentions;
mod jwt;
pub mod limits;
mod listeners;
mod mesh_gateway;
mod overrides;
mod paths;
mod peers;
mod protections;
mod rate_limits;
mod resource;
mod routes;
mod secrets;
mod session;
mod settings;
mod snapshot;
mod terminating_gateway;
mod transparent;

pub use encode::EncodeError;
pub use inputs::{ChainKey, InputKey, Inputs};
pub use resource::{Kind, OnRejection, Resource, Version};
pub use session::{Rejection, Session, SessionError};
pub use settings::{proxy_keys, upstream_keys};
pub use snapshot::{Proxy, Snapshot, affected, leads_to_others, required_inputs};
pub use transparent::{OUTBOUND_PORT, outbound_port};
