//! `/v1/operator/migration`, and the requests that go to Consul during a migration.
//!
//! An agent does not know the phase. It handles each request as usual, and forwards it if the
//! leader says that Consul owns the data.

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue, StatusCode};
use migration::limits::{SWITCH_PAUSE_DEFAULT, SWITCH_PAUSE_MAX};
use model::{ErrorReason, Json, format_duration, parse_duration};
use serf::member_tags;
use server::operation::{self, ConsulResponse};
use server::request::migration::{Forwarded, MigrationRequest};
use server::request::{Action, Consistency};

use super::extract::Call;
use super::properties::Source;
use super::reply::{Failure, HttpResult, Reply};

/// Query parameters of Concord that Consul would ignore. The copy answers such reads, and such
/// writes are refused.
const OWN_PARAMETERS: &[&str] = &[
    "after",
    "at-index",
    "at-time",
    "copy-from",
    "depth",
    "dry-run",
    "history",
    "limit",
    "locked",
    "move-from",
    "since",
    "stream",
    "times",
    "ttl",
];

impl Call<'_> {
    fn can_forward(&self) -> bool {
        let route = &self.pattern.properties;
        let is_own = |name: &&str| match *name {
            "limit" => !route.consul_knows_limit && !self.used(name).is_empty(),
            name => self.query.has(name),
        };
        route.source == Source::Consul
            && !self.forwarding.is_too_new
            && !OWN_PARAMETERS.iter().any(is_own)
    }

    /// Returns whether all running Consul servers are known to understand a request.
    fn is_understood(&self, request: &Forwarded) -> bool {
        let Some(required) = migration::required_version(request) else { return true };
        let members = self.state.agent.lan.members();
        let oldest = member_tags::consul_builds(&members).map(migration::parse_version).min();
        oldest.flatten().is_some_and(|version| version >= required)
    }

    /// Marks a read that must not be answered from the copy of Consul's state.
    pub(crate) fn mark_for_source(&self, action: &mut Action) {
        if let Action::Read(options, _) = action {
            let may_be_old =
                options.consistency == Consistency::Stale && options.max_stale_ms.is_none();
            // Such a read is refused if it cannot be forwarded.
            let must_be_current = options.consistency == Consistency::Consistent
                && self.pattern.properties.source != Source::Concord;
            options.needs_source = must_be_current || (!may_be_old && self.can_forward());
        }
    }

    /// Returns whether the request must be forwarded instead of returning the result of its
    /// handler.
    pub(crate) fn must_forward(&mut self) -> bool {
        std::mem::take(self.forwarding.is_needed.get_mut()) && self.can_forward()
    }
}

/// Forwards a request. Returns `None` if the switch came first, or if the request is too new for
/// Consul. The handler must then run again.
pub(crate) async fn forward(call: &mut Call<'_>, head: &Parts) -> Result<Option<Reply>, Failure> {
    if call.headers.contains_key(migration::LOOP_HEADER) {
        return Err(Failure::internal(
            "migration.addresses names an agent of Concord instead of a server of Consul",
        ));
    }
    call.body = Body::from(call.forwarding.body.clone()).into();
    let (min_index, wait_ms) = call.blocking()?;
    let pair = |(name, value): (&str, &str)| match name {
        "near" => (name.to_owned(), call.near().to_string()),
        _ => (name.to_owned(), value.to_owned()),
    };
    let body = if call.pattern.properties.defaults_to_own_node {
        with_node(&call.forwarding.body, &call.state.node_name)
    } else {
        call.forwarding.body.clone()
    };
    let method = head.method.to_string();
    let path = head.uri.path().to_owned();
    let request = Forwarded {
        method,
        path,
        // Consul's cache keeps answering a token after its deletion.
        query: call.query.pairs().filter(|(name, _)| *name != "cached").map(pair).collect(),
        min_index,
        wait_ms,
        body,
    };
    if !call.is_understood(&request) {
        call.forwarding.is_too_new = true;
        return Ok(None);
    }
    let response = call.send(operation::forward_to_consul(request)).await?;
    let Some(ConsulResponse { status, mut headers, body }) = response else { return Ok(None) };
    if status >= 400 && !body.is_empty() {
        let reason = ErrorReason::of_foreign_error(status, &String::from_utf8_lossy(&body));
        headers.push((model::ERROR_REASON_HEADER.to_owned(), reason.name().to_owned()));
    }
    let reply =
        Reply::untyped(StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY), body);
    let parse = |(name, value)| {
        Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?))
    };
    Ok(Some(
        headers
            .into_iter()
            .filter_map(parse)
            .fold(reply, |it, (name, value)| it.with_header(name, value)),
    ))
}

/// Adds this node to a new session that has none. Consul would use the node of its server.
fn with_node(body: &Bytes, node: &str) -> Bytes {
    let mut fields: serde_json::Map<String, Json> = match serde_json::from_slice::<Option<_>>(body)
    {
        // An empty object in its place would create a session without the TTL and the checks.
        Err(_) if !body.trim_ascii().is_empty() => return body.clone(),
        fields => fields.ok().flatten().unwrap_or_default(),
    };
    fields.retain(|name, value| {
        !name.eq_ignore_ascii_case("node") || value.as_str().is_some_and(|it| !it.is_empty())
    });
    if !fields.keys().any(|name| name.eq_ignore_ascii_case("node")) {
        fields.insert("Node".to_owned(), node.into());
    }
    Json::Object(fields).to_string().into()
}

/// Sends a request about the migration, and returns the status after it.
pub async fn control(call: &mut Call<'_>, request: MigrationRequest) -> HttpResult {
    Reply::json_of(&call.send(operation::control_migration(request)).await?)
}

/// Makes the switch. `?partial` accepts the loss of data, and `?max-pause` limits the time for
/// which requests are held.
pub async fn switch(call: &mut Call<'_>) -> HttpResult {
    let pause = match call.query.text("max-pause") {
        "" => Some(SWITCH_PAUSE_DEFAULT),
        text => {
            parse_duration(text).ok().filter(|pause| !pause.is_zero() && *pause <= SWITCH_PAUSE_MAX)
        }
    };
    let Some(pause) = pause else {
        let max = format_duration(SWITCH_PAUSE_MAX);
        return Err(Failure::bad_request(format!(
            "Invalid max-pause: it must be a duration of at most {max}"
        )));
    };
    let pause_ms_max = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
    let is_partial = call
        .query
        .get("partial")
        .is_some_and(|text| lenient::parse_bool(text).unwrap_or(text.is_empty()));
    control(call, MigrationRequest::Switch { is_partial, pause_ms_max }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_belongs_to_this_node_unless_it_names_one() {
        let with = |body: &'static str| with_node(&Bytes::from_static(body.as_bytes()), "own");
        assert_eq!(with(""), r#"{"Node":"own"}"#);
        assert_eq!(with(r#"{"node":"","TTL":"10s"}"#), r#"{"TTL":"10s","Node":"own"}"#);
        assert_eq!(with(r#"{"node":"other"}"#), r#"{"node":"other"}"#);
    }
}
