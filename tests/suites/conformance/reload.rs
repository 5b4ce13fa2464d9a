//! Tests of reloads by signal and over HTTP: settings that are applied, settings that require a
//! restart and are logged, and settings for all HTTP requests, which must match the Consul in
//! `CONCORD_ORACLE`.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;
use tests::{Agent, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(40);

fn write(path: &Path, settings: &serde_json::Value) {
    std::fs::write(path, settings.to_string()).unwrap();
}

#[test]
fn a_reload_applies_what_it_can_and_names_the_rest() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.json");
    write(
        &path,
        &json!({"node_meta": {"rack": "1"}, "telemetry": {"disable_hostname": true}, "services": [{"name": "old"}]}),
    );
    let agent = Agent::server(&Program::ours(), &[&format!("-config-file={}", path.display())]);
    assert!(!agent.log().contains("[DEBUG]"), "{}", agent.log());
    let meta_of_the_catalog = || {
        let nodes = agent.get_json("/v1/catalog/nodes");
        nodes[0]["Meta"]["rack"].as_str().unwrap_or_default().to_owned()
    };
    eventually("the node in the catalog", TIMEOUT, || match meta_of_the_catalog() {
        rack if rack == "1" => Ok(()),
        rack => Err(rack),
    });
    // The metrics are available after the end of the interval.
    eventually("times of requests", TIMEOUT, || {
        let samples = agent.get_json("/v1/agent/metrics")["Samples"].to_string();
        if samples.contains("consul.api.http") { Ok(()) } else { Err(samples) }
    });
    write(
        &path,
        &json!({
            "node_meta": {"rack": "2"}, "log_level": "debug", "discard_check_output": true,
            "telemetry": {"disable_hostname": true, "prefix_filter": ["-consul.api.http"]},
            "limits": {"http_max_conns_per_client": 100},
            "services": [{"name": "new", "check": {"id": "t", "ttl": "1h"}}],
            "performance": {"raft_multiplier": 2}, "domain": "other",
        }),
    );
    agent.signal(Signal::SIGHUP);
    eventually("the end of the reload", TIMEOUT, || match agent.log() {
        log if log.contains("Configuration reloaded") => Ok(()),
        log => Err(log),
    });
    eventually("the new metadata in the catalog", TIMEOUT, || match meta_of_the_catalog() {
        rack if rack == "2" => Ok(()),
        rack => Err(rack),
    });
    let services = agent.get_json("/v1/agent/services");
    assert!(services.get("new").is_some() && services.get("old").is_none(), "{services}");
    agent.put("/v1/agent/check/pass/t?note=secret", "");
    assert_eq!(agent.get_json("/v1/agent/checks")["t"]["Output"], "");
    let samples = agent.get_json("/v1/agent/metrics")["Samples"].to_string();
    assert!(!samples.contains("consul.api.http"), "{samples}");
    let shown = agent.get_json("/v1/agent/self")["DebugConfig"].take();
    assert_eq!(shown["Logging"]["LogLevel"], "debug");
    assert_eq!(shown["Services"][0]["Name"], "new");
    assert_eq!(shown["DNSDomain"], "consul.", "it needs a restart");
    let log = agent.log();
    assert!(log.contains("[DEBUG]"), "the level did not change");
    for (key, text) in [
        ("node_meta", "Setting changed: key=\"node_meta\""),
        (
            "performance.raft_multiplier",
            "restart the agent to apply it: key=\"performance.raft_multiplier\"",
        ),
        ("domain", "restart the agent to apply it: key=\"domain\""),
    ] {
        let line = log
            .lines()
            .find(|line| line.contains(key))
            .unwrap_or_else(|| panic!("{key} is not named:\n{log}"));
        let (message, _) = text.split_once(':').unwrap();
        assert!(line.contains(message), "{line}");
    }

    // An invalid file must change nothing and return an error.
    std::fs::write(&path, "{\"log_levle\": \"warn\"}").unwrap();
    let response = agent.request("PUT", "/v1/agent/reload", b"").unwrap();
    assert_eq!(response.status, 500);
    assert!(response.text().contains("did you mean \"log_level\"?"), "{}", response.text());
    assert!(agent.get_json("/v1/agent/services").get("new").is_some());
}

/// Returns the effects of the settings below on requests: method and path, status, body (of refused
/// ones), and whether the added header is present.
fn answers(program: &Program) -> Vec<(String, u16, String, bool)> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.json");
    let settings = json!({"http_config": {
        "block_endpoints": ["/v1/agent/self", "/v1/event"],
        "allow_write_http_from": ["10.0.0.0/8"],
        "response_headers": {"X-Mine": "yes"},
    }});
    write(&path, &settings);
    let agent = Agent::server(program, &[&format!("-config-file={}", path.display())]);
    let requests = [
        ("GET", "/v1/agent/self"),
        ("PUT", "/v1/agent/self"),
        ("PUT", "/v1/event/fire/x"),
        ("GET", "/v1/event/list"),
        ("PUT", "/v1/kv/a"),
        ("DELETE", "/v1/kv/a"),
        ("GET", "/v1/kv/a"),
        ("PUT", "/v1/session/create"),
        ("OPTIONS", "/v1/session/create"),
        ("POST", "/v1/status/leader"),
        ("GET", "/v1/status/leader"),
        ("GET", "/v1/nothing"),
        ("GET", "/"),
    ];
    let send_request = |(method, path): (&str, &str)| {
        let response = http::request(agent.address().port(8500), method, path, &[], b"").unwrap();
        let body = if response.status == 403 { response.text() } else { String::new() };
        (
            format!("{method} {path}"),
            response.status,
            body,
            response.header("X-Mine") == Some("yes"),
        )
    };
    requests.map(send_request).into()
}

tests::with_and_without_consul!(blocked_endpoints_writers_and_headers_are_as_consuls);

fn blocked_endpoints_writers_and_headers_are_as_consuls(consul: Option<&Program>) {
    let ours = answers(&Program::ours());
    assert!(
        ours.contains(&("PUT /v1/kv/a".to_owned(), 403, "Access is restricted".to_owned(), true)),
        "{ours:?}"
    );
    if let Some(oracle) = consul {
        assert_eq!(ours, answers(oracle));
    }
}
