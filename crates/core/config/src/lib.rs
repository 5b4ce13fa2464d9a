//! Agent configuration: schema, parser, merge, validation and output. The crate is pure: [`load()`]
//! takes the configuration text and facts about the [`Host`], and returns a validated [`Config`] or
//! a list of all problems. The caller reads the files and inspects the host.

mod agentless;
mod audit;
mod auto_config;
mod config;
mod connect;
mod debug_config;
mod decode;
mod entry;
mod host;
mod layer;
mod listen;
mod load;
mod migration;
mod network;
mod peering;
mod problem;
mod provider;
mod read;
mod render;
mod rfc;
pub mod schema;
mod template;
mod tls;
mod validate;
mod xds;

pub use agentless::Agentless;
pub use audit::AuditSink;
pub use auto_config::{Authorizer, AutoConfigMethod, AutoConfigSettings};
pub use config::{
    Acl, AclTokens, Addresses, Config, Connect, Dns, DownPolicy, GossipTiming, History, Http,
    HttpLimits, KvReplication, Limits, LogLevel, MEMORY_PER_STATE_BYTE, Performance, Ports,
    RaftRecovery, RequestLimits, Soa, Ui, UiMetrics, UnixSockets,
};
pub use entry::{
    EntryError, ParsedEntry, parse_document, parse_entry, read_entry, read_entry_text,
};
pub use host::{Host, Interface};
pub use layer::{Format, Source};
pub use lenient::closest;
pub use lenient::parse_bool;
pub use load::{Definitions, Inputs, Loaded, MergedValues, definitions, load};
pub use migration::MigrationSource;
pub use network::{InvalidNetwork, Network};
pub use peering::Peering;
pub use problem::{Origin, Problem, Problems};
pub use provider::{PROVIDERS, Provider};
pub use render::Draft;
pub use template::TemplateError;
pub use tls::{Tls, TlsProtocol};
