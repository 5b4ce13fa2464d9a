//! Migration of a cluster whose proxies run with Consul Dataplane, without client agents.
//!
//! One test needs Consul 1.16, Envoy in `CONCORD_ENVOY`, and a directory with `consul-dataplane` in
//! `CONCORD_CONSUL_PROGRAMS`. `cargo xtask reference` runs it if that variable is set.

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use load::Dataplane;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::proxies::{envoy_binary, http_at};
use tests::{Agent, Cluster, LoopbackAddress, Program, Running, eventually, text_of};
use xds::Kind;

use crate::live_migration::{Datacenter, MANAGEMENT, complete, following_with};
use crate::mesh_migration::{GRPC, SetOnDrop, check_calls};

const TIMEOUT: Duration = Duration::from_secs(90);
/// Name of the auth method.
const METHOD: &str = "pods";
/// Node of all pods, named as by consul-k8s.
const NODE: &str = "worker-virtual";
/// Upstreams of each pod, with their ports.
const UPSTREAMS: [(&str, u16); 3] = [("api", 9001), ("db", 9002), ("fresh", 9003)];
/// Calls from a pod to an HTTP and a TCP service, and one that an intention denies.
const CALLS: [(u16, &str, &str); 3] =
    [(9001, "/", "200 api /"), (9002, "/", "200 db /"), (9001, "/secret", "403")];

fn put(server: &Agent, path: &str, body: &Value) {
    server.put(&format!("/v1/{path}?token={MANAGEMENT}"), &body.to_string());
}

/// Creates the auth method, whose tokens are for the service in the claim `sub`.
fn create_method(server: &Agent) -> Signer {
    let signer = Signer::new();
    let config = json!({
        "JWTValidationPubKeys": [signer.public_key], "JWTSupportedAlgs": ["ES256"],
        "ClaimMappings": {"sub": "service"},
    });
    put(server, "acl/auth-method", &json!({"Name": METHOD, "Type": "jwt", "Config": config}));
    let rule = json!({"AuthMethod": METHOD, "BindType": "service", "BindName": "${value.service}"});
    put(server, "acl/binding-rule", &rule);
    signer
}

fn bearer(signer: &Signer, service: &str) -> String {
    signer.sign(&json!({"sub": service, "nbf": 1, "exp": 4_000_000_000_u64}))
}

fn register(server: &Agent, service: &Value) {
    let body = json!({"Node": NODE, "Address": "127.0.0.1", "Service": service});
    put(server, "catalog/register", &body);
}

/// Registers the sidecar of a service, and returns its ID.
fn register_sidecar(server: &Agent, name: &str, address: LoopbackAddress) -> String {
    let (id, address) = (format!("{name}-sidecar-proxy"), address.to_string());
    let upstreams = UPSTREAMS.map(|(name, port)| {
        json!({"DestinationName": name, "LocalBindAddress": address, "LocalBindPort": port})
    });
    let proxy = json!({
        "DestinationServiceName": name, "LocalServiceAddress": address, "LocalServicePort": 5000,
        "Upstreams": upstreams,
    });
    let sidecar = json!({
        "Kind": "connect-proxy", "Service": id, "Address": address, "Port": 20_000, "Proxy": proxy,
    });
    register(server, &sidecar);
    id
}

