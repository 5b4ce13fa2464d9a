//! Proxies whose token no longer exists, or has lost its permission.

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

/// Replaces the permissions of a token.
fn grant(agent: &Agent, accessor: &str, services: &[&str]) {
    let identities = Vec::from_iter(services.iter().map(|name| json!({"ServiceName": name})));
    let change = json!({"AccessorID": accessor, "ServiceIdentities": identities});
    agent.put_with_retry(&format!("/v1/acl/token/{accessor}"), &change.to_string());
}

#[test]
fn a_lost_permission_denies_callers_unless_a_restore_or_a_short_edit_is_the_cause() {
    // The second of each pair has the built-in proxy.
    const PAIRS: [[&str; 2]; 4] =
        [["emptied", "emptied2"], ["moved", "moved2"], ["edited", "edited2"], ["older", "older2"]];
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut agent = Agent::server(&Program::ours(), &["-node=n1", GRPC, SETTINGS]);
    until_bootstrapped(&agent);
    let address = agent.address();
    echo_at(address.port(5000));
    let upstreams = Vec::from_iter(PAIRS.into_iter().flatten().zip(9000..));
    for (name, port) in &upstreams {
        register(&agent, name, 5000, port + 12_000, &[]);
    }
    register(&agent, "web", 81, 21010, &upstreams);
    let tokens = PAIRS.map(|pair| create_token(&agent, pair));
    let [emptied, moved, edited, older] = tokens.each_ref().map(|[accessor, _]| accessor);
    grant(&agent, older, &[]);
    let snapshot = agent.request_with_retry("GET", "/v1/snapshot", b"").body;
    grant(&agent, older, &PAIRS[3]);
    let _web = RunningProxy::start(agent.program(), &agent, &["-sidecar-for", "web"]);
    let _proxies = [0, 1, 2, 3].map(|at: u16| {
        let (pair, [_, secret]) = (PAIRS[usize::from(at)], &tokens[usize::from(at)]);
        let flags = |name| ["-sidecar-for", name, "-token", secret];
        let envoy = RunningEnvoy::start_as(&agent, &flags(pair[0]), 19000 + at, dir.path());
        (envoy, RunningProxy::start(agent.program(), &agent, &flags(pair[1])))
    });
    let open = |port| eventually("a connection", TIMEOUT, || connect(address.port(port)));
    let streams = Vec::from_iter((9000..9008).map(open));

    assert_eq!(agent.request_with_retry("PUT", "/v1/snapshot", &snapshot).status, 200);
    grant(&agent, edited, &[]);
    grant(&agent, emptied, &[]);
    grant(&agent, moved, &["other"]);
    // This saves the wait for the next check of the tokens.
    agent.restart();
    until_bootstrapped(&agent);
    let until_findings = |effect: &str, count: usize| {
        let wanted = format!("lacks service:write for its service, so it {effect}");
        eventually(&wanted, 2 * TIMEOUT, || match agent.output_of(&["troubleshoot", "proxy"]) {
            text if text.matches(&wanted).count() == count => Ok(()),
            text => Err(text),
        });
    };
    until_findings("will deny all callers after 60 seconds", 3);
    grant(&agent, edited, &PAIRS[2]);
    until_findings("denies all callers", 2);
    until_findings("gets no new intentions", 1);
    streams[..4].iter().for_each(until_closed);
    assert!(connect(address.port(9000)).is_err() && connect(address.port(9003)).is_err());
    for stream in streams[4..].iter().chain(&[9004, 9005, 9006, 9007].map(open)) {
        assert_eq!(assert_echo(stream, "still served"), Ok(()));
    }

    grant(&agent, emptied, &PAIRS[0]);
    grant(&agent, moved, &PAIRS[1]);
    drop([9000, 9001, 9002, 9003].map(open));
}

