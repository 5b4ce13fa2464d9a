//! Keys and services with which workloads start.

use futures::future::join_all;
use model::encode_base64;
use serde_json::{Value, json};

use super::installation::Installation;

/// Maximum number of operations in a transaction of Consul 1.8.
const TXN_OPERATIONS: usize = 64;
const WRITERS: usize = 4;
const INSTANCES_PER_NODE: usize = 20;

/// Applies the operations with the numbers below `count` in transactions.
async fn apply(installation: &Installation, count: usize, operation: impl Fn(usize) -> Value) {
    let write = async |writer: usize| {
        let mut admin = installation.admin();
        for start in (writer * TXN_OPERATIONS..count).step_by(WRITERS * TXN_OPERATIONS) {
            let batch: Value = (start..count.min(start + TXN_OPERATIONS)).map(&operation).collect();
            admin.send("PUT", "txn", batch.to_string().as_bytes()).await;
        }
    };
    join_all((0..WRITERS).map(write)).await;
}

/// Returns the operation that sets a key to a value in base64.
pub(super) fn set_key(key: &str, value: &str) -> Value {
    json!({"KV": {"Verb": "set", "Key": key, "Value": value}})
}

/// Writes the keys `PREFIX/0`, `PREFIX/1` and so on.
pub(super) async fn write_keys(
    installation: &Installation,
    prefix: &str,
    count: usize,
    value: &[u8],
) {
    let value = encode_base64(value);
    apply(installation, count, |number| set_key(&format!("{prefix}/{number}"), &value)).await;
}

fn node_of(instance: usize) -> String {
    format!("node-{}", instance / INSTANCES_PER_NODE)
}

/// Registers instances of `service-0`, `service-1` and so on, each with a passing check.
pub(super) async fn register(installation: &Installation, services: usize, instances: usize) {
    apply(installation, instances.div_ceil(INSTANCES_PER_NODE), |number| {
        let address = format!("127.0.{}.{}", 100 + number / 250, 1 + number % 250);
        json!({"Node": {"Verb": "set", "Node": {"Node": format!("node-{number}"), "Address": address}}})
    })
    .await;
    tag_instances(installation, services, instances, "v1").await;
    apply(installation, instances, |number| {
        let id = format!("instance-{number}");
        json!({"Check": {"Verb": "set", "Check": {
            "Node": node_of(number), "CheckID": format!("service:{id}"), "ServiceID": id,
            "Name": "HTTP health", "Status": "passing", "Output": "HTTP GET /health: 200 OK",
        }}})
    })
    .await;
}

/// Writes the first instances with a tag. Consecutive instances belong to different services.
pub(super) async fn tag_instances(
    installation: &Installation,
    services: usize,
    instances: usize,
    tag: &str,
) {
    apply(installation, instances, |number| {
        json!({"Service": {"Verb": "set", "Node": node_of(number), "Service": {
            "ID": format!("instance-{number}"), "Service": format!("service-{}", number % services),
            "Port": 8080, "Tags": ["http", tag], "Meta": {"version": "1.4.2"},
        }}})
    })
    .await;
}
