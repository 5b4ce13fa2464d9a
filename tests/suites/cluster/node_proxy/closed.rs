//! Pods keep their rules until they have left the mesh, and the proxy reports what it protects.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tests::pods::{Pod, node_with_pods};
use tests::{Agent, Program, eventually, http};

use super::{
    Part, ROOT, TIMEOUT, call, call_in_mesh, put, register_proxy, serve, start_plugin, with_acls,
};

const OUTSIDE: &str = "10.88.0.1:8080";
const WEB: &str = "10.88.0.2:8080";
const API: &str = "10.88.0.3:8080";
const METRICS_PORT: u16 = 9102;

/// A node that allows plain callers. `web` may call `api`, but `api` may not call `web`.
struct Node {
    server: Agent,
    client: Agent,
    host: Pod,
    web: Pod,
    api: Pod,
    dir: tempfile::TempDir,
}

impl Node {
    fn start() -> Self {
        let (server, client) = with_acls();
        let [host, web, api] = node_with_pods();
        for pod in [&host, &web, &api] {
            serve(pod, 8080);
        }
        let intention = "/v1/connect/intentions/exact?source=web&destination=api";
        put(&server, intention, &json!({"Action": "allow"}));
        let dir = tempfile::tempdir().expect("a temporary folder");
        let list = r#"{"cniVersion": "1.0.0", "name": "net", "plugins": [{"type": "bridge"}]}"#;
        for (name, content) in [("net.conflist", list), ("bridge", "")] {
            fs::write(dir.path().join(name), content).expect("a file");
        }
        Self { server, client, host, web, api, dir }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Writes the namespace of the mesh, the registered pods and a revision, as the operator does.
    fn publish(&self, revision: u8, namespace: &str, services: &[&str]) {
        let register = |service: Value| {
            let body =
                json!({"Node": "kubernetes-pods", "Address": "127.0.0.1", "Service": service});
            put(&self.server, "/v1/catalog/register", &body);
        };
        for list in ["kubernetes-mesh", "kubernetes-mesh-members"] {
            register(json!({"Service": list, "Tags": [namespace]}));
        }
        for (pod, service) in [(&self.web, "web"), (&self.api, "api")] {
            let meta = json!({"concord-k8s-node": "node", "concord-pod-uid": pod.uid, "external-k8s-ns": "shop"});
            if services.contains(&service) {
                register_proxy(&self.server, pod, service, 15008, &meta);
            } else {
                let instance = json!({"Node": "kubernetes-pods", "ServiceID": pod.uid});
                put(&self.server, "/v1/catalog/deregister", &instance);
            }
        }
        let meta = json!({"concord-revision": revision.to_string()});
        register(
            json!({"ID": "kubernetes-mesh-revision", "Service": "kubernetes-mesh", "Meta": meta}),
        );
    }

    /// Returns a command that runs with only some capabilities, such as `+chown`.
    fn privileged(&self, flag: &str, capabilities: &str) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--inh-caps=-all", &format!("--bounding-set=-all,{capabilities}")]);
        command.arg(Program::ours().path()).args(["connect", "node-proxy", "-log-level=err", flag]);
        let paths = [
            ("socket", "helper"),
            ("cni-socket", "plugin"),
            ("cni-bin-dir", ""),
            ("cni-net-dir", ""),
        ];
        command.args(paths.map(|(flag, name)| format!("-{flag}={}", self.path(name))));
        command
    }

    fn helper(&self) -> Part {
        Part::spawn(&mut self.privileged("-helper", CAPABILITIES))
    }

    fn proxy(&self) -> Part {
        let socket = format!("-socket={}", self.path("helper"));
        let metrics = format!("-metrics-addr={}", self.server.address().port(METRICS_PORT));
        let mut command = Part::command(&self.client, &["-node=node", &socket, &metrics]);
        Part::spawn(command.env("CONSUL_HTTP_TOKEN", ROOT))
    }

