//! Hollow agent: the parts of a client agent that send requests to servers, assembled as in
//! `agent/src/start.rs`. It has no listeners, no data directory and no member list.

use std::sync::Arc;

use anyhow::Result;
use backend::Backend;
use backend::tokens::Tokens;
use config::Config;
use gossip::{Coordinate, Member, PoolEvent, Status, Tags, UserEvent, Versions};
use local::{Author, LocalAgent, LocalSettings, ServerCall};
use model::{Node, NodeName, SERF_CHECK_ID, Session, TextMap, Token};
use rpc::directory::{Directory, KnownServer};
use rpc::pool::{ConnectionPool, Origin};
use rpc::router::Router;
use rpc::tls::{AgentTls, Role};
use rpc::views::Views;
use serde_json::Value;
use serf::{coordinates, member_tags, user_event};
use server::operation::{self, Instances, Operation, TypedQuery};
use server::request::{Consistency, KvChange, KvVerb, Query, ReadOptions, Write};
use tokio::sync::broadcast;
use tokio::time::Instant;
use uuid::Uuid;

use super::interface::{Agent, Reply, SESSION_TTL, Watch, lock_key};
use crate::control::ServerMember;
use crate::layout::{DATACENTER, Layout, SERVERS, Service, WATCHED_KEY, node_id, node_name};

/// Starts the hollow agents of a worker, and passes the results of gossip to them.
pub struct HollowAgents {
    layout: Layout,
    config: Arc<Config>,
    servers: Vec<KnownServer>,
    directories: Vec<Directory>,
    events: broadcast::Sender<PoolEvent>,
}

impl HollowAgents {
    /// Creates an empty set.
    pub fn new(layout: &Layout) -> Result<Self> {
        Ok(Self {
            layout: layout.clone(),
            config: Arc::new(layout.agent_config()?),
            servers: Vec::new(),
            directories: Vec::new(),
            events: broadcast::Sender::new(4),
        })
    }

    /// Starts an agent with its anti-entropy and coordinate updates.
    pub async fn start(&mut self, number: usize) -> Result<HollowAgent> {
        let backend = self.backend(number)?;
        let mut tokens = self.config.acl.tokens.clone();
        tokens.default = Token::new(self.layout.token(number));
        let tokens = Arc::new(Tokens::open(tokens, None)?);
        let settings =
            LocalSettings { node: self.node(number), tokens: tokens.clone(), ..Default::default() };
        let sender = backend.clone();
        let call: ServerCall = Arc::new(move |request| {
            let backend = sender.clone();
            Box::pin(async move { backend.call(request).await })
        });
        let local = LocalAgent::open(settings, None, &[], &[], Some(call.clone())).await?;
        let members = self.layout.agents + SERVERS;
        let size = move || members;
        let events = self.events.subscribe();
        tokio::spawn(local::sync::follow_restores(local.clone(), events, Box::new(size)));
        tokio::spawn(local::sync::run(local.clone(), call, Box::new(size), backend.outage()));
        let name = local.node().node.clone();
        let coordinate = || {
            let height = rand::random_range(0.0001..0.001);
            coordinates::to_model(&Coordinate { height, ..Coordinate::default() })
        };
        tokio::spawn(coordinates::send_updates(backend.clone(), name, tokens, size, coordinate));
        Ok(HollowAgent { config: self.config.clone(), backend, local })
    }

    fn backend(&mut self, number: usize) -> Result<Backend> {
        let config = &self.config;
        let role = Role {
            is_server: false,
            datacenter: config.datacenter.clone(),
            domain: config.domain.clone(),
            accepts_no_client_cert: false,
        };
        let origin = Origin { address: Some(self.layout.agent_ip(number)), is_server: false };
        let pool = ConnectionPool::new(
            AgentTls::load(role, &config.tls)?,
            budget::AdmissionController::for_tests(),
        )
        .with_origin(origin);
        let directory = Directory::new(pool.clone(), None);
        directory.update_from_gossip(self.servers.clone());
        self.directories.push(directory.clone());
        let router =
            Router::new(DATACENTER, pool, directory).with_hold(config.performance.rpc_hold_timeout);
        Ok(Backend::new(Arc::new(Views::new(router, Some((&config.acl).into())))))
    }

