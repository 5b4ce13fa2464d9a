//! HTTP client for Concord's API, used by the command line, the operator and the tests. It is
//! compatible with Consul, and refuses to send it the [`additions`] of Concord.
//!
//! Start reading at [`Client`]. The crate is intentionally small: HTTP/1.1 over TCP with persistent
//! connections, typed methods for the requests these users need, and the error messages of Consul's
//! own client.

mod acl;
pub mod additions;
mod agent;
pub mod aws_endpoint;
pub mod aws_role;
mod catalog;
mod coordinate;
pub mod dial;
mod document;
mod error;
mod fence;
pub mod fetch;
mod health;
mod history;
pub mod http1;
mod keyring;
mod kv;
mod lock;
pub mod lookup;
mod monitor;
mod operator;
mod pages;
pub mod progress;
pub mod proxy;
mod query;
mod read;
mod session;
mod shared_token;
mod snapshot;
mod stream;
pub mod tls;
mod transport;

pub use agent::{AgentConfig, AgentInfo, EventToFire, TtlVerb};
pub use catalog::CatalogInstance;
pub use document::Document;
pub use error::{AddressError, Error, os_error_text};
pub use fence::Fence;
pub use keyring::{KeyChange, KeyringPool};
pub use kv::{Condition, KvAction, KvPast, KvScan, KvWrite, PutOptions};
pub use lock::{Contender, LOCK_STOP_TIME, LockError, LockOptions, SEMAPHORE_FLAGS};
pub use operator::{MigrationAction, PeerToRemove};
pub use query::{QueryOptions, QueryResponse};
pub use session::SessionRequest;
pub use shared_token::SharedToken;
pub use snapshot::SaveError;
pub use stream::{InstanceChanges, InstanceEvent, InstanceName};
pub use transport::{Client, Method, Receiving, Reply};
