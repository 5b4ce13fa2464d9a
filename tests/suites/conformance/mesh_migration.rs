//! A service mesh of Consul 1.16 moves to Concord and back, with Envoy and Vault.
//!
//! `cargo xtask reference` runs these tests, and names the programs in `CONCORD_ENVOY` and
//! `CONCORD_VAULT`. Consul 1.8.7 lacks most of the mesh.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tests::dns::Question;
use tests::jwt::Signer;
use tests::proxies::{RunningEnvoy, http_at, register};
use tests::{Agent, LoopbackAddress, Program, Running, eventually, http};

use crate::live_migration::{
    Datacenter, MANAGEMENT, complete, create_session, replace, settings, wait_for,
};

const TIMEOUT: Duration = Duration::from_secs(90);
pub const GRPC: &str = "-hcl=ports { grpc = 8502 grpc_tls = -1 }";
/// Prefix of the names of the objects that are created after the switch.
const FRESH: &str = "fresh";

/// Ports of the client agent's address with a path, and the responses through the mesh: from a
/// sidecar, to a service behind the terminating gateway, and from the ingress and API gateways.
const CALLS: [(u16, &str, &str); 5] = [
    (9001, "/old/a", "200 api /a"),
    (9001, "/secret", "403"),
    (9002, "/", "200 external /"),
    (8080, "/", "200 api /"),
    (8081, "/", "200 api /"),
];

/// Returns config entries of all kinds that Consul 1.16 accepts, each after those that it needs.
fn entries(dir: &Path) -> Vec<Value> {
    let ca = tests::pki::TestCa::new("gateway");
    // Consul's API gateways only accept RSA keys.
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=shop.example"]);
    openssl.args(["-keyout", "shop.key", "-out", "shop.pem"]).current_dir(dir);
    assert!(openssl.output().expect("openssl runs").status.success());
    let [certificate, key] = ["shop.pem", "shop.key"].map(|it| tests::text_of(&dir.join(it)));
    let allowed = |name: &str| json!({"Name": name, "Action": "allow"});
    let rules = json!([
        {"Action": "deny", "HTTP": {"PathPrefix": "/secret"}},
        {"Action": "allow", "HTTP": {"PathPrefix": "/"}},
    ]);
    let passive = json!({"Interval": "22s", "MaxFailures": 7, "BaseEjectionTime": "40s"});
    let trusted = json!({"TrustedCA": {"InlineString": tests::text_of(&ca.path("ca.pem"))}});
    let cluster = json!({"ConnectTimeout": "4s", "TLSCertificates": trusted});
    let remote =
        json!({"URI": "https://127.0.0.1:1", "CacheDuration": "10m", "JWKSCluster": cluster});
    let cookie = json!({"Field": "cookie", "FieldValue": "s", "CookieConfig": {"TTL": "1h"}});
    let parent = |listener: &str| json!([{"Name": "edge", "SectionName": listener}]);
    let all = json!([
        ["proxy-defaults", "global", {"Config": {"protocol": "http", "local_connect_timeout_ms": 4000}}],
        ["mesh", "", {"TLS": {"Incoming": {"TLSMinVersion": "TLSv1_2"}}}],
        ["service-defaults", "db", {"Protocol": "tcp", "Meta": {"Timeout": "1s"}}],
        ["service-defaults", "web", {"UpstreamConfig": {"Defaults": {"PassiveHealthCheck": passive}}}],
        ["service-resolver", "api", {"ConnectTimeout": "7s", "RequestTimeout": "25s"}],
        ["service-resolver", "shop", {"LoadBalancer": {"Policy": "ring_hash", "HashPolicies": [cookie]}}],
        ["service-splitter", "split", {"Splits": [{"Weight": 66.67, "Service": "shop"}, {"Weight": 33.33}]}],
        ["service-router", "api", {"Routes": [{
            "Match": {"HTTP": {"PathPrefix": "/old/"}},
            "Destination": {"PrefixRewrite": "/", "RequestTimeout": "20s", "IdleTimeout": "1m0s"},
        }]}],
        ["service-intentions", "api", {"Sources": [
            {"Name": "web", "Permissions": rules}, allowed("ingress"), allowed("edge"),
        ]}],
        ["service-intentions", "external", {"Sources": [allowed("web")]}],
        ["jwt-provider", "idp", {"Issuer": "idp", "JSONWebKeySet": {"Remote": remote}}],
        ["exported-services", "default", {"Services": [{"Name": "db", "Consumers": [{"Peer": "p"}]}]}],
        ["terminating-gateway", "egress", {"Services": [{"Name": "external"}]}],
        ["ingress-gateway", "ingress", {"Listeners": [
            {"Port": 8080, "Protocol": "http", "Services": [{"Name": "api", "Hosts": ["*"]}]},
        ]}],
        ["inline-certificate", "shop", {"Certificate": certificate, "PrivateKey": key}],
        ["api-gateway", "edge", {"Listeners": [
            {"Name": "http", "Port": 8081, "Protocol": "http"},
            {"Name": "tcp", "Port": 8082, "Protocol": "tcp", "TLS": {"Certificates": [{"Name": "shop"}]}},
        ]}],
        ["http-route", "api", {"Parents": parent("http"), "Rules": [{"Services": [{"Name": "api"}]}]}],
        ["tcp-route", "db", {"Parents": parent("tcp"), "Services": [{"Name": "db"}]}],
    ]);
    let entry = |row: &Value| {
        let mut entry = row[2].clone();
        entry["Kind"] = row[0].clone();
        if row[1] != "" {
            entry["Name"] = row[1].clone();
        }
        entry
    };
    all.as_array().expect("a list").iter().map(entry).collect()
}

