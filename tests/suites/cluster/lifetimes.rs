//! Tests that the facts in the catalog last as long as their subjects. See
//! docs/reference/lifetimes.md.

use std::fmt::Debug;
use std::time::Duration;

use serde_json::{Value, json};
use tests::balancer::SHARING;
use tests::dns::Question;
use tests::{Agent, Program, eventually, http};

use crate::agentless::{Caller, REGISTER, ROOT, Target, acls, administrator, rows};

const TIMEOUT: Duration = Duration::from_secs(60);
const DENIED: (u16, &str) = (403, "Permission denied");

/// Starts a server with shared registrations and ACLs, and returns it with its administrator.
fn start() -> ([Agent; 1], Caller) {
    let servers = [Agent::server(&Program::ours(), &["-node=n1", SHARING, &acls()])];
    let root = administrator(&servers);
    // A restore does not wait for the feature level, but a shared registration does.
    root.put(REGISTER, &json!({"Name": "first"}));
    root.put("/v1/agent/service/deregister/first", &Value::Null);
    (servers, root)
}

fn until<T: PartialEq<U> + Debug, U: Debug>(wanted: &U, read: impl Fn() -> T) {
    eventually(&format!("{wanted:?}"), TIMEOUT, || match read() {
        found if found == *wanted => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

/// Returns the addresses in the A records of a name, sorted.
fn resolve(agent: &Agent, name: &str) -> Vec<String> {
    let response = Question::parse(&format!("{name}.consul A"))
        .send_request(agent.address().port(8600))
        .unwrap();
    let addresses =
        response.split_whitespace().filter(|it| it.parse::<std::net::Ipv4Addr>().is_ok());
    let mut all = Vec::from_iter(addresses.map(str::to_owned));
    all.sort();
    all
}

fn restore(agent: &Agent, snapshot: &[u8]) {
    let headers = [("X-Consul-Token", ROOT)];
    let response =
        http::request(agent.address().port(8500), "PUT", "/v1/snapshot", &headers, snapshot)
            .unwrap();
    assert_eq!(response.status, 200, "{}", response.text());
}

#[test]
fn a_restore_keeps_the_shared_instances_that_run_now() {
    let (servers, root) = start();
    let target = Target::start();
    let check = json!({"HTTP": format!("http://{}/", target.address), "Interval": "1s"});
    root.put(
        REGISTER,
        &json!({"ID": "old", "Name": "web", "Address": "192.0.2.1", "Check": check}),
    );
    root.has_status("web", "passing");
    root.put("/v1/session/create", &json!({"Checks": ["service:old"]}));
    let lasting = root.put("/v1/session/create", &json!({"TTL": "1h"}));
    let snapshot = root.send("GET", "/v1/snapshot", &Value::Null).body;
    root.put("/v1/agent/service/deregister/old", &Value::Null);
    root.put(REGISTER, &json!({"Name": "billing", "Address": "192.0.2.1"}));
    root.put(
        REGISTER,
        &json!({"ID": "new", "Name": "web", "Address": "192.0.2.2", "Check": check}),
    );
    root.has_status("web", "passing");
    let before = root.get("/v1/health/service/web");
    for _ in 0..2 {
        restore(&servers[0], &snapshot);
        assert_eq!(resolve(&servers[0], "web.service"), ["192.0.2.2"]);
        assert_eq!(resolve(&servers[0], "billing.service"), ["192.0.2.1"]);
        assert_eq!(root.get("/v1/health/service/web"), before);
        let sessions = root.get("/v1/session/list");
        assert_eq!(Vec::from_iter(rows(&sessions).iter().map(|it| &it["ID"])), [&lasting["ID"]]);
    }

    // A new cluster cannot know which instances of the snapshot have ended.
    let (others, other_root) = start();
    other_root.put(REGISTER, &json!({"Name": "web", "Address": "192.0.2.3"}));
    restore(&others[0], &snapshot);
    assert_eq!(resolve(&others[0], "web.service"), ["192.0.2.1", "192.0.2.3"]);
    until(&true, || others[0].log().contains("restart the applications"));
    // The original servers still run, so the new ones would not probe the restored check.
    assert_eq!(
        other_root.send("POST", "/v1/operator/takeover", &Value::Null).text().trim(),
        "true"
    );

    target.respond("503 Service Unavailable");
    root.has_status("web", "critical");
    other_root.has_status("web", "critical");
}

#[test]
fn an_agent_writes_its_services_again_right_after_a_restore() {
    let agent = Agent::server(&Program::ours(), &[]);
    let register = |address: &str| {
        agent.put(REGISTER, &json!({"Name": "web", "Address": address}).to_string());
        until(&[address], || resolve(&agent, "web.service"));
    };
    register("192.0.2.1");
    let snapshot = agent.request_with_retry("GET", "/v1/snapshot", &[]).body;
    register("192.0.2.2");
    restore(&agent, &snapshot);
    // The next regular comparison is at least a minute after the start.
    eventually("the current address", TIMEOUT / 2, || match resolve(&agent, "web.service") {
        found if found == ["192.0.2.2"] => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

#[test]
fn each_listed_entry_is_reached_by_its_key() {
    let (servers, root) = start();
    let replicas = [(); 2].map(|()| Caller::new(&servers, ROOT));
    let stranger = root.with_rules(&servers, "web", r#"service "web" { policy = "write" }"#);
    let mut service = json!({"ID": "db-0", "Name": "db", "Check": {"TTL": "1h"}});
    for replica in &replicas {
        replica.put(REGISTER, &service);
    }
    // An instance with a loopback address stays with the server.
    service["Address"] = "127.0.0.1".into();
    root.put(REGISTER, &service);
    for replica in &replicas {
        assert_eq!(replica.get("/v1/agent/services")["db-0"]["Address"], replica.ip.to_string());
    }
    for kind in ["check", "service"] {
        let list = || {
            let selections = replicas.iter().map(|replica| format!("?address={}", replica.ip));
            let lists = selections.map(|query| root.get(&format!("/v1/agent/{kind}s{query}")));
            let shared = lists.flat_map(|list| list.as_object().unwrap().clone());
            let mut all = root.get(&format!("/v1/agent/{kind}s")).as_object().unwrap().clone();
            all.extend(shared.filter(|(key, _)| key.contains("@shared-services--")));
            all
        };
        let mut left = list();
        assert_eq!(left.len(), 3, "{left:?}");
        for (key, entry) in list() {
            if kind == "service" {
                assert_eq!(
                    root.get(&format!("/v1/agent/service/{key}"))["Address"],
                    entry["Address"]
                );
                root.put(&format!("/v1/agent/service/maintenance/{key}?enable=true"), &Value::Null);
            }
            let path = format!("/v1/agent/{kind}/deregister/{key}");
            stranger.refused(&path, &Value::Null, DENIED);
            root.put(&path, &Value::Null);
            left.retain(|other, _| *other != key);
            assert_eq!(Vec::from_iter(list().values()), Vec::from_iter(left.values()), "{key}");
        }
    }
}

#[test]
fn a_removed_replica_sees_the_last_replica_with_a_key_that_reaches_it() {
    let (servers, root) = start();
    let other = Caller::new(&servers, ROOT);
    for replica in [&root, &other] {
        replica.put(REGISTER, &json!({"Name": "db", "Check": {"TTL": "1h"}}));
    }
    root.put("/v1/agent/service/deregister/db", &Value::Null);
    root.refused("/v1/agent/service/deregister/db", &Value::Null, (404, "Unknown service"));
    assert!(other.get("/v1/agent/services")["db"].is_object());
    for kind in ["check", "service"] {
        let list = root.get(&format!("/v1/agent/{kind}s?address={}", other.ip));
        let key = list.as_object().unwrap().keys().next().unwrap();
        root.put(&format!("/v1/agent/{kind}/deregister/{key}"), &Value::Null);
    }
    assert_eq!(other.get("/v1/agent/services"), json!({}));
}

#[test]
fn a_policy_separates_the_sessions_of_an_application() {
    let (servers, root) = start();
    let [shop, billing] = ["shop", "billing"].map(|name| {
        let rules = format!(
            r#"session "shared-services--sessions--{name}" {{ policy = "write" }}
            key_prefix "{name}/" {{ policy = "write" }}"#
        );
        root.with_rules(&servers, name, &rules)
    });
    let session = shop.put("/v1/session/create", &json!({"TTL": "1h"}));
    let path = |verb: &str| format!("/v1/session/{verb}/{}", session["ID"].as_str().unwrap());
    billing.refused(&path("destroy"), &Value::Null, DENIED);
    billing.refused(&path("renew"), &Value::Null, DENIED);
    assert_eq!(billing.get("/v1/session/list"), json!([]));
    let output =
        servers[0].output_of(&["lock", "-token", &billing.token, "billing/job", "echo held"]);
    assert!(output.contains("held"), "{output}");
    shop.put(&path("renew"), &Value::Null);
    root.put(&path("destroy"), &Value::Null);
    assert_eq!(shop.get("/v1/session/list"), json!([]));
}

#[test]
fn a_config_entry_keeps_a_virtual_address() {
    let (servers, root) = start();
    let service = json!({"Service": "api", "Port": 80, "Connect": {"Native": true}});
    root.put(
        "/v1/catalog/register",
        &json!({"Node": "a", "Address": "192.0.2.1", "Service": service}),
    );
    let address = resolve(&servers[0], "api.virtual");
    assert_eq!(address.len(), 1);
    let resolver =
        json!({"Kind": "service-resolver", "Name": "api", "Failover": {"*": {"Service": "spare"}}});
    root.put("/v1/config", &resolver);
    root.put("/v1/catalog/deregister", &json!({"Node": "a"}));
    assert_eq!(resolve(&servers[0], "api.virtual"), address);
    root.send("DELETE", "/v1/config/service-resolver/api", &Value::Null);
    assert_eq!(resolve(&servers[0], "api.virtual"), [""; 0]);
    root.put("/v1/config", &resolver);
    assert_eq!(resolve(&servers[0], "api.virtual"), address);
    let other = root.with_rules(&servers, "web", r#"service "web" { policy = "read" }"#);
    root.put("/v1/agent/token/dns", &json!({"Token": other.token}));
    assert_eq!(resolve(&servers[0], "api.virtual"), [""; 0]);
}

#[test]
fn a_status_does_not_survive_a_crash_of_the_machine() {
    let mut agent = Agent::server(&Program::ours(), &["-node=n1"]);
    let check = json!({"TCP": "127.0.0.1:1", "Interval": "1s", "Status": "passing", "FailuresBeforeCritical": 1000});
    agent
        .put(REGISTER, &json!({"Name": "web", "Address": "192.0.2.1", "Check": check}).to_string());
    until(&1, || resolve(&agent, "web.service").len());
    agent.kill();
    std::fs::write(agent.data_dir().join("checks.deadline"), "an earlier boot").unwrap();
    agent.restart();
    agent.wait_for_leader();
    until(&"critical", || agent.get_json("/v1/health/checks/web")[0]["Status"].clone());
}

#[test]
fn a_status_does_not_survive_the_loss_of_the_data_directory() {
    let server = Agent::server(&Program::ours(), &["-node=n1"]);
    let target = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = format!(
        r#"-hcl=node_id_from_name = true
        check {{ name = "c" tcp = "{}" interval = "1s" failures_before_critical = 1000 }}"#,
        target.local_addr().unwrap()
    );
    let join = format!("-retry-join={}", server.address());
    let mut agent = Agent::start(&Program::ours(), &["-node=n2", &join, &settings]);
    let status = || server.get_json("/v1/health/node/n2?filter=Name==c")[0]["Status"].clone();
    until(&"passing", status);
    agent.kill();
    drop(target);
    std::fs::remove_dir_all(agent.data_dir()).unwrap();
    agent.restart();
    until(&"critical", status);
}

#[test]
fn a_renamed_agent_keeps_its_instances_with_checks() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("name.hcl");
    std::fs::write(&file, r#"node_name = "before""#).unwrap();
    let mut agent = Agent::server(&Program::ours(), &[&format!("-config-file={}", file.display())]);
    agent.put(REGISTER, r#"{"Name": "web", "Check": {"TTL": "1h"}}"#);
    until(&"before", || agent.get_json("/v1/health/checks/web")[0]["Node"].clone());
    std::fs::write(&file, r#"node_name = "after""#).unwrap();
    agent.restart();
    agent.wait_for_leader();
    until(&"after", || agent.get_json("/v1/health/checks/web")[0]["Node"].clone());
}

#[test]
fn a_failed_client_agent_is_removed_after_the_timeout_that_it_advertises() {
    let server = Agent::server(&Program::ours(), &["-node=n1"]);
    let join = format!("-retry-join={}", server.address());
    let timeout = r#"-hcl=advertise_reconnect_timeout = "1s""#;
    let mut client = Agent::start(&Program::ours(), &["-node=n2", &join, timeout]);
    server.wait_until_registered("n2");
    client.kill();
    until(&Value::Null, || server.get_json("/v1/catalog/node/n2"));
}

#[test]
fn a_locked_key_that_expires_has_its_lock_delay() {
    let (_servers, root) = start();
    let acquire = || {
        let session = root.put("/v1/session/create", &json!({"TTL": "1h", "LockDelay": "60s"}));
        root.put(&format!("/v1/kv/lock?acquire={}", session["ID"].as_str().unwrap()), &json!(1))
    };
    assert_eq!(acquire(), true);
    root.put("/v1/kv/lock?ttl=1s", &json!(2));
    until(&404, || root.send("GET", "/v1/kv/lock", &Value::Null).status);
    assert_eq!(acquire(), false);
}

#[test]
fn an_export_keeps_the_expiration_of_keys() {
    let agent = Agent::server(&Program::ours(), &[]);
    agent.put("/v1/kv/a?ttl=1h", "1");
    agent.put("/v1/kv/b", "2");
    let expired = r#"[{"key": "c", "expire_time": "2001-01-01T00:00:00Z"}]"#;
    for export in [agent.output_of(&["kv", "export"]).as_str(), expired] {
        let _ = agent.output_of(&["kv", "import", "-prefix=copy/", export]);
    }
    let copies = agent.get_json("/v1/kv/copy/?recurse&times");
    let expire = rows(&copies).iter().map(|it| it["ExpireTime"].is_string());
    assert_eq!(Vec::from_iter(expire), [true, false]);
}

#[test]
fn an_ipv4_mapped_address_has_an_a_record() {
    let agent = Agent::server(&Program::ours(), &[]);
    let node = json!({"Node": "a", "Address": "::ffff:127.1.2.3", "Service": {"Service": "web"}});
    agent.put("/v1/catalog/register", &node.to_string());
    agent.put(REGISTER, r#"{"Name": "db", "Address": "::ffff:127.1.2.3"}"#);
    for name in ["a.node", "web.service", "db.service"] {
        until(&["127.1.2.3"], || resolve(&agent, name));
    }
}

#[test]
fn a_changed_policy_wakes_a_cached_blocking_query() {
    let (servers, root) = start();
    root.put(REGISTER, &json!({"Name": "web"}));
    let rules = |policy| {
        format!(r#"service "web" {{ policy = "{policy}" }} node_prefix "" {{ policy = "read" }}"#)
    };
    let reader = root.with_rules(&servers, "reader", &rules("read"));
    let id = root.get("/v1/acl/policy/name/reader")["ID"].take();
    let path = "/v1/health/service/web?cached";
    let index = reader.send("GET", path, &Value::Null).index();
    let waiting = std::thread::spawn(move || reader.get(&format!("{path}&index={index}&wait=10m")));
    // Nothing shows when the query begins to wait, so the policy keeps changing.
    let mut policies = ["deny", "read"].into_iter().cycle();
    eventually("the query returns", TIMEOUT, || {
        let policy = json!({"Name": "reader", "Rules": rules(policies.next().unwrap())});
        root.put(&format!("/v1/acl/policy/{}", id.as_str().unwrap()), &policy);
        waiting.is_finished().then_some(()).ok_or_else(String::new)
    });
    waiting.join().unwrap();
}
