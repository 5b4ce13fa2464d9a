//! Tests with unmodified third-party programs and the agent: Prometheus, HAProxy, consul-template,
//! and client libraries for Python, Node.js and Java. Each must observe that a service becomes
//! passing, then critical, and is then deregistered. Also tests snapshots in an S3-compatible
//! store.
//!
//! `cargo xtask test clients` fetches and builds the programs and sets their directory in
//! `CONCORD_CLIENTS`, and Prometheus in `CONCORD_PROMETHEUS`; `haproxy` and `java` must be in
//! `PATH`.

mod dataplane;
mod prometheus;
mod s3;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use tests::pki::TestCa;
use tests::{Agent, LoopbackAddress, Program, Running, balancer, eventually, http, text_of};

/// Timeout for a program to notice a change.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the directory of the fetched programs.
fn programs() -> PathBuf {
    let dir = std::env::var_os("CONCORD_CLIENTS").map(PathBuf::from);
    dir.expect("CONCORD_CLIENTS is not set: run `cargo xtask test clients`")
}

/// A server with the service `web` on port 8080, whose check is set by the test.
struct Service {
    agent: Agent,
}

impl Service {
    fn start() -> Self {
        let agent = Agent::server(&Program::ours(), &["-node=n1"]);
        agent.put(
            "/v1/agent/service/register",
            r#"{"Name": "web", "Port": 8080, "Address": "127.9.8.7", "Tags": ["v1"], "Check": {"TTL": "1h"}}"#,
        );
        let service = Self { agent };
        service.set("pass");
        service
    }

    fn api(&self) -> String {
        self.agent.address().port(8500).to_string()
    }

    /// Sets the status of the check and waits until the catalog is updated.
    fn set(&self, verb: &str) {
        self.agent.put(&format!("/v1/agent/check/{verb}/service:web"), "");
        let wanted = if verb == "pass" { "passing" } else { "critical" };
        eventually("the catalog follows", TIMEOUT, || {
            let rows = self.agent.get_json("/v1/health/checks/web");
            if rows[0]["Status"] == wanted { Ok(()) } else { Err(rows.to_string()) }
        });
    }

    fn remove(&self) {
        self.agent.put("/v1/agent/service/deregister/web", "");
    }
}

/// Runs a program, which must succeed. Returns its output.
fn run(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command
        .stdin(Stdio::null())
        .output()
        .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    let (out, error) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "{command:?} ended with {status}:\n{out}{error}");
    out.into_owned()
}

#[test]
fn haproxy_follows_srv_records() {
    let service = Service::start();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (socket, log) = (dir.path().join("socket"), dir.path().join("log"));
    let config = format!(
        "global\n  stats socket {} level admin\n\
         defaults\n  mode tcp\n  timeout connect 1s\n  timeout client 1s\n  timeout server 1s\n\
         resolvers consul\n  nameserver agent {}\n  accepted_payload_size 8192\n  timeout resolve 200ms\n  \
         timeout retry 200ms\n  hold valid 100ms\n  hold obsolete 100ms\n  hold nx 100ms\n\
         backend web\n  server-template web 2 _web._tcp.service.consul resolvers consul init-addr none\n",
        socket.display(),
        service.agent.address().port(8600)
    );
    let file = dir.path().join("haproxy.cfg");
    fs::write(&file, config).expect("a file");
    let _haproxy = Running::start(Command::new("haproxy").arg("-db").arg("-f").arg(&file), &log);
    let sees = |wanted: &str| {
        eventually(&format!("HAProxy's servers are {wanted:?}"), TIMEOUT, || {
            let rendered = stats(&socket, "show servers conn web")
                .map_err(|error| format!("{error}\n{}", text_of(&log)))?;
            let used: Vec<&str> = rendered
                .lines()
                .filter_map(|line| line.split_whitespace().nth(1))
                .filter(|at| at.contains("127."))
                .collect();
            if used.join(" ") == wanted { Ok(()) } else { Err(rendered.clone()) }
        });
    };
    sees("127.9.8.7:8080");
    service.set("fail");
    sees("");
    service.set("pass");
    sees("127.9.8.7:8080");
    service.remove();
    sees("");
}

