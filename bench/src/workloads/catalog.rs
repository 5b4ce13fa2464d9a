//! Registration of the service instances that workloads read.

use std::net::SocketAddr;

use anyhow::{Result, bail};
use load::Connection;

/// Number of connections that prepare data.
const PARTS: usize = 32;

/// Returns the request body that registers an instance with a check on its own node.
pub(super) fn registration(service: &str, instance: usize, output: &str) -> Vec<u8> {
    self::instance(service, instance, output).to_string().into_bytes()
}

/// Returns the body of [`registration`] as a value.
pub(super) fn instance(service: &str, instance: usize, output: &str) -> serde_json::Value {
    let node = format!("node-{service}-{instance}");
    serde_json::json!({
        "Node": node, "Address": format!("10.{}.{}.{}", (instance >> 16) & 255, (instance >> 8) & 255, instance & 255),
        "Service": {"Service": service, "ID": format!("{service}-{instance}"), "Port": 8080, "Tags": ["v1", "prod"]},
        "Check": {"CheckID": format!("c-{instance}"), "Name": "alive", "Status": "passing", "Output": output,
                  "ServiceID": format!("{service}-{instance}")},
    })
}

/// Sends one `PUT` request for each number over several connections. Each must return status 200.
pub(super) async fn in_parts(
    address: SocketAddr,
    count: usize,
    make: impl Fn(usize) -> (String, Vec<u8>) + Copy + Send + 'static,
) -> Result<()> {
    in_parts_as(address, "PUT", count, make).await
}

/// Like [`in_parts`], with another method.
pub(super) async fn in_parts_as(
    address: SocketAddr,
    method: &'static str,
    count: usize,
    make: impl Fn(usize) -> (String, Vec<u8>) + Copy + Send + 'static,
) -> Result<()> {
    let mut tasks = tokio::task::JoinSet::new();
    for part in 0..PARTS {
        tasks.spawn(async move {
            let mut connection = Connection::open(address).await?;
            for number in (part..count).step_by(PARTS) {
                let (path, body) = make(number);
                let response = connection.request(method, &path, &body).await?;
                if response.status != 200 {
                    bail!(
                        "{method} {path} was answered with {}: {}",
                        response.status,
                        String::from_utf8_lossy(&response.body)
                    );
                }
            }
            Ok(())
        });
    }
    while let Some(part) = tasks.join_next().await {
        part??;
    }
    Ok(())
}

/// Registers a service with exactly this number of instances and returns its name.
pub(super) async fn fill(address: SocketAddr, instances: usize) -> Result<String> {
    let make = move |number| {
        ("/v1/catalog/register".to_owned(), registration(&format!("s{instances}"), number, ""))
    };
    in_parts(address, instances, make).await?;
    Ok(format!("s{instances}"))
}
