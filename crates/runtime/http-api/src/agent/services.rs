//! Services of this agent: list, read, health, register, deregister and maintenance mode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::{Level, Resource};
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, StatusCode};
use local::ServiceSpec;
use model::agentless::{List, ProbedCheck, SharedChange, is_shared_node};
use model::{AgentService, CheckServiceNode, HealthCheck, NodeService, ServiceId, Token};
use server::acl::Caller;
use tokio::time::Instant;

use super::checks::RowFilter;
use super::keys::{self, Key};
use super::shared::{self, Named, Wanted};
use super::views::{HealthView, check_of_health, with_hash};
use super::{authorize, central, done, enable_of, registered, tail_text};
use crate::decode;
use crate::extract::Call;
use crate::reply::{Failure, HttpResult, Reply};

const REASON: HeaderName = HeaderName::from_static("x-consul-reason");
const CONTENT_HASH: HeaderName = HeaderName::from_static("x-consul-contenthash");

/// Default wait time of a hash-based blocking query.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);
/// Maximum wait time of a hash-based blocking query.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// `GET /v1/agent/services`
pub async fn services(call: &Call<'_>) -> HttpResult {
    let caller = call.caller().await?;
    let filter = super::checks::filter_of(
        call,
        &filter::NODE_SERVICE,
        "Failed to create boolean expression evaluator: ",
    )?;
    let unusable = shared::unusable_ids(call, List::Services).await?;
    let shared = shared::services(call).await?;
    let mut all = shared::with_local(call, shared, |registry| {
        let row = |service| (call.state.node_name.clone(), Arc::clone(service));
        let local = registry.services().values();
        local.map(|it| (it.source, &it.service.id, row(&it.service))).collect()
    });
    let count = all.len();
    all.retain(|(_, (_, it))| caller.allows(Resource::Service, &*it.service, Level::Read));
    let is_filtered = all.len() < count;
    let entries =
        all.iter().map(|(relation, (node, it))| (*relation, it.id.as_str(), node.as_str()));
    let mut rendered = BTreeMap::new();
    for (key, (_, (_, service))) in keys::assign(call, &unusable, entries).into_iter().zip(&all) {
        let view = AgentService::new(service, &call.state.datacenter);
        if RowFilter::passes(filter.as_ref(), &view)? {
            rendered.insert(key, view);
        }
    }
    Ok(Reply::json_of(&rendered)?.with_hidden_rows(is_filtered))
}

/// `GET /v1/agent/service/:id`. With `?hash` it waits until the service or its central settings
/// have changed.
pub async fn service(call: &Call<'_>) -> HttpResult {
    let id = Key::of(call).id;
    let wanted = call.query.text("hash");
    let wait = match call.query.text("wait") {
        "" => WAIT_DEFAULT,
        text => model::parse_duration(text)
            .map_err(|_| Failure::bad_request("Invalid wait time"))?
            .min(WAIT_MAX),
    };
    let deadline = Instant::now() + wait;
    let mut changes = call.state.agent.local.watch();
    loop {
        changes.borrow_and_update();
        let known = Some(wanted).filter(|it| !it.is_empty() && Instant::now() < deadline);
        // After a change or the timeout, the service is read again.
        let (shared, entries) = match read_service(call, &id, known).await? {
            Found::Changed(reply) => return Ok(reply),
            Found::Unchanged { shared, entries } => (shared, entries),
        };
        let registration = async {
            match &shared {
                Some(it) => shared::await_change(call, it, deadline - Instant::now()).await,
                None => drop(changes.changed().await),
            }
        };
        tokio::select! {
            () = registration => {}
            () = entries.changed(call, deadline) => {}
        }
    }
}

/// Service as far as a waiting request may keep it. Its rows would outlive their replacement.
enum Found {
    /// It differs from the one that the caller knows.
    Changed(Reply),
    Unchanged {
        shared: Option<shared::Version>,
        entries: central::Sources,
    },
}

