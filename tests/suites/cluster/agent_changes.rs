//! Planned changes on one agent: rotated tokens, added service files, a full disk, and a stop.

use serde_json::{Value, json};
use tests::agent_changes::{
    LIMIT, Machine, REGISTER, ROOT, delete, put, secured, send, set_token, wait_for,
};
use tests::{Agent, Disk, Program, eventually};

fn wait_for_status(agent: &Agent, service: &str, status: &str) {
    wait_for(agent, &format!("/v1/health/checks/{service}"), &[("/0/Status", json!(status))]);
}

#[test]
fn registrations_without_a_token_follow_a_rotation() {
    let mut agent = secured(r#"service { name = "file" check { ttl = "1h" } }"#);
    let kinds = ["default", "config_file_service_registration"];
    let old = kinds.map(|kind| set_token(&agent, kind));
    let secret = old[0]["SecretID"].as_str().unwrap();
    for (name, token) in [("api", ""), ("sent", secret)] {
        put(&agent, token, REGISTER, &json!({"Name": name, "Check": {"TTL": "1h"}}));
    }
    put(&agent, ROOT, "/v1/catalog/register", &json!({"Node": "other", "Address": "127.0.0.1"}));
    put(&agent, "", REGISTER, &json!({"Name": "alias", "Check": {"AliasNode": "other"}}));
    agent.restart();
    wait_for_status(&agent, "alias", "passing");
    old.iter().for_each(|token| delete(&agent, token));
    wait_for_status(&agent, "alias", "critical");
    for name in ["api", "file", "sent"] {
        put(&agent, ROOT, &format!("/v1/agent/check/pass/service:{name}"), &Value::Null);
    }
    for kind in kinds {
        set_token(&agent, kind);
    }
    for name in ["api", "file", "alias"] {
        wait_for_status(&agent, name, "passing");
    }
    wait_for_status(&agent, "sent", "critical");
}

#[test]
fn a_watch_without_a_token_follows_a_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let output = dir.path().join("output");
    let script = format!("cat >> {}", output.display());
    let agent = secured(&format!(
        r#"watches = [{{ type = "keyprefix" prefix = "app/" args = ["sh", "-c", {script:?}] }}]"#
    ));
    let wait_for_output = |text: &str| {
        eventually(text, LIMIT, || {
            let found = std::fs::read_to_string(&output).unwrap_or_default();
            if found.contains(text) { Ok(()) } else { Err(found) }
        });
    };
    put(&agent, ROOT, "/v1/kv/app/hidden", &json!(1));
    // The anonymous token reads nothing, so the query then waits for minutes.
    wait_for_output("\n");
    set_token(&agent, "default");
    wait_for_output("app/hidden");
}

#[test]
fn chosen_ports_stay_after_a_restart_and_an_upgrade() {
    let mut machine = Machine::start(&["-server", "-bootstrap-expect=1"]);
    machine.restart();
    machine.agent.kill();
    machine.forget_ports();
    machine.restart();
}

