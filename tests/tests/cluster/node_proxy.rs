//! The node proxy with simulated pods: connections between them go through the mesh, without a proxy in any pod.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::pods::{Pod, pair};
use tests::proxies::assert_echo;
use tests::{Agent, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Management token.
const ROOT: &str = "11111111-2222-4333-8444-555555555555";
/// Address of a Kubernetes Service.
const SERVICE: &str = "10.96.0.7";

/// The node proxy or its helper, which ends when it is dropped.
struct Part(Child);

impl Drop for Part {
    fn drop(&mut self) {
        // The process may have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Part {
    fn start(agent: &Agent, arguments: &[&str]) -> Self {
        let mut command = Command::new(Program::ours().path());
        command.args(["connect", "node-proxy", "-log-level=err"]).args(arguments);
        command.env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string()).stdin(Stdio::null());
        Self(command.spawn().expect("the program starts"))
    }

    fn terminate(mut self) {
        let pid = Pid::from_raw(i32::try_from(self.0.id()).expect("process IDs fit"));
        kill(pid, Signal::SIGTERM).expect("the process runs");
        assert!(self.0.wait().expect("a child of this process").success());
    }
}

/// Sends a request with a token. Returns the status and the body.
fn send_request(agent: &Agent, token: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers = [("X-Consul-Token", token)];
    let reply = http::request(agent.address().port(8500), method, path, &headers, body.as_bytes()).expect("a response");
    (reply.status, serde_json::from_str(&reply.text()).unwrap_or_default())
}

/// Writes an object with the management token, and returns the response.
fn put(agent: &Agent, path: &str, body: &Value) -> Value {
    let (status, reply) = send_request(agent, ROOT, "PUT", path, body);
    assert_eq!(status, 200, "PUT {path} {body}");
    reply
}

/// Registers a pod as the operator does.
fn register(agent: &Agent, pod: &Pod, service: &str) {
    let meta = json!({
        "concord-k8s-node": "node", "concord-pod-uid": pod.uid,
        "concord-service-addresses": format!("{SERVICE}:80=8080"),
    });
    let meta = if service == "api" { meta } else { json!({"concord-k8s-node": "node", "concord-pod-uid": pod.uid}) };
    let registration = json!({
        "Node": "kubernetes", "Address": "127.0.0.1",
        "Service": {
            "Kind": "connect-proxy", "ID": pod.uid, "Service": format!("{service}-sidecar-proxy"), "Port": 15008,
            "Address": pod.address.to_string(), "Meta": meta,
            "Proxy": {"DestinationServiceName": service, "LocalServicePort": 8080},
        },
        "Check": {"CheckID": pod.uid, "Name": "ready", "Status": "passing", "ServiceID": pod.uid},
    });
    put(agent, "/v1/catalog/register", &registration);
}

/// Serves connections on a port of a pod until the test ends: sends each caller its address, then echoes what it receives.
fn serve(pod: &Pod, port: u16) {
    let listener = pod.inside(|| TcpListener::bind(("0.0.0.0", port)).expect("a free port"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let address = stream.peer_addr().expect("an address").ip();
                // Some tests intentionally break the connection.
                let _ = writeln!(stream, "{address:<20}");
                let _ = std::io::copy(&mut stream.try_clone().expect("a copy"), &mut stream);
            });
        }
    });
}

/// Connects from a pod. Returns the connection and the address that the server sees.
fn call(pod: &Pod, address: &str) -> Result<(TcpStream, IpAddr), String> {
    let address: SocketAddr = address.parse().expect("an address");
    let wrong = |error: std::io::Error| error.to_string();
    let mut stream = pod.inside(|| TcpStream::connect_timeout(&address, Duration::from_secs(5))).map_err(wrong)?;
    stream.set_read_timeout(Some(Duration::from_secs(20))).map_err(wrong)?;
    let mut seen = [0; 21];
    stream.read_exact(&mut seen).map_err(wrong)?;
    let seen = String::from_utf8_lossy(&seen).trim().parse().expect("an address");
    Ok((stream, seen))
}

