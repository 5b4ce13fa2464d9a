//! Tests that secrets only reach those who may read them: file modes, logs and the agent's own
//! endpoints.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use tests::attacks::{HARDENED, ROOT};
use tests::{Agent, Program, eventually, text_of};

use crate::diagnosis::put;

const TIMEOUT: Duration = Duration::from_secs(60);

fn server(arguments: &[&str]) -> Agent {
    let agent = Agent::server(&Program::ours(), &[&[HARDENED], arguments].concat());
    eventually("a registration", TIMEOUT, || {
        let service = br#"{"Name": "web", "Check": {"TTL": "1h"}}"#;
        let response =
            agent.request("PUT", &format!("/v1/agent/service/register?token={ROOT}"), service)?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    agent
}

/// Returns a path and everything below it, without links.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| !entry.path().is_symlink());
    std::iter::once(path.to_owned()).chain(entries.flat_map(|entry| tree(&entry.path()))).collect()
}

fn is_open(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|facts| facts.permissions().mode() & 0o077 != 0)
}

#[test]
fn only_the_owner_can_read_the_data_directory_and_snapshots() {
    let mut agent = server(&[]);
    let (data, outside) = (agent.data_dir(), tempfile::tempdir().expect("a temporary folder"));
    let snapshot = outside.path().join("backup.snap");
    let _ = agent.output_of(&[
        "snapshot",
        "save",
        &format!("-token={ROOT}"),
        &snapshot.display().to_string(),
    ]);
    assert!(!is_open(&snapshot) && !is_open(&data));
    agent.kill();
    // The modes of Consul or of a copy, and files that are not the agent's.
    let foreign = [data.join("notes.txt"), outside.path().join("linked")];
    foreign.iter().for_each(|path| fs::write(path, "").expect("a file"));
    symlink(&foreign[1], data.join("serf/link")).expect("a link");
    let old = tree(&data);
    for path in old.iter().chain(&foreign) {
        fs::set_permissions(
            path,
            fs::Permissions::from_mode(if path.is_dir() { 0o755 } else { 0o644 }),
        )
        .expect("ours");
    }
    agent.restart();
    agent.wait_for_leader();
    let is_checked = |path: &PathBuf| old.contains(path) || path.parent() == Some(&data);
    let open: Vec<PathBuf> =
        tree(&data).into_iter().filter(|path| is_checked(path) && is_open(path)).collect();
    assert_eq!(open, [data, foreign[0].clone()]);
    assert!(is_open(&foreign[1]));
}

