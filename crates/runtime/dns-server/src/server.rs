//! Processing of a DNS request.

use std::net::IpAddr;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use backend::Backend;
use backend::cache::{Key, ResponseCache};
use backend::query_cache::{Execution, QueryCache};
use backend::retry::is_refusal;
use backend::tokens::Tokens;
use budget::Flow;
use budget::meter::Endpoint;
use dns::{
    Context, DnsSettings, Draft, Lookup, Plan, Question, RecordType, Rejected, Target, Transport,
    answer,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::reserved::SERVERS;
use model::{
    CheckServiceNode, EntryKind, LocalityPolicy, Node, NodeName, NodeService, QueryExecution,
    Token, VIRTUAL_ADDRESS_TAG,
};
use server::operation::{self, TypedQuery};
use server::request::{
    Consistency, ErrorKind, ExecuteQuery, QuerySource, ReadMeta, ReadOptions, RequestError,
};
use telemetry::Timer;
use tracing::{debug, error, warn};

use super::Recursors;
use super::limits::LOOKUP_WAIT;
use super::nearby::{self, Nearby};
use super::shuffle_cache::ShuffleCache;
use super::system_resolver::SystemResolver;

/// Required freshness of the data in responses.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    /// Allow any server to answer, not only the leader.
    pub allows_stale: bool,
    /// Maximum staleness of a server's response in milliseconds.
    pub stale_ms_max: u64,
    /// Allow cached results.
    pub uses_cache: bool,
    /// Maximum age of cached results that could not be refreshed; unlimited if not set.
    pub cache_age_max: Option<Duration>,
    /// Time after which a cached prepared query is executed again to check its token; `None`
    /// without ACLs.
    pub token_ttl: Option<Duration>,
}

/// Caches that do not depend on settings, and are kept when the configuration is reloaded.
#[derive(Default)]
pub(super) struct Caches {
    answers: ResponseCache,
    query_cache: QueryCache,
}

/// Handler of DNS requests.
pub struct DnsServer {
    pub(super) backend: Backend,
    pub(super) settings: DnsSettings,
    freshness: Freshness,
    pub(super) recursors: Recursors,
    /// Resolver for the host names in the catalog, if there are no recursors.
    pub(super) system_resolver: Option<SystemResolver>,
    pub(super) tokens: Arc<Tokens>,
    /// Node name of this agent.
    pub(super) node: NodeName,
    /// Addresses on which this agent answers.
    pub(super) addresses: Vec<std::net::SocketAddr>,
    /// Region and zone of this agent.
    pub(super) locality: Option<model::Locality>,
    /// Number of healthy instances from which its zone or region is enough; 0 if only config
    /// entries ask for nearby instances.
    pub(super) zone_instances_min: usize,
    pub(super) memory: Arc<Caches>,
    /// Records, which depend on the settings.
    choices: ShuffleCache,
}

/// Caller whose requests use its own token instead of the agent's.
#[derive(Clone, Copy)]
pub struct DnsCaller<'a> {
    /// Token of all lookups.
    pub token: &'a Token,
    /// Send other names to the recursors.
    pub may_recurse: bool,
}

/// A [`DnsServer`] with the caller of a request.
pub(super) struct Resolver<'a> {
    server: &'a DnsServer,
    /// `None` for the clients of the DNS port.
    caller: Option<DnsCaller<'a>>,
}

impl Deref for Resolver<'_> {
    type Target = DnsServer;

    fn deref(&self) -> &DnsServer {
        self.server
    }
}

static DOMAIN: Timer = Timer::new("dns.domain_query");
static REVERSE: Timer = Timer::new("dns.ptr_query");

/// Reason for a failed lookup.
pub(super) enum Failure {
    NoSuchName,
    Request(RequestError),
    Other,
}

impl DnsServer {
    /// Creates a DNS server that uses `backend` for lookups, with the DNS token of `tokens`.
    #[must_use]
    pub fn new(
        backend: Backend,
        settings: DnsSettings,
        freshness: Freshness,
        recursors: Recursors,
        tokens: Arc<Tokens>,
    ) -> Self {
        Self {
            backend,
            settings,
            freshness,
            recursors,
            system_resolver: None,
            tokens,
            node: NodeName::default(),
            addresses: Vec::new(),
            locality: None,
            zone_instances_min: 0,
            memory: Arc::default(),
            choices: ShuffleCache::default(),
        }
    }