#[test]
#[ignore = "needs root"]
fn a_change_on_a_full_disk_survives_a_restart_or_changes_nothing() {
    const KEYS: [&str; 2] = ["AAECAwQFBgcICQoLDA0ODw==", "EAECAwQFBgcICQoLDA0ODw=="];
    let server = Agent::server(&Program::ours(), &["-node=server", "-encrypt", KEYS[0]]);
    let (disk, join) = (Disk::mount(), format!("-retry-join={}", server.address()));
    let arguments = ["-node=client", &join, &disk.flag(), "-encrypt", KEYS[0]];
    let mut agent = Agent::start(&Program::ours(), &arguments);
    server.wait_until_registered("client");
    let keyring =
        |method: &str| send(&server, "", method, "/v1/operator/keyring", &json!({"Key": KEYS[1]}));
    keyring("POST").unwrap();
    for name in ["web", "gone"] {
        put(&agent, "", REGISTER, &json!({"Name": name, "Port": 80, "Check": {"TTL": "1h"}}));
    }
    agent.put("/v1/agent/check/pass/service:web", "");
    for path in ["service/deregister/gone", "maintenance?enable=true&reason=disk"] {
        disk.fill();
        agent.put(&format!("/v1/agent/{path}"), "");
    }
    disk.fill();
    let heartbeat = send(&agent, "", "PUT", "/v1/agent/check/warn/service:web", &Value::Null);
    send(&agent, "", "PUT", REGISTER, &json!({"Name": "web", "Port": 81})).unwrap_err();
    keyring("DELETE").unwrap_err();
    let mut states = Vec::new();
    for is_restarted in [false, true] {
        if is_restarted {
            agent.restart();
            agent.wait_for_leader();
        }
        let (checks, services) =
            (agent.get_json("/v1/agent/checks"), agent.get_json("/v1/agent/services"));
        let pools = server.get_json("/v1/operator/keyring");
        let lan = pools.as_array().unwrap().iter().find(|it| it["WAN"] == false).unwrap();
        let (maintenance, status) =
            (&checks["_node_maintenance"]["Notes"], &checks["service:web"]["Status"]);
        states.push(json!([
            maintenance,
            status,
            services["web"]["Port"],
            services["gone"],
            lan["Keys"][KEYS[1]]
        ]));
    }
    assert_eq!(states, vec![json!(["disk", "warning", 80, null, 1]); 2]);
    heartbeat.unwrap();
}

#[test]
fn a_stop_withdraws_the_tags_of_many_services_with_their_own_tokens() {
    const COUNT: usize = 1000;
    let services = Value::from_iter((0..COUNT).map(|number| {
        let check = json!({"ttl": "1h", "tag_while_passing": "primary"});
        json!({"name": "db", "id": number.to_string(), "token": format!("t{number}"), "check": check})
    }));
    let file = tempfile::NamedTempFile::with_suffix(".json").unwrap();
    std::fs::write(&file, json!({"services": services, "leave_on_terminate": false}).to_string())
        .unwrap();
    let server = Agent::server(&Program::ours(), &["-node=server"]);
    let join = format!("-retry-join={}", server.address());
    let arguments = ["-node=client", &join, &format!("-config-file={}", file.path().display())];
    let mut agent = Agent::start(&Program::ours(), &arguments);
    agent.wait_for_leader();
    std::thread::scope(|scope| {
        for first in 0..50 {
            let agent = &agent;
            scope.spawn(move || {
                for number in (first..COUNT).step_by(50) {
                    agent.put(&format!("/v1/agent/check/pass/service:{number}"), "");
                }
            });
        }
    });
    let tagged = || server.get_json("/v1/catalog/service/db?tag=primary").as_array().unwrap().len();
    eventually("all tags", LIMIT * 4, || {
        Some(tagged()).filter(|it| *it != COUNT).map_or(Ok(()), |it| Err(it.to_string()))
    });
    agent.terminate();
    assert_eq!(tagged(), 0);
}

#[test]
fn troubleshoot_dns_shows_the_check_that_withholds_a_tag() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    let check =
        json!({"CheckID": "role", "Name": "role", "TTL": "1h", "TagWhilePassing": "primary"});
    let connect = json!({"SidecarService": {}});
    put(
        &agent,
        "",
        REGISTER,
        &json!({"Name": "db", "Port": 5432, "Check": check, "Connect": connect}),
    );
    agent.put("/v1/agent/check/fail/role?note=recovering", "");
    for name in ["primary.db", "PRIMARY.db", "primary.db-sidecar-proxy"] {
        eventually(name, LIMIT, || {
            let output = agent.command(&["troubleshoot", "dns", name]).stdout;
            let text =
                Vec::from_iter(String::from_utf8_lossy(&output).split_whitespace()).join(" ");
            let is_shown = text.contains("check role does not pass: recovering")
                && text.contains("Keep the tag");
            if is_shown { Ok(()) } else { Err(text) }
        });
    }
}
