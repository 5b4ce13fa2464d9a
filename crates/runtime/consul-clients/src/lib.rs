//! Serves the unchanged client agents of Consul on the server port (`consul_clients.enabled`).
//!
//! This crate only translates. Each call becomes a request for the [`Backend`] with the token of its
//! caller, so the servers authorize and validate it like any other. Start reading at [`methods`].
//!
//! # Design: the RPC of Consul
//!
//! - The first byte of a connection selects its protocol. The crate `rpc` reads it, applies the TLS
//!   rules and the limits for connections, and passes the connection to [`serve`].
//! - Most calls use streams of yamux, one call at a time in each. A call and its response are two
//!   MessagePack values each: a header and a body.
//! - Bodies are maps with the field names of the HTTP API. An agent ignores unknown fields, so one
//!   response fits all its versions, but a known field of another type fails the call.
//! - A server ignores unknown fields too, but reports those that are set (`unknown`).
//! - Agents decide on parts of error texts (`errors`), and authorize their own endpoints with the
//!   policies that they get from here (`resolution`).
//! - Blocking and cached health queries use a gRPC stream instead of calls (`health_stream`).

// The futures of calls contain the server, whose type is nested deeply.
#![recursion_limit = "256"]

mod args;
mod bootstrap;
mod call;
mod connection;
mod errors;
mod health_stream;
mod keyring;
mod limits;
pub mod methods;
mod reply;
mod resolution;
mod snapshot;
mod unknown;
pub mod wire;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use backend::acl_resolver::AclResolver;
use budget::{Account, Source};
use config::Config;
use model::Token;
use rpc::consul::{ConsulConnection, ConsulProtocol};
use rpc::tls::AgentTls;
use server_runtime::server::Server;
use telemetry::audit::Audit;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Settings of the server that apply to calls.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Datacenter of the server.
    pub datacenter: String,
    /// Node name of the server.
    pub node: String,
    /// `limits.kv_max_value_size`, in bytes.
    pub value_bytes_max: usize,
    /// `limits.txn_max_ops`.
    pub operations_max: usize,
    /// `default_query_time`.
    pub wait_default: Duration,
    /// `max_query_time`.
    pub wait_max: Duration,
    /// `acl.enable_key_list_policy`.
    pub has_key_list_policy: bool,
    /// `verify_server_hostname`.
    pub verifies_server_names: bool,
}

impl Settings {
    /// Returns the settings of a configuration.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self {
            datacenter: config.datacenter.clone(),
            node: config.node_name.clone(),
            value_bytes_max: config.limits.kv_max_value_size,
            operations_max: config.limits.txn_max_ops,
            wait_default: config.default_query_time,
            wait_max: config.max_query_time,
            has_key_list_policy: config.acl.key_list_policy,
            verifies_server_names: config.tls.verify_server_hostname,
        }
    }
}

/// Parts of the server that all connections use.
pub struct Context {
    /// Access to the state.
    pub backend: Backend,
    /// The server, for requests without a token and for its reports.
    pub server: Arc<Server>,
    /// Resolver of tokens.
    pub acl_resolver: AclResolver,
    /// Audit log, if it is enabled.
    pub audit: Option<Arc<Audit>>,
    /// Certificates of the server.
    pub tls: Arc<AgentTls>,
    /// Settings of the server.
    pub settings: Settings,
}

/// Client agent at the other end of a connection.
struct Agent {
    context: Arc<Context>,
    address: IpAddr,
    /// See [`ConsulConnection::draining`].
    draining: CancellationToken,
    /// See [`ConsulConnection::calls`].
    calls: TaskTracker,
}

impl Agent {
    fn source(&self) -> Source {
        Source { agent: Some(self.address), address: None }
    }

    /// Returns the account of a token. Data whose token is not known yet uses the empty one.
    fn account(&self, token: &Token) -> Account {
        self.context.acl_resolver.account(token, self.source())
    }
}

/// Serves the connections that the listener passes on, until the listener ends.
pub async fn serve(context: Context, mut connections: mpsc::UnboundedReceiver<ConsulConnection>) {
    let context = Arc::new(context);
    while let Some(connection) = connections.recv().await {
        let ConsulConnection { wire, protocol, peer, draining, calls, closed, permit } = connection;
        let agent = Agent { context: Arc::clone(&context), address: peer.ip(), draining, calls };
        let agent = Arc::new(agent);
        tokio::spawn(closed.run_until_cancelled_owned(async move {
            let _permit = permit;
            let ended = match protocol {
                ConsulProtocol::Calls => Box::pin(connection::serve(&agent, wire)).await,
                ConsulProtocol::Snapshot => Box::pin(snapshot::serve(&agent, wire)).await,
                ConsulProtocol::Grpc => Box::pin(health_stream::serve(&agent, wire)).await,
                ConsulProtocol::Bootstrap => Box::pin(bootstrap::serve(&agent, wire)).await,
            };
            if let Err(error) = ended {
                tracing::debug!(target: "agent::server::rpc", %peer, ?protocol, %error, "the connection of an agent of Consul ended");
            }
        }));
    }
}
