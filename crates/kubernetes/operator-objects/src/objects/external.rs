//! Instances without an agent. Each has its own node in the format of consul-esm, with one service
//! and at most one check.

use std::time::Duration;

use client::{Client, Error, Method, QueryOptions};
use model::agentless::CheckRun;
use model::{CheckDefinition, Json, List, Nanos, host_and_port};
use operator_api::duration::Span;
use operator_api::external_service::{CheckProtocol, ConsulExternalServiceSpec, ExternalCheck};
use serde_json::json;

use crate::objects::{Body, DesiredState, LiveObject, ObjectLocation};

/// ID of the instance, and of its check.
const ID: &str = "external";
/// Attempts to find a new check among those that the leader schedules, and the delay between them.
const ATTEMPTS: (u32, Duration) = (8, Duration::from_millis(400));

/// Returns the instance that a resource declares.
#[must_use]
pub fn desired(namespace: &str, name: &str, spec: &ConsulExternalServiceSpec) -> DesiredState {
    let mut meta = spec.meta.clone();
    meta.insert("external-source".to_owned(), "concord-operator".to_owned());
    let service = json!({
        "Service": spec.service, "Address": spec.address, "Port": spec.port, "Tags": spec.tags, "Meta": meta,
    });
    let definition = spec.check.as_ref().map(|check| definition(spec, check));
    let body = json!({
        "Address": spec.address,
        "NodeMeta": {"external-node": "true", "external-probe": "false"},
        "Service": service,
        "Definition": definition.map(|it| json!(it).to_string()),
    });
    DesiredState::document(
        ObjectLocation::ExternalNode(format!("{name}.{namespace}.external")),
        body,
    )
}

fn definition(spec: &ConsulExternalServiceSpec, check: &ExternalCheck) -> CheckDefinition {
    let nanos = |span: &Span| Nanos(i64::try_from(span.get().as_nanos()).unwrap_or(i64::MAX));
    let target = host_and_port(&spec.address, check.port.unwrap_or(spec.port));
    let path = check.path.as_deref().unwrap_or_default();
    let common = CheckDefinition {
        interval: nanos(&check.interval),
        timeout: nanos(&check.timeout),
        tls_server_name: check.tls_server_name.clone().unwrap_or_default(),
        ..CheckDefinition::default()
    };
    match check.protocol {
        CheckProtocol::Tcp => CheckDefinition { tcp: target, tcp_use_tls: check.tls, ..common },
        CheckProtocol::Grpc => {
            CheckDefinition { grpc: format!("{target}{path}"), grpc_use_tls: check.tls, ..common }
        }
        CheckProtocol::Http => {
            let scheme = if check.tls { "https" } else { "http" };
            CheckDefinition { http: format!("{scheme}://{target}{path}"), ..common }
        }
    }
}

pub(crate) async fn read(consul: &Client, node: &str) -> Result<Option<LiveObject>, Error> {
    let options = QueryOptions::default();
    let found: Json = consul.document(&["catalog", "node", node], &[], &options).await?;
    if found.is_null() {
        return Ok(None);
    }
    let checks: List<Json> = consul.document(&["health", "node", node], &[], &options).await?;
    let check = checks.iter().find(|it| it["CheckID"] == ID);
    let node = &found["Node"];
    let service = &found["Services"][ID];
    let definition = check.map(|it| {
        let typed = serde_json::from_value::<CheckDefinition>(it["Definition"].clone());
        json!(typed.unwrap_or_default()).to_string()
    });
    // The sum also changes if a part is deleted.
    let parts = [node, service].into_iter().chain(check);
    let index = parts.filter_map(|it| it["ModifyIndex"].as_u64()).sum();
    let body = json!({
        "Address": node["Address"], "NodeMeta": node["Meta"], "Service": service, "Definition": definition, "Check": check,
    });
    Ok(Some(LiveObject { id: String::new(), index, body: Body::Document(body) }))
}

pub(crate) async fn write(
    consul: &Client,
    node: &str,
    body: &Json,
    live: Option<&LiveObject>,
) -> Result<(), Error> {
    let old = match live.map(|it| &it.body) {
        Some(Body::Document(old)) => old,
        _ => &Json::Null,
    };
    let mut registration = json!({
        "Node": node, "Address": body["Address"], "NodeMeta": body["NodeMeta"], "Service": body["Service"],
    });
    registration["Service"]["ID"] = ID.into();
    if let Some(text) = body["Definition"].as_str() {
        let definition: Json = serde_json::from_str(text).unwrap_or_default();
        // A new address is unhealthy until its first run. Other changes keep the result.
        let kept = |field: &str| {
            old["Check"][field].as_str().filter(|_| old["Address"] == body["Address"])
        };
        registration["Check"] = json!({
            "CheckID": ID, "Name": "External check", "ServiceID": ID, "Definition": definition,
            "Status": kept("Status").unwrap_or("critical"), "Output": kept("Output").unwrap_or_default(),
        });
    }
    consul.write_document(Method::Put, &["catalog", "register"], &[], &registration).await?;
    if body["Definition"].is_null() && !old["Check"].is_null() {
        deregister(consul, &json!({"Node": node, "CheckID": ID})).await?;
    }
    Ok(())
}

pub(crate) async fn deregister(consul: &Client, what: &Json) -> Result<(), Error> {
    consul.write_document(Method::Put, &["catalog", "deregister"], &[], what).await.map(drop)
}

/// Returns the reason why the cluster does not run the check of a written object, if it has one
/// and does not. Consul itself does not tell.
///
/// # Errors
/// Fails when Consul does not respond or refuses the request.
pub async fn unchecked(consul: &Client, desired: &DesiredState) -> Result<Option<String>, Error> {
    let (ObjectLocation::ExternalNode(node), Body::Document(body)) =
        (&desired.location, &desired.body)
    else {
        return Ok(None);
    };
    if body["Definition"].is_null() {
        return Ok(None);
    }
    let mut problem = String::new();
    for _ in 0..ATTEMPTS.0 {
        let runs: List<CheckRun> = match consul
            .document(&["health", "runs"], &[("node", node)], &QueryOptions::default())
            .await
        {
            Err(Error::NeedsConcord { .. }) => return Ok(None),
            Err(error) if error.is_not_found() => return Ok(None),
            runs => runs?,
        };
        let off = "set spec.agentless.externalChecks of the cluster, and stop consul-esm";
        runs.first().map_or(off, |run| &run.problem).clone_into(&mut problem);
        if problem.is_empty() {
            return Ok(None);
        }
        tokio::time::sleep(ATTEMPTS.1).await;
    }
    Ok(Some(format!("the servers do not run the check: {problem}")))
}
