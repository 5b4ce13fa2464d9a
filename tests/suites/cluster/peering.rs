//! Tests of cluster peering: services of one cluster must be available in the other, after
//! connection failures and until the peering is deleted.

use std::time::Duration;

use serde_json::{Value, json};
use tests::dns::Question;
use tests::{Agent, Cluster, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const MESH: &str = "-hcl=connect { enabled = true }";

/// Sends a request, which must return status 200, and returns the body.
fn send(agent: &Agent, method: &str, path: &str, body: &Value) -> Value {
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let response = agent
        .request(method, path, &body)
        .unwrap_or_else(|error| panic!("{method} {path}: {error}"));
    assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
    serde_json::from_slice(&response.body).unwrap_or_default()
}

/// Generates a peering token, once the cluster has a CA.
fn token(agent: &Agent, name: &str) -> String {
    let body = json!({"PeerName": name, "Meta": {"env": "test"}}).to_string();
    eventually("a peering token", TIMEOUT, || {
        let response = agent.request("POST", "/v1/peering/token", body.as_bytes())?;
        if response.status != 200 {
            return Err(response.text());
        }
        Ok(response.json()["PeeringToken"].as_str().expect("a token").to_owned())
    })
}

pub(crate) fn register(agent: &Agent, service: &str, status: &str) {
    let check = json!({"CheckID": service, "Name": "alive", "Status": status, "ServiceID": service, "Output": "secret"});
    let body = json!({
        "Node": "outside", "Address": "10.1.2.3", "SkipNodeUpdate": false,
        "Service": {"ID": service, "Service": service, "Port": 8080, "Tags": ["v1"]}, "Check": check,
    });
    agent.put_with_retry("/v1/catalog/register", &body.to_string());
}

pub(crate) fn export(agent: &Agent, services: &[&str], peer: &str) {
    let services: Vec<Value> =
        services.iter().map(|name| json!({"Name": name, "Consumers": [{"Peer": peer}]})).collect();
    agent.put_with_retry(
        "/v1/config",
        &json!({"Kind": "exported-services", "Name": "default", "Services": services}).to_string(),
    );
}

pub(crate) fn wait_for_state(agent: &Agent, name: &str, state: &str) -> Value {
    eventually(&format!("the state {state} of {name}"), TIMEOUT, || {
        let response = agent.request("GET", &format!("/v1/peering/{name}"), b"")?;
        if response.status == 200 && response.json()["State"] == state {
            Ok(response.json())
        } else {
            Err(response.text())
        }
    })
}

/// Waits until a request for an imported service returns this number of instances.
pub(crate) fn wait_for_rows(agent: &Agent, path: &str, count: usize) -> Value {
    eventually(&format!("{count} rows of {path}"), TIMEOUT, || {
        let response = agent.request("GET", path, b"")?;
        let is_right =
            response.status == 200 && response.json().as_array().map(Vec::len) == Some(count);
        if is_right { Ok(response.json()) } else { Err(response.text()) }
    })
}

/// Peers two clusters. The other one is named `east` in `one`, which in turn is named `west` there.
pub(crate) fn establish(one: &Agent, other: &Agent) {
    let token = token(one, "east");
    let pending = send(one, "GET", "/v1/peering/east", &Value::Null);
    assert_eq!((&pending["State"], &pending["Meta"]), (&json!("PENDING"), &json!({"env": "test"})));
    send(
        other,
        "POST",
        "/v1/peering/establish",
        &json!({"PeerName": "west", "PeeringToken": token}),
    );
    wait_for_state(other, "west", "ACTIVE");
    wait_for_state(one, "east", "ACTIVE");
    for name in ["west", "again"] {
        let body = json!({"PeerName": name, "PeeringToken": token}).to_string();
        let repeated =
            other.request("POST", "/v1/peering/establish", body.as_bytes()).expect("an answer");
        assert_eq!(
            repeated.status,
            403,
            "a used token must not replace the working link: {}",
            repeated.text()
        );
    }
}

#[test]
fn a_service_that_fits_into_no_message_does_not_stop_the_others() {
    let one = Agent::server(&Program::ours(), &["-datacenter=dc1", "-node=a", MESH]);
    let other = Agent::server(&Program::ours(), &["-datacenter=dc2", "-node=b", MESH]);
    for at in 0..140 {
        let id = format!("large{at}");
        let service = json!({"ID": id, "Service": "large", "Tags": vec![""; 4096]});
        let check = json!({"CheckID": id, "Name": "alive", "ServiceID": id});
        let body =
            json!({"Node": "outside", "Address": "10.1.2.3", "Service": service, "Check": check});
        one.put_with_retry("/v1/catalog/register", &body.to_string());
    }
    register(&one, "web", "passing");
    export(&one, &["*"], "east");
    establish(&one, &other);
    wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);
}

