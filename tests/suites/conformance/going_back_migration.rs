//! The way back to Consul after a switch, with the commands of the manual.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tests::pki::TestCa;
use tests::{Agent, Cluster, ISOLATION, Program, eventually};

use crate::live_migration::{Datacenter, GOSSIP_KEY, MANAGEMENT, complete, settings, wait_for};
use crate::servers_first_migration::{Switch, kill_after_shutdown};

const TIMEOUT: Duration = Duration::from_secs(60);
const PAGE: &str = include_str!("../../../docs/operations/migrating.md");
const NEW_KEY: &str = "Zm9yIHRoZSB0ZXN0IG9mIHRoZSB3YXkgYmFjayEhISE=";

/// Returns the commands of the procedure, which follow the check on a spare machine.
fn documented() -> [&'static str; 5] {
    let (_, steps) = PAGE.split_once("Then go back").unwrap();
    let (steps, _) = steps.split_once("\n### ").unwrap();
    let blocks = steps.split("```").skip(1).step_by(2);
    let lines = blocks.flat_map(|block| block.lines().skip(1)).map(str::trim);
    Vec::from_iter(lines.filter(|it| !it.is_empty())).try_into().unwrap()
}

/// Runs a command in `dir` on the machine of an agent, where `consul` is Concord's binary.
fn run(line: &str, agent: &Agent, dir: &Path, token: &str) -> Result<(), String> {
    let line = line.replace("DATA_DIR", agent.data_dir().to_str().unwrap());
    let output = Command::new("bash")
        .args(["-c", &format!("consul() {{ \"$0\" \"$@\"; }}; {line}")])
        .arg(Program::ours().path())
        .current_dir(dir)
        .envs(ISOLATION)
        .env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string())
        .env("CONSUL_HTTP_TOKEN", token)
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(()) } else { Err(format!("{line}: {error}")) }
}

fn put(agent: &Agent, path: &str, token: &str, body: &Value) -> Value {
    let joint = if path.contains('?') { '&' } else { '?' };
    let path = format!("{path}{joint}token={token}");
    eventually(&path, TIMEOUT, || {
        match agent.request("PUT", &path, body.to_string().as_bytes())? {
            response if response.status == 200 => {
                Ok(serde_json::from_slice(&response.body).unwrap_or_default())
            }
            response => Err(response.text()),
        }
    })
}

fn new_token(agent: &Agent, token: &str, body: &Value) -> String {
    put(agent, "/v1/acl/token", token, body)["SecretID"].as_str().unwrap().to_owned()
}

fn node_token(server: &Agent, node: &str) -> String {
    let identity = json!({"NodeIdentities": [{"NodeName": node, "Datacenter": "dc1"}]});
    new_token(server, MANAGEMENT, &identity)
}

/// Returns the shared settings, with these tokens.
fn with_tokens(ca: &TestCa, tokens: &str) -> String {
    let settings = settings(ca);
    let line = settings.lines().find(|it| it.trim_start().starts_with("tokens")).unwrap();
    settings.replace(line, &format!("enable_token_persistence = true tokens {{ {tokens} }}"))
}

/// Starts Consul without tokens in its files: ACLs are bootstrapped, and each server has its own
/// token in its data directory.
fn start_consul(config: &Path) -> Datacenter {
    let (consul, ca) = (Program::reference(), TestCa::new("going back"));
    ca.issue("agent", &["server.dc1.consul"], 2100);
    let of_servers = "-hcl=auto_encrypt { allow_tls = true }".to_owned();
    let files = format!("-config-dir={}", config.display());
    let mut old = Cluster { servers: Vec::new() };
    for _ in 0..3 {
        old.add(&consul, &["-bootstrap-expect=3", &with_tokens(&ca, ""), &of_servers, &files]);
    }
    put(
        &old.servers[old.leader()],
        "/v1/acl/bootstrap",
        "",
        &json!({"BootstrapSecret": MANAGEMENT}),
    );
    let addresses = Vec::from_iter(old.servers.iter().map(|it| it.address().to_string()));
    std::fs::write(config.join("join.hcl"), format!("retry_join = {addresses:?}")).unwrap();
    for (number, server) in (1..).zip(&old.servers) {
        let token = node_token(server, &format!("n{number}"));
        put(server, "/v1/agent/token/agent", MANAGEMENT, &json!({"Token": token}));
    }
    Datacenter { consul, ca, old, of_servers }
}