fn post(agent: &Agent, path: &str, body: &Value) {
    agent.request_with_retry("POST", path, body.to_string().as_bytes());
}

/// Writes objects of all kinds through an agent. Returns the paths of the reads that show them.
fn fill(agent: &Agent, dir: &Path) -> Vec<String> {
    let mut paths = Vec::new();
    for entry in entries(dir) {
        agent.put("/v1/config", &entry.to_string());
        paths.push(format!("/v1/config/{}", entry["Kind"].as_str().expect("a kind")));
    }
    let keys = json!({"JWTValidationPubKeys": [Signer::new().public_key], "ClockSkewLeeway": 30});
    let probe = json!({"HTTP": "http://a", "Interval": "30s", "Header": {"Timeout": ["1s"]}});
    let external = json!({
        "Node": "outside", "Address": agent.address().to_string(),
        "Service": {"Service": "external", "Port": 5001, "Meta": {"Interval": "1s"}},
        "Check": {"Name": "probe", "Status": "passing", "Definition": probe},
    });
    let role = json!({"Name": "r", "Policies": [{"Name": "team/read"}]});
    for (path, body) in [
        ("catalog/register", external),
        ("acl/policy", json!({"Name": "team/read", "Rules": r#"key "held" { policy = "read" }"#})),
        ("acl/role", role),
        ("acl/token", json!({"Roles": [{"Name": "r"}], "ExpirationTTL": "720h"})),
        (
            "acl/auth-method",
            json!({"Name": "m", "Type": "jwt", "MaxTokenTTL": "72h", "Config": keys}),
        ),
        ("acl/binding-rule", json!({"AuthMethod": "m", "BindType": "role", "BindName": "r"})),
    ] {
        agent.put(&format!("/v1/{path}"), &body.to_string());
    }
    let by_id = json!({"SourceName": "web", "DestinationName": "db", "Action": "allow"});
    post(agent, "/v1/connect/intentions", &by_id);
    let query = json!({"Name": "q", "Service": {"Service": "api"}, "DNS": {"TTL": "10s"}});
    post(agent, "/v1/query", &query);
    let session = create_session(agent, r#"{"Name": "holder", "LockDelay": "3s"}"#);
    assert_eq!(agent.put(&format!("/v1/kv/held?acquire={session}"), "mine").trim(), "true");
    let others = "acl/auth-method/m acl/binding-rules acl/policy/name/team%2Fread acl/roles \
        acl/tokens catalog/node/c1 catalog/node/outside connect/intentions health/node/c1 \
        health/node/outside kv/held operator/autopilot/configuration query session/list";
    paths.extend(others.split(' ').map(|path| format!("/v1/{path}")));
    paths
}

/// Returns the values in a response by their paths, without those that are empty, that change by
/// themselves, or that belong to fresh objects.
fn flatten(path: &str, value: &Value, into: &mut BTreeMap<String, Value>) {
    const CHANGING: [&str; 6] =
        ["CreateIndex", "Hash", "LastTransitionTime", "ModifyIndex", "Output", "consul-version"];
    const IDS: [&str; 6] =
        ["AccessorID", "CheckID", "SourceName", "DestinationName", "Name", "Type"];
    match value {
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(name, _)| !CHANGING.contains(&name.as_str()));
            kept.for_each(|(name, field)| flatten(&format!("{path}.{name}"), field, into));
        }
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                let ids = IDS.iter().filter_map(|id| item[id].as_str()).collect::<String>();
                let id = if ids.is_empty() || path.ends_with("Conditions") {
                    at.to_string()
                } else {
                    ids
                };
                flatten(&format!("{path}[{id}]"), item, into);
            }
        }
        _ if value.is_null() || *value == false || *value == 0 || *value == "" => {}
        _ if *value == "0s" || *value == "0001-01-01T00:00:00Z" || path.contains(FRESH) => {}
        _ => {
            // A time can have trailing zeros.
            let time = value.as_str().and_then(model::Timestamp::parse);
            into.insert(path.to_owned(), time.map_or_else(|| value.clone(), |it| it.0.into()));
        }
    }
}