/// Sends a command to HAProxy's control socket. Returns the servers with their addresses as
/// `name address:port`.
fn stats(socket: &Path, command: &str) -> Result<String, String> {
    use std::io::{Read as _, Write as _};
    let mut stream =
        std::os::unix::net::UnixStream::connect(socket).map_err(|error| error.to_string())?;
    // In the output of `show servers state`, fields 5 and 19 are the address and the port of a
    // server.
    let command = command.replace("show servers conn", "show servers state");
    stream.write_all(format!("{command}\n").as_bytes()).map_err(|error| error.to_string())?;
    let mut text = String::new();
    stream.read_to_string(&mut text).map_err(|error| error.to_string())?;
    let rows = text.lines().skip(2).filter_map(|line| {
        let fields: Vec<&str> = line.split(' ').collect();
        Some(format!("{} {}:{}", fields.get(3)?, fields.get(4)?, fields.get(18)?))
    });
    Ok(rows.collect::<Vec<_>>().join("\n"))
}

#[test]
fn consul_template_renders_what_is_healthy() {
    let service = Service::start();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (template, result) = (dir.path().join("in.tpl"), dir.path().join("out"));
    let text = "{{range service \"web\"}}{{.Name}} {{.Address}}:{{.Port}}\n{{end}}{{keyOrDefault \"color\" \"none\"}}";
    fs::write(&template, text).expect("a file");
    let log = dir.path().join("log");
    let mut command = Command::new(programs().join("consul-template"));
    command.arg(format!("-consul-addr={}", service.api()));
    command.arg(format!("-template={}:{}", template.display(), result.display()));
    let _template = Running::start(&mut command, &log);
    let renders = |wanted: &str| {
        eventually(&format!("the file is {wanted:?}"), TIMEOUT, || {
            let found = text_of(&result);
            if found == wanted { Ok(()) } else { Err(format!("{found:?}\n{}", text_of(&log))) }
        });
    };
    renders("web 127.9.8.7:8080\nnone");
    service.set("fail");
    renders("none");
    service.agent.put("/v1/kv/color", "blue");
    renders("blue");
    service.set("pass");
    renders("web 127.9.8.7:8080\nblue");
    service.remove();
    renders("blue");
}

/// A server with HTTPS that requires client certificates and tokens, and the arguments for a
/// client: port, token and files.
struct Secured {
    agent: Agent,
    authority: TestCa,
    _dir: tempfile::TempDir,
}

const TOKEN: &str = "5d9c3d3e-0e0f-4a6c-9d6a-6a1f2b3c4d5e";
/// Password of the Java key stores.
const PASSWORD: &str = "changeit";