#[test]
fn exported_services_are_found_in_the_other_cluster_until_the_peering_is_deleted() {
    let one = Agent::server(&Program::ours(), &["-datacenter=dc1", "-node=a", MESH]);
    let other = Agent::server(&Program::ours(), &["-datacenter=dc2", "-node=b", MESH]);
    register(&one, "web", "passing");
    register(&one, "private", "passing");
    register(&other, "web", "passing");
    register(&other, "db", "passing");
    establish(&one, &other);
    export(&one, &["web"], "east");
    export(&other, &["*"], "west");

    let rows = wait_for_rows(&other, "/v1/health/service/web?peer=west&passing", 1);
    let row = &rows[0];
    assert_eq!(
        (&row["Node"]["Datacenter"], &row["Node"]["PeerName"]),
        (&json!("dc1"), &json!("west"))
    );
    assert_eq!(
        (&row["Service"]["PeerName"], &row["Service"]["Port"]),
        (&json!("west"), &json!(8080))
    );
    assert_eq!(row["Checks"].as_array().map(Vec::len), Some(1));
    assert_eq!(
        (&row["Checks"][0]["Name"], &row["Checks"][0]["Output"]),
        (&json!("overall-check"), &json!(""))
    );
    let rows = wait_for_rows(&other, "/v1/catalog/service/web?peer=west", 1);
    assert_eq!((&rows[0]["Address"], &rows[0]["PeerName"]), (&json!("10.1.2.3"), &json!("west")));
    assert_eq!(
        send(&other, "GET", "/v1/catalog/services?peer=west", &Value::Null),
        json!({"web": ["v1"]})
    );
    for path in [
        "health/service/private?peer=west",
        "health/service/web?peer=nobody",
        "health/connect/web?peer=west",
    ] {
        assert_eq!(send(&other, "GET", &format!("/v1/{path}"), &Value::Null), json!([]), "{path}");
    }
    let own = send(&other, "GET", "/v1/health/service/web", &Value::Null);
    assert_eq!(
        (own.as_array().map(Vec::len), &own[0]["Node"]["Datacenter"]),
        (Some(1), &json!("dc2"))
    );
    wait_for_rows(&one, "/v1/health/service/db?peer=east", 1);
    wait_for_rows(&one, "/v1/health/service/web?peer=east", 1);
    assert_eq!(
        send(&one, "GET", "/v1/catalog/services?peer=east", &Value::Null),
        json!({"db": ["v1"], "web": ["v1"]})
    );

    // A health change must wake a blocking query.
    let index =
        other.request("GET", "/v1/health/service/web?peer=west", b"").expect("an answer").index();
    let path = format!("/v1/health/service/web?peer=west&index={index}&wait=60s");
    let woken = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| other.request("GET", &path, b"").expect("an answer").json());
        register(&one, "web", "critical");
        waiting.join().expect("no panic")
    });
    assert_eq!(woken[0]["Checks"][0]["Status"], "critical");
    wait_for_rows(&other, "/v1/health/service/web?peer=west&passing", 0);

    let imported =
        json!([{"Service": "db", "SourcePeer": "east"}, {"Service": "web", "SourcePeer": "east"}]);
    assert_eq!(send(&one, "GET", "/v1/imported-services", &Value::Null), imported);
    let filtered =
        other.output_of(&["services", "imported-services", "-filter=SourcePeer == \"west\""]);
    assert_eq!(filtered, "Service  Source Peer\nweb      west\n");
    let none =
        other.output_of(&["services", "imported-services", "-filter=SourcePeer == \"nobody\""]);
    assert_eq!(none, "No imported services found\n");
    assert_eq!(other.output_of(&["peering", "exported-services", "-name=west"]), "db\nweb\n");

    let listed = other.output_of(&["peering", "list"]);
    let row: Vec<&str> = listed.lines().nth(1).unwrap_or_default().split_whitespace().collect();
    assert_eq!(row, ["west", "ACTIVE", "1", "2"], "{listed}");
    send(&one, "DELETE", "/v1/peering/east", &Value::Null);
    wait_for_state(&other, "west", "TERMINATED");
    wait_for_rows(&other, "/v1/catalog/service/web?peer=west", 0);
    eventually("the end of the peering", TIMEOUT, || {
        let response = one.request("GET", "/v1/peering/east", b"")?;
        if response.status == 404 { Ok(()) } else { Err(response.text()) }
    });
    assert_eq!(send(&one, "GET", "/v1/catalog/services?peer=east", &Value::Null), json!({}));
    let deleted = other.output_of(&["peering", "delete", "-name=west"]);
    assert!(deleted.contains("for deletion"), "{deleted}");
    wait_for_rows(&other, "/v1/peerings", 0);
}