fn answers(agent: &Agent, paths: &[String]) -> Result<BTreeMap<String, Value>, String> {
    let mut all = BTreeMap::new();
    for path in paths {
        let response = agent.request("GET", path, b"")?;
        let json = serde_json::from_slice(&response.body).map_err(|_| response.text())?;
        flatten(path, &json, &mut all);
    }
    let roots = agent.request("GET", "/v1/connect/ca/roots", b"")?;
    let roots: Value = serde_json::from_slice(&roots.body).map_err(|_| roots.text())?;
    all.extend(["ActiveRootID", "TrustDomain"].map(|name| (name.to_owned(), roots[name].clone())));
    for service in ["api", "db", "web"] {
        let question = format!("{service}.virtual.consul A");
        let answer = Question::parse(&question).send_request(agent.address().port(8600))?;
        let address =
            answer.split_whitespace().find(|word| word.parse::<std::net::Ipv4Addr>().is_ok());
        all.insert(question, address.ok_or(answer.clone())?.into());
    }
    Ok(all)
}

/// Waits until an agent gives all these answers, and returns its own.
fn until_answers(
    agent: &Agent,
    paths: &[String],
    wanted: &BTreeMap<String, Value>,
) -> BTreeMap<String, Value> {
    eventually("the same answers", TIMEOUT, || {
        let found = answers(agent, paths)?;
        let other = wanted.iter().filter(|(path, value)| found.get(*path) != Some(value));
        let lines =
            other.map(|(path, value)| format!("\n{path}: {value} -> {:?}", found.get(path)));
        Some(lines.collect::<String>()).filter(|it| !it.is_empty()).map_or(Ok(found), Err)
    })
}

fn call(address: SocketAddr, path: &str) -> Result<String, String> {
    let response = http::request(address, "GET", path, &[], b"")?;
    let body = if response.status == 200 { response.text() } else { String::new() };
    Ok(format!("{} {body}", response.status).trim().to_owned())
}

pub fn check_calls(address: LoopbackAddress, calls: &[(u16, &str, &str)]) -> Result<(), String> {
    calls.iter().try_for_each(|(port, path, wanted)| match call(address.port(*port), path) {
        Ok(found) if found == *wanted => Ok(()),
        found => Err(format!("port {port}, {path}: {found:?}")),
    })
}

/// Starts the services, their sidecars and the gateways on a client agent.
fn start_mesh(client: &Agent, dir: &Path) -> Vec<RunningEnvoy> {
    let address = client.address();
    http_at(address.port(5000), "api");
    http_at(address.port(5001), "external");
    register(client, "api", 5000, 21000, &[]);
    register(client, "web", 81, 21001, &[("api", 9001), ("external", 9002), (FRESH, 9003)]);
    let mut envoys = vec![sidecar(client, "api", 19000, dir), sidecar(client, "web", 19001, dir)];
    for (kind, name, port) in
        [("ingress", "ingress", 8440), ("terminating", "egress", 8441), ("api", "edge", 8442)]
    {
        let own = address.port(port).to_string();
        let flags = ["-gateway", kind, "-register", "-service", name, "-address", &own];
        // Consul does not know that the address of the test can be bound.
        let bind = format!("own={own}");
        let flags = [&flags[..], &["-bind-address", &bind]].concat();
        envoys.push(envoy(client, &flags, MANAGEMENT, port + 11_000, dir));
    }
    envoys
}

