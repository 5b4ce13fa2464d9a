//! Watchers whose token gains or loses access between two of their requests.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};
use tests::attacks::ROOT;
use tests::{Agent, Program, eventually};

use super::{Datacenter, LIMIT, READER, READER_ACCESSOR, get, policy};

const PATHS: [&str; 6] = [
    "health/service/web?consistent",
    "health/service/web?stale",
    "health/service/web?cached",
    "catalog/service/web?cached",
    "catalog/nodes?stale",
    "kv/app/?recurse",
];

/// Returns the rows 0 to 2 that a response names.
fn rows(text: &str) -> Vec<usize> {
    (0..3).filter(|row| text.contains(&format!("row-{row}"))).collect()
}

/// Changes the permissions of [`READER`] in each possible way while no request is open.
fn follow_permissions(datacenter: &Datacenter, agents: &[&Agent]) {
    let watchers = Vec::from_iter(agents.iter().flat_map(|it| PATHS.map(|path| (*it, path))));
    let indexes = |expected: &[usize]| {
        let index = |(agent, path): &(&Agent, &str)| {
            eventually(path, LIMIT, || {
                let response = get(agent, path, READER)?;
                let text = response.text();
                (rows(&text) == expected).then(|| response.index()).ok_or(text)
            })
        };
        Vec::from_iter(watchers.iter().map(index))
    };
    let create = |kind: &str, body: Value| {
        let created = datacenter.put(&format!("acl/{kind}"), &body).json();
        format!("acl/{kind}/{}", created["ID"].as_str().expect("an ID"))
    };
    let deny = |row: usize| {
        let rules = format!(
            r#"node "row-{row}" {{ policy = "deny" }} key "app/row-{row}" {{ policy = "deny" }}"#
        );
        create("policy", json!({"Name": format!("deny-{row}"), "Rules": rules}))
    };
    let [_, deny_1, _] = [0, 1, 2].map(deny);
    let role = create("role", json!({"Name": "role"}));
    let links = |names: &[&str]| Value::from_iter(names.iter().map(|name| json!({"Name": name})));
    let token = json!({"Policies": links(&["reader", "deny-1"]), "Roles": links(&["role"])});
    let mut before = indexes(&[1, 2]);
    for (method, path, body, expected) in [
        ("PUT", &datacenter.policy, policy(&[]), &[0, 1, 2][..]),
        ("PUT", &format!("acl/token/{READER_ACCESSOR}"), token, &[0, 2]),
        ("PUT", &role, json!({"Name": "role", "Policies": links(&["deny-2"])}), &[0]),
        ("DELETE", &deny_1, Value::Null, &[0, 1]),
        ("DELETE", &role, Value::Null, &[0, 1, 2]),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        datacenter.manage(method, path, body.as_bytes());
        let after = indexes(expected);
        for (((agent, target), old), new) in watchers.iter().zip(&before).zip(&after) {
            assert!(new > old, "{target} has the index {new} after {method} {path}, as before");
            let next = format!("{target}&index={old}&wait=10m");
            assert_eq!(rows(&get(agent, &next, READER).expect("no wait").text()), expected);
        }
        before = after;
    }
}

#[test]
fn a_watcher_gets_the_result_of_permissions_that_changed_between_its_requests() {
    let datacenter = Datacenter::start(1, 3);
    follow_permissions(&datacenter, &[&datacenter.servers[0], &datacenter.client("c1", "")]);
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn a_watcher_on_a_client_agent_of_consul_follows_its_permissions() {
    let datacenter = Datacenter::start_with(1, 3, &["-hcl=consul_clients { enabled = true }"]);
    let client = datacenter.client_with(&Program::reference(), "c1", "ports { grpc = -1 }");
    follow_permissions(&datacenter, &[&client]);
}

#[test]
fn a_watcher_of_the_history_notices_other_permissions() {
    let datacenter = Datacenter::start(1, 3);
    let read = |token, parameters: &str| {
        get(&datacenter.servers[0], &format!("history?node=row-0{parameters}"), token)
    };
    let has_row = |text: String| rows(&text).contains(&0).then_some(()).ok_or(text);
    eventually("the history has the row", LIMIT, || has_row(read(ROOT, "")?.text()));
    let before = read(READER, "").expect("a response");
    assert!(has_row(before.text()).is_err());
    datacenter.put(&datacenter.policy, &policy(&[]));
    let after = read(READER, &format!("&index={}&wait=10m", before.index())).expect("no wait");
    assert!(after.index() > before.index());
    assert_eq!(has_row(after.text()), Ok(()));
}

#[test]
fn a_stream_of_keys_starts_again_with_other_permissions() {
    let datacenter = Datacenter::start(1, 3);
    let address = datacenter.servers[0].address().port(8500);
    let mut socket = TcpStream::connect(address).expect("a connection");
    socket.set_read_timeout(Some(LIMIT)).expect("a timeout");
    write!(socket, "GET /v1/kv/app/?stream&token={READER} HTTP/1.0\r\n\r\n").expect("a request");
    let mut lines = BufReader::new(socket).lines().map(|line| line.expect("a line"));
    let mut until = |ends: &[&str]| {
        String::from_iter(lines.by_ref().take_while(|line| !ends.contains(&line.as_str())))
    };
    assert_eq!(rows(&until(&["event: current"])), [1, 2]);
    datacenter.put(&datacenter.policy, &policy(&[2]));
    let events = until(&["event: current", ": nothing new"]);
    assert!(events.contains("event: reset") && rows(&events) == [0, 1], "{events}");
}
