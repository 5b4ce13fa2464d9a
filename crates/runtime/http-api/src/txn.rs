//! `/v1/txn`.

use http::StatusCode;
use model::{Blob, ObjectVerb, TxnError, TxnOp, TxnRead, TxnResponse, TxnResult};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use server::operation;
use server::request::{KvChange, KvVerb, ReadMeta, ReadOptions, RequestError};

use super::audit_log;
use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};
use super::txn_body::{CheckOperation, KvOperation, NodeOperation, Operation, ServiceOperation};

/// `PUT`: runs a transaction. A read-only transaction is a read with the requested consistency
/// mode.
pub async fn put(call: &mut Call<'_>) -> HttpResult {
    let operations = read_operations(call).await?;
    let reads: Option<Vec<TxnRead>> = operations.iter().map(as_read).collect();
    let Some(operations_of_read) = reads else {
        return reply(&call.send(operation::transaction(operations)).await?, None);
    };
    let (consistency, max_stale_ms) = call.consistency()?;
    let options = ReadOptions { consistency, max_stale_ms, ..ReadOptions::default() };
    let (meta, response) =
        call.read(options, operation::read_transaction(operations_of_read)).await?;
    reply(&response, Some(&meta))
}

fn as_read(operation: &TxnOp) -> Option<TxnRead> {
    match operation {
        TxnOp::Read(read) => Some(read.clone()),
        TxnOp::Kv(_) | TxnOp::Node { .. } | TxnOp::Service { .. } | TxnOp::Check { .. } => None,
    }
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
    let parsed = super::decode::read::<Vec<Operation>>(&body);
    let operations = parsed.map_err(|error| bad_body(&error))?;
    if operations.len() > limits.txn_operations_max {
        return Err(Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!(
                "Transaction contains too many operations ({} > {})",
                operations.len(),
                limits.txn_operations_max
            ),
        ));
    }
    call.audit(|| operations.iter().filter_map(audit_log::of_operation));
    let mut converted = Vec::with_capacity(operations.len());
    for operation in operations {
        converted.extend(convert(operation, limits.kv_value_bytes_max)?);
    }
    Ok(converted)
}

fn bad_body(cause: &dyn std::fmt::Display) -> Failure {
    Failure::bad_request(format!("Failed to parse body: {cause}"))
}

fn convert(operation: Operation, value_max: usize) -> Result<Option<TxnOp>, Failure> {
    let objects = [
        operation.node.as_ref().map(|it| (&it.verb, &*it.node.peer_name)),
        operation.service.as_ref().map(|it| (&it.verb, &*it.service.peer_name)),
        operation.check.as_ref().map(|it| (&it.verb, &*it.check.peer_name)),
    ];
    if objects.iter().flatten().count() + usize::from(operation.kv.is_some()) > 1 {
        let text = "an operation can only have one of KV, Node, Service and Check; list each alone";
        return Err(bad_body(&text));
    }
    for (verb, peer) in objects.into_iter().flatten() {
        if object_verb(verb).is_some() {
            super::catalog::refuse_peer("PeerName", peer)?;
        }
    }
    Ok(match operation {
        Operation { kv: Some(kv), .. } => Some(convert_kv(kv, value_max)?),
        Operation { node: Some(node), .. } => Some(convert_node(node)),
        Operation { service: Some(service), .. } => Some(convert_service(service)),
        Operation { check: Some(check), .. } => Some(convert_check(check)),
        Operation { .. } => None,
    })
}

fn convert_kv(operation: KvOperation, value_max: usize) -> Result<TxnOp, Failure> {
    let KvOperation { verb, key, value, flags, index, session, ttl } = operation;
    let value = model::decode_base64(&value).map_err(|error| bad_body(&error))?;
    if value.len() > value_max {
        return Err(Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!(
                "Value for key {:?} is too large ({} > {value_max} bytes)",
                key.to_text(),
                value.len()
            ),
        ));
    }
    let verb = match verb.as_str() {
        "set" => KvVerb::Set,
        "cas" => KvVerb::Cas,
        "lock" => KvVerb::Lock,
        "unlock" => KvVerb::Unlock,
        "delete" => KvVerb::Delete,
        "delete-cas" => KvVerb::DeleteCas,
        "delete-tree" => KvVerb::DeleteTree,
        "get" => return Ok(TxnOp::Read(TxnRead::KvGet { key })),
        "get-or-empty" => return Ok(TxnOp::Read(TxnRead::KvGetOrEmpty { key })),
        "get-tree" => return Ok(TxnOp::Read(TxnRead::KvTree { prefix: key })),
        "check-index" => return Ok(TxnOp::Read(TxnRead::KvIndex { key, index })),
        "check-session" => return Ok(TxnOp::Read(TxnRead::KvSession { key, session })),
        "check-not-exists" => return Ok(TxnOp::Read(TxnRead::KvAbsent { key })),
        verb => return Ok(refused("KV", verb)),
    };
    // The caller would take the write for a conditional one.
    let compares = matches!(verb, KvVerb::Cas | KvVerb::DeleteCas);
    if index != 0 && !compares {
        return Err(bad_body(&"Index has no effect with this verb; use cas or delete-cas"));
    }
    if !session.is_empty() && !matches!(verb, KvVerb::Lock | KvVerb::Unlock) {
        return Err(bad_body(&"Session has no effect with this verb; add a check-session"));
    }
    let value = Blob::new(value);
    let ttl = if ttl.is_empty() { 0 } else { super::kv::parse_ttl(&ttl)? };
    Ok(TxnOp::Kv(KvChange { verb, key, value, flags, index, session, ttl, ..KvChange::default() }))
}

fn convert_node(operation: NodeOperation) -> TxnOp {
    let node = operation.node;
    match object_verb(&operation.verb) {
        Some(verb) => TxnOp::Node { verb, node },
        None if operation.verb == "get" => {
            TxnOp::Read(TxnRead::Node { id: node.id, node: node.node })
        }
        None => refused("Node", &operation.verb),
    }
}

fn convert_service(operation: ServiceOperation) -> TxnOp {
    let ServiceOperation { verb, node, mut service } = operation;
    service.accept_from_client();
    match object_verb(&verb) {
        Some(verb) => TxnOp::Service { verb, node, service },
        None if verb == "get" => {
            let id =
                if service.id.is_empty() { service.service.as_str().into() } else { service.id };
            TxnOp::Read(TxnRead::Service { node, id })
        }
        None => refused("Service", &verb),
    }
}

fn convert_check(operation: CheckOperation) -> TxnOp {
    let mut check = operation.check;
    check.accept_from_client();
    match object_verb(&operation.verb) {
        Some(verb) => TxnOp::Check { verb, check },
        None if operation.verb == "get" => {
            TxnOp::Read(TxnRead::Check { node: check.node, id: check.check_id })
        }
        None => refused("Check", &operation.verb),
    }
}

fn object_verb(verb: &str) -> Option<ObjectVerb> {
    match verb {
        "set" => Some(ObjectVerb::Set),
        "cas" => Some(ObjectVerb::Cas),
        "delete" => Some(ObjectVerb::Delete),
        "delete-cas" => Some(ObjectVerb::DeleteCas),
        _ => None,
    }
}

fn refused(family: &str, verb: &str) -> TxnOp {
    TxnOp::Read(TxnRead::Refused { what: format!("unknown {family} verb {verb:?}") })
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
