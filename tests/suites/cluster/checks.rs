//! Health checks with concurrent callers and old certificates.

use std::time::Duration;

use serde_json::json;
use tests::{Agent, Program, eventually};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn concurrent_heartbeats_succeed_and_the_last_one_is_stored() {
    let mut agent = Agent::server(&Program::ours(), &[]);
    agent.put("/v1/agent/check/register", r#"{"Name": "ttl", "TTL": "1h"}"#);
    std::thread::scope(|scope| {
        for worker in 0..8 {
            let agent = &agent;
            scope.spawn(move || {
                for number in 0..100 {
                    agent.put(&format!("/v1/agent/check/pass/ttl?note={worker}-{number}"), "");
                }
            });
        }
    });
    let output = |agent: &Agent| agent.get_json("/v1/agent/checks")["ttl"]["Output"].clone();
    let last = output(&agent);
    agent.kill();
    agent.restart();
    agent.wait_for_leader();
    assert_eq!(output(&agent), last);
}

#[test]
fn a_certificate_of_version_1_works_unverified_and_errors_name_the_remedy() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let pem = dir.path().join("old.pem");
    std::fs::write(&pem, include_str!("../../data/x509-version-1.pem")).expect("written");
    let tls =
        |protocol| format!("tls {{ {protocol} {{ cert_file = {pem:?} key_file = {pem:?} }} }}");
    let trust = format!("-hcl=enable_agent_tls_for_checks = true ca_file = {pem:?}");
    let agent = Agent::server(
        &Program::ours(),
        &[&format!("-hcl=ports {{ https = 8501 }} {}", tls("https")), &trust],
    );
    let url = format!("https://{}/v1/status/leader", agent.address().port(8501));
    for (name, skips, wanted) in [("skips", true, "200 OK"), ("verifies", false, "-extfile")] {
        let check = json!({"Name": name, "HTTP": url, "Interval": "1s", "TLSSkipVerify": skips});
        agent.put("/v1/agent/check/register", &check.to_string());
        eventually(name, LIMIT, || {
            let output = agent.get_json("/v1/agent/checks")[name]["Output"].to_string();
            output.contains(wanted).then_some(()).ok_or(output)
        });
    }
    for (protocol, is_valid) in [("https", true), ("defaults", false)] {
        let file = dir.path().join("agent.hcl");
        let server = format!("server = true bind_addr = \"127.0.0.1\" data_dir = {:?}", dir.path());
        std::fs::write(&file, format!("{server} {}", tls(protocol))).expect("written");
        let output = agent.command(&["validate", &file.to_string_lossy()]);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() == is_valid && text.contains("-extfile"), "{output:?}");
    }
}

#[test]
fn only_a_changed_registration_is_written_to_the_log() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    agent.wait_until_registered("n1");
    let register = |tag: &str| {
        let service = json!({"Name": "web", "Tags": [tag], "Check": {"TTL": "1h"}});
        agent.put("/v1/agent/service/register", &service.to_string());
    };
    let until_tagged = |tag: &str| {
        eventually("the tag", LIMIT, || {
            let checks = agent.get_json("/v1/health/checks/web");
            if checks[0]["ServiceTags"][0] == tag { Ok(()) } else { Err(checks.to_string()) }
        });
    };
    let index = || {
        agent.request("DELETE", "/v1/kv/mark", b"").expect("a response");
        agent.put("/v1/kv/mark", "");
        agent.get_json("/v1/kv/mark")[0]["ModifyIndex"].as_u64().expect("an index")
    };
    register("old");
    until_tagged("old");
    let before = index();
    (0..50).for_each(|_| register("old"));
    // The server also writes on its own, such as coordinates.
    assert!(index() - before < 20);
    agent.put("/v1/catalog/deregister", r#"{"Node": "n1", "ServiceID": "web"}"#);
    register("old");
    assert_eq!(agent.get_json("/v1/catalog/service/web")[0]["ServiceID"], "web");
    register("new");
    until_tagged("new");
}

#[test]
fn a_ttl_expires_again_after_a_late_heartbeat() {
    let agent = Agent::server(&Program::ours(), &[]);
    agent.put("/v1/agent/check/register", r#"{"Name": "ttl", "TTL": "200ms"}"#);
    for note in ["first", "second"] {
        agent.put(&format!("/v1/agent/check/pass/ttl?note={note}"), "");
        eventually("the expiration", Duration::from_secs(20), || {
            let check = agent.get_json("/v1/agent/checks")["ttl"].take();
            if check["Status"] == "critical" { Ok(()) } else { Err(check.to_string()) }
        });
    }
}
