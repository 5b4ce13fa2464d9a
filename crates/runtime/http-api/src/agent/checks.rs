//! Checks of this agent: list, register, deregister, and update TTL checks.

use filter::{Filter, JsonRow, Schema};
use local::StandaloneCheckSpec;
use model::{CheckId, Json};
use server::acl::rows::can_read;

use super::{authorize, registered, tail_text};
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
    call.refuse_namespace()?;
    let caller = call.caller().await?;
    let filter = filter_of(call, &filter::CHECK, "")?;
    call.state.agent.local.with_registry(|registry| {
        let (mut rendered, mut is_filtered) = (serde_json::Map::new(), false);
        for (id, entry) in registry.checks() {
            if !can_read(&caller, &entry.check.node, &entry.check.service_name) {
                is_filtered = true;
                continue;
            }
            let row = serde_json::to_value(&*entry.check)
                .map_err(|error| Failure::internal(error.to_string()))?;
            if filter.as_ref().is_none_or(|filter| filter.matches(&row)) {
                rendered.insert(id.to_string(), row);
            }
        }
        Ok(Reply::json_of(&rendered)?.with_hidden_rows(is_filtered))
    })
}

/// `PUT /v1/agent/check/register`
pub async fn register_check(call: &mut Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let body = call.take_body().await?;
    let mut body = lenient::Node::parse(&body)?;
    let (service_id, token) =
        (decode::take(&mut body, "ServiceID")?, decode::take(&mut body, "Token")?);
    let mut spec =
        StandaloneCheckSpec { service_id, token, check: decode::read_definition(&body)? };
    if spec.token.secret().is_empty() {
        spec.token = call.token();
    }
    let author = authorize::author(call).await?;
    call.state.agent.local.register_check(&spec, &author).await?;
    registered(call).await
}

/// `PUT /v1/agent/check/deregister/:id`
pub async fn deregister_check(call: &Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let id = CheckId::from(tail_text(call));
    let author = authorize::of_check(call, &id).await?;
    call.state.agent.local.deregister_check(&id, &author).await?;
    registered(call).await
}

/// `PUT /v1/agent/check/{pass,warn,fail}/:id`
pub async fn set_check(call: &Call<'_>, status: &'static str) -> HttpResult {
    call.refuse_namespace()?;
    let id = CheckId::from(tail_text(call));
    let author = authorize::of_check(call, &id).await?;
    call.state.agent.local.update_ttl(&id, status, call.query.text("note"), &author).await?;
    registered(call).await
}

/// `PUT /v1/agent/check/update/:id`
pub async fn update_check(call: &mut Call<'_>) -> HttpResult {
    call.refuse_namespace()?;
    let update: CheckUpdate = call.json().await?;
    let id = CheckId::from(tail_text(call));
    let author = authorize::of_check(call, &id).await?;
    call.state.agent.local.update_ttl(&id, &update.status, &update.output, &author).await?;
    registered(call).await
}

/// New result of a TTL check.
#[derive(Debug, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct CheckUpdate {
    /// `passing`, `warning` or `critical`.
    status: String,
    /// Output.
    output: String,
}
