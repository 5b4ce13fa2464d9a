//! A restore keeps all tokens that agents hold, on request.

use serde_json::{Value, json};
use tests::dns::Question;
use tests::{Agent, Program, eventually, http};

use super::restores::{own, save, text, try_restore};
use super::{Guarded, LIMIT, MANAGEMENT};

const READ_CATALOG: &str =
    r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;

/// Waits until a dry run that keeps the tokens of agents has a report that satisfies a condition.
fn wait_for(server: &Guarded, snapshot: &[u8], condition: impl Fn(&Value) -> bool) {
    eventually("the reports of the agents", LIMIT, || {
        let response = try_restore(server, MANAGEMENT, "&keep-agent-tokens&dry-run", snapshot);
        let is_done = response.status == 200 && condition(&response.json());
        is_done.then_some(()).ok_or_else(|| response.text())
    });
}

/// Waits until each running agent has reported its tokens.
pub(super) fn wait_for_reports(server: &Guarded, snapshot: &[u8]) {
    wait_for(server, snapshot, |report| report["Unreported"] == json!([]));
}

fn kept(report: &Value) -> usize {
    report["Kept"].as_array().map_or(0, Vec::len)
}

fn start_worker(server: &Guarded, settings: &str) -> Agent {
    let join = format!("-retry-join={}", server.0.address().port(8301));
    let worker = Agent::start(&Program::ours(), &["-node=worker", settings, &join]);
    eventually("the registration of the agent", LIMIT, || {
        let checks = server.get("health/node/worker");
        (checks[0]["Status"] == "passing").then_some(()).ok_or_else(|| checks.to_string())
    });
    worker
}

#[test]
fn all_tokens_of_a_new_machine_are_kept() {
    let server = Guarded::start();
    let snapshot = save(&server);
    let agent = server.token(r#"node "worker" { policy = "write" }"#);
    let [default, dns, replication, of_watch] = [(); 4].map(|()| server.token(READ_CATALOG));
    let [of_files, of_service, of_check, bystander] =
        [(); 4].map(|()| server.token(r#"service_prefix "" { policy = "write" }"#));
    let settings = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ agent = {agent:?} default = {default:?}
            dns = {dns:?} replication = {replication:?} config_file_service_registration = {of_files:?} }} }}
        watches = [{{ type = "nodes" token = {of_watch:?} args = ["true"] }}]"#
    );
    let worker = start_worker(&server, &settings);
    let register = |path: &str, token: &str, body: Value| {
        let (address, headers) = (worker.address().port(8500), [("X-Consul-Token", token)]);
        let response = http::request(address, "PUT", path, &headers, body.to_string().as_bytes());
        assert_eq!(response.expect("a response").status, 200);
    };
    register("/v1/agent/service/register", &of_service, json!({"Name": "web", "Port": 80}));
    let check = json!({"Name": "up", "ServiceID": "web", "TTL": "1h", "Status": "passing"});
    register("/v1/agent/check/register", &of_check, check);
    let held = [&agent, &default, &dns, &replication, &of_watch, &of_files, &of_service, &of_check];
    wait_for(&server, &snapshot, |it| it["Unreported"] == json!([]) && kept(it) == held.len());

    let response = try_restore(&server, MANAGEMENT, "&keep-agent-tokens", &snapshot);
    assert_eq!(response.status, 200, "{}", response.text());
    assert_eq!(held.map(|it| own(&server, it).status), [200; 8]);
    assert_eq!(own(&server, &bystander).status, 403);
    eventually("the service in DNS", LIMIT, || {
        let answer =
            Question::parse("web.service.consul SRV").send_request(worker.address().port(8600))?;
        answer.contains("worker.node").then_some(()).ok_or(answer)
    });
}

