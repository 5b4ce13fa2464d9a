//! Requests that applications send to their agent.

use anyhow::Result;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::layout::Service;

/// TTL of sessions in seconds, as with `consul lock`.
pub const SESSION_TTL: u64 = 15;

/// Future response of an agent.
pub type Reply<'a, T> = BoxFuture<'a, Result<T>>;

/// Subject of a blocking query.
#[derive(Clone, Copy)]
pub enum Watch {
    /// The passing instances of a service, from any server.
    Health(Service),
    /// The watched key, from the leader.
    Key,
    /// The lock of the agent with this number, with consistent reads.
    Lock(usize),
}

/// Returns the key of the lock of an agent.
pub fn lock_key(agent: usize) -> String {
    format!("locks/{agent}")
}

/// A hollow or real client agent.
pub trait Agent: Send + Sync {
    /// Registers an instance.
    fn register(&self, registration: Value) -> Reply<'_, ()>;

    /// Looks up a service as DNS does. Returns false if instances are missing, or lack the tag.
    /// Real agents do not show the tags.
    fn resolve(&self, service: Service, tag: Option<&'static str>) -> Reply<'_, bool>;

    /// Sends a blocking query. Returns the new index and the JSON body.
    fn watch(&self, watch: Watch, index: u64) -> Reply<'_, (u64, Vec<u8>)>;

    /// Creates a session that depends on its TTL and the health of the node. Returns its ID.
    fn create_session(&self) -> Reply<'_, String>;

    /// Acquires a lock. Returns false if it is not available.
    fn acquire<'a>(&'a self, key: &'a str, session: &'a str) -> Reply<'a, bool>;

    /// Renews a session. Returns false if it has ended.
    fn renew<'a>(&'a self, session: &'a str) -> Reply<'a, bool>;
}