#[test]
fn sidecars_without_a_token_or_without_intentions_do_not_keep_the_last_ones() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let settings = SETTINGS.replace(r#" default = "root""#, "");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC, &settings]);
    let put = |path: &str, body: serde_json::Value| {
        eventually(path, TIMEOUT, || {
            let target = format!("/v1/acl/{path}?token=root");
            let response = agent.request("PUT", &target, body.to_string().as_bytes())?;
            if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
        })
    };
    let rules = |intentions: &str| {
        let service = format!(r#"policy = "write" intentions = "{intentions}""#);
        let rules =
            format!(r#"service_prefix "" {{ {service} }} node_prefix "" {{ policy = "write" }}"#);
        json!({"Name": "all", "Rules": rules})
    };
    let policy = put("policy", rules("read"));
    let anonymous = "token/00000000-0000-0000-0000-000000000002";
    let with_policy = json!({"Policies": [{"Name": "all"}]});
    put(anonymous, with_policy.clone());
    let token = put("token", with_policy);
    let address = agent.address();
    echo_at(address.port(5000));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "db", 5000, 21001, &[]);
    register(&agent, "web", 81, 21010, &[("api", 9000), ("db", 9001)]);
    let flags = ["-sidecar-for", "db", "-token", token["SecretID"].as_str().expect("a secret")];
    let _envoys = [
        RunningEnvoy::start(&agent, "api", 19000, dir.path()),
        RunningEnvoy::start_as(&agent, &flags, 19001, dir.path()),
    ];
    let flags = ["-sidecar-for", "web", "-token", "root"];
    let _web = RunningProxy::start(agent.program(), &agent, &flags);
    let ports = [9000, 9001].map(|port| address.port(port));
    let open = || ports.map(|port| eventually("a connection", TIMEOUT, || connect(port)));
    drop(open());

    put(anonymous, json!({"Policies": []}));
    let path = format!("policy/{}", policy["ID"].as_str().expect("an ID"));
    put(&path, rules("deny"));
    for port in ports {
        eventually("a denial", 3 * TIMEOUT, || match connect(port) {
            Ok(_) => {
                std::thread::sleep(std::time::Duration::from_secs(1));
                Err(format!("{port} allows the call"))
            }
            Err(_) => Ok(()),
        });
    }
    put(&path, rules("read"));
    put(anonymous, json!({"Policies": [{"Name": "all"}]}));
    drop(open());
}

#[test]
fn the_built_in_proxy_follows_its_token_file() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1", SETTINGS]);
    until_bootstrapped(&agent);
    echo_at(agent.address().port(5000));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "web", 81, 21010, &[("api", 9000)]);
    let [[accessor, old], [_, new]] = [(); 2].map(|()| create_token(&agent, ["api", "other"]));
    let file = dir.path().join("token");
    std::fs::write(&file, old).expect("a file");
    let flags = ["-sidecar-for", "api", "-token-file", file.to_str().expect("a path")];
    let _proxies = [&flags[..], &["-sidecar-for", "web"]]
        .map(|flags| RunningProxy::start(agent.program(), &agent, flags));
    let open = || eventually("a connection", TIMEOUT, || connect(agent.address().port(9000)));
    let stream = open();
    std::fs::write(&file, new).expect("a file");
    agent.request_with_retry("DELETE", &format!("/v1/acl/token/{accessor}"), b"");
    let intention = "/v1/connect/intentions/exact?source=web&destination=api";
    agent.put(intention, r#"{"Action": "deny"}"#);
    until_closed(&stream);
    agent.put(intention, r#"{"Action": "allow"}"#);
    drop(open());
}

#[test]
fn a_proxy_that_a_restore_keeps_open_follows_a_denying_default() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let file = dir.path().join("acl.hcl");
    let configure = |default: &str| {
        let tokens = r#"tokens { initial_management = "root" default = "root" }"#;
        let text = format!("acl {{ enabled = true default_policy = {default:?} {tokens} }}");
        std::fs::write(&file, text).expect("a file");
    };
    configure("allow");
    let flag = format!("-config-file={}", file.display());
    let mut agent = Agent::server(&Program::ours(), &["-node=n1", &flag]);
    until_bootstrapped(&agent);
    echo_at(agent.address().port(5000));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "web", 81, 21010, &[("api", 9000)]);
    // The token only works through the default policy.
    let [accessor, token] = create_token(&agent, ["api", "web"]);
    grant(&agent, &accessor, &[]);
    let snapshot = agent.request_with_retry("GET", "/v1/snapshot", b"").body;
    assert_eq!(agent.request_with_retry("PUT", "/v1/snapshot", &snapshot).status, 200);
    let _proxies = [&["-sidecar-for", "api", "-token", &token][..], &["-sidecar-for", "web"]]
        .map(|flags| RunningProxy::start(agent.program(), &agent, flags));
    let stream = eventually("a connection", TIMEOUT, || connect(agent.address().port(9000)));
    configure("deny");
    agent.restart();
    until_closed(&stream);
}
