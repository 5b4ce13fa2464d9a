//! Follows the inputs of proxies: one blocking query for each, which all proxies with the same
//! token share.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use acl::{Level, Resource};
use backend::cache::Key;
use backend::leaf_certificates::Holder;
use backend::retry;
use budget::{Account, Class, Overloaded, Reservation, SizeLimits};
use bytes::Bytes;
use mesh_node::routing::ServiceRoute;
use model::{EntryKind, IntentionSide, QueryExecution, Token};
use parking_lot::{Mutex, MutexGuard};
use server::operation::{self, Operation};
use server::request::acl::ProxyPermission;
use server::request::{
    EntryScope, ErrorKind, ExecuteQuery, Form, MeshQuery, Overrides, Query, QuerySource, ReadMeta,
    ReadOptions, RequestError,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use xds::limits::{
    DOCUMENT_FREE_BYTES, FOLLOWER_BYTES, LARGE_DOCUMENT_BYTES, QUERY_INTERVAL, RETRY_FIRST,
    RETRY_MAX, WAKE_BATCH,
};
use xds::{ChainKey, Document, InputKey, Value, Wanted};

use crate::XdsContext;
use crate::deleted::{self, Grace, State};
use crate::ledger::{Item, Ledger};

/// Duration of one wait for a change.
const WAIT: Duration = Duration::from_secs(60);

/// An input with its new value.
pub(crate) type Change = (Arc<InputKey>, Value);

/// Inputs that streams follow. Streams with the same token share them.
#[derive(Default)]
pub struct FollowedInputs {
    by_source: Mutex<HashMap<Source, Weak<Input>>>,
    hasher: RandomState,
    /// Memory of the documents. It is locked before the state of any input.
    documents: Mutex<Ledger<Arc<Mutex<InputState>>>>,
    /// Number of the queries that were ever started.
    started: AtomicU64,
    /// Held while a batch of streams handles a change.
    waking: tokio::sync::Mutex<()>,
}

impl FollowedInputs {
    /// Returns an input. Starts its query if no other stream follows it.
    fn get(
        &self,
        shared: &Arc<XdsContext>,
        source: &Source,
        account: &Account,
        class: Class,
    ) -> Result<Arc<Input>, Overloaded> {
        let mut inputs = self.by_source.lock();
        if let Some(input) = inputs.get(source).and_then(Weak::upgrade) {
            return Ok(input);
        }
        let memory = account.try_reserve(class, source.key.bytes())?;
        let state = Arc::default();
        let query = InputQuery {
            shared: Arc::clone(shared),
            source: source.clone(),
            state: Arc::clone(&state),
            item: Item {
                account: self.hasher.hash_one(&account.flow().principal),
                destination: self.hasher.hash_one(source.key.destination().ok_or(&source.key)),
                bytes: 0,
                number: self.started.fetch_add(1, Ordering::Relaxed),
            },
        };
        let input = Arc::new(Input {
            key: Arc::new(source.key.clone()),
            state,
            _query: AbortOnDropHandle::new(tokio::spawn(query.run(account.clone()))),
            _memory: memory,
        });
        // Each proxy in the catalog has an input, so a scan for each would take quadratic time.
        if inputs.len() == inputs.capacity() {
            inputs.retain(|_, input| input.strong_count() > 0);
            let additional = inputs.len();
            inputs.reserve(additional);
        }
        inputs.insert(source.clone(), Arc::downgrade(&input));
        Ok(input)
    }

    /// Wakes streams in small batches. If a change woke thousands at once, the tasks of Raft and
    /// gossip would wait behind all of them, and the server would lose its leadership.
    async fn wake(&self, streams: &[Arc<Notify>]) {
        for batch in streams.chunks(WAKE_BATCH) {
            let _one_batch_at_a_time = self.waking.lock().await;
            batch.iter().for_each(|stream| stream.notify_one());
            tokio::task::yield_now().await;
        }
    }
}

/// An input with the service and token that its query depends on.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Source {
    /// Empty if the query is the same for all services.
    service: Arc<str>,
    token: Token,
    key: InputKey,
}

