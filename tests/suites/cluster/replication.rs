//! Tests of replication from a primary datacenter: ACLs, config entries, intentions and, in one
//! direction, keys.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const ROOT: &str = "4d1b7c0e-7e0b-4b6a-9a3e-000000000001";
/// Secret IDs of tokens created during the tests.
const GLOBAL: &str = "4d1b7c0e-7e0b-4b6a-9a3e-000000000002";
const LOCAL: &str = "4d1b7c0e-7e0b-4b6a-9a3e-000000000003";

/// Body that is valid for a key and for a policy.
const BODY: &str = r#"{"Name": "late"}"#;

/// Starts a server with ACLs in a datacenter whose primary is `dc1`, and joins it to the primary.
fn start(datacenter: &str, primary: Option<&Agent>, copies_tokens: bool) -> Agent {
    start_with(datacenter, primary, copies_tokens, "")
}

fn start_with(datacenter: &str, primary: Option<&Agent>, copies_tokens: bool, more: &str) -> Agent {
    // The secondary datacenters have no management token of their own, because tokens are
    // replicated from the primary.
    let own =
        if primary.is_none() { format!("initial_management = \"{ROOT}\"") } else { String::new() };
    let settings = format!(
        r#"-hcl=primary_datacenter = "dc1" connect {{ enabled = true }} acl {{ enabled = true default_policy = "deny" token_ttl = "1s"
           enable_token_replication = {copies_tokens} tokens {{ {own} replication = "{ROOT}" agent = "{ROOT}" }} }} {more}"#
    );
    let (datacenter, join) = (
        format!("-datacenter={datacenter}"),
        primary.map(|primary| format!("-retry-join-wan={}", primary.address())),
    );
    let arguments: Vec<&str> =
        [Some(&*datacenter), Some(&*settings), join.as_deref()].into_iter().flatten().collect();
    Agent::server(&Program::ours(), &arguments)
}

fn send_request(
    agent: &Agent,
    secret: &str,
    (method, path): (&str, &str),
    body: &str,
) -> (u16, String) {
    let headers = [("X-Consul-Token", secret)];
    let response =
        tests::http::request(agent.address().port(8500), method, path, &headers, body.as_bytes());
    let response = response.expect("an answer");
    (response.status, response.text())
}

/// Waits for a response with this status that contains the text. Returns the elapsed time.
fn until(agent: &Agent, secret: &str, what: (&str, &str), status: u16, text: &str) -> Duration {
    let started = Instant::now();
    eventually(&format!("{status} {text} from {what:?}"), TIMEOUT, || {
        let found = send_request(agent, secret, what, BODY);
        if found.0 == status && found.1.contains(text) { Ok(()) } else { Err(format!("{found:?}")) }
    });
    started.elapsed()
}

