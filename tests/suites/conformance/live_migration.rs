//! Migration from a running Consul with ACLs, TLS, gossip encryption and the service mesh.

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tests::dns::Question;
use tests::kv_clients::KeyUsers;
use tests::pki::TestCa;
use tests::usage::peak_memory_mb;
use tests::{Agent, Cluster, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(60);
pub const MANAGEMENT: &str = "6a1f1f5e-7d0c-4c58-9b1c-0f0e5c1d2a3b";
pub const GOSSIP_KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

/// Datacenter of Consul, and the settings that its agents share with the agents of Concord.
pub struct Datacenter {
    pub consul: Program,
    pub ca: TestCa,
    pub old: Cluster,
    /// Flag with the further settings of all servers.
    pub of_servers: String,
}

pub fn settings(ca: &TestCa) -> String {
    format!(
        r#"-hcl={}
        verify_outgoing = true
        verify_incoming_rpc = true
        verify_server_hostname = true
        encrypt = "{GOSSIP_KEY}"
        disable_update_check = true
        retry_interval = "1s"
        ports {{ https = 8501 }}
        connect {{ enabled = true }}
        performance {{ raft_multiplier = 2 }}
        autopilot {{ cleanup_dead_servers = false }}
        gossip_lan {{ suspicion_mult = 15 }}
        acl {{
          enabled = true
          default_policy = "deny"
          tokens {{ master = "{MANAGEMENT}" agent = "{MANAGEMENT}" default = "{MANAGEMENT}" }}
        }}"#,
        ca.config("agent")
    )
}

impl Datacenter {
    pub fn start(consul: Program, servers: usize) -> Self {
        Self::start_with(consul, servers, "")
    }

    pub fn start_with(consul: Program, servers: usize, hcl: &str) -> Self {
        Self::start_with_flag(consul, servers, hcl, "-log-level=info")
    }

    /// Like [`Self::start_with`], with a flag that only Consul's servers get.
    pub fn start_with_flag(consul: Program, servers: usize, hcl: &str, flag: &str) -> Self {
        let of_servers = format!("-hcl=auto_encrypt {{ allow_tls = true }} {hcl}");
        let ca = TestCa::new("migration");
        ca.issue("agent", &["server.dc1.consul"], 2100);
        let old = Cluster::start(&consul, servers, &[&settings(&ca), &of_servers, flag]);
        wait_for(&old.servers[0], "/v1/connect/ca/roots", |roots| {
            roots["Roots"][0]["Active"] == true
        });
        // Each server leaves the legacy mode of ACLs by itself.
        for server in &old.servers {
            wait_for(server, "/v1/acl/tokens", Value::is_array);
        }
        Self { consul, ca, old, of_servers }
    }

    pub fn join(&self) -> String {
        format!("-retry-join={}", self.old.servers[0].address())
    }

    pub fn client(&self, name: &str) -> Agent {
        let agent = Agent::start(
            &self.consul,
            &[&format!("-node={name}"), &self.join(), &settings(&self.ca)],
        );
        wait_for(&agent, &format!("/v1/health/node/{name}"), |checks| {
            checks[0]["Status"] == "passing"
        });
        agent
    }

    /// Returns the block that makes a server follow this datacenter.
    fn source(&self, token: &str) -> String {
        let addresses: Vec<String> =
            self.old.servers.iter().map(|it| format!("https://{}:8501", it.address())).collect();
        let ca = self.ca.path("ca.pem");
        format!(
            "-hcl=migration {{ addresses = {addresses:?} token = {token:?} ca_file = {ca:?} \
             tls_server_name = \"server.dc1.consul\" }}"
        )
    }

    /// Starts servers of Concord. They have no default token.
    pub fn new_servers(&self, count: usize, token: &str) -> Cluster {
        let settings = settings(&self.ca).replace(&format!("default = \"{MANAGEMENT}\""), "");
        let start = |number| {
            let (name, expect) =
                (format!("-node=new{number}"), format!("-bootstrap-expect={count}"));
            Agent::start(
                &Program::ours(),
                &[
                    "-server",
                    &name,
                    &expect,
                    &self.join(),
                    &self.source(token),
                    &settings,
                    &self.of_servers,
                ],
            )
        };
        let new = Cluster { servers: (0..count).map(start).collect() };
        let _ = new.leader();
        new
    }
}

pub fn wait_for(agent: &Agent, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(path, TIMEOUT, || {
        let response = agent.request("GET", path, b"")?;
        let json = serde_json::from_slice(&response.body).unwrap_or_default();
        if is_wanted(&json) { Ok(json) } else { Err(response.text()) }
    })
}

fn wait_for_status(server: &Agent, is_wanted: impl Fn(&Value) -> bool) -> Value {
    wait_for(server, &format!("/v1/operator/migration?token={MANAGEMENT}"), is_wanted)
}

/// Runs `consul migrate`, and returns whether it succeeded, with its output.
fn migrate(agent: &Agent, arguments: &[&str]) -> (bool, String) {
    let token = format!("-token={MANAGEMENT}");
    let address = format!("-http-addr={}", agent.address().port(8500));
    let mut command = std::process::Command::new(Program::ours().path());
    let output = command
        .args(["migrate", arguments[0], &token, &address])
        .args(&arguments[1..])
        .output()
        .unwrap();
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

fn assert_refused(agent: &Agent, arguments: &[&str], cause: &str) {
    let (is_done, output) = migrate(agent, arguments);
    assert!(!is_done && output.contains(cause), "{arguments:?}: {output}");
}

/// Repeats a step until it succeeds, as an administrator would after an election.
pub fn complete(agent: &Agent, arguments: &[&str]) -> String {
    eventually(arguments[0], TIMEOUT, || match migrate(agent, arguments) {
        (true, output) => Ok(output),
        (false, output) => Err(output),
    })
}

pub fn replace(agent: &mut Agent, program: &Program) {
    let started = Instant::now();
    agent.restart_as(program);
    eventually("a write through the new program", TIMEOUT, || {
        let response = agent.request("PUT", "/v1/kv/replaced", b"")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    println!("the agent was replaced in {:?}", started.elapsed());
}

fn put(address: SocketAddr, path: &str, body: &str) -> Option<Value> {
    let response =
        http::request_within(Duration::from_secs(20), address, "PUT", path, body.as_bytes())
            .ok()?;
    (response.status == 200).then(|| serde_json::from_slice(&response.body).unwrap_or_default())
}

/// Clients that use one agent through the whole migration, and record each broken promise.
#[derive(Default)]
struct Load {
    is_stopped: AtomicBool,
    holders: AtomicU32,
    acquisitions: AtomicU32,
    lookups: AtomicU32,
    /// Last step of the migration that is done.
    step: Mutex<&'static str>,
    faults: Mutex<Vec<String>>,
}

impl Load {
    fn repeat(&self, mut step: impl FnMut() -> Result<(), String>) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            let fault =
                step().err().map(|it| format!("{it} after {:?}", self.step.lock().unwrap()));
            self.faults.lock().unwrap().extend(fault);
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn contend(&self, agent: SocketAddr, session: &str) {
        self.repeat(|| {
            let mut result = Ok(());
            if put(agent, &format!("/v1/kv/contended?acquire={session}"), "") == Some(json!(true)) {
                if self.holders.fetch_add(1, Ordering::SeqCst) > 0 {
                    result = Err("the lock had two holders".to_owned());
                }
                self.acquisitions.fetch_add(1, Ordering::Relaxed);
                put(agent, &format!("/v1/session/renew/{session}"), "");
                self.holders.fetch_sub(1, Ordering::SeqCst);
            }
            put(agent, &format!("/v1/kv/contended?release={session}"), "");
            put(agent, &format!("/v1/session/renew/{session}"), "");
            result
        });
    }

    fn watch(&self, agent: SocketAddr, path: &str) {
        let mut index = 0;
        self.repeat(|| {
            match http::request(agent, "GET", &format!("{path}index={index}&wait=1s"), &[], b"") {
                Ok(response) if response.status == 200 && response.index() < index => {
                    Err(format!("the index of {path} went from {index} to {}", response.index()))
                }
                Ok(response) if response.status == 200 => {
                    index = response.index();
                    Ok(())
                }
                _ => Ok(()),
            }
        });
    }

    fn look_up(&self, agent: SocketAddr) {
        self.repeat(|| match Question::parse("web.service.consul A").send_request(agent) {
            Ok(answer) if answer.matches("answer web.service.consul.").count() == 2 => {
                self.lookups.fetch_add(1, Ordering::Relaxed);
                Ok(())
            }
            // An agent that has just started knows no server yet.
            Ok(answer) if !answer.contains("ServFail") => {
                Err(format!("an instance is missing at {agent}: {answer}"))
            }
            _ => Ok(()),
        });
    }

    /// Waits until the contenders and the lookups have made progress.
    fn advance(&self, step: &'static str) {
        let started = Instant::now();
        *self.step.lock().unwrap() = step;
        for counter in [&self.acquisitions, &self.lookups] {
            let wanted = counter.load(Ordering::Relaxed) + 30;
            let faults = || format!("{:?}", self.faults.lock().unwrap());
            eventually("progress", TIMEOUT, || {
                (counter.load(Ordering::Relaxed) >= wanted).then_some(()).ok_or_else(faults)
            });
        }
        println!("clients continued {:?} after: {step}", started.elapsed());
    }
}

/// Stops the load, also if the test fails.
struct StopOnDrop<'a>(&'a Load);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }
}

pub fn create_session(agent: &Agent, body: &str) -> String {
    let created: Value = serde_json::from_str(&agent.put("/v1/session/create", body)).unwrap();
    created["ID"].as_str().unwrap().to_owned()
}

/// Registers the service `web` with a check that passes, and returns a session that depends on the
/// check.
fn serve_web(agent: &Agent, target: SocketAddr) -> String {
    let check = json!({"TCP": target.to_string(), "Interval": "2s"});
    agent.put(
        "/v1/agent/service/register",
        &json!({"Name": "web", "Port": 80, "Check": check}).to_string(),
    );
    let node = agent.get_json("/v1/agent/self")["Config"]["NodeName"].as_str().unwrap().to_owned();
    wait_for(agent, &format!("/v1/health/node/{node}"), |checks| checks[1]["Status"] == "passing");
    create_session(agent, r#"{"TTL":"60s","ServiceChecks":[{"ID":"service:web"}]}"#)
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn a_cluster_under_load_moves_with_its_locks_and_can_move_back() {
    let consul = Program::required_oracle();
    let mut datacenter = Datacenter::start(consul, 3);
    let mut clients = [datacenter.client("c1"), datacenter.client("c2")];
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let sessions = clients.each_ref().map(|client| serve_web(client, target));
    // Each server answers DNS from its own state.
    for server in &datacenter.old.servers {
        wait_for(server, "/v1/health/service/web?passing&stale", |found| found[1].is_object());
    }
    assert_eq!(clients[0].put(&format!("/v1/kv/held?acquire={}", sessions[0]), "").trim(), "true");
    let held = clients[0].get_json("/v1/kv/held");
    let roots = clients[0].get_json("/v1/connect/ca/roots");
    assert!(complete(&clients[0], &["plan"]).contains("3 servers and 2 client agents"));

    let addresses = clients.each_ref().map(Agent::address);
    let mut users =
        KeyUsers::start(Arc::new(Mutex::new(addresses.map(|it| it.port(8500)).to_vec())), 43, "");
    let load = Load::default();
    let new = std::thread::scope(|scope| {
        let _stop = StopOnDrop(&load);
        for (address, session) in addresses.iter().zip(&sessions) {
            scope.spawn(|| load.contend(address.port(8500), session));
            scope.spawn(|| load.watch(address.port(8500), "/v1/kv/contended?"));
            scope.spawn(|| load.watch(address.port(8500), "/v1/health/service/web?"));
            scope.spawn(|| load.look_up(address.port(8600)));
        }
        let new = datacenter.new_servers(3, MANAGEMENT);
        complete(&new.servers[0], &["follow"]);
        replace(&mut clients[0], &Program::ours());
        load.advance("one agent is moved");
        wait_for_status(&clients[0], |status| status["MovedClients"] == json!(["c1"]));
        assert_refused(&new.servers[0], &["switch"], "these agents still run Consul: c2");
        register_on_both_sides(&clients);
        replace(&mut clients[1], &Program::ours());
        load.advance("both agents are moved");
        println!("{}", complete(&new.servers[0], &["switch"]));
        load.advance("the switch");
        datacenter.old.servers.clear();
        load.advance("the end of Consul");
        new
    });
    users.stop();
    let history = users.check_history(Duration::ZERO);
    println!(
        "{} operations on {} keys, {:?} acquisitions of the lock",
        history.calls, history.keys, load.acquisitions
    );
    assert_eq!((history.broken, load.faults.into_inner().unwrap()), (vec![], vec![]));
    assert_eq!(clients[1].get_json("/v1/kv/held"), held);
    assert_eq!(clients[0].get_json(&format!("/v1/session/info/{}", sessions[1]))[0]["Node"], "c2");
    assert_eq!(clients[1].get_json("/v1/connect/ca/roots")["ActiveRootID"], roots["ActiveRootID"]);
    wait_for(&clients[0], "/v1/catalog/service/consul", |servers| {
        servers.as_array().is_some_and(|all| {
            all.len() == 3 && all.iter().all(|it| it["Node"].as_str() > Some("new"))
        })
    });
    assert_refused(&new.servers[0], &["abort"], "switched already");
    move_back(&clients[0], &datacenter.consul, &datacenter.ca);
}

/// Checks that each of two agents finds what the other one registers, and that sessions get the
/// node of their agent.
fn register_on_both_sides(clients: &[Agent; 2]) {
    for (own, other, name) in
        [(&clients[0], &clients[1], "moved"), (&clients[1], &clients[0], "staying")]
    {
        let service = json!({"Name": name, "Port": 1, "Connect": {"SidecarService": {}}, "Check": {"TTL": "1h"}});
        own.put("/v1/agent/service/register", &service.to_string());
        for path in
            [format!("/v1/health/connect/{name}"), format!("/v1/health/connect/{name}?stale")]
        {
            wait_for(other, &path, |found| {
                found[0]["Service"]["Proxy"]["DestinationServiceName"] == name
            });
        }
    }
    clients[0].put("/v1/agent/service/deregister/moved", "");
    wait_for(&clients[1], "/v1/catalog/service/moved", |found| *found == json!([]));
    let session = create_session(&clients[0], "");
    assert_eq!(clients[1].get_json(&format!("/v1/session/info/{session}"))[0]["Node"], "c1");
    assert!(clients[0].get_json("/v1/agent/connect/ca/leaf/web")["CertPEM"].is_string());
}

/// Exports the state of Concord, and compares it with the state of a Consul that has restored it.
fn move_back(ours: &Agent, consul: &Program, ca: &TestCa) {
    ours.put(
        "/v1/config",
        r#"{"Kind":"proxy-defaults","Name":"global","Config":{"protocol":"http"}}"#,
    );
    ours.put("/v1/config", r#"{"Kind":"service-resolver","Name":"web","ConnectTimeout":"7s"}"#);
    ours.put("/v1/connect/intentions/exact?source=a&destination=web", r#"{"Action":"deny"}"#);
    ours.put("/v1/acl/policy", r#"{"Name":"reader","Rules":"key \"held\" { policy = \"read\" }"}"#);
    let token =
        ours.put("/v1/acl/token", r#"{"Policies":[{"Name":"reader"}],"ExpirationTTL":"1h"}"#);
    let token: Value = serde_json::from_str(&token).unwrap();
    let query = json!({"Name": "q", "Service": {"Service": "web"}}).to_string();
    assert_eq!(ours.request("POST", "/v1/query", query.as_bytes()).unwrap().status, 200);
    ours.put("/v1/kv/expiring?ttl=1h", "");
    let [saved, exported] = ["saved", "exported"].map(|name| ca.path(name).display().to_string());
    let _ = ours.output_of(&["snapshot", "save", &saved]);
    let to = format!("-to=1.{}", consul.version().1);
    let export = |flags: &[&str]| {
        ours.command(&[&["migrate", "export"], flags, &[&saved, &exported]].concat())
    };
    assert!(String::from_utf8_lossy(&export(&[&to]).stderr).contains("the TTLs of keys"));
    assert!(export(&["-partial", &to]).status.success());

    let l7 =
        json!({"Permissions": [{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]}).to_string();
    ours.put("/v1/connect/intentions/exact?source=b&destination=web", &l7);
    let state = std::fs::read(&exported).unwrap();
    std::fs::remove_file(&exported).unwrap();
    let _ = ours.output_of(&["snapshot", "save", &saved]);
    let refusal = export(&["-partial", "-to=1.8.7"]).stderr;
    let refusal = String::from_utf8_lossy(&refusal);
    assert!(refusal.contains("would not enforce the field Sources.Perm"), "{refusal}");
    ours.request("DELETE", "/v1/connect/intentions/exact?source=b&destination=web", b"").unwrap();

    // With the name of the lock's node, it does not remove that node after the restore.
    let id = format!(
        "-node-id={}",
        ours.get_json("/v1/agent/self")["Config"]["NodeID"].as_str().unwrap()
    );
    let theirs = Agent::server(consul, &["-node=c1", &id, &settings(ca)]);
    eventually("the restore", TIMEOUT, || {
        let response = theirs.request("PUT", "/v1/snapshot", &state)?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    let secret = token["SecretID"].as_str().unwrap();
    for (path, field) in [
        (&*format!("/v1/kv/held?token={secret}"), "/0/CreateIndex"),
        (&format!("/v1/acl/token/self?token={secret}"), "/ExpirationTime"),
        ("/v1/config/service-resolver/web", "/ConnectTimeout"),
        ("/v1/config/proxy-defaults/global", "/Config"),
        ("/v1/connect/intentions", "/0/Action"),
        ("/v1/connect/ca/roots", "/ActiveRootID"),
        ("/v1/session/node/c1?", "/0/Node"),
        ("/v1/query", "/0/ID"),
    ] {
        let wanted = ours
            .get_json(path)
            .pointer(field)
            .cloned()
            .unwrap_or_else(|| panic!("{path} lacks {field}"));
        wait_for(&theirs, path, |found| found.pointer(field) == Some(&wanted));
    }
    wait_for(&theirs, "/v1/agent/connect/ca/leaf/web", |leaf| leaf["CertPEM"].is_string());
    assert_eq!(theirs.request("PUT", "/v1/acl/bootstrap", b"").unwrap().status, 403);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn faults_and_mistakes_in_each_phase_lose_nothing() {
    let consul = Program::required_oracle();
    let mut datacenter = Datacenter::start(consul, 3);
    let mut client = datacenter.client("c1");
    let session = create_session(&client, "");
    client.put(&format!("/v1/kv/held?acquire={session}"), "first");

    let mut new = datacenter.new_servers(3, MANAGEMENT);
    complete(&new.servers[0], &["follow"]);
    replace(&mut client, &Program::ours());
    // The servers of Consul have a default token, which callers without a token must not get.
    assert_eq!(new.servers[0].request("PUT", "/v1/kv/held", b"forged").unwrap().status, 403);
    assert_eq!(
        new.servers[0].request("PUT", "/v1/acl/token?token=%20", b"{}").unwrap().status,
        403
    );
    for path in ["/v1/kv/a?ttl=1h", "/v1/kv/a/?move-from=held", "/v1/snapshot"] {
        assert!(
            client
                .request("PUT", path, b"")
                .unwrap()
                .text()
                .contains("until the migration is switched"),
            "{path}"
        );
    }

    wait_for_status(&client, |status| status["MovedClients"] == json!(["c1"]));
    assert_refused(&client, &["abort"], "these agents depend on the new servers: c1");
    let sidecar = json!({"SidecarService": {"Proxy": {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 9}]}}});
    let late = json!({"Name": "late", "Port": 1, "Connect": sidecar, "Check": {"TTL": "10m"}});
    // The token is newer than the copy.
    let token = datacenter.old.servers[0]
        .put("/v1/acl/token", r#"{"ServiceIdentities":[{"ServiceName":"late"}]}"#);
    let token: Value = serde_json::from_str(&token).unwrap();
    client.put(
        &format!("/v1/agent/service/register?token={}", token["SecretID"].as_str().unwrap()),
        &late.to_string(),
    );
    replace(&mut client, &datacenter.consul);
    let count = |path| client.get_json(path).as_object().unwrap().len();
    assert_eq!(
        (count("/v1/agent/services"), count("/v1/agent/checks")),
        (2, 3),
        "{}",
        client.log()
    );
    assert!(complete(&new.servers[0], &["abort"]).contains("aborted"));
    assert_refused(&new.servers[0], &["switch"], "was aborted");
    client.put("/v1/kv/while-aborted", "");
    let written = client.get_json("/v1/kv/while-aborted")[0]["ModifyIndex"].as_u64();
    complete(&new.servers[0], &["follow"]);
    let status = wait_for_status(&new.servers[0], |status| status["Phase"] == "following");
    assert!(status["SourceIndex"].as_u64() >= written, "the copy is outdated: {status}");
    replace(&mut client, &Program::ours());

    for cluster in [&mut datacenter.old, &mut new] {
        let leader = cluster.leader();
        cluster.servers[leader].kill();
        eventually("a write", TIMEOUT, || {
            put(client.address().port(8500), "/v1/kv/failover", "").ok_or(String::new())
        });
        cluster.servers[leader].restart();
    }

    let direct =
        create_session(&datacenter.old.servers[datacenter.old.leader()], r#"{"Name":"direct"}"#);
    eventually("a refusal", TIMEOUT, || match migrate(&client, &["switch"]) {
        (true, output) => panic!("{output}"),
        (false, output) if output.contains("the session \"direct\" belongs to Consul's server") => {
            Ok(())
        }
        (false, output) => Err(output),
    });
    client.put(&format!("/v1/session/destroy/{direct}"), "");

    // A stalled server is given up.
    for server in &datacenter.old.servers {
        server.signal(Signal::SIGSTOP);
        let index = wait_for_status(&client, |_| true)["SourceIndex"].as_u64().unwrap_or(0);
        wait_for_status(&client, |status| status["SourceIndex"].as_u64() > Some(index + 3));
        server.signal(Signal::SIGCONT);
    }

    // Without Consul, the copy answers stale reads, and no write is acknowledged.
    datacenter.old.servers.iter().for_each(|server| server.signal(Signal::SIGSTOP));
    assert_eq!(client.get_json("/v1/kv/held?stale")[0]["Session"], *session);
    assert!(client.request("PUT", "/v1/kv/lost", b"").unwrap().text().contains("unknown"));
    datacenter.old.servers.iter().for_each(|server| server.signal(Signal::SIGCONT));

    // The leader fails at some point of the switch.
    let leader = new.leader();
    std::thread::scope(|scope| {
        scope.spawn(|| migrate(&client, &["switch"]));
        put(client.address().port(8500), "/v1/kv/racing", "");
        new.servers[leader].kill();
    });
    assert!(complete(&client, &["switch"]).contains("switched"));
    datacenter.old.servers.clear();
    new.servers.iter_mut().for_each(Agent::restart);
    wait_for_status(&new.servers[0], |status| status["Phase"] == "switched");
    for key in ["while-aborted", "failover"] {
        wait_for(&client, &format!("/v1/kv/{key}"), |found| found[0]["Key"] == key);
    }
    assert_eq!(client.get_json("/v1/kv/held")[0]["Session"], *session);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn nothing_is_copied_with_a_wrong_token_to_open_servers_or_over_other_data() {
    let consul = Program::required_oracle();
    let datacenter = Datacenter::start(consul, 1);
    let expect = |agent: &Agent, path: &str, text: &str| {
        eventually(text, TIMEOUT, || {
            let answer = agent.request("GET", path, b"")?.text();
            if answer.contains(text) { Ok(()) } else { Err(answer) }
        });
    };
    let wrong = "11111111-2222-3333-4444-555555555555";
    let refused = datacenter.new_servers(1, wrong);
    expect(&refused.servers[0], "/v1/operator/migration", "it must be a management token");
    assert_ne!(refused.servers[0].request("PUT", "/v1/acl/bootstrap", b"").unwrap().status, 200);
    assert!(!refused.servers[0].log().contains(wrong));

    let source = datacenter.source(MANAGEMENT);
    let open = Agent::server(&Program::ours(), &["-node=open", &source]);
    expect(&open, "/v1/operator/migration", "acl.enabled = true");
    // Consul's server would use its own default token.
    assert_eq!(open.request("GET", "/v1/acl/tokens", b"").unwrap().status, 401);
    for token in ["", "%20", "%09", "%20%20", "%C2%A0"] {
        let response = open.request("PUT", &format!("/v1/kv/a?token={token}"), b"").unwrap();
        assert_eq!(response.status, 403, "{token}");
    }

    let dir = tempfile::tempdir().unwrap();
    let mut used = Agent::server(
        &Program::ours(),
        &["-node=used", &format!("-config-dir={}", dir.path().display())],
    );
    used.put("/v1/kv/own", "");
    std::fs::write(dir.path().join("migration.hcl"), source.trim_start_matches("-hcl=")).unwrap();
    used.restart();
    expect(&used, "/v1/operator/migration", "this cluster has its own data");
    assert_eq!(used.get_json("/v1/kv/own")[0]["Key"], "own");
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn more_watchers_than_consul_accepts_connections_do_not_block_writes() {
    let consul = Program::required_oracle();
    let datacenter = Datacenter::start(consul, 1);
    datacenter.old.servers[0].put("/v1/kv/watched", "old");
    let new = datacenter.new_servers(1, MANAGEMENT);
    let server = &new.servers[0];
    complete(server, &["follow"]);
    let path = format!("/v1/kv/watched?token={MANAGEMENT}");
    let index = server.request("GET", &path, b"").unwrap().index();
    // Each agent accepts 200 connections from one address.
    let mut clients = [datacenter.client("c1"), datacenter.client("c2")];
    clients.iter_mut().for_each(|client| replace(client, &Program::ours()));
    let watch = |number: usize| {
        let (address, path) =
            (clients[number % 2].address().port(8500), format!("{path}&raw&index={index}"));
        move || {
            http::request_within(TIMEOUT, address, "GET", &path, b"")
                .map(|response| response.text())
        }
    };
    let started = Instant::now();
    let watchers: Vec<_> = (0..260).map(|number| std::thread::spawn(watch(number))).collect();
    wait_for(&datacenter.old.servers[0], "/v1/agent/metrics", |metrics| {
        let is_full = |it: &Value| {
            it["Name"].as_str().unwrap().ends_with("queries_blocking")
                && it["Value"].as_f64() >= Some(90.0)
        };
        metrics["Gauges"].as_array().is_some_and(|all| all.iter().any(is_full))
    });
    // The only server of Consul pauses, as on a busy machine.
    datacenter.old.servers[0].signal(Signal::SIGSTOP);
    std::thread::sleep(Duration::from_millis(4500));
    datacenter.old.servers[0].signal(Signal::SIGCONT);
    server.put(&path, "new");
    for watcher in watchers {
        assert_eq!(watcher.join().unwrap().as_deref(), Ok("new"));
    }
    println!("260 watchers were answered after {:?}", started.elapsed());
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn a_client_with_auto_encrypt_finds_the_new_servers_and_keeps_its_slow_checks() {
    let consul = Program::required_oracle();
    let datacenter = Datacenter::start(consul, 1);
    let ca = datacenter.ca.path("ca.pem");
    let own = settings(&datacenter.ca)
        .replace(&datacenter.ca.config("agent"), &format!("ca_file = {ca:?}\n"))
        .replace("verify_incoming_rpc = true", "")
        .replace("ports { https = 8501 }", "");
    let checks = r#"-hcl=auto_encrypt { tls = true } enable_local_script_checks = true checks = [
        { id = "slow" name = "slow" args = ["sleep", "3"] interval = "1s" },
        { id = "ttl" name = "ttl" ttl = "10m" },
    ]"#;
    let mut client =
        Agent::start(&datacenter.consul, &["-node=c1", &datacenter.join(), &own, checks]);
    let new = datacenter.new_servers(1, MANAGEMENT);
    complete(&new.servers[0], &["follow"]);
    let passing = |checks: &Value, count| checks.to_string().matches("passing").count() >= count;
    wait_for(&client, "/v1/health/node/c1", |checks| passing(checks, 2));
    client.put("/v1/agent/check/pass/ttl", "");
    wait_for(&client, "/v1/health/node/c1?stale", |checks| passing(checks, 3));
    let session = create_session(&client, r#"{"NodeChecks":["serfHealth","slow","ttl"]}"#);
    let path = format!("/v1/session/info/{session}");
    wait_for(&new.servers[0], &format!("{path}?stale&token={MANAGEMENT}"), |found| {
        found[0]["ID"] == *session
    });
    replace(&mut client, &Program::ours());
    // Its first synchronization includes this service.
    client.put("/v1/agent/service/register", r#"{"Name":"after"}"#);
    wait_for(&client, "/v1/catalog/service/after", |found| found[0]["Node"] == "c1");
    assert_eq!(client.get_json(&path)[0]["ID"], *session);
}

/// Returns Consul with `count` random values of 500 kB under `large/`, and a server of Concord with
/// 512 MB and a quota of 28 MB that follows it.
fn with_large_values(count: usize) -> (Datacenter, Agent) {
    let datacenter = Datacenter::start(Program::required_oracle(), 1);
    (0..count).for_each(|number| put_large_value(&datacenter, number));
    let (join, source) = (datacenter.join(), datacenter.source(MANAGEMENT));
    let arguments = [
        "-server",
        "-node=new",
        "-bootstrap-expect=1",
        &join,
        &source,
        &settings(&datacenter.ca),
        "-hcl=limits { state_max_bytes = 28000000 }",
    ];
    let server = Agent::start(&Program::ours().with_memory(512), &arguments);
    (datacenter, server)
}

fn put_large_value(datacenter: &Datacenter, number: usize) {
    let mut value = vec![0; 500_000];
    SmallRng::seed_from_u64(number as u64).fill_bytes(&mut value);
    let response =
        datacenter.old.servers[0].request("PUT", &format!("/v1/kv/large/{number}"), &value);
    assert_eq!(response.unwrap().status, 200);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn the_responses_of_consul_do_not_add_up() {
    let (_datacenter, server) = with_large_values(24);
    complete(&server, &["follow"]);
    let before = peak_memory_mb(server.pid());
    let address = server.address().port(8500);
    let list = || http::request_within(TIMEOUT, address, "GET", "/v1/kv/large/?recurse", b"");
    let statuses = std::thread::scope(|scope| {
        let lists = [(); 24].map(|()| scope.spawn(|| list().map(|response| response.status)));
        lists.map(|list| list.join().unwrap())
    });
    // A busy Consul can be too slow for all of them.
    eventually("a complete list", 3 * TIMEOUT, || match list()? {
        response if response.status == 200 && response.body.len() > 16_000_000 => Ok(()),
        response => Err(response.text()),
    });
    let grown = peak_memory_mb(server.pid()).saturating_sub(before);
    assert!(grown < 200, "{grown} MB: {statuses:?}");
    let tree = json!({"KV": {"Verb": "get-tree", "Key": "large/"}});
    let trees = json!([tree, tree, tree, tree]).to_string();
    eventually("a refusal", 3 * TIMEOUT, || {
        let text = server.request("PUT", "/v1/txn", trees.as_bytes())?.text();
        if text.contains("exceeds the limit") { Ok(()) } else { Err(format!("{text:.200}")) }
    });
    eventually("a write", TIMEOUT, || put(address, "/v1/kv/small", "").ok_or(String::new()));
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn a_copy_needs_few_times_its_size_and_stops_at_the_quota() {
    let (datacenter, mut server) = with_large_values(60);
    let is_copied = |server: &Agent, number: usize| {
        let path = format!("/v1/kv/large/{number}?stale&keys");
        eventually("the copy", 8 * TIMEOUT, || {
            let response = server.request("GET", &format!("{path}&limit=1"), b"")?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
    };
    is_copied(&server, 59);
    put_large_value(&datacenter, 60);
    is_copied(&server, 60);
    let peak = peak_memory_mb(server.pid());
    println!("peak memory: {peak} MB");
    assert!(peak < 290, "{peak} MB");
    (61..70).for_each(|number| put_large_value(&datacenter, number));
    eventually("a refusal", 8 * TIMEOUT, || {
        let text = server.request("GET", "/v1/operator/migration", b"")?.text();
        if text.contains("raise both") { Ok(()) } else { Err(text) }
    });
    server.restart();
    is_copied(&server, 60);
}

/// Commands that must work while Consul owns the data. `$ID` is the last ID that was printed.
const COMMANDS: &str = "\
    acl policy create -name=p -rules=operator=\"read\"
    acl policy update -id=$ID -description=d
    acl policy read -name=p
    acl policy list
    acl role create -name=r -policy-name=p -service-identity=web -node-identity=n:dc1
    acl role update -id=$ID -description=d
    acl role list
    acl token create -policy-name=p -role-name=r -service-identity=web:dc1 -expires-ttl=1h
    acl token update -id=$ID -append-node-identity=n:dc1
    acl token clone -id=$ID
    acl token delete -id=$ID
    acl token update -id=anonymous -policy-name=p
    acl token list
    acl templated-policy list
    acl templated-policy preview -name=builtin/service -var=name:web
    acl auth-method create -name=m -type=jwt -max-token-ttl=1h -config=@$DIR/method
    acl auth-method update -name=m -description=d
    acl binding-rule create -method=m -bind-type=service -bind-name=web
    acl binding-rule update -id=$ID -description=d
    acl binding-rule delete -id=$ID
    acl auth-method delete -name=m
    acl role delete -name=r
    acl policy delete -name=p
    config write $DIR/proxy-defaults
    config write $DIR/service-defaults
    config write $DIR/service-resolver
    config write $DIR/service-splitter
    config write $DIR/service-router
    config write $DIR/terminating-gateway
    config delete -kind=terminating-gateway -name=global
    config write $DIR/ingress-gateway
    config list -kind=service-router
    config list -kind=service-intentions
    config read -kind=service-router -name=global
    config delete -kind=service-router -name=global
    intention create web db
    intention create -replace -meta=a=b web db
    intention check web db
    intention get web db
    intention match db
    intention list
    intention delete web db
    connect expose -ingress-gateway=global -service=web -port=81 -protocol=http
    connect ca get-config
    kv put a b
    kv export
    kv delete a
    lock job true
    catalog nodes
    peering list
    services exported-services
    operator autopilot set-config -max-trailing-logs=300
    operator autopilot set-config -max-trailing-logs=301
    operator autopilot get-config
    operator raft list-peers
    snapshot save $DIR/snapshot";

/// Returns Consul, and a server with a default token that follows it.
fn following() -> (Datacenter, Agent) {
    following_with(&[])
}

/// Like [`following`], with further arguments for that server.
pub fn following_with(more: &[&str]) -> (Datacenter, Agent) {
    let datacenter = Datacenter::start(Program::required_oracle(), 1);
    let arguments = [
        "-node=new",
        &datacenter.join(),
        &datacenter.source(MANAGEMENT),
        &settings(&datacenter.ca),
    ];
    let server = Agent::server(&Program::ours(), &[&arguments, more].concat());
    complete(&server, &["follow"]);
    (datacenter, server)
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn commands_work_while_following() {
    let (datacenter, server) = following();
    let dir = tempfile::tempdir().unwrap();
    let method = json!({"JWTValidationPubKeys": [tests::jwt::Signer::new().public_key]});
    std::fs::write(dir.path().join("method"), method.to_string()).unwrap();
    for (kind, fields) in [
        ("proxy-defaults", r#"config { protocol = "http" }"#),
        ("service-defaults", r#"protocol = "http" expose { paths = [{ path = "/" }] }"#),
        ("service-resolver", r#"connect_timeout = "1s" failover "*" { service = "b" }"#),
        ("service-splitter", "splits = [{ weight = 100 }]"),
        ("service-router", r#"routes = [{ destination { service = "b" num_retries = 1 } }]"#),
        ("ingress-gateway", r#"listeners { port = 80 protocol = "http" services { name = "b" } }"#),
        ("terminating-gateway", r#"services = [{ name = "c" }]"#),
    ] {
        std::fs::write(
            dir.path().join(kind),
            format!("kind = {kind:?} name = \"global\" {fields}"),
        )
        .unwrap();
    }
    let (mut id, mut failures) = (String::new(), Vec::new());
    for line in COMMANDS.lines() {
        let line = line.replace("$ID", &id).replace("$DIR", dir.path().to_str().unwrap());
        let output = server.command(&line.split_whitespace().collect::<Vec<_>>());
        if !output.status.success() {
            failures.push(format!("{line}: {}", String::from_utf8_lossy(&output.stderr)));
        }
        if let Some((_, rest)) = String::from_utf8_lossy(&output.stdout).split_once("ID:") {
            rest.split_whitespace().next().unwrap().clone_into(&mut id);
        }
    }
    assert!(failures.is_empty(), "{}", failures.concat());
    let autopilot = "/v1/operator/autopilot/configuration";
    let anonymous = server.request("PUT", &format!("{autopilot}?token=anonymous"), b"{}");
    assert_eq!(anonymous.unwrap().status, 403);
    complete(&server, &["switch"]);
    for agent in [&datacenter.old.servers[0], &server] {
        assert_eq!(agent.get_json(autopilot)["MaxTrailingLogs"], 301);
    }
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn requests_that_are_too_new_for_consul_do_not_reach_it() {
    let (datacenter, server) = following();
    // The built-in proxy accepts no connection until it has this response.
    assert_eq!(server.request("GET", "/v1/config/mesh/mesh", b"").unwrap().status, 404);
    let entry = "/v1/config/service-defaults/web";
    server.put("/v1/config", r#"{"Kind":"service-defaults","Name":"web"}"#);
    let refusal = server.request("DELETE", &format!("{entry}?cas=1"), b"").unwrap().text();
    let is_old = datacenter.consul.version() < (1, 11);
    assert_eq!(refusal.contains("after `consul migrate switch`"), is_old, "{refusal}");
    assert_eq!(server.get_json(entry)["Name"], "web");
    assert_eq!(server.get_json("/v1/acl/tokens?servicename=other"), json!([]));
    for (path, is_too_new) in
        [("/v1/catalog/services?filter=ServicePort==1", is_old), ("/v1/kv/?recurse&limit=1", true)]
    {
        let refusal = server.request("GET", &format!("{path}&consistent"), b"").unwrap().text();
        assert_eq!(refusal.contains("after `consul migrate switch`"), is_too_new, "{refusal}");
    }
    assert_eq!(server.get_json(&format!("{entry}?consistent"))["Name"], "web");
    let token = server.get_json("/v1/acl/token/self");
    let path = format!("/v1/acl/token/{}?expanded", token["AccessorID"].as_str().unwrap());
    assert_eq!(server.get_json(&path)["ExpandedPolicies"][0]["Name"], "global-management");
    assert_eq!(server.request("GET", &format!("{path}&token=anonymous"), b"").unwrap().status, 403);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn the_switch_names_the_services_of_old_servers() {
    let (datacenter, server) = following();
    datacenter.old.servers[0].put("/v1/agent/service/register", r#"{"Name":"vault"}"#);
    wait_for(&server, "/v1/catalog/service/vault", |found| found[0].is_object());
    wait_for_status(&server, |status| status["ConsulServers"][0].is_string());
    assert_refused(&server, &["switch"], "(vault), unless you move them");
    assert_refused(&server, &["switch"], "run `consul migrate switch -partial`");
    assert!(complete(&server, &["switch", "-partial"]).contains("switched"));
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn a_service_that_consul_has_deregistered_does_not_return() {
    let (datacenter, _server) = following();
    let mut client = datacenter.client("c1");
    client.put("/v1/agent/service/register", r#"{"Name":"web","Check":{"TTL":"1h"}}"#);
    replace(&mut client, &Program::ours());
    replace(&mut client, &datacenter.consul);
    client.put("/v1/agent/service/deregister/web", "");
    replace(&mut client, &Program::ours());
    for path in ["/v1/agent/services", "/v1/agent/checks"] {
        assert_eq!(client.get_json(path), json!({}));
    }
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn the_plan_names_the_services_of_old_servers() {
    let old = Agent::server(&Program::required_oracle(), &["-node=old"]);
    old.put("/v1/agent/service/register", r#"{"Name":"vault"}"#);
    wait_for(&old, "/v1/catalog/service/vault", |found| found[0].is_object());
    assert_refused(&old, &["plan"], "disappear with the server old: vault;");
}

/// Returns a server of Consul and the one that has replaced it, whose `migration` block is in
/// `dir`.
fn switched(dir: &std::path::Path) -> (Agent, Agent) {
    let old = Agent::server(&Program::required_oracle(), &["-node=old"]);
    let block = json!({"migration": {"addresses": [format!("http://{}:8500", old.address())]}});
    std::fs::write(dir.join("migration.json"), block.to_string()).unwrap();
    let new =
        Agent::server(&Program::ours(), &["-node=new", &format!("-config-dir={}", dir.display())]);
    new.put(&format!("/v1/agent/join/{}", old.address()), "");
    complete(&new, &["switch"]);
    (old, new)
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn an_old_server_can_be_pruned_right_after_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let (mut old, new) = switched(dir.path());
    old.kill();
    new.put("/v1/agent/force-leave/old?prune", "");
    for path in ["/v1/agent/members", "/v1/catalog/nodes"] {
        wait_for(&new, path, |all| all.is_array() && !all.to_string().contains("\"old\""));
    }
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn an_old_server_that_starts_again_draws_no_client_away() {
    let dir = tempfile::tempdir().unwrap();
    let (mut old, mut new) = switched(dir.path());
    let joins = [&old, &new].map(|server| format!("-retry-join={}", server.address()));
    let mut client = Agent::start(&Program::ours(), &["-node=c1", &joins[0], &joins[1]]);
    wait_for(&client, "/v1/health/node/c1", |checks| checks[0]["Status"] == "passing");
    let session = create_session(&client, "");
    client.put(&format!("/v1/kv/held?acquire={session}"), "");
    old.restart();
    old.wait_for_leader();
    std::fs::remove_file(dir.path().join("migration.json")).unwrap();
    new.kill();
    client.restart();
    wait_for(&client, "/v1/agent/members", |all| all[1].is_object());
    new.restart();
    wait_for(&new, "/v1/agent/members", |all| all[0]["Name"] == "c1" && all[0]["Status"] == 1);
    wait_for(&client, "/v1/kv/held", |found| found[0]["Session"] == *session);
    client.put(&format!("/v1/agent/join/{}", new.address()), "");
    assert_eq!(new.get_json("/v1/status/peers").as_array().unwrap().len(), 1);
}
