//! Services of this agent: list, read, health, register, deregister and maintenance mode.

use std::time::Duration;

use acl::{Level, Resource};
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, StatusCode};
use local::{Registry, ServiceSpec};
use model::{AgentService, HealthCheck, NodeService, ServiceId, Token};
use server::acl::Caller;
use tokio::time::Instant;

use super::views::{HealthView, aggregate, check_of_health, with_hash};
use super::{authorize, enable_of, registered, tail_text};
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
    call.refuse_namespace()?;
    let caller = call.caller().await?;
    let filter = super::checks::filter_of(
        call,
        &filter::NODE_SERVICE,
        "Failed to create boolean expression evaluator: ",
    )?;
    call.state.agent.local.with_registry(|registry| {
        let (mut rendered, mut is_filtered) = (serde_json::Map::new(), false);
        for (id, entry) in registry.services() {
            if !caller.allows(Resource::Service, &*entry.service.service, Level::Read) {
                is_filtered = true;
                continue;
            }
            let view =
                serde_json::to_value(AgentService::new(&entry.service, &call.state.datacenter))
                    .map_err(|error| Failure::internal(error.to_string()))?;
            if filter.as_ref().is_none_or(|filter| filter.matches(&view)) {
                rendered.insert(id.to_string(), view);
            }
        }
        Ok(Reply::json_of(&rendered)?.with_hidden_rows(is_filtered))
    })
}

/// `GET /v1/agent/service/:id`. With `?hash` it waits until the service has changed.
pub async fn service(call: &Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let id = tail_text(call);
    let wanted = call.query.text("hash");
    let wait = match call.query.text("wait") {
        "" => WAIT_DEFAULT,
        text => model::parse_duration(text)
            .map_err(|_| Failure::bad_request("Invalid wait time"))?
            .min(WAIT_MAX),
    };
    let deadline = Instant::now() + wait;
    let local = &call.state.agent.local;
    let mut changes = local.watch();
    loop {
        changes.borrow_and_update();
        // The permissions may have changed during the wait.
        let caller = call.caller().await?;
        let found = local.with_registry(|registry| {
            let entry = registry.services().get(id.as_str())?;
            let (view, hash) = with_hash(AgentService::new(&entry.service, &call.state.datacenter));
            let allowed = caller.require(Resource::Service, &*entry.service.service, Level::Read);
            Some((allowed.map_err(Failure::from).and_then(|()| Reply::json_of(&view)), hash))
        });
        let Some((reply, hash)) = found else {
            return Err(Failure::new(StatusCode::NOT_FOUND, format!("unknown service ID: {id}")));
        };
        let reply = reply?;
        let timed_out = Instant::now() >= deadline;
        if wanted.is_empty() || wanted != hash || timed_out {
            let value = HeaderValue::try_from(hash)
                .map_err(|error| Failure::internal(error.to_string()))?;
            return Ok(reply.with_header(CONTENT_HASH, value));
        }
        // After a change or the timeout, the service is read again.
        let _ = tokio::time::timeout_at(deadline, changes.changed()).await;
    }
}

/// `PUT /v1/agent/service/register`
pub async fn register_service(call: &mut Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let mut spec: ServiceSpec =
        crate::decode::read_definition(&lenient::Node::parse(&call.take_body().await?)?)?;
    if spec.token == Token::default() {
        spec.token = call.token();
    }
    let author = authorize::of_registration(call, &spec).await?;
    let replace = call.query.has("replace-existing-checks");
    call.state.agent.local.register_service(&spec, &author, replace).await?;
    registered(call).await
}

/// `PUT /v1/agent/service/deregister/:id`
pub async fn deregister_service(call: &Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let id = ServiceId::from(tail_text(call));
    let author = authorize::of_service(call, &id).await?;
    call.state.agent.local.deregister_service(&id, &author).await?;
    registered(call).await
}

