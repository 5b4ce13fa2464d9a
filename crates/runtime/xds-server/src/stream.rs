//! One stream of a proxy: follows its inputs, computes its configuration, and sends what has
//! changed.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use budget::{Account, Class, Overloaded, Queue, Reservation, SizeLimits};
use model::{ServiceKind, Token};
use server::operation;
use server::request::Availability;
use server::request::acl::ProxyPermission;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tonic::{Code, Status};
use xds::bootstrap::Fallback;
use xds::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node};
use xds::limits::{
    AUTHORIZE_INTERVAL, CUT_OFF_TIMEOUT, HANDSHAKE_TIMEOUT, NAME_BYTES_MAX, REPORTS_MAX,
    REQUESTS_TIME_MAX, RESEND_INTERVAL,
};
use xds::{
    Backlog, EnvoyVersion, InputKey, Inputs, Kind, LackedFields, Limit, Proxy, Resource, Session,
    Snapshot, TooLarge, Value, Wanted, affected, draining, exclusive_ports, leads_to_others,
    required_inputs,
};

use crate::XdsContext;
use crate::deleted::{self, Cause};
use crate::discovery::Requests;
use crate::follow::{Change, Followers};
use crate::grpc::{Responses, exhausted, too_large};
use crate::registration::{NODE_NAME, Registration};
use crate::rejections::RejectionReport;
use crate::status::{ConfigRequest, Connected, configuration};

/// Metadata of a proxy that only counts by its presence.
const FLAGS: [&str; 3] = [Fallback::METADATA, exclusive_ports::METADATA, draining::METADATA];

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Serves a stream until the proxy or an error ends it. Without `admits_new`, the proxy must have a
/// configuration from an earlier stream. A stream with the default token ends when that changes;
/// the proxy keeps its configuration and connects again.
pub(crate) async fn serve(
    shared: &Arc<XdsContext>,
    token: Token,
    is_default: bool,
    account: Account,
    admits_new: bool,
    (requests, mut responses): (Requests, Responses),
) {
    let used = is_default.then(|| token.clone());
    let ended = tokio::select! {
        biased;
        () = shared.acl_resolver.tokens().default_replaced(used) => {
            Status::unavailable("the default token of the agent has changed")
        }
        ended = run(shared, token, account, admits_new, requests, &mut responses) => {
            ended.err().unwrap_or_else(|| Status::ok(""))
        }
    };
    if ended.code() != Code::Ok {
        tracing::info!(target: "agent::xds", cause = ended.message(), "ended the stream of a proxy");
    }
    responses.end(&ended);
}

/// State of a stream.
struct Stream {
    shared: Arc<XdsContext>,
    token: Token,
    account: Account,
    proxy: Proxy,
    /// Default for intentions. While it is unknown, the proxy keeps its configuration.
    default: watch::Receiver<Option<bool>>,
    has_default: bool,
    inputs: Inputs,
    session: CountedSession,
    followers: Followers,
    /// Memory for the registration.
    memory: Reservation,
    /// The inputs that it needs may have changed.
    must_follow: bool,
    /// All of them have a value.
    is_complete: bool,
    /// They could not be determined within the limit for memory, so the proxy gets no resources.
    is_too_large: bool,
    /// Some further inputs had no memory, and are tried again from time to time.
    lacks_targets: bool,
    /// Hash of the destinations that were too expensive in the last computation.
    too_expensive: u64,
    /// The proxy has asked for listeners that do not share their ports.
    has_exclusive_ports: bool,
    /// The proxy has reported a long drain time.
    has_long_drain: bool,
    version: EnvoyVersion,
    /// Fields in each kind of resources that this version ignores.
    lacked: [LackedFields; Kind::ALL.len()],
    backlog: Backlog,
    /// Time that the requests of the proxy have taken since its token was last checked.
    requests_time: Duration,
    log: Log,
}

