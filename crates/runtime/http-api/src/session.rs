//! `/v1/session`.

use std::borrow::Cow;

use http::{HeaderName, HeaderValue, StatusCode};
use lenient::Node;
use model::{
    CheckId, Json, NodeName, SERF_CHECK_ID, ServiceCheck, Session, SessionBehavior, SessionId,
};
use serde::{Deserialize, Serialize};
use server::operation;
use server::request::{Query, Write};
use uuid::Uuid;

use super::decode::{read_open, read_with};
use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};

const MISSING_SESSION: &str = "Missing session";

/// Default lock delay in nanoseconds.
const LOCK_DELAY: i64 = 15_000_000_000;

/// Lock delays below this value are interpreted as seconds instead of nanoseconds.
const LOCK_DELAY_SECONDS_BELOW: i64 = 1000;

/// Fields of the `create` body that were provided.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CreateFields {
    name: String,
    datacenter: String,
    /// Name of `datacenter` in the options of client libraries.
    #[serde(rename = "DC")]
    dc: String,
    node: Option<NodeName>,
    lock_delay: Json,
    behavior: String,
    #[serde(rename = "TTL")]
    ttl: String,
    node_checks: Option<Vec<CheckId>>,
    service_checks: Option<Vec<ServiceCheck>>,
    checks: Option<Vec<CheckId>>,
}

impl CreateFields {
    /// Returns whether the session asks for a node, or only for the check of the agent.
    fn names_its_node(&self) -> bool {
        let of_services = self.service_checks.iter().flatten().map(|check| &check.id);
        let of_node = self.checks.iter().chain(&self.node_checks).flatten();
        let mut checks = of_node.chain(of_services).peekable();
        self.node.is_some()
            || checks.peek().is_some() && checks.all(|id| id.as_str() == SERF_CHECK_ID)
    }
}

/// Creates a session. The ID is generated here, so that retrying the request does not create a
/// duplicate.
pub async fn create(call: &mut Call<'_>) -> HttpResult {
    #[derive(Serialize)]
    struct Created<'a> {
        #[serde(rename = "ID")]
        id: &'a str,
    }
    let body = call.take_body().await?;
    let given: CreateFields =
        if body.is_empty() { CreateFields::default() } else { read_open(&body)? };
    let datacenter =
        if call.is_elsewhere() { call.query.text("dc") } else { &call.state.datacenter };
    if [&given.datacenter, &given.dc].iter().any(|it| !["", datacenter].contains(&it.as_str())) {
        return Err(Failure::bad_request("Datacenter in the body has no effect; use ?dc"));
    }
    let may_be_shared = !given.names_its_node();
    let session = session_of(given, &body, &call.state.node_name)?;
    let id = session.id.clone();
    if !(may_be_shared && crate::agent::shared::create_session(call, &session).await?) {
        call.write_in(call.query.text("dc"), Write::SessionCreate(session)).await?;
    }
    Reply::json_of(&Created { id: &id })
}

fn session_of(given: CreateFields, body: &[u8], own_node: &NodeName) -> Result<Session, Failure> {
    let failed = |reason: &dyn std::fmt::Display| {
        Failure::bad_request(format!("Request decode failed: {reason}"))
    };
    let behavior = match given.behavior.as_str() {
        "" | "release" => SessionBehavior::Release,
        "delete" => SessionBehavior::Delete,
        other => return Err(Failure::internal(format!("Invalid Behavior setting '{other}'"))),
    };
    let (node_checks, checks) = bindings(body, given.node_checks, given.checks);
    Ok(Session {
        id: SessionId::from(Uuid::new_v4().to_string()),
        name: given.name,
        node: given.node.unwrap_or_else(|| own_node.clone()),
        lock_delay: lock_delay(&given.lock_delay).map_err(|error| failed(&error))?,
        behavior,
        ttl: given.ttl,
        node_checks,
        service_checks: given.service_checks,
        checks,
        ..Session::default()
    })
}

/// Returns the checks on which a session depends, from both fields that can contain them. An
/// explicitly empty field removes the default of the other one, but not the checks that it names.
fn bindings(
    body: &[u8],
    node_checks: Option<Vec<CheckId>>,
    checks: Option<Vec<CheckId>>,
) -> (Option<Vec<CheckId>>, Vec<CheckId>) {
    let serf = || vec![CheckId::from(SERF_CHECK_ID)];
    if is_null(body, "Checks") || checks.as_ref().is_some_and(Vec::is_empty) {
        return (Some(node_checks.unwrap_or_default()), Vec::new());
    }
    let node_checks =
        if is_null(body, "NodeChecks") { None } else { Some(node_checks.unwrap_or_else(serf)) };
    let adds_nothing = checks == Some(serf()) && checks == node_checks;
    (node_checks, checks.filter(|_| !adds_nothing).unwrap_or_default())
}

fn is_null(body: &[u8], name: &str) -> bool {
    let is_null = |(key, value): &(Cow<'_, str>, Node<'_>)| {
        lenient::same_name(key, name) && *value == Node::Null
    };
    read_with(body, |body| Ok(matches!(body, Node::Map(pairs) if pairs.iter().any(is_null))))
        == Ok(true)
}

fn lock_delay(given: &Json) -> Result<i64, lenient::Error> {
    let delay = if given.is_null() {
        LOCK_DELAY
    } else {
        lenient::decode::<model::Nanos>(&given.into(), &lenient::ignore)?.0
    };
    Ok(if delay < LOCK_DELAY_SECONDS_BELOW { delay.wrapping_mul(1_000_000_000) } else { delay })
}

/// Destroys a session if it exists.
pub async fn destroy(call: &mut Call<'_>) -> HttpResult {
    let id = SessionId::new(call.name(MISSING_SESSION)?);
    Ok(Reply::boolean(call.write_in(call.query.text("dc"), Write::SessionDestroy(id)).await?))
}

/// Renews the TTL of a session.
pub async fn renew(call: &mut Call<'_>) -> HttpResult {
    call.read_options()?;
    let id = SessionId::new(call.name(MISSING_SESSION)?);
    match call.send(operation::renew_session(id.clone())).await? {
        Some(session) => Reply::json_of(&[session]),
        None => Err(Failure::new(StatusCode::NOT_FOUND, format!("Session id '{id}' not found"))),
    }
}

/// Returns one session as a list with at most one element. If the leader responds, it includes the
/// remaining TTL.
pub async fn info(call: &mut Call<'_>) -> HttpResult {
    call.read_options()?;
    let id = SessionId::new(call.name(MISSING_SESSION)?);
    read(call, Query::Session { id }).await
}

/// Returns all sessions.
pub async fn list(call: &mut Call<'_>) -> HttpResult {
    read(call, Query::Sessions).await
}

/// Returns the sessions of a node.
pub async fn node(call: &mut Call<'_>) -> HttpResult {
    call.read_options()?;
    let node = NodeName::new(call.name("Missing node name")?);
    read(call, Query::NodeSessions { node }).await
}

async fn read(call: &mut Call<'_>, query: Query) -> HttpResult {
    const TTL: HeaderName = HeaderName::from_static("x-concord-session-ttl");
    let options = call.read_options()?;
    let (meta, body) = call.read_json(options, query).await.map_err(Failure::with_read_headers)?;
    let reply = Reply::json(body.json).with_read(&meta);
    let Some(left) = meta.session_ttl_ms else { return Ok(reply) };
    let text = format!("{}.{:03}s", left / 1000, left % 1000);
    Ok(match HeaderValue::try_from(text) {
        Ok(value) => reply.with_header(TTL, value),
        Err(_) => reply,
    })
}