/// Reads a service, and compares it with the hash that the caller knows.
async fn read_service(call: &Call<'_>, id: &str, known: Option<&str>) -> Result<Found, Failure> {
    // The permissions may have changed during a wait.
    let caller = call.caller().await?;
    let local = &call.state.agent.local;
    let own = local.with_registry(|it| it.services().get(id).map(|it| Arc::clone(&it.service)));
    let own = own.map(|service| CheckServiceNode {
        node: local.node(),
        service,
        checks: Vec::new().into(),
    });
    let rows = shared::with_id(call, id, own).await?;
    let Some(row @ CheckServiceNode { service, node, .. }) = rows.first() else {
        return Err(Failure::new(StatusCode::NOT_FOUND, format!("unknown service ID: {id}")));
    };
    caller.require(Resource::Service, &*service.service, Level::Read)?;
    let shared = is_shared_node(&node.node).then(|| row.into());
    let mut service = Arc::clone(service);
    drop(rows);
    let entries = Box::pin(central::add(call, &caller, &mut service)).await?;
    let (view, hash) = with_hash(AgentService::new(&service, &call.state.datacenter));
    if known == Some(&hash) {
        return Ok(Found::Unchanged { shared, entries });
    }
    let hash = HeaderValue::try_from(hash).map_err(|error| Failure::internal(error.to_string()))?;
    Ok(Found::Changed(Reply::json_of(&view)?.with_header(CONTENT_HASH, hash)))
}

/// `PUT /v1/agent/service/register`
pub async fn register_service(call: &mut Call<'_>) -> HttpResult {
    let mut spec: ServiceSpec =
        decode::read_with(&call.take_body().await?, |body| decode::definition(body))?;
    if spec.token == Token::default() {
        spec.token = call.sent_token();
    }
    let author = authorize::of_registration(call, &spec).await?;
    super::owner::stamp(call, &mut spec);
    let replace = call.query.has("replace-existing-checks");
    if shared::register_service(call, &spec, &author, replace).await? {
        return done();
    }
    shared::refuse_duplicate(call, &spec).await?;
    call.state.agent.local.register_service(&spec, &author, replace).await?;
    registered(call).await
}

/// Refuses a request for the agent in `?node` that a load balancer has sent to another one.
fn require_named_agent(call: &Call<'_>) -> Result<(), Failure> {
    match call.query.get("node") {
        Some(node) if !model::same_name(node, &call.state.node_name) => Err(Failure::new(
            StatusCode::CONFLICT,
            "this is not the agent in ?node; send the request to the address of that agent",
        )),
        _ => Ok(()),
    }
}

/// `PUT /v1/agent/service/deregister/:id`
pub async fn deregister_service(call: &Call<'_>) -> HttpResult {
    require_named_agent(call)?;
    let id = ServiceId::from(Key::of(call).id);
    let removal = || SharedChange::DeregisterService(id.clone());
    if shared::change(call, Named::Service(&id), removal).await? {
        return done();
    }
    let author = authorize::of_service(call, &id).await?;
    call.state.agent.local.deregister_service(&id, &author).await?;
    registered(call).await
}

/// `PUT /v1/agent/service/maintenance/:id`
pub async fn service_maintenance(call: &Call<'_>) -> HttpResult {
    require_named_agent(call)?;
    let id = ServiceId::from(Key::of(call).id);
    if id.is_empty() {
        return Err(Failure::bad_request("Missing service ID"));
    }
    let enable = enable_of(call)?;
    let local = &call.state.agent.local;
    let change = || {
        if enable {
            let check = local.shared_maintenance(&id, call.query.text("reason"));
            SharedChange::RegisterCheck(Box::new(ProbedCheck::from(&check)))
        } else {
            SharedChange::EndMaintenance(id.clone())
        }
    };
    if shared::change(call, Named::Service(&id), change).await? {
        return done();
    }
    let author = authorize::of_service(call, &id).await?;
    local
        .set_service_maintenance(&id, enable, call.query.text("reason"), call.sent_token(), &author)
        .await?;
    registered(call).await
}

/// `PUT /v1/agent/maintenance`
pub async fn maintenance(call: &Call<'_>) -> HttpResult {
    require_named_agent(call)?;
    let enable = enable_of(call)?;
    let author = authorize::author(call).await?;
    call.state
        .agent
        .local
        .set_node_maintenance(enable, call.query.text("reason"), call.sent_token(), &author)
        .await?;
    registered(call).await
}

/// `GET /v1/agent/health/service/id/:id`
pub async fn service_health_by_id(call: &Call<'_>) -> HttpResult {
    let id = Key::of(call).id;
    if id.is_empty() {
        return Err(Failure::internal("Bad request: Missing serviceID"));
    }
    let caller = call.caller().await?;
    let own = local_instances(call, Wanted::Id(&id)).pop();
    let mut found = shared::with_id(call, &id, own).await?;
    if found.len() > 1 {
        found.retain(|row| caller.allows(Resource::Service, &*row.service.service, Level::Read));
    }
    let Some(first) = found.first() else {
        let reason = format!("ServiceId {id} not found");
        let body = if is_text(call) {
            Reply::json_of(&reason)?
        } else {
            let none = HealthView { aggregated_status: "critical", service: None, checks: None };
            Reply::json_of(&none)?
        };
        return reasoned(body.with_status(StatusCode::NOT_FOUND), &reason);
    };
    caller.require(Resource::Service, &*first.service.service, Level::Read)?;
    let health_of = |row| health_of(row, &caller, &call.state.datacenter);
    let mut health = health_of(first);
    // Another service with this ID must not hide a failure.
    if found.iter().any(|row| row.service.service != first.service.service) {
        let all = found.iter().map(health_of);
        health = all.max_by_key(|it| severity(it.aggregated_status)).unwrap_or(health);
    }
    answer_health(call, health.aggregated_status, Reply::json_of(&health)?)
}