    /// Starts a proxy and its helper, and waits until both pods only redirect calls into the mesh.
    fn serve_both(&self) -> (Part, Part) {
        self.publish(2, "shop", &["web", "api"]);
        let parts = (self.proxy(), self.helper());
        eventually("a call through the mesh", TIMEOUT, || call_in_mesh(&self.web, API));
        for pod in [&self.web, &self.api] {
            eventually("the addresses of the mesh", TIMEOUT, || {
                let output = pod.inside(|| Command::new("nft").arg("list ruleset").output());
                let rules = String::from_utf8_lossy(&output.expect("nft runs").stdout).into_owned();
                if rules.contains("@mesh") { Ok(()) } else { Err(rules) }
            });
        }
        parts
    }

    fn get(&self, path: &str) -> Result<String, String> {
        let reply = http::request(self.server.address().port(METRICS_PORT), "GET", path, &[], b"");
        reply.map(|reply| reply.text()).map_err(|error| format!("{error:?}"))
    }

    /// Sends the readiness probe of the kubelet.
    fn probe(&self) -> std::io::Result<()> {
        let mut stream = TcpStream::connect(self.server.address().port(METRICS_PORT))?;
        stream.set_read_timeout(Some(Duration::from_secs(1)))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        stream.read_exact(&mut [0])
    }

    /// Waits until a field of the report contains a text. Returns the report.
    fn reports(&self, field: &str, text: &str) -> Value {
        eventually(&format!("{text} in {field}"), 2 * TIMEOUT, || {
            let body = self.get("/status")?;
            let report: Value = serde_json::from_str(&body).unwrap_or_default();
            if report[field].to_string().contains(text) { Ok(report) } else { Err(body) }
        })
    }

    fn assert_denied(&self) {
        call(&self.api, WEB).map(|(_, seen)| seen).expect_err("no intention allows the call");
    }

    fn wait_until_freed(&self) {
        let (_, seen) = eventually("a plain call", TIMEOUT, || call(&self.api, WEB));
        assert!(!seen.is_proxied);
    }
}

/// Capabilities that the operator gives to the helper.
const CAPABILITIES: &str = "+net_admin,+sys_admin,+sys_ptrace,+chown,+dac_override";

#[test]
#[ignore = "needs root"]
fn a_stopped_proxy_leaves_pods_closed_and_the_next_one_frees_those_that_left() {
    let node = Node::start();
    let (proxy, helper) = node.serve_both();
    proxy.terminate();
    helper.terminate();
    node.assert_denied();
    call(&node.web, OUTSIDE).expect("a call to the outside");
    call(&node.host, API).expect("a probe");
    node.publish(3, "other", &[]);
    let _parts = (node.proxy(), node.helper());
    node.wait_until_freed();
}

#[test]
#[ignore = "needs root"]
fn a_pod_that_removes_its_rules_is_reported() {
    let node = Node::start();
    let _parts = node.serve_both();
    node.api.run("nft flush ruleset");
    let report = node.reports("missed", "removed its rules");
    assert_eq!(report["protected"], json!([node.web.uid]));
}

#[test]
#[ignore = "needs root"]
fn other_destinations_stay_forbidden_without_a_proxy_until_a_command_frees_the_node() {
    let node = Node::start();
    let (proxy, _helper) = node.serve_both();
    let entry = json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}});
    put(&node.server, "/v1/config", &entry);
    eventually("the entry", TIMEOUT, || call(&node.web, OUTSIDE).err().ok_or_else(String::new));
    let release = || {
        node.host.inside(|| node.privileged("-release", CAPABILITIES).output()).expect("it runs")
    };
    assert!(!release().status.success(), "a proxy runs");
    proxy.terminate();
    call(&node.web, OUTSIDE).map(drop).expect_err("the entry forbids it");
    let output = release();
    assert_eq!(output.stdout, b"Freed pods: 2\n", "{output:?}");
    call(&node.web, OUTSIDE).expect("the pod is free");
    assert!(!fs::read_to_string(node.path("net.conflist")).expect("a file").contains("concord"));
}