/// `PUT /v1/agent/service/maintenance/:id`
pub async fn service_maintenance(call: &Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let id = ServiceId::from(tail_text(call));
    if id.is_empty() {
        return Err(Failure::bad_request("Missing service ID"));
    }
    let enable = enable_of(call)?;
    let author = authorize::of_service(call, &id).await?;
    let local = &call.state.agent.local;
    local
        .set_service_maintenance(&id, enable, call.query.text("reason"), call.token(), &author)
        .await?;
    registered(call).await
}

/// `PUT /v1/agent/maintenance`
pub async fn maintenance(call: &Call<'_>) -> HttpResult {
    let enable = enable_of(call)?;
    let author = authorize::author(call).await?;
    call.state
        .agent
        .local
        .set_node_maintenance(enable, call.query.text("reason"), call.token(), &author)
        .await?;
    registered(call).await
}

/// `GET /v1/agent/health/service/id/:id`
pub async fn service_health_by_id(call: &Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let id = tail_text(call);
    if id.is_empty() {
        return Err(Failure::internal("Bad request: Missing serviceID"));
    }
    let caller = call.caller().await?;
    call.state.agent.local.with_registry(|registry| {
        let Some(entry) = registry.services().get(id.as_str()) else {
            let reason = format!("ServiceId {id} not found");
            let body = if is_text(call) {
                Reply::json_of(&reason)?
            } else {
                let none =
                    HealthView { aggregated_status: "critical", service: None, checks: None };
                Reply::json_of(&none)?
            };
            return reasoned(body.with_status(StatusCode::NOT_FOUND), &reason);
        };
        caller.require(Resource::Service, &*entry.service.service, Level::Read)?;
        let health = health_of(registry, &caller, &entry.service, &call.state.datacenter);
        let status = health.aggregated_status;
        answer_health(call, status, Reply::json_of(&health)?)
    })
}

/// `GET /v1/agent/health/service/name/:name`
pub async fn service_health_by_name(call: &Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let name = tail_text(call);
    if name.is_empty() {
        return Err(Failure::internal("Bad request: Missing service Name"));
    }
    let caller = call.caller().await?;
    caller.require(Resource::Service, &name, Level::Read)?;
    call.state.agent.local.with_registry(|registry| {
        let named = registry.services().values().filter(|entry| *entry.service.service == *name);
        let all: Vec<HealthView<'_>> = named
            .map(|entry| health_of(registry, &caller, &entry.service, &call.state.datacenter))
            .collect();
        if all.is_empty() {
            let reason = format!("ServiceName {name} Not Found");
            let body =
                if is_text(call) { plain_text(reason.clone()) } else { Reply::json_of(&all)? };
            return reasoned(body.with_status(StatusCode::NOT_FOUND), &reason);
        }
        let worst =
            all.iter().map(|health| health.aggregated_status).max_by_key(|status| severity(status));
        answer_health(call, worst.unwrap_or("passing"), Reply::json_of(&all)?)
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

/// Returns the health of an instance: its own checks, then those of the node. Hidden checks of the
/// node only count for the status, so that load balancers still notice its maintenance.
fn health_of<'a>(
    registry: &'a Registry,
    caller: &Caller,
    service: &'a NodeService,
    datacenter: &'a str,
) -> HealthView<'a> {
    let of = |id: &str| -> Vec<&HealthCheck> {
        registry
            .checks()
            .values()
            .map(|entry| &*entry.check)
            .filter(|check| *check.service_id == *id)
            .collect()
    };
    let mut checks = of(&service.id);
    checks.extend(of(""));
    let is_visible = |check: &&HealthCheck| {
        !check.service_id.is_empty() || caller.allows(Resource::Node, &*check.node, Level::Read)
    };
    HealthView {
        aggregated_status: aggregate(checks.iter().copied()),
        service: Some(AgentService::new(service, datacenter)),
        checks: Some(checks.into_iter().filter(is_visible).map(check_of_health).collect()),
    }
}
