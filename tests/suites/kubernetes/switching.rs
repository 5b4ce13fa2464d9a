//! First day of a team that comes from consul-k8s: converted values, machines without routes to
//! pods, and an ingress controller in front of the mesh.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;

use crate::environment::Environment;
use crate::kubectl::{text, wait_for};
use crate::mesh::CHANGED_MAX;
use crate::{SWITCHING, pages};

/// Helm values of consul-k8s.
const VALUES: &str = "
global: {name: consul, tls: {enabled: true, httpsOnly: false}, acls: {manageSystemACLs: true}}
server: {replicas: 1, disruptionBudget: {maxUnavailable: 0}}
client: {enabled: true}
connectInject: {enabled: false}
dns: {type: NodePort}
syncCatalog: {enabled: true, toK8S: false, k8sAllowNamespaces: [team]}
";

/// Runs converted values. A pod of a team calls `HOST_IP:8500`, and mounts a CA certificate that
/// verifies the agents.
pub fn converted_values(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, VALUES)?;
    kubectl.apply(&output(Command::new(&environment.plugin).arg("convert").arg(file.path()))?)?;
    let patch = json!({"spec": {"tls": {"caNamespaces": ["team"]}}}).to_string();
    kubectl.run(&["patch", "cc/consul", "--type=merge", "-p", &patch])?;
    kubectl.run(&["create", "namespace", "team"])?;
    let mut container =
        environment.shell("echo from a pod > /tmp/index.html && exec httpd -f -p 8080 -h /tmp");
    container["env"] =
        json!([{"name": "HOST_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}]);
    container["volumeMounts"] = json!([{"name": "ca", "mountPath": "/ca"}]);
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "team", "labels": {"app": "web"}},
        "spec": {"containers": [container], "volumes": [{"name": "ca", "configMap": {"name": "consul-ca.crt"}}]},
    });
    // The namespace gets its ServiceAccount a moment after its creation.
    wait_for("the pod", CHANGED_MAX, || kubectl.apply(&pod.to_string()).map(Some))?;
    kubectl.run(&["wait", "--for=condition=Ready", "cc/consul", "--timeout=300s"])?;
    let in_pod = |line: &str| kubectl.run(&["exec", "-n", "team", "web", "--", "sh", "-c", line]);
    expect(":8300", || in_pod("timeout 10 wget -q -O - http://$HOST_IP:8500/v1/status/leader"))?;
    std::fs::write(&file, in_pod("cat /ca/ca.crt")?)?;
    let address = text(&kubectl.get(&["service/consul"])?, "/spec/clusterIP");
    let call = format!(
        "curl -sS --max-time 10 --cacert {} --connect-to ::{address}: https://consul.default.svc:8501/v1/status/leader",
        file.path().display()
    );
    expect(":8300", || shell_in(&environment.node_namespace, &call)).map(drop)
}

/// A machine finds a Service of the type `NodePort` in DNS and calls it.
pub fn node_port(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    kubectl.run(&[
        "expose",
        "-n",
        "team",
        "pod/web",
        "--type=NodePort",
        "--port=80",
        "--target-port=8080",
    ])?;
    let pod = text(&kubectl.get(&["-n", "team", "pod/web"])?, "/status/podIP");
    expect("unreachable", || on_machine(environment, &format!("! ip route get {pod} 2>&1")))?;
    let dns_port = &kubectl.get(&["service/consul-dns"])?["spec"]["ports"][0]["nodePort"];
    let dig = |question: &str| {
        on_machine(environment, &format!("dig +short @$NODE -p {dns_port} {question}"))
    };
    let record = expect(".consul.", || dig("web-team.service.consul SRV"))?;
    let port = record.split(' ').nth(2).context("the record has no port")?;
    let address = expect(".", || dig("web-team.service.consul A"))?;
    let call = format!("curl -sS --max-time 10 http://{address}:{port}/");
    expect("from a pod", || on_machine(environment, &call))?;
    kubectl.run(&["delete", "-n", "team", "pod/web", "--now"])?;
    expect("NXDOMAIN", || dig("+noshort +noall +comments web-team.service.consul")).map(drop)
}

/// Runs the commands for an ingress controller in `docs/guides/gateway-api.md`.
pub fn ingress_guide(environment: &Environment) -> Result<()> {
    let blocks = pages::blocks(environment, "docs/guides/gateway-api.md", SWITCHING)?;
    let blocks: Vec<&str> = blocks.iter().filter_map(|it| it.strip_prefix("sh\n")).collect();
    let [application, controller, call, allow, revoke] = blocks[..] else {
        bail!("the page has other commands")
    };
    let dir = tempfile::tempdir()?;
    std::fs::create_dir_all(dir.path().join("examples/kubernetes"))?;
    for file in ["examples/mesh-ingress.yaml", "examples/kubernetes/hello.yaml"] {
        std::fs::copy(environment.file(file), dir.path().join(file))?;
    }
    run_block(dir.path(), application)?;
    run_block(dir.path(), controller)?;
    let pods = environment.kubectl.get(&["-n", "store", "pods"])?;
    let bypass = format!(
        "curl -s --max-time 10 http://{}:8080/ || echo refused",
        text(&pods, "/items/0/status/podIP")
    );
    // Root may reach the ports of probes on the node of a pod.
    let bypass = format!("setpriv --reuid=65534 {bypass}");
    expect("Bad Gateway", || on_machine(environment, call))?;
    run_block(dir.path(), allow)?;
    expect("Hello from hello-", || on_machine(environment, call))?;
    expect("refused", || shell_in(&environment.node_namespace, &bypass))?;
    run_block(dir.path(), revoke)?;
    expect("Bad Gateway", || on_machine(environment, call)).map(drop)
}

fn run_block(dir: &Path, block: &str) -> Result<()> {
    let script = format!("kubectl() {{ \"$CONCORD_KUBECTL\" \"$@\"; }}\n{block}");
    output(Command::new("sh").args(["-ec", &script]).current_dir(dir)).map(drop)
}

/// Runs a script on a machine in the IPv4 network of the nodes, with the address of a node in
/// `NODE`. The namespace with the bridge between the nodes serves as this machine, because it has
/// no routes.
fn on_machine(environment: &Environment, script: &str) -> Result<String> {
    let node = text(&environment.kubectl.get(&["nodes"])?, "/items/0/status/addresses/0/address");
    let (network, _) = node.rsplit_once('.').context("the nodes have no IPv4 addresses")?;
    let script = format!("ip address replace {network}.200/24 dev br0\nNODE={node}\n{script}");
    shell_in(&environment.bridge_namespace, &script)
}

fn shell_in(namespace: &str, script: &str) -> Result<String> {
    let network = format!("--net=/run/netns/{namespace}");
    output(Command::new("nsenter").args([&network, "sh", "-ec", script]).env("no_proxy", "*"))
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Repeats a command until its output contains a text. Prints and returns that output.
fn expect(part: &str, command: impl Fn() -> Result<String>) -> Result<String> {
    wait_for(part, CHANGED_MAX, || {
        let output = command()?;
        ensure!(output.contains(part), "the output is {output:?}");
        println!("  {output}");
        Ok(Some(output))
    })
}