/// An input that at least one stream follows.
struct Input {
    /// Key that all streams share.
    key: Arc<InputKey>,
    state: Arc<Mutex<InputState>>,
    _query: AbortOnDropHandle<()>,
    _memory: Reservation,
}

#[derive(Default)]
struct InputState {
    /// `None` until the first response.
    value: Option<Value>,
    /// Number of changes; 0 until the first response.
    version: u64,
    streams: Vec<Weak<Notify>>,
}

impl Input {
    fn state(&self) -> MutexGuard<'_, InputState> {
        self.state.lock()
    }
}

impl InputState {
    /// Notifies a stream of all changes from now on.
    fn notify(&mut self, stream: &Arc<Notify>) {
        if self.streams.len() == self.streams.capacity() {
            self.streams.retain(|stream| stream.strong_count() > 0);
            self.streams.reserve(self.streams.len());
        }
        self.streams.push(Arc::downgrade(stream));
    }

    /// Notes a failed read. Returns the streams to wake.
    fn fail(&mut self, error: &RequestError, marks_old: bool) -> Vec<Arc<Notify>> {
        let value = match &self.value {
            Some(Value::Known(document)) if marks_old => Value::Old(document.clone()),
            _ if retry::is_refusal(error) => Value::Refused,
            _ => Value::Unreadable,
        };
        self.set(value)
    }

    /// Stores a value. Returns the streams to wake.
    fn set(&mut self, value: Value) -> Vec<Arc<Notify>> {
        if !value.replaces(self.value.as_ref()) {
            return Vec::new();
        }
        self.value = Some(value);
        self.version += 1;
        self.streams.iter().filter_map(Weak::upgrade).collect()
    }
}

/// The inputs of one proxy.
pub(crate) struct Followers {
    shared: Arc<XdsContext>,
    service: Arc<str>,
    token: Token,
    account: Account,
    /// Inputs with the version that the stream has seen.
    inputs: BTreeMap<Arc<InputKey>, (Arc<Input>, u64)>,
    changed: Arc<Notify>,
    /// Memory for the basic inputs.
    basic_memory: Reservation,
    /// Memory for the further inputs.
    further_memory: Reservation,
}

impl Followers {
    pub(crate) fn new(
        shared: Arc<XdsContext>,
        service: &str,
        token: Token,
        account: Account,
    ) -> Self {
        Self {
            shared,
            service: service.into(),
            token,
            inputs: BTreeMap::new(),
            changed: Arc::default(),
            basic_memory: account.open(Class::Stream),
            further_memory: account.open(Class::Optional),
            account,
        }
    }

    /// Follows exactly the basic inputs, and the further ones while there is memory. `other_bytes`
    /// is the memory of the stream for inputs that it does not follow.
    pub(crate) fn follow(&mut self, wanted: Wanted, other_bytes: usize) -> Result<(), Overloaded> {
        let Wanted { basic, mut further } = wanted;
        self.basic_memory.resize(basic.len() * FOLLOWER_BYTES + other_bytes)?;
        // A part is better than none. The current inputs come first, so that overload takes none
        // away.
        further.sort_by_cached_key(|key| !self.has(key));
        let covered = self.further_memory.bytes() / FOLLOWER_BYTES;
        while self.further_memory.resize(further.len() * FOLLOWER_BYTES).is_err() {
            further.truncate(covered.max(further.len() / 2));
        }
        let others = BTreeSet::from_iter(&further);
        self.inputs.retain(|key, _| basic.contains(key) || others.contains(&**key));
        basic.into_iter().try_for_each(|key| self.add(key, Class::Stream))?;
        for key in further {
            // Later ones may be shared with another stream, and need no memory.
            let _ = self.add(key, Class::Optional);
        }
        Ok(())
    }

    fn add(&mut self, key: InputKey, class: Class) -> Result<(), Overloaded> {
        if self.has(&key) {
            return Ok(());
        }
        let service =
            if key.depends_on_proxy() { Arc::clone(&self.service) } else { Arc::default() };
        let source = Source { service, token: self.token.clone(), key };
        let input = self.shared.inputs.get(&self.shared, &source, &self.account, class)?;
        input.state().notify(&self.changed);
        // Another stream may have read it already.
        self.changed.notify_one();
        self.inputs.insert(Arc::clone(&input.key), (input, 0));
        Ok(())
    }