#[test]
fn secrets_are_in_no_log_and_in_no_description_of_the_agent() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let audit = dir.path().join("audit.json");
    let settings = format!(
        r#"-hcl=audit {{ enabled = true sink "file" {{ type = "file" path = {audit:?} }} }}
        check {{ name = "c" interval = "1h" http = "http://user:CANARY@127.0.0.1:1/"
            header {{ Authorization = ["Bearer CANARY"] X-Api-Key = ["CANARY"] }} }}"#
    );
    let agent = server(&["-log-level=trace", &settings]);
    for (method, path) in
        [("PUT", "destroy"), ("PUT", "%64estroy"), ("PUT", "clone"), ("GET", "%69nfo")]
    {
        agent
            .request(method, &format!("/v1/acl/{path}/CANARY?token=CANARY"), b"")
            .expect("a response");
    }
    let mut texts = Vec::new();
    for path in [
        "/v1/agent/self",
        "/v1/agent/metrics",
        "/v1/agent/checks",
        "/debug/pprof/cmdline",
        "/v1/agent/host",
    ] {
        let response =
            agent.request("GET", &format!("{path}?token={ROOT}"), b"").expect("a response");
        assert_eq!(response.status, 200, "{path}");
        texts.push(response.text());
    }
    let complete =
        |text: String, part: &str| if text.contains(part) { Ok(text) } else { Err(text) };
    texts
        .push(eventually("the audit log", TIMEOUT, || complete(text_of(&audit), "/v1/agent/host")));
    texts.push(eventually("the log", TIMEOUT, || complete(agent.log(), "/v1/acl/clone/")));
    let is_secret =
        |line: &&str| ["CANARY", ROOT, "pUqJrVyVRj5j"].iter().any(|secret| line.contains(secret));
    let found: Vec<&str> =
        texts.iter().flat_map(|text| text.split(['\n', ','])).filter(is_secret).collect();
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn no_secret_of_a_definition_is_published_and_the_target_still_gets_it() {
    let target = Agent::server(&Program::ours(), &[]);
    let host = target.address().port(8500);
    let echo = std::net::TcpListener::bind("127.0.0.1:0").expect("a socket");
    let url = format!("http://CANARY@{}/ping?api_key=CANARY", echo.local_addr().expect("a port"));
    std::thread::spawn(move || {
        for stream in echo.incoming().flatten() {
            let mut line = String::new();
            let _ = BufReader::new(&stream).read_line(&mut line);
            let status = if line.contains("CANARY") { 202 } else { 403 };
            let length = line.len();
            let _ = write!(&stream, "HTTP/1.1 {status} \r\nContent-Length: {length}\r\n\r\n{line}");
            let _ = std::io::copy(&mut &stream, &mut std::io::sink());
        }
    });
    let settings = format!(
        r#"-hcl=enable_local_script_checks = true acl {{ tokens {{ default = "{ROOT}" }} }}
        checks = [
          {{ name = "echo" interval = "1s" http = "{url}" body = "CANARY" header {{ X-Id = ["CANARY"] }} }},
          {{ name = "up" interval = "1s" http = "http://{host}/v1/status/leader?token=CANARY" }},
          {{ name = "script" interval = "1s" args = ["echo", "--password", "CANARY"] }},
          {{ name = "typo" interval = "1s" args = ["mysql -pCANARY"] }}]
        watches = [{{ type = "nodes" args = ["sh", "-c", "echo --token=CANARY; exit 1"] }},
          {{ type = "nodes" handler_type = "http"
            http_handler_config {{ path = "http://{host}/hook/CANARY?key=CANARY" }} }}]"#
    );
    let agent = server(&["-log-level=trace", "-node=n1", &settings]);
    let read = |path: &str| agent.get_json(&format!("/v1/{path}?token={ROOT}")).to_string();
    let parts =
        ["202 Accepted Output: GET /ping?api_key=", "200 OK", "--password", "fork/exec mysql"];
    let health = eventually("all results", TIMEOUT, || {
        let text = read("health/node/n1");
        if parts.iter().all(|part| text.contains(part)) { Ok(text) } else { Err(text) }
    });
    let log = eventually("both watches", TIMEOUT, || {
        let log = agent.log();
        if log.contains("--token=") && log.contains("404 Not Found") { Ok(log) } else { Err(log) }
    });
    let list = format!("{} session list -token={ROOT} # CANARY", agent.program().path().display());
    let sessions = agent.output_of(&["lock", &format!("-token={ROOT}"), "job", &list]);
    assert!(sessions.contains("Consul lock for"), "{sessions}");
    let history = agent.output_of(&["history", &format!("-token={ROOT}")]);
    let texts = [health, log, sessions, history, read("agent/self"), read("agent/checks")];
    let lines = texts.iter().flat_map(|text| text.split(['\n', ',']));
    let found: Vec<&str> = lines.filter(|line| line.contains("CANARY")).collect();
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn only_a_writer_reads_the_secrets_of_a_definition_in_the_catalog() {
    const READER: &str = "5ec2e700-0000-4000-8000-000000000002";
    let agent = Agent::server(&Program::ours(), &[HARDENED]);
    let rules = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    put(&agent, "acl/policy", &json!({"Name": "reader", "Rules": rules}));
    put(&agent, "acl/token", &json!({"SecretID": READER, "Policies": [{"Name": "reader"}]}));
    let definition = json!({
        "HTTP": "http://CANARY@127.0.0.1:1/ping?key=CANARY", "Header": {"X-Id": ["CANARY"]},
        "Body": "CANARY", "ScriptArgs": ["check", "CANARY"], "Interval": "1h",
    });
    let check = json!({"Name": "ping", "ServiceID": "db", "Definition": definition});
    let service = json!({"Service": "db"});
    let body = json!({"Node": "db1", "Address": "127.0.0.1", "Service": service, "Check": check});
    put(&agent, "catalog/register", &body);
    let read = |path: &str, token| agent.get_json(&format!("/v1/{path}token={token}")).to_string();
    for path in [
        "health/service/db?",
        "health/service/db?cached&",
        "health/checks/db?",
        "health/node/db1?",
        "health/state/any?",
        "internal/ui/node/db1?",
    ] {
        let text = read(path, READER);
        assert!(text.contains("127.0.0.1:1/ping") && !text.contains("CANARY"), "{path}: {text}");
    }
    // Programs such as consul-esm run the checks that they read here.
    assert_eq!(read("health/state/any?", ROOT).matches("CANARY").count(), 5);
}