#[test]
fn pods_call_each_other_through_the_mesh_without_a_change() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    let [web, api] = pair();
    serve(&api, 8080);
    serve(&api, 9090);
    let direct = format!("{}:8080", api.address);
    let (before, seen) = call(&web, &direct).expect("a plain connection");
    assert_eq!(seen, IpAddr::V4(web.address));

    register(&agent, &web, "web");
    register(&agent, &api, "api");
    let dir = tempfile::tempdir().expect("a temporary folder");
    let socket = format!("-socket={}", dir.path().join("helper.sock").display());
    let _helper = Part::start(&agent, &["-helper", &socket]);
    let proxy = Part::start(&agent, &["-node=node", &socket]);
    // The proxy of the called pod connects to it, with the address of that pod.
    let by_mesh = |address: &str| match call(&web, address)? {
        (stream, seen) if seen == IpAddr::V4(api.address) => Ok(stream),
        (_, seen) => Err(format!("the server sees {seen}")),
    };
    eventually("a connection through the mesh", TIMEOUT, || by_mesh(&direct));
    let by_service = by_mesh(&format!("{SERVICE}:80")).expect("the address of a Service");
    by_mesh(&format!("{}:9090", api.address)).expect("any port of the pod");
    assert_echo(&before, "still here").expect("connections from before are not interrupted");

    agent.put("/v1/connect/intentions/exact?source=web&destination=api", r#"{"Action": "deny"}"#);
    let mut byte = [0];
    assert!(matches!((&by_service).read(&mut byte), Ok(0) | Err(_)), "an intention closes the connection");
    call(&web, &direct).map(drop).expect_err("an intention denies it");

    agent.put("/v1/connect/intentions/exact?source=web&destination=api", r#"{"Action": "allow"}"#);
    let open = eventually("a connection through the mesh", TIMEOUT, || by_mesh(&direct));
    std::thread::scope(|scope| {
        let stopping = scope.spawn(|| proxy.terminate());
        eventually("connections to be plain again", TIMEOUT, || match call(&web, &direct)? {
            (_, seen) if seen == IpAddr::V4(web.address) => Ok(()),
            (_, seen) => Err(format!("the server sees {seen}")),
        });
        assert_echo(&open, "still here").expect("an open connection may end in its own time");
        drop(open);
        stopping.join().expect("the proxy ends when its last connection has ended");
    });
}

#[test]
fn the_mesh_entry_can_forbid_destinations_outside_of_the_mesh() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    let [web, outside] = pair();
    serve(&outside, 8080);
    register(&agent, &web, "web");
    let dir = tempfile::tempdir().expect("a temporary folder");
    let socket = format!("-socket={}", dir.path().join("helper.sock").display());
    let _helper = Part::start(&agent, &["-helper", &socket]);
    let _proxy = Part::start(&agent, &["-node=node", &socket]);
    for is_forbidden in [true, false] {
        put(&agent, "/v1/config", &json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": is_forbidden}}));
        eventually("the entry decides", TIMEOUT, || match call(&web, &format!("{}:8080", outside.address)) {
            found if found.is_err() == is_forbidden => Ok(()),
            found => Err(format!("{found:?}")),
        });
    }
}

#[test]
fn connections_from_outside_of_the_mesh_can_be_refused() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    // The first one is not in the mesh.
    let [outside, api] = pair();
    serve(&api, 8080);
    let direct = format!("{}:8080", api.address);
    let (before, _) = call(&outside, &direct).expect("a plain connection");

    register(&agent, &api, "api");
    let dir = tempfile::tempdir().expect("a temporary folder");
    let start = |node: &str| {
        let socket = format!("-socket={}", dir.path().join(node).display());
        let helper = Part::start(&agent, &["-helper", &socket, &format!("-node-address={node}"), "-refuse-plaintext"]);
        (helper, Part::start(&agent, &["-node=node", &socket]))
    };
    let joined = SocketAddr::new(api.address.into(), 15008);
    let (_helper, proxy) = start(&outside.address.to_string());
    eventually("the pod to join", TIMEOUT, || {
        outside.inside(|| TcpStream::connect(joined)).map(drop).map_err(|error| error.to_string())
    });
    call(&outside, &direct).expect("the node can connect");

    // Another proxy takes over, for which the caller is not the node.
    let (_helper, other) = start("192.0.2.1");
    let refusal = eventually("connections to be refused", TIMEOUT, || match call(&outside, &direct) {
        Err(error) => Ok(error),
        Ok(_) => Err("the caller is connected".to_owned()),
    });
    assert!(refusal.contains("refused"), "{refusal}");
    proxy.terminate();
    call(&outside, &direct).map(drop).expect_err("the other proxy still serves the pod");
    call(&api, "127.0.0.1:8080").expect("a connection within the pod");
    assert_echo(&before, "still here").expect("connections from before are not interrupted");

    other.terminate();
    call(&outside, &direct).expect("without a proxy, the pod accepts all connections");
}