/// Logs each finding about a configuration once while it lasts.
#[derive(Default)]
struct Log {
    /// Hashes of the findings, by topic.
    logged: Vec<(Topic, BTreeSet<u64>)>,
    /// First part that the last computation of each topic has omitted.
    omitted: Vec<(Topic, String)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Topic {
    Blocked,
    TooExpensive,
    Ignored,
    Inputs,
    Targets,
    Awaited,
    Version,
    /// Omissions in the wanted inputs, in the destinations, and in each kind of resources.
    Wanted,
    Destinations,
    Revocations,
    Resources(Kind),
}

impl Log {
    /// Returns the findings of a topic that are new.
    fn new_ones<T: Hash>(&mut self, topic: Topic, mut findings: Vec<T>) -> Vec<T> {
        let at = self.logged.iter().position(|(known, _)| *known == topic);
        let before = at.map(|at| self.logged.swap_remove(at).1).unwrap_or_default();
        let mut now = BTreeSet::new();
        findings
            .retain(|it| now.insert(HASHER.hash_one(it)) && !before.contains(&HASHER.hash_one(it)));
        self.logged.extend((!now.is_empty()).then_some((topic, now)));
        findings
    }

    /// Returns whether a topic has findings.
    fn has(&self, topic: Topic) -> bool {
        self.logged.iter().any(|(known, _)| *known == topic)
    }

    /// Returns a part of the configuration that is omitted for lack of memory.
    fn omission(&self) -> Option<&str> {
        let lacks_inputs = self.has(Topic::Inputs) || self.has(Topic::Targets);
        let named = self.omitted.iter().map(|(_, part)| part.as_str()).min();
        named.or(lacks_inputs.then_some("some entries or instances"))
    }