#[test]
#[ignore = "needs root"]
fn a_proxy_serves_through_the_restore_of_a_snapshot_from_before_the_namespace() {
    let node = Node::start();
    let snapshot = |verb| {
        node.server.output_of(&[
            "snapshot",
            verb,
            &format!("-token={ROOT}"),
            &node.path("snapshot"),
        ])
    };
    node.publish(1, "other", &[]);
    snapshot("save");
    let (proxy, _helper) = node.serve_both();
    snapshot("restore");
    eventually("the proxy to notice the restore", 2 * TIMEOUT, || {
        node.assert_denied();
        let report = node.get("/status")?;
        if report.contains("restored snapshot") { Ok(()) } else { Err(report) }
    });
    call_in_mesh(&node.web, API).expect("the proxy still serves both pods");
    proxy.terminate();
    let _proxy = node.proxy();
    node.reports("plugin", "Installed");
    node.assert_denied();
    node.publish(3, "other", &[]);
    node.wait_until_freed();
}

#[test]
#[ignore = "needs root"]
fn a_proxy_whose_helper_can_enter_no_pod_is_only_ready_on_an_empty_node() {
    let node = Node::start();
    for (missing, services) in [
        ("SYS_ADMIN", &["web", "api"][..]),
        ("SYS_ADMIN", &["api"]),
        ("SYS_PTRACE", &["api"]),
        ("NET_ADMIN", &["api"]),
    ] {
        node.publish(1, "shop", services);
        let capabilities = format!("{CAPABILITIES},-{}", missing.to_lowercase());
        let _parts = (Part::spawn(&mut node.privileged("-helper", &capabilities)), node.proxy());
        eventually("a blocked proxy", 2 * TIMEOUT, || {
            let report = node.get("/status")?;
            assert!(node.probe().is_err(), "the proxy is ready without {missing}");
            if report.contains("Blocked") { Ok(()) } else { Err(report) }
        });
        node.reports("missed", missing);
        node.publish(2, "shop", &[]);
        node.reports("stage", "Ready");
        eventually("readiness", TIMEOUT, || node.probe().map_err(|error| error.to_string()));
    }
}

#[test]
#[ignore = "needs root"]
fn pods_start_after_a_reboot_although_none_could_join() {
    let node = Node::start();
    node.web.empty_cgroup();
    node.api.empty_cgroup();
    node.publish(1, "shop", &["web"]);
    let (first, _helper) = (node.proxy(), node.helper());
    // One odd pod does not block a proxy, even if it is the only one.
    node.reports("stage", "Ready");
    drop(first);
    node.publish(2, "shop", &["web", "api"]);
    let _proxy = node.proxy();
    assert_eq!(node.reports("plugin", "Installed")["stage"], "Blocked");
    let plugin = start_plugin(&node.web, &node.path("plugin"));
    assert!(plugin.wait_with_output().expect("it ends").status.success());
    assert_eq!(node.reports("stage", "Ready")["startedUnprotected"], json!([]));
}

#[test]
#[ignore = "needs root"]
fn a_proxy_reports_its_plugin_its_pods_and_lost_servers() {
    const OWNER: u32 = 1001;
    let mut node = Node::start();
    for (path, mode) in [(node.path(""), 0o755), (node.path("net.conflist"), 0o600)] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("a file");
        chown(path, Some(OWNER), Some(OWNER)).expect("a file");
    }
    fs::remove_file(node.path("bridge")).expect("a file");
    let _parts = node.serve_both();
    node.reports("plugin", "spec.mesh.cni.binaryDirectory is wrong");
    let metrics = node.get("/metrics").expect("the proxy is ready");
    assert!(metrics.contains("concord_mesh_problem{reason=\"PluginMissing\"} 1"), "{metrics}");
    fs::write(node.path("bridge"), "").expect("a file");
    assert_eq!(node.reports("plugin", "Installed")["outdated"], Value::Null);
    assert_eq!(fs::metadata(node.path("net.conflist")).expect("a file").uid(), OWNER);
    node.reports("startedUnprotected", &node.api.uid);
    node.server.kill();
    node.reports("outdated", "new intentions do not arrive");
    assert!(node.get("/metrics").expect("metrics").contains("concord_mesh_nodes 1\n"));
}
