//! A restore brings back no revoked access, and locks out neither its caller nor the agents.

use serde_json::{Value, json};
use tests::{Agent, Program, eventually, http};

use super::{Guarded, LIMIT, MANAGEMENT};

const READ_KEYS: &str = r#"key_prefix "" { policy = "read" }"#;
const MANAGER: &str = "global-management";

pub(super) fn save(agent: &Guarded) -> Vec<u8> {
    agent.call("GET", "snapshot", MANAGEMENT, &Value::Null).body
}

pub(super) fn try_restore(
    agent: &Guarded,
    token: &str,
    query: &str,
    snapshot: &[u8],
) -> http::Response {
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

pub(super) fn own(agent: &Guarded, secret: &str) -> http::Response {
    agent.call("GET", "acl/token/self", secret, &Value::Null)
}

pub(super) fn text(object: &Value, field: &str) -> String {
    object[field].as_str().expect("a text").to_owned()
}

pub(super) fn remove(agent: &Guarded, path: &str) {
    agent.manage("DELETE", path, &Value::Null);
}

pub(super) fn delete(agent: &Guarded, secret: &str) {
    remove(agent, &format!("acl/token/{}", text(&own(agent, secret).json(), "AccessorID")));
}

fn source(name: &str, action: &str) -> Value {
    json!({"Name": name, "Action": action})
}

fn write_intentions(agent: &Guarded, name: &str, sources: &[Value]) {
    let entry = json!({"Kind": "service-intentions", "Name": name, "Sources": sources});
    agent.manage("PUT", "config", &entry);
}

/// Returns the source, the destination and the action of each intention.
fn intentions(agent: &Guarded) -> Vec<String> {
    let all = agent.get("connect/intentions");
    let row = |it: &Value| {
        let fields = ["SourceName", "DestinationName", "Action"];
        fields
            .map(|field| it[field].as_str().filter(|it| !it.is_empty()).unwrap_or("http"))
            .join(" ")
    };
    let mut rows = Vec::from_iter(all.as_array().expect("a list").iter().map(row));
    rows.sort();
    rows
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
    assert_eq!(listed, "token token policy policy policy");
    assert_eq!(agent.get("acl/policy/name/replaced")["Rules"], limits);
}

#[test]
fn revoked_intentions_stay_revoked() {
    let agent = Guarded::start();
    let write = |name: &str, sources: &[Value]| write_intentions(&agent, name, sources);
    let actions = || intentions(&agent);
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
fn later_denials_survive_until_they_are_revived() {
    let agent = Guarded::start();
    let defaults = json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"});
    agent.manage("PUT", "config", &defaults);
    let trial = |name: &str| json!({"Name": name, "Action": "deny", "DryRun": true});
    write_intentions(&agent, "db", &[source("*", "allow"), trial("tried")]);
    let (snapshot, before) = (save(&agent), intentions(&agent));
    let [evil, tried] = ["evil", "tried"].map(|name| source(name, "deny"));
    let sources = [source("*", "allow"), source("new", "allow"), trial("dry"), evil, tried];
    write_intentions(&agent, "db", &sources);
    let rules = json!([{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]);
    let sources = [json!({"Name": "web", "Permissions": rules}), source("new", "allow")];
    write_intentions(&agent, "api", &sources);

    for _ in 0..2 {
        let listed = restore(&agent, "", &snapshot);
        assert_eq!(
            intentions(&agent),
            ["* db allow", "evil db deny", "tried db deny", "web api http"]
        );
        assert!(!agent.get("config/service-intentions/db").to_string().contains("DryRun"));
        assert_eq!(listed, ["intention"; 3].join(" "));
    }
    let with_denials = save(&agent);
    assert_eq!(restore(&agent, "&revive", &snapshot), ["intention"; 3].join(" "));
    assert_eq!(intentions(&agent), before);

    // Denials that only a restore has brought back are no later edits.
    let without = save(&agent);
    restore(&agent, "", &with_denials);
    assert_eq!(restore(&agent, "", &without), "");
    assert_eq!(intentions(&agent), before);
}

#[test]
fn denials_do_not_pass_to_the_snapshot_of_another_cluster() {
    let (agent, other) = (Guarded::start(), Guarded::start());
    let foreign = save(&other);
    write_intentions(&agent, "db", &[source("ours", "deny")]);
    let backup = save(&agent);
    assert_eq!(restore(&agent, "", &foreign), "");
    assert_eq!(intentions(&agent), [""; 0]);
    write_intentions(&agent, "db", &[source("theirs", "deny")]);
    assert_eq!(restore(&agent, "", &backup), "");
    assert_eq!(intentions(&agent), ["ours db deny"]);
}

#[test]
fn narrowed_policies_stay_until_they_are_revived_and_widened_ones_go_back() {
    let agent = Guarded::start();
    let rule = |head: &str, access: &str| format!("{head} {{ policy = {access:?} }}\n");
    let (all, one) = (r#"key_prefix """#, r#"key "a""#);
    let intends = r#"service "a" { policy = "read" intentions = "write" }"#;
    // The rules in the snapshot, the later rules, and whether these stay.
    let cases = [
        (rule(all, "write"), rule(all, "read"), true),
        (rule(all, "read"), rule(r#"key_prefix "a""#, "read"), true),
        (rule(r#"key_prefix "a""#, "read"), rule(one, "read"), true),
        (rule(all, "write"), rule(all, "write") + &rule(one, "read"), true),
        (rule(one, "deny"), rule(all, "deny"), true),
        (intends.to_owned(), rule(r#"service "a""#, "write"), true),
        (
            r#"operator = "write""#.to_owned(),
            r#"operator = "write" mesh = "read""#.to_owned(),
            true,
        ),
        (rule(all, "read"), rule(all, "write"), false),
        (rule(one, "read"), rule(all, "read") + r#"acl = "read""#, false),
        (rule(all, "read") + &rule(one, "deny"), rule(all, "read"), false),
        (rule(all, "read"), READ_KEYS.to_owned(), false),
    ];
    let tokens = Vec::from_iter(cases.iter().map(|(old, ..)| agent.token(old)));
    let path = |token: &str| {
        format!("acl/policy/{}", text(&own(&agent, token).json()["Policies"][0], "ID"))
    };
    let edit = |token: &str, field: &str, value: Value| {
        let name = text(&agent.get(&path(token)), "Name");
        let mut policy = json!({"Name": name, "Rules": READ_KEYS});
        policy[field] = value;
        agent.manage("PUT", &path(token), &policy);
    };
    let rules = || Vec::from_iter(tokens.iter().map(|it| text(&agent.get(&path(it)), "Rules")));
    let moved = agent.token(READ_KEYS);
    let (snapshot, before) = (save(&agent), rules());
    for (token, (_, new, _)) in tokens.iter().zip(&cases) {
        edit(token, "Rules", json!(new));
    }
    edit(&moved, "Datacenters", json!(["elsewhere"]));
    let (newer, edited) = (save(&agent), rules());
    let writes = || agent.call("PUT", "kv/a", &tokens[0], &json!(1)).status;

    let expected = cases.map(|(old, new, stays)| if stays { new } else { old });
    for _ in 0..2 {
        let listed = restore(&agent, "", &snapshot);
        assert_eq!(rules(), expected);
        assert_eq!(agent.get(&path(&moved))["Datacenters"], json!(["elsewhere"]));
        assert_eq!((listed, writes()), (["policy"; 8].join(" "), 403));
    }
    assert_eq!(restore(&agent, "&revive", &snapshot), ["policy"; 8].join(" "));
    assert_eq!((rules(), writes()), (before, 200));
    // The older rules that a restore has brought back are no later edits.
    assert_eq!(restore(&agent, "", &newer), "");
    assert_eq!(rules(), edited);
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
    let bystander = server.token(rules);
    super::restored_agents::wait_for_reports(&server, &snapshot);
    assert_eq!(restore(&server, "&keep-agent-tokens", &snapshot), "token");
    assert_eq!([&old, &new, &bystander].map(|it| own(&server, it).status), [403, 200, 403]);
    let node = json!({"Node": "worker", "Address": "127.0.0.1", "SkipNodeUpdate": true});
    assert_eq!(server.call("PUT", "catalog/register", &new, &node).status, 200);

    restore(&server, "&force", &snapshot);
    assert_eq!(own(&server, &new).status, 403);
}

#[test]
fn undoing_a_revival_revokes_again() {
    let agent = Guarded::start();
    let token = agent.token(READ_KEYS);
    let policy = text(&own(&agent, &token).json()["Policies"][0], "ID");
    write_intentions(&agent, "db", &[source("gone", "allow"), source("denied", "allow")]);
    let snapshot = save(&agent);
    delete(&agent, &token);
    remove(&agent, &format!("acl/policy/{policy}"));
    write_intentions(&agent, "db", &[source("denied", "deny")]);
    let undo = save(&agent);
    let listed = restore(&agent, "&revive", &snapshot);
    assert!(listed.starts_with("token policy intention intention"), "{listed}");
    let path = format!("acl/token/{}", text(&own(&agent, &token).json(), "AccessorID"));
    agent.manage("PUT", &path, &json!({"Description": "edited", "Policies": [{"ID": policy}]}));

    assert_eq!(restore(&agent, "", &undo), "");
    assert_eq!(restore(&agent, "", &snapshot), listed);
    assert_eq!(own(&agent, &token).status, 403);
    assert_eq!(intentions(&agent), ["denied db deny"]);
}

#[test]
fn attached_denials_stay_until_they_are_revived() {
    let agent = Guarded::start();
    let put = |path: &str, body: Value| agent.manage("PUT", path, &body);
    put("kv/a", json!(1));
    put("acl/policy", json!({"Name": "read", "Rules": READ_KEYS}));
    let read = json!([{"Name": "read"}]);
    let role = text(&put("acl/role", json!({"Name": "team", "Policies": read})), "ID");
    let tokens = [json!([]), json!([]), json!([{"ID": role}]), json!([])]
        .map(|roles| put("acl/token", json!({"Policies": read, "Roles": roles})));
    let snapshot = save(&agent);
    put("acl/policy", json!({"Name": "denial", "Rules": r#"key "a" { policy = "deny" }"#}));
    put("acl/policy", json!({"Name": "more", "Rules": r#"key "denylist" { policy = "read" }"#}));
    put("acl/role", json!({"Name": "barred", "Policies": [{"Name": "denial"}]}));
    let both = json!([{"Name": "read"}, {"Name": "denial"}]);
    let path = |at: usize| format!("acl/token/{}", text(&tokens[at], "AccessorID"));
    put(&path(0), json!({"Policies": both}));
    put(&path(1), json!({"Policies": read, "Roles": [{"Name": "barred"}]}));
    put(&format!("acl/role/{role}"), json!({"Name": "team", "Policies": both}));
    put(&path(3), json!({"Policies": [{"Name": "read"}, {"Name": "more"}]}));
    let status = |it: &Value| agent.call("GET", "kv/a", &text(it, "SecretID"), &Value::Null).status;

    for _ in 0..2 {
        assert_eq!(restore(&agent, "", &snapshot), "token token role");
        assert_eq!(tokens.each_ref().map(status), [403, 403, 403, 200]);
    }
    assert_eq!(restore(&agent, "&revive", &snapshot), "token token role");
    assert_eq!(tokens.each_ref().map(status), [200; 4]);
}

#[test]
fn a_restore_starts_and_keeps_lock_delays() {
    let agent = Guarded::start();
    let session =
        || text(&agent.manage("PUT", "session/create", &json!({"LockDelay": "60s"})), "ID");
    let change = |verb: &str, key: &str, session: &str| {
        let path = format!("/v1/kv/{key}?{verb}={session}&token={MANAGEMENT}");
        agent.0.request("PUT", &path, b"").expect("a response").json() == true
    };
    eventually("the registration of the server", LIMIT, || {
        let checks = agent.get("health/state/passing");
        checks[0].is_object().then_some(()).ok_or_else(|| checks.to_string())
    });
    let old = session();
    assert!(change("acquire", "kept", &old) && change("acquire", "passed", &old));
    let snapshot = save(&agent);
    let [new, ended] = [session(), session()];
    assert!(change("release", "passed", &old));
    for (key, holder) in [("old", &old), ("new", &new), ("passed", &new), ("ended", &ended)] {
        assert!(change("acquire", key, holder), "{key}");
    }
    agent.manage("PUT", &format!("session/destroy/{ended}"), &Value::Null);

    restore(&agent, "", &snapshot);
    assert!(change("release", "kept", &old) && change("release", "passed", &old));
    let next = session();
    let keys = ["old", "new", "passed", "ended", "kept", "unused"];
    assert_eq!(
        keys.map(|it| change("acquire", it, &next)),
        [false, false, false, false, true, true]
    );
}

#[test]
fn a_refused_restore_leaves_no_copy() {
    let agent = Guarded::start();
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("backup.snap");
    let token = format!("-token={MANAGEMENT}");
    let snapshot = save(&agent);
    let files_after = |bytes: &[u8]| {
        std::fs::write(&file, bytes).expect("written");
        let output = agent.0.command(&["snapshot", "restore", &token, &file.to_string_lossy()]);
        assert!(format!("{output:?}").contains("Saved the current state"), "{output:?}");
        std::fs::read_dir(dir.path()).expect("a folder").count()
    };
    assert_eq!(files_after(&snapshot[..snapshot.len() / 2]), 1);
    assert_eq!(files_after(&snapshot), 2);
}
