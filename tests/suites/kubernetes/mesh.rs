//! Test of the service mesh for pods: one field connects running pods with mutual TLS, without a
//! container in any of them.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};

use crate::cluster::seconds;
use crate::environment::Environment;
use crate::failures::process;
use crate::kubectl::{Kubectl, text, wait_for};
use crate::{mesh_paths, mesh_services};

pub const NAMESPACE: &str = "shop";
/// Timeout for changes to reach all pods.
pub const CHANGED_MAX: Duration = Duration::from_secs(180);
/// Calls in a row that show that every proxy knows a change.
const CALLS: usize = 10;
/// The server prints the address that it sees, the route of a call, or a line each second. A call
/// comes from a proxy if the other end of its connection is in the same pod.
pub const SERVER: &str = r#"mkdir -p /tmp/www/cgi-bin && cd /tmp/www/cgi-bin
printf '#!/bin/sh\necho; echo $REMOTE_ADDR\n' > caller
printf '#!/bin/sh\necho; while echo line; do sleep 1; done\n' > slow
echo '#!/bin/sh
grep -q ":`printf %04X $REMOTE_PORT` [0-9A-F]*:1F90 01" /proc/net/tcp* && kind=proxied || kind=plain
echo; echo $kind "$REMOTE_ADDR" `hostname` | tr -d "[]" | sed s/::ffff://' > route
chmod +x caller slow route && exec httpd -f -p 8080 -h /tmp/www"#;
const CALL: &str = "timeout 10 wget -q -O - http://api/cgi-bin/caller";
/// Beginning of the route of a call through the mesh. The address of the caller and the name of the
/// called pod follow.
pub const PROXIED: &str = "proxied ";
const ROUTE: &str = "timeout 10 wget -q -O - http://api/cgi-bin/route";

/// Returns a Deployment whose pods run a shell command.
fn deployment(environment: &Environment, name: &str, replicas: u8, line: &str) -> Value {
    let mut container = environment.shell(line);
    if name == "api" {
        container["ports"] = json!([{"containerPort": 8080}]);
        container["readinessProbe"] = json!({"httpGet": {"path": "/cgi-bin/caller", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5});
        // Callers learn first that a pod ends.
        container["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 8}}});
    }
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"terminationGracePeriodSeconds": 12, "containers": [container]},
            },
        },
    })
}

pub fn in_web(kubectl: &Kubectl, line: &str) -> Result<String> {
    kubectl.run(&["exec", "-n", NAMESPACE, "deploy/web", "--", "sh", "-c", line])
}

/// Returns the address that the called pod sees.
fn caller(kubectl: &Kubectl) -> Result<String> {
    let seen = in_web(kubectl, CALL)?;
    Ok(seen.trim().trim_matches(['[', ']']).trim_start_matches("::ffff:").to_owned())
}

fn address_of(kubectl: &Kubectl, app: &str) -> Result<Vec<String>> {
    let pods = kubectl.list(&["pods", "-n", NAMESPACE, "-l", &format!("app={app}")])?;
    Ok(pods.iter().flat_map(mesh_paths::addresses_of).collect())
}

/// Returns a namespace that takes part in the mesh.
pub fn meshed_namespace(name: &str) -> Value {
    let metadata = json!({"name": name, "labels": {"concord.dev/mesh": "enabled"}});
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
}

/// Changes `spec.mesh` of the cluster.
pub fn set_mesh(kubectl: &Kubectl, settings: &Value) -> Result<()> {
    let patch = json!({"spec": {"mesh": settings}}).to_string();
    kubectl.run(&["patch", "consulcluster/consul", "--type=merge", "-p", &patch]).map(drop)
}