    /// Runs a computation within a limit, and logs what does not fit. Returns `None` if nothing
    /// does.
    ///
    /// # Errors
    /// Fails only with [`Limit::Quick`].
    fn run<T>(
        &mut self,
        (proxy, topic): (&str, Topic),
        limit: Limit,
        compute: impl FnOnce() -> T,
    ) -> Result<Option<T>, TooLarge> {
        let (result, omitted) = match (limit.run(compute), limit) {
            (Ok((result, omitted)), _) => (Some(result), omitted),
            (Err(error), Limit::Quick(_)) => return Err(error),
            (Err(TooLarge), Limit::Full(_)) => (None, vec!["the proxy itself".to_owned()]),
        };
        self.omitted.retain(|(known, _)| *known != topic);
        self.omitted.extend(omitted.first().map(|part| (topic, part.clone())));
        for part in self.new_ones(topic, omitted) {
            tracing::error!(target: "agent::xds", proxy, part, "a part of a proxy's configuration needs too much memory, so its traffic is denied; use fewer or smaller settings for it, or add memory to the agent");
        }
        Ok(result)
    }
}

async fn run(
    shared: &Arc<XdsContext>,
    token: Token,
    account: Account,
    admits_new: bool,
    mut requests: Requests,
    responses: &mut Responses,
) -> Result<(), Status> {
    let first = timeout(HANDSHAKE_TIMEOUT, requests.next()).await;
    let first = first.map_err(|_| {
        Status::new(Code::DeadlineExceeded, "no request within the time for a handshake")
    })?;
    let Some(mut first) = first? else { return Ok(()) };
    if !admits_new && first.initial_resource_versions.is_empty() {
        return Err(Status::new(Code::Unavailable, "a new proxy first tries its own agent"));
    }
    let mut node = essentials(first.node.take())?;
    let [has_fallback, has_exclusive_ports, has_long_drain] =
        FLAGS.map(|key| node.metadata.as_mut().is_some_and(|it| it.fields.remove(key).is_some()));
    let mut session =
        CountedSession { state: Session::default(), memory: account.open(Class::Stream) };
    if !first.initial_resource_versions.is_empty()
        && let Some(service) = refused_service(shared, &token, &node).await
    {
        let cause = Cause::Lacks(ProxyPermission::Service(service));
        let stream = (first, requests, responses);
        return Box::pin(deleted::refuse(shared, &token, cause, &account, &node, stream)).await;
    }
    session.handle(first, &node.id)?;
    let mut registration = Registration::new(shared, &token, &account, &node).await?;
    let proxy = registration.first().await?;
    session.state.may_lack_listeners = proxy.service.is_gateway();
    let mut stream = Stream::new(Arc::clone(shared), token, account, proxy, session)?;
    stream.has_exclusive_ports = has_exclusive_ports;
    stream.has_long_drain = has_long_drain;
    stream.version = EnvoyVersion::of(&node);
    stream.take_default();
    stream.authorize().await?;
    shared.proxies.deleted.forget(&stream.token, &stream.proxy.identity());
    let (connected, mut views) =
        Connected::new(&shared.proxies, &node.id, &stream.proxy.identity(), version(&node));
    tracing::info!(target: "agent::xds", proxy = node.id, version = version(&node), "a proxy connected");
    stream.update(responses).await?;
    let mut authorization = interval(AUTHORIZE_INTERVAL);
    authorization.set_missed_tick_behavior(MissedTickBehavior::Delay);
    authorization.reset();
    let mut retries = interval(RESEND_INTERVAL);
    retries.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut report = RejectionReport::new(shared, stream.token.clone(), &node.id);
    loop {
        report.update(&registration, &stream.session.state, stream.log.omission());
        let needs_ticks = stream.session.state.needs_ticks();
        let is_backlog_due = !stream.backlog.is_empty() && !stream.is_delivering();
        tokio::select! {
            () = std::future::ready(()), if is_backlog_due => stream.take_backlog(),
            request = requests.next() => {
                let Some(request) = request? else { return Ok(()) };
                if registration.is_local()
                    && Box::pin(crate::open_ports::keep(shared, &stream.proxy, &request)).await
                {
                    stream.replace(shared.local_proxy(&node.id)?)?;
                }
                stream.session.handle(request, &node.id)?;
                stream.answer(responses).await?;
                connected.update(stream.findings(), &stream.session.state);
                // A thousand further requests may be ready.
                tokio::task::yield_now().await;
                continue;
            }
            changes = stream.followers.changes() => stream.take_changes(changes),
            proxy = registration.next() => stream.replace(proxy?)?,
            Ok(()) = stream.default.changed() => stream.take_default(),
            _ = authorization.tick() => {
                if has_fallback {
                    Box::pin(check_servers(shared)).await?;
                }
                stream.authorize().await?;
                stream.log_awaited_input();
                // A change may remove the input or the cluster that holds the stream back.
                stream.take_backlog();
                stream.must_follow |= stream.lacks_targets;
                stream.requests_time = Duration::ZERO;
            }
            _ = retries.tick(), if needs_ticks => stream.session.state.tick(),
            Some(view) = views.recv() => stream.show(view).await,
        }
        stream.update(responses).await?;
        connected.update(stream.findings(), &stream.session.state);
    }
}

/// Returns the service of a proxy if its token may not represent it.
async fn refused_service(shared: &XdsContext, token: &Token, node: &Node) -> Option<String> {
    let service = match node.metadata.as_ref().and_then(|it| it.text(NODE_NAME)) {
        Some(_) => node.cluster.clone(),
        None => shared.local_proxy(&node.id).ok()?.identity(),
    };
    let status = shared.authorize(token, &service).await.err()?;
    (status.code() == Code::PermissionDenied).then_some(service)
}

/// Fails if changes cannot reach this agent. An agent that is only busy keeps its proxies, so that
/// their load does not move to the servers.
async fn check_servers(shared: &XdsContext) -> Result<(), Status> {
    let request = shared.backend.send("", Token::default(), operation::availability());
    let is_cut_off = match timeout(CUT_OFF_TIMEOUT, request).await {
        Ok(Ok(Availability::Full | Availability::Stale)) => false,
        Ok(Ok(Availability::CutOff | Availability::Empty)) | Err(_) => true,
        Ok(Err(error)) => error.is_outage(),
    };
    if is_cut_off {
        return Err(Status::new(Code::Unavailable, "the agent reaches no working server"));
    }
    Ok(())
}

/// Returns the parts of a proxy's description that a stream keeps.
pub(crate) fn essentials(node: Option<Node>) -> Result<Node, Status> {
    let mut node = node.filter(|node| !node.id.is_empty()).ok_or_else(|| {
        Status::new(Code::InvalidArgument, "the first request does not name the proxy")
    })?;
    if let Some(metadata) = &mut node.metadata {
        let kept = FLAGS.into_iter().chain([NODE_NAME]);
        metadata.fields = kept.filter_map(|key| metadata.fields.remove_entry(key)).collect();
    }
    let node_name = node.metadata.as_ref().and_then(|it| it.text(NODE_NAME)).unwrap_or_default();
    if node.id.len().max(node.cluster.len()).max(node_name.len()) > NAME_BYTES_MAX {
        let text = format!("the names of a proxy cannot exceed {NAME_BYTES_MAX} bytes");
        return Err(Status::new(Code::InvalidArgument, text));
    }
    Ok(node)
}

/// A session with the memory for it.
struct CountedSession {
    state: Session,
    memory: Reservation,
}

impl CountedSession {
    fn handle(&mut self, request: DeltaDiscoveryRequest, proxy: &str) -> Result<(), Status> {
        let rejections = self.state.handle(request);
        let rejections = rejections.map_err(|error| too_large(error.to_string()))?;
        self.reserve()?;
        for (kind, name, rejection) in rejections {
            let kind = kind.name();
            let reason = &rejection.reason;
            tracing::error!(target: "agent::xds", %proxy, kind, name, reason, "a proxy rejected a part of its configuration");
        }
        Ok(())
    }

