//! Requests for namespaces and partitions, which only exist in Consul Enterprise.

use serde_json::json;
use tests::{Agent, Program, http};

/// Starts of the routes on which Consul ignores namespaces, but not partitions.
const OF_PARTITION: &str = "peering catalog/nodes coordinate/node coordinate/update exported- \
    imported- agent/members agent/join agent/force-leave operator/raft/transfer-leader \
    internal/ui/metrics-proxy internal/ui/traffic";
/// Starts of the other routes that ignore namespaces. They also ignore partitions.
const OF_CLUSTER: &str = "/debug acl/bootstrap acl/logout acl/replication acl/token/self acl/rules \
    catalog/datacenters coordinate/datacenters query status event operator snapshot connect/ca \
    openapi agent/connect/ca/roots agent/ready agent/self agent/version agent/token agent/leave \
    agent/reload agent/maintenance agent/metrics agent/host agent/monitor agent/log-level";

#[test]
fn all_routes_refuse_other_namespaces_and_partitions_unless_consul_ignores_them() {
    let acls = r#"-hcl=acl { enabled = true, default_policy = "allow" }"#;
    let agent = Agent::server(&Program::ours(), &[acls]);
    let mut wrong = Vec::new();
    for (method, pattern) in http_api::table() {
        let route = pattern.trim_start_matches("/v1/");
        // These end the agent, or never end their response.
        if ["agent/leave", "agent/monitor", "agent/metrics/stream"].contains(&route) {
            continue;
        }
        let is_in = |starts: &str| starts.split(' ').any(|start| route.starts_with(start));
        let has_partitions = is_in(OF_PARTITION) || !is_in(OF_CLUSTER);
        let has_namespaces = !is_in(OF_PARTITION) && !is_in(OF_CLUSTER);
        for (query, header, must_refuse) in [
            ("ns=team", None, has_namespaces),
            ("ns=default", Some(("X-Consul-Namespace", "team")), has_namespaces),
            ("partition=team", None, has_partitions),
            ("partition=", Some(("X-Consul-Partition", "team")), has_partitions),
            ("ns=default&partition=default", Some(("X-Consul-Namespace", "default")), false),
        ] {
            let target = format!("{pattern}?{query}");
            let address = agent.address().port(8500);
            let response = http::request(address, method.as_str(), &target, header.as_slice(), b"");
            let response = response.unwrap_or_else(|error| panic!("{method} {target}: {error}"));
            let refuses = response.status == 400 && response.text().contains("Enterprise feature");
            if refuses != must_refuse {
                wrong.push(format!("{method} {target} {header:?}: {}", response.status));
            }
        }
    }
    assert!(wrong.is_empty(), "{} requests differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn bodies_and_commands_for_other_namespaces_and_partitions_are_refused() {
    let acls = r#"-hcl=acl { enabled = true, default_policy = "allow" }"#;
    let agent = Agent::server(&Program::ours(), &[acls]);
    for unit in ["Namespace", "Partition"] {
        let source = json!({"Name": "a", "Action": "allow", unit: "team"});
        for (method, path, body) in [
            ("PUT", "acl/policy", json!({"Name": "a", unit: "team"})),
            (
                "PUT",
                "acl/token",
                json!({"ServiceIdentities": [{"ServiceName": "a", unit: "team"}]}),
            ),
            ("PUT", "txn", json!([{"KV": {"Verb": "set", "Key": "a", unit: "team"}}])),
            ("POST", "query", json!({"Service": {"Service": "a", unit: "team"}})),
            (
                "PUT",
                "config",
                json!({"Kind": "service-intentions", "Name": "b", "Sources": [source]}),
            ),
        ] {
            let response =
                agent.request(method, &format!("/v1/{path}"), body.to_string().as_bytes());
            let text = response.expect("a response").text();
            assert!(text.contains("Enterprise feature"), "{path} {body}: {text}");
        }
        for (name, words, succeeds) in [
            ("team", &["intention", "create", "a", unit][..], false),
            ("default", &["intention", "create", "a", unit], true),
            ("team", &["catalog", "datacenters"], true),
        ] {
            let output = std::process::Command::new(Program::ours().path())
                .args(words)
                .env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string())
                .env(format!("CONSUL_{}", unit.to_uppercase()), name)
                .output()
                .expect("it runs");
            assert_eq!(output.status.success(), succeeds, "{name} {words:?}: {output:?}");
        }
    }
}
