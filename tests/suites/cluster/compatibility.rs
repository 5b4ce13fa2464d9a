//! Tests of input that Consul accepts, and of commands and fields of its newer versions.

use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tests::pki::TestCa;
use tests::{Agent, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(60);
const ROOT: &str = "6d1b9c5e-0000-4000-8000-000000000001";

/// Starts a server with ACLs, whose default token may do everything.
fn server_with_acls() -> Agent {
    let acl = format!(
        r#"-hcl=acl {{ enabled = true tokens {{ initial_management = "{ROOT}" default = "{ROOT}" }} }}"#
    );
    let agent = Agent::server(&Program::ours(), &["-node=n1", &acl]);
    eventually("the management token", TIMEOUT, || {
        let response = agent.request("GET", "/v1/acl/tokens", b"")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    agent
}

fn create(agent: &Agent, path: &str, body: &Value) -> Value {
    serde_json::from_str(&agent.put_with_retry(path, &body.to_string())).unwrap()
}

/// Function that spells a field in another way.
type Spelling = fn(&str, Value) -> (String, Value);

const SPELLINGS: [Spelling; 6] = [
    |name, value| (name.to_lowercase(), value),
    |name, value| (name.to_uppercase(), value),
    |name, value| {
        (
            name.chars()
                .flat_map(|it| it.is_uppercase().then_some('_').into_iter().chain([it]))
                .collect(),
            value,
        )
    },
    |name, value| {
        (
            name.to_owned(),
            if value.is_number() || value.is_boolean() { json!(value.to_string()) } else { value },
        )
    },
    |name, value| (name.to_owned(), if value.is_object() { json!([value]) } else { value }),
    |name, value| {
        (
            name.to_owned(),
            if value.is_array() && value.get(1).is_none() { value[0].clone() } else { value },
        )
    },
];

/// Applies a spelling to all fields. Names in lower case are keys of maps, which stay as they are.
fn respell(value: &Value, spelling: Spelling) -> Value {
    let field = |(name, value): (&String, &Value)| {
        if name.starts_with(char::is_uppercase) {
            spelling(name, respell(value, spelling))
        } else {
            (name.clone(), value.clone())
        }
    };
    match value {
        Value::Array(items) => items.iter().map(|item| respell(item, spelling)).collect(),
        Value::Object(fields) => fields.iter().map(field).collect(),
        other => other.clone(),
    }
}

fn without_generated_values(value: &Value) -> Value {
    let is_kept = |name: &str| {
        !name.ends_with("Index")
            && !["ID", "AccessorID", "SecretID", "CreateTime", "Hash"].contains(&name)
    };
    match value {
        Value::Array(items) => items.iter().map(without_generated_values).collect(),
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| is_kept(name))
            .map(|(name, it)| (name, without_generated_values(it)))
            .collect(),
        other => other.clone(),
    }
}

/// Method, path and body of a write, and the path that reads the object, with `$` for its ID.
type Case = (&'static str, &'static str, Value, &'static str);

fn cases(agent: &Agent) -> Vec<Case> {
    let proxy = json!({"DestinationServiceName": "db", "Upstreams": [{"DestinationName": "a", "LocalBindPort": 1}]});
    let service = json!({"Service": "web", "Tags": ["a"], "Port": 80, "EnableTagOverride": true, "Meta": {"a_b": "1"}});
    let check =
        json!({"CheckID": "c", "Name": "c", "Definition": {"TCP": "a:1", "Interval": "5s"}});
    let session = create(agent, "/v1/session/create", &json!({}));
    vec![
        (
            "PUT",
            "catalog/register",
            json!({"Node": "x", "Address": "1", "Service": service}),
            "catalog/node/x",
        ),
        (
            "PUT",
            "catalog/register",
            json!({"Node": "y", "Address": "1", "Checks": [check]}),
            "health/node/y",
        ),
        (
            "PUT",
            "agent/service/register",
            json!({"Name": "p", "Kind": "connect-proxy", "Port": 2, "Proxy": proxy, "Weights": {"Passing": 3}}),
            "agent/service/p",
        ),
        (
            "PUT",
            "txn",
            json!([{"KV": {"Verb": "set", "Key": "k", "Value": "eA==", "Flags": 7}}]),
            "kv/k",
        ),
        (
            "PUT",
            "session/create",
            json!({"LockDelay": "2s", "NodeChecks": ["serfHealth"]}),
            "session/info/$",
        ),
        (
            "POST",
            "query",
            json!({"Session": session["ID"], "Service": {"Service": "w", "OnlyPassing": true, "Failover": {"NearestN": 2}}}),
            "query/$",
        ),
        (
            "PUT",
            "acl/token",
            json!({"Local": true, "ServiceIdentities": [{"ServiceName": "w"}]}),
            "acl/token/$",
        ),
        (
            "PUT",
            "config",
            json!({"Kind": "service-resolver", "Name": "r", "Subsets": {"v": {"OnlyPassing": true}}, "ConnectTimeout": "3s"}),
            "config/service-resolver/r",
        ),
    ]
}

/// Writes a body, and returns the stored object or the error.
fn stored(agent: &Agent, (method, path, _, read): &Case, body: &Value) -> Result<Value, String> {
    let response = agent.request(method, &format!("/v1/{path}"), body.to_string().as_bytes())?;
    if response.status != 200 {
        return Err(response.text());
    }
    let created: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let id = created["AccessorID"].as_str().or(created["ID"].as_str()).unwrap_or_default();
    Ok(without_generated_values(&agent.get_json(&format!("/v1/{}", read.replace('$', id)))))
}

/// Returns whether our object has all values of Consul 1.8.7. Newer versions have more fields and
/// another hash.
fn includes(ours: &Value, theirs: &Value) -> bool {
    match theirs {
        Value::Object(fields) => fields.iter().all(|(name, it)| {
            ["ContentHash", "Session"].contains(&name.as_str()) || includes(&ours[name], it)
        }),
        Value::Array(items) => items.iter().enumerate().all(|(at, item)| includes(&ours[at], item)),
        value => ours == value || !model::protection::is_set(value),
    }
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn every_spelling_that_consul_understands_stores_what_consul_stores() {
    let acl = format!(
        r#"-hcl=primary_datacenter = "dc1" acl {{ enabled = true tokens {{ master = "{ROOT}" default = "{ROOT}" }} }}"#
    );
    let (ours, theirs) =
        (server_with_acls(), Agent::server(&Program::required_oracle(), &["-node=n1", &acl]));
    eventually("the ACLs of Consul", TIMEOUT, || {
        let response = theirs.request("PUT", "/v1/acl/token", b"{}")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    [&ours, &theirs].iter().for_each(|agent| agent.wait_until_registered("n1"));
    let mut compared = 0;
    for (our_case, their_case) in cases(&ours).iter().zip(&cases(&theirs)) {
        let expected = stored(&theirs, their_case, &their_case.2).expect("the usual spelling");
        for spelling in SPELLINGS {
            if stored(&theirs, their_case, &respell(&their_case.2, spelling)).as_ref()
                == Ok(&expected)
            {
                let found = stored(&ours, our_case, &respell(&our_case.2, spelling));
                assert!(
                    found.as_ref().is_ok_and(|found| includes(found, &expected)),
                    "{found:?}\n{expected}"
                );
                compared += 1;
            }
        }
    }
    println!("Consul understands {compared} spellings, and Concord stores the same for each");
    assert!(compared >= 16);
}

#[test]
fn every_spelling_of_a_body_stores_the_same() {
    let agent = server_with_acls();
    agent.wait_until_registered("n1");
    for case @ (_, _, body, _) in &cases(&agent) {
        let expected = stored(&agent, case, body).expect("the usual spelling");
        for body in SPELLINGS.map(|spelling| respell(body, spelling)) {
            assert_eq!(stored(&agent, case, &body).as_ref(), Ok(&expected), "{body}");
        }
    }
    let refused = agent
        .request("PUT", "/v1/acl/token", br#"{"ServiceIdentities":[{"Datacentres":["a"]}]}"#)
        .unwrap();
    assert!(
        refused.status == 400 && refused.text().contains("ServiceIdentities[0].Datacentres"),
        "{}",
        refused.text()
    );
}

#[test]
fn auth_methods_accept_any_spelling_and_still_hide_their_secrets() {
    let agent = server_with_acls();
    let key = tests::jwt::Signer::new().public_key;
    let config = json!({"JWTValidationPubkeys": key, "boundIssuer": "me"});
    create(&agent, "/v1/acl/auth-method", &json!({"Name": "jwt", "Type": "jwt", "Config": config}));
    let twice = json!({"JWTValidationPubKeys": key, "BoundIssuer": "me", "bound_issuer": ""});
    let twice = json!({"Name": "twice", "Type": "jwt", "Config": twice}).to_string();
    assert!(
        agent
            .request("PUT", "/v1/acl/auth-method", twice.as_bytes())
            .unwrap()
            .text()
            .contains("repeated field")
    );
    let account = tests::jwt::Signer::new().sign(&json!({}));
    let config = json!({"host": "https://127.0.0.1:1", "ca_cert": "-----BEGIN CERTIFICATE-----", "service_account_jwt": account});
    create(
        &agent,
        "/v1/acl/auth-method",
        &json!({"Name": "k8s", "Type": "kubernetes", "Config": config}),
    );
    create(&agent, "/v1/acl/policy", &json!({"Name": "reader", "Rules": "acl = \"READ\""}));
    let reader = create(&agent, "/v1/acl/token", &json!({"Policies": [{"Name": "reader"}]}));
    let shown = agent.get_json(&format!(
        "/v1/acl/auth-method/k8s?token={}",
        reader["SecretID"].as_str().unwrap()
    ));
    assert_eq!(shown["Config"]["service_account_jwt"], "<hidden>");
}

#[test]
fn token_commands_append_and_keep_what_is_not_named() {
    let agent = server_with_acls();
    for name in ["a", "b"] {
        create(&agent, "/v1/acl/policy", &json!({"Name": name}));
    }
    let token = json!({"Policies": [{"Name": "a"}], "ServiceIdentities": [{"ServiceName": "web"}]});
    let token = create(&agent, "/v1/acl/token", &token);
    let accessor = token["AccessorID"].as_str().unwrap();
    let (flag, path) = (format!("-accessor-id={accessor}"), format!("/v1/acl/token/{accessor}"));
    let update = |flags: &[&str]| {
        let is_done =
            agent.command(&[&["acl", "token", "update", &flag], flags].concat()).status.success();
        let token = agent.get_json(&path);
        assert_eq!(token["ServiceIdentities"][0]["ServiceName"], "web");
        let names =
            token["Policies"].as_array().unwrap().iter().map(|it| it["Name"].as_str().unwrap());
        (is_done, names.collect::<String>())
    };
    assert_eq!(update(&["-append-policy-name=b"]), (true, "ab".to_owned()));
    assert_eq!(update(&["-append-policy-name=b", "-policy-name=a"]), (false, "ab".to_owned()));
    assert_eq!(update(&["-policy-name=b"]), (true, "b".to_owned()));
    assert!(agent.output_of(&["acl", "token", "delete", &flag]).contains("deleted"));
    let gone = agent.request("GET", &path, b"").unwrap();
    assert_eq!((gone.status, gone.text().as_str()), (403, "token does not exist: ACL not found"));
}

#[test]
fn the_first_line_of_the_bootstrap_reset_counts() {
    let agent = Agent::server(&Program::ours(), &["-hcl=acl { enabled = true }"]);
    let bootstrap = || agent.request("PUT", "/v1/acl/bootstrap", b"").unwrap();
    let index = eventually("the first bootstrap", TIMEOUT, || match bootstrap() {
        created if created.status == 200 => Ok(created.json()["CreateIndex"].as_u64().unwrap()),
        refused => Err(refused.text()),
    });
    let file = agent.data_dir().join("acl-bootstrap-reset");
    std::fs::write(&file, "99999\n").unwrap();
    let refused = bootstrap().text();
    assert!(refused.ends_with(&format!("(specified 99999, reset index: {index})")), "{refused}");
    std::fs::write(&file, format!("{index}\n99999\n")).unwrap();
    assert_eq!(bootstrap().status, 200);
}

#[test]
fn newer_commands_work() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file").display().to_string();
    agent.put_with_retry("/v1/kv/app/a?flags=3", "x");
    std::fs::write(&file, agent.get_json("/v1/kv/app?recurse").to_string()).unwrap();
    assert_eq!(
        agent.output_of(&["kv", "import", "-prefix=copy/", &format!("@{file}")]),
        "Imported: copy/app/a\n"
    );
    assert_eq!(agent.get_json("/v1/kv/copy/app/a")[0]["Flags"], 3);

    assert_eq!(agent.command(&["intention", "list"]).status.code(), Some(2));
    assert!(agent.command(&["intention", "create", "web", "db"]).status.success());
    assert!(agent.output_of(&["intention", "list"]).contains("web     allow   db           9"));
    assert!(agent.output_of(&["members", "-filter=Name == n1"]).contains("n1"));
    assert_eq!(agent.command(&["members", "-filter=Name == n2"]).status.code(), Some(2));
    for (name, protocol) in [("a", "http"), ("b", "tcp")] {
        create(
            &agent,
            "/v1/config",
            &json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol}),
        );
    }
    assert_eq!(
        agent.output_of(&["config", "list", "-kind=service-defaults", "-filter=Protocol == tcp"]),
        "b\n"
    );
    assert_eq!(agent.get_json("/v1/config/service-defaults/a")["TransparentProxy"], json!({}));
    let unknown = String::from_utf8(agent.command(&["force-leave", "-wan", "n1"]).stderr).unwrap();
    assert!(unknown.contains("No node found with name 'n1'"), "{unknown}");

    assert!(agent.command(&["snapshot", "save", &file]).status.success());
    let decoded = agent.output_of(&["snapshot", "decode", &file]);
    let records: Vec<Value> =
        decoded.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(
        records.iter().any(|it| it["Type"] == "KVS" && it["Data"]["Key"] == "app/a"),
        "{decoded}"
    );

    let own = agent.get_json("/v1/agent/self");
    assert_eq!(
        (&own["DebugConfig"]["GRPCTLSPort"], &own["xDS"]["Ports"]["TLS"]),
        (&json!(8503), &json!(8503))
    );
    assert_eq!(own["xDS"]["Port"], 8503);
    assert!(agent.output_of(&["members", "-partition=default"]).contains("n1"));
}

#[test]
fn an_argument_that_is_not_utf8_is_refused() {
    let mut command = Command::new(Program::ours().path());
    command.args(["kv", "put", "-http-addr=127.0.0.1:1", "key"]).arg(OsStr::from_bytes(b"caf\xe9"));
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("UTF-8"), "{error}");
}

#[test]
fn the_agent_says_when_acls_hide_its_services_or_checks() {
    let agent = server_with_acls();
    let service = br#"{"Name": "web", "Check": {"TTL": "1h"}}"#;
    assert_eq!(agent.request("PUT", "/v1/agent/service/register", service).unwrap().status, 200);
    let rules = r#"-rules=service "web" { policy = "deny" }"#;
    assert!(agent.command(&["acl", "policy", "create", "-name=hidden", rules]).status.success());
    let token = agent.request("PUT", "/v1/acl/token", br#"{"Policies": [{"Name": "hidden"}]}"#);
    let token = token.unwrap();
    let token: Value = serde_json::from_str(&token.text()).unwrap();
    for path in ["services", "checks"] {
        let is_filtered = |secret: &str| {
            let response = agent.request("GET", &format!("/v1/agent/{path}?token={secret}"), b"");
            response.unwrap().header("X-Consul-Results-Filtered-By-ACLs").is_some()
        };
        assert!(is_filtered(token["SecretID"].as_str().unwrap()) && !is_filtered(ROOT), "{path}");
    }
}

#[test]
fn a_lock_is_released_although_the_reader_has_gone() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    agent.wait_until_registered("n1");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let address = format!("-http-addr={}", agent.address().port(8500));
    let mut command = Command::new(Program::ours().path());
    let ended = command
        .args(["lock", &address, "-verbose", "job", "true"])
        .stdin(Stdio::null())
        .stdout(writer)
        .output();
    let ended = ended.unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    assert_eq!(agent.request("GET", "/v1/kv/job/.lock", b"").unwrap().status, 404);
}

#[test]
fn watches_run_without_a_plain_http_port() {
    let ca = TestCa::new("watches");
    let dir = tempfile::tempdir().unwrap();
    let socket =
        format!(r#"addresses {{ http = "unix://{}" }}"#, dir.path().join("http.sock").display());
    let address = tests::LoopbackAddress::free();
    ca.issue("own", &[&address.to_string()], 2100);
    let https = format!(
        "{}\nports {{ http = -1 https = 8501 }}\nverify_incoming_https = true",
        ca.config("own")
    );
    for (name, interface) in [("socket", socket), ("https", https)] {
        let seen = dir.path().join(name);
        let watch = format!(
            r#"-hcl=watches = [{{ type = "nodes" args = ["touch", "{}"] }}]"#,
            seen.display()
        );
        let arguments = ["-server", "-bootstrap-expect=1", &format!("-hcl={interface}"), &watch];
        let agent = Agent::start_at(&Program::ours(), address, &arguments);
        eventually("the handler of the watch", TIMEOUT, || {
            if seen.exists() { Ok(()) } else { Err(agent.log()) }
        });
    }
}

#[test]
#[ignore = "needs root"]
fn wildcard_addresses_serve_both_families() {
    if !tests::machines::enter("compatibility::wildcard_addresses_serve_both_families") {
        return;
    }
    let has_ipv6 = std::net::UdpSocket::bind("[::1]:0").is_ok();
    for client in ["-client=0.0.0.0", "-client=0.0.0.0 ::", "-client=::"] {
        let _agent = Agent::server(&Program::ours(), &[client, r#"-hcl=ports { grpc = 8502 }"#]);
        for ip in std::iter::once("127.0.0.1").chain(has_ipv6.then_some("[::1]")) {
            let at = |port: u16| format!("{ip}:{port}").parse::<std::net::SocketAddr>().unwrap();
            assert_eq!(
                http::request(at(8500), "GET", "/v1/status/leader", &[], b"").unwrap().status,
                200,
                "{client}"
            );
            for port in [8502, 8503, 8600] {
                assert!(TcpStream::connect(at(port)).is_ok(), "{client}: {}", at(port));
            }
        }
    }
}

#[test]
fn the_metrics_of_public_alert_rules_exist() {
    let telemetry =
        r#"-hcl=telemetry { prometheus_retention_time = "10m" disable_hostname = true }"#;
    let agent = Agent::server(&Program::ours(), &[telemetry]);
    agent.put_with_retry("/v1/kv/a", "x");
    eventually("the gauges", TIMEOUT, || {
        agent.request("GET", "/v1/agent/connect/ca/leaf/web", b"")?;
        let text = agent.request("GET", "/v1/agent/metrics?format=prometheus", b"")?.text();
        let value = |start: &str| {
            text.lines().find(|it| it.starts_with(start))?.rsplit(' ').next()?.parse::<f64>().ok()
        };
        let days = |days: f64| (days - 1.0) * 86_400.0..=(days + 1.0) * 86_400.0;
        let expected = [
            ("consul_state_kv_entries{datacenter=\"dc1\"}", 1.0..=1.0),
            ("consul_state_nodes", 1.0..=1.0),
            ("consul_mesh_active_root_ca_expiry", days(3650.0)),
            ("consul_mesh_active_signing_ca_expiry", days(3650.0)),
            ("consul_leaf_certs_cert_expiry", days(3.0)),
            ("consul_raft_leader_oldestLogAge", 0.0..=f64::MAX),
        ];
        let wrong = expected
            .into_iter()
            .find(|(name, range)| !value(name).is_some_and(|it| range.contains(&it)));
        wrong.map_or(Ok(()), |(name, _)| Err(format!("{name} is {:?}", value(name))))
    });
}

#[test]
fn a_client_that_closes_its_sending_side_gets_the_response() {
    let agent = Agent::server(&Program::ours(), &[]);
    let large = "x".repeat(400_000);
    agent.put_with_retry("/v1/kv/large", &large);
    let cases = [
        ("PUT /v1/kv/a HTTP/1.0\r\nContent-Length: 1\r\n\r\nx", "true"),
        ("PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\ny", "true"),
        ("PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", "true"),
        ("PUT /v1/kv/a?index=1 HTTP/1.1\r\nHost: x\r\n\r\n", "true"),
        ("GET /v1/health/service/a?cached&index=0 HTTP/1.1\r\nHost: x\r\n\r\n", "[]"),
        ("DELETE /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n", "true"),
        ("GET /v1/kv/large?raw&consistent HTTP/1.1\r\nHost: x\r\n\r\n", large.as_str()),
    ];
    for (request, expected) in cases.repeat(4) {
        let mut stream = TcpStream::connect(agent.address().port(8500)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        assert_eq!(http::parse(&response).expect(request).text().trim(), expected);
    }
}

#[test]
fn a_query_for_something_missing_waits_until_it_exists() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    agent.wait_until_registered("n1");
    let create = |name: &str| {
        agent.put(&format!("/v1/kv/{name}"), "");
        let service = json!({"Service": name, "Port": 1, "Connect": {"Native": true}});
        let check = json!({"Name": "c", "ServiceID": name});
        let registration =
            json!({"Node": name, "Address": "10.0.0.1", "Service": service, "Check": check});
        agent.put("/v1/catalog/register", &registration.to_string());
    };
    let write_unrelated = |name: &str| {
        create(name);
        agent.put("/v1/catalog/deregister", &json!({"Node": name}).to_string());
    };
    write_unrelated("other");
    let paths = [
        "kv/web?",
        "kv/web?recurse&",
        "health/service/web?",
        "health/connect/web?",
        "health/checks/web?",
        "health/node/web?",
    ];
    let queries = paths.map(|path| {
        let index = agent.request("GET", &format!("/v1/{path}"), b"").unwrap().index();
        let (address, path) = (agent.address().port(8500), format!("/v1/{path}index={index}"));
        std::thread::spawn(move || http::request_within(TIMEOUT, address, "GET", &path, b""))
    });
    eventually("waiting queries", TIMEOUT, || {
        let gauges = agent.get_json("/v1/agent/metrics")["Gauges"].take();
        let has_all = |it: &Value| {
            it["Name"].as_str().unwrap().ends_with("queries_blocking")
                && it["Value"].as_f64() >= Some(6.0)
        };
        gauges
            .as_array()
            .unwrap()
            .iter()
            .any(has_all)
            .then_some(())
            .ok_or_else(|| gauges.to_string())
    });
    ["w", "wet", "west"].into_iter().for_each(write_unrelated);
    create("web");
    for (query, path) in queries.into_iter().zip(paths) {
        assert!(query.join().unwrap().unwrap().text().contains("\"web\""), "{path}");
    }
}

#[test]
fn a_reload_writes_new_bootstrap_entries() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str| {
        let entry = json!({"kind": "service-defaults", "name": name});
        let file = json!({"config_entries": {"bootstrap": [entry]}});
        std::fs::write(dir.path().join("entries.json"), file.to_string()).unwrap();
    };
    write("first");
    let agent =
        Agent::server(&Program::ours(), &[&format!("-config-dir={}", dir.path().display())]);
    let wait_for = |name: &str| {
        eventually(name, TIMEOUT, || {
            let entries = agent.request("GET", "/v1/config/service-defaults", b"")?.text();
            entries.contains(name).then_some(()).ok_or(entries)
        });
    };
    wait_for("first");
    write("second");
    agent.put("/v1/agent/reload", "");
    wait_for("second");
}

#[test]
fn negative_connection_limits_disable_them() {
    let limits = "-hcl=limits { http_max_conns_per_client = -1 rpc_max_conns_per_client = -1 }";
    let agent = Agent::server(&Program::ours(), &[limits]);
    let _open = [(); 210].map(|()| TcpStream::connect(agent.address().port(8500)).unwrap());
    assert!(agent.get_json("/v1/status/leader").is_string());
}

#[test]
fn the_names_of_built_in_acl_objects_work_as_ids() {
    let agent = server_with_acls();
    let update = ["acl", "token", "update", "-id", "anonymous", "-service-identity=web"];
    assert!(agent.output_of(&update).contains(model::ANONYMOUS_ACCESSOR));
    let read = ["acl", "policy", "read", "-id", "global-management"];
    assert!(agent.output_of(&read).contains(model::MANAGEMENT_POLICY_ID));
}

#[test]
fn the_blocks_of_a_proxy_can_be_written_with_or_without_a_list() {
    let service = r#"-hcl=service { name = "p" kind = "connect-proxy" port = 1 proxy {
        destination_service_name = "web"
        access_logs = [{ enabled = true text_format = "line" }]
        envoy_extensions {
            name = "builtin/lua"
            arguments = [{ ProxyType = "connect-proxy" Listener = "inbound" Script = "-- nothing" }]
        }
    } }"#;
    let agent = Agent::server(&Program::ours(), &[service]);
    let proxy = &agent.get_json("/v1/agent/services")["p"]["Proxy"];
    assert_eq!(proxy["AccessLogs"], json!({"Enabled": true, "TextFormat": "line"}));
    assert_eq!(proxy["EnvoyExtensions"][0]["Arguments"]["Listener"], "inbound");
}

#[test]
fn lists_of_one_in_the_proxy_config_of_a_file_become_their_item() {
    let service = r#"-hcl=service { name = "p" kind = "connect-proxy" port = 1 proxy {
        destination_service_name = "web"
        config { protocol = ["http"] envoy_stats_tags = ["own=tag"] a = [{ b = 1 }] c = [1, 2] }
    } }"#;
    let agent = Agent::server(&Program::ours(), &[service, "-grpc-port=8502"]);
    assert_eq!(
        agent.get_json("/v1/agent/services")["p"]["Proxy"]["Config"],
        json!({"protocol": "http", "envoy_stats_tags": "own=tag", "a": {"b": 1}, "c": [1, 2]})
    );
    assert!(
        agent.output_of(&["connect", "envoy", "-proxy-id=p", "-bootstrap"]).contains("\"own\"")
    );
}

#[test]
fn a_unix_socket_replaces_the_grpc_port() {
    use std::os::unix::fs::PermissionsExt as _;

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("grpc.sock");
    let address = format!("unix://{}", path.display());
    let hcl =
        format!(r#"-hcl=addresses {{ grpc = "{address}" }} unix_sockets {{ mode = "0600" }}"#);
    let agent = Agent::server(&Program::ours(), &["-grpc-port=8502", &hcl]);
    assert_eq!(agent.get_json("/v1/agent/self")["DebugConfig"]["GRPCAddrs"], json!([address]));
    assert!(TcpStream::connect(agent.address().port(8502)).is_err());
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let mut stream = std::os::unix::net::UnixStream::connect(path).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    let mut frame = [0; 9];
    stream.read_exact(&mut frame).unwrap();
    assert_eq!(frame[3], 4, "an HTTP/2 server starts with its settings");
}

#[test]
fn links_to_policies_and_roles_accept_prefixes_and_built_in_names() {
    let agent = server_with_acls();
    assert!(
        agent
            .output_of(&["acl", "role", "create", "-name=admin", "-policy-id=global-management"])
            .contains("admin")
    );
    let role = agent.get_json("/v1/acl/role/name/admin");
    assert_eq!(role["Policies"][0]["ID"], model::MANAGEMENT_POLICY_ID);
    let id = role["ID"].as_str().unwrap();
    assert!(agent.output_of(&["acl", "token", "create", "-role-id", &id[..8]]).contains(id));
    let update = ["acl", "token", "update", "-id=anonymous", "-append-role-id", &id[..8]];
    for _ in 0..2 {
        assert_eq!(agent.output_of(&update).matches(id).count(), 1);
    }
}

#[test]
fn acl_objects_have_the_limits_of_the_current_consul() {
    let agent = server_with_acls();
    let policy = create(&agent, "/v1/acl/policy", &json!({"Name": "team/read"}));
    for name in ["team/read", "team%2Fread", "team%252Fread"] {
        assert_eq!(agent.get_json(&format!("/v1/acl/policy/name/{name}"))["ID"], policy["ID"]);
    }
    assert!(agent.output_of(&["acl", "policy", "read", "-name=team/read"]).contains("team/read"));
    let update = ["acl", "policy", "update", "-name=team/read", "-no-merge", "-description=new"];
    assert!(agent.output_of(&update).contains(policy["ID"].as_str().unwrap()));
    for name in ["builtin/own", "a/b/c", "/a"] {
        let body = json!({"Name": name}).to_string();
        let response = agent.request("PUT", "/v1/acl/policy", body.as_bytes()).unwrap();
        assert!(response.text().contains("invalid Name"), "{name}: {}", response.text());
    }
    for ttl in ["720h", "2000000h"] {
        let token = json!({"Policies": [{"Name": "team/read"}], "ExpirationTTL": ttl});
        let secret = create(&agent, "/v1/acl/token", &token)["SecretID"].take();
        let own = agent.get_json(&format!("/v1/acl/token/self?token={}", secret.as_str().unwrap()));
        assert!(own["ExpirationTime"].as_str() > own["CreateTime"].as_str(), "{own}");
    }
}

#[test]
fn rare_requests_of_clients_are_answered_as_by_consul() {
    let agent = Agent::server(&Program::ours(), &[]);
    agent.wait_for_leader();
    let datacenters = agent.request("GET", "/v1/catalog/datacenters?cached", b"").unwrap();
    assert_eq!(datacenters.header("X-Cache"), Some("MISS"));
    let id = agent.get_json("/v1/agent/self")["Config"]["NodeID"].take();
    let path = format!("/v1/operator/raft/transfer-leader?id={}", id.as_str().unwrap());
    let refusal = agent.request("POST", &path, b"").unwrap().text();
    assert!(refusal.contains("cannot transfer leadership to itself"), "{refusal}");

    agent.put_with_retry("/v1/kv/a/b", "");
    assert_eq!(agent.get_json("/v1/kv/?keys&seperator=/"), json!(["a/"]));
    let node = json!({"Node": "ext", "Address": "10.0.0.1", "Check": {"Node": "EXT", "Name": "c"}});
    agent.put("/v1/catalog/register", &node.to_string());
}

#[test]
fn a_proxy_is_returned_with_its_central_settings_also_during_an_outage() {
    const PROXY: &str = "/v1/agent/service/web-sidecar-proxy";
    let mut server = server_with_acls();
    let acl = format!(r#"-hcl=acl {{ enabled = true tokens {{ default = "{ROOT}" }} }}"#);
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&Program::ours(), &["-node=c1", &acl, &join]);
    client.wait_for_leader();
    let set_metrics = |address: &str| {
        let config = json!({"envoy_prometheus_bind_addr": address});
        create(&client, "/v1/config", &json!({"Kind": "proxy-defaults", "Config": config}));
    };
    let metrics = |proxy: &Value| proxy["Proxy"]["Config"]["envoy_prometheus_bind_addr"].clone();
    set_metrics("127.0.0.1:9102");
    let defaults = json!({"Kind": "service-defaults", "Name": "db", "Protocol": "grpc"});
    create(&client, "/v1/config", &defaults);
    let proxy = json!({"Upstreams": [{"DestinationName": "db", "LocalBindPort": 1}]});
    let web = json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Proxy": proxy}}});
    client.put("/v1/agent/service/register", &web.to_string());

    let first = client.get_json(PROXY);
    assert_eq!(metrics(&first), "127.0.0.1:9102");
    assert_eq!(first["Proxy"]["Upstreams"][0]["Config"]["protocol"], "grpc");
    assert_eq!(metrics(&client.get_json(&format!("{PROXY}?registered"))), Value::Null);

    let rules = r#"service "db" { policy = "deny" }"#;
    create(&client, "/v1/acl/policy", &json!({"Name": "no-db", "Rules": rules}));
    let token = create(&client, "/v1/acl/token", &json!({"Policies": [{"Name": "no-db"}]}));
    let limited =
        client.get_json(&format!("{PROXY}?token={}", token["SecretID"].as_str().unwrap()));
    assert_eq!(metrics(&limited), "127.0.0.1:9102");
    assert_eq!(limited["Proxy"]["Upstreams"][0]["Config"], Value::Null);

    let blocking = format!("{PROXY}?hash={}", first["ContentHash"].as_str().unwrap());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| client.get_json(&blocking));
        set_metrics("127.0.0.1:9103");
        assert_eq!(metrics(&waiting.join().unwrap()), "127.0.0.1:9103");
    });
    server.kill();
    assert_eq!(metrics(&client.get_json(PROXY)), "127.0.0.1:9103");
}