/// Connects running pods, denies and allows a caller, replaces all parts under load, and removes
/// the mesh again.
pub fn one_field(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let namespace = meshed_namespace(NAMESPACE);
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "api", "namespace": NAMESPACE},
        "spec": {
            "type": "NodePort", "ipFamilyPolicy": "PreferDualStack", "selector": {"app": "api"},
            "ports": [{"port": 80, "targetPort": 8080}],
        },
    });
    let (api, web) = (
        deployment(environment, "api", 2, SERVER),
        deployment(environment, "web", 1, "sleep 86400"),
    );
    let mut outside = deployment(environment, "outside", 1, "sleep 86400");
    outside["metadata"]["namespace"] = "default".into();
    for object in [&namespace, &service, &api, &web, &outside] {
        kubectl.apply(&object.to_string())?;
    }
    kubectl.run(&["wait", "--for=condition=Available", "deployment/outside", "--timeout=180s"])?;
    kubectl.run(&[
        "wait",
        "-n",
        NAMESPACE,
        "--for=condition=Available",
        "deployment",
        "--all",
        "--timeout=180s",
    ])?;
    let own = address_of(kubectl, "web")?;
    // The addresses of the Service may reach the nodes a little later.
    let first = wait_for("a call without the mesh", CHANGED_MAX, || Ok(caller(kubectl).ok()))?;
    ensure!(own.contains(&first), "without the mesh, the called pod sees the caller, not {first}");

    mesh_services::create(kubectl)?;
    mesh_services::check(kubectl, false).context("without the mesh")?;
    enabled_during_a_call(environment)?;
    kubectl.run(&["wait", "--for=condition=Ready", "consulcluster/consul", "--timeout=180s"])?;

    // Virtual addresses are IPv4 addresses.
    if own.iter().any(|address| !address.contains(':')) {
        // The cluster DNS may not have read its new configuration yet.
        wait_for("a call to a virtual address", CHANGED_MAX, || {
            let seen = in_web(kubectl, &ROUTE.replace("//api/", "//api.virtual.consul/"))?;
            ensure!(seen.starts_with(PROXIED), "the called pod sees {seen}");
            Ok(Some(()))
        })?;
    }
    mesh_services::check(kubectl, true).context("with the mesh")?;

    call_from_outside(kubectl).context("callers outside of the mesh are allowed")?;
    denied_and_allowed(kubectl)?;
    crate::matrix::sample(environment)?;
    replaced_under_load(kubectl)?;
    first_calls(environment)?;
    call_from_outside(kubectl).context("callers outside of the mesh are allowed")?;
    wait_for("the status to name the caller", CHANGED_MAX, || {
        let callers = kubectl.run(&[
            "get",
            "consulcluster/consul",
            "-o",
            "jsonpath={.status.mesh.outsideCallers}",
        ])?;
        Ok(callers.contains("default/outside-").then_some(()))
    })?;
    let paths = mesh_paths::refused_in_all_states(environment)?;

    disable_mesh(kubectl)?;
    wait_for("plain calls again", CHANGED_MAX, || {
        Ok(in_web(kubectl, ROUTE)?.starts_with("plain ").then_some(()))
    })?;
    paths.finish().context("without the mesh")?;
    kubectl.run(&["delete", "deployment/outside", "--wait=false"])?;
    // Pods of other tests have the same services, whose names belong to this namespace while it
    // takes part.
    kubectl.run(&["label", "namespace", NAMESPACE, "concord.dev/mesh-"])?;
    kubectl.run(&["delete", "deployments,pods", "--all", "-n", NAMESPACE, "--now"])?;
    kubectl.run(&["delete", "namespace", NAMESPACE, "--wait=false"]).map(drop)
}

/// Turns the mesh of the cluster off, and waits until nothing of it is left.
pub fn disable_mesh(kubectl: &Kubectl) -> Result<()> {
    set_mesh(kubectl, &json!({"enabled": false}))?;
    wait_for("nothing of the mesh is left", CHANGED_MAX, || {
        let pods = kubectl.run(&["get", "pods,daemonsets", "-o", "name"])?;
        let services =
            kubectl.shell("consul-server-0", "consul catalog services").or_else(|_| {
                kubectl.run(&[
                    "exec",
                    "consul-server-0",
                    "--",
                    "/bin/consul",
                    "catalog",
                    "services",
                ])
            })?;
        Ok((!pods.contains("mesh") && !services.contains("sidecar-proxy")).then_some(()))
    })
}

/// Turns the mesh on. A connection that is open at that time continues.
fn enabled_during_a_call(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let received = || anyhow::Ok(in_web(kubectl, "cat /tmp/slow")?.lines().count());
    in_web(
        kubectl,
        "wget -q -O /tmp/slow http://api/cgi-bin/slow > /dev/null 2>&1 & echo $! > /tmp/slow.pid",
    )?;
    wait_for("an open connection", CHANGED_MAX, || Ok((received()? > 0).then_some(())))?;
    let start = Instant::now();
    set_mesh(kubectl, &json!({"enabled": true}))?;
    wait_for("calls through the mesh", CHANGED_MAX, || {
        Ok(in_web(kubectl, ROUTE)?.starts_with(PROXIED).then_some(()))
    })?;
    environment.measurements.ours(
        "spec.mesh.enabled -> running pods call through mutual TLS",
        seconds(start.elapsed()),
    );
    let before = received()?;
    wait_for("more lines on the open connection", CHANGED_MAX, || {
        Ok((received()? > before + 2).then_some(()))
    })?;
    in_web(kubectl, "kill $(cat /tmp/slow.pid)").map(drop)
}

