//! The configuration of Envoy proxies (xDS). Pure: no sockets, no clock.
//!
//! `inputs` are what a proxy's configuration depends on, and `dependencies` selects them.
//! `document` has their values. `construction` reads them into a `snapshot`, `output` computes the resources from it, and
//! `session` decides what is sent to the proxy. `encode` turns the JSON of resources into protobuf.
//! `bootstrap` is the configuration that Envoy starts with. `meter` limits the memory for all of this.
//!
//! `clusters`, `listeners`, `route_tables` and `secrets` each collect one kind of resource. They
//! use the modules for the roles of a proxy, such as `mesh_gateway`, which use the common parts in
//! `envoy`, `filters`, `routes` and `targets`.

#[macro_use]
mod meter;

mod access_log;
mod api_gateway;
mod authorization;
mod authorizers;
pub mod bootstrap;
mod callers;
mod cluster_names;
mod clusters;
mod construction;
mod dependencies;
pub mod discovery;
mod document;
mod edge;
mod encode;
mod envoy;
mod extensions;
mod filters;
mod gateway;
mod ingress_gateway;
mod inputs;
mod intentions;
mod jwt;
mod knowledge;
pub mod limits;
mod listeners;
mod mesh_gateway;
mod nested_routes;
mod output;
mod overrides;
mod paths;
mod peers;
mod protections;
mod rate_limits;
mod report;
mod resource;
mod route_tables;
mod routes;
mod secrets;
mod session;
mod settings;
mod snapshot;
mod targets;
mod terminating_gateway;
#[cfg(test)]
mod tests;
mod transparent;

pub use dependencies::{Wanted, affected, leads_to_others, required_inputs};
pub use document::Document;
pub use encode::EncodeError;
pub use inputs::{ChainKey, InputKey, Inputs, Value};
pub use meter::{Limit, TooLarge};
pub use resource::{Kind, OnRejection, Resource, Version};
pub use session::{Rejection, Session, SessionError};
pub use settings::{proxy_keys, upstream_keys};
pub use snapshot::{Proxy, Snapshot};
pub use transparent::{OUTBOUND_PORT, outbound_port};