    /// Adjusts the reservation to the size of the session.
    fn reserve(&self) -> Result<(), Status> {
        self.memory.resize(self.state.bytes()).map_err(exhausted)
    }
}

/// Returns the memory for the registration of a proxy, of which a stream may have its own copy.
fn registration_bytes(proxy: &Proxy) -> usize {
    let weight = server::cost::weight(&(&*proxy.service, &proxy.exposed_checks));
    usize::try_from(weight).unwrap_or(usize::MAX)
}

/// Returns the version of Envoy that a proxy reports; empty if it does not.
pub(crate) fn version(node: &Node) -> String {
    let version = node.user_agent_build_version.as_ref().and_then(|build| build.version.as_ref());
    version.map_or_else(String::new, |it| {
        format!("{}.{}.{}", it.major_number, it.minor_number, it.patch)
    })
}

impl Stream {
    fn new(
        shared: Arc<XdsContext>,
        token: Token,
        account: Account,
        proxy: Proxy,
        session: CountedSession,
    ) -> Result<Self, Status> {
        let followers =
            Followers::new(Arc::clone(&shared), &proxy.identity(), token.clone(), account.clone());
        Ok(Self {
            memory: account
                .try_reserve(Class::Stream, registration_bytes(&proxy))
                .map_err(exhausted)?,
            account,
            default: shared.default.subscribe(&shared.backend),
            has_default: false,
            shared,
            token,
            proxy,
            inputs: Inputs::default(),
            session,
            followers,
            has_exclusive_ports: false,
            has_long_drain: false,
            version: EnvoyVersion::NEWEST,
            lacked: Default::default(),
            must_follow: true,
            is_complete: false,
            is_too_large: false,
            lacks_targets: false,
            too_expensive: 0,
            backlog: Backlog::default(),
            requests_time: Duration::ZERO,
            log: Log::default(),
        })
    }

    /// Checks that the token may represent the service.
    async fn authorize(&self) -> Result<(), Status> {
        self.shared.authorize(&self.token, &self.proxy.identity()).await
    }

    /// Logs an input that holds back the configuration, if it also did so at the last call.
    fn log_awaited_input(&mut self) {
        let awaited = self.followers.keys().find(|key| !self.inputs.has(key));
        let is_known = self.log.new_ones(Topic::Awaited, Vec::from_iter(awaited)).is_empty();
        if let Some(input) = awaited.filter(|_| is_known) {
            let proxy = &*self.proxy.service.id;
            tracing::warn!(target: "agent::xds", proxy, ?input, "a proxy gets no changes until the servers answer a query; run `consul troubleshoot cluster`");
        }
    }

    /// Returns what works differently with the proxy's version of Envoy, and logs new findings.
    fn findings(&mut self) -> Vec<String> {
        let all = self.version.findings(self.lacked.into_iter().collect());
        for finding in self.log.new_ones(Topic::Version, Vec::from_iter(&all)) {
            tracing::warn!(target: "agent::xds", proxy = &*self.proxy.service.id, "{finding}");
        }
        all
    }