#[test]
fn the_last_known_services_are_served_while_the_link_is_cut_and_it_returns_by_itself() {
    let mut one = Cluster::start(&Program::ours(), 3, &["-datacenter=dc1", MESH]);
    let mut other = Agent::server(&Program::ours(), &["-datacenter=dc2", "-node=b", MESH]);
    register(&one.servers[0], "web", "passing");
    establish(&one.servers[0], &other);
    export(&one.servers[0], &["web"], "east");
    wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);

    // After the leader fails, another server must take over the peering.
    let leader = one.leader();
    one.servers[leader].kill();
    let alive = (leader + 1) % 3;
    one.servers[alive].wait_for_leader();
    eventually("a write after the change of the leader", TIMEOUT, || {
        let response = one.servers[alive].request("PUT", "/v1/kv/x", b"1")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    register(&one.servers[alive], "web", "warning");
    eventually("the new health", TIMEOUT, || {
        let rows = other.request("GET", "/v1/health/service/web?peer=west", b"")?.json();
        if rows[0]["Checks"][0]["Status"] == "warning" { Ok(()) } else { Err(rows.to_string()) }
    });

    // The whole cluster fails.
    one.servers.iter_mut().for_each(Agent::kill);
    wait_for_state(&other, "west", "FAILING");
    wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);
    let question = Question::parse("web.service.west.peer.consul A");
    let response = question.send_request(other.address().port(8600)).expect("an answer");
    assert!(response.contains("10.1.2.3"), "{response}");

    // Both clusters restart, and the peering must continue without intervention.
    other.restart();
    other.wait_for_leader();
    wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);
    one.servers.iter_mut().for_each(Agent::restart);
    one.servers[0].wait_for_leader();
    wait_for_state(&other, "west", "ACTIVE");
    eventually("a write after the start", TIMEOUT, || {
        let response = one.servers[0].request("PUT", "/v1/kv/x", b"2")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    register(&one.servers[0], "web", "passing");
    wait_for_rows(&other, "/v1/health/service/web?peer=west&passing", 1);

    // The dialing side must notify the other one about the deletion.
    send(&other, "DELETE", "/v1/peering/west", &Value::Null);
    wait_for_state(&one.servers[0], "east", "TERMINATED");
}

#[test]
fn commands_peer_two_clusters_and_delete_the_peering() {
    let one = Agent::server(&Program::ours(), &["-datacenter=dc1", "-node=a", MESH]);
    let other = Agent::server(&Program::ours(), &["-datacenter=dc2", "-node=b", MESH]);
    assert_eq!(one.output_of(&["peering", "list"]), "There are no peering connections.\n");
    let token = eventually("a token", TIMEOUT, || {
        let output = one.command(&[
            "peering",
            "generate-token",
            "-name=east",
            "-meta=env=test",
            "-format=json",
        ]);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let created: Value = serde_json::from_str(&text)
            .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;
        created["PeeringToken"].as_str().map(str::to_owned).ok_or(text)
    });
    let established = other.output_of(&[
        "peering",
        "establish",
        "-name=west",
        &format!("-peering-token={token}"),
    ]);
    assert_eq!(established, "Successfully established peering connection with west\n");
    wait_for_state(&one, "east", "ACTIVE");
    wait_for_state(&other, "west", "ACTIVE");

    let read = one.output_of(&["peering", "read", "-name=east"]);
    for line in
        ["Name:         east", "State:        ACTIVE", "    env=test", "Imported Services: 0"]
    {
        assert!(read.lines().any(|rendered| rendered == line), "{line}: {read}");
    }
    let json: Value =
        serde_json::from_str(&other.output_of(&["peering", "list", "-format=json"])).expect("JSON");
    assert_eq!((&json[0]["Name"], &json[0]["State"]), (&json!("west"), &json!("ACTIVE")));
    let unknown = one.command(&["peering", "read", "-name=north"]);
    assert_eq!(String::from_utf8_lossy(&unknown.stderr), "No peering with name north found.\n");

    register(&one, "web", "passing");
    let exported = one.output_of(&["services", "export", "-name=web", "-consumer-peers=east"]);
    assert_eq!(exported, "Successfully exported service \"web\" to cluster peers \"east\"\n");
    wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);
    // If a prepared query has no local result, it must use the peer, also over DNS.
    let targets = json!([{"Peer": "north"}, {"Peer": "west"}]);
    let query =
        json!({"Name": "web", "Service": {"Service": "web", "Failover": {"Targets": targets}}});
    send(&other, "POST", "/v1/query", &query);
    let found = send(&other, "GET", "/v1/query/web/execute", &Value::Null);
    assert_eq!((&found["PeerName"], &found["Failovers"]), (&json!("west"), &json!(2)));
    assert_eq!(found["Nodes"][0]["Node"]["Address"], "10.1.2.3");
    let response = Question::parse("web.query.consul A")
        .send_request(other.address().port(8600))
        .expect("an answer");
    assert!(response.contains("10.1.2.3"), "{response}");

    let deleted = other.output_of(&["peering", "delete", "-name=west"]);
    assert_eq!(deleted, "Successfully submitted peering connection, west, for deletion\n");
    wait_for_state(&one, "east", "TERMINATED");
}

