//! Memory of a server in which objects with new names come and go, as with short-lived jobs.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::data::{self, Size};
use super::driver::Driver;
use super::operation::Record;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::workloads::WorkloadSettings;

/// Number of measurements, at equal intervals.
const PARTS: u32 = 10;

/// Time between the starts of two jobs. Memory follows their rate, so that must not vary.
const INTERVAL: Duration = Duration::from_millis(25);

/// Life of one job up to its DNS query. `{id}` is the object that was created last.
const START: &[&str] = &[
    r#"PUT /v1/catalog/register {"Node": "host-{n}", "Address": "10.0.0.1", "NodeMeta": {"job": "{n}"}, "Service": {"Service": "job-{n}", "Tags": ["run-{n}"], "Port": 80}, "Check": {"Name": "job-{n}", "ServiceID": "job-{n}", "Status": "passing"}}"#,
    r#"PUT /v1/config {"Kind": "service-defaults", "Name": "job-{n}", "Protocol": "http"}"#,
    r#"PUT /v1/connect/intentions/exact?source=web&destination=job-{n} {"Action": "allow"}"#,
    r#"PUT /v1/acl/token {"ServiceIdentities": [{"ServiceName": "job-{n}"}]}"#,
    "GET /v1/health/service/job-{n}?token={secret}",
    "GET /v1/discovery-chain/job-{n}?token={secret}",
    "DELETE /v1/acl/token/{id}",
    r#"PUT /v1/session/create {"Node": "host-{n}", "NodeChecks": [], "Behavior": "delete"}"#,
    "PUT /v1/kv/jobs/{n}/lock?acquire={id} value",
    "GET /v1/kv/jobs/{n}/?recurse",
];

/// End of a job. Its session and its key go with its node.
const END: &[&str] = &[
    "DELETE /v1/connect/intentions/exact?source=web&destination=job-{n}",
    "DELETE /v1/config/service-defaults/job-{n}",
    r#"PUT /v1/catalog/deregister {"Node": "host-{n}"}"#,
];

/// Runs one job after the other, and returns the memory after each part of the time.
pub async fn run(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let server = &cluster.servers[0];
    data::create_token(server.http()).await?;
    let mut driver = Driver::new(cluster, Size::new(1, 1)).await?;
    let mut metrics = vec![Metric::new("churn, before: memory", Unit::Mb, server.memory_mb()?)];
    let (started, mut jobs) = (Instant::now(), 0_u32);
    let mut starts = tokio::time::interval(INTERVAL);
    for part in 1..=PARTS {
        while started.elapsed() < settings.time * part / PARTS {
            starts.tick().await;
            driver.choose_input();
            for request in START {
                if request.starts_with("GET") {
                    driver.request_with(request, "job").await?;
                } else {
                    driver.request(request).await?;
                }
            }
            driver.resolve("job-{n}.service.consul", Record::A, "").await?;
            for request in END {
                driver.request(request).await?;
            }
            jobs += 1;
        }
        let name = format!("churn, part {part} of {PARTS}");
        metrics.push(Metric::new(format!("{name}: memory"), Unit::Mb, server.memory_mb()?));
    }
    let rate = f64::from(jobs) / started.elapsed().as_secs_f64();
    metrics.push(Metric::new("churn: jobs", Unit::PerSecond, rate));
    Ok(metrics)
}