impl Secured {
    fn start() -> Self {
        let address = LoopbackAddress::free();
        let authority = TestCa::new("the clients'");
        authority.issue("server", &[&address.ip().to_string()], 2090);
        authority.issue("client", &["client.test"], 2090);
        let dir = tempfile::tempdir().expect("a temporary folder");
        let file = dir.path().join("secured.hcl");
        let acl = format!(
            "enabled = true default_policy = \"deny\" tokens {{ initial_management = {TOKEN:?} agent = {TOKEN:?} }}"
        );
        let config = format!(
            "{}verify_incoming_https = true\nports {{ https = 8501 }}\nacl {{ {acl} }}\n",
            authority.config("server")
        );
        fs::write(&file, config).expect("written");
        let file = format!("-config-file={}", file.display());
        let agent = Agent::start_at(
            &Program::ours(),
            address,
            &["-server", "-bootstrap-expect=1", "-node=n1", &file],
        );
        agent.wait_for_leader();
        eventually("the token is there", TIMEOUT, || {
            let headers = [("X-Consul-Token", TOKEN)];
            let response =
                http::request(address.port(8500), "GET", "/v1/acl/token/self", &headers, b"")?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
        // Sessions require this check.
        eventually("the registration of the node", TIMEOUT, || {
            let headers = [("X-Consul-Token", TOKEN)];
            let checks =
                http::request(address.port(8500), "GET", "/v1/health/node/n1", &headers, b"")?
                    .text();
            if checks.contains("serfHealth") { Ok(()) } else { Err(checks) }
        });
        Self { agent, authority, _dir: dir }
    }

    fn arguments(&self, files: &[&str]) -> Vec<String> {
        let mut arguments =
            vec![self.agent.address().to_string(), "8501".to_owned(), TOKEN.to_owned()];
        arguments.extend(files.iter().map(|file| self.authority.path(file).display().to_string()));
        arguments
    }

    /// Converts the certificates to Java key stores.
    fn make_key_stores(&self) {
        let path = |name: &str| self.authority.path(name);
        let mut openssl = Command::new("openssl");
        openssl
            .args(["pkcs12", "-export", "-passout", &format!("pass:{PASSWORD}"), "-in"])
            .arg(path("client.pem"));
        run(openssl.arg("-inkey").arg(path("client.key")).arg("-out").arg(path("client.p12")));
        let mut keytool = Command::new("keytool");
        keytool
            .args(["-importcert", "-noprompt", "-alias", "ca", "-storepass", PASSWORD, "-file"])
            .arg(path("ca.pem"));
        run(keytool.arg("-keystore").arg(path("trust.jks")));
    }
}

fn client(name: &str) -> PathBuf {
    Path::new("suites/clients").join(name)
}

/// Runs the script of a client library: first without ACLs, then with a token and TLS.
fn run_script(command: impl Fn() -> Command) {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    agent.wait_until_registered("n1");
    assert_eq!(run(command().arg(agent.address().to_string())).lines().last(), Some("all done"));
    let secured = Secured::start();
    let arguments = secured.arguments(&["ca.pem", "client.pem", "client.key"]);
    assert_eq!(
        run(command().args(arguments)).lines().last(),
        Some("all done"),
        "with a token and TLS"
    );
}

fn run_python_script(environment: &str) {
    run_script(|| {
        let mut python = Command::new(programs().join(environment).join("bin/python"));
        python.arg(client("client.py"));
        python
    });
}

#[test]
fn python_consul_works() {
    run_python_script("python-consul-1.1.0");
}

#[test]
fn py_consul_works() {
    run_python_script("py-consul-1.9.0");
}

#[test]
fn the_python_example_works_behind_a_balancer() {
    let cluster = tests::Cluster::start(&Program::ours(), 3, &[balancer::SHARING]);
    let (dir, address) = (tempfile::tempdir().expect("a folder"), balancer::application_address());
    let mut python = Command::new(programs().join("py-consul-1.9.0/bin/python"));
    python.args(["-c", balancer::example("python")]).env("POD_IP", address.to_string());
    python.env("CONSUL_HTTP_ADDR", balancer::start(&cluster.servers, address).to_string());
    let log = dir.path().join("log");
    let application = Running::start(&mut python, &log);
    let has = |query: &str, count: usize| {
        eventually("the instances", TIMEOUT, || {
            let path = format!("/v1/health/service/shop{query}");
            let rows = cluster.servers[0].request_with_retry("GET", &path, b"").json();
            let fits = rows.as_array().is_some_and(|rows| rows.len() == count);
            if fits { Ok(()) } else { Err(format!("{rows}\n{}", text_of(&log))) }
        });
    };
    has("?passing", 1);
    let pid = nix::unistd::Pid::from_raw(application.0.id().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).expect("it runs");
    has("", 0);
}

#[test]
fn the_node_client_works() {
    run_script(|| {
        let mut node = Command::new("node");
        node.arg(client("client.js"))
            .env("NODE_PATH", programs().join("node-consul-2.0.1/node_modules"));
        node
    });
}

#[test]
fn the_java_client_works() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    agent.wait_until_registered("n1");
    let java = |arguments: &[String]| {
        let mut java = Command::new("java");
        java.arg("-cp").arg(format!("{}/*", programs().join("java").display()));
        run(java.arg(client("Client.java")).args(arguments))
    };
    assert_eq!(java(&[agent.address().to_string()]).lines().last(), Some("all done"));
    let secured = Secured::start();
    secured.make_key_stores();
    let mut arguments = secured.arguments(&["client.p12", "trust.jks"]);
    arguments.push(PASSWORD.to_owned());
    assert_eq!(java(&arguments).lines().last(), Some("all done"), "with a token and TLS");
}

#[test]
fn the_guide_to_consul_template_works() {
    let program = programs().join("consul-template");
    tests::guides::run("docs/guides/consul-template.md", &[("consul-template", program.as_path())]);
}
