//! A name means the same at every entrance.

use serde_json::{Value, json};
use tests::{Agent, Program};

fn server() -> Agent {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    agent.wait_until_registered("n1");
    agent
}

fn denial(source: &str) -> Value {
    json!({"SourceName": source, "DestinationName": "db", "Action": "deny"})
}

#[test]
fn no_route_stores_a_denial_that_denies_nothing() {
    let agent = server();
    let send = |method: &str, path: &str, body: &Value| {
        let body = body.to_string();
        agent.request(method, &format!("/v1/{path}"), body.as_bytes()).expect("a response")
    };
    let id = send("POST", "connect/intentions", &denial("a")).json()["ID"].take();
    let by_id = format!("connect/intentions/{}", id.as_str().expect("an ID"));
    for name in ["default/web", "prod/web", "web "] {
        let sources = json!([{"Name": name, "Action": "deny"}]);
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
        let escaped = name.replace(' ', "%20");
        let exact =
            format!("connect/intentions/exact?destination=db&source=default/default/{escaped}");
        for response in [
            send("PUT", "config", &entry),
            send("POST", "connect/intentions", &denial(name)),
            send("PUT", &by_id, &denial(name)),
            send("PUT", &exact, &json!({"Action": "deny"})),
        ] {
            assert_eq!(response.status, 400, "{name}: {}", response.text());
            assert!(response.text().contains(&format!("source {name:?}")), "{}", response.text());
        }
    }
    assert_eq!(agent.get_json("/v1/connect/intentions")[0]["SourceName"], "a");
}

#[test]
fn a_stored_name_that_matches_nothing_is_a_finding_until_it_is_deleted() {
    let agent = server();
    let service =
        json!({"Node": "n2", "Address": "127.0.0.9", "Service": {"Service": "default/web"}});
    agent.put("/v1/catalog/register", &service.to_string());
    for source in ["default/web", "web"] {
        let body = denial(source).to_string();
        agent.request_with_retry("POST", "/v1/connect/intentions", body.as_bytes());
    }
    agent.put("/v1/catalog/deregister", r#"{"Node": "n2"}"#);
    let snapshot = agent.request_with_retry("GET", "/v1/snapshot", b"").body;

    let agent = server();
    let findings = || {
        let output = agent.command(&["troubleshoot", "cluster"]).stdout;
        Vec::from_iter(String::from_utf8_lossy(&output).split_whitespace()).join(" ")
    };
    assert!(!findings().contains("invalid"), "{}", findings());
    agent.request_with_retry("PUT", "/v1/snapshot", &snapshot);
    let finding =
        r#"config entry "service-intentions/db" is invalid. Invalid source "default/web""#;
    assert!(findings().contains(finding), "{}", findings());

    let listed = "default/default/default/web";
    assert!(agent.output_of(&["intention", "list"]).contains(listed));
    let _ = agent.output_of(&["intention", "delete", listed, "db"]);
    assert!(!findings().contains("invalid"), "{}", findings());
    assert_eq!(agent.get_json("/v1/connect/intentions")[0]["SourceName"], "web");
}

/// Replaces all keys. Each has its name as its value.
fn set_keys(agent: &Agent, names: &[&str]) {
    agent.request_with_retry("DELETE", "/v1/kv/?recurse", b"");
    let set = |key: &&str| {
        let value = model::encode_base64(key.as_bytes());
        json!({"KV": {"Verb": "set", "Key": key, "Value": value}})
    };
    agent.put("/v1/txn", &Value::from_iter(names.iter().map(set)).to_string());
}

fn keys(agent: &Agent) -> Value {
    agent.get_json("/v1/kv/?keys")
}

fn run(agent: &Agent, line: &str) -> String {
    agent.output_of(&Vec::from_iter(line.split(' ')))
}

#[test]
fn commands_reach_a_key_that_starts_with_a_slash() {
    let agent = server();
    set_keys(&agent, &["/a", "//b", "/c//d", "/e/f", "g", "h/i"]);
    for key in ["/a", "//b", "/c//d"] {
        assert_eq!(run(&agent, &format!("kv get {key}")), format!("{key}\n"));
    }
    assert_eq!(run(&agent, "kv get -recurse /e"), "/e/f:/e/f\n");
    assert_eq!(run(&agent, "kv get -keys /e/"), "/e/f\n");
    assert!(run(&agent, "kv export /e").contains(r#""key": "/e/f""#));
    // As in Consul, the slash is dropped if no key has it, and a single slash means all keys.
    assert_eq!(run(&agent, "kv get /g"), "g\n");
    assert_eq!(run(&agent, "kv get -recurse /").lines().count(), 6);
    assert_eq!(run(&agent, "kv delete /a"), "Success! Deleted key: /a\n");
    for line in ["kv delete -recurse /c/", "kv delete -recurse /h", "kv move /e j"] {
        run(&agent, line);
    }
    assert_eq!(keys(&agent), json!(["//b", "g", "j/f"]));
}

#[test]
fn a_key_with_a_slash_is_never_taken_for_the_key_without_it() {
    let agent = server();
    let all = ["/a", "/a/b", "a", "a/b"];
    set_keys(&agent, &all);
    for line in [
        "kv get /a",
        "kv get -recurse /a",
        "kv export /a/",
        "kv delete /a",
        "kv delete -recurse /a",
        "kv move /a c",
        "kv history /a",
        "kv rollback -to=1s /a",
        "session destroy -key=/a",
    ] {
        let output = agent.command(&Vec::from_iter(line.split(' ')));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("-literal"), "{line}: {output:?}");
    }
    assert_eq!(keys(&agent), json!(all));
    assert_eq!([run(&agent, "kv get -literal /a"), run(&agent, "kv get a")], ["/a\n", "a\n"]);
    for _ in 0..2 {
        run(&agent, "kv delete -literal /a");
        assert_eq!(keys(&agent), json!(["/a/b", "a", "a/b"]));
    }
    run(&agent, "kv delete -literal -recurse /");
    assert_eq!(keys(&agent), json!(["a", "a/b"]));
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn an_agent_of_consul_never_deletes_the_key_without_the_slash_instead() {
    let agent = Agent::server(&Program::required_oracle(), &["-node=n1"]);
    agent.wait_until_registered("n1");
    let delete = || crate::additions::run(&agent, "kv delete /a");
    set_keys(&agent, &["a", "b"]);
    assert!(delete().status.success());
    set_keys(&agent, &["/a", "a"]);
    let refused = delete();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("start with a slash"), "{refused:?}");
    assert_eq!(keys(&agent), json!(["/a", "a"]));
}
