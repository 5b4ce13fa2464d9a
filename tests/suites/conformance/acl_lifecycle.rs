//! Tests of ACLs over time: without servers, after restarts, and after repeated requests.

use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Program, eventually, http};

const ROOT: &str = "11111111-2222-4333-8444-555555555555";
const UNKNOWN: &str = "99999999-2222-4333-8444-555555555555";
const TIMEOUT: Duration = Duration::from_secs(60);

fn call(agent: &Agent, method: &str, path: &str, token: &str, body: &str) -> (u16, String) {
    let headers = [("X-Consul-Token", token)];
    let headers = if token.is_empty() { &[][..] } else { &headers[..] };
    let response = http::request(
        agent.address().port(8500),
        method,
        &format!("/v1/{path}"),
        headers,
        body.as_bytes(),
    );
    response.map_or_else(|error| (0, error), |response| (response.status, response.text()))
}

fn until(what: &str, agent: &Agent, path: &str, token: &str, wanted: u16) {
    eventually(what, TIMEOUT, || match call(agent, "GET", path, token, "") {
        (status, _) if status == wanted => Ok(()),
        (status, text) => Err(format!("{status} {text}")),
    });
}

fn server(more: &str) -> Agent {
    let config = format!(r#"-hcl=acl {{ enabled = true default_policy = "deny" {more} }}"#);
    Agent::server(&Program::ours(), &["-node=n1", &config])
}

#[test]
fn client_agents_without_servers_follow_their_down_policy() {
    let mut server =
        server(&format!(r#"tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }}"#));
    let join = format!("-retry-join={}", server.address());
    // The caches expire immediately.
    let client = |name: &str, policy: &str| {
        let config = format!(
            r#"-hcl=acl {{ enabled = true default_policy = "deny" down_policy = "{policy}" token_ttl = "1ms"
               tokens {{ agent = "{ROOT}" agent_recovery = "recover-{name}" }} }}"#
        );
        Agent::start(&Program::ours(), &[&format!("-node={name}"), &join, &config])
    };
    let policies = ["allow", "deny", "extend-cache", "async-cache"];
    let clients: Vec<Agent> =
        policies.iter().map(|policy| client(&format!("c-{policy}"), policy)).collect();
    for (policy, client) in policies.iter().zip(&clients) {
        until(&format!("{policy}: a known token"), client, "agent/self", ROOT, 200);
        // With the policy that allows everything, an agent without servers must find one first.
        until(&format!("{policy}: an unknown token"), client, "agent/self", UNKNOWN, 403);
    }
    server.kill();
    let wanted = [(200, 200), (403, 403), (200, 403), (200, 403)];
    for ((policy, client), (known, unknown)) in policies.iter().zip(&clients).zip(wanted) {
        until(&format!("{policy}: a known token"), client, "agent/self", ROOT, known);
        until(&format!("{policy}: an unknown token"), client, "agent/self", UNKNOWN, unknown);
        // The recovery token must always be valid, because it is needed to repair the agent.
        assert_eq!(
            call(client, "GET", "agent/self", &format!("recover-c-{policy}"), "").0,
            200,
            "{policy}"
        );
    }
}

#[test]
fn tokens_set_over_http_are_persisted_if_enabled() {
    for (setting, stays) in [("true", true), ("false", false)] {
        let mut agent = server(&format!(
            r#"enable_token_persistence = {setting} tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }}"#
        ));
        until("the token", &agent, "acl/token/self", ROOT, 200);
        assert_eq!(call(&agent, "PUT", "kv/a", ROOT, "x").0, 200);
        assert_eq!(call(&agent, "GET", "kv/a", "", "").0, 403, "nobody may");
        let body = json!({"Token": ROOT}).to_string();
        assert_eq!(call(&agent, "PUT", "agent/token/default", ROOT, &body).0, 200);
        assert_eq!(call(&agent, "GET", "kv/a", "", "").0, 200, "with the default token");
        agent.restart();
        agent.wait_for_leader();
        until("the token after the restart", &agent, "acl/token/self", ROOT, 200);
        assert_eq!(
            call(&agent, "GET", "kv/a", "", "").0,
            if stays { 200 } else { 403 },
            "kept: {setting}"
        );
    }
}

fn object(response: &(u16, String)) -> Value {
    assert_eq!(response.0, 200, "{}", response.1);
    serde_json::from_str(&response.1).expect("JSON")
}

#[test]
fn acls_are_bootstrapped_once_and_rules_are_explained() {
    let agent = server("");
    let secret = "12121212-3434-4656-8787-989898989898";
    let body = json!({"BootstrapSecret": secret}).to_string();
    let created = eventually("a leader that has begun", TIMEOUT, || {
        match call(&agent, "PUT", "acl/bootstrap", "", &body) {
            (200, text) => Ok(text),
            (status, text) => Err(format!("{status} {text}")),
        }
    });
    let first: Value = serde_json::from_str(&created).expect("JSON");
    assert_eq!(first["SecretID"], secret);
    let again = object(&call(&agent, "PUT", "acl/bootstrap", "", &body));
    assert_eq!(
        again["AccessorID"], first["AccessorID"],
        "asked again with its secret it is the same"
    );
    let other = json!({"BootstrapSecret": UNKNOWN}).to_string();
    for body in ["", &other] {
        let (status, text) = call(&agent, "PUT", "acl/bootstrap", "", body);
        assert_eq!(status, 403);
        assert!(
            text.starts_with("Permission denied: ACL bootstrap no longer allowed (reset index: "),
            "{text}"
        );
    }
    let rules = r#"key_prefix "web/" { policy = "read" } key "web/x" { policy = "deny" }"#;
    object(&call(
        &agent,
        "PUT",
        "acl/policy",
        secret,
        &json!({"Name": "web", "Rules": rules}).to_string(),
    ));
    let token =
        object(&call(&agent, "PUT", "acl/token", secret, r#"{"Policies":[{"Name":"web"}]}"#));
    let token = token["SecretID"].as_str().expect("a secret");
    let explain = |access: &str, name: &str| {
        object(&call(
            &agent,
            "GET",
            &format!("acl/explain?resource=key&access={access}&name={name}"),
            token,
            "",
        ))
    };
    let read = explain("read", "web/a");
    assert_eq!((&read["Allowed"], &read["Policy"]), (&json!(true), &json!("web")));
    let write = explain("write", "web/a");
    assert_eq!(write["Allowed"], false);
    assert!(
        write["MinimalRule"]
            .as_str()
            .is_some_and(|rule| rule.contains("web/a") && rule.contains("write")),
        "{write}"
    );
    assert_eq!(explain("read", "web/x")["Allowed"], false, "the exact rule counts");
    assert_eq!(explain("read", "other")["Rule"], Value::Null, "no rule speaks of it");
    let (status, new) =
        call(&agent, "POST", "acl/rules/translate", secret, r#"key "a/" { policy = "write" }"#);
    assert_eq!((status, new.contains("key_prefix \"a/\"")), (200, true), "{new}");
    let replication = object(&call(&agent, "GET", "acl/replication", secret, ""));
    assert_eq!((&replication["Enabled"], &replication["Running"]), (&json!(false), &json!(false)));
    // Placeholders for secrets are not valid secrets.
    for odd in ["<hidden>", "hidden", "\"", "00000000-0000-0000-0000-000000000002", "0"] {
        assert_eq!(call(&agent, "GET", "acl/token/self", odd, "").0, 403, "{odd}");
    }
}

fn change(agent: &Agent, path: &str, body: &Value) -> Value {
    object(&call(agent, "PUT", path, ROOT, &body.to_string()))
}

#[test]
#[expect(clippy::too_many_lines, reason = "one scenario, in the order of its steps")]
fn templated_policies_give_what_they_say() {
    let agent = server(&format!(r#"tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }}"#));
    until("the token", &agent, "acl/token/self", ROOT, 200);
    let template = |name: &str, variable: &str| json!({"TemplateName": name, "TemplateVariables": {"Name": variable}});
    let service = change(
        &agent,
        "acl/token",
        &json!({"TemplatedPolicies": [template("builtin/service", "web")]}),
    );
    let rendered =
        json!([{"TemplateName": "builtin/service", "TemplateVariables": {"name": "web"}}]);
    assert_eq!(service["TemplatedPolicies"], rendered);
    change(
        &agent,
        "acl/role",
        &json!({"Name": "dns", "TemplatedPolicies": [{"TemplateName": "builtin/dns"}]}),
    );
    let dns = change(&agent, "acl/token", &json!({"Roles": [{"Name": "dns"}]}));
    let secret = |token: &Value| token["SecretID"].as_str().expect("a secret").to_owned();
    let register = |token: &Value, name: &str| {
        call(
            &agent,
            "PUT",
            "agent/service/register",
            &secret(token),
            &json!({"Name": name}).to_string(),
        )
        .0
    };
    assert_eq!(
        (register(&service, "web"), register(&service, "db"), register(&dns, "web")),
        (200, 403, 403)
    );
    eventually("the service", TIMEOUT, || {
        match call(&agent, "GET", "catalog/service/web", &secret(&dns), "") {
            (200, rows) if rows.contains("web") => Ok(()),
            (status, text) => Err(format!("{status} {text}")),
        }
    });
    for (given, reason) in [
        (template("builtin/none", "x"), "no such ACL templated policy"),
        (json!({"TemplateName": "builtin/node"}), "it needs the variable name"),
        (template("builtin/service", "a\" { policy = \"write\" } #"), "signs other than"),
    ] {
        let (status, text) = call(
            &agent,
            "PUT",
            "acl/token",
            ROOT,
            &json!({"TemplatedPolicies": [given]}).to_string(),
        );
        assert!(status == 500 && text.contains(reason), "{status} {text}");
    }
    let token = format!("-token={ROOT}");
    let preview = agent.output_of(&[
        "acl",
        "templated-policy",
        "preview",
        &token,
        "-name=builtin/service",
        "-var=name:api",
    ]);
    assert!(preview.contains("service \"api-sidecar-proxy\" { policy = \"write\" }"), "{preview}");
    assert_eq!(agent.output_of(&["acl", "templated-policy", "list", &token]).lines().count(), 7);
    let created = agent.output_of(&[
        "acl",
        "token",
        "create",
        &token,
        "-templated-policy=builtin/node",
        "-var=name:n1",
    ]);
    assert!(created.contains("builtin/node name:n1 (Datacenters: all)"), "{created}");

    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("policies.hcl");
    let text = "TemplatedPolicy \"builtin/service\" { Name = \"db\" }\nTemplatedPolicy \"builtin/dns\" {}\n";
    std::fs::write(&file, text).expect("written");
    let file = format!("-templated-policy-file={}", file.display());
    let created = agent.output_of(&[
        "acl",
        "token",
        "create",
        &token,
        "-name=of db",
        "-role-name=dns",
        "-format=json",
        &file,
    ]);
    let created: Value = serde_json::from_str(&created).expect("JSON");
    assert_eq!(
        (&created["Name"], created["TemplatedPolicies"].as_array().map(Vec::len)),
        (&json!("of db"), Some(2))
    );
    let id = format!("-id={}", created["AccessorID"].as_str().expect("an id"));
    let expanded = agent.output_of(&["acl", "token", "read", &token, "-expanded", &id]);
    for part in [
        "Name:             of db\n",
        "Templated Policies:\n\tbuiltin/dns\n\t\tDatacenters: all\n\t\tDescription: synthetic policy generated",
        "\t\t\tservice \"db-sidecar-proxy\" { policy = \"write\" }\n",
        "Roles:\n\tRole Name: dns\n",
        "Default Policy: deny\n",
        "Down Policy: extend-cache\n",
    ] {
        assert!(expanded.contains(part), "{part:?} is not in\n{expanded}");
    }
    let read = agent.output_of(&[
        "acl",
        "templated-policy",
        "read",
        &token,
        "-name=builtin/node",
        "-meta",
    ]);
    assert!(
        read.contains("\n\tName: String - Required - The node name.\nExample usage:\n"),
        "{read}"
    );
}

#[test]
fn a_dry_run_says_what_would_be_denied_and_changes_nothing() {
    let agent = server(&format!(r#"tokens {{ initial_management = "{ROOT}" }}"#));
    until("the token", &agent, "acl/token/self", ROOT, 200);
    let rules = r#"key_prefix "web/" { policy = "write" } service "web" { policy = "write" }"#;
    let policy = change(&agent, "acl/policy", &json!({"Name": "web", "Rules": rules}));
    let token = change(
        &agent,
        "acl/token",
        &json!({"Description": "of web", "Policies": [{"Name": "web"}]}),
    );
    assert_eq!(call(&agent, "PUT", "kv/web/a", ROOT, "x").0, 200);
    let path = format!("acl/policy/{}", policy["ID"].as_str().expect("an id"));
    let less = r#"key_prefix "web/" { policy = "read" } service "web" { policy = "write" } operator = "read""#;
    let effect = change(&agent, &format!("{path}?dry-run"), &json!({"Name": "web", "Rules": less}));
    let row = |resource: &str, name: &str, before: &str, after: &str| json!({"Resource": resource, "Name": name, "Before": before, "After": after});
    assert_eq!(effect.as_array().map(Vec::len), Some(1), "{effect}");
    assert_eq!(
        effect[0]["Tokens"],
        json!([{"AccessorID": token["AccessorID"], "Description": "of web"}])
    );
    let mut rows = effect[0]["Changes"].as_array().cloned().expect("rows");
    rows.sort_by_key(Value::to_string);
    let mut wanted = [
        row("key", "web/", "write", "read"),
        row("key", "web/a", "write", "read"),
        // Without specific rules, the operator rule applies to these two resources.
        row("mesh", "", "deny", "read"),
        row("peering", "", "deny", "read"),
        row("operator", "", "deny", "read"),
    ];
    wanted.sort_by_key(Value::to_string);
    assert_eq!(rows, wanted);
    // The request must change nothing and reveal nothing to unauthorized users.
    assert_eq!(object(&call(&agent, "GET", &path, ROOT, ""))["Rules"], rules);
    let secret = token["SecretID"].as_str().expect("a secret");
    assert_eq!(
        call(
            &agent,
            "PUT",
            &format!("{path}?dry-run"),
            secret,
            &json!({"Name": "web"}).to_string()
        )
        .0,
        403
    );
    let root = format!("-token={ROOT}");
    let rendered = agent.output_of(&["acl", "policy", "delete", "-name=web", "-dry-run", &root]);
    assert!(
        rendered.contains("   service \"web\": write -> deny\n") && rendered.contains("\"of web\""),
        "{rendered}"
    );
    let rendered =
        agent.output_of(&["acl", "policy", "create", "-name=new", "-rules=", "-dry-run", &root]);
    assert_eq!(rendered, "No token would have other rights.\n");
}