    /// Returns whether a gateway into the mesh has yet to get the routes that the stream has taken.
    fn is_delivering(&self) -> bool {
        self.proxy.service.kind.known().is_some_and(ServiceKind::is_edge)
            && (!self.is_complete || self.session.state.is_delivering())
    }

    fn take_changes(&mut self, changes: Vec<Change>) {
        let is_delivering = self.is_delivering();
        let changes = self.backlog.hold(changes, &self.inputs, is_delivering);
        self.apply(changes);
    }

    fn take_backlog(&mut self) {
        let mut changes = self.backlog.take();
        changes.retain(|(key, _)| self.inputs.has(key));
        self.apply(changes);
    }

    fn apply(&mut self, changes: Vec<Change>) {
        self.must_follow |= !self.is_complete;
        for (key, value) in changes {
            let kinds = affected(&key);
            let has_others = leads_to_others(&key);
            // A destination or the whole proxy may be closed for an input without memory.
            let concerns_all = value == Value::TooLarge || self.inputs.is_too_large(&key);
            if self.inputs.set(key, value) {
                self.session.state.outdate(if concerns_all { &Kind::ALL } else { kinds });
                self.must_follow |= has_others;
            }
        }
    }

    /// Uses the current default for intentions.
    fn take_default(&mut self) {
        let Some(allows) = *self.default.borrow_and_update() else { return };
        (self.proxy.allows_by_default, self.has_default) = (allows, true);
        self.session.state.outdate(&Kind::ALL);
        self.must_follow = true;
    }

    /// Uses a new registration.
    fn replace(&mut self, mut proxy: Proxy) -> Result<(), Status> {
        proxy.allows_by_default = self.proxy.allows_by_default;
        if proxy == self.proxy {
            return Ok(());
        }
        if proxy.identity() != self.proxy.identity() {
            return Err(Status::new(Code::Unavailable, "the proxy now represents another service"));
        }
        self.memory.resize(registration_bytes(&proxy)).map_err(exhausted)?;
        self.proxy = proxy;
        self.session.state.outdate(&Kind::ALL);
        self.must_follow = true;
        Ok(())
    }

    /// Follows the current inputs, and sends the responses that are due. Small configurations are
    /// throttled by token, and large ones computed one at a time. Returns the time of the former.
    async fn update(&mut self, to: &mut Responses) -> Result<Duration, Status> {
        let is_due = self.must_follow || (self.is_complete && self.session.state.is_outdated());
        if !is_due {
            return Ok(Duration::ZERO);
        }
        let admission = self.account.controller().clone();
        let permit = admission.throttle(self.token.clone());
        let permit = Box::pin(self.wait_for(permit)).await;
        let started = Instant::now();
        let is_done = self.advance(Limit::Quick(SizeLimits::get().proxy_bytes_max), to)?;
        let time = started.elapsed();
        drop(permit);
        if !is_done {
            self.update_large(to).await?;
        }
        Ok(time)
    }

    /// Like [`Self::update`], after a request. Each request can cause a computation, so many small
    /// ones count as a large one.
    async fn answer(&mut self, to: &mut Responses) -> Result<(), Status> {
        if self.requests_time > REQUESTS_TIME_MAX && self.session.state.is_outdated() {
            return self.update_large(to).await;
        }
        let time = self.update(to).await?;
        self.requests_time += time;
        Ok(())
    }

    /// Like [`Self::update`], for a large configuration.
    async fn update_large(&mut self, to: &mut Responses) -> Result<(), Status> {
        let bytes_max = SizeLimits::get().proxy_bytes_max;
        Box::pin(self.compute_large(|stream| stream.advance(Limit::Full(bytes_max), to)))
            .await
            .map(drop)
    }

    /// Waits until the stream may compute a large configuration, and does that on its own thread.
    async fn compute_large<T>(&mut self, compute: impl FnOnce(&mut Self) -> T) -> T {
        let account = self.account.clone();
        let _permit = self.wait_for(account.acquire(Queue::ProxyConfig, 1)).await;
        account.run_expensive(async { compute(self) }).await
    }