    /// Returns whether it follows an input.
    pub(crate) fn has(&self, key: &InputKey) -> bool {
        self.inputs.contains_key(key)
    }

    /// Returns the inputs that it follows.
    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &InputKey> {
        self.inputs.keys().map(|key| &**key)
    }

    /// Waits for changes. Nothing is lost if the future is dropped.
    pub(crate) async fn changes(&mut self) -> Vec<Change> {
        loop {
            self.changed.notified().await;
            let changes: Vec<Change> = self.inputs.iter_mut().filter_map(changed).collect();
            if !changes.is_empty() {
                return changes;
            }
        }
    }
}

/// Returns the value of an input if its version is new.
fn changed((key, (input, seen)): (&Arc<InputKey>, &mut (Arc<Input>, u64))) -> Option<Change> {
    let state = input.state();
    let is_new = state.version != *seen;
    *seen = state.version;
    Some((Arc::clone(key), state.value.as_ref().filter(|_| is_new)?.clone()))
}

/// Keeps one input current.
struct InputQuery {
    shared: Arc<XdsContext>,
    source: Source,
    state: Arc<Mutex<InputState>>,
    /// Its document in the ledger.
    item: Item,
}

/// The last result of a query.
#[derive(Default)]
struct Last {
    index: u64,
    hash: Option<u64>,
    is_large: bool,
    /// It has instances of another datacenter, and is no longer up to date.
    is_old: bool,
    /// It has instances from the failover of a prepared query.
    has_failed_over: bool,
}

/// Result of a query.
enum Found {
    Json(Bytes),
    Execution { found: Box<QueryExecution>, is_incomplete: bool },
}

impl Drop for InputQuery {
    fn drop(&mut self) {
        self.shared.inputs.documents.lock().remove(self.item);
    }
}

impl InputQuery {
    /// Stores each new document. Never ends.
    async fn run(mut self, account: Account) {
        let mut last = Last::default();
        let mut backoff = budget::Backoff::new(RETRY_FIRST, RETRY_MAX).with_jitter(0.75..1.0);
        let mut grace = Grace::default();
        loop {
            // Many large results would otherwise occupy all threads that serve requests.
            let read = if last.is_large {
                Box::pin(account.run_expensive(self.refresh(&mut last))).await
            } else {
                self.refresh(&mut last).await
            };
            match read {
                Ok(streams) => {
                    (backoff.failures, grace) = (0, Grace::default());
                    self.shared.inputs.wake(&streams).await;
                }
                Err(error) => {
                    if backoff.failures == 0 {
                        let Source { service, key, .. } = &self.source;
                        tracing::warn!(target: "agent::xds", %service, input = ?key, %error, "cannot read a part of a proxy's configuration, will retry");
                    }
                    if !self.awaits_retry(&error) {
                        last.is_old = self.has_remote_instances();
                        let streams = self.state.lock().fail(&error, last.is_old);
                        self.shared.inputs.wake(&streams).await;
                    }
                    if grace.note(Box::pin(self.has_lost_intentions(&error)).await)
                        == State::Denying
                    {
                        self.revoke().await;
                    }
                    // The servers can return with other data at the same index.
                    last.index = 0;
                    self.shared.backend.outage().pause(backoff.advance()).await;
                }
            }
        }
    }

    /// Returns whether the input has intentions that its token may no longer read. The stream can
    /// still be authorized, for example for a terminating gateway that loses one of its services.
    async fn has_lost_intentions(&self, error: &RequestError) -> bool {
        let service = match &self.source.key {
            InputKey::Intentions => &*self.source.service,
            InputKey::IntentionsOf { service } => service,
            _ => return false,
        };
        let needed = ProxyPermission::Service(service.to_owned());
        error.kind == ErrorKind::Denied
            && deleted::has_lost(&self.shared, &self.source.token, needed).await
    }

