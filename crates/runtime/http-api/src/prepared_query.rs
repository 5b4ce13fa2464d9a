//! `/v1/query`.

use std::sync::Arc;

use backend::query_cache::Execution;
use http::header::HeaderValue;
use http::{Method, StatusCode};
use model::{NodeName, PreparedQuery, QueryExecution};
use serde::Serialize;
use server::operation;
use server::request::{
    Consistency, ExecuteQuery, Query, QueryChange, QuerySource, ReadMeta, Write,
};
use tokio::time::Instant;
use uuid::Uuid;

use super::cached::mark_hit;
use super::extract::{Call, parse_bool};
use super::reply::{Failure, HttpResult, Reply};
use super::wan_addresses::with_wan_addresses;

/// Common fields at the end of query responses.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct WithQueryMeta<'a, T> {
    #[serde(flatten)]
    response: &'a T,
    index: u64,
    last_contact: u64,
    known_leader: bool,
    consistency_level: &'static str,
}

impl<'a, T: Serialize> WithQueryMeta<'a, T> {
    fn reply(response: &'a T, meta: &ReadMeta) -> HttpResult {
        let consistency_level = match meta.consistency {
            Consistency::Stale => "stale",
            Consistency::Default => "leader",
            Consistency::Consistent => "consistent",
        };
        // Consul encodes this field as a Go duration, in nanoseconds.
        let last_contact = meta.last_contact_ms * 1_000_000;
        let facts = Self {
            response,
            index: 0,
            last_contact,
            known_leader: meta.known_leader,
            consistency_level,
        };
        let meta = ReadMeta { index: 1, ..*meta };
        Ok(Reply::json_of(&facts)?.with_read(&meta).with_consistency(&meta))
    }
}

/// Returns all queries.
pub async fn list(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    call.catalog_read(options, Query::PreparedQueries).await
}

/// Creates a query.
pub async fn create(call: &mut Call<'_>) -> HttpResult {
    let mut query: PreparedQuery = call.json().await?;
    if !query.id.is_empty() {
        return Err(Failure::internal("ID must be empty when creating a new prepared query"));
    }
    query.id = Uuid::new_v4().to_string();
    let response = serde_json::json!({"ID": query.id});
    change(call, QueryChange::Create(query)).await?;
    Reply::json_of(&response)
}

/// Returns a query, its explanation, or its result.
pub async fn get(call: &mut Call<'_>) -> HttpResult {
    let tail = String::from_utf8_lossy(call.path_suffix).into_owned();
    if let Some(name) = tail.strip_suffix("/execute") {
        return execute(call, name).await;
    }
    if let Some(name) = tail.strip_suffix("/explain") {
        return explain(call, name).await;
    }
    let options = call.read_options()?;
    let read = call.read_json(options, Query::PreparedQuery { id: tail }).await;
    let (meta, body) = read.map_err(Failure::with_read_headers_unless_missing)?;
    Ok(Reply::json(body.json).with_read(&meta).with_consistency(&meta))
}

/// Replaces a query.
pub async fn update(call: &mut Call<'_>) -> HttpResult {
    refuse_verbs(call, &Method::PUT)?;
    let body = call.take_body().await?;
    // Without a body, a missing query is reported before any other error.
    let mut query =
        if body.is_empty() { PreparedQuery::default() } else { super::decode::read(&body)? };
    query.id = String::from_utf8_lossy(call.path_suffix).into_owned();
    change(call, QueryChange::Update(query)).await
}

/// Deletes a query.
pub async fn delete(call: &mut Call<'_>) -> HttpResult {
    refuse_verbs(call, &Method::DELETE)?;
    let id = String::from_utf8_lossy(call.path_suffix).into_owned();
    change(call, QueryChange::Delete { id }).await
}

/// Executions and explanations only support GET.
fn refuse_verbs(call: &Call<'_>, method: &Method) -> Result<(), Failure> {
    if call.path_suffix.ends_with(b"/execute") || call.path_suffix.ends_with(b"/explain") {
        return Err(Failure::method_not_allowed(method, HeaderValue::from_static("GET")));
    }
    Ok(())
}

async fn change(call: &Call<'_>, change: QueryChange) -> HttpResult {
    call.write_in(call.query.text("dc"), Write::PreparedQuery(Box::new(change))).await?;
    Ok(Reply::empty(StatusCode::OK))
}

async fn explain(call: &Call<'_>, id_or_name: &str) -> HttpResult {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Explanation<'a> {
        query: &'a PreparedQuery,
    }
    let options = call.read_options()?;
    let query = operation::explain_query(id_or_name.to_owned());
    let (meta, found) =
        call.read(options, query).await.map_err(Failure::with_read_headers_unless_missing)?;
    WithQueryMeta::reply(&Explanation { query: &found }, &meta)
}

async fn execute(call: &Call<'_>, id_or_name: &str) -> HttpResult {
    let mut options = call.read_options_of_all()?;
    options.permissions = call.query.has("cached").then_some(0);
    let limit = match call.query.text("limit") {
        "" => 0,
        text => {
            parse_limit(text).map_err(|reason| Failure::internal(format!("Bad limit: {reason}")))?
        }
    };
    let connect = match call.query.text("connect") {
        "" => false,
        text => parse_bool(text).ok_or_else(|| {
            Failure::internal(format!(
                "Error parsing 'connect' value: {text:?} is not true or false"
            ))
        })?,
    };
    let near = call.query.text("near").to_owned();
    let ip = call.client.map(|ip| ip.to_string()).unwrap_or_default();
    let agent =
        if call.is_elsewhere() { NodeName::default() } else { call.state.node_name.clone() };
    let query_source = QuerySource { near, agent, ip };
    let id_or_name = id_or_name.to_owned();
    let wanted = ExecuteQuery { id_or_name, limit, connect, query_source, seed: rand::random() };
    // The header contains the requested consistency mode.
    let consistency = options.consistency;
    let hit = |cached: Execution| {
        let reply = execution_reply(call, &cached.found, &ReadMeta { consistency, ..cached.meta })?;
        Ok(mark_hit(reply, cached.at.elapsed()))
    };
    if let Some(cached) = call.cached_execution(&wanted)? {
        return hit(cached);
    }
    let (meta, found) = match call.read(options, operation::execute_query(wanted.clone())).await {
        Ok(read) => read,
        Err(failure) => {
            let cached = call.execution_after(&failure, &wanted)?;
            return cached.map_or_else(|| Err(failure.with_read_headers_unless_missing()), hit);
        }
    };
    let execution = Execution { meta, found: Arc::new(found), at: Instant::now() };
    call.cache_execution(&wanted, &execution);
    Ok(call.mark_uncached(execution_reply(call, &execution.found, &meta)?))
}

fn execution_reply(call: &Call<'_>, found: &QueryExecution, meta: &ReadMeta) -> HttpResult {
    if call.state.translate_wan_addresses && found.datacenter != call.state.datacenter {
        return WithQueryMeta::reply(&with_wan_addresses(found.clone()), meta);
    }
    WithQueryMeta::reply(found, meta)
}

/// Parses a limit; negative values disable it.
fn parse_limit(text: &str) -> Result<usize, String> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("{text:?} is not a whole number"));
    }
    let limit: i64 = text.parse().map_err(|_| format!("{text:?} is out of range"))?;
    Ok(usize::try_from(limit).unwrap_or(0))
}
