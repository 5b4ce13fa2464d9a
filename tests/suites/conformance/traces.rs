//! Tests of traces: a write through a client agent must create one trace with HTTP, RPC and Raft
//! spans, which is sent to a collector in this test. Also tests changing the log level of a running
//! agent.

use std::time::Duration;

use serde_json::Value;
use tests::collector::Collector;
use tests::{Agent, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(40);
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

#[test]
fn a_write_is_one_trace_from_http_over_rpc_to_raft() {
    let collector = Collector::start();
    let settings = format!(
        "-hcl=telemetry {{ otlp_endpoint = \"http://{}\" otlp_sample_ratio = 0.0 otlp_headers {{ x-key = \"abc\" }} }}",
        collector.address
    );
    let server = Agent::server(&Program::ours(), &["-node=s1", &settings]);
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&Program::ours(), &["-node=c1", &join, &settings]);
    client.wait_for_leader();
    let headers = [("traceparent", &*format!("00-{TRACE}-{CALLER}-01"))];
    let write = |headers: &[(&str, &str)]| {
        let path = "/v1/kv/secret-name?token=secret-token";
        let response =
            http::request(client.address().port(8500), "PUT", path, headers, b"x").unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
    };
    // The request has no trace context, so it must not create spans.
    write(&[]);
    write(&headers);
    let spans = eventually("the whole trace", TIMEOUT, || {
        let mut spans = collector.spans();
        spans.retain(|(_, span)| span["traceId"] == TRACE);
        if spans.len() >= 5 { Ok(spans) } else { Err(format!("{spans:#?}")) }
    });
    let find = |node: &str, name: &str, kind: u64| {
        let wanted = |(from, span): &&(String, Value)| {
            from == node && span["name"] == name && span["kind"] == kind
        };
        spans
            .iter()
            .find(wanted)
            .unwrap_or_else(|| panic!("no {name} of {node}: {spans:#?}"))
            .1
            .clone()
    };
    let chain = [
        find("c1", "PUT /v1/kv/", 2),
        find("c1", "rpc", 3),
        find("s1", "rpc", 2),
        find("s1", "raft.propose", 1),
        find("s1", "raft.apply", 1),
    ];
    assert_eq!(chain[0]["parentSpanId"], CALLER);
    for pair in chain.windows(2) {
        assert_eq!(pair[1]["parentSpanId"], pair[0]["spanId"], "{pair:#?}");
        let time = |span: &Value, key: &str| span[key].as_str().unwrap().parse::<u128>().unwrap();
        assert!(
            time(&pair[1], "endTimeUnixNano") >= time(&pair[1], "startTimeUnixNano"),
            "{pair:#?}"
        );
    }
    let all = format!("{:?}", collector.bodies.lock().unwrap());
    assert!(!all.contains("secret"), "traces hold neither names of keys nor tokens: {all}");
    let traces: Vec<String> =
        collector.bodies.lock().unwrap().iter().map(|body| body.to_string()).collect();
    assert!(
        traces.iter().all(|body| body.matches("traceId").count() == body.matches(TRACE).count()),
        "{traces:?}"
    );
}

#[test]
fn the_log_level_is_changed_while_an_agent_runs() {
    let agent = Agent::server(&Program::ours(), &[]);
    assert_eq!(agent.output_of(&["log-level"]), "INFO\n");
    assert!(!agent.log().contains("[DEBUG]"));
    assert_eq!(agent.output_of(&["log-level", "debug"]), "DEBUG\n");
    eventually("debug lines", TIMEOUT, || {
        let response = agent.request("GET", "/v1/kv/?bad", b"");
        if agent.log().contains("[DEBUG]") { Ok(()) } else { Err(format!("{response:?}")) }
    });
    let refused = agent.command(&["log-level", "loud"]);
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && text.contains("Unknown log level: loud. It is one of trace,"),
        "{text}"
    );
    // A reload restores the configured log level.
    agent.put("/v1/agent/reload", "");
    assert_eq!(agent.get_json("/v1/agent/log-level")["Level"], "INFO");
}
