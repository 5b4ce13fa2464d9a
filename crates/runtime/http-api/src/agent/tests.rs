//! Tests of the agent endpoints without servers: responses based on local registrations, and their
//! wording.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{Request, StatusCode};

use crate::control::ControlRequest;
use crate::standalone::StandaloneAgent;
use crate::{Api, HttpState};

async fn send_request(
    state: &Arc<HttpState>,
    method: &str,
    path: &str,
    body: &str,
) -> (u16, String) {
    let request = Request::builder()
        .method(method)
        .uri(format!("/v1/agent/{path}"))
        .header("host", "localhost")
        .body(Body::from(body.to_owned()))
        .expect("a test's own request");
    let response = Api::new(state).handle(request).await;
    let status = response.status().as_u16();
    let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.expect("short");
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// Sequence of requests with the responses of Consul 1.8.7.
const EXCHANGES: &[(&str, &str, &str, u16, &str)] = &[
    ("PUT", "service/register", "", 400, "Request decode failed: invalid JSON: the text is empty"),
    ("PUT", "service/register", "{}", 400, "Missing service name"),
    (
        "PUT",
        "service/register",
        r#"{"Name":"a","Namespace":"x"}"#,
        400,
        r#"Request decode failed: Namespace: Namespaces are a Consul Enterprise feature"#,
    ),
    (
        "PUT",
        "service/register",
        r#"{"Name":"a","Port":"x"}"#,
        400,
        "Request decode failed: Port: expected a whole number, found a string",
    ),
    (
        "PUT",
        "service/register",
        r#"{"Name":"a","Check":{"Interval":"1s"}}"#,
        400,
        "Invalid check: TTL must be > 0 for TTL checks",
    ),
    (
        "PUT",
        "service/register",
        r#"{"Name":"a","Check":{"Args":["/bin/true"],"Interval":"1s"}}"#,
        500,
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true",
    ),
    (
        "PUT",
        "service/register",
        r#"{"name":"web","PORT":80,"address":"127.0.0.9","enable_tag_override":true,"Check":{"TTL":"10s"}}"#,
        200,
        "",
    ),
    (
        "GET",
        "services",
        "",
        200,
        r#"{"web":{"ID":"web","Service":"web","Tags":[],"Meta":{},"Port":80,"Address":"127.0.0.9","TaggedAddresses":{"lan_ipv4":{"Address":"127.0.0.9","Port":80},"wan_ipv4":{"Address":"127.0.0.9","Port":80}},"Weights":{"Passing":1,"Warning":1},"EnableTagOverride":true,"Datacenter":"dc1"}}"#,
    ),
    ("GET", "services?filter=Port+==+81", "", 200, "{}"),
    ("GET", "health/service/name/web?format=text", "", 503, "critical"),
    ("PUT", "check/warn/service:web?note=hot", "", 200, ""),
    ("GET", "health/service/id/web?format=text", "", 429, "warning"),
    ("PUT", "check/update/service:web", r#"{"Status":"x"}"#, 400, "Invalid check status: 'x'"),
    (
        "PUT",
        "check/update/service:web",
        "",
        400,
        "Request decode failed: invalid JSON: the text is empty",
    ),
    (
        "PUT",
        "check/update/service:web",
        r#"{"Status":"passing","Output":"0123456789abcdefghij"}"#,
        200,
        "",
    ),
    (
        "GET",
        "checks",
        "",
        200,
        r#"{"service:web":{"Node":"n1","CheckID":"service:web","Name":"Service 'web' check","Status":"passing","Notes":"","Output":"0123456789abcdef ... (captured 16 of 20 bytes)","ServiceID":"web","ServiceName":"web","ServiceTags":[],"Type":"ttl","ExposedPort":0,"Definition":{},"CreateIndex":0,"ModifyIndex":0}}"#,
    ),
    (
        "PUT",
        "check/pass/none",
        "",
        404,
        r#"Unknown check ID "none". Ensure that the check ID is passed, not the check name."#,
    ),
    ("PUT", "check/register", "{}", 400, "Missing check name"),
    ("PUT", "check/register", r#"{"Name":"c","TTL":"1s","Status":"zz"}"#, 400, "Bad check status"),
    (
        "PUT",
        "check/register",
        r#"{"Name":"c","TTL":"60"}"#,
        400,
        r#"Request decode failed: TTL: time: missing unit in duration "60""#,
    ),
    (
        "PUT",
        "check/register",
        r#"{"Name":"c","TTL":"1s","ServiceID":"zzz"}"#,
        404,
        r#"ServiceID "zzz" does not exist"#,
    ),
    (
        "PUT",
        "check/register",
        r#"{"Name":"c","TTL":0}"#,
        400,
        "Invalid check: TTL must be > 0 for TTL checks",
    ),
    ("PUT", "check/register", r#"{"Name":"c","TTL":1.5}"#, 200, ""),
    ("PUT", "check/deregister/c", "", 200, ""),
    (
        "PUT",
        "check/deregister/c",
        "",
        404,
        r#"Unknown check ID "c". Ensure that the check ID is passed, not the check name."#,
    ),
    ("PUT", "check/deregister/", "", 500, "CheckID missing"),
    ("PUT", "service/maintenance/web", "", 400, "Missing value for enable"),
    ("PUT", "service/maintenance/web?enable=x", "", 400, r#"Invalid value for enable: "x""#),
    (
        "PUT",
        "service/maintenance/zz?enable=true",
        "",
        404,
        r#"Unknown service ID "zz". Ensure that the service ID is passed, not the service name."#,
    ),
    ("PUT", "service/maintenance/?enable=true", "", 400, "Missing service ID"),
    ("PUT", "service/maintenance/web?enable=true", "", 200, ""),
    ("GET", "health/service/name/web?format=text", "", 503, "maintenance"),
    ("PUT", "service/maintenance/web?enable=0", "", 200, ""),
    (
        "GET",
        "health/service/id/none",
        "",
        404,
        r#"{"AggregatedStatus":"critical","Service":null,"Checks":null}"#,
    ),
    ("GET", "health/service/id/none?format=text", "", 404, r#""ServiceId none not found""#),
    ("GET", "health/service/name/none", "", 404, "[]"),
    ("GET", "health/service/id/", "", 500, "Bad request: Missing serviceID"),
    ("GET", "service/nope", "", 404, "unknown service ID: nope"),
    ("PUT", "service/deregister/", "", 500, "ServiceID missing"),
    ("PUT", "service/deregister/web", "", 200, ""),
    (
        "PUT",
        "service/deregister/web",
        "",
        404,
        r#"Unknown service ID "web". Ensure that the service ID is passed, not the service name."#,
    ),
    // Unlike Consul, which redirects these requests to a different path.
    ("PUT", "service/register", r#"{"Name":"/a//b"}"#, 200, ""),
    ("PUT", "service/deregister//a//b", "", 200, ""),
    ("GET", "services", "", 200, "{}"),
    ("GET", "checks", "", 200, "{}"),
    (
        "PUT",
        "join/",
        "",
        500,
        "1 error occurred:\n\t* Failed to resolve : lookup : no such host\n\n",
    ),
    ("PUT", "force-leave/zz", "", 500, "agent: No node found with name 'zz'"),
    ("PUT", "services", "", 405, "method PUT not allowed"),
];

#[tokio::test]
async fn the_agent_endpoints_respond_like_consul() {
    let agent = StandaloneAgent::start().await;
    for (method, path, body, status, text) in EXCHANGES {
        let response = send_request(&agent.state, method, path, body).await;
        assert_eq!(response, (*status, (*text).to_owned()), "{method} {path} {body}");
    }
}

#[tokio::test]
async fn a_hash_query_waits_for_a_change_of_the_service() {
    let agent = StandaloneAgent::start().await;
    send_request(&agent.state, "PUT", "service/register", r#"{"Name":"web","Port":1}"#).await;
    let (_, before) = send_request(&agent.state, "GET", "service/web", "").await;
    let after = before.split(r#""ContentHash":""#).nth(1).expect("a hash");
    let hash = after.split('"').next().expect("its end").to_owned();
    let (_, same) =
        send_request(&agent.state, "GET", &format!("service/web?hash={hash}&wait=10ms"), "").await;
    assert_eq!(same, before);

    let state = Arc::clone(&agent.state);
    let waiting = tokio::spawn(async move {
        send_request(&state, "GET", &format!("service/web?hash={hash}&wait=60s"), "").await
    });
    send_request(&agent.state, "PUT", "service/register", r#"{"Name":"web","Port":2}"#).await;
    let (_, after) = tokio::time::timeout(Duration::from_secs(10), waiting)
        .await
        .expect("woken")
        .expect("answered");
    assert!(after.contains(r#""Port":2"#), "{after}");
}

#[tokio::test]
async fn self_and_members_identify_the_agent() {
    let agent = StandaloneAgent::start().await;
    let (status, text) = send_request(&agent.state, "GET", "self", "").await;
    assert_eq!(status, 200);
    let rendered: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(rendered["Config"]["Version"], model::version::CONSUL_API_VERSION);
    assert_eq!(rendered["Config"]["NodeName"], "n1");
    assert_eq!(rendered["Member"]["Tags"]["role"], "node");
    assert_eq!(rendered["Stats"]["agent"]["services"], "0");
    assert_eq!(rendered["Stats"]["serf_lan"]["members"], "1");
    let (_, text) = send_request(&agent.state, "GET", "members", "").await;
    let members: Vec<model::AgentMember> = serde_json::from_str(&text).expect("members");
    assert_eq!(members.len(), 1);
    assert_eq!((members[0].name.as_str(), members[0].status), ("n1", 1));
    assert_eq!(
        send_request(&agent.state, "GET", "members?wan=1", "").await,
        (200, "[]".to_owned())
    );
}

#[tokio::test]
async fn leave_and_reload_are_sent_to_the_agent() {
    let mut agent = StandaloneAgent::start().await;
    let state = Arc::clone(&agent.state);
    let asked = tokio::spawn(async move {
        let refused = send_request(&state, "PUT", "reload", "").await;
        (refused, send_request(&state, "PUT", "leave", "").await)
    });
    match agent.control.recv().await {
        Some(ControlRequest::Reload(response)) => {
            response.send(Err("bad".to_owned())).expect("still waiting");
        }
        other => panic!("not a reload: {other:?}"),
    }
    match agent.control.recv().await {
        Some(ControlRequest::Leave(response)) => response.send(Ok(())).expect("still waiting"),
        other => panic!("not a leave: {other:?}"),
    }
    let (refused, left) = asked.await.expect("answered");
    assert_eq!(refused, (StatusCode::INTERNAL_SERVER_ERROR.as_u16(), "bad".to_owned()));
    assert_eq!(left.0, 200);
}
