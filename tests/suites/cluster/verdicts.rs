//! Tests that the diagnostic commands are not green without evidence, and agree with the web UI.

use std::net::TcpListener;

use serde_json::{Value, json};
use tests::attacks::{HARDENED, ROOT};
use tests::pki::TestCa;
use tests::{Agent, Cluster, Program};

use crate::diagnosis::{expect, put, send};

/// Returns the health of a service in the web UI.
fn in_ui(agent: &Agent, name: &str) -> Value {
    agent.get_json(&format!("/v1/internal/ui/service-health?name={name}&token={ROOT}"))[0]["Health"]
        .clone()
}

fn discovered(agent: &Agent) -> Value {
    agent.get_json(&format!("/v1/health/service/web?passing&token={ROOT}"))
}

#[test]
fn the_status_from_an_agent_that_gossips_but_reaches_no_server_is_outdated() {
    let authorities = ["ours", "foreign"].map(TestCa::new);
    let [trusted, untrusted] = authorities.each_ref().map(|authority| {
        authority.issue("agent", &["server.dc1.consul"], 2090);
        format!("{} verify_incoming_rpc = true verify_outgoing = true", authority.config("agent"))
    });
    let dir = tempfile::tempdir().expect("a temporary folder");
    let file = dir.path().join("tls.hcl");
    std::fs::write(&file, &trusted).expect("a file");
    let program = Program::ours();
    let server = Agent::server(&program, &[HARDENED, &format!("-hcl={trusted}")]);
    put(&server, "agent/token/dns", &json!({"Token": ROOT}));
    let join = format!("-retry-join={}", server.address());
    let config = format!("-config-file={}", file.display());
    // The grace period keeps the node passing during a slow restart.
    let settings = r#"-hcl=restart_grace = "2m" leave_on_terminate = false performance { rpc_hold_timeout = "1s" }"#;
    let mut client = Agent::start(&program, &["-node=client", &join, HARDENED, &config, settings]);
    let instance = TcpListener::bind("127.0.0.1:0").expect("a socket");
    let check = json!({"TCP": instance.local_addr().expect("an address"), "Interval": "1s"});
    put(&client, "agent/service/register", &json!({"Name": "web", "Check": check}));
    expect(&server, ROOT, "services health web", 0, &["passing*1 of 1"]);

    client.terminate();
    drop(instance);
    std::fs::write(&file, untrusted).expect("a file");
    client.restart();
    for command in ["services health", "troubleshoot dns web", "troubleshoot cluster"] {
        expect(
            &server,
            ROOT,
            command,
            2,
            &["outdated: the agent of client cannot reach the RPC port"],
        );
    }
    assert_eq!(in_ui(&server, "web"), "outdated");
    assert_eq!(discovered(&server)[0]["Node"]["Node"], "client");
}

#[test]
fn a_deleted_token_makes_only_its_service_outdated_until_it_is_replaced() {
    const SECRET: &str = "5ec2e700-0000-4000-8000-000000000003";
    const ACCESSOR: &str = "acce5500-0000-4000-8000-000000000003";
    let agent = Agent::server(&Program::ours(), &[HARDENED, "-node=n1"]);
    let identities = json!([{"ServiceName": "web"}]);
    put(
        &agent,
        "acl/token",
        &json!({"SecretID": SECRET, "AccessorID": ACCESSOR, "ServiceIdentities": identities}),
    );
    let service = |name| json!({"Name": name, "Check": {"TTL": "1h", "Status": "passing"}});
    assert_eq!(send(&agent, "PUT", "agent/service/register", SECRET, &service("web")), 200);
    put(&agent, "agent/service/register", &service("idle"));
    expect(&agent, ROOT, "services health", 0, &["web*passing", "idle*passing"]);

    assert_eq!(send(&agent, "DELETE", &format!("acl/token/{ACCESSOR}"), ROOT, &Value::Null), 200);
    put(&agent, "agent/check/fail/service:web", &Value::Null);
    put(&agent, "agent/check/pass/service:web", &Value::Null);
    let lines = ["web*0 of 1", "idle*passing", "agent of n1*unknown, deleted or expired"];
    expect(&agent, ROOT, "services health", 3, &lines);

    put(&agent, "agent/service/register", &service("web"));
    put(&agent, "agent/check/pass/service:web", &Value::Null);
    expect(&agent, ROOT, "services health web", 0, &["passing*1 of 1"]);
}

#[test]
fn a_wiped_server_in_a_second_cluster_is_no_voter_of_the_first() {
    let program = Program::ours();
    let mut cluster =
        Cluster::start(&program, 3, &["-hcl=autopilot { cleanup_dead_servers = false }"]);
    let old = &mut cluster.servers[2];
    let id = format!(
        "-node-id={}",
        old.get_json("/v1/agent/self")["Config"]["NodeID"].as_str().expect("an ID")
    );
    // At the old address, the first cluster could fill the server before the second one forms.
    let mut wiped = Agent::server(&program, &["-node=n3", &id]);
    old.kill();
    wiped.restart_at(old.address());
    wiped.wait_for_leader();
    wiped.put(&format!("/v1/agent/join/{}", cluster.servers[0].address()), "");
    let separate = "critical*separate clusters: n1, n2; n3";
    expect(&wiped, "", "troubleshoot cluster", 3, &[separate]);
    let lines = [separate, "only 2 of 3 voters", "n3 (which belongs to another cluster)"];
    expect(&cluster.servers[0], "", "troubleshoot cluster", 3, &lines);
}

#[test]
fn failing_sidecars_and_empty_subsets_have_one_verdict_in_the_command_and_the_ui() {
    let agent = Agent::server(&Program::ours(), &[HARDENED]);
    let deploy = |status| {
        let proxy = json!({
            "Service": "web-proxy", "Kind": "connect-proxy", "Port": 1,
            "Proxy": {"DestinationServiceName": "web", "DestinationServiceID": "web"},
        });
        let check = json!({"Name": "listening", "ServiceID": "web-proxy", "Status": status, "Output": "refused"});
        for node in ["a", "b"] {
            for (service, checks) in [(&json!({"Service": "web"}), vec![]), (&proxy, vec![&check])]
            {
                put(
                    &agent,
                    "catalog/register",
                    &json!({"Node": node, "Address": "10.0.0.1", "Service": service, "Checks": checks}),
                );
            }
        }
    };
    deploy("critical");
    let lines = [
        "web*down*0 of 2, 2 with a failing sidecar",
        "Sidecar of web: check listening is critical since 2*refused*on a, b",
    ];
    for command in ["services health", "services health web"] {
        expect(&agent, ROOT, command, 3, &lines);
    }
    assert_eq!(in_ui(&agent, "web"), "critical");

    deploy("passing");
    for entry in [
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
        json!({"Kind": "service-resolver", "Name": "web", "Subsets": {"v2": {"Filter": "v2 in Service.Tags"}}}),
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 70}, {"Weight": 30, "ServiceSubset": "v2"}]}),
    ] {
        expect(&agent, ROOT, "services health", 0, &["web*passing*2 of 2"]);
        put(&agent, "config", &entry);
    }
    expect(
        &agent,
        ROOT,
        "services health",
        3,
        &["web*degraded", "30% of the calls go to subset v2"],
    );
    assert_eq!(in_ui(&agent, "web"), "degraded");
}