    fn node(&self, number: usize) -> Node {
        let address = self.layout.agent_ip(number).to_string();
        let tags = ["lan", "lan_ipv4", "wan", "wan_ipv4"];
        let version = model::version::CONSUL_API_VERSION;
        let meta = [(Node::AGENT_META_KEY, ""), ("consul-version", version)];
        Node {
            id: node_id(number),
            node: NodeName::new(node_name(number)),
            datacenter: DATACENTER.to_owned(),
            tagged_addresses: Some(tags.map(|tag| (tag.to_owned(), address.clone())).into()),
            meta: Some(meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            address,
            ..Node::default()
        }
    }

    /// Updates the server directories of all agents.
    pub fn update_servers(&mut self, servers: &[ServerMember]) -> Result<()> {
        let member = |server: &ServerMember| {
            Ok(Arc::new(Member {
                name: server.name.as_str().into(),
                addr: server.address,
                tags: Tags::read(&server.tags)?,
                status: if server.is_alive { Status::Alive } else { Status::Failed },
                versions: Versions::OURS,
                incarnation: 0,
            }))
        };
        let members: Vec<_> = servers.iter().map(member).collect::<Result<_>>()?;
        self.servers =
            member_tags::known_servers(&members, DATACENTER, &self.servers, Instant::now());
        self.directories.iter().for_each(|it| it.update_from_gossip(self.servers.clone()));
        Ok(())
    }

    /// Delivers the announcement of a restore to all agents.
    pub fn announce_restore(&self) {
        let name = user_event::RESTORED.to_owned();
        let event = UserEvent { ltime: 0, name, payload: Vec::new(), coalesce: false };
        // Sending only fails without agents.
        let _ = self.events.send(PoolEvent::UserEvent(event));
    }
}

/// A running hollow agent. Its requests equal the requests of the HTTP API and the DNS server.
pub struct HollowAgent {
    config: Arc<Config>,
    backend: Backend,
    local: Arc<LocalAgent>,
}

impl HollowAgent {
    async fn send<T>(&self, operation: Operation<T>) -> Result<T> {
        Ok(self.backend.send("", self.local.default_token(), operation).await?)
    }
}

fn health_query(service: Service, passing: bool) -> TypedQuery<Instances> {
    operation::service_health(
        service.name().into(),
        Vec::new(),
        passing,
        NodeName::default(),
        TextMap::new(),
    )
}

impl Agent for HollowAgent {
    fn register(&self, registration: Value) -> Reply<'_, ()> {
        Box::pin(async move {
            let spec = serde_json::from_value(registration)?;
            Ok(self.local.register_service(&spec, &Author::local(), false).await?)
        })
    }

    fn resolve(&self, service: Service, tag: Option<&'static str>) -> Reply<'_, bool> {
        Box::pin(async move {
            let options = ReadOptions {
                consistency: Consistency::Stale,
                max_stale_ms: Some(self.config.dns.max_stale.as_millis() as u64),
                survives_outage: true,
                ..ReadOptions::default()
            };
            let (_, rows) = self.send(health_query(service, false).with(options)).await?;
            let mut checks = rows.iter().flat_map(|row| row.checks.iter());
            let has_tag =
                |tag: &str| rows.iter().all(|row| row.service.tags.iter().any(|it| it == tag));
            Ok(rows.len() == service.size
                && tag.is_none_or(has_tag)
                && checks.all(|it| it.status == model::Status::Passing))
        })
    }

    fn watch(&self, watch: Watch, index: u64) -> Reply<'_, (u64, Vec<u8>)> {
        Box::pin(async move {
            let (consistency, query) = match watch {
                Watch::Health(service) => {
                    (Consistency::Stale, health_query(service, true).into_query())
                }
                Watch::Lock(agent) => (
                    Consistency::Consistent,
                    Query::KvGet { key: lock_key(agent).as_str().into(), times: false },
                ),
                Watch::Key => {
                    (Consistency::Default, Query::KvGet { key: WATCHED_KEY.into(), times: false })
                }
            };
            let options = ReadOptions {
                consistency,
                min_index: index,
                wait_ms: self.config.default_query_time.as_millis() as u64,
                survives_outage: true,
                ..ReadOptions::default()
            };
            let (meta, body) = self.send(operation::json(query).with(options)).await?;
            Ok((meta.index, body.json.into()))
        })
    }

    fn create_session(&self) -> Reply<'_, String> {
        Box::pin(async move {
            let id = Uuid::new_v4().to_string();
            let session = Session {
                id: id.as_str().into(),
                node: self.local.node().node.clone(),
                ttl: format!("{SESSION_TTL}s"),
                node_checks: Some(vec![SERF_CHECK_ID.into()]),
                ..Session::default()
            };
            self.send(operation::write(Write::SessionCreate(session))).await?;
            Ok(id)
        })
    }

    fn acquire<'a>(&'a self, key: &'a str, session: &'a str) -> Reply<'a, bool> {
        Box::pin(async move {
            let change = KvChange {
                verb: KvVerb::Lock,
                key: key.into(),
                session: session.into(),
                ..KvChange::default()
            };
            Ok(self.send(operation::change_key(change)).await?.is_done)
        })
    }

    fn renew<'a>(&'a self, session: &'a str) -> Reply<'a, bool> {
        Box::pin(
            async move { Ok(self.send(operation::renew_session(session.into())).await?.is_some()) },
        )
    }
}