/// Runs the network plugin for a pod, as the container runtime does.
fn start_plugin(pod: &Pod, socket: &str) -> Child {
    let configuration = json!({
        "cniVersion": "1.0.0", "type": "concord-mesh", "socket": socket, "namespaces": ["shop"],
        "prevResult": {"cniVersion": "1.0.0", "ips": []},
    });
    let mut command = Command::new(Program::ours().path());
    command.arg0("concord-mesh").env("CNI_COMMAND", "ADD").env("CNI_NETNS", pod.network());
    command.env("CNI_ARGS", format!("K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-1;K8S_POD_UID={}", pod.uid));
    let mut plugin = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program starts");
    let mut input = plugin.stdin.take().expect("its input");
    input.write_all(configuration.to_string().as_bytes()).expect("it reads its configuration");
    plugin
}

#[test]
fn a_pod_starts_when_its_connections_are_redirected() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    let [web, api] = pair();
    serve(&api, 8080);
    register(&agent, &api, "api");
    register(&agent, &web, "web");
    let namespaces = json!({
        "Node": "kubernetes", "Address": "127.0.0.1", "Service": {"Service": "kubernetes-mesh", "Tags": ["shop"]},
    });
    agent.put("/v1/catalog/register", &namespaces.to_string());
    let dir = tempfile::tempdir().expect("a temporary folder");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let list = r#"{"cniVersion": "1.0.0", "name": "net", "plugins": [{"type": "bridge"}]}"#;
    // The last one is the socket of a proxy that has ended.
    for (name, content) in [("net.conflist", list), ("bridge", ""), ("plugin.sock", "")] {
        std::fs::write(path(name), content).expect("a file");
    }

    let plugin = start_plugin(&web, &path("plugin.sock"));
    let socket = format!("-socket={}", path("helper.sock"));
    let directories = ["cni-bin-dir", "cni-net-dir"].map(|flag| format!("-{flag}={}", dir.path().display()));
    let plugin_socket = format!("-cni-socket={}", path("plugin.sock"));
    let _helper = Part::start(&agent, &["-helper", &socket, &directories[0], &directories[1], &plugin_socket]);
    let _proxy = Part::start(&agent, &["-node=node", &socket]);
    let output = plugin.wait_with_output().expect("it ends");
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(output.status.success(), "{result}");
    assert_eq!(result, json!({"cniVersion": "1.0.0", "ips": []}), "that of the plugin before");
    let (_, seen) = call(&web, &format!("{}:8080", api.address)).expect("the first call");
    assert_eq!(seen, IpAddr::V4(api.address), "it goes through the mesh");
    eventually("the plugin to be installed", TIMEOUT, || {
        let list = std::fs::read_to_string(path("net.conflist")).map_err(|error| error.to_string())?;
        if list.contains("concord-mesh") { Ok(()) } else { Err(list) }
    });
}

/// Starts a server with ACLs, and a client agent.
fn with_acls() -> (Agent, Agent) {
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }} }}"#
    );
    let server = Agent::server(&Program::ours(), &["-node=n1", &acl]);
    let client = Agent::start(&Program::ours(), &["-node=n2", &format!("-retry-join={}", server.address()), &acl]);
    client.wait_for_leader();
    eventually("the management token", TIMEOUT, || {
        match send_request(&client, ROOT, "GET", "/v1/agent/self", &Value::Null) {
            (200, _) => Ok(()),
            (status, _) => Err(format!("status {status}")),
        }
    });
    (server, client)
}

/// Creates the objects with which the operator lets the proxy of a node log in. Returns the ID of the policy.
fn allow_login(agent: &Agent, signer: &Signer) -> String {
    let config = json!({
        "JWTValidationPubKeys": [signer.public_key], "BoundAudiences": ["mesh"],
        "ClaimMappings": {"/kubernetes.io/node/name": "node"},
    });
    put(agent, "/v1/acl/auth-method", &json!({"Name": "mesh", "Type": "jwt", "MaxTokenTTL": "1h", "Config": config}));
    let rule = json!({"AuthMethod": "mesh", "BindType": "policy", "BindName": "node", "Selector": "value.node == \"node.example\""});
    put(agent, "/v1/acl/binding-rule", &rule);
    let policy = put(agent, "/v1/acl/policy", &json!({"Name": "node", "Rules": rules(&[])}));
    policy["ID"].as_str().expect("an ID").to_owned()
}

