//! `/v1/operator/autopilot` and `/v1/operator/usage`.

use std::collections::BTreeMap;

use http::StatusCode;
use model::{AutopilotChange, AutopilotConfig};
use serde_json::json;
use server::operation;
use server::request::{Consistency, Write};

use super::decode::read;
use super::extract::{Call, parse_u64};
use super::reply::{Failure, HttpResult, Reply};

async fn is_stale(call: &Call<'_>) -> Result<bool, Failure> {
    Ok(call.consistency()?.0 == Consistency::Stale)
}

/// Returns the configuration.
pub async fn config(call: &mut Call<'_>) -> HttpResult {
    let stale = is_stale(call).await?;
    Reply::json_of(&call.send(operation::autopilot_config(stale)).await?)
}

/// Replaces the configuration. With `?cas`, only if it has not changed.
pub async fn set_config(call: &mut Call<'_>) -> HttpResult {
    let body = call.take_body().await?;
    let config: AutopilotConfig = read(&body).map_err(|error| {
        Failure::bad_request(format!("Bad request: Error parsing autopilot config: {error}"))
    })?;
    let cas = call.query.get("cas").map(parse_u64).transpose();
    let cas = cas.map_err(|error| {
        Failure::bad_request(format!("Bad request: Error parsing cas value: {error}"))
    })?;
    let change = AutopilotChange { config, cas, is_initial: false };
    Ok(Reply::boolean(call.write_in(call.query.text("dc"), Write::Autopilot(change)).await?))
}

/// Returns the health of the servers, with status 429 if one is unhealthy.
pub async fn health(call: &mut Call<'_>) -> HttpResult {
    call.consistency()?;
    let health = call.send(operation::autopilot_health()).await?;
    if health.healthy {
        return Reply::json_of(&health);
    }
    let text = model::to_json(&health).map_err(|error| Failure::internal(error.to_string()))?;
    Ok(Reply::text(StatusCode::TOO_MANY_REQUESTS, text))
}

/// Returns the detailed state of the servers, as in newer versions of Consul.
pub async fn state(call: &mut Call<'_>) -> HttpResult {
    call.consistency()?;
    Reply::json_of(&call.send(operation::autopilot_state()).await?)
}

/// Returns the number of registered objects in one datacenter or, with `?global`, in all of them.
pub async fn usage(call: &mut Call<'_>) -> HttpResult {
    let stale = is_stale(call).await?;
    let datacenter = match call.query.text("dc") {
        "" => call.state.datacenter.clone(),
        datacenter => datacenter.to_owned(),
    };
    let (meta, own) = call.send_to(&datacenter, operation::usage(stale)).await?;
    let mut usage = BTreeMap::from([(datacenter, own)]);
    if call.query.has("global") {
        let all = call.send(operation::datacenters()).await?;
        for datacenter in
            all.into_iter().filter(|name| !usage.contains_key(name)).collect::<Vec<_>>()
        {
            let (_, found) = call.send_to(&datacenter, operation::usage(stale)).await?;
            usage.insert(datacenter, found);
        }
    }
    let body = json!({
        "Usage": usage,
        "Index": meta.index,
        "LastContact": meta.last_contact_ms * 1_000_000,
        "KnownLeader": meta.known_leader,
        "ConsistencyLevel": if stale { "stale" } else { "leader" },
        "NotModified": false,
        "Backend": 0,
        "ResultsFilteredByACLs": false,
    });
    Ok(Reply::json_of(&body)?.with_read(&meta).with_consistency(&meta))
}
