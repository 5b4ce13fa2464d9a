//! A restore brings back no revoked access, and locks out neither its caller nor the agents.

use serde_json::{Value, json};
use tests::{Agent, Program, eventually, http};

use super::{Guarded, LIMIT, MANAGEMENT};

const READ_KEYS: &str = r#"key_prefix "" { policy = "read" }"#;
const MANAGER: &str = "global-management";

fn save(agent: &Guarded) -> Vec<u8> {
    agent.call("GET", "snapshot", MANAGEMENT, &Value::Null).body
}

fn try_restore(agent: &Guarded, token: &str, query: &str, snapshot: &[u8]) -> http::Response {
    let path = format!("/v1/snapshot?token={token}{query}");
    agent.0.request("PUT", &path, snapshot).expect("a response")
}

/// Restores a snapshot. Returns the kinds of the revoked objects in the response.
fn restore(agent: &Guarded, query: &str, snapshot: &[u8]) -> String {
    let response = try_restore(agent, MANAGEMENT, query, snapshot);
    assert_eq!(response.status, 200, "{}", response.text());
    let report: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let revoked = report["Revoked"].as_array().into_iter().flatten();
    Vec::from_iter(revoked.filter_map(|it| it["Kind"].as_str())).join(" ")
}

fn own(agent: &Guarded, secret: &str) -> http::Response {
    agent.call("GET", "acl/token/self", secret, &Value::Null)
}

fn text(object: &Value, field: &str) -> String {
    object[field].as_str().expect("a text").to_owned()
}

fn remove(agent: &Guarded, path: &str) {
    agent.manage("DELETE", path, &Value::Null);
}

fn delete(agent: &Guarded, secret: &str) {
    remove(agent, &format!("acl/token/{}", text(&own(agent, secret).json(), "AccessorID")));
}

#[test]
fn deleted_tokens_stay_deleted_until_they_are_revived() {
    let agent = Guarded::start();
    let signer = tests::jwt::Signer::new();
    let [logged_out, of_method] = ["stays", "goes"].map(|name| {
        let config = json!({"JWTValidationPubKeys": [signer.public_key]});
        agent.manage(
            "PUT",
            "acl/auth-method",
            &json!({"Name": name, "Type": "jwt", "Config": config}),
        );
        let rule = json!({"AuthMethod": name, "BindType": "service", "BindName": "web"});
        agent.manage("PUT", "acl/binding-rule", &rule);
        let jwt = signer.sign(&json!({"sub": "web", "nbf": 1, "exp": 9_000_000_000_u64}));
        let login = json!({"AuthMethod": name, "BearerToken": jwt});
        text(&agent.call("POST", "acl/login", "", &login).json(), "SecretID")
    });
    let [leaked, kept] = [(); 2].map(|()| agent.token(READ_KEYS));
    let accessor = text(&own(&agent, &leaked).json(), "AccessorID");
    let snapshot = save(&agent);
    delete(&agent, &leaked);
    assert_eq!(agent.call("POST", "acl/logout", &logged_out, &Value::Null).status, 200);
    remove(&agent, "acl/auth-method/goes");
    let statuses = || [&leaked, &logged_out, &of_method, &kept].map(|it| own(&agent, it).status);

    for _ in 0..2 {
        let listed = restore(&agent, "", &snapshot);
        assert_eq!(statuses(), [403, 403, 403, 200]);
        assert_eq!(listed, "token token token auth-method binding-rule");
    }
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("backup.snap");
    std::fs::write(&file, &snapshot).expect("written");
    let token = format!("-token={MANAGEMENT}");
    let output =
        agent.0.output_of(&["snapshot", "restore", &token, "-revive", &file.to_string_lossy()]);
    assert!(output.contains("(5) is valid again") && output.contains(&accessor), "{output}");
    assert!(!output.contains(&leaked), "{output}");
    assert_eq!(statuses(), [200; 4]);
    assert_eq!(restore(&agent, "", &snapshot), "");
}