/// `GET /v1/agent/health/service/name/:name`
pub async fn service_health_by_name(call: &Call<'_>) -> HttpResult {
    let name = tail_text(call);
    if name.is_empty() {
        return Err(Failure::internal("Bad request: Missing service Name"));
    }
    let caller = call.caller().await?;
    caller.require(Resource::Service, &name, Level::Read)?;
    let shared = shared::instances(call, Wanted::Name(&name)).await?;
    let local = local_instances(call, Wanted::Name(&name));
    let all =
        local.iter().chain(&shared).map(|row| health_of(row, &caller, &call.state.datacenter));
    let all = Vec::from_iter(all);
    if all.is_empty() {
        let reason = format!("ServiceName {name} Not Found");
        let body = if is_text(call) { plain_text(reason.clone()) } else { Reply::json_of(&all)? };
        return reasoned(body.with_status(StatusCode::NOT_FOUND), &reason);
    }
    let worst =
        all.iter().map(|health| health.aggregated_status).max_by_key(|status| severity(status));
    answer_health(call, worst.unwrap_or("passing"), Reply::json_of(&all)?)
}

/// Returns instances of this agent, with their checks and the checks of the node.
fn local_instances(call: &Call<'_>, wanted: Wanted<'_>) -> Vec<CheckServiceNode> {
    let local = &call.state.agent.local;
    local.with_registry(|registry| {
        let row = |service: &Arc<NodeService>| {
            let of = |id: &ServiceId| {
                Vec::from_iter(registry.entries_of(id).map(|it| Arc::clone(&it.check)))
            };
            CheckServiceNode {
                node: local.node(),
                service: Arc::clone(service),
                checks: [of(&ServiceId::default()), of(&service.id)].concat().into(),
            }
        };
        let services = registry.services();
        match wanted {
            Wanted::Id(id) => Vec::from_iter(services.get(id).map(|it| row(&it.service))),
            Wanted::Name(name) => {
                let all = services.values().map(|entry| &entry.service);
                all.filter(|it| *it.service == *name).map(row).collect()
            }
        }
    })
}

fn is_text(call: &Call<'_>) -> bool {
    call.wants_text("text")
}

/// Returns text without a charset in the content type, as in Consul.
fn plain_text(text: String) -> Reply {
    Reply::text(StatusCode::OK, text)
        .with_header(CONTENT_TYPE, HeaderValue::from_static("text/plain"))
}

fn reasoned(reply: Reply, reason: &str) -> HttpResult {
    // Omit the header if the reason contains invalid characters; the body contains it as well.
    Ok(match HeaderValue::try_from(reason) {
        Ok(value) => reply.with_header(REASON, value),
        Err(_) => reply,
    })
}

fn severity(status: &str) -> u8 {
    match status {
        "maintenance" => 3,
        "critical" => 2,
        "warning" => 1,
        _ => 0,
    }
}

fn answer_health(call: &Call<'_>, status: &'static str, json: Reply) -> HttpResult {
    let code = match status {
        "passing" => StatusCode::OK,
        "warning" => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let reply = if is_text(call) { plain_text(status.to_owned()) } else { json };
    reasoned(reply.with_status(code), status)
}

/// Returns the health of an instance: its own checks, then the checks of the node. Hidden checks of
/// the node only count for the status, so that load balancers still notice its maintenance.
fn health_of<'a>(
    row: &'a CheckServiceNode,
    caller: &Caller,
    datacenter: &'a str,
) -> HealthView<'a> {
    let mut checks: Vec<&HealthCheck> = row.checks.iter().map(|check| &**check).collect();
    checks.sort_by_key(|check| check.service_id.is_empty());
    let is_visible = |check: &&HealthCheck| {
        !check.service_id.is_empty() || caller.allows(Resource::Node, &*check.node, Level::Read)
    };
    HealthView {
        aggregated_status: server::endpoint::aggregate(checks.iter().copied()),
        service: Some(AgentService::new(&row.service, datacenter)),
        checks: Some(checks.into_iter().filter(is_visible).map(check_of_health).collect()),
    }
}
