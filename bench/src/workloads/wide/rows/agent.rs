//! Rows for the agent and for the operation of servers.

use crate::workloads::wide::operation::{Operation, http};

pub const SERVICE: &str = r#"PUT /v1/agent/service/register {"ID": "new", "Name": "new", "Address": "10.8.0.1", "Port": 80, "Meta": {"n": "{n}"}}"#;
const CHECK: &str = r#"PUT /v1/agent/check/register {"Name": "new", "TTL": "1h", "Notes": "{n}"}"#;
const INSTALL_KEY: &str =
    r#"POST /v1/operator/keyring {"Key": "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE="}"#;
const PASS: &str = "PUT /v1/agent/check/pass/ttl";

pub const ENDLESS: &str = "runs until it is stopped";
pub const MEMBERSHIP: &str = "changes the members or the leader of the cluster";
pub const MIGRATION: &str = "needs a migration from a running Consul";

pub const ROWS: &[Operation] = &[
    http("GET /v1/agent/services?address=10.8.0.1", "app-1"),
    http("GET /v1/agent/checks?address=10.8.0.1", "app-1"),
    http("GET /v1/agent/service/app-{app}", "app-{app}"),
    http("GET /v1/agent/service/sidecar", "connect-proxy"),
    http("GET /v1/agent/health/service/id/app-{app}", "passing"),
    http("GET /v1/agent/health/service/name/app-{app}", "passing"),
    http(SERVICE, ""),
    http("PUT /v1/agent/service/maintenance/new?enable=true", "")
        .after(&[SERVICE, "PUT /v1/agent/service/maintenance/new?enable=false"]),
    http("PUT /v1/agent/service/deregister/new", "").after(&[SERVICE]),
    http("PUT /v1/agent/service-owner", "").untimed("needs instances that belong to pods"),
    http(CHECK, ""),
    http("PUT /v1/agent/check/deregister/new", "").after(&[CHECK]),
    http("PUT /v1/agent/check/pass/service:app-{app}", ""),
    http("PUT /v1/agent/check/warn/ttl", "").after(&[PASS]),
    http("PUT /v1/agent/check/fail/ttl", "").after(&[PASS]),
    http(r#"PUT /v1/agent/check/update/ttl {"Status": "{status}"}"#, "").finally(&[PASS]),
    http("PUT /v1/agent/maintenance?enable=false", "")
        .after(&["PUT /v1/agent/maintenance?enable=true"]),
    http("GET /v1/agent/self", "Config"),
    http("GET /v1/agent/version", "Version"),
    http("GET /v1/agent/ready", "").added(),
    http("GET /v1/agent/members", "{self}"),
    http("GET /v1/agent/host", "Memory"),
    http("GET /v1/agent/metrics", "Gauges"),
    http("GET /v1/agent/metrics/stream", "").untimed(ENDLESS),
    http("GET /v1/agent/monitor", "").untimed(ENDLESS),
    http("GET /v1/agent/log-level", "").added(),
    http("PUT /v1/agent/log-level?level=error", "").added(),
    http(r#"PUT /v1/agent/token/replication {"Token": "{root}"}"#, ""),
    http("PUT /v1/agent/join/{ip}", ""),
    http("PUT /v1/agent/reload", ""),
    http("PUT /v1/agent/leave", "").untimed(MEMBERSHIP),
    http("PUT /v1/agent/force-leave/{node}", "").untimed(MEMBERSHIP),
    http("PUT /v1/agent/cut-off", "").untimed("stops the agent from serving"),
    http("GET /debug/pprof/heap", ""),
    http("GET /v1/openapi.json", "openapi").added(),
    http("GET /v1/status/peers", ":8300"),
    http("GET /v1/operator/raft/configuration", "{self}"),
    http("DELETE /v1/operator/raft/peer", "").untimed(MEMBERSHIP),
    http("POST /v1/operator/raft/transfer-leader", "").untimed(MEMBERSHIP),
    http("GET /v1/operator/autopilot/configuration", "CleanupDeadServers"),
    http(
        r#"PUT /v1/operator/autopilot/configuration {"LastContactThreshold": "1s", "MaxTrailingLogs": 1{n}}"#,
        "",
    ),
    http("GET /v1/operator/autopilot/health", "{self}"),
    http("GET /v1/operator/autopilot/state", "{self}"),
    http("GET /v1/operator/keyring", "Keys"),
    http(INSTALL_KEY, ""),
    http(r#"PUT /v1/operator/keyring {"Key": "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="}"#, ""),
    http(
        r#"DELETE /v1/operator/keyring {"Key": "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE="}"#,
        "",
    )
    .after(&[INSTALL_KEY]),
    http("GET /v1/operator/diagnosis", "{self}").added(),
    http("GET /v1/operator/top", "").added(),
    http("GET /v1/operator/replication", "").added(),
    http("POST /v1/operator/replication/accept", "").untimed("needs a replaced primary datacenter"),
    http("POST /v1/operator/server-secret/rotate", "").added(),
    http("POST /v1/operator/takeover", "").added(),
    http("GET /v1/operator/migration", "").untimed(MIGRATION),
    http("POST /v1/operator/migration/follow", "").untimed(MIGRATION),
    http("POST /v1/operator/migration/switch", "").untimed(MIGRATION),
    http("POST /v1/operator/migration/abort", "").untimed(MIGRATION),
];