    /// Drops the last intentions, so that their service denies all callers.
    async fn revoke(&self) {
        let streams = self.state.lock().set(Value::Revoked);
        if !streams.is_empty() {
            let Source { service, key, .. } = &self.source;
            tracing::error!(target: "agent::xds", %service, input = ?key, "the ACL token of a proxy may no longer read these intentions, so their service denies all callers; grant intention:read for it");
        }
        self.shared.inputs.wake(&streams).await;
    }

    /// Returns whether the proxies without this input get no changes until a retry succeeds. During
    /// an overload or an outage of the local servers, a proxy that has reconnected must keep its
    /// configuration. Another datacenter must not delay changes.
    fn awaits_retry(&self, error: &RequestError) -> bool {
        let is_local = self.query().map(|(it, ..)| it.is_empty() || it == self.shared.datacenter);
        let is_temporary = match error.kind {
            ErrorKind::Busy => is_local != Some(false),
            _ => error.is_outage() && is_local == Some(true),
        };
        // Without these lists, a proxy would lose all its destinations in other clusters.
        let lists_clusters =
            matches!(self.source.key, InputKey::Datacenters | InputKey::Peers { .. });
        is_temporary
            || (lists_clusters || self.source.key.is_essential()) && !retry::is_refusal(error)
    }

    /// Returns whether the input has instances of another datacenter. Other inputs never become
    /// old, because each loss of the local leader would then recompute all proxies.
    fn has_remote_instances(&self) -> bool {
        let InputKey::Instances { datacenter, .. } = self.source.key.undelayed() else {
            return false;
        };
        !datacenter.is_empty() && *datacenter != self.shared.datacenter
    }

    /// Waits for the next result and stores it. Returns the streams to wake.
    async fn refresh(&mut self, last: &mut Last) -> Result<Vec<Arc<Notify>>, RequestError> {
        let (found, index) = self.read(last).await?;
        last.index = index;
        let is_first = last.hash.is_none();
        let document = match found {
            // The instances of a silent datacenter may still work.
            Found::Execution { is_incomplete: true, .. } if last.has_failed_over => {
                return Ok(Vec::new());
            }
            Found::Execution { found, .. } => {
                last.has_failed_over = found.failovers > 0 && !found.nodes.is_empty();
                Document::of_query(*found)
            }
            Found::Json(json) => {
                last.is_large = json.len() > LARGE_DOCUMENT_BYTES;
                let hash = Some(self.shared.inputs.hasher.hash_one(&json));
                let is_kept = match self.state.lock().value {
                    Some(Value::Known(_)) => !last.is_old,
                    Some(Value::Old(_)) => last.is_old,
                    Some(Value::Unreadable | Value::Refused | Value::Revoked | Value::TooLarge)
                    | None => false,
                };
                if std::mem::replace(&mut last.hash, hash) == hash && is_kept {
                    return Ok(Vec::new());
                }
                Document::new(&self.source.key, json)
            }
        };
        if !is_first && matches!(self.source.key, InputKey::Delayed(_)) {
            sleep(xds::limits::GATEWAY_LAG).await;
        }
        Ok(self.store(document, last.is_old))
    }

    /// Stores a document, unless it has no capacity. Returns the streams to wake, also those whose
    /// documents give way to it.
    fn store(&mut self, document: Document, is_old: bool) -> Vec<Arc<Notify>> {
        let bytes = document.bytes();
        let mut ledger = self.shared.inputs.documents.lock();
        ledger.remove(self.item);
        self.item.bytes = bytes;
        let mut displaced = Vec::new();
        if bytes > DOCUMENT_FREE_BYTES {
            let bytes_max = SizeLimits::get().proxy_inputs_bytes_max;
            displaced = ledger.insert(self.item, Arc::clone(&self.state), bytes_max);
        }
        let mut streams = Vec::new();
        if !displaced.iter().any(|state| Arc::ptr_eq(state, &self.state)) {
            let value = if is_old { Value::Old(document) } else { Value::Known(document) };
            streams = self.state.lock().set(value);
        }
        streams.extend(displaced.iter().flat_map(|state| state.lock().set(Value::TooLarge)));
        streams
    }