/// Starts a sidecar with a token of its own.
fn sidecar(client: &Agent, service: &str, admin: u16, dir: &Path) -> RunningEnvoy {
    let secret = format!("00000000-0000-4000-8000-0000000{admin}");
    let identities = [json!({"ServiceName": service})];
    let mut token = json!({"SecretID": secret, "ServiceIdentities": identities});
    token["AccessorID"] = secret.replace("-4000-", "-4001-").into();
    client.put("/v1/acl/token", &token.to_string());
    envoy(client, &["-sidecar-for", service], &secret, admin, dir)
}

fn envoy(client: &Agent, flags: &[&str], token: &str, admin: u16, dir: &Path) -> RunningEnvoy {
    // Consul would look for the agent at 127.0.0.1.
    let grpc = client.address().port(8502).to_string();
    let flags = [flags, &["-token", token, "-grpc-addr", &grpc]].concat();
    RunningEnvoy::start_as(client, &flags, admin, dir)
}

fn exported(agent: &Agent, dir: &Path, flags: &[&str]) -> Vec<u8> {
    let [saved, exported] = ["saved", "exported"].map(|name| dir.join(name).display().to_string());
    let _ = agent.output_of(&["snapshot", "save", &saved]);
    let _ = agent
        .output_of(&[&["migrate", "export", "-to=1.16.4"], flags, &[&saved, &exported]].concat());
    std::fs::read(exported).expect("the export")
}