    /// Waits for a permit, and takes the changes of inputs until then.
    async fn wait_for<F: Future>(&mut self, permit: F) -> F::Output {
        let mut permit = pin!(permit);
        // Otherwise it would keep documents that no longer count toward any budget.
        loop {
            tokio::select! {
                permit = &mut permit => break permit,
                changes = self.followers.changes() => self.take_changes(changes),
            }
        }
    }

    /// Does what [`Self::update`] describes. Returns false if that needs a higher limit.
    fn advance(&mut self, limit: Limit, to: &mut Responses) -> Result<bool, Status> {
        if self.must_follow {
            let topic = (&*self.proxy.service.id, Topic::Wanted);
            let wanted = self.log.run(topic, limit, || required_inputs(&self.proxy, &self.inputs));
            let Ok(wanted) = wanted else { return Ok(false) };
            self.follow(wanted).map_err(exhausted)?;
        }
        // Until all inputs are known, the proxy keeps what it has.
        if !self.is_complete || !self.session.state.is_outdated() {
            return Ok(true);
        }
        let (responses, is_done) = self.responses(limit);
        self.session.reserve()?;
        responses.into_iter().try_for_each(|response| to.send(&response, &self.account))?;
        Ok(is_done)
    }

    /// Subscribes to inputs. Without any, it keeps the current ones, whose change may help.
    fn follow(&mut self, wanted: Option<Wanted>) -> Result<(), Overloaded> {
        if std::mem::replace(&mut self.is_too_large, wanted.is_none()) != wanted.is_none() {
            self.session.state.outdate(&Kind::ALL);
        }
        (self.must_follow, self.is_complete) = (false, self.has_default);
        let Some(Wanted { basic, further }) = wanted else { return Ok(()) };
        let (basic, refused) = self.inputs.select(basic, SizeLimits::get().proxy_queries_bytes_max);
        let count = basic.len() + further.len();
        let refused_bytes = refused.iter().map(InputKey::key_bytes).sum();
        self.followers.follow(Wanted { basic, further }, refused_bytes)?;
        self.lacks_targets = self.followers.keys().len() < count;
        if self.lacks_targets && self.account.controller().is_under_pressure() {
            // Without its stream, a proxy that has reconnected keeps the instances of these
            // targets.
            return Err(self.account.controller().memory_error());
        }
        let proxy = &*self.proxy.service.id;
        if !self
            .log
            .new_ones(Topic::Targets, Vec::from_iter(self.lacks_targets.then_some(())))
            .is_empty()
        {
            tracing::error!(target: "agent::xds", proxy, "no memory for all targets of a proxy, so some have no instances; use fewer subsets and splits, or add memory to the agent");
        }
        let followers = &self.followers;
        let mut has_changed = self.inputs.retain(|key| followers.has(key) || refused.contains(key));
        for key in refused {
            has_changed |= self.inputs.set(key, Value::TooLarge);
        }
        if has_changed {
            self.session.state.outdate(&Kind::ALL);
        }
        self.is_complete = self.has_default && followers.keys().all(|key| self.inputs.has(key));
        Ok(())
    }

