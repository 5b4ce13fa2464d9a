//! Test of checks after an agent's restart, compared with the real Consul: TTL checks that have not
//! expired keep their status, all others are critical until they run, and maintenance mode is kept.

use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Registers the checks and sets their status before the restart.
fn register(agent: &Agent) {
    let service = json!({"Name": "web", "Port": 80, "Checks": [
        {"CheckID": "ttl-warning", "TTL": "1h"},
        {"CheckID": "ttl-silent", "TTL": "1h", "Status": "passing"},
        {"CheckID": "ttl-lapsing", "TTL": "1s"},
        {"CheckID": "http", "HTTP": "http://127.0.0.1:1/", "Interval": "1h", "Status": "passing"},
        {"CheckID": "tcp", "TCP": "127.0.0.1:1", "Interval": "1h", "Status": "warning"},
    ]});
    agent.put("/v1/agent/service/register", &service.to_string());
    let on_node = json!({"Name": "node", "ID": "on-node", "TTL": "1h", "Notes": "a note"});
    agent.put("/v1/agent/check/register", &on_node.to_string());
    agent.put("/v1/agent/service/register", r#"{"Name":"gone","Check":{"TTL":"1h"}}"#);
    agent.put("/v1/agent/service/deregister/gone", "");
    agent.put("/v1/agent/check/warn/ttl-warning?note=hot", "");
    agent.put("/v1/agent/check/pass/ttl-lapsing?note=fine", "");
    agent.put("/v1/agent/check/update/on-node", r#"{"Status":"passing","Output":"all good"}"#);
    agent.put("/v1/agent/service/maintenance/web?enable=true&reason=upgrade", "");
    eventually("the lapse of a check", TIMEOUT, || {
        let checks = agent.get_json("/v1/agent/checks");
        if checks["ttl-lapsing"]["Status"] == "critical" { Ok(()) } else { Err(checks.to_string()) }
    });
}

/// Returns the services and the checks with their status.
fn known(agent: &Agent) -> Value {
    let services = agent.get_json("/v1/agent/services");
    let services: Vec<&String> = services.as_object().expect("an object").keys().collect();
    let checks = agent.get_json("/v1/agent/checks");
    let mut rendered = serde_json::Map::new();
    for (id, check) in checks.as_object().expect("an object") {
        // A check that ran or expired since the start may have new output.
        let output = if check["Type"] == "ttl" && id != "ttl-lapsing" {
            &check["Output"]
        } else {
            &Value::Null
        };
        rendered.insert(
            id.clone(),
            json!([check["Status"], output, check["Notes"], check["Type"], check["ServiceID"]]),
        );
    }
    json!({"services": services, "checks": rendered})
}

fn after_a_restart(program: &Program) -> Value {
    let mut agent = Agent::server(program, &[]);
    register(&agent);
    agent.restart();
    agent.wait_for_leader();
    let rendered = known(&agent);
    // The catalog must contain the same status.
    eventually("the catalog", TIMEOUT, || {
        let rows = agent.get_json("/v1/health/checks/web");
        let rows = rows.as_array().expect("a list");
        let status = |id: &str| {
            rows.iter().find(|row| row["CheckID"] == id).map(|row| row["Status"].clone())
        };
        let (warning, http) = (status("ttl-warning"), status("http"));
        if (warning, http) == (Some(json!("warning")), Some(json!("critical"))) {
            Ok(())
        } else {
            Err(json!(rows).to_string())
        }
    });
    rendered
}

tests::with_and_without_consul!(valid_check_results_survive_a_restart);

fn valid_check_results_survive_a_restart(consul: Option<&Program>) {
    let ours = after_a_restart(&Program::ours());
    let checks = &ours["checks"];
    assert_eq!(ours["services"], json!(["web"]), "what was removed stays away");
    assert_eq!(checks["ttl-warning"][0], "warning");
    assert_eq!(checks["ttl-warning"][1], "hot");
    assert_eq!(checks["on-node"][0], "passing");
    for id in ["ttl-silent", "ttl-lapsing", "http", "tcp", "_service_maintenance:web"] {
        assert_eq!(checks[id][0], "critical", "{id}: {checks}");
    }
    if let Some(oracle) = consul {
        assert_eq!(ours, after_a_restart(oracle));
    }
}

#[test]
fn a_failure_after_a_restart_continues_from_the_earlier_status() {
    let in_file = r#"-hcl=check { name = "file" tcp = "127.0.0.1:1" interval = "1s" status = "passing" failures_before_warning = 1 failures_before_critical = 10 }"#;
    let grace = r#"-hcl=restart_grace = "2m""#;
    let mut agent = Agent::server(&Program::ours(), &["-node=n1", in_file, grace]);
    let tolerant = json!({
        "Name": "api", "TCP": "127.0.0.1:1", "Interval": "1s", "Status": "passing",
        "FailuresBeforeWarning": 1, "FailuresBeforeCritical": 1000,
    });
    agent.put("/v1/agent/check/register", &tolerant.to_string());
    let wait_for = |agent: &Agent, id: &str, status: &str| {
        eventually(id, TIMEOUT, || {
            let rows = agent.get_json("/v1/health/node/n1");
            let row = rows.as_array().and_then(|all| all.iter().find(|row| row["CheckID"] == id));
            let row = row.filter(|row| row["Status"] == status);
            row.map(|row| row["ModifyIndex"].clone()).ok_or_else(|| rows.to_string())
        })
    };
    let indexes =
        |agent: &Agent| [wait_for(agent, "file", "critical"), wait_for(agent, "api", "warning")];
    let before = indexes(&agent);
    agent.terminate();
    agent.restart();
    agent.wait_for_leader();
    // This one shows that the agent has updated the catalog.
    agent.put("/v1/agent/check/register", r#"{"Name": "later", "TTL": "1h"}"#);
    wait_for(&agent, "later", "critical");
    assert_eq!(indexes(&agent), before);
}
