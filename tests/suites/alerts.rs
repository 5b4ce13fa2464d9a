//! Tests the alerting rules and the dashboard with a real Prometheus: `cargo xtask alerts`.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Cluster, LoopbackAddress, Program, Running, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(120);
const TELEMETRY: &str =
    "-hcl=telemetry { prometheus_retention_time = \"60s\" disable_hostname = true }";

fn query(prometheus: SocketAddr, expression: &str) -> Result<Vec<Value>, String> {
    let escaped =
        expression.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
    let response =
        http::request(prometheus, "GET", &format!("/api/v1/query?query={escaped}"), &[], b"")?;
    if response.status != 200 {
        return Err(format!("{expression}: {}", response.text()));
    }
    Ok(response.json()["data"]["result"].as_array().cloned().unwrap_or_default())
}

/// Waits until the conditions of exactly these alerts hold.
fn expect_alerts(prometheus: SocketAddr, expected: &[&str]) {
    eventually(&format!("the alerts {expected:?}"), TIMEOUT, || {
        let active = query(prometheus, "count by (alertname) (ALERTS)")?;
        let mut names: Vec<&str> =
            active.iter().filter_map(|row| row["metric"]["alertname"].as_str()).collect();
        names.sort_unstable();
        if names == expected { Ok(()) } else { Err(format!("{names:?}")) }
    });
}

#[test]
fn alerts_follow_the_failures_of_servers() {
    let mut cluster = Cluster::start(&Program::ours(), 3, &[TELEMETRY]);
    let (dir, address) = (tempfile::tempdir().unwrap(), LoopbackAddress::free().port(9090));
    let targets: Vec<String> =
        cluster.servers.iter().map(|server| server.address().port(8500).to_string()).collect();
    let config = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [std::fs::canonicalize("../packaging/prometheus/alerts.yaml").unwrap()],
        "scrape_configs": [{
            "job_name": "consul-servers",
            "metrics_path": "/v1/agent/metrics",
            "params": {"format": ["prometheus"]},
            "static_configs": [{"targets": targets}],
        }],
    });
    std::fs::write(dir.path().join("prometheus.yml"), config.to_string()).unwrap();
    let mut prometheus =
        Command::new(std::env::var_os("CONCORD_PROMETHEUS").expect("run `cargo xtask alerts`"));
    prometheus.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
    prometheus.arg(format!("--web.listen-address={address}")).current_dir(dir.path());
    let _prometheus = Running::start(&mut prometheus, &dir.path().join("log"));
    eventually("three scraped servers", TIMEOUT, || {
        let found = query(address, "consul_raft_storage_full")?;
        if found.len() == 3 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    expect_alerts(address, &[]);

    let dashboard = std::fs::read_to_string("../charts/concord/dashboards/concord.json").unwrap();
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    for target in dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|it| it["targets"].as_array())
        .flatten()
    {
        query(address, &target["expr"].as_str().unwrap().replace("$job", "consul-servers"))
            .unwrap();
    }

    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.servers[follower].kill();
    expect_alerts(address, &["ConsulServerDown", "ConsulServersUnhealthy"]);
    // The leader keeps running, and must notice that it has lost its majority.
    let other = 3 - leader - follower;
    cluster.servers[other].kill();
    expect_alerts(address, &["ConsulNoLeader", "ConsulServerDown"]);
    cluster.servers[other].restart();
    cluster.servers[follower].restart();
    expect_alerts(address, &[]);
}
