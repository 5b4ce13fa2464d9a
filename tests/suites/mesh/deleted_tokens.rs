//! Proxies whose token no longer exists.

use serde_json::json;
use tests::proxies::{RunningEnvoy, RunningProxy, assert_echo, connect, echo_at, register};
use tests::{Agent, Program, eventually};

use crate::revocation::until_closed;
use crate::{GRPC, TIMEOUT};

const SETTINGS: &str = r#"-hcl=default_intention_policy = "allow"
    acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;

fn until_bootstrapped(agent: &Agent) {
    eventually("the management token exists", TIMEOUT, || {
        let response = agent.request("GET", "/v1/acl/token/self", b"")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
}

/// Creates a token for two services. Returns its accessor and its secret.
fn create_token(agent: &Agent, services: [&str; 2]) -> [String; 2] {
    let identities = services.map(|name| json!({"ServiceName": name}));
    let body = json!({"ServiceIdentities": identities}).to_string();
    let token = agent.request_with_retry("PUT", "/v1/acl/token", body.as_bytes()).json();
    ["AccessorID", "SecretID"].map(|field| token[field].as_str().expect("an ID").to_owned())
}

#[test]
fn a_deleted_token_denies_callers_and_a_token_that_a_restore_has_dropped_does_not() {
    // The second of each pair has the built-in proxy.
    const DELETED: [&str; 2] = ["api", "cache"];
    const DROPPED: [&str; 2] = ["db", "queue"];
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC, SETTINGS]);
    until_bootstrapped(&agent);
    let address = agent.address();
    let [accessor, deleted] = create_token(&agent, DELETED);
    echo_at(address.port(5000));
    let upstreams = Vec::from_iter(DELETED.into_iter().chain(DROPPED).zip(9000..));
    for (name, port) in &upstreams {
        register(&agent, name, 5000, port + 12_000, &[]);
    }
    register(&agent, "web", 81, 21010, &upstreams);
    let _web = RunningEnvoy::start(&agent, "web", 19010, dir.path());
    let start = |[envoy, built_in]: [&str; 2], token: &str, admin| {
        let flags = |name| ["-sidecar-for", name, "-token", token];
        let envoy = RunningEnvoy::start_as(&agent, &flags(envoy), admin, dir.path());
        (envoy, RunningProxy::start(agent.program(), &agent, &flags(built_in)))
    };
    let open = |port| eventually("a connection", TIMEOUT, || connect(address.port(port)));
    let _deleted = start(DELETED, &deleted, 19000);
    let of_deleted = [9000, 9001].map(open);
    let snapshot = agent.request_with_retry("GET", "/v1/snapshot", b"").body;
    let [_, dropped] = create_token(&agent, DROPPED);
    let _dropped = start(DROPPED, &dropped, 19001);
    let of_dropped = [9002, 9003].map(open);

    assert_eq!(agent.request_with_retry("PUT", "/v1/snapshot", &snapshot).status, 200);
    let path = format!("/v1/acl/token/{accessor}");
    assert_eq!(agent.request_with_retry("DELETE", &path, b"").status, 200);
    let until_finding = |effect: &str| {
        let wanted =
            format!("api-sidecar-proxy: the ACL token of this proxy was deleted, so {effect}");
        eventually(&wanted, 2 * TIMEOUT, || match agent.output_of(&["troubleshoot", "proxy"]) {
            text if text.contains(&wanted) => Ok(text),
            text => Err(text),
        })
    };
    until_finding("it will deny all callers after 60 seconds");
    assert_eq!(assert_echo(&open(9000), "in the grace period"), Ok(()));
    let findings = until_finding("it denies all callers");
    assert!(!findings.contains("db-sidecar-proxy:"), "{findings}");
    of_deleted.iter().for_each(until_closed);
    assert!(connect(address.port(9000)).is_err() && connect(address.port(9001)).is_err());
    for stream in of_dropped.iter().chain(&[9002, 9003].map(open)) {
        assert_eq!(assert_echo(stream, "still served"), Ok(()));
    }

    // The operator does this when a withdrawn team is selected again.
    let identities = DELETED.map(|name| json!({"ServiceName": name}));
    let again = json!({"SecretID": deleted, "ServiceIdentities": identities});
    agent.put("/v1/acl/token", &again.to_string());
    drop([9000, 9001].map(open));
    assert!(!agent.output_of(&["troubleshoot", "proxy"]).contains("deleted"));
}

#[test]
fn a_token_that_loses_its_permission_gets_a_finding() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut agent = Agent::server(&Program::ours(), &["-node=n1", GRPC, SETTINGS]);
    until_bootstrapped(&agent);
    let cases = [("api", 0, json!([])), ("db", 1, json!([{"ServiceName": "other"}]))];
    let _sidecars = cases.each_ref().map(|(name, number, identities)| {
        let [accessor, secret] = create_token(&agent, [name, "other"]);
        register(&agent, name, 5000, 21000 + number, &[]);
        let flags = ["-sidecar-for", name, "-token", &secret];
        let envoy = RunningEnvoy::start_as(&agent, &flags, 19000 + number, dir.path());
        eventually("the sidecar listens", TIMEOUT, || {
            let address = agent.address().port(21000 + number);
            std::net::TcpStream::connect(address).map_err(|_| envoy.log())
        });
        let change = json!({"AccessorID": accessor, "ServiceIdentities": identities});
        agent.put(&format!("/v1/acl/token/{accessor}"), &change.to_string());
        envoy
    });
    // This saves the wait for the next check of the tokens.
    agent.restart();
    until_bootstrapped(&agent);
    eventually("both findings", TIMEOUT, || match agent.output_of(&["troubleshoot", "proxy"]) {
        text if text.matches("lacks service:write for its service").count() == 2 => Ok(()),
        text => Err(text),
    });
}