/// Returns the number of tokens from logins that a server has.
fn logins(server: &Agent) -> usize {
    let path = format!("/v1/acl/tokens?authmethod={METHOD}&stale&token={MANAGEMENT}");
    server.get_json(&path).as_array().map_or(0, Vec::len)
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn a_dataplane_starts_and_ends_at_a_server_that_follows_consul() {
    let (datacenter, new) = following_with(&[GRPC]);
    let (old, port) = (&datacenter.old.servers[0], new.address().port(8502));
    let signer = create_method(old);
    let steps = async {
        let forged = bearer(&Signer::new(), "web");
        assert!(Dataplane::log_in(port, METHOD, &forged).await.is_err());
        let web = Dataplane::log_in(port, METHOD, &bearer(&signer, "web")).await?;
        assert_eq!([old, &new].map(logins), [1, 1]);
        let servers = Vec::from_iter(web.servers.servers.iter().map(|it| it.address.clone()));
        assert_eq!(servers, [new.address().to_string()]);

        // The copy is older than each of these registrations.
        let id = register_sidecar(old, "web", LoopbackAddress::free());
        let mut sidecar = web.start_proxy(NODE, &id).await?;
        assert_eq!(sidecar.next().await?.resources.len(), UPSTREAMS.len() + 1);
        sidecar.subscribe(Kind::Secret, vec!["leaf".to_owned()])?;
        let leaf = sidecar.next().await?.resources.remove(0).resource.unwrap_or_default();
        assert!(String::from_utf8_lossy(&leaf.value).contains("BEGIN CERTIFICATE"));
        let edge = Dataplane::log_in(port, METHOD, &bearer(&signer, "edge")).await?;
        register(old, &json!({"Kind": "ingress-gateway", "Service": "edge", "Port": 8443}));
        edge.start_proxy(NODE, "edge").await?.next().await?;

        web.log_out().await?;
        assert_eq!(logins(old), 1);
        // consul-k8s may have deleted the token before the dataplane does.
        web.log_out().await
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, steps).await? }).unwrap();
}

/// Everything that starts the dataplanes of one cluster.
struct Kubelet {
    program: PathBuf,
    ca: PathBuf,
    signer: Signer,
    dir: tempfile::TempDir,
}

/// A service with a running dataplane, which stops when it is dropped.
struct Pod {
    address: LoopbackAddress,
    dataplane: Running,
    log: PathBuf,
}

impl Drop for Pod {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}:\n{}", self.log.display(), text_of(&self.log));
        }
        // After SIGKILL, its Envoy would keep running. The process may have ended.
        let pid = Pid::from_raw(self.dataplane.0.id().try_into().unwrap());
        let _ = kill(pid, Signal::SIGTERM);
        let _ = self.dataplane.0.wait();
    }
}

impl Kubelet {
    /// Changes the servers that the address of all dataplanes names.
    fn point_to(&self, cluster: &Cluster) {
        let addresses = Vec::from_iter(cluster.servers.iter().map(|it| it.address().to_string()));
        std::fs::write(self.dir.path().join("servers"), addresses.join(" ")).unwrap();
    }

    /// Registers a pod with a server, and starts it at once.
    fn start(&self, server: &Agent, name: &'static str) -> Pod {
        let address = LoopbackAddress::free();
        http_at(address.port(5000), name);
        let id = register_sidecar(server, name, address);
        let free_port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let mut command = Command::new(&self.program);
        command.args([
            format!("-addresses=exec=cat {}", self.dir.path().join("servers").display()),
            format!("-ca-certs={}", self.ca.display()),
            format!("-login-auth-method={METHOD}"),
            format!("-login-bearer-token={}", bearer(&self.signer, name)),
            format!("-proxy-node-name={NODE}"),
            format!("-proxy-id={id}"),
            format!("-envoy-executable-path={}", envoy_binary()),
            format!("-envoy-admin-bind-address={address}"),
            format!("-graceful-port={free_port}"),
        ]);
        command.args(["-grpc-port=8503", "-tls-server-name=server.dc1.consul"]);
        command.args(["-credential-type=login", "-envoy-concurrency=1"]);
        let log = self.dir.path().join(name);
        Pod { address, dataplane: Running::start(&mut command, &log), log }
    }
}

fn set_intentions(server: &Agent, service: &str, mut rule: Value) {
    rule["Name"] = "*".into();
    let entry = json!({"Kind": "service-intentions", "Name": service, "Sources": [rule]});
    put(server, "config", &entry);
}

/// Waits until a number of proxies are connected to the servers, and have accepted everything.
fn until_connected(cluster: &Cluster, count: usize) {
    let path = format!("/v1/agent/connect/proxies?token={MANAGEMENT}");
    eventually("the dataplanes", TIMEOUT, || {
        let lists = Vec::from_iter(cluster.servers.iter().map(|it| it.get_json(&path)));
        let all = lists.iter().filter_map(Value::as_array).flatten();
        let content = all.filter(|it| it["Rejected"] == json!([]) && it["Finding"].is_null());
        if content.count() == count { Ok(()) } else { Err(json!(lists).to_string()) }
    });
}