fn restore(server: &Agent, snapshot: &[u8]) {
    eventually("the restore", TIMEOUT, || {
        let response = server.request("PUT", "/v1/snapshot", snapshot)?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
}

/// Sets a flag when it is dropped, also if the test fails.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Moves a datacenter with one client agent to Concord while requests flow, and then back.
fn move_there_and_back(mut datacenter: Datacenter, mut client: Agent) {
    let dir = tempfile::tempdir().expect("a folder");
    let (dir, address) = (dir.path(), client.address());
    let paths = fill(&client, dir);
    let mut envoys = start_mesh(&client, dir);
    eventually("the mesh of Consul", TIMEOUT, || check_calls(address, &CALLS));
    wait_for(&client, "/v1/health/node/c1", |it| !it.to_string().contains("critical"));
    let before = eventually("the answers", TIMEOUT, || answers(&client, &paths));
    println!("{}", complete(&client, &["plan"]));

    let is_done = AtomicBool::new(false);
    let (mut new, (rounds, faults)) = std::thread::scope(|scope| {
        let stop = SetOnDrop(&is_done);
        let traffic = scope.spawn(|| {
            let (mut rounds, mut faults) = (0, Vec::new());
            while !is_done.load(Ordering::Relaxed) {
                rounds += 1;
                faults.extend(check_calls(address, &CALLS).err());
                std::thread::sleep(Duration::from_millis(50));
            }
            (rounds, faults)
        });
        let new = datacenter.new_servers(datacenter.old.servers.len(), MANAGEMENT);
        complete(&new.servers[0], &["follow"]);
        replace(&mut client, &Program::ours());
        wait_for(&client, "/v1/agent/connect/proxies", |all| all[4].is_object());
        wait_for(&client, "/v1/agent/connect/ca/leaf/db", |leaf| leaf["CertPEM"].is_string());
        complete(&new.servers[0], &["switch"]);
        datacenter.old.servers.iter_mut().for_each(Agent::kill);
        // The running sidecar of `web` must learn of this service, and trust its certificate.
        http_at(address.port(5002), FRESH);
        register(&client, FRESH, 5002, 21002, &[]);
        let path = format!("/v1/connect/intentions/exact?source=web&destination={FRESH}");
        client.put(&path, r#"{"Action": "allow"}"#);
        envoys.push(sidecar(&client, FRESH, 19002, dir));
        eventually("a new service", TIMEOUT, || {
            check_calls(address, &[(9003, "/", "200 fresh /")])
        });
        wait_for(&client, "/v1/agent/connect/proxies", |all| {
            all.as_array().is_some_and(|all| all.iter().all(|it| it["Rejected"] == json!([])))
        });
        drop(stop);
        (new, traffic.join().expect("the traffic"))
    });
    println!("{rounds} rounds of requests through the mesh, {} faults", faults.len());
    assert_eq!(faults.first(), None);

    // The terminating gateway no longer has the listener that Consul gave it.
    let intention = "/v1/connect/intentions/exact?source=web&destination=external";
    for (action, wanted) in [("deny", "403"), ("allow", CALLS[2].2)] {
        client.put(intention, &json!({"Action": action}).to_string());
        eventually(action, TIMEOUT, || check_calls(address, &[(9002, "/", wanted)]));
    }

    client.put(&format!("/v1/kv/{FRESH}"), "after the switch");
    let snapshot = exported(&client, dir, &[]);
    new.servers.clear();
    datacenter.old.servers.iter_mut().for_each(Agent::restart);
    restore(&datacenter.old.servers[0], &snapshot);
    replace(&mut client, &datacenter.consul);
    wait_for(&client, &format!("/v1/kv/{FRESH}"), |found| found[0].is_object());
    let mut after = until_answers(&client, &paths, &before);
    // The token of the new sidecar, and the default checks that Consul adds to sidecars when it
    // starts.
    after.retain(|path, _| !path.contains("000000019002") && !path.contains("-sidecar-proxy:"));
    // The export spells out the protocol that `web` inherits, because Consul 1.16 would use tcp.
    assert_eq!(after.remove("/v1/config/service-defaults[web].Protocol"), Some(json!("http")));
    assert_eq!(after.keys().find(|path| !before.contains_key(*path)), None);
    // Consul configures the proxies again, and updates the intentions that it has restored.
    client.put("/v1/connect/intentions/exact?source=edge&destination=api", r#"{"Action": "deny"}"#);
    let calls = [&CALLS[..4], &[(8081, "/", "403"), (9003, "/", "200 fresh /")]].concat();
    eventually("the mesh of Consul", TIMEOUT, || check_calls(address, &calls));
}

fn client_of(datacenter: &Datacenter, settings: &str) -> Agent {
    let client =
        Agent::start(&datacenter.consul, &["-node=c1", GRPC, &datacenter.join(), settings]);
    wait_for(&client, "/v1/health/node/c1", |checks| checks[0]["Status"] == "passing");
    client
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn a_mesh_with_gateways_moves_to_concord_and_back() {
    let consul = Program::reference();
    let datacenter = Datacenter::start(consul, 3);
    let client = client_of(&datacenter, &settings(&datacenter.ca));
    move_there_and_back(datacenter, client);
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn a_mesh_with_its_authority_in_vault_moves_to_concord_and_back() {
    let consul = Program::reference();
    let (dir, address) = (tempfile::tempdir().unwrap(), LoopbackAddress::free().port(8200));
    let mut command = Command::new(std::env::var_os("CONCORD_VAULT").expect("CONCORD_VAULT"));
    command.args(["server", "-dev", "-dev-root-token-id=root"]).env("HOME", dir.path());
    let log = dir.path().join("log");
    let _vault = Running::start(command.arg(format!("-dev-listen-address={address}")), &log);
    eventually("Vault", TIMEOUT, || {
        let response =
            http::request(address, "GET", "/v1/sys/mounts", &[("X-Vault-Token", "root")], b"")?;
        if response.status == 200 { Ok(()) } else { Err(tests::text_of(&log)) }
    });
    let provider = format!(
        r#"connect {{ ca_provider = "vault" ca_config {{ address = "http://{address}" token = "root"
           root_pki_path = "connect-root" intermediate_pki_path = "connect-dc1" }} }}"#
    );
    let datacenter = Datacenter::start_with(consul, 1, &provider);
    let client = client_of(&datacenter, &settings(&datacenter.ca));
    move_there_and_back(datacenter, client);
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn a_client_with_auto_config_moves_to_concord_and_back_without_its_jwt() {
    let consul = Program::reference();
    let (dir, signer) = (tempfile::tempdir().unwrap(), Signer::new());
    let authorization = format!(
        r#"auto_config {{ authorization {{ enabled = true static {{
           jwt_validation_pub_keys = [{:?}] bound_audiences = ["consul"] }} }} }}"#,
        signer.public_key
    );
    let datacenter = Datacenter::start_with(consul, 1, &authorization);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let jwt = dir.path().join("jwt");
    std::fs::write(&jwt, signer.sign(&json!({"aud": "consul", "iat": now, "exp": now + 600})))
        .unwrap();
    let (ca, server) = (datacenter.ca.path("ca.pem"), datacenter.old.servers[0].address());
    let own = format!(
        r#"-hcl=ca_file = {ca:?} verify_outgoing = true verify_server_hostname = true
        disable_update_check = true retry_interval = "1s" gossip_lan {{ suspicion_mult = 15 }}
        acl {{ tokens {{ default = "{MANAGEMENT}" }} }}
        auto_config {{ enabled = true intro_token_file = {jwt:?} server_addresses = ["{server}"] }}"#
    );
    let client = client_of(&datacenter, &own);
    std::fs::write(&jwt, "expired").unwrap();
    move_there_and_back(datacenter, client);
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn consul_restores_the_data_that_concord_has_created() {
    let consul = Program::reference();
    let (dir, ca) = (tempfile::tempdir().unwrap(), tests::pki::TestCa::new("migration"));
    ca.issue("agent", &["server.dc1.consul"], 2100);
    let arguments = ["-node=c1", "-node-id=00000000-0000-4000-8000-0000000000c1", &settings(&ca)];
    let ours = Agent::server(&Program::ours(), &arguments);
    wait_for(&ours, "/v1/health/node/c1", |checks| checks[0]["Status"] == "passing");
    let mut paths = fill(&ours, dir.path());
    // Each server registers itself, and removes what its agent does not have.
    paths.retain(|path| !path.ends_with("/c1"));
    let target = "127.0.0.1:1";
    let checks = json!([
        {"HTTP": "http://a", "Method": "PUT", "TLSServerName": "a"}, {"TCP": target, "TCPUseTLS": true},
        {"UDP": target}, {"GRPC": target}, {"H2PING": target}, {"OSService": "a"},
        {"ScriptArgs": ["true"], "DockerContainerID": "a"}, {"AliasService": "a"}, {"TTL": "1m"},
    ]);
    for (number, definition) in checks.as_array().unwrap().iter().enumerate() {
        let mut check = json!({"Name": format!("c{number}"), "Interval": "9s", "Timeout": "2s"});
        check["Definition"] = definition.clone();
        check["Definition"]["Timeout"] = "2s".into();
        let body = json!({"Node": "outside", "SkipNodeUpdate": true, "Check": check});
        ours.put("/v1/catalog/register", &body.to_string());
    }
    let mut rotation = ours.get_json("/v1/connect/ca/configuration");
    rotation["Config"]["PrivateKeyBits"] = 384.into();
    ours.put("/v1/connect/ca/configuration", &rotation.to_string());
    let mut wanted = answers(&ours, &paths).unwrap();
    // Both compute the conditions, in another order.
    wanted.retain(|path, _| !path.contains(".Status.Conditions"));

    // Consul validates this during the restore.
    let labeled = json!({"Service": "labeled", "Meta": {"app.kubernetes.io/name": "a"}});
    let labeled = json!({"Node": "labeled", "Address": "10.0.0.1", "Service": labeled});
    ours.put("/v1/catalog/register", &labeled.to_string());

    let mut theirs = Agent::server(&consul, &arguments);
    restore(&theirs, &exported(&ours, dir.path(), &["-partial"]));
    until_answers(&theirs, &paths, &wanted);
    theirs.restart();
    until_answers(&theirs, &paths, &wanted);
    wait_for(&theirs, "/v1/agent/connect/ca/leaf/web", |leaf| leaf["CertPEM"].is_string());
    for route in ["http-route/api", "tcp-route/db"] {
        wait_for(&theirs, &format!("/v1/config/{route}"), |route| {
            let conditions = route["Status"]["Conditions"].as_array().into_iter().flatten();
            conditions.filter(|it| it["Status"] == "True").count() == 2
        });
    }
    let intention = theirs.get_json("/v1/connect/intentions/exact?source=web&destination=db");
    let denial = json!({"SourceName": "web", "DestinationName": "db", "Action": "deny"});
    let id = intention["ID"].as_str().unwrap();
    theirs.put(&format!("/v1/connect/intentions/{id}"), &denial.to_string());
    theirs.put("/v1/connect/intentions/exact?source=web&destination=api", r#"{"Action": "deny"}"#);
}
