//! A `ConsulCluster` whose pods run as processes, with the settings and certificates from the
//! operator. This module replaces the controllers and kubelets of Kubernetes.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use model::mesh_pod::METRICS_PORT;
use nix::unistd::Pid;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tests::{MemoryCgroup, Program, eventually, http};

use super::Plan;
use crate::world::{MANAGEMENT, Running, SERVER, TIMEOUT, World};

/// Addresses of the servers.
pub const SERVERS: [&str; 3] = [SERVER, "10.97.0.2", "10.97.0.3"];
/// Namespace of the cluster.
pub const HOME: &str = "mesh";
/// Memory limit of a helper in MiB. Its control group only serves to count the kernel's memory.
const HELPER_MEMORY: u64 = 4096;

/// UIDs of the pods on each node, which the hollow proxies report as protected.
pub type HollowPods = Arc<Mutex<Vec<Vec<String>>>>;

pub fn node_name(node: usize) -> String {
    format!("node-{node}.example.internal")
}

/// Returns the address of a node, which its agent and its proxy share.
pub fn node_address(node: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 97, 1, 1).to_bits() + node as u32)
}

pub fn path_of(object: &Value) -> String {
    format!("{}/{}", World::path(object), object["metadata"]["name"].as_str().expect("a name"))
}

/// Reports a pod as running and ready.
pub fn report_running(world: &World, pod: &Value, address: &str) {
    let since = &pod["metadata"]["creationTimestamp"];
    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": since});
    let status = json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": [ready]});
    world.patch(&format!("{}/status", path_of(pod)), &json!({"status": status}));
}

/// Process of `consul` in a control group.
struct Container {
    process: Running,
    cgroup: MemoryCgroup,
}

impl Container {
    fn start(arguments: &[&str], mebibytes: u64, log: &Path) -> Self {
        let cgroup = MemoryCgroup::new(mebibytes);
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(cgroup.processes_file());
        command.arg(Program::ours().path()).args(arguments);
        Self { process: Running::start(&mut command, log), cgroup }
    }
}

/// Running programs of the cluster. Dropping it stops them, and keeps their logs.
pub struct Cluster<'a> {
    world: &'a World,
    plan: &'a Plan,
    path: String,
    hollow: HollowPods,
    servers: Vec<Container>,
    agents: Vec<Container>,
    helpers: Vec<Container>,
    proxies: Vec<Running>,
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        for log in self.logs() {
            if let Err(error) = fs::copy(log.path(), self.plan.logs.join(log.file_name())) {
                eprintln!("cannot keep {}: {error}", log.path().display());
            }
        }
    }
}

impl<'a> Cluster<'a> {
    /// Starts the servers and all nodes.
    pub fn start(world: &'a World, plan: &'a Plan) -> Self {
        world.namespace(HOME);
        world.secret(HOME, "consul-bootstrap-acl-token", &json!({"token": MANAGEMENT}));
        let resources = json!({"limits": {"memory": format!("{}Mi", plan.server_memory)}});
        let mut object = json!({
            "apiVersion": "concord.dev/v1alpha1", "kind": "ConsulCluster",
            "metadata": {"name": "consul", "namespace": HOME},
            "spec": {
                "server": {"replicas": SERVERS.len(), "resources": resources, "storage": {"ephemeral": true}},
                "acl": {"enabled": true}, "tls": {"http": "Both"},
                "mesh": {"enabled": true, "cni": {"enabled": false}},
            },
        });
        for (field, value) in super::features::spec(world, plan) {
            object["spec"][field] = value;
        }
        let path = path_of(&world.create(&object));
        let hollow = Arc::new(Mutex::new(vec![Vec::new(); plan.nodes]));
        let (servers, agents, helpers, proxies) = Default::default();
        let mut this = Self { world, plan, path, hollow, servers, agents, helpers, proxies };
        for node in 0..plan.nodes {
            world.create(&json!({
                "apiVersion": "v1", "kind": "Node", "metadata": {"name": node_name(node)},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            }));
        }
        let servers = this.workload("statefulsets/consul-server", SERVERS.len());
        for (number, address) in SERVERS.into_iter().enumerate() {
            let name = format!("consul-server-{number}");
            this.servers.push(this.start_agent("server", &name, address, plan.server_memory));
            this.run_pod(&servers, number, address);
        }
        let clients = this.workload("daemonsets/consul-client", plan.real_nodes);
        let proxies = this.workload("daemonsets/consul-mesh", plan.nodes);
        for node in 0..plan.nodes {
            let address = node_address(node).to_string();
            let proxy = this.run_pod(&proxies, node, &address);
            if node < plan.real_nodes {
                this.run_pod(&clients, node, &address);
                this.start_node(node, &proxy);
            } else {
                start_hollow_proxy(node, this.hollow_pods());
            }
        }
        (0..plan.real_nodes).for_each(wait_for_proxy);
        this
    }

