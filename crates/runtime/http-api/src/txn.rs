//! `/v1/txn`.

use backend::audited;
use http::StatusCode;
use lenient::{Node, same_name};
use model::{TxnError, TxnOp, TxnResponse, TxnResult};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use server::input::{self, InputError, Operation};
use server::operation;
use server::request::{ReadMeta, ReadOptions, RequestError};

use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};
use super::{decode, parameters, routes};

/// `PUT`: runs a transaction. A read-only transaction is a read with the requested consistency
/// mode.
pub async fn put(call: &mut Call<'_>) -> HttpResult {
    let operations = read_operations(call).await;
    let reads = operations.as_deref().ok().and_then(input::only_reads);
    let Some(operations_of_read) = reads else {
        if call.query.pairs().next().is_some() {
            for endpoint in routes::endpoints_of(call.pattern) {
                parameters::check_write(endpoint, &call.query)?;
            }
        }
        let operations = operations?;
        return reply(&call.send(operation::transaction(operations)).await?, None);
    };
    let (consistency, max_stale_ms) = call.consistency()?;
    let options = ReadOptions { consistency, max_stale_ms, ..ReadOptions::default() };
    let (meta, response) =
        call.read(options, operation::read_transaction(operations_of_read)).await?;
    reply(&response, Some(&meta))
}

async fn read_operations(call: &mut Call<'_>) -> Result<Vec<TxnOp>, Failure> {
    let limits = call.state.limits;
    let body = call
        .take_body_within(limits.txn_bytes_max, |size, max| {
            format!(
                "Request body({size} bytes) too large, max size: {max} bytes. \
                 See https://www.consul.io/docs/agent/options.html#txn_max_req_len."
            )
        })
        .await?;
    let parsed = decode::read_with(&body, |body| {
        rename_durations(body, &["Check", "Check", "Definition"]);
        decode::rest::<Vec<Operation>>(body)
    });
    let operations = parsed.map_err(|error| InputError::Body(error.to_string()))?;
    input::check_count(&operations, limits.txn_operations_max)?;
    call.audit(|| operations.iter().filter_map(audited::of_operation));
    Ok(input::transaction(operations, limits.kv_value_bytes_max)?)
}

/// Lets `IntervalDuration` and its like replace `Interval` and its like in the objects at a path.
/// Consul applies these names in a transaction, and skips them in a registration.
fn rename_durations(node: &mut Node<'_>, path: &[&str]) {
    match (node, path) {
        (Node::List(items), _) => items.iter_mut().for_each(|it| rename_durations(it, path)),
        (Node::Map(pairs), [step, rest @ ..]) => {
            let below = pairs.iter_mut().filter(|(key, _)| same_name(key, step));
            below.for_each(|(_, value)| rename_durations(value, rest));
        }
        (Node::Map(pairs), []) => {
            for name in ["Interval", "Timeout", "DeregisterCriticalServiceAfter"] {
                let long = format!("{name}Duration");
                let given = pairs.extract_if(.., |(key, it)| same_name(key, &long) && it.is_set());
                let renamed = Vec::from_iter(given.map(|(_, value)| (name.into(), value)));
                if !renamed.is_empty() {
                    pairs.retain(|(key, _)| !same_name(key, name));
                    pairs.extend(renamed);
                }
            }
        }
        _ => {}
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnBody<'a> {
    results: Option<Results<'a>>,
    errors: Option<&'a Vec<TxnError>>,
    #[serde(flatten)]
    read: Option<ReadFields>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ReadFields {
    index: u64,
    last_contact: u64,
    known_leader: bool,
    consistency_level: &'static str,
}

/// Results that are formatted one at a time, because a JSON value is far larger than a key.
struct Results<'a>(&'a [TxnResult]);

impl Serialize for Results<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(result_json))
    }
}

fn reply(response: &TxnResponse, read: Option<&ReadMeta>) -> HttpResult {
    let body = TxnBody {
        results: response.errors.is_empty().then_some(Results(&response.results)),
        errors: (!response.errors.is_empty()).then_some(&response.errors),
        read: read.map(|meta| ReadFields {
            index: 0,
            last_contact: meta.last_contact_ms * 1_000_000,
            known_leader: meta.known_leader,
            consistency_level: "",
        }),
    };
    let mut reply = Reply::json_of(&body).map_err(|failure| match read {
        Some(_) => failure,
        None => RequestError::lost_response().into(),
    })?;
    if let Some(meta) = read {
        reply = reply.with_contact(meta);
    }
    Ok(if response.errors.is_empty() { reply } else { reply.with_status(StatusCode::CONFLICT) })
}

/// Formats a result for clients. Missing tags are `null`, unlike in other endpoints.
fn result_json(result: &TxnResult) -> Value {
    let mut value = json!(result);
    for (family, tags) in [("Service", "Tags"), ("Check", "ServiceTags")] {
        if let Some(tags) = value.get_mut(family).and_then(|object| object.get_mut(tags))
            && tags.as_array().is_some_and(Vec::is_empty)
        {
            *tags = Value::Null;
        }
    }
    value
}