#[test]
#[ignore = "needs Consul 1.16, and Consul Dataplane in CONCORD_CONSUL_PROGRAMS"]
fn dataplanes_move_to_the_new_servers_without_a_failed_call() {
    let programs = std::env::var_os("CONCORD_CONSUL_PROGRAMS")
        .expect("set CONCORD_CONSUL_PROGRAMS to a directory with consul-dataplane");
    let mut datacenter = Datacenter::start(Program::reference(), 3);
    let old = &datacenter.old.servers[0];
    let kubelet = Kubelet {
        program: PathBuf::from(programs).join("consul-dataplane"),
        ca: datacenter.ca.path("ca.pem"),
        signer: create_method(old),
        dir: tempfile::tempdir().unwrap(),
    };
    put(old, "config", &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    let rules = [("deny", "/secret"), ("allow", "/")]
        .map(|(action, path)| json!({"Action": action, "HTTP": {"PathPrefix": path}}));
    set_intentions(old, "api", json!({"Permissions": rules}));
    set_intentions(old, "db", json!({"Action": "allow"}));
    set_intentions(old, "fresh", json!({"Action": "allow"}));
    kubelet.point_to(&datacenter.old);
    let [web, _api, _db] = ["web", "api", "db"].map(|name| kubelet.start(old, name));
    eventually("the mesh of Consul", TIMEOUT, || check_calls(web.address, &CALLS));
    println!("{}", complete(old, &["plan"]));

    let (is_done, calls) = (AtomicBool::new(false), AtomicUsize::new(0));
    let (new, _fresh, faults) = std::thread::scope(|scope| {
        let stop = SetOnDrop(&is_done);
        let traffic = scope.spawn(|| {
            let mut faults = Vec::new();
            for call in CALLS.iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
                faults.extend(check_calls(web.address, &[*call]).err());
                calls.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(10));
            }
            faults
        });
        let new = datacenter.new_servers(3, MANAGEMENT);
        complete(&new.servers[0], &["follow"]);
        kubelet.point_to(&new);
        // This pod gets everything from the new servers, and calls the others in both directions.
        let fresh = kubelet.start(&new.servers[0], "fresh");
        eventually("calls of a new pod", TIMEOUT, || check_calls(fresh.address, &CALLS));
        eventually("a new pod", TIMEOUT, || {
            check_calls(web.address, &[(9003, "/", "200 fresh /")])
        });
        let job = kubelet.start(&new.servers[1], "job");
        eventually("calls of a job", TIMEOUT, || check_calls(job.address, &CALLS));
        assert_eq!(logins(&datacenter.old.servers[datacenter.old.leader()]), 5);
        drop(job);
        assert_eq!(logins(&datacenter.old.servers[datacenter.old.leader()]), 4);

        complete(&new.servers[0], &["switch"]);
        datacenter.old.servers.clear();
        let stopped = Instant::now();
        until_connected(&new, 4);
        println!("all dataplanes had moved {:?} after the end of Consul", stopped.elapsed());
        // This change shows that the listeners of the new servers are in use.
        put(
            &new.servers[0],
            "config",
            &json!({"Kind": "service-router", "Name": "api", "Routes": [{
                "Match": {"HTTP": {"PathExact": "/old"}}, "Destination": {"PrefixRewrite": "/new"},
            }]}),
        );
        eventually("a route", TIMEOUT, || {
            check_calls(web.address, &[(9001, "/old", "200 api /new")])
        });
        let wanted = calls.load(Ordering::Relaxed) + 300;
        eventually("further calls", TIMEOUT, || {
            (calls.load(Ordering::Relaxed) >= wanted).then_some(()).ok_or_else(String::new)
        });
        drop(stop);
        (new, fresh, traffic.join().unwrap())
    });
    println!("{} calls through the mesh, {} failed", calls.into_inner(), faults.len());
    assert_eq!(faults, [""; 0]);
    set_intentions(&new.servers[0], "db", json!({"Action": "deny"}));
    eventually("a denial", TIMEOUT, || {
        check_calls(web.address, &CALLS[1..2]).err().ok_or("db answers".to_owned())
    });
    until_connected(&new, 4);
}