    pub fn hollow_pods(&self) -> HollowPods {
        Arc::clone(&self.hollow)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.world.dir.path().join(name)
    }

    fn wait_for(&self, path: &str) -> Value {
        eventually(path, TIMEOUT, || self.world.call("GET", path, None))
    }

    /// Returns a StatefulSet or DaemonSet of the operator, and reports its pods as ready.
    fn workload(&self, name: &str, pods: usize) -> Value {
        let path = format!("/apis/apps/v1/namespaces/{HOME}/{name}");
        let set = self.wait_for(&path);
        let mut status = if set["kind"] == "StatefulSet" {
            json!({"replicas": pods, "readyReplicas": pods, "updatedReplicas": pods, "updateRevision": "1"})
        } else {
            json!({
                "desiredNumberScheduled": pods, "currentNumberScheduled": pods, "updatedNumberScheduled": pods,
                "numberReady": pods, "numberAvailable": pods,
            })
        };
        status["observedGeneration"] = set["metadata"]["generation"].clone();
        self.world.patch(&format!("{path}/status"), &json!({"status": status}))
    }

    /// Creates the pod of a workload on a node.
    fn run_pod(&self, set: &Value, node: usize, address: &str) -> Value {
        let mut pod = set["spec"]["template"].clone();
        let name = format!("{}-{node}", set["metadata"]["name"].as_str().expect("a name"));
        (pod["apiVersion"], pod["kind"]) = ("v1".into(), "Pod".into());
        (pod["metadata"]["name"], pod["metadata"]["namespace"]) = (name.into(), HOME.into());
        pod["metadata"]["labels"]["controller-revision-hash"] = "1".into();
        pod["spec"]["nodeName"] = node_name(node).into();
        let pod = self.world.create(&pod);
        report_running(self.world, &pod, address);
        pod
    }

    /// Writes the volumes of an agent into a directory with its name, and starts it.
    fn start_agent(&self, component: &str, name: &str, address: &str, memory: u64) -> Container {
        let root = self.file(name).display().to_string();
        for (kind, suffix, dir) in [
            ("configmaps", "", "config"),
            ("secrets", "-settings", "config"),
            ("secrets", "-tls", "tls"),
        ] {
            let path = format!("/api/v1/namespaces/{HOME}/{kind}/consul-{component}{suffix}");
            fs::create_dir_all(format!("{root}/{dir}")).expect("a directory");
            for (file, text) in self.wait_for(&path)["data"].as_object().expect("files") {
                let text = text.as_str().expect("text");
                let content = if kind == "secrets" {
                    BASE64_STANDARD.decode(text).expect("Base64")
                } else {
                    let text = text.replace(&format!("consul-server.{HOME}.svc"), SERVER);
                    text.replace("0.0.0.0", address).replace("/consul/", &format!("{root}/")).into()
                };
                fs::write(format!("{root}/{dir}/{file}"), content).expect("a file");
            }
        }
        let arguments = ["agent", "-node", name, "-config-dir", &format!("{root}/config")];
        Container::start(&arguments, memory, &self.file(&format!("{name}.log")))
    }

