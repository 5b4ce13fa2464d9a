//! Each way of migrating reports the data that Concord would have refused or reads differently.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(60);
const ROOT: &str = "11111111-2222-4333-8444-555555555555";

/// Returns writes that Consul accepts, each with a part of the line that reports it, if any.
fn writes() -> Vec<(&'static str, Value, Option<&'static str>)> {
    let policy = |name: &str, rule: &str, line| {
        let rules = format!(r#"{rule} {{ policy = "write" }}"#);
        ("acl/policy", json!({"Name": name, "Rules": rules}), line)
    };
    let service = |service: Value, line| {
        ("catalog/register", json!({"Node": "a", "Address": "10.0.0.1", "Service": service}), line)
    };
    let proxy = json!({"DestinationServiceName": "pay", "Config": {"envoy_tracing_json": "{}"}});
    let role = json!({"Name": "shop", "ServiceIdentities": [{"ServiceName": "shop"}]});
    vec![
        service(json!({"Service": "pay"}), None),
        service(json!({"Service": "Shop"}), None),
        policy("same", r#"service "pay""#, None),
        policy("keys", r#"key "PAY""#, None),
        policy("upper", r#"service "PAY""#, Some(r#"service "PAY" also covers "pay""#)),
        policy("lower", r#"service_prefix "sh""#, Some(r#""sh" also covers "Shop""#)),
        policy("typo", r#"servce "pay""#, Some(r#""servce" is not supported"#)),
        ("acl/role", role, Some(r#"role "shop": service "shop" also covers "Shop""#)),
        service(json!({"Service": "b", "Meta": {"concord-pod-uid": "1"}}), Some("concord-pod-uid")),
        service(json!({"Service": "kubernetes-mesh"}), Some(r#""kubernetes-mesh" is reserved"#)),
        service(json!({"Service": "c", "Port": 70_000}), Some("Invalid port 70000")),
        service(
            json!({"Service": "d", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy}),
            Some("it can run code"),
        ),
    ]
}

/// Runs a command of Concord against an agent, and returns its output.
fn run(agent: &Agent, arguments: &[&str]) -> String {
    let output = Command::new(Program::ours().path())
        .args(arguments)
        .env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string())
        .env("CONSUL_HTTP_TOKEN", ROOT)
        .output()
        .expect("the command runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn data_with_another_meaning_is_reported() {
    let acl = format!(
        r#"-hcl=primary_datacenter = "dc1" acl {{ enabled = true default_policy = "allow" tokens {{ master = "{ROOT}" }} }}"#
    );
    let old = Agent::server(&Program::required_oracle(), &["-node=old", &acl]);
    let address = old.address().port(8500);
    for (path, body, _) in writes() {
        eventually(path, TIMEOUT, || {
            let path = format!("/v1/{path}?token={ROOT}");
            let response = http::request(address, "PUT", &path, &[], body.to_string().as_bytes())?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
    }
    let expected = Vec::from_iter(writes().into_iter().filter_map(|(.., line)| line));
    let lists_all = |text: String| match expected.iter().find(|line| !text.contains(**line)) {
        Some(line) => Err(format!("{line} is missing in:\n{text}")),
        None => Ok(text),
    };
    println!("{}", lists_all(run(&old, &["migrate", "plan"])).unwrap());

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("consul.snap").display().to_string();
    run(&old, &["snapshot", "save", &file]);
    let inspected = lists_all(run(&old, &["snapshot", "inspect", &file])).unwrap();
    assert_eq!(inspected.matches("Warning:").count(), expected.len(), "{inspected}");
    let restored = Agent::server(&Program::ours(), &[]);
    run(&restored, &["snapshot", "restore", &file]);
    eventually("the log of the restore", TIMEOUT, || lists_all(restored.log()));

    let source =
        format!(r#"-hcl=migration {{ addresses = ["http://{address}"] token = "{ROOT}" }}"#);
    let join = format!("-retry-join={}", old.address());
    let new = Agent::server(&Program::ours(), &["-node=new", &acl, &source, &join]);
    eventually("the log of the copy", TIMEOUT, || lists_all(new.log()));
    let status = run(&new, &["migrate", "follow"]);
    assert!(status.contains(&format!("Differences     {};", expected.len())), "{status}");
}