    /// Returns the document once its index is above the last one, or after a while, and its index.
    async fn read(&self, last: &mut Last) -> Result<(Found, u64), RequestError> {
        let shared = &self.shared;
        let index = last.index;
        let deadline = Instant::now() + WAIT;
        let Some((datacenter, query, filter)) = self.query() else {
            return match &self.source.key {
                InputKey::PreparedQuery { name, datacenter } => {
                    let (meta, mut found) =
                        self.poll(datacenter, self.execution(name), index).await?;
                    found.nodes.sort_by_cached_key(|row| {
                        (row.node.node.to_string(), row.service.id.to_string())
                    });
                    let found = Box::new(found);
                    Ok((Found::Execution { found, is_incomplete: meta.is_incomplete }, index + 1))
                }
                InputKey::Datacenters => {
                    let names = self.poll("", operation::datacenters(), index).await?;
                    let json = model::Json::from_iter(BTreeSet::from_iter(names)).to_string();
                    Ok((Found::Json(json.into()), index + 1))
                }
                key => {
                    if *key == InputKey::GatewayLeaf {
                        // The cache keeps the certificate after its token has lost the permission.
                        let caller = shared.acl_resolver.caller(&self.source.token).await?;
                        caller.require(Resource::Mesh, "", Level::Write)?;
                    }
                    let (holder, host_names, token) = self.subject(key).await;
                    if let InputKey::LeafOf { service } = key {
                        self.check_linked(&token, service).await?;
                    }
                    let subject = (holder, host_names);
                    let certificates = &shared.leaf_certificates;
                    let leaf = certificates.get(&shared.backend, subject, &token, index, deadline);
                    leaf.await.map(|(leaf, _)| (Found::Json(leaf.json), leaf.index))
                }
            };
        };
        let key = Key {
            datacenter,
            token: self.source.token.secret().to_owned(),
            query,
            filter,
            form: Form::Json,
        };
        let was_old = self.has_remote_instances().then_some(last.is_old);
        if !last.is_large
            && let Some((held, _)) =
                shared.cache.get_changed(&shared.backend, &key, index, was_old, deadline).await?
        {
            let json = held.json()?;
            // Later reads bypass the cache, which would otherwise evaluate each change once more.
            if json.len() > LARGE_DOCUMENT_BYTES {
                shared.cache.remove(&key);
            }
            last.is_old = was_old.is_some() && !held.meta().known_leader;
            return Ok((Found::Json(json), held.meta().index));
        }
        // The cache is full, or would only hold a second copy.
        let Key { datacenter, query, filter, .. } = key;
        let options = ReadOptions {
            // Any response makes an old result current.
            min_index: if std::mem::take(&mut last.is_old) { 0 } else { index },
            wait_ms: WAIT.as_millis() as u64,
            filter,
            ..ReadOptions::default()
        };
        let read = operation::json(query).with(options);
        let (meta, body) =
            shared.backend.send(&datacenter, self.source.token.clone(), read).await?;
        Ok((Found::Json(body.json), meta.index))
    }

    /// Refuses the cached certificate of a linked service to a token that has lost the permission.
    async fn check_linked(&self, token: &Token, service: &str) -> Result<(), RequestError> {
        let resolver = &self.shared.acl_resolver;
        let caller = resolver.caller(token).await?;
        if caller.allows(Resource::Service, service, Level::Write) {
            return Ok(());
        }
        resolver.recheck(token).await?.require(Resource::Service, service, Level::Write)
    }