#[test]
fn a_token_keeps_later_permissions_only_if_an_agent_can_need_them() {
    let server = Guarded::start();
    let node = r#"node "worker" { policy = "write" }"#;
    let [agent, default, dns] = [(); 3].map(|()| server.token(node));
    let snapshot = save(&server);
    let path = |token: &str| {
        format!("acl/policy/{}", text(&own(&server, token).json()["Policies"][0], "ID"))
    };
    let mistake = r#"key_prefix "" { policy = "write" }"#;
    for (token, name, more) in [(&dns, "dns", READ_CATALOG), (&default, "default", mistake)] {
        server.manage(
            "PUT",
            &path(token),
            &json!({"Name": name, "Rules": format!("{node} {more}")}),
        );
    }
    let settings = format!(
        "-hcl=acl {{ enabled = true tokens {{ agent = {agent:?} default = {default:?} dns = {dns:?} }} }}"
    );
    let worker = start_worker(&server, &settings);
    wait_for_reports(&server, &snapshot);

    assert_eq!(kept(&try_restore(&server, MANAGEMENT, "&keep-agent-tokens", &snapshot).json()), 1);
    let rules = [&dns, &default].map(|it| text(&server.get(&path(it)), "Rules"));
    assert_eq!(rules, [format!("{node} {READ_CATALOG}"), node.to_owned()]);

    // Without the flag, the loss of any token of the agent itself stops the restore.
    let body = json!({"Token": server.token(READ_CATALOG)}).to_string();
    worker.request_with_retry(
        "PUT",
        &format!("/v1/agent/token/dns?token={MANAGEMENT}"),
        body.as_bytes(),
    );
    eventually("the refusal", LIMIT, || {
        let response = try_restore(&server, MANAGEMENT, "&dry-run", &snapshot);
        (response.status == 400 && response.text().contains("worker"))
            .then_some(())
            .ok_or_else(|| response.text())
    });
}

#[test]
fn an_agent_without_a_report_keeps_each_token_that_it_might_hold() {
    let server = Guarded::start();
    let snapshot = save(&server);
    let rules = [
        READ_CATALOG,
        r#"key_prefix "" { policy = "read" }"#,
        r#"acl = "write" node_prefix "" { policy = "read" }"#,
    ];
    let tokens = rules.map(|it| server.token(it));
    // Without a token for its node, its report is refused.
    let _worker = start_worker(
        &server,
        &format!("-hcl=acl {{ enabled = true tokens {{ dns = {:?} }} }}", tokens[0]),
    );

    let response = try_restore(&server, MANAGEMENT, "&keep-agent-tokens", &snapshot);
    assert_eq!(tokens.each_ref().map(|it| own(&server, it).status), [200, 403, 403]);
    assert!(response.json()["Unreported"].to_string().contains("worker"), "{}", response.text());
}