    /// Sets the node name, which prepared queries use to sort by distance.
    #[must_use]
    pub fn on_node(self, node: NodeName) -> Self {
        Self { node, ..self }
    }

    /// Returns the response to a request, or `None` if the request must be ignored.
    pub async fn handle(
        &self,
        packet: &[u8],
        client: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        self.as_agent().respond(packet, client, transport).await
    }

    /// Like [`Self::handle`], for a caller with its own token.
    pub fn handle_for<'a>(
        &'a self,
        caller: DnsCaller<'a>,
        packet: &'a [u8],
        client: IpAddr,
        transport: Transport,
    ) -> BoxFuture<'a, Option<Vec<u8>>> {
        let resolver = Resolver { server: self, caller: Some(caller) };
        Box::pin(async move { resolver.respond(packet, client, transport).await })
    }

    /// Returns the resolver with the agent's DNS token.
    pub(super) fn as_agent(&self) -> Resolver<'_> {
        Resolver { server: self, caller: None }
    }
}

impl Resolver<'_> {
    fn token(&self) -> Token {
        self.caller.map_or_else(|| self.tokens.dns(), |caller| caller.token.clone())
    }

    /// Returns whether results may be cached. Each entry has a query in the background, so those
    /// of thousands of tokens would cost more than they save.
    fn may_cache(&self) -> bool {
        self.caller.is_none()
    }

    async fn respond(
        &self,
        packet: &[u8],
        client: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let started = Instant::now();
        let question = match Question::read(packet) {
            Ok(question) => question,
            Err(Rejected::Silence) => return None,
            Err(Rejected::Reply(response)) => return Some(response),
        };
        let context = Context {
            question: &question,
            settings: &self.settings,
            client: Some(client),
            transport,
            unix_seconds: unix_seconds(),
        };
        // Other callers are counted where their token is checked.
        if self.caller.is_none() {
            let flow = Flow::unverified(Some(client));
            self.backend.admission().meter().count(&flow, Endpoint("DNS", "query"), false);
        }
        let draft = match dns::plan(context) {
            Plan::Reply(draft) => {
                if draft.rcode == dns::Rcode::NameError {
                    warn!(target: "agent::dns", name = logged_name(context), from = %client, "invalid name in a query");
                }
                Some(draft)
            }
            Plan::Lookup(lookup) => match self.look_up(context, &lookup).await {
                Some(draft) => Some(self.follow_aliases(context, draft).await),
                None => None,
            },
            Plan::Recurse => None,
        };
        let response = match &draft {
            Some(draft) => {
                let timer: &Timer =
                    if question.record_type == RecordType::Ptr { &REVERSE } else { &DOMAIN };
                timer.since(started);
                dns::pack(context, draft)
            }
            None => self.recurse(context, packet).await,
        };
        debug!(
            target: "agent::dns", name = logged_name(context), record_type = ?question.record_type,
            from = %client, ?transport, latency = ?started.elapsed(),
            result = draft.as_ref().map(|it| tracing::field::debug(it.rcode)), "request served from client"
        );
        Some(response)
    }

    /// Returns the response from the catalog, or `None` if the recursors should handle the request.
    pub(super) async fn look_up(&self, context: Context<'_>, lookup: &Lookup) -> Option<Draft> {
        let datacenter = &lookup.datacenter;
        let draft = match &lookup.target {
            Target::Service { service, tag, port } => {
                self.service(context, datacenter, service, tag.as_deref(), port.as_deref()).await
            }
            Target::Imported { peer, service, tag, port } => {
                let rows =
                    self.imported(datacenter, peer, service, tag.iter().cloned().collect()).await;
                rows.map(|rows| match port {
                    Some(port) => {
                        at_port(context, datacenter, &answer::with_port(&rows, port), port, None)
                    }
                    None => self.choose(context, datacenter, &rows, None),
                })
            }
            Target::Mesh { service } => {
                match self.mesh(datacenter, service, self.settings.only_passing).await {
                    Ok(rows) => {
                        let draft =
                            |rows: &_, nearby| self.choose(context, datacenter, rows, nearby);
                        Ok(self.of_nearest(datacenter, service, rows, draft).await)
                    }
                    Err(failure) => Err(failure),
                }
            }
            Target::Virtual { service } => {
                let address = self.virtual_address(datacenter, service).await;
                address.map(|address| answer::virtual_address(context, address))
            }
            Target::Ingress { service } => {
                let query =
                    operation::ingress_health(service.as_str().into(), self.settings.only_passing);
                let rows = self.fetch(datacenter, query).await;
                rows.map(|rows| self.choose(context, datacenter, &rows, None))
            }
            Target::Query { name } => self.execute(context, datacenter, name).await,
            Target::Servers => {
                let rows = self.instances(datacenter, SERVERS, Vec::new()).await;
                rows.map(|rows| answer::servers(context, &rows, &mut rand::rng()))
            }
            Target::Node { node, peer } => {
                let mut query = operation::node_services(node.as_str().into());
                if let Some(peer) = peer {
                    query = query.imported(peer);
                }
                let found = self.fetch(datacenter, query).await;
                found.map(|found| {
                    let node = found.map(|found| found.node);
                    answer::node(context, datacenter, node.as_deref())
                })
            }
            Target::Datacenter { name } => self.datacenters().await.and_then(|names| {
                let is_known = names.iter().any(|known| known.eq_ignore_ascii_case(name));
                if is_known { Ok(Draft::no_data(context)) } else { Err(Failure::NoSuchName) }
            }),
            Target::Reverse { address } => match self.reverse(context, *address).await {
                Ok(found) => return found,
                Err(failure) => Err(failure),
            },
        };
        Some(draft.unwrap_or_else(|failure| match failure {
            Failure::NoSuchName => Draft::no_such_name(context),
            Failure::Request(error) => {
                let from = context.client.map(tracing::field::display);
                error!(target: "agent::dns", name = logged_name(context), from, %error, "a lookup failed");
                if error.kind == ErrorKind::NoPath {
                    Draft::no_such_name(context)
                } else {
                    Draft::failed(context)
                }
            }
            Failure::Other => Draft::failed(context),
        }))
    }

    /// Looks up a service, optionally with a tag or a named port.
    async fn service(
        &self,
        context: Context<'_>,
        datacenter: &str,
        service: &str,
        tag: Option<&str>,
        port: Option<&str>,
    ) -> Result<Draft, Failure> {
        let rows = self
            .instances(datacenter, service, tag.map(str::to_owned).into_iter().collect())
            .await?;
        // `port.web.service` is not a service, but the parent of the port names.
        if rows.is_empty() && port.is_none() && tag == Some("port") {
            let all = self.instances(datacenter, service, Vec::new()).await?;
            let has_ports = all.iter().any(|row| !row.service.ports.is_empty());
            return if has_ports { Ok(Draft::no_data(context)) } else { Err(Failure::NoSuchName) };
        }
        let Some(port) = port else {
            let draft = |rows: &_, nearby| self.choose(context, datacenter, rows, nearby);
            return Ok(self.of_nearest(datacenter, service, rows, draft).await);
        };
        let with_port = Arc::new(answer::with_port(&rows, port));
        drop(rows);
        let draft = |rows: &Arc<Vec<_>>, nearby| at_port(context, datacenter, rows, port, nearby);
        Ok(self.of_nearest(datacenter, service, with_port, draft).await)
    }

    /// Looks up the instances that provide access to a service in the mesh.
    async fn mesh(
        &self,
        datacenter: &str,
        service: &str,
        passing: bool,
    ) -> Result<Arc<Vec<CheckServiceNode>>, Failure> {
        self.fetch(datacenter, operation::mesh_health(service.into(), passing)).await
    }

    /// Looks up the virtual address of a service. Its instances come first, because a client agent
    /// keeps them during an outage of the servers.
    async fn virtual_address(&self, datacenter: &str, service: &str) -> Result<IpAddr, Failure> {
        let tagged = |row: &CheckServiceNode| -> Option<IpAddr> {
            row.service.tagged_addresses.get(VIRTUAL_ADDRESS_TAG)?.address.parse().ok()
        };
        if let Some(address) = self.mesh(datacenter, service, false).await?.iter().find_map(tagged)
        {
            return Ok(address);
        }
        self.fetch(datacenter, operation::virtual_ip(service.into()))
            .await?
            .ok_or(Failure::NoSuchName)
    }

    /// Returns the response for the instances of a service. `draft` gets a preference for nearby
    /// ones if the agent's settings or the service's `PrioritizeByLocality` ask for it.
    pub(super) async fn of_nearest<'s, T>(
        &'s self,
        datacenter: &str,
        service: &str,
        rows: Arc<Vec<CheckServiceNode>>,
        draft: impl Fn(&Arc<Vec<CheckServiceNode>>, Option<Nearby<'s>>) -> T,
    ) -> T {
        let is_local =
            datacenter.is_empty() || datacenter.eq_ignore_ascii_case(&self.settings.datacenter);
        // A caller with its own token can be in any zone, and agents that join need all servers.
        let applies = is_local && self.caller.is_none() && !model::same_name(service, SERVERS);
        let Some(own) = self.locality.as_ref().filter(|_| applies) else {
            return draft(&rows, None);
        };
        let nearby = Some(Nearby { own, instances_min: self.zone_instances_min.max(1) });
        if self.zone_instances_min > 0 {
            return draft(&rows, nearby);
        }
        let first = rows.first().map(|row| row.proximity(own));
        if rows.iter().all(|row| Some(row.proximity(own)) == first) {
            return draft(&rows, None);
        }
        let mut prefers_nearest =
            pin!(async { self.locality_policy(service).await == Some(LocalityPolicy::Failover) });
        if let Some(prefers_nearest) = prefers_nearest.as_mut().now_or_never() {
            return draft(&rows, nearby.filter(|_| prefers_nearest));
        }
        // No budget would count the rows during the wait.
        let near = draft(&rows, nearby);
        let all = draft(&rows, None);
        drop(rows);
        if prefers_nearest.await { near } else { all }
    }

    /// Returns the policy in the resolver of a service, or else in `proxy-defaults`. Both entries
    /// are cached even without `use_cache`.
    async fn locality_policy(&self, service: &str) -> Option<LocalityPolicy> {
        for (kind, name) in
            [(EntryKind::ServiceResolver, service), (EntryKind::ProxyDefaults, "global")]
        {
            let query = operation::locality_policy(kind, name.to_lowercase());
            let answer = match self.cached("", &query).await {
                Some(answer) => answer,
                None => self.query_servers("", query).await.map(|(_, answer)| answer),
            };
            if let Some(policy) = answer.ok()? {
                return Some(policy);
            }
        }
        None
    }

    /// Selects the records of a service response.
    fn choose(
        &self,
        context: Context<'_>,
        datacenter: &str,
        rows: &Arc<Vec<CheckServiceNode>>,
        nearby: Option<Nearby<'_>>,
    ) -> Draft {
        self.choices.of(context, datacenter, rows, nearby).some(context, &mut rand::rng())
    }

    /// Executes a prepared query for the client, or for the client subnet sent by a resolver.
    async fn execute(
        &self,
        context: Context<'_>,
        datacenter: &str,
        name: &str,
    ) -> Result<Draft, Failure> {
        let subnet =
            context.question.edns.as_ref().and_then(|edns| edns.client_subnet.as_ref()?.network());
        let ip =
            subnet.or(context.client).map(|ip| ip.to_canonical().to_string()).unwrap_or_default();
        let query_source = QuerySource { near: String::new(), agent: self.node.clone(), ip };
        let seed = rand::random();
        let wanted = ExecuteQuery {
            id_or_name: name.to_owned(),
            query_source,
            seed,
            ..ExecuteQuery::default()
        };
        let found = self.executed(datacenter, wanted).await?;
        let ttl = model::parse_duration(&found.dns.ttl).ok();
        let ttl = ttl.map(|ttl| u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX));
        Ok(answer::query(context, &found.datacenter, &found, ttl))
    }

    async fn executed(
        &self,
        datacenter: &str,
        wanted: ExecuteQuery,
    ) -> Result<Arc<QueryExecution>, Failure> {
        let cache = &self.memory.query_cache;
        let token = self.token();
        let Freshness { uses_cache, cache_age_max, token_ttl, .. } = self.freshness;
        let uses_cache = uses_cache && self.may_cache();
        let cached = || {
            uses_cache
                .then(|| cache.find(datacenter, &token, &wanted, cache_age_max, token_ttl))
                .flatten()
        };
        if let Some(execution) = cached() {
            return Ok(execution.found);
        }
        let at = tokio::time::Instant::now();
        match self.read(datacenter, operation::execute_query(wanted.clone())).await {
            Err(error) => {
                cache.failed(datacenter, &token, &wanted, !is_refusal(&error));
                cached().map(|execution| execution.found).ok_or_else(|| failure(&error))
            }
            Ok((meta, _)) if meta.is_incomplete => Err(Failure::Request(RequestError::failed(
                "the query found no instances, and a datacenter of its failover did not answer",
            ))),
            Ok((meta, found)) => {
                let found = Arc::new(found);
                if uses_cache {
                    cache.insert(
                        datacenter,
                        &token,
                        &wanted,
                        Execution { meta, found: Arc::clone(&found), at },
                        (&self.backend, token_ttl),
                    );
                }
                Ok(found)
            }
        }
    }

    async fn instances(
        &self,
        datacenter: &str,
        service: &str,
        tags: Vec<String>,
    ) -> Result<Arc<Vec<CheckServiceNode>>, Failure> {
        let passing = self.settings.only_passing && service != SERVERS;
        let (near, meta) = Default::default();
        let query = operation::service_health(service.into(), tags, passing, near, meta);
        self.fetch(datacenter, query).await
    }

    /// Looks up instances of a service exported by another cluster.
    async fn imported(
        &self,
        datacenter: &str,
        peer: &str,
        service: &str,
        tags: Vec<String>,
    ) -> Result<Arc<Vec<CheckServiceNode>>, Failure> {
        let (near, meta) = Default::default();
        let query =
            operation::service_health(service.into(), tags, self.settings.only_passing, near, meta);
        self.fetch(datacenter, query.imported(peer)).await
    }

    async fn datacenters(&self) -> Result<Vec<String>, Failure> {
        let names = self.backend.send("", self.token(), operation::datacenters());
        match tokio::time::timeout(LOOKUP_WAIT, names).await {
            Ok(Ok(names)) => Ok(names),
            Ok(Err(error)) => Err(failure(&error)),
            Err(_) => Err(Failure::Other),
        }
    }

    async fn reverse(
        &self,
        context: Context<'_>,
        address: IpAddr,
    ) -> Result<Option<Draft>, Failure> {
        let address = address.to_string();
        let (_, nodes) =
            self.query_servers("", operation::nodes_by_address(address.clone())).await?;
        let named: Vec<&Node> = nodes.iter().map(AsRef::as_ref).collect();
        if let Some(draft) = answer::reverse(context, &named, &[]) {
            return Ok(Some(draft));
        }
        // No budget counts the rows during the next request.
        drop(nodes);
        let (_, instances) =
            self.query_servers("", operation::services_by_address(address)).await?;
        let services: Vec<&NodeService> =
            instances.iter().map(|instance| instance.service.as_ref()).collect();
        Ok(answer::reverse(context, &[], &services))
    }

    /// Returns rows from the cache if it is enabled for DNS, otherwise from the servers.
    pub(super) async fn fetch<T>(
        &self,
        datacenter: &str,
        query: TypedQuery<T>,
    ) -> Result<T, Failure> {
        if self.freshness.uses_cache
            && let Some(answer) = self.cached(datacenter, &query).await
        {
            return answer;
        }
        self.query_servers(datacenter, query).await.map(|(_, answer)| answer)
    }

    /// Returns a cached result, or `None` if there is none that is recent enough.
    async fn cached<T>(
        &self,
        datacenter: &str,
        query: &TypedQuery<T>,
    ) -> Option<Result<T, Failure>> {
        if !self.may_cache() {
            return None;
        }
        let datacenter = datacenter.to_owned();
        let token = self.token().secret().to_owned();
        let key = Key {
            datacenter,
            token,
            query: query.query().clone(),
            filter: String::new(),
            form: query.form(),
        };
        let deadline = tokio::time::Instant::now() + LOOKUP_WAIT;
        match self.memory.answers.get(&self.backend, &key, 0, deadline).await {
            Ok(Some((held, _)))
                if self.freshness.cache_age_max.is_none_or(|max| held.age() <= max)
                    && held.meta().last_contact_ms <= self.freshness.stale_ms_max =>
            {
                Some(held.decode(query.decoder()).map_err(Failure::Request))
            }
            Ok(_) => None,
            Err(error) => Some(Err(failure(&error))),
        }
    }

    async fn query_servers<T>(
        &self,
        datacenter: &str,
        query: TypedQuery<T>,
    ) -> Result<(ReadMeta, T), Failure> {
        self.read(datacenter, query).await.map_err(|error| failure(&error))
    }

    fn read<T>(
        &self,
        datacenter: &str,
        query: TypedQuery<T>,
    ) -> impl Future<Output = Result<(ReadMeta, T), RequestError>> {
        self.read_as(self.token(), datacenter, query)
    }

    pub(super) async fn read_as<T>(
        &self,
        token: Token,
        datacenter: &str,
        query: TypedQuery<T>,
    ) -> Result<(ReadMeta, T), RequestError> {
        let consistency =
            if self.freshness.allows_stale { Consistency::Stale } else { Consistency::Default };
        let options = ReadOptions {
            consistency,
            max_stale_ms: self.freshness.allows_stale.then_some(self.freshness.stale_ms_max),
            // The cache has its own limit for the age.
            survives_outage: !self.freshness.uses_cache || self.freshness.cache_age_max.is_none(),
            needs_only_node: true,
            permissions: self.freshness.uses_cache.then_some(0),
            ..ReadOptions::default()
        };
        let read = self.backend.send(datacenter, token, query.with(options));
        match tokio::time::timeout(LOOKUP_WAIT, read).await {
            Ok(Ok((meta, answer))) => {
                if meta.is_filtered {
                    debug!(target: "agent::dns", caller = "DNS", "ACLs have removed results; check acl.tokens.dns");
                }
                Ok((meta, answer))
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(RequestError::new(
                ErrorKind::Unknown,
                format!("no response within {LOOKUP_WAIT:?}"),
            )),
        }
    }

    /// Returns the response of the recursors. Without recursors, it refuses the request or, for
    /// reverse names, returns a failure.
    async fn recurse(&self, context: Context<'_>, packet: &[u8]) -> Vec<u8> {
        if self.caller.is_some_and(|caller| !caller.may_recurse) {
            return dns::pack(context, &Draft::refused(context));
        }
        if let Some(answer) =
            self.recursors.resolve(packet, context.transport, context.client).await
        {
            return dns::relay(context, answer);
        }
        if self.settings.has_recursors {
            let from = context.client.map(tracing::field::display);
            error!(target: "agent::dns", name = logged_name(context), from, "no recursor has resolved a name");
        }
        let is_reverse = context
            .question
            .name
            .labels()
            .last()
            .is_some_and(|label| label.eq_ignore_ascii_case(b"arpa"));
        let draft = if is_reverse || self.settings.has_recursors {
            Draft::not_resolved(context)
        } else {
            Draft::refused(context)
        };
        dns::pack(context, &draft)
    }
}

