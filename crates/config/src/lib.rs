//! The configuration: schema, parse, merge, validate, render. Pure: text and facts about the host go in, a checked
//! [`Config`] or a list of all problems comes out. Reading files and asking the host for its name and addresses is the
//! caller's.

mod audit;
mod auto_config;
mod config;
mod connect;
mod debug_config;
mod definition;
mod entry;
mod host;
mod layer;
mod listen;
mod load;
mod network;
mod peering;
mod problem;
mod provider;
mod read;
mod render;
mod rfc;
pub mod schema;
mod suggest;
mod template;
mod tls;
mod validate;
mod xds;

pub use audit::AuditSink;
pub use auto_config::{Authorizer, AutoConfigMethod, AutoConfigSettings};
pub use config::{
    Acl, AclTokens, Addresses, Config, Connect, Dns, DownPolicy, GossipTiming, Http, KvReplication, Limits, LogLevel,
    Performance, Ports, RaftRecovery, RequestLimits, Soa, Ui, UiMetrics, UnixSockets,
};
pub use entry::{EntryError, ParsedEntry, parse_document, parse_entry, read_entry};
pub use host::{Host, Interface};
pub use layer::{Format, Source, parse_bool};
pub use load::{Inputs, Loaded, MergedValues, load, services};
pub use network::Network;
pub use peering::Peering;
pub use problem::{Origin, Problem, Problems};
pub use provider::{PROVIDERS, Provider};
pub use render::Draft;
pub use suggest::closest;
pub use template::TemplateError;
pub use tls::{Tls, TlsProtocol};