#[test]
fn only_the_latest_token_replaces_a_working_link() {
    let one = Agent::server(&Program::ours(), &["-datacenter=dc1", "-node=a", MESH]);
    let other = Agent::server(&Program::ours(), &["-datacenter=dc2", "-node=b", MESH]);
    let status = |name: &str, token: &str| {
        let body = json!({"PeerName": name, "PeeringToken": token}).to_string();
        other.request("POST", "/v1/peering/establish", body.as_bytes()).expect("an answer").status
    };
    let used = token(&one, "east");
    assert_eq!(status("west", &used), 200);
    wait_for_state(&other, "west", "ACTIVE");
    let (replaced, latest) = (token(&one, "east"), token(&one, "east"));
    assert_eq!((status("west", &replaced), status("again", &latest)), (403, 403));
    assert_eq!(status("west", &latest), 200);
    assert_eq!((status("west", &used), status("west", &latest)), (403, 403));
    register(&one, "web", "passing");
    export(&one, &["web"], "east");
    wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);
}

#[test]
fn a_peering_survives_the_restore_of_a_snapshot_without_it() {
    let one = Agent::server(&Program::ours(), &["-datacenter=dc1", "-node=a", MESH]);
    let other = Agent::server(&Program::ours(), &["-datacenter=dc2", "-node=b", MESH]);
    let save = || one.request_with_retry("GET", "/v1/snapshot", b"").body;
    // Both snapshots have the same CA.
    token(&one, "unused");
    let without = save();
    send(
        &other,
        "POST",
        "/v1/peering/establish",
        &json!({"PeerName": "west", "PeeringToken": token(&one, "east")}),
    );
    register(&one, "web", "passing");
    export(&one, &["web"], "east");
    wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);
    let with = save();
    for (snapshot, state) in [(without, "FAILING"), (with, "ACTIVE")] {
        one.request_with_retry("PUT", "/v1/snapshot", &snapshot);
        wait_for_state(&other, "west", state);
        wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);
    }
}

