//! Tests the alerting rules and the dashboard with a real Prometheus: `cargo xtask alerts`.
//!
//! Each alert must fire in the outage that it describes, and no other one. The rules wait for ten
//! seconds instead of their own times, unless `ALERTS_REAL_TIME` is set, which takes an hour.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use tests::pki::TestCa;
use tests::{Agent, Cluster, Disk, LoopbackAddress, Program, Running, eventually, http};

const RULES: &str = include_str!("../../packaging/prometheus/alerts.yaml");
/// The servers compare their states every five minutes.
const TIMEOUT: Duration = Duration::from_secs(600);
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

fn is_real_time() -> bool {
    std::env::var_os("ALERTS_REAL_TIME").is_some()
}

struct Prometheus {
    address: SocketAddr,
    _process: Running,
    _dir: tempfile::TempDir,
}

impl Prometheus {
    /// Starts to scrape a cluster, which must have no alert.
    fn watch(cluster: &Cluster) -> Self {
        let (dir, address) = (tempfile::tempdir().unwrap(), LoopbackAddress::free().port(9090));
        let targets: Vec<String> =
            cluster.servers.iter().map(|server| server.address().port(8500).to_string()).collect();
        let config = json!({
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": ["alerts.yaml"],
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
        prometheus.args(tests::PROMETHEUS_FILES);
        prometheus.arg(format!("--web.listen-address={address}")).current_dir(dir.path());
        let rules: Vec<String> = (RULES.lines())
            .map(|line| match line.split_once(" for: ") {
                Some((indent, _)) if !is_real_time() => format!("{indent} for: 10s"),
                _ => line.to_owned(),
            })
            .collect();
        std::fs::write(dir.path().join("alerts.yaml"), rules.join("\n")).unwrap();
        let process = Running::start(&mut prometheus, &dir.path().join("log"));
        eventually("the scrape of all servers", TIMEOUT, || {
            let found = query(address, "consul_raft_storage_full")?;
            if found.len() == targets.len() { Ok(()) } else { Err(format!("{found:?}")) }
        });
        let prometheus = Self { address, _process: process, _dir: dir };
        prometheus.expect(&[]);
        prometheus
    }

    /// Waits until these alerts fire, and no other one fires or is pending.
    fn expect(&self, expected: &[&str]) {
        let (since, limit) = (Instant::now(), TIMEOUT * if is_real_time() { 7 } else { 1 });
        eventually(&format!("the alerts {expected:?}"), limit, || {
            // Prometheus has no way to wait for an evaluation.
            std::thread::sleep(Duration::from_secs(1));
            for series in ["ALERTS", "ALERTS{alertstate='firing'}"] {
                let rows = query(self.address, &format!("count by (alertname) ({series})"))?;
                let mut names: Vec<&str> =
                    rows.iter().filter_map(|row| row["metric"]["alertname"].as_str()).collect();
                names.sort_unstable();
                if names != expected {
                    return Err(format!("{series}: {names:?}"));
                }
            }
            Ok(())
        });
        if !expected.is_empty() {
            println!("measured: {expected:?} firing after {} s", since.elapsed().as_secs());
        }
    }
}

#[test]
fn each_alert_has_a_test() {
    for (_, name) in RULES.lines().filter_map(|line| line.split_once("- alert: ")) {
        assert!(include_str!("alerts.rs").contains(&format!("{name:?}")), "{name}");
    }
}

#[test]
fn alerts_follow_the_failures_of_servers() {
    let mut cluster = Cluster::start(&Program::ours(), 3, &[TELEMETRY]);
    let prometheus = Prometheus::watch(&cluster);
    let dashboard = std::fs::read_to_string("../charts/concord/dashboards/concord.json").unwrap();
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    for target in dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|it| it["targets"].as_array())
        .flatten()
    {
        query(
            prometheus.address,
            &target["expr"].as_str().unwrap().replace("$job", "consul-servers"),
        )
        .unwrap();
    }

    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.servers[follower].kill();
    prometheus.expect(&["ConsulServerDown", "ConsulServersUnhealthy"]);
    // The leader keeps running, and must notice that it has lost its majority.
    let other = 3 - leader - follower;
    cluster.servers[other].kill();
    prometheus.expect(&["ConsulNoLeader", "ConsulServerDown"]);
    cluster.servers[other].restart();
    cluster.servers[follower].restart();
    prometheus.expect(&[]);
}

#[test]
fn a_certificate_near_its_end_raises_an_alert() {
    let (authority, names) = (TestCa::new("alerts"), ["server.dc1.consul"]);
    authority.issue("server", &names, 2090);
    let tls = format!("-hcl={}", authority.config("server"));
    let cluster = Cluster::start(&Program::ours(), 1, &[TELEMETRY, &tls]);
    let prometheus = Prometheus::watch(&cluster);
    for (days, alerts) in [(6, &["ConsulCertificateExpires"][..]), (90, &[])] {
        let end = SystemTime::now() + Duration::from_secs(days * 24 * 3600);
        authority.issue_until("server", &names, end);
        cluster.servers[0].put("/v1/agent/reload", "");
        prometheus.expect(alerts);
    }
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_raises_an_alert() {
    let disk = Disk::mount();
    let mut cluster = Cluster::start(&Program::ours(), 2, &[TELEMETRY]);
    cluster.add(&Program::ours(), &[TELEMETRY, &disk.flag()]);
    cluster.wait_for_voters(3);
    let prometheus = Prometheus::watch(&cluster);
    let filler = disk.fill();
    cluster.servers[0].put_with_retry("/v1/kv/large", &"x".repeat(100_000));
    prometheus.expect(&["ConsulDiskFull", "ConsulServersUnhealthy"]);
    std::fs::remove_file(filler).unwrap();
    prometheus.expect(&[]);
}

#[test]
fn refusals_raise_an_alert() {
    let limit = "-hcl=limits { request_memory_max_bytes = 8388608 }";
    let cluster = Cluster::start(&Program::ours(), 1, &[TELEMETRY, limit]);
    let (prometheus, server) = (Prometheus::watch(&cluster), &cluster.servers[0]);
    // Each of these blocking queries would need more than the limit.
    let (path, body) = ("/v1/discovery-chain/web?index=1", "[".repeat(10_000));
    std::thread::scope(|scope| {
        let alert = scope.spawn(|| prometheus.expect(&["ConsulOverloaded"]));
        while !alert.is_finished() {
            assert_eq!(server.request("POST", path, body.as_bytes()).unwrap().status, 429);
        }
    });
}

#[test]
fn data_near_the_quota_raises_an_alert() {
    let quota = "-hcl=limits { state_max_bytes = 33554432 }";
    let cluster = Cluster::start(&Program::ours(), 1, &[TELEMETRY, quota]);
    let (prometheus, server) = (Prometheus::watch(&cluster), &cluster.servers[0]);
    let value = vec![1; 500_000];
    let put = |key| server.request("PUT", &format!("/v1/kv/{key}"), &value).unwrap().status;
    assert!((0..100).any(|key| put(key) != 200));
    prometheus.expect(&["ConsulStateQuota"]);
    server.request_with_retry("DELETE", "/v1/kv/?recurse", b"");
    prometheus.expect(&[]);
}

/// Restarts a server with these bits of a value flipped in its log.
fn flip_bits(server: &mut Agent, bits: &[u8]) {
    let value = "a value that the disk changes";
    server.put_with_retry("/v1/kv/key", value);
    server.put_with_retry("/v1/kv/later", "1");
    eventually("both writes", TIMEOUT, || {
        let response = server.request("GET", "/v1/kv/later?stale", b"")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    server.kill();
    for file in std::fs::read_dir(server.data_dir().join("raft/wal")).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(value.len()).position(|it| it == value.as_bytes()) {
            bytes[at..].iter_mut().zip(bits).for_each(|(byte, bits)| *byte ^= bits);
            std::fs::write(path, bytes).unwrap();
            return server.restart();
        }
    }
    panic!("the value is not in the log");
}

#[test]
fn damage_raises_an_alert_whether_or_not_a_checksum_finds_it() {
    /// Polynomial of CRC-32, whose addition changes no checksum.
    const UNNOTICED: [u8; 5] = [0x41, 0x06, 0x71, 0xdb, 0x01];
    for (bits, alert) in [(&[1][..], "ConsulStorageDamaged"), (&UNNOTICED, "ConsulStateDiverged")] {
        let mut cluster = Cluster::start(&Program::ours(), 3, &[TELEMETRY]);
        let (prometheus, follower) = (Prometheus::watch(&cluster), cluster.follower());
        flip_bits(&mut cluster.servers[follower], bits);
        prometheus.expect(&[alert]);
    }
}
