//! Agents that have lost all servers, and find the same or other ones through `retry_join`.

use std::time::Duration;

use tests::{Agent, LoopbackAddress, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const KEY: &str = "/v1/kv/owner?raw";
const WAITS: &str = "not known to have the data of this agent's cluster";
const QUICK: &str = r#"-hcl=retry_interval = "500ms" retry_interval_wan = "500ms"
    performance { leave_drain_time = "0s" rpc_hold_timeout = "1s" }"#;

/// Starts the server `s`, and stores a value.
fn server(address: LoopbackAddress, owner: &str, more: &[&str]) -> Agent {
    let arguments = [&["-server", "-bootstrap", "-node=s", QUICK], more].concat();
    let server = Agent::start_at(&Program::ours(), address, &arguments);
    server.put_with_retry(KEY, owner);
    server
}

fn client(name: &str, addresses: [LoopbackAddress; 2]) -> Agent {
    let addresses = addresses.map(|it| it.to_string());
    let settings = format!(
        r#"-hcl=node_name = "{name}" retry_join = {addresses:?} services {{ name = "web" }}"#
    );
    Agent::start(&Program::ours(), &[QUICK, &settings])
}

/// Waits for a response with a text. No other value, and no missing key, may come before it.
fn expect(agent: &Agent, text: &str) {
    eventually(text, TIMEOUT, || {
        let response = agent.request("GET", KEY, b"")?;
        let is_expected = response.text().contains(text);
        assert!(is_expected || response.status == 500, "{} {}", response.status, response.text());
        if is_expected { Ok(()) } else { Err(response.text()) }
    });
}

/// Waits until a client agent has stored the identity of its data.
fn settle(client: &Agent) {
    expect(client, "original");
    eventually("the identity of the data", TIMEOUT, || {
        let text = std::fs::read_to_string(client.data_dir().join("data-ids")).unwrap_or_default();
        if text.split_whitespace().count() > 1 { Ok(()) } else { Err(text) }
    });
}

fn leave(server: &mut Agent) {
    server.put("/v1/agent/leave", "");
    server.wait_until_ended();
}

fn wait_for_service(server: &Agent) {
    eventually("the service in the catalog", TIMEOUT, || {
        let services = server.get_json("/v1/catalog/services");
        if services["web"].is_null() { Err(services.to_string()) } else { Ok(()) }
    });
}

#[test]
fn a_client_agent_returns_to_its_only_server_at_any_of_its_addresses() {
    let addresses = [(); 2].map(|()| LoopbackAddress::free());
    let mut server = server(addresses[0], "original", &[]);
    let client = client("c", addresses);
    expect(&client, "original");
    for address in addresses {
        leave(&mut server);
        server.restart_at(address);
        expect(&client, "original");
    }
    wait_for_service(&server);
}

#[test]
fn a_client_agent_waits_for_the_restore_of_rebuilt_servers_also_after_its_restart() {
    let addresses = [(); 2].map(|()| LoopbackAddress::free());
    let mut old = server(addresses[0], "original", &[]);
    let mut client = client("c", addresses);
    settle(&client);
    let snapshot = old.request("GET", "/v1/snapshot", b"").expect("a snapshot").body;
    leave(&mut old);
    let new = server(addresses[1], "empty", &[]);
    expect(&client, WAITS);
    client.restart();
    expect(&client, WAITS);
    assert!(client.log().contains(WAITS));
    let diagnosis = client.get_json("/v1/operator/diagnosis").to_string();
    assert!(diagnosis.contains(WAITS) && diagnosis.contains("consul join"), "{diagnosis}");
    assert_eq!(new.get_json("/v1/agent/members").as_array().map(Vec::len), Some(1));

    new.request_with_retry("PUT", "/v1/snapshot", &snapshot);
    expect(&client, "original");
    wait_for_service(&new);
}

#[test]
fn one_join_moves_all_client_agents_to_servers_without_their_data() {
    for is_run_on_server in [true, false] {
        let addresses = [(); 2].map(|()| LoopbackAddress::free());
        let mut old = server(addresses[0], "original", &[]);
        let clients = ["a", "b"].map(|name| client(name, addresses));
        clients.iter().for_each(settle);
        leave(&mut old);
        let new = server(addresses[1], "empty", &[]);
        clients.iter().for_each(|client| expect(client, WAITS));
        let (from, to) = if is_run_on_server { (&new, &clients[0]) } else { (&clients[0], &new) };
        from.put(&format!("/v1/agent/join/{}", to.address()), "");
        clients.iter().for_each(|client| expect(client, "empty"));
        wait_for_service(&new);
    }
}

#[test]
fn a_client_agent_does_not_use_an_emptied_server_that_gossip_brings_back() {
    let addresses = [(); 2].map(|()| LoopbackAddress::free());
    let mut server = server(addresses[0], "original", &[]);
    let client = client("c", addresses);
    settle(&client);
    let snapshot = server.request("GET", "/v1/snapshot", b"").expect("a snapshot").body;
    server.kill();
    std::fs::remove_dir_all(server.data_dir().join("raft")).expect("removed");
    server.restart();
    expect(&client, WAITS);
    server.wait_for_leader();
    expect(&client, WAITS);
    assert!(server.get_json("/v1/catalog/services")["web"].is_null());

    server.request_with_retry("PUT", "/v1/snapshot", &snapshot);
    expect(&client, "original");
}

#[test]
fn a_client_agent_follows_a_development_server_through_its_restarts() {
    let addresses = [(); 2].map(|()| LoopbackAddress::free());
    let mut old = server(addresses[0], "original", &["-dev"]);
    let client = client("c", addresses);
    settle(&client);
    leave(&mut old);
    wait_for_service(&server(addresses[1], "empty", &["-dev"]));
}

#[test]
fn a_server_returns_to_the_only_server_of_another_datacenter() {
    let mut remote = server(LoopbackAddress::free(), "original", &["-datacenter=dc2"]);
    let join = format!("-retry-join-wan={}", remote.address());
    let local = server(LoopbackAddress::free(), "local", &[&join]);
    let reach = || {
        eventually("a response of dc2", TIMEOUT, || {
            let text = local.request("GET", &format!("{KEY}&dc=dc2"), b"")?.text();
            if text == "original" { Ok(()) } else { Err(text) }
        });
    };
    reach();
    leave(&mut remote);
    remote.restart();
    reach();
}

#[test]
fn a_watch_continues_soon_after_an_outage() {
    let address = LoopbackAddress::free();
    let mut server = server(address, "original", &[]);
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("results");
    let settings = format!(
        r#"-hcl=retry_join = ["{address}"]
        watches = [{{ type = "key" key = "later" args = ["sh", "-c", "cat >> {}"] }}]"#,
        file.display()
    );
    server.kill();
    let client = Agent::start(&Program::ours(), &["-node=c", QUICK, &settings]);
    eventually("a backoff of 20 s", TIMEOUT, || {
        let log = client.log();
        if log.contains("retry=20s") { Ok(()) } else { Err(log) }
    });
    server.restart();
    server.put_with_retry("/v1/kv/later", "1");
    eventually("the result before the end of the backoff", Duration::from_secs(15), || {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        if text.contains("later") { Ok(()) } else { Err(text) }
    });
}

#[test]
fn a_join_of_a_client_agent_waits_until_the_new_servers_have_a_cluster() {
    let addresses = [(); 2].map(|()| LoopbackAddress::free());
    let mut old = server(addresses[0], "original", &[]);
    let client = client("c", addresses);
    settle(&client);
    leave(&mut old);
    let start = |name| Agent::start(&Program::ours(), &["-server", "-bootstrap-expect=2", name]);
    let (first, second) = (start("-node=first"), start("-node=second"));
    first.request_with_retry("GET", "/v1/agent/self", b"");
    client.put(&format!("/v1/agent/join/{}", first.address()), "");
    second.put_with_retry(&format!("/v1/agent/join/{}", first.address()), "");
    first.wait_for_leader();
    wait_for_service(&first);
}