#[test]
fn health_changes_arrive_while_the_importing_cluster_is_full() {
    for importer_dials in [false, true] {
        let quota = "-hcl=limits { state_max_bytes = 4000000 }";
        let importer = Agent::server(&Program::ours(), &[MESH, quota]);
        let exporter = Agent::server(&Program::ours(), &[MESH, "-datacenter=dc2"]);
        let (there, here) = if importer_dials {
            establish(&exporter, &importer);
            ("west", "east")
        } else {
            establish(&importer, &exporter);
            ("east", "west")
        };
        register(&exporter, "web", "passing");
        export(&exporter, &["*"], here);
        let path = format!("/v1/health/service/web?peer={there}");
        wait_for_rows(&importer, &format!("{path}&passing"), 1);
        let mut key = 0;
        for size in [400_000, 20_000, 1000, 1] {
            let value = vec![b'x'; size];
            while importer.request("PUT", &format!("/v1/kv/{key}"), &value).unwrap().status == 200 {
                key += 1;
            }
        }
        let add = |service: &str, numbers: std::ops::Range<usize>| {
            let operation = |number| {
                let service = json!({"ID": format!("a-{service}-{number}"), "Service": service});
                json!({"Service": {"Verb": "set", "Node": "outside", "Service": service}})
            };
            send(&exporter, "PUT", "/v1/txn", &numbers.map(operation).collect());
        };
        // The new service fills a message, and sorts first, as does the new instance.
        (0..22).for_each(|part| add("api", part * 50..part * 50 + 50));
        add("web", 0..1);
        register(&exporter, "web", "critical");
        wait_for_rows(&importer, &format!("{path}&passing"), 0);
        assert_eq!(wait_for_rows(&importer, &path, 1)[0]["Service"]["ID"], "web");
        send(&importer, "DELETE", "/v1/kv/?recurse", &Value::Null);
        register(&exporter, "web", "passing");
        wait_for_rows(&importer, &format!("{path}&passing"), 2);
    }
}

#[test]
fn a_peer_gets_no_settings_of_a_proxy() {
    let [one, other] = ["dc1", "dc2"]
        .map(|name| Agent::server(&Program::ours(), &[MESH, &format!("-datacenter={name}")]));
    establish(&one, &other);
    let proxy = json!({
        "Config": {"envoy_tracing_json": "{\"key\": \"private\"}"},
        "Upstreams": [{"DestinationName": "private", "LocalBindPort": 5432}],
    });
    let service =
        json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Proxy": proxy}}});
    send(&one, "PUT", "/v1/agent/service/register", &service);
    export(&one, &["*"], "east");
    let rows = wait_for_rows(&other, "/v1/health/connect/web?peer=west", 1);
    assert!(!rows.to_string().contains("private"), "{rows}");
}