fn rules(services: &[&str]) -> String {
    let own: Value = services.iter().map(|name| ((*name).to_owned(), json!({"policy": "write"}))).collect();
    let all = json!({"": {"policy": "read"}});
    json!({"node_prefix": all, "service_prefix": all, "service": own}).to_string()
}

/// Returns the accessor IDs of the tokens that logins have created.
fn logins(agent: &Agent) -> Vec<String> {
    let (_, tokens) = send_request(agent, ROOT, "GET", "/v1/acl/tokens?authmethod=mesh", &Value::Null);
    let accessors = tokens.as_array().expect("a list").iter().map(|token| token["AccessorID"].as_str());
    accessors.map(|accessor| accessor.expect("an ID").to_owned()).collect()
}

#[test]
fn a_node_proxy_logs_in_for_the_services_of_its_node() {
    let (server, agent) = with_acls();
    let signer = Signer::new();
    let policy = allow_login(&server, &signer);
    let times = json!({"iat": 1_700_000_000, "exp": 4_000_000_000_u64});
    let claims = json!({"aud": ["mesh"], "iat": times["iat"], "exp": times["exp"], "kubernetes.io": {"node": {"name": "node.example"}}});
    let dir = tempfile::tempdir().expect("a temporary folder");
    let credential = dir.path().join("token");
    std::fs::write(&credential, signer.sign(&claims)).expect("a file");
    let socket = format!("-socket={}", dir.path().join("helper.sock").display());
    let _helper = Part::start(&agent, &["-helper", &socket]);
    let file = format!("-bearer-token-file={}", credential.display());
    let proxy = Part::start(&agent, &["-node=node", &socket, "-login-method=mesh", &file]);
    let first = eventually("a login", TIMEOUT, || logins(&server).pop().ok_or_else(|| "no token".to_owned()));

    let allow = |services: &[&str]| {
        let changed = json!({"ID": policy, "Name": "node", "Rules": rules(services)});
        put(&server, &format!("/v1/acl/policy/{policy}"), &changed);
    };
    let [web, api] = pair();
    serve(&api, 8080);
    allow(&["api"]);
    register(&server, &api, "api");
    let joined = SocketAddr::new(api.address.into(), 15008);
    eventually("the first pod to join", TIMEOUT, || {
        web.inside(|| TcpStream::connect(joined)).map(drop).map_err(|error| error.to_string())
    });
    // The permissions that the agent has cached for the token do not include this service.
    allow(&["web", "api"]);
    register(&server, &web, "web");
    put(&server, "/v1/connect/intentions/exact?source=web&destination=api", &json!({"Action": "allow"}));
    let direct = format!("{}:8080", api.address);
    let by_mesh = || match call(&web, &direct)? {
        (_, seen) if seen == IpAddr::V4(api.address) => Ok(()),
        (_, seen) => Err(format!("the server sees {seen}")),
    };
    // Less than the 30 s for which the agent keeps them.
    eventually("a connection through the mesh", Duration::from_secs(25), by_mesh);

    let bearer = std::fs::read_to_string(&credential).expect("the file");
    let login = json!({"AuthMethod": "mesh", "BearerToken": bearer});
    let (status, token) = send_request(&server, "", "POST", "/v1/acl/login", &login);
    assert_eq!(status, 200, "{token}");
    let token = token["SecretID"].as_str().expect("a token");
    let leaf = |service: &str| {
        send_request(&server, token, "GET", &format!("/v1/agent/connect/ca/leaf/{service}"), &Value::Null).0
    };
    assert_eq!((leaf("api"), leaf("db")), (200, 403));
    assert_eq!(send_request(&server, token, "POST", "/v1/acl/logout", &Value::Null).0, 200);

    // As after a restored snapshot.
    send_request(&server, ROOT, "DELETE", &format!("/v1/acl/token/{first}"), &Value::Null);
    put(&server, "/v1/connect/intentions/exact?source=web&destination=api", &json!({"Action": "deny"}));
    eventually("another login", TIMEOUT, || logins(&server).pop().ok_or_else(|| "no token".to_owned()));
    eventually("the intention", TIMEOUT, || {
        call(&web, &direct).err().ok_or_else(|| "the caller is connected".to_owned())
    });
    proxy.terminate();
    assert_eq!(logins(&server), [""; 0], "it logs out");
}
