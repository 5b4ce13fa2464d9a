//! `/v1/operator/keyring`: the gossip keys of the WAN pool and of the LAN pools of all datacenters.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::StatusCode;
use model::{ErrorReason, multi_error};
use serde::Deserialize;
use serf::keyring::{KeyOperation, KeyReport, RELAY_FACTOR_MAX, WireReport, errors, run};
use server::operation;

use super::decode::read;
use super::extract::{Call, parse_bool};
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
    if matches!(operation, KeyOperation::Use | KeyOperation::Remove) {
        let installed = reports(call, KeyOperation::List, "", relay_factor, false).await?;
        check_step(operation, &key, &installed)?;
    }
    all_pools(call, operation, &key, relay_factor, false).await?;
    Ok(Reply::empty(StatusCode::OK))
}

/// Refuses a step of a rotation that only some members would take, which cuts off the others. If
/// none would take it, their own errors explain why.
fn check_step(operation: KeyOperation, key: &str, installed: &[KeyReport]) -> Result<(), Failure> {
    let Ok(key) = model::decode_base64(key) else { return Ok(()) };
    let is_use = matches!(operation, KeyOperation::Use);
    let count = |keys: &BTreeMap<String, usize>| -> usize {
        let is_it = |text: &str| model::decode_base64(text).is_ok_and(|it| it == key);
        keys.iter().filter(|(text, _)| is_it(text)).map(|(_, count)| count).sum()
    };
    let ready = |it: &KeyReport| {
        if is_use {
            count(&it.keys)
        } else {
            it.primary_keys.values().sum::<usize>() - count(&it.primary_keys)
        }
    };
    let is_behind = |it: &&KeyReport| it.error.is_some() || ready(it) < it.num_nodes;
    let behind = installed.iter().find(is_behind);
    let Some(pool) = behind.filter(|_| installed.iter().any(|it| ready(it) > 0)) else {
        return Ok(());
    };
    let (state, step) =
        if is_use { ("have the key", "-install") } else { ("use another key", "-use") };
    let name = if pool.wan { "the WAN pool" } else { &pool.datacenter };
    let cause = pool.error.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
    Err(Failure::internal(format!(
        "nothing was changed: only {} of {} members in {name} confirm that they {state}{cause}, and the \
         others would be cut off; repeat `consul keyring {step}` until it succeeds, or remove \
         members that are gone with `consul force-leave`",
        ready(pool),
        pool.num_nodes
    )))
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

/// Returns the report of a pool from the response of a server, or from its failure.
fn report_of(datacenter: &str, wan: bool, response: Result<Bytes, Failure>) -> KeyReport {
    let error = match response {
        Ok(json) => match serde_json::from_slice::<WireReport>(&json).map(KeyReport::from) {
            Ok(report) => return report,
            Err(error) => error.to_string(),
        },
        Err(failure) => failure.message().to_string(),
    };
    KeyReport { wan, datacenter: datacenter.to_owned(), error: Some(error), ..KeyReport::default() }
}

/// Returns the sorted names of all other datacenters.
async fn other_datacenters(call: &Call<'_>) -> Result<Vec<String>, Failure> {
    let mut names = call.send_to("", operation::datacenters()).await?;
    names.retain(|name| *name != call.state.datacenter);
    names.sort();
    Ok(names)
}

/// Runs the operation on all pools. Fails if it failed on any member.
async fn all_pools(
    call: &Call<'_>,
    operation: KeyOperation,
    key: &str,
    relay_factor: u8,
    local_only: bool,
) -> Result<Vec<KeyReport>, Failure> {
    let reports = reports(call, operation, key, relay_factor, local_only).await?;
    match errors(&reports).as_slice() {
        [] => Ok(reports),
        lines => Err(Failure::internal(multi_error(lines)).with_reason(reason(&reports))),
    }
}

/// Runs the operation on all pools concurrently.
async fn reports(
    call: &Call<'_>,
    operation: KeyOperation,
    key: &str,
    relay_factor: u8,
    local_only: bool,
) -> Result<Vec<KeyReport>, Failure> {
    let context = &call.state.agent;
    let own = &call.state.datacenter;
    // Each pool is a datacenter, and whether its WAN pool is meant.
    let mut pools = vec![(own.clone(), false)];
    if !local_only {
        pools.insert(0, (own.clone(), true));
        pools.extend(other_datacenters(call).await?.into_iter().map(|name| (name, false)));
    }
    let reports = pools.into_iter().map(|(datacenter, is_wan)| async move {
        // A client agent also leaves its LAN pool to a server, whose ACLs then decide.
        if !context.identity.server || datacenter != *own {
            let key = key.to_owned();
            let response = if is_wan {
                let request = operation::wan_keys(operation, key, relay_factor);
                call.send_to(&datacenter, request).await.transpose()?
            } else {
                call.send_to(&datacenter, operation::lan_keys(operation, key, relay_factor)).await
            };
            return Some(report_of(&datacenter, is_wan, response));
        }
        let pool = if is_wan { context.wan.as_ref()? } else { &context.lan };
        Some(KeyReport { wan: is_wan, datacenter, ..run(pool, operation, key, relay_factor).await })
    });
    Ok(futures::future::join_all(reports).await.into_iter().flatten().collect())
}

/// Classifies the errors of the members. Serf's protocol only has a message for them.
fn reason(reports: &[KeyReport]) -> ErrorReason {
    let messages = reports.iter().flat_map(|report| report.messages.values());
    let mut reasons = messages.map(|message| ErrorReason::of_foreign_error(500, message));
    reasons.find(|it| *it == ErrorReason::GossipNotEncrypted).unwrap_or(ErrorReason::Other)
}