#[test]
fn an_imported_node_resolves_only_below_its_peer() {
    let [one, other] = [(); 2].map(|()| Agent::server(&Program::ours(), &[MESH]));
    establish(&one, &other);
    register(&one, "web", "passing");
    export(&one, &["web"], "east");
    for (zone, exists) in [("west.peer.", true), ("north.peer.", false), ("", false)] {
        let question = format!("outside.node.{zone}consul A");
        eventually(&question, TIMEOUT, || {
            match Question::parse(&question).send_request(other.address().port(8600)) {
                Ok(response) if response.contains("10.1.2.3") == exists => Ok(()),
                response => Err(format!("{response:?}")),
            }
        });
    }
}

#[test]
fn a_token_has_the_wan_addresses_of_the_servers() {
    let wan = tests::LoopbackAddress::free();
    let agent = Agent::server(&Program::ours(), &[MESH, &format!("-advertise-wan={wan}")]);
    let decoded = model::decode_base64(token(&agent, "east")).expect("base64");
    let decoded: Value = serde_json::from_slice(&decoded).expect("JSON");
    assert_eq!(decoded["ServerAddresses"], json!([wan.port(8503).to_string()]));
}

#[test]
fn a_peering_outlives_the_servers_in_its_token() {
    let mut one = Cluster::start(&Program::ours(), 1, &[MESH]);
    let other = Agent::server(&Program::ours(), &[MESH]);
    establish(&one.servers[0], &other);
    one.add(&Program::ours(), &[MESH]);
    one.add(&Program::ours(), &[MESH]);
    one.wait_for_voters(3);
    // This write is committed after the change of the voters.
    export(&one.servers[0], &["web"], "east");
    eventually("the addresses of the new servers", TIMEOUT, || {
        let peering = wait_for_state(&other, "west", "ACTIVE");
        let count = peering["PeerServerAddresses"].as_array().map(Vec::len);
        if count == Some(3) { Ok(()) } else { Err(peering.to_string()) }
    });
    one.servers[0].kill();
    register(&one.servers[1], "web", "passing");
    wait_for_rows(&other, "/v1/health/service/web?peer=west", 1);
}

#[test]
fn one_changed_instance_costs_few_bytes_in_each_direction_and_after_restores() {
    let one = Agent::server(&Program::ours(), &["-datacenter=dc1", "-node=a", MESH]);
    let other = Agent::server(&Program::ours(), &["-datacenter=dc2", "-node=b", MESH]);
    let set = |name: &str, id: &str, tag: &str| {
        let service = json!({"ID": id, "Service": name, "Tags": [tag]});
        json!({"Service": {"Verb": "set", "Node": "outside", "Service": service}})
    };
    for (agent, peer) in [(&one, "east"), (&other, "west")] {
        register(agent, "web", "passing");
        let of_web = (0..50).map(|id| set("web", &id.to_string(), "old"));
        let others = (0..50).map(|id| format!("{id:s>100}")).map(|name| set(&name, &name, "old"));
        agent.put("/v1/txn", &Value::from_iter(of_web).to_string());
        agent.put("/v1/txn", &Value::from_iter(others).to_string());
        export(agent, &["*"], peer);
    }
    let relay = tests::relay::Relay::to(one.address().port(8503));
    // This waits for the CA.
    token(&one, "east");
    let request = json!({"PeerName": "east", "ServerExternalAddresses": [relay.address]});
    let mut request = send(&one, "POST", "/v1/peering/token", &request);
    request["PeerName"] = "west".into();
    send(&other, "POST", "/v1/peering/establish", &request);
    for (from, to, peer) in [(&one, &other, "west"), (&other, &one, "east")] {
        let change = |id: usize| {
            from.put("/v1/txn", &json!([set("web", &id.to_string(), "new")]).to_string());
            wait_for_rows(to, &format!("/v1/health/service/web?peer={peer}&tag=new"), id + 1);
        };
        let bytes = relay.bytes_per_change(change);
        assert!(bytes < 4096, "{bytes} bytes from {peer}");
        let snapshot = to.request_with_retry("GET", "/v1/snapshot", b"").body;
        change(7);
        to.request_with_retry("PUT", "/v1/snapshot", &snapshot);
        change(8);
    }
}