fn failure(error: &RequestError) -> Failure {
    if error.kind == ErrorKind::NotFound {
        Failure::NoSuchName
    } else {
        Failure::Request(error.clone())
    }
}

/// Returns the requested name without the ID of a prepared query, which grants access. The name
/// need not be valid, because resolvers append their search domains.
fn logged_name(context: Context<'_>) -> String {
    let name = context.question.name.to_string();
    if !name.to_ascii_lowercase().contains(".query.") {
        return name;
    }
    let is_id =
        |label: &str| label.trim_start_matches('_').split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    name.split('.').map(|it| if is_id(it) { "<hidden>" } else { it }).collect::<Vec<_>>().join(".")
}

fn unix_seconds() -> u32 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // The serial number of a DNS zone wraps around by definition (RFC 1982).
    since.as_secs() as u32
}

/// Current DNS server, replaced when the configuration is reloaded.
pub type Current = ArcSwap<DnsServer>;

/// Creates the response for a named port. Its rows are new, so it is not cached.
fn at_port(
    context: Context<'_>,
    datacenter: &str,
    rows: &[CheckServiceNode],
    port: &str,
    nearby: Option<Nearby<'_>>,
) -> Draft {
    let (_, choices) = nearby::select(context, datacenter, rows, Some(port), nearby);
    choices.some(context, &mut rand::rng())
}