#[test]
fn the_primary_datacenter_keeps_the_tokens_of_a_secondary_one() {
    let primary = Guarded::with_flags(&["-hcl=primary_datacenter = \"dc1\""]);
    let snapshot = save(&primary);
    let [replication, bystander] =
        [(); 2].map(|()| primary.token(r#"acl = "write" operator = "write""#));
    let agent = primary.token(r#"node "far" { policy = "write" }"#);
    let settings = format!(
        r#"-hcl=primary_datacenter = "dc1" acl {{ enabled = true default_policy = "deny" enable_token_replication = true
            tokens {{ agent = {agent:?} replication = {replication:?} }} }}"#
    );
    let join = format!("-retry-join-wan={}", primary.0.address());
    let _secondary =
        Agent::server(&Program::ours(), &["-datacenter=dc2", "-node=far", &settings, &join]);
    wait_for(&primary, &snapshot, |it| it["Unreported"] == json!([]) && kept(it) == 2);

    assert_eq!(try_restore(&primary, MANAGEMENT, "&keep-agent-tokens", &snapshot).status, 200);
    assert_eq!(
        [&replication, &agent, &bystander].map(|it| own(&primary, it).status),
        [200, 200, 403]
    );
}

#[test]
fn a_guessed_token_and_the_token_of_a_query_leave_shared_policies_to_the_snapshot() {
    let server = Guarded::start();
    let old = server.token(READ_CATALOG);
    let policy = own(&server, &old).json()["Policies"][0].clone();
    let query = |token: &str| json!({"Name": "web", "Token": token, "Service": {"Service": "web"}});
    let id = text(&server.manage("POST", "query", &query(&old)), "ID");
    let snapshot = save(&server);
    let path = format!("acl/policy/{}", text(&policy, "ID"));
    let widened = format!(r#"{READ_CATALOG} key_prefix "" {{ policy = "write" }}"#);
    server.manage("PUT", &path, &json!({"Name": policy["Name"], "Rules": widened}));
    let [guessed, lent] = [(); 2].map(|()| {
        text(&server.manage("PUT", "acl/token", &json!({"Policies": [policy]})), "SecretID")
    });
    server.manage("PUT", &format!("query/{id}"), &query(&lent));

    let newer = save(&server);
    assert_eq!(kept(&try_restore(&server, MANAGEMENT, "&force&dry-run", &snapshot).json()), 1);
    assert_eq!(kept(&try_restore(&server, MANAGEMENT, "&force&dry-run", &newer).json()), 0);
    let _worker = start_worker(&server, "-hcl=acl { enabled = true }");
    assert_eq!(try_restore(&server, MANAGEMENT, "&keep-agent-tokens", &snapshot).status, 200);
    assert_eq!([&guessed, &lent].map(|it| own(&server, it).status), [200, 200]);
    assert_eq!(text(&server.get(&path), "Rules"), READ_CATALOG);
}

#[test]
fn a_restore_in_the_primary_datacenter_does_not_confirm_the_loss_of_a_local_token() {
    let primary = Guarded::with_flags(&["-hcl=primary_datacenter = \"dc1\""]);
    let rules = |rules: &str| json!({"Name": "api", "Rules": rules});
    let policy = text(&primary.manage("PUT", "acl/policy", &rules(READ_CATALOG)), "ID");
    let snapshot = save(&primary);
    let settings = format!(
        r#"-hcl=primary_datacenter = "dc1" acl {{ enabled = true default_policy = "deny"
            enable_token_replication = true tokens {{ replication = {MANAGEMENT:?} }} }}"#
    );
    let join = format!("-retry-join-wan={}", primary.0.address());
    let secondary = Agent::server(&Program::ours(), &["-datacenter=dc2", &settings, &join]);
    let send = |line: (&str, &str), token: &str, body: &Value| {
        let (address, headers) = (secondary.address().port(8500), [("X-Consul-Token", token)]);
        http::request(address, line.0, line.1, &headers, body.to_string().as_bytes())
    };
    let token = eventually("a local token", LIMIT, || {
        let body = json!({"Local": true, "Policies": [{"ID": policy}]});
        let response = send(("PUT", "/v1/acl/token"), MANAGEMENT, &body)?;
        if response.status == 200 {
            Ok(text(&response.json(), "SecretID"))
        } else {
            Err(response.text())
        }
    });
    let expect = |status: u16, is_lost: Option<&str>| {
        let call = json!({"Target": "api", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc2/svc/web"});
        eventually("the verdict", LIMIT, || {
            let response = send(("POST", "/v1/agent/connect/authorize?explain"), &token, &call)?;
            let found = (response.status, response.header("X-Concord-Permission-Lost"));
            (found == (status, is_lost)).then_some(()).ok_or_else(|| format!("{found:?}"))
        });
    };
    let (path, granting) =
        (format!("acl/policy/{policy}"), r#"service "api" { policy = "write" }"#);
    primary.manage("PUT", &path, &rules(&format!("{READ_CATALOG} {granting}")));
    expect(200, None);
    assert_eq!(try_restore(&primary, MANAGEMENT, "&force", &snapshot).status, 200);
    expect(403, Some("false"));
    primary.manage("PUT", &path, &rules(r#"node_prefix "" { policy = "read" }"#));
    expect(403, Some("true"));
}