    fn start_node(&mut self, node: usize, proxy: &Value) {
        let (name, address) = (node_name(node), node_address(node).to_string());
        self.agents.push(self.start_agent("client", &name, &address, self.plan.agent_memory));
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": proxy["metadata"]["name"]});
        let request = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {"audiences": [format!("concord/{HOME}/consul")], "boundObjectRef": bound, "expirationSeconds": 86_400},
        });
        let path = format!("/api/v1/namespaces/{HOME}/serviceaccounts/consul-mesh/token");
        let created = self.world.call("POST", &path, Some(&request)).expect("a token");
        let token = created["status"]["token"].as_str().expect("a token");
        fs::write(self.file(&name).join("token"), token).expect("a file");
        let socket = format!("-socket={}/helper.sock", self.file(&name).display());
        let arguments = ["connect", "node-proxy", "-helper", &socket, "-node-address", &address];
        let log = self.file(&format!("helper-{node}.log"));
        self.helpers.push(Container::start(&arguments, HELPER_MEMORY, &log));
        self.proxies.push(self.start_proxy(node));
    }

    fn start_proxy(&self, node: usize) -> Running {
        let (name, address) = (node_name(node), node_address(node));
        let mut command = Command::new(Program::ours().path());
        command
            .args(["connect", "node-proxy", "-node", &name, "-socket=helper.sock"])
            .args(["-login-method=concord-mesh", "-bearer-token-file=token"])
            .arg(format!("-metrics-addr={address}:{METRICS_PORT}"))
            .current_dir(self.file(&name))
            .env("CONSUL_HTTP_ADDR", format!("https://{address}:8501"))
            .env("CONSUL_CACERT", "tls/ca.crt")
            .env("CONSUL_TLS_SERVER_NAME", format!("consul-agent.{HOME}.svc"));
        Running::start(&mut command, &self.file(&format!("proxy-{node}.log")))
    }

    /// Replaces the proxy of the first node, and waits until it is ready.
    pub fn restart_proxy(&mut self) {
        drop(self.proxies.remove(0));
        self.proxies.insert(0, self.start_proxy(0));
        wait_for_proxy(0);
    }

    /// Returns the names of the programs with their processes.
    pub fn programs(&self) -> Vec<(&'static str, Vec<Pid>)> {
        let ids = |all: &[Container]| Vec::from_iter(all.iter().map(|it| it.process.id()));
        vec![
            ("operator", vec![self.world.operator_id()]),
            ("server", ids(&self.servers)),
            ("client agent", ids(&self.agents)),
            ("node proxy", self.proxies.iter().map(Running::id).collect()),
            ("helper", ids(&self.helpers)),
        ]
    }

    /// Returns the memory that the kernel has allocated for the helper of the first node.
    pub fn kernel_bytes(&self) -> u64 {
        self.helpers[0].cgroup.kernel_bytes()
    }

    /// Returns the size of the state, as its quota counts it.
    pub fn state_bytes(&self) -> u64 {
        let text = self.world.consul("GET", "/v1/agent/metrics?format=prometheus", "").text();
        let value = text.lines().find_map(|line| line.strip_prefix("consul_state_bytes "));
        value.and_then(|it| it.parse::<f64>().ok()).expect("the gauge") as u64
    }

    /// Returns the reasons of the conditions that say whether the cluster works.
    pub fn conditions(&self) -> String {
        let cluster = self.wait_for(&self.path);
        fs::write(self.file("status.log"), format!("{:#}", cluster["status"])).expect("a file");
        let all = cluster["status"]["conditions"].as_array().into_iter().flatten();
        let wanted = all.filter(|it| it["type"] == "Ready" || it["type"] == "MeshSecure");
        Vec::from_iter(wanted.filter_map(|it| it["reason"].as_str())).join(", ")
    }

    fn logs(&self) -> impl Iterator<Item = fs::DirEntry> {
        let files = fs::read_dir(self.world.dir.path()).into_iter().flatten().flatten();
        files.filter(|file| file.path().extension().is_some_and(|it| it == "log"))
    }

    /// Returns how often an agent has logged that it gets whole lists.
    pub fn fallbacks(&self) -> usize {
        let texts = self.logs().map(|log| fs::read_to_string(log.path()).expect("a log"));
        texts.map(|text| text.matches("does not fit into a view").count()).sum()
    }
}

fn wait_for_proxy(node: usize) {
    let address = (node_address(node), METRICS_PORT).into();
    eventually("a ready proxy", TIMEOUT, || http::request(address, "GET", "/metrics", &[], b""));
}

/// Answers the requests of the operator for the report and the metrics of a node.
fn start_hollow_proxy(node: usize, pods: HollowPods) {
    let listener = TcpListener::bind((node_address(node), METRICS_PORT)).expect("a free port");
    let respond = move |mut stream: TcpStream| {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head: String = lines.take_while(|line| !line.is_empty()).collect();
        let body = if head.starts_with("GET /status") {
            json!({"stage": "Ready", "protected": pods.lock()[node]}).to_string()
        } else {
            String::new()
        };
        let head =
            format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}", body.len());
        // The operator may have been stopped.
        let _ = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(respond));
}
