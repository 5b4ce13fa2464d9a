//! Checks of this agent: list, register, deregister, and update TTL checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use filter::{Filter, JsonRow, Schema};
use local::StandaloneCheckSpec;
use model::agentless::{List, SharedChange};
use model::{CheckId, Json};
use server::acl::rows::can_read;

use super::keys::{self, Key};
use super::shared::{self, Named};
use super::{authorize, done, registered};
use crate::decode;
use crate::extract::Call;
use crate::reply::{Failure, HttpResult, Reply};

/// Filter expression (`?filter`) for JSON rows.
pub struct RowFilter {
    filter: Filter,
    schema: &'static Schema,
}

impl RowFilter {
    /// Returns whether the row matches.
    #[must_use]
    pub fn matches(&self, row: &Json) -> bool {
        self.filter.matches(&JsonRow { value: row, schema: self.schema })
    }

    /// Returns whether the JSON of a row matches a filter, if there is one.
    pub fn passes(filter: Option<&Self>, row: &impl serde::Serialize) -> Result<bool, Failure> {
        let Some(filter) = filter else { return Ok(true) };
        let json =
            serde_json::to_value(row).map_err(|error| Failure::internal(error.to_string()))?;
        Ok(filter.matches(&json))
    }
}

/// Returns the `?filter` of a list request, if any.
pub fn filter_of(
    call: &Call<'_>,
    schema: &'static Schema,
    prefix: &str,
) -> Result<Option<RowFilter>, Failure> {
    match call.query.text("filter") {
        "" => Ok(None),
        text => match Filter::parse(text, schema) {
            Ok(filter) => Ok(Some(RowFilter { filter, schema })),
            Err(error) => Err(Failure::internal(format!("{prefix}{error}"))),
        },
    }
}

/// `GET /v1/agent/checks`
pub async fn checks(call: &Call<'_>) -> HttpResult {
    let caller = call.caller().await?;
    let filter = filter_of(call, &filter::CHECK, "")?;
    let unusable = shared::unusable_ids(call, List::Checks).await?;
    let shared = shared::checks(call).await?;
    let mut all = shared::with_local(call, shared, |registry| {
        let local = registry.checks().values();
        local.map(|it| (it.source, &it.check.service_id, Arc::clone(&it.check))).collect()
    });
    let count = all.len();
    all.retain(|(_, check)| can_read(&caller, &check.node, &check.service_name));
    let is_filtered = all.len() < count;
    let entries =
        all.iter().map(|(relation, it)| (*relation, it.check_id.as_str(), it.node.as_str()));
    let mut rendered = BTreeMap::new();
    for (key, (_, check)) in keys::assign(call, &unusable, entries).into_iter().zip(&all) {
        if RowFilter::passes(filter.as_ref(), check)? {
            rendered.insert(key, check);
        }
    }
    Ok(Reply::json_of(&rendered)?.with_hidden_rows(is_filtered))
}

/// `PUT /v1/agent/check/register`
pub async fn register_check(call: &mut Call<'_>) -> HttpResult {
    let mut spec = decode::read_with(&call.take_body().await?, |body| {
        let service_id = decode::take(body, "ServiceID")?;
        let token = decode::take(body, "Token")?;
        Ok(StandaloneCheckSpec { service_id, token, check: decode::definition(body)? })
    })?;
    if spec.token.secret().is_empty() {
        spec.token = call.sent_token();
    }
    authorize::require_sync_token(call, &spec.token, None).await?;
    if shared::register_check(call, &spec).await? {
        return done();
    }
    let author = authorize::author(call).await?;
    call.state.agent.local.register_check(&spec, &author).await?;
    registered(call).await
}

/// `PUT /v1/agent/check/deregister/:id`
pub async fn deregister_check(call: &Call<'_>) -> HttpResult {
    let id = CheckId::from(Key::of(call).id);
    if shared::change(call, Named::Check(&id), || SharedChange::DeregisterCheck(id.clone())).await?
    {
        return done();
    }
    let author = authorize::of_check(call, &id).await?;
    call.state.agent.local.deregister_check(&id, &author).await?;
    registered(call).await
}

/// `PUT /v1/agent/check/{pass,warn,fail}/:id`
pub async fn set_check(call: &Call<'_>, status: &'static str) -> HttpResult {
    heartbeat(call, status, call.query.text("note")).await
}

/// `PUT /v1/agent/check/update/:id`
pub async fn update_check(call: &mut Call<'_>) -> HttpResult {
    // Scripts paste the output of any program here, and a refusal would let the check expire.
    let body = call.take_body().await?;
    let update: CheckUpdate = decode::read(String::from_utf8_lossy(&body).as_bytes())?;
    heartbeat(call, &update.status, &update.output).await
}

async fn heartbeat(call: &Call<'_>, status: &str, output: &str) -> HttpResult {
    let id = CheckId::from(Key::of(call).id);
    match status.parse() {
        Ok(status) => {
            let output =
                || local::checks::output::truncate(output, local::limits::HEARTBEAT_BYTES_MAX);
            let change = || SharedChange::Heartbeat { id: id.clone(), status, output: output() };
            if shared::change(call, Named::Check(&id), change).await? {
                return done();
            }
        }
        // The local registry may not know the ID.
        Err(_) if call.state.agent.sharing.is_some() => {
            return Err(local::LocalError::InvalidUpdateStatus(status.to_owned()).into());
        }
        Err(_) => {}
    }
    let author = authorize::of_check(call, &id).await?;
    call.state.agent.local.update_ttl(&id, status, output, &author).await?;
    registered(call).await
}

/// New result of a TTL check.
#[derive(Debug, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct CheckUpdate {
    /// `passing`, `warning` or `critical`.
    status: String,
    /// Text that explains the status to people, as shown in the web UI.
    output: String,
}