fn denied_and_allowed(kubectl: &Kubectl) -> Result<()> {
    let intention = json!({
        "apiVersion": "concord.dev/v1alpha1", "kind": "ConsulIntention", "metadata": {"name": "web-to-api"},
        "spec": {"cluster": {"name": "consul"}, "source": "web", "destination": "api", "action": "deny"},
    });
    kubectl.apply(&intention.to_string())?;
    wait_for("an intention to deny calls", CHANGED_MAX, || {
        Ok(caller(kubectl).is_err().then_some(()))
    })?;
    kubectl.run(&["delete", "consulintention/web-to-api"])?;
    wait_for("calls without the intention", CHANGED_MAX, || {
        Ok((0..CALLS).try_for_each(|_| caller(kubectl).map(drop)).ok())
    })
}

/// Replaces the called pods and the node proxies while a pod calls without a pause. No call may
/// fail.
fn replaced_under_load(kubectl: &Kubectl) -> Result<()> {
    let calls = format!(
        "rm -f /tmp/stop; n=0; f=0; while [ ! -e /tmp/stop ]; do n=$((n+1)); {CALL} > /dev/null 2> /tmp/error || \
         {{ f=$((f+1)); cat /tmp/error; }}; done; echo $n calls, $f failed"
    );
    let report = std::thread::scope(|scope| {
        let calling = scope.spawn(|| in_web(kubectl, &calls));
        let replaced = [("default", "daemonset/consul-mesh"), (NAMESPACE, "deployment/api")]
            .iter()
            .try_for_each(|(namespace, workload)| {
                kubectl.run(&["rollout", "restart", "-n", namespace, workload])?;
                kubectl
                    .run(&["rollout", "status", "-n", namespace, workload, "--timeout=180s"])
                    .map(drop)
            });
        in_web(kubectl, "touch /tmp/stop")?;
        replaced?;
        calling.join().ok().context("the calls panicked")?
    })?;
    ensure!(report.trim().ends_with(" 0 failed"), "{report}");
    println!("  {}", report.trim());
    Ok(())
}

/// Returns a Job that calls once, on this node.
fn job(environment: &Environment, namespace: &str, node: &str) -> Value {
    let call = ROUTE.replace("//api/", &format!("//api.{NAMESPACE}/"));
    let container = environment.shell(&call);
    json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once", "namespace": namespace},
        "spec": {"backoffLimit": 0, "template": {
            "metadata": {"labels": {"app": "once"}},
            "spec": {"restartPolicy": "Never", "nodeName": node, "containers": [container]},
        }},
    })
}

/// Starts pods whose first action is a call, while the proxy of their node does not run. The pod in
/// the mesh waits for the proxy, the other one starts at once.
fn first_calls(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let web = kubectl.list(&["pods", "-n", NAMESPACE, "-l", "app=web"])?;
    let node = text(web.first().context("the pod of web")?, "/spec/nodeName");
    wait_for("the replaced proxies to end", CHANGED_MAX, || {
        let proxies = kubectl.list(&["pods", "-l", "app.kubernetes.io/component=mesh"])?;
        Ok((proxies.iter().filter(|proxy| text(proxy, "/spec/nodeName") == node).count() == 1)
            .then_some(()))
    })?;
    let proxy = process(environment, &["node-proxy", &format!("-node={node}")])?;
    kill(proxy, Signal::SIGSTOP)?;
    let outcome = ["default", NAMESPACE].iter().try_for_each(|namespace| {
        kubectl.apply(&job(environment, namespace, &node).to_string()).map(drop)
    });
    let complete = |namespace: &str| {
        kubectl
            .run(&[
                "wait",
                "-n",
                namespace,
                "--for=condition=Complete",
                "job/once",
                "--timeout=180s",
            ])
            .map(drop)
    };
    let outcome = outcome
        .and_then(|()| complete("default").context("a pod outside of the mesh does not wait"));
    let started = kubectl.run(&[
        "get",
        "pods",
        "-n",
        NAMESPACE,
        "-l",
        "app=once",
        "-o",
        "jsonpath={..state.running}",
    ]);
    kill(proxy, Signal::SIGCONT)?;
    outcome?;
    ensure!(started?.is_empty(), "a pod of the mesh started without its proxy");
    complete(NAMESPACE)?;
    let seen = kubectl.run(&["logs", "-n", NAMESPACE, "job/once"])?;
    ensure!(seen.starts_with(PROXIED), "the first call was not in the mesh: {seen}");
    kubectl.run(&["delete", "job/once"]).map(drop)
}

/// Calls from a pod outside of the mesh.
fn call_from_outside(kubectl: &Kubectl) -> Result<String> {
    let call = CALL.replace("//api/", &format!("//api.{NAMESPACE}/"));
    kubectl.run(&["exec", "deploy/outside", "--", "sh", "-c", &call])
}