/// Starts a client agent with `auto_encrypt` and its own token.
fn start_client(datacenter: &Datacenter, name: &str) -> Agent {
    let (ca, token) = (&datacenter.ca, node_token(&datacenter.old.servers[0], name));
    let own = with_tokens(ca, &format!("agent = {token:?}"))
        .replace(&ca.config("agent"), &format!("ca_file = {:?}\n", ca.path("ca.pem")))
        .replace("verify_incoming_rpc = true", "auto_encrypt { tls = true }")
        .replace("ports { https = 8501 }", "");
    let agent =
        Agent::start(&datacenter.consul, &[&format!("-node={name}"), &datacenter.join(), &own]);
    let path = format!("/v1/health/node/{name}?token={MANAGEMENT}");
    wait_for(&agent, &path, |checks| checks[0]["Status"] == "passing");
    agent
}

/// Switches, and removes the old servers. Returns the new server.
fn migrate(datacenter: &mut Datacenter, moved: &mut [Agent], config: Option<&Path>) -> Agent {
    datacenter.of_servers += "\nconsul_clients { enabled = true }";
    let new = datacenter.new_servers(1, MANAGEMENT).servers.remove(0);
    complete(&new, &["follow"]);
    for client in moved.iter_mut() {
        client.restart_as(&Program::ours());
        put(client, "/v1/kv/moved", MANAGEMENT, &json!(1));
    }
    wait_for(&new, &format!("/v1/operator/migration?token={MANAGEMENT}"), |status| {
        status["MovedClients"].as_array().map(Vec::len) == Some(moved.len())
    });
    if let Some(config) = config {
        Switch::start(&new).finish(&datacenter.old.servers, config).unwrap();
        datacenter.old.servers.iter_mut().for_each(kill_after_shutdown);
        std::fs::remove_file(config.join("stop.hcl")).unwrap();
    } else {
        complete(&new, &["switch"]);
        datacenter.old.servers.iter_mut().for_each(Agent::kill);
    }
    let steps = format!(
        "for name in n1 n2 n3; do consul force-leave -prune $name; done; \
         consul keyring -install {NEW_KEY} && consul keyring -use {NEW_KEY} && \
         consul keyring -remove {GOSSIP_KEY}"
    );
    eventually("step 7", TIMEOUT, || run(&steps, &new, &new.data_dir(), MANAGEMENT));
    wait_for(&new, &format!("/v1/catalog/nodes?token={MANAGEMENT}"), |nodes| {
        nodes.as_array().map(Vec::len) == Some(3)
    });
    new
}