    /// Returns the responses that are due, and false if further ones need a higher limit.
    fn responses(&mut self, limit: Limit) -> (Vec<DeltaDiscoveryResponse>, bool) {
        let proxy = &*self.proxy.service.id;
        let log = &mut self.log;
        let read = || {
            let mut snapshot =
                (!self.is_too_large).then(|| Snapshot::new(&self.proxy, &self.inputs))?;
            snapshot.has_exclusive_ports = self.has_exclusive_ports;
            snapshot.has_long_drain = self.has_long_drain;
            snapshot.version = self.version;
            snapshot.searches = self.session.state.searches();
            Some((snapshot.blocked(), snapshot.ignored(), snapshot.too_expensive(), snapshot))
        };
        let Ok(read) = log.run((proxy, Topic::Destinations), limit, read) else {
            return (Vec::new(), false);
        };
        let (blocked, ignored, mut expensive, mut snapshot) = match read.flatten() {
            Some((blocked, ignored, expensive, it)) => (blocked, ignored, expensive, Some(it)),
            None => Default::default(),
        };
        let hash = HASHER.hash_one(&expensive);
        if std::mem::replace(&mut self.too_expensive, hash) != hash {
            // A change of instances can cause this, and does not outdate the listeners by itself.
            self.session.state.outdate(&Kind::ALL);
        }
        if self.session.state.may_change_access() {
            let note = &mut self.session.state.note;
            let count = || snapshot.as_mut().map(|it| it.count_revocations(note));
            match log.run((proxy, Topic::Revocations), limit, count).map(Option::flatten) {
                Ok(Some(next)) => *note = next,
                Ok(None) => snapshot = None,
                Err(TooLarge) => return (Vec::new(), false),
            }
        }
        expensive.truncate(REPORTS_MAX);
        for destination in log.new_ones(Topic::TooExpensive, expensive) {
            tracing::warn!(target: "agent::xds", %proxy, destination, "a proxy leaves out a service whose team needs too much of its memory; that team must use fewer subsets, ports or routes, or smaller hash rings");
        }
        for (traffic, setting) in log.new_ones(Topic::Blocked, blocked) {
            tracing::error!(target: "agent::xds", %proxy, traffic, setting, "a proxy denies traffic because it cannot enforce a setting; remove the setting");
        }
        for setting in log.new_ones(Topic::Ignored, ignored) {
            tracing::warn!(target: "agent::xds", %proxy, setting, "a setting of a proxy is invalid or not supported, and has no effect");
        }
        for input in
            log.new_ones(Topic::Inputs, self.inputs.too_large().take(REPORTS_MAX).collect())
        {
            tracing::error!(target: "agent::xds", %proxy, ?input, "no memory for a part of a proxy's configuration, so its traffic is denied; add memory to the agent, or use fewer or smaller upstreams");
        }
        // Callers of a mesh gateway choose its clusters by name, without a route.
        self.session.state.drains_clusters = self.proxy.service.kind != ServiceKind::MeshGateway
            && !log.has(Topic::Blocked)
            && log.omission().is_none();
        let mut is_done = true;
        let responses = self.session.state.respond(|kind, subscribed| {
            let compute = || snapshot.as_ref().map(|snapshot| snapshot.resources(kind));
            let computed = log.run((proxy, Topic::Resources(kind)), limit, compute);
            is_done = computed.is_ok();
            let (mut resources, errors) = computed.ok()?.flatten().unwrap_or_default();
            self.lacked[kind as usize] = resources.iter().map(|it| it.lacked).collect();
            let complete = snapshot.as_ref().filter(|_| !log.has(Topic::Resources(kind)));
            let present: BTreeSet<&str> = resources.iter().map(|it| it.name.as_str()).collect();
            let missing = subscribed.iter().filter(|name| !present.contains(name.as_str()));
            let replacements = Vec::from_iter(missing.filter_map(|name| match complete {
                Some(snapshot) => snapshot.tombstone(kind, name),
                None => Resource::empty(kind, name),
            }));
            resources.extend(replacements);
            for (name, error) in errors.into_iter().take(REPORTS_MAX) {
                tracing::error!(target: "agent::xds", %proxy, name, %error, "a part of a proxy's configuration cannot be used");
            }
            Some(resources)
        });
        (responses, is_done)
    }

    /// Answers a request for the current configuration. As JSON, it needs more memory than for the
    /// proxy.
    async fn show(&mut self, view: ConfigRequest) {
        let show = |stream: &mut Self| {
            let compute = || {
                let mut snapshot = Snapshot::new(&stream.proxy, &stream.inputs);
                snapshot.has_exclusive_ports = stream.has_exclusive_ports;
                snapshot.has_long_drain = stream.has_long_drain;
                snapshot.version = stream.version;
                snapshot.count_revocations(&stream.session.state.note);
                configuration(&snapshot)
            };
            let shown = Limit::Full(SizeLimits::get().proxy_bytes_max).run(compute);
            // The requester may have disconnected.
            let _ = view.send(shown.map(|(mut shown, omitted)| {
                if !omitted.is_empty() {
                    shown["omitted"] = omitted.into();
                }
                shown
            }));
        };
        Box::pin(self.compute_large(show)).await;
    }
}