    /// Returns the holder and the host names of a certificate, and the token that requests it.
    async fn subject<'k>(&self, key: &'k InputKey) -> (Holder, &'k [String], Token) {
        let Source { service: own, token, .. } = &self.source;
        let (service, host_names) = match key {
            InputKey::GatewayLeaf => return (Holder::MeshGateway, &[], token.clone()),
            InputKey::Leaf { host_names } => (&**own, host_names.as_slice()),
            InputKey::LeafOf { service } => (service.as_str(), &[][..]),
            _ => (&**own, &[][..]),
        };
        let token = self.shared.signing_token(token, own, service).await;
        (Holder::Service(service.to_owned()), host_names, token)
    }

    fn query(&self) -> Option<(String, Query, String)> {
        query_of(&self.source.service, &self.source.key)
    }

    /// Returns the execution of a prepared query.
    fn execution(&self, name: &str) -> Operation<(ReadMeta, QueryExecution)> {
        let query_source = QuerySource {
            agent: self.shared.acl_resolver.node().clone(),
            ..QuerySource::default()
        };
        let query = ExecuteQuery {
            id_or_name: name.to_owned(),
            connect: true,
            query_source,
            ..ExecuteQuery::default()
        };
        operation::execute_query(query).with(ReadOptions::default())
    }

    /// Sends a request that cannot block: now, or after an interval if it has been sent before.
    /// The caller must sort the result, whose order would otherwise count as a change.
    async fn poll<T>(
        &self,
        datacenter: &str,
        operation: Operation<T>,
        count: u64,
    ) -> Result<T, RequestError> {
        if count > 0 {
            sleep(QUERY_INTERVAL).await;
        }
        self.shared.backend.send(datacenter, self.source.token.clone(), operation).await
    }
}