fn go_back(is_servers_first: bool) {
    let (config, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut datacenter = start_consul(config.path());
    let mut clients = ["c1", "c2"].map(|name| start_client(&datacenter, name));
    let staying = usize::from(is_servers_first);
    let config = is_servers_first.then(|| config.path());
    let mut new = migrate(&mut datacenter, &mut clients[staying..], config);

    // The old servers know neither of these changes, and were last seen long ago.
    let admin = new_token(&new, MANAGEMENT, &json!({"Policies": [{"Name": "global-management"}]}));
    let first = new.get_json(&format!("/v1/acl/token/self?token={MANAGEMENT}"));
    let first = format!("/v1/acl/token/{}?token={admin}", first["AccessorID"].as_str().unwrap());
    let locks = [0, 1].map(|number| {
        let session = put(&clients[number], "/v1/session/create", &admin, &json!({}))["ID"].clone();
        let path = format!("/v1/kv/held{number}?acquire={}", session.as_str().unwrap());
        assert_eq!(put(&clients[number], &path, &admin, &json!(1)), true);
        session
    });
    assert_eq!(new.request("DELETE", &first, b"").unwrap().status, 200);
    let old = &mut datacenter.old;
    for server in &old.servers {
        let path = server.data_dir().join("server_metadata.json");
        std::fs::write(path, r#"{"last_seen_unix":1700000000}"#).unwrap();
    }

    let [save, copy_keys, export_first, export_other, prune] = documented();
    let run = |line: &str, agent: &Agent| run(line, agent, dir.path(), &admin);
    run(save, &new).and_then(|()| run(copy_keys, &new)).unwrap();
    new.terminate();
    for (server, line) in old.servers.iter().zip([export_other, export_first, export_other]) {
        run(line, server).unwrap();
    }
    old.servers.iter_mut().for_each(Agent::restart);
    old.servers[0].wait_for_leader();
    let refusal = run(export_other, &old.servers[0]).unwrap_err();
    assert!(refusal.contains("stop it first"), "{refusal}");
    for client in &mut clients[staying..] {
        client.restart_as(&datacenter.consul);
    }
    for client in &clients {
        let members =
            wait_for(client, &format!("/v1/agent/members?token={admin}"), Value::is_array);
        if members.to_string().contains("new0") {
            run(&prune.replace("NAME", "new0"), client).unwrap();
        }
    }

    for (number, client) in clients.iter().enumerate() {
        put(client, "/v1/kv/back", &admin, &json!(1));
        let held = client.get_json(&format!("/v1/kv/held{number}?token={admin}"));
        assert_eq!(held[0]["Session"], locks[number]);
    }
    check_cluster(&old.servers, &clients, &admin);
    // All servers have the data in their own files, and can elect another leader.
    old.servers[1].kill();
    put(&clients[0], "/v1/kv/failover", &admin, &json!(1));
    old.servers.iter_mut().for_each(Agent::restart);
    wait_for(&clients[1], &format!("/v1/kv/held1?token={admin}"), |it| {
        it[0]["Session"] == locks[1]
    });
}

/// Checks that Consul is complete, healthy and closed to others.
fn check_cluster(servers: &[Agent], clients: &[Agent], admin: &str) {
    let count = |all: &Value, field: &str, wanted: Value| {
        all.as_array().map_or(0, |all| all.iter().filter(|it| it[field] == wanted).count())
    };
    wait_for(&servers[0], &format!("/v1/operator/autopilot/health?token={admin}"), |health| {
        health["Healthy"] == true && count(&health["Servers"], "Voter", json!(true)) == 3
    });
    wait_for(&servers[0], &format!("/v1/catalog/service/consul?token={admin}"), |found| {
        count(found, "ServiceID", json!("consul")) == 3
    });
    for (agent, name) in servers.iter().chain(clients).zip(["n1", "n2", "n3", "c1", "c2"]) {
        wait_for(agent, &format!("/v1/agent/members?token={admin}"), |members| {
            count(members, "Status", json!(1)) == 5
        });
        // Only the agent's own token can write these addresses.
        wait_for(agent, &format!("/v1/catalog/node/{name}?token={admin}"), |found| {
            found["Node"]["TaggedAddresses"]["lan"].is_string()
        });
        for (method, path) in [
            ("PUT", "/v1/acl/bootstrap".to_owned()),
            ("PUT", "/v1/kv/back".to_owned()),
            ("GET", format!("/v1/kv/back?stale&token={MANAGEMENT}")),
        ] {
            // A client agent tries the stopped server until gossip has removed it.
            let status =
                eventually(&path, TIMEOUT, || match agent.request(method, &path, b"")? {
                    response if response.status == 500 => Err(response.text()),
                    response => Ok(response.status),
                });
            assert_eq!(status, 403, "{name} {path}");
        }
    }
    let pools = servers[0].get_json(&format!("/v1/operator/keyring?token={admin}"));
    for pool in pools.as_array().unwrap() {
        assert_eq!(pool["Keys"], json!({NEW_KEY: pool["NumNodes"]}));
    }
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn consul_returns_after_the_servers_moved_first() {
    go_back(true);
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn consul_returns_after_the_client_agents_moved_first() {
    go_back(false);
}