#[test]
fn deleted_policies_and_removed_links_stay_revoked_but_denials_return() {
    let agent = Guarded::start();
    agent.manage("PUT", "kv/a", &json!(1));
    let [by_policy, by_link] = [(); 2].map(|()| agent.token(READ_KEYS));
    let denial = json!({"Name": "denial", "Rules": r#"key "a" { policy = "deny" }"#});
    let denial = format!("acl/policy/{}", text(&agent.manage("PUT", "acl/policy", &denial), "ID"));
    let snapshot = save(&agent);
    remove(&agent, &denial);
    remove(
        &agent,
        &format!("acl/policy/{}", text(&own(&agent, &by_policy).json()["Policies"][0], "ID")),
    );
    let path = format!("acl/token/{}", text(&own(&agent, &by_link).json(), "AccessorID"));
    agent.manage("PUT", &path, &json!({"Policies": []}));

    let listed = restore(&agent, "", &snapshot);
    assert_eq!(
        [by_policy, by_link].map(|it| agent.call("GET", "kv/a", &it, &Value::Null).status),
        [403; 2]
    );
    assert_eq!(listed, "token policy");
    assert_eq!(agent.get(&denial)["Name"], "denial");
}

#[test]
fn a_demoted_token_stays_demoted_and_a_replaced_policy_keeps_its_denial() {
    let agent = Guarded::start();
    let policy = |name: &str, rules: &str| {
        text(&agent.manage("PUT", "acl/policy", &json!({"Name": name, "Rules": rules})), "ID")
    };
    let link = |path: &str, names: &[&str]| {
        let links = Vec::from_iter(names.iter().map(|name| json!({"Name": name})));
        agent.manage("PUT", path, &json!({"Policies": links}))
    };
    let limits = r#"key "secret" { policy = "deny" } key "a" { policy = "read" }"#;
    let broad = policy("broad", READ_KEYS);
    let [replaced, deleted] = ["replaced", "deleted"].map(|name| policy(name, limits));
    let tokens = [&[MANAGER][..], &["broad", "replaced"], &["broad", "deleted"]]
        .map(|it| link("acl/token", it));
    let path = |at: usize| format!("acl/token/{}", text(&tokens[at], "AccessorID"));
    for key in ["kv/a", "kv/secret"] {
        agent.manage("PUT", key, &json!(1));
    }
    let snapshot = save(&agent);
    for id in [replaced, deleted] {
        remove(&agent, &format!("acl/policy/{id}"));
    }
    policy("replaced", limits);
    link(&path(0), &["replaced"]);
    link(&path(1), &["broad", "replaced"]);
    let narrow = json!({"Name": "broad", "Rules": r#"key "a" { policy = "read" }"#});
    agent.manage("PUT", &format!("acl/policy/{broad}"), &narrow);

    let listed = restore(&agent, "", &snapshot);
    for token in &tokens {
        let read = |key| agent.call("GET", key, &text(token, "SecretID"), &Value::Null).status;
        assert_eq!(["kv/a", "kv/secret"].map(read), [200, 403], "{}", token["Policies"]);
    }
    assert_eq!(listed, "token token policy policy");
    assert_eq!(agent.get("acl/policy/name/replaced")["Rules"], limits);
}

#[test]
fn revoked_intentions_stay_revoked() {
    let agent = Guarded::start();
    let source = |name: &str, action: &str| json!({"Name": name, "Action": action});
    let write = |name: &str, sources: &[Value]| {
        agent.manage(
            "PUT",
            "config",
            &json!({"Kind": "service-intentions", "Name": name, "Sources": sources}),
        );
    };
    let actions = || {
        let all = agent.get("connect/intentions");
        let row = |it: &Value| {
            ["SourceName", "DestinationName", "Action"].map(|field| text(it, field)).join(" ")
        };
        let mut rows = Vec::from_iter(all.as_array().expect("a list").iter().map(row));
        rows.sort();
        rows
    };
    let allowed = ["kept", "exact", "omitted", "denied"].map(|name| source(name, "allow"));
    write("db", &[&allowed[..], &[source("evil", "deny")]].concat());
    write("cache", &[source("web", "allow")]);
    let legacy = json!({"SourceName": "web", "DestinationName": "old", "Action": "allow"});
    let legacy = text(&agent.manage("POST", "connect/intentions", &legacy), "ID");
    let (snapshot, before) = (save(&agent), actions());
    remove(&agent, "connect/intentions/exact?source=exact&destination=db");
    write("db", &[source("kept", "allow"), source("denied", "deny")]);
    remove(&agent, "config/service-intentions/cache");
    remove(&agent, &format!("connect/intentions/{legacy}"));

    let listed = restore(&agent, "", &snapshot);
    assert_eq!(actions(), ["denied db deny", "evil db deny", "kept db allow"]);
    assert_eq!(listed, ["intention"; 5].join(" "));
    restore(&agent, "&revive", &snapshot);
    assert_eq!(actions(), before);
}

#[test]
fn undoing_a_restore_brings_back_what_it_has_dropped() {
    let agent = Guarded::start();
    let older = save(&agent);
    let token = agent.token(READ_KEYS);
    let path = "connect/intentions/exact?source=web&destination=db";
    agent.manage("PUT", path, &json!({"Action": "allow"}));
    remove(&agent, path);
    agent.manage("PUT", path, &json!({"Action": "allow"}));
    let newer = save(&agent);
    assert_eq!(restore(&agent, "", &older), "");
    assert_eq!(own(&agent, &token).status, 403);
    assert_eq!(restore(&agent, "", &newer), "");
    assert_eq!(own(&agent, &token).status, 200);
    assert_eq!(agent.get(path)["Action"], "allow");
}

#[test]
fn the_token_of_the_caller_survives() {
    let (agent, other) = (Guarded::start(), Guarded::start());
    let snapshots = [save(&agent), save(&other)];
    for (number, snapshot) in snapshots.iter().enumerate() {
        let manager = agent.manage("PUT", "acl/token", &json!({"Policies": [{"Name": MANAGER}]}));
        let caller =
            if number == 0 { agent.token(r#"acl = "write""#) } else { text(&manager, "SecretID") };
        let bystander = agent.token(READ_KEYS);
        let response = try_restore(&agent, &caller, "", snapshot);
        assert_eq!(agent.call("GET", "acl/tokens", &caller, &Value::Null).status, 200);
        assert_eq!(response.json()["Kept"][0]["ID"], own(&agent, &caller).json()["AccessorID"]);
        assert_eq!(own(&agent, &bystander).status, 403);
    }
}

#[test]
fn a_restore_that_would_lock_out_an_agent_is_refused() {
    let server = Guarded::start();
    let rules = r#"node "worker" { policy = "write" }"#;
    let old = server.token(rules);
    let snapshot = save(&server);
    let new = server.token(rules);
    let acl = format!("-hcl=acl {{ enabled = true tokens {{ agent = {new:?} }} }}");
    let join = format!("-retry-join={}", server.0.address().port(8301));
    let _worker = Agent::start(&Program::ours(), &["-node=worker", &acl, &join]);
    eventually("the anti-entropy of the agent", LIMIT, || {
        let node = server.get("catalog/node/worker");
        let is_synced = node["Node"]["TaggedAddresses"]["lan"].is_string();
        let is_alive = server.get("health/node/worker")[0]["Status"] == "passing";
        (is_synced && is_alive).then_some(()).ok_or_else(|| node.to_string())
    });
    server.manage("PUT", "kv/later", &json!(1));

    // The old token would still work, but the agent no longer has it.
    let refused = try_restore(&server, MANAGEMENT, "", &snapshot);
    assert_eq!(refused.status, 400, "{}", refused.text());
    assert!(["worker", "-keep-agent-tokens"].iter().all(|it| refused.text().contains(it)));
    assert_eq!(server.get("kv/later")[0]["Key"], "later");

    delete(&server, &old);
    let bystander = server.token(r#"node_prefix "" { policy = "write" }"#);
    assert_eq!(restore(&server, "&keep-agent-tokens", &snapshot), "token");
    assert_eq!([&old, &new, &bystander].map(|it| own(&server, it).status), [403, 200, 403]);
    let node = json!({"Node": "worker", "Address": "127.0.0.1", "SkipNodeUpdate": true});
    assert_eq!(server.call("PUT", "catalog/register", &new, &node).status, 200);

    restore(&server, "&force", &snapshot);
    assert_eq!(own(&server, &new).status, 403);
}
