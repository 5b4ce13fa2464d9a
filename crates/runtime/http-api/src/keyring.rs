//! `/v1/operator/keyring`: the gossip keys of the WAN pool and of the LAN pools of all datacenters.

use http::StatusCode;
use model::multi_error;
use serde::Deserialize;
use serf::keyring::{KeyOperation, KeyReport, RELAY_FACTOR_MAX, WireReport, errors, run};
use server::request::{Action, Cluster, Response};

use super::decode::read;
use super::extract::{Call, parse_bool, unexpected};
use super::reply::{Failure, HttpResult, Reply};

#[derive(Deserialize)]
struct Body {
    #[serde(rename = "Key", default)]
    key: String,
}

/// `GET`: lists the keys of all members.
pub async fn list(call: &Call<'_>) -> HttpResult {
    let (relay_factor, local_only) = options(call)?;
    Reply::json_of(&all_pools(call, KeyOperation::List, "", relay_factor, local_only).await?)
}

/// `POST`, `PUT` and `DELETE`: installs a key, makes it the primary key, or removes it.
pub async fn change(call: &mut Call<'_>, operation: KeyOperation) -> HttpResult {
    let (relay_factor, local_only) = options(call)?;
    let body = call.take_body().await?;
    let decoded: Result<Body, _> = read(&body);
    let key = decoded.map_err(|error| bad(format!("Request decode failed: {error}")))?.key;
    if local_only {
        return Err(bad("Invalid use of local-only: local-only can only be set for list requests"));
    }
    all_pools(call, operation, &key, relay_factor, false).await?;
    Ok(Reply::empty(StatusCode::OK))
}

fn bad(text: impl std::fmt::Display) -> Failure {
    Failure::bad_request(format!("Bad request: {text}"))
}

/// Returns the relay factor, and whether the request is limited to the LAN pool.
fn options(call: &Call<'_>) -> Result<(u8, bool), Failure> {
    let relay_factor = match call.query.text("relay-factor") {
        "" => 0,
        text => {
            let number: i64 = text.parse().map_err(|_| {
                bad(format!("Error parsing relay factor: {text:?} is not a whole number"))
            })?;
            let range = format!(
                "Invalid relay-factor: Relay factor must be in range: [0, {RELAY_FACTOR_MAX}]"
            );
            u8::try_from(number)
                .ok()
                .filter(|factor| *factor <= RELAY_FACTOR_MAX)
                .ok_or_else(|| bad(range))?
        }
    };
    let local_only = match call.query.text("local-only") {
        "" => false,
        text => parse_bool(text).ok_or_else(|| {
            bad(format!("Error parsing local-only: {text:?} is not true or false"))
        })?,
    };
    Ok((relay_factor, local_only))
}

/// Runs the operation on the LAN pools of all other datacenters concurrently, through their
/// servers.
async fn in_other_datacenters(
    call: &Call<'_>,
    operation: KeyOperation,
    key: &str,
    relay_factor: u8,
) -> Vec<KeyReport> {
    // The local datacenter is always included.
    let mut names = match call.send_to("", Action::Cluster(Cluster::Datacenters)).await {
        Ok(Response::Names(names)) => names,
        _ => Vec::new(),
    };
    names.retain(|name| *name != call.state.datacenter);
    names.sort();
    let reports = names.into_iter().map(|datacenter| async move {
        let request = Cluster::Keys { operation, key: key.to_owned(), relay_factor };
        let result = match call.send_to(&datacenter, Action::Cluster(request)).await {
            Ok(Response::Json(json)) => {
                serde_json::from_slice::<WireReport>(&json).map_err(|error| error.to_string())
            }
            Ok(other) => Err(unexpected(&other).message().to_string()),
            Err(failure) => Err(failure.message().to_string()),
        };
        result.map_or_else(
            |error| KeyReport { datacenter, error: Some(error), ..KeyReport::default() },
            KeyReport::from,
        )
    });
    futures::future::join_all(reports).await
}

/// Runs the operation on all pools concurrently. Fails if it failed on any member.
async fn all_pools(
    call: &Call<'_>,
    operation: KeyOperation,
    key: &str,
    relay_factor: u8,
    local_only: bool,
) -> Result<Vec<KeyReport>, Failure> {
    let context = &call.state.agent;
    if !context.identity.server {
        return Err(Failure::internal("keyring operations must run against a server node"));
    }
    let datacenter = || call.state.datacenter.clone();
    let in_wan = async {
        match context.wan.as_ref().filter(|_| !local_only) {
            Some(wan) => {
                let report = run(wan, operation, key, relay_factor).await;
                Some(KeyReport { wan: true, datacenter: datacenter(), ..report })
            }
            None => None,
        }
    };
    let in_others = async {
        if local_only {
            Vec::new()
        } else {
            in_other_datacenters(call, operation, key, relay_factor).await
        }
    };
    let (wan, lan, others) =
        tokio::join!(in_wan, run(&context.lan, operation, key, relay_factor), in_others);
    let lan = KeyReport { datacenter: datacenter(), ..lan };
    let reports: Vec<KeyReport> = wan.into_iter().chain([lan]).chain(others).collect();
    match errors(&reports).as_slice() {
        [] => Ok(reports),
        lines => Err(Failure::internal(multi_error(lines))),
    }
}