fn created(agent: &Agent, path: &str, body: &Value) -> Value {
    let (status, text) = send_request(agent, ROOT, ("PUT", path), &body.to_string());
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn rights_and_settings_are_those_of_the_primary_datacenter() {
    let mut primary = start("dc1", None, true);
    let copying = start("dc2", Some(&primary), true);
    let asking = start("dc3", Some(&primary), false);
    let others = [&copying, &asking];
    for other in others {
        until(other, ROOT, ("GET", "/v1/acl/policies"), 200, "global-management");
    }

    // Created in one datacenter, written in the primary, and replicated to all.
    let rules = |right: &str| json!({"Name": "app", "Rules": format!("key_prefix \"app/\" {{ policy = \"{right}\" }}")});
    let policy = created(&copying, "/v1/acl/policy", &rules("write"));
    let token = created(
        &asking,
        "/v1/acl/token",
        &json!({"SecretID": GLOBAL, "Policies": [{"Name": "app"}]}),
    );
    assert_eq!(
        send_request(&primary, GLOBAL, ("PUT", "/v1/kv/app/a"), "x"),
        (200, "true".to_owned())
    );
    for other in others {
        until(other, GLOBAL, ("PUT", "/v1/kv/app/a"), 200, "true");
        assert_eq!(send_request(other, GLOBAL, ("PUT", "/v1/kv/b"), "x").0, 403);
        assert_eq!(send_request(other, "", ("PUT", "/v1/kv/app/a"), "x").0, 403);
    }

    // Revoked permissions must soon be revoked in all datacenters (CVE-2020-12797).
    let mut weaker = rules("read");
    weaker["ID"] = policy["ID"].clone();
    created(
        &primary,
        &format!("/v1/acl/policy/{}", policy["ID"].as_str().expect("an id")),
        &weaker,
    );
    for other in others {
        let took = until(other, GLOBAL, ("PUT", "/v1/kv/app/a"), 403, "Permission denied");
        println!("measured: a changed policy held in another datacenter after {took:?}");
    }

    // Local tokens must only be valid in their datacenter (CVE-2020-13170), also when a request is
    // forwarded.
    let local =
        json!({"SecretID": LOCAL, "Local": true, "Policies": [{"Name": "global-management"}]});
    created(&primary, "/v1/acl/token", &local);
    for other in others {
        assert_eq!(send_request(other, LOCAL, ("GET", "/v1/kv/app/a"), "").0, 403);
        assert_eq!(send_request(&primary, LOCAL, ("GET", "/v1/kv/app/a?dc=dc2"), "").0, 403);
    }
    for (path, body, error) in [
        ("/v1/acl/token", local.to_string(), "Local tokens are disabled"),
        (
            "/v1/acl/auth-method",
            BODY.to_owned(),
            "Token replication is required for auth methods to function",
        ),
    ] {
        assert_eq!(send_request(&asking, ROOT, ("PUT", path), &body), (500, error.to_owned()));
    }

    created(
        &copying,
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
    );
    let (status, text) = send_request(
        &asking,
        ROOT,
        ("POST", "/v1/connect/intentions"),
        r#"{"SourceName": "a", "DestinationName": "b", "Action": "deny"}"#,
    );
    assert_eq!(status, 200, "{text}");
    for agent in [&primary, &copying, &asking] {
        until(agent, ROOT, ("GET", "/v1/config/service-defaults/web"), 200, "http");
        until(agent, ROOT, ("GET", "/v1/connect/intentions"), 200, "\"deny\"");
    }
    for (agent, kind) in [(&copying, "tokens"), (&asking, "policies")] {
        let (_, text) = send_request(agent, ROOT, ("GET", "/v1/acl/replication"), "");
        let state: Value = serde_json::from_str(&text).expect("JSON");
        let rendered = (
            &state["Enabled"],
            &state["Running"],
            &state["SourceDatacenter"],
            &state["ReplicationType"],
        );
        assert_eq!(rendered, (&json!(true), &json!(true), &json!("dc1"), &json!(kind)), "{text}");
    }

    // While the primary is unreachable, existing permissions remain valid, and changes are refused
    // with the reason.
    primary.kill();
    for other in others {
        until(other, ROOT, ("PUT", "/v1/acl/policy"), 500, "No path to datacenter dc1: server");
        assert_eq!(
            send_request(other, GLOBAL, ("GET", "/v1/kv/app/a?raw"), ""),
            (200, BODY.to_owned())
        );
        let (_, text) = send_request(other, ROOT, ("GET", "/v1/operator/replication"), "");
        let state: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(state["PrimaryDatacenter"], "dc1", "{text}");
    }
    primary.restart();
    primary.wait_for_leader();
    let accessor = token["AccessorID"].as_str().expect("an id");
    until(&copying, ROOT, ("DELETE", &format!("/v1/acl/token/{accessor}")), 200, "true");
    for other in others {
        until(other, GLOBAL, ("GET", "/v1/kv/app/a"), 403, "ACL not found");
    }
}

#[test]
fn keys_are_replicated_in_one_direction_and_resumed() {
    let source = Agent::server(&Program::ours(), &["-datacenter=dc1"]);
    let join = format!("-retry-join-wan={}", source.address());
    let copied = r#"-hcl=kv_replication { source_datacenter = "dc1" prefixes = ["app/"] }"#;
    source.put("/v1/kv/app/first?flags=7", "1");
    source.put("/v1/kv/app/old/a", "1");
    source.put("/v1/kv/other", "1");
    let mut copy = Agent::server(&Program::ours(), &["-datacenter=dc2", &join, copied]);
    let keys =
        |agent: &Agent| agent.request("GET", "/v1/kv/app/?keys", b"").expect("an answer").text();
    let until_like = |copy: &Agent| {
        eventually("the keys of the source", TIMEOUT, || {
            if keys(copy) == keys(&source) { Ok(()) } else { Err(keys(copy)) }
        });
    };
    until_like(&copy);
    let first = copy.get_json("/v1/kv/app/first");
    assert_eq!((&first[0]["Flags"], &first[0]["Value"]), (&json!(7), &json!("MQ==")));
    assert_eq!(copy.request("GET", "/v1/kv/other", b"").expect("an answer").status, 404);

    // Changes during a failure of the secondary must be replicated afterwards, without writing
    // anything else again.
    copy.kill();
    source.request("DELETE", "/v1/kv/app/old/?recurse", b"").expect("an answer");
    source.put("/v1/kv/app/new", "2");
    copy.restart();
    copy.wait_for_leader();
    until_like(&copy);
    assert_eq!(copy.get_json("/v1/kv/app/first"), first);
    let rendered = copy.output_of(&["operator", "replication"]);
    assert!(rendered.contains("kv/app/") && rendered.contains("dc1"), "{rendered}");
    let own = copy.output_of(&["operator", "replication", "-datacenter=dc1"]);
    assert!(own.contains("copies nothing"), "{own}");
}

#[test]
fn the_first_start_keeps_local_keys_until_they_are_safe_or_given_up() {
    let source = Agent::server(&Program::ours(), &["-datacenter=dc1"]);
    let copied =
        r#"-hcl=kv_replication { source_datacenter = "dc1" prefixes = ["a/", "b/", "c/"] }"#;
    let copy = Agent::server(&Program::ours(), &["-datacenter=dc2", copied]);
    for key in ["a/own", "b/both", "c/same"] {
        copy.put_with_retry(&format!("/v1/kv/{key}"), "local");
    }
    for key in ["a/new", "b/both", "c/new"] {
        source.put_with_retry(&format!("/v1/kv/{key}"), "source");
    }
    source.put("/v1/kv/c/same", "local");
    copy.put(&format!("/v1/agent/join/{}?wan=1", source.address()), "");
    let until_value =
        |key, value| until(&copy, "", ("GET", &format!("/v1/kv/{key}?raw")), 200, value);
    until_value("c/new", "source");
    eventually("two paused prefixes", TIMEOUT, || {
        let rendered = copy.output_of(&["operator", "replication"]);
        if rendered.matches("has not started").count() == 2 { Ok(()) } else { Err(rendered) }
    });
    until_value("a/own", "local");
    until_value("b/both", "local");

    source.put("/v1/kv/a/own", "local");
    until_value("a/new", "source");
    until_value("b/both", "local");
    let _ = copy.output_of(&["operator", "replication", "-accept-source=dc1"]);
    until_value("b/both", "source");

    // The deletion of the progress is a request for a full synchronization.
    copy.put("/v1/kv/c/same", "changed");
    copy.request_with_retry("DELETE", "/v1/kv/_replication/dc1/c/", b"");
    source.put("/v1/kv/c/later", "source");
    until_value("c/same", "local");
}

#[test]
fn a_rebuilt_source_deletes_nothing_until_it_is_accepted() {
    let primary = r#"-hcl=primary_datacenter = "dc1""#;
    let mut source = Agent::server(&Program::ours(), &["-datacenter=dc1", primary]);
    let join = format!("-retry-join-wan={}", source.address());
    let copied = r#"-hcl=kv_replication { source_datacenter = "dc1" prefixes = ["app/"] }"#;
    source.put("/v1/kv/app/a", "1");
    source.put("/v1/config", r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}"#);
    let copy = Agent::server(&Program::ours(), &["-datacenter=dc2", &join, copied, primary]);
    let paths = ["/v1/kv/app/a", "/v1/config/service-defaults/web"];
    let until_all = |status| {
        for path in paths {
            until(&copy, "", ("GET", path), status, "");
        }
    };
    until_all(200);
    // The identity of the source is recorded with the first request after both sides have raised
    // their feature level.
    eventually("the feature levels", TIMEOUT, || {
        let mut logs = [source.log(), copy.log()].into_iter();
        logs.find(|log| !log.contains("a new feature level")).map_or(Ok(()), Err)
    });
    for path in ["/v1/kv/app/b", "/v1/kv/app/c"] {
        source.put(path, "1");
        until(&copy, "", ("GET", path), 200, "");
    }
    let snapshot = source.request("GET", "/v1/snapshot", b"").expect("an answer").body;

    let rebuild = |source: &mut Agent| {
        source.kill();
        std::fs::remove_dir_all(source.data_dir().join("raft")).expect("the directory is removed");
        std::fs::remove_file(source.data_dir().join("raft.receipt")).expect("the file is removed");
        source.restart();
        source.wait_for_leader();
        source.put(&format!("/v1/agent/join/{}?wan=1", copy.address()), "");
        eventually("the pause of both replications", TIMEOUT, || {
            let rendered = copy.output_of(&["operator", "replication"]);
            if rendered.matches("dc1 was rebuilt").count() == 2 { Ok(()) } else { Err(rendered) }
        });
        for path in paths {
            assert_eq!(send_request(&copy, "", ("GET", path), "").0, 200, "{path}");
        }
    };
    rebuild(&mut source);
    source.request_with_retry("PUT", "/v1/snapshot", &snapshot);
    source.put("/v1/kv/app/restored", "1");
    until(&copy, "", ("GET", "/v1/kv/app/restored"), 200, "");
    eventually("both replications", TIMEOUT, || {
        let rendered = copy.output_of(&["operator", "replication"]);
        if rendered.contains("rebuilt") { Err(rendered) } else { Ok(()) }
    });
    assert!(!copy.command(&["operator", "replication", "-accept-source=dc1"]).status.success());

    rebuild(&mut source);
    assert_eq!(copy.output_of(&["operator", "replication", "-accept-source=dc1"]), "Success\n");
    until_all(404);
}

#[test]
fn keys_are_compared_again_after_a_restore_on_either_side() {
    let source = Agent::server(&Program::ours(), &["-datacenter=dc1"]);
    let join = format!("-retry-join-wan={}", source.address());
    let copied = r#"-hcl=kv_replication { source_datacenter = "dc1" prefixes = ["app/"] }"#;
    let copy = Agent::server(&Program::ours(), &["-datacenter=dc2", &join, copied]);
    let until_like = || {
        let export = |agent: &Agent| agent.output_of(&["kv", "export", "app/"]);
        eventually("the keys of the source", TIMEOUT, || {
            if export(&copy) == export(&source) { Ok(()) } else { Err(export(&copy)) }
        });
    };
    for (round, restored) in [&copy, &source].into_iter().enumerate() {
        source.put("/v1/kv/app/changed", "before");
        until_like();
        let snapshot = restored.request_with_retry("GET", "/v1/snapshot", b"").body;
        source.put("/v1/kv/app/changed", "after");
        source.put(&format!("/v1/kv/app/added-{round}"), "1");
        until_like();
        restored.request_with_retry("PUT", "/v1/snapshot", &snapshot);
        source.put(&format!("/v1/kv/app/later-{round}"), "1");
        until_like();
    }
}

#[test]
fn keys_converge_after_all_are_deleted_on_either_side() {
    let source = Agent::server(&Program::ours(), &["-datacenter=dc1"]);
    let join = format!("-retry-join-wan={}", source.address());
    let copied = r#"-hcl=kv_replication { source_datacenter = "dc1" prefixes = ["app/"] }"#;
    let copy = Agent::server(&Program::ours(), &["-datacenter=dc2", &join, copied]);
    let until_keys = |keys| until(&copy, "", ("GET", "/v1/kv/app/?keys"), 200, keys);
    source.put("/v1/kv/app/a", "1");
    until_keys(r#"["app/a"]"#);
    source.request_with_retry("DELETE", "/v1/kv/?recurse", b"");
    source.put("/v1/kv/app/b", "1");
    until_keys(r#"["app/b"]"#);
    copy.request_with_retry("DELETE", "/v1/kv/?recurse", b"");
    source.put("/v1/kv/app/c", "1");
    until_keys(r#"["app/b","app/c"]"#);
}

#[test]
fn replicated_keys_respect_the_quota_and_deletions_continue() {
    let source = Agent::server(&Program::ours(), &["-datacenter=dc1"]);
    let join = format!("-retry-join-wan={}", source.address());
    let copied = r#"-hcl=kv_replication { source_datacenter = "dc1" prefixes = ["app/"] } limits { state_max_bytes = 1048576 }"#;
    let copy = Agent::server(&Program::ours(), &["-datacenter=dc2", &join, copied]);
    let until_keys = |keys| until(&copy, "", ("GET", "/v1/kv/app/?keys"), 200, keys);
    let put = |key, size| source.put(&format!("/v1/kv/app/{key}"), &"x".repeat(size));
    for (key, size) in [("a", 1), ("b", 400_000), ("c", 400_000)] {
        put(key, size);
    }
    until_keys(r#"["app/a","app/b","app/c"]"#);
    // More than one message holds.
    for key in ["d", "e1", "e2", "e3", "e4"] {
        put(key, 400_000);
    }
    source.request_with_retry("DELETE", "/v1/kv/app/a", b"");
    until_keys(r#"["app/b","app/c"]"#);
    source.request_with_retry("DELETE", "/v1/kv/app/e?recurse", b"");
    source.request_with_retry("DELETE", "/v1/kv/app/b", b"");
    until_keys(r#"["app/c","app/d"]"#);
}

#[test]
fn revocations_pass_an_exhausted_rate_limit() {
    let limits = r#"limits { request_limits { mode = "enforcing" read_rate = 0.001 } }"#;
    let primary = start_with("dc1", None, true, limits);
    until(&primary, "", ("GET", "/v1/catalog/nodes"), 429, "");
    until(&primary, ROOT, ("PUT", "/v1/kv/ready"), 200, "true");
    let others = [start("dc2", Some(&primary), true), start("dc3", Some(&primary), false)];
    let token = json!({"SecretID": GLOBAL, "Policies": [{"Name": "global-management"}]});
    let token = created(&primary, "/v1/acl/token", &token);
    for other in &others {
        until(other, GLOBAL, ("PUT", "/v1/kv/a"), 200, "true");
    }
    let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().expect("an ID"));
    assert_eq!(send_request(&primary, ROOT, ("DELETE", &path), "").0, 200);
    for other in &others {
        until(other, GLOBAL, ("PUT", "/v1/kv/a"), 403, "ACL not found");
    }
}

#[test]
fn a_new_primary_destroys_no_local_entries_until_that_is_accepted() {
    const KEYS: &str = r#"kv_replication { source_datacenter = "dc1" prefixes = ["app/"] }"#;
    let entry = |name: &str| json!({"Kind": "service-defaults", "Name": name}).to_string();
    let source = Agent::server(&Program::ours(), &["-datacenter=dc1"]);
    source.put("/v1/kv/app/a", "1");
    source.put("/v1/config", &entry("shared"));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("primary.hcl");
    let (settings, join) = (
        format!("-config-file={}", file.display()),
        format!("-retry-join-wan={}", source.address()),
    );
    let with_entry = |datacenter: &str, name, more: &str| {
        std::fs::write(&file, more).unwrap();
        let mut agent = Agent::server(
            &Program::ours(),
            &[&format!("-datacenter={datacenter}"), &settings, &join],
        );
        agent.put("/v1/config", &entry(name));
        if more == KEYS {
            until(&agent, "", ("GET", "/v1/kv/app/a"), 200, "");
        }
        agent.terminate();
        std::fs::write(&file, "primary_datacenter = \"dc1\"").unwrap();
        agent.restart();
        agent.wait_for_leader();
        agent
    };
    let with_same = with_entry("dc2", "shared", "log_level = \"info\"");
    let paused = [with_entry("dc3", "own", "log_level = \"info\""), with_entry("dc4", "own", KEYS)];
    source.put("/v1/config", &entry("later"));
    let [own, later] = ["own", "later"].map(|name| format!("/v1/config/service-defaults/{name}"));
    until(&with_same, "", ("GET", &later), 200, "");
    for with_own in &paused {
        eventually("the pause", TIMEOUT, || {
            assert_ne!(send_request(with_own, "", ("GET", &own), "").0, 404);
            let rendered = with_own.output_of(&["operator", "replication"]);
            if rendered.contains("service-defaults/own") { Ok(()) } else { Err(rendered) }
        });
        drop(with_own.output_of(&["operator", "replication", "-accept-source=dc1"]));
        until(with_own, "", ("GET", &later), 200, "");
        until(with_own, "", ("GET", &own), 404, "");
    }
}

#[test]
fn the_proxies_of_another_datacenter_need_its_permission() {
    let primary = start("dc1", None, true);
    let secondary = start("dc2", Some(&primary), true);
    until(&secondary, ROOT, ("GET", "/v1/acl/token/self"), 200, "");
    let rules = r#"service "web" { policy = "read" }"#;
    let policy = json!({"Name": "there", "Rules": rules, "Datacenters": ["dc2"]});
    created(&primary, "/v1/acl/policy", &policy);
    created(
        &primary,
        "/v1/acl/token",
        &json!({"SecretID": GLOBAL, "Policies": [{"Name": "there"}]}),
    );
    for kind in ["connect", "ingress"] {
        let ask = |query: &str, status| {
            until(&primary, GLOBAL, ("GET", &format!("/v1/health/{kind}/{query}")), status, "");
        };
        ask("web?dc=dc2", 200);
        ask("db?dc=dc2", 403);
        ask("web", 403);
    }
}