/// Returns the datacenter, query and filter of an input that the servers have.
/// `identity` is the service of the proxy.
pub(crate) fn query_of(identity: &str, key: &InputKey) -> Option<(String, Query, String)> {
    let entry = |kind, name: &str| MeshQuery::ConfigEntry { kind, name: name.to_owned() };
    let own = |query| Some((String::new(), Query::Mesh(query), String::new()));
    match key {
        InputKey::Leaf { .. }
        | InputKey::LeafOf { .. }
        | InputKey::GatewayLeaf
        | InputKey::PreparedQuery { .. }
        | InputKey::Datacenters => None,
        InputKey::Delayed(key) => query_of(identity, key),
        InputKey::Registration { filter, is_gateway } => {
            let query = if *is_gateway { service_health } else { mesh_health };
            Some((String::new(), query(identity), filter.clone()))
        }
        InputKey::VirtualIps => own(MeshQuery::VirtualIps),
        InputKey::Roots => own(MeshQuery::CaRoots),
        InputKey::ServiceDefaults => own(entry(EntryKind::ServiceDefaults, identity)),
        InputKey::ProxyDefaults => own(entry(EntryKind::ProxyDefaults, "global")),
        InputKey::Intentions => own(intentions_of(identity)),
        InputKey::IntentionsOf { service } => own(intentions_of(service)),
        InputKey::ServicePorts => {
            let (node, key) = (model::reserved::MESH_NODE, ServiceRoute::PORTS);
            let filter =
                format!(r#"Node.Node == {node:?} and Service.Meta[{key:?}] matches "[,/]""#);
            Some((String::new(), service_health(ServiceRoute::SERVICE), filter))
        }
        InputKey::IntentionsFrom { service } => {
            let names = vec![model::qualified_name(service)];
            own(MeshQuery::IntentionMatch { side: IntentionSide::Source, names })
        }
        InputKey::ServiceNames => Some((
            String::new(),
            Query::Services { meta: Default::default() },
            r#"ServiceKind == """#.to_owned(),
        )),
        InputKey::Addresses { service } => {
            Some((String::new(), mesh_health(service), String::new()))
        }
        InputKey::InstancesOutside { service, datacenter, filter } => {
            Some((datacenter.clone(), service_health(service), filter.clone()))
        }
        InputKey::ConfigEntry { kind, name } => own(entry(*kind, name)),
        InputKey::Routing => own(MeshQuery::RoutingIndex),
        InputKey::ConfigEntries { kind: kind @ EntryKind::ServiceDefaults } => {
            own(MeshQuery::ConfigEntries { kind: Some(*kind), scope: EntryScope::Addresses })
        }
        InputKey::ConfigEntries { kind } => {
            own(MeshQuery::ConfigEntries { kind: Some(*kind), scope: EntryScope::All })
        }
        InputKey::Routes { kind } => own(MeshQuery::ConfigEntries {
            kind: Some(*kind),
            scope: EntryScope::RoutesOf(identity.to_owned()),
        }),
        InputKey::GatewayServices => own(MeshQuery::GatewayServices { gateway: identity.into() }),
        InputKey::Peers { is_complete } => {
            own(MeshQuery::Peers { service: if *is_complete { "" } else { identity }.to_owned() })
        }
        InputKey::Imported { peer, service } => {
            let query =
                Query::Imported { peer: peer.clone(), query: Box::new(mesh_health(service)) };
            Some((String::new(), query, String::new()))
        }
        InputKey::Chain(chain) => own(chain_query(chain)),
        InputKey::Instances { service, datacenter, filter } => {
            Some((datacenter.clone(), mesh_health(service), filter.clone()))
        }
        InputKey::Gateways { datacenter } => {
            let query =
                Query::AllHealth { tags: Vec::new(), passing: false, meta: Default::default() };
            Some((
                datacenter.clone(),
                query,
                format!("Service.Kind == {:?}", model::ServiceKind::MeshGateway.as_str()),
            ))
        }
    }
}

fn service_health(service: &str) -> Query {
    let (tags, near, meta) = Default::default();
    Query::ServiceHealth { service: service.into(), tags, passing: false, near, meta }
}

fn mesh_health(service: &str) -> Query {
    Query::MeshHealth {
        service: service.into(),
        tags: Vec::new(),
        passing: false,
        near: Default::default(),
        meta: Default::default(),
    }
}

fn intentions_of(service: &str) -> MeshQuery {
    MeshQuery::IntentionMatch {
        side: IntentionSide::Destination,
        names: vec![model::qualified_name(service)],
    }
}

fn chain_query(chain: &ChainKey) -> MeshQuery {
    let overrides = Overrides {
        protocol: chain.protocol.clone(),
        connect_timeout: i64::try_from(chain.connect_timeout_ms.saturating_mul(1_000_000))
            .unwrap_or(i64::MAX),
        mesh_gateway: chain.mesh_gateway.clone(),
    };
    MeshQuery::Chain {
        service: chain.service.as_str().into(),
        datacenter: chain.datacenter.clone(),
        overrides,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[test]
    fn only_a_lasting_refusal_drops_known_intentions() {
        let key = InputKey::Intentions;
        let known = Value::Known(Document::new(&key, Bytes::from_static(b"{}")));
        let mut inputs = xds::Inputs::default();
        let values = [known.clone(), Value::Refused, Value::Revoked, Value::Revoked, known];
        let has_changed = values.map(|value| inputs.set(key.clone(), value));
        assert_eq!(has_changed, [true, false, true, false, true]);
    }

    #[tokio::test]
    async fn other_tasks_run_while_a_change_reaches_many_streams() {
        const INPUTS: usize = 20;
        const STREAMS: usize = 500;
        let inputs = Arc::new(FollowedInputs::default());
        let woken = Arc::new(AtomicUsize::new(0));
        for _ in 0..INPUTS {
            let streams: Vec<Arc<Notify>> = (0..STREAMS).map(|_| Arc::default()).collect();
            for stream in &streams {
                let stream = Arc::clone(stream);
                let woken = Arc::clone(&woken);
                tokio::spawn(async move {
                    stream.notified().await;
                    woken.fetch_add(1, Ordering::Relaxed);
                });
            }
            let inputs = Arc::clone(&inputs);
            tokio::spawn(async move { inputs.wake(&streams).await });
        }
        let heartbeat = tokio::spawn(async move {
            let mut seen = 0;
            let mut largest_step = 0;
            while seen < INPUTS * STREAMS {
                tokio::task::yield_now().await;
                let now = woken.load(Ordering::Relaxed);
                (seen, largest_step) = (now, largest_step.max(now - seen));
            }
            largest_step
        });
        let largest_step = heartbeat.await.unwrap();
        assert!(largest_step <= 2 * WAKE_BATCH, "the task waited for {largest_step} streams");
    }
}
